//! The reconciler of `KeyspaceRebalance`.
//!
//! The commands are idempotent, so one that was committed but not yet recorded is simply repeated.

use std::sync::Arc;

use kube::ResourceExt;
use kube::runtime::controller::Action as Requeue;
use kube::runtime::events::EventType;
use kvorum_client::{Change, ClusterStatus, Member, Move};

use crate::connection::connect;
use crate::controller::{BUSY, Context, write_status};
use crate::error::{Error, Result};
use crate::names::Names;
use crate::objects::Objects;
use crate::resources::rebalance::{Action, KeyspaceRebalance, Phase, Spec, Status};

/// Runs a command and follows its moves.
pub async fn reconcile(cached: Arc<KeyspaceRebalance>, context: Arc<Context>) -> Result<Requeue> {
    let (objects, _lock) = context.lock(Names::beside(&*cached, &cached.spec.cluster)).await;
    let live = objects.api::<KeyspaceRebalance>().get_opt(&cached.name_any()).await?;
    let Some(resource) = live.filter(|live| live.uid() == cached.uid() && !is_finished(live))
    else {
        return Ok(Requeue::await_change());
    };
    let old = resource.status.clone().unwrap_or_default();
    let mut status = old.clone();
    if status.phase == Phase::Planned {
        status.phase = Phase::Pending;
    }
    let message = advance(&objects, &resource.spec, &mut status).await;
    let message = message.unwrap_or_else(|error| error.to_string());
    let reason = format!("{:?}", status.phase);
    let complete = matches!(status.phase, Phase::Planned | Phase::Succeeded);
    status.conditions.set(resource.metadata.generation, "Complete", complete, &reason, &message);
    write_status(&objects, &resource, &old, &status).await?;
    if status.phase != old.phase {
        let failed = status.phase == Phase::Failed;
        let type_ = if failed { EventType::Warning } else { EventType::Normal };
        context.event(&resource, type_, &reason, &message).await;
    }
    Ok(Requeue::requeue(BUSY))
}

/// Whether a node is giving up replicas.
pub fn is_draining(member: &Member) -> bool {
    member.state == "removing" || member.state == "draining" && !member.vacant
}

fn is_finished(resource: &KeyspaceRebalance) -> bool {
    resource.status.as_ref().is_some_and(|status| match status.phase {
        Phase::Pending | Phase::Running => false,
        Phase::Planned => resource.spec.dry_run,
        Phase::Succeeded | Phase::Failed => true,
    })
}

/// Updates the status, and returns the message of its condition.
async fn advance(objects: &Objects, spec: &Spec, status: &mut Status) -> Result<String> {
    let client = connect(objects).await?;
    let cluster = client.cluster_status(true).await?;
    if status.phase == Phase::Running {
        count(&cluster.moves, status);
        let (phase, message) = progress(spec, &cluster);
        status.phase = phase;
        return Ok(message);
    }
    if let Some(other) = blocking_drain(spec, &cluster) {
        return Ok(format!("waiting for the drain of node {other}"));
    }
    let node = spec.node.unwrap_or_default();
    let change = match spec.action {
        Action::Rebalance => Change::Rebalance,
        Action::Drain => Change::Drain(node),
        Action::Undrain => Change::Undrain(node),
        Action::Remove => Change::Remove(node),
    };
    let plan = if spec.dry_run { client.plan(&change).await } else { client.apply(&change).await };
    if matches!(plan, Err(kvorum_client::Error::Invalid { .. })) {
        status.phase = Phase::Failed;
    }
    let plan = plan.map_err(Error::from)?;
    count(&plan.moves, status);
    status.phase = if spec.dry_run { Phase::Planned } else { Phase::Running };
    status.notes = plan.notes;
    Ok(format!("planned moves: {}", status.moves))
}

/// Another node's drain that this command has to wait for.
fn blocking_drain(spec: &Spec, cluster: &ClusterStatus) -> Option<u32> {
    let drains = !spec.dry_run && matches!(spec.action, Action::Drain | Action::Remove);
    let mut others = cluster.nodes.iter().filter(|member| Some(member.id) != spec.node);
    others.find(|member| drains && is_draining(member)).map(|member| member.id)
}

fn progress(spec: &Spec, cluster: &ClusterStatus) -> (Phase, String) {
    let member = cluster.nodes.iter().find(|member| Some(member.id) == spec.node);
    let (state, vacant) = member.map_or(("", false), |one| (one.state.as_str(), one.vacant));
    let done = match spec.action {
        Action::Drain | Action::Remove if state == "active" => {
            return (Phase::Failed, "the node was undrained meanwhile".to_owned());
        }
        Action::Drain => vacant || state == "removed",
        Action::Remove => state == "removed",
        Action::Rebalance | Action::Undrain => cluster.settled,
    };
    if done {
        (Phase::Succeeded, "all moves are done".to_owned())
    } else {
        (Phase::Running, cluster.waiting_for.join("; "))
    }
}

fn count(moves: &[Move], status: &mut Status) {
    status.moves = moves.len();
    status.bytes = moves.iter().map(|one| one.bytes.saturating_sub(one.copied_bytes)).sum();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster_with_node_4(state: &str, vacant: bool) -> ClusterStatus {
        let mut cluster = ClusterStatus::default();
        let mut member = Member::default();
        (member.id, member.state, member.vacant) = (4, state.to_owned(), vacant);
        cluster.nodes.push(member);
        cluster
    }

    fn spec(action: Action, node: u32) -> Spec {
        Spec { cluster: "kv".to_owned(), action, node: Some(node), dry_run: false }
    }

    #[test]
    fn a_drain_waits_for_that_of_another_node() {
        let draining = cluster_with_node_4("draining", false);
        assert_eq!(blocking_drain(&spec(Action::Drain, 5), &draining), Some(4));
        assert_eq!(blocking_drain(&spec(Action::Remove, 4), &draining), None);
        assert_eq!(blocking_drain(&spec(Action::Undrain, 5), &draining), None);
        let drained = cluster_with_node_4("draining", true);
        assert_eq!(blocking_drain(&spec(Action::Drain, 5), &drained), None);
    }

    #[test]
    fn command_phase_follows_node_state() {
        for (action, state, vacant, phase) in [
            (Action::Drain, "draining", false, Phase::Running),
            (Action::Drain, "draining", true, Phase::Succeeded),
            (Action::Drain, "active", false, Phase::Failed),
            (Action::Remove, "removing", true, Phase::Running),
            (Action::Remove, "removed", true, Phase::Succeeded),
        ] {
            assert_eq!(progress(&spec(action, 4), &cluster_with_node_4(state, vacant)).0, phase);
        }
    }
}
