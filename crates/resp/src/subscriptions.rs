//! The subscriptions of a connection, and the delivery of their messages.

use std::rc::Rc;

use kvorum_core::{CHANNELS, Verbs};
use kvorum_node::{Broker, Delivery, MAX_MAILBOX, Origin, Subscriber, Topic, TopicKind};

use crate::clients::Entry;
use crate::encoder::{Encoder, Version};
use crate::principal::Principal;

/// Bytes of messages that may wait for a subscriber while the node's client buffers are full.
pub(crate) const MIN_MAILBOX: usize = 1 << 20;

/// The pub/sub state of one connection.
#[derive(Default)]
pub(crate) struct Subscriptions {
    /// Present while it has any.
    subscriber: Option<Subscriber>,
    counts: Counts,
    /// Messages wait, because they must not precede the reply to a SUBSCRIBE.
    held: bool,
    /// The revision of the principal whose permissions were checked last.
    checked: Option<u64>,
    /// Each PUBLISH that waits for earlier commands holds a clone.
    publishing: Rc<()>,
    /// What is known of the delivery of the messages that it has published.
    pub(crate) sent: crate::pubsub::Sent,
    /// Found while unsubscribing, and reported by the next delivery.
    eviction: Option<Eviction>,
}

/// The number of subscriptions of each kind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) channels: usize,
    pub(crate) patterns: usize,
    pub(crate) shards: usize,
}

/// Why a subscriber is disconnected.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Eviction {
    /// Too many messages wait for it.
    Slow,
    /// Its user may no longer read one of its channels.
    Revoked,
}

impl Counts {
    pub(crate) const fn any(self) -> bool {
        self.channels + self.patterns + self.shards > 0
    }

    /// The count that a confirmation states: shard channels are counted apart.
    const fn stated(self, kind: TopicKind) -> usize {
        match kind {
            TopicKind::Channel | TopicKind::Pattern => self.channels + self.patterns,
            TopicKind::Shard => self.shards,
        }
    }

    const fn of(&mut self, kind: TopicKind) -> &mut usize {
        match kind {
            TopicKind::Channel => &mut self.channels,
            TopicKind::Pattern => &mut self.patterns,
            TopicKind::Shard => &mut self.shards,
        }
    }
}

impl Subscriptions {
    pub(crate) const fn counts(&self) -> Counts {
        self.counts
    }

    /// Subscribes, and returns the count for each topic's confirmation. Messages are held until
    /// [`Subscriptions::release`]. `None` if the node's table has no room for all of them.
    pub(crate) fn add(
        &mut self,
        topics: &[Topic],
        broker: &Broker,
        entry: &Entry,
        now_ms: u64,
    ) -> Option<Vec<usize>> {
        let subscriber = self.subscriber.take().unwrap_or_else(|| broker.subscriber(entry.waker()));
        let counts = subscriber.subscribe_all(topics, now_ms).map(|new| {
            let add = |(topic, is_new): (&Topic, bool)| {
                *self.counts.of(topic.kind) += usize::from(is_new);
                self.counts.stated(topic.kind)
            };
            topics.iter().zip(new).map(add).collect()
        });
        self.subscriber = self.counts.any().then_some(subscriber);
        (self.held, self.checked) = (counts.is_some(), None);
        counts
    }

    pub(crate) const fn release(&mut self) {
        self.held = false;
    }

    /// Unsubscribes, and returns the count for the confirmation.
    pub(crate) fn remove(&mut self, topic: &Topic) -> usize {
        if self.subscriber.as_ref().is_some_and(|subscriber| subscriber.unsubscribe(topic)) {
            *self.counts.of(topic.kind) -= 1;
        }
        self.count(topic.kind)
    }

    /// Follows [`Subscriptions::remove`]: writes the messages that must precede the confirmation.
    pub(crate) fn finish_removal(
        &mut self,
        out: &mut Encoder,
        principal: &mut Principal,
        announces: &dyn Fn(&Origin) -> bool,
    ) {
        self.eviction = self.deliver(out, MAX_MAILBOX, principal, false, announces).err();
        self.subscriber.take_if(|_| !self.counts.any());
    }

    /// The count for a confirmation of this kind.
    pub(crate) const fn count(&self, kind: TopicKind) -> usize {
        self.counts.stated(kind)
    }

    pub(crate) fn topics(&self) -> Vec<Topic> {
        self.subscriber.as_ref().map(Subscriber::topics).unwrap_or_default()
    }

    /// Bytes of the messages that wait.
    pub(crate) fn backlog(&self) -> usize {
        self.subscriber.as_ref().and_then(Subscriber::backlog).unwrap_or(0)
    }

    /// A token to hold while a PUBLISH waits.
    pub(crate) fn begin_publish(&self) -> Rc<()> {
        Rc::clone(&self.publishing)
    }

    pub(crate) fn is_publishing(&self) -> bool {
        Rc::strong_count(&self.publishing) > 1
    }

    /// Whether [`Subscriptions::deliver`] may have anything to write or report.
    pub(crate) const fn needs_delivery(&self) -> bool {
        self.counts.any() || self.eviction.is_some()
    }

    /// Writes waiting messages until `out` holds `limit` bytes.
    ///
    /// # Errors
    /// The connection must be closed.
    pub(crate) fn deliver(
        &mut self,
        out: &mut Encoder,
        limit: usize,
        principal: &mut Principal,
        node_is_full: bool,
        announces: &dyn Fn(&Origin) -> bool,
    ) -> Result<(), Eviction> {
        if let Some(eviction) = self.eviction.take() {
            return Err(eviction);
        }
        let Some(subscriber) = &self.subscriber else { return Ok(()) };
        principal.renew();
        if self.checked != Some(principal.revision()) {
            let is_open =
                !principal.is_unauthenticated() && principal.identity().permissions().is_none();
            if !is_open && !subscriber.topics().iter().all(|topic| may_read(principal, topic)) {
                return Err(Eviction::Revoked);
            }
            self.checked = Some(principal.revision());
        }
        while !self.held
            && out.len() < limit
            && let Some(delivery) = subscriber.next_message()
        {
            let is_readable =
                |of: &Origin| principal.identity().may(&of.keyspace, &of.key, Verbs::READ);
            if delivery
                .origin
                .as_deref()
                .is_none_or(|origin| is_readable(origin) && announces(origin))
            {
                write_message(&delivery, out);
            }
        }
        match subscriber.backlog() {
            Some(bytes) if !node_is_full || bytes <= MIN_MAILBOX => Ok(()),
            _ => Err(Eviction::Slow),
        }
    }
}

/// Whether a user may read every channel of a topic.
pub(crate) fn may_read(principal: &Principal, topic: &Topic) -> bool {
    !principal.is_unauthenticated()
        && principal.identity().may(CHANNELS, &topic.prefix(), Verbs::READ)
}

/// Begins a message or confirmation of `items` items, the first being `kind`.
pub(crate) fn begin_push(out: &mut Encoder, kind: &str, items: usize) {
    match out.version {
        Version::Resp2 => out.array(items),
        Version::Resp3 => out.push(items),
    }
    out.bulk(kind.as_bytes());
}

fn write_message(Delivery { pattern, publication, .. }: &Delivery, out: &mut Encoder) {
    match pattern {
        Some(pattern) => {
            begin_push(out, "pmessage", 4);
            out.bulk(pattern);
        }
        None => begin_push(out, if publication.sharded { "smessage" } else { "message" }, 3),
    }
    out.bulk(&publication.channel);
    out.bulk(&publication.message);
}
