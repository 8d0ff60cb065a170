//! Drops the keyspaces of deleted resources with `deletionPolicy: Delete`.
//!
//! A ConfigMap records the drop while the resource exists, and it falls due when that is gone. It
//! belongs to the cluster, so a cluster that is created again drops nothing for its predecessor.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Resource, ResourceExt};
use kvorum_client::{Change, Client};
use serde_json::json;

use super::name_of;
use crate::deletion::{self, Deletable, Record};
use crate::error::Result;
use crate::names::{CLUSTER, COMPONENT};
use crate::objects::Objects;
use crate::resources::cluster::KvorumCluster;
use crate::resources::keyspace::KvorumKeyspace;

const DROP: &str = "keyspace-drop";

/// Writes or deletes the record of a resource, which manages the keyspace with this id.
pub(super) async fn record(
    objects: &Objects,
    resource: &KvorumKeyspace,
    id: Option<u32>,
) -> Result<()> {
    let uid = resource.uid().unwrap_or_default();
    let name = objects.names.of(format_args!("drop-{uid}"));
    let keyspace = name_of(resource);
    if !resource.deletes() {
        return objects.delete::<ConfigMap>(&name).await;
    }
    let Some(id) = id.filter(|_| keyspace != "default") else { return Ok(()) };
    let cluster = objects.api::<KvorumCluster>().get_opt(&objects.names.cluster).await?;
    let cluster = cluster.filter(|cluster| cluster.metadata.deletion_timestamp.is_none());
    let Some(owner) = cluster.and_then(|cluster| cluster.owner_ref(&())) else { return Ok(()) };
    let labels = json!({CLUSTER: objects.names.cluster, COMPONENT: DROP});
    let metadata = json!({"name": name, "labels": labels, "ownerReferences": [owner]});
    let fields = [("cluster", owner.uid), ("keyspace", keyspace), ("id", id.to_string())];
    deletion::write(objects, resource, metadata, fields).await
}

/// Carries out the drops that are due, each only for the keyspace that its resource has managed.
pub async fn execute(objects: &Objects, client: &Client) -> Result<()> {
    let records = objects.list::<ConfigMap>(DROP).await?;
    if records.is_empty() {
        return Ok(());
    }
    let cluster = objects.api::<KvorumCluster>().get_opt(&objects.names.cluster).await?;
    let cluster = cluster.and_then(|cluster| cluster.uid());
    for stored in records {
        let name = stored.name_any();
        let record = Record::new(stored);
        if !record.settle::<KvorumKeyspace>(objects).await? {
            continue;
        }
        let managed = client.keyspaces().await?.into_iter().find(|one| {
            record.field("cluster") == cluster.as_deref()
                && record.field("keyspace") == Some(&one.name)
                && record.field("id") == Some(&one.id.to_string())
        });
        if let Some(keyspace) = managed {
            client.apply(&Change::DropKeyspace(keyspace.name.clone())).await?;
            tracing::info!(name = keyspace.name, "dropped the keyspace");
        }
        objects.delete::<ConfigMap>(&name).await?;
    }
    Ok(())
}
