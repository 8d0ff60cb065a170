//! Messages of a catch-up.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Cursor, KeyspaceId, Slot};

use crate::ScannedPage;

/// The approximate encoded size of an item's slot and header.
const ITEM_OVERHEAD: usize = 24;

/// A request to a source, or its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatchUpMessage {
    /// Compares the digest of a range of slots.
    Compare {
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The slots.
        slots: RangeInclusive<Slot>,
        /// The requester's digest.
        sum: u64,
    },
    /// Asks for the records that the requester lacks.
    Fetch {
        /// Their keys.
        span: Box<SlotSpan>,
        /// The item hashes of the requester's records in the span.
        known: Vec<u64>,
    },
    /// The response to either request.
    Difference(Box<Difference>),
    /// The source does not serve the requester's epoch.
    OtherEpoch,
    /// The source is incomplete itself.
    Rebuilding,
}

/// The keys of some slots between two positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotSpan {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The slots, in order.
    pub slots: Vec<Slot>,
    /// The first position.
    pub from: Cursor,
    /// The position after the last; `None` for the end of the last slot.
    pub to: Option<Cursor>,
}

/// How a source differs from the requester.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// Whether the source is complete. Only a stale replica or a merge reads an incomplete one.
    pub complete: bool,
    /// The fetched records, and the source's GC horizon and write fence.
    pub page: ScannedPage,
    /// For `Compare`, the digest of each slot unless the range is equal. For `Fetch`, the known hashes
    /// that the source did not find before `page.next`, in order.
    pub hashes: Vec<u64>,
}

impl CatchUpMessage {
    /// How long a requester waits for a response.
    pub const TIMEOUT: Duration = Duration::from_secs(5);
    /// Its approximate encoded size.
    #[must_use]
    pub fn weight(&self) -> usize {
        match self {
            CatchUpMessage::Fetch { span, known } => {
                let keys = span.from.key.len() + span.to.as_ref().map_or(0, |to| to.key.len());
                keys + 2 * span.slots.len() + 8 * known.len()
            }
            CatchUpMessage::Difference(difference) => {
                let items = difference.page.items.iter().map(|item| {
                    ITEM_OVERHEAD + item.key.len() + item.value.as_ref().map_or(0, Bytes::len)
                });
                items.sum::<usize>() + 8 * difference.hashes.len()
            }
            _ => 0,
        }
    }

    pub(crate) const fn asks(&self) -> bool {
        matches!(self, CatchUpMessage::Compare { .. } | CatchUpMessage::Fetch { .. })
    }
}
