//! Wire format of the messages between replicas.
//!
//! ```text
//! kind  message              fields after the kind byte
//! 0-8   Raft                 sender generation | receiver generation | term | log term | index
//!                            | commit | commit term | reject u8 | reject hint
//!                            | request snapshot | context bytes | count | entries
//! 16    snapshot chunk       see `chunk`
//! 17    chunk ack            attempt | number | status u8
//! 18    join                 generation u32 | complete u8 | since
//! 19    read index request   number
//! 20    read index response  number | term | leads u8 | index | commit
//! 21    sealed               log clock of the split entry
//! 22    log suffix           last term | last index | an append, with its kind
//! 24    log repair           see `repair`
//! 32    space report         short u8 | intent u8 | disk u8
//! 33    uses of keys         keys | count | hashes u64
//! ```
//!
//! Numbers are varints. An entry is `kind u8 | term | index | data bytes`. Node ids come from the
//! enclosing envelope. The context of an append is the remaining lease in milliseconds, as a u16.
//!
//! raft-rs panics on impossible messages. Checks that need only the message are here
//! ([`is_valid`]); those that need the log are in `consensus`.

mod chunk;
mod digest;
mod repair;

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    get_bytes, get_flag, get_optional, get_size, get_varint, put_bytes, put_flag, put_optional,
    put_size, put_varint,
};
use kvorum_core::{Hlc, Intent, NodeId, Refused};
use raft::eraftpb::{Message, MessageType};

pub(crate) use self::chunk::{Chunk, ChunkAck, ChunkStatus, Content, SnapshotMeta, full_key};
pub(crate) use self::digest::{RangeDigest, RangeHasher};
pub(crate) use self::repair::RepairMessage;
use crate::raft::eviction::{MAX_SHARED_USES, Uses};
use crate::raft::id::ReplicaId;
use crate::raft::log::{Position, check_entry, get_entry, put_entry, put_entry_header};
use crate::wire::WireError;

/// The Raft message types that are sent, indexed by wire code. The others are local or unused:
/// client requests have their own envelopes, and snapshots go in chunks.
const KINDS: [MessageType; 9] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

/// No term and no index comes near this, so that nothing that is added to one overflows.
pub(crate) const MAX_NUMBER: u64 = 1 << 60;
/// A shared entry ends its frame. Copying a shorter one costs less than another frame.
const MIN_SHARED_BYTES: usize = 32 << 10;

const CHUNK: u8 = 16;
const CHUNK_ACK: u8 = 17;
const JOIN: u8 = 18;
const READ_INDEX_REQUEST: u8 = 19;
const READ_INDEX_RESPONSE: u8 = 20;
const SEALED: u8 = 21;
const SUFFIX: u8 = 22;
const REPAIR: u8 = 24;
const SPACE: u8 = 32;
const USES: u8 = 33;

/// Context of a `MsgTimeoutNow` whose sender has released its lease for this term.
const RELEASED: &[u8] = b"released";

/// Context of a snapshot request or pre-vote response whose sender was sealed without the split entry.
const SEALED_SENDER: &[u8] = b"sealed";

/// A message between replicas of a group. It may be lost, delayed or reordered.
#[derive(Debug, PartialEq)]
pub(crate) enum RaftMessage {
    Raft(Message),
    Chunk(Chunk),
    ChunkAck(ChunkAck),
    Join(Join),
    /// The group has split, so the receiver will get no snapshot of it.
    Sealed(Hlc),
    Suffix(Suffix),
    Repair(RepairMessage),
    /// A follower is short of space, or no longer.
    Space(Option<Shortage>),
    Uses(Uses),
    ReadIndexRequest(u64),
    ReadIndexResponse(ReadIndexResponse),
}

/// Entries from a replica that does not lead, for a candidate with a shorter log.
#[derive(Debug, PartialEq)]
pub(crate) struct Suffix {
    /// The end of the sender's log.
    pub(crate) last: Position,
    pub(crate) append: Message,
}

/// The writes that a replica has no room for. Deletes are never among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortage {
    /// This intent and the earlier ones.
    pub(crate) intent: Intent,
    /// [`Refused::DiskFull`] or [`Refused::IndexFull`].
    pub(crate) reason: Refused,
}

/// A request to become a learner, and then a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Join {
    pub(crate) generation: u32,
    /// It has a snapshot.
    pub(crate) complete: bool,
    /// The layout version at which the sender's node was added.
    pub(crate) since: u64,
}

/// The leader's response to a follower's read index request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadIndexResponse {
    /// The number of the request.
    pub(crate) number: u64,
    /// The term of the one who answers.
    pub(crate) term: u64,
    /// `None` if it does not lead.
    pub(crate) read_index: Option<ReadIndex>,
}

/// A read index, and the commit index for the follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadIndex {
    /// Everything that was acknowledged before the request lies in the log up to here.
    pub(crate) index: u64,
    /// The commit index, capped at the follower's match index as in a heartbeat.
    pub(crate) commit: u64,
}

impl RaftMessage {
    /// Whether a message is of a kind that travels.
    pub(crate) fn travels(message: &Message) -> bool {
        KINDS.contains(&message.get_msg_type())
    }

    pub(crate) fn encode(&self) -> Bytes {
        let entries =
            if let RaftMessage::Raft(message) = self { message.get_entries() } else { &[] };
        let bytes: usize = entries.iter().map(|entry| entry.data.len() + 32).sum();
        let mut out = BytesMut::with_capacity(bytes + 64);
        match self {
            RaftMessage::Raft(message) => put_message(&mut out, message),
            RaftMessage::Chunk(chunk) => {
                out.put_u8(CHUNK);
                chunk.encode(&mut out);
            }
            RaftMessage::ChunkAck(ack) => {
                out.put_u8(CHUNK_ACK);
                put_varint(&mut out, ack.attempt);
                put_varint(&mut out, ack.number);
                out.put_u8(ack.status.number());
            }
            RaftMessage::Suffix(Suffix { last, append }) => {
                out.put_u8(SUFFIX);
                put_varint(&mut out, last.term);
                put_varint(&mut out, last.index);
                put_message(&mut out, append);
            }
            RaftMessage::Repair(message) => {
                out.put_u8(REPAIR);
                message.encode(&mut out);
            }
            RaftMessage::Space(shortage) => {
                out.put_u8(SPACE);
                put_optional(&mut out, *shortage, |out, Shortage { intent, reason }| {
                    out.put_u8(match intent {
                        Intent::NewKey => 0,
                        Intent::Value => 1,
                        Intent::Append | Intent::Consume | Intent::Delete => 2,
                    });
                    put_flag(out, reason == Refused::DiskFull);
                });
            }
            RaftMessage::Uses(Uses { keys, hashes }) => {
                out.put_u8(USES);
                put_varint(&mut out, *keys);
                put_size(&mut out, hashes.len());
                hashes.iter().for_each(|hash| out.put_u64_le(*hash));
            }
            RaftMessage::Join(join) => {
                out.put_u8(JOIN);
                out.put_u32_le(join.generation);
                put_flag(&mut out, join.complete);
                put_varint(&mut out, join.since);
            }
            RaftMessage::Sealed(clock) => {
                out.put_u8(SEALED);
                put_varint(&mut out, clock.0);
            }
            RaftMessage::ReadIndexRequest(number) => {
                out.put_u8(READ_INDEX_REQUEST);
                put_varint(&mut out, *number);
            }
            RaftMessage::ReadIndexResponse(ReadIndexResponse { number, term, read_index }) => {
                out.put_u8(READ_INDEX_RESPONSE);
                put_varint(&mut out, *number);
                put_varint(&mut out, *term);
                put_optional(&mut out, *read_index, |out, read_index| {
                    put_varint(out, read_index.index);
                    put_varint(out, read_index.commit);
                });
            }
        }
        out.freeze()
    }

    /// Has an append say how long the leases on its entries may still last.
    pub(crate) fn announce_lease(message: &mut Message, remaining: Duration) {
        if !message.entries.is_empty()
            && let Ok(ms) = u16::try_from(remaining.as_micros().div_ceil(1000))
        {
            message.context = Bytes::copy_from_slice(&ms.to_le_bytes());
        }
    }

    /// That time, or the `longest` lease if the append does not say.
    pub(crate) fn lease(message: &Message, longest: Duration) -> Duration {
        let ms = message.context[..].try_into().map(u16::from_le_bytes);
        ms.map_or(longest, |ms| longest.min(Duration::from_millis(ms.into())))
    }

    /// Marks a `MsgTimeoutNow` as releasing the leader's lease.
    pub(crate) fn release(message: &mut Message) {
        message.context = Bytes::from_static(RELEASED);
    }

    /// Whether a message says that the leader of its term has no lease any more.
    pub(crate) fn releases(message: &Message) -> bool {
        message.get_msg_type() == MessageType::MsgTimeoutNow && message.context == RELEASED
    }

    /// Marks a response as coming from a sealed replica.
    pub(crate) fn mark_sealed(message: &mut Message) {
        message.context = Bytes::from_static(SEALED_SENDER);
    }

    /// Whether a message says that its sender is sealed.
    pub(crate) fn is_marked_sealed(message: &Message) -> bool {
        message.context == SEALED_SENDER
    }

    /// Decodes a message from one node to another.
    ///
    /// # Errors
    /// [`WireError`] if the bytes are none.
    pub(crate) fn decode(
        mut input: Bytes,
        from: NodeId,
        to: NodeId,
    ) -> Result<RaftMessage, WireError> {
        let kind = input.try_get_u8()?;
        let body = match kind {
            CHUNK => RaftMessage::Chunk(Chunk::decode(&mut input)?),
            CHUNK_ACK => {
                let attempt = get_varint(&mut input)?;
                let number = get_varint(&mut input)?;
                let status = ChunkStatus::from_number(input.try_get_u8()?);
                let status = status.ok_or(WireError("unknown snapshot chunk status"))?;
                RaftMessage::ChunkAck(ChunkAck { attempt, number, status })
            }
            SUFFIX => {
                let term = get_varint(&mut input)?;
                let last = Position { term, index: get_varint(&mut input)? };
                let kind = input.try_get_u8()?;
                let append = get_message(&mut input, kind, from, to)?;
                if append.entries.is_empty() {
                    return Err(WireError("a log suffix without entries"));
                }
                RaftMessage::Suffix(Suffix { last, append })
            }
            REPAIR => RaftMessage::Repair(RepairMessage::decode(&mut input)?),
            SPACE => RaftMessage::Space(get_optional(&mut input, get_shortage)?),
            USES => {
                let keys = get_varint(&mut input)?;
                let count = get_size(&mut input)?;
                if count > MAX_SHARED_USES || keys > MAX_NUMBER {
                    return Err(WireError("too many uses of keys"));
                }
                let hashes =
                    (0..count).map(|_| input.try_get_u64_le()).collect::<Result<_, _>>()?;
                RaftMessage::Uses(Uses { keys, hashes })
            }
            JOIN => {
                let generation = input.try_get_u32_le()?;
                RaftMessage::Join(Join {
                    generation,
                    complete: get_flag(&mut input)?,
                    since: get_varint(&mut input)?,
                })
            }
            SEALED => RaftMessage::Sealed(Hlc(get_varint(&mut input)?)),
            READ_INDEX_REQUEST => RaftMessage::ReadIndexRequest(get_varint(&mut input)?),
            READ_INDEX_RESPONSE => {
                let number = get_varint(&mut input)?;
                let term = get_varint(&mut input)?;
                let read_index = get_optional(&mut input, |input| {
                    Ok(ReadIndex { index: get_varint(input)?, commit: get_varint(input)? })
                })?;
                let far = read_index.is_some_and(|read_index| read_index.commit > MAX_NUMBER);
                if far || term == 0 {
                    return Err(WireError("invalid read index response"));
                }
                RaftMessage::ReadIndexResponse(ReadIndexResponse { number, term, read_index })
            }
            _ => RaftMessage::Raft(get_message(&mut input, kind, from, to)?),
        };
        if input.is_empty() {
            Ok(body)
        } else {
            Err(WireError("trailing bytes after a Raft message"))
        }
    }
}

/// Whether an encoded message is a snapshot chunk.
#[must_use]
pub fn is_chunk(message: &[u8]) -> bool {
    message.first() == Some(&CHUNK)
}

/// Whether an encoded message carries log entries. A transport should deliver those in order, or they
/// are rejected and resent.
#[must_use]
pub fn is_ordered(message: &[u8]) -> bool {
    message.first().is_some_and(|&kind| {
        kind == SUFFIX || KINDS.get(usize::from(kind)) == Some(&MessageType::MsgAppend)
    })
}

impl From<RepairMessage> for crate::Message {
    fn from(message: RepairMessage) -> crate::Message {
        crate::Message::Raft(RaftMessage::Repair(message).encode())
    }
}

/// Encodes messages with their destinations. The targets of `MsgSnapshot` go to `behind` instead.
pub(crate) fn encode_all(
    messages: Vec<Message>,
    behind: &mut Vec<NodeId>,
) -> Vec<(NodeId, crate::Message)> {
    let mut encoded = Vec::with_capacity(messages.len());
    for message in messages {
        let Some(to) = ReplicaId::from_raft(message.to).map(ReplicaId::node) else { continue };
        if message.get_msg_type() == MessageType::MsgSnapshot {
            behind.push(to);
        } else if RaftMessage::travels(&message) {
            encoded.push((to, encode_shared(message)));
        }
    }
    encoded
}

/// Encodes a message without copying its last entry, if that is long.
fn encode_shared(message: Message) -> crate::Message {
    match message.entries.last() {
        Some(last) if last.data.len() >= MIN_SHARED_BYTES => {
            let mut head = BytesMut::new();
            put_head(&mut head, &message);
            crate::Message::RaftAppend { head: head.freeze(), tail: last.data.clone() }
        }
        _ => crate::Message::Raft(RaftMessage::Raft(message).encode()),
    }
}

fn get_shortage(input: &mut Bytes) -> Result<Shortage, WireError> {
    let intent = match input.try_get_u8()? {
        0 => Intent::NewKey,
        1 => Intent::Value,
        2 => Intent::Append,
        _ => return Err(WireError("unknown intent in a space report")),
    };
    let reason = if get_flag(input)? { Refused::DiskFull } else { Refused::IndexFull };
    Ok(Shortage { intent, reason })
}

fn put_message(out: &mut BytesMut, message: &Message) {
    put_head(out, message);
    if let Some(last) = message.entries.last() {
        out.put_slice(&last.data);
    }
}

/// Appends a message up to the data of its last entry.
fn put_head(out: &mut BytesMut, message: &Message) {
    let entries: usize =
        message.entries.iter().rev().skip(1).map(|entry| entry.data.len() + 32).sum();
    out.reserve(64 + entries);
    let kind = KINDS.iter().position(|kind| *kind == message.get_msg_type());
    out.put_u8(kind.and_then(|kind| u8::try_from(kind).ok()).unwrap_or(u8::MAX));
    for replica in [message.from, message.to] {
        let generation = ReplicaId::from_raft(replica).map_or(0, ReplicaId::generation);
        put_varint(out, generation.into());
    }
    put_varint(out, message.term);
    put_varint(out, message.log_term);
    put_varint(out, message.index);
    put_varint(out, message.commit);
    put_varint(out, message.commit_term);
    put_flag(out, message.reject);
    put_varint(out, message.reject_hint);
    put_varint(out, message.request_snapshot);
    put_bytes(out, &message.context);
    put_size(out, message.entries.len());
    if let Some((last, earlier)) = message.entries.split_last() {
        earlier.iter().for_each(|entry| put_entry(out, entry));
        put_entry_header(out, last);
    }
}

fn get_message(
    input: &mut Bytes,
    kind: u8,
    from: NodeId,
    to: NodeId,
) -> Result<Message, WireError> {
    let mut message = Message::default();
    let kind = KINDS.get(usize::from(kind));
    message.set_msg_type(*kind.ok_or(WireError("unknown kind of Raft message"))?);
    message.from = get_id(input, from)?;
    message.to = get_id(input, to)?;
    message.term = get_varint(input)?;
    message.log_term = get_varint(input)?;
    message.index = get_varint(input)?;
    message.commit = get_varint(input)?;
    message.commit_term = get_varint(input)?;
    message.reject = get_flag(input)?;
    message.reject_hint = get_varint(input)?;
    message.request_snapshot = get_varint(input)?;
    message.context = get_bytes(input)?;
    let mut entries = Vec::new();
    for _ in 0..get_size(input)? {
        let entry = get_entry(input)?;
        // Never log what could not be applied: that would look like corruption later.
        check_entry(&entry).map_err(|_| WireError("unknown format of a log entry"))?;
        entries.push(entry);
    }
    message.entries = entries.into();
    if is_valid(&message) { Ok(message) } else { Err(WireError("invalid Raft message")) }
}

/// Whether a replica could have sent this message, as far as it shows by itself.
fn is_valid(message: &Message) -> bool {
    let Message { term, log_term, index, commit, commit_term, .. } = *message;
    let numbers =
        [term, log_term, index, commit, commit_term, message.reject_hint, message.request_snapshot];
    // The library takes term zero for a message of this replica to itself.
    if term == 0 || numbers.into_iter().any(|number| number > MAX_NUMBER) {
        return false;
    }
    // Only the position before the first entry has term zero; terms never go back on the way.
    let appends = message.get_msg_type() == MessageType::MsgAppend;
    let begins = !appends || (log_term <= term && (index == 0) == (log_term == 0));
    let terms = std::iter::once(log_term.max(1)).chain(message.entries.iter().map(|e| e.term));
    let follows = (index + 1..).zip(&message.entries).all(|(at, entry)| entry.index == at);
    let carries = message.entries.is_empty() || (appends && terms.is_sorted() && follows);
    begins && carries && message.entries.iter().all(|entry| entry.term <= term)
}

fn get_id(input: &mut Bytes, node: NodeId) -> Result<u64, WireError> {
    let generation = u32::try_from(get_varint(input)?);
    let generation = generation.map_err(|_| WireError("no such generation"))?;
    Ok(ReplicaId::new(node, generation).raft())
}

#[cfg(test)]
mod tests {
    use kvorum_core::format::RAFT_ENTRY;
    use raft::eraftpb::Entry;

    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn message() -> Message {
        let mut message = Message { from: 1, to: 2, term: 7, index: 4, ..Message::default() };
        message.set_msg_type(MessageType::MsgAppend);
        message.log_term = 6;
        message.commit = 4;
        message.context = Bytes::from_static(b"round");
        let entry = |index| Entry {
            term: 7,
            index,
            data: vec![RAFT_ENTRY.current].into(),
            ..Entry::default()
        };
        message.entries = vec![entry(5), entry(6)].into();
        message
    }

    #[test]
    fn long_entry_is_shared_and_encoded_like_any_other() {
        let data = Bytes::from(vec![7; MIN_SHARED_BYTES]);
        let entries =
            [data.slice(..9), data.clone()].map(|data| Entry { data, ..Entry::default() });
        let message = Message { entries: entries.to_vec().into(), ..Message::default() };
        let shared = encode_shared(message.clone());
        let crate::Message::RaftAppend { tail, .. } = &shared else { panic!("it was copied") };
        assert_eq!(tail.as_ptr(), data.as_ptr());
        assert_eq!(shared.joined(), crate::Message::Raft(RaftMessage::Raft(message).encode()));
    }

    #[test]
    fn entries_of_an_unknown_version_are_not_accepted() {
        let mut message = message();
        message.entries[1].data = vec![RAFT_ENTRY.current + 1].into();
        let decoded = RaftMessage::decode(RaftMessage::Raft(message).encode(), node(1), node(2));
        assert_eq!(decoded.err(), Some(WireError("unknown format of a log entry")));
    }

    #[test]
    fn messages_round_trip_and_reject_truncation() {
        let ack = ChunkAck { attempt: 300, number: 2, status: ChunkStatus::Differs };
        let join = Join { generation: 7, complete: false, since: 300 };
        let response = |read_index| {
            RaftMessage::ReadIndexResponse(ReadIndexResponse {
                number: 1 << 40,
                term: 9,
                read_index,
            })
        };
        let read_index = response(Some(ReadIndex { index: 300, commit: 299 }));
        let encoded =
            [RaftMessage::Raft(message()), RaftMessage::ChunkAck(ack), RaftMessage::Join(join)];
        for sent in encoded.into_iter().chain([
            RaftMessage::ReadIndexRequest(u64::MAX),
            RaftMessage::Sealed(Hlc(1 << 50)),
            response(None),
            read_index,
        ]) {
            let bytes = sent.encode();
            assert_eq!(RaftMessage::decode(bytes.clone(), node(1), node(2)).unwrap(), sent);
            for len in 0..bytes.len() {
                assert!(RaftMessage::decode(bytes.slice(..len), node(1), node(2)).is_err());
            }
        }
    }

    #[test]
    fn entries_with_a_gap_are_refused() {
        let mut sent = message();
        sent.entries.last_mut().unwrap().index = 9;
        assert!(RaftMessage::decode(RaftMessage::Raft(sent).encode(), node(1), node(2)).is_err());
    }

    #[test]
    fn what_no_replica_can_say_is_refused() {
        let nonsense: [fn(&mut Message); 9] = [
            |message| message.term = 0,
            |message| message.term = u64::MAX,
            |message| message.index = u64::MAX,
            |message| message.commit = u64::MAX,
            |message| message.reject_hint = u64::MAX,
            |message| message.log_term = 0,
            |message| message.log_term = 8,
            |message| message.entries.last_mut().unwrap().term = 6,
            |message| message.entries.last_mut().unwrap().term = 8,
        ];
        for change in nonsense {
            let mut sent = message();
            sent.entries.first_mut().unwrap().term = 7;
            change(&mut sent);
            assert!(
                RaftMessage::decode(RaftMessage::Raft(sent).encode(), node(1), node(2)).is_err()
            );
        }
    }

    #[test]
    fn what_stays_inside_a_replica_does_not_travel() {
        let mut hup = Message::default();
        hup.set_msg_type(MessageType::MsgHup);
        assert!(!RaftMessage::travels(&hup));
        assert!(RaftMessage::decode(RaftMessage::Raft(hup).encode(), node(1), node(2)).is_err());
    }
}
