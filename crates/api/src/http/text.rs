//! Keys and values in JSON: text where they are text, base64 where they are not.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kvorum_core::{Error, Item, Outcome};

use super::body;

/// The fields `name` and `name_base64` for some bytes: the first if they are UTF-8, else the second.
pub fn fields<'a, T: From<&'a str>>(bytes: Option<&'a Bytes>) -> (Option<T>, Option<String>) {
    bytes.map_or((None, None), |bytes| fields_of(bytes))
}

/// The same for bytes that are there.
pub fn fields_of<'a, T: From<&'a str>>(bytes: &'a [u8]) -> (Option<T>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text.into()), None),
        Err(_) => (None, Some(STANDARD.encode(bytes))),
    }
}

/// Cuts bytes to a limit. Text is cut between characters, so that it stays text.
pub fn truncate(bytes: &[u8], limit: usize) -> &[u8] {
    let Some(prefix) = bytes.get(..limit).filter(|_| bytes.len() > limit) else { return bytes };
    match std::str::from_utf8(prefix) {
        Err(error) if error.error_len().is_none() => prefix.split_at(error.valid_up_to()).0,
        _ => prefix,
    }
}

/// The bytes that one of a pair of fields stands for.
///
/// # Errors
/// [`Error::Invalid`] unless exactly one is there, and is what its name says.
pub fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> Outcome<Bytes> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => STANDARD
            .decode(base64)
            .map(Bytes::from)
            .map_err(|error| Error::invalid(format!("{name}_base64 is not base64: {error}"))),
        _ => Err(Error::invalid(format!("exactly one of {name} and {name}_base64 is needed"))),
    }
}

/// An item as an object.
pub fn item(item: &Item, with_value: bool) -> body::Item<'_> {
    let (key, key_base64) = fields(Some(&item.key));
    let with_value = with_value && !item.header.value_type.is_collection();
    let (value, value_base64) = fields(with_value.then_some(&item.value));
    body::Item {
        key,
        key_base64,
        value,
        value_base64,
        version: item.header.version.to_string(),
        r#type: item.header.value_type.name(),
        value_length: item.header.value_len,
        expires_at_ms: Some(item.header.expire_ms).filter(|ms| *ms > 0),
        tag: Some(item.header.tag).filter(|tag| *tag > 0),
    }
}
