//! Restores each backup, and compares it with the committed state at its final positions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::{BatchOpKind, Hlc, KeyspaceId, Mono, Slot, WriteBatch};

use super::Truth;
use super::events::Value;
use crate::feed::{Backup, Session, UNKNOWN};
use crate::journal::touches;

/// The keys and pages of some slots.
type State = BTreeMap<(KeyspaceId, Slot, Bytes), Value>;

impl Truth<'_> {
    pub(super) fn check_backup(&self, session: &Session) -> Result<(), String> {
        let Some(backup) = completed(session) else { return Ok(()) };
        let keyspace = session.keyspace;
        let ended = session.reads.last().map_or(session.began, |read| read.answered);
        for (slots, end) in backup.end.ranges() {
            // The journal cannot tell what a recovery has kept.
            if self.is_lossy(keyspace, &slots, Mono(0)..=ended) {
                continue;
            }
            let committed = self.committed(session, &slots, (UNKNOWN, end), ended);
            let expected = self.replay(committed.map(|entry| &entry.batch), keyspace, &slots);
            let reads = session.reads.iter().filter(|read| read.slots.contains(slots.start()));
            let tail =
                reads.flat_map(|read| &read.entries).map(|entry| (entry.stamp, &entry.batch));
            let dumped = backup.dumped.iter().map(|batch| (Hlc::default(), batch));
            let batches = dumped.chain(tail).filter(|(stamp, _)| *stamp <= end);
            let restored = self.replay(batches.map(|(_, batch)| batch), keyspace, &slots);
            let mut keys = expected.keys().chain(restored.keys());
            if let Some(key) = keys.find(|key| expected.get(*key) != restored.get(*key)) {
                let restored = restored.get(key);
                let expected = expected.get(key);
                return Err(format!("at {end:?}, {key:?} is {restored:?} for {expected:?}"));
            }
        }
        Ok(())
    }

    fn replay<'a>(
        &self,
        batches: impl Iterator<Item = &'a WriteBatch>,
        keyspace: KeyspaceId,
        slots: &RangeInclusive<Slot>,
    ) -> State {
        let mut state = State::new();
        for batch in batches {
            let shared = |bytes| batch.bytes().slice_ref(bytes);
            let is_stored = |id| keyspace.with_pages().any(|stored| stored == id);
            for op in batch.ops().filter(|op| is_stored(op.keyspace) && touches(op, slots)) {
                let place = |key| (op.keyspace, op.slot, shared(key));
                match op.kind {
                    BatchOpKind::Put { key, header, value } => {
                        let value = Value::new(header, shared(value), self.clocks_agreed);
                        state.insert(place(key), value);
                    }
                    BatchOpKind::Delete { key, .. } => drop(state.remove(&place(key))),
                    BatchOpKind::DeleteRange { from, to } => {
                        let removed = place(from)..place(to);
                        state.retain(|key, _| !removed.contains(key));
                    }
                    BatchOpKind::Clear { last } => state.retain(|(id, slot, _), _| {
                        *id != op.keyspace || !(op.slot..=last).contains(slot)
                    }),
                }
            }
        }
        state
    }
}

/// The backup of a session, if it has completed one.
pub(super) fn completed(session: &Session) -> Option<&Backup> {
    session.backup.as_ref().filter(|backup| backup.is_complete(&session.cursor))
}
