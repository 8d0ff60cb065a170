//! Decides whether the node is ready.
//!
//! **Invariant:** a ready node counts in the quorums of all its partitions, and still does after a
//! restart, so an operator may take the next node's disk away.

use std::time::Duration;

use kvorum_cluster::bootstrap::RefusalKind;
use kvorum_control::NodeState;
use kvorum_core::{Error, Mono, NodeId};
use kvorum_shard::{Shard, Stats};

use crate::status::Serving;

/// After this long a node says that it serves even if it sees no majority of the nodes, or a new cluster
/// has not heard from all of them.
const ALONE: Duration = Duration::from_secs(5);

const UNREACHED: &str = "no member has connected to this new node: check that they can reach its \
                         advertise_host, grpc_port and peer_port";

/// The inputs of readiness that the shard does not know.
#[derive(Default)]
pub(super) struct Readiness {
    /// The replicas have read their stored state, which may be that of an interrupted rebuild.
    opened: bool,
    /// The data directory is marked as incomplete: a restart would rebuild every replica again.
    incomplete: bool,
    /// The status must be published at the end of this turn.
    changed: bool,
    gateway: bool,
    /// The reason why bootstrap is not complete.
    waiting: String,
    /// The kind of that reason, if it is a refusal by a peer.
    refusal: Option<RefusalKind>,
    bootstrapped: Option<Mono>,
    /// A majority of the nodes was connected once, or the wait for it timed out.
    connected: bool,
    /// It has fetched the scripts that its peers have cached, or the wait for that timed out.
    has_scripts: bool,
    awaits_scripts_since: Option<Mono>,
    /// The wait timed out for a node that has joined but never been connected.
    unreached: bool,
}

impl Readiness {
    pub(super) fn new(gateway: bool) -> Readiness {
        Readiness { gateway, waiting: "starting".to_owned(), ..Readiness::default() }
    }

    pub(super) fn wait_for(&mut self, reason: String, refusal: Option<RefusalKind>) {
        self.waiting = reason;
        self.refusal = refusal;
    }

    pub(super) fn has_protocol_mismatch(&self) -> bool {
        self.refusal == Some(RefusalKind::OtherProtocol)
    }

    /// The error for a request that arrives before bootstrap is complete.
    pub(super) fn not_serving(&self) -> Error {
        Error::NotServing(self.waiting.clone().into())
    }

    pub(super) const fn bootstrapped(&mut self, now: Mono) {
        self.bootstrapped = Some(now);
    }

    pub(super) const fn is_incomplete(&self) -> bool {
        self.incomplete
    }

    pub(super) const fn mark_incomplete(&mut self) {
        self.incomplete = true;
    }

    pub(super) const fn mark_complete(&mut self) {
        (self.incomplete, self.changed) = (false, true);
    }

    /// Has the status published at the end of this turn.
    pub(super) const fn invalidate(&mut self) {
        self.changed = true;
    }

    /// Whether the status must be published, now that the shard has ended a turn.
    pub(super) fn take_changed(&mut self, shard: &Shard, now: Mono) -> bool {
        if self.connected && !self.has_scripts {
            let timed_out = now.since(*self.awaits_scripts_since.get_or_insert(now)) > ALONE;
            self.has_scripts = timed_out || shard.broker().has_scripts();
            self.changed |= self.has_scripts;
        }
        let changed = self.changed || !self.opened;
        (self.opened, self.changed) = (true, false);
        changed
    }

    /// The partitions left to rebuild. The last one counts until the directory's mark is cleared.
    pub(super) fn partitions_to_rebuild(&self, shard: &Stats) -> usize {
        shard.rebuilding.max(self.incomplete.into())
    }

    pub(super) fn assess(
        &mut self,
        me: NodeId,
        shard: Option<&Shard>,
        stats: &Stats,
        leaving: bool,
        now: Mono,
    ) -> Serving {
        let connected = self.has_connected(me, shard, now);
        let rebuilding = self.partitions_to_rebuild(stats);
        if leaving {
            Serving::No("stopping".to_owned())
        } else if shard.is_none() {
            Serving::No(self.waiting.clone())
        } else if self.unreached {
            Serving::No(UNREACHED.to_owned())
        } else if !connected {
            Serving::No("connecting to the other nodes".to_owned())
        } else if !self.opened {
            Serving::No("opening its replicas".to_owned())
        } else if !self.has_scripts {
            Serving::No("fetching the loaded scripts".to_owned())
        } else if self.gateway && stats.peer_bytes.is_empty() {
            Serving::No("no node of the cluster is connected".to_owned())
        } else if rebuilding > 0 {
            Serving::Rebuilding(rebuilding)
        } else if shard.is_some_and(|shard| self.is_forming(shard, now)) {
            Serving::No("the new cluster is recording its nodes".to_owned())
        } else {
            Serving::Yes
        }
    }

    /// Whether the cluster is new, and is about to get its id and to record its nodes' first reports.
    fn is_forming(&self, shard: &Shard, now: Mono) -> bool {
        let is_starting = self.bootstrapped.is_some_and(|since| now.since(since) <= ALONE);
        is_starting
            && shard.cluster().is_some_and(|cluster| {
                cluster
                    .metadata
                    .nodes
                    .values()
                    .any(|node| node.state == NodeState::Active && node.info.log_id == 0)
            })
    }

    /// Whether this node has been connected to a majority since its start. Until then it accepts
    /// requests but can answer few of them, so it is not ready.
    fn has_connected(&mut self, me: NodeId, shard: Option<&Shard>, now: Mono) -> bool {
        if let (false, Some(shard), Some(since)) = (self.connected, shard, self.bootstrapped) {
            let nodes = shard.layout().nodes();
            let up = nodes.iter().filter(|node| shard.is_up(**node)).count();
            let majority = up > nodes.len() / 2;
            let timed_out = now.since(since) > ALONE;
            let state = || Some(shard.cluster()?.metadata.nodes.get(&me)?.state);
            let unreached = timed_out
                && !majority
                && up <= 1
                && (self.unreached || state() == Some(NodeState::Joining));
            if unreached && !self.unreached {
                tracing::warn!("[CLUSTER] {UNREACHED}");
            }
            self.unreached = unreached;
            self.connected = majority || timed_out && !unreached;
        }
        self.connected
    }
}
