//! What interpreted commands need from their node: the Lua state, limits and a share of its time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{
    CrossSlotLog, Frame, FunctionLibrary, KeyStats, KeyspaceId, Mono, RequestMemory, limits,
};
use kvorum_script::{Interpreter, Libraries, sha1};

use crate::cache::Cache;
use crate::collection::PageSizes;
use crate::import_mode::ImportMode;
use crate::meter::Suspender;
use crate::moves::MoveRules;
use crate::time_offset::TimeOffset;
use crate::time_share::{SLICE, TimeShare};

/// The state that all partitions of a node share.
#[derive(Debug)]
pub struct Runtime {
    /// A monotonic clock that also runs within a turn. Without it, scripts are limited by their
    /// instructions and nothing is suspended, so evaluation is deterministic.
    pub stopwatch: Option<fn() -> Duration>,
    /// The stopwatch is read after so many units of work, each of about a nanosecond.
    pub check_interval: usize,
    /// Decides whose commands run in this turn.
    pub time_share: TimeShare,
    /// The longest published message in bytes.
    pub max_value: usize,
    /// The budget for large requests.
    pub memory: RequestMemory,
    /// The layout of the values that are written.
    pub page_sizes: PageSizes,
    /// A replica of the partition that is being evaluated is short of space.
    pub is_under_pressure: bool,
    /// The cluster may use the formats of this release.
    pub has_new_formats: bool,
    /// What the moves of keys in that partition depend on.
    pub moves: MoveRules,
    /// Where scripts are noted that a split would refuse.
    pub cross_slot: CrossSlotLog,
    /// What this node has counted.
    pub stats: KeyStats,
    /// The keyspaces whose policy is not the default.
    pub caches: BTreeMap<KeyspaceId, Cache>,
    /// The uses of keys in the keyspaces that do not evict by them, for `OBJECT IDLETIME`.
    pub reads: BTreeMap<KeyspaceId, Cache>,
    /// The most entries of a stream that approximate trimming removes as one; `None` for the default.
    pub stream_block_entries: Option<u64>,
    /// Where nothing expires.
    pub import_mode: ImportMode,
    /// Absent while it runs a script.
    pub(crate) interpreter: Option<Interpreter>,
    /// The one that runs scripts while a task has the other.
    spare_interpreter: Option<Interpreter>,
    /// The libraries with variables have interpreters of their own.
    pub(crate) libraries: Libraries,
    /// The [`Runtime::FUNCTIONS_SETTING`] with which they are up to date.
    functions_version: Option<String>,
    /// Their sources by SHA-1 at that time, each with its [`FunctionLibrary::RELOADED`].
    loads: BTreeMap<Vec<u8>, Option<String>>,
    /// No leader can take over what it evaluates.
    pub(crate) is_last_resort: bool,
    /// How long an evaluation may run that cannot be suspended.
    pub(crate) slice: Duration,
    /// Each task holds a reference.
    pub(crate) tasks: Arc<()>,
    seed: u64,
    /// The current request, and how many random numbers it has drawn.
    draws: (u64, u64),
}

/// What a command asks of the node that evaluates it, beside data. Subscriptions are those of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inquiry {
    /// How many would get a message on a channel, or on a shard channel if the flag is set.
    Receivers(Bytes, bool),
    /// How many have subscribed to exactly that channel.
    Subscribers(Bytes, bool),
    /// The channels, or the shard channels, that have a subscriber.
    Channels(bool),
    /// The patterns that have one.
    Patterns,
    /// The text of `INFO` in a keyspace, with these arguments.
    Info(KeyspaceId, Vec<Bytes>),
}

/// The circumstances of one evaluation.
pub struct Environment<'a> {
    /// The node's state.
    pub runtime: &'a mut Runtime,
    /// The start of the turn.
    pub now: Mono,
    /// Converts between log time and cluster time.
    pub offset: TimeOffset,
    /// Asks the node, which may have no answer.
    pub inquire: &'a dyn Fn(Inquiry) -> Option<Frame>,
    /// The command has been waiting, so a key of another type does not end its wait.
    pub woken: bool,
    /// The key whose write causes this retry of a blocked command.
    pub signalled: Option<&'a [u8]>,
    /// Present in a [`Task`](crate::Task).
    pub suspender: Option<Suspender<'a>>,
}

impl<'a> Environment<'a> {
    /// An environment without subscribers or a time offset.
    pub fn new(runtime: &'a mut Runtime) -> Environment<'a> {
        let (now, offset) = Default::default();
        Environment {
            runtime,
            now,
            offset,
            inquire: &|_| None,
            woken: false,
            signalled: None,
            suspender: None,
        }
    }
}

impl Default for Runtime {
    fn default() -> Runtime {
        let max_value = limits::DEFAULT_MAX_VALUE;
        Runtime {
            stopwatch: None,
            max_value,
            memory: RequestMemory::NONE,
            page_sizes: PageSizes::DEFAULT,
            is_under_pressure: false,
            has_new_formats: true,
            moves: MoveRules::default(),
            cross_slot: CrossSlotLog::default(),
            stats: KeyStats::default(),
            caches: BTreeMap::new(),
            stream_block_entries: None,
            import_mode: ImportMode::default(),
            interpreter: None,
            spare_interpreter: None,
            libraries: Libraries::default(),
            functions_version: None,
            loads: BTreeMap::new(),
            is_last_resort: false,
            reads: BTreeMap::new(),
            check_interval: Runtime::CHECK_INTERVAL,
            time_share: TimeShare::default(),
            slice: SLICE,
            tasks: Arc::default(),
            seed: 0,
            draws: (0, 0),
        }
    }
}

impl Runtime {
    /// Follows the cluster's settings.
    pub fn configure(&mut self, settings: &BTreeMap<String, String>) {
        self.stream_block_entries =
            settings.get(Self::STREAM_BLOCK_SETTING).and_then(|text| text.parse().ok());
        self.import_mode = ImportMode::of(settings);
        let version = settings.get(Self::FUNCTIONS_SETTING).cloned();
        if std::mem::replace(&mut self.functions_version, version) != self.functions_version {
            let load = |library: FunctionLibrary| {
                let reloaded = settings.get(&[FunctionLibrary::RELOADED, &library.name].concat());
                (sha1(&library.source).into_bytes(), reloaded.cloned())
            };
            let loads = FunctionLibrary::all(settings).into_iter().flatten().map(load).collect();
            let before = std::mem::replace(&mut self.loads, loads);
            self.libraries
                .retain(|sha| self.loads.get(sha) == Some(before.get(sha).unwrap_or(&None)));
        }
    }

    /// The table in which a leader notes the uses of a keyspace's keys.
    pub fn uses(&mut self, keyspace: KeyspaceId) -> &mut Cache {
        match self.caches.get_mut(&keyspace).filter(|cache| cache.evicts_by_use()) {
            Some(cache) => cache,
            None => self.reads.entry(keyspace).or_default(),
        }
    }

    /// The cluster setting that changes whenever a library is replaced or deleted.
    const FUNCTIONS_SETTING: &str = "functions-changed";

    /// The cluster setting for [`Runtime::stream_block_entries`].
    pub const STREAM_BLOCK_SETTING: &str = "stream-node-max-entries";

    /// The [`Runtime::check_interval`] of a server.
    pub const CHECK_INTERVAL: usize = 16 << 10;

    /// A runtime for a task, which goes on with the current request.
    pub(crate) fn lend(&mut self) -> Runtime {
        let Runtime { stopwatch, check_interval, max_value, seed, draws, .. } = *self;
        // The task may be a script that has begun in this turn, and is compiled there.
        let interpreter = std::mem::replace(&mut self.interpreter, self.spare_interpreter.take());
        Runtime {
            stopwatch,
            check_interval,
            max_value,
            seed,
            draws,
            interpreter,
            memory: self.memory.clone(),
            cross_slot: self.cross_slot.clone(),
            caches: self.caches.clone(),
            reads: self.reads.clone(),
            libraries: self.libraries.clone(),
            page_sizes: self.page_sizes,
            stream_block_entries: self.stream_block_entries,
            import_mode: self.import_mode.clone(),
            is_under_pressure: self.is_under_pressure,
            has_new_formats: self.has_new_formats,
            moves: self.moves,
            ..Runtime::default()
        }
    }

    /// Keeps the interpreter of a task that has finished.
    pub(crate) fn take_back(&mut self, lent: Runtime) {
        self.stats += lent.stats;
        self.moves.contended_ms = self.moves.contended_ms.max(lent.moves.contended_ms);
        self.moves.flushing = self.moves.flushing.max(lent.moves.flushing);
        if lent.interpreter.is_some() {
            self.spare_interpreter = std::mem::replace(&mut self.interpreter, lent.interpreter);
        }
    }

    pub(crate) const fn seed(&mut self, seed: u64) {
        self.seed = seed;
    }

    /// Begins the random numbers of a request. One that restarts after a miss must draw the same, or
    /// it would favour what is cached.
    pub const fn begin_request(&mut self, id: u64) {
        self.draws = (id, 0);
    }

    pub(crate) fn random(&mut self) -> u64 {
        self.draws.1 = self.draws.1.wrapping_add(1);
        let input = [self.draws.0.to_le_bytes(), self.draws.1.to_le_bytes()];
        xxhash_rust::xxh3::xxh3_64_with_seed(input.as_flattened(), self.seed)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::{Eviction, EvictionOrder, KeyspaceId};

    use crate::testing::Client;

    #[test]
    fn task_sees_the_accesses_of_a_cache() {
        let mut client = Client::default();
        client.now_ms += 1_800_000_000_000;
        client.run("set k v");
        let cache = client.runtime.caches.entry(KeyspaceId::DEFAULT).or_default();
        cache.policy.eviction = Eviction::AllKeys(EvictionOrder::Lfu);
        cache.reserve(1);
        cache.touch(b"k", client.now_ms);
        cache.touch(b"k", client.now_ms);
        client.runtime = client.runtime.lend();
        client.check(&[("object freq k", "6")]);
    }
}
