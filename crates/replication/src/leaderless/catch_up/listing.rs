//! A bounded listing of the records in a span, with their item hashes.

use kvorum_core::{Cursor, NodeId, ScanLimit, Stored, Want, digest};

use super::message::SlotSpan;
use crate::Context;

/// The limit of one step with a nearby node: of the keys listed, and of the records sent.
pub(super) const STEP: ScanLimit = ScanLimit { items: 512, bytes: 128 << 10 };

#[derive(Debug)]
pub(super) struct Listed {
    pub(super) place: Cursor,
    pub(super) stored: Stored,
    pub(super) hash: u64,
}

/// The first records of a span, and the position up to which they are all; `None` for the end of its
/// last slot.
pub(super) fn list(
    ctx: &mut Context<'_>,
    span: &SlotSpan,
    peer: NodeId,
) -> (Vec<Listed>, Option<Cursor>) {
    let seed = ctx.store.digest_seed();
    let mut room = ctx.pace.step(peer, STEP);
    let mut items = Vec::new();
    let is_inside = |place: &Cursor| span.to.as_ref().is_none_or(|to| place < to);
    for run in span.slots.chunk_by(|one, next| one.get() + 1 == next.get()) {
        let (Some(&first), Some(&last)) = (run.first(), run.last()) else { continue };
        let start = Cursor::start_of(first).max(span.from.clone());
        if start.slot > last || !is_inside(&start) {
            continue;
        }
        if room.items == 0 || room.bytes == 0 {
            return (items, Some(start));
        }
        let page = ctx.store.page(span.keyspace, &start, last, b"", room, Want::Header);
        ctx.pace.background.looked(page.items.len());
        room.items = room.items.saturating_sub(page.items.len());
        for (record, stored) in page.items {
            room.bytes = room.bytes.saturating_sub(record.key.len());
            let key_hash = digest::key_hash(seed, &record.key);
            let hash = digest::item_hash(seed, span.keyspace, key_hash, &stored.header);
            let place = Cursor { slot: record.slot, key: record.key };
            if is_inside(&place) {
                items.push(Listed { place, stored, hash });
            }
        }
        if let Some(next) = page.next.filter(is_inside) {
            return (items, Some(next));
        }
    }
    (items, span.to.clone())
}
