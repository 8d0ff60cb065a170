//! Carries out a step.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret};
use kvorum_client::{Change, Client};
use serde_json::{Value, json};

use super::gateways;
use super::manifests::Manifests;
use super::state::{Node, State, Volume};
use super::status::Progress;
use super::step::Step;
use crate::error::{Error, Result};
use crate::names::{COMPONENT, EMPTIED, INITIAL_NODES, LEAVING};
use crate::objects::Objects;

/// The node of a gated step and the reason, if `can-stop` refuses it.
pub async fn refusal(
    state: &State,
    client: Option<&Client>,
    step: &Step,
) -> Result<Option<(u32, String)>> {
    let (Step::Restart { node, gated: true } | Step::ReplaceVolume { node, gated: true }) = *step
    else {
        return Ok(None);
    };
    let client = client.ok_or_else(|| Error::Unavailable(state.unavailable.clone()))?;
    if state.nodes.iter().all(|one| one.id != node || one.member.is_none()) {
        return Ok(None);
    }
    let check = client.can_stop(node).await?;
    Ok((!check.safe).then(|| (node, check.reason.unwrap_or_default())))
}

/// Makes the change of a step. `client` is present if the cluster has a metadata quorum.
pub async fn execute(
    objects: &Objects,
    manifests: &Manifests<'_>,
    state: &State,
    client: Option<&Client>,
    step: Step,
) -> Result<Progress> {
    let run = Executor { objects, manifests, state, client };
    let names = &objects.names;
    let (reason, message) = match step {
        Step::Done | Step::RaiseFeatureLevel if !gateways::are_updated(objects).await? => {
            return Ok(Progress::waiting("Upgrading", "waiting for the gateways".to_owned()));
        }
        Step::Done => return Ok(Progress::stable()),
        Step::Wait(reason, message) => return Ok(Progress::waiting(reason, message)),
        Step::Reject(message) => return Err(Error::Invalid(message)),
        Step::ReleaseVolume(node) => {
            objects.delete_claim(&names.claim(node)).await?;
            ("ReplacingVolume", format!("deleted the claim of node {node}"))
        }
        Step::RecreateClaim(node) => {
            run.delete_unbound_claim(node).await?;
            ("ReplacingVolume", format!("node {node} gets a claim with the spec's class and zones"))
        }
        Step::ReplaceVolume { node, gated } => {
            if !run.stop_pod(node, gated).await? {
                return Ok(not_evicted("ReplacingVolume", node));
            }
            // Only now: a deleted claim goes with its pod, whoever deletes that.
            if run.node(node).is_some_and(|node| node.volume == Volume::Condemned) {
                objects.delete_claim(&names.claim(node)).await?;
            }
            ("ReplacingVolume", format!("node {node} restarts on a new volume"))
        }
        Step::StartCheck(node) => {
            objects.apply(manifests.check_pod(node)).await?;
            ("Upgrading", format!("checking revision {}", state.revision))
        }
        Step::EndCheck => {
            objects.delete::<Pod>(&names.of("check")).await?;
            return Ok(Progress::waiting("Upgrading", "the check has ended".to_owned()));
        }
        Step::Restart { node, gated } => {
            if !run.restart(node, gated).await? {
                return Ok(not_evicted("Upgrading", node));
            }
            ("Upgrading", format!("restarting node {node} with revision {}", state.revision))
        }
        Step::Add(id, pinned_zone) => {
            objects.apply(manifests.claim(id, pinned_zone.as_deref(), None)).await?;
            ("ScalingOut", format!("adding node {id}"))
        }
        Step::Choose(node) => {
            run.mark(node, json!({LEAVING: "true"})).await?;
            ("ScalingIn", format!("node {node} will leave"))
        }
        Step::Drain(node) => {
            run.mark(node, json!({EMPTIED: null})).await?;
            ("ScalingIn", run.command(Change::Drain(node)).await?)
        }
        Step::Keep(node) => ("ScalingOut", run.keep(node).await?),
        Step::Stop(node) => {
            run.mark(node, json!({EMPTIED: "true"})).await?;
            objects.delete::<StatefulSet>(&names.of(node)).await?;
            ("ScalingIn", format!("stopping node {node}, which has no replicas"))
        }
        Step::Remove(node) => {
            run.mark(node, json!({EMPTIED: "true"})).await?;
            ("ScalingIn", run.command(Change::Remove(node)).await?)
        }
        Step::Discard { node, keep_volume } => ("ScalingIn", run.discard(node, keep_volume).await?),
        Step::Split(count) => {
            ("Splitting", run.command(Change::SplitKeyspace("default".to_owned(), count)).await?)
        }
        Step::RaiseFeatureLevel => ("Upgrading", run.command(Change::Upgrade).await?),
    };
    Ok(Progress { reason, message, acted: true })
}

fn not_evicted(reason: &'static str, node: u32) -> Progress {
    let why = "the PodDisruptionBudget waits for a pod that is missing, unready or terminating";
    Progress::waiting(reason, format!("node {node} cannot stop: {why}"))
}

struct Executor<'a> {
    objects: &'a Objects,
    manifests: &'a Manifests<'a>,
    state: &'a State,
    client: Option<&'a Client>,
}

impl Executor<'_> {
    /// Stops a node's pod, and returns whether it did. A gated stop is an eviction, so that the
    /// PodDisruptionBudget orders it with those of `kubectl drain`, which `can-stop` cannot see.
    async fn stop_pod(&self, id: u32, gated: bool) -> Result<bool> {
        let name = self.objects.names.pod(id);
        match self.node(id).and_then(|node| node.pod.as_ref()) {
            Some(pod) if gated => self.objects.evict(&name, &pod.uid).await,
            _ => self.objects.delete::<Pod>(&name).await.map(|()| true),
        }
    }

    /// The template goes first: if Kubernetes rejects it, the pod keeps running.
    async fn restart(&self, id: u32, gated: bool) -> Result<bool> {
        let Some(node) = self.node(id) else { return Ok(true) };
        self.objects.apply(self.manifests.stateful_set(node)).await?;
        Ok(!self.state.has_outdated_pod(node) || self.stop_pod(id, gated).await?)
    }

    /// The StatefulSet keeps the record of the bootstrap, of which this claim may be the only one.
    async fn delete_unbound_claim(&self, id: u32) -> Result<()> {
        let names = &self.objects.names;
        if let Some(count) = self.state.bootstrap {
            let patch = json!({"metadata": {"annotations": {INITIAL_NODES: count.to_string()}}});
            self.objects.merge::<StatefulSet>(&names.of(id), patch).await?;
        }
        self.objects.delete::<PersistentVolumeClaim>(&names.claim(id)).await
    }

    async fn keep(&self, id: u32) -> Result<String> {
        if self.node(id).is_some_and(|node| node.membership() == "draining") {
            self.command(Change::Undrain(id)).await?;
        }
        self.mark(id, json!({LEAVING: null, EMPTIED: null})).await?;
        Ok(format!("node {id} stays"))
    }

    /// The claim goes last: it is the record that this work is unfinished.
    async fn discard(&self, id: u32, keep_volume: bool) -> Result<String> {
        let objects = self.objects;
        let names = &self.objects.names;
        objects.delete::<StatefulSet>(&names.of(id)).await?;
        objects.delete::<ConfigMap>(&names.of(id)).await?;
        objects.delete::<Secret>(&names.certificate(id)).await?;
        let claim = names.claim(id);
        if keep_volume {
            let patch = json!({"metadata": {"labels": {COMPONENT: "retired"}}});
            objects.merge::<PersistentVolumeClaim>(&claim, patch).await?;
            return Ok(format!("node {id} was removed; its claim {claim} is kept"));
        }
        objects.delete_claim(&claim).await?;
        Ok(format!("node {id} has left"))
    }

    async fn mark(&self, id: u32, annotations: Value) -> Result<()> {
        let patch = json!({"metadata": {"annotations": annotations}});
        self.objects.merge::<PersistentVolumeClaim>(&self.objects.names.claim(id), patch).await
    }

    async fn command(&self, change: Change) -> Result<String> {
        Ok(self.client()?.apply(&change).await?.notes.join("; "))
    }

    fn client(&self) -> Result<&Client> {
        self.client.ok_or_else(|| Error::Unavailable(self.state.unavailable.clone()))
    }

    fn node(&self, id: u32) -> Option<&Node> {
        self.state.nodes.iter().find(|node| node.id == id)
    }
}
