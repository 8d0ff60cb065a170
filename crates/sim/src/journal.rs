//! The committed entries of the strong keyspaces, as the simulated stores apply them.
//!
//! This is the ground truth for the change feed. It reads neither history records nor feed pages.

mod recorder;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};

use bytes::Bytes;
use kvorum_core::{BatchOp, BatchOpKind, Hlc, KeyspaceId, Mono, NodeId, Slot, WriteBatch};

pub(crate) use self::recorder::Recorder;

/// The bytes of a log record's key that name its partition.
pub(crate) type Group = [u8; 4];

/// All entries that some replica has applied.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The timestamps of each logged entry and of its versions, by the key of its record and its term.
    logged: BTreeMap<(Bytes, Hlc), (Hlc, Hlc)>,
    applied: BTreeMap<(KeyspaceId, Hlc), Vec<Entry>>,
    /// The nodes on which each history record has failed its checksum.
    damaged: BTreeMap<(KeyspaceId, Hlc), BTreeSet<NodeId>>,
    /// When a store last said that it is short of space.
    short_of_space: Option<Mono>,
    /// The world's clock.
    pub(crate) now: Mono,
}

/// A committed entry that changed a keyspace.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) group: Group,
    pub(crate) term: Hlc,
    pub(crate) stamp: Hlc,
    /// The timestamp of its versions. That of a part is the timestamp of the last part.
    pub(crate) version_stamp: Hlc,
    pub(crate) batch: WriteBatch,
    /// When it was first and last applied.
    pub(crate) applied: (Mono, Mono),
}

impl Journal {
    /// The entries above `after` and up to `through` that change any of these slots, oldest first.
    pub(crate) fn entries<'a>(
        &'a self,
        keyspace: KeyspaceId,
        slots: &'a RangeInclusive<Slot>,
        (after, through): (Hlc, Hlc),
    ) -> impl DoubleEndedIterator<Item = &'a Entry> {
        let from = (keyspace, after);
        let to = (keyspace, through.max(after));
        let all = self.applied.range((Bound::Excluded(from), Bound::Included(to)));
        all.flat_map(|(_, entries)| entries).filter(move |entry| {
            entry.batch.ops().any(|op| op.keyspace.owner() == keyspace && touches(&op, slots))
        })
    }

    /// Whether a store has been short of space at or after a time.
    pub(crate) fn was_short_of_space(&self, since: Mono) -> bool {
        self.short_of_space >= Some(since)
    }

    /// Whether a history record after a position was found damaged on more than one node.
    pub(crate) fn has_lost_history(&self, keyspace: KeyspaceId, after: Hlc) -> bool {
        let mut later = self.damaged.range((keyspace, after.next())..=(keyspace, Hlc(u64::MAX)));
        later.any(|(_, nodes)| nodes.len() > 1)
    }

    /// Notes that a replica has applied the entry that it logged under `key` in `term`.
    fn apply(&mut self, key: &Bytes, term: Hlc, batch: &WriteBatch) {
        let now = self.now;
        let is_user = |id: &KeyspaceId| !id.is_local() && *id != KeyspaceId::METADATA;
        let (Some(keyspace), Some(&(stamp, version_stamp)), Some(&group)) = (
            batch.ops().map(|op| op.keyspace.owner()).find(is_user),
            self.logged.get(&(key.clone(), term)),
            key.first_chunk(),
        ) else {
            return;
        };
        let entries = self.applied.entry((keyspace, stamp)).or_default();
        match entries.iter_mut().find(|entry| (entry.group, entry.term) == (group, term)) {
            Some(entry) => entry.applied.1 = now,
            None => {
                entries.push(Entry {
                    group,
                    term,
                    stamp,
                    version_stamp,
                    batch: batch.clone(),
                    applied: (now, now),
                });
            }
        }
    }
}

/// Whether an operation changes any of these slots.
pub(crate) fn touches(op: &BatchOp<'_>, slots: &RangeInclusive<Slot>) -> bool {
    let last = if let BatchOpKind::Clear { last } = op.kind { last } else { op.slot };
    overlap(&(op.slot..=last), slots).is_some()
}

/// The slots that two ranges share.
pub(crate) fn overlap(
    one: &RangeInclusive<Slot>,
    other: &RangeInclusive<Slot>,
) -> Option<RangeInclusive<Slot>> {
    let shared = *one.start().max(other.start())..=*one.end().min(other.end());
    (!shared.is_empty()).then_some(shared)
}
