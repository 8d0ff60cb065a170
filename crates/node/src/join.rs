//! The joining side of `--join`: obtains this node's id and the metadata from a member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_cluster::bootstrap::{Greeting, JoinRequest, JoinResponse, Membership};
use kvorum_core::NodeId;

use crate::announcement::Announcement;
use crate::guard::Guard;
use crate::options::{Options, PeerAddress};
use crate::peer::{CallError, introduce};
use crate::start_error::StartError;

/// The pause between two rounds over the seeds.
const RETRY: Duration = Duration::from_millis(300);

/// The answer of a seed, and its addresses.
pub(crate) struct Joined {
    pub(crate) response: JoinResponse,
    pub(crate) seed: Announcement,
}

/// Gives a node without a configured id the one that the cluster has assigned.
pub(crate) fn assume_id(options: &mut Options, id: NodeId) {
    if is_named_by_id(options) {
        options.name = format!("node-{id}");
    }
    options.id = id;
}

/// With TLS the name is that of the certificate.
fn is_named_by_id(options: &Options) -> bool {
    options.id_is_default && options.tls.is_none() && options.name == format!("node-{}", options.id)
}

pub(crate) fn request(
    options: &Options,
    nonce: u64,
    log_id: u128,
    membership: Option<Membership>,
) -> JoinRequest {
    JoinRequest {
        cluster: options.cluster.clone(),
        node: (!options.id_is_default || membership.is_some()).then_some(options.id),
        name: if is_named_by_id(options) { String::new() } else { options.name.clone() },
        nonce,
        log_id,
        zone: options.zone.clone(),
        weight: options.weight,
        requires_auth: options.requires_auth,
        segment_bytes: options.segment_bytes,
        bootstrapped: membership.map(|own| own.bootstrapped),
    }
}

/// Asks the seeds until one accepts, and passes each new obstacle to `waiting`. A member asks only
/// once, to notice a seed of another cluster, and gets `None`. That stops only a node which never
/// joined: the seed of any other may have left, and its address been reused.
///
/// # Errors
/// [`StartError::Refused`] with the seed's reason.
pub(crate) async fn run(
    options: &Options,
    ourselves: Announcement,
    request: JoinRequest,
    waiting: impl Fn(String),
) -> Result<Option<Joined>, StartError> {
    let is_member = request.bootstrapped.is_some();
    let guard = Guard::of(options);
    let has_joined = request
        .bootstrapped
        .as_ref()
        .is_some_and(|record| record.log_of(options.id) != Some(request.log_id));
    let ours = Announcement { body: Greeting::Join(Box::new(request)).encode(), ..ourselves };
    let mut obstacles = BTreeMap::new();
    // The seeds that did not accept this node's credentials at the last attempt.
    let mut rejecting = BTreeSet::new();
    loop {
        for (index, seed) in options.join.iter().enumerate() {
            let response = introduce(seed, ours.clone(), &guard, None).await;
            let has_rejected_before = rejecting.remove(&index);
            if !is_member && matches!(response, Err(CallError::Unauthenticated(_))) {
                rejecting.insert(index);
            }
            let outcome = match response {
                Ok(response) => read_response(response),
                // A seed that dies in the handshake looks the same, but not twice in a row.
                Err(CallError::Unauthenticated(why)) if has_rejected_before => {
                    let advice =
                        "give this node the cluster_secret and certificates of the cluster";
                    Err(StartError::refused(format!("{why}; {advice}")))
                }
                Err(_) if !is_member && lacks_authentication(seed, &guard).await => {
                    Err(StartError::refused(
                        "it has neither a cluster_secret nor certificates, but this node has: set \
                         the same on all",
                    ))
                }
                Err(error) => Err(StartError::Failed(error.into())),
            };
            match outcome {
                Ok(_) if is_member => return Ok(None),
                Ok(joined) => {
                    let JoinResponse { node, notes, .. } = &joined.response;
                    tracing::info!(
                        "[CLUSTER] joined the cluster as node {node} through {seed}{notes}"
                    );
                    return Ok(Some(joined));
                }
                Err(StartError::Refused(why)) if has_joined => {
                    tracing::warn!(
                        "[CLUSTER] staying in this node's cluster, and ignoring the seed {seed}: {why}"
                    );
                }
                Err(StartError::Refused(why)) => {
                    return Err(StartError::refused(format!("cannot join through {seed}: {why}")));
                }
                Err(StartError::Failed(why)) => {
                    if !is_member && obstacles.insert(index, why.clone()).as_ref() != Some(&why) {
                        waiting(format!("waiting to join through {seed}: {why}"));
                    }
                }
            }
        }
        if is_member {
            return Ok(None);
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Whether a seed answers an unauthenticated caller although this node authenticates its peers. Such a seed breaks off
/// the handshake as one that is going down does.
async fn lacks_authentication(seed: &PeerAddress, guard: &Guard) -> bool {
    // It travels in plaintext, so it tells nothing; an empty greeting changes nothing at its receiver.
    let probe = Announcement { name: "joiner".to_owned(), ..Announcement::default() };
    !matches!(guard, Guard::Nothing) && introduce(seed, probe, &Guard::Nothing, None).await.is_ok()
}

fn read_response(seed: Announcement) -> Result<Joined, StartError> {
    Err(match Greeting::decode(seed.body.clone()) {
        Ok(Greeting::Joined(response)) => return Ok(Joined { response, seed }),
        Ok(Greeting::Refused(refusal)) if refusal.kind.is_fatal() => {
            StartError::refused(refusal.reason)
        }
        Ok(Greeting::Refused(refusal)) => StartError::Failed(refusal.reason),
        Ok(_) => StartError::Failed("unexpected response".to_owned()),
        Err(error) => StartError::Failed(error.to_string()),
    })
}
