//! The status of a `KvorumCluster`.

use super::state::{Node, State};
use super::step::scale_in_limit;
use crate::error::{Error, Result};
use crate::names::Names;
use crate::resources::cluster::{KvorumCluster, Spec, Status};

const STABLE: &str = "Stable";

/// The outcome of a step.
#[derive(Debug)]
pub struct Progress {
    /// The reason of the `Progressing` condition.
    pub reason: &'static str,
    /// Its message.
    pub message: String,
    /// Whether the step made a change that deserves an event.
    pub acted: bool,
}

impl Progress {
    /// No change was made yet.
    pub fn waiting(reason: &'static str, message: String) -> Progress {
        Progress { reason, message, acted: false }
    }

    /// No change is needed.
    pub fn stable() -> Progress {
        Progress::waiting(STABLE, String::new())
    }

    /// Whether no change is needed.
    pub fn is_stable(&self) -> bool {
        self.reason == STABLE
    }
}

/// The new status, and the reasons and messages of the problems that are new in it.
pub fn report(
    resource: &KvorumCluster,
    names: &Names,
    state: &State,
    outcome: &Result<Progress>,
) -> (Status, Vec<(&'static str, String)>) {
    let mut status = resource.status.clone().unwrap_or_default();
    let generation = resource.metadata.generation;
    status.observed_generation = generation;
    status.nodes = state.nodes.iter().map(|node| node.id).collect();
    status.replicas = state.nodes.len();
    status.ready_replicas =
        state.nodes.iter().flat_map(|node| &node.pod).filter(|pod| pod.ready).count();
    status.updated_replicas = state.nodes.iter().filter(|node| state.is_updated(node)).count();
    let serves = |node| state.is_updated(node) && Node::is_available(node);
    if state.cluster.is_some() && state.staying().all(serves) {
        status.current_revision = Some(state.revision.clone());
    }
    status.selector = names.selector("node");
    status.feature_level =
        state.cluster.as_ref().map(|one| one.feature_level).or(status.feature_level);

    let mut warnings = Vec::new();
    let mut set = |type_, holds, reason: &'static str, message: String, warn: bool| {
        if status.conditions.set(generation, type_, holds, reason, &message) && warn {
            warnings.push((reason, message));
        }
    };
    match unready(state) {
        Some((reason, message)) => set("Ready", false, reason, message, false),
        None => set("Ready", true, "Serving", String::new(), false),
    }
    match outcome {
        Ok(step) => set("Progressing", !step.is_stable(), step.reason, step.message.clone(), false),
        Err(error) => set("Progressing", false, error.reason(), error.to_string(), true),
    }
    match outcome {
        Ok(_) => set("SpecValid", true, "Valid", String::new(), false),
        Err(error @ Error::Invalid(_)) => {
            set("SpecValid", false, error.reason(), error.to_string(), false);
        }
        Err(_) => {}
    }
    match limit(&resource.spec, state) {
        Some((reason, message)) => set("ScalingLimited", true, reason, message, true),
        None if state.cluster.is_some() => {
            set("ScalingLimited", false, "NotLimited", String::new(), false);
        }
        None => {}
    }
    (status, warnings)
}

fn unready(state: &State) -> Option<(&'static str, String)> {
    let Some(cluster) = &state.cluster else {
        return Some(("ClusterUnavailable", state.unavailable.clone()));
    };
    if let Some(keyspace) = cluster.unready_keyspaces.first() {
        return Some((
            "KeyspaceUnready",
            format!("keyspace {keyspace} is splitting or lacks a leader"),
        ));
    }
    let mut members = state.staying().filter(|node| node.member.is_some());
    let node = members.find(|node| node.pod.iter().all(|pod| !pod.ready))?;
    Some(("NodeUnready", format!("node {} is not ready", node.id)))
}

fn limit(spec: &Spec, state: &State) -> Option<(&'static str, String)> {
    if let Some(why) = scale_in_limit(spec, state) {
        return Some(("ReplicationFactor", format!("cannot scale in to {}: {why}", spec.replicas)));
    }
    let default = state.keyspaces.iter().find(|keyspace| keyspace.name == "default")?;
    let unsharded = state.keyspaces.iter().all(|keyspace| keyspace.partitions == 1);
    let message =
        "no keyspace is sharded, so none is spread over further nodes; set spec.partitions";
    (unsharded && spec.replicas > default.replication_factor)
        .then(|| ("Unsharded", message.to_owned()))
}
