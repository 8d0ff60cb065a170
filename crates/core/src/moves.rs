//! The records with which a key moves atomically between two strong keyspaces.
//!
//! The source logs a [`MoveIntent`], which locks the key. The destination logs a [`Receipt`] together with
//! the key, or without it if it refuses; that entry decides the move. The source then drops the intent,
//! and the key if it was stored. Both records are in the [companion keyspace](KeyspaceId::pages).

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::bulk::audit_marker;
use crate::codec::{DecodeError, get_version, put_version};
use crate::format::MOVE_RECORD;
use crate::{BatchOp, BatchOpKind, Header, KeyspaceId, Slot, ValueType, Version, WriteBatch};

/// The prefix of the keys of intents and open receipts. They lie in the first slot of their partition, so
/// that one look shows whether there are any.
pub const OPEN_PREFIX: &[u8] = &[0xff];
/// That of intents, which the moving key follows.
pub const INTENT_PREFIX: &[u8] = &[0xff, 0];
/// That of open receipts, which the move's id and the moving key follow.
pub const RECEIPT_PREFIX: &[u8] = &[0xff, 1];
/// A closed receipt's key is its move's id between these. It begins like a garbage marker, so that the
/// expiry sweep finds it, and is longer than any of those. It lies in the slot of the moving key.
const CLOSED_PREFIX: &[u8] = &[0];
const CLOSED_SUFFIX: &[u8] = b"receipt";
const ID_BYTES: usize = 4 + Version::LEN;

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
    /// A layout that has both keyspaces. If a later one lacks one, that was dropped.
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

/// An intent, or the receipt with which the destination answers every later attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveRecord {
    /// The move.
    pub intent: MoveIntent,
    /// Present in a receipt.
    pub verdict: Option<Verdict>,
}

impl MoveId {
    fn encode(self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u32_le(self.source.0);
        put_version(&mut out, self.version);
        out.freeze()
    }

    /// The key of its receipt until the source has dropped its intent.
    #[must_use]
    pub fn open_receipt_key(self, key: &[u8]) -> Bytes {
        [RECEIPT_PREFIX, &self.encode(), key].concat().into()
    }

    /// The key of its receipt afterwards.
    #[must_use]
    pub fn closed_receipt_key(self) -> Bytes {
        [CLOSED_PREFIX, &self.encode(), CLOSED_SUFFIX].concat().into()
    }
}

/// The moving key in the key of an intent or an open receipt.
#[must_use]
pub fn moving_key(record: &[u8]) -> Option<&[u8]> {
    record
        .strip_prefix(INTENT_PREFIX)
        .or_else(|| record.strip_prefix(RECEIPT_PREFIX)?.get(ID_BYTES..))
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

impl MoveRecord {
    /// Its stored value.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(MOVE_RECORD.current);
        out.put_slice(&self.intent.id.encode());
        out.put_u32_le(self.intent.destination.0);
        out.put_u64_le(self.intent.layout_version);
        out.extend(self.verdict.map(|verdict| verdict as u8));
        out.freeze()
    }

    /// Reads what [`MoveRecord::encode`] wrote.
    ///
    /// # Errors
    /// The value is no such record.
    pub fn decode(mut value: Bytes) -> Result<MoveRecord, DecodeError> {
        let input = &mut value;
        check_format(input)?;
        let intent = MoveIntent {
            id: MoveId {
                source: KeyspaceId(input.try_get_u32_le()?),
                version: get_version(input)?,
            },
            destination: KeyspaceId(input.try_get_u32_le()?),
            layout_version: input.try_get_u64_le()?,
        };
        let verdict = input.first().map(|number| {
            Verdict::of((*number).into()).ok_or(DecodeError("unknown verdict on a move"))
        });
        Ok(MoveRecord { intent, verdict: verdict.transpose()? })
    }
}

fn check_format(input: &mut Bytes) -> Result<(), DecodeError> {
    let version = input.try_get_u8()?;
    MOVE_RECORD.check(version.into()).map_err(|_| DecodeError("unknown format of a move's record"))
}

/// The moves that are under way at the end of a restore, which must leave each key in one keyspace.
#[derive(Debug, Default)]
pub struct UnfinishedMoves {
    /// The intents and open receipts.
    records: BTreeMap<(KeyspaceId, Slot, Bytes), MoveRecord>,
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
            let full = |key| (keyspace, op.slot, Bytes::copy_from_slice(key));
            match op.kind {
                BatchOpKind::Put { key, value, .. } if key.starts_with(OPEN_PREFIX) => {
                    self.records
                        .insert(full(key), MoveRecord::decode(Bytes::copy_from_slice(value))?);
                }
                BatchOpKind::Delete { key, .. } => drop(self.records.remove(&full(key))),
                _ => {}
            }
        }
        Ok(batch.ops().filter(|op| !is_move_record(op)).collect())
    }

    /// For each key that its destination has stored, its source and the batch that deletes it there.
    pub fn deletions(&self) -> impl Iterator<Item = (KeyspaceId, WriteBatch)> {
        let receipts =
            self.records.iter().filter(|(_, record)| record.verdict == Some(Verdict::Stored));
        let stored: BTreeSet<_> = receipts.map(|((_, _, key), _)| key).collect();
        self.records.iter().filter_map(move |(&(keyspace, _, ref intent), record)| {
            let key = intent.strip_prefix(INTENT_PREFIX)?;
            let slot = Slot::of(key);
            let id = record.intent.id;
            stored.get(&id.open_receipt_key(key))?;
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
    let id = || key.strip_prefix(CLOSED_PREFIX)?.strip_suffix(CLOSED_SUFFIX);
    key.starts_with(OPEN_PREFIX) || id().is_some_and(|id| id.len() == ID_BYTES)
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
        for (suffix, verdict) in [(&b""[..], None), (b"\x01", Some(Verdict::Exists))] {
            let value = Bytes::from([stored, suffix].concat());
            assert_eq!(MoveRecord::decode(value.clone()), Ok(MoveRecord { intent, verdict }));
            assert_eq!(MoveRecord { intent, verdict }.encode(), value);
        }
        assert!(MoveRecord::decode([&[2], &stored[1..]].concat().into()).is_err());
        assert!(is_move_key(&ID.closed_receipt_key()));
        assert_eq!(moving_key(&ID.open_receipt_key(b"k")), Some(&b"k"[..]));
    }
}
