//! Entry payload: `format u8 | timestamp u64 | write batch`, little endian.
//!
//! The batch holds the effects of the requests that the leader evaluated in one turn, and the dedup
//! records with their replies. A part of a write that [spans entries](crate::raft::spanning) has
//! format 6, and before its timestamp the numbers of the parts that precede and follow it, each a `u16`.

use std::ops::RangeInclusive;

use bytes::{Buf, Bytes};
use kvorum_commands::Overlay;
use kvorum_core::format::RAFT_ENTRY;
use kvorum_core::{Hlc, WriteBatch};
use raft::eraftpb::{Entry, EntryType};

use crate::wire::WireError;

/// The format of every entry but a part. Releases without large requests read it.
pub(crate) const BASE_FORMAT: u8 = 5;
const PART_FORMAT: u8 = RAFT_ENTRY.current;

/// The content of an entry.
#[derive(Debug)]
pub(crate) enum Payload {
    Effects {
        stamp: Hlc,
        batch: WriteBatch,
    },
    /// A new leader's first entry, by which it learns the commit index.
    NoOp,
    Membership,
    /// An entry of format 2 or 3, which holds commands.
    Legacy(Bytes),
}

impl Payload {
    /// Bytes before the write batch.
    const HEADER: usize = 9;

    /// Takes the overlay's new effects and encodes them.
    pub(crate) fn encode(stamp: Hlc, overlay: &mut Overlay) -> Vec<u8> {
        let mut out = Vec::with_capacity(Payload::HEADER + overlay.weight());
        out.push(BASE_FORMAT);
        out.extend_from_slice(&stamp.0.to_le_bytes());
        overlay.take_effects(&mut out);
        out
    }

    /// A part between so many others, with the operations of some batches.
    pub(crate) fn encode_part(around: [u16; 2], stamp: Hlc, batches: [&WriteBatch; 2]) -> Vec<u8> {
        let [preceding, following] = around.map(u16::to_le_bytes);
        let [first, second] = batches.map(|batch| &batch.bytes()[..]);
        [&[PART_FORMAT][..], &preceding, &following, &stamp.0.to_le_bytes(), first, second].concat()
    }

    /// If the entry is a part, the indexes of all parts of its write.
    pub(crate) fn parts(entry: &Entry) -> Option<RangeInclusive<u64>> {
        let mut input = entry.data.strip_prefix(&[PART_FORMAT])?;
        let first = entry.index.checked_sub(input.try_get_u16_le().ok()?.into())?;
        let last = entry.index + u64::from(input.try_get_u16_le().ok()?);
        (entry.get_entry_type() == EntryType::EntryNormal).then_some(first..=last)
    }

    /// Whether the entry is a part that others must follow.
    pub(crate) fn is_continued(entry: &Entry) -> bool {
        Payload::parts(entry).is_some_and(|parts| *parts.end() > entry.index)
    }

    /// Whether two entries are parts of one write. In one term, no other begins at the same index.
    pub(crate) fn are_same_write(one: &Entry, other: &Entry) -> bool {
        one.term == other.term
            && Payload::parts(one).is_some_and(|it| Some(it) == Payload::parts(other))
    }

    /// An entry that only advances the log clock.
    pub(crate) fn without_effects(stamp: Hlc) -> Bytes {
        [&[BASE_FORMAT][..], &stamp.0.to_le_bytes()].concat().into()
    }

    pub(crate) fn decode(entry: &Entry) -> Result<Payload, WireError> {
        if entry.get_entry_type() != EntryType::EntryNormal {
            return Ok(Payload::Membership);
        }
        let mut input = entry.data.clone();
        match input.try_get_u8().ok() {
            None => Ok(Payload::NoOp),
            Some(2 | 3) => Ok(Payload::Legacy(input)),
            Some(format @ (4 | BASE_FORMAT | PART_FORMAT)) => {
                if format == PART_FORMAT {
                    input.try_get_u32_le()?;
                }
                let stamp = Hlc(input.try_get_u64_le()?);
                Ok(Payload::Effects { stamp, batch: WriteBatch::decode(input)? })
            }
            Some(_) => Err(WireError("unknown format of a log entry")),
        }
    }
}
