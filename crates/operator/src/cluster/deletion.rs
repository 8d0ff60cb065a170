//! Deletes the claims and generated secrets of deleted clusters with `deletionPolicy: Delete`.
//!
//! The record names them by UID, so a copy of it that is restored together with them deletes nothing.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret};
use kube::{Resource, ResourceExt};
use serde_json::json;

use crate::deletion::{self, Deletable, Record};
use crate::error::Result;
use crate::names::{CLUSTER, COMPONENT};
use crate::objects::{Kind, Objects};
use crate::resources::cluster::KvorumCluster;

/// The component of the records, and the suffix of their names.
pub const RECORD: &str = "deletion";

/// Writes or deletes the record of a cluster. Returns the name of an object of a deleted cluster of
/// the same name instead, as long as there is one.
pub(super) async fn record(objects: &Objects, cluster: &KvorumCluster) -> Result<Option<String>> {
    if let Some(doomed) = execute(objects).await? {
        return Ok(Some(doomed));
    }
    let (claims, secrets) = data(objects).await?;
    disown(objects, cluster, &claims).await?;
    disown(objects, cluster, &secrets).await?;
    let name = objects.names.of(RECORD);
    if !cluster.deletes() {
        return objects.delete::<ConfigMap>(&name).await.map(|()| None);
    }
    let uids = claims.iter().map(ResourceExt::uid).chain(secrets.iter().map(ResourceExt::uid));
    let labels = json!({CLUSTER: objects.names.cluster, COMPONENT: RECORD});
    let fields = [("objects", uids.flatten().collect::<Vec<_>>().join(" "))];
    deletion::write(objects, cluster, json!({"name": name, "labels": labels}), fields).await?;
    Ok(None)
}

/// Carries out the deletion if it is due. Returns the name of an object that is not gone yet.
pub async fn execute(objects: &Objects) -> Result<Option<String>> {
    let name = objects.names.of(RECORD);
    let record = objects.api::<ConfigMap>().get_opt(&name).await?;
    let Some(record) = record.filter(|record| objects.owns(record)).map(Record::new) else {
        return Ok(None);
    };
    if !record.settle::<KvorumCluster>(objects).await? {
        return Ok(None);
    }
    // After `kubectl delete --cascade=orphan` the nodes run on.
    let nodes = objects.list::<StatefulSet>("node").await?;
    if !nodes.iter().any(|node| node.owner_references().is_empty()) {
        if let Some(node) = nodes.first() {
            return Ok(Some(node.name_any()));
        }
        let (claims, secrets) = data(objects).await?;
        let claim =
            delete(&record, &claims, |name| async move { objects.delete_claim(&name).await });
        let claim = claim.await?;
        let remove = |name: String| async move { objects.delete::<Secret>(&name).await };
        let secret = delete(&record, &secrets, remove).await?;
        if let Some(doomed) = claim.or(secret) {
            return Ok(Some(doomed));
        }
    }
    objects.delete::<ConfigMap>(&name).await.map(|()| None)
}

async fn data(objects: &Objects) -> Result<(Vec<PersistentVolumeClaim>, Vec<Secret>)> {
    let mut claims = objects.list("node").await?;
    claims.extend(objects.list("retired").await?);
    let mut secrets = Vec::new();
    for suffix in ["ca", "secrets"] {
        let secret = objects.api::<Secret>().get_opt(&objects.names.of(suffix)).await?;
        secrets.extend(secret.filter(|secret| objects.owns(secret)));
    }
    Ok((claims, secrets))
}

/// Deletes those of `found` that the record names, and returns the name of one.
async fn delete<K: Kind, F: Future<Output = Result<()>>>(
    record: &Record,
    found: &[K],
    remove: impl Fn(String) -> F,
) -> Result<Option<String>> {
    let uids = record.field("objects").unwrap_or_default();
    let is_named = |object: &&K| uids.split(' ').any(|uid| object.uid().as_deref() == Some(uid));
    let mut doomed = None;
    for object in found.iter().filter(is_named) {
        let name = object.name_any();
        if object.meta().deletion_timestamp.is_none() {
            remove(name.clone()).await?;
            tracing::info!(name, "deleted data of a deleted cluster");
        }
        doomed = Some(name);
    }
    Ok(doomed)
}

/// Removes owner references to the cluster: the garbage collector follows them whatever the policy.
async fn disown<K: Kind>(objects: &Objects, cluster: &KvorumCluster, found: &[K]) -> Result<()> {
    for object in found {
        let mut owners = object.owner_references().to_vec();
        owners.retain(|owner| Some(&owner.uid) != cluster.meta().uid.as_ref());
        if owners != object.owner_references() {
            let version = object.resource_version();
            let metadata = json!({"ownerReferences": owners, "resourceVersion": version});
            objects.merge::<K>(&object.name_any(), json!({"metadata": metadata})).await?;
        }
    }
    Ok(())
}
