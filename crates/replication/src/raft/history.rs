//! The history of a partition: the effects of its recent entries, from which the feed is served.
//!
//! Each replica derives it from the entries that it applies, so it costs no messages. It lives in
//! the first slot of the keyspace's [history companion](KeyspaceId::history):
//!
//! | key | version | value |
//! |---|---|---|
//! | `0 0` | the floor | none |
//! | `0 1` | | the event names of the last entry that had any, written by that entry |
//! | `0 2`, `0 3` | | never stored: the parts of a large write delete one of them |
//! | `0 4` | | never stored: a change of a paged string puts the bytes that it replaces, and deletes them |
//! | `1`, inverted timestamp, big endian | the entry's timestamp | a [record](kvorum_core::history) |
//!
//! Newer records sort first, so a snapshot never chases them: they arrive as its effects.
//!
//! **Invariant:** every applied entry above the floor that changed the keyspace has a record.
//! Without a floor record, the floor is the applied clock.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_commands::CorruptValue;
use kvorum_core::format::HISTORY;
use kvorum_core::history::{FILTERED_FORMAT, RECORD, decode_record, record_key};
use kvorum_core::{
    Change, Cursor, Hlc, Intent, KeyspaceId, ReadError, Record, Refused, Slot, Store, ValueType,
    Version, Want, WriteBatch, Writer,
};

use crate::Context;
use crate::raft::log::PAGE;
use crate::raft::options::Options;

const FLOOR: Bytes = Bytes::from_static(&[0, 0]);

/// A record counts as at least this many bytes, which bounds their number and so the index.
const MIN_RECORD_BYTES: usize = 1024;
/// The most records that one commit removes.
const TRIM_RECORDS: usize = 1024;
/// Records that appear at once get one more grace period for each time this size.
const GRACE_BYTES: usize = 16 << 20;

/// The index of a replica's history records, and the changes that maintain them.
#[derive(Debug)]
pub(crate) struct History {
    keyspace: KeyspaceId,
    slot: Slot,
    floor: Option<Hlc>,
    /// Timestamps and sizes, oldest first. Some may lie below the floor.
    records: VecDeque<(Hlc, usize)>,
    bytes: usize,
    /// The bytes recorded since the last trim.
    new_bytes: usize,
    /// Timestamps of records, each with the end of the grace for those up to it, oldest first.
    graces: VecDeque<(Hlc, u64)>,
    /// The records up to this one have had that grace, or were found at the start.
    past_grace: Hlc,
}

impl History {
    /// Reads the index of a complete replica; `None` for the metadata group.
    pub(crate) fn load(options: &Options, store: &mut dyn Store) -> Option<History> {
        let keyspace = options.history()?;
        let slot = *options.slots.start();
        let floor = store.header(keyspace, slot, &FLOOR).map(|stored| stored.header.version.hlc);
        let mut records = VecDeque::new();
        let mut next = Some(Cursor::start_of(slot));
        while let Some(from) = next {
            let page = store.page(keyspace, &from, slot, &[RECORD], PAGE, Want::Header);
            for (record, stored) in page.items {
                records.push_front((record.version.hlc, charge(stored.header.value_len as usize)));
            }
            next = page.next;
        }
        let bytes = records.iter().map(|(_, bytes)| bytes).sum();
        let past_grace = records.back().map(|(stamp, _)| *stamp).unwrap_or_default();
        let graces = VecDeque::new();
        Some(History { keyspace, slot, floor, records, bytes, new_bytes: 0, graces, past_grace })
    }

    /// The oldest position from which it is complete, given the applied clock.
    pub(crate) fn floor(&self, clock: Hlc) -> Hlc {
        self.floor.unwrap_or(clock)
    }

    /// Notes an entry that takes the clock from `before` to `stamp`. The changes must be committed
    /// no later than its effects. The record shares the batch of the entry if its key is `staged`.
    pub(crate) fn record(
        &mut self,
        (before, stamp): (Hlc, Hlc),
        effects: Option<&WriteBatch>,
        staged: Option<Bytes>,
        options: &Options,
        store: &dyn Store,
        out: &mut Vec<Change>,
    ) {
        if options.limits.history_bytes == 0 {
            // Without records and a floor, the floor is the applied clock.
            if self.floor.take().is_some() {
                self.records.clear();
                self.bytes = 0;
                out.extend(history_removal(options));
            }
            return;
        }
        if self.floor.is_none() {
            if options.is_staging {
                return;
            }
            self.raise_floor(before, out);
        }
        // A crash may have undone the entry's effects and left its record.
        let Some(effects) = effects.filter(|_| self.newest() < Some(stamp)) else { return };
        let Some(shared) = shared_record(self.keyspace, self.slot, stamp, effects) else { return };
        let (len, change) = if let Some(key) = staged {
            (
                1 + effects.bytes().len(),
                Change::Share { record: shared, key, batch: effects.clone() },
            )
        } else {
            let mut value = BytesMut::with_capacity(1 + effects.bytes().len());
            value.put_u8(FILTERED_FORMAT);
            effects.select(|op| op.keyspace.owner() == self.keyspace.owner(), &mut value);
            (value.len(), Change::Put(Record { value: Some(value.freeze()), ..shared }))
        };
        // The space that was promised to entries comes first. Compaction copies shared bytes.
        let bytes = len.saturating_add(store.max_commit_bytes());
        match store.room_for(Intent::Value, 3, bytes) {
            // That memory is only a write buffer, which a large write fills until the next flush.
            Err(Refused::IndexFull) if store.has_index_on_disk() => {}
            Err(_) => return self.raise_floor(stamp, out),
            Ok(()) => {}
        }
        self.records.push_back((stamp, charge(len)));
        self.bytes += charge(len);
        self.new_bytes += len;
        out.push(change);
    }

    /// Notes that the changes up to `stamp` have no records.
    pub(crate) fn raise_floor(&mut self, stamp: Hlc, out: &mut Vec<Change>) {
        let floor = self.floor.map_or(stamp, |floor| floor.max(stamp));
        self.floor = Some(floor);
        out.push(Change::Put(record(self.keyspace, self.slot, FLOOR, floor, Bytes::new())));
    }

    /// Takes back a floor that lies after `now`, where no entry has been applied yet. A forced
    /// recovery on a node with a fast clock leaves one.
    pub(crate) fn cap_floor(&mut self, now: Hlc, out: &mut Vec<Change>) {
        if self.floor.take_if(|floor| *floor > now).is_some() {
            self.raise_floor(now, out);
        }
    }

    /// The size of its records.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes some of the records that exceed the limit. Returns whether more are due.
    pub(crate) fn trim(
        &mut self,
        time_ms: u64,
        options: &Options,
        ctx: &Context<'_>,
        out: &mut Vec<Change>,
    ) -> bool {
        let Some(floor) = self.floor else { return false };
        let store = &*ctx.store;
        let limits = &options.limits;
        let grace_ms = limits.history_grace.as_millis() as u64;
        // The grace runs from now, when readers can have the new records. Their timestamp may be that of
        // a request which began long ago.
        let new_bytes = std::mem::take(&mut self.new_bytes);
        if let Some(newest) = self.newest().filter(|_| new_bytes > 0) {
            let periods = 1 + (new_bytes / GRACE_BYTES) as u64;
            self.graces.push_back((newest, time_ms + periods * grace_ms));
        }
        while let Some((stamp, _)) = self.graces.pop_front_if(|(_, end_ms)| *end_ms <= time_ms) {
            self.past_grace = stamp;
        }
        let (limit, grace_ms) = match store.is_under_pressure() {
            false => (limits.history_bytes, grace_ms),
            true if store.room_for(Intent::NewKey, 1, store.max_commit_bytes()).is_ok() => {
                // Eviction frees nothing while the history holds the evicted values.
                let cache = ctx.pace.runtime.caches.get(&self.keyspace.owner());
                let evicts = cache.is_some_and(|cache| cache.policy.eviction.order().is_some());
                let must_yield = evicts && store.is_crowded(0);
                (limits.history_bytes / 16, if must_yield { 0 } else { grace_ms })
            }
            true => (0, 0),
        };
        let most = TRIM_RECORDS.min(store.max_commit_bytes() / (8 * Change::OVERHEAD));
        let mut removals = Vec::new();
        let mut newest = floor;
        while removals.len() < most
            && let Some((stamp, bytes)) = self.records.pop_front_if(|(stamp, _)| {
                let has_had_grace = grace_ms == 0 || *stamp <= self.past_grace;
                let is_old = has_had_grace && stamp.wall_ms() + grace_ms <= time_ms;
                *stamp <= floor || self.bytes > limit && is_old
            })
        {
            self.bytes -= bytes;
            newest = newest.max(stamp);
            removals.push(Change::remove(self.keyspace, self.slot, record_key(stamp)));
        }
        // Replicas have different floors, so no peer can repair this record.
        let is_corrupt =
            store.header(self.keyspace, self.slot, &FLOOR).is_some_and(|one| one.corrupt);
        if newest > floor || is_corrupt {
            self.raise_floor(newest, out);
        }
        let has_more = removals.len() == most;
        out.append(&mut removals);
        has_more
    }

    /// The timestamps and approximate sizes of the records after a position.
    pub(crate) fn after(&self, position: Hlc) -> impl Iterator<Item = (Hlc, usize)> {
        let first = self.records.partition_point(|(stamp, _)| *stamp <= position);
        self.records.range(first..).copied()
    }

    /// The effects in a record on the keyspace and its companions.
    pub(crate) fn read(&self, stamp: Hlc, store: &mut dyn Store) -> Result<WriteBatch, Unreadable> {
        let key = record_key(stamp);
        match store.value(self.keyspace, self.slot, &key) {
            Ok(Some((_, value))) => {
                let batch = decode_record(&value).ok_or(Unreadable::Lost)?;
                let mut own = BytesMut::with_capacity(batch.bytes().len());
                batch.select(|op| op.keyspace.owner() == self.keyspace.owner(), &mut own);
                WriteBatch::decode(own.freeze()).map_err(|_| Unreadable::Lost)
            }
            Ok(None) => Err(Unreadable::Lost),
            Err(ReadError::Corrupt(header)) => {
                let key = (self.keyspace, self.slot, key);
                Err(Unreadable::Corrupt(CorruptValue { key, version: header.version }))
            }
        }
    }

    fn newest(&self) -> Option<Hlc> {
        self.records.back().map(|(stamp, _)| *stamp)
    }
}

/// The record of an entry, up to the batch with which its value continues. `None` if that leaves the
/// keyspace unchanged.
pub(crate) fn shared_record(
    keyspace: KeyspaceId,
    slot: Slot,
    stamp: Hlc,
    batch: &WriteBatch,
) -> Option<Record> {
    let format = Bytes::from_static(&[HISTORY.current]);
    let is_change = batch.ops().any(|op| op.keyspace.owner() == keyspace.owner());
    is_change.then(|| record(keyspace, slot, record_key(stamp), stamp, format))
}

fn record(keyspace: KeyspaceId, slot: Slot, key: Bytes, stamp: Hlc, value: Bytes) -> Record {
    Record {
        keyspace,
        slot,
        key,
        version: Version { hlc: stamp, writer: Writer(0) },
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value: Some(value),
    }
}

/// What a snapshot's receiver knows of the history records that it had no room for.
#[derive(Debug, Default)]
pub(crate) struct SkippedHistory {
    has_floor: bool,
    newest: Hlc,
}

impl SkippedHistory {
    /// Takes the history records out of the changes of a chunk.
    pub(crate) fn skip(&mut self, changes: &mut Vec<Change>) {
        changes.retain(|change| match change {
            Change::Put(record) if record.keyspace.holds_history() => {
                self.has_floor |= record.key == FLOOR;
                self.newest = self.newest.max(record.version.hlc);
                false
            }
            _ => true,
        });
    }

    /// The changes that replace the incomplete history by an empty one. Its floor is the last change
    /// and not the applied clock, so that a reader who has seen every change keeps its place.
    pub(crate) fn finish(&self, options: &Options, store: &mut dyn Store) -> Vec<Change> {
        let mut changes: Vec<Change> = history_removal(options).collect();
        if let Some(mut stored) = History::load(options, store)
            && (self.has_floor || stored.floor.is_some())
            && !options.is_staging
        {
            stored.raise_floor(self.newest.max(stored.newest().unwrap_or_default()), &mut changes);
        }
        changes
    }
}

/// The changes that discard a replica's history. It starts a new one with its next entry.
pub(crate) fn history_removal(options: &Options) -> impl Iterator<Item = Change> {
    let first = *options.slots.start();
    let last = *options.slots.start();
    let histories = options.keyspaces.iter().filter(|keyspace| keyspace.holds_history());
    histories.map(move |&keyspace| Change::Clear { keyspace, first, last })
}

/// Why a record cannot be served.
#[derive(Debug)]
pub(crate) enum Unreadable {
    /// A peer may have it.
    Corrupt(CorruptValue),
    /// It is missing or has an unknown format.
    Lost,
}

fn charge(len: usize) -> usize {
    len.max(MIN_RECORD_BYTES)
}
