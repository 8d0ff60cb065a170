//! Client-side caching: the keys that one connection may have cached, and their invalidation.
//!
//! **Invariant:** a key is tracked, on a live feed, before its read is submitted. Otherwise it is
//! invalidated right after the reply, and once more a little later.
//!
//! **Invariant:** an invalidation follows the replies to all reads that were pending when it arrived,
//! because they may hold the old value.

pub(crate) mod commands;
mod follower;
mod tracker;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_commands::KeySpec;
use kvorum_core::{Consistency, KeyspaceId, Layout, Mode, Output, Reply, Verbs, Version, limits};
use kvorum_node::NodeView;

use self::commands::Options;
pub(crate) use self::follower::Follower;
pub(crate) use self::tracker::Tracker;
use self::tracker::{Change, FeedState, Notice, Table};
use crate::arg::Arg;
use crate::client::Client;
use crate::clients::Entry;
use crate::principal::Principal;
use crate::server::Server;
use crate::table::Command;
use crate::tunables::Tunable;

/// How many of its own writes a connection recognizes in the feed.
const OWN_WRITES: usize = 1024;
/// A read with more bytes of keys that meets a full table invalidates all keys, instead of each of its own.
const MAX_EVICTING_BYTES: usize = 64 << 10;
/// The most keys that it gives up at a time.
const MAX_SHRINK: usize = 1024;

/// The tracking state of a connection. Commands are known by their numbers in its queue.
pub(crate) struct Tracking {
    pub(crate) options: Options,
    tracker: Arc<Tracker>,
    client: u64,
    /// CLIENT CACHING has reversed the default for the next command or transaction.
    is_exception: bool,
    /// Its last command on data was a flush, so it has nothing for the feed to invalidate.
    has_flushed: bool,
    /// The tracked keys, each with the number after that of its last read.
    keys: BTreeMap<tracker::TrackedKey, u64>,
    /// What the open transaction will do.
    queued: Footprint,
    /// The number after that of the last command that an invalidation must not overtake.
    barrier: u64,
    /// What its own commands invalidate, each once the commands before a number have replied.
    own_notices: VecDeque<(u64, Notice)>,
    /// Their weight, which counts against `client_buffer_limit`.
    pub(crate) notice_bytes: usize,
    /// The notices that were last taken from the tracker, and the commands that they wait for.
    arrived: (u64, Vec<Notice>),
    /// The keys of its pending writes, by the number after the command's.
    writing: VecDeque<(u64, KeyspaceId, Vec<Bytes>)>,
    /// Its recent writes. A version alone is unique only within a partition.
    own_writes: BTreeSet<(Version, KeyspaceId, Bytes)>,
    /// The revision of its user's permissions.
    revision: u64,
}

/// The keys that a command declares.
#[derive(Default)]
pub(crate) struct Footprint {
    read: Vec<Bytes>,
    written: Vec<Bytes>,
    flushes: bool,
}

impl Footprint {
    pub(crate) fn of(command: &Command, args: &[Arg]) -> Footprint {
        let keys = |specs: &mut dyn Iterator<Item = &KeySpec>| {
            let words = specs.flat_map(|spec| spec.indexes(args)).filter_map(|at| args.get(at));
            words
                .filter(|key| key.len() <= limits::MAX_KEY)
                .map(|key| Bytes::copy_from_slice(key.as_slice()))
                .collect()
        };
        let reads = command.flags.contains(&"readonly") || command.is_script();
        Footprint {
            read: keys(&mut command.keys.iter().filter(|_| reads)),
            written: keys(
                &mut command
                    .keys
                    .iter()
                    .filter(|spec| command.writes() && spec.verbs() != Verbs::READ),
            ),
            flushes: matches!(command.name, "flushdb" | "flushall" | "swapdb"),
        }
    }
}

/// Whether a command must wait for the start of a feed. The connection is woken then.
pub(crate) fn must_wait(
    command: &Command,
    args: &[Arg],
    client: &Client,
    server: &Server,
    node: &dyn NodeView,
) -> bool {
    let broadcasts = command.name == "client|tracking" && args.iter().any(|arg| arg.is("BCAST"));
    if !broadcasts && (client.tracking.is_none() || !command.touches_data()) {
        return false;
    }
    let Some(layout) = node.layout() else {
        return false;
    };
    let selected = has_feed(client, node).then_some(client.keyspace);
    let mut table = server.tracker.lock();
    table.request_memory = table.request_memory.or_else(|| node.request_memory().bytes());
    let mut waits = false;
    for keyspace in broadcast_keyspaces(&layout).filter(|_| broadcasts).chain(selected) {
        let feed = table.want(keyspace);
        if feed.state == FeedState::Starting {
            feed.waiters.insert(client.entry.id, client.entry.waker());
            waits = true;
        }
    }
    waits
}

/// Notes a command that has been handled. `end` is the number after its own.
pub(crate) fn record(
    command: &Command,
    mut footprint: Footprint,
    end: u64,
    blocks: bool,
    client: &mut Client,
    server: &Server,
    node: &dyn NodeView,
) {
    // Other invalidations cannot wait for a command that blocks, so what it reads is not tracked.
    let is_trackable = has_feed(client, node) && !blocks;
    let keyspace = client.keyspace;
    let Some(tracking) = &mut client.tracking else { return };
    if let Some(transaction) = &client.transaction {
        if transaction.commands() > 0 {
            tracking.queued.read.append(&mut footprint.read);
            tracking.queued.written.append(&mut footprint.written);
            tracking.queued.flushes |= footprint.flushes;
        }
        return;
    }
    let queued = std::mem::take(&mut tracking.queued);
    let Footprint { read, mut written, flushes } =
        if command.name == "exec" { queued } else { footprint };
    let is_exception =
        !command.name.starts_with("client|") && std::mem::take(&mut tracking.is_exception);
    if flushes || command.touches_data() {
        tracking.has_flushed = flushes && !tracking.options.broadcast;
    }
    if command.touches_data() && !blocks {
        tracking.barrier = end;
    }
    let is_in_one_partition =
        written.len() == 1 || node.layout().is_some_and(|layout| !layout.is_sharded(keyspace));
    if !written.is_empty() && is_in_one_partition {
        tracking.writing.push_back((end, keyspace, written.clone()));
    }
    let is_cached = tracking.options.opt_in == is_exception;
    let max_keys = server.tunables.get(Tunable::TrackedKeys).unwrap_or(0);
    tracking.track(
        keyspace,
        if is_cached { read } else { Vec::new() },
        end,
        is_trackable,
        max_keys,
    );
    // The feed may be slower than the reply, after which the client expects to read its own write.
    written.retain(|key| !tracking.options.no_loop && tracking.covers(keyspace, key));
    tracking.invalidate_after(end, keyspace, written, Notice::Keys);
    if flushes {
        tracking.own_notices.push_back((end, Notice::All));
    }
}

/// The version of a key after a command.
#[derive(Clone, Copy)]
pub(crate) struct Written {
    version: Version,
    /// A step that changes nothing may return the version of somebody else's write.
    is_own: bool,
}

pub(crate) fn written_version(command: &Command, reply: &Reply) -> Option<Written> {
    let steps = match reply {
        Reply::Written { version, .. } => return Some(Written { version: *version, is_own: true }),
        // These also write in another keyspace.
        Reply::Txn(answer) if !matches!(command.name, "move" | "copy") => &answer.steps,
        _ => return None,
    };
    let done = steps
        .iter()
        .filter(|done| !matches!(done.output, Output::Refused(_)))
        .max_by_key(|done| done.version)?;
    // A transaction may also have commands that only read.
    let is_one_write = command.writes() && command.name != "exec";
    let always_writes = ["mset", "incr", "decr"].iter().any(|name| command.name.starts_with(name));
    Some(Written {
        version: done.version?,
        is_own: always_writes || is_one_write && matches!(done.output, Output::Command(_)),
    })
}

/// Whether every change after a read of this connection shows in a feed.
fn has_feed(client: &Client, node: &dyn NodeView) -> bool {
    let layout = node.layout();
    layout.as_ref().and_then(|layout| layout.keyspace(client.keyspace)).is_some_and(|keyspace| {
        keyspace.mode == Mode::Strong
            && !matches!(client.read.unwrap_or(keyspace.read), Consistency::Stale { .. })
    })
}

/// As in Redis, a broadcast covers all databases.
fn broadcast_keyspaces(layout: &Layout) -> impl Iterator<Item = KeyspaceId> {
    layout
        .keyspaces()
        .iter()
        .filter(|one| one.mode == Mode::Strong && one.database.is_some())
        .map(|one| one.id)
}

impl Tracking {
    fn new(server: &Server, entry: &Entry, is_broadcast: bool, principal: &Principal) -> Tracking {
        server.tracker.lock().subscribe(entry.id, entry.waker(), is_broadcast);
        Tracking {
            options: Options::default(),
            tracker: Arc::clone(&server.tracker),
            client: entry.id,
            is_exception: false,
            has_flushed: false,
            keys: BTreeMap::new(),
            queued: Footprint::default(),
            barrier: 0,
            own_notices: VecDeque::new(),
            notice_bytes: 0,
            arrived: (0, Vec::new()),
            writing: VecDeque::new(),
            own_writes: BTreeSet::new(),
            revision: principal.revision(),
        }
    }

    fn configure(&mut self, options: Options) {
        if let Some(subscriber) = self.tracker.lock().subscribers.get_mut(&self.client) {
            subscriber.prefixes = options.prefixes.len();
        }
        self.is_exception = false;
        self.options = options;
    }

    /// Notes the reply to the command before `end`. The feed need not announce what that has written.
    pub(crate) fn note_reply(&mut self, end: u64, written: Option<Written>) {
        // Without NOLOOP the keys are invalidated behind the reply, whoever has written that version.
        let version =
            written.filter(|one| one.is_own || !self.options.no_loop).map(|one| one.version);
        while let Some((own_end, keyspace, keys)) =
            self.writing.pop_front_if(|(own_end, ..)| *own_end <= end)
        {
            let Some(version) = version.filter(|_| own_end == end) else { continue };
            for key in keys {
                self.own_writes.insert((version, keyspace, key));
                if self.own_writes.len() > OWN_WRITES {
                    self.own_writes.pop_first();
                }
            }
        }
    }

    /// Invalidates everything, behind the pending reads.
    pub(crate) fn invalidate_all(&mut self) {
        self.arrived = (self.barrier, vec![Notice::All]);
    }

    /// Gives up keys while the port tracks more than a limit that has been lowered.
    fn shrink(&mut self, table: &mut Table, max_keys: u64) {
        for _ in 0..MAX_SHRINK {
            if max_keys == 0 || table.keys() <= max_keys {
                return;
            }
            let Some((tracked, last_read)) = self.keys.pop_first() else { return };
            let (keyspace, key) = Arc::unwrap_or_clone(tracked);
            table.forget(keyspace, &key, self.client);
            self.invalidate_after(last_read, keyspace, vec![key], Notice::Keys);
        }
    }

    /// Takes the messages that are due once the commands before `replied` have replied. Each has keys, or
    /// is `None` for all keys.
    pub(crate) fn take_messages(
        &mut self,
        replied: u64,
        max_keys: u64,
        principal: &mut Principal,
        node: &dyn NodeView,
    ) -> Vec<Option<Vec<Bytes>>> {
        // A key that the user may no longer read is never invalidated by name.
        if std::mem::replace(&mut self.revision, principal.revision()) != self.revision {
            self.invalidate_all();
        }
        let tracker = Arc::clone(&self.tracker);
        let mut table = tracker.lock();
        self.shrink(&mut table, max_keys);
        let mut due = Vec::new();
        while let Some((_, notice)) = self.own_notices.pop_front_if(|(end, _)| *end <= replied) {
            self.notice_bytes -= notice.weight();
            if let Notice::Uncovered(keyspace, changes) = &notice {
                table.repeat(self.client, *keyspace, Arc::clone(changes), node.now().mono);
            } else if matches!(notice, Notice::Untracked) {
                table.repeat_all(self.client, node.now().mono);
            }
            due.push((notice, true));
        }
        // The second round has what arrived while the first waited.
        for _ in 0..2 {
            if self.arrived.1.is_empty() {
                self.arrived = (self.barrier, table.take_notices(self.client));
            }
            if self.arrived.0 <= replied {
                due.extend(self.arrived.1.drain(..).map(|notice| (notice, false)));
            }
        }
        drop(table);
        let mut messages = Vec::new();
        for (notice, is_own) in due {
            let is_own = is_own || matches!(notice, Notice::Repeated(..));
            match notice {
                Notice::Keys(keyspace, changes)
                | Notice::Uncovered(keyspace, changes)
                | Notice::Repeated(keyspace, changes) => {
                    let mut keys = self.changed_keys(keyspace, &changes, is_own, replied);
                    keys.retain(|key| {
                        principal.allow(keyspace, Verbs::READ, std::iter::once(&**key), node)
                    });
                    // A broadcast would list the keys to a user who may only read those that it knows.
                    if self.options.broadcast
                        && !keys.is_empty()
                        && !principal.allow(
                            keyspace,
                            Verbs::SCAN,
                            keys.iter().map(|key| &**key),
                            node,
                        )
                    {
                        messages.push(None);
                    } else {
                        self.group(keys, &mut messages);
                    }
                }
                Notice::All if !is_own && std::mem::take(&mut self.has_flushed) => {}
                Notice::Untracked | Notice::All => {
                    self.forget_all(replied);
                    messages.push(None);
                }
            }
        }
        messages
    }

    fn track(
        &mut self,
        keyspace: KeyspaceId,
        keys: Vec<Bytes>,
        end: u64,
        is_trackable: bool,
        max_keys: u64,
    ) {
        if keys.is_empty() && !self.options.broadcast {
            return;
        }
        let tracker = Arc::clone(&self.tracker);
        let mut table = tracker.lock();
        let is_live = is_trackable && {
            let feed = table.want(keyspace);
            feed.readers.insert(self.client);
            feed.state == FeedState::Live
        };
        if !is_live {
            return self.invalidate_after(end, keyspace, keys, Notice::Uncovered);
        }
        if self.options.broadcast {
            return;
        }
        if table.is_full(max_keys)
            && keys.iter().map(Bytes::len).sum::<usize>() > MAX_EVICTING_BYTES
        {
            return self.notify_after(end, Notice::Untracked);
        }
        for key in keys {
            if let Some(last_read) = self.keys.get_mut(&(keyspace, key.clone())) {
                *last_read = end;
                continue;
            }
            if table.is_full(max_keys) {
                // It makes room among its own keys, so that it cannot empty the caches of others.
                let next = self
                    .keys
                    .range::<(KeyspaceId, Bytes), _>((keyspace, key.clone())..)
                    .chain(&self.keys)
                    .next();
                let Some(victim) = next.map(|(victim, _)| (**victim).clone()) else {
                    self.invalidate_after(end, keyspace, vec![key], Notice::Uncovered);
                    continue;
                };
                let is_of_this_read = self.keys.remove(&victim) == Some(end);
                let notice = if is_of_this_read { Notice::Uncovered } else { Notice::Keys };
                table.forget(victim.0, &victim.1, self.client);
                self.invalidate_after(end, victim.0, vec![victim.1], notice);
            }
            self.keys.insert(table.track(keyspace, key, self.client), end);
        }
    }

    fn invalidate_after(
        &mut self,
        end: u64,
        keyspace: KeyspaceId,
        keys: Vec<Bytes>,
        notice: fn(KeyspaceId, Arc<[Change]>) -> Notice,
    ) {
        if !keys.is_empty() {
            let changes = keys.into_iter().map(|key| Change { key, version: None });
            self.notify_after(end, notice(keyspace, changes.collect()));
        }
    }

    fn notify_after(&mut self, end: u64, notice: Notice) {
        // It must not wait behind the notice of a command that blocks.
        let at = self.own_notices.partition_point(|(other, _)| *other <= end);
        self.notice_bytes += notice.weight();
        self.own_notices.insert(at, (end, notice));
    }

    /// Whether the client may have cached a key.
    fn covers(&self, keyspace: KeyspaceId, key: &Bytes) -> bool {
        self.prefix_of(key).is_some() || self.keys.contains_key(&(keyspace, key.clone()))
    }

    fn prefix_of(&self, key: &Bytes) -> Option<&Bytes> {
        self.options
            .prefixes
            .range::<Bytes, _>(..=key)
            .next_back()
            .filter(|prefix| key.starts_with(prefix))
    }

    /// The keys to invalidate. They are no longer tracked, unless a later read of them is pending.
    fn changed_keys(
        &mut self,
        keyspace: KeyspaceId,
        changes: &[Change],
        is_own: bool,
        replied: u64,
    ) -> BTreeSet<Bytes> {
        let is_news = |change: &&Change| {
            is_own
                || self.covers(keyspace, &change.key)
                    && change.version.is_none_or(|version| {
                        !self.own_writes.contains(&(version, keyspace, change.key.clone()))
                    })
        };
        let keys: BTreeSet<_> =
            changes.iter().filter(is_news).map(|change| change.key.clone()).collect();
        for key in &keys {
            let tracked = (keyspace, key.clone());
            if self.keys.get(&tracked).is_some_and(|last_read| *last_read <= replied) {
                self.keys.remove(&tracked);
                self.tracker.lock().forget(keyspace, key, self.client);
            }
        }
        keys
    }

    /// As in Redis, a broadcast has one message for each prefix, and any other message one key.
    fn group(&self, keys: BTreeSet<Bytes>, messages: &mut Vec<Option<Vec<Bytes>>>) {
        let keys = Vec::from_iter(keys);
        let groups = keys.chunk_by(|one, next| {
            self.options.broadcast && self.prefix_of(one) == self.prefix_of(next)
        });
        messages.extend(groups.map(|group| Some(group.to_vec())));
    }

    fn forget_all(&mut self, replied: u64) {
        for (key, _) in self.keys.extract_if(.., |_, last_read| *last_read <= replied) {
            self.tracker.lock().forget(key.0, &key.1, self.client);
        }
    }
}

impl Drop for Tracking {
    fn drop(&mut self) {
        self.forget_all(u64::MAX);
        self.tracker.lock().unsubscribe(self.client);
    }
}
