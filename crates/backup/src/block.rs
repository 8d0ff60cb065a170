//! Blocks, of which the body of a chunk or segment is a sequence.
//!
//! ```text
//! keyspace u32 | first slot u16 | last slot u16 | time u64 | length u32 | write batch
//! ```

use crate::manifest::Manifest;
use kvorum_core::{BatchOp, Header, KeyspaceId, ValueType, Version};
use std::ops::RangeInclusive;

use bytes::{BufMut, Bytes};
use kvorum_core::codec::{DecodeError, Reader};
use kvorum_core::{BatchOpKind, Slot, WriteBatch};

/// A page of a dump, or the effects of one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// The id in the source cluster.
    pub(crate) keyspace: u32,
    /// The slots of the entry's partition; all in a dump.
    pub(crate) slots: RangeInclusive<Slot>,
    /// The cluster time of the entry; zero in a dump.
    pub(crate) time_ms: u64,
    pub(crate) batch: WriteBatch,
}

impl Block {
    /// The block of a change of the catalog: one record with a manifest that has no dumps.
    pub(crate) fn of_catalog(manifest: &Manifest, time_ms: u64) -> Block {
        let value = &serde_json::to_vec(manifest).unwrap_or_default();
        let value_len = u32::try_from(value.len()).unwrap_or(u32::MAX);
        let header = Header {
            version: Version::default(),
            tombstone: false,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value_len,
        };
        let keyspace = KeyspaceId::METADATA;
        let op = BatchOp {
            keyspace,
            slot: Slot::default(),
            kind: BatchOpKind::Put { key: b"catalog", header, value },
        };
        Block {
            keyspace: keyspace.0,
            slots: Slot::ALL,
            time_ms,
            batch: WriteBatch::from_iter([op]),
        }
    }

    /// The manifest, if it is such a block.
    pub(crate) fn catalog(&self) -> Option<serde_json::Result<Manifest>> {
        match self.batch.ops().next().filter(|_| self.keyspace == KeyspaceId::METADATA.0)?.kind {
            BatchOpKind::Put { value, .. } => Some(serde_json::from_slice(value)),
            _ => None,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let records = self.batch.bytes();
        out.put_u32_le(self.keyspace);
        out.put_u16_le(self.slots.start().get());
        out.put_u16_le(self.slots.end().get());
        out.put_u64_le(self.time_ms);
        out.put_u32_le(u32::try_from(records.len()).unwrap_or(u32::MAX));
        out.extend_from_slice(records);
    }

    /// Takes the first block off a body.
    pub(crate) fn decode(body: &mut Bytes) -> Result<Block, DecodeError> {
        let mut input = Reader::new(body);
        let keyspace = input.u32()?;
        let first = input.u16()?;
        let last = input.u16()?;
        let slots = slots(first.into(), last.into())?;
        let time_ms = input.u64()?;
        let len = input.u32()?;
        let batch = WriteBatch::decode(body.slice_ref(input.bytes(len as usize)?))?;
        *body = body.slice_ref(input.0);
        Ok(Block { keyspace, slots, time_ms, batch })
    }

    /// The number of keys that it writes, without the pages of collections.
    pub(crate) fn keys(&self) -> u64 {
        self.batch.ops().filter(|op| op.keyspace == op.keyspace.owner()).count() as u64
    }

    /// See [`newest`].
    pub(crate) fn newest(&self) -> u64 {
        newest(&self.batch)
    }
}

/// The highest clock reading of a batch's versions.
pub(crate) fn newest(batch: &WriteBatch) -> u64 {
    let readings = batch.ops().map(|op| match op.kind {
        BatchOpKind::Put { header, .. } => header.version.hlc.0,
        BatchOpKind::Delete { version, .. } => version.hlc.0,
        BatchOpKind::DeleteRange { .. } | BatchOpKind::Clear { .. } => 0,
    });
    readings.max().unwrap_or_default()
}

pub(crate) fn slots(first: u32, last: u32) -> Result<RangeInclusive<Slot>, DecodeError> {
    let slot = |number| Slot::new(u16::try_from(number).ok()?);
    let range = slot(first).zip(slot(last)).map(|(first, last)| first..=last);
    range.filter(|range| !range.is_empty()).ok_or(DecodeError("invalid slot range"))
}
