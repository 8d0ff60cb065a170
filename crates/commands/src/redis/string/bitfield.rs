//! BITFIELD and BITFIELD_RO: integers of any width within a string.

use std::ops::Range;

use bytes::Bytes;
use kvorum_core::{Frame, NotifyEvent};

use super::bits::{bit, offset};
use super::parse::{args, key};
use super::steps::{NO_BYTES, Planned, read_range, too_long};
use super::stored::{load_range, store_ranges};
use crate::args::{Args, integer, is, parse_integer};
use crate::db::Db;
use crate::error::{ErrorReply, Result};
use crate::plan::Invocation;

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset increment |
/// OVERFLOW WRAP|SAT|FAIL] …`
pub(super) fn bitfield(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let operations = parse(args.rest(2))?;
    let key = args.at(1);
    let (old_len, _) = load_range(db, key, NO_BYTES.0, NO_BYTES.1)?;
    let written = operations.iter().filter(|one| one.change.is_some());
    let len = written.map(|one| one.field.bytes().end).fold(old_len, usize::max);
    if len > old_len.max(db.evaluation.context(db.keyspace).budget) {
        return Err(too_long().into());
    }
    let page_bytes = db.evaluation.environment.runtime.page_sizes.string_page;
    let mut windows = Vec::new();
    for Range { start, end } in clusters(&operations, page_bytes) {
        let (_, old) = load_range(db, key, start as i64, end as i64 - 1)?;
        let mut new = old.to_vec();
        let new_len = end.min(len).saturating_sub(start);
        db.reserve(new_len)?;
        new.resize(new_len, 0);
        windows.push((start, old, new));
    }
    let mut replies = Vec::with_capacity(operations.len());
    for operation in &operations {
        let behind = windows.partition_point(|(start, ..)| *start <= operation.field.bytes().start);
        let Some((start, _, bytes)) = windows.get_mut(behind.saturating_sub(1)) else { continue };
        replies.push(
            Operation { field: operation.field.relative_to(*start), ..*operation }.apply(bytes),
        );
    }
    let changed = windows.into_iter().filter(|(_, old, new)| old != new);
    store_ranges(
        db,
        key,
        changed.map(|(start, _, new)| (start, new)).collect(),
        NotifyEvent::SetBit,
    )?;
    Ok(Frame::Array(replies))
}

/// Disjoint ranges of bytes in ascending order that cover all fields, and are more than `gap` apart.
fn clusters(operations: &[Operation], gap: usize) -> Vec<Range<usize>> {
    let mut ranges: Vec<_> = operations.iter().map(|one| one.field.bytes()).collect();
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, cluster| {
        let joins = next.start <= cluster.end.saturating_add(gap);
        if joins {
            cluster.end = cluster.end.max(next.end);
        }
        joins
    });
    ranges
}

/// `BITFIELD_RO key [GET type offset] …`
pub(super) fn bitfield_ro(call: &Invocation) -> Planned {
    let operations = parse(args(call).rest(2))?;
    if operations.iter().any(|one| one.change.is_some()) {
        return Err(ErrorReply::err("BITFIELD_RO only supports the GET subcommand"));
    }
    let covered = clusters(&operations, usize::MAX).pop();
    let indexes = covered.map_or(NO_BYTES, |range| (range.start as i64, range.end as i64 - 1));
    read_range(call, key(call, 1)?, indexes, move |window| {
        let window = window.unwrap_or_default();
        let get = |one: &Operation| one.field.relative_to(window.offset).get(&window.bytes);
        Ok(Frame::Array(operations.iter().map(get).map(Frame::count).collect()))
    })
}

struct Operation {
    field: Field,
    change: Option<Change>,
    overflow: Overflow,
}

#[derive(Clone, Copy)]
enum Change {
    Set(i64),
    Add(i64),
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Operation {
    fn apply(&self, bytes: &mut [u8]) -> Frame {
        let Operation { field, change, overflow } = *self;
        let old = field.get(bytes);
        let wanted = match change {
            None => return Frame::count(old),
            Some(Change::Set(value)) if field.signed => value.into(),
            Some(Change::Set(value)) => value.cast_unsigned().into(),
            Some(Change::Add(by)) => old + i128::from(by),
        };
        let new = match overflow {
            Overflow::Wrap => field.wrap(wanted),
            Overflow::Saturate => wanted.clamp(field.min(), field.min() + (1 << field.width) - 1),
            Overflow::Fail if field.wrap(wanted) == wanted => wanted,
            Overflow::Fail => return Frame::Null,
        };
        field.set(bytes, new);
        Frame::count(if matches!(change, Some(Change::Set(_))) { old } else { new })
    }
}

/// A big-endian integer at a bit offset.
#[derive(Clone, Copy)]
struct Field {
    signed: bool,
    width: u64,
    offset: u64,
}

impl Field {
    fn parse(kind: &[u8], at: &[u8]) -> Result<Field, ErrorReply> {
        let (signed, width) = match (kind.first(), kind.get(1..).and_then(parse_integer)) {
            (Some(b'i'), Some(width @ 1..=64)) => (true, width.cast_unsigned()),
            (Some(b'u'), Some(width @ 1..=63)) => (false, width.cast_unsigned()),
            _ => {
                return Err(ErrorReply::err(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
                     supported but i64 is.",
                ));
            }
        };
        let offset = at.strip_prefix(b"#").map_or_else(|| offset(at, 1), |at| offset(at, width))?;
        Ok(Field { signed, width, offset })
    }

    const fn end(self) -> u64 {
        self.offset + self.width
    }

    /// The bytes that it touches.
    const fn bytes(self) -> Range<usize> {
        (self.offset / 8) as usize..self.end().div_ceil(8) as usize
    }

    /// The same field in the bytes from an index on, which is not behind its first.
    const fn relative_to(self, index: usize) -> Field {
        Field { offset: self.offset - 8 * index as u64, ..self }
    }

    const fn min(self) -> i128 {
        if self.signed { -(1 << (self.width - 1)) } else { 0 }
    }

    const fn wrap(self, number: i128) -> i128 {
        (number - self.min()).rem_euclid(1 << self.width) + self.min()
    }

    fn get(self, bytes: &[u8]) -> i128 {
        let bits = (self.offset..self.end()).map(|at| i128::from(bit(bytes, at)));
        self.wrap(bits.fold(0, |number, bit| number << 1 | bit))
    }

    fn set(self, bytes: &mut [u8], number: i128) {
        for (shift, at) in (self.offset..self.end()).rev().enumerate() {
            if let Some(byte) = bytes.get_mut((at / 8) as usize) {
                let mask = 0x80 >> (at % 8);
                *byte = if (number >> shift) & 1 == 1 { *byte | mask } else { *byte & !mask };
            }
        }
    }
}

fn parse(mut words: &[Bytes]) -> Result<Vec<Operation>, ErrorReply> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    loop {
        words = match words {
            [] => return Ok(operations),
            [word, kind, at, rest @ ..] if is(word, "GET") => {
                operations.push(Operation {
                    field: Field::parse(kind, at)?,
                    change: None,
                    overflow,
                });
                rest
            }
            [word, kind, at, number, rest @ ..] if is(word, "SET") || is(word, "INCRBY") => {
                let field = Field::parse(kind, at)?;
                let number = integer(number)?;
                let change =
                    if is(word, "SET") { Change::Set(number) } else { Change::Add(number) };
                operations.push(Operation { field, change: Some(change), overflow });
                rest
            }
            [word, name, rest @ ..] if is(word, "OVERFLOW") => {
                let known = [
                    ("WRAP", Overflow::Wrap),
                    ("SAT", Overflow::Saturate),
                    ("FAIL", Overflow::Fail),
                ];
                let named = known.into_iter().find(|(known, _)| is(name, known));
                overflow =
                    named.ok_or_else(|| ErrorReply::err("Invalid OVERFLOW type specified"))?.1;
                rest
            }
            _ => return Err(ErrorReply::syntax()),
        };
    }
}
