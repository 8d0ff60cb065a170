//! Checks that every replica holds exactly the pages of its collections and strings, once the sweep has run.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::{Defect, is_retained, verify_collection};
use kvorum_core::codec::get_varint;
use kvorum_core::moves::is_move_key;
use kvorum_core::{Change, Cursor, SLOTS, Slot, Store, Want};

use super::World;
use super::replicas::EVERYTHING;
use crate::strong::KEYSPACE;

/// How many seconds the sweep may take.
const SECONDS: usize = 10;
/// The place of a collection's id in its metadata, in the keys of its pages and in a garbage marker.
const ID: std::ops::Range<usize> = 1..13;
/// The flag of metadata whose stored bytes are an estimate.
const ESTIMATE: u8 = 2;
/// The key of a history's floor.
const FLOOR: &[u8] = &[0, 0];

impl World {
    /// Waits until no page is orphaned or missing.
    ///
    /// # Errors
    /// The first collection of which one still is.
    pub(super) fn await_sweep(&mut self) -> Result<(), String> {
        for _ in 0..SECONDS {
            if self.check_pages().is_ok() {
                break;
            }
            self.run_for(Duration::from_secs(1));
        }
        self.check_pages()
    }

    fn check_pages(&mut self) -> Result<(), String> {
        // Any replica may be the leader, whose history decides which replaced strings are kept.
        let nodes = self.hosts.iter_mut().filter_map(|host| host.node.as_mut());
        let floor_ms =
            nodes.filter_map(|node| oldest_floor_ms(node.store_mut())).min().unwrap_or(u64::MAX);
        for host in self.hosts.iter_mut().filter(|host| !host.retired) {
            let Some(node) = &mut host.node else { continue };
            let mut all = page_bytes(node.store_mut(), floor_ms).into_iter();
            if let Some(((slot, id), (owned, stored))) = all.find(|(_, bytes)| bytes.0 != bytes.1) {
                return Err(format!(
                    "node {} stores {stored} bytes for collection {id:?} in {slot:?}, which has {owned}",
                    host.id
                ));
            }
        }
        Ok(())
    }
}

/// For each collection id, the page bytes that its metadata counts and those in the store. Slots
/// with unreadable metadata are left out, and so are the strings that watchers may still ask for.
fn page_bytes(store: &mut dyn Store, floor_ms: u64) -> BTreeMap<(Slot, Bytes), (u64, u64)> {
    let first = Cursor::start_of(Slot::default());
    let last = Slot::new(SLOTS - 1).unwrap_or_default();
    let id = |bytes: &[u8]| Bytes::copy_from_slice(bytes.get(ID).unwrap_or_default());
    let mut all = BTreeMap::<_, (u64, u64)>::new();
    let pages = store.page(KEYSPACE.pages(), &first, last, b"", EVERYTHING, Want::Header);
    let mut retained = Vec::new();
    for (page, stored) in pages.items.into_iter().filter(|(page, _)| !is_move_key(&page.key)) {
        retained.extend(is_retained(&page, floor_ms).then(|| (page.slot, id(&page.key))));
        let bytes = u64::from(stored.header.value_len) + Change::OVERHEAD as u64;
        all.entry((page.slot, id(&page.key))).or_default().1 += bytes;
    }
    let mut unreadable = Vec::new();
    let keys = store.page(KEYSPACE, &first, last, b"", EVERYTHING, Want::Header).items;
    for (key, _) in keys.into_iter().filter(|(key, _)| key.value_type.has_pages()) {
        let Ok(Some((_, metadata))) = store.value(KEYSPACE, key.slot, &key.key) else {
            unreadable.push(key.slot);
            continue;
        };
        // The id is followed by the next page number and the stored bytes.
        let counts = &mut metadata.slice(ID.end.min(metadata.len())..);
        let bytes = get_varint(counts).and_then(|_| get_varint(counts)).unwrap_or(u64::MAX);
        let is_estimate = metadata.first() > Some(&1)
            && counts.first().is_some_and(|flags| flags & ESTIMATE != 0);
        let owned = match verify_collection(store, &(KEYSPACE, key.slot, key.key)) {
            Err(Defect::Torn) => u64::MAX,
            _ if !is_estimate => bytes,
            Ok(reached) => {
                let pages = reached
                    .iter()
                    .filter_map(|page| store.header(KEYSPACE.pages(), key.slot, page));
                pages.map(|page| u64::from(page.header.value_len) + Change::OVERHEAD as u64).sum()
            }
            Err(Defect::Unreadable) => {
                unreadable.push(key.slot);
                continue;
            }
        };
        all.entry((key.slot, id(&metadata))).or_default().0 = owned;
    }
    all.retain(|owner, (owned, _)| {
        !(unreadable.contains(&owner.0) || *owned == 0 && retained.contains(owner))
    });
    all
}

/// The log time to which the longest history of a store reaches back.
fn oldest_floor_ms(store: &mut dyn Store) -> Option<u64> {
    let first = Cursor::start_of(Slot::default());
    let floors =
        store.page(KEYSPACE.history(), &first, *Slot::ALL.end(), FLOOR, EVERYTHING, Want::Header);
    floors.items.iter().map(|(floor, _)| floor.version.hlc.wall_ms()).min()
}
