//! Who waits for which key, in the order of arrival.
//!
//! Workers often wait on the same hundreds of keys. They share one queue, so that a round costs one
//! insertion and not one for each key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::WaiterId;

use super::{OVERHEAD, Place};

/// A waiter with no more keys joins the queue of each, so that few queues have a key in common.
const FEW_KEYS: usize = 8;

/// The number of a queue. It is not used again.
pub(super) type QueueId = u64;

/// The queues that have a waiter.
#[derive(Debug, Default)]
pub(super) struct Queues {
    queues: BTreeMap<QueueId, Queue>,
    by_keys: BTreeMap<Arc<[Bytes]>, QueueId>,
    by_key: BTreeMap<Bytes, BTreeSet<QueueId>>,
    last_id: QueueId,
    bytes: usize,
}

#[derive(Debug)]
struct Queue {
    /// Sorted.
    keys: Arc<[Bytes]>,
    places: BTreeMap<Place, WaiterId>,
}

impl Queues {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// The memory of their keys.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_key(&self, key: &Bytes) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn all_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.by_key.keys()
    }

    pub(super) fn keys_of<'q>(&'q self, ids: &'q [QueueId]) -> impl Iterator<Item = &'q Bytes> {
        ids.iter().filter_map(|id| self.queues.get(id)).flat_map(|queue| queue.keys.iter())
    }

    /// Whether two waiters with these queues have a key in common.
    pub(super) fn overlap(&self, some: &[QueueId], others: &[QueueId]) -> bool {
        let mut rivals = self.keys_of(some).filter_map(|key| self.by_key.get(key));
        rivals.any(|ids| others.iter().any(|other| ids.contains(other)))
    }

    /// The first waiter for a key behind a place.
    pub(super) fn next(&self, key: &Bytes, after: Option<Place>) -> Option<(Place, WaiterId)> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let queues = self.by_key.get(key)?.iter().filter_map(|id| self.queues.get(id));
        let firsts = queues.filter_map(|queue| queue.places.range(range).next());
        firsts.map(|(place, waiter)| (*place, *waiter)).min()
    }

    /// Adds a waiter, and returns its queues.
    pub(super) fn join(
        &mut self,
        mut keys: Vec<Bytes>,
        place: Place,
        waiter: WaiterId,
    ) -> Vec<QueueId> {
        keys.sort_unstable();
        keys.dedup();
        let sets = keys.chunks(if keys.len() <= FEW_KEYS { 1 } else { keys.len() });
        let ids: Vec<_> = sets.map(|keys| self.open(keys)).collect();
        for id in &ids {
            if let Some(queue) = self.queues.get_mut(id) {
                queue.places.insert(place, waiter);
            }
        }
        ids
    }

    pub(super) fn leave(&mut self, ids: &[QueueId], place: Place) {
        for id in ids {
            if let Some(queue) = self.queues.get_mut(id)
                && queue.places.remove(&place).is_some()
                && queue.places.is_empty()
            {
                self.close(*id);
            }
        }
    }

    fn open(&mut self, keys: &[Bytes]) -> QueueId {
        if let Some(id) = self.by_keys.get(keys) {
            return *id;
        }
        self.last_id += 1;
        // The queue may outlive the request whose buffer holds them.
        let keys: Arc<[Bytes]> = keys.iter().map(|key| Bytes::copy_from_slice(key)).collect();
        for key in keys.iter() {
            self.by_key.entry(key.clone()).or_default().insert(self.last_id);
            self.bytes += OVERHEAD + key.len();
        }
        self.by_keys.insert(Arc::clone(&keys), self.last_id);
        self.queues.insert(self.last_id, Queue { keys, places: BTreeMap::new() });
        self.last_id
    }

    fn close(&mut self, id: QueueId) {
        let Some(Queue { keys, .. }) = self.queues.remove(&id) else { return };
        self.by_keys.remove(&keys);
        for key in keys.iter() {
            self.bytes -= OVERHEAD + key.len();
            if self.by_key.get_mut(key).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                self.by_key.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::NodeId;

    use super::*;

    #[test]
    fn shared_and_single_queues_serve_in_order_of_arrival() {
        let keys = |range: std::ops::Range<u8>| {
            range.map(|key| Bytes::from(vec![key])).collect::<Vec<_>>()
        };
        let waiter = |number| WaiterId { node: NodeId::new(1).unwrap(), number };
        let mut queues = Queues::default();
        let first = queues.join(keys(0..100), (1, 0), waiter(1));
        let bytes = queues.bytes();
        let third = queues.join(keys(0..100).into_iter().rev().collect(), (3, 0), waiter(3));
        assert_eq!((&third, queues.bytes()), (&first, bytes));
        let second = queues.join(keys(99..101), (2, 0), waiter(2));
        let apart = queues.join(keys(200..201), (4, 0), waiter(4));
        assert!(queues.overlap(&first, &second) && !queues.overlap(&first, &apart));

        let key = &keys(99..100)[0];
        let served =
            std::iter::successors(queues.next(key, None), |(at, _)| queues.next(key, Some(*at)));
        assert_eq!(served.map(|(_, waiter)| waiter.number).collect::<Vec<_>>(), [1, 2, 3]);
        for (ids, at) in [first, second, third, apart].iter().zip(1..) {
            queues.leave(ids, (at, 0));
        }
        assert!(queues.is_empty() && queues.bytes() == 0 && queues.all_keys().next().is_none());
    }
}
