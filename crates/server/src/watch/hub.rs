//! The task that follows a keyspace's feed for all its watchers in this process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kvorum_auth::Authenticator;
use kvorum_core::{Error, FeedRead, Hlc, Outcome, Slot};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval, sleep};

use super::index::Target;
use super::slots::{Slots, clip, divide};
use super::source::{RETRY_INTERVAL, Source};
use super::subscribers::{Delivery, Subscribers};

/// The wait of a long poll. It adds to the delay when a leader freezes.
const POLL_WAIT: Duration = Duration::from_secs(2);
/// The pause after a page that nobody watches, so that idle watches cost writers little.
const PAUSE: Duration = Duration::from_millis(5);
/// After this long without a match, the pause grows with the number of partitions.
const QUIET: Duration = Duration::from_secs(5);
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(100);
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
    /// Whether the last page had a watched change.
    matched: bool,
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
    let poll = |poller: Poller, pause| poller.poll(&source, &state, pause);
    let start = |slots| poll(Poller { slots, position: None, matched: false }, Duration::ZERO);
    let mut polls: FuturesUnordered<_> =
        source.partitions(&Slot::ALL).into_iter().map(start).collect();
    let (mut checks, mut checked) = (interval(CHECK_INTERVAL), None);
    let mut last_match = Instant::now();
    loop {
        tokio::select! {
            Some((poller, rest)) = polls.next() => {
                let pause = if poller.matched {
                    last_match = Instant::now();
                    Duration::ZERO
                } else if last_match.elapsed() < QUIET {
                    PAUSE
                } else {
                    let partitions = u32::try_from(polls.len() + 1).unwrap_or(u32::MAX);
                    (PAUSE_PER_PARTITION * partitions).clamp(PAUSE, MAX_PAUSE)
                };
                polls.extend(rest.map(|rest| poll(rest, Duration::ZERO)));
                polls.push(poll(poller, pause));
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
        self,
        source: &Source,
        state: &Mutex<Subscribers>,
        pause: Duration,
    ) -> (Poller, Option<Poller>) {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let (slot, position) = (*self.slots.start(), self.position);
        let read = position.map_or(FeedRead::head(slot), |at| FeedRead::after(slot, at, POLL_WAIT));
        let page = match source.read(read).await {
            Ok(page) => page,
            Err(Error::Compacted) if position.is_some() => {
                return (Poller { position: None, matched: false, ..self }, None);
            }
            Err(error) => {
                lock(state).fail(&self.slots, &error);
                sleep(RETRY_INTERVAL).await;
                return (Poller { matched: false, ..self }, None);
            }
        };
        let (slots, rest) = divide(&self.slots, &page.slots);
        let mut changes = Vec::new();
        for entry in &page.entries {
            let events = entry.events().into_iter().filter_map(|event| clip(event, &slots));
            changes.extend(events.map(|event| (entry.stamp, event)));
        }
        let matched = if position.is_some() {
            lock(state).publish(&slots, changes, page.through)
        } else {
            lock(state).skip_to(&slots, page.through);
            true
        };
        let rest = rest.map(|slots| Poller { slots, position, matched: false });
        (Poller { slots, position: Some(page.through), matched }, rest)
    }
}

fn lock(state: &Mutex<Subscribers>) -> MutexGuard<'_, Subscribers> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
