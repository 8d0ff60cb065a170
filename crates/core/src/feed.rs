//! The change feed of a strong keyspace: the effects of each partition's committed entries.
//!
//! A position is the timestamp of an entry. Children continue their parent's clock, so a position
//! means the same on every replica and after every split.

mod cursor;
mod cut;
mod event;

use std::ops::RangeInclusive;
use std::time::Duration;

pub use self::cursor::{FeedCursor, divide_slots};
pub use self::cut::{Cut, CutProgress, Portion, SeenOffset};
pub use self::event::{EventKind, KeyEvent};
use crate::{BatchOpKind, Hlc, Slot, WriteBatch};

/// A read of the feed ([`Op::Feed`](crate::Op::Feed)).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedRead {
    /// Any slot of the partition.
    pub slot: Slot,
    /// The position to read after. `None` asks only for the current one, linearizably.
    pub after: Option<Hlc>,
    /// How long the leader holds the read if there is no change, at most [`FeedRead::MAX_WAIT`].
    pub wait: Duration,
    /// Confirms leadership first, which gives [`FeedPage::complete_at_ms`]. Committed changes need
    /// no confirmation.
    pub linearizable: bool,
    /// The reader's layout version. A partition that a later version has recovered refuses the read,
    /// so a reader learns of the recovery before it reads on. See [`FeedRead::fenced`].
    pub layout_version: Option<u64>,
}

impl FeedRead {
    /// The longest wait. The request's deadline must lie after the wait.
    pub const MAX_WAIT: Duration = Duration::from_secs(5);

    /// Asks for the current position of a slot's partition.
    #[must_use]
    pub const fn head(slot: Slot) -> FeedRead {
        FeedRead {
            slot,
            after: None,
            wait: Duration::ZERO,
            linearizable: true,
            layout_version: None,
        }
    }

    /// Whether it must reflect every write that was acknowledged before it.
    #[must_use]
    pub const fn is_linearizable(&self) -> bool {
        self.linearizable || self.after.is_none()
    }

    /// Asks for the changes after a position.
    #[must_use]
    pub const fn after(slot: Slot, position: Hlc, wait: Duration) -> FeedRead {
        FeedRead { slot, after: Some(position), wait, linearizable: false, layout_version: None }
    }

    /// Adds the reader's layout version.
    #[must_use]
    pub const fn fenced(self, layout_version: u64) -> FeedRead {
        FeedRead { layout_version: Some(layout_version), ..self }
    }
}

/// The reply to a [`FeedRead`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedPage {
    /// The slots that the partition had at the position.
    pub slots: RangeInclusive<Slot>,
    /// The partition has split since, and its first child has the history. The page is empty; ask
    /// again with the first of [`FeedPage::slots`].
    pub redirect: bool,
    /// The entries after the position, oldest first: about 1 MiB, or one larger entry.
    pub entries: Vec<FeedEntry>,
    /// The position up to which the page is complete; never before the one asked for.
    pub through: Hlc,
    /// If not zero, no change was acknowledged after `through` and before this cluster time.
    pub complete_at_ms: u64,
}

impl FeedPage {
    /// Bytes of its effects.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.entries.iter().map(|entry| entry.batch.weight()).sum()
    }
}

/// The effects of one log entry, which holds whole transactions or a part of a large one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedEntry {
    /// Its position.
    pub stamp: Hlc,
    /// Its cluster time, in milliseconds since 1970. Expiry times are in cluster time too.
    pub time_ms: u64,
    /// Its operations on the keyspace and its companions.
    pub batch: WriteBatch,
}

impl FeedEntry {
    /// A key of the history that never exists. Every part of a write that spans entries deletes it, with
    /// the version of that write.
    pub const PART_MARKER: &[u8] = &[0, 2];
    /// Its counterpart in a write that is small enough for one entry of the feed. The leader joins
    /// those parts, so readers never see them apart.
    pub const JOINED_MARKER: &[u8] = &[0, 3];

    /// Whether it is a part of such a write.
    #[must_use]
    pub fn is_part(&self) -> bool {
        self.batch.ops().any(|op| {
            op.keyspace.holds_history()
                && matches!(op.kind, BatchOpKind::Delete { key: FeedEntry::PART_MARKER, .. })
        })
    }

    /// Its changes of keys, in commit order. Changes to one collection appear as the last of them.
    #[must_use]
    pub fn events(&self) -> Vec<KeyEvent> {
        event::decode(self.stamp, &self.batch)
    }
}
