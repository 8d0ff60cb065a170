//! The hosts of each region, and the periods in which its local quorums promise less.

use std::sync::Arc;

use kvorum_control::NodeState;
use kvorum_core::layout::Assignment;
use kvorum_core::{KeyspaceId, Mono, NodeId};

use super::{TICK, World};
use crate::history::Excuse;
use crate::host::Host;
use crate::node::Node;

impl World {
    /// The members in a region.
    pub(crate) fn hosts_in(&self, region: usize) -> Vec<usize> {
        let inside = self.members().filter(|host| host.region == region);
        inside.map(|host| self.host_of(host.id)).collect()
    }

    /// Tells the checkers which regions promise less at the moment.
    pub(super) fn watch_regions(&mut self) {
        let layout = Arc::clone(&self.layout);
        let period = (Mono(self.now.0 - TICK), Mono(self.now.0 + TICK));
        for region in 0..self.settings.regions.count {
            for partition in layout.partitions(KeyspaceId::DEFAULT) {
                let assignment = layout.assignment(partition);
                for why in assignment.map(|one| self.excuses(region, one)).unwrap_or_default() {
                    self.clients.excuse(partition, region, why, period);
                }
            }
        }
    }

    fn excuses(&self, region: usize, assignment: &Assignment) -> Vec<Excuse> {
        let local = |set: &[NodeId]| -> Vec<&Host> {
            let hosts = set.iter().filter_map(|id| self.hosts.get(self.host_of(*id)));
            hosts.filter(|host| host.region == region).collect()
        };
        let current = local(&assignment.current);
        let leaving = local(&assignment.leaving);
        let hands_over = current.is_empty() && !leaving.is_empty();
        let exposed = self.has_lost_a_quorum(if hands_over { &leaving } else { &current })
            || self.has_lost_a_quorum(&local(&assignment.next));
        let excuses = [hands_over.then_some(Excuse::Handover), exposed.then_some(Excuse::Exposed)];
        excuses.into_iter().flatten().collect()
    }

    fn has_lost_a_quorum(&self, replicas: &[&Host]) -> bool {
        let is_in = |host: &Host, state| {
            self.versions.newest().nodes.get(&host.id).is_some_and(|node| node.state == state)
        };
        let is_lost = |host: &Host| {
            host.retired
                || is_in(host, NodeState::Removing)
                || host.harmed
                    && (replicas.len() == 1 || host.node.as_ref().is_some_and(Node::rebuilds))
        };
        let lost = replicas.iter().filter(|host| is_lost(host)).count();
        let evicted =
            replicas.iter().filter(|host| !is_lost(host) && is_in(host, NodeState::Evicted));
        // Timeouts alone may take a region's only replica, but never a larger quorum.
        let spare = replicas.len() / 2;
        lost + evicted.count().min(spare.max(1)) > spare
    }
}
