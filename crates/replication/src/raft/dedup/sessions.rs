//! Node sessions and the reply cache: exactly-once execution by request id, after Lee et al.,
//! "Implementing Linearizability at Large Scale and Low Latency" (RIFL), 2015.
//!
//! ```text
//! replies of an entry: format u8 | (session u64 | number varint | length u32 | reply)*
//! session:             format u8 | first incomplete varint | epoch varint
//! eviction point:      format u8 | timestamp varint
//! ```
//!
//! In format 4 the top bit of a length may be set. The reply then ends with a u32, which stands for so many
//! final bytes of the last reply without that bit.
//!
//! **Invariant:** an executed write has a cached reply, or its number is below its session's first
//! incomplete one, or its entry is not after the eviction point. An entry that deletes a record also
//! persists the bound that replaces it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_commands::{Overlay, command_version};
use kvorum_core::codec::{get_slice, get_varint, put_varint, set_u32};
use kvorum_core::format::RAFT_SESSIONS;
use kvorum_core::limits::MAX_DEADLINE;
use kvorum_core::{BatchOpKind, Error, Hlc, Outcome, Reply, RequestId, mutated};

use super::records::{delete_record, kind, put_record, suffix};
use crate::raft::Mutation;
use crate::raft::log::LogKeys;
use crate::raft::options::Options;
use crate::wire::WireError;
use crate::wire::reply::get_reply;

/// The format of a record whose replies share no bytes.
const BASE_FORMAT: u8 = 3;
/// Marks the length of a reply that shares its end with an earlier one.
const SHARES: u32 = 1 << 31;
const MIN_SHARED: usize = 32;
/// Beyond this many sessions, idle ones are evicted.
const MAX_SESSIONS: usize = 1024;
/// Upper bound on the bytes of a record or a range delete, besides replies.
const OVERHEAD: usize = 128;
/// Replies are collected each time the cache has grown by this much.
const COLLECT_BYTES: usize = 32 << 10;

/// The sessions and cached replies as of the last evaluated request.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    sessions: BTreeMap<u64, Session>,
    /// Sessions that the open entry must persist.
    dirty: Vec<u64>,
    /// By ascending index.
    entries: VecDeque<EntryReplies>,
    open: EntryReplies,
    bytes: usize,
    /// `bytes` after the last collection.
    retained: usize,
    /// Writes up to this timestamp may have left no trace.
    evicted: Hlc,
}

#[derive(Debug, Default)]
struct Session {
    first_incomplete: u64,
    epoch: u64,
    /// No cached reply has a higher number.
    highest: u64,
    used: Hlc,
}

/// The replies of one entry.
#[derive(Debug, Default)]
struct EntryReplies {
    index: u64,
    stamp: Hlc,
    record: BytesMut,
    spans: Vec<Span>,
    /// While it is open, the bytes of the last two replies that are whole.
    whole: [Range<usize>; 2],
}

/// The lowest and highest number of a session in an entry.
#[derive(Debug)]
struct Span {
    session: u64,
    lowest: u64,
    highest: u64,
}

impl Sessions {
    /// The outcome for an attempt that must not be executed, because it was or may have been.
    pub(crate) fn duplicate(
        &self,
        id: &RequestId,
        applied: u64,
        options: &Options,
    ) -> Option<Outcome<Reply>> {
        let session = self.sessions.get(&id.session);
        if session.is_some_and(|session| id.seq <= session.highest) {
            let visible = |entry: &&EntryReplies| {
                !mutated!(options, Mutation::DedupOnlyApplied) || entry.index <= applied
            };
            let mut entries = self.entries.iter().chain([&self.open]).rev().filter(visible);
            if let Some(mut reply) = entries.find_map(|entry| entry.find(id)) {
                return Some(get_reply(&mut reply).map_err(|_| Error::SessionLost));
            }
        }
        let completed = session.is_some_and(|session| id.seq < session.first_incomplete)
            && !mutated!(options, Mutation::ExecuteCompleted);
        let untraceable = id.since.is_some_and(|since| since < self.evicted);
        (completed || untraceable).then_some(Err(Error::SessionLost))
    }

    /// Whether the session has executed a write after abandoning one, possibly this one.
    pub(crate) fn is_fenced(&self, id: &RequestId) -> bool {
        self.sessions.get(&id.session).is_some_and(|session| id.epoch < session.epoch)
    }

    /// Starts an entry.
    pub(crate) const fn begin(&mut self, index: u64, stamp: Hlc) {
        (self.open.index, self.open.stamp) = (index, stamp);
    }

    /// Records an executed write. A reply longer than `room` is left out.
    pub(crate) fn remember(
        &mut self,
        id: &RequestId,
        room: usize,
        reply: impl FnOnce(&mut BytesMut),
    ) {
        let key = id.session;
        let session = self.sessions.entry(key).or_default();
        session.first_incomplete = session.first_incomplete.max(id.first_incomplete);
        session.highest = session.highest.max(id.seq);
        session.used = self.open.stamp;
        if id.epoch > session.epoch {
            session.epoch = id.epoch;
            mark(&mut self.dirty, key);
        }
        self.open.cover(key, id.seq);
        let out = &mut self.open.record;
        if out.is_empty() {
            out.reserve(512);
            out.put_u8(BASE_FORMAT);
        }
        out.put_u64_le(key);
        put_varint(out, id.seq);
        out.put_u32_le(0);
        let start = out.len();
        reply(out);
        match u32::try_from(out.len() - start) {
            Ok(len) if len as usize <= room => set_u32(out, start - 4, len),
            _ => out.truncate(start),
        }
        self.open.whole = [self.open.whole[1].clone(), start..out.len()];
    }

    /// Leaves out the end of the newest reply, if the last whole one has the same.
    pub(crate) fn share_last(&mut self) {
        let [earlier, last] = self.open.whole.clone();
        let out = &mut self.open.record;
        let backwards =
            |range: &Range<usize>| out.get(range.clone()).unwrap_or_default().iter().rev();
        let shared = backwards(&earlier).zip(backwards(&last)).take_while(|(a, b)| a == b).count();
        if shared < MIN_SHARED {
            return;
        }
        out.truncate(last.end - shared);
        out.put_u32_le(shared as u32);
        set_u32(out, last.start - 4, SHARES | (last.len() - shared + 4) as u32);
        self.open.whole = [0..0, earlier];
        if let Some(format) = self.open.record.first_mut() {
            *format = RAFT_SESSIONS.current;
        }
    }

    /// Upper bound on the bytes that [`Self::emit`] adds.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.open.weight() + self.dirty.len() * OVERHEAD
    }

    /// Ends the entry: adds the effects that persist its replies and sessions.
    pub(crate) fn emit(&mut self, keys: LogKeys, overlay: &mut Overlay) {
        let entry = std::mem::take(&mut self.open);
        let version = command_version(entry.stamp, 0);
        for id in self.dirty.drain(..) {
            let key = keys.key(kind::SESSION, Some(id));
            if let Some(session) = self.sessions.get(&id) {
                let value = encode(&[session.first_incomplete, session.epoch]);
                overlay.emit(put_record(keys, &key, version, &value));
            }
        }
        if !entry.record.is_empty() {
            let key = keys.key(kind::REPLIES, Some(entry.index));
            overlay.emit(put_record(keys, &key, version, &entry.record));
            self.bytes += entry.weight();
            self.entries.push_back(entry);
        }
    }

    /// Whether overdue replies hold enough space to justify an entry that deletes them.
    pub(crate) fn has_garbage(&self, time_ms: u64) -> bool {
        self.bytes >= 2 * COLLECT_BYTES
            && self.entries.front().is_some_and(|entry| is_overdue(entry.stamp, time_ms))
    }

    /// Deletes the replies that are acknowledged, overdue or over the limit, with about `budget`
    /// bytes of effects.
    pub(crate) fn collect(&mut self, budget: usize, options: &Options, overlay: &mut Overlay) {
        let keys = LogKeys::of(options);
        let limit = options.limits.reply_cache_bytes;
        if let Some(children) = options.children {
            // Every child loads what is left.
            self.collect_to(limit, budget / 2, keys, overlay);
            self.collect_to(limit / children, budget / 2, keys, overlay);
        } else if self.bytes >= self.retained + COLLECT_BYTES.min(limit / 16)
            || self.has_garbage(self.open.stamp.wall_ms())
        {
            self.collect_to(limit, budget, keys, overlay);
        } else {
            return;
        }
        self.evict_session(keys, overlay);
        if self.evicted > Hlc::default() {
            let key = keys.key(kind::SESSION, None);
            let value = encode(&[self.evicted.0]);
            overlay.emit(put_record(keys, &key, command_version(self.open.stamp, 0), &value));
        }
    }

    fn collect_to(&mut self, limit: usize, budget: usize, keys: LogKeys, overlay: &mut Overlay) {
        let time_ms = self.open.stamp.wall_ms();
        let mut runs = Vec::<(u64, u64)>::new();
        let mut extends = false;
        self.entries.retain(|entry| {
            let acknowledged = |span: &Span| {
                self.sessions.get(&span.session).is_some_and(|s| span.highest < s.first_incomplete)
            };
            // Evict only if the last collection left too much, so acknowledged replies go first.
            let is_garbage = self.bytes.min(self.retained) > limit
                || is_overdue(entry.stamp, time_ms)
                || entry.spans.iter().all(acknowledged);
            if !is_garbage || runs.len() + self.dirty.len() > (budget / OVERHEAD).max(8) {
                extends = false;
                return true;
            }
            for span in &entry.spans {
                let session = self.sessions.entry(span.session).or_default();
                session.first_incomplete =
                    session.first_incomplete.max(span.highest.saturating_add(1));
                mark(&mut self.dirty, span.session);
            }
            match runs.last_mut() {
                Some(run) if extends => run.1 = entry.index + 1,
                _ => runs.push((entry.index, entry.index + 1)),
            }
            extends = true;
            self.bytes -= entry.weight();
            false
        });
        self.retained = self.bytes;
        for (from, to) in &runs {
            let [from, to] = &[*from, *to].map(|index| keys.key(kind::REPLIES, Some(index)));
            overlay.emit(keys.op(BatchOpKind::DeleteRange { from, to }));
        }
    }

    fn evict_session(&mut self, keys: LogKeys, overlay: &mut Overlay) {
        if self.sessions.len() > MAX_SESSIONS
            && let Some((used, id)) = self.sessions.iter().map(|(id, s)| (s.used, *id)).min()
            && is_overdue(used, self.open.stamp.wall_ms())
        {
            self.sessions.remove(&id);
            self.evicted = self.evicted.max(used);
            overlay.emit(delete_record(keys, &keys.key(kind::SESSION, Some(id))));
        }
    }

    /// Adds a stored record, in key order. A lost value makes the writes up to it untraceable.
    pub(crate) fn restore(
        &mut self,
        kind: u8,
        key: &[u8],
        stamp: Hlc,
        value: Option<Bytes>,
    ) -> Result<(), WireError> {
        let number = suffix(key).map(u64::from_be_bytes);
        if value.is_none() {
            self.evicted = self.evicted.max(stamp);
        }
        let value = value.unwrap_or_default();
        let input = &mut value.slice(value.len().min(1)..);
        match (kind, number) {
            (kind::REPLIES, Some(index)) => {
                let mut entry = EntryReplies {
                    index,
                    stamp,
                    record: value[..].into(),
                    ..EntryReplies::default()
                };
                while !input.is_empty() {
                    let Item { session: id, seq, .. } = get_item(input)?;
                    entry.cover(id, seq);
                    let session = self.sessions.entry(id).or_default();
                    (session.highest, session.used) = (session.highest.max(seq), stamp);
                }
                self.bytes += entry.weight();
                self.entries.push_back(entry);
            }
            (_, Some(id)) => {
                let session = self.sessions.entry(id).or_default();
                session.used = session.used.max(stamp);
                if !input.is_empty() {
                    (session.first_incomplete, session.epoch) =
                        (get_varint(input)?, get_varint(input)?);
                }
            }
            (_, None) if input.is_empty() => {}
            (_, None) => self.evicted = self.evicted.max(Hlc(get_varint(input)?)),
        }
        Ok(())
    }
}

impl EntryReplies {
    fn weight(&self) -> usize {
        OVERHEAD + self.record.len()
    }

    fn cover(&mut self, session: u64, seq: u64) {
        match self.spans.iter_mut().rfind(|span| span.session == session) {
            Some(span) => {
                (span.lowest, span.highest) = (span.lowest.min(seq), span.highest.max(seq));
            }
            None => self.spans.push(Span { session, lowest: seq, highest: seq }),
        }
    }

    /// The encoded reply to a request; empty if it was left out.
    fn find(&self, id: &RequestId) -> Option<Bytes> {
        let span = self.spans.iter().find(|span| span.session == id.session)?;
        if !(span.lowest..=span.highest).contains(&id.seq) {
            return None;
        }
        let mut input = Bytes::copy_from_slice(self.record.get(1..)?);
        let mut whole = Bytes::new();
        loop {
            let Item { session, seq, shares, reply } = get_item(&mut input).ok()?;
            if (session, seq) == (id.session, id.seq) {
                // A reply that cannot be completed counts as left out.
                return Some(if shares {
                    completed(&reply, &whole).unwrap_or_default()
                } else {
                    reply
                });
            }
            if !shares {
                whole = reply;
            }
        }
    }
}

/// A reply with the end that it shares with another.
fn completed(reply: &[u8], whole: &[u8]) -> Option<Bytes> {
    let (own, shared) = reply.split_last_chunk()?;
    let start = whole.len().checked_sub(u32::from_le_bytes(*shared) as usize)?;
    Some([own, whole.get(start..)?].concat().into())
}

/// Whether the deadlines of all requests sent before `stamp` have passed.
fn is_overdue(stamp: Hlc, time_ms: u64) -> bool {
    u128::from(time_ms.saturating_sub(stamp.wall_ms())) > MAX_DEADLINE.as_millis()
}

fn mark(dirty: &mut Vec<u64>, session: u64) {
    if !dirty.contains(&session) {
        dirty.push(session);
    }
}

fn encode(numbers: &[u64]) -> BytesMut {
    let mut out = BytesMut::from(&[BASE_FORMAT][..]);
    for number in numbers {
        put_varint(&mut out, *number);
    }
    out
}

struct Item {
    session: u64,
    seq: u64,
    shares: bool,
    reply: Bytes,
}

fn get_item(input: &mut Bytes) -> Result<Item, WireError> {
    let session = input.try_get_u64_le()?;
    let seq = get_varint(input)?;
    let len = input.try_get_u32_le()?;
    let reply = get_slice(input, (len & !SHARES).into())?;
    Ok(Item { session, seq, shares: len & SHARES != 0, reply })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_share_their_end_as_in_the_fixture() {
        let id = |seq| RequestId { session: 7, seq, first_incomplete: 0, epoch: 0, since: None };
        let end = [b'e'; 40];
        let replies = [b"a", b"b", b"c"].map(|start| [&start[..], &end].concat());
        let mut sessions = Sessions::default();
        for (seq, reply) in (1..).zip(&replies) {
            sessions.remember(&id(seq), usize::MAX, |out| out.put_slice(reply));
            sessions.share_last();
        }
        let fixture = [
            &b"\x04\x07\0\0\0\0\0\0\0\x01\x29\0\0\0a"[..],
            &end,
            b"\x07\0\0\0\0\0\0\0\x02\x05\0\0\x80b\x28\0\0\0",
            b"\x07\0\0\0\0\0\0\0\x03\x05\0\0\x80c\x28\0\0\0",
        ]
        .concat();
        assert_eq!(sessions.open.record, fixture);

        let mut restored = Sessions::default();
        let key = b"\0\0\0\0r\0\0\0\0\0\0\0\x01";
        restored.restore(kind::REPLIES, key, Hlc(1), Some(fixture.into())).unwrap();
        for (seq, reply) in (1..).zip(&replies) {
            assert_eq!(restored.entries[0].find(&id(seq)).unwrap(), reply);
        }
    }
}
