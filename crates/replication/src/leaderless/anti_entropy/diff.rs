//! Item-level comparison of unequal buckets.
//!
//! Listing keys and versions would cost thirty bytes per item, with thirty equal items for each
//! differing one. So the initiator sends a 32-bit fingerprint of each item hash. The responder
//! returns the mismatches and the sum of the full hashes of the matches, which exposes fingerprint
//! collisions.
//!
//! A bucket's keys are scattered over a slot of unbounded size, so both replicas scan it in ranges
//! with a bounded number of records.

use std::collections::BTreeMap;

use kvorum_core::{Cursor, Hlc, KeyspaceId, ScanLimit, Store, Version, Want, digest};

use super::message::{Bucket, Item, Listing, Unmatched};
use crate::leaderless::serve::PAGE;

/// A locally stored item.
#[derive(Clone, Debug)]
struct Held {
    item: Item,
    hash: u64,
    /// It cannot be read, so it matches nothing.
    corrupt: bool,
}

/// The items of some buckets within a key range.
#[derive(Debug, Default)]
pub(super) struct Listed {
    /// In the order of their fingerprints; those that cannot be read come last.
    items: Vec<Held>,
    /// Where to go on, unless this was all.
    pub(super) next: Option<Cursor>,
    /// How many records were looked at.
    pub(super) looked: usize,
}

/// Comparison parameters: the half of the item hash to use and the records to exclude.
#[derive(Clone, Copy, Debug)]
pub(super) struct View {
    pub(super) keyspace: KeyspaceId,
    pub(super) upper: bool,
    /// What may be purged below this GC horizon is as good as gone, on both replicas.
    pub(super) horizon: Hlc,
    /// Records that are corrupt are shown as if they were not. Never in a server.
    pub(super) shows_corrupt: bool,
}

impl View {
    const fn print(self, item_hash: u64) -> u32 {
        if self.upper { (item_hash >> 32) as u32 } else { item_hash as u32 }
    }
}

/// Reads the items of `buckets`, which are in order, between two positions. Looks at no more than
/// `most` records, and at least at one.
pub(super) fn list(
    store: &mut dyn Store,
    view: View,
    buckets: &[Bucket],
    (from, to): (&Cursor, Option<&Cursor>),
    most: usize,
) -> Listed {
    let mut listed = Listed::default();
    let mut room = ScanLimit { items: most.max(1), ..PAGE };
    let is_behind = |place: &Cursor| to.is_some_and(|to| place >= to);
    for run in buckets.chunk_by(|one, next| one.slot == next.slot) {
        let Some(&Bucket { slot, .. }) = run.first() else { continue };
        let start = Cursor::start_of(slot).max(from.clone());
        if start.slot != slot {
            continue;
        }
        if is_behind(&start) {
            break;
        }
        if room.items == 0 || room.bytes == 0 {
            listed.next = Some(start);
            break;
        }
        let page = store.page(view.keyspace, &start, slot, b"", room, Want::Header);
        listed.looked += page.items.len();
        room.items = room.items.saturating_sub(page.items.len());
        for (record, stored) in page.items {
            room.bytes = room.bytes.saturating_sub(record.key.len());
            let place = Cursor { slot, key: record.key };
            if !is_behind(&place) {
                listed.items.extend(held(store.digest_seed(), view, run, place, stored));
            }
        }
        listed.next = page.next.filter(|next| !is_behind(next));
        if listed.next.is_some() {
            break;
        }
    }
    listed.items.sort_by_key(|held| (held.corrupt, view.print(held.hash)));
    listed
}

/// An item, if it lies in one of these buckets of its slot and is compared.
fn held(
    seed: digest::Seed,
    view: View,
    buckets: &[Bucket],
    place: Cursor,
    stored: kvorum_core::Stored,
) -> Option<Held> {
    let header = stored.header;
    let key_hash = digest::key_hash(seed, &place.key);
    let number = digest::bucket(key_hash, buckets.first()?.bits);
    buckets.binary_search_by_key(&number, |bucket| usize::from(bucket.number)).ok()?;
    (!header.may_be_purged(view.horizon)).then(|| Held {
        item: Item { place, version: header.version },
        hash: digest::item_hash(seed, view.keyspace, key_hash, &header),
        corrupt: stored.corrupt && !view.shows_corrupt,
    })
}

impl Listed {
    fn readable(&self) -> impl Iterator<Item = &Held> {
        self.items.iter().filter(|held| !held.corrupt)
    }

    /// What the other replica is asked about.
    pub(super) fn prints(&self, view: View) -> Vec<u32> {
        self.readable().map(|held| view.print(held.hash)).collect()
    }

    /// How this differs from what the other replica has `asked` about.
    pub(super) fn unmatched(self, view: View, asked: &Listing) -> Unmatched {
        let mut found = vec![false; asked.prints.len()];
        let mut matched = 0_u64;
        let mut items = Vec::new();
        for held in self.items {
            let print = view.print(held.hash);
            let first = asked.prints.partition_point(|other| *other < print);
            let same = asked.prints.iter().skip(first).take_while(|other| **other == print).count();
            let mut places = found.iter_mut().skip(first).take(same);
            match places.find(|place| !**place) {
                // Reported as missing, so that the initiator sends its intact copy.
                Some(_) if held.corrupt => {}
                Some(place) => {
                    *place = true;
                    matched = matched.wrapping_add(held.hash);
                }
                None => items.push(held.item),
            }
        }
        items.sort_unstable();
        let missing = (0..).zip(&found).filter(|(_, found)| !**found);
        let missing = missing.map(|(at, _)| at).collect();
        Unmatched { until: self.next, matched, missing, items }
    }
}

/// The differences that the initiator derives from a response.
#[derive(Debug, Default)]
pub(super) struct Difference {
    /// Items that the other replica lacks or holds older.
    pub(super) push: Vec<Item>,
    /// Items of the other replica that are newer than what is here.
    pub(super) fetch: Vec<Item>,
    /// Different items had the same fingerprint.
    pub(super) has_collision: bool,
}

/// Compares what was listed here with the other replica's answer. `sends_older` is true for a
/// mutation.
pub(super) fn difference(listed: Listed, answer: Unmatched, sends_older: bool) -> Difference {
    let Unmatched { until, matched, missing, items } = answer;
    let mut theirs: BTreeMap<Cursor, Version> =
        items.into_iter().map(|item| (item.place, item.version)).collect();
    let mut push = Vec::new();
    let mut fetch = Vec::new();
    let mut ours = 0_u64;
    let mut missing = missing.into_iter().peekable();
    for (at, Held { item, hash, corrupt }) in (0..).zip(listed.items) {
        if !corrupt && missing.next_if_eq(&at).is_none() {
            ours = ours.wrapping_add(hash);
            continue;
        }
        if until.as_ref().is_some_and(|until| item.place >= *until) {
            // It is listed again.
            continue;
        }
        match theirs.remove(&item.place) {
            Some(version) if version > item.version || (version == item.version && corrupt) => {
                fetch.push(Item { version, ..item });
            }
            Some(version) if version == item.version => {}
            Some(version) if sends_older => fetch.push(Item { version, ..item }),
            Some(_) | None => push.push(item),
        }
    }
    fetch.extend(theirs.into_iter().map(|(place, version)| Item { place, version }));
    Difference { push, fetch, has_collision: ours != matched }
}
