//! The lease under which a region's only replica serves `LOCAL_QUORUM`.
//!
//! That replica is a quorum by itself. If it is cut off and replaced, no other node can refuse its
//! requests, and it would miss the writes of its successor. A replacement needs both a fence on the
//! partition's other replicas and another node of the region, and the metadata leader first waits
//! until none of them has reached this node for the length of the lease. So recent contact with
//! either group proves that there is no successor, provided that this node has the peers' metadata.

use std::collections::BTreeMap;

use kvorum_control::LOCAL_LEASE;
use kvorum_core::{Consistency, Error, Layout, NodeId, Now, mutated};

use crate::admission::Route;
use crate::{Mutation, Options};

/// When the last clock probe that each peer answered was sent, by this machine's own clocks.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    probe_sent: Now,
    /// Answers of peers whose metadata may be newer than this node's.
    pending: BTreeMap<NodeId, Now>,
    answered: BTreeMap<NodeId, Now>,
}

impl Contacts {
    pub(crate) const fn on_probe(&mut self, now: Now) {
        self.probe_sent = now;
    }

    /// Takes an answer to the latest probe. It may have waited in a socket, so its arrival proves nothing.
    pub(crate) fn on_answer(&mut self, from: NodeId) {
        self.pending.insert(from, self.probe_sent);
    }

    /// Lets the answers count of those peers whose metadata this node has. When a cut heals, the
    /// first answers arrive before the news of a replacement.
    pub(crate) fn confirm(&mut self, has_metadata_of: impl Fn(NodeId) -> bool) {
        self.answered.extend(self.pending.extract_if(.., |node, _| has_metadata_of(*node)));
    }

    /// The wall clock reveals a suspension, during which the monotonic clock stands still.
    fn is_recent(&self, node: NodeId, now: Now) -> bool {
        self.answered.get(&node).is_some_and(|sent| {
            now.mono.since(sent.mono) < LOCAL_LEASE
                && u128::from(now.wall_ms.saturating_sub(sent.wall_ms)) < LOCAL_LEASE.as_millis()
        })
    }

    /// Checks that this replica may coordinate a request. `now` is by this machine's own clocks.
    ///
    /// # Errors
    /// It would be the whole local quorum, and has no lease; nothing was executed.
    pub(crate) fn check_lease(
        &self,
        route: Route,
        options: &Options,
        layout: &Layout,
        now: Now,
    ) -> Result<(), Error> {
        if route.level != Consistency::LocalQuorum || mutated!(options, Mutation::IgnoreLocalLease)
        {
            return Ok(());
        }
        let me = options.me;
        let regions = layout.regions();
        let region = regions.of(me);
        let replicas = layout.replicas(route.partition);
        if regions.within(region, replicas).count() > 1 {
            return Ok(());
        }
        let in_contact = |node: NodeId| node == me || self.is_recent(node, now);
        let live = replicas.iter().filter(|node| in_contact(**node)).count();
        let need = replicas.len() / 2 + 1;
        if live >= need || regions.within(region, layout.nodes()).all(in_contact) {
            return Ok(());
        }
        Err(Error::Unavailable { need, live })
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::Mono;

    use super::*;

    #[test]
    fn answer_counts_after_adopting_peer_metadata() {
        let peer = NodeId::new(2).unwrap();
        let sent = Now { mono: Mono(1), wall_ms: 1 };
        let mut contacts = Contacts::default();
        contacts.on_probe(sent);
        contacts.on_answer(peer);
        contacts.confirm(|_| false);
        assert!(!contacts.is_recent(peer, sent));
        contacts.confirm(|_| true);
        assert!(contacts.is_recent(peer, sent));
        assert!(!contacts.is_recent(peer, Now { mono: sent.mono + LOCAL_LEASE, ..sent }));
    }
}
