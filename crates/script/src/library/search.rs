//! `string.find` and `string.match`, and the parts of `gmatch` and `gsub` that call no script.

use std::ops::Range;

use mlua::{Result, Value};

use super::pattern::{Captured, Matcher};
use crate::native::{Buffer, Call, Library, c_string, tail};

/// Adds the functions.
pub fn install(string: &Library<'_>, native: &Library<'_>) -> Result<()> {
    string.add_multi("find", find)?;
    string.add_multi("match", first_match)?;
    native.add_multi("search", search)?;
    native.add_multi("gsub", gsub)
}

fn find(call: &Call<'_>) -> Result<Vec<Value>> {
    let subject = call.bytes(1)?;
    let pattern = call.bytes(2)?;
    let from = start(call, subject.len())?;
    call.spend(pattern.len())?;
    let plain = !matches!(call.arg(4), Value::Nil | Value::Boolean(false));
    if plain || !c_string(&pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        let offset = memchr::memmem::find(tail(&subject, from), &pattern);
        call.spend(offset.unwrap_or(subject.len()) / 8)?;
        let found = offset.map(|offset| from + offset..from + offset + pattern.len());
        return Ok(found.map_or_else(|| vec![Value::Nil], |found| bounds(&found)));
    }
    let mut matcher = Matcher::new(call, &subject, &pattern)?;
    match matcher.find(from)? {
        Some(found) => with_captures(call, &matcher, &found, 0, bounds(&found)),
        None => Ok(vec![Value::Nil]),
    }
}

fn first_match(call: &Call<'_>) -> Result<Vec<Value>> {
    let subject = call.bytes(1)?;
    let pattern = call.bytes(2)?;
    let mut matcher = Matcher::new(call, &subject, &pattern)?;
    match matcher.find(start(call, subject.len())?)? {
        Some(found) => with_captures(call, &matcher, &found, 1, Vec::new()),
        None => Ok(vec![Value::Nil]),
    }
}

/// The bounds of the next match, followed by what `string.match` returns; or nothing.
fn search(call: &Call<'_>) -> Result<Vec<Value>> {
    let subject = call.bytes(1)?;
    let pattern = call.bytes(2)?;
    let mut matcher = Matcher::new(call, &subject, &pattern)?;
    match matcher.find((call.number(3)? - 1.0) as usize)? {
        Some(found) => with_captures(call, &matcher, &found, 1, bounds(&found)),
        None => Ok(Vec::new()),
    }
}

/// `string.gsub` with a string as the replacement.
fn gsub(call: &Call<'_>) -> Result<Vec<Value>> {
    let subject = call.bytes(1)?;
    let pattern = call.bytes(2)?;
    let template = call.coerce_bytes(call.arg(3))?;
    let template =
        template.ok_or_else(|| call.bad_argument(3, "string/function/table expected"))?;
    let mut matcher = Matcher::new(call, &subject, &pattern)?;
    let limit = call.integer_or(4, i64::MAX)?.min(if matcher.is_anchored() { 1 } else { i64::MAX });
    let mut out = call.buffer();
    let mut count = 0;
    let mut copied = 0;
    let mut from = 0;
    while count < limit
        && let Some(found) = matcher.find(from)?
    {
        out.push(subject.get(copied..found.start).unwrap_or_default())?;
        expand(&template, &subject, &matcher, &found, &mut out)?;
        count += 1;
        copied = found.end;
        from = found.end + usize::from(found.is_empty());
    }
    out.push(tail(&subject, copied))?;
    Ok(vec![out.finish()?, Value::Integer(count)])
}

fn expand(
    mut template: &[u8],
    subject: &[u8],
    matcher: &Matcher<'_>,
    found: &Range<usize>,
    out: &mut Buffer<'_>,
) -> Result<()> {
    while let Some(percent) = memchr::memchr(b'%', template) {
        out.push(template.get(..percent).unwrap_or_default())?;
        match template.get(percent + 1).copied().unwrap_or(0) {
            b'0' => out.push(subject.get(found.clone()).unwrap_or_default())?,
            digit @ b'1'..=b'9' => match matcher.capture(usize::from(digit - b'1'), found)? {
                Captured::Text(text) => out.push(text)?,
                Captured::Position(at) => out.push(at.to_string().as_bytes())?,
            },
            other => out.push(&[other])?,
        }
        template = tail(template, percent + 2);
    }
    out.push(template)
}

/// The offset that the third argument names; a negative one counts from the end.
fn start(call: &Call<'_>, length: usize) -> Result<usize> {
    let position = call.integer_or(3, 1)?;
    let length = length as i64;
    let offset = if position < 0 { position + length } else { position - 1 };
    Ok(offset.clamp(0, length) as usize)
}

fn bounds(found: &Range<usize>) -> Vec<Value> {
    vec![Value::Number((found.start + 1) as f64), Value::Number(found.end as f64)]
}

fn with_captures(
    call: &Call<'_>,
    matcher: &Matcher<'_>,
    found: &Range<usize>,
    least: usize,
    mut results: Vec<Value>,
) -> Result<Vec<Value>> {
    for index in 0..matcher.capture_count().max(least) {
        results.push(matcher.capture(index, found)?.to_lua(call)?);
    }
    Ok(results)
}
