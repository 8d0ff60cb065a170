//! The part of a gateway in bootstrap: it waits for a member to admit it.

use kvorum_cluster::bootstrap::{Refusal, RefusalKind};
use kvorum_cluster::gateway::Gateway;

use crate::start_error::StartError;

/// A gateway's reply to a caller that takes it for a member.
pub(super) fn refusal() -> Refusal {
    let reason = "this is a gateway: it keeps no data and belongs in no list of peers".to_owned();
    Refusal { kind: RefusalKind::Gateway, reason }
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
