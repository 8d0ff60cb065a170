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

/// Carries out the drops that are due, each only for the keyspace that its resource has managed. A
/// drop that fails holds up no other. Its error is returned if `is_relevant` to the keyspace's name.
pub async fn execute(
    objects: &Objects,
    client: &Client,
    is_relevant: impl Fn(&str) -> bool,
) -> Result<()> {
    let records = objects.list::<ConfigMap>(DROP).await?;
    if records.is_empty() {
        return Ok(());
    }
    let cluster = objects.api::<KvorumCluster>().get_opt(&objects.names.cluster).await?;
    let cluster = cluster.and_then(|cluster| cluster.uid());
    let mut outcome = Ok(());
    for stored in records {
        let name = stored.name_any();
        let record = Record::new(stored);
        if !record.settle::<KvorumKeyspace>(objects).await? {
            continue;
        }
        if record.field("cluster") == cluster.as_deref()
            && let Some(keyspace) = record.field("keyspace")
            && let Err(error) = drop_managed(client, keyspace, record.field("id")).await
        {
            if is_relevant(keyspace) {
                outcome = Err(error);
            }
            continue;
        }
        objects.delete::<ConfigMap>(&name).await?;
    }
    outcome
}

/// Drops a keyspace unless another one has taken its name.
async fn drop_managed(client: &Client, name: &str, id: Option<&str>) -> Result<()> {
    let change = Change::DropKeyspace(name.to_owned());
    match client.keyspaces().await?.into_iter().find(|one| one.name == name) {
        Some(keyspace) if id == Some(&keyspace.id.to_string()) => {
            client.apply(&change).await?;
            tracing::info!(name, "dropped the keyspace");
        }
        Some(_) => {}
        // An earlier attempt may have failed after its commit. A dry run fails in the same way for
        // as long as the replicas have not confirmed it.
        None => match client.plan(&change).await {
            Err(error) if error.code() != "NOKEYSPACE" => return Err(error.into()),
            _ => {}
        },
    }
    Ok(())
}
