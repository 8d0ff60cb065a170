//! The task that follows a keyspace's feed for all its watchers in this process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kvorum_auth::Authenticator;
use kvorum_core::{Error, FeedRead, Hlc, Outcome, Slot, divide_slots};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval, sleep, sleep_until};

use super::index::Target;
use super::slots::{Slots, clip};
use super::source::{RETRY_INTERVAL, Source};
use super::subscribers::{Delivery, Subscribers};

/// The wait of a long poll. It adds to the delay when a leader freezes.
const POLL_WAIT: Duration = Duration::from_secs(2);
/// The time between polls is that since the last match divided by this.
const BACKOFF_DIVISOR: u32 = 10;
/// Its limit grows with the number of partitions, within these bounds.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(2);
const INTERVAL_LIMITS: (Duration, Duration) =
    (Duration::from_millis(25), Duration::from_millis(100));
/// After a page of this size more may be waiting, so the next poll follows at once.
const FULL_PAGE_BYTES: usize = 512 << 10;
/// How often the hub looks for reasons to end its watches.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A running hub. It stops when the last subscription drops it.
#[derive(Debug)]
pub struct Hub {
    subscribers: Arc<Mutex<Subscribers>>,
    task: AbortHandle,
}

/// One watcher's registration with a hub.
#[derive(Debug)]
pub struct Subscription {
    hub: Arc<Hub>,
    id: u64,
    target: Target,
    wake: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

/// A range of slots that one long poll follows.
struct Poller {
    slots: Slots,
    /// `None` to start at the head.
    position: Option<Hlc>,
    /// Zero while the slots may span partitions: a held poll would delay all but the first.
    wait: Duration,
    polled_at: Instant,
    /// When a page last had a watched change.
    matched_at: Instant,
    is_behind: bool,
}

impl Hub {
    pub fn start(source: Source, authenticator: Authenticator) -> Hub {
        let subscribers = Arc::new(Mutex::new(Subscribers::new()));
        let task = tokio::spawn(follow(source, authenticator, Arc::clone(&subscribers)));
        Hub { subscribers, task: task.abort_handle() }
    }

    pub fn subscribe(self: Arc<Hub>, target: Target, permit: OwnedSemaphorePermit) -> Subscription {
        let wake = Arc::new(Notify::new());
        let id = lock(&self.subscribers).insert(&target, Arc::clone(&wake));
        metrics::gauge!("kvorum_watches").increment(1);
        Subscription { hub: self, id, target, wake, _permit: permit }
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Subscription {
    /// See [`Subscribers::take`].
    pub fn take(&self) -> Outcome<Delivery> {
        lock(&self.hub.subscribers).take(self.id)
    }

    /// How many subscriptions its hub has.
    pub fn count(&self) -> usize {
        Arc::strong_count(&self.hub)
    }

    /// Waits until there may be something to take, or a reason to end the watch.
    pub async fn changed(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        lock(&self.hub.subscribers).remove(&self.target, self.id);
        metrics::gauge!("kvorum_watches").decrement(1);
    }
}

async fn follow(source: Source, authenticator: Authenticator, state: Arc<Mutex<Subscribers>>) {
    let poll = |poller: Poller, partitions| poller.poll(&source, &state, partitions);
    let now = Instant::now();
    let start = |slots| {
        let wait = Duration::ZERO;
        let is_behind = false;
        poll(Poller { slots, position: None, wait, polled_at: now, matched_at: now, is_behind }, 1)
    };
    let mut polls: FuturesUnordered<_> =
        source.partitions(&Slot::ALL).into_iter().map(start).collect();
    let mut checks = interval(CHECK_INTERVAL);
    let mut checked = None;
    loop {
        tokio::select! {
            Some((poller, rest)) = polls.next() => {
                let partitions = u32::try_from(polls.len() + 1).unwrap_or(u32::MAX);
                polls.extend(rest.into_iter().chain([poller]).map(|one| poll(one, partitions)));
            }
            _ = checks.tick() => {
                let now = Some((authenticator.generation(), source.check(), source.is_stopping()));
                if checked != now {
                    checked = now;
                    lock(&state).wake_all();
                }
            }
        }
    }
}

impl Poller {
    /// Publishes one page. After a split, it also returns a poller for the slots that are left over.
    async fn poll(
        mut self,
        source: &Source,
        state: &Mutex<Subscribers>,
        partitions: u32,
    ) -> (Poller, Option<Poller>) {
        self.pace(partitions).await;
        let slot = *self.slots.start();
        let position = self.position;
        let read = position.map_or(FeedRead::head(slot), |at| FeedRead::after(slot, at, self.wait));
        let page = match source.read(read).await {
            Ok(page) => page,
            Err(Error::Compacted) if position.is_some() => {
                return (Poller { position: None, ..self }, None);
            }
            Err(error) => {
                lock(state).fail(&self.slots, &error);
                sleep(RETRY_INTERVAL).await;
                return (self, None);
            }
        };
        self.is_behind = page.weight() >= FULL_PAGE_BYTES;
        let (slots, rest) = divide_slots(&self.slots, &page.slots);
        let mut changes = Vec::new();
        for entry in &page.entries {
            let events = entry.events().into_iter().filter_map(|event| clip(event, &slots));
            changes.extend(events.map(|event| (entry.stamp, event)));
        }
        if position.is_none() {
            lock(state).skip_to(&slots, page.through);
        } else if lock(state).publish(&slots, changes, page.through) {
            self.matched_at = Instant::now();
        }
        let rest = rest.map(|slots| Poller { slots, wait: Duration::ZERO, ..self });
        (Poller { slots, position: Some(page.through), wait: POLL_WAIT, ..self }, rest)
    }

    /// Spaces out the polls that match nobody, so that idle watches cost writers little.
    async fn pace(&mut self, partitions: u32) {
        let limit =
            (INTERVAL_PER_PARTITION * partitions).clamp(INTERVAL_LIMITS.0, INTERVAL_LIMITS.1);
        let unmatched = self.polled_at.saturating_duration_since(self.matched_at);
        let interval = limit.min(unmatched / BACKOFF_DIVISOR);
        if !self.is_behind && self.polled_at.elapsed() < interval {
            sleep_until(self.polled_at + interval).await;
        }
        self.polled_at = Instant::now();
    }
}

fn lock(state: &Mutex<Subscribers>) -> MutexGuard<'_, Subscribers> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
