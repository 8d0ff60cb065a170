//! Gateways: this node as one, and those that visit it.

use kvorum_cluster::bootstrap::{Greeting, Name, Refusal, RefusalKind};
use kvorum_cluster::gateway::{Gateway, Registration};
use kvorum_core::RequestIdRange;

use super::{Bootstrap, Stage, Step};
use crate::{Options, StartError};

/// This node as a gateway.
pub(super) fn of(options: &Options, process: u64) -> Gateway {
    Gateway::new(options.cluster.clone(), options.id, process, options.peers.len())
}

/// How far a gateway is.
pub(super) fn step(gateway: &Gateway) -> Step {
    if gateway.is_lost() {
        let text = "the nodes that answer belong to another cluster than those before";
        return Step::Fail(StartError::Failed(text.to_owned()));
    }
    match gateway.admitted() {
        Some(_) => Step::Serve,
        None => Step::Wait("waiting for a node of the cluster that serves".to_owned()),
    }
}

/// What a gateway says to whoever takes it for a node.
pub(super) fn refusal() -> Refusal {
    let reason = "this is a gateway: it keeps no data and belongs in no list of peers".to_owned();
    Refusal { kind: RefusalKind::Gateway, reason }
}

impl Bootstrap {
    /// Whether this node is a gateway.
    pub(crate) const fn is_gateway(&self) -> bool {
        matches!(self.stage, Stage::Gateway(_))
    }

    /// Where a gateway begins to number its writes; every other node begins at zero.
    pub(crate) fn first_name(&self) -> u64 {
        let Stage::Gateway(gateway) = &self.stage else { return 0 };
        gateway.admitted().map_or(0, |(_, names)| names.first)
    }

    /// The answer to a gateway, with names for its writes if this node serves.
    pub(crate) fn admit(
        &self,
        visit: &Registration,
        serves: bool,
        names: Option<RequestIdRange>,
    ) -> Greeting {
        let admitted = match &self.stage {
            Stage::Known(core) if serves => core.admit(visit, names),
            Stage::Gateway(_) => Err(refusal()),
            Stage::Known(_) | Stage::Learning(_) | Stage::Failed(_) => Ok(None),
        };
        match admitted {
            Ok(Some(pass)) => Greeting::Pass(Box::new(pass)),
            // It comes again.
            Ok(None) => Greeting::Name(self.name()),
            Err(refusal) => Greeting::Refused(refusal),
        }
    }

    pub(super) fn name(&self) -> Name {
        Name {
            cluster: self.candidate.cluster.clone(),
            node: self.candidate.node,
            nonce: self.candidate.nonce,
        }
    }

    /// Another node will not work with this gateway. Once it serves, the others are enough.
    pub(super) fn refused(gateway: &Gateway, refusal: Refusal) -> Option<StartError> {
        let serves = gateway.admitted().is_some();
        match refusal.kind {
            _ if serves => None,
            // The id was drawn at random: the next start draws another one.
            RefusalKind::Busy => Some(StartError::Failed(refusal.reason)),
            kind => kind.is_fatal().then_some(StartError::refused(refusal.reason)),
        }
    }
}
