//! Messages of an anti-entropy session.

use std::time::Duration;

use kvorum_core::{Cursor, Hlc, KeyspaceId, Record, Slot, Version};

/// How many ranges one message compares, and into how many an unequal one is divided.
pub const FAN_OUT: usize = 64;

/// An anti-entropy message. The initiator sends requests; the responder answers each one and keeps
/// only the session id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncMessage {
    /// Let us compare what we hold. Asked first.
    Open(Opening),
    /// The answer: what the other replica holds.
    Opened(Opening),
    /// The answer to anything, if there is nothing to compare with.
    Declined(Decline),
    /// How do your sums of these ranges of slots compare with mine?
    Compare(Ranges),
    /// The answer.
    Unequal(Unequal),
    /// Which items of these buckets do you hold and I do not, and which only I?
    List(Listing),
    /// The answer.
    Unmatched(Unmatched),
    /// Send me what you hold for these keys.
    Fetch {
        /// Their keyspace.
        keyspace: KeyspaceId,
        /// Where they are.
        places: Vec<Cursor>,
    },
    /// The answer: the records that could be read, as many as fit.
    Fetched(Vec<Record>),
    /// The answer to anything that takes work, while there is more urgent work: ask again after
    /// this time.
    Later(Duration),
    /// The session is over.
    Close(SyncResult),
}

/// The result of a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncResult {
    /// The replicas are clean up to this reading, if at all.
    pub through: Option<Hlc>,
    /// All that was found was repaired, except for writes in flight.
    pub complete: bool,
}

/// The state that a replica announces at the start of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opening {
    /// Its GC horizon.
    pub horizon: Hlc,
    /// Its write fence.
    pub fence: Hlc,
    /// The sums of all its slots, by keyspace.
    pub sums: Vec<(KeyspaceId, u64)>,
}

/// The reason a replica declines a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decline {
    /// It is rebuilding: what it holds is incomplete.
    Rebuilding,
    /// It does not know the session (any more).
    Unknown,
    /// It does not hold what the message is about.
    NotReplica,
}

impl Decline {
    /// In words, for logs.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Decline::Rebuilding => "the other replica is being rebuilt",
            Decline::Unknown => "the other replica aborted the session",
            Decline::NotReplica => "the other node does not hold the partition",
        }
    }
}

/// Sums of consecutive ranges of slots of a keyspace, of equal width; the last may be shorter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ranges {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The first slot.
    pub first: Slot,
    /// The last slot.
    pub last: Slot,
    /// How many slots each range has.
    pub width: u16,
    /// The sums.
    pub sums: Vec<u64>,
}

impl Ranges {
    /// As few ranges of the slots as one message compares.
    #[must_use]
    pub fn over(keyspace: KeyspaceId, first: Slot, last: Slot) -> Ranges {
        let span = usize::from(last.get().saturating_sub(first.get())) + 1;
        let width = span.div_ceil(FAN_OUT).next_power_of_two();
        let width = u16::try_from(width).unwrap_or(u16::MAX);
        Ranges { keyspace, first, last, width, sums: Vec::new() }
    }

    /// The first and the last slot of a range; nothing if there is no such range.
    #[must_use]
    pub fn range(&self, number: u8) -> Option<(Slot, Slot)> {
        let offset = u16::from(number).checked_mul(self.width)?;
        let first = self.first.get().checked_add(offset).and_then(Slot::new)?;
        let last = first.get().saturating_add(self.width - 1).min(self.last.get());
        Some((first, Slot::new(last)?)).filter(|_| first <= self.last)
    }
}

/// The mismatching ranges of a [`SyncMessage::Compare`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unequal {
    /// How many ranges were compared: from the first on, and all unless there was too much to tell.
    pub compared: u8,
    /// Which of them differ, in order. For single slots with the sums of the buckets, as finely as
    /// the sender keeps them; else without.
    pub ranges: Vec<(u8, Vec<u64>)>,
}

/// The address of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bucket {
    /// The slot.
    pub slot: Slot,
    /// Into how many the slot is divided: 2^bits.
    pub bits: u8,
    /// Which of them.
    pub number: u16,
}

/// The 32-bit fingerprints of the items of some buckets within a key range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// Whether the fingerprints are the upper halves of the hashes.
    pub upper: bool,
    /// The buckets, in order.
    pub buckets: Vec<Bucket>,
    /// The first place.
    pub from: Cursor,
    /// The position behind the last; nothing for the end of the last bucket.
    pub to: Option<Cursor>,
    /// The fingerprints, in ascending order.
    pub prints: Vec<u32>,
}

/// The difference between a replica's items and the fingerprints it received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unmatched {
    /// Items from this position on were not compared, because there are too many in front of it.
    pub until: Option<Cursor>,
    /// The sum of the hashes of all items that have a fingerprint. If it is the sum of those items
    /// of the asking replica that are not `missing`, then these are the same.
    pub matched: u64,
    /// Which fingerprints, counted from zero, belong to no item here; in order.
    pub missing: Vec<u32>,
    /// The items here that have no fingerprint.
    pub items: Vec<Item>,
}

/// An item that only one replica holds in this version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Item {
    /// Where it is.
    pub place: Cursor,
    /// Its version.
    pub version: Version,
}

impl SyncMessage {
    /// Whether the receiver must do something for the sender.
    #[must_use]
    pub const fn asks(&self) -> bool {
        match self {
            SyncMessage::Open(_)
            | SyncMessage::Compare(_)
            | SyncMessage::List(_)
            | SyncMessage::Fetch { .. } => true,
            SyncMessage::Opened(_)
            | SyncMessage::Declined(_)
            | SyncMessage::Unequal(_)
            | SyncMessage::Unmatched(_)
            | SyncMessage::Fetched(_)
            | SyncMessage::Later(_)
            | SyncMessage::Close(_) => false,
        }
    }

    /// About how many bytes the message takes.
    #[must_use]
    pub fn weight(&self) -> usize {
        match self {
            SyncMessage::Open(opening) | SyncMessage::Opened(opening) => {
                16 + 12 * opening.sums.len()
            }
            SyncMessage::Declined(_) | SyncMessage::Later(_) | SyncMessage::Close(_) => 10,
            SyncMessage::Compare(ranges) => 10 + 8 * ranges.sums.len(),
            SyncMessage::Unequal(unequal) => {
                unequal.ranges.iter().map(|(_, buckets)| 2 + 8 * buckets.len()).sum::<usize>() + 2
            }
            SyncMessage::List(Listing { buckets, prints, from, to, .. }) => {
                let places = from.key.len() + to.as_ref().map_or(0, |to| to.key.len());
                12 + places + 5 * buckets.len() + 4 * prints.len()
            }
            SyncMessage::Unmatched(Unmatched { missing, items, .. }) => {
                let items = items.iter().map(|item| 15 + item.place.key.len());
                12 + missing.len() + items.sum::<usize>()
            }
            SyncMessage::Fetch { places, .. } => {
                places.iter().map(|place| 3 + place.key.len()).sum::<usize>() + 5
            }
            SyncMessage::Fetched(records) => records.iter().map(record_weight).sum::<usize>() + 2,
        }
    }
}

/// Bytes that a record takes in a message or a message, about.
pub(super) fn record_weight(record: &Record) -> usize {
    24 + record.weight()
}
