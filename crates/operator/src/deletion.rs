//! The `deletionPolicy` of clusters and keyspaces; see docs/design/0029-operator.md.
//!
//! There is no finalizer: deleting a namespace can take the operator or its Role along, and nobody
//! would remove it. Instead a ConfigMap records the deletion of the data ahead of time, and falls due
//! when the resource is gone.
//!
//! **Invariant:** a resource has a record only while it has the condition `DeletesData`. The chart's
//! admission policy refuses to delete a resource that has it together with `Retain`.
//!
//! **Invariant:** a record is void once its resource's CRD is deleted, which removes the resources
//! without admission. Their last policy is unknown then.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

use crate::error::Result;
use crate::objects::{Kind, Objects};
use crate::resources::DeletionPolicy;
use crate::resources::cluster::KvorumCluster;
use crate::resources::condition::Conditions;
use crate::resources::keyspace::KvorumKeyspace;

const CONDITION: &str = "DeletesData";
/// Earlier releases of the operator set it for `Delete`.
const FINALIZER: &str = "kvorum.io/delete-data";

/// A resource with a `deletionPolicy`.
pub trait Deletable: Kind {
    /// Whether its policy is `Delete`.
    fn deletes(&self) -> bool;
    /// The conditions of its status.
    fn conditions(&self) -> Conditions;
}

/// Runs `record`, which writes or deletes the resource's record, as the policy says. Returns the
/// updated resource and the result of `record`, unless the resource is being deleted.
pub async fn follow_policy<K: Deletable, T>(
    objects: &Objects,
    resource: &K,
    record: impl Future<Output = Result<T>>,
) -> Result<Option<(K, T)>> {
    let is_deleted = resource.meta().deletion_timestamp.is_some();
    if is_deleted && resource.deletes() && !has_finalizer(resource) {
        return Ok(None);
    }
    let mut resource = resource.clone();
    if resource.deletes() {
        resource = announce(objects, resource).await?;
    }
    let outcome = record.await?;
    if !resource.deletes() {
        resource = announce(objects, resource).await?;
    }
    if has_finalizer(&resource) {
        let others: Vec<_> = resource.finalizers().iter().filter(|one| *one != FINALIZER).collect();
        let metadata =
            json!({"finalizers": others, "resourceVersion": resource.resource_version()});
        objects.merge::<K>(&resource.name_any(), json!({"metadata": metadata})).await?;
    }
    Ok((!is_deleted).then_some((resource, outcome)))
}

/// Writes the record of a resource, as a ConfigMap with this metadata and these further fields.
pub async fn write<K: Deletable>(
    objects: &Objects,
    resource: &K,
    metadata: Value,
    fields: impl IntoIterator<Item = (&'static str, String)>,
) -> Result<()> {
    let Some(definition) = objects.definition_uid::<K>().await? else { return Ok(()) };
    let name = resource.name_any();
    let uid = resource.uid().unwrap_or_default();
    // The CRD may have been replaced since the resource was read.
    if !exists::<K>(objects, &name, &uid).await? {
        return Ok(());
    }
    let identity = [("name", name), ("resource", uid), ("definition", definition)];
    let data = Value::from_iter(identity.into_iter().chain(fields));
    let record =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
    objects.apply(record).await
}

/// The record that the data of a resource is to be deleted after it.
pub struct Record(ConfigMap);

impl Record {
    /// The caller must have read it under the cluster's lock, or it may have been withdrawn since.
    pub const fn new(stored: ConfigMap) -> Record {
        Record(stored)
    }

    /// A field that it was written with.
    pub fn field(&self, key: &str) -> Option<&str> {
        self.0.data.as_ref()?.get(key).map(String::as_str)
    }

    /// Whether the deletion is due. Deletes the record if it is void.
    pub async fn settle<K: Deletable>(&self, objects: &Objects) -> Result<bool> {
        if let (Some(name), Some(uid)) = (self.field("name"), self.field("resource")) {
            if exists::<K>(objects, name, uid).await? {
                return Ok(false);
            }
            // In this order: a CRD that is intact now was intact when the resource went.
            let definition = objects.definition_uid::<K>().await?;
            if definition.is_some_and(|uid| self.field("definition") == Some(&uid)) {
                return Ok(true);
            }
            tracing::warn!(name, "the CRD was deleted, so the data of the resource is kept");
        }
        objects.delete::<ConfigMap>(&self.0.name_any()).await.map(|()| false)
    }
}

async fn exists<K: Kind>(objects: &Objects, name: &str, uid: &str) -> Result<bool> {
    let live = objects.api::<K>().get_metadata_opt(name).await?;
    Ok(live.is_some_and(|live| live.metadata.uid.as_deref() == Some(uid)))
}

/// Makes the condition match the policy. Fails if the resource has changed since it was read.
async fn announce<K: Deletable>(objects: &Objects, resource: K) -> Result<K> {
    let mut conditions = resource.conditions();
    if resource.deletes() {
        let message = "deleting this resource deletes its data";
        conditions.set(resource.meta().generation, CONDITION, true, "Delete", message);
    } else {
        conditions.remove(CONDITION);
    }
    if conditions == resource.conditions() {
        return Ok(resource);
    }
    let patch = Patch::Merge(json!({
        "metadata": {"resourceVersion": resource.resource_version()},
        "status": {"conditions": conditions},
    }));
    let api = objects.api::<K>();
    Ok(api.patch_status(&resource.name_any(), &PatchParams::default(), &patch).await?)
}

fn has_finalizer(object: &impl Resource) -> bool {
    object.finalizers().iter().any(|one| one == FINALIZER)
}

impl Deletable for KvorumCluster {
    fn deletes(&self) -> bool {
        self.spec.deletion_policy == DeletionPolicy::Delete
    }

    fn conditions(&self) -> Conditions {
        self.status.as_ref().map(|status| status.conditions.clone()).unwrap_or_default()
    }
}

impl Deletable for KvorumKeyspace {
    fn deletes(&self) -> bool {
        self.spec.deletion_policy == DeletionPolicy::Delete
    }

    fn conditions(&self) -> Conditions {
        self.status.as_ref().map(|status| status.conditions.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Request, Response};
    use kube::client::Body;

    use super::*;
    use crate::names::Names;

    /// Whether a record is due, given the metadata of its resource and its CRD, or null for none.
    async fn is_due(resource: Value, definition: Value) -> bool {
        let service = tower::service_fn(move |request: Request<Body>| {
            let metadata = match request.uri().path().rsplit('/').next().unwrap() {
                "kv" => &resource,
                "kvorumclusters.kvorum.io" => &definition,
                _ => &Value::Null,
            };
            let (code, answer) = match metadata {
                Value::Null => (404, json!({"reason": "NotFound", "code": 404})),
                found => (200, json!({"metadata": found})),
            };
            let body = Body::from(answer.to_string().into_bytes());
            async move { Ok::<_, Infallible>(Response::builder().status(code).body(body).unwrap()) }
        });
        let names = Names { cluster: "kv".into(), namespace: "ns".into() };
        let objects = Objects::new(kube::Client::new(service, "ns"), names);
        let data = json!({"name": "kv", "resource": "r1", "definition": "d1"});
        let stored = json!({"metadata": {"name": "kv-deletion"}, "data": data});
        let record = Record::new(serde_json::from_value(stored).unwrap());
        record.settle::<KvorumCluster>(&objects).await.unwrap()
    }

    #[tokio::test]
    async fn due_only_when_resource_deleted_and_crd_remains() {
        let uid = |uid| json!({"uid": uid});
        assert!(is_due(Value::Null, uid("d1")).await);
        assert!(is_due(uid("r2"), uid("d1")).await);
        assert!(!is_due(uid("r1"), uid("d1")).await);
        let terminating = json!({"uid": "d1", "deletionTimestamp": "2026-01-01T00:00:00Z"});
        for definition in [Value::Null, terminating, uid("d2")] {
            assert!(!is_due(Value::Null, definition).await);
        }
    }
}
