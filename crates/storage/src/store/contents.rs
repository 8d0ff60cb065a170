//! The view of the log and the index by which space, checkpoints and compaction decide.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_core::{Lsn, mutated};

use super::Store;
use super::keys::Keys;
use super::maintain::Maintenance;
use super::space::Space;
use super::turn::Tail;
use crate::disk::Disk;
use crate::index::Index;
use crate::log::segment::Segment;
use crate::options::{Mutation, Options};

/// What a store holds.
#[derive(Clone, Copy)]
pub(super) struct Contents<'a> {
    pub(super) options: &'a Options,
    pub(super) segments: &'a BTreeMap<u32, Segment>,
    pub(super) tail: &'a Tail,
    pub(super) index: &'a Index,
    pub(super) keys: &'a Keys,
    pub(super) disk: &'a Arc<dyn Disk>,
}

impl Store {
    pub(super) const fn contents(&self) -> Contents<'_> {
        let Store { options, segments, tail, index, keys, disk, .. } = self;
        Contents { options, segments, tail, index, keys, disk }
    }

    /// The contents, beside the parts that change by looking at them.
    pub(super) const fn parts(&mut self) -> (Contents<'_>, &mut Space, &mut Maintenance) {
        let Store { options, segments, tail, index, keys, disk, space, maintenance, .. } = self;
        (Contents { options, segments, tail, index, keys, disk }, space, maintenance)
    }
}

impl<'a> Contents<'a> {
    /// The segments that are not written to any more, oldest first.
    pub(super) fn closed(self) -> impl Iterator<Item = &'a Segment> {
        self.segments.range(..self.tail.segment).map(|(_, segment)| segment)
    }

    /// The segments that nothing in the index points to, and that replay from `covered` does not need.
    pub(super) fn emptied(self, covered: Lsn) -> impl Iterator<Item = &'a Segment> {
        let below_checkpoint = !mutated!(self.options, Mutation::FreeAboveCheckpoint);
        self.closed().filter(move |segment| {
            segment.live == 0 && (segment.last <= covered || !below_checkpoint)
        })
    }

    /// Whether nothing more is to be written into a segment, because it is to be rewritten or
    /// its key is to go. On a full disk the space counts more.
    pub(super) fn is_retired(self, segment: &Segment, space: &Space) -> bool {
        let outdated = segment.header.version < self.options.segment_version();
        (segment.rewrite || outdated || segment.header.key != self.keys.ring().active())
            && !space.is_full()
    }
}
