//! Inputs that the servers at hand do not write, or that are too large to keep.

use std::io::{self, Read};

use crc_fast::CrcAlgorithm;

use super::{LIMIT, describe, fixture};
use crate::fuzzing::validate;
use crate::{Element, Reader, is_rdb};

const HUGE: &[u8] = b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff";

/// A file with these records, which start at byte 9, and its checksum.
fn file(records: &[&[u8]]) -> Vec<u8> {
    let mut file = [b"REDIS0014", records.concat().as_slice(), b"\xff"].concat();
    file.extend(crc_fast::checksum(CrcAlgorithm::Crc64Redis, &file).to_le_bytes());
    file
}

fn string(bytes: &[u8]) -> Vec<u8> {
    [&[0x80], &(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}

fn listpack(count: u16, entries: &[u8]) -> Vec<u8> {
    let total = entries.len() as u32 + 7;
    string(&[&total.to_le_bytes()[..], &count.to_le_bytes(), entries, b"\xff"].concat())
}

#[track_caller]
fn assert_refused(file: &[u8], start: &str) {
    let error = validate(file, LIMIT).unwrap_err().to_string();
    assert!(error.starts_with(start), "{error}");
}

#[test]
fn unknown_versions_and_types_are_refused_by_name() {
    assert!(is_rdb(b"REDIS0099") && !is_rdb(b"REDIS") && !is_rdb(b"{\"key\":\"REDIS0011\"}"));
    assert_refused(b"REDIS+011", "at byte 0: not an RDB file");
    assert_refused(b"REDIS0000", "at byte 0: Redis RDB version 0 is not supported");
    assert_refused(b"REDIS0018", "at byte 0: Redis RDB version 18 is not supported");
    assert_refused(b"VALKEY082", "at byte 0: Valkey RDB version 82 is not supported");
    assert_refused(b"REDIS0014\x63", "at byte 9: unknown RDB type 99");
    assert_refused(b"VALKEY080\x18", "at byte 9: unknown RDB type 24");
    assert_refused(b"REDIS0008\x06", "at byte 9: a module value of a Redis 4.0 prerelease");
    assert_refused(b"REDIS0010\xf6", "at byte 9: a function of a Redis 7.0 prerelease");
    assert_refused(b"REDIS0015\xf2", "at byte 9: a hash template");
    assert_refused(b"REDIS0015\x1e", "at byte 9: a hash template");
    assert_refused(b"VALKEY080\xf3", "at byte 9: a file saved during a slot migration");
    assert_refused(b"VALKEY081\x17", "at byte 9: a path hash");
}

#[test]
fn only_a_replication_mark_may_follow_the_end() {
    let followed = |tail: &[u8]| [fixture("redis-7.0").as_slice(), tail].concat();
    validate(&followed(&b"0f".repeat(20)), LIMIT).unwrap();
    let refusal = format!("at byte {}: data follows the end", followed(b"").len());
    assert_refused(&followed(&b"0f".repeat(21)), &refusal);
    assert_refused(&followed(b"*1\r\n$4\r\nPING\r\n"), &refusal);
    assert_refused(&followed(&fixture("redis-7.0")), &refusal);
}

#[test]
fn a_file_before_version_5_has_no_checksum() {
    let lines = describe(b"REDIS0004\x00\x01k\x01v\xff", LIMIT).unwrap();
    assert_eq!(lines, ["0 'k' is string -", "0 'k' 0 'v'"]);
}

#[test]
fn redis_enterprise_records_preserve_key_expiry() {
    let file = file(&[b"\xfc", &7u64.to_le_bytes(), b"\x6b\x05\x79\x41\x00", b"\x00\x01k\x01v"]);
    assert_eq!(describe(&file, LIMIT).unwrap(), ["0 'k' is string 7", "0 'k' 0 'v'"]);
}

#[test]
fn corrupt_length_is_rejected_without_allocation() {
    for records in [
        &[b"\x00\x01k", HUGE][..],
        &[b"\x00\x01k\xc3", HUGE, HUGE],
        &[b"\x00\x01k\xc3\x02", HUGE, b"\x00a"],
        &[b"\x02\x01k", HUGE],
        &[b"\x0f\x01k\0\0\0\0\x01\x01g\0\0", HUGE],
    ] {
        assert!(validate(&file(records), usize::MAX).is_err(), "{records:?}");
    }
}

#[test]
fn a_name_over_the_limit_is_refused() {
    let error = validate(&file(&[b"\x00\x03key\x01v"]), 2).unwrap_err().to_string();
    assert!(error.starts_with("at byte 10: a name or function library of 3 bytes"), "{error}");
}

#[test]
fn an_endless_collection_is_read_element_by_element() {
    let head = [b"REDIS0011\x02\x01k", HUGE].concat();
    let mut reader = Reader::new(head.as_slice().chain(io::repeat(1)), 16).unwrap();
    reader.next_item().unwrap();
    for _ in 0..100_000 {
        assert_eq!(reader.next_element().unwrap(), Some(Element::Value(vec![1].into())));
    }
    assert_eq!(reader.offset(), head.len() as u64 + 200_000);
}

#[test]
fn listpack_entries_may_exceed_header_count() {
    let file = file(&[b"\x12\x01k\x01\x02", &listpack(u16::MAX, &b"\x07\x01".repeat(70_000))]);
    assert_eq!(describe(&file, LIMIT).unwrap().last().unwrap(), "0 'k' 69999 '7'");
}

#[test]
fn a_failing_source_is_reported_with_its_offset() {
    struct Failing(io::ErrorKind);
    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(std::mem::replace(&mut self.0, io::ErrorKind::TimedOut).into())
        }
    }
    let source = b"REDIS0011\x00".chain(Failing(io::ErrorKind::Interrupted));
    let error = Reader::new(source, LIMIT).unwrap().next_item().unwrap_err();
    assert_eq!(error.to_string(), "at byte 10: timed out");
}

#[test]
fn invalid_value_is_rejected_despite_valid_checksum() {
    let cases: [(u8, &[u8], &str); 12] = [
        (0, b"\xc3\x02\x03\x20\x00", "invalid compressed string"),
        (0, b"\xc3\x02\x02\x00a", "invalid compressed string"),
        (0, b"\xc4", "invalid length"),
        (9, &string(b"\x01\x01a\xff"), "invalid zipmap"),
        (10, &string(b"\x0b\0\0\0\x0a\0\0\0\x01\0\xff"), "invalid ziplist"),
        (11, &string(b"\x03\0\0\0\x01\0\0\0abc"), "invalid intset"),
        (11, &string(b"\x02\0\0\0\x01\0\0\0abc"), "invalid intset"),
        (16, &listpack(1, b"\x07\x01"), "invalid listpack"),
        (17, &listpack(2, b"\x07\x01\x83nan\x04"), "a score that is not a number"),
        (20, &listpack(2, b"\x07\x01"), "invalid listpack"),
        (20, &listpack(1, b"\x07\x02"), "invalid listpack"),
        (20, &listpack(1, b"\x85a\x02"), "invalid listpack"),
    ];
    for (type_byte, value, what) in cases {
        let file = file(&[&[type_byte], b"\x01k", value]);
        assert_refused(&file, &format!("at byte 12: the file is damaged: {what}"));
    }
    let nan = file(&[b"\x05\x01k\x01\x01m", &f64::NAN.to_le_bytes()]);
    assert_refused(&nan, "at byte 13: the file is damaged: a score that is not a number");
}

#[test]
fn an_inconsistent_stream_is_refused() {
    let id = |seq: u8| u128::from(seq).to_be_bytes();
    let stream = |entries: &[u8], pending: &[u8], owned: &[u8]| {
        let mut bytes = vec![15, 1, b'k', entries.len() as u8];
        // One live entry with the node's one field, and the node's id.
        let node = [1, 0, 1, 7, 0, 2, 0, 0, 8, 4].map(|integer| [integer, 1]).concat();
        bytes.extend(
            entries.iter().flat_map(|seq| [string(&id(*seq)), listpack(10, &node)].concat()),
        );
        bytes.extend([2, 0, 9, 1, 1, b'g', 0, 9, pending.len() as u8]);
        bytes.extend(pending.iter().flat_map(|seq| [&id(*seq)[..], &[0; 9]].concat()));
        bytes.extend([1, 1, b'c', 0, 0, 0, 0, 0, 0, 0, 0, owned.len() as u8]);
        bytes.extend(owned.iter().flat_map(|seq| id(*seq)));
        validate(&file(&[&bytes]), LIMIT).map_err(|error| error.kind.to_string())
    };
    let damaged = |what| Err(format!("the file is damaged: {what}"));
    assert_eq!(stream(&[1, 2], &[1, 2], &[1, 2]), Ok(()));
    assert_eq!(stream(&[2, 2], &[], &[]), damaged("stream entries out of order"));
    assert_eq!(stream(&[], &[2, 1], &[1, 2]), damaged("pending entries out of order"));
    assert_eq!(stream(&[], &[1, 2], &[1]), damaged("a pending entry has no consumer"));
    for owned in [[1, 1], [1, 2]] {
        let expected = damaged("a pending entry is unknown or has two consumers");
        assert_eq!(stream(&[], &[1], &owned), expected);
    }
}

#[test]
fn additions_of_redis_8_12_are_skipped_by_name() {
    let earliest = &[7; 8][..];
    let mut file = file(&[
        b"\x21\x01b\x09\x02xx",
        &[b"\x22\x01p", earliest, b"\x03xxx"].concat(),
        &[b"\x23\x01s", earliest, b"\x02\x00\x01a\x01\x01b"].concat(),
        b"\xf1\x00\x01k\x01v",
    ]);
    file.splice(..9, *b"REDIS0017");
    file.splice(file.len() - 8.., [0; 8]);
    let mut reader = Reader::new(file.as_slice(), LIMIT).unwrap();
    let kinds = std::iter::from_fn(|| match reader.next_item().unwrap()? {
        crate::Item::Key(key) => Some(key.kind),
        other => panic!("{other:?}"),
    });
    let skipped = ["bitmap", crate::EXPIRING_SET, crate::EXPIRING_SET];
    let skipped = skipped.map(|name| crate::Kind::Unsupported(name.to_owned()));
    assert_eq!(Vec::from_iter(kinds), [&skipped[..], &[crate::Kind::String]].concat());
}
