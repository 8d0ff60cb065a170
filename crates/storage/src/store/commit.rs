//! Atomic commits of several changes.
//!
//! All records of a commit lie in one frame, which recovery takes as a whole or not at all; and a
//! block of a checkpoint lies between two commits, never inside one.

use kvorum_core::{
    BatchOp, BatchOpKind, Change, KeyspaceId, Lsn, PREFETCHED, Record, Refused, Slot, WriteBatch,
    mutated,
};

use super::Store;
use crate::index::Entry;
use crate::log::record::{Kind, Layout, RecordRef};
use crate::log::{Address, RECORD_HEADER, batch};
use crate::options::Mutation;

/// How many keys of a table one turn removes at most.
const MOST_REMOVED: usize = 4096;

const _: () =
    assert!(Layout::Staged.header_len() <= Change::OVERHEAD, "the weight of a change is too low");

impl Store {
    /// Appends all changes to the open frame and makes them in the index.
    ///
    /// # Errors
    /// [`Refused::FrameFull`] and [`Refused::TooLarge`], before anything is changed.
    pub(super) fn make_all(&mut self, changes: &[Change]) -> Result<Lsn, Refused> {
        let bytes = changes.iter().map(max_len).sum::<Option<usize>>().ok_or(Refused::TooLarge)?;
        if bytes > self.options.frame_bytes() {
            return Err(Refused::TooLarge);
        }
        self.remove_ahead(changes)?;
        if !changes.is_empty() && !mutated!(self.options, Mutation::CommitInPart) {
            self.open_frame(bytes)?;
        }
        for change in changes {
            // There is room for all of them in the frame that is open now.
            match change {
                Change::Put(record) => self.write(&RecordRef::of(record)),
                Change::Remove { keyspace, slot, from, to } => {
                    self.write(&RecordRef::removal(*keyspace, *slot, from, to))
                }
                Change::Clear { keyspace, first, last } => {
                    self.write(&RecordRef::clear(*keyspace, *first, *last))
                }
                Change::Stage { record, batch } => self.stage(record, batch),
                Change::Apply { slot, key, batch } => self.apply(*slot, key, batch),
            }?;
        }
        Ok(self.tail.last())
    }

    /// To remove many keys of a table takes long, because each is read. So some of them go ahead, and
    /// the commit waits until few are left. That is allowed of keys of users: ranges of them are
    /// removed only where a copy takes their place, which counts when it is complete. The ranges of
    /// an applied batch are atomic and never go ahead.
    ///
    /// # Errors
    /// [`Refused::FrameFull`] if many are left, there is no room for the removals, or the engine does
    /// not keep up.
    fn remove_ahead(&mut self, changes: &[Change]) -> Result<(), Refused> {
        let Some(table) = self.index.table() else { return Ok(()) };
        let mut left = MOST_REMOVED;
        let mut ahead = Vec::new();
        for change in changes {
            let Change::Remove { keyspace, slot, from, to } = change else { continue };
            let is_one_key = to.strip_prefix(&from[..]) == Some(&[0]);
            if keyspace.is_local() || is_one_key {
                continue;
            }
            // Each of these keys takes memory until the engine has written that it is gone.
            if self.crowded_until() > Some(self.maintenance.now()) {
                return Err(Refused::FrameFull);
            }
            let (count, next) = table.count_in((*keyspace, *slot), from, to, left);
            if count == 0 && next.is_none() {
                // An earlier attempt has removed it.
                continue;
            }
            left -= count;
            let is_last = next.is_some();
            ahead.push((*keyspace, *slot, from, next.unwrap_or_else(|| to.clone())));
            if is_last {
                for (keyspace, slot, from, to) in ahead {
                    self.write(&RecordRef::removal(keyspace, slot, from, &to))?;
                }
                return Err(Refused::FrameFull);
            }
        }
        Ok(())
    }

    /// Appends a record and applies it to the index.
    ///
    /// # Errors
    /// [`Refused::FrameFull`].
    pub(super) fn write(&mut self, record: &RecordRef<'_>) -> Result<(), Refused> {
        let (_, address) = self.append(record)?;
        self.index_record(record, address);
        Ok(())
    }

    fn stage(&mut self, record: &Record, batch: &WriteBatch) -> Result<(), Refused> {
        let staged = batch::staged(record, batch);
        self.open_frame(staged.len() + staged.members_len as usize)?;
        self.write(&staged)?;
        let open = self.open_frame(0)?;
        batch.ops().for_each(|op| batch::member(op).encode(open.seed, &mut open.buffer));
        self.prefetch_leaves(batch);
        Ok(())
    }

    fn apply(&mut self, slot: Slot, key: &[u8], batch: &WriteBatch) -> Result<(), Refused> {
        let Some(mut address) = self.staged_members(slot, key, batch) else {
            return batch.ops().try_for_each(|op| self.write(&batch::member(op)));
        };
        let mut outline = std::mem::take(&mut self.outline);
        outline.clear();
        batch::encode_outline(batch, &mut outline);
        self.append(&batch::applied(slot, address, &outline))?;
        self.outline = outline;
        let mut ops = batch.ops().peekable();
        let mut ahead = batch.ops();
        let mut count = 0;
        while let Some(op) = ops.next() {
            if count % PREFETCHED == 0 {
                let keys = std::array::from_fn(|_| match ahead.next()? {
                    BatchOp { keyspace, slot, kind: BatchOpKind::Put { key, .. } } => {
                        (keyspace == op.keyspace).then_some((slot, key))
                    }
                    _ => None,
                });
                self.index.prefetch(op.keyspace, &keys);
            }
            count += 1;
            let member = batch::member(op);
            if !ops.peek().is_some_and(|next| supersedes(next, &op)) {
                self.index_record(&member, address);
            }
            address = address.after(member.len());
        }
        Ok(())
    }

    /// The address of the first member of a batch, if it is staged and not known to be corrupt.
    fn staged_members(&self, slot: Slot, key: &[u8], batch: &WriteBatch) -> Option<Address> {
        let entry = self.index.get(KeyspaceId::RAFT, slot, key)?;
        let len = entry.stored_len(key.len()).checked_sub(batch.bytes().len())?;
        (entry.layout() == Layout::Staged && !entry.corrupt()).then(|| entry.address().after(len))
    }

    /// Applies a record, or a member, to the index as of the newest LSN.
    fn index_record(&mut self, record: &RecordRef<'_>, address: Address) {
        let RecordRef { keyspace, slot, key, .. } = *record;
        match record.kind {
            Kind::Value | Kind::Tombstone => {
                let entry = Entry::new(&record.header(), address).with_layout(record.layout);
                self.count_live(&entry, key.len());
                if let Some(old) = self.index.insert(keyspace, slot, key, entry) {
                    self.count_dead(&old, key.len());
                }
                if entry.corrupt() {
                    self.maintenance.found_corrupt(keyspace, slot);
                }
                if !keyspace.is_local() {
                    self.highest = self.highest.max(record.version.hlc);
                }
            }
            Kind::Removed | Kind::Deleted => {
                let Store { index, segments, options, tail, .. } = self;
                // A segment that becomes empty here is free when the removal is durable.
                let left_at = if mutated!(options, Mutation::FreeBeforeRemovals) {
                    Lsn(0)
                } else {
                    tail.last()
                };
                index.remove(record, |key_len, entry| {
                    if let Some(segment) = segments.get_mut(&entry.address().segment) {
                        segment.leave(entry.stored_len(key_len), left_at);
                    }
                });
            }
            Kind::Cleared => {
                record.cleared_slots().for_each(|slot| self.index.clear((keyspace, slot)));
            }
            Kind::Lost | Kind::Rebuilt | Kind::Applied => {}
        }
    }
}

/// Whether both put the same key, as writes to a hot key do. Only the later one needs indexing.
fn supersedes(later: &BatchOp<'_>, earlier: &BatchOp<'_>) -> bool {
    (later.keyspace, later.slot) == (earlier.keyspace, earlier.slot)
        && match (later.kind, earlier.kind) {
            (
                BatchOpKind::Put { key, header, .. },
                BatchOpKind::Put { key: old_key, header: old, .. },
            ) => key == old_key && header.version >= old.version,
            _ => false,
        }
}

/// An upper bound on the bytes of a change in the log; `None` if its key is too long.
fn max_len(change: &Change) -> Option<usize> {
    let single = change.weight() - Change::OVERHEAD + RECORD_HEADER;
    let (key_len, len) = match change {
        Change::Put(Record { key, .. }) | Change::Remove { from: key, .. } => (key.len(), single),
        Change::Stage { record, .. } => (record.key.len(), change.weight()),
        Change::Clear { .. } | Change::Apply { .. } => (0, single),
    };
    u16::try_from(key_len).is_ok().then_some(len)
}
