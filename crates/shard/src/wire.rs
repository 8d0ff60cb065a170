//! Wire format of envelopes. Each holds a group message or one step of a forwarded request or
//! anti-entropy round.
//!
//! Little endian throughout. An envelope is `kind u8` and then:
//!
//! | kind | envelope | fields |
//! |---|---|---|
//! | 1 | group message | placement u16, partition u16, message (encoded by `kvorum-replication`) |
//! | 2 | forward | id u64, timeout, optional name (session u32, number, optional reading), relay target varint (0 for none), request |
//! | 3 | forwarded | id u64, outcome |
//! | 4 | roots | round varint, layout version u64, count varint, of each run: placement u16, first partition u16, count varint, hashes u64 |
//! | 5 | roots compared | round varint, count varint, bits: bit `i` of byte `n` is partition `8 n + i`, set if equal |
//! | 6 | unreachable | id u64 |
//! | 7 | barrier | sequence number varint |
//! | 8 | progress | id u64 |
//! | 9 | fragment | offset varint, last flag, bytes of an envelope of kind 2 or 3, which the frames of its command replies may follow |
//! | 16 | clock | a [`ClockMessage`] |
//! | 17 | control | a [`ControlMessage`] |
//! | 18 | broker | a [`BrokerMessage`] |
//!
//! Byte strings, optional fields, time spans and sizes are written as in the messages
//! ([`kvorum_core::codec`]).

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    get_bytes, get_duration, get_flag, get_optional, get_size, get_slice, get_varint, put_bytes,
    put_duration, put_flag, put_optional, put_size, put_varint,
};
use kvorum_core::{Hlc, NodeId, Outcome, PartitionId, Reply, Request, RequestId};
use kvorum_replication::wire::{self, WireError};
use kvorum_replication::{Found, Message, Ticket, raft};

use crate::broker::BrokerMessage;
use crate::time::ClockMessage;

mod control;
mod outcome;
mod request;

pub(crate) use control::ControlMessage;

#[cfg(test)]
mod tests;

/// Bytes assumed for everything in an envelope that is neither key nor value.
const ENVELOPE_OVERHEAD: usize = 64;

/// A message between two shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Envelope {
    /// A clock probe or its answer.
    Clock(ClockMessage),
    /// Metadata or a node report.
    Control(ControlMessage),
    /// Pub/sub and the script cache.
    Broker(BrokerMessage),
    /// A message between two replicas of a partition.
    Group {
        /// The partition.
        partition: PartitionId,
        /// The message.
        message: Message,
    },
    /// A request that the receiver shall coordinate for the sender.
    Forward {
        /// The sender's name for it.
        id: Ticket,
        /// How long the sender waits.
        timeout: Duration,
        /// What a write of a strong keyspace is called.
        attempt: Option<RequestId>,
        /// The replica to pass it on to, if the receiver is only a relay.
        relay_to: Option<NodeId>,
        /// The request. Its deadline means nothing on another node: the receiver sets it.
        request: Request,
    },
    /// The answer to [`Envelope::Forward`].
    Forwarded {
        /// The name the forwarding node gave it.
        id: Ticket,
        /// The answer.
        outcome: Outcome<Reply>,
    },
    /// A forwarded request still runs, so its deadline is extended.
    Progress {
        /// The id of the [`Envelope::Forward`].
        id: Ticket,
    },
    /// A piece of an encoded [`Envelope::Forward`] or [`Envelope::Forwarded`].
    Fragment {
        /// Where it begins.
        offset: usize,
        /// Whether it ends the envelope.
        is_last: bool,
        /// The piece.
        bytes: Bytes,
    },
    /// A relay has no connection to the target and did not pass the request on.
    Unreachable {
        /// The id of the [`Envelope::Forward`].
        id: Ticket,
    },
    /// The ordered messages that follow in this class must wait for a frame of the other.
    Barrier {
        /// The sequence number of that frame.
        seq: u64,
    },
    /// The roots of the sender's replicas of partitions that both nodes hold.
    Roots {
        /// The sender's number for them.
        round: u64,
        /// Its layout.
        layout: u64,
        /// The roots.
        runs: Vec<Run>,
    },
    /// The answer to [`Envelope::Roots`].
    RootsCompared {
        /// The number they had.
        round: u64,
        /// For each partition, in the order of the roots, whether they are equal.
        equal: Vec<bool>,
    },
}

impl Envelope {
    /// About how many bytes the envelope takes: the measure of classes and queues.
    pub(crate) fn weight(&self) -> usize {
        ENVELOPE_OVERHEAD
            + match self {
                Envelope::Clock(_) => 0,
                Envelope::Control(message) => message.weight(),
                Envelope::Broker(message) => message.weight(),
                Envelope::Group { message, .. } => payload(message),
                Envelope::Forward { request, .. } => request.op.weight(),
                Envelope::Progress { .. }
                | Envelope::Unreachable { .. }
                | Envelope::Barrier { .. } => 0,
                Envelope::Fragment { bytes, .. } => bytes.len(),
                Envelope::Roots { runs, .. } => {
                    runs.iter().map(|run| 8 + 8 * run.hashes.len()).sum()
                }
                Envelope::RootsCompared { equal, .. } => equal.len() / 8,
                Envelope::Forwarded { outcome, .. } => outcome.as_ref().map_or(0, reply_weight),
            }
    }

    /// Whether a gateway may send it.
    pub(crate) const fn is_allowed_from_gateway(&self) -> bool {
        matches!(
            self,
            Envelope::Forward { .. }
                | Envelope::Clock(ClockMessage::Probe { .. })
                | Envelope::Control(ControlMessage::Version(_) | ControlMessage::Pull)
                | Envelope::Broker(
                    BrokerMessage::Restart | BrokerMessage::Direct(_) | BrokerMessage::Relay { .. }
                )
        )
    }

    /// Whether it takes the bulk class at any size. Such envelopes keep their order, and delay no
    /// heartbeat or small append.
    pub(crate) fn is_bulk(&self) -> bool {
        match self {
            Envelope::Group { message: Message::Raft(body), .. } => raft::is_chunk(body),
            Envelope::Broker(_) => true,
            _ => false,
        }
    }

    /// Whether it must not overtake other such envelopes.
    pub(crate) fn is_ordered(&self) -> bool {
        match self {
            Envelope::Group { message: Message::Raft(body), .. } => raft::is_ordered(body),
            Envelope::Group { message: Message::RaftAppend { .. }, .. } => true,
            _ => false,
        }
    }

    /// The end of its encoding, if that is sent from its own buffer.
    pub(crate) const fn tail(&self) -> Option<&Bytes> {
        match self {
            Envelope::Group { message: Message::RaftAppend { tail, .. }, .. } => Some(tail),
            _ => None,
        }
    }

    /// Appends the envelope without its [tail](Envelope::tail).
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Envelope::Control(message) => {
                out.put_u8(17);
                message.encode(out);
            }
            Envelope::Broker(message) => {
                out.put_u8(18);
                message.encode(out);
            }
            Envelope::Clock(message) => {
                out.put_u8(16);
                message.encode(out);
            }
            Envelope::Group { partition, message } => {
                out.put_u8(1);
                put_partition(out, *partition);
                wire::encode(message, out);
            }
            Envelope::Forward { id, timeout, attempt, relay_to, request } => {
                out.put_u8(2);
                out.put_u64_le(id.0);
                put_duration(out, *timeout);
                put_optional(out, attempt.as_ref(), put_attempt);
                put_varint(out, relay_to.map_or(0, |node| node.get().into()));
                request::encode(request, out);
            }
            Envelope::Forwarded { id, outcome } => {
                out.put_u8(3);
                out.put_u64_le(id.0);
                outcome::encode(outcome, out);
            }
            Envelope::Unreachable { id } => {
                out.put_u8(6);
                out.put_u64_le(id.0);
            }
            Envelope::Progress { id } => {
                out.put_u8(8);
                out.put_u64_le(id.0);
            }
            Envelope::Fragment { offset, is_last, bytes } => {
                out.put_u8(9);
                put_size(out, *offset);
                put_flag(out, *is_last);
                put_bytes(out, bytes);
            }
            Envelope::Barrier { seq } => {
                out.put_u8(7);
                put_varint(out, *seq);
            }
            Envelope::Roots { round, layout, runs } => {
                out.put_u8(4);
                put_varint(out, *round);
                out.put_u64_le(*layout);
                put_size(out, runs.len());
                for run in runs {
                    put_partition(out, run.first);
                    put_size(out, run.hashes.len());
                    run.hashes.iter().for_each(|hash| out.put_u64_le(*hash));
                }
            }
            Envelope::RootsCompared { round, equal } => {
                out.put_u8(5);
                put_varint(out, *round);
                put_size(out, equal.len());
                for bits in equal.chunks(8) {
                    let set = (0_u8..).zip(bits).filter(|(_, equal)| **equal);
                    out.put_u8(set.fold(0, |byte, (bit, _)| byte | 1 << bit));
                }
            }
        }
    }

    /// Takes one envelope off the front of `input`; keys and values are slices of it.
    ///
    /// # Errors
    /// [`WireError`] if the bytes are not an envelope.
    pub(crate) fn decode(input: &mut Bytes) -> Result<Envelope, WireError> {
        match input.try_get_u8()? {
            18 => BrokerMessage::decode(input).map(Envelope::Broker),
            17 => ControlMessage::decode(input).map(Envelope::Control),
            16 => ClockMessage::decode(input).map(Envelope::Clock),
            1 => Ok(Envelope::Group {
                partition: get_partition(input)?,
                message: wire::decode(input)?,
            }),
            2 => Ok(Envelope::Forward {
                id: Ticket(input.try_get_u64_le()?),
                timeout: get_duration(input)?,
                attempt: get_optional(input, get_attempt)?,
                relay_to: get_relay_target(input)?,
                request: request::decode(input)?,
            }),
            3 => Ok(Envelope::Forwarded {
                id: Ticket(input.try_get_u64_le()?),
                outcome: outcome::decode(input)?,
            }),
            4 => Ok(Envelope::Roots {
                round: get_varint(input)?,
                layout: input.try_get_u64_le()?,
                runs: get_runs(input)?,
            }),
            5 => Ok(Envelope::RootsCompared { round: get_varint(input)?, equal: get_bits(input)? }),
            6 => Ok(Envelope::Unreachable { id: Ticket(input.try_get_u64_le()?) }),
            7 => Ok(Envelope::Barrier { seq: get_varint(input)? }),
            8 => Ok(Envelope::Progress { id: Ticket(input.try_get_u64_le()?) }),
            9 => Ok(Envelope::Fragment {
                offset: get_size(input)?,
                is_last: get_flag(input)?,
                bytes: get_bytes(input)?,
            }),
            _ => Err(WireError("unknown kind of envelope")),
        }
    }
}

/// Bytes of keys and values in a message.
fn payload(message: &Message) -> usize {
    match message {
        Message::Write { record, .. } => record.weight(),
        Message::Raft(body) => body.len(),
        Message::RaftAppend { head, tail } => head.len() + tail.len(),
        Message::Read { key, .. } => key.len(),
        Message::Held { found: Found::Record(_, value), .. } => value.len(),
        Message::Sync { body, .. } => body.weight(),
        Message::CatchUp { body, .. } => body.weight(),
        Message::Scan { from, prefix, .. } => from.key.len() + prefix.len(),
        Message::Scanned { page: Some(page), .. } => page
            .items
            .iter()
            .map(|item| {
                ENVELOPE_OVERHEAD + item.key.len() + item.value.as_ref().map_or(0, Bytes::len)
            })
            .sum(),
        _ => 0,
    }
}

/// Bytes of keys and values in an answer.
fn reply_weight(reply: &Reply) -> usize {
    match reply {
        Reply::Found(item) => item.key.len() + item.value.len(),
        Reply::Page(items, _) => {
            items.iter().map(|item| ENVELOPE_OVERHEAD + item.key.len() + item.value.len()).sum()
        }
        Reply::Txn(answer) => ENVELOPE_OVERHEAD * answer.steps.len() + answer.weight(),
        Reply::Batch(replies) => {
            replies.iter().map(|reply| ENVELOPE_OVERHEAD + reply_weight(reply)).sum()
        }
        Reply::Feed(_) | Reply::Dump(_) => reply.weight(),
        Reply::Missing(_) | Reply::Written { .. } | Reply::Count(_) => 0,
    }
}

/// Roots of consecutive partitions of a placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// The first partition.
    pub(crate) first: PartitionId,
    /// The hashes; zero for a replica without a root.
    pub(crate) hashes: Vec<u64>,
}

/// The counts are untrusted, so nothing is preallocated.
fn get_runs(input: &mut Bytes) -> Result<Vec<Run>, WireError> {
    let mut runs = Vec::new();
    for _ in 0..get_varint(input)? {
        let mut run = Run { first: get_partition(input)?, hashes: Vec::new() };
        for _ in 0..get_varint(input)? {
            run.hashes.push(input.try_get_u64_le()?);
        }
        runs.push(run);
    }
    Ok(runs)
}

fn get_bits(input: &mut Bytes) -> Result<Vec<bool>, WireError> {
    let count = get_size(input)?;
    let bytes = get_slice(input, count.div_ceil(8) as u64)?;
    let bits = bytes.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1));
    Ok(bits.take(count).collect())
}

fn put_text(out: &mut BytesMut, text: &str) {
    put_bytes(out, text.as_bytes());
}

fn get_text(input: &mut Bytes) -> Result<String, WireError> {
    let bytes = get_bytes(input)?;
    match std::str::from_utf8(&bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(_) => Err(WireError("a text is not UTF-8")),
    }
}

fn put_attempt(out: &mut BytesMut, attempt: &RequestId) {
    out.put_u64_le(attempt.session);
    put_varint(out, attempt.seq);
    put_optional(out, attempt.since, |out, since| put_varint(out, since.0));
    put_varint(out, attempt.seq.wrapping_sub(attempt.first_incomplete));
    put_varint(out, attempt.epoch);
}

fn get_attempt(input: &mut Bytes) -> Result<RequestId, WireError> {
    let session = input.try_get_u64_le()?;
    let seq = get_varint(input)?;
    let since = get_optional(input, |input| get_varint(input).map(Hlc))?;
    let first_incomplete = seq.wrapping_sub(get_varint(input)?);
    Ok(RequestId { session, seq, since, first_incomplete, epoch: get_varint(input)? })
}

fn get_relay_target(input: &mut Bytes) -> Result<Option<NodeId>, WireError> {
    match get_varint(input)? {
        0 => Ok(None),
        id => u32::try_from(id)
            .ok()
            .and_then(NodeId::new)
            .map(Some)
            .ok_or(WireError("invalid relay target")),
    }
}

fn put_partition(out: &mut BytesMut, partition: PartitionId) {
    out.put_u16_le(partition.placement);
    out.put_u16_le(partition.number);
}

fn get_partition(input: &mut Bytes) -> Result<PartitionId, WireError> {
    Ok(PartitionId { placement: input.try_get_u16_le()?, number: input.try_get_u16_le()? })
}
