//! Looks up the keys of a request ahead of its evaluation.

use kvorum_core::{KeyspaceId, Lookups, Op, PREFETCHED, Slot, Store, Want, limits};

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

    /// The next operation, and the slot of its key if it is a get, put or delete.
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
            if matches!(op, Op::Get { want: Want::Value, .. }) {
                wanted = Want::Value;
            }
            op.key().map(|key| (Slot::of(key), &key[..]))
        });
        store.prefetch(self.keyspace, &self.keys, wanted);
    }
}

/// After a miss, looks up the values of all keys that the request names, so that it waits for the
/// disk once and not for each.
pub fn collect_misses(keyspace: KeyspaceId, op: &Op, store: &mut dyn Store) {
    // Cached values are read too, and a request may name more of them than it could return.
    let mut bytes = 0;
    let mut look_up = |key: &[u8]| {
        let slot = Slot::of(key);
        if bytes < limits::MAX_BATCH_REPLY {
            bytes += store.header(keyspace, slot, key).map_or(0, |it| it.header.value_len as usize);
            let _ = store.cached_value(keyspace, slot, key);
        }
    };
    for part in op.parts() {
        match part {
            Op::Get { key, want: Want::Value } => look_up(key),
            Op::Txn(txn) => txn.keys().for_each(|key| look_up(key)),
            _ => {}
        }
    }
}
