//! The stages of bootstrap, and what each knows of the cluster.

use std::sync::Arc;

use kvorum_cluster::bootstrap::{Bootstrap as Core, Refusal};
use kvorum_cluster::gateway::Gateway;
use kvorum_control::Metadata;
use kvorum_core::Layout;

use super::gateway;
use crate::start_error::StartError;

/// The progress of bootstrap.
#[derive(Debug)]
pub(super) enum Stage {
    /// A blank node asks the listed nodes for their ids, and listens for an existing cluster.
    Learning,
    /// The nodes are known.
    Known(Box<Core>),
    /// This node is a gateway: it takes no part in bootstrap, and registers with the members.
    Gateway(Box<Gateway>),
    /// The node must not go on.
    Failed(StartError),
}

impl Stage {
    /// The newest metadata known.
    pub(super) fn metadata(&self) -> Option<&Arc<Metadata>> {
        match self {
            Stage::Known(core) => core.metadata(),
            Stage::Gateway(gateway) => gateway.metadata(),
            Stage::Learning | Stage::Failed(_) => None,
        }
    }

    /// Follows newer metadata.
    pub(super) fn adopt(&mut self, metadata: &Arc<Metadata>) {
        match self {
            Stage::Known(core) => core.adopt(metadata),
            Stage::Gateway(gateway) => gateway.adopt(metadata),
            Stage::Learning | Stage::Failed(_) => {}
        }
    }

    /// The bootstrap layout, once the nodes are known.
    pub(super) fn layout(&self) -> Option<&Layout> {
        match self {
            Stage::Known(core) => Some(core.layout()),
            Stage::Gateway(gateway) => gateway.admitted(),
            Stage::Learning | Stage::Failed(_) => None,
        }
    }

    /// Takes note of a refusal that concerns this node.
    pub(super) fn refused(&mut self, refusal: Refusal) {
        match self {
            Stage::Known(core) => core.refused(refusal),
            Stage::Learning if refusal.kind.is_fatal() => {
                *self = Stage::Failed(StartError::refused(refusal.reason));
            }
            Stage::Gateway(gateway) => {
                if let Some(error) = gateway::refused(gateway, refusal) {
                    *self = Stage::Failed(error);
                }
            }
            Stage::Learning | Stage::Failed(_) => {}
        }
    }
}
