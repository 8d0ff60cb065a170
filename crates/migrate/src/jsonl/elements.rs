//! The JSON forms of bytes, scores, stream ids and pairs.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::record::{Blob, Id, Pairs, Score};

/// Text of up to this length is written as text, however many escapes it needs.
const SHORT_TEXT_BYTES: usize = 1 << 20;

impl Blob {
    /// `None` if it must be written as base64. Escaped, a long bitmap would exceed the limit of a line.
    pub(super) fn text(&self) -> Option<&str> {
        let escape_bytes = |byte: &u8| match byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
            0..0x20 => 5,
            _ => 0,
        };
        let len = self.0.len();
        if len > SHORT_TEXT_BYTES && self.0.iter().map(escape_bytes).sum::<usize>() > len / 3 {
            return None;
        }
        str::from_utf8(&self.0).ok()
    }

    pub(super) fn base64(&self) -> String {
        STANDARD.encode(&self.0)
    }

    pub(super) fn from_base64(text: &str) -> Result<Blob, String> {
        let bytes = STANDARD.decode(text).map_err(|error| format!("invalid base64: {error}"))?;
        Ok(Blob(bytes.into()))
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.text() {
            Some(text) => serializer.serialize_str(text),
            None => serializer.collect_map([("base64", self.base64())]),
        }
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Blob, D::Error> {
        deserializer.deserialize_any(BlobVisitor)
    }
}

struct BlobVisitor;

impl<'de> Visitor<'de> for BlobVisitor {
    type Value = Blob;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or {\"base64\": \"...\"}")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Blob, E> {
        Ok(Blob(text.to_owned().into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Blob, A::Error> {
        if map.next_key::<String>()?.is_some_and(|name| name == "base64") {
            let text: String = map.next_value()?;
            if map.next_key::<String>()?.is_none() {
                return Blob::from_base64(&text).map_err(Error::custom);
            }
        }
        Err(Error::invalid_type(serde::de::Unexpected::Other("object"), &self))
    }
}

/// An object where JSON allows it, else an array of `[name, value]`.
impl<V: Serialize> Serialize for Pairs<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut names = BTreeSet::new();
        if self.0.iter().all(|(name, _)| name.text().is_some_and(|name| names.insert(name))) {
            serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Pairs<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Pairs<V>, D::Error> {
        deserializer.deserialize_any(PairsVisitor(PhantomData))
    }
}

struct PairsVisitor<V>(PhantomData<V>);

impl<'de, V: Deserialize<'de>> Visitor<'de> for PairsVisitor<V> {
    type Value = Pairs<V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array of [name, value]")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, pairs: A) -> Result<Pairs<V>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(pairs)).map(Pairs)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs<V>, A::Error> {
        let mut pairs = Vec::new();
        let mut names = BTreeSet::new();
        while let Some((name, value)) = map.next_entry::<Blob, V>()? {
            if !names.insert(name.0.clone()) {
                let name = name.text().unwrap_or_default();
                return Err(Error::custom(format!("duplicate field `{name}`")));
            }
            pairs.push((name, value));
        }
        Ok(Pairs(pairs))
    }
}

impl Serialize for Score {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.is_finite() {
            serializer.serialize_f64(self.0)
        } else {
            serializer.collect_str(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Score {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Score, D::Error> {
        // serde_json's own conversion may be off by one bit.
        let text = <&RawValue>::deserialize(deserializer)?.get().trim_matches('"');
        let overflows = |score: f64| score.is_infinite() && text.contains(char::is_numeric);
        let score = text.parse().ok().filter(|score: &f64| !score.is_nan() && !overflows(*score));
        score.map(Score).ok_or_else(|| {
            Error::custom(format!(
                "invalid score {text:.40}, expected a double, \"inf\" or \"-inf\""
            ))
        })
    }
}

/// An optional integer, also as data frames (`7.0`) and protobuf's JSON (`"7"`) write it.
pub(super) fn whole_number<'de, D: Deserializer<'de>, T: FromStr>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let Some(json) = Option::<&RawValue>::deserialize(deserializer)? else { return Ok(None) };
    let text = json.get().trim_matches('"');
    text.strip_suffix(".0").unwrap_or(text).parse().map(Some).map_err(|_| {
        let bits = 8 * size_of::<T>();
        Error::custom(format!("expected an unsigned {bits}-bit integer, not {:.40}", json.get()))
    })
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Id, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(Error::custom)
    }
}
