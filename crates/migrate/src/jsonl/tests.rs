//! The line format: what round-trips, what changes nothing, and how bad lines are reported.

use std::io::{self, BufReader};

use proptest::prelude::*;

use super::*;
use crate::record::{Blob, Pairs, Score};

const SAMPLE: &str = include_str!("../../../../fuzz/corpus/import_lines/every_type");

fn read(input: &[u8]) -> Result<Vec<Record>> {
    let mut reader = Reader::new(input);
    std::iter::from_fn(|| reader.next().transpose()).collect()
}

fn written(records: &[Record]) -> String {
    let mut out = Vec::new();
    records.iter().for_each(|record| write(&mut out, record).unwrap());
    String::from_utf8(out).unwrap()
}

#[test]
fn every_type_is_written_as_it_was_read() {
    assert_eq!(written(&read(SAMPLE.as_bytes()).unwrap()), SAMPLE);
    assert_eq!(check_lines(SAMPLE.as_bytes()).unwrap(), SAMPLE.lines().count() as u64 - 1);
}

#[test]
fn tolerates_encodings_line_endings_and_integer_forms() {
    let marked = format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
    let variants: [Vec<u8>; 7] = [
        SAMPLE
            .replace("4102444800000", "4102444800000.0")
            .replace(":7}", r#":"7","more":null}"#)
            .into(),
        marked.clone().into(),
        SAMPLE.trim_end().into(),
        format!("\n{}", SAMPLE.replace('\n', " \n\r\n\t\n")).into(),
        SAMPLE.replace('\n', "\n\u{feff}").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    for variant in variants {
        assert_eq!(written(&read(&variant).unwrap()), SAMPLE);
    }
}

#[test]
fn bad_line_error_gives_number_and_reason() {
    let stream = |value: &str| format!(r#"{{"key":"k","type":"stream","value":{value}}}"#);
    let entry = r#"{"id":"5-0","fields":{"a":"b"}}"#;
    for (line, reason) in [
        (r#"{"key":"k","value":"v","ttl":5}"#, "unknown field `ttl`"),
        (r#"{"key":"k","key":"l","value":"v"}"#, "duplicate field `key`"),
        (r#"{"key":"k","type":"hash","value":{"a":"1","a":"2"}}"#, "duplicate field `a`"),
        (r#"{"key":"k","key_base64":"aw==","value":"v"}"#, "exactly one of `key`"),
        (r#"{"key":"k","value":null}"#, "exactly one of `value`"),
        (r#"{"key":"k","value_base64":"a*=="}"#, "value_base64: invalid base64"),
        (r#"{"key":"k","type":"set","value":[{"base64":"a"}]}"#, "invalid base64"),
        (r#"{"key":"k","value":"v","field_expires_at_ms":{}}"#, "only a hash"),
        (
            r#"{"key":"k","type":"hash","value":{"f":"v"},"field_expires_at_ms":{"g":1}}"#,
            "not in this line",
        ),
        (r#"{"key":"k","value":5}"#, "value of a string: invalid type: integer `5`"),
        (r#"{"key":"k","value":{"a":"b"}}"#, "value of a string: invalid type: object"),
        (r#"{"key":"k","type":"list","value":"v"}"#, "expected a sequence"),
        (r#"{"key":"k","type":"list","value":[]}"#, "a list cannot be empty"),
        (r#"{"key":"k","type":"json","value":"v"}"#, "unknown type `json`"),
        (r#"{"key":"k","type":"zset","value":{"m":"nan"}}"#, "invalid score nan"),
        (r#"{"key":"k","type":"zset","value":{"m":1e999}}"#, "invalid score 1e999"),
        (r#"{"key":"k","type":"set","value":["a"],"tag":1}"#, "only a string can have a `tag`"),
        (r#"{"key":"k","type":"set","value":["a"],"more":true}"#, "truncated"),
        (r#"{"key":"k","value":"v","expires_at_ms":0}"#, "omit it"),
        (r#"{"key":"k","value":"v"} {"key":"l","value":"v"}"#, "trailing characters at column 25"),
        (r#"{"key":"k","value":"v","tag":1.5}"#, "unsigned 32-bit integer, not 1.5"),
        (r#"{"key":"k","type":"zset","value":{"m":-Infinity}}"#, "JSON has no Infinity"),
        ("{\"key\":\"k\",\"value\":\"v\"}\r{}", "not CR"),
        (r#"{"key":"k","value":"v"#, "EOF while parsing"),
        ("{\u{201c}key\u{201d}:1}", "typographic quotes"),
        (r#"["k",null,null,"v"]"#, "one JSON object per line"),
        (&stream("[]"), "expected an object"),
        (&stream(&format!(r#"{{"entries":[{entry},{entry}]}}"#)), "an id above 5-0"),
        (&stream(&format!(r#"{{"entries":[{entry}],"last_id":"4-0"}}"#)), "below the id"),
        (&stream(r#"{"entries":[{"id":"5","fields":{}}]}"#), "invalid stream id"),
    ] {
        let input = format!("{{\"key\":\"good\",\"value\":\"\"}}\r\n\n{line}");
        let error = check_lines(input.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("line 3: ") && error.contains(reason), "{line}: {error}");
    }
    let error = |input: &[u8]| check_lines(input).unwrap_err().to_string();
    assert!(error(b"\n{\"key\":\"\xe4\"}").starts_with("line 2: it is not valid UTF-8"));
    let other_key = r#"{"key":"k","type":"set","value":["a"],"more":true}
        {"key":"l","type":"set","value":["a"]}"#;
    assert!(error(other_key.as_bytes()).starts_with("line 2: the line before has `more`"));
}

#[test]
fn an_endless_line_is_refused() {
    let error = check_lines(BufReader::new(io::repeat(b' '))).unwrap_err().to_string();
    assert_eq!(error, format!("line 1: it exceeds the limit of {} bytes", lines::MAX_LINE_BYTES));
}

proptest! {
    #[test]
    fn any_bytes_and_scores_round_trip(
        key in prop::collection::vec(any::<u8>(), 1..4),
        members in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..3), any::<f64>()), 1..4),
    ) {
        let members = members.into_iter().map(|(member, score)| (Blob(member.into()), Score(score)));
        let records = [Record::last(&key.into(), Value::SortedSet(Pairs(members.collect())), None)];
        prop_assert_eq!(read(written(&records).as_bytes()).unwrap(), records);
    }

    #[test]
    fn a_damaged_sample_is_refused_or_round_trips(at in 0..SAMPLE.len(), byte: u8) {
        let mut input = SAMPLE.as_bytes().to_vec();
        input[at] = byte;
        crate::fuzzing::lines(&input);
    }
}
