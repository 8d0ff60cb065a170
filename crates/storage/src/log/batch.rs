//! Write batches in the log.
//!
//! A staged record is followed by its *members*: one ordinary record per operation, which has no
//! LSN and no effect on replay. An applied record repeats the operations without their values and
//! holds the address of the first member, so replay never reads the staged record.
//!
//! An *alias* directly before a staged record gives its batch a second key. An applied record of its
//! own puts it into the index, so the batch is in the log once however long either key lives.

use bytes::{Bytes, BytesMut};
use kvorum_core::{
    BatchOp, BatchOpKind, Header, KeyspaceId, PREFETCHED, Record, Slot, ValueType, WriteBatch,
};

use super::record::{Kind, Layout, RecordRef};
use super::{Address, outline};
use crate::encryption::Incarnation;

/// What an applied record holds. It is stored in the place of a value type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applies {
    /// The plain [outline] of a batch, for segments before version 9.
    PlainBatch = 0,
    /// Its compact outline.
    Batch = 1,
    /// The compact outline of the put of an alias.
    Alias = 2,
}

impl Applies {
    fn of(applied: &RecordRef<'_>) -> Option<Applies> {
        let all = [Applies::PlainBatch, Applies::Batch, Applies::Alias];
        all.into_iter().find(|one| *one as u8 == applied.value_type.0)
    }
}

/// The record of an operation.
#[inline]
pub(crate) fn member(BatchOp { keyspace, slot, kind }: BatchOp<'_>) -> RecordRef<'_> {
    match kind {
        BatchOpKind::Put { key, header, value } => {
            RecordRef::put(keyspace, slot, key, &header, value)
        }
        BatchOpKind::Delete { key, version, expired } => RecordRef {
            key,
            version,
            tag: expired.into(),
            ..RecordRef::new(Kind::Deleted, keyspace, slot)
        },
        BatchOpKind::DeleteRange { from, to } => RecordRef::removal(keyspace, slot, from, to),
        BatchOpKind::Clear { last } => RecordRef::clear(keyspace, slot, last),
    }
}

fn operation<'a>(member: &RecordRef<'a>) -> Option<BatchOp<'a>> {
    let RecordRef { keyspace, slot, key, value, version, tag, .. } = *member;
    let kind = match member.kind {
        Kind::Value => BatchOpKind::Put { key, header: member.header(), value },
        Kind::Deleted => BatchOpKind::Delete { key, version, expired: tag != 0 },
        Kind::Removed => BatchOpKind::DeleteRange { from: key, to: value },
        Kind::Cleared => BatchOpKind::Clear { last: Slot::new(tag.try_into().ok()?)? },
        _ => return None,
    };
    Some(BatchOp { keyspace, slot, kind })
}

/// The record that the members of a batch follow. The batch must fit in a frame.
pub(crate) fn staged<'a>(record: &'a Record, batch: &WriteBatch) -> RecordRef<'a> {
    let members_len = batch.ops().map(|op| member(op).len() as u32).sum();
    let batch_len = batch.bytes().len() as u32;
    RecordRef {
        kind: Kind::Value,
        layout: Layout::Staged,
        batch_len,
        members_len,
        ..RecordRef::of(record)
    }
}

/// The record of an alias for a batch.
pub(crate) fn alias<'a>(record: &'a Record, batch: &WriteBatch) -> RecordRef<'a> {
    let batch_len = batch.bytes().len() as u32;
    RecordRef { kind: Kind::Alias, layout: Layout::Staged, batch_len, ..RecordRef::of(record) }
}

/// The value of a staged record or an alias, followed by its batch. `None` if a member is damaged, unless
/// `salvage` allows a placeholder for its value.
pub(crate) fn assemble(
    staged: &RecordRef<'_>,
    mut members: &mut [u8],
    incarnation: &Incarnation,
    salvage: bool,
) -> Option<Bytes> {
    let seed = incarnation.seed;
    let mut out = BytesMut::with_capacity(staged.value.len() + members.len());
    out.extend_from_slice(staged.value);
    while !members.is_empty() {
        let zeros;
        let member = if super::verify(members, incarnation) {
            RecordRef::parse(members)?
        } else {
            let damaged = RecordRef::decode_header(members, seed)
                .filter(|it| salvage && it.kind == Kind::Value)?;
            zeros = vec![0; damaged.value.len()];
            RecordRef { value: &zeros, value_type: damaged.value_type.lost(), ..damaged }
        };
        operation(&member)?.encode(&mut out);
        let len = member.len();
        members = members.get_mut(len..)?;
    }
    (out.len() == staged.header().value_len as usize).then(|| out.freeze())
}

/// The record that applies operations whose first member is at `members`. Its value is in `buffer`.
pub(crate) fn applied<'a, 'b>(
    applies: Applies,
    (slot, members): (Slot, Address),
    ops: impl Iterator<Item = BatchOp<'b>>,
    buffer: &'a mut BytesMut,
) -> RecordRef<'a> {
    buffer.clear();
    outline::encode_compact(ops, buffer);
    let record = RecordRef {
        value_type: ValueType(applies as u8),
        value: buffer,
        ..RecordRef::new(Kind::Applied, KeyspaceId::RAFT, slot)
    };
    with_members(&record, members)
}

/// An applied record whose first member is at another address.
pub(crate) const fn with_members<'a>(applied: &RecordRef<'a>, members: Address) -> RecordRef<'a> {
    RecordRef { tag: members.segment, expire_ms: members.offset as u64, ..*applied }
}

/// The address of the first member of an applied batch.
pub(crate) const fn members_of(applied: &RecordRef<'_>) -> Address {
    Address { segment: applied.tag, offset: applied.expire_ms as u32 }
}

/// Visits the operations of an applied record, with the header and address of each one's member.
/// The values of puts are not available. `None` if the record is malformed.
///
/// The first of every [`PREFETCHED`] operations comes with those from it on, for prefetching.
pub(crate) fn replay(
    applied: &RecordRef<'_>,
    mut visit: impl FnMut(&RecordRef<'_>, &Header, Address, &[RecordRef<'_>]),
) -> Option<()> {
    let mut address = members_of(applied);
    let applies = Applies::of(applied)?;
    let value = Bytes::copy_from_slice(applied.value);
    let plain = if applies == Applies::PlainBatch { value } else { outline::expand(value)? };
    let outline = WriteBatch::decode(plain).ok()?;
    let layout = if applies == Applies::Alias { Layout::Staged } else { Layout::Plain };
    let records: Vec<_> = outline.ops().map(|op| RecordRef { layout, ..member(op) }).collect();
    for (position, record) in records.iter().enumerate() {
        let mut header = record.header();
        if record.kind == Kind::Value {
            header.value_len = u32::from_le_bytes(record.value.try_into().ok()?);
        }
        let ahead = records.get(position..).filter(|_| position % PREFETCHED == 0);
        visit(record, &header, address, ahead.unwrap_or_default());
        address = address.after(record.value_offset() + header.value_len as usize);
    }
    Some(())
}
