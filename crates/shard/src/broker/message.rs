//! Wire format of the broker's messages: a kind byte, then the fields in the order declared.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    get_bytes, get_flag, get_size, get_varint, get_version, put_bytes, put_flag, put_size,
    put_varint, put_version,
};
use kvorum_core::{NodeId, PartitionId, Publication};
use kvorum_replication::wire::WireError;

use super::committed::MessageId;
use super::scripts::{Script, Sha};
use super::topics::{Topic, TopicKind};

/// A message between the brokers at the ends of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BrokerMessage {
    /// The sender has discarded its queue and all that it learned over this link.
    Restart,
    /// The processes that the sender relays to.
    Neighbors(BTreeSet<NodeId>),
    /// An item of the sender for the receiver.
    Direct(StreamItem),
    /// An item to pass on.
    Relay { to: NodeId, item: StreamItem },
    /// An item that was passed on.
    Relayed { from: NodeId, item: StreamItem },
}

/// What one process tells another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StreamItem {
    /// Begins a stream, which replaces those of the process with a lower epoch.
    Open { process: u64, epoch: u64 },
    /// The sender's number of subscribers of a topic.
    Count { topic: Topic, count: u32 },
    /// A message for the receiver's subscribers.
    Publish(Publication),
    /// The same with a number that counts the sender's messages to one process of the receiver.
    Numbered { process: u64, sequence: u64, id: Option<MessageId>, publication: Publication },
    /// The number of the next message. None follows the last, because the sender is stopping.
    Next { process: u64, sequence: u64, is_last: bool },
    /// Asks for [`StreamItem::Synced`].
    Sync(Position),
    /// Everything before this position has been processed.
    Synced(Position),
    /// A script to cache.
    Script(Script),
    /// SCRIPT FLUSH.
    Flush { up_to_ms: u64 },
    /// Tells the sender's last flush, and asks for [`StreamItem::Cached`].
    Offer { flushed_ms: u64 },
    /// The scripts that the sender has, sorted; it is sent the others.
    Cached(Vec<Sha>),
}

/// A position in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) epoch: u64,
    pub(crate) version: u64,
    pub(crate) bytes: u64,
}

impl BrokerMessage {
    pub(crate) const fn item(&self) -> Option<&StreamItem> {
        match self {
            BrokerMessage::Restart | BrokerMessage::Neighbors(_) => None,
            BrokerMessage::Direct(item)
            | BrokerMessage::Relay { item, .. }
            | BrokerMessage::Relayed { item, .. } => Some(item),
        }
    }

    pub(crate) const fn item_mut(&mut self) -> Option<&mut StreamItem> {
        match self {
            BrokerMessage::Restart | BrokerMessage::Neighbors(_) => None,
            BrokerMessage::Direct(item)
            | BrokerMessage::Relay { item, .. }
            | BrokerMessage::Relayed { item, .. } => Some(item),
        }
    }

    /// Bytes of its fields of variable length.
    pub(crate) fn weight(&self) -> usize {
        match self {
            BrokerMessage::Neighbors(nodes) => 4 * nodes.len(),
            _ => self.item().map_or(0, StreamItem::weight),
        }
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            BrokerMessage::Restart => out.put_u8(1),
            BrokerMessage::Neighbors(nodes) => {
                out.put_u8(2);
                put_size(out, nodes.len());
                nodes.iter().for_each(|node| out.put_u32_le(node.get()));
            }
            BrokerMessage::Direct(_) => out.put_u8(3),
            BrokerMessage::Relay { to, .. } => {
                out.put_u8(4);
                out.put_u32_le(to.get());
            }
            BrokerMessage::Relayed { from, .. } => {
                out.put_u8(5);
                out.put_u32_le(from.get());
            }
        }
        if let Some(item) = self.item() {
            item.encode(out);
        }
    }

    pub(crate) fn decode(input: &mut Bytes) -> Result<BrokerMessage, WireError> {
        Ok(match input.try_get_u8()? {
            1 => BrokerMessage::Restart,
            2 => BrokerMessage::Neighbors(
                (0..get_size(input)?).map(|_| get_node(input)).collect::<Result<_, _>>()?,
            ),
            3 => BrokerMessage::Direct(StreamItem::decode(input)?),
            4 => BrokerMessage::Relay { to: get_node(input)?, item: StreamItem::decode(input)? },
            5 => {
                BrokerMessage::Relayed { from: get_node(input)?, item: StreamItem::decode(input)? }
            }
            _ => return Err(WireError("unknown kind of broker message")),
        })
    }
}

impl StreamItem {
    /// Bytes of its fields of variable length.
    pub(crate) const fn weight(&self) -> usize {
        match self {
            StreamItem::Count { topic, .. } => topic.name.len(),
            StreamItem::Publish(publication) | StreamItem::Numbered { publication, .. } => {
                publication.weight()
            }
            StreamItem::Script(script) => size_of::<Sha>() + script.source.len(),
            StreamItem::Cached(shas) => size_of::<Sha>() * shas.len(),
            _ => 0,
        }
    }

    fn encode(&self, out: &mut BytesMut) {
        match self {
            StreamItem::Open { process, epoch } => {
                out.put_u8(1);
                out.put_u64_le(*process);
                put_varint(out, *epoch);
            }
            StreamItem::Count { topic, count } => {
                out.put_u8(2);
                out.put_u8(topic.kind as u8);
                put_bytes(out, &topic.name);
                out.put_u32_le(*count);
            }
            StreamItem::Publish(publication) => {
                out.put_u8(3);
                put_publication(out, publication);
            }
            StreamItem::Numbered { process, sequence, id, publication } => {
                out.put_u8(if id.is_some() { 12 } else { 10 });
                out.put_u64_le(*process);
                put_varint(out, *sequence);
                if let Some(MessageId { partition, version, number }) = *id {
                    out.put_u16_le(partition.placement);
                    out.put_u16_le(partition.number);
                    put_version(out, version);
                    out.put_u32_le(number);
                }
                put_publication(out, publication);
            }
            StreamItem::Next { process, sequence, is_last } => {
                out.put_u8(11);
                out.put_u64_le(*process);
                put_varint(out, *sequence);
                put_flag(out, *is_last);
            }
            StreamItem::Sync(position) => {
                out.put_u8(4);
                put_position(out, *position);
            }
            StreamItem::Synced(position) => {
                out.put_u8(5);
                put_position(out, *position);
            }
            StreamItem::Script(Script { sha, source, loaded, cached_ms }) => {
                out.put_u8(6);
                out.put_slice(sha);
                put_bytes(out, source);
                put_flag(out, *loaded);
                put_varint(out, *cached_ms);
            }
            StreamItem::Flush { up_to_ms } => {
                out.put_u8(7);
                put_varint(out, *up_to_ms);
            }
            StreamItem::Offer { flushed_ms } => {
                out.put_u8(8);
                put_varint(out, *flushed_ms);
            }
            StreamItem::Cached(shas) => {
                out.put_u8(9);
                put_size(out, shas.len());
                out.put_slice(shas.as_flattened());
            }
        }
    }

    fn decode(input: &mut Bytes) -> Result<StreamItem, WireError> {
        Ok(match input.try_get_u8()? {
            1 => StreamItem::Open { process: input.try_get_u64_le()?, epoch: get_varint(input)? },
            2 => {
                let kind = TopicKind::ALL.get(usize::from(input.try_get_u8()?));
                let kind = *kind.ok_or(WireError("unknown kind of topic"))?;
                let topic = Topic { kind, name: get_bytes(input)? };
                StreamItem::Count { topic, count: input.try_get_u32_le()? }
            }
            3 => StreamItem::Publish(get_publication(input)?),
            4 => StreamItem::Sync(get_position(input)?),
            5 => StreamItem::Synced(get_position(input)?),
            6 => StreamItem::Script(Script {
                sha: get_sha(input)?,
                source: get_bytes(input)?,
                loaded: get_flag(input)?,
                cached_ms: get_varint(input)?,
            }),
            7 => StreamItem::Flush { up_to_ms: get_varint(input)? },
            8 => StreamItem::Offer { flushed_ms: get_varint(input)? },
            9 => StreamItem::Cached(
                (0..get_size(input)?).map(|_| get_sha(input)).collect::<Result<_, _>>()?,
            ),
            kind @ (10 | 12) => StreamItem::Numbered {
                process: input.try_get_u64_le()?,
                sequence: get_varint(input)?,
                id: (kind == 12).then(|| get_message_id(input)).transpose()?,
                publication: get_publication(input)?,
            },
            11 => StreamItem::Next {
                process: input.try_get_u64_le()?,
                sequence: get_varint(input)?,
                is_last: get_flag(input)?,
            },
            _ => return Err(WireError("unknown kind of stream item")),
        })
    }
}

fn put_publication(out: &mut BytesMut, Publication { channel, message, sharded }: &Publication) {
    put_bytes(out, channel);
    put_bytes(out, message);
    put_flag(out, *sharded);
}

fn get_publication(input: &mut Bytes) -> Result<Publication, WireError> {
    Ok(Publication {
        channel: get_bytes(input)?,
        message: get_bytes(input)?,
        sharded: get_flag(input)?,
    })
}

fn get_message_id(input: &mut Bytes) -> Result<MessageId, WireError> {
    Ok(MessageId {
        partition: PartitionId {
            placement: input.try_get_u16_le()?,
            number: input.try_get_u16_le()?,
        },
        version: get_version(input)?,
        number: input.try_get_u32_le()?,
    })
}

fn get_node(input: &mut Bytes) -> Result<NodeId, WireError> {
    NodeId::new(input.try_get_u32_le()?).ok_or(WireError("invalid node id"))
}

fn get_sha(input: &mut Bytes) -> Result<Sha, WireError> {
    let mut sha = [0; size_of::<Sha>()];
    input.try_copy_to_slice(&mut sha)?;
    Ok(sha)
}

fn put_position(out: &mut BytesMut, Position { epoch, version, bytes }: Position) {
    [epoch, version, bytes].into_iter().for_each(|number| put_varint(out, number));
}

fn get_position(input: &mut Bytes) -> Result<Position, WireError> {
    Ok(Position {
        epoch: get_varint(input)?,
        version: get_varint(input)?,
        bytes: get_varint(input)?,
    })
}
