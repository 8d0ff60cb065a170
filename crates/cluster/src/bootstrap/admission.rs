//! Decides whom a node works with: the senders of Hellos, joiners, gateways and its own data directory.

use std::sync::Arc;

use kvorum_control::Metadata;
use kvorum_core::{Mono, NodeId};

use super::exclusion::{check_not_removed, check_survivor};
use super::membership::{self, Membership};
use super::{Bootstrap, Candidate, GENESIS, Hello, JoinRequest, Refusal, RefusalKind};
use crate::gateway::{Admission, Registration};
use crate::peers;

impl Bootstrap {
    /// Refuses a node of another cluster, an excluded one, and one with this node's id.
    pub(super) fn check_sender(&self, hello: &Hello) -> Result<(), Refusal> {
        let refuse = |kind, reason| Err(Refusal { kind, reason });
        let me = &self.me;
        let other = hello.node;
        if hello.cluster != me.cluster {
            let ours = &me.cluster;
            let theirs = &hello.cluster;
            let reason = format!(
                "node {other} belongs to the cluster {theirs:?} and node {} to {ours:?}",
                me.node
            );
            return refuse(RefusalKind::OtherCluster, reason);
        }
        if other == me.node && hello.mark.nonce == me.nonce {
            return refuse(RefusalKind::Myself, "this is the node itself".to_owned());
        }
        if let (Some(ours), Some(theirs)) = (&self.membership, &hello.bootstrapped)
            && (hello.layout != membership::fingerprint(self.layout())
                || !ours.bootstrapped.is_the_bootstrap_of(theirs))
        {
            let reason =
                format!("the nodes {} and {other} bootstrapped different clusters", me.node);
            return refuse(RefusalKind::OtherCluster, reason);
        }
        // Their logs have diverged, and their versions cannot be compared.
        if hello.epoch == self.epoch()
            && hello
                .recovery_id
                .zip(self.recovery_id())
                .is_some_and(|(theirs, ours)| theirs != ours)
        {
            let reason = format!(
                "the nodes {} and {other} were recovered separately, and their data has diverged",
                me.node
            );
            return refuse(RefusalKind::OtherCluster, reason);
        }
        if let Some(metadata) =
            self.metadata.as_ref().filter(|ours| hello.version <= ours.version())
        {
            if hello.bootstrapped.is_some() {
                // An exclusion is permanent, and only a member knows that the sender is of its cluster.
                let kind = if self.membership.is_some() {
                    RefusalKind::Removed
                } else {
                    RefusalKind::Behind
                };
                check_survivor(metadata, other, hello.mark.log_id, hello.epoch)
                    .and(check_not_removed(metadata, other))
                    .map_err(|refusal| Refusal { kind, ..refusal })?;
            }
            check_not_removed(metadata, other)?;
        }
        if other == me.node {
            let reason = format!("another process already runs as node {other}");
            return refuse(RefusalKind::Duplicate, reason);
        }
        Ok(())
    }

    /// Adopts the sender's metadata if it is newer.
    pub(super) fn catch_up(&mut self, hello: &Hello) -> Result<(), Refusal> {
        let me = self.me.node;
        let is_member = self.membership.is_some();
        let behind = |reason| Err(Refusal { kind: RefusalKind::Behind, reason });
        let theirs = match (&hello.bootstrapped, &hello.metadata) {
            _ if hello.version <= self.version() => return Ok(()),
            (Some(_), Some(metadata)) => Arc::clone(metadata),
            (Some(record), None) if hello.version == GENESIS => {
                Arc::new(Metadata::genesis(&record.layout))
            }
            _ if hello.version == GENESIS => return Ok(()),
            // The stream will bring it.
            _ if is_member && hello.epoch == self.epoch() && self.nodes().contains(&hello.node) => {
                return Ok(());
            }
            _ => return behind(format!("node {me} is fetching newer metadata")),
        };
        let epoch = if is_member { self.epoch() } else { theirs.epoch() };
        if let Err(refusal) =
            check_survivor(&theirs, me, self.me.log_id, epoch).and(check_not_removed(&theirs, me))
        {
            self.refused(refusal);
        } else if theirs.nodes.contains_key(&me) {
            self.adopt(&theirs);
            return Ok(());
        }
        behind(format!("node {me} is not a member of the cluster"))
    }

    /// The sender must be a member, and two blank nodes must agree on the cluster to bootstrap.
    pub(super) fn check_member(&self, hello: &Hello) -> Result<(), Refusal> {
        let refuse = |kind, reason| Err(Refusal { kind, reason });
        let me = self.me.node;
        let other = hello.node;
        if !self.nodes().contains(&other) {
            let reason = format!(
                "node {other} is not in the list of peers of node {me}; add a node to a running cluster \
                 with --join instead"
            );
            refuse(RefusalKind::OtherNode, reason)
        } else if self.metadata.is_some() {
            Ok(())
        } else if hello.peers != peers::fingerprint(self.nodes()) {
            refuse(
                RefusalKind::OtherPeers,
                format!("the nodes {me} and {other} have different lists of peers"),
            )
        } else if hello.layout != membership::fingerprint(self.layout()) {
            refuse(RefusalKind::OtherSettings, self.disagreement(hello))
        } else {
            Ok(())
        }
    }

    /// Checks a request to join. Returns the node's id if it needs no change of the metadata: it is a
    /// member already, or replaces the lost disk of one.
    ///
    /// # Errors
    /// [`Refusal`]: it belongs to another cluster, or its id is in use or was removed.
    pub fn check_join(
        &mut self,
        request: &JoinRequest,
        now: Mono,
    ) -> Result<Option<NodeId>, Refusal> {
        let refuse = |kind, reason| Err(Refusal { kind, reason });
        let me = self.me.node;
        let (Some(membership), Some(metadata)) = (&self.membership, &self.metadata) else {
            return refuse(RefusalKind::Behind, format!("node {me} has no cluster yet"));
        };
        if request.cluster != self.me.cluster {
            let ours = &self.me.cluster;
            let theirs = &request.cluster;
            return refuse(
                RefusalKind::OtherCluster,
                format!("node {me} belongs to the cluster {ours:?}, not to {theirs:?}"),
            );
        }
        if let Some(theirs) = &request.bootstrapped {
            if membership.bootstrapped.is_the_bootstrap_of(theirs) {
                return Ok(request.node);
            }
            let reason =
                "the data directory belongs to another cluster; only an empty one can join";
            return refuse(RefusalKind::OtherCluster, reason.to_owned());
        }
        let repeated = || {
            metadata
                .nodes
                .iter()
                .find(|(_, record)| record.info.log_id == request.log_id)
                .map(|(node, _)| *node)
        };
        let Some(node) =
            request.node.or_else(repeated).filter(|node| metadata.nodes.contains_key(node))
        else {
            return Ok(None);
        };
        check_not_removed(metadata, node)?;
        if node == me {
            return refuse(
                RefusalKind::Duplicate,
                format!("another process already runs as node {node}"),
            );
        }
        self.duplicates.introduced(node, request.nonce, now).map(|()| Some(node))
    }

    /// Names the settings in which two blank nodes differ.
    fn disagreement(&self, hello: &Hello) -> String {
        let replicas = membership::replication(&self.proposal);
        let partitions = membership::partitions(&self.proposal);
        let (ours, theirs, settings) = if replicas != hello.replication {
            (
                format!("{replicas} replicas of each key"),
                hello.replication.to_string(),
                "replication_factor",
            )
        } else if partitions != hello.partitions {
            (
                format!("a partition count of {partitions}"),
                hello.partitions.to_string(),
                "default_partitions and default_mode",
            )
        } else {
            ("one set of keyspaces".to_owned(), "another".to_owned(), "default_mode and showcase")
        };
        format!(
            "node {} would bootstrap the cluster with {ours} and node {} with {theirs}; give all \
             nodes the same {settings}",
            self.me.node, hello.node
        )
    }

    /// Admits a gateway. It does not become a member. There is no reply before bootstrap.
    ///
    /// # Errors
    /// [`Refusal`]: it looks for another cluster, or has drawn the id of a node.
    pub fn admit(&self, registration: &Registration) -> Result<Option<Admission>, Refusal> {
        let me = self.me.node;
        let nonce = self.me.nonce;
        if registration.cluster != self.me.cluster {
            let ours = &self.me.cluster;
            let theirs = &registration.cluster;
            let reason = format!(
                "node {me} belongs to the cluster {ours:?}; the gateway looks for {theirs:?}"
            );
            return Err(Refusal { kind: RefusalKind::OtherCluster, reason });
        }
        if self.nodes().contains(&registration.gateway) {
            let reason = format!("node {} is not a gateway; restart it", registration.gateway);
            return Err(Refusal { kind: RefusalKind::Busy, reason });
        }
        let known = self.membership.as_ref().filter(|_| self.announced);
        Ok(known.zip(self.metadata.clone()).map(|(known, metadata)| {
            let bootstrapped = known.bootstrapped.clone();
            Admission { node: me, nonce, bootstrapped, metadata }
        }))
    }
}

/// Whether a data directory is the one this process should have.
pub(super) fn check_directory(me: &Candidate, found: &Membership) -> Result<(), Refusal> {
    let refuse = |kind, reason| Err(Refusal { kind, reason });
    if found.cluster != me.cluster {
        let reason = format!(
            "the data directory belongs to the cluster {:?}, not to {:?}",
            found.cluster, me.cluster
        );
        return refuse(RefusalKind::OtherCluster, reason);
    }
    if found.node != me.node {
        let reason = format!("the data directory belongs to node {}, not {}", found.node, me.node);
        return refuse(RefusalKind::OtherNode, reason);
    }
    Ok(())
}
