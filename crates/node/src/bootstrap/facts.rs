//! What is known of the cluster, once it is.

use std::sync::Arc;

use kvorum_core::{Hlc, HybridClock, KeyspaceId, Layout, Mode, PartitionId, digest};

use super::{Bootstrap, Stage};

impl Bootstrap {
    /// The layout of the cluster, once the nodes are known.
    pub(crate) fn layout(&self) -> Option<Arc<Layout>> {
        self.known_layout().map(|layout| Arc::new(layout.clone()))
    }

    fn known_layout(&self) -> Option<&Layout> {
        match &self.stage {
            Stage::Known(core) => Some(core.layout()),
            Stage::Gateway(gateway) => gateway.admitted().map(|(layout, _)| layout),
            Stage::Learning(_) | Stage::Failed(_) => None,
        }
    }

    /// The clock that this node stamps versions with, once the nodes are known and if it may stamp
    /// at `wall_ms`.
    pub(crate) fn clock(&self, wall_ms: u64) -> Option<HybridClock> {
        match &self.stage {
            Stage::Known(core) => core.clock(wall_ms),
            // It stamps nothing; what counts is by which names it calls writes.
            Stage::Gateway(gateway) => {
                let (_, names) = gateway.admitted()?;
                Some(HybridClock::new(names.session, Hlc::default()))
            }
            Stage::Learning(_) | Stage::Failed(_) => None,
        }
    }

    /// What the hashes that replicas compare are keyed with, once the cluster is known.
    pub(crate) fn digest_seed(&self) -> Option<digest::Seed> {
        let Stage::Known(core) = &self.stage else { return None };
        core.membership().map(|known| known.bootstrapped.digest_seed)
    }

    /// The replication factor of the cluster; zero before the nodes are known.
    pub(crate) fn replication(&self) -> usize {
        let first = PartitionId { placement: 0, number: 0 };
        self.known_layout().map_or(0, |layout| layout.replicas(first).len())
    }

    /// What was wished for and is otherwise in this cluster, which keeps what it was born with.
    pub(crate) fn ungranted(&self) -> Vec<String> {
        let mut texts = Vec::new();
        let replication = self.replication();
        if let Some(asked) =
            self.bootstrap_options.replication.filter(|asked| *asked != replication)
        {
            texts.push(format!("a replication factor of {asked}; the cluster has {replication}"));
        }
        let mode = self.default_mode();
        if let Some(asked) =
            self.bootstrap_options.default_mode.filter(|asked| Some(*asked) != mode)
        {
            texts.push(format!("a keyspace `default` that is {asked}; the cluster's is not"));
        }
        texts
    }

    /// How the copies of the keyspace `default` agree, once the nodes are known.
    fn default_mode(&self) -> Option<Mode> {
        self.known_layout()?.keyspace(KeyspaceId::DEFAULT).map(|keyspace| keyspace.mode)
    }
}
