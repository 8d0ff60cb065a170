//! The `KvorumCluster` resource.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::DeletionPolicy;
use super::condition::Conditions;

const OBJECT_NAME: &str = r"^[a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?$";

/// The desired state of a cluster.
#[derive(Clone, Debug, CustomResource, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "kvorum.io",
    version = "v1alpha1",
    kind = "KvorumCluster",
    doc = "A kvorum cluster with TLS and authentication.",
    shortname = "kvc",
    category = "kvorum",
    namespaced,
    status = "Status",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Desired", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Nodes", type_ = "integer", json_path = ".status.replicas"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas"),
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Progressing\")].reason"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "!has(self.partitions) || !has(oldSelf.partitions) || self.partitions >= oldSelf.partitions",
    "message": "partitions cannot be merged",
}]))]
pub struct Spec {
    /// The number of data nodes. A scale-in stops at the highest replication factor.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 100))]
    pub replicas: u32,
    /// The image of the server.
    #[schemars(regex(pattern = r"^\S+$"))]
    pub image: String,
    /// Names of Secrets with registry credentials.
    #[serde(default)]
    pub image_pull_secrets: Vec<String>,
    /// The volume of each node.
    pub storage: Storage,
    /// CPU and memory of each node.
    #[serde(default)]
    pub resources: Resources,
    /// Each new node is pinned to the emptiest of these zones. If empty, the scheduler spreads them.
    #[serde(default)]
    #[schemars(inner(regex(pattern = r"^[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?$")))]
    pub zones: Vec<String>,
    /// The least number of partitions of the keyspace `default`, a power of two.
    #[schemars(range(min = 1, max = 256), extend("x-kubernetes-validations" = [{
        "rule": "self in [1, 2, 4, 8, 16, 32, 64, 128, 256]",
        "message": "must be a power of two",
    }]))]
    pub partitions: Option<u32>,
    /// Server settings by name, such as `index_limit`. A change restarts the pods one at a time.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The CA, host names and secrets.
    #[serde(default)]
    pub security: Security,
    /// Who may connect to the pods. If absent, a new cluster gets a policy that admits all clients,
    /// unless its namespace has ingress policies of others.
    pub network_policy: Option<NetworkPolicy>,
    /// Stateless gateways; none if absent.
    pub gateways: Option<Gateways>,
    /// Scheduled backups; none if absent.
    pub backup: Option<Backup>,
    /// Whether to raise the feature level after an upgrade, which rules out a rollback.
    #[serde(default)]
    pub feature_level: FeatureLevel,
    /// The node selector of all pods.
    #[serde(default)]
    pub node_selector: BTreeMap<String, String>,
    /// The tolerations of all pods.
    #[serde(default)]
    pub tolerations: Vec<Toleration>,
    /// Annotations of all pods. A change restarts them one at a time.
    #[serde(default)]
    pub pod_annotations: BTreeMap<String, String>,
    /// The ServiceAccount of all pods, for a cloud role or a mesh identity. Its API token is not mounted.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub service_account_name: Option<String>,
    /// The IP family of the listeners and Services.
    #[serde(default)]
    pub ip_family: IpFamily,
    /// Whether deleting this resource deletes its volumes and generated secrets.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// The volume of a node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Its size. Raising it expands the existing volumes if their class allows.
    #[schemars(extend("x-kubernetes-validations" = [
        {"rule": "quantity(string(self)).compareTo(quantity('1Gi')) >= 0", "message": "must be at least 1Gi"},
        {"rule": "quantity(string(self)).compareTo(quantity(string(oldSelf))) >= 0", "message": "volumes cannot shrink"},
    ]))]
    pub size: Quantity,
    /// The StorageClass of new volumes.
    pub storage_class_name: Option<String>,
}

/// Compute resources of a container.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Resources {
    /// The reserved amounts.
    #[serde(default)]
    pub requests: BTreeMap<String, Quantity>,
    /// The maximum amounts.
    #[serde(default)]
    pub limits: BTreeMap<String, Quantity>,
}

/// TLS and secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Security {
    /// A Secret with the CA's `tls.crt` and `tls.key`, and optionally `ca.crt`. Generated if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_secret_name: Option<String>,
    /// A Secret with `cluster.secret`, `token.secret` and `users.toml`. Generated if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// Further host names or IP addresses for the certificates of nodes and gateways.
    #[serde(default)]
    #[schemars(inner(regex(
        pattern = r"^((\*\.)?[-.a-z0-9]{1,253}|[0-9a-fA-F]{0,4}:[.:0-9a-fA-F]{1,44})$"
    )))]
    pub extra_hosts: Vec<String>,
}

/// The NetworkPolicy of the pods. It closes the ports between nodes to everybody else.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NetworkPolicy {
    /// Whether there is one.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Who may reach the client ports besides the operator, as in the `from` of a NetworkPolicy.
    /// Everybody if unset, and nobody if empty.
    pub clients: Option<Vec<NetworkPolicyPeer>>,
}

/// Gateways: one Deployment in each region that has a data node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Gateways {
    /// Pods per region. Leave it unset if an autoscaler manages the Deployment.
    #[schemars(range(max = 1000))]
    pub replicas: Option<u32>,
    /// CPU and memory of each gateway.
    #[serde(default)]
    pub resources: Resources,
}

/// Scheduled backups, to S3 or to a volume.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.s3) != has(self.claimName)",
    "message": "set exactly one of s3 and claimName",
}]))]
pub struct Backup {
    /// The schedule in cron format, such as `0 3 * * *`.
    pub schedule: String,
    /// The time zone of the schedule.
    #[serde(default = "utc")]
    pub time_zone: String,
    /// A location in S3.
    pub s3: Option<S3>,
    /// An existing PersistentVolumeClaim. The backups are in the directory named after the cluster.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub claim_name: Option<String>,
    /// A Secret whose `backup.key` encrypts the backups. By default, the master key does, if any.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub key_secret_name: Option<String>,
    /// The number of newest backups to keep; all if unset.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub keep: Option<u32>,
    /// Starts no further runs.
    #[serde(default)]
    pub suspend: bool,
    /// Fails a run that takes longer, so that a stuck one does not block all later ones.
    #[serde(default = "six_hours")]
    #[schemars(range(min = 1, max = 2_000_000_000))]
    pub timeout_seconds: u32,
    /// The ServiceAccount of a run, as for IRSA or EKS Pod Identity; that of all pods if unset.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub service_account_name: Option<String>,
    /// Annotations of a run's pod, over those of all pods.
    #[serde(default)]
    pub pod_annotations: BTreeMap<String, String>,
    /// CPU and memory of a run.
    #[serde(default)]
    pub resources: Resources,
}

/// A location in S3, or in a compatible store.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// `s3://BUCKET/PREFIX`.
    #[schemars(regex(pattern = r"^s3://[^/\s]+(/\S*)?$"))]
    pub url: String,
    /// A Secret with `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and other `AWS_` variables.
    /// With a ServiceAccount, the keys and the Secret are optional.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// A Secret whose `ca.crt` has the CA certificates of a private server.
    #[schemars(regex(pattern = OBJECT_NAME))]
    pub ca_secret_name: Option<String>,
}

/// An IP family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum IpFamily {
    /// Listen on `0.0.0.0`.
    #[default]
    IPv4,
    /// Listen on `::`, and give the Services IPv6 addresses.
    IPv6,
}

/// The handling of the feature level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FeatureLevel {
    /// Keep it.
    #[default]
    Hold,
    /// Raise it once all nodes and gateways run the image.
    Raise,
}

/// A toleration of a pod.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Toleration {
    key: Option<String>,
    operator: Option<String>,
    value: Option<String>,
    effect: Option<String>,
    #[schemars(range(max = 2_000_000_000))]
    toleration_seconds: Option<u32>,
}

/// A Kubernetes quantity, passed through as written.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Quantity(serde_json::Value);

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            serde_json::Value::String(text) => f.write_str(text),
            number => write!(f, "{number}"),
        }
    }
}

impl JsonSchema for Quantity {
    fn schema_name() -> Cow<'static, str> {
        "Quantity".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "x-kubernetes-int-or-string": true,
            "maxLength": 32,
            "pattern": r"^[0-9]+(\.[0-9]+)?([KMGTPE]i|[mkMGTPE])?$",
        })
    }
}

/// The observed state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The generation that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The number of data nodes, including one that is leaving.
    pub replicas: usize,
    /// The data nodes that are ready.
    pub ready_replicas: usize,
    /// The data nodes that run the current spec.
    pub updated_replicas: usize,
    /// The label selector of the data nodes' pods, for autoscalers.
    pub selector: String,
    /// The numbers of the data nodes.
    pub nodes: Vec<u32>,
    /// The cluster's feature level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
    /// The last revision of the spec that all nodes have served with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_revision: Option<String>,
    /// `Ready`, `Progressing`, `SpecValid` and `ScalingLimited`.
    pub conditions: Conditions,
}

const fn yes() -> bool {
    true
}

const fn three() -> u32 {
    3
}

const fn six_hours() -> u32 {
    6 * 3600
}

fn utc() -> String {
    "Etc/UTC".to_owned()
}
