//! The Kubernetes objects of a cluster.
//!
//! **Invariant:** claims, the CA and the shared secrets have no owner, so garbage collection never
//! deletes them.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use kube::Resource;
use serde_json::{Value, json};

use super::pod::{Pods, SecretKey, merged};
use super::state::{Location, Node, State};
use crate::names::{
    CLASS, CLUSTER, COMPONENT, INITIAL_NODES, NODE, Names, REVISION, SIZE, STALE_POD, ZONE,
};
use crate::objects::{MANAGER, hash};
use crate::resources::cluster::{Backup, Gateways, IpFamily, KvorumCluster, Spec};

const GRPC_PORT: u16 = 50051;
const CLIENT_PORTS: [(&str, u16); 3] = [("redis", 6379), ("grpc", GRPC_PORT), ("http", 8001)];
/// The settings that open further ports for clients.
const PORT_SETTINGS: [&str; 3] = ["resp_cluster_port", "resp_sentinel_port", "legacy_json_port"];
/// Asks Istio and Linkerd for a native sidecar. A classic one would start only after the init
/// container that creates a backup, and would keep the Job from ever completing.
const NATIVE_SIDECAR: [&str; 3] = [
    "sidecar.istio.io/nativeSidecar",
    "config.alpha.linkerd.io/proxy-enable-native-sidecar",
    "config.beta.linkerd.io/proxy-enable-native-sidecar",
];

/// Renders the objects of one cluster.
pub struct Manifests<'a> {
    resource: &'a KvorumCluster,
    names: &'a Names,
    pods: Pods<'a>,
    revision: String,
}

impl<'a> Manifests<'a> {
    /// The objects for the current spec of a resource.
    pub fn new(resource: &'a KvorumCluster, names: &'a Names) -> Manifests<'a> {
        let spec = &resource.spec;
        let secret = spec.security.secret_name.clone().unwrap_or_else(|| names.of("secrets"));
        let pods = Pods { spec, names, secret };
        let revision = hash(&json!([pods.node(0, None, &Value::Null), spec.pod_annotations]));
        Manifests { resource, names, pods, revision }
    }

    /// The spec.
    pub fn spec(&self) -> &Spec {
        &self.resource.spec
    }

    /// The resource that owns the objects.
    pub const fn resource(&self) -> &KvorumCluster {
        self.resource
    }

    /// The hash of what the pods of all nodes have in common.
    pub fn revision(&self) -> &str {
        &self.revision
    }

    /// The Secret with the cluster secret, the token secret and the users.
    pub fn shared_secret_name(&self) -> String {
        self.pods.secret.clone()
    }

    /// The Services and the PodDisruptionBudget of the nodes.
    pub fn shared(&self, state: &State) -> [Value; 3] {
        let nodes = self.selector("node");
        // Nodes become ready together, so they must find each other before.
        let headless = json!({"clusterIP": "None", "publishNotReadyAddresses": true});
        // With `maxUnavailable`, Kubernetes finds the StatefulSets through their pods, and so does
        // not miss an evicted pod that cannot be created again.
        let least = state.expected_pods().saturating_sub(1);
        let budget = json!({"spec": {"minAvailable": least, "selector": {"matchLabels": nodes}}});
        [
            self.service(&self.names.cluster, "node", json!({})),
            self.service(&self.names.of("nodes"), "node", headless),
            object(
                "policy/v1",
                "PodDisruptionBudget",
                self.owned(&self.names.cluster, &nodes),
                budget,
            ),
        ]
    }

    /// The NetworkPolicy of all pods, which may reach each other on every port.
    pub fn network_policy(&self, operator_namespace: &str) -> Value {
        let spec = self.spec();
        let labels = json!({CLUSTER: self.names.cluster});
        let pods = json!({"matchLabels": labels});
        let operator = json!({
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": operator_namespace}},
            "podSelector": {"matchLabels": {"app.kubernetes.io/name": MANAGER}},
        });
        let mut rules = vec![
            json!({"from": [{"podSelector": pods}]}),
            json!({"from": [operator], "ports": [{"port": GRPC_PORT}]}),
        ];
        let optional = PORT_SETTINGS.iter().filter_map(|name| spec.settings.get(*name));
        let optional = optional.filter_map(|text| text.trim().parse::<u16>().ok());
        let ports = CLIENT_PORTS.map(|(_, port)| port).into_iter().chain(optional);
        let ports: Vec<_> =
            ports.filter(|&port| port != 0).map(|port| json!({"port": port})).collect();
        match spec.network_policy.as_ref().and_then(|policy| policy.clients.as_ref()) {
            None => rules.push(json!({"ports": ports})),
            // An empty `from` would admit everybody.
            Some(clients) if clients.is_empty() => {}
            Some(clients) => rules.push(json!({"from": clients, "ports": ports})),
        }
        let policy = json!({"podSelector": pods, "policyTypes": ["Ingress"], "ingress": rules});
        let metadata = self.owned(&self.names.cluster, &labels);
        object("networking.k8s.io/v1", "NetworkPolicy", metadata, json!({"spec": policy}))
    }

    /// A node's claim. `bootstrap` is the number of initial nodes, if it is one.
    pub fn claim(&self, id: u32, zone: Option<&str>, bootstrap: Option<u32>) -> Value {
        let storage = &self.spec().storage;
        let initial = bootstrap.map(|count| count.to_string());
        let size = storage.size.to_string();
        let annotations = present([
            (SIZE, Some(&size)),
            (CLASS, storage.storage_class_name.as_deref()),
            (ZONE, zone),
            (INITIAL_NODES, initial.as_deref()),
        ]);
        let metadata = merged(
            metadata(&self.names.claim(id), &self.node_labels(id)),
            json!({"annotations": annotations}),
        );
        let spec = json!({
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage.storage_class_name,
            "resources": {"requests": {"storage": size}},
        });
        object("v1", "PersistentVolumeClaim", metadata, json!({"spec": spec}))
    }

    /// The settings of a node that it reads at its next start, and that need no restart.
    ///
    /// After the bootstrap no node has `peers` or the permission, so no set of blank nodes can start a new cluster.
    pub fn node_config(
        &self,
        id: u32,
        location: &Location,
        stale_pod: Option<&str>,
        state: &State,
    ) -> Value {
        let peers = state.bootstrap.map(|count| {
            (1..=count)
                .map(|id| format!("{id}={}", self.names.address(id)))
                .collect::<Vec<_>>()
                .join(",")
        });
        let partitions = state.bootstrap.and(self.spec().partitions).map(|count| count.to_string());
        let seeds = state.bootstrap.is_none().then(|| self.seeds(state, id));
        let data = present([
            ("KVORUM_REGION", Some(&location.region)),
            ("KVORUM_ZONE", Some(&location.zone)),
            ("KVORUM_BOOTSTRAP", state.bootstrap.map(|_| "always")),
            ("KVORUM_PEERS", peers.as_deref()),
            ("KVORUM_DEFAULT_PARTITIONS", partitions.as_deref()),
            ("KVORUM_JOIN", seeds.as_deref()),
        ]);
        let annotations = json!({"annotations": present([(STALE_POD, stale_pod)])});
        let metadata = merged(self.owned(&self.names.of(id), &self.node_labels(id)), annotations);
        object("v1", "ConfigMap", metadata, json!({"data": data}))
    }

    /// A node's StatefulSet. It restarts the pod without the operator, but never updates it.
    pub fn stateful_set(&self, node: &Node) -> Value {
        let labels = self.node_labels(node.id);
        let zone = node.pinned_zone.as_deref();
        let annotations =
            json!({"annotations": present([(REVISION, Some(&self.revision)), (ZONE, zone)])});
        let pod = self.pods.node(node.id, zone, &self.selector("node"));
        let spec = json!({
            "replicas": 1,
            "serviceName": self.names.of("nodes"),
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "selector": {"matchLabels": labels},
            "template": template(&labels, &self.pod_annotations(), pod),
        });
        let metadata = merged(self.owned(&self.names.of(node.id), &labels), annotations);
        object("apps/v1", "StatefulSet", metadata, json!({"spec": spec}))
    }

    /// The pod that checks the image and settings before any node gets them.
    pub fn check_pod(&self, id: u32) -> Value {
        let metadata = self.owned(&self.names.of("check"), &self.selector("check"));
        let metadata = merged(metadata, json!({"annotations": self.pod_annotations()}));
        object("v1", "Pod", metadata, json!({"spec": self.pods.check(id)}))
    }

    /// The Service and the ConfigMap of the gateways.
    pub fn gateway_shared(&self, state: &State) -> [Value; 2] {
        let name = self.names.of("gateway");
        let data = json!({"data": {"KVORUM_JOIN": self.seeds(state, 0)}});
        let config = object("v1", "ConfigMap", self.owned(&name, &self.selector("gateway")), data);
        [self.service(&name, "gateway", json!({})), config]
    }

    /// The gateways of a region.
    pub fn gateway_deployment(&self, gateways: &Gateways, region: &str) -> Value {
        let labels = merged(self.selector("gateway"), json!({"kvorum.io/region": region}));
        let pod = self.pods.gateway(gateways, region, &labels);
        let spec = json!({
            "strategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}},
            "selector": {"matchLabels": labels},
            "template": template(&labels, &self.pod_annotations(), pod),
        });
        let replicas = gateways.replicas.map(|count| json!({"replicas": count}));
        let spec = merged(spec, replicas.unwrap_or_default());
        object(
            "apps/v1",
            "Deployment",
            self.owned(&self.names.gateways(region), &labels),
            json!({"spec": spec}),
        )
    }

    /// The CronJob of the backups.
    pub fn backup_cron_job(
        &self,
        backup: &Backup,
        key: Option<&SecretKey>,
        state: &State,
    ) -> Value {
        let labels = self.selector("backup");
        let native = Value::from_iter(NATIVE_SIDECAR.map(|key| (key, "true")));
        let annotations =
            merged(merged(native, self.pod_annotations()), json!(backup.pod_annotations));
        let pod = self.pods.backup(backup, key, &self.seeds(state, 0));
        let job = json!({
            "backoffLimit": 2,
            "activeDeadlineSeconds": backup.timeout_seconds,
            "template": template(&labels, &annotations, pod),
        });
        let spec = json!({
            "schedule": backup.schedule,
            "timeZone": backup.time_zone,
            "suspend": backup.suspend,
            "concurrencyPolicy": "Forbid",
            "jobTemplate": {"metadata": {"labels": with_standard_labels(&labels)}, "spec": job},
        });
        let metadata = self.owned(&self.names.of("backup"), &labels);
        object("batch/v1", "CronJob", metadata, json!({"spec": spec}))
    }

    /// A Secret that lasts as long as the claims.
    pub fn retained_secret(&self, name: &str, files: &BTreeMap<String, String>) -> Value {
        secret(metadata(name, &self.selector("secret")), "Opaque", files)
    }

    /// A Secret with a certificate, its key and the CA bundle.
    pub fn certificate_secret(&self, name: &str, files: &BTreeMap<String, String>) -> Value {
        secret(self.owned(name, &self.selector("certificate")), "kubernetes.io/tls", files)
    }

    fn service(&self, name: &str, component: &str, more: Value) -> Value {
        let ports = CLIENT_PORTS
            .map(|(name, port)| json!({"name": name, "port": port, "targetPort": name}));
        let selector = self.selector(component);
        let spec = merged(json!({"selector": selector, "ports": ports}), more);
        // Gossip uses only addresses of the listener's family, so the nodes' names must have those.
        let family =
            (self.spec().ip_family == IpFamily::IPv6).then(|| json!({"ipFamilies": ["IPv6"]}));
        let spec = merged(spec, family.unwrap_or_default());
        object("v1", "Service", self.owned(name, &selector), json!({"spec": spec}))
    }

    fn pod_annotations(&self) -> Value {
        merged(json!(self.spec().pod_annotations), json!({REVISION: self.revision}))
    }

    fn seeds(&self, state: &State, except: u32) -> String {
        let others = state.nodes.iter().filter(|node| node.id != except);
        others.map(|node| self.names.address(node.id)).collect::<Vec<_>>().join(",")
    }

    fn owned(&self, name: &str, labels: &Value) -> Value {
        let owners: Vec<_> = self.resource.controller_owner_ref(&()).into_iter().collect();
        merged(metadata(name, labels), json!({"ownerReferences": owners}))
    }

    fn selector(&self, component: &str) -> Value {
        json!({CLUSTER: self.names.cluster, COMPONENT: component})
    }

    fn node_labels(&self, id: u32) -> Value {
        merged(self.selector("node"), json!({NODE: id.to_string()}))
    }
}

fn object(version: &str, kind: &str, metadata: Value, body: Value) -> Value {
    let head = [("apiVersion", version.into()), ("kind", kind.into()), ("metadata", metadata)];
    merged(Value::from_iter(head), body)
}

fn template(labels: &Value, annotations: &Value, pod: Value) -> Value {
    let metadata = json!({"labels": with_standard_labels(labels), "annotations": annotations});
    Value::from_iter([("metadata", metadata), ("spec", pod)])
}

fn metadata(name: &str, labels: &Value) -> Value {
    json!({"name": name, "labels": with_standard_labels(labels)})
}

fn with_standard_labels(labels: &Value) -> Value {
    merged(
        json!({"app.kubernetes.io/name": "kvorum", "app.kubernetes.io/managed-by": MANAGER}),
        labels.clone(),
    )
}

fn secret(metadata: Value, type_: &str, files: &BTreeMap<String, String>) -> Value {
    let data: BTreeMap<_, _> =
        files.iter().map(|(key, text)| (key, ByteString(text.clone().into()))).collect();
    object("v1", "Secret", metadata, json!({"type": type_, "data": data}))
}

/// An object of the entries that have a value.
fn present<const N: usize>(entries: [(&str, Option<&str>); N]) -> Value {
    let entries = entries.into_iter().filter_map(|(key, value)| Some((key, value?)));
    entries.filter(|(_, value)| !value.is_empty()).collect()
}
