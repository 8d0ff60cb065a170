//! The settings of the control plane. Those of the metadata leader apply.

use std::time::Duration;

/// When and how fast replicas move.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// How long a node may be down before its replicas are rebuilt elsewhere; zero for never.
    pub evict_after: Duration,
    /// The configured replication factor. Without one, a small cluster grows to three.
    pub replication_factor: Option<u8>,
}

impl Policy {
    /// The defaults of a server.
    pub const SERVER: Policy =
        Policy { evict_after: Duration::from_secs(600), replication_factor: None };
}
