//! Table leaves: each row holds the entries of a key range and that range's bounds.
//!
//! The libraries do not verify checksums on reads. With one row per key, a bit flip in a key or an
//! inner page would make the key look absent. Leaf ranges are contiguous, so the covering leaf
//! proves a key absent, and a missing leaf means corruption.

use std::io;
use std::ops::ControlFlow;

use bytes::BufMut;
use kvorum_core::codec::Reader;

use super::checked::Rows;
use super::delta::{Delta, over};
use super::row::{self, BEGIN, END, RowKey};
use super::verified::Update;
use crate::checkpoint::{put_entry, take_entry};
use crate::engine::corrupted;
use crate::index::{Entry, SlotId};

/// A leaf that would be longer is divided, into parts of about [`GOOD`] bytes. Two of them fit into
/// a page of 4096 bytes, and one into the cell of a `SQLite` page of 8192.
const MOST: usize = 1900;
const GOOD: usize = 1300;
/// A leaf that is shorter goes on into the next one.
const LEAST: usize = 400;

/// A leaf, stored in the row keyed by its upper bound.
#[derive(Clone, Copy)]
pub(super) struct Leaf<'a> {
    /// The row key of the place that it begins at.
    pub(super) from: &'a [u8],
    entries: &'a [u8],
    /// The value of its row.
    pub(super) row: &'a [u8],
}

impl<'a> Leaf<'a> {
    /// Nothing if the row is not a leaf that holds the row key `at`.
    pub(super) fn covering(at: &[u8], to: &[u8], row: &'a [u8]) -> Option<Leaf<'a>> {
        let mut reader = Reader::new(row);
        let from_len = usize::try_from(reader.u32().ok()?).ok()?;
        let leaf = Leaf { from: reader.bytes(from_len).ok()?, entries: reader.0, row };
        (leaf.from <= at && at < to).then_some(leaf)
    }

    /// The entries, in order.
    pub(super) fn entries(self) -> impl Iterator<Item = (RowKey<'a>, Entry)> {
        let mut reader = Reader::new(self.entries);
        std::iter::from_fn(move || {
            let unit = row::take_unit(&mut reader)?;
            let (key, entry) = take_entry(&mut reader)?;
            Some(((unit, key), entry))
        })
    }
}

/// The entry of a key; nothing if the leaf that covers its place has none.
///
/// # Errors
/// An engine error, or corruption.
pub(super) fn find(engine: &dyn Rows, place: RowKey<'_>) -> io::Result<Option<Entry>> {
    let at = row::of_place(place);
    let mut found = None;
    engine.range(&at, &mut |to, row| {
        let leaf = Leaf::covering(&at, to, row);
        let entry = |leaf: Leaf<'_>| leaf.entries().find(|(it, _)| *it == place).map(|(_, e)| e);
        found = leaf.map(entry);
        ControlFlow::Break(())
    })?;
    found.ok_or_else(|| corrupted("a leaf of the index"))
}

/// Shows all leaves from the one that covers the row key `at` on, until told to break.
///
/// # Errors
/// An engine error, or corruption: a gap, or an end that is not the end.
pub(super) fn each(
    engine: &dyn Rows,
    at: &[u8],
    mut visit: impl FnMut(&[u8], Leaf<'_>) -> ControlFlow<()>,
) -> io::Result<()> {
    let mut last = at.to_vec();
    let mut whole = false;
    engine.range(at, &mut |to, row| {
        let leaf = Leaf::covering(&last, to, row);
        let Some(leaf) = leaf.filter(|leaf| last == at || leaf.from == last) else {
            return ControlFlow::Break(());
        };
        let flow = visit(to, leaf);
        last.clear();
        last.extend_from_slice(to);
        whole = flow.is_break() || to == END;
        if whole { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if whole { Ok(()) } else { Err(corrupted("a leaf of the index")) }
}

/// Shows the keys of one slot from a key on, until told to break: `changes` over the engine's
/// entries, or alone without an engine.
///
/// # Errors
/// An engine error, or corruption.
pub(super) fn scan<'a>(
    engine: Option<&dyn Rows>,
    from: RowKey<'_>,
    changes: impl Iterator<Item = (RowKey<'a>, Option<Entry>)>,
    mut visit: impl FnMut(RowKey<'_>, &Entry) -> ControlFlow<()>,
) -> io::Result<()> {
    let mut changes = changes.peekable();
    let mut show = |place: RowKey<'_>, entry: Option<Entry>| match entry {
        Some(entry) => visit(place, &entry),
        None => ControlFlow::Continue(()),
    };
    let Some(engine) = engine else {
        let _ = changes.try_for_each(|(place, entry)| show(place, entry));
        return Ok(());
    };
    each(engine, &row::of_place(from), |to, leaf| {
        let end = row::place_of(to).filter(|end| end.0 == from.0);
        let is_before = |place: RowKey<'_>| end.is_none_or(|end| place < end);
        let changed = std::iter::from_fn(|| changes.next_if(|(place, _)| is_before(*place)));
        let there = leaf.entries().filter(|(place, _)| place.0 == from.0 && place.1 >= from.1);
        let there = there.map(|(place, entry)| (place, Some(entry)));
        over(changed, there).try_for_each(|(place, entry)| show(place, entry))?;
        if end.is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })
}

/// Makes changes, in their order, in the leaves that cover them. `blank` says that there are no
/// leaves yet.
///
/// # Errors
/// An engine error, or corruption.
pub(super) fn merge(batch: &mut Update<'_>, blank: bool, delta: &Delta) -> io::Result<()> {
    let mut changes = delta.changes().peekable();
    let mut writer = Writer { batch, value: Vec::new(), filled: 0, part: MOST };
    // The next leaf, if it must be written even without a change.
    let mut after = blank.then(|| BEGIN.to_vec());
    loop {
        let next = after.take().or_else(|| changes.peek().map(|(place, _)| row::of_place(*place)));
        let Some(at) = next else { return Ok(()) };
        let (to, row) = if blank { first() } else { writer.batch.take(&at)? };
        let leaf =
            Leaf::covering(&at, &to, &row).ok_or_else(|| corrupted("a leaf of the index"))?;
        let end = row::place_of(&to);
        let is_mine = |place: RowKey<'_>| end.is_none_or(|end| place < end);
        let kept = || leaf.entries().filter(|((unit, _), _)| !delta.is_opaque(*unit));
        let there = || kept().map(|(place, entry)| (place, Some(entry)));
        let mut ahead = changes.clone();
        let mine = std::iter::from_fn(|| ahead.next_if(|(place, _)| is_mine(*place)));
        let left = over(mine, there()).filter(|(_, entry)| entry.is_some());
        writer.begin(leaf.from, left.map(|((_, key), _)| ENTRY + key.len()).sum());
        let mine = std::iter::from_fn(|| changes.next_if(|(place, _)| is_mine(*place)));
        for (place, entry) in over(mine, there()) {
            if let Some(entry) = entry {
                writer.add(place, &entry)?;
            }
        }
        if writer.filled < LEAST && to != END {
            writer.batch.remove(&to)?;
            after = Some(to);
        } else {
            writer.end(&to)?;
            after = end.is_some_and(|(unit, _)| delta.is_opaque(unit)).then_some(to);
        }
    }
}

/// What an entry takes beside its key.
pub(super) const ENTRY: usize = 46;

/// The leaf of a table that has none.
fn first() -> (Vec<u8>, Vec<u8>) {
    let mut row = Vec::new();
    begin(&mut row, BEGIN);

    (END.to_vec(), row)
}

fn begin(row: &mut Vec<u8>, from: &[u8]) {
    row.put_u32_le(u32::try_from(from.len()).unwrap_or(u32::MAX));
    row.extend_from_slice(from);
}

/// Writes consecutive leaves.
struct Writer<'a, 'update> {
    batch: &'a mut Update<'update>,
    /// The row that is being filled; empty between two.
    value: Vec<u8>,
    /// Bytes of entries in it.
    filled: usize,
    /// It ends when there are so many.
    part: usize,
}

impl Writer<'_, '_> {
    /// Begins a leaf, or goes on with the one before, which will have `more` bytes of entries more.
    /// Parts of equal length: a short rest would go on into the next leaf, and so on for ever.
    fn begin(&mut self, from: &[u8], more: usize) {
        if self.value.is_empty() {
            begin(&mut self.value, from);
        }
        let len = self.filled + more;
        self.part = if len <= MOST { usize::MAX } else { len / len.div_ceil(GOOD) };
    }

    fn add(&mut self, (unit, key): (SlotId, &[u8]), entry: &Entry) -> io::Result<()> {
        if self.filled >= self.part {
            let at = row::of_place((unit, key));
            self.end(&at)?;
            begin(&mut self.value, &at);
        }
        row::put_unit(&mut self.value, unit);
        put_entry(&mut self.value, key, entry);
        self.filled += ENTRY + key.len();
        Ok(())
    }

    fn end(&mut self, to: &[u8]) -> io::Result<()> {
        self.batch.put(to, &self.value)?;
        self.value.clear();
        self.filled = 0;
        Ok(())
    }
}
