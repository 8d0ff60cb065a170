//! Past values of a paged string, for watchers: its event in the feed holds only the metadata.
//!
//! Each partial change logs the bytes that it replaces, as puts of one key of the history, which it then deletes:
//!
//! ```text
//! undo: format u8 | id 12 bytes | change varint | timestamp of the change before it, u64 |
//!       offset varint | length varint | the bytes, without trailing zeros
//! ```
//!
//! A past value is the present one with the later changes undone. If the pages are gone, it may still be
//! in the history of the write that created it. The digest decides whether either has succeeded.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_size, get_varint, put_size, put_varint};
use kvorum_core::history::{RECORD, decode_record, record_key};
use kvorum_core::{
    BatchOp, BatchOpKind, Cursor, Error, FeedEntry, Hlc, KeyspaceId, SLOTS, ScanLimit, Slot,
    ValueType, Want, WriteBatch,
};

use super::{PagedString, hash, overwrite, trimmed};
use crate::action::Value;
use crate::collection::pages::{ID_BYTES, KEY_BYTES, PAGE, PAGING_FORMAT};
use crate::error::CommandError;
use crate::evaluate::{Budget, Evaluation};

const UNDO_KEY: &[u8] = &[0, 4];
/// A watcher that is more writes behind would never catch up, since each event undoes them all again.
const MAX_UNDONE_WRITES: usize = 4096;

struct Undo<'b> {
    change: u64,
    previous: Hlc,
    range: Range<usize>,
    bytes: &'b [u8],
}

impl PagedString {
    /// Logs that the current change replaces a range, which may be empty. `old` begins with its bytes.
    pub(super) fn log_undo(
        &self,
        range: Range<usize>,
        old: &[u8],
        evaluation: &mut Evaluation<'_>,
    ) {
        let old = trimmed(old.get(..range.len()).unwrap_or(old));
        let mut undo = BytesMut::with_capacity(48 + old.len());
        undo.put_u8(PAGING_FORMAT);
        undo.put_slice(&self.pages.id().0);
        put_varint(&mut undo, self.changes);
        undo.put_u64_le(self.changed.0);
        put_size(&mut undo, range.start);
        put_size(&mut undo, range.len());
        undo.put_slice(old);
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

    /// The value that this metadata had when it was written, in the entry with this timestamp.
    pub(crate) fn recall<'a>(
        &self,
        stamp: Hlc,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<Bytes, CommandError> {
        let (mut buffer, changed) = self.with_deltas().assemble(0..self.len, evaluation, budget)?;
        let value = &mut buffer.bytes;
        if !self.matches(value, evaluation, budget)? {
            self.undo(value, stamp..changed, evaluation, budget)?;
            if !self.matches(value, evaluation, budget)? {
                self.read_creation(value, evaluation, budget)?;
                if !self.matches(value, evaluation, budget)? {
                    return Err(Error::Compacted.into());
                }
            }
        }
        Ok(Bytes::from_owner(buffer))
    }

    /// A reader of its present pages, which may have got deltas since.
    fn with_deltas(&self) -> PagedString {
        PagedString { pages: self.pages.reopened(), ..*self }
    }

    fn matches<'a>(
        &self,
        value: &[u8],
        evaluation: &Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<bool, CommandError> {
        let mut digest = 0_u64;
        for (number, page) in (0..).zip(value.chunks(self.page_bytes)) {
            digest = digest.wrapping_add(hash(number, page));
            budget.meter(evaluation).work(page.len())?;
        }
        Ok(digest == self.digest)
    }

    /// Undoes the later changes, from the write at `stamps.end` back to that at `stamps.start`.
    fn undo<'a>(
        &self,
        value: &mut [u8],
        stamps: Range<Hlc>,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<(), CommandError> {
        let mut next = Some(stamps.end);
        for _ in 0..MAX_UNDONE_WRITES {
            let Some(stamp) = next.take().filter(|stamp| *stamp >= stamps.start) else { break };
            self.visit_write(stamp, evaluation, budget, |batch| {
                let undos: Vec<_> = batch.ops().filter_map(|op| self.decode_undo(&op)).collect();
                for undo in undos.iter().rev().filter(|undo| undo.change > self.changes) {
                    let end = undo.range.end.min(value.len());
                    value.get_mut(undo.range.start..end).unwrap_or_default().fill(0);
                    overwrite(value, undo.range.start, undo.bytes);
                    next = Some(undo.previous).filter(|previous| *previous < stamp);
                }
            })?;
        }
        Ok(())
    }

    fn read_creation<'a>(
        &self,
        value: &mut Vec<u8>,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<(), CommandError> {
        *value = vec![0; self.len];
        let prefix = self.pages.id().key(PAGE, &[]);
        self.visit_write(self.pages.id().created(), evaluation, budget, |batch| {
            for op in batch.ops().filter(|op| op.keyspace == self.pages.keyspace) {
                if let BatchOpKind::Put { key, value: page, .. } = op.kind
                    && key.len() == KEY_BYTES
                    && let Some(mut number) = key.strip_prefix(&*prefix)
                {
                    let index = usize::try_from(number.get_u64()).unwrap_or(usize::MAX);
                    overwrite(value, index.saturating_mul(self.page_bytes), page);
                }
            }
        })
    }

    /// Visits the entries of the write with this timestamp that the history has, the last one first.
    fn visit_write<'a>(
        &self,
        stamp: Hlc,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
        mut visit: impl FnMut(&WriteBatch),
    ) -> Result<(), CommandError> {
        let history = self.pages.keyspace.owner().history();
        let last = record_key(stamp);
        let slot = history_slot(history, &last, evaluation, budget)?;
        let mut key = last.clone();
        loop {
            let record = evaluation.stored(&(history, slot, key.clone()), true)?;
            let Some(batch) = record.and_then(|record| decode_record(&record.bytes)) else {
                return Ok(());
            };
            budget.meter(evaluation).work(batch.bytes().len() + 500)?;
            let is_part = batch.ops().any(|op| is_marker_of(stamp, &op));
            if is_part || key == last {
                visit(&batch);
            }
            if !is_part {
                return Ok(());
            }
            let after = Cursor { slot, key: [&key[..], &[0]].concat().into() };
            let one = ScanLimit { items: 1, bytes: 1 << 10 };
            let page = evaluation.store.page(history, &after, slot, &[RECORD], one, Want::Header);
            let Some((older, _)) = page.items.into_iter().next() else { return Ok(()) };
            key = older.key;
        }
    }

    fn decode_undo<'b>(&self, op: &BatchOp<'b>) -> Option<Undo<'b>> {
        let BatchOpKind::Put { key: UNDO_KEY, value, .. } = op.kind else { return None };
        let (id, fields) = value.get(1..)?.split_at_checked(ID_BYTES)?;
        if !op.keyspace.holds_history() || id != self.pages.id().0 {
            return None;
        }
        let head = &mut Bytes::copy_from_slice(fields.get(..40).unwrap_or(fields));
        let head_len = head.len();
        let change = get_varint(head).ok()?;
        let previous = Hlc(head.try_get_u64_le().ok()?);
        let start = get_size(head).ok()?;
        let range = start..start.checked_add(get_size(head).ok()?)?;
        Some(Undo { change, previous, range, bytes: fields.get(head_len - head.len()..)? })
    }
}

/// The slot of the history that has a record. One from before a split is in the history of the first child,
/// which stays on this node until one of the two is moved.
fn history_slot<'a>(
    history: KeyspaceId,
    record: &Bytes,
    evaluation: &mut Evaluation<'a>,
    budget: &mut Budget<'a>,
) -> Result<Slot, CommandError> {
    let own = *evaluation.slots.start();
    if evaluation.stored(&(history, own, record.clone()), true)?.is_some() {
        return Ok(own);
    }
    let first = Cursor::start_of(*Slot::ALL.start());
    let all = ScanLimit { items: SLOTS.into(), bytes: 1 << 20 };
    let page = evaluation.store.page(history, &first, own, record, all, Want::Header);
    if evaluation.store.has_missed() {
        return Err(CommandError::Cold);
    }
    budget.meter(evaluation).work(own.get().into())?;
    // Unrelated partitions may have a record with the same timestamp, but they begin before the ancestor.
    Ok(page.items.last().map_or(own, |(found, _)| found.slot))
}

/// Whether an operation marks a part of the write with this timestamp.
fn is_marker_of(stamp: Hlc, op: &BatchOp<'_>) -> bool {
    let BatchOpKind::Delete { key, version, .. } = op.kind else { return false };
    op.keyspace.holds_history()
        && version.hlc == stamp
        && [FeedEntry::PART_MARKER, FeedEntry::JOINED_MARKER].contains(&key)
}
