//! Writes whose effects exceed one entry.
//!
//! Such a write is logged as consecutive *parts*, each of which says how many follow. Replicas stage
//! committed parts and apply none until the last is committed too. Any other entry before that
//! discards them. See [`Applier`](super::apply::Applier) for that side.
//!
//! Each part has a timestamp of its own, and so a record in the history. The last has the timestamp
//! of the write's versions, and the others lie just below it in the same millisecond. So a reader of
//! the feed that resumes after that version, or a restore to a point in time, takes all parts or none.
//!
//! A write that spans entries only because it has many keys is one entry of the feed, as it is with an
//! index in memory.

use std::collections::VecDeque;

use kvorum_core::{
    BatchOp, BatchOpKind, FeedEntry, Hlc, Intent, Refused, Store, Version, WriteBatch, Writer,
};

use crate::raft::log::Payload;
use crate::raft::options::Options;

/// The most parts of one write. Their timestamps all keep the mark of a recovery epoch.
const MAX_PARTS: usize = 400;
/// The parts that may always be uncommitted: one is sent while the other is synced.
const MIN_WINDOW: usize = 2;

/// The parts of a write that are not proposed yet.
#[derive(Debug)]
pub(crate) struct Parts {
    batches: VecDeque<WriteBatch>,
    /// The number of those that are, and the weight of the others.
    proposed: u16,
    weight: usize,
    /// The average weight of all parts.
    average_weight: usize,
    /// The kind of space that they need.
    intent: Intent,
    /// The timestamp of the last part.
    stamp: Hlc,
    /// Operations that every part ends with.
    marker: WriteBatch,
}

impl Parts {
    /// Cuts effects into parts of about `part_bytes`, or larger ones if those would be too many.
    pub(crate) fn new(
        effects: &WriteBatch,
        part_bytes: usize,
        stamp: Hlc,
        intent: Intent,
        marker: WriteBatch,
    ) -> Parts {
        let least = part_bytes.max(effects.weight().div_ceil(MAX_PARTS));
        let batches = VecDeque::from(effects.split(least));
        let weight = effects.weight();
        let average_weight = (weight / batches.len().max(1)).max(1);
        Parts { batches, proposed: 0, weight, average_weight, intent, stamp, marker }
    }

    pub(crate) fn len(&self) -> usize {
        self.batches.len()
    }

    /// Checks that the store has room to stage the rest and to apply all. The admission could not count
    /// the parts yet, and other writes may have taken the room since.
    pub(crate) fn check_room(&self, store: &dyn Store) -> Result<(), Refused> {
        store.room_for(self.intent, 2 * self.len() + usize::from(self.proposed), self.weight)
    }

    /// Whether the next part may follow so many `uncommitted` entries.
    pub(crate) fn fits_window(&self, uncommitted: usize, window_bytes: usize) -> bool {
        uncommitted < (window_bytes / self.average_weight).max(MIN_WINDOW)
    }

    /// The payload of the next entry.
    pub(crate) fn pop(&mut self) -> Option<Vec<u8>> {
        let batch = self.batches.pop_front()?;
        let following = u16::try_from(self.batches.len()).ok()?;
        let stamp = Hlc(self.stamp.0 - u64::from(following));
        let around = [self.proposed, following];
        self.proposed += 1;
        self.weight -= batch.weight();
        Some(Payload::encode_part(around, stamp, [&batch, &self.marker]))
    }
}

/// Why a write spans entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It has more bytes than one entry.
    Bytes,
    /// It has more keys than an on-disk index can apply in one turn.
    Keys,
}

/// The operation by which readers of the feed tell a part, and the last one by its timestamp.
pub(crate) fn feed_marker(stamp: Hlc, cause: Cause, options: &Options) -> Option<BatchOp<'static>> {
    let keyspace = options.history()?;
    let version = Version { hlc: stamp, writer: Writer(0) };
    let key = match cause {
        Cause::Bytes => FeedEntry::PART_MARKER,
        Cause::Keys => FeedEntry::JOINED_MARKER,
    };
    let kind = BatchOpKind::Delete { key, version, expired: false };
    Some(BatchOp { keyspace, slot: *options.slots.start(), kind })
}

/// The timestamp of the last part, if the feed joins these effects with the parts that follow.
pub(crate) fn joined_until(effects: &WriteBatch) -> Option<Hlc> {
    effects.ops().find_map(|op| match op.kind {
        BatchOpKind::Delete { key: FeedEntry::JOINED_MARKER, version, .. }
            if op.keyspace.holds_history() =>
        {
            Some(version.hlc)
        }
        _ => None,
    })
}

/// The timestamp for a write that may span entries, with room for its parts from `first` on.
pub(crate) fn reserve_stamps(first: Hlc) -> Hlc {
    let last = Hlc(first.0 + MAX_PARTS as u64);
    if last.wall_ms() == first.wall_ms() {
        last
    } else {
        reserve_stamps(Hlc::from_wall_ms(last.wall_ms()))
    }
}

/// The most bytes that a write may have if no part may be meant to exceed `part_bytes`.
pub(crate) const fn max_bytes(part_bytes: usize) -> usize {
    // The rest is for the cached reply and the other dedup records.
    (MAX_PARTS - 10) * part_bytes
}

#[cfg(test)]
mod tests {
    use kvorum_core::{KeyspaceId, Slot};

    use super::*;

    #[test]
    fn window_holds_its_bytes_or_two_parts() {
        let kind = BatchOpKind::Delete { key: b"key", version: Version::default(), expired: false };
        let op = BatchOp { keyspace: KeyspaceId::DEFAULT, slot: Slot::default(), kind };
        let effects = WriteBatch::from_iter([op; 40]);
        let parts = Parts::new(&effects, 1, Hlc(1000), Intent::Delete, WriteBatch::default());
        let window = |bytes| (0..).take_while(|count| parts.fits_window(*count, bytes)).count();
        assert_eq!([0, 10 * op.weight()].map(window), [2, 10]);
    }

    #[test]
    fn stamps_of_parts_share_millisecond_and_mark() {
        for epoch in [0, 1, 31] {
            for counter in (0..=0xffff).step_by(37) {
                let first = Hlc(Hlc::from_wall_ms(1_000).0 + counter).with_mark(epoch);
                let last = reserve_stamps(first);
                let lowest = Hlc(last.0 - MAX_PARTS as u64);
                assert!(lowest >= first && lowest.wall_ms() == last.wall_ms());
                assert!(lowest.has_mark(epoch) && last.has_mark(epoch));
            }
        }
    }
}
