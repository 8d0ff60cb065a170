//! The connections of a port, as `CLIENT LIST` shows them.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;

use tokio::sync::oneshot;

use crate::arg::Arg;
use crate::blocking::Unblock;
use crate::pushes::{Push, Pushes};
use crate::subscriptions::Counts;

/// Rarely changing metadata of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    /// `CLIENT SETNAME`.
    pub(crate) name: Arg,
    /// `CLIENT SETINFO LIB-NAME`.
    pub(crate) library: Arg,
    /// `CLIENT SETINFO LIB-VER`.
    pub(crate) library_version: Arg,
    /// Its user.
    pub(crate) user: Arg,
    /// The number of its database; -1 for a keyspace without one.
    pub(crate) database: i64,
    /// The version of the protocol it speaks.
    pub(crate) protocol: i64,
    /// The letters of `CLIENT CAPA`.
    pub(crate) capabilities: &'static str,
}

/// What a connection is doing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    /// Its last command.
    pub(crate) command: Option<&'static str>,
    pub(crate) subscriptions: Counts,
    /// The number of commands queued since MULTI.
    pub(crate) multi: Option<usize>,
    /// It waits in a blocking command.
    pub(crate) blocked: bool,
    /// That wait is queued for the shard. Only then is it listed, so that no later push overtakes it.
    pub(crate) wait_queued: bool,
    /// CLIENT PAUSE holds its next command.
    pub(crate) paused: bool,
    /// The number of keys that it watches.
    pub(crate) watched: usize,
    /// It has sent READONLY.
    pub(crate) read_only: bool,
    /// Bytes of commands that are not answered yet.
    pub(crate) input_bytes: usize,
    /// Bytes of replies and messages that are not written yet.
    pub(crate) output_bytes: usize,
    /// If it tracks keys, the connection that gets the invalidations, or zero for itself.
    pub(crate) redirect: Option<u64>,
    pub(crate) monitors: bool,
    pub(crate) totals: Totals,
}

/// The traffic of a connection since it was opened.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) input_bytes: u64,
    pub(crate) output_bytes: u64,
    pub(crate) commands: u64,
}

impl Activity {
    /// Whether it is listed as blocked.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.blocked && self.wait_queued || self.paused
    }

    /// The letters of its flags in `CLIENT LIST`.
    pub(crate) fn flags(&self) -> String {
        let flags = [
            ('O', self.monitors),
            ('P', self.subscriptions.any()),
            ('x', self.multi.is_some()),
            ('b', self.is_waiting()),
            ('t', self.redirect.is_some()),
            ('r', self.read_only),
        ];
        let flags: String = flags.iter().filter(|(_, set)| *set).map(|(flag, _)| flag).collect();
        if flags.is_empty() { "N".to_owned() } else { flags }
    }
}

/// What another connection asks of this one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Interrupt {
    /// End the blocking command.
    Unblock(Unblock),
    /// Close the connection.
    Kill,
}

/// The connections that wait for an interrupt to take effect. Dropping this releases them.
pub(crate) type Interrupters = Vec<oneshot::Sender<()>>;

/// One connection.
pub(crate) struct Entry {
    /// Its number, counted from one since the node started.
    pub(crate) id: u64,
    /// Where it comes from.
    pub(crate) address: SocketAddr,
    /// The waker of its session, and the address that it has connected to.
    attached: OnceLock<(Waker, SocketAddr)>,
    pub(crate) pushes: Pushes,
    opened_ms: AtomicU64,
    active_ms: AtomicU64,
    profile: Mutex<Profile>,
    activity: Mutex<Activity>,
    interrupt: Mutex<Option<(Interrupt, Interrupters)>>,
}

impl Entry {
    pub(crate) fn attach(&self, waker: Waker, local: SocketAddr) {
        self.attached.get_or_init(|| (waker, local));
        if lock(&self.interrupt).is_some() {
            self.waker().wake();
        }
    }

    /// The waker of its session.
    pub(crate) fn waker(&self) -> Waker {
        self.attached.get().map_or(Waker::noop(), |(waker, _)| waker).clone()
    }

    pub(crate) fn local_address(&self) -> String {
        self.attached.get().map(|(_, local)| local.to_string()).unwrap_or_default()
    }

    /// Wakes its session with a request. The receiver completes once that has taken effect.
    pub(crate) fn interrupt(&self, interrupt: Interrupt) -> oneshot::Receiver<()> {
        let (sender, handled) = oneshot::channel();
        let mut pending = lock(&self.interrupt);
        let (strongest, interrupters) = pending.get_or_insert((interrupt, Vec::new()));
        if matches!(interrupt, Interrupt::Kill) {
            *strongest = interrupt;
        }
        interrupters.push(sender);
        self.waker().wake();
        handled
    }

    pub(crate) fn take_interrupt(&self) -> Option<(Interrupt, Interrupters)> {
        lock(&self.interrupt).take()
    }

    pub(crate) fn push(&self, push: Push) {
        self.pushes.add(push);
        self.waker().wake();
    }

    /// Notes that bytes arrived at `wall_ms`.
    pub(crate) fn active(&self, wall_ms: u64) {
        if self.active_ms.swap(wall_ms, Ordering::Relaxed) == 0 {
            self.opened_ms.store(wall_ms, Ordering::Relaxed);
        }
    }

    /// The seconds since its first bytes arrived.
    pub(crate) fn age(&self, wall_ms: u64) -> u64 {
        seconds_since(&self.opened_ms, wall_ms)
    }

    /// The seconds since its last bytes arrived.
    pub(crate) fn idle(&self, wall_ms: u64) -> u64 {
        seconds_since(&self.active_ms, wall_ms)
    }

    /// Changes what the connection tells about itself.
    pub(crate) fn edit(&self, change: impl FnOnce(&mut Profile)) {
        change(&mut lock(&self.profile));
    }

    /// What the connection tells about itself.
    pub(crate) fn profile(&self) -> Profile {
        lock(&self.profile).clone()
    }

    /// What the connection is doing.
    pub(crate) fn activity(&self) -> MutexGuard<'_, Activity> {
        lock(&self.activity)
    }

    /// Its line in `CLIENT LIST` as of its last input, without the line end.
    pub(crate) fn line(&self) -> String {
        let mut line = String::new();
        self.describe(self.active_ms.load(Ordering::Relaxed), &mut line);
        line.pop();
        line
    }

    /// Adds its line, in the form of redis-server, to `text`. Figures that do not exist here are 0,
    /// and `fd` is -1.
    pub(crate) fn describe(&self, wall_ms: u64, text: &mut String) {
        let profile = self.profile();
        let activity = *self.activity();
        let Activity { subscriptions, input_bytes, output_bytes, watched, totals, .. } = activity;
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={} capa={} db={} sub={} \
             psub={} ssub={} multi={} watch={watched} qbuf={input_bytes} qbuf-free=0 argv-mem=0 \
             multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem={output_bytes} tot-mem={} events={} cmd={} \
             user={} redir={} resp={} lib-name={} lib-ver={} tot-net-in={} tot-net-out={} tot-cmds={}",
            self.id,
            self.address,
            self.local_address(),
            profile.name.text(),
            self.age(wall_ms),
            self.idle(wall_ms),
            activity.flags(),
            profile.capabilities,
            profile.database,
            subscriptions.channels,
            subscriptions.patterns,
            subscriptions.shards,
            activity.multi.map_or_else(|| "-1".to_owned(), |queued| queued.to_string()),
            input_bytes + output_bytes,
            if output_bytes > 0 { "rw" } else { "r" },
            activity.command.unwrap_or("NULL"),
            profile.user.text(),
            activity.redirect.map_or(-1, u64::cast_signed),
            profile.protocol,
            profile.library.text(),
            profile.library_version.text(),
            totals.input_bytes,
            totals.output_bytes,
            totals.commands,
        );
    }
}

/// Zero for a time that is not set.
fn seconds_since(then_ms: &AtomicU64, wall_ms: u64) -> u64 {
    match then_ms.load(Ordering::Relaxed) {
        0 => 0,
        then_ms => wall_ms.saturating_sub(then_ms) / 1000,
    }
}

/// All connections.
#[derive(Default)]
pub(crate) struct Clients {
    open: Mutex<BTreeMap<u64, Arc<Entry>>>,
    opened: AtomicU64,
}

impl Clients {
    /// Adds a connection.
    pub(crate) fn open(&self, address: SocketAddr) -> Arc<Entry> {
        let id = self.opened.fetch_add(1, Ordering::Relaxed) + 1;
        let empty = Arg::copy(b"");
        let profile = Profile {
            name: empty.clone(),
            library: empty.clone(),
            library_version: empty,
            user: Arg::copy(b"default"),
            database: 0,
            protocol: 2,
            capabilities: "",
        };
        let entry = Arc::new(Entry {
            id,
            address,
            opened_ms: AtomicU64::new(0),
            active_ms: AtomicU64::new(0),
            attached: OnceLock::new(),
            pushes: Pushes::default(),
            profile: Mutex::new(profile),
            activity: Mutex::default(),
            interrupt: Mutex::default(),
        });
        self.lock().insert(id, Arc::clone(&entry));
        entry
    }

    /// Removes a connection.
    pub(crate) fn close(&self, id: u64) {
        self.lock().remove(&id);
    }

    /// How many connections were ever opened.
    pub(crate) fn opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }

    /// The open connections, oldest first.
    pub(crate) fn list(&self) -> Vec<Arc<Entry>> {
        self.lock().values().cloned().collect()
    }

    /// The connection with a number, if it is open.
    pub(crate) fn get(&self, id: u64) -> Option<Arc<Entry>> {
        self.lock().get(&id).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Entry>>> {
        lock(&self.open)
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
