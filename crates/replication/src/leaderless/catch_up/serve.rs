//! The source's side of a catch-up. It keeps no state.
//!
//! **Invariant:** a response waits for the whole log, so the fence that it was read under is durable.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::layout::MoveStage;
use kvorum_core::{Cursor, NodeId, Slot};

use super::listing::{Listed, STEP, list};
use super::message::{CatchUpMessage, Difference, SlotSpan};
use crate::leaderless::Options;
use crate::leaderless::horizon::Horizon;
use crate::{Context, Event, Input, Message, OpId, PageItem, ScannedPage};

/// Responds to a request, or parks it if it needs values that are only on disk.
pub(in super::super) fn serve(
    options: &Options,
    horizon: &Horizon,
    ctx: &mut Context<'_>,
    (from, op): (NodeId, OpId),
    epoch: u64,
    request: CatchUpMessage,
) {
    let after = ctx.store.commit(&[]).ok();
    // An incomplete replica may still hold a write that a stale one needs. The requester sees that it
    // is incomplete. Only a hand-over takes any source as it is, and so must get nothing.
    let hands_over = options.assignment.stage == MoveStage::Cleanup && !options.is_merging();
    let body = if !options.admits(epoch) || after.is_none() {
        CatchUpMessage::OtherEpoch
    } else if horizon.is_incomplete() && !horizon.is_stale() && hands_over {
        CatchUpMessage::Rebuilding
    } else {
        let mut page = ScannedPage {
            horizon: horizon.horizon(),
            fence: horizon.fence(),
            ..ScannedPage::default()
        };
        if ctx.may_park {
            ctx.store.defer_misses();
        }
        let hashes = differences(options, ctx, from, &request, &mut page);
        if let Some(read) = ctx.store.read_misses() {
            let message = Message::CatchUp { op, epoch, body: request };
            return ctx.out.park(read, Input::Message { from, message });
        }
        let Some(hashes) = hashes else {
            return ctx.out.count(Event::Malformed);
        };
        CatchUpMessage::Difference(Box::new(Difference {
            complete: !horizon.is_incomplete(),
            page,
            hashes,
        }))
    };
    ctx.out.send_after(after, from, Message::CatchUp { op, epoch: options.epoch(), body });
}

/// Fills `page` and returns [`Difference::hashes`]; `None` if the request is not for this partition.
fn differences(
    options: &Options,
    ctx: &mut Context<'_>,
    from: NodeId,
    request: &CatchUpMessage,
    page: &mut ScannedPage,
) -> Option<Vec<u64>> {
    match *request {
        CatchUpMessage::Compare { keyspace, ref slots, sum } => {
            let (first, last) = slots.clone().into_inner();
            if first > last || !options.holds(keyspace, first) || !options.holds(keyspace, last) {
                return None;
            }
            if ctx.store.sum(keyspace, first, last) == sum {
                return Some(Vec::new());
            }
            let slots = (first.get()..=last.get()).filter_map(Slot::new);
            Some(slots.map(|slot| ctx.store.sum(keyspace, slot, slot)).collect())
        }
        CatchUpMessage::Fetch { ref span, ref known } => {
            let held = span.slots.iter().all(|slot| options.holds(span.keyspace, *slot));
            held.then(|| fetch(ctx, from, span, known.iter().copied().collect(), page))
        }
        _ => None,
    }
}

fn fetch(
    ctx: &mut Context<'_>,
    from: NodeId,
    span: &SlotSpan,
    mut known: BTreeSet<u64>,
    page: &mut ScannedPage,
) -> Vec<u64> {
    let (items, next) = list(ctx, span, from);
    page.next = next;
    let mut bytes = 0;
    let most = ctx.pace.step(from, STEP).bytes;
    for Listed { place, stored, hash } in items {
        if known.remove(&hash) {
            continue;
        }
        let header = stored.header;
        bytes += place.key.len() + header.value_len as usize;
        if bytes > most && !page.items.is_empty() {
            page.next = Some(place);
            break;
        }
        let Cursor { slot, key } = place;
        let value = match header.tombstone {
            true => Some(Bytes::new()),
            false => ctx
                .store
                .copied_value(span.keyspace, slot, &key)
                .ok()
                .flatten()
                .map(|(_, value)| value),
        };
        if value.is_none() && !ctx.store.has_missed() {
            ctx.out.count(Event::Corrupt);
        }
        page.items.push(PageItem { slot, key, header, value });
    }
    known.into_iter().collect()
}
