//! Decides whether the node is ready.
//!
//! **Invariant:** a ready node counts in the quorums of all its partitions, and still does after a
//! restart, so an operator may take the next node's disk away.

use std::time::Duration;

use kvorum_shard::Stats;

use super::Turn;
use crate::Serving;

/// After this long a node says that it serves even if it sees no majority of the nodes.
const ALONE: Duration = Duration::from_secs(5);

/// The inputs of readiness that the shard does not know.
#[derive(Default)]
pub(super) struct Readiness {
    /// The replicas have read their stored state, which may be that of an interrupted rebuild.
    opened: bool,
    /// The data directory is marked as incomplete: a restart would rebuild every replica again.
    pub(super) marked: bool,
    /// The status must be published at the end of this turn.
    pub(super) changed: bool,
}

impl Turn {
    /// Publishes a change of readiness. Called once the shard has ended its turn.
    pub(super) fn publish_readiness(&mut self) {
        let Readiness { opened, changed, .. } = &mut self.readiness;
        if self.shard.is_some() && (*changed || !*opened) {
            (*opened, *changed) = (true, false);
            self.renew();
        }
    }

    /// The membership record says, durably, that no data is missing.
    pub(super) fn rebuild_recorded(&mut self) {
        if self.readiness.marked && self.parts.store.corruption().is_none() {
            (self.readiness.marked, self.readiness.changed) = (false, true);
            // Until their next hello the peers remember the old log, and would accept it back.
            self.parts.bootstrap.borrow_mut().rebuilds += 1;
            for (peer, _) in self.parts.links.signs() {
                self.parts.links.knock(peer);
            }
        }
    }

    /// The partitions left to rebuild. The last one counts until the directory's mark is cleared.
    pub(super) fn partitions_to_rebuild(&self, shard: &Stats) -> usize {
        shard.rebuilding.max(self.readiness.marked.into())
    }

    pub(super) fn how_it_serves(&mut self, shard: &Stats) -> Serving {
        let (connected, rebuilding) = (self.has_connected(), self.partitions_to_rebuild(shard));
        if self.is_leaving() {
            Serving::No("stopping".to_owned())
        } else if self.shard.is_none() {
            Serving::No(self.waiting.clone())
        } else if !connected {
            Serving::No("connecting to the other nodes".to_owned())
        } else if !self.readiness.opened {
            Serving::No("opening its replicas".to_owned())
        } else if self.parts.links.node().gateway && shard.peer_bytes.is_empty() {
            Serving::No("no node of the cluster is connected".to_owned())
        } else if rebuilding > 0 {
            Serving::Rebuilding(rebuilding)
        } else {
            Serving::Yes
        }
    }

    /// Whether this node has been connected to a majority of the nodes since its start. Before, it
    /// takes requests but can answer few of them, so it does not call itself ready.
    fn has_connected(&mut self) -> bool {
        if let (false, Some(shard), Some(since)) = (self.connected, &self.shard, self.serving) {
            let nodes = shard.layout().nodes();
            let up = nodes.iter().filter(|node| shard.is_up(**node)).count();
            let waited = self.parts.clock.mono().since(since);
            self.connected = up > nodes.len() / 2 || waited > ALONE;
        }
        self.connected
    }
}
