//! Makes clients leave a node that is cut off from the majority.
//!
//! Most clients look for another node only when their connection ends. So such a node closes a connection
//! once it has failed a command for lack of replicas. One whose commands succeed, such as stale reads, stays.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_core::{Layout, Mono, PartitionId};
use kvorum_node::{MemberState, NodeStatus, Status};

use crate::clients::Interrupt;
use crate::error::ErrorReply;
use crate::server::{Mode, Server};

/// A shorter outage closes nothing.
const GRACE: Duration = Duration::from_millis(1500);
/// Subscribers send no command that could fail, so they are closed this often.
const SUBSCRIBER_INTERVAL: Duration = Duration::from_secs(30);

/// Whether the node has been cut off for longer than [`GRACE`].
#[derive(Default)]
pub(crate) struct Isolation(AtomicBool);

impl Isolation {
    pub(crate) fn lasts(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Whether a connection ends after this reply.
    pub(crate) fn closes_after(&self, error: &ErrorReply) -> bool {
        self.lasts() && matches!(error.code, "UNAVAILABLE" | "TIMEOUT" | "CLUSTERDOWN")
    }
}

/// Keeps the [`Isolation`] of a port up to date.
#[derive(Default)]
pub(crate) struct IsolationWatch {
    since: Option<Mono>,
    closes_subscribers_at: Mono,
}

impl IsolationWatch {
    pub(crate) fn run(&mut self, server: &Server, reach: Reach<'_>, now: Mono) {
        if !reach.is_cut_off() {
            *self = IsolationWatch::default();
            return server.isolation.0.store(false, Ordering::Relaxed);
        }
        if now.since(*self.since.get_or_insert(now)) < GRACE {
            return;
        }
        server.isolation.0.store(true, Ordering::Relaxed);
        // Messages also reach a gateway through any one node. After an even split, neither side is better.
        let status = reach.status;
        let is_gateway = status.nodes.iter().all(|node| node.id != status.id);
        let is_deaf = if is_gateway {
            status.nodes.iter().all(|node| !node.up)
        } else {
            2 * reach.members().count() < status.nodes.len()
        };
        if is_deaf && server.mode != Mode::Sentinel && self.closes_subscribers_at <= now {
            self.closes_subscribers_at = now + SUBSCRIBER_INTERVAL;
            for entry in server.clients.list() {
                if entry.activity().subscriptions.any() {
                    drop(entry.interrupt(Interrupt::Kill));
                }
            }
        }
    }
}

/// The members that a node reaches, as far as it can tell.
#[derive(Clone, Copy)]
pub(crate) struct Reach<'a> {
    status: &'a Status,
    layout: &'a Layout,
    believes_gossip: bool,
}

impl<'a> Reach<'a> {
    /// Gossip notices a silent cut seconds before the link closes, but may be blocked by itself. It is
    /// believed only while no strong keyspace has a known leader.
    pub(crate) fn new(status: &'a Status, layout: &'a Layout) -> Reach<'a> {
        let is_strong =
            |keyspace: &kvorum_core::Keyspace| keyspace.mode == kvorum_core::Mode::Strong;
        let believes_gossip = status.leaders.is_empty() && layout.keyspaces().iter().any(is_strong);
        Reach { status, layout, believes_gossip }
    }

    pub(crate) fn includes(self, node: &NodeStatus) -> bool {
        node.up && (node.standing == MemberState::Alive || !self.believes_gossip)
    }

    fn members(self) -> impl Iterator<Item = &'a NodeStatus> {
        self.status.nodes.iter().filter(move |node| self.includes(node))
    }

    /// Whether they are no majority.
    pub(crate) fn is_cut_off(self) -> bool {
        !self.status.nodes.is_empty() && self.members().count() <= self.status.nodes.len() / 2
    }

    /// Whether they have a majority of a partition's replicas.
    pub(crate) fn has_quorum(self, partition: PartitionId) -> bool {
        let replicas = self.layout.replicas(partition);
        self.members().filter(|node| replicas.contains(&node.id)).count() > replicas.len() / 2
    }
}
