//! The NetworkPolicy of a cluster.
//!
//! **Invariant:** unless the spec asks for it, no running cluster gets a policy: it could cut off a
//! gateway that was joined by hand. Nor does one in a namespace with policies of others: policies
//! add up, so it would open what those have closed.

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube::api::ListParams;

use super::manifests::Manifests;
use super::state::State;
use crate::error::Result;
use crate::names::CLUSTER;
use crate::objects::Objects;

/// Applies the policy, or deletes it.
pub async fn provision(objects: &Objects, manifests: &Manifests<'_>, state: &State) -> Result<()> {
    let wanted = match &manifests.spec().network_policy {
        Some(policy) => policy.enabled,
        None => is_default(objects, state).await?,
    };
    if wanted {
        objects.apply(manifests.network_policy(objects.operator_namespace())).await
    } else {
        objects.delete::<NetworkPolicy>(&objects.names.cluster).await
    }
}

/// Whether a cluster whose spec says nothing keeps its policy, or gets one.
async fn is_default(objects: &Objects, state: &State) -> Result<bool> {
    let policies = objects.api::<NetworkPolicy>().list(&ListParams::default()).await?.items;
    let is_in_the_way = |policy: &NetworkPolicy| {
        let mut types = policy.spec.iter().flat_map(|spec| spec.policy_types.iter().flatten());
        let closes = types.any(|one| one == "Ingress") && !policy.labels().contains_key(CLUSTER);
        closes || policy.name_any() == objects.names.cluster
    };
    let is_own =
        |policy: &NetworkPolicy| objects.owns(policy) && policy.name_any() == objects.names.cluster;
    Ok(policies.iter().any(is_own) || state.is_idle() && !policies.iter().any(is_in_the_way))
}
