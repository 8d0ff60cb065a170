//! Which connections must hear of which keys. Sessions and the [follower](super::Follower) share it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{KeyspaceId, Mono, Version};

use crate::clients::lock;

/// The bytes of tracked keys on one port: an eighth of `request_memory`, within these bounds.
const TABLE_BYTES: (usize, usize) = (16 << 20, 256 << 20);
/// With more bytes of notices waiting for a connection, all its keys are invalidated instead.
const MAX_MAILBOX_BYTES: usize = 4 << 20;
/// With more bytes of repeats waiting on one port, further ones invalidate all keys of their connections.
const MAX_REPEAT_BYTES: usize = 16 << 20;
/// How long a client has to store a reply before its invalidation is repeated.
const REPEAT_DELAY: Duration = Duration::from_millis(500);
/// What a tracked or changed key takes besides its bytes.
const KEY_OVERHEAD: usize = 160;
/// What each of a tracked key's readers takes, here and in its session.
const READER_BYTES: usize = 40;

/// A tracked key, which all its readers share.
pub(super) type TrackedKey = Arc<(KeyspaceId, Bytes)>;

#[derive(Clone)]
pub(super) struct Change {
    pub(super) key: Bytes,
    /// The version of the command that made it, if it is known to be that of one command alone.
    pub(super) version: Option<Version>,
}

#[derive(Clone)]
pub(super) enum Notice {
    Keys(KeyspaceId, Arc<[Change]>),
    /// Keys of a read that no feed covers.
    Uncovered(KeyspaceId, Arc<[Change]>),
    /// The same again, for a client that has stored the reply after it handled the first.
    Repeated(KeyspaceId, Arc<[Change]>),
    /// Keys of a read that are too many to name. It is sent, and repeated, as [`Notice::All`].
    Untracked,
    /// Anything may have changed.
    All,
}

impl Notice {
    /// The memory that its keys take.
    pub(super) fn weight(&self) -> usize {
        match self {
            Notice::Keys(_, changes)
            | Notice::Uncovered(_, changes)
            | Notice::Repeated(_, changes) => weight(changes),
            Notice::Untracked | Notice::All => 0,
        }
    }
}

/// Whether the changes of a keyspace are followed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum FeedState {
    #[default]
    Starting,
    Live,
    Down,
}

#[derive(Default)]
pub(crate) struct Tracker(Mutex<Table>);

#[derive(Default)]
pub(super) struct Table {
    pub(super) feeds: BTreeMap<KeyspaceId, Feed>,
    pub(super) subscribers: BTreeMap<u64, Subscriber>,
    /// The subscribers that hear of every key.
    pub(super) broadcasts: BTreeSet<u64>,
    pub(super) follower: Option<Waker>,
    /// Each tracked key with the connections that have read it, sorted.
    readers: BTreeMap<TrackedKey, Vec<u64>>,
    /// The sum of their readers.
    items: usize,
    bytes: usize,
    /// The node's `request_memory`, once that is known.
    pub(super) request_memory: Option<usize>,
    repeats: VecDeque<Repeat>,
    repeat_bytes: usize,
    /// The connections whose repeats did not fit, with when the first and the last of those are due.
    overflowed: BTreeMap<u64, (Mono, Mono)>,
}

struct Repeat {
    due: Mono,
    client: u64,
    notice: Notice,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Feed {
    pub(super) state: FeedState,
    /// A command has asked for it since the follower last looked.
    pub(super) is_wanted: bool,
    /// The connections that have tracked its keys.
    pub(super) readers: BTreeSet<u64>,
    /// The connections whose commands wait for its start.
    pub(super) waiters: BTreeMap<u64, Waker>,
}

pub(super) struct Subscriber {
    waker: Waker,
    mailbox: Vec<Notice>,
    bytes: usize,
    pub(super) prefixes: usize,
}

/// The figures of INFO.
pub(crate) struct TrackerStats {
    pub(crate) clients: usize,
    pub(crate) keys: u64,
    pub(crate) items: usize,
    pub(crate) prefixes: usize,
}

impl Tracker {
    pub(super) fn lock(&self) -> MutexGuard<'_, Table> {
        lock(&self.0)
    }

    pub(crate) fn invalidate_all(&self) {
        self.lock().subscribers.values_mut().for_each(|one| one.send(Notice::All, 0));
    }

    /// Sends the repeats that are due.
    pub(crate) fn send_repeats(&self, now: Mono) {
        let table = &mut *self.lock();
        while let Some(repeat) = table.repeats.pop_front_if(|repeat| repeat.due <= now) {
            table.repeat_bytes -= repeat.bytes;
            send(&mut table.subscribers, [&repeat.client], &repeat.notice, repeat.bytes);
        }
        table.overflowed.retain(|client, (first, last)| {
            if *first <= now {
                send(&mut table.subscribers, [client], &Notice::All, 0);
                *first = *last;
            }
            *last > now
        });
    }

    pub(crate) fn stats(&self) -> TrackerStats {
        let table = self.lock();
        TrackerStats {
            clients: table.subscribers.len(),
            keys: table.keys(),
            items: table.items,
            prefixes: table.subscribers.values().map(|one| one.prefixes).sum(),
        }
    }
}

impl Table {
    pub(super) fn subscribe(&mut self, client: u64, waker: Waker, is_broadcast: bool) {
        self.subscribers
            .insert(client, Subscriber { waker, mailbox: Vec::new(), bytes: 0, prefixes: 0 });
        self.broadcasts.extend(is_broadcast.then_some(client));
    }

    pub(super) fn unsubscribe(&mut self, client: u64) {
        self.subscribers.remove(&client);
        self.broadcasts.remove(&client);
        self.overflowed.remove(&client);
        self.feeds.values_mut().for_each(|feed| _ = feed.readers.remove(&client));
    }

    /// The feed of a keyspace, which is started if there is none.
    pub(super) fn want(&mut self, keyspace: KeyspaceId) -> &mut Feed {
        let feed = self.feeds.entry(keyspace).or_insert_with(|| {
            self.follower.iter().for_each(Waker::wake_by_ref);
            Feed::default()
        });
        feed.is_wanted = true;
        feed
    }

    pub(super) fn keys(&self) -> u64 {
        self.readers.len() as u64
    }

    pub(super) fn is_full(&self, max_keys: u64) -> bool {
        let share = self.request_memory.unwrap_or(usize::MAX) / 8;
        self.bytes >= share.clamp(TABLE_BYTES.0, TABLE_BYTES.1)
            || (max_keys > 0 && self.keys() >= max_keys)
    }

    pub(super) fn track(&mut self, keyspace: KeyspaceId, key: Bytes, client: u64) -> TrackedKey {
        let len = key.len();
        let entry = self.readers.entry(Arc::new((keyspace, key)));
        // That of an occupied entry is the one that the other readers have.
        let tracked = Arc::clone(entry.key());
        let readers = entry.or_default();
        if let Err(at) = readers.binary_search(&client) {
            self.bytes += READER_BYTES + if readers.is_empty() { len + KEY_OVERHEAD } else { 0 };
            self.items += 1;
            readers.reserve_exact(1);
            readers.insert(at, client);
        }
        tracked
    }

    pub(super) fn forget(&mut self, keyspace: KeyspaceId, key: &Bytes, client: u64) {
        let tracked = (keyspace, key.clone());
        let Some(readers) = self.readers.get_mut(&tracked) else { return };
        let Ok(at) = readers.binary_search(&client) else { return };
        readers.remove(at);
        readers.shrink_to_fit();
        self.bytes -= READER_BYTES;
        self.items -= 1;
        if readers.is_empty() {
            self.readers.remove(&tracked);
            self.bytes -= key.len() + KEY_OVERHEAD;
        }
    }

    pub(super) fn take_notices(&mut self, client: u64) -> Vec<Notice> {
        let Some(subscriber) = self.subscribers.get_mut(&client) else { return Vec::new() };
        subscriber.bytes = 0;
        std::mem::take(&mut subscriber.mailbox)
    }

    /// Schedules the repeat of an invalidation that is sent now.
    pub(super) fn repeat(
        &mut self,
        client: u64,
        keyspace: KeyspaceId,
        changes: Arc<[Change]>,
        now: Mono,
    ) {
        let bytes = weight(&changes);
        if self.repeat_bytes + bytes > MAX_REPEAT_BYTES {
            self.repeat_all(client, now);
        } else {
            let notice = Notice::Repeated(keyspace, changes);
            self.repeat_bytes += bytes;
            self.repeats.push_back(Repeat { due: now + REPEAT_DELAY, client, notice, bytes });
        }
    }

    /// The same for an invalidation of all keys.
    pub(super) fn repeat_all(&mut self, client: u64, now: Mono) {
        let due = now + REPEAT_DELAY;
        self.overflowed.entry(client).or_insert((due, due)).1 = due;
    }

    /// Tells of changed keys. They stay tracked until their sessions forget them.
    pub(super) fn publish(&mut self, keyspace: KeyspaceId, changes: Vec<Change>) {
        let mut by_client: BTreeMap<u64, Vec<Change>> = BTreeMap::new();
        for change in &changes {
            for client in self.readers_of(keyspace, &change.key) {
                by_client.entry(client).or_default().push(change.clone());
            }
        }
        for (client, own) in by_client {
            let bytes = weight(&own);
            send(&mut self.subscribers, [&client], &Notice::Keys(keyspace, own.into()), bytes);
        }
        let bytes = weight(&changes);
        send(
            &mut self.subscribers,
            &self.broadcasts,
            &Notice::Keys(keyspace, changes.into()),
            bytes,
        );
    }

    /// Invalidates everything for the connections that have read from a keyspace.
    pub(super) fn invalidate_readers(&mut self, keyspace: KeyspaceId) {
        let readers = self
            .feeds
            .get(&keyspace)
            .into_iter()
            .flat_map(|feed| feed.readers.difference(&self.broadcasts));
        send(&mut self.subscribers, readers, &Notice::All, 0);
    }

    pub(super) fn invalidate_broadcasts(&mut self) {
        send(&mut self.subscribers, &self.broadcasts, &Notice::All, 0);
    }

    fn readers_of(&self, keyspace: KeyspaceId, key: &Bytes) -> impl Iterator<Item = u64> {
        self.readers.get(&(keyspace, key.clone())).into_iter().flatten().copied()
    }
}

fn weight(changes: &[Change]) -> usize {
    changes.iter().map(|change| change.key.len() + KEY_OVERHEAD).sum()
}

fn send<'a>(
    subscribers: &mut BTreeMap<u64, Subscriber>,
    clients: impl IntoIterator<Item = &'a u64>,
    notice: &Notice,
    bytes: usize,
) {
    for client in clients {
        if let Some(subscriber) = subscribers.get_mut(client) {
            subscriber.send(notice.clone(), bytes);
        }
    }
}

impl Subscriber {
    fn send(&mut self, notice: Notice, bytes: usize) {
        if matches!(*self.mailbox, [Notice::All]) {
            return;
        }
        if self.bytes > MAX_MAILBOX_BYTES || matches!(notice, Notice::All) {
            self.mailbox = vec![Notice::All];
        } else {
            self.bytes += bytes;
            self.mailbox.push(notice);
        }
        self.waker.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_share_a_key_and_the_limit_follows_the_node() {
        let mut table = Table { request_memory: Some(0), ..Table::default() };
        let key = |number: u64| Bytes::from(format!("product:{number:08}:details"));
        let first = table.track(KeyspaceId::DEFAULT, key(0), 0);
        assert!(Arc::ptr_eq(&first, &table.track(KeyspaceId::DEFAULT, key(0), 1)));
        let mut items = 0;
        while !table.is_full(0) {
            table.track(KeyspaceId::DEFAULT, key(items / 80), items % 80);
            items += 1;
        }
        assert!((390_000..400_000).contains(&table.items), "{}", table.items);
        (0..items).for_each(|item| table.forget(KeyspaceId::DEFAULT, &key(item / 80), item % 80));
        assert_eq!((table.bytes, table.items, table.keys()), (0, 0, 0));
    }

    #[test]
    fn repeats_over_the_limit_invalidate_everything_after_the_last() {
        let tracker = Tracker::default();
        tracker.lock().subscribe(1, Waker::noop().clone(), false);
        let change = Change { key: vec![0; MAX_REPEAT_BYTES].into(), version: None };
        for now in [Mono(0), Mono(400_000)] {
            tracker.lock().repeat(1, KeyspaceId::DEFAULT, [change.clone()].into(), now);
        }
        for (ms, is_due) in [(499, false), (500, true), (899, false), (900, true), (2000, false)] {
            tracker.send_repeats(Mono(ms * 1000));
            let notices = tracker.lock().take_notices(1);
            assert_eq!(matches!(*notices, [Notice::All]), is_due, "{ms}");
        }
    }
}
