//! A key with its value, or with a part of a large collection.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use kvorum_core::ValueType;
use serde::{Deserialize, Serialize};

/// What an element counts for besides its bytes.
pub(crate) const ELEMENT_OVERHEAD: usize = 32;

/// A key, or one of the consecutive parts of a collection.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Record {
    pub key: Bytes,
    pub value: Value,
    /// Only in the last part.
    pub expires_at_ms: Option<u64>,
    /// Only strings have one.
    pub tag: u32,
    /// Another part follows.
    pub more: bool,
}

impl Record {
    /// A key without a tag, or its last part.
    pub(crate) fn last(key: &Bytes, value: Value, expires_at_ms: Option<u64>) -> Record {
        Record { key: key.clone(), value, expires_at_ms, tag: 0, more: false }
    }

    /// A part that is not the last.
    pub(crate) fn part(key: &Bytes, value: Value) -> Record {
        Record { more: true, ..Record::last(key, value, None) }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Value {
    String(Blob),
    Hash(Hash),
    List(Vec<Blob>),
    Set(Vec<Blob>),
    SortedSet(Pairs<Score>),
    Stream(Box<Stream>),
}

impl Value {
    pub(crate) const fn value_type(&self) -> ValueType {
        match self {
            Value::String(_) => ValueType::STRING,
            Value::Hash(_) => ValueType::HASH,
            Value::List(_) => ValueType::LIST,
            Value::Set(_) => ValueType::SET,
            Value::SortedSet(_) => ValueType::ZSET,
            Value::Stream(_) => ValueType::STREAM,
        }
    }

    /// Whether no key can have this value: strings and streams may be empty, other types not.
    pub(crate) fn is_void(&self) -> bool {
        !matches!(self, Value::Stream(_)) && self.size() == 0
    }

    pub(crate) fn has_field_expiry(&self) -> bool {
        matches!(self, Value::Hash(hash) if !hash.expiries.is_empty())
    }

    /// Roughly its bytes in memory.
    pub(crate) fn size(&self) -> usize {
        match self {
            Value::String(value) => value.size(),
            Value::Hash(hash) => {
                hash.fields.size() + hash.expiries.keys().map(Blob::size).sum::<usize>()
            }
            Value::List(elements) | Value::Set(elements) => elements.iter().map(Blob::size).sum(),
            Value::SortedSet(members) => members.0.iter().map(|(member, _)| member.size()).sum(),
            Value::Stream(stream) => {
                let pending = stream.groups.iter().flat_map(|group| &group.pending);
                let entries = stream.entries.iter().map(|entry| entry.fields.size());
                pending.map(|pending| pending.consumer.size()).chain(entries).sum()
            }
        }
    }

    /// Appends the next part of the same collection.
    pub(crate) fn append(&mut self, next: Value) {
        match (self, next) {
            (Value::Hash(hash), Value::Hash(next)) => {
                hash.fields.0.extend(next.fields.0);
                hash.expiries.extend(next.expiries);
            }
            (Value::List(elements), Value::List(next))
            | (Value::Set(elements), Value::Set(next)) => elements.extend(next),
            (Value::SortedSet(members), Value::SortedSet(next)) => members.0.extend(next.0),
            (Value::Stream(stream), Value::Stream(next)) => stream.append(*next),
            (value, next) => *value = next,
        }
    }
}

/// Fields of a hash, and the expiry times of those that have one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Hash {
    pub fields: Pairs<Blob>,
    #[serde(skip)]
    pub expiries: BTreeMap<Blob, u64>,
}

impl Hash {
    pub(crate) const fn new(fields: Pairs<Blob>) -> Hash {
        Hash { fields, expiries: BTreeMap::new() }
    }

    pub(crate) fn remove_expired(&mut self, now_ms: u64) {
        self.fields.0.retain(|(field, _)| self.expiries.get(field).is_none_or(|ms| *ms > now_ms));
        self.expiries.retain(|_, ms| *ms > now_ms);
    }
}

/// Any bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Blob(pub Bytes);

impl Blob {
    fn size(&self) -> usize {
        self.0.len() + ELEMENT_OVERHEAD
    }
}

/// Fields or members with their values, in order. A name may repeat.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Pairs<V>(pub Vec<(Blob, V)>);

impl Pairs<Blob> {
    fn size(&self) -> usize {
        self.0.iter().map(|(field, value)| field.size() + value.size()).sum()
    }
}

/// The score of a sorted set's member; never NaN.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Score(pub f64);

/// A stream. Across parts, all groups come before the first entry, and the counters after the last.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a stream object")]
pub(crate) struct Stream {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Group>,
    pub entries: Vec<Entry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_id: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries_added: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deleted_id: Option<Id>,
}

impl Stream {
    fn append(&mut self, next: Stream) {
        for group in next.groups {
            match self.groups.last_mut().filter(|last| last.name == group.name) {
                Some(last) => last.pending.extend(group.pending),
                None => self.groups.push(group),
            }
        }
        self.entries.extend(next.entries);
        (self.last_id, self.entries_added, self.max_deleted_id) =
            (next.last_id, next.entries_added, next.max_deleted_id);
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an entry object")]
pub(crate) struct Entry {
    pub id: Id,
    pub fields: Pairs<Blob>,
}

/// A consumer group. It may recur in the next part, with further pending entries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a group object")]
pub(crate) struct Group {
    pub name: Blob,
    pub last_delivered_id: Id,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries_read: Option<u64>,
    #[serde(default)]
    pub consumers: Vec<Blob>,
    #[serde(default)]
    pub pending: Vec<Pending>,
}

/// An entry that was delivered and not acknowledged. The stream may no longer have it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a pending entry object")]
pub(crate) struct Pending {
    pub id: Id,
    pub consumer: Blob,
    pub delivered_at_ms: u64,
    pub deliveries: u64,
}

/// The id of a stream entry: milliseconds in the upper half, the sequence number in the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Id(u128);

impl Id {
    pub(crate) const MIN: Id = Id(0);

    pub(crate) fn new(ms: u64, sequence: u64) -> Id {
        Id(u128::from(ms) << 64 | u128::from(sequence))
    }

    pub(crate) fn next(self) -> Option<Id> {
        self.0.checked_add(1).map(Id)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0 >> 64, self.0 & u128::from(u64::MAX))
    }
}

impl FromStr for Id {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Id, &'static str> {
        let half = |text: &str| text.parse::<u64>().ok();
        let id = text.split_once('-').and_then(|(ms, seq)| Some(Id::new(half(ms)?, half(seq)?)));
        id.ok_or("invalid stream id, expected one like \"1700000000000-0\"")
    }
}
