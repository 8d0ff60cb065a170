//! State shared by all connections: settings, counters, cursors.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kvorum_auth::Authenticator;
use kvorum_core::KeyspaceId;
use kvorum_node::NodeView;
use metrics::{Counter, Gauge, Histogram};
use tokio::sync::Semaphore;

use crate::clients::Clients;
use crate::cursors::Cursors;
use crate::error::CODES;
use crate::mutation::Mutation;
use crate::table::COMMANDS;
use crate::time_budget::TimeBudget;
use crate::topology::{Topologies, Topology};
use crate::tunables::Tunables;

/// The common state of all connections of a port.
pub(crate) struct Server {
    /// The port the node listens on.
    pub(crate) port: u16,
    /// Whether the port speaks the Redis Cluster protocol.
    pub(crate) cluster: bool,
    /// The open connections.
    pub(crate) clients: Clients,
    /// Counters.
    pub(crate) meters: Meters,
    /// Who knows the users.
    pub(crate) authenticator: Authenticator,
    /// While the client buffers are full, only the holder of this permit builds a large reply.
    /// Without one such exception, half-built replies could wait for each other forever.
    pub(crate) large_reply: Arc<Semaphore>,
    /// Limits pattern matching and the compilation of scripts.
    pub(crate) time_budget: TimeBudget,
    /// A deliberate fault; nothing in a server.
    pub(crate) mutation: Option<Mutation>,
    cursors: Mutex<Cursors>,
    topologies: Mutex<Topologies>,
    tunables: Mutex<Tunables>,
    /// The number of the newest slow request that SLOWLOG RESET has let go.
    slow_log_reset: AtomicU64,
}

impl Server {
    /// The state of a node that listens on `port`.
    pub(crate) fn new(port: u16, cluster: bool, authenticator: Authenticator) -> Server {
        Server {
            port,
            cluster,
            topologies: Mutex::default(),
            tunables: Mutex::default(),
            clients: Clients::default(),
            meters: Meters::new(),
            authenticator,
            large_reply: Arc::new(Semaphore::new(1)),
            time_budget: TimeBudget::default(),
            mutation: None,
            cursors: Mutex::default(),
            slow_log_reset: AtomicU64::new(0),
        }
    }

    /// The slow requests up to this number are not told any more.
    pub(crate) fn slow_log_reset(&self) -> u64 {
        self.slow_log_reset.load(Ordering::Relaxed)
    }

    /// Tells no more of the slow requests up to this number.
    pub(crate) fn reset_slow_log(&self, newest: u64) {
        self.slow_log_reset.store(newest, Ordering::Relaxed);
    }

    /// redis-server's name of the mode.
    pub(crate) const fn mode(&self) -> &'static str {
        if self.cluster { "cluster" } else { "standalone" }
    }

    /// The topology of a keyspace; `None` before the node knows its cluster.
    pub(crate) fn topology(
        &self,
        keyspace: KeyspaceId,
        node: &dyn NodeView,
    ) -> Option<Arc<Topology>> {
        self.topologies.lock().unwrap_or_else(PoisonError::into_inner).get(keyspace, node)
    }

    /// The values that CONFIG remembers.
    pub(crate) fn tunables(&self) -> MutexGuard<'_, Tunables> {
        self.tunables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where scans go on.
    pub(crate) fn cursors(&self) -> MutexGuard<'_, Cursors> {
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A counter of one command or error, for `INFO` and metrics.
struct Meter {
    name: &'static str,
    since_reset: AtomicU64,
    metric: Counter,
}

impl Meter {
    fn add(&self, count: u64) {
        self.since_reset.fetch_add(count, Ordering::Relaxed);
        self.metric.increment(count);
    }

    fn read(&self) -> (&'static str, u64) {
        (self.name, self.since_reset.load(Ordering::Relaxed))
    }
}

/// The counters. The handles of the metrics are made once: counting costs two additions.
pub(crate) struct Meters {
    commands: Vec<Meter>,
    unknown: Meter,
    errors: Vec<Meter>,
    pipeline: Histogram,
    connections: Gauge,
    connections_total: Counter,
    slow_subscribers: Counter,
}

impl Meters {
    fn new() -> Meters {
        let command = |name: &'static str| Meter {
            name,
            since_reset: AtomicU64::new(0),
            metric: metrics::counter!("kvorum_resp_commands_total", "command" => name),
        };
        let error = |code: &'static str| Meter {
            name: code,
            since_reset: AtomicU64::new(0),
            metric: metrics::counter!("kvorum_resp_errors_total", "code" => code),
        };
        Meters {
            commands: COMMANDS.iter().map(|row| command(row.name)).collect(),
            unknown: command("unknown"),
            errors: CODES.into_iter().map(error).collect(),
            pipeline: metrics::histogram!("kvorum_resp_pipeline_seconds"),
            connections: metrics::gauge!("kvorum_resp_connections"),
            connections_total: metrics::counter!("kvorum_resp_connections_total"),
            slow_subscribers: metrics::counter!("kvorum_pubsub_slow_subscribers_total"),
        }
    }

    /// Counts a command by its index in the table; nothing stands for one that does not exist.
    pub(crate) fn command(&self, index: Option<usize>, count: u64) {
        let meter = index.and_then(|index| self.commands.get(index));
        meter.unwrap_or(&self.unknown).add(count);
    }

    /// Counts an error reply.
    pub(crate) fn error(&self, code: &str) {
        if let Some(meter) = self.errors.iter().find(|meter| meter.name == code) {
            meter.add(1);
        }
    }

    /// Notes the time from the arrival of commands that came together to the last of their replies.
    pub(crate) fn pipeline(&self, took: Duration) {
        self.pipeline.record(took.as_secs_f64());
    }

    /// Notes a new connection.
    pub(crate) fn connected(&self) {
        self.connections.increment(1.0);
        self.connections_total.increment(1);
    }

    /// Notes the end of a connection.
    pub(crate) fn disconnected(&self) {
        self.connections.decrement(1.0);
    }

    /// Counts a subscriber that is disconnected for reading too slowly.
    pub(crate) fn slow_subscriber(&self) {
        self.slow_subscribers.increment(1);
    }

    /// How often each command was called since the last reset.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.commands.iter().chain([&self.unknown]).map(Meter::read)
    }

    /// How often each error was answered since the last reset.
    pub(crate) fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.errors.iter().map(Meter::read)
    }

    /// Begins to count from zero (`CONFIG RESETSTAT`); metrics go on.
    pub(crate) fn reset(&self) {
        for meter in self.commands.iter().chain([&self.unknown]).chain(&self.errors) {
            meter.since_reset.store(0, Ordering::Relaxed);
        }
    }
}
