//! What a file contains, independent of its encodings.

use std::fmt;

use bytes::Bytes;

/// The name in the [`Kind::Unsupported`] of a set of Redis 8.12 in which members have an expiry.
pub const EXPIRING_SET: &str = "set with expiring members";

/// A record that holds a user's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A key. Its value follows as [`Element`]s.
    Key(Key),
    /// A library of `FUNCTION LOAD`.
    Library {
        /// The name in the first line of the code.
        name: String,
        /// The source.
        code: Bytes,
    },
    /// A module's global data, or its metadata for the next key. It is skipped.
    ModuleData {
        /// The name that the module registered for the data.
        module: String,
    },
}

/// A key without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The number of its database.
    pub db: u64,
    /// Any bytes.
    pub name: Bytes,
    /// Unix time, which may have passed.
    pub expires_at_ms: Option<u64>,
    /// The type of its value.
    pub kind: Kind,
}

/// The type of a value. Old servers could save a collection without elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Exactly one [`Element::Value`].
    String,
    /// [`Element::Value`]s from head to tail.
    List,
    /// [`Element::Value`]s.
    Set,
    /// [`Element::Scored`] members, in any order.
    SortedSet,
    /// [`Element::Field`]s.
    Hash,
    /// The entries in order, then the counters, then the groups. A group is followed by its
    /// consumers, each with its pending entries, and then by the pending entries of no consumer.
    /// The limits and the messages of idempotent producers come last.
    Stream,
    /// A type that is skipped, with the name that `TYPE` gives it. It has no elements.
    Unsupported(String),
}

/// A piece of a value. Members and fields are not checked for duplicates.
#[derive(Clone, Debug, PartialEq)]
pub enum Element {
    /// A string, an element of a list or a member of a set.
    Value(Bytes),
    /// A member of a sorted set.
    Scored {
        /// Any bytes.
        member: Bytes,
        /// Never NaN.
        score: f64,
    },
    /// A field of a hash.
    Field {
        /// Any bytes.
        name: Bytes,
        /// Any bytes.
        value: Bytes,
        /// Unix time, which may have passed.
        expires_at_ms: Option<u64>,
    },
    /// An entry of a stream.
    Entry {
        /// Greater than that of the previous entry.
        id: StreamId,
        /// Names and values in order. A name may repeat.
        fields: Vec<(Bytes, Bytes)>,
    },
    /// The counters of a stream.
    Counters {
        /// The greatest id that was ever added.
        last_id: StreamId,
        /// How many entries were ever added. For a file older than Redis 7, the stream's length.
        entries_added: u64,
        /// The greatest id that was deleted. For a file older than Redis 7, 0-0.
        max_deleted_id: StreamId,
    },
    /// A consumer group of a stream.
    Group {
        /// Any bytes.
        name: Bytes,
        /// The group reads on after this id.
        last_delivered_id: StreamId,
        /// How many entries the group has read, if the server knew.
        entries_read: Option<u64>,
    },
    /// A consumer of the last group.
    Consumer {
        /// Any bytes.
        name: Bytes,
        /// Unix time of its last command.
        seen_at_ms: u64,
        /// That of the last one that gave it an entry. Formats before Redis 7.2 know only the former.
        active_at_ms: Option<u64>,
    },
    /// An entry that the last group has not acknowledged. The stream may no longer have it.
    Pending {
        /// The id of the entry.
        id: StreamId,
        /// `None` if its consumer released it with `XNACK`.
        consumer: Option<Bytes>,
        /// Unix time of the last delivery.
        delivered_at_ms: u64,
        /// How often it was delivered.
        deliveries: u64,
    },
    /// The limits of a stream's idempotent producers, unless they are the defaults.
    IdmpLimits(IdmpLimits),
    /// In place of a message whose producer id or idempotent id has so many bytes, above the limit.
    OversizedIdmpMessage(u64),
    /// A message that `XADD IDMP` remembers. Those of a producer are adjacent, oldest first.
    IdmpMessage {
        /// The producer id.
        producer: Bytes,
        /// The idempotent id.
        message: Bytes,
        /// The entry that it added. The stream may no longer have it.
        id: StreamId,
    },
    /// Takes the place of elements that were skipped because they exceed the reader's limit.
    Oversized {
        /// The memory that they would have needed.
        bytes: u64,
    },
}

impl Element {
    /// About the memory that it takes, in bytes.
    pub(crate) fn weight(&self) -> usize {
        let bytes = match self {
            Element::Value(bytes)
            | Element::Scored { member: bytes, .. }
            | Element::Group { name: bytes, .. }
            | Element::Consumer { name: bytes, .. } => bytes.len(),
            Element::Field { name, value, .. } => name.len() + value.len(),
            Element::Entry { fields, .. } => {
                fields.iter().map(|field| size_of_val(field) + field.0.len() + field.1.len()).sum()
            }
            Element::IdmpMessage { producer, message, .. } => producer.len() + message.len(),
            Element::IdmpLimits(_)
            | Element::OversizedIdmpMessage(_)
            | Element::Counters { .. }
            | Element::Pending { .. }
            | Element::Oversized { .. } => 0,
        };
        size_of::<Element>() + bytes
    }
}

/// What `XCFGSET` sets. The reader does not check the ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdmpLimits {
    /// How long a message is remembered.
    pub seconds: u64,
    /// How many messages are remembered per producer.
    pub messages: u64,
}

impl IdmpLimits {
    /// Redis's defaults.
    pub const DEFAULT: IdmpLimits = IdmpLimits { seconds: 100, messages: 100 };
}

/// The id of a stream entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// The first half, usually a Unix time.
    pub ms: u64,
    /// The sequence number.
    pub seq: u64,
}

impl StreamId {
    pub(crate) fn from_be_bytes(bytes: [u8; 16]) -> StreamId {
        let id = u128::from_be_bytes(bytes);
        StreamId { ms: (id >> 64) as u64, seq: id as u64 }
    }

    pub(crate) fn to_be_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}
