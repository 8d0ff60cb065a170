//! Which databases' keyspace notifications the local subscribers could receive.
//!
//! A follower outside the shard reads those databases' feeds. A new subscription is confirmed only
//! once the follower has a position to start from.

use std::collections::BTreeMap;
use std::task::Waker;

use super::topics::{Databases, Topic};

#[derive(Debug, Default)]
pub(super) struct Interest {
    subscriptions: BTreeMap<Databases, usize>,
    follower: Option<Waker>,
    /// The follower has not seen the current set of databases.
    changed: bool,
    /// The changes that it has seen and is still preparing for.
    preparing: usize,
    waiting: Vec<Waker>,
}

impl Interest {
    /// Counts a subscription that has begun or ended.
    pub(super) fn count(&mut self, topic: &Topic, begun: bool) {
        let Some(databases) = topic.databases() else { return };
        let before = self.subscriptions.remove(&databases).unwrap_or(0);
        let count = if begun { before + 1 } else { before.saturating_sub(1) };
        if count > 0 {
            self.subscriptions.insert(databases, count);
        }
        if before == 0 || count == 0 {
            self.changed = true;
            self.follower.iter().for_each(Waker::wake_by_ref);
        }
    }

    pub(super) fn includes(&self, database: u16) -> bool {
        [Databases::All, Databases::One(database)]
            .iter()
            .any(|one| self.subscriptions.contains_key(one))
    }

    /// Whether there is a change, which the follower must then [finish](Self::prepared).
    pub(super) fn take_change(&mut self, follower: &Waker) -> bool {
        self.follower = Some(follower.clone());
        self.preparing += usize::from(self.changed);
        std::mem::take(&mut self.changed)
    }

    pub(super) fn prepared(&mut self) {
        self.preparing -= 1;
        if self.is_served() {
            self.waiting.drain(..).for_each(Waker::wake);
        }
    }

    /// Whether `waker` has to wait for the follower.
    pub(super) fn wait(&mut self, waker: &Waker) -> bool {
        let waits = !self.is_served();
        self.waiting.extend(waits.then(|| waker.clone()));
        waits
    }

    const fn is_served(&self) -> bool {
        self.follower.is_none() || !self.changed && self.preparing == 0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_core::Publication;

    use super::*;
    use crate::{Broker, Origin, Subscriber, TopicKind};

    fn subscribe(broker: &Broker, channel: &'static str, now_ms: u64) -> Subscriber {
        let subscriber = broker.subscriber(Waker::noop().clone());
        assert!(
            subscriber.subscribe(&Topic { kind: TopicKind::Channel, name: channel.into() }, now_ms)
        );
        subscriber
    }

    #[test]
    fn first_database_subscription_waits_for_notifier() {
        let broker = Broker::default();
        let waker = Waker::noop();
        let _news = subscribe(&broker, "news", 0);
        assert!(broker.poll_interest(waker).is_pending());
        let first = subscribe(&broker, "__keyspace@3__:a", 0);
        assert!(broker.await_notifier(waker));
        let preparation = broker.poll_interest(waker);
        assert!(
            broker.is_interested(3) && !broker.is_interested(0) && broker.await_notifier(waker)
        );
        drop(preparation);
        let second = subscribe(&broker, "__keyevent@3__:del", 0);
        assert!(!broker.await_notifier(waker));
        drop((first, second));
        assert!(broker.poll_interest(waker).is_ready() && !broker.is_interested(3));
    }

    #[test]
    fn a_lagging_notification_skips_newer_subscriptions() {
        let broker = Broker::default();
        let channel = "__keyspace@0__:a";
        let [old, new] = [5_000, 9_000].map(|now_ms| subscribe(&broker, channel, now_ms));
        let origin = Arc::new(Origin {
            keyspace: "default".into(),
            key: "a".into(),
            time_ms: 6_000,
            leader: None,
        });
        let publication =
            Publication { channel: channel.into(), message: "set".into(), sharded: false };
        broker.notify(&publication, &origin);
        assert_eq!(old.next_message().unwrap().origin, Some(origin));
        assert_eq!(new.next_message(), None);
    }

    #[test]
    fn lost_notifications_disconnect_only_that_databases_subscribers() {
        let broker = Broker::default();
        let all =
            ["__keyspace@0__:a", "__keyspace@1__:a", "a"].map(|name| subscribe(&broker, name, 0));
        broker.lose_notifications(1);
        assert_eq!(all.each_ref().map(Subscriber::backlog), [Some(0), None, Some(0)]);
    }
}
