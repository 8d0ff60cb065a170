//! The in-memory log, its recovery from the store, and raft-rs's `Storage` on top of it.

use std::collections::{BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use kvorum_core::codec::{get_varint, put_varint};
use kvorum_core::{Change, Cursor, Hlc, KeyspaceId, Store, Version, Want, Writer, mirror, mutated};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use super::clock::LogClock;
use super::entry::{Position, get_entry, put_entry_header};
use super::keys::{LogKeys, PAGE};
use super::lineage::Milestone;
use super::payload::Payload;
use super::retained::last_stored;
use super::state::State;
use crate::Context;
use crate::raft::Mutation;
use crate::raft::error::Corrupted;
use crate::raft::history::shared_record;
use crate::raft::options::Options;

/// The log of one group.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    keys: LogKeys,
    hard: HardState,
    /// How often the hard state has been written.
    hard_writes: u64,
    state: State,
    clock: LogClock,
    /// The entries after `state.compacted`.
    entries: VecDeque<Entry>,
    /// Bytes of the entries.
    bytes: usize,
    /// Entries that were unreadable at startup. They have only their index and term.
    damaged: BTreeSet<u64>,
    /// The last of the [retained](super::retained) entries.
    last_retained: Option<Position>,
    /// The keyspace of the history, once its records may refer to the entries.
    history: Option<KeyspaceId>,
}

impl Log {
    /// Bytes of the entries in memory.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) const fn state(&self) -> &State {
        &self.state
    }

    /// The time for the next entry and for reads; never before the last applied entry.
    pub(crate) fn clock_ms(&self, ctx: &Context<'_>) -> u64 {
        self.state.time_ms().max(self.clock.time_ms(ctx.now.mono))
    }

    /// The entries that are not applied, which need not be committed.
    pub(crate) fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.index > self.state.applied)
    }

    pub(crate) const fn clock(&self) -> &LogClock {
        &self.clock
    }

    /// See [`LogClock::update`].
    pub(crate) fn update_clock(&mut self, is_source: bool, options: &Options, ctx: &Context<'_>) {
        self.clock.update(self.state.time_ms(), is_source, options, ctx);
    }

    /// Lets the history refer to the entries that are logged from now on.
    pub(crate) fn share_history(&mut self, options: &Options) {
        let is_kept = options.limits.history_bytes > 0 && !options.is_staging;
        self.history = options.history().filter(|_| is_kept);
    }

    pub(crate) const fn shares_history(&self) -> bool {
        self.history.is_some()
    }

    /// Advances log time for the next entry, unless that entry is partly applied already.
    pub(crate) fn begin_entry(&mut self, stamp: Hlc) {
        if self.state.ordinal == 0 {
            self.state.begin_entry(stamp);
        }
    }

    pub(crate) const fn command_applied(&mut self) {
        self.state.ordinal += 1;
    }

    pub(crate) const fn entry_applied(&mut self, index: u64) {
        self.state.applied = index;
        self.state.ordinal = 0;
        if self.state.applying_until <= index {
            self.state.applying_until = 0;
        }
    }

    /// Notes that the parts up to this index are applied from now on.
    pub(crate) const fn begin_parts(&mut self, last: u64) {
        self.state.applying_until = last;
    }

    /// The highest index up to this one that does not lie amid the parts of a write. A replica that has
    /// applied it has all that is visible at this one.
    pub(crate) fn settled(&self, index: u64) -> u64 {
        let is_settled = |index: &u64| !self.entry(*index).is_some_and(Payload::is_continued);
        (0..=index).rev().find(is_settled).unwrap_or(0)
    }

    /// Applies a configuration entry.
    pub(crate) fn set_members(&mut self, conf: ConfState, milestone: Option<Milestone>) {
        self.state.conf = conf;
        if let Some(milestone) = milestone {
            self.state.lineage.apply(milestone, self.state.clock);
        }
    }

    /// The last entry that is known to be committed without a leader's word: the last configuration
    /// entry but one, or no leader had proposed the next, and the end of a write that is partly applied.
    pub(crate) fn implied_commit(&self) -> Option<Position> {
        let changes =
            self.entries.iter().filter(|entry| entry.get_entry_type() != EntryType::EntryNormal);
        let known = changes.rev().nth(1).into_iter().chain(self.entry(self.state.applying_until));
        let last = known.max_by_key(|entry| entry.index)?;
        Some(Position { term: last.term, index: last.index })
    }

    /// The split entry, if the log holds one that is not applied.
    pub(crate) fn split_entry(&self) -> Option<Position> {
        let is_split = |entry: &&Entry| {
            entry.get_entry_type() == EntryType::EntryConfChangeV2
                && ConfChangeV2::parse_from_bytes(&entry.data).is_ok_and(|change| {
                    matches!(Milestone::decode(change.context), Ok(Some(Milestone::Split)))
                })
        };
        let entry = self.unapplied().filter(is_split).last()?;
        Some(Position { term: entry.term, index: entry.index })
    }

    /// Changes the state other than by applying an entry. The changes must be committed together.
    pub(crate) fn amend(&mut self, edit: impl FnOnce(&mut State), out: &mut Vec<Change>) {
        edit(&mut self.state);
        // The new record may have the version of the old one.
        out.push(self.keys.remove_kind(b's'));
        out.extend(self.state_record());
    }

    /// The stored term.
    pub(crate) const fn current_term(&self) -> u64 {
        self.hard.term
    }

    /// The term of the last entry.
    pub(crate) fn last_term(&self) -> u64 {
        self.term(self.last()).unwrap_or(0)
    }

    /// Term and index of the last entry that the replaced replica has left in the store, applied or not.
    pub(crate) fn replaced_end(&self) -> (u64, u64) {
        let retained = self.last_retained.map(|last| (last.term, last.index));
        self.state.replaced.max(retained.unwrap_or_default())
    }

    /// The term of the last applied entry.
    pub(crate) fn applied_term(&self) -> u64 {
        self.term(self.state.applied).unwrap_or(0)
    }

    /// Moves to a higher term, without a vote.
    pub(crate) fn raise_term(&mut self, term: u64, out: &mut Vec<Change>) {
        self.set_hard(&HardState { term, commit: self.hard.commit, ..HardState::default() }, out);
    }

    /// Records that a snapshot is about to overwrite the data. Returns the change to persist.
    pub(crate) fn mark_incomplete(&mut self) -> [Change; 2] {
        self.state.incomplete = true;
        self.state_record()
    }

    /// Reads the state record. An initial replica has none until it applies an entry.
    pub(crate) fn load_state(
        keys: LogKeys,
        store: &mut dyn Store,
    ) -> Result<Option<State>, Corrupted> {
        Ok(read(store, keys, b's')?.map(|(_, mut value)| State::decode(&mut value)).transpose()?)
    }

    /// Reads the log; a new one if there is none.
    ///
    /// # Errors
    /// [`Corrupted`] if something is missing or unreadable.
    pub(crate) fn load(
        keys: LogKeys,
        state: State,
        store: &mut dyn Store,
    ) -> Result<Log, Corrupted> {
        let mut log = Log { state, ..Log::empty(keys) };
        if let Some((version, mut value)) = read(store, keys, b'h')? {
            log.hard.term = get_varint(&mut value)?;
            log.hard.vote = get_varint(&mut value)?;
            log.hard_writes = version.hlc.0;
        }
        if log.state.retains_entries() {
            log.last_retained = last_stored(keys, u64::MAX, store);
        } else {
            log.load_entries(store)?;
        }
        if log.last() < log.state.applied.max(log.state.applying_until)
            || log.state.applied < log.state.compacted
        {
            return Err(Corrupted("entries that were applied are missing"));
        }
        let in_order = log.entries.iter().map(|entry| entry.term);
        let terms = std::iter::once(log.state.compacted_term).chain(in_order);
        if !terms.chain([log.hard.term]).is_sorted() {
            return Err(Corrupted("terms go back in the log"));
        }
        log.hard.commit = log.state.applied;
        Ok(log)
    }

    /// The changes that replace a stored replica by one with this state and no entries. The state
    /// record comes last, so they need not be atomic if there was none.
    pub(crate) fn create(keys: LogKeys, state: State) -> Vec<Change> {
        let mut changes = Vec::from(keys.remove_replica());
        let mut log = Log { state, ..Log::empty(keys) };
        log.raise_term(log.state.compacted_term, &mut changes);
        changes.extend(log.state_record());
        changes
    }

    fn empty(keys: LogKeys) -> Log {
        Log {
            keys,
            clock: LogClock::default(),
            hard: HardState::default(),
            hard_writes: 0,
            state: State::default(),

            entries: VecDeque::new(),
            bytes: 0,
            damaged: BTreeSet::new(),
            last_retained: None,
            history: None,
        }
    }

    fn load_entries(&mut self, store: &mut dyn Store) -> Result<(), Corrupted> {
        let slot = self.keys.slot;
        let prefix = self.keys.key(b'e', None);
        let mut next = Some(Cursor { slot, key: prefix.clone() });
        while let Some(from) = next {
            let page = store.page(KeyspaceId::RAFT, &from, slot, &prefix, PAGE, Want::Value);
            for (record, stored) in page.items {
                let entry = if stored.corrupt {
                    let index = index_of(&record.key);
                    self.damaged.insert(index);
                    Entry { index, term: record.version.hlc.0, ..Entry::default() }
                } else {
                    get_entry(&mut record.value.unwrap_or_default())?
                };
                if entry.index != self.last() + 1 {
                    return Err(Corrupted("entries are missing"));
                }
                self.bytes += weight(&entry);
                self.entries.push_back(entry);
            }
            next = page.next;
        }
        Ok(())
    }

    /// The index of the last entry.
    pub(crate) fn last(&self) -> u64 {
        self.state.compacted + self.entries.len() as u64
    }

    /// The index up to which entries must be dropped so that at most `bytes` stay.
    pub(crate) fn excess(&self, bytes: usize) -> u64 {
        let mut left = self.bytes;
        let surplus = self.entries.iter().take_while(|entry| {
            let over = left > bytes;
            left -= weight(entry);
            over
        });
        self.state.compacted + surplus.count() as u64
    }

    /// Appends entries, truncating any suffix that they overlap.
    pub(crate) fn append(&mut self, entries: &[Entry], out: &mut Vec<Change>) {
        let Some(first) = entries.first() else { return };
        if first.index <= self.last() {
            out.push(self.keys.remove(first.index, self.last() + 1));
            while self.last() >= first.index {
                let Some(gone) = self.entries.pop_back() else { break };
                self.bytes -= weight(&gone);
                self.damaged.remove(&gone.index);
            }
        }
        for entry in entries {
            out.push(self.entry_record(entry));
            self.bytes += weight(entry);
            self.entries.push_back(entry.clone());
        }
    }

    /// The change that stores an entry. Its effects are staged, so apply need not write them again.
    fn entry_record(&self, entry: &Entry) -> Change {
        let key = self.keys.key(b'e', Some(entry.index));
        let version = Version { hlc: Hlc(entry.term), writer: Writer(0) };
        let mut value = BytesMut::with_capacity(48);
        put_entry_header(&mut value, entry);
        if let Ok(Payload::Effects { stamp, batch }) = Payload::decode(entry) {
            value.extend_from_slice(&entry.data.slice(..entry.data.len() - batch.bytes().len()));
            let record = self.keys.record(key, version, value.freeze());
            let alias = self
                .history
                .and_then(|keyspace| shared_record(keyspace, self.keys.slot, stamp, &batch));
            return Change::Stage { record, batch, alias: alias.map(Box::new) };
        }
        value.extend_from_slice(&entry.data);
        Change::Put(self.keys.record(key, version, value.freeze()))
    }

    /// Stores term and vote. The commit index is learned again after a restart.
    pub(crate) fn set_hard(&mut self, hard: &HardState, out: &mut Vec<Change>) {
        let changed = hard.term != self.hard.term || hard.vote != self.hard.vote;
        self.hard = hard.clone();
        if changed {
            self.hard_writes += 1;
            let mut value = BytesMut::new();
            put_varint(&mut value, hard.term);
            put_varint(&mut value, hard.vote);
            let version = Version { hlc: Hlc(self.hard_writes), writer: Writer(0) };
            let record = self.keys.record(self.keys.key(b'h', None), version, value.freeze());
            out.extend(mirror::changes(record));
        }
    }

    /// Forgets the entries up to `index`, which are applied.
    pub(crate) fn compact_to(&mut self, index: u64, out: &mut Vec<Change>) {
        let from = self.state.compacted + 1;
        while self.state.compacted < index {
            let Some(gone) = self.entries.pop_front() else { break };
            self.bytes -= weight(&gone);
            self.damaged.remove(&gone.index);
            self.state.compacted = gone.index;
            self.state.compacted_term = gone.term;
        }
        if self.state.compacted >= from {
            out.push(self.keys.remove(from, self.state.compacted + 1));
            out.extend(self.state_record());
        }
    }

    /// Starts the log at the position of an installed snapshot. If it holds that entry, the later
    /// ones stay, since this replica may have acknowledged them.
    pub(crate) fn replace(&mut self, state: State, options: &Options, out: &mut Vec<Change>) {
        let keeps_suffix = self.term(state.compacted) == Ok(state.compacted_term)
            && !mutated!(options, Mutation::DropEntriesAfterSnapshot);
        let end = if keeps_suffix { state.compacted } else { self.last() };
        if self.last_retained.take().is_some() {
            out.push(self.keys.remove_kind(b'e'));
        } else {
            out.push(self.keys.remove(self.state.compacted + 1, end + 1));
        }
        while let Some(gone) = self.entries.pop_front_if(|entry| entry.index <= end) {
            self.bytes -= weight(&gone);
            self.damaged.remove(&gone.index);
        }
        // The commit index is learned again, as after a restart.
        self.hard.commit = state.applied;
        self.amend(|old| *old = state, out);
    }

    /// The record of the current state, and its mirror.
    pub(crate) fn state_record(&self) -> [Change; 2] {
        let State { applied, ordinal, compacted, incomplete, .. } = self.state;
        // Each state has a version of its own: what it consists of only grows, and becoming
        // incomplete is followed by growing.
        let hlc = Hlc(2 * (applied + compacted) + u64::from(incomplete));
        let version = Version { hlc, writer: Writer(ordinal) };
        mirror::changes(self.keys.record(self.keys.key(b's', None), version, self.state.encode()))
    }

    /// Whether the replica has all its data and entries, so that it may apply and lead.
    pub(crate) fn is_whole(&self) -> bool {
        !self.state.incomplete && self.damaged.is_empty()
    }

    /// The damaged entries, in order.
    pub(crate) fn damaged(&self) -> impl Iterator<Item = Position> {
        let entries = self.damaged.iter().filter_map(|index| self.entry(*index));
        entries.map(|entry| Position { term: entry.term, index: entry.index })
    }

    /// Compacts the log past the damaged entries that are applied.
    pub(crate) fn drop_damaged(&mut self, out: &mut Vec<Change>) {
        if let Some(&index) = self.damaged.range(..=self.state.applied).next_back() {
            self.compact_to(index, out);
        }
    }

    /// Treats damaged entries as empty: a deliberate fault.
    pub(crate) fn ignore_damage(&mut self) {
        self.damaged.clear();
    }

    pub(crate) fn intact_entry(&self, at: Position) -> Option<&Entry> {
        self.entry(at.index)
            .filter(|entry| entry.term == at.term && !self.damaged.contains(&at.index))
    }

    /// A damaged entry with placeholders for its unreadable values, if the rest is intact.
    pub(crate) fn salvage(&self, index: u64, store: &mut dyn Store) -> Option<Entry> {
        get_entry(&mut store.salvage(self.keys.slot, &self.keys.key(b'e', Some(index)))?).ok()
    }

    /// Replaces the damaged entry with this index and term, if any. Returns the change to persist.
    pub(crate) fn restore(&mut self, entry: &Entry) -> Option<Change> {
        let at = usize::try_from(entry.index.checked_sub(self.state.compacted + 1)?).ok()?;
        let placeholder = self.entries.get_mut(at).filter(|held| held.term == entry.term)?;
        self.damaged.take(&entry.index)?;
        placeholder.clone_from(entry);
        self.bytes += entry.data.len();
        Some(self.entry_record(entry))
    }

    /// The changes that rewrite the entries that are corrupt on disk and intact in memory.
    pub(crate) fn rewrite_corrupt(&self, store: &mut dyn Store) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut from = None;
        loop {
            let page = self.keys.page(b'e', from, PAGE, Want::Header, store);
            for (record, _) in page.items.iter().filter(|(_, stored)| stored.corrupt) {
                let at = Position { term: record.version.hlc.0, index: index_of(&record.key) };
                changes.extend(self.intact_entry(at).map(|entry| self.entry_record(entry)));
            }
            from = page.next;
            if from.is_none() {
                return changes;
            }
        }
    }

    /// Repairs the hard state and state records. False if the store's frame is full.
    pub(crate) fn repair_mirrors(&self, store: &mut dyn Store) -> bool {
        b"hs".iter().all(|kind| {
            mirror::repair(store, KeyspaceId::RAFT, self.keys.slot, &self.keys.key(*kind, None))
        })
    }

    /// The entry at an index. A damaged one has no payload.
    pub(crate) fn entry(&self, index: u64) -> Option<&Entry> {
        let at = usize::try_from(index.checked_sub(self.state.compacted + 1)?).ok()?;
        self.entries.get(at)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), self.state.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.state.compacted {
            return Err(Error::Store(StorageError::Compacted));
        }
        let max = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0;
        let wanted = (low..high).map_while(|index| self.entry(index));
        // The first one is always given.
        let fitting = wanted.take_while(|entry| {
            let first = size == 0;
            size += weight(entry) as u64;
            first || size <= max
        });
        Ok(fitting.cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.state.compacted {
            return Ok(self.state.compacted_term);
        }
        match self.entry(index) {
            Some(entry) => Ok(entry.term),
            None if index < self.state.compacted => Err(Error::Store(StorageError::Compacted)),
            None => Err(Error::Store(StorageError::Unavailable)),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.state.compacted + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns only the metadata; the data is sent in chunks, outside raft-rs.
    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        let applied = self.state.applied;
        let term = self.term(applied)?;
        if applied < self.settled(request_index) || applied == 0 {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = applied;
        metadata.term = term;
        metadata.set_conf_state(self.state.conf.clone());
        Ok(snapshot)
    }
}

/// The index in an entry's key.
pub(super) fn index_of(key: &[u8]) -> u64 {
    key.last_chunk().copied().map_or(0, u64::from_be_bytes)
}

fn weight(entry: &Entry) -> usize {
    entry.data.len() + 64
}

fn read(
    store: &mut dyn Store,
    keys: LogKeys,
    kind: u8,
) -> Result<Option<(Version, Bytes)>, Corrupted> {
    let found = mirror::read(store, KeyspaceId::RAFT, keys.slot, &keys.key(kind, None));
    let found = found.map_err(|_| Corrupted("a record fails its checksum"))?;
    Ok(found.map(|(stored, value)| (stored.header.version, value)))
}
