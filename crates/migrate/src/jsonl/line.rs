//! One record as one line of JSON.

use std::collections::BTreeSet;
use std::io::{self, Write};

use kvorum_core::{ValueType, limits, text};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::elements::whole_number;
use crate::record::{Blob, Pairs, Record, Value};

/// The longest reason; serde quotes the input, which may be megabytes.
const MAX_REASON_CHARS: usize = 300;

/// The fields of a line. The shape of `value` depends on `type`, which may come after it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<V> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    r#type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<V>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    field_expires_at_ms: Option<Pairs<FieldExpiry>>,
    #[serde(default, deserialize_with = "whole_number", skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    #[serde(default, deserialize_with = "whole_number", skip_serializing_if = "Option::is_none")]
    tag: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more: Option<bool>,
}

/// As milliseconds these lie before 1974, and as seconds from 2001 on.
const SECONDS: std::ops::Range<u64> = 1_000_000_000..100_000_000_000;

#[derive(Serialize, Deserialize)]
struct FieldExpiry(#[serde(deserialize_with = "whole_number")] Option<u64>);

/// Writes a record and a newline.
pub(crate) fn write(out: &mut impl Write, record: &Record) -> io::Result<()> {
    let key = Blob(record.key.clone());
    let value_base64 = match &record.value {
        Value::String(value) if value.text().is_none() => Some(value.base64()),
        _ => None,
    };
    let field_expires_at_ms = match &record.value {
        Value::Hash(hash) if !hash.expiries.is_empty() => {
            let times =
                hash.expiries.iter().map(|(field, ms)| (field.clone(), FieldExpiry(Some(*ms))));
            Some(Pairs(times.collect()))
        }
        _ => None,
    };
    let line = Line {
        field_expires_at_ms,
        key: key.text().map(str::to_owned),
        key_base64: key.text().is_none().then(|| key.base64()),
        r#type: Some(record.value.value_type().name().to_owned()),
        value: value_base64.is_none().then_some(&record.value),
        value_base64,
        expires_at_ms: record.expires_at_ms,
        tag: Some(record.tag).filter(|tag| *tag != 0),
        more: record.more.then_some(true),
    };
    let mut bytes = serde_json::to_vec(&line)?;
    bytes.push(b'\n');
    out.write_all(&bytes)
}

/// Parses a line, or says what is wrong with it.
pub(super) fn parse(json: &str) -> Result<Record, String> {
    if !json.starts_with('{') {
        return Err(
            "expected one JSON object per line, such as {\"key\":\"k\",\"value\":\"v\"}".into()
        );
    }
    let line: Line<&RawValue> = serde_json::from_str(json).map_err(|error| {
        let hint = if error.is_syntax() { syntax_hint(json, error.column()) } else { "" };
        format!("{} at column {}{hint}", reason(&error), error.column())
    })?;
    let key = match (line.key, line.key_base64) {
        (Some(key), None) => key.into(),
        (None, Some(key)) => Blob::from_base64(&key).map_err(|why| format!("key_base64: {why}"))?.0,
        _ => return Err("expected exactly one of `key` and `key_base64`".into()),
    };
    limits::check_key_len(&key).map_err(|error| error.to_string())?;
    let name = line.r#type.as_deref().unwrap_or("string");
    let value_type = ValueType::named(name.as_bytes()).ok_or_else(|| {
        format!("unknown type `{name:.40}`, expected string, hash, list, set, zset or stream")
    })?;
    let tag = line.tag.unwrap_or(0);
    let more = line.more.unwrap_or(false);
    let mut value = match (line.value, line.value_base64) {
        (Some(json), None) => value(value_type, json.get())
            .map_err(|error| format!("value of a {name}: {}", reason(&error)))?,
        (None, Some(_)) if value_type.is_collection() => {
            return Err("only a string can have `value_base64`".into());
        }
        (None, Some(text)) => {
            Value::String(Blob::from_base64(&text).map_err(|why| format!("value_base64: {why}"))?)
        }
        _ => return Err("expected exactly one of `value` and `value_base64`".into()),
    };
    if let Some(expiries) = line.field_expires_at_ms {
        add_field_expiries(&mut value, expiries)?;
    }
    let problem = match line.expires_at_ms {
        Some(0) => "`expires_at_ms` is 0; omit it for a key that does not expire",
        Some(ms) if SECONDS.contains(&ms) => {
            "`expires_at_ms` looks like seconds since 1970; multiply it by 1000"
        }
        Some(_) if more => "`expires_at_ms` belongs on the last line of a key",
        _ if more && !value_type.is_collection() => "only a collection can have `more`",
        _ if tag != 0 && value_type.is_collection() => "only a string can have a `tag`",
        expires_at_ms => return Ok(Record { key, value, expires_at_ms, tag, more }),
    };
    Err(problem.into())
}

fn add_field_expiries(value: &mut Value, expiries: Pairs<FieldExpiry>) -> Result<(), &'static str> {
    let Value::Hash(hash) = value else { return Err("only a hash can have `field_expires_at_ms`") };
    hash.expiries =
        expiries.0.into_iter().filter_map(|(field, expiry)| Some((field, expiry.0?))).collect();
    let fields: BTreeSet<_> = hash.fields.0.iter().map(|(field, _)| field).collect();
    if hash.expiries.keys().any(|field| !fields.contains(field)) {
        return Err("`field_expires_at_ms` names a field that is not in this line's `value`");
    }
    if hash.expiries.values().any(|ms| *ms == 0) {
        return Err("a time in `field_expires_at_ms` is 0; omit a field that does not expire");
    }
    Ok(())
}

fn value(value_type: ValueType, json: &str) -> serde_json::Result<Value> {
    match value_type {
        ValueType::HASH => serde_json::from_str(json).map(Value::Hash),
        ValueType::LIST => serde_json::from_str(json).map(Value::List),
        ValueType::SET => serde_json::from_str(json).map(Value::Set),
        ValueType::ZSET => serde_json::from_str(json).map(Value::SortedSet),
        // serde would read an array as the fields in order.
        ValueType::STREAM if !json.starts_with('{') => {
            Err(serde::de::Error::custom("expected an object with `entries`"))
        }
        ValueType::STREAM => serde_json::from_str(json).map(Value::Stream),
        _ => serde_json::from_str(json).map(Value::String),
    }
}

/// The likely cause of a syntax error.
fn syntax_hint(json: &str, column: usize) -> &'static str {
    match json.get(column.saturating_sub(1)..) {
        Some(rest) if rest.starts_with("Infinity") => {
            " (JSON has no Infinity; use \"inf\" or \"-inf\")"
        }
        Some(rest) if rest.starts_with("NaN") => " (JSON has no NaN)",
        _ if json.contains('\r') => " (lines must end with LF or CRLF, not CR)",
        _ => text::lookalike_hint(json, 0),
    }
}

/// The message without its position, whose line is always 1.
fn reason(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    message.trim_end_matches(&position).chars().take(MAX_REASON_CHARS).collect()
}
