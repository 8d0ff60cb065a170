//! Keeps a blank or single node from serving while [knocks](crate::knock) arrive.
//!
//! Anybody can knock. So a suspension stores nothing and ends when the knocks do, and a node with
//! credentials heeds them only while it is blank.

use std::sync::Arc;
use std::time::Duration;

use kvorum_core::Mono;

use crate::knock::{Knock, Knocks};

/// How long a knock counts. A member whose Hellos time out knocks every three seconds.
const KNOCK_LIFETIME: Duration = Duration::from_secs(5);

/// How far a node is from being part of a cluster.
#[derive(Clone, Copy, Debug)]
pub(super) enum Standing {
    /// It has neither found a cluster nor bootstrapped one.
    Blank,
    /// It is a cluster of its own.
    Single,
    /// It knows other nodes, which it cannot serve without.
    Clustered,
}

/// Whether knocks keep this node from serving.
#[derive(Debug)]
pub(super) struct Suspension {
    knocks: Arc<Knocks>,
    /// It has users, certificates or a secret. Without them, any client can do worse than knock.
    is_secured: bool,
    /// The reason, and when it expires.
    current: Option<(String, Mono)>,
}

impl Suspension {
    pub(super) fn new(knocks: Arc<Knocks>, is_secured: bool) -> Suspension {
        Suspension { knocks, is_secured, current: None }
    }

    /// Why the node must not serve, and what to do about it.
    pub(super) fn reason(&self) -> Option<&str> {
        self.current.as_ref().map(|(reason, _)| reason.as_str())
    }

    pub(super) fn note(&self, knock: Knock) {
        self.knocks.note(knock);
    }

    /// Begins, prolongs or ends the suspension.
    pub(super) fn update(&mut self, standing: Standing, now: Mono) {
        if !self.knocks.is_listening() {
            return;
        }
        let heeds = match standing {
            Standing::Blank => true,
            Standing::Single => !self.is_secured,
            Standing::Clustered => false,
        };
        if !heeds {
            self.current = None;
            return self.knocks.stop_listening();
        }
        if let Some(knock) = self.knocks.take() {
            let reason = describe(knock);
            if self.current.is_none() {
                tracing::error!("[CLUSTER] {reason}");
            }
            self.current = Some((reason, now + KNOCK_LIFETIME));
        }
        if self.current.take_if(|(_, until)| *until <= now).is_some() {
            tracing::info!("[CLUSTER] no cluster expects a member at this address any more");
        }
    }
}

fn describe(Knock { member, from }: Knock) -> String {
    let from = from.map_or_else(String::new, |address| format!(" at {address}"));
    format!(
        "a node{from} expects its member {member} at this address but cannot connect to this node, \
         which does not serve while that lasts; to rejoin, start it on the member's data directory \
         or an empty one, with the cluster's cluster_secret and certificates, --node-num {member} \
         and --join; for a new cluster, choose other ports, remove node {member} from the old one \
         or set bootstrap_wait=0"
    )
}

#[cfg(test)]
mod tests {
    use kvorum_core::NodeId;

    use super::*;

    /// Whether a node is suspended after a knock at `now`.
    fn knock(suspension: &mut Suspension, standing: Standing, now: Mono) -> bool {
        suspension.note(Knock { member: NodeId::FIRST, from: None });
        suspension.update(standing, now);
        suspension.reason().is_some()
    }

    fn listening(is_secured: bool) -> Suspension {
        Suspension::new(Arc::new(Knocks::new(true)), is_secured)
    }

    #[test]
    fn knocks_suspend_secured_node_only_while_blank() {
        let standings = [Standing::Blank, Standing::Single, Standing::Clustered];
        let suspends =
            |is_secured| standings.map(|it| knock(&mut listening(is_secured), it, Mono(0)));
        assert_eq!(suspends(true), [true, false, false]);
        assert_eq!(suspends(false), [true, true, false]);
    }

    #[test]
    fn unsecured_single_node_suspended_until_knocks_stop() {
        let mut suspension = listening(false);
        let now = Mono(0) + Duration::from_hours(48);
        suspension.update(Standing::Single, now);
        assert!(knock(&mut suspension, Standing::Single, now));
        suspension.update(Standing::Single, now + KNOCK_LIFETIME);
        assert_eq!(suspension.reason(), None);
    }
}
