//! The checks of a greeting that need no membership: its sender's identity, secret and release.

use std::sync::Arc;

use kvorum_cluster::bootstrap::{
    Candidate, Greeting, Name, Refusal, RefusalKind, check_feature_level,
};
use kvorum_control::Metadata;
use kvorum_core::NodeId;

use crate::announcement::Announcement;
use crate::options::Options;

/// The other side of a successful Hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// A node and the number of its process.
    Peer(NodeId, u64),
    /// A node whose process is not known yet, because it does not know the nodes yet.
    NameOnly(NodeId),
    /// This node itself.
    Myself,
}

/// Decodes a request and applies the checks that all kinds share.
///
/// # Errors
/// The refusal to answer with.
pub(super) fn decode_request(
    options: &Options,
    me: &Candidate,
    metadata: Option<&Arc<Metadata>>,
    said: &Announcement,
) -> Result<Greeting, Refusal> {
    let greeting = Greeting::decode(said.body.clone())?;
    // A node recognizes itself in a list without ids.
    let nonce = match &greeting {
        Greeting::Name(name) => Some(name.nonce),
        Greeting::Hello(hello) => Some(hello.mark.nonce),
        _ => None,
    };
    if !options.admits_peers && nonce != Some(me.nonce) {
        let reason = format!(
            "node {} cannot authenticate other nodes: set the same cluster_secret on all",
            me.node
        );
        return Err(Refusal { kind: RefusalKind::OtherSettings, reason });
    }
    check_release(options, said)?;
    // The level only rises, so a stale copy can prove a release too old, but not too new.
    if let Some(own) = metadata.filter(|own| said.feature_levels.1 < own.feature_level) {
        check_feature_level(own, said.feature_levels)?;
    }
    Ok(greeting)
}

/// Checks that the sender supports the lowest feature level of this release.
///
/// # Errors
/// A refusal that is not fatal: this node waits until the other one has been stopped or upgraded.
pub(super) fn check_release(options: &Options, said: &Announcement) -> Result<(), Refusal> {
    let highest = said.feature_levels.1;
    let needed = options.feature_levels.0;
    if highest >= needed {
        return Ok(());
    }
    let reason = format!(
        "{} runs a release that ends at feature level {highest}, and {} needs level {needed}: stop \
         all nodes, and start them with the newer release",
        said.name, options.name
    );
    Err(Refusal { kind: RefusalKind::OtherProtocol, reason })
}

/// Identifies the sender of a name.
///
/// # Errors
/// It belongs to another cluster, or has this node's id.
pub(super) fn meet_by_name(me: &Candidate, name: &Name) -> Result<Contact, Refusal> {
    let refuse = |kind, reason| Err(Refusal { kind, reason });
    let Candidate { cluster, node, nonce, .. } = me;
    if name.cluster != *cluster {
        let other = name.node;
        let theirs = &name.cluster;
        let reason = format!(
            "node {other} belongs to the cluster {theirs:?} and node {node} to {cluster:?}"
        );
        return refuse(RefusalKind::OtherCluster, reason);
    }
    match (name.node == *node, name.nonce == *nonce) {
        (false, _) => Ok(Contact::NameOnly(name.node)),
        (true, true) => Ok(Contact::Myself),
        (true, false) => {
            let reason = format!("another process already runs as node {node}");
            refuse(RefusalKind::Duplicate, reason)
        }
    }
}
