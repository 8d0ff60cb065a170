//! Delivers keyspace notifications to this process's subscribers, from the change feed.
//!
//! A database is followed from the time when notifications are enabled and a local subscription could
//! match, until no subscription does. Each slot range has one read in flight.
//!
//! **Invariant:** a subscriber gets a partition's notifications in commit order and once each, or is
//! disconnected.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_control::Metadata;
use kvorum_core::limits::DEFAULT_DEADLINE;
use kvorum_core::{
    Error, FeedEntry, FeedPage, FeedRead, Hlc, Identity, KeyspaceId, Layout, Mode, Notification,
    NotifyFlags, Op, Outcome, Publication, Reply, Request, Slot, divide_slots,
};
use kvorum_shard::{Broker, Origin, Preparation};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use crate::handle::Node;
use crate::protocol::NodeView;

/// How long writes may have been notified before this process learns that a database notifies.
const METADATA_LAG: Duration = Duration::from_secs(2);
/// How long after a swap its reader is kept for the subscribers of the old number.
const SWAP_LAG_MS: u64 = 60_000;
/// The pause after a failed read.
const RETRY: Duration = Duration::from_millis(50);
/// After this much delivering, the thread gets as long for other work.
const TIME_SLICE: Duration = Duration::from_millis(2);

/// Starts and stops the followers, as subscriptions and metadata change.
pub(crate) async fn run(node: Node, broker: Broker) {
    let mut changes = node.metadata_changes();
    let mut tasks = JoinSet::new();
    let mut followed: BTreeMap<Database, (AbortHandle, Rc<RefCell<Names>>)> = BTreeMap::new();
    let mut databases = Vec::new();
    let mut was_enabled = false;
    let mut recovery_id = 0;
    loop {
        let preparation = tokio::select! {
            biased;
            preparation = poll_fn(|ctx| broker.poll_interest(ctx.waker())) => Some(Rc::new(preparation)),
            Ok(()) = changes.changed() => None,
        };
        let Some(metadata) = changes.borrow_and_update().clone() else { continue };
        // A recovery may have lost notified writes, and may use their positions again.
        if std::mem::replace(&mut recovery_id, metadata.recovery_id()) != recovery_id {
            for (database, (task, _)) in std::mem::take(&mut followed) {
                task.abort();
                broker.lose_notifications(database.number);
            }
        }
        let known = std::mem::replace(&mut databases, Database::all(&metadata));
        let is_enabled = metadata.settings.contains_key(NotifyFlags::SETTING);
        for database in &databases {
            let old = known.iter().find(|old| old.id == database.id && *old != database);
            let (Some(old), Some(&time_ms)) = (old, metadata.times.swaps.get(&database.id)) else {
                continue;
            };
            // Its reader goes on, since it may not have delivered the last events under the old number.
            let (task, names) = followed.remove(old).unwrap_or_else(|| {
                let names = Names::of(old);
                let follower = Follower {
                    node: node.clone(),
                    broker: broker.clone(),
                    id: old.id,
                    names: Rc::clone(&names),
                };
                (
                    tasks.spawn_local(
                        follower.run(Position::Swapped(time_ms), Arc::clone(&metadata.layout)),
                    ),
                    names,
                )
            });
            names.borrow_mut().swap(database.clone(), time_ms);
            followed.insert(database.clone(), (task, names));
        }
        // Followers outlast the setting, or they would repeat events if it came back at once.
        let is_wanted = |one: &Database, names: &Names| {
            let former = names
                .former
                .as_ref()
                .filter(|(_, until_ms)| node.now().wall_ms < until_ms + SWAP_LAG_MS);
            databases.contains(one)
                && [one]
                    .into_iter()
                    .chain(former.map(|(old, _)| old))
                    .any(|one| broker.is_interested(one.number))
        };
        followed
            .extract_if(.., |one, (_, names)| !is_wanted(one, &names.borrow()))
            .for_each(|(_, (task, _))| task.abort());
        while tasks.try_join_next().is_some() {}
        for database in
            databases.iter().filter(|one| is_enabled && broker.is_interested(one.number))
        {
            followed.entry(database.clone()).or_insert_with(|| {
                let start = match &preparation {
                    Some(preparation) if was_enabled && known.contains(database) => {
                        Position::Head(Rc::clone(preparation))
                    }
                    // Below feature level 6 the time of a swap is unknown.
                    _ if known.iter().any(|old| old.id == database.id && old != database) => {
                        Position::Interrupted
                    }
                    _ => Position::Since(Instant::now()),
                };
                let names = Names::of(database);
                let follower = Follower {
                    node: node.clone(),
                    broker: broker.clone(),
                    id: database.id,
                    names: Rc::clone(&names),
                };
                (tasks.spawn_local(follower.run(start, Arc::clone(&metadata.layout))), names)
            });
        }
        was_enabled = is_enabled;
    }
}

/// A strong keyspace with a database number.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Database {
    id: KeyspaceId,
    number: u16,
    name: Arc<str>,
}

impl Database {
    fn all(metadata: &Metadata) -> Vec<Database> {
        let strong = metadata.layout.keyspaces().iter().filter(|one| one.mode == Mode::Strong);
        strong
            .filter_map(|one| {
                Some(Database { id: one.id, number: one.database?, name: one.name.as_str().into() })
            })
            .collect()
    }
}

/// The number and name of a keyspace, which SWAPDB changes.
struct Names {
    present: Database,
    /// Those before the last swap, and its time.
    former: Option<(Database, u64)>,
}

impl Names {
    fn of(database: &Database) -> Rc<RefCell<Names>> {
        Rc::new(RefCell::new(Names { present: database.clone(), former: None }))
    }

    fn swap(&mut self, database: Database, time_ms: u64) {
        self.former = Some((std::mem::replace(&mut self.present, database), time_ms));
    }

    fn at(&self, time_ms: u64) -> Database {
        let former = self.former.as_ref().filter(|(_, until_ms)| time_ms <= *until_ms);
        former.map_or(&self.present, |(old, _)| old).clone()
    }
}

/// Where a slot range is read from.
#[derive(Clone)]
enum Position {
    /// From now on; subscriptions wait until that position is known.
    Head(#[expect(dead_code, reason = "held until the read has ended")] Rc<Preparation>),
    /// From [`METADATA_LAG`] before this time, because nobody waits.
    Since(Instant),
    /// From the time of a swap, before which nobody was subscribed.
    Swapped(u64),
    /// From the time at which the history resumes after a recovery. Subscribers are disconnected then.
    Interrupted,
    /// From an estimate of that position, or from `head` if the history is shorter.
    Rewound {
        after: Hlc,
        head: Hlc,
    },
    After(Hlc),
}

/// The reader of a slot range.
struct Reader {
    slots: RangeInclusive<Slot>,
    position: Position,
}

/// Reads the feed of one database.
struct Follower {
    node: Node,
    broker: Broker,
    id: KeyspaceId,
    names: Rc<RefCell<Names>>,
}

impl Follower {
    /// `layout` is that of the metadata that named the database. The node's own may not have it yet.
    async fn run(self, start: Position, layout: Arc<Layout>) {
        let mut reads = JoinSet::new();
        for slots in layout.partitions(self.id).filter_map(|one| layout.slots(one)) {
            reads.spawn_local(self.read(Reader { slots, position: start.clone() }, None));
        }
        drop((start, layout));
        let mut busy = Duration::ZERO;
        while let Some(Ok((Reader { slots, position }, outcome))) = reads.join_next().await {
            let page = match outcome {
                Ok(page) => page,
                Err(error) => {
                    let position = self.recover(position, &error);
                    reads.spawn_local(self.read(Reader { slots, position }, Some(RETRY)));
                    continue;
                }
            };
            let (own, rest) = divide_slots(&slots, &page.slots);
            if let Some(slots) = rest {
                let split = Reader { slots, position: position.clone() };
                reads.spawn_local(self.read(split, None));
            }
            for entry in &page.entries {
                self.deliver(entry, &own, &mut busy).await;
            }
            let position = match position {
                Position::Since(since) => {
                    let back_ms = (since.elapsed() + METADATA_LAG).as_millis() as u64;
                    let after = Hlc::from_wall_ms(page.through.wall_ms().saturating_sub(back_ms));
                    Position::Rewound { after, head: page.through }
                }
                Position::Swapped(time_ms) => {
                    let back_ms = self.node.now().wall_ms.saturating_sub(time_ms);
                    let after = Hlc::from_wall_ms(page.through.wall_ms().saturating_sub(back_ms));
                    Position::Rewound { after, head: page.through }
                }
                Position::Interrupted => {
                    self.disconnect(&Error::Compacted);
                    Position::After(page.through)
                }
                _ => Position::After(page.through),
            };
            reads.spawn_local(self.read(Reader { slots: own, position }, None));
        }
    }

    /// Reads the next page of a range, following redirects.
    fn read(
        &self,
        reader: Reader,
        delay: Option<Duration>,
    ) -> impl Future<Output = (Reader, Outcome<FeedPage>)> + use<> {
        let node = self.node.clone();
        let keyspace = self.id;
        let mut read = match reader.position {
            Position::Head(_)
            | Position::Since(_)
            | Position::Swapped(_)
            | Position::Interrupted => FeedRead::head(*reader.slots.start()),
            Position::Rewound { after, .. } | Position::After(after) => {
                FeedRead::after(*reader.slots.start(), after, FeedRead::MAX_WAIT)
            }
        };
        async move {
            if let Some(delay) = delay {
                sleep(delay).await;
            }
            if let Some(cluster) = node.cluster() {
                read = read.fenced(cluster.metadata.version());
            }
            loop {
                let request = Request {
                    identity: Identity::ANONYMOUS,
                    keyspace,
                    op: Op::Feed(read),
                    consistency: None,
                    min_version: None,
                    key: None,
                    deadline: node.now().mono + read.wait + DEFAULT_DEADLINE,
                    layout_version: Request::CURRENT_LAYOUT,
                };
                match node.run(request).await {
                    Ok(Reply::Feed(page)) if page.redirect => read.slot = *page.slots.start(),
                    Ok(Reply::Feed(page)) => return (reader, Ok(*page)),
                    Ok(_) => return (reader, Err(Error::invalid("the reply is not a feed page"))),
                    Err(error) => return (reader, Err(error)),
                }
            }
        }
    }

    /// Where to go on after a failed read.
    fn recover(&self, position: Position, error: &Error) -> Position {
        match (position, error) {
            // The partition takes writes, and keeps no history of them.
            (Position::Head(_) | Position::Since(_), Error::ClockSkew { .. }) => {
                Position::Interrupted
            }
            // Subscriptions do not wait for a partition that has no leader.
            (Position::Head(_), _) => Position::Since(Instant::now()),
            (Position::Rewound { head, .. }, Error::Compacted) => Position::After(head),
            (Position::After(_), Error::Compacted) => {
                self.disconnect(error);
                Position::Since(Instant::now())
            }
            (position, _) => position,
        }
    }

    /// Delivers an entry's notifications for some slots. `busy` is the work since the last pause.
    async fn deliver(&self, entry: &FeedEntry, slots: &RangeInclusive<Slot>, busy: &mut Duration) {
        let notifications = match Notification::of(self.id, &entry.batch) {
            Ok(notifications) => notifications,
            Err(error) => return self.disconnect(&error),
        };
        let leader = Notification::leader(self.id, &entry.batch);
        let database = self.names.borrow().at(entry.time_ms);
        let flags = self.node.cluster().map(|cluster| NotifyFlags::of(&cluster.metadata.settings));
        for one in notifications.iter().filter(|one| slots.contains(&Slot::of(&one.key))) {
            let begun = Instant::now();
            let origin = Arc::new(Origin {
                keyspace: Arc::clone(&database.name),
                // A slice would keep the page alive.
                key: Bytes::copy_from_slice(&one.key),
                time_ms: entry.time_ms,
                leader,
            });
            for (channel, message) in flags.unwrap_or_default().messages(database.number, one) {
                self.broker.notify(&Publication { channel, message, sharded: false }, &origin);
            }
            *busy += begun.elapsed();
            if *busy > TIME_SLICE {
                sleep(std::mem::take(busy)).await;
            }
        }
    }

    fn disconnect(&self, error: &dyn std::error::Error) {
        let Database { number, name, .. } = self.names.borrow().present.clone();
        tracing::warn!(
            "notifications of {name} were lost; disconnecting their subscribers: {error}"
        );
        self.broker.lose_notifications(number);
    }
}
