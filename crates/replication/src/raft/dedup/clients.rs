//! Client sessions: cached replies to writes with an idempotency key. A session keeps its last few
//! writes for an hour of log time.
//!
//! Each session is one record, rewritten by every entry with one of its writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_commands::{Overlay, command_version};
use kvorum_core::codec::{
    get_optional, get_size, get_varint, put_bytes, put_optional, put_size, put_varint,
};
use kvorum_core::format::RAFT_CLIENTS;
use kvorum_core::{Error, Hlc, IdempotencyKey, KeyspaceId, Op, Outcome, Reply, Version};
use xxhash_rust::xxh3::Xxh3Default;

use super::records::{delete_record, kind, put_record, suffix};
use super::reply::{CachedReply, CommandPosition};
use crate::raft::log::{LogKeys, get_ordinal};
use crate::raft::options::Limits;
use crate::wire::WireError;
use crate::wire::txn::{put_expiry, put_txn_with};

/// For each this many sessions of capacity, the table may hold [`MOST_BYTES`].
const MOST: usize = 10_000;
const MOST_BYTES: usize = 8 << 20;
/// How many writes a session keeps.
const WRITES: usize = 16;
/// How long a session is kept, in milliseconds of the log's time.
pub(super) const KEPT_MS: u64 = 60 * 60 * 1000;
/// How many sessions are forgotten at once: each is a change of the store.
const AT_ONCE: usize = 8;
/// Bytes of a session, and of one of its writes, beside answers.
const OVERHEAD: usize = 64;
/// Bytes that a change of the store takes beside the session.
const CHANGE: usize = 128;

/// The sessions of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Clients {
    capacity: usize,
    sessions: BTreeMap<u128, Session>,
    /// The sessions by their last write.
    order: BTreeMap<(Hlc, u32), u128>,
    bytes: usize,
    /// Sessions with uncommitted changes.
    changed: BTreeSet<u128>,
    /// Bytes of a commit that this takes, at most.
    changed_bytes: usize,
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

    /// Adds a stored session. If its value is lost, so are the outcomes of all its writes.
    pub(crate) fn restore(
        &mut self,
        key: &[u8],
        version: Version,
        value: Option<Bytes>,
    ) -> Result<(), WireError> {
        let client = suffix(key).ok_or(WireError("invalid key of a client session"))?;
        let used = (version.hlc, version.writer.0);
        let lost = Session { used, forgotten: Some(u64::MAX), ..Session::default() };
        self.put(u128::from_be_bytes(client), value.map_or(Ok(lost), Session::decode)?);
        Ok(())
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

    /// The reply to a duplicate; `None` if the write must be executed.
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

    /// Caches a reply of up to `most` bytes and evicts old sessions.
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
        for _ in 0..AT_ONCE {
            let Some((&(used, _), &oldest)) = self.order.first_key_value() else { break };
            let too_old = used.wall_ms().saturating_add(KEPT_MS) <= stamp.wall_ms();
            let too_many = self.sessions.len() > self.capacity
                || self.bytes > self.capacity.div_ceil(MOST) * MOST_BYTES;
            if !too_old && !too_many {
                break;
            }
            let before = self.take(oldest).map_or(0, |session| session.weight());
            self.note_change(oldest, before, 0);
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

    /// The dirty sessions; `None` for an evicted one.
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
