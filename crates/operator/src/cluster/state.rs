//! The observed state of a cluster: the input of every decision.

use std::collections::BTreeMap;

use kvorum_client::{ClusterStatus, KeyspaceInfo, Member};

/// A cluster as Kubernetes and kvorum report it.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The hash of the pod template that the spec asks for.
    pub revision: String,
    /// The last revision that all nodes have served with.
    pub current_revision: Option<String>,
    /// The nodes that have a claim, a StatefulSet or a membership, by ascending number.
    pub nodes: Vec<Node>,
    /// The highest number ever used, as far as is known.
    pub highest: u32,
    /// The number of initial nodes, until the bootstrap has been seen to succeed.
    pub bootstrap: Option<u32>,
    /// A linearizable view of the metadata, if there is a quorum.
    pub cluster: Option<ClusterStatus>,
    /// The reason why there is no such view.
    pub unavailable: String,
    /// The keyspaces; known if `cluster` is.
    pub keyspaces: Vec<KeyspaceInfo>,
    /// The pod that checks a new image and settings.
    pub check: Check,
    /// The nodes that `can-stop` has refused in this pass, and why.
    pub refusals: BTreeMap<u32, String>,
}

/// A data node.
#[derive(Clone, Debug, Default)]
pub struct Node {
    /// Its number.
    pub id: u32,
    /// Its claim.
    pub volume: Volume,
    /// The size that its claim was last given, if that is bound.
    pub size: Option<String>,
    /// Whether its claim has never had a volume.
    pub unbound: bool,
    /// The `storageClassName` that its claim was created with.
    pub class: Option<String>,
    /// Whether its claim or StatefulSet still carries the bootstrap annotation.
    pub initial: bool,
    /// Whether a scale-in has chosen it.
    pub leaving: bool,
    /// Whether that scale-in has seen it without replicas.
    pub emptied: bool,
    /// The zone that it is pinned to.
    pub pinned_zone: Option<String>,
    /// The location in its ConfigMap, if it has one.
    pub location: Option<Location>,
    /// The revision of its StatefulSet, if it has one.
    pub template: Option<String>,
    /// Its StatefulSet has no owner, as after `kubectl delete --cascade=orphan`.
    pub orphaned: bool,
    /// Its pod.
    pub pod: Option<Pod>,
    /// Its record in the metadata.
    pub member: Option<Member>,
}

/// The state of a node's claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Volume {
    /// There is no claim.
    #[default]
    Missing,
    /// It is bound, or waits for its pod.
    Present,
    /// It is bound, and a user has asked for its replacement.
    Condemned,
    /// Its PersistentVolume is gone.
    Lost,
    /// It was deleted, and goes once no scheduled pod uses it.
    Terminating,
    /// It was lost, and then deleted.
    Released,
}

/// The topology labels of a machine; empty if it has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
}

/// A node's pod.
#[derive(Clone, Debug, Default)]
pub struct Pod {
    /// Its UID.
    pub uid: String,
    /// The Kubernetes Node that it is scheduled to.
    pub machine: Option<String>,
    /// The revision of its template.
    pub revision: String,
    /// Whether it may have started with another location.
    pub stale: bool,
    /// Whether it is being deleted.
    pub terminating: bool,
    /// Whether its grace period is over, and its machine has not confirmed the deletion.
    pub overdue: bool,
    /// Whether it selects another zone than its StatefulSet does.
    pub misplaced: bool,
    /// Whether it has failed to start for longer than a restart takes.
    pub failing: bool,
    /// Whether its server runs.
    pub running: bool,
    /// Whether it is ready.
    pub ready: bool,
    /// Whether it has been ready for long enough that Services and clients use it.
    pub available: bool,
    /// Why its container waits, if it does.
    pub problem: Option<String>,
}

/// The state of the pod that runs `kvorum config check`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Check {
    /// There is none.
    #[default]
    Absent,
    /// It is of another revision.
    Outdated,
    /// It is being deleted.
    Ending,
    /// It has no result yet.
    Running,
    /// It failed or cannot start, for this reason. The kubelet retries it.
    Failed(String),
    /// It succeeded.
    Passed,
}

impl State {
    /// The nodes that count towards `spec.replicas`.
    pub fn staying(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().filter(|node| !node.leaving && !node.is_departing())
    }

    /// Whether no node has a StatefulSet: the cluster is new, or is being resumed.
    pub fn is_idle(&self) -> bool {
        self.nodes.iter().all(|node| node.template.is_none())
    }

    /// Whether a node's template and pod are those of the spec.
    pub fn is_updated(&self, node: &Node) -> bool {
        node.template.as_ref() == Some(&self.revision) && !self.has_outdated_pod(node)
    }

    /// Whether a node's pod has to be deleted to get the spec.
    pub fn has_outdated_pod(&self, node: &Node) -> bool {
        let mut pods = node.pod.iter().filter(|pod| !pod.terminating);
        pods.any(|pod| pod.stale || pod.revision != self.revision)
    }

    /// The number of nodes that should have a pod or still have one. The ready pod of a drained node
    /// must not make up for another that is missing.
    pub fn expected_pods(&self) -> usize {
        let has_pod =
            |node: &Node| node.template.is_some() || node.pod.iter().any(|pod| !pod.terminating);
        self.nodes.iter().filter(|node| self.needs_pod(node) || has_pod(node)).count()
    }

    /// Whether a node should have a StatefulSet.
    pub fn needs_pod(&self, node: &Node) -> bool {
        match &node.member {
            Some(member) => member.state != "removed" && !(node.leaving && member.vacant),
            // After a full stop, a node that is still draining may be needed for the quorum.
            None => !node.leaving || self.is_idle(),
        }
    }
}

impl Node {
    /// Its state in the metadata; empty if it is not known to be a member.
    pub fn membership(&self) -> &str {
        self.member.as_ref().map_or("", |member| &member.state)
    }

    /// Whether its removal is committed.
    pub fn is_departing(&self) -> bool {
        matches!(self.membership(), "removing" | "removed")
    }

    /// Whether its server runs.
    pub fn is_running(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.running)
    }

    /// Whether its pod is ready.
    pub fn is_ready(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.ready)
    }

    /// Whether it has been ready for a while, and the cluster sees it.
    pub fn is_available(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.available)
            && self.member.as_ref().is_some_and(|member| member.up)
    }

    /// Its zone; empty if unknown.
    pub fn zone(&self) -> &str {
        let actual = self.location.as_ref().map(|location| &location.zone);
        self.pinned_zone.as_ref().or(actual).map_or("", String::as_str)
    }

    /// Its region; empty if unknown.
    pub fn region(&self) -> &str {
        self.location.as_ref().map_or("", |location| &location.region)
    }
}
