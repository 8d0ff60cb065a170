//! Makes clients leave a node that is cut off from the majority.
//!
//! Most clients look for another node only when their connection ends. So such a node closes a connection
//! once it has failed a command for lack of replicas. One whose commands succeed, such as stale reads, stays.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_core::Mono;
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
    pub(crate) fn run(&mut self, server: &Server, status: &Status, now: Mono) {
        if !is_cut_off(status) {
            *self = IsolationWatch::default();
            return server.isolation.0.store(false, Ordering::Relaxed);
        }
        if now.since(*self.since.get_or_insert(now)) < GRACE {
            return;
        }
        server.isolation.0.store(true, Ordering::Relaxed);
        // Messages also reach a gateway through any one node.
        let is_gateway = status.nodes.iter().all(|node| node.id != status.id);
        let is_deaf = !is_gateway || status.nodes.iter().all(|node| !node.up);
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

/// Whether a node reaches no majority of the members, as far as it can tell.
pub(crate) fn is_cut_off(status: &Status) -> bool {
    !status.nodes.is_empty()
        && status.nodes.iter().filter(|node| is_reached(node, status)).count()
            <= status.nodes.len() / 2
}

/// Gossip notices a silent cut seconds before the link closes, but may be blocked by itself. It is believed
/// only while no leader is known.
pub(crate) fn is_reached(node: &NodeStatus, status: &Status) -> bool {
    node.up && (node.standing == MemberState::Alive || !status.leaders.is_empty())
}
