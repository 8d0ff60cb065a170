//! Reads and writes of Kubernetes objects in the namespace of one cluster.

use std::collections::BTreeMap;
use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, EvictParams, ListParams, Patch, PatchParams,
    Preconditions,
};
use kube::core::GroupVersionKind;
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::names::{ALLOW_DELETION, CLUSTER, Names};

/// The field manager, and the controller in events.
pub const MANAGER: &str = "kvorum-operator";
/// The hash of the manifest that was applied last.
const APPLIED: &str = "kvorum.io/applied";

/// A namespaced kind with a Rust type.
pub trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned
{
}

impl<K> Kind for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
{
}

/// Access to the objects of a cluster. Reads bypass caches: a stale view could restart two nodes.
pub struct Objects {
    client: Client,
    /// The cluster's names.
    pub names: Names,
}

impl Objects {
    /// Access through `client`.
    pub fn new(client: Client, names: Names) -> Objects {
        Objects { client, names }
    }

    /// The API of a kind in the cluster's namespace.
    pub fn api<K: Kind>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.names.namespace)
    }

    /// The namespace that the operator runs in.
    pub fn operator_namespace(&self) -> &str {
        self.client.default_namespace()
    }

    /// The objects of a component.
    pub async fn list<K: Kind>(&self, component: &str) -> Result<Vec<K>> {
        let params = ListParams::default().labels(&self.names.selector(component));
        Ok(self.api().list(&params).await?.items)
    }

    /// The content of a Secret, as text.
    pub async fn secret(&self, name: &str) -> Result<Option<BTreeMap<String, String>>> {
        let secret = self.api::<Secret>().get_opt(name).await?;
        Ok(secret.map(|secret| {
            let entries = secret.data.into_iter().flatten();
            entries.map(|(key, bytes)| (key, String::from_utf8_lossy(&bytes.0).into())).collect()
        }))
    }

    /// The labels of a Kubernetes Node, if it exists.
    pub async fn node_labels(&self, name: &str) -> Result<Option<BTreeMap<String, String>>> {
        let node = Api::<Node>::all(self.client.clone()).get_metadata_opt(name).await?;
        Ok(node.map(|node| node.metadata.labels.unwrap_or_default()))
    }

    /// The UID of a kind's CRD, unless that is gone or being deleted.
    pub async fn definition_uid<K: Kind>(&self) -> Result<Option<String>> {
        let name = format!("{}.{}", K::plural(&()), K::group(&()));
        let api = Api::<CustomResourceDefinition>::all(self.client.clone());
        let metadata = api.get_metadata_opt(&name).await?.map(|found| found.metadata);
        Ok(metadata.filter(|it| it.deletion_timestamp.is_none()).and_then(|it| it.uid))
    }

    /// Server-side apply, unless the object is up to date. Never takes over a foreign object.
    pub async fn apply(&self, manifest: Value) -> Result<()> {
        let hash = hash(&manifest);
        let mut object: DynamicObject = serde_json::from_value(manifest.clone())?;
        let name = object.name_any();
        let types = object.types.clone().unwrap_or_default();
        let (group, version) =
            types.api_version.split_once('/').unwrap_or(("", &types.api_version));
        let api = self.dynamic(&ApiResource::from_gvk(&GroupVersionKind::gvk(
            group,
            version,
            &types.kind,
        )));
        if let Some(live) = api.get_opt(&name).await? {
            if !self.owns(&live) {
                let text = format!("{} {name} exists and is not part of this cluster", types.kind);
                return Err(Error::Invalid(text));
            }
            if live.annotations().get(APPLIED) == Some(&hash)
                && contains(&serde_json::to_value(&live)?, &manifest)
            {
                return Ok(());
            }
        }
        object.annotations_mut().insert(APPLIED.to_owned(), hash);
        api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&object)).await?;
        Ok(())
    }

    /// Applies a JSON merge patch.
    pub async fn merge<K: Kind>(&self, name: &str, patch: Value) -> Result<()> {
        let api = self.dynamic(&ApiResource::erase::<K>(&()));
        api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    /// Removes an annotation, if the object exists.
    pub async fn unmark<K: Kind>(&self, name: &str, key: &str) -> Result<()> {
        match self.merge::<K>(name, json!({"metadata": {"annotations": {key: null}}})).await {
            Err(Error::Kubernetes(error)) if matches!(&*error, kube::Error::Api(status) if status.is_not_found()) => {
                Ok(())
            }
            other => other,
        }
    }

    /// Evicts a pod. False if its PodDisruptionBudget refuses, or the pod has been replaced.
    pub async fn evict(&self, name: &str, uid: &str) -> Result<bool> {
        let same = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
        let delete_options = Some(DeleteParams::default().preconditions(same));
        let params = EvictParams { delete_options, ..EvictParams::default() };
        match self.api::<Pod>().evict(name, &params).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 429) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Deletes an object if it exists and is part of the cluster.
    pub async fn delete<K: Kind>(&self, name: &str) -> Result<()> {
        let api = self.dynamic(&ApiResource::erase::<K>(&()));
        if api.get_opt(name).await?.is_some_and(|live| self.owns(&live)) {
            api.delete_opt(name, &DeleteParams::background()).await?;
        }
        Ok(())
    }

    /// Deletes a claim, which the chart's admission policy protects until it is annotated.
    pub async fn delete_claim(&self, name: &str) -> Result<()> {
        let claim = self.api::<PersistentVolumeClaim>().get_opt(name).await?;
        if claim.is_some_and(|claim| self.owns(&claim)) {
            let patch = json!({"metadata": {"annotations": {ALLOW_DELETION: "true"}}});
            self.merge::<PersistentVolumeClaim>(name, patch).await?;
        }
        self.delete::<PersistentVolumeClaim>(name).await
    }

    /// Whether an object is part of the cluster.
    pub fn owns(&self, object: &impl Resource) -> bool {
        object.labels().get(CLUSTER) == Some(&self.names.cluster)
    }

    fn dynamic(&self, kind: &ApiResource) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.names.namespace, kind)
    }
}

/// A hash that is stable across processes and releases.
pub fn hash(value: &Value) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(value.to_string().as_bytes()))
}

/// Whether `live` has all that `wanted` sets. The API server adds defaults and omits empty values.
fn contains(live: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Null => true,
        Value::Object(fields) => {
            fields.iter().all(|(key, value)| contains(live.get(key).unwrap_or(&Value::Null), value))
        }
        Value::Array(items) => {
            let live = live.as_array().map_or(&[][..], Vec::as_slice);
            live.len() == items.len() && live.iter().zip(items).all(|(a, b)| contains(a, b))
        }
        _ => live == wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_not_drift_but_edits_are() {
        let wanted = json!({"ports": [{"port": 1}], "empty": [], "unset": null});
        assert!(contains(&json!({"ports": [{"port": 1, "protocol": "TCP"}], "unset": 2}), &wanted));
        assert!(!contains(&json!({"ports": [{"port": 2}]}), &wanted));
        assert!(!contains(&json!({"ports": [{"port": 1}, {"port": 2}]}), &wanted));
        assert!(!contains(&json!({}), &wanted));
    }
}
