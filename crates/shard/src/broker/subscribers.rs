//! The subscribers on this process, and their mailboxes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use kvorum_core::limits::MAX_SKEW_MS;
use kvorum_core::{NodeId, Publication};

use super::sources::Source;
use super::topics::{Databases, MAX_SUBSCRIPTIONS, Table, Topic, TopicKind};

/// Bytes of messages that may wait for one subscriber: the hard limit of Redis.
pub const MAX_MAILBOX: usize = 32 << 20;
/// The last bytes of [`MAX_SUBSCRIPTIONS`], which one client must not take from all others.
const RESERVE: usize = 4 << 20;
/// They are for the clients whose subscriptions have at most this many bytes.
const SMALL_CLIENT: usize = 256 << 10;
/// An empty mailbox keeps memory for this many messages.
const IDLE_CAPACITY: usize = 64;

/// A message for one subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The pattern that matched, unless the subscription names the channel.
    pub pattern: Option<Bytes>,
    /// The message, shared by all mailboxes.
    pub publication: Arc<Publication>,
    /// Set for a keyspace notification, which is only for users who may read its key.
    pub origin: Option<Arc<Origin>>,
}

/// The write that a keyspace notification is about.
#[derive(Debug, PartialEq, Eq)]
pub struct Origin {
    /// The name of its keyspace.
    pub keyspace: Arc<str>,
    /// Its key.
    pub key: Bytes,
    /// Its cluster time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The node that executed it, unless that ran release 0.2.
    pub leader: Option<NodeId>,
}

impl Delivery {
    fn weight(&self) -> usize {
        let origin = self.origin.as_ref().map_or(0, |one| size_of::<Origin>() + one.key.len());
        size_of::<Delivery>() + self.publication.weight() + origin
    }
}

/// The clients of a topic, each with the cluster time at which it subscribed.
type Members = BTreeMap<u64, u64>;

#[derive(Debug, Default)]
pub(super) struct Subscribers {
    table: Table<Members>,
    clients: BTreeMap<u64, Client>,
    opened: u64,
    subscriptions: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Client {
    topics: BTreeSet<Topic>,
    /// The weight of `topics`.
    topic_bytes: usize,
    mailbox: VecDeque<Delivery>,
    /// `None` after an overflow.
    bytes: Option<usize>,
    /// The other processes that it has received messages from.
    sources: BTreeSet<Source>,
    /// The version of the mesh when it registered. Its first confirmation has a higher one.
    version: u64,
    waker: Waker,
}

impl Subscribers {
    pub(super) fn open(&mut self, waker: Waker, version: u64) -> u64 {
        self.opened += 1;
        let client = Client {
            topics: BTreeSet::new(),
            topic_bytes: 0,
            mailbox: VecDeque::new(),
            bytes: Some(0),
            sources: BTreeSet::new(),
            version,
            waker,
        };
        self.clients.insert(self.opened, client);
        self.opened
    }

    /// Removes a client that has no subscriptions.
    pub(super) fn close(&mut self, id: u64) {
        self.clients.remove(&id);
    }

    pub(super) fn has_room(&self, id: u64, topics: &[Topic]) -> bool {
        let new = topics.iter().filter(|topic| !self.has(id, topic));
        let added: usize = new.map(Topic::weight).sum();
        let own = self.clients.get(&id).map_or(0, |client| client.topic_bytes) + added;
        let reserve = if own > SMALL_CLIENT { RESERVE } else { 0 };
        added == 0 || self.bytes + added + reserve <= MAX_SUBSCRIPTIONS
    }

    /// Returns the topic's new number of subscribers, if it has changed.
    pub(super) fn add(&mut self, id: u64, topic: &Topic, now_ms: u64) -> Option<u32> {
        let topic = self.has_room(id, std::slice::from_ref(topic)).then(|| topic.detached())?;
        let client = self.clients.get_mut(&id)?;
        client.topics.insert(topic.clone()).then_some(())?;
        client.topic_bytes += topic.weight();
        self.subscriptions += 1;
        self.bytes += topic.weight();
        let ids = self.table.of_mut(topic.kind).entry(topic.name).or_default();
        ids.insert(id, now_ms);
        Some(count(ids))
    }

    /// Returns the topic's new number of subscribers, if it has changed.
    pub(super) fn remove(&mut self, id: u64, topic: &Topic) -> Option<u32> {
        let client = self.clients.get_mut(&id)?;
        client.topics.take(topic)?;
        client.topic_bytes -= topic.weight();
        self.subscriptions -= 1;
        self.bytes -= topic.weight();
        let names = self.table.of_mut(topic.kind);
        let ids = names.get_mut(&topic.name)?;
        ids.remove(&id);
        let left = count(ids);
        if left == 0 {
            names.remove(&topic.name);
        }
        Some(left)
    }

    /// Puts a message in the mailboxes of its subscribers, and returns their number.
    pub(super) fn deliver(
        &mut self,
        publication: &Publication,
        origin: Option<&Arc<Origin>>,
        source: Option<Source>,
    ) -> u64 {
        let Publication { channel, message, sharded } = publication;
        let mut copy = None;
        let mut receivers = 0;
        for (pattern, ids) in self.table.matching(channel, *sharded) {
            // A slice would keep a whole frame or read buffer alive.
            let publication = copy.get_or_insert_with(|| {
                let [channel, message] = [channel, message].map(|one| Bytes::copy_from_slice(one));
                Arc::new(Publication { channel, message, sharded: *sharded })
            });
            receivers += u64::from(count(ids));
            for (id, since_ms) in ids {
                // The feed may lag; the clocks of the leader and this node may differ.
                if origin.is_none_or(|origin| origin.time_ms + 2 * MAX_SKEW_MS >= *since_ms)
                    && let Some(client) = self.clients.get_mut(id)
                {
                    let pattern = pattern.cloned();
                    let publication = Arc::clone(publication);
                    client.sources.extend(source);
                    client.push(Delivery { pattern, publication, origin: origin.cloned() });
                }
            }
        }
        receivers
    }

    /// Treats the mailboxes that may have missed a database's notifications as overflowed.
    pub(super) fn overflow(&mut self, database: u16) {
        let is_affected = |topic: &Topic| {
            topic
                .databases()
                .is_some_and(|own| [Databases::All, Databases::One(database)].contains(&own))
        };
        self.disconnect(|client| client.topics.iter().any(is_affected));
    }

    /// Disconnects the subscribers from before a version, because messages of unknown channels are missing.
    pub(super) fn lose_messages(&mut self, before: u64) {
        self.disconnect(|client| !client.topics.is_empty() && client.version < before);
    }

    /// Disconnects the subscribers that have received messages from a process that is lost.
    pub(super) fn lose_source(&mut self, source: Source) {
        self.disconnect(|client| !client.topics.is_empty() && client.sources.contains(&source));
        self.forget_source(source);
    }

    pub(super) fn forget_source(&mut self, source: Source) {
        for client in self.clients.values_mut() {
            client.sources.remove(&source);
        }
    }

    fn disconnect(&mut self, is_affected: impl Fn(&Client) -> bool) {
        for client in self.clients.values_mut().filter(|client| is_affected(client)) {
            client.bytes = None;
            client.mailbox = VecDeque::new();
            client.waker.wake_by_ref();
        }
    }

    pub(super) fn pop(&mut self, id: u64) -> Option<Delivery> {
        let client = self.clients.get_mut(&id)?;
        let delivery = client.mailbox.pop_front()?;
        client.bytes = client.bytes.map(|bytes| bytes - delivery.weight());
        if client.mailbox.is_empty() {
            client.mailbox.shrink_to(IDLE_CAPACITY);
        }
        Some(delivery)
    }

    pub(super) fn backlog(&self, id: u64) -> Option<usize> {
        self.clients.get(&id)?.bytes
    }

    fn has(&self, id: u64, topic: &Topic) -> bool {
        self.clients.get(&id).is_some_and(|client| client.topics.contains(topic))
    }

    pub(super) fn topics(&self, id: u64) -> Vec<Topic> {
        self.clients.get(&id).into_iter().flat_map(|client| &client.topics).cloned().collect()
    }

    pub(super) fn receivers(&self, channel: &[u8], sharded: bool) -> u64 {
        self.table.matching(channel, sharded).map(|(_, ids)| u64::from(count(ids))).sum()
    }

    pub(super) fn count(&self, topic: &Topic) -> u64 {
        self.table.get(topic).map_or(0, count).into()
    }

    /// Every topic with its number of subscribers.
    pub(super) fn counts(&self) -> impl Iterator<Item = (Topic, u32)> {
        TopicKind::ALL.into_iter().flat_map(|kind| {
            let names = self.table.of(kind).iter();
            names.map(move |(name, ids)| (Topic { kind, name: name.clone() }, count(ids)))
        })
    }

    pub(super) const fn table(&self) -> &Table<Members> {
        &self.table
    }

    pub(super) const fn subscriptions(&self) -> usize {
        self.subscriptions
    }
}

impl Client {
    fn push(&mut self, delivery: Delivery) {
        let Some(before) = self.bytes else { return };
        self.bytes = Some(before + delivery.weight()).filter(|bytes| *bytes <= MAX_MAILBOX);
        if self.bytes.is_some() {
            self.mailbox.push_back(delivery);
        } else {
            self.mailbox = VecDeque::new();
        }
        // Each further mebibyte wakes it too, so that it can give up when memory is short.
        if before == 0 || self.bytes.is_none_or(|bytes| bytes >> 20 != before >> 20) {
            self.waker.wake_by_ref();
        }
    }
}

fn count(ids: &Members) -> u32 {
    u32::try_from(ids.len()).unwrap_or(u32::MAX)
}
