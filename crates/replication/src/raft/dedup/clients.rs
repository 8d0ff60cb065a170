//! Client sessions: cached replies to writes with an idempotency key. A session keeps its last few
//! writes for at least an hour of log time.
//!
//! Each session is one record, rewritten by every entry with one of its writes. The leader caches the
//! recent ones, reads the others from the store, and sweeps those whose hour is over.

use crate::background_scan::BackgroundScan;
use kvorum_core::{Cursor, ScanLimit, Store, Want};
use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_commands::{Overlay, command_version};
use kvorum_core::codec::{
    get_optional, get_size, get_varint, put_bytes, put_optional, put_size, put_varint,
};
use kvorum_core::format::RAFT_CLIENTS;
use kvorum_core::{Error, Hlc, IdempotencyKey, KeyspaceId, Op, Outcome, Reply};
use xxhash_rust::xxh3::Xxh3Default;

use super::records::{delete_record, kind, put_record, suffix};
use super::reply::{CachedReply, CommandPosition};
use crate::raft::log::{LogKeys, get_ordinal};
use crate::raft::options::Limits;
use crate::wire::WireError;
use crate::wire::txn::{put_expiry, put_txn_with};

/// For each this many sessions of capacity, the cache may hold [`MOST_BYTES`].
const MOST: usize = 10_000;
const MOST_BYTES: usize = 8 << 20;
/// How many writes a session keeps.
const WRITES: usize = 16;
/// How long a session is kept, in milliseconds of the log's time.
pub(super) const KEPT_MS: u64 = 60 * 60 * 1000;
/// The sweep of a new leader waits this long, unless sessions are added. An outage counts as log time, and
/// its clients could not retry.
const SWEEP_DELAY_MS: u64 = 10 * 60 * 1000;
/// The records that one step of the sweep examines.
const SWEEP_PAGE: ScanLimit = ScanLimit { items: 256, bytes: 64 << 10 };
/// A step is due after this long or so many new sessions, so that the sweep outpaces any load.
const SWEEP_PAUSE_MS: u64 = 100;
const SWEEP_AFTER_SESSIONS: usize = SWEEP_PAGE.items / 4;
/// Bytes of a session, and of one of its writes, beside answers.
const OVERHEAD: usize = 64;
/// Bytes that a change of the store takes beside the session.
const CHANGE: usize = 128;

/// The sessions of clients.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    /// How many sessions stay cached once the store has them.
    capacity: usize,
    /// The timestamp of the last applied entry.
    applied: Hlc,
    sweep: Sweep,
    sessions: BTreeMap<u128, Session>,
    /// The sessions by their last write.
    order: BTreeMap<(Hlc, u32), u128>,
    bytes: usize,
    /// Sessions with uncommitted changes.
    changed: BTreeSet<u128>,
    /// Bytes of a commit that this takes, at most.
    changed_bytes: usize,
}

/// A pass over all stored sessions, in steps.
#[derive(Debug, Default)]
struct Sweep {
    /// No session expires before this time.
    due_ms: u64,
    /// When it was first asked for a step.
    began_ms: Option<u64>,
    next_step_ms: u64,
    /// The sessions that were created since the last step.
    created: usize,
    /// Where the pass goes on, and the oldest use that it has kept.
    position: Option<(Cursor, u64)>,
    steps: BackgroundScan,
}

/// One session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Session {
    /// The last write that was done: stamp and number of the command.
    pub(crate) used: (Hlc, u32),
    /// The highest evicted sequence number.
    forgotten: Option<u64>,
    /// By their numbers.
    writes: BTreeMap<u64, Write>,
}

/// An executed write.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Write {
    /// Detects reuse of the key for a different request.
    fingerprint: u64,
    stamp: Hlc,
    ordinal: u32,
    cached: CachedReply,
}

impl Clients {
    pub(crate) fn new(capacity: usize) -> Clients {
        Clients { capacity, ..Clients::default() }
    }

    /// Caches a stored session.
    pub(crate) fn restore(&mut self, key: &[u8], value: Bytes) -> Result<(), WireError> {
        let client = suffix(key).ok_or(WireError("invalid key of a client session"))?;
        self.put(u128::from_be_bytes(client), Session::decode(value)?);
        Ok(())
    }

    /// Notes that the store has the sessions of the entries up to this one.
    pub(crate) const fn release(&mut self, applied: Hlc) {
        self.applied = applied;
    }

    /// Caches a stored session.
    ///
    /// # Errors
    /// Its record is unreadable, and so are the outcomes of all its writes.
    pub(crate) fn load(
        &mut self,
        client: u128,
        keys: LogKeys,
        store: &mut dyn Store,
    ) -> Outcome<()> {
        if !self.sessions.contains_key(&client) {
            let stored = store.value(KeyspaceId::RAFT, keys.slot, &session_key(keys, client));
            let Some((_, value)) = stored.map_err(|_| Error::SessionLost)? else { return Ok(()) };
            self.trim();
            self.put(client, Session::decode(value).map_err(|_| Error::SessionLost)?);
        }
        Ok(())
    }

    /// Whether a write would add a session to so many that they must count as keys of the index.
    pub(crate) fn would_grow(&self, client: u128) -> bool {
        self.is_full() && !self.sessions.contains_key(&client)
    }

    /// Takes a step of the sweep if one is due. The next entry deletes what it has found.
    pub(crate) fn sweep(&mut self, time_ms: u64, keys: LogKeys, store: &mut dyn Store) {
        let sweep = &mut self.sweep;
        let start_ms = *sweep.began_ms.get_or_insert(time_ms) + SWEEP_DELAY_MS;
        let is_due =
            time_ms >= sweep.next_step_ms.max(start_ms) || sweep.created >= SWEEP_AFTER_SESSIONS;
        if time_ms < sweep.due_ms
            || !is_due
            || !self.changed.is_empty()
            || !sweep.steps.begin_step(store)
        {
            return;
        }
        let (from, oldest_ms) = sweep.position.clone().unzip();
        let page = keys.page(kind::CLIENT, from, SWEEP_PAGE, Want::Header, store);
        if sweep.steps.end_step(store) {
            return;
        }
        sweep.next_step_ms = time_ms + SWEEP_PAUSE_MS;
        sweep.created = sweep.created.saturating_sub(SWEEP_AFTER_SESSIONS);
        let mut oldest_ms = oldest_ms.unwrap_or(time_ms);
        for (record, _) in &page.items {
            let Some(client) = suffix(&record.key).map(u128::from_be_bytes) else { continue };
            // The cache may have a write that is not applied yet.
            let used = self.sessions.get(&client).map_or(record.version.hlc, |one| one.used.0);
            if has_expired(used, time_ms) {
                self.take(client);
                self.note_change(client, 0, 0);
            } else {
                oldest_ms = oldest_ms.min(used.wall_ms());
            }
        }
        self.sweep.position = page.next.map(|next| (next, oldest_ms));
        if self.sweep.position.is_none() {
            self.sweep.due_ms = oldest_ms + KEPT_MS;
            self.sweep.created = 0;
        }
    }

    /// Whether an entry is due to delete what the sweep has found.
    pub(crate) fn has_garbage(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Adds the effects that persist the dirty sessions.
    pub(crate) fn emit(&mut self, keys: LogKeys, overlay: &mut Overlay) {
        for (client, session) in self.changed() {
            let key = session_key(keys, client);
            if let Some(session) = session {
                let version = command_version(session.used.0, session.used.1);
                overlay.emit(put_record(keys, &key, version, &session.encode()));
            } else {
                overlay.emit(delete_record(keys, &key));
            }
        }
        self.committed();
    }

    /// The reply to a duplicate in a [loaded](Self::load) session; `None` if the write must be executed.
    ///
    /// # Errors
    /// [`WireError`] if a cached reply is malformed.
    pub(crate) fn answer(
        &self,
        key: IdempotencyKey,
        fingerprint: u64,
        majority: usize,
    ) -> Result<Option<Outcome<Reply>>, WireError> {
        self.sessions
            .get(&key.client)
            .map_or(Ok(None), |session| session.answer(key, fingerprint, majority))
    }

    /// Caches a reply of up to `most` bytes in a [loaded](Self::load) or new session.
    pub(crate) fn remember(
        &mut self,
        at: CommandPosition,
        key: IdempotencyKey,
        fingerprint: u64,
        reply: &Reply,
        most: usize,
    ) {
        let CommandPosition { stamp, ordinal, .. } = at;
        let cached = CachedReply::of(reply, most);
        let former = self.take(key.client);
        self.sweep.created += usize::from(former.is_none());
        let before = former.as_ref().map_or(0, Session::weight);
        let mut session = former.unwrap_or_default();
        session.used = (stamp, ordinal);
        session.writes.insert(key.seq, Write { fingerprint, stamp, ordinal, cached });
        if session.writes.len() > WRITES
            && let Some((seq, _)) = session.writes.pop_first()
        {
            session.forgotten = session.forgotten.max(Some(seq));
        }
        self.note_change(key.client, before, session.weight());
        self.put(key.client, session);
        self.trim();
    }

    fn is_full(&self) -> bool {
        self.sessions.len() >= self.capacity
            || self.bytes >= self.capacity.div_ceil(MOST) * MOST_BYTES
    }

    /// Drops the least recently used sessions that the store has from the cache, until it is just full.
    fn trim(&mut self) {
        while let Some((&(used, _), &oldest)) = self.order.first_key_value()
            && used <= self.applied
            && let Some(session) = self.take(oldest)
        {
            if !self.is_full() {
                return self.put(oldest, session);
            }
        }
    }

    /// Marks a session dirty, given its old and new size.
    fn note_change(&mut self, client: u128, before: usize, now: usize) {
        let counted = if self.changed.insert(client) { 0 } else { CHANGE + before };
        self.changed_bytes = self.changed_bytes + CHANGE + now - counted;
    }

    /// Adds a session as it is.
    fn put(&mut self, client: u128, session: Session) {
        self.bytes += session.weight();
        self.order.insert(session.used, client);
        self.sessions.insert(client, session);
    }

    fn take(&mut self, client: u128) -> Option<Session> {
        let session = self.sessions.remove(&client)?;
        self.order.remove(&session.used);
        self.bytes -= session.weight();
        Some(session)
    }

    /// The dirty sessions; `None` for one that has expired.
    fn changed(&self) -> impl Iterator<Item = (u128, Option<&Session>)> {
        self.changed.iter().map(|client| (*client, self.sessions.get(client)))
    }

    /// Bytes of a commit that the changes take, at most.
    pub(crate) const fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    fn committed(&mut self) {
        self.changed.clear();
        self.changed_bytes = 0;
    }
}

impl Session {
    /// See [`Clients::answer`].
    pub(super) fn answer(
        &self,
        key: IdempotencyKey,
        fingerprint: u64,
        majority: usize,
    ) -> Result<Option<Outcome<Reply>>, WireError> {
        match self.writes.get(&key.seq) {
            Some(write) if write.fingerprint != fingerprint => Ok(Some(Err(Error::KeyReused))),
            Some(write) => write.cached.outcome(write.stamp, write.ordinal, majority).map(Some),
            None if self.forgotten.is_some_and(|last| key.seq <= last) => {
                Ok(Some(Err(Error::SessionLost)))
            }
            None => Ok(None),
        }
    }

    fn weight(&self) -> usize {
        OVERHEAD + self.writes.values().map(|write| OVERHEAD + write.cached.len()).sum::<usize>()
    }

    /// The value of its record.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.weight());
        out.put_u8(RAFT_CLIENTS.current);
        put_varint(&mut out, self.used.0.0);
        put_varint(&mut out, self.used.1.into());
        put_optional(&mut out, self.forgotten, put_varint);
        put_size(&mut out, self.writes.len());
        for (seq, write) in &self.writes {
            put_varint(&mut out, *seq);
            out.put_u64_le(write.fingerprint);
            put_varint(&mut out, write.stamp.0);
            put_varint(&mut out, write.ordinal.into());
            out.put_u8(write.cached.kind());
            write.cached.put(&mut out);
        }
        out.freeze()
    }

    /// # Errors
    /// [`WireError`] if the value is no session.
    pub(crate) fn decode(mut value: Bytes) -> Result<Session, WireError> {
        let input = &mut value;
        if RAFT_CLIENTS.check(input.try_get_u8()?.into()).is_err() {
            return Err(WireError("unknown format of a session"));
        }
        let mut session = Session {
            used: (Hlc(get_varint(input)?), get_ordinal(input)?),
            forgotten: get_optional(input, get_varint)?,
            writes: BTreeMap::new(),
        };
        for _ in 0..get_size(input)? {
            let seq = get_varint(input)?;
            let fingerprint = input.try_get_u64_le()?;
            let stamp = Hlc(get_varint(input)?);
            let ordinal = get_ordinal(input)?;
            let kind = input.try_get_u8()?;
            let cached = CachedReply::get(kind, input)?;
            session.writes.insert(seq, Write { fingerprint, stamp, ordinal, cached });
        }
        Ok(session)
    }
}

const fn has_expired(used: Hlc, time_ms: u64) -> bool {
    used.wall_ms().saturating_add(KEPT_MS) <= time_ms
}

pub(super) fn session_key(keys: LogKeys, client: u128) -> Vec<u8> {
    [&keys.key(kind::CLIENT, None)[..], &client.to_be_bytes()].concat()
}

/// The longest reply that a session caches. All of them together must fit into an entry.
pub(crate) fn client_reply_bytes(limits: &Limits) -> usize {
    limits.max_write_bytes / 128
}

/// A hash of a request, to detect the reuse of an idempotency key. Fingerprints are stored, so this
/// encoding must never change.
pub(crate) fn fingerprint(keyspace: KeyspaceId, op: &Op) -> u64 {
    let out = &mut BytesMut::with_capacity(op.weight().min(1 << 10) + 64);
    let mut hasher = Xxh3Default::new();
    // A value may be too long to copy in one turn.
    let mut hash_value = |out: &mut BytesMut, value: &[u8]| {
        put_size(out, value.len());
        hasher.update(out);
        hasher.update(value);
        out.clear();
    };
    let mut begin = |kind| {
        out.put_u8(kind);
        out.put_u32_le(keyspace.0);
    };
    match op {
        Op::Put { key, value, expiry, tag } => {
            begin(1);
            put_bytes(out, key);
            hash_value(out, value);
            put_expiry(out, *expiry);
            out.put_u32_le(*tag);
        }
        Op::Delete { key } => {
            begin(2);
            put_bytes(out, key);
        }
        Op::Txn(txn) => {
            begin(3 + u8::from(txn.atomic));
            put_txn_with(out, txn, &mut hash_value);
        }
        Op::Load(load) => {
            begin(5);
            out.put_u64_le(load.floor.0);
            out.put_slice(load.batch.bytes());
        }
        // No front end sends these with an idempotency key.
        Op::Get { .. }
        | Op::Scan { .. }
        | Op::Count { .. }
        | Op::Kill { .. }
        | Op::Flush { .. }
        | Op::Batch(_)
        | Op::Feed(_)
        | Op::Dump(_) => {
            begin(0);
        }
    }
    hasher.update(out);
    hasher.digest()
}

#[cfg(test)]
mod tests;
