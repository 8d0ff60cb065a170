//! Asks nodes to prove their logs, and tells the groups that wait for that.

use kvorum_core::{Lsn, NodeId, PartitionId};
use kvorum_replication::Input;

use super::Shard;

impl Shard {
    /// The position up to which something here or on a peer needs this node's log proved.
    #[must_use]
    pub fn wanted_proof(&self) -> Lsn {
        self.held.wanted_proof().max(self.links.wanted_proof())
    }

    /// Whether a client's write waits for that proof, rather than background work.
    #[must_use]
    pub fn is_asked_for_proof(&self) -> bool {
        self.links.wanted_proof() > Lsn(0)
            || self.awaited_proofs.iter().any(|(node, _)| *node == self.options.me)
    }

    pub(super) fn ask_for_proof(&mut self, node: NodeId, partition: PartitionId) {
        self.awaited_proofs.insert((node, partition));
        if node == self.options.me {
            self.held.want_proof();
        } else {
            self.links.ask_for_proof(node);
        }
    }

    /// A node has proved more of its log. Groups for which that is not enough ask again.
    pub(super) fn proved(&mut self, node: NodeId) {
        for (_, partition) in self.awaited_proofs.extract_if(.., |(asked, _)| *asked == node) {
            self.local.extend(self.groups.index(partition).map(|group| (group, Input::Proved)));
        }
    }
}
