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
