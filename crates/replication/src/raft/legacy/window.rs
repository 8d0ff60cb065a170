//! The dedup window of legacy entries: their recent replies, searched by request id.
//!
//! Each incarnation of a node is a session and numbers the writes it accepts ([`RequestId`]). A
//! retry of a write that may have been executed carries the log clock from before its first
//! attempt. If the window covers all entries since then and none holds the id, the write was not
//! executed. If some were evicted, the outcome is unknown. So there is no session table that could
//! be lost or overflow.
//!
//! A first attempt is new unless its retry overtook it. It is therefore checked only against the
//! writes that were executed as retries, which are rare.
//!
//! **Invariant:** the window is a function of the log. Eviction depends on the number of entries
//! and the size of their replies, never on how a replica batched them.
//!
//! Each store commit writes one record into a ring of [`RING`]. That record also holds the applied
//! index, so deduplication needs no extra one. Numbers are varints:
//!
//! ```text
//! record:  format u8 | applied | commands applied of the next entry | clock | forgotten | count | entries
//! entry:   index | stamp | commands as bytes
//! command: kind u8 | commands skipped | session u32 | number | reply bytes
//! ```
//!
//! The kind says which fields are present. Within a session, the number is a delta.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_bytes, get_size, get_varint, put_bytes, put_size, put_varint};
use kvorum_core::{Error, Hlc, Outcome, Reply, Writer};

use crate::raft::dedup::{CachedReply, CommandPosition, KINDS};
use crate::raft::log::get_ordinal;
use crate::wire::WireError;

/// How many records the ring has.
pub(crate) const RING: u64 = 512;
/// The most entries that one record covers.
pub(crate) const COVERED: u64 = 64;
/// Window length in entries. A record is overwritten `RING` entries later, when all that it covers
/// have left the window.
const WINDOW: u64 = RING - COVERED;
/// Window size in bytes.
const WINDOW_BYTES: usize = 256 << 10;

/// Upper bound on the header of an entry in a record.
const ENTRY: usize = 24;

const FORMAT: u8 = 1;

/// Flags in a command's kind byte, above the reply kind.
mod flag {
    /// The session is another one than that of the command before.
    pub(crate) const SESSION: u8 = 4;
    /// Commands lie between that are not remembered.
    pub(crate) const SKIPS: u8 = 8;
    /// It was executed as a retry.
    pub(crate) const RETRIED: u8 = 16;
    pub(crate) const ALL: u8 = SESSION | SKIPS | RETRIED;
}

/// The replies of the most recent entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Window {
    entries: VecDeque<WindowEntry>,
    bytes: usize,
    /// Requests executed as retries, with the timestamps of their entries.
    retried: BTreeMap<(Writer, u64), Hlc>,
    /// The timestamp of the last evicted entry; writes up to it cannot be found.
    forgotten: Hlc,
}

/// A request id as legacy entries hold it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestId {
    pub(crate) session: Writer,
    pub(crate) seq: u64,
    /// In a retry, the log clock before the first attempt.
    pub(crate) since: Option<Hlc>,
}

/// The encoded replies of one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct WindowEntry {
    index: u64,
    stamp: Hlc,
    done: BytesMut,
    /// Bytes of answers in it.
    answers: usize,
    /// Its requests that were executed as retries.
    retried: Vec<(Writer, u64)>,
    last: Last,
}

/// The previous command, as the base of delta encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Last {
    session: Writer,
    seq: u64,
    /// The number of the next command.
    next: u32,
}

/// An executed command, decoded.
struct Executed {
    ordinal: u32,
    session: Writer,
    seq: u64,
    /// It was executed as a retry.
    retried: bool,
    cached: CachedReply,
}

/// A record of the ring.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RingRecord {
    pub(crate) applied: u64,
    pub(crate) ordinal: u32,
    pub(crate) clock: Hlc,
    forgotten: Hlc,
    entries: Vec<(u64, Hlc, Bytes)>,
}

impl Window {
    /// The reply to a duplicate; `None` if the write must be executed.
    ///
    /// # Errors
    /// [`WireError`] if a cached reply is malformed.
    pub(crate) fn answer(
        &self,
        request_id: &RequestId,
        majority: usize,
    ) -> Result<Option<Outcome<Reply>>, WireError> {
        let name = (request_id.session, request_id.seq);
        let overtaken = || self.retried.get(&name).map(|stamp| Hlc(stamp.0.saturating_sub(1)));
        let Some(since) = request_id.since.or_else(overtaken) else { return Ok(None) };
        let from = self.entries.partition_point(|entry| entry.stamp <= since);
        for entry in self.entries.iter().skip(from) {
            let mut input = entry.done.clone().freeze();
            let mut last = Last::default();
            while !input.is_empty() {
                let done = get_done(&mut input, &mut last)?;
                if (done.session, done.seq) == name {
                    return done.cached.outcome(entry.stamp, done.ordinal, majority).map(Some);
                }
            }
        }
        Ok((since < self.forgotten).then_some(Err(Error::SessionLost)))
    }

    /// Caches a reply, within the entry's budget of `most` bytes.
    pub(crate) fn remember(
        &mut self,
        at: CommandPosition,
        request_id: &RequestId,
        reply: &Reply,
        most: usize,
    ) {
        let CommandPosition { index, stamp, ordinal } = at;
        if self.entries.back().is_none_or(|entry| entry.index != index) {
            self.entries.push_back(WindowEntry { index, stamp, ..WindowEntry::default() });
        }
        let Some(entry) = self.entries.back_mut() else { return };
        let before = entry.done.len();
        entry.put(ordinal, request_id, reply, most);
        if request_id.since.is_some() {
            let name = (request_id.session, request_id.seq);
            entry.retried.push(name);
            self.retried.insert(name, stamp);
        }
        self.bytes += entry.done.len() - before;
    }

    /// Evicts the entries that have left the window.
    pub(crate) fn forget(&mut self, applied: u64) {
        let last = applied.saturating_sub(WINDOW);
        let most = WINDOW_BYTES;
        let leaves = |entry: &WindowEntry, bytes: usize| entry.index <= last || bytes > most;
        while let Some(entry) = self.entries.front().filter(|entry| leaves(entry, self.bytes)) {
            self.forgotten = entry.stamp;
            self.bytes -= entry.done.len();
            for name in &entry.retried {
                self.retried.remove(name);
            }
            self.entries.pop_front();
        }
    }

    fn from(&self, first: u64) -> impl Iterator<Item = &WindowEntry> {
        // A record is about the newest entries, which are few.
        let newest = self.entries.iter().rev().take_while(move |entry| entry.index >= first);
        let skipped = self.entries.len() - newest.count();
        self.entries.iter().skip(skipped)
    }

    /// The ring index and the record that covers the entries from `first` on.
    pub(crate) fn record(&self, first: u64, position: (u64, u32), clock: Hlc) -> (u64, Bytes) {
        let entries: Vec<_> = self.from(first).collect();
        (first % RING, self.encode(&entries, position, clock))
    }

    fn encode(&self, entries: &[&WindowEntry], position: (u64, u32), clock: Hlc) -> Bytes {
        let bytes: usize = entries.iter().map(|entry| entry.done.len() + ENTRY).sum();
        let mut out = BytesMut::with_capacity(bytes + 40);
        out.put_u8(FORMAT);
        put_varint(&mut out, position.0);
        put_varint(&mut out, position.1.into());
        put_varint(&mut out, clock.0);
        put_varint(&mut out, self.forgotten.0);
        put_size(&mut out, entries.len());
        for entry in entries {
            put_varint(&mut out, entry.index);
            put_varint(&mut out, entry.stamp.0);
            put_bytes(&mut out, &entry.done);
        }
        out.freeze()
    }

    /// Rebuilds the window from the records of the ring.
    ///
    /// # Errors
    /// [`WireError`] if one is malformed.
    pub(crate) fn restore(records: Vec<RingRecord>) -> Result<Window, WireError> {
        let forgotten = records.iter().map(|record| record.forgotten).max();
        let forgotten = forgotten.unwrap_or_default();
        let mut newest: BTreeMap<u64, (Hlc, Bytes)> = BTreeMap::new();
        let entries = records.into_iter().flat_map(|record| record.entries);
        for (index, stamp, done) in entries.filter(|(_, stamp, _)| *stamp > forgotten) {
            // An entry that took two commits is in two records; the later one holds more.
            let known = newest.entry(index).or_default();
            if known.1.len() < done.len() {
                *known = (stamp, done);
            }
        }
        let mut sessions = Window { forgotten, ..Window::default() };
        for (index, (stamp, done)) in newest {
            sessions.bytes += done.len();
            let entry = WindowEntry::read(index, stamp, &done)?;
            sessions.retried.extend(entry.retried.iter().map(|name| (*name, stamp)));
            sessions.entries.push_back(entry);
        }
        Ok(sessions)
    }
}

impl WindowEntry {
    fn put(&mut self, ordinal: u32, request_id: &RequestId, reply: &Reply, most: usize) {
        let cached = CachedReply::of(reply, most.saturating_sub(self.answers));
        let skipped = ordinal.saturating_sub(self.last.next);
        let other = self.done.is_empty() || self.last.session != request_id.session;
        let flags = if other { flag::SESSION } else { 0 };
        let skips = if skipped > 0 { flag::SKIPS } else { 0 };
        let retried = if request_id.since.is_some() { flag::RETRIED } else { 0 };
        self.done.put_u8(cached.kind() | flags | skips | retried);
        if skipped > 0 {
            put_varint(&mut self.done, skipped.into());
        }
        if other {
            self.done.put_u32_le(request_id.session.0);
        }
        let base = if other { 0 } else { self.last.seq };
        put_varint(&mut self.done, request_id.seq.wrapping_sub(base));
        self.answers += cached.len();
        cached.put(&mut self.done);
        self.last = Last { session: request_id.session, seq: request_id.seq, next: ordinal + 1 };
    }

    fn read(index: u64, stamp: Hlc, done: &Bytes) -> Result<WindowEntry, WireError> {
        let mut entry = WindowEntry { index, stamp, ..WindowEntry::default() };
        let mut input = done.clone();
        while !input.is_empty() {
            let done = get_done(&mut input, &mut entry.last)?;
            entry.answers += done.cached.len();
            entry.retried.extend(done.retried.then_some((done.session, done.seq)));
        }
        entry.done = BytesMut::from(&done[..]);
        Ok(entry)
    }
}

fn get_done(input: &mut Bytes, last: &mut Last) -> Result<Executed, WireError> {
    let flags = input.try_get_u8()?;
    if flags > KINDS | flag::ALL {
        return Err(WireError("unknown command kind in a dedup record"));
    }
    let skipped = if flags & flag::SKIPS == 0 { 0 } else { get_ordinal(input)? };
    let too_many = WireError("too many commands");
    let ordinal = last.next.checked_add(skipped).ok_or(too_many)?;
    let other = flags & flag::SESSION != 0;
    let session = if other { Writer(input.try_get_u32_le()?) } else { last.session };
    let base = if other { 0 } else { last.seq };
    let seq = get_varint(input)?.wrapping_add(base);
    let kind = flags & KINDS;
    let cached = CachedReply::get(kind, input)?;
    *last = Last { session, seq, next: ordinal.checked_add(1).ok_or(too_many)? };
    let retried = flags & flag::RETRIED != 0;
    Ok(Executed { ordinal, session, seq, retried, cached })
}

impl RingRecord {
    /// # Errors
    /// [`WireError`] if the value is no record of a ring.
    pub(crate) fn decode(mut value: Bytes) -> Result<RingRecord, WireError> {
        let input = &mut value;
        if input.try_get_u8()? != FORMAT {
            return Err(WireError("unknown format of a dedup record"));
        }
        let mut progress = RingRecord {
            applied: get_varint(input)?,
            ordinal: get_ordinal(input)?,
            clock: Hlc(get_varint(input)?),
            forgotten: Hlc(get_varint(input)?),
            entries: Vec::new(),
        };
        for _ in 0..get_size(input)? {
            let index = get_varint(input)?;
            let stamp = Hlc(get_varint(input)?);
            progress.entries.push((index, stamp, get_bytes(input)?));
        }
        Ok(progress)
    }
}

#[cfg(test)]
mod tests;
