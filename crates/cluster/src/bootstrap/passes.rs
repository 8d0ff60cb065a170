//! What a member tells a gateway that visits it.

use kvorum_core::RequestIdRange;

use super::{Bootstrap, Refusal, RefusalKind};
use crate::gateway::{Pass, Registration};

impl Bootstrap {
    /// Admits a gateway, with names for its writes if it has none. Nothing here counts it: it is no
    /// node of the cluster. Nothing is answered before there is a cluster.
    ///
    /// # Errors
    /// [`Refusal`]: it looks for another cluster, or has drawn the id of a node.
    pub fn admit(
        &self,
        visit: &Registration,
        names: Option<RequestIdRange>,
    ) -> Result<Option<Pass>, Refusal> {
        let (me, nonce) = (self.me.node, self.me.nonce);
        if visit.cluster != self.me.cluster {
            let (ours, theirs) = (&self.me.cluster, &visit.cluster);
            let reason = format!(
                "node {me} belongs to the cluster {ours:?}; the gateway looks for {theirs:?}"
            );
            return Err(Refusal { kind: RefusalKind::OtherCluster, reason });
        }
        if self.nodes.contains(&visit.gateway) {
            let reason = format!("node {} is no gateway; start it again", visit.gateway);
            return Err(Refusal { kind: RefusalKind::Busy, reason });
        }
        let known = self.membership.as_ref().filter(|_| self.announced);
        Ok(known.map(|known| {
            let bootstrapped = known.bootstrapped.clone();
            Pass { node: me, nonce, bootstrapped, names: names.filter(|_| visit.nameless) }
        }))
    }
}
