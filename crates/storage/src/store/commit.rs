//! Atomic commits of several changes.
//!
//! All records of a commit lie in one frame, which recovery takes as a whole or not at all; and a
//! block of a checkpoint lies between two commits, never inside one.

use kvorum_core::{
    BatchOp, BatchOpKind, Change, KeyspaceId, Lsn, PREFETCHED, Record, Refused, Slot, ValueType,
    WriteBatch, mutated,
};

use super::Store;
use crate::index::Entry;
use crate::log::batch::Applies;
use crate::log::record::{Kind, Layout, RecordRef};
use crate::log::{Address, RECORD_HEADER, batch};
use crate::options::Mutation;

/// How many keys of a table one turn removes at most.
const MOST_REMOVED: usize = 4096;
/// A copy of a shorter batch takes less room than an alias and its applied record.
const MIN_SHARED_BYTES: usize = 128;
/// The aliases of entries that are never applied are forgotten once there are so many.
const MAX_ALIASES: usize = 1 << 16;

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
                Change::Stage { record, batch, alias } => {
                    self.stage(record, batch, alias.as_deref())
                }
                Change::Share { record, key, batch } => self.share(record, key, batch),
                Change::Apply { slot, key, batch, is_hot } => {
                    self.apply(*slot, key, batch, *is_hot)
                }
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

    fn stage(
        &mut self,
        record: &Record,
        batch: &WriteBatch,
        alias: Option<&Record>,
    ) -> Result<(), Refused> {
        let staged = batch::staged(record, batch);
        // The first read of an alias has the length of its value, and must include the staged record.
        let is_worthwhile = batch.bytes().len() >= MIN_SHARED_BYTES.max(staged.len());
        let alias = alias.filter(|_| is_worthwhile);
        let alias_len = alias.map_or(0, |alias| batch::alias(alias, batch).len());
        self.open_frame(alias_len + staged.len() + staged.members_len as usize)?;
        if let Some(alias) = alias {
            let (_, address) = self.append(&batch::alias(alias, batch))?;
            if self.aliases.len() >= MAX_ALIASES {
                self.aliases.clear();
            }
            self.aliases.insert((alias.keyspace, alias.slot, alias.key.clone()), address);
        }
        self.write(&staged)?;
        let open = self.open_frame(0)?;
        batch.ops().for_each(|op| batch::member(op).encode(open.seed, &mut open.buffer));
        self.prefetch_leaves(batch);
        Ok(())
    }

    fn share(&mut self, record: &Record, key: &[u8], batch: &WriteBatch) -> Result<(), Refused> {
        let alias = batch::alias(record, batch);
        let Record { keyspace, slot, .. } = *record;
        let staged = self.staged_entry(slot, key).map(|entry| entry.address());
        let address = self.aliases.remove(&(keyspace, slot, record.key.clone()));
        let Some(address) = address.filter(|address| Some(address.after(alias.len())) == staged)
        else {
            let value = [alias.value, batch.bytes()].concat();
            return self.write(&RecordRef { value: &value, ..RecordRef::of(record) });
        };
        let kind = BatchOpKind::Put { key: &record.key, header: alias.header(), value: &[] };
        let put = std::iter::once(BatchOp { keyspace, slot, kind });
        self.append_applied(Applies::Alias, (slot, address), put)?;
        self.index_record(&RecordRef { kind: Kind::Value, ..alias }, address);
        Ok(())
    }

    fn apply(
        &mut self,
        slot: Slot,
        key: &[u8],
        batch: &WriteBatch,
        is_hot: bool,
    ) -> Result<(), Refused> {
        let Some(mut address) = self.staged_members(slot, key, batch) else {
            return batch.ops().try_for_each(|op| self.write(&batch::member(op)));
        };
        self.append_applied(Applies::Batch, (slot, address), batch.ops())?;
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
                let is_page = op.keyspace.holds_pages() || member.value_type != ValueType::STRING;
                if is_hot && is_page && !member.value_type.is_lost() {
                    self.cache_value(op.keyspace, address, member.value);
                }
            }
            address = address.after(member.len());
        }
        Ok(())
    }

    fn append_applied<'a>(
        &mut self,
        applies: Applies,
        members: (Slot, Address),
        ops: impl Iterator<Item = BatchOp<'a>>,
    ) -> Result<(), Refused> {
        let mut buffer = std::mem::take(&mut self.outline);
        let appended = self.append(&batch::applied(applies, members, ops, &mut buffer));
        self.outline = buffer;
        appended.map(drop)
    }

    /// The entry of a staged record that is not known to be corrupt.
    fn staged_entry(&self, slot: Slot, key: &[u8]) -> Option<Entry> {
        let entry = self.index.get(KeyspaceId::RAFT, slot, key);
        entry.filter(|entry| entry.layout() == Layout::Staged && !entry.corrupt())
    }

    /// The address of the first member of such a record.
    fn staged_members(&self, slot: Slot, key: &[u8], batch: &WriteBatch) -> Option<Address> {
        let entry = self.staged_entry(slot, key)?;
        Some(entry.address().after(entry.stored_len(key.len()).checked_sub(batch.bytes().len())?))
    }

    /// Applies a record, or a member, to the index as of the newest LSN.
    fn index_record(&mut self, record: &RecordRef<'_>, address: Address) {
        let RecordRef { keyspace, slot, key, .. } = *record;
        match record.kind {
            Kind::Value | Kind::Tombstone => {
                let entry = Entry::new(&record.header(), address).with_layout(record.layout);
                if let Some(old) = self.index.insert(keyspace, slot, key, entry) {
                    self.count_dead(&old, key.len());
                }
                // Last, because a batch that is applied again has the same addresses.
                self.count_live(&entry, key.len());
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
                        segment.leave(entry.address().offset, entry.stored_len(key_len), left_at);
                    }
                });
            }
            Kind::Cleared => {
                record.cleared_slots().for_each(|slot| self.index.clear((keyspace, slot)));
            }
            Kind::Lost | Kind::Rebuilt | Kind::Applied | Kind::Alias => {}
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
        Change::Stage { record, .. } | Change::Share { record, .. } => {
            (record.key.len(), change.weight())
        }
        Change::Clear { .. } | Change::Apply { .. } => (0, single),
    };
    u16::try_from(key_len).is_ok().then_some(len)
}
