//! Pub/sub and the script cache: soft state that every node and gateway shares with all the others.
//!
//! Nothing here is logged. Each process streams its subscription counts, messages and scripts to
//! each peer ([`mesh`]), starting over whenever the route changes. So a publisher's node knows where
//! a message is wanted, and by how many.
//!
//! **Invariant:** the messages of one process reach a subscriber in order and at most once.
//!
//! **Invariant:** a subscriber that has missed a message of a process gets no later one.

mod backlog;
mod committed;
mod epochs;
mod inquiries;
mod interest;
mod mesh;
mod message;
mod scripts;
mod sources;
mod subscribers;
mod topics;

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Mono, NodeId, Now, Publication, limits};

#[cfg(test)]
pub(crate) use self::backlog::RESEND_TIMEOUT;
pub use self::committed::DELIVERY_TIMEOUT;
pub(crate) use self::committed::MessageId;
use self::interest::Interest;
use self::mesh::Mesh;
#[cfg(test)]
pub(crate) use self::message::Position;
pub(crate) use self::message::{BrokerMessage, StreamItem};
#[cfg(test)]
pub(crate) use self::scripts::Script;
use self::scripts::Scripts;
use self::scripts::Sha;
use self::sources::{Order, Sources};
use self::subscribers::Subscribers;
pub use self::subscribers::{Delivery, MAX_MAILBOX, Origin};
pub use self::topics::{Databases, MAX_SUBSCRIPTIONS, Topic, TopicKind};

/// The longest channel name or pattern, in bytes.
pub const MAX_CHANNEL: usize = limits::MAX_KEY;
/// How long a confirmation waits for a peer. One that misses it is not waited for until it answers.
pub(crate) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the broker of one process. Sessions call it from any thread, and the shard
/// carries its traffic.
#[derive(Clone, Debug, Default)]
pub struct Broker(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// See [`Broker::needs_turn`], which is asked after every command and so must not lock.
    needs_turn: AtomicBool,
    describer: OnceLock<inquiries::Describer>,
}

struct Locked<'a> {
    state: MutexGuard<'a, State>,
    needs_turn: &'a AtomicBool,
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        self.needs_turn.store(self.state.mesh.has_news(), Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct State {
    subscribers: Subscribers,
    interest: Interest,
    scripts: Scripts,
    mesh: Mesh,
    sources: Sources,
    delivered: committed::Delivered,
    confirmations: VecDeque<Confirmation>,
    /// The version of the last confirmation that has ended.
    confirmed: u64,
    /// A peer that has acknowledged this version has sent the scripts that were asked for.
    scripts_version: u64,
    published: u64,
}

impl State {
    /// Returns the number of subscribers on this process and on the others.
    fn publish(&mut self, id: Option<MessageId>, publication: &Publication) -> (u64, u64) {
        if publication.channel.len() > MAX_CHANNEL {
            return (0, 0);
        }
        self.published += 1;
        let is_new = self.delivered.admit(id);
        let here = if is_new { self.subscribers.deliver(publication, None, None) } else { 0 };
        (here, self.mesh.publish(id, publication))
    }

    fn announce(&mut self, topic: &Topic, count: u32, begun: bool) {
        self.interest.count(topic, begun);
        self.mesh.broadcast(&StreamItem::Count { topic: topic.detached(), count });
    }

    /// Disconnects the subscribers that may have missed the messages before a sequence number.
    fn disconnect_after(&mut self, order: Order) {
        match order {
            Order::Repeated | Order::Expected => {}
            Order::AfterGap => self.subscribers.lose_messages(u64::MAX),
            // One that still waits for its confirmation has been promised no message yet.
            Order::AfterUnknown => self.subscribers.lose_messages(self.confirmed),
        }
    }
}

/// A caller that waits until the peers have acknowledged a version.
#[derive(Debug)]
struct Confirmation {
    version: u64,
    /// Set at the end of the turn.
    deadline: Option<Mono>,
    waker: Waker,
}

/// Whose subscribers count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those of this node or gateway.
    Process,
    /// All.
    Cluster,
}

/// Statistics of one process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerStats {
    /// Subscriptions of its clients.
    pub subscriptions: usize,
    /// Messages that its clients have published.
    pub published: u64,
    /// Messages dropped because the queue to a peer was full.
    pub dropped: u64,
    /// Cached scripts.
    pub scripts: usize,
    /// Their size.
    pub script_bytes: usize,
}

impl Broker {
    fn lock(&self) -> Locked<'_> {
        let state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        Locked { state, needs_turn: &self.0.needs_turn }
    }

    /// Registers a client. `waker` is woken when its mailbox stops being empty, or overflows.
    #[must_use]
    pub fn subscriber(&self, waker: Waker) -> Subscriber {
        let state = &mut *self.lock();
        Subscriber { id: state.subscribers.open(waker, state.mesh.version()), broker: self.clone() }
    }

    /// Sends a message to its subscribers in the whole cluster, and returns their number.
    pub fn publish(&self, publication: &Publication) -> u64 {
        let (here, elsewhere) = self.lock().publish(None, publication);
        here + elsewhere
    }

    /// The same for the messages of a script or transaction, between which no other may come. Returns
    /// whether another process has a subscriber.
    pub(crate) fn publish_committed(&self, messages: &[(Option<MessageId>, Publication)]) -> bool {
        let state = &mut *self.lock();
        messages.iter().map(|(id, publication)| state.publish(*id, publication).1).sum::<u64>() > 0
    }

    /// Asks the peers to acknowledge the messages so far. Returns the mark for [`Broker::has_delivered`].
    #[must_use]
    pub fn ask_for_delivery(&self) -> u64 {
        self.lock().mesh.next_version()
    }

    /// Whether the messages before a mark are in the mailboxes of their subscribers.
    #[must_use]
    pub fn has_delivered(&self, mark: u64) -> bool {
        self.lock().mesh.has_delivered(mark)
    }

    /// What [`Broker::publish`] would return.
    #[must_use]
    pub fn receivers(&self, channel: &[u8], sharded: bool) -> u64 {
        if channel.len() > MAX_CHANNEL {
            return 0;
        }
        let state = self.lock();
        let remote = state.mesh.tables().map(|table| table.receivers(channel, sharded));
        remote.sum::<u64>() + state.subscribers.receivers(channel, sharded)
    }

    /// The number of subscribers of exactly this topic.
    #[must_use]
    pub fn subscribers(&self, topic: &Topic, scope: Scope) -> u64 {
        let state = self.lock();
        let remote = state
            .mesh
            .tables()
            .filter(|_| scope == Scope::Cluster)
            .filter_map(|table| table.get(topic));
        remote.sum::<u64>() + state.subscribers.count(topic)
    }

    /// The names of one kind that have a subscriber.
    #[must_use]
    pub fn names(&self, kind: TopicKind, scope: Scope) -> BTreeSet<Bytes> {
        let state = self.lock();
        let remote = state
            .mesh
            .tables()
            .filter(|_| scope == Scope::Cluster)
            .flat_map(|table| table.of(kind).keys());
        remote.chain(state.subscribers.table().of(kind).keys()).cloned().collect()
    }

    /// How many names of one kind have a subscriber on this process.
    #[must_use]
    pub fn local_names(&self, kind: TopicKind) -> usize {
        self.lock().subscribers.table().of(kind).len()
    }

    /// Whether a publisher should [confirm](Broker::confirm) first, because a peer's subscriptions
    /// are still arriving or too many messages are in flight to it.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.lock().mesh.is_busy()
    }

    /// Wakes `waker` once the peers have processed everything so far, or after a timeout. Returns
    /// false, and does not wake it, if there is nobody to wait for.
    #[must_use]
    pub fn confirm(&self, waker: &Waker) -> bool {
        let state = &mut *self.lock();
        let version = state.mesh.next_version();
        let waits = !state.mesh.has_confirmed(version);
        if waits {
            let confirmation = Confirmation { version, deadline: None, waker: waker.clone() };
            state.confirmations.push_back(confirmation);
        } else {
            state.confirmed = version;
        }
        waits
    }

    /// Delivers a keyspace notification to the subscribers on this process only.
    pub fn notify(&self, publication: &Publication, origin: &Arc<Origin>) {
        self.lock().subscribers.deliver(publication, Some(origin), None);
    }

    /// Delivers a message to the subscribers on this process only.
    pub fn publish_locally(&self, publication: &Publication) {
        self.lock().subscribers.deliver(publication, None, None);
    }

    /// Disconnects the subscribers that may have missed notifications of a database.
    pub fn lose_notifications(&self, database: u16) {
        self.lock().subscribers.overflow(database);
    }

    /// Whether a subscription on this process may match the notifications of a database.
    #[must_use]
    pub fn is_interested(&self, database: u16) -> bool {
        self.lock().interest.includes(database)
    }

    /// Ready when [`Broker::is_interested`] may have changed. For the one task that notifies.
    pub fn poll_interest(&self, waker: &Waker) -> Poll<Preparation> {
        let changed = self.lock().interest.take_change(waker);
        if changed { Poll::Ready(Preparation(self.clone())) } else { Poll::Pending }
    }

    /// Wakes `waker` once the subscriptions so far get the notifications of all later writes. Returns
    /// false, and does not wake it, if they do already.
    #[must_use]
    pub fn await_notifier(&self, waker: &Waker) -> bool {
        self.lock().interest.wait(waker)
    }

    /// The source of a cached script, by its SHA-1 in lower-case hex.
    #[must_use]
    pub fn script(&self, sha: &[u8]) -> Option<Bytes> {
        self.lock().scripts.get(&Sha::try_from(sha).ok()?)
    }

    /// Whether it has every script that its connected peers had when they connected.
    #[must_use]
    pub fn has_scripts(&self) -> bool {
        let state = self.lock();
        state.mesh.is_started() && state.mesh.has_confirmed(state.scripts_version)
    }

    /// Caches a script everywhere. One that is `loaded` (SCRIPT LOAD) is evicted after all others.
    pub fn cache_script(&self, sha: &[u8], source: &[u8], loaded: bool, now: Now) {
        let state = &mut *self.lock();
        let Ok(sha) = Sha::try_from(sha) else { return };
        if !loaded && state.scripts.get(&sha).is_some() {
            return;
        }
        let script = state.scripts.add(sha, source, loaded, now.wall_ms);
        state.mesh.broadcast(&StreamItem::Script(script));
    }

    /// Empties the script cache everywhere.
    pub fn flush_scripts(&self, now: Now) {
        let state = &mut *self.lock();
        let up_to_ms = state.scripts.flush(now.wall_ms);
        state.mesh.broadcast(&StreamItem::Flush { up_to_ms });
    }

    /// Statistics for metrics and INFO.
    #[must_use]
    pub fn stats(&self) -> BrokerStats {
        let state = self.lock();
        let (scripts, script_bytes) = state.scripts.size();
        BrokerStats {
            subscriptions: state.subscribers.subscriptions(),
            published: state.published,
            dropped: state.mesh.dropped(),
            scripts,
            script_bytes,
        }
    }

    /// Whether something was queued for a peer since the last turn of the shard.
    #[must_use]
    pub fn needs_turn(&self) -> bool {
        self.0.needs_turn.load(Ordering::Relaxed)
    }

    /// Whether it exchanges messages with peers.
    pub(crate) fn is_started(&self) -> bool {
        self.lock().mesh.is_started()
    }

    /// Starts the exchange with the connected peers, or starts it over if `relays` has changed.
    pub(crate) fn start(
        &self,
        me: NodeId,
        process: u64,
        relays: bool,
        connected: impl Iterator<Item = NodeId>,
    ) {
        self.lock().mesh.start(me, process, relays, connected);
    }

    /// Tells the peers that this process stops on purpose, so that they expect no more messages.
    pub(crate) fn leave(&self) {
        self.lock().mesh.leave();
    }

    /// A link has come up or is lost.
    pub(crate) fn on_link(&self, node: NodeId, up: bool) {
        self.lock().mesh.on_link(node, up);
    }

    /// Takes a message from a connected peer.
    pub(crate) fn receive(&self, link: NodeId, message: BrokerMessage) {
        let state = &mut *self.lock();
        let Some((path, item)) = state.mesh.receive(link, message) else { return };
        match item {
            StreamItem::Publish(publication) => {
                state.subscribers.deliver(&publication, None, None);
            }
            StreamItem::Numbered { sequence, id, publication, .. } => {
                let Some(source) = state.mesh.source(path) else { return };
                let order = state.sources.on_message(source, sequence);
                state.disconnect_after(order);
                if order != Order::Repeated && state.delivered.admit(id) {
                    // If a leader is lost, the next one publishes what its clients were not told of.
                    state.subscribers.deliver(&publication, None, id.is_none().then_some(source));
                }
            }
            StreamItem::Next { sequence, is_last, .. } => {
                let Some(source) = state.mesh.source(path) else { return };
                let order = state.sources.on_next(source, sequence, is_last);
                state.disconnect_after(order);
                if is_last {
                    state.subscribers.forget_source(source);
                }
            }
            StreamItem::Script(script) => state.scripts.insert(script),
            StreamItem::Flush { up_to_ms } => state.scripts.flush_up_to(up_to_ms),
            StreamItem::Offer { flushed_ms } => {
                state.scripts.flush_up_to(flushed_ms);
                state.mesh.answer(path, StreamItem::Cached(state.scripts.inventory()));
                state.scripts_version = state.mesh.next_version();
            }
            StreamItem::Cached(theirs) => {
                for script in state.scripts.missing_from(&theirs) {
                    state.mesh.send(path.peer, StreamItem::Script(script));
                }
            }
            // The mesh has consumed these.
            StreamItem::Open { .. }
            | StreamItem::Count { .. }
            | StreamItem::Sync(_)
            | StreamItem::Synced(_) => {}
        }
    }

    /// Opens new streams, ends the confirmations that are due, and offers `send` the queued
    /// messages of each link until it refuses one.
    pub(crate) fn end_of_turn(&self, now: Mono, send: impl FnMut(NodeId, &BrokerMessage) -> bool) {
        let State { subscribers, scripts, mesh, sources, confirmations, confirmed, .. } =
            &mut *self.lock();
        for peer in mesh.reroute() {
            for (topic, count) in subscribers.counts() {
                mesh.send(peer, StreamItem::Count { topic, count });
            }
            mesh.send(peer, StreamItem::Offer { flushed_ms: scripts.flushed_ms() });
        }
        mesh.send_backlogs(now);
        for source in sources.take_lost(now, |source| mesh.has_stream(source)) {
            subscribers.lose_source(source);
        }
        for new in confirmations.iter_mut().rev().take_while(|one| one.deadline.is_none()) {
            new.deadline = Some(now + CONFIRM_TIMEOUT);
        }
        while let Some(done) = confirmations
            .pop_front_if(|one| one.deadline <= Some(now) || mesh.has_confirmed(one.version))
        {
            mesh.stop_waiting(done.version);
            *confirmed = done.version.max(*confirmed);
            done.waker.wake();
        }
        mesh.flush(send);
    }

    /// When the oldest confirmation, or the wait for a lost stream, times out.
    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        let state = self.lock();
        let confirmation = state.confirmations.front().and_then(|oldest| oldest.deadline);
        confirmation.into_iter().chain(state.sources.deadline()).min()
    }
}

/// Holds back [`Broker::await_notifier`] until it is dropped.
#[derive(Debug)]
pub struct Preparation(Broker);

impl Drop for Preparation {
    fn drop(&mut self) {
        self.0.lock().interest.prepared();
    }
}

/// One client's subscriptions and mailbox. Dropping it ends them.
#[derive(Debug)]
pub struct Subscriber {
    broker: Broker,
    id: u64,
}

impl Subscriber {
    /// Subscribes to a topic at a cluster time. False if it has done so before, or there is no room.
    pub fn subscribe(&self, topic: &Topic, now_ms: u64) -> bool {
        self.subscribe_all(std::slice::from_ref(topic), now_ms).is_some_and(|new| new == [true])
    }

    /// Subscribes to all topics, and tells which are new. `None` if that would exceed [`MAX_SUBSCRIPTIONS`].
    #[must_use]
    pub fn subscribe_all(&self, topics: &[Topic], now_ms: u64) -> Option<Vec<bool>> {
        let state = &mut *self.broker.lock();
        state.subscribers.has_room(self.id, topics).then_some(())?;
        let subscribe = |topic| {
            let count = state.subscribers.add(self.id, topic, now_ms);
            count.inspect(|count| state.announce(topic, *count, true)).is_some()
        };
        Some(topics.iter().map(subscribe).collect())
    }

    /// Ends a subscription. False if there is none.
    pub fn unsubscribe(&self, topic: &Topic) -> bool {
        let state = &mut *self.broker.lock();
        let count = state.subscribers.remove(self.id, topic);
        count.inspect(|count| state.announce(topic, *count, false)).is_some()
    }

    /// Its subscriptions.
    #[must_use]
    pub fn topics(&self) -> Vec<Topic> {
        self.broker.lock().subscribers.topics(self.id)
    }

    /// Takes the oldest message of its mailbox.
    #[must_use]
    pub fn next_message(&self) -> Option<Delivery> {
        self.broker.lock().subscribers.pop(self.id)
    }

    /// The bytes in its mailbox; `None` once it has exceeded [`MAX_MAILBOX`] and lost messages.
    #[must_use]
    pub fn backlog(&self) -> Option<usize> {
        self.broker.lock().subscribers.backlog(self.id)
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for topic in self.topics() {
            self.unsubscribe(&topic);
        }
        self.broker.lock().subscribers.close(self.id);
    }
}
