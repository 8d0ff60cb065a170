//! Wire format of snapshot chunks and their acknowledgements.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_commands::FullKey;
use kvorum_core::codec::{
    get_bytes, get_flag, get_header, get_optional, get_size, get_slot, get_varint, put_bytes,
    put_flag, put_header, put_optional, put_size, put_slot, put_varint,
};
use kvorum_core::{Header, Hlc, KeyspaceId, Record, WriteBatch};
use raft::eraftpb::ConfState;

use super::digest::RangeDigest;
use crate::raft::log::{Lineage, Position, get_members, put_members};
use crate::wire::WireError;

/// The leader's applied state when it built a chunk. That of the last chunk is installed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SnapshotMeta {
    /// The last entry that the snapshot includes.
    pub(crate) position: Position,
    /// The term of the leader that sends it.
    pub(crate) term: u64,
    /// Numbers the leader's snapshots. Chunks of different attempts must not be mixed, even at the
    /// same position.
    pub(crate) attempt: u64,
    /// The log clock at that position.
    pub(crate) clock: Hlc,
    /// The members at that position.
    pub(crate) conf: ConfState,
    pub(crate) lineage: Lineage,
}

impl SnapshotMeta {
    /// The seed of this snapshot's range digests.
    pub(crate) fn seed(&self) -> u64 {
        self.clock.0 ^ self.attempt.rotate_left(32) ^ self.term.rotate_left(48)
    }
}

/// One key range of a snapshot.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Chunk {
    pub(crate) meta: SnapshotMeta,
    /// Counts from zero.
    pub(crate) number: u64,
    /// The exclusive end of the range, which starts where the previous chunk ended; `None` in the
    /// last chunk.
    pub(crate) to: Option<FullKey>,
    /// The effects applied since the previous chunk, for the keys before this range.
    pub(crate) effects: Vec<WriteBatch>,
    pub(crate) content: Content,
}

/// The body of a chunk.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Content {
    /// All records of the range.
    Records(Vec<Record>),
    /// Their digest, for a receiver that may have them.
    RangeDigest(RangeDigest),
}

/// The acknowledgement of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkAck {
    /// The snapshot's [`SnapshotMeta::attempt`].
    pub(crate) attempt: u64,
    pub(crate) number: u64,
    pub(crate) status: ChunkStatus,
}

/// The receiver's result for a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChunkStatus {
    /// Stored; the receiver has no data after this range.
    Stored,
    /// Stored; the receiver has data after this range, which may match the next chunk.
    StoredWithOverlap,
    /// The digest does not match the receiver's data.
    Differs,
    /// The receiver has everything.
    Complete,
    /// The receiver lacks the earlier chunks, for example after a restart.
    Unknown,
}

impl ChunkStatus {
    /// Indexed by wire code.
    const ALL: [ChunkStatus; 5] = [
        ChunkStatus::Stored,
        ChunkStatus::StoredWithOverlap,
        ChunkStatus::Differs,
        ChunkStatus::Complete,
        ChunkStatus::Unknown,
    ];

    pub(crate) fn number(self) -> u8 {
        ChunkStatus::ALL
            .iter()
            .zip(0..)
            .find(|(status, _)| **status == self)
            .map_or(0, |(_, number)| number)
    }

    pub(crate) fn from_number(number: u8) -> Option<ChunkStatus> {
        ChunkStatus::ALL.get(usize::from(number)).copied()
    }
}

impl Chunk {
    /// The same without its records.
    pub(crate) fn digest(&self) -> Chunk {
        let records = match &self.content {
            Content::Records(records) => records.as_slice(),
            Content::RangeDigest(_) => &[],
        };
        let content = Content::RangeDigest(RangeDigest::of(records.iter(), self.meta.seed()));
        Chunk {
            meta: self.meta.clone(),
            number: self.number,
            to: self.to.clone(),
            effects: self.effects.clone(),
            content,
        }
    }

    /// Its records, if it is sent with them.
    pub(crate) fn records(&self) -> &[Record] {
        match &self.content {
            Content::Records(records) => records,
            Content::RangeDigest(_) => &[],
        }
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let SnapshotMeta { position, term, attempt, clock, conf, lineage } = &self.meta;
        for number in [position.index, position.term, *term, *attempt, clock.0, self.number] {
            put_varint(out, number);
        }
        put_members(out, conf);
        lineage.encode(out);
        put_optional(out, self.to.as_ref(), put_full_key);
        put_size(out, self.effects.len());
        for batch in &self.effects {
            put_bytes(out, batch.bytes());
        }
        let items = match &self.content {
            Content::Records(items) => items,
            Content::RangeDigest(digest) => {
                put_flag(out, true);
                return digest.encode(out);
            }
        };
        put_flag(out, false);
        put_size(out, items.len());
        for item in items {
            put_full_key(out, &full_key(item));
            put_header(out, &item.header());
            put_bytes(out, item.value.as_deref().unwrap_or_default());
        }
    }

    /// # Errors
    /// [`WireError`] if the input holds no chunk.
    pub(crate) fn decode(input: &mut Bytes) -> Result<Chunk, WireError> {
        let index = get_varint(input)?;
        let at = get_varint(input)?;
        let term = get_varint(input)?;
        let attempt = get_varint(input)?;
        let clock = Hlc(get_varint(input)?);
        let number = get_varint(input)?;
        let conf = get_members(input)?;
        let lineage = Lineage::decode(input)?;
        let to = get_optional(input, get_full_key)?;
        let mut effects = Vec::new();
        for _ in 0..get_size(input)? {
            effects.push(WriteBatch::decode(get_bytes(input)?)?);
        }
        let content = if get_flag(input)? {
            Content::RangeDigest(RangeDigest::decode(input)?)
        } else {
            let mut items = Vec::new();
            for _ in 0..get_size(input)? {
                let at = get_full_key(input)?;
                let header = get_header(input)?;
                items.push(record_at(&at, &header, get_bytes(input)?));
            }
            Content::Records(items)
        };
        let position = Position { term: at, index };
        Ok(Chunk {
            meta: SnapshotMeta { position, term, attempt, clock, conf, lineage },
            number,
            to,
            effects,
            content,
        })
    }
}

fn put_full_key(out: &mut BytesMut, (keyspace, slot, key): &FullKey) {
    out.put_u32_le(keyspace.0);
    put_slot(out, *slot);
    put_bytes(out, key);
}

fn get_full_key(input: &mut Bytes) -> Result<FullKey, WireError> {
    Ok((KeyspaceId(input.try_get_u32_le()?), get_slot(input)?, get_bytes(input)?))
}

/// A record from its parts.
fn record_at((keyspace, slot, key): &FullKey, header: &Header, value: Bytes) -> Record {
    Record {
        keyspace: *keyspace,
        slot: *slot,
        key: key.clone(),
        version: header.version,
        value_type: header.value_type,
        tag: header.tag,
        expire_ms: header.expire_ms,
        value: Some(value),
    }
}

/// The keyspace, slot and key of a record.
pub(crate) fn full_key(record: &Record) -> FullKey {
    (record.keyspace, record.slot, record.key.clone())
}
