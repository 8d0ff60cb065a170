//! The key range of a snapshot chunk: comparing and clearing it in the receiver's store.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_commands::FullKey;
use kvorum_core::{
    Change, Cursor, KeyspaceId, Record, ScanLimit, Slot, Store, Stored, Want, limits, mutated,
};

use crate::raft::Mutation;
use crate::raft::message::{RangeDigest, RangeHasher, full_key};
use crate::raft::options::Options;

/// Sorts after every valid key.
const END: Bytes = Bytes::from_static(&[0xff; limits::MAX_KEY + 1]);

/// A half-open range of a partition's keys.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeyRange {
    pub(crate) from: FullKey,
    /// `None` for the end of the partition.
    pub(crate) to: Option<FullKey>,
}

impl KeyRange {
    /// The lowest key of the partition.
    pub(crate) fn beginning(options: &Options) -> FullKey {
        let first = options.keyspaces.iter().min().copied().unwrap_or(KeyspaceId::RAFT);
        (first, *options.slots.start(), Bytes::new())
    }

    /// Whether it ends before it begins.
    pub(crate) fn goes_back(&self) -> bool {
        self.to.as_ref().is_some_and(|to| *to < self.from)
    }

    /// Whether the range contains a key.
    pub(crate) fn contains(&self, at: &FullKey) -> bool {
        self.from <= *at && self.to.as_ref().is_none_or(|to| at < to)
    }

    /// Whether the stored range matches the digest and is readable.
    pub(crate) fn holds(
        &self,
        digest: RangeDigest,
        seed: u64,
        options: &Options,
        store: &mut dyn Store,
    ) -> bool {
        // Values are read from disk only if the headers match, which bounds them to one chunk.
        [Want::Header, Want::Value].into_iter().all(|want| {
            let mut sum = RangeHasher::new(seed);
            let mut whole = true;
            self.walk(options, store, options.limits.piece, want, |record, stored| {
                sum.add(record, &stored.header);
                whole &= !stored.corrupt;
                whole && !sum.exceeds(digest)
            });
            whole && sum.digest() == digest
        })
    }

    /// Whether the store holds anything there.
    pub(crate) fn is_held(&self, options: &Options, store: &mut dyn Store) -> bool {
        let mut any = false;
        let limit = ScanLimit { items: 1, ..options.limits.piece };
        self.walk(options, store, limit, Want::Header, |_, _| {
            any = true;
            false
        });
        any
    }

    /// The changes that replace the range's contents with `records`. A value that is intact here
    /// stays in place, since it may be the last copy.
    pub(crate) fn replace(
        &self,
        mut records: Vec<Record>,
        options: &Options,
        store: &mut dyn Store,
    ) -> Vec<Change> {
        if mutated!(options, Mutation::OmitLostValues) {
            records.retain(|record| !record.value_type.is_lost());
        }
        let mut changes = Vec::new();
        if self.is_held(options, store) {
            let keeps = |record: &mut Record| {
                !mutated!(options, Mutation::EraseIntactValues) && is_intact(record, store)
            };
            let kept: BTreeSet<FullKey> =
                records.extract_if(.., keeps).map(|record| full_key(&record)).collect();
            let after =
                |(keyspace, slot, key): &FullKey| (*keyspace, *slot, Cursor::after(*slot, key).key);
            let starts = std::iter::once(self.from.clone()).chain(kept.iter().map(after));
            let ends = kept.iter().cloned().map(Some).chain([self.to.clone()]);
            for gap in starts.zip(ends).map(|(from, to)| KeyRange { from, to }) {
                if gap.is_held(options, store) {
                    changes.extend(gap.removals(options));
                }
            }
        }
        changes.extend(records.into_iter().map(Change::Put));
        changes
    }

    /// The changes that remove everything the store holds there.
    fn removals(&self, options: &Options) -> Vec<Change> {
        let mut removals = Vec::new();
        for keyspace in self.keyspaces(options) {
            let (first, last) = self.slots(keyspace, options);
            for slot in (first.get()..=last.get()).filter_map(Slot::new) {
                let begins = (self.from.0, self.from.1) == (keyspace, slot);
                let from = if begins { self.from.2.clone() } else { Bytes::new() };
                let end = self.to.as_ref().filter(|to| (to.0, to.1) == (keyspace, slot));
                let to = end.map_or(END, |(_, _, key)| key.clone());
                if from.is_empty() && end.is_none() {
                    match removals.last_mut() {
                        Some(Change::Clear { keyspace: open, last, .. }) if *open == keyspace => {
                            *last = slot;
                        }
                        _ => removals.push(Change::Clear { keyspace, first: slot, last: slot }),
                    }
                } else if from < to {
                    removals.push(Change::Remove { keyspace, slot, from, to });
                }
            }
        }
        removals
    }

    /// Visits the stored records in order until the callback returns false.
    fn walk(
        &self,
        options: &Options,
        store: &mut dyn Store,
        limit: ScanLimit,
        want: Want,
        mut goes_on: impl FnMut(&Record, &Stored) -> bool,
    ) {
        for keyspace in self.keyspaces(options) {
            let (first, last) = self.slots(keyspace, options);
            let begins = self.from.0 == keyspace;
            let key = if begins { self.from.2.clone() } else { Bytes::new() };
            let mut next = Some(Cursor { slot: first, key });
            while let Some(from) = next {
                let page = store.page(keyspace, &from, last, b"", limit, want);
                for (record, stored) in &page.items {
                    if !self.contains(&full_key(record)) || !goes_on(record, stored) {
                        return;
                    }
                }
                next = page.next;
            }
        }
    }

    /// The keyspaces it touches, in order.
    fn keyspaces(&self, options: &Options) -> Vec<KeyspaceId> {
        let mut keyspaces = options.keyspaces.clone();
        keyspaces.sort_unstable();
        let last = self.to.as_ref().map(|to| to.0);
        keyspaces.retain(|ks| self.from.0 <= *ks && last.is_none_or(|last| *ks <= last));
        keyspaces
    }

    /// The first and the last slot it touches in a keyspace.
    fn slots(&self, keyspace: KeyspaceId, options: &Options) -> (Slot, Slot) {
        let first = *options.slots.start();
        let last = *options.slots.end();
        let first = if self.from.0 == keyspace { self.from.1.max(first) } else { first };
        let end = self.to.as_ref().filter(|to| to.0 == keyspace);
        (first, end.map_or(last, |to| to.1.min(last)))
    }
}

/// Whether the store can read this version of a user's key.
fn is_intact(Record { keyspace, slot, key, version, .. }: &Record, store: &mut dyn Store) -> bool {
    let stored = store.header(*keyspace, *slot, key).filter(|_| !keyspace.is_local());
    stored.is_some_and(|stored| stored.header.version == *version)
        && store.value(*keyspace, *slot, key).is_ok()
}
