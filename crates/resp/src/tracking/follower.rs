//! Reads the change feeds of the keyspaces that tracking clients use, once for all of them.
//!
//! **Invariant:** while a feed is live, every change reaches the tracker. Any failure ends that, and
//! invalidates everything. Reads are linearizable, so a node or leader that is cut off soon fails one.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::limits::DEFAULT_DEADLINE;
use kvorum_core::{
    EventKind, FeedPage, FeedRead, Hlc, Identity, KeyspaceId, Layout, Mono, Op, Outcome, Reply,
    Request, Slot, divide_slots, mutated,
};
use kvorum_node::{CallId, Port};

use super::broadcast_keyspaces;
use super::tracker::{Change, FeedState, Table, Tracker};
use crate::mutation::Mutation;

/// How long the leader holds a read if nothing changes.
const WAIT: Duration = Duration::from_secs(1);
/// The pause after a failure.
const RETRY: Duration = Duration::from_millis(400);
/// A feed that nobody has used for so long is dropped.
const LINGER: Duration = Duration::from_secs(10);

pub(crate) struct Follower {
    tracker: Arc<Tracker>,
    #[cfg_attr(not(feature = "mutations"), allow(dead_code))]
    mutation: Option<Mutation>,
    feeds: BTreeMap<KeyspaceId, Progress>,
    reads: BTreeMap<CallId, Read>,
}

struct Progress {
    /// When to ask for the current positions; `None` while there are reads.
    start_at: Option<Mono>,
    /// The layout version at that start. A partition that is recovered later refuses the reads.
    fence: u64,
    used_at: Mono,
}

#[derive(Clone)]
struct Read {
    keyspace: KeyspaceId,
    slots: RangeInclusive<Slot>,
    after: Option<Hlc>,
}

impl Follower {
    pub(crate) fn new(tracker: Arc<Tracker>, mutation: Option<Mutation>) -> Follower {
        Follower { tracker, mutation, feeds: BTreeMap::new(), reads: BTreeMap::new() }
    }

    /// Starts and drops feeds.
    pub(crate) fn run(&mut self, layout: &Layout, port: &mut Port<'_>, waker: &Waker) {
        let now = port.node().now().mono;
        let tracker = Arc::clone(&self.tracker);
        let mut table = tracker.lock();
        table.follower.get_or_insert_with(|| waker.clone());
        if !table.broadcasts.is_empty() {
            broadcast_keyspaces(layout).for_each(|keyspace| _ = table.want(keyspace));
        }
        for keyspace in Vec::from_iter(table.feeds.keys().copied()) {
            let progress = self.feeds.entry(keyspace).or_insert(Progress {
                start_at: Some(now),
                fence: 0,
                used_at: now,
            });
            if table
                .feeds
                .get_mut(&keyspace)
                .is_some_and(|feed| std::mem::take(&mut feed.is_wanted) || !feed.readers.is_empty())
            {
                progress.used_at = now;
            }
            if now.since(progress.used_at) > LINGER || layout.keyspace(keyspace).is_none() {
                self.fail(keyspace, &mut table, now);
                self.feeds.remove(&keyspace);
                table.feeds.remove(&keyspace);
            } else if progress.start_at.take_if(|at| *at <= now).is_some() {
                progress.fence = layout.version();
                for slots in layout.partitions(keyspace).filter_map(|one| layout.slots(one)) {
                    self.submit(*slots.start(), Read { keyspace, slots, after: None }, port);
                }
            }
        }
    }

    pub(crate) fn complete(&mut self, call: CallId, outcome: Outcome<Reply>, port: &mut Port<'_>) {
        let Some(read) = self.reads.remove(&call) else { return };
        let keyspace = read.keyspace;
        let tracker = Arc::clone(&self.tracker);
        let Ok(Reply::Feed(page)) = outcome else {
            return self.fail(keyspace, &mut tracker.lock(), port.node().now().mono);
        };
        if page.redirect {
            return self.submit(*page.slots.start(), read, port);
        }
        let (slots, rest) = divide_slots(&read.slots, &page.slots);
        if let Some(slots) = rest {
            self.submit(*slots.start(), Read { slots, ..read }, port);
        }
        publish(keyspace, &page, &tracker);
        self.submit(*slots.start(), Read { keyspace, slots, after: Some(page.through) }, port);
        if read.after.is_none()
            && self.reads.values().all(|other| other.keyspace != keyspace || other.after.is_some())
        {
            self.set_state(keyspace, FeedState::Live, &mut tracker.lock());
        }
    }

    fn submit(&mut self, slot: Slot, read: Read, port: &mut Port<'_>) {
        let node = port.node();
        let wait = if read.after.is_some() { WAIT } else { Duration::ZERO };
        let fence = self.feeds.get(&read.keyspace).map_or(0, |progress| progress.fence);
        let feed = FeedRead { after: read.after, wait, ..FeedRead::head(slot) }.fenced(fence);
        let call = port.submit(Request {
            identity: Identity::ANONYMOUS,
            keyspace: read.keyspace,
            op: Op::Feed(feed),
            consistency: None,
            min_version: None,
            key: None,
            deadline: node.now().mono + wait + DEFAULT_DEADLINE,
            layout_version: Request::CURRENT_LAYOUT,
        });
        self.reads.insert(call, read);
    }

    fn fail(&mut self, keyspace: KeyspaceId, table: &mut Table, now: Mono) {
        self.reads.retain(|_, read| read.keyspace != keyspace);
        self.feeds.entry(keyspace).and_modify(|progress| progress.start_at = Some(now + RETRY));
        self.set_state(keyspace, FeedState::Down, table);
    }

    fn set_state(&self, keyspace: KeyspaceId, state: FeedState, table: &mut Table) {
        let Some(feed) = table.feeds.get_mut(&keyspace) else { return };
        let old = std::mem::replace(&mut feed.state, state);
        std::mem::take(&mut feed.waiters).into_values().for_each(Waker::wake);
        if mutated!(self, Mutation::KeepCachesAfterGap) {
            return;
        }
        // Also on each failed retry and on recovery: a client may have stored a value only after it
        // handled its invalidation.
        if old != FeedState::Starting && (old != state || state == FeedState::Down) {
            table.invalidate_readers(keyspace);
        }
        // These cache what other connections read, so they go on caching while the feed is down.
        table.invalidate_broadcasts();
    }
}

fn publish(keyspace: KeyspaceId, page: &FeedPage, tracker: &Tracker) {
    let mut changes = Vec::new();
    for event in page.entries.iter().flat_map(|entry| entry.events()) {
        let is_of_one_command = match event.kind {
            EventKind::Flush { .. } => {
                let mut table = tracker.lock();
                table.invalidate_readers(keyspace);
                table.invalidate_broadcasts();
                continue;
            }
            // The changes of a collection within an entry appear as the last of them.
            EventKind::Put { header, .. } => {
                !header.value_type.is_collection() || event.version.writer.0 == 0
            }
            EventKind::Delete => true,
            EventKind::Expire => false,
        };
        // A slice would keep the page alive.
        changes.push(Change {
            key: Bytes::copy_from_slice(&event.key),
            version: is_of_one_command.then_some(event.version),
        });
    }
    if !changes.is_empty() {
        tracker.lock().publish(keyspace, changes);
    }
}
