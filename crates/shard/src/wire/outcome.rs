//! The encoding of a forwarded request's answer.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_flag, get_size, put_flag, put_size};
use kvorum_core::{Error, Executed, NodeId, Outcome, Queue, Reply, ValueType};
use kvorum_replication::wire::WireError;
use kvorum_replication::wire::reply::{get_reply, put_reply};

use super::{get_text, put_text};

/// The wire format names a queue by one of these texts. They are frozen, whatever users are shown.
const QUEUES: [(Queue, &str); 16] = [
    (Queue::Pending, "the queue of pending requests"),
    (Queue::Peer, "the queue to the coordinating node"),
    (Queue::Turn, "the queue for this node's turn"),
    (Queue::Held, "the queue behind the log"),
    (Queue::Frame, "the frame of this turn"),
    (Queue::Metadata, "the queue of metadata changes"),
    (Queue::ToReplica, "the queue to a replica"),
    (Queue::Replica, "a replica"),
    (Queue::RaftLog, "the log of the partition"),
    (Queue::BlockedCommands, "the queue of blocked commands"),
    (Queue::SlowCommands, "the queue of slow commands"),
    (Queue::Busy, "the queue behind a long-running script"),
    (Queue::Repair, "the queue of requests that wait for a repair"),
    (Queue::RequestMemory, "the memory for large requests"),
    (Queue::Keyspace, "the keyspace"),
    (Queue::Eviction, "the queue of evictions"),
];
const UNKNOWN_QUEUE: &str = "a queue of the coordinating node";
/// [`Error::StaleLayout`] travels as [`Error::NotServing`] with this frozen text.
const STALE_LAYOUT: &str = "the partition has moved or split";
const SOME_OPERATION: &str = "this operation";

/// Appends an answer.
pub(super) fn encode(outcome: &Outcome<Reply>, out: &mut BytesMut) {
    match outcome {
        Ok(reply) => {
            put_flag(out, false);
            put_reply(out, reply);
        }
        Err(error) => {
            put_flag(out, true);
            encode_error(error, out);
        }
    }
}

/// Takes an answer off the front of `input`.
pub(super) fn decode(input: &mut Bytes) -> Result<Outcome<Reply>, WireError> {
    Ok(if get_flag(input)? { Err(decode_error(input)?) } else { Ok(get_reply(input)?) })
}

fn encode_error(error: &Error, out: &mut BytesMut) {
    match error {
        Error::Invalid(text) => {
            out.put_u8(1);
            put_text(out, text);
        }
        Error::ScriptAborted(text) => {
            out.put_u8(21);
            put_text(out, text);
        }
        Error::NoKeyspace(name) => {
            out.put_u8(2);
            put_text(out, name);
        }
        Error::NotStrong(_) => out.put_u8(3),
        Error::Unavailable { need, live } => {
            out.put_u8(4);
            put_size(out, *need);
            put_size(out, *live);
        }
        Error::Timeout { need, acked, executed } => {
            out.put_u8(5);
            put_size(out, *need);
            put_size(out, *acked);
            put_executed(out, *executed);
        }
        Error::Overloaded { what, executed } => {
            out.put_u8(6);
            put_text(out, encode_queue(*what));
            put_executed(out, *executed);
        }
        Error::DiskFull { executed } => put_kind(out, 7, *executed),
        Error::IndexFull { executed } => put_kind(out, 8, *executed),
        Error::ClockSkew { executed } => put_kind(out, 9, *executed),
        Error::Corrupt { executed } => put_kind(out, 10, *executed),
        Error::NotServing(text) => {
            out.put_u8(11);
            put_text(out, text);
        }
        Error::StaleLayout => {
            out.put_u8(11);
            put_text(out, STALE_LAYOUT);
        }
        Error::CoordinatorLost { executed } => put_kind(out, 12, *executed),
        Error::NotLeader { leader } => {
            out.put_u8(13);
            out.put_u32_le(leader.map_or(0, NodeId::get));
        }
        Error::CrossSlot => out.put_u8(14),
        Error::WrongType(found) => out.put_slice(&[19, found.0]),
        Error::SessionLost => out.put_u8(15),
        // Only administrative commands fail so, and they are never forwarded.
        Error::Unconfirmed(_) => put_kind(out, 12, Executed::Unknown),
        Error::KeyReused => out.put_u8(16),
        Error::Compacted => out.put_u8(20),
        Error::Unauthenticated(text) => {
            out.put_u8(17);
            put_text(out, text);
        }
        Error::Forbidden(text) => {
            out.put_u8(18);
            put_text(out, text);
        }
    }
}

fn decode_error(input: &mut Bytes) -> Result<Error, WireError> {
    Ok(match input.try_get_u8()? {
        1 => Error::invalid(get_text(input)?),
        2 => Error::NoKeyspace(get_text(input)?),
        3 => Error::NotStrong(SOME_OPERATION),
        4 => Error::Unavailable { need: get_size(input)?, live: get_size(input)? },
        5 => Error::Timeout {
            need: get_size(input)?,
            acked: get_size(input)?,
            executed: get_executed(input)?,
        },
        6 => Error::Overloaded {
            what: decode_queue(&get_text(input)?),
            executed: get_executed(input)?,
        },
        7 => Error::DiskFull { executed: get_executed(input)? },
        8 => Error::IndexFull { executed: get_executed(input)? },
        9 => Error::ClockSkew { executed: get_executed(input)? },
        10 => Error::Corrupt { executed: get_executed(input)? },
        11 => match get_text(input)? {
            text if text == STALE_LAYOUT => Error::StaleLayout,
            text => Error::NotServing(text.into()),
        },
        12 => Error::CoordinatorLost { executed: get_executed(input)? },
        13 => Error::NotLeader { leader: NodeId::new(input.try_get_u32_le()?) },
        14 => Error::CrossSlot,
        15 => Error::SessionLost,
        16 => Error::KeyReused,
        17 => Error::Unauthenticated(get_text(input)?.into()),
        18 => Error::Forbidden(get_text(input)?),
        19 => Error::WrongType(ValueType(input.try_get_u8()?)),
        20 => Error::Compacted,
        21 => Error::ScriptAborted(get_text(input)?.into()),
        _ => return Err(WireError("unknown error")),
    })
}

fn encode_queue(queue: Queue) -> &'static str {
    QUEUES.iter().find(|(known, _)| *known == queue).map_or(UNKNOWN_QUEUE, |(_, text)| text)
}

fn decode_queue(text: &str) -> Queue {
    QUEUES.iter().find(|(_, known)| *known == text).map_or(Queue::Unknown, |(queue, _)| *queue)
}

fn put_kind(out: &mut BytesMut, kind: u8, executed: Executed) {
    out.put_u8(kind);
    put_executed(out, executed);
}

fn put_executed(out: &mut BytesMut, executed: Executed) {
    put_flag(out, executed == Executed::Unknown);
}

fn get_executed(input: &mut Bytes) -> Result<Executed, WireError> {
    Ok(if get_flag(input)? { Executed::Unknown } else { Executed::No })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_overload_error_keeps_its_queue() {
        let overloaded = |what| Error::Overloaded { what, executed: Executed::No };
        for error in [
            overloaded(Queue::SlowCommands),
            overloaded(Queue::Repair),
            overloaded(Queue::Metadata),
            overloaded(Queue::RaftLog),
            Error::no_room(kvorum_core::Refused::FrameFull),
        ] {
            let mut out = BytesMut::new();
            encode_error(&error, &mut out);
            assert_eq!(decode_error(&mut out.freeze()).unwrap(), error);
        }
    }

    #[test]
    fn a_stale_layout_keeps_its_released_encoding() {
        let mut released = BytesMut::new();
        encode_error(&Error::NotServing("the partition has moved or split".into()), &mut released);
        let mut out = BytesMut::new();
        encode_error(&Error::StaleLayout, &mut out);
        assert_eq!(out, released);
        assert_eq!(decode_error(&mut released.freeze()).unwrap(), Error::StaleLayout);
    }
}
