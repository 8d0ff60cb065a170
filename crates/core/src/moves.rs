//! The records with which a key moves atomically between two strong keyspaces.
//!
//! The source logs a [`MoveIntent`], which locks the key. The destination logs a [`Receipt`] together with
//! the key, or without it if it refuses; that entry decides the move. The source then drops the intent,
//! and the key if it was stored. Both records are in the [companion keyspace](KeyspaceId::pages).

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::bulk::audit_marker;
use crate::codec::{DecodeError, get_flag, get_version, put_flag, put_version};
use crate::format::MOVE_RECORD;
use crate::{BatchOp, BatchOpKind, Header, KeyspaceId, Slot, ValueType, Version, WriteBatch};

/// The prefix of an intent's key, which the moving key follows. Intents lie in the first slot of their
/// partition, so that one look shows whether there are any.
pub const INTENT_PREFIX: &[u8] = &[0xff];
/// A receipt's key is its move's id between these. It begins like a garbage marker, so that the expiry
/// sweep finds it, and is longer than any of those. It lies in the slot of the moving key.
const RECEIPT_PREFIX: &[u8] = &[0];
const RECEIPT_SUFFIX: &[u8] = b"receipt";

/// Identifies one move of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MoveId {
    /// The keyspace that the key leaves.
    pub source: KeyspaceId,
    /// The version of the command that has locked it.
    pub version: Version,
}

/// The source's record of a move that it has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveIntent {
    /// The move.
    pub id: MoveId,
    /// The keyspace that decides it.
    pub destination: KeyspaceId,
    /// A layout that has the destination. If a later one does not, it was dropped.
    pub layout_version: u64,
}

/// What the destination has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It has stored the key.
    Stored = 0,
    /// It had a key of that name.
    Exists = 1,
    /// It was asked to refuse the move, because the key could not be read or stored.
    Aborted = 2,
}

/// The destination's record of its decision, which answers every later attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The decision.
    pub verdict: Verdict,
    /// The source has dropped its intent, so the receipt expires soon.
    pub is_closed: bool,
}

impl MoveId {
    /// Its stored form.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u32_le(self.source.0);
        put_version(&mut out, self.version);
        out.freeze()
    }

    /// Reads what [`MoveId::encode`] wrote.
    ///
    /// # Errors
    /// The input is too short.
    pub fn decode(input: &mut Bytes) -> Result<MoveId, DecodeError> {
        Ok(MoveId { source: KeyspaceId(input.try_get_u32_le()?), version: get_version(input)? })
    }

    /// The key of its receipt.
    #[must_use]
    pub fn receipt_key(self) -> Bytes {
        [RECEIPT_PREFIX, &self.encode(), RECEIPT_SUFFIX].concat().into()
    }

    /// The move that a key of the companion keyspace is the receipt of.
    #[must_use]
    pub fn of_receipt(key: &[u8]) -> Option<MoveId> {
        let id = key.strip_prefix(RECEIPT_PREFIX)?.strip_suffix(RECEIPT_SUFFIX)?;
        let input = &mut Bytes::copy_from_slice(id);
        MoveId::decode(input).ok().filter(|_| input.is_empty())
    }
}

impl MoveIntent {
    /// The value of its record.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(MOVE_RECORD.current);
        out.put_slice(&self.id.encode());
        out.put_u32_le(self.destination.0);
        out.put_u64_le(self.layout_version);
        out.freeze()
    }

    /// Reads what [`MoveIntent::encode`] wrote.
    ///
    /// # Errors
    /// The value is no intent.
    pub fn decode(mut value: Bytes) -> Result<MoveIntent, DecodeError> {
        let input = &mut value;
        check_format(input)?;
        Ok(MoveIntent {
            id: MoveId::decode(input)?,
            destination: KeyspaceId(input.try_get_u32_le()?),
            layout_version: input.try_get_u64_le()?,
        })
    }
}

impl Verdict {
    /// The verdict with a number.
    #[must_use]
    pub fn of(number: i64) -> Option<Verdict> {
        [Verdict::Stored, Verdict::Exists, Verdict::Aborted]
            .into_iter()
            .find(|verdict| *verdict as i64 == number)
    }
}

impl Receipt {
    /// The value of its record.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let mut out = BytesMut::from(&[MOVE_RECORD.current, self.verdict as u8][..]);
        put_flag(&mut out, self.is_closed);
        out.freeze()
    }

    /// Reads what [`Receipt::encode`] wrote.
    ///
    /// # Errors
    /// The value is no receipt.
    pub fn decode(mut value: Bytes) -> Result<Receipt, DecodeError> {
        let input = &mut value;
        check_format(input)?;
        let verdict = Verdict::of(input.try_get_u8()?.into());
        let verdict = verdict.ok_or(DecodeError("unknown verdict on a move"))?;
        Ok(Receipt { verdict, is_closed: get_flag(input)? })
    }
}

fn check_format(input: &mut Bytes) -> Result<(), DecodeError> {
    let version = input.try_get_u8()?;
    MOVE_RECORD.check(version.into()).map_err(|_| DecodeError("unknown format of a move's record"))
}

/// The moves that are under way at the end of a restore, which must leave each key in one keyspace.
#[derive(Debug, Default)]
pub struct UnfinishedMoves {
    intents: BTreeMap<(KeyspaceId, Slot, Bytes), MoveId>,
    /// The open receipts for stored keys, by their slot.
    stored: BTreeSet<(Slot, MoveId)>,
}

impl UnfinishedMoves {
    /// Takes the records of moves out of the next batch of a keyspace.
    ///
    /// # Errors
    /// One of them is malformed.
    pub fn extract(
        &mut self,
        keyspace: KeyspaceId,
        batch: WriteBatch,
    ) -> Result<WriteBatch, DecodeError> {
        if !batch.ops().any(|op| is_move_record(&op)) {
            return Ok(batch);
        }
        for op in batch.ops().filter(is_move_record) {
            match op.kind {
                BatchOpKind::Put { key, value, .. } => {
                    self.put(keyspace, op.slot, key, Bytes::copy_from_slice(value))?;
                }
                BatchOpKind::Delete { key, .. } => {
                    self.intents.remove(&(keyspace, op.slot, Bytes::copy_from_slice(key)));
                }
                BatchOpKind::Clear { .. } | BatchOpKind::DeleteRange { .. } => {}
            }
        }
        Ok(batch.ops().filter(|op| !is_move_record(op)).collect())
    }

    fn put(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
        value: Bytes,
    ) -> Result<(), DecodeError> {
        let Some(id) = MoveId::of_receipt(key) else {
            let id = MoveIntent::decode(value)?.id;
            self.intents.insert((keyspace, slot, Bytes::copy_from_slice(key)), id);
            return Ok(());
        };
        if Receipt::decode(value)? == (Receipt { verdict: Verdict::Stored, is_closed: false }) {
            self.stored.insert((slot, id));
        } else {
            self.stored.remove(&(slot, id));
        }
        Ok(())
    }

    /// For each key that its destination has stored, its source and the batch that deletes it there.
    pub fn deletions(&self) -> impl Iterator<Item = (KeyspaceId, WriteBatch)> {
        self.intents.iter().filter_map(|(&(keyspace, _, ref intent), id)| {
            let key = intent.strip_prefix(INTENT_PREFIX)?;
            let slot = Slot::of(key);
            self.stored.get(&(slot, *id))?;
            let version = id.version;
            let delete = BatchOpKind::Delete { key, version, expired: false };
            // If it was a collection, the audit finds its pages.
            let header = Header {
                version,
                tombstone: false,
                value_type: ValueType::STRING,
                tag: 0,
                expire_ms: 1,
                value_len: 0,
            };
            let audit = BatchOpKind::Put { key: &audit_marker(version), header, value: &[] };
            let ops = [(keyspace, delete), (keyspace.pages(), audit)]
                .map(|(keyspace, kind)| BatchOp { keyspace, slot, kind });
            Some((keyspace, ops.into_iter().collect()))
        })
    }
}

/// Whether a key of the companion keyspace is that of an intent or a receipt.
#[must_use]
pub fn is_move_key(key: &[u8]) -> bool {
    key.starts_with(INTENT_PREFIX) || MoveId::of_receipt(key).is_some()
}

fn is_move_record(op: &BatchOp<'_>) -> bool {
    op.keyspace.holds_pages()
        && matches!(op.kind, BatchOpKind::Put { key, .. } | BatchOpKind::Delete { key, .. } if is_move_key(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Hlc, Writer};

    const ID: MoveId =
        MoveId { source: KeyspaceId(3), version: Version { hlc: Hlc(9), writer: Writer(2) } };

    #[test]
    fn records_of_format_1_are_read() {
        let intent = MoveIntent { id: ID, destination: KeyspaceId(4), layout_version: 7 };
        let stored = b"\x01\x03\0\0\0\x09\0\0\0\0\0\0\0\x02\0\0\0\x04\0\0\0\x07\0\0\0\0\0\0\0";
        assert_eq!(MoveIntent::decode(Bytes::from_static(stored)), Ok(intent));
        assert_eq!(intent.encode(), stored[..]);
        let receipt = Receipt { verdict: Verdict::Exists, is_closed: true };
        assert_eq!(Receipt::decode(Bytes::from_static(b"\x01\x01\x01")), Ok(receipt));
        assert_eq!(receipt.encode(), b"\x01\x01\x01"[..]);
        assert_eq!(MoveId::of_receipt(&ID.receipt_key()), Some(ID));
        assert!(Receipt::decode(Bytes::from_static(b"\x02\x01\x01")).is_err());
    }
}
