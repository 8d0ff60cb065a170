//! A reader that cuts the feeds of both keyspaces again and again, as a backup does.

use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_core::{
    Cut, CutProgress, Error, FeedPage, FeedRead, Hlc, KeyspaceId, Mono, Op, Reply, SeenOffset, Slot,
};

use super::{Call, outcome, send};
use crate::world::World;

/// Where a cut has ended the feed of some slots.
pub(super) type Position = (KeyspaceId, RangeInclusive<Slot>, Hlc);

pub(super) struct Cutter {
    ranges: Vec<Range>,
    cut: Cut,
    began: Mono,
    pub(super) cuts: Vec<Vec<Position>>,
}

#[derive(Clone)]
struct Range {
    keyspace: KeyspaceId,
    slots: RangeInclusive<Slot>,
    /// The slot that is asked for, which a redirect changes for one read.
    slot: Slot,
    after: Option<Hlc>,
    offset: SeenOffset,
    call: Option<Call>,
    is_complete: bool,
}

impl Cutter {
    pub(super) fn new(keyspaces: [KeyspaceId; 2], now: Mono) -> Cutter {
        let whole = |keyspace| Range {
            keyspace,
            slots: Slot::ALL,
            slot: *Slot::ALL.start(),
            after: None,
            offset: SeenOffset::default(),
            call: None,
            is_complete: false,
        };
        Cutter {
            ranges: keyspaces.map(whole).into(),
            cut: Cut::default(),
            began: now,
            cuts: Vec::new(),
        }
    }

    pub(super) fn advance(&mut self, world: &mut World) {
        let mut divided = Vec::new();
        for range in self.ranges.iter_mut().filter(|range| !range.is_complete) {
            let Some(call) = range.call else {
                // Reads are spread out, so that moves fall between those of one pass.
                if world.rng.permille(150) {
                    let read = FeedRead { after: range.after, ..FeedRead::head(range.slot) };
                    range.call = Some(send(world, range.keyspace, Op::Feed(read)));
                }
                continue;
            };
            let Some(outcome) = outcome(world, call) else { continue };
            (range.call, range.slot) = (None, *range.slots.start());
            match outcome {
                Ok(Reply::Feed(page)) if page.redirect && range.after.is_some() => {
                    range.slot = *page.slots.start();
                }
                Ok(Reply::Feed(page)) => {
                    divided.extend(range.consume(
                        &page,
                        &mut self.cut,
                        world.now.since(self.began),
                    ));
                }
                Err(Error::Compacted) => {
                    range.after = None;
                    self.cut.void();
                }
                _ => {}
            }
        }
        self.ranges.extend(divided);
        if self.ranges.iter().all(|range| range.is_complete) {
            self.end_pass(world);
        }
    }

    fn end_pass(&mut self, world: &World) {
        self.ranges.iter_mut().for_each(|range| range.is_complete = false);
        let progress = self.cut.end_pass();
        if progress == CutProgress::Unfinished {
            return;
        }
        if progress == CutProgress::Consistent || world.settings.keeps_void_cuts {
            let position =
                |range: &Range| Some((range.keyspace, range.slots.clone(), range.after?));
            self.cuts.extend(self.ranges.iter().map(position).collect::<Option<Vec<_>>>());
        }
        (self.cut, self.began) = (Cut::default(), world.now);
    }
}

impl Range {
    /// Returns the slots that the page does not cover.
    fn consume(&mut self, page: &FeedPage, cut: &mut Cut, elapsed: Duration) -> Option<Range> {
        let next = Slot::new(page.slots.end().get() + 1).filter(|next| self.slots.contains(next));
        let rest = next.map(|slot| Range { slots: slot..=*self.slots.end(), slot, ..self.clone() });
        let times = page.entries.iter().map(|entry| (entry.stamp, entry.time_ms));
        let portion = cut.portion(&mut self.offset, times, page.complete_at_ms, elapsed);
        let kept = page.entries.iter().take(portion.changes).next_back();
        self.after = if portion.changes == page.entries.len() {
            Some(page.through)
        } else {
            kept.map(|entry| entry.stamp).or(self.after)
        };
        self.slots = page.slots.clone();
        self.is_complete = portion.complete_ms > 0;
        rest
    }
}
