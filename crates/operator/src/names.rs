//! Names, labels and annotations of the objects of a cluster.

use kube::{Resource, ResourceExt};

/// The label of every object of a cluster, with the cluster's name.
pub const CLUSTER: &str = "kvorum.io/cluster";
/// The label that tells nodes, gateways and retired volumes apart.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// The label of a node's objects, with its number.
pub const NODE: &str = "kvorum.io/node";
/// On pods and their templates: the hash of the spec that they were rendered from.
pub const REVISION: &str = "kvorum.io/revision";
/// On claims until the cluster has bootstrapped: the number of initial nodes. A StatefulSet gets
/// it before its claim is recreated.
pub const INITIAL_NODES: &str = "kvorum.io/initial-nodes";
/// On the claim of the node that a scale-in removes.
pub const LEAVING: &str = "kvorum.io/leaving";
/// On the claim of a leaving node, once that has given up all its replicas.
pub const EMPTIED: &str = "kvorum.io/emptied";
/// Annotation with which a user asks for a new volume in place of a claim's.
pub const REPLACE: &str = "kvorum.io/replace";
/// Annotation without which the chart's admission policy refuses to delete a bound claim.
pub const ALLOW_DELETION: &str = "kvorum.io/allow-deletion";
/// On claims: the `storageClassName` in the spec that they were created from.
pub const CLASS: &str = "kvorum.io/storage-class";
/// On claims and StatefulSets: the zone that the node is pinned to.
pub const ZONE: &str = "kvorum.io/zone";
/// On claims: the size in the spec that they were last expanded to.
pub const SIZE: &str = "kvorum.io/size";
/// On a node's ConfigMap: the UID of a pod that may have started with another zone or region.
pub const STALE_POD: &str = "kvorum.io/stale-pod";
/// The zone label of Kubernetes Nodes.
pub const TOPOLOGY_ZONE: &str = "topology.kubernetes.io/zone";
/// The region label of Kubernetes Nodes.
pub const TOPOLOGY_REGION: &str = "topology.kubernetes.io/region";

/// The names that follow from a cluster's name and namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Names {
    /// The name of the `KvorumCluster`, its client Service and the kvorum cluster.
    pub cluster: String,
    /// The namespace of all objects.
    pub namespace: String,
}

impl Names {
    /// The names of `cluster`, in the namespace of `object`.
    pub fn beside(object: &impl Resource, cluster: &str) -> Names {
        Names { cluster: cluster.to_owned(), namespace: object.namespace().unwrap_or_default() }
    }

    /// An object of the cluster. That of a node has its number as the suffix.
    pub fn of(&self, suffix: impl std::fmt::Display) -> String {
        format!("{}-{suffix}", self.cluster)
    }

    /// The Secret with the certificate of a node, a user or the gateways.
    pub fn certificate(&self, holder: impl std::fmt::Display) -> String {
        self.of(format_args!("{holder}-tls"))
    }

    /// The only pod of a node's StatefulSet.
    pub fn pod(&self, node: u32) -> String {
        self.of(format_args!("{node}-0"))
    }

    /// A node's PersistentVolumeClaim.
    pub fn claim(&self, node: u32) -> String {
        format!("data-{}", self.of(node))
    }

    /// A node's DNS name.
    pub fn host(&self, node: u32) -> String {
        format!("{}.{}.{}.svc", self.pod(node), self.of("nodes"), self.namespace)
    }

    /// A node's gRPC address.
    pub fn address(&self, node: u32) -> String {
        format!("{}:50051", self.host(node))
    }

    /// The Deployment of a region's gateways.
    pub fn gateways(&self, region: &str) -> String {
        let region = region.to_ascii_lowercase().replace(['_', '.'], "-");
        self.of(format!("gateway-{region}").trim_end_matches('-'))
    }

    /// The label selector of a component.
    pub fn selector(&self, component: &str) -> String {
        format!("{CLUSTER}={},{COMPONENT}={component}", self.cluster)
    }
}

/// The node that an object belongs to.
pub fn node_of(object: &impl Resource) -> Option<u32> {
    object.labels().get(NODE)?.parse().ok()
}

/// An annotation of an object.
pub fn annotation(object: &impl Resource, key: &str) -> Option<String> {
    object.annotations().get(key).cloned()
}
