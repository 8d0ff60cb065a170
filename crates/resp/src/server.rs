//! State shared by all connections: settings, counters, cursors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kvorum_auth::Authenticator;
use kvorum_core::KeyspaceId;
use kvorum_node::{Broker, NodeView, Origin};
use tokio::sync::Semaphore;

use crate::clients::Clients;
use crate::cursors::Cursors;
use crate::flush_log::SearchedSources;
use crate::functions::Functions;
use crate::isolation::Isolation;
use crate::latency::LatencyMonitor;
use crate::meters::Meters;
use crate::monitor::Monitors;
use crate::mutation::Mutation;
use crate::scheduler::SharedWindow;
use crate::slow_log::SlowLog;
use crate::time_budget::TimeBudget;
use crate::topology::{Topologies, Topology};
use crate::tracking::Tracker;
use crate::tunables::Tunables;

/// What a port presents itself as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Standalone,
    Cluster,
    Sentinel,
}

/// The common state of all connections of a port.
pub(crate) struct Server {
    /// The port the node listens on.
    pub(crate) port: u16,
    pub(crate) mode: Mode,
    /// The Sentinel port has channels of its own.
    own_broker: Option<Broker>,
    pub(crate) isolation: Isolation,
    /// The open connections.
    pub(crate) clients: Clients,
    /// Counters.
    pub(crate) meters: Meters,
    /// Who knows the users.
    pub(crate) authenticator: Authenticator,
    /// While the client buffers are full, only the holder of this permit builds a large reply.
    /// Without one such exception, half-built replies could wait for each other forever.
    pub(crate) large_reply: Arc<Semaphore>,
    pub(crate) window: SharedWindow,
    /// Limits pattern matching and the compilation of scripts.
    pub(crate) time_budget: TimeBudget,
    /// A deliberate fault; nothing in a server.
    pub(crate) mutation: Option<Mutation>,
    cursors: Mutex<Cursors>,
    topologies: Mutex<Topologies>,
    pub(crate) tunables: Tunables,
    pub(crate) slow_log: SlowLog,
    pub(crate) latency: LatencyMonitor,
    pub(crate) monitors: Monitors,
    pub(crate) tracker: Arc<Tracker>,
    pub(crate) functions: Functions,
    pub(crate) searched_sources: SearchedSources,
    /// A client has used it as a Sentinel. Until then, pattern subscribers get no messages of one.
    pub(crate) is_sentinel: AtomicBool,
    /// The service names that they have asked for, each with the masters that they were told
    /// of since the last announcement.
    pub(crate) sentinel_services: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

impl Server {
    /// The state of a node that listens on `port`.
    pub(crate) fn new(port: u16, mode: Mode, authenticator: Authenticator) -> Server {
        Server {
            port,
            mode,
            own_broker: (mode == Mode::Sentinel).then(Broker::default),
            isolation: Isolation::default(),
            topologies: Mutex::default(),
            tunables: Tunables::default(),
            clients: Clients::default(),
            meters: Meters::new(),
            authenticator,
            large_reply: Arc::new(Semaphore::new(1)),
            window: SharedWindow::default(),
            time_budget: TimeBudget::default(),
            mutation: None,
            cursors: Mutex::default(),
            slow_log: SlowLog::default(),
            latency: LatencyMonitor::default(),
            monitors: Monitors::default(),
            tracker: Arc::default(),
            functions: Functions::default(),
            searched_sources: SearchedSources::default(),
            sentinel_services: Mutex::default(),
            is_sentinel: AtomicBool::new(mode == Mode::Sentinel),
        }
    }

    /// redis-server's name of the mode.
    pub(crate) const fn mode_name(&self) -> &'static str {
        match self.mode {
            Mode::Standalone => "standalone",
            Mode::Cluster => "cluster",
            Mode::Sentinel => "sentinel",
        }
    }

    pub(crate) const fn is_cluster(&self) -> bool {
        matches!(self.mode, Mode::Cluster)
    }

    /// The broker that has the subscriptions of this port, given that of the node.
    pub(crate) fn broker<'a>(&'a self, shared: Option<&'a Broker>) -> Option<&'a Broker> {
        self.own_broker.as_ref().or(shared)
    }

    /// Whether it announces a keyspace notification.
    pub(crate) fn announces(&self, origin: &Origin, node: &dyn NodeView) -> bool {
        let topology = || self.topology(node.layout()?.keyspace_named(&origin.keyspace)?.id, node);
        !self.is_cluster() || topology().is_none_or(|topology| topology.announces(origin))
    }

    /// The topology of a keyspace; `None` before the node knows its cluster.
    pub(crate) fn topology(
        &self,
        keyspace: KeyspaceId,
        node: &dyn NodeView,
    ) -> Option<Arc<Topology>> {
        self.topologies.lock().unwrap_or_else(PoisonError::into_inner).get(keyspace, node)
    }

    /// Where scans go on.
    pub(crate) fn cursors(&self) -> MutexGuard<'_, Cursors> {
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
