//! Turns the elements of a key in an RDB file into records of bounded size.

use std::io::Read;

use kvorum_core::limits::HARD_MAX_STRONG_VALUE;
use kvorum_rdb::{Element, Key, Kind, Reader};

use super::MAX_STRING_BYTES;
use super::stream::StreamParts;
use crate::error::{Error, Result};
use crate::record::{Blob, ELEMENT_OVERHEAD, Hash, Pairs, Record, Score, Value};
use crate::sink::Sink;

/// A record ends once its elements have this size.
pub(super) const PART_BYTES: usize = 256 << 10;
/// No node takes a larger element, so it is not copied into a request.
const MAX_ELEMENT_BYTES: usize = HARD_MAX_STRONG_VALUE + (4 << 20);

/// Pushes the key that the reader has just returned, or reports it as expired.
///
/// # Errors
/// [`Error::Key`] if it cannot be imported.
pub(super) async fn copy(
    reader: &mut Reader<impl Read>,
    key: &Key,
    now_ms: u64,
    sink: &mut impl Sink,
) -> Result<()> {
    let last = match &key.kind {
        _ if key.expires_at_ms.is_some_and(|ms| ms <= now_ms) => None,
        Kind::Unsupported(name) => return Err(Error::unknown_type(name)),
        Kind::Stream => {
            let mut parts = StreamParts::new(&key.name);
            while let Some(element) = next(reader)? {
                if !parts.add(element, sink).await? {
                    return Ok(());
                }
            }
            let Some(last) = parts.finish(sink).await? else { return Ok(()) };
            Some(last)
        }
        kind => {
            let mut part: Option<Value> = None;
            let mut size = 0;
            while let Some(element) = next(reader)? {
                if let Some(full) = part.take_if(|_| size >= PART_BYTES) {
                    size = 0;
                    if !sink.push(Record::part(&key.name, full)).await? {
                        return Ok(());
                    }
                }
                size += size_of_element(&element);
                let value = value_of(kind, element)?;
                match &mut part {
                    Some(part) => part.append(value),
                    None => part = Some(value),
                }
            }
            part
        }
    };
    // Redis also drops a collection without elements when it loads a file.
    match last {
        Some(value) => drop(sink.push(Record::last(&key.name, value, key.expires_at_ms)).await?),
        None => sink.expired(),
    }
    Ok(())
}

/// Roughly the bytes of an element in memory.
pub(super) fn size_of_element(element: &Element) -> usize {
    ELEMENT_OVERHEAD
        + match element {
            Element::Value(bytes)
            | Element::Scored { member: bytes, .. }
            | Element::Group { name: bytes, .. }
            | Element::Consumer { name: bytes, .. } => bytes.len(),
            Element::Field { name, value, .. } => name.len() + value.len() + ELEMENT_OVERHEAD,
            Element::Entry { fields, .. } => fields
                .iter()
                .map(|(name, value)| name.len() + value.len() + 2 * ELEMENT_OVERHEAD)
                .sum(),
            Element::Pending { consumer, .. } => consumer.as_ref().map_or(0, |name| name.len()),
            Element::IdmpLimits(_)
            | Element::OversizedIdmpMessage(_)
            | Element::IdmpMessage { .. }
            | Element::Counters { .. }
            | Element::Oversized { .. } => 0,
        }
}

fn next(reader: &mut Reader<impl Read>) -> Result<Option<Element>> {
    match reader.next_element()? {
        Some(Element::Oversized { bytes }) => Err(Error::Key(format!(
            "it has a string, or pending entries, of {bytes} bytes; the limit is {MAX_STRING_BYTES}"
        ))),
        Some(element) if size_of_element(&element) > MAX_ELEMENT_BYTES => Err(Error::Key(format!(
            "a value or element exceeds the limit of {HARD_MAX_STRONG_VALUE} bytes"
        ))),
        element => Ok(element),
    }
}

/// A value with one element.
fn value_of(kind: &Kind, element: Element) -> Result<Value> {
    Ok(match (kind, element) {
        (Kind::String, Element::Value(value)) => Value::String(Blob(value)),
        (Kind::List, Element::Value(element)) => Value::List(vec![Blob(element)]),
        (Kind::Set, Element::Value(member)) => Value::Set(vec![Blob(member)]),
        (Kind::SortedSet, Element::Scored { member, score }) => {
            Value::SortedSet(Pairs(vec![(Blob(member), Score(score))]))
        }
        (Kind::Hash, Element::Field { name, value, expires_at_ms }) => {
            let expiries = expires_at_ms.map(|ms| (Blob(name.clone()), ms)).into_iter().collect();
            Value::Hash(Hash { fields: Pairs(vec![(Blob(name), Blob(value))]), expiries })
        }
        _ => return Err(unexpected()),
    })
}

pub(super) fn unexpected() -> Error {
    Error::Key("it has an element that does not fit its type".to_owned())
}
