//! What a leader logs and reads so that a watcher's node can [rewind](super::rewind) a paged string.
//!
//! Each partial change logs an undo record per page, as puts of one key of the history, which it then deletes:
//!
//! ```text
//! undo: format u8 | id 12 bytes | change varint | timestamp of the change before it, u64 |
//!       offset varint | length varint | the bytes, without trailing zeros
//! ```
//!
//! In format 2 the bytes are the replaced ones. In format 3 they are the XOR of the old and the new ones, so
//! the record can also redo its change.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_size, get_varint, put_size, put_varint};
use kvorum_core::history::{RECORD, decode_record, record_key};
use kvorum_core::{
    BatchOp, BatchOpKind, Cursor, Error, FeedEntry, Hlc, RecallSource, ScanLimit, ValueType, Want,
    WriteBatch,
};

use super::{Buffer, PagedString, overwrite, trimmed};
use crate::action::Value;
use crate::collection::pages::{ID_BYTES, KEY_BYTES, PAGE, PAGING_FORMAT};
use crate::error::CommandError;
use crate::evaluate::{Budget, Evaluation};

const UNDO_KEY: &[u8] = &[0, 4];
const XOR_FORMAT: u8 = 3;
/// A longer change logs only what it replaces, so that a long append is not logged twice.
pub(super) const MAX_XOR_BYTES: usize = 1 << 20;
/// A reply with undo records ends after so many writes, or once it has so many bytes.
const UNDO_REPLY_WRITES: usize = 1024;
const UNDO_REPLY_BYTES: usize = 1 << 20;

/// What a change has done to one page.
pub(super) struct Undo<'b> {
    pub(super) change: u64,
    pub(super) previous: Hlc,
    range: Range<usize>,
    bytes: &'b [u8],
    is_xor: bool,
}

impl<'b> Undo<'b> {
    pub(super) fn decode(record: &'b [u8]) -> Option<Undo<'b>> {
        let fields = record.get(1 + ID_BYTES..)?;
        let head = &mut Bytes::copy_from_slice(fields.get(..40).unwrap_or(fields));
        let head_len = head.len();
        let change = get_varint(head).ok()?;
        let previous = Hlc(head.try_get_u64_le().ok()?);
        let start = get_size(head).ok()?;
        let range = start..start.checked_add(get_size(head).ok()?)?;
        let bytes = fields.get(head_len - head.len()..)?;
        Some(Undo { change, previous, range, bytes, is_xor: record.first() == Some(&XOR_FORMAT) })
    }

    pub(super) fn apply(&self, value: &mut [u8]) {
        if self.is_xor {
            return xor(value.get_mut(self.range.start..).unwrap_or_default(), self.bytes);
        }
        let end = self.range.end.min(value.len());
        value.get_mut(self.range.start..end).unwrap_or_default().fill(0);
        overwrite(value, self.range.start, self.bytes);
    }
}

impl PagedString {
    /// Logs that the current change replaces a range, which may be empty. `old` begins with its bytes.
    pub(super) fn log_undo(
        &self,
        range: Range<usize>,
        old: &[u8],
        evaluation: &mut Evaluation<'_>,
    ) {
        let old = old.get(..range.len()).unwrap_or(old);
        self.log_record(PAGING_FORMAT, range, old, evaluation);
    }

    /// The same in a record that can also redo the change.
    pub(super) fn log_xor(
        &self,
        range: Range<usize>,
        old: &[u8],
        new: &[u8],
        evaluation: &mut Evaluation<'_>,
    ) {
        let mut difference = new.to_vec();
        xor(&mut difference, old);
        self.log_record(XOR_FORMAT, range, &difference, evaluation);
    }

    fn log_record(
        &self,
        format: u8,
        range: Range<usize>,
        bytes: &[u8],
        evaluation: &mut Evaluation<'_>,
    ) {
        let bytes = trimmed(bytes);
        let mut undo = BytesMut::with_capacity(48 + bytes.len());
        undo.put_u8(format);
        undo.put_slice(&self.pages.id().0);
        put_varint(&mut undo, self.changes);
        undo.put_u64_le(self.changed.0);
        put_size(&mut undo, range.start);
        put_size(&mut undo, range.len());
        undo.put_slice(bytes);
        let Value { header, bytes } =
            Value::new(evaluation.version, ValueType::STRING, undo.freeze());
        evaluation.overlay.emit(BatchOp {
            keyspace: self.pages.keyspace.owner().history(),
            slot: *evaluation.slots.start(),
            kind: BatchOpKind::Put { key: UNDO_KEY, header, value: &bytes },
        });
    }

    /// Ends the undo records of a change. Otherwise the last one would stay stored after the string is deleted.
    pub(super) fn end_undo(&self, evaluation: &mut Evaluation<'_>) {
        evaluation.overlay.emit(BatchOp {
            keyspace: self.pages.keyspace.owner().history(),
            slot: *evaluation.slots.start(),
            kind: BatchOpKind::Delete {
                key: UNDO_KEY,
                version: evaluation.version,
                expired: false,
            },
        });
    }

    /// The output of an [`Action::Recall`](kvorum_core::Action::Recall) of this metadata.
    pub(crate) fn recall<'a>(
        &self,
        source: RecallSource,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<Bytes, CommandError> {
        let buffer = match source {
            RecallSource::Pages => self.read_present(evaluation, budget),
            RecallSource::Undo(from) => self.read_undos(from, evaluation, budget),
            RecallSource::Creation => self.read_creation(evaluation, budget),
        };
        buffer.map(Bytes::from_owner)
    }

    fn read_present<'a>(
        &self,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<Buffer, CommandError> {
        // The pages may have got deltas since this metadata was written.
        let present = PagedString { pages: self.pages.reopened(), ..*self };
        let (mut buffer, changed) = present.assemble(0..self.len, evaluation, budget)?;
        buffer.bytes.put_u64_le(changed.0);
        Ok(buffer)
    }

    fn read_undos<'a>(
        &self,
        from: Hlc,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<Buffer, CommandError> {
        let mut reply = Buffer::with_capacity(0, evaluation)?;
        let mut next = Some(from);
        for _ in 0..UNDO_REPLY_WRITES {
            let Some(stamp) = next.take() else { break };
            let is_found = self.visit_write(stamp, evaluation, budget, |batch| {
                let records: Vec<_> = batch.ops().filter_map(|op| self.undo_record(&op)).collect();
                for record in records.into_iter().rev() {
                    let undo = Undo::decode(record).ok_or(Error::Compacted)?;
                    if undo.change <= self.changes {
                        break;
                    }
                    let len = u32::try_from(record.len()).map_err(|_| Error::Compacted)?;
                    reply.extend(&len.to_le_bytes())?;
                    reply.extend(record)?;
                    next = self.write_before(&undo, stamp);
                }
                Ok(())
            })?;
            if !is_found && stamp == from {
                return Err(Error::Compacted.into());
            }
            if reply.bytes.len() >= UNDO_REPLY_BYTES {
                break;
            }
        }
        Ok(reply)
    }

    /// The write to undo next, after a record of the write at `stamp`. `None` once this metadata is reached.
    pub(super) fn write_before(&self, undo: &Undo<'_>, stamp: Hlc) -> Option<Hlc> {
        (undo.change.saturating_sub(1) > self.changes && undo.previous < stamp)
            .then_some(undo.previous)
    }

    fn read_creation<'a>(
        &self,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<Buffer, CommandError> {
        let mut value = Buffer::with_capacity(self.len, evaluation)?;
        for index in self.indexes(&(0..self.len)) {
            value.bytes.resize(self.len.min((index + 1) * self.page_bytes), 0);
            budget.meter(evaluation).work(self.page_bytes)?;
        }
        let prefix = self.pages.id().key(PAGE, &[]);
        let is_found =
            self.visit_write(self.pages.id().created(), evaluation, budget, |batch| {
                for op in batch.ops().filter(|op| op.keyspace == self.pages.keyspace) {
                    if let BatchOpKind::Put { key, value: page, .. } = op.kind
                        && key.len() == KEY_BYTES
                        && let Some(mut number) = key.strip_prefix(&*prefix)
                    {
                        let index = usize::try_from(number.get_u64()).unwrap_or(usize::MAX);
                        overwrite(&mut value.bytes, index.saturating_mul(self.page_bytes), page);
                    }
                }
                Ok(())
            })?;
        if is_found { Ok(value) } else { Err(Error::Compacted.into()) }
    }

    /// Visits the entries of the write with this timestamp that the history has, the last one first.
    /// Returns whether it has any.
    fn visit_write<'a>(
        &self,
        stamp: Hlc,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
        mut visit: impl FnMut(&WriteBatch) -> Result<(), CommandError>,
    ) -> Result<bool, CommandError> {
        let history = self.pages.keyspace.owner().history();
        let slot = *evaluation.slots.start();
        let last = record_key(stamp);
        let mut key = last.clone();
        loop {
            let record = evaluation.stored(&(history, slot, key.clone()), true)?;
            let Some(batch) = record.and_then(|record| decode_record(&record.bytes)) else {
                return Ok(key != last);
            };
            budget.meter(evaluation).work(batch.bytes().len() + 500)?;
            let is_part = batch.ops().any(|op| is_marker_of(stamp, &op));
            if is_part || key == last {
                visit(&batch)?;
            }
            if !is_part {
                return Ok(true);
            }
            let after = Cursor { slot, key: [&key[..], &[0]].concat().into() };
            let one = ScanLimit { items: 1, bytes: 1 << 10 };
            let page = evaluation.store.page(history, &after, slot, &[RECORD], one, Want::Header);
            let Some((older, _)) = page.items.into_iter().next() else { return Ok(true) };
            key = older.key;
        }
    }

    /// The undo record that an operation logs, if it is one of this string.
    fn undo_record<'b>(&self, op: &BatchOp<'b>) -> Option<&'b [u8]> {
        let BatchOpKind::Put { key: UNDO_KEY, value, .. } = op.kind else { return None };
        let is_own = op.keyspace.holds_history() && value.get(1..=ID_BYTES)? == self.pages.id().0;
        is_own.then_some(value)
    }
}

/// Whether an operation marks a part of the write with this timestamp.
fn is_marker_of(stamp: Hlc, op: &BatchOp<'_>) -> bool {
    let BatchOpKind::Delete { key, version, .. } = op.kind else { return false };
    op.keyspace.holds_history()
        && version.hlc == stamp
        && [FeedEntry::PART_MARKER, FeedEntry::JOINED_MARKER].contains(&key)
}

fn xor(target: &mut [u8], bytes: &[u8]) {
    for (target, byte) in target.iter_mut().zip(bytes) {
        *target ^= byte;
    }
}
