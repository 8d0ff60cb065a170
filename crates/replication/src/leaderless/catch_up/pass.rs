//! One pass over a source: compare the digests of a range of slots, then fetch from those that differ.

use std::collections::BTreeSet;

use kvorum_core::{Cursor, Hlc, KeyspaceId, NodeId, Slot, mutated};

use super::listing::{Listed, list};
use super::message::{CatchUpMessage, Difference, SlotSpan};
use crate::Context;
use crate::leaderless::ingest::{Stop, copy};
use crate::leaderless::leftovers::take_out;
use crate::leaderless::{Mutation, Options};

/// How many slots one request compares.
const RANGE: u16 = 1024;

/// The position of a pass.
#[derive(Debug)]
pub(super) struct Pass {
    /// The ranges of slots still to compare, the next one last.
    ranges: Vec<(KeyspaceId, Slot, Slot)>,
    /// The rest of the slots that differ in the range compared last.
    span: Option<SlotSpan>,
    /// The local records that the fetch in flight covers.
    listed: Vec<Listed>,
}

impl Pass {
    pub(super) fn new(options: &Options) -> Pass {
        let start = options.slots.start().get();
        let end = options.slots.end().get();
        let ranges = options.keyspaces.iter().flat_map(|&(keyspace, ..)| {
            (start..=end).step_by(RANGE.into()).filter_map(move |first| {
                Some((keyspace, Slot::new(first)?, Slot::new(end.min(first + RANGE - 1))?))
            })
        });
        Pass { ranges: ranges.rev().collect(), span: None, listed: Vec::new() }
    }

    pub(super) const fn is_over(&self) -> bool {
        self.span.is_none() && self.ranges.is_empty()
    }

    /// The next request, unless the pass is over.
    pub(super) fn request(
        &mut self,
        ctx: &mut Context<'_>,
        source: NodeId,
    ) -> Option<CatchUpMessage> {
        let Some(span) = &self.span else {
            let &(keyspace, first, last) = self.ranges.last()?;
            let sum = ctx.store.sum(keyspace, first, last);
            return Some(CatchUpMessage::Compare { keyspace, slots: first..=last, sum });
        };
        let (listed, to) = list(ctx, span, source);
        let known = listed.iter().filter(|one| !one.stored.corrupt).map(|one| one.hash).collect();
        self.listed = listed;
        Some(CatchUpMessage::Fetch { span: Box::new(SlotSpan { to, ..span.clone() }), known })
    }

    /// Takes the response. Local records up to `settled` that the source lacks are leftovers. `damaged`
    /// collects the slots of unreadable values, which digests do not show.
    ///
    /// # Errors
    /// The store takes no more. The next request repeats the step.
    pub(super) fn take(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        difference: Difference,
        settled: Hlc,
        damaged: &mut BTreeSet<Slot>,
    ) -> Result<(), Stop> {
        let Difference { page, hashes, .. } = difference;
        let Some(span) = &mut self.span else {
            self.compare(ctx, &hashes, damaged);
            return Ok(());
        };
        let keyspace = span.keyspace;
        for Listed { place, stored, hash } in std::mem::take(&mut self.listed) {
            if stored.header.version.hlc <= settled
                && page.next.as_ref().is_none_or(|next| place < *next)
                && (stored.corrupt || hashes.binary_search(&hash).is_ok())
                && page
                    .items
                    .binary_search_by_key(&(place.slot, &place.key), |item| (item.slot, &item.key))
                    .is_err()
                && ctx
                    .store
                    .header(keyspace, place.slot, &place.key)
                    .is_some_and(|now| now.header == stored.header)
                && !mutated!(options, Mutation::KeepLeftovers)
            {
                take_out(options, ctx, keyspace, &place, stored, settled)
                    .map_err(|_| Stop::FrameFull(place))?;
            }
        }
        damaged.extend(page.items.iter().filter(|item| item.value.is_none()).map(|item| item.slot));
        copy(options, ctx, keyspace, page.items, settled, &mut None)?;
        match page.next {
            Some(next) => {
                span.slots.retain(|slot| *slot >= next.slot);
                span.from = next;
            }
            None => self.span = None,
        }
        Ok(())
    }

    fn compare(&mut self, ctx: &Context<'_>, sums: &[u64], damaged: &BTreeSet<Slot>) {
        let Some((keyspace, first, last)) = self.ranges.pop() else { return };
        let differs = |slot: &Slot| {
            let theirs = sums.get(usize::from(slot.get() - first.get()));
            damaged.contains(slot)
                || theirs.is_some_and(|sum| *sum != ctx.store.sum(keyspace, *slot, *slot))
        };
        let slots: Vec<Slot> =
            (first.get()..=last.get()).filter_map(Slot::new).filter(differs).collect();
        self.span = (!slots.is_empty()).then(|| SlotSpan {
            keyspace,
            slots,
            from: Cursor::start_of(first),
            to: None,
        });
    }
}
