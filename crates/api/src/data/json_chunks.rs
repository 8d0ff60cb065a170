//! JSON that is encoded while it is sent: escaping makes a string up to six times as long.

use std::iter::{from_fn, once};

use serde_json::Value;

/// A chunk ends once it has this many bytes, and strings are escaped this many bytes at a time.
const CHUNK_BYTES: usize = 16 << 10;

type Pieces = Box<dyn Iterator<Item = String> + Send>;

/// The text of a document in chunks of bounded size. What has been encoded is freed.
pub struct JsonChunks {
    pieces: Pieces,
    weight: usize,
}

impl JsonChunks {
    /// The bytes of strings up to which a document is encoded at once.
    pub const SMALL_BYTES: usize = 4 * CHUNK_BYTES;

    /// Encodes a document.
    pub fn new(document: Value) -> JsonChunks {
        JsonChunks { weight: weight(&document), pieces: pieces(document) }
    }

    /// Text that is JSON already, as one chunk.
    pub fn verbatim(text: String) -> JsonChunks {
        JsonChunks { weight: text.len(), pieces: Box::new(once(text)) }
    }

    /// Roughly the memory that it took at the start.
    pub const fn weight(&self) -> usize {
        self.weight
    }

    /// Whether a document is small enough to be encoded at once.
    pub fn is_small(document: &Value) -> bool {
        weight(document) <= Self::SMALL_BYTES
    }
}

impl Iterator for JsonChunks {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        let mut chunk = self.pieces.next()?;
        while chunk.len() < CHUNK_BYTES
            && let Some(piece) = self.pieces.next()
        {
            chunk.push_str(&piece);
        }
        Some(chunk)
    }
}

/// Roughly the length of a value before escaping.
fn weight(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| name.len() + weight(value)).sum()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => 8,
    }
}

fn pieces(value: Value) -> Pieces {
    let comma = |index| if index == 0 { "" } else { "," };
    match (JsonChunks::is_small(&value), value) {
        (false, Value::String(text)) => enclosed('"', escaped(text), '"'),
        (false, Value::Array(items)) => {
            let item = move |(index, item)| once(comma(index).to_owned()).chain(pieces(item));
            enclosed('[', items.into_iter().enumerate().flat_map(item), ']')
        }
        (false, Value::Object(fields)) => {
            let field = move |(index, (name, value))| {
                once(format!("{}{}:", comma(index), Value::String(name))).chain(pieces(value))
            };
            enclosed('{', fields.into_iter().enumerate().flat_map(field), '}')
        }
        (_, small) => Box::new(once(small.to_string())),
    }
}

fn enclosed(
    open: char,
    inner: impl Iterator<Item = String> + Send + 'static,
    close: char,
) -> Pieces {
    Box::new(once(open.into()).chain(inner).chain(once(close.into())))
}

/// The inside of a JSON string.
fn escaped(text: String) -> impl Iterator<Item = String> {
    let mut offset = 0;
    from_fn(move || {
        let rest = text.get(offset..).filter(|rest| !rest.is_empty())?;
        let slice = (1..=rest.len().min(CHUNK_BYTES)).rev().find_map(|end| rest.get(..end))?;
        offset += slice.len();
        let mut quoted = Value::from(slice).to_string();
        quoted.pop();
        Some(quoted.split_off(1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_bounded_and_match_serde_output() {
        let long = "\u{1}\"\\é€𝄞a".repeat(40_000);
        let document = serde_json::json!({
            "a\"": [long, { "b": long, "c": null }, [], ""], "many": vec![1.5; 20_000],
        });
        let chunks: Vec<String> = JsonChunks::new(document.clone()).collect();
        assert!(chunks.iter().all(|chunk| chunk.len() <= 7 * CHUNK_BYTES));
        let whole = document.to_string();
        assert!(chunks.concat() == whole);
    }
}
