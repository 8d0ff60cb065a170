//! Creates and updates the objects whose change restarts no data node.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::gateways;
use super::manifests::Manifests;
use super::state::{Location, Node, State, Volume};
use super::step::emptiest_zone;
use crate::error::{Error, Result};
use crate::names::{INITIAL_NODES, SIZE, TOPOLOGY_REGION, TOPOLOGY_ZONE, ZONE};
use crate::objects::Objects;
use crate::resources::cluster::KvorumCluster;

/// Applies the Services and gateways, and the objects that each node lacks.
pub async fn provision(objects: &Objects, manifests: &Manifests<'_>, state: &State) -> Result<()> {
    // The budget rises before a new node gets its pod.
    for manifest in manifests.shared(state) {
        objects.apply(manifest).await?;
    }
    for node in state.nodes.iter().filter(|node| node.orphaned) {
        adopt(objects, manifests.resource(), node).await?;
    }
    if state.bootstrap.is_some()
        && let Some(claim) = objects.list::<PersistentVolumeClaim>("retired").await?.first()
    {
        let text = format!("claim {} belongs to an earlier cluster of this name", claim.name_any());
        return Err(Error::Invalid(text));
    }
    let mut nodes: Vec<Node> =
        state.nodes.iter().filter(|node| state.needs_pod(node)).cloned().collect();
    let repinned = pin_blank_nodes(manifests, &mut nodes);
    for node in &nodes {
        if node.template.is_some() && repinned.contains(&node.id) {
            move_pin(objects, manifests, node).await?;
        } else {
            provision_node(objects, manifests, state, node).await?;
        }
    }
    // Only now has every ConfigMap lost its list of initial nodes.
    for node in state.nodes.iter().filter(|node| node.initial && state.bootstrap.is_none()) {
        objects.unmark::<StatefulSet>(&objects.names.of(node.id), INITIAL_NODES).await?;
        objects
            .unmark::<PersistentVolumeClaim>(&objects.names.claim(node.id), INITIAL_NODES)
            .await?;
    }
    gateways::provision(objects, manifests, state).await
}

/// Requests the size of the spec for every bound claim.
pub async fn expand_volumes(
    objects: &Objects,
    manifests: &Manifests<'_>,
    state: &State,
) -> Result<()> {
    let size = manifests.spec().storage.size.to_string();
    for node in state.staying().filter(|node| node.size.as_ref().is_some_and(|old| *old != size)) {
        let claim = objects.names.claim(node.id);
        let patch = json!({
            "metadata": {"annotations": {SIZE: size}},
            "spec": {"resources": {"requests": {"storage": size}}},
        });
        let expanded = objects.merge::<PersistentVolumeClaim>(&claim, patch).await;
        expanded.map_err(|error| Error::Invalid(format!("cannot expand {claim}: {error}")))?;
    }
    Ok(())
}

/// Makes the resource the owner of a node's StatefulSet, so that deleting it stops the node.
async fn adopt(objects: &Objects, resource: &KvorumCluster, node: &Node) -> Result<()> {
    // Read again: the deletion that orphans the StatefulSet may be under way. A successor
    // of the resource adopts in its own pass, after it has settled this one's deletion record.
    let live = objects.api::<KvorumCluster>().get_opt(&objects.names.cluster).await?;
    if live
        .is_none_or(|live| live.uid() != resource.uid() || live.meta().deletion_timestamp.is_some())
    {
        return Ok(());
    }
    let patch = json!({"metadata": {"ownerReferences": [resource.controller_owner_ref(&())]}});
    objects.merge::<StatefulSet>(&objects.names.of(node.id), patch).await
}

/// Gives each node without a claim a zone of the spec, or none. Returns those whose pin changed.
fn pin_blank_nodes(manifests: &Manifests<'_>, nodes: &mut [Node]) -> Vec<u32> {
    let spec = manifests.spec();
    let is_free = |node: &Node| {
        node.volume == Volume::Missing
            && node.pinned_zone.iter().all(|zone| !spec.zones.contains(zone))
    };
    let placed = nodes.iter().filter(|node| !is_free(node));
    let mut used: Vec<String> = placed.map(|node| node.zone().to_owned()).collect();
    let mut changed = Vec::new();
    for node in nodes.iter_mut().filter(|node| is_free(node)) {
        let zone = emptiest_zone(spec, used.iter().map(String::as_str));
        used.extend(zone.clone());
        changed.extend((zone != node.pinned_zone).then_some(node.id));
        node.pinned_zone = zone;
    }
    changed
}

/// Changes only the zone of a StatefulSet: a new revision has to wait for its turn.
async fn move_pin(objects: &Objects, manifests: &Manifests<'_>, node: &Node) -> Result<()> {
    let zone =
        node.pinned_zone.as_ref().or_else(|| manifests.spec().node_selector.get(TOPOLOGY_ZONE));
    let patch = json!({
        "metadata": {"annotations": {ZONE: node.pinned_zone}},
        "spec": {"template": {"spec": {"nodeSelector": {TOPOLOGY_ZONE: zone}}}},
    });
    objects.merge::<StatefulSet>(&objects.names.of(node.id), patch).await
}

async fn provision_node(
    objects: &Objects,
    manifests: &Manifests<'_>,
    state: &State,
    node: &Node,
) -> Result<()> {
    let machine = node.pod.as_ref().and_then(|pod| pod.machine.as_ref());
    if node.volume == Volume::Missing {
        // A pod on the old volume has to go first.
        if machine.is_some() {
            return Ok(());
        }
        // The pod decides where the volume is made, so it must have the pin before there is a claim.
        if node.template.is_some() && node.pod.iter().all(|pod| pod.misplaced) {
            if node.pod.is_some() {
                objects.delete::<Pod>(&objects.names.pod(node.id)).await?;
            }
            return Ok(());
        }
        // The new volume may be in another zone.
        objects.delete::<ConfigMap>(&objects.names.of(node.id)).await?;
        objects
            .apply(manifests.claim(node.id, node.pinned_zone.as_deref(), state.bootstrap))
            .await?;
    } else if let Some(location) = locate(objects, machine).await?.or_else(|| node.location.clone())
    {
        let moved = node.location.as_ref().is_some_and(|old| *old != location);
        let stale = node.pod.as_ref().filter(|pod| moved || pod.stale).map(|pod| pod.uid.as_str());
        objects.apply(manifests.node_config(node.id, &location, stale, state)).await?;
    }
    if node.template.is_none() {
        objects.apply(manifests.stateful_set(node)).await?;
    }
    Ok(())
}

async fn locate(objects: &Objects, machine: Option<&String>) -> Result<Option<Location>> {
    let Some(machine) = machine else { return Ok(None) };
    Ok(objects.node_labels(machine).await?.map(|mut labels| Location {
        region: labels.remove(TOPOLOGY_REGION).unwrap_or_default(),
        zone: labels.remove(TOPOLOGY_ZONE).unwrap_or_default(),
    }))
}
