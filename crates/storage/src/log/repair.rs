//! Repair on read: finds the frame around a record that does not verify, and applies its parity.

use std::sync::atomic::Ordering;

use super::frame::{self, Frame};
use super::segment::{DATA, Segment};
use crate::encryption::Blocks;

/// How many blocks around a record are searched in a segment where a repair has failed. A large
/// hole must not be read once for each of its keys. Compaction still repairs longer frames.
const SHORT_REACH: usize = 16;

/// The blocks of the frame that holds `offset`, if one of them was bad and is repaired.
pub(crate) fn repaired_frame(segment: &Segment, offset: usize) -> Option<Blocks> {
    if !segment.incarnation.parity {
        return None;
    }
    let found = search(segment, offset);
    segment.incarnation.corrected.note(found.is_some());
    segment.repair_failed.fetch_or(found.is_none(), Ordering::Relaxed);
    found
}

fn search(segment: &Segment, offset: usize) -> Option<Blocks> {
    let Segment { file, incarnation, .. } = segment;
    let file = file.as_ref()?;
    let block = incarnation.block();
    let own = offset - offset.checked_sub(DATA)? % block;
    let end = segment.end as usize;
    let has_failed = segment.repair_failed.load(Ordering::Relaxed);
    let reach = if has_failed { SHORT_REACH * block } else { end };
    let repair = |start: usize| {
        let range = start..end.min(own + reach);
        let mut blocks = frame::read_from(file, incarnation, range, block).ok()?;
        let frame = Frame::expected_at(&mut blocks, start, incarnation)?;
        (frame.end > offset && frame.needs_rewrite()).then_some(blocks)
    };
    let mut first = Blocks::default();
    let has_header = |at: &usize| {
        file.read_blocks(&mut first, *at, block).is_ok()
            && frame::length(&mut first, *at, incarnation).is_some()
    };
    // A bad header matters to the record only if both are in the same block.
    let mut earlier = (DATA..own).step_by(block).rev().take(reach / block);
    repair(own).or_else(|| repair(earlier.find(has_header)?))
}
