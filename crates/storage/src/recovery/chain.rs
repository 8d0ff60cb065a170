//! Traces the segment chain backward to find the log's segments and their ends.

use kvorum_core::Lsn;

use super::Replay;
use crate::corruption::Cause;
use crate::error::OpenError;
use crate::inventory::Found;
use crate::log::frame::{self, Frame, Preamble};
use crate::log::segment;

/// A segment of the chain.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) number: u32,
    /// The proved end of it, as the segment behind it says; unknown for the newest, and where the
    /// chain is broken.
    pub(super) limit: Option<u32>,
}

impl Replay<'_> {
    /// The segments to be replayed, oldest first.
    pub(super) fn trace(&mut self) -> Result<Vec<Link>, OpenError> {
        let mut links = Vec::new();
        let mut next = self.newest_initialized()?.map(|number| Link { number, limit: None });
        while let Some(link) = next {
            links.push(link);
            next = self.before(link)?;
        }
        links.reverse();
        Ok(links)
    }

    /// The newest segment that was written to. Later ones were never initialized: the process ended
    /// before their first frame was durable, so they are empty.
    fn newest_initialized(&mut self) -> Result<Option<u32>, OpenError> {
        let inventory = self.inventory;
        for (number, found) in inventory.segments.iter().rev() {
            // A checkpoint lists a segment only once its first frame is durable.
            if self.base.segments.contains_key(number) {
                return Ok(Some(*number));
            }
            let mut bytes = self.load(found, None)?;
            let first = Frame::expected_at(&mut bytes, segment::DATA, &found.incarnation);
            let initialized = first.is_some_and(|frame| frame.is_intact())
                || !self.scan_newest(&mut bytes, found).is_empty();
            self.buffer = bytes;
            if initialized {
                return Ok(Some(*number));
            }
            self.out.ambiguous_tail = true;
            if found.is_truncated() {
                // It is the evidence until the corruption marker is durable.
                self.note(Cause::Truncated, *number, Lsn(0), Lsn(0));
                self.out.carried_over.push(*number);
            } else {
                self.out.uninitialized.push(*number);
            }
        }
        Ok(None)
    }

    /// The segment that the log was in before this one; nothing at its beginning, and nothing
    /// where the checkpoint covers the rest.
    fn before(&mut self, link: Link) -> Result<Option<Link>, OpenError> {
        let Some(found) = self.inventory.segments.get(&link.number) else { return Ok(None) };
        // The log never goes back, so this ends.
        let goes_on =
            |opening: &Preamble| opening.prev.is_none_or(|prev| prev.segment < link.number);
        let Some(opening) = peek(found)?.filter(goes_on) else {
            // The gap is noted when the segment is replayed.
            return Ok(self.older_than(link.number));
        };
        let covered = self.base.min();
        let Some(prev) = opening.prev else {
            self.expected = Some(Lsn(1));
            return Ok(None);
        };
        if prev.last <= covered {
            self.expected = Some(Lsn(prev.last.0 + 1));
            return Ok(None);
        }
        if self.inventory.segments.contains_key(&prev.segment) {
            return Ok(Some(Link { number: prev.segment, limit: Some(prev.end) }));
        }
        let lost = if self.base.ranges.is_empty() { Cause::Checkpoint } else { Cause::Segment };
        self.note(lost, prev.segment, Lsn(covered.0 + 1), prev.last);
        Ok(self.older_than(prev.segment))
    }

    /// Where to go on behind a gap: with whatever is left.
    fn older_than(&self, number: u32) -> Option<Link> {
        let (number, _) = self.inventory.segments.range(..number).next_back()?;
        Some(Link { number: *number, limit: None })
    }
}

/// What the first frame of a segment says, if its front verifies.
fn peek(found: &Found) -> Result<Option<Preamble>, OpenError> {
    let Found { file, header, incarnation, end } = found;
    let read = frame::read_from(file, incarnation, segment::DATA..*end, incarnation.block());
    let mut blocks =
        read.map_err(OpenError::io(format!("read {}", segment::name(header.number))))?;
    Ok(frame::peek_opening(&mut blocks, segment::DATA, incarnation).map(|(opening, _)| opening))
}
