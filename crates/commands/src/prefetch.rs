//! Looks up the keys of a request ahead of its evaluation.

use std::vec;

use bytes::Bytes;
use kvorum_core::{KeyspaceId, Lookups, Op, PREFETCHED, Slot, Step, Store, Txn, Want, limits};

/// The most keys of a request that are looked at ahead of its evaluation. That is not sliced, but
/// must cover a whole batch.
const MAX_COLLECTED: usize = limits::MAX_BATCH_OPS;
/// The most keys that one slice of a task reads ahead.
const READ_AHEAD: usize = 512;
/// Fewer lookups gain nothing from overlapping.
const MIN_PREFETCHED_STEPS: usize = 4;

/// The operations of a batch, with the slots of their keys.
pub struct Prefetcher<'a> {
    keyspace: KeyspaceId,
    ops: &'a [Op],
    keys: Lookups<'a>,
    position: usize,
}

impl<'a> Prefetcher<'a> {
    /// Starts before the first operation.
    #[must_use]
    pub const fn new(keyspace: KeyspaceId, ops: &'a [Op]) -> Prefetcher<'a> {
        Prefetcher { keyspace, ops, keys: [None; PREFETCHED], position: 0 }
    }

    /// The next operation, and the slot of its first key.
    #[inline]
    pub fn next(&mut self, store: &dyn Store) -> Option<(&'a Op, Option<Slot>)> {
        let op = self.ops.get(self.position)?;
        let in_group = self.position % PREFETCHED;
        if in_group == 0 {
            self.prefetch(store);
        }
        self.position += 1;
        Some((op, self.keys.get(in_group)?.map(|(slot, _)| slot)))
    }

    fn prefetch(&mut self, store: &dyn Store) {
        let mut ops = self.ops.iter().skip(self.position);
        let mut wanted = Want::Header;
        self.keys = std::array::from_fn(|_| {
            let op = ops.next()?;
            if matches!(op, Op::Get { want: Want::Value, .. } | Op::Txn(_)) {
                wanted = Want::Value;
            }
            let key = match op {
                Op::Txn(txn) => txn.then.first().map(|step| &step.key),
                op => op.key(),
            };
            key.map(|key| (Slot::of(key), &key[..]))
        });
        store.prefetch(self.keyspace, &self.keys, wanted);
    }
}

/// Loads the keys of the next steps of a transaction into the CPU cache, unless these are too few.
pub(crate) fn prefetch_steps(keyspace: KeyspaceId, steps: &[Step], store: &dyn Store) {
    let Some(first) = steps.first().filter(|_| steps.len() >= MIN_PREFETCHED_STEPS) else { return };
    let keys =
        std::array::from_fn(|at| steps.get(at).map(|step| (Slot::of(&step.key), &step.key[..])));
    store.prefetch(keyspace, &keys, if first.previous { Want::Value } else { Want::Header });
}

/// Defers the misses of a request. An on-disk index is first asked for the keys that the request
/// names, because a later lookup of a header would wait. After a miss it need not be evaluated.
pub fn defer_misses(keyspace: KeyspaceId, op: &Op, store: &mut dyn Store) {
    store.defer_misses();
    if store.has_index_on_disk() {
        for (key, want) in first_keys(op, Want::Header) {
            store.locate(keyspace, Slot::of(key), key, want);
        }
    }
}

/// After a miss, looks up the values of the keys that the request names, so that it waits for the
/// disk once and not for each.
pub fn collect_misses(keyspace: KeyspaceId, op: &Op, store: &mut dyn Store) {
    // Cached values are read too, and a request may name more of them than it could return.
    let mut bytes = 0;
    for (key, want) in first_keys(op, Want::Value) {
        if want == Want::Value && bytes < limits::MAX_BATCH_REPLY {
            bytes += look_up(keyspace, key, store);
        }
    }
}

/// The first keys that a request names, each with what it needs. Those of transactions get `of_txn`.
fn first_keys(op: &Op, of_txn: Want) -> impl Iterator<Item = (&Bytes, Want)> {
    let keys = op.parts().iter().flat_map(move |part| {
        let (own, txn) = match part {
            Op::Get { key, want } => (Some((key, *want)), None),
            Op::Put { key, .. } | Op::Delete { key } => (Some((key, Want::Header)), None),
            Op::Txn(txn) => (None, Some(txn)),
            _ => (None, None),
        };
        let named = txn.into_iter().flat_map(Txn::keys).map(move |key| (key, of_txn));
        own.into_iter().chain(named)
    });
    keys.take(MAX_COLLECTED)
}

/// Looks up a value only to find out whether it is a miss, and returns its length if that is known.
fn look_up(keyspace: KeyspaceId, key: &[u8], store: &mut dyn Store) -> usize {
    let slot = Slot::of(key);
    if !store.locate(keyspace, slot, key, Want::Value) {
        return 0;
    }
    let _ = store.cached_value(keyspace, slot, key);
    store.header(keyspace, slot, key).map_or(0, |stored| stored.header.value_len as usize)
}

/// Has the pool read the keys of a long transaction ahead of its task, which cannot be parked.
pub(crate) struct ReadAhead {
    keyspace: KeyspaceId,
    keys: vec::IntoIter<Bytes>,
    want: Want,
}

impl ReadAhead {
    pub(crate) fn new(keyspace: KeyspaceId, op: &Op) -> ReadAhead {
        let keys = match op {
            Op::Txn(txn) if txn.operations() > limits::MAX_TXN_OPS => txn.keys().cloned().collect(),
            _ => Vec::new(),
        };
        let want = if op.is_write() { Want::Header } else { Want::Value };
        ReadAhead { keyspace, keys: keys.into_iter(), want }
    }

    /// Starts the reads of the next keys, while `has_time`. Nobody waits for them.
    pub(crate) fn advance(&mut self, store: &mut dyn Store, has_time: impl Fn() -> bool) {
        if self.keys.as_slice().is_empty() {
            return;
        }
        store.defer_misses();
        for key in self.keys.by_ref().take(READ_AHEAD).take_while(|_| has_time()) {
            match self.want {
                Want::Header => _ = store.locate(self.keyspace, Slot::of(&key), &key, Want::Header),
                Want::Value => _ = look_up(self.keyspace, &key, store),
            }
        }
        store.read_misses();
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::memory_store::MemoryStore;
    use kvorum_core::{LookupError, Record, ValueType, Version};

    use super::*;

    const KEYSPACE: KeyspaceId = KeyspaceId::DEFAULT;

    /// A store with 5,000 cold values, and a transaction that reads them.
    fn cold_values() -> (MemoryStore, Op) {
        let mut store = MemoryStore::default();
        let keys = (0..5000).map(|number: u32| Bytes::from(number.to_string()));
        for key in keys.clone() {
            let record = Record {
                keyspace: KEYSPACE,
                slot: Slot::of(&key),
                key,
                version: Version::default(),
                value_type: ValueType::default(),
                tag: 0,
                expire_ms: 0,
                value: Some("v".into()),
            };
            store.put(record).unwrap();
        }
        store.evict();
        (store, Op::Txn(Txn { then: keys.map(Step::read).collect(), ..Txn::default() }))
    }

    fn count_warm(store: &mut MemoryStore) -> usize {
        store.finish_reads();
        store.defer_misses();
        let is_warm = |number: &u32| {
            let key = number.to_string().into_bytes();
            store.cached_value(KEYSPACE, Slot::of(&key), &key) != Err(LookupError::Cold)
        };
        (0..5000).filter(is_warm).count()
    }

    #[test]
    fn collection_of_misses_is_bounded() {
        let (mut store, op) = cold_values();
        defer_misses(KEYSPACE, &op, &mut store);
        collect_misses(KEYSPACE, &op, &mut store);
        assert!(store.read_misses().is_some());
        assert_eq!(count_warm(&mut store), MAX_COLLECTED);
    }

    #[test]
    fn read_ahead_advances_while_it_has_time() {
        let (mut store, op) = cold_values();
        let mut ahead = ReadAhead::new(KEYSPACE, &op);
        for has_time in [true, true, false] {
            ahead.advance(&mut store, || has_time);
            assert!(!store.has_missed());
        }
        assert_eq!(count_warm(&mut store), 2 * READ_AHEAD);
    }
}
