//! The subscribers of a hub and their queues.
//!
//! **Invariant:** an attached subscriber has been given every matching change between the position at
//! which it attached and the hub's. One that would miss a change is detached.

use std::collections::HashMap;
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Error, EventKind, FeedCursor, Hlc, KeyEvent, Outcome, Slot};
use tokio::sync::Notify;

use super::index::{Index, Target};
use super::slots::{Slots, overlap};

/// The limit of one queue. It keeps a response below gRPC's usual limit of 4 MiB.
const QUEUE_BYTES: usize = 2 << 20;
/// Queues share changes. One that stays unread while the hub queues this much twice is dropped, which
/// bounds them all at twice this.
const SWEEP_BYTES: usize = 32 << 20;
/// What a change costs beside its key and value.
const CHANGE_OVERHEAD: usize = 64;

/// An event and the position of its entry.
pub type Change = (Hlc, KeyEvent);

/// What a subscriber takes from the hub. Both have the hub's position.
#[derive(Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The subscriber must read the feed itself up to here. Later changes are queued.
    Attached(FeedCursor),
    /// The changes since the last delivery.
    Changes(Vec<Arc<Change>>, FeedCursor),
}

/// The state that a hub shares with its subscribers.
#[derive(Debug)]
pub struct Subscribers {
    /// Zero for the slots that the hub does not follow yet.
    position: FeedCursor,
    index: Index,
    all: HashMap<u64, Subscriber>,
    next_id: u64,
    bytes_since_sweep: usize,
}

#[derive(Debug)]
struct Subscriber {
    slots: Slots,
    wake: Arc<Notify>,
    /// `None` while it is detached.
    queue: Option<Queue>,
    failure: Option<Box<Error>>,
}

#[derive(Debug, Default)]
struct Queue {
    changes: Vec<Arc<Change>>,
    bytes: usize,
    /// It had changes at the last sweep.
    is_stale: bool,
}

impl Subscribers {
    pub fn new() -> Subscribers {
        Subscribers {
            position: FeedCursor::new(&Slot::ALL, Hlc(0)),
            index: Index::default(),
            all: HashMap::new(),
            next_id: 0,
            bytes_since_sweep: 0,
        }
    }

    /// Adds a detached subscriber.
    pub fn insert(&mut self, target: &Target, wake: Arc<Notify>) -> u64 {
        self.next_id += 1;
        self.index.insert(target, self.next_id);
        let subscriber = Subscriber { slots: target.slots(), wake, queue: None, failure: None };
        self.all.insert(self.next_id, subscriber);
        self.next_id
    }

    pub fn remove(&mut self, target: &Target, id: u64) {
        self.index.remove(target, id);
        self.all.remove(&id);
    }

    /// Empties a subscriber's queue, or attaches it.
    pub fn take(&mut self, id: u64) -> Outcome<Delivery> {
        let subscriber = self.all.get_mut(&id).ok_or(Error::NotServing("unsubscribed".into()))?;
        if let Some(failure) = subscriber.failure.take() {
            return Err(*failure);
        }
        let slots = &subscriber.slots;
        let position = if *slots == Slot::ALL {
            self.position.clone()
        } else {
            FeedCursor::new(slots, self.position.position(*slots.start()).unwrap_or_default())
        };
        Ok(match subscriber.queue.replace(Queue::default()) {
            Some(queue) => Delivery::Changes(queue.changes, position),
            None => Delivery::Attached(position),
        })
    }

    /// Queues the next changes of these slots. Returns whether anybody watches one of them.
    pub fn publish(&mut self, slots: &Slots, changes: Vec<Change>, through: Hlc) -> bool {
        let mut matched = false;
        let mut ids = Vec::new();
        for (stamp, event) in changes {
            if let EventKind::Flush { last } = event.kind {
                ids.extend(self.within(&(event.slot..=last)).map(|(id, _)| *id));
            } else {
                ids.extend(self.index.find(&event.key));
            }
            if ids.is_empty() {
                continue;
            }
            matched = true;
            let (event, bytes) = copied(event);
            let change = Arc::new((stamp, event));
            for id in ids.drain(..) {
                if let Some(subscriber) = self.all.get_mut(&id) {
                    subscriber.push(&change, bytes);
                }
            }
            self.bytes_since_sweep += bytes;
        }
        self.position.advance(slots, through);
        if self.bytes_since_sweep >= SWEEP_BYTES {
            self.sweep();
        }
        matched
    }

    /// The hub follows these slots from `head`, without the changes before it.
    pub fn skip_to(&mut self, slots: &Slots, head: Hlc) {
        self.position.advance(slots, head);
        self.within(slots).for_each(|(_, subscriber)| subscriber.detach());
    }

    /// Ends the watches of slots that the hub cannot read.
    pub fn fail(&mut self, slots: &Slots, error: &Error) {
        for (_, subscriber) in self.within(slots) {
            subscriber.failure = Some(Box::new(error.clone()));
            subscriber.wake.notify_one();
        }
    }

    pub fn wake_all(&self) {
        self.all.values().for_each(|subscriber| subscriber.wake.notify_one());
    }

    fn within(&mut self, slots: &Slots) -> impl Iterator<Item = (&u64, &mut Subscriber)> {
        self.all.iter_mut().filter(|(_, subscriber)| overlap(&subscriber.slots, slots).is_some())
    }

    fn sweep(&mut self) {
        self.bytes_since_sweep = 0;
        for subscriber in self.all.values_mut() {
            match &mut subscriber.queue {
                Some(queue) if queue.is_stale => subscriber.overflow(),
                Some(queue) => queue.is_stale = !queue.changes.is_empty(),
                None => {}
            }
        }
    }
}

impl Subscriber {
    fn push(&mut self, change: &Arc<Change>, bytes: usize) {
        let Some(queue) = &mut self.queue else { return };
        queue.bytes += bytes;
        if queue.bytes > QUEUE_BYTES {
            return self.overflow();
        }
        if queue.changes.is_empty() {
            self.wake.notify_one();
        }
        queue.changes.push(Arc::clone(change));
    }

    fn overflow(&mut self) {
        metrics::counter!("kvorum_watch_overflows_total").increment(1);
        self.detach();
    }

    fn detach(&mut self) {
        if take(&mut self.queue).is_some() {
            self.wake.notify_one();
        }
    }
}

/// An event that does not keep its whole page in memory, and its size.
fn copied(mut event: KeyEvent) -> (KeyEvent, usize) {
    event.key = Bytes::copy_from_slice(&event.key);
    let mut bytes = CHANGE_OVERHEAD + event.key.len();
    if let EventKind::Put { value, .. } = &mut event.kind {
        *value = Bytes::copy_from_slice(value);
        bytes += value.len();
    }
    (event, bytes)
}

#[cfg(test)]
mod tests {
    use kvorum_core::Version;

    use super::*;

    fn delete(stamp: u64, key: Bytes) -> Change {
        let slot = Slot::of(&key);
        let version = Version::default();
        (Hlc(stamp), KeyEvent { slot, key, version, kind: EventKind::Delete })
    }

    fn attached(subscribers: &mut Subscribers, prefix: &'static str) -> u64 {
        let id = subscribers.insert(&Target::Prefix(prefix.into()), Arc::default());
        assert!(matches!(subscribers.take(id), Ok(Delivery::Attached(_))));
        id
    }

    fn at(position: u64) -> FeedCursor {
        FeedCursor::new(&Slot::ALL, Hlc(position))
    }

    #[test]
    fn full_or_stale_queues_drop_without_affecting_others() {
        let mut subscribers = Subscribers::new();
        let [fast, full, stale, idle] =
            ["a", "a", "b", "c"].map(|prefix| attached(&mut subscribers, prefix));
        assert!(subscribers.publish(&Slot::ALL, vec![delete(1, "b".into())], Hlc(1)));
        assert!(!subscribers.publish(&Slot::ALL, vec![delete(2, "d".into())], Hlc(2)));
        let key = Bytes::from(vec![b'a'; 1 << 20]);
        for stamp in 3..=70 {
            let change = delete(stamp, key.clone());
            subscribers.publish(&Slot::ALL, vec![change.clone()], Hlc(stamp));
            let expected = Delivery::Changes(vec![Arc::new(change)], at(stamp));
            assert!(subscribers.take(fast) == Ok(expected), "{stamp}");
            if stamp == 4 {
                assert_eq!(subscribers.take(full), Ok(Delivery::Attached(at(4))));
            }
        }
        assert_eq!(subscribers.take(stale), Ok(Delivery::Attached(at(70))));
        assert_eq!(subscribers.take(idle), Ok(Delivery::Changes(vec![], at(70))));
    }

    #[test]
    fn gap_or_failure_affects_only_overlapping_watches() {
        let mut subscribers = Subscribers::new();
        let target = Target::Key("k".into());
        let other = Target::Key("other".into()).slots();
        let key = subscribers.insert(&target, Arc::default());
        subscribers.take(key).unwrap();
        let prefix = attached(&mut subscribers, "");
        subscribers.skip_to(&other, Hlc(5));
        assert!(matches!(subscribers.take(prefix), Ok(Delivery::Attached(_))));
        subscribers.fail(&other, &Error::StaleLayout);
        assert_eq!(subscribers.take(prefix), Err(Error::StaleLayout));
        let unmoved = FeedCursor::new(&target.slots(), Hlc(0));
        assert_eq!(subscribers.take(key), Ok(Delivery::Changes(vec![], unmoved)));
    }
}
