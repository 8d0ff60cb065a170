//! The next change to a cluster, as a pure function of its spec and state.
//!
//! **Invariant:** a serving node is stopped only by a gated step, which needs `can-stop`, or after
//! it has given up all its replicas. A node that is down gives up its volume only while all others
//! are available.

use std::collections::BTreeMap;

use kvorum_client::Member;

use super::state::{Check, Node, State, Volume};
use crate::names::ALLOW_DELETION;
use crate::rebalance::is_draining;
use crate::resources::cluster::{FeatureLevel, Spec};

/// One change, or the reason for making none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Delete a claim that never had a volume, and differs from the spec.
    RecreateClaim(u32),
    /// Delete a claim that is lost, or that is condemned and has no pod.
    ReleaseVolume(u32),
    /// Delete a pod and its condemned or deleted claim; `gated` by `can-stop`.
    ReplaceVolume { node: u32, gated: bool },
    /// Start the pod that checks a new revision, with the certificate of this node.
    StartCheck(u32),
    /// Delete that pod.
    EndCheck,
    /// Update a node's template and delete its pod; `gated` by `can-stop`.
    Restart { node: u32, gated: bool },
    /// Create the claim of a new node, pinned to a zone or not.
    Add(u32, Option<String>),
    /// Record that a node is to leave.
    Choose(u32),
    /// Drain the chosen node.
    Drain(u32),
    /// Undrain the chosen node, which stays after all.
    Keep(u32),
    /// Delete the StatefulSet of a node without replicas.
    Stop(u32),
    /// End the membership of a stopped node.
    Remove(u32),
    /// Delete the objects of a node that is no member, and its claim if a scale-in emptied that.
    Discard { node: u32, keep_volume: bool },
    /// Split the keyspace `default`.
    Split(u32),
    /// Raise the feature level, once the gateways are updated.
    RaiseFeatureLevel,
    /// Do nothing yet: the reason and message of the `Progressing` condition.
    Wait(&'static str, String),
    /// Do nothing: the image or settings are unusable.
    Reject(String),
    /// The cluster matches its spec.
    Done,
}

/// Decides on the next step. Repairs come first, then what adds capacity, then what takes some.
pub fn next(spec: &Spec, state: &State) -> Step {
    let stages: [fn(&Spec, &State) -> Option<Step>; 10] = [
        discard_removed,
        recreate_claim,
        run_check,
        restart_down,
        replace_volume,
        await_check,
        scale_out,
        restart,
        scale_in,
        finish,
    ];
    // A stage that waits does not hold up later ones; each states its own preconditions.
    // The exception is the check, which all later stages depend on.
    let mut waiting = None;
    for step in stages.iter().filter_map(|stage| stage(spec, state)) {
        match step {
            Step::Wait(..) if is_verified(state) => waiting = waiting.or(Some(step)),
            step => return step,
        }
    }
    waiting.unwrap_or(Step::Done)
}

/// Why the cluster keeps more nodes than `spec.replicas`, if it does.
pub fn scale_in_limit(spec: &Spec, state: &State) -> Option<String> {
    let widest = state.keyspaces.iter().max_by_key(|keyspace| keyspace.replication_factor)?;
    if target(spec, state) > spec.replicas as usize {
        let name = &widest.name;
        let factor = widest.replication_factor;
        return Some(format!("keyspace {name} has replication factor {factor}"));
    }
    let stuck = state.staying().count() > spec.replicas as usize && victim(state).is_none();
    stuck.then(|| "every node is needed for the replication factor of its region".to_owned())
}

/// The zone for a new node: the emptiest, and of those the first.
pub fn emptiest_zone<'a>(spec: &Spec, used: impl Iterator<Item = &'a str>) -> Option<String> {
    let used: Vec<&str> = used.collect();
    spec.zones.iter().min_by_key(|zone| used.iter().filter(|one| one == zone).count()).cloned()
}

/// The number of nodes to have. The replication factor limits a scale-in, and forces no scale-out.
fn target(spec: &Spec, state: &State) -> usize {
    let factor = state.keyspaces.iter().map(|keyspace| keyspace.replication_factor).max();
    let members = state.nodes.iter().filter(|node| !node.is_departing()).count();
    (factor.unwrap_or(0) as usize).min(members).max(spec.replicas as usize)
}

/// A claim's class and zone are final, but one that never had a volume holds no data.
fn recreate_claim(spec: &Spec, state: &State) -> Option<Step> {
    let mut unbound = state.staying().filter(|node| node.unbound && node.volume == Volume::Present);
    let node = unbound.find(|node| {
        node.class != spec.storage.storage_class_name
            || node.pinned_zone.iter().any(|zone| !spec.zones.contains(zone))
    })?;
    Some(Step::RecreateClaim(node.id))
}

fn replace_volume(_: &Spec, state: &State) -> Option<Step> {
    let nodes = state.nodes.iter().filter(|node| node.template.is_some() && !node.is_departing());
    let steps = nodes.filter(|node| node.volume != Volume::Present).map(|node| {
        let id = node.id;
        let wait = |rank, text| (rank, Step::Wait("ReplacingVolume", text));
        let attached = node.pod.iter().any(|pod| pod.machine.is_some() && !pod.terminating);
        let replace = |gated| (u8::from(gated), Step::ReplaceVolume { node: id, gated });
        match (node.volume, may_be_needed(state, node)) {
            (Volume::Lost, None) => (1, Step::ReleaseVolume(id)),
            (Volume::Lost, Some(why)) => {
                wait(2, format!("{why}; restore the volume of node {id}, or delete its claim"))
            }
            (Volume::Condemned, None) if !attached => (1, Step::ReleaseVolume(id)),
            (Volume::Condemned, Some(why)) if !node.is_running() => wait(
                2,
                format!(
                    "{why}; if the disk of node {id} is broken, annotate its claim with \
                 {ALLOW_DELETION}=true and delete it"
                ),
            ),
            _ if !attached => wait(2, format!("node {id} waits for a new volume{}", problem(node))),
            _ if node.is_running() => match stop_blocker(state, id) {
                Some(why) => wait(3, why),
                None => replace(true),
            },
            // The node may only be restarting, with its data intact.
            (Volume::Terminating, Some(why)) => {
                wait(2, format!("{why}; if the disk of node {id} is broken, delete its pod"))
            }
            _ => replace(false),
        }
    });
    steps.min_by_key(|(rank, _)| *rank).map(|(_, step)| step)
}

/// Why the data of a node that is down may be needed for a rebuild, if it may.
fn may_be_needed(state: &State, node: &Node) -> Option<String> {
    if state.cluster.is_none() {
        return Some("the metadata has no quorum".to_owned());
    }
    let holds_data = |other: &&Node| other.member.iter().any(|member| !member.vacant);
    let mut others = state.nodes.iter().filter(|other| other.id != node.id).filter(holds_data);
    if let Some(other) = others.find(|other| !other.is_available()) {
        return Some(waiting_for(other));
    }
    let thin = state.keyspaces.iter().find(|keyspace| keyspace.replication_factor < 3);
    let thin = thin.filter(|_| node.volume != Volume::Lost)?;
    Some(format!("keyspace {} has replication factor {}", thin.name, thin.replication_factor))
}

/// Why a running node must not stop now, if there is a reason.
fn stop_blocker(state: &State, id: u32) -> Option<String> {
    unavailable_besides(state, id).map(waiting_for).or_else(|| {
        let why = state.refusals.get(&id)?;
        Some(format!("node {id} cannot stop: {why}; to accept the outage, delete its pod"))
    })
}

/// Another member that is stopping, down or recovering. `can-stop` alone would miss a pod that is
/// terminating but still serves. An evicted node counts too: a new revision may have killed it.
/// One that is being removed counts for as long as `can-stop` relies on it.
fn unavailable_besides(state: &State, id: u32) -> Option<&Node> {
    let mut others = state.nodes.iter().filter(|other| other.id != id && other.template.is_some());
    others.find(|other| {
        let counts = |member: &Member| !other.is_departing() || member.up && !member.vacant;
        other.member.as_ref().is_some_and(counts) && !other.is_available()
    })
}

fn discard_removed(_: &Spec, state: &State) -> Option<Step> {
    let node = state.nodes.iter().find(|node| node.membership() == "removed")?;
    Some(Step::Discard { node: node.id, keep_volume: !node.emptied })
}

/// Whether pods may be created from the spec.
fn is_verified(state: &State) -> bool {
    state.check == Check::Passed || !needs_check(state)
}

fn needs_check(state: &State) -> bool {
    let mut templates = state.nodes.iter().flat_map(|node| &node.template).peekable();
    state.bootstrap.is_none()
        && templates.peek().is_some()
        && templates.all(|one| *one != state.revision)
}

fn run_check(_: &Spec, state: &State) -> Option<Step> {
    match (&state.check, needs_check(state)) {
        (Check::Absent, true) => {
            let node = state.nodes.iter().find(|node| node.template.is_some())?;
            Some(Step::StartCheck(node.id))
        }
        (Check::Outdated, _) | (Check::Passed | Check::Running | Check::Failed(_), false) => {
            Some(Step::EndCheck)
        }
        _ => None,
    }
}

fn await_check(_: &Spec, state: &State) -> Option<Step> {
    match &state.check {
        _ if is_verified(state) => None,
        Check::Failed(why) => {
            Some(Step::Reject(format!("the check of the image and settings failed: {why}")))
        }
        _ => Some(Step::Wait("Upgrading", "checking the image and settings".to_owned())),
    }
}

/// Updates nodes that serve nobody, which is how a bad revision is rolled back.
fn restart_down(_: &Spec, state: &State) -> Option<Step> {
    if !is_verified(state) {
        return None;
    }
    let is_unseen =
        |node: &Node| state.cluster.is_some() && node.member.iter().all(|member| !member.up);
    let is_down = |node: &Node| {
        !node.is_running() || !node.is_ready() && (is_unseen(node) || state.bootstrap.is_some())
    };
    let nodes = || state.nodes.iter().filter(|node| node.template.is_some());
    let updated = || nodes().filter(|node| state.is_updated(node));
    // While the new revision does not serve, a node that went down must return with the old one.
    let is_suspect = |node: &Node| !node.is_ready() || is_unseen(node);
    let is_proven = state.bootstrap.is_some()
        || state.current_revision.as_ref() == Some(&state.revision)
        || !updated().any(is_suspect)
        || updated().any(Node::is_available);
    // Without a quorum no revision can serve, and a node that keeps failing has nothing to lose.
    let lacks_peers = state.cluster.is_none() && updated().all(Node::is_running);
    let may_update =
        |node: &Node| is_proven || lacks_peers && node.pod.iter().any(|pod| pod.failing);
    let node = nodes().find(|node| !state.is_updated(node) && is_down(node) && may_update(node))?;
    Some(Step::Restart { node: node.id, gated: false })
}

fn scale_out(spec: &Spec, state: &State) -> Option<Step> {
    state.cluster.as_ref()?;
    if state.staying().count() >= target(spec, state) {
        return None;
    }
    Some(match state.nodes.iter().find(|node| node.leaving && !node.is_departing()) {
        Some(node) => Step::Keep(node.id),
        None => Step::Add(state.highest + 1, emptiest_zone(spec, state.staying().map(Node::zone))),
    })
}

/// Updates one running node, once all others have recovered. An unready one goes first, as it may
/// need the new spec to recover.
fn restart(_: &Spec, state: &State) -> Option<Step> {
    state.cluster.as_ref()?;
    let nodes = state.nodes.iter().filter(|node| node.template.is_some() && !node.is_departing());
    let outdated = nodes.filter(|node| !state.is_updated(node) && node.is_running());
    let node = outdated.max_by_key(|node| (!node.is_ready(), node.id))?;
    Some(match stop_blocker(state, node.id) {
        Some(why) if node.is_ready() || state.refusals.contains_key(&node.id) => {
            Step::Wait("Upgrading", why)
        }
        Some(why) => {
            let advice = format!("to update the unready node {} now, delete its pod", node.id);
            Step::Wait("Upgrading", format!("{why}; {advice}"))
        }
        None => Step::Restart { node: node.id, gated: true },
    })
}

fn scale_in(spec: &Spec, state: &State) -> Option<Step> {
    let cluster = state.cluster.as_ref()?;
    let leaving = state.nodes.iter().find(|node| node.leaving);
    let node = leaving
        .or_else(|| victim(state).filter(|_| state.staying().count() > target(spec, state)))?;
    let id = node.id;
    let wait = |text: String| Some(Step::Wait("ScalingIn", text));
    let is_empty = node.member.iter().all(|member| member.vacant && member.state == "draining");
    if node.member.as_ref().is_some_and(is_draining) && node.leaving {
        let blocked = cluster.moves.iter().find_map(|one| one.blocked.as_ref());
        let blocked = blocked.map(|why| format!("; blocked: {why}")).unwrap_or_default();
        return wait(format!("draining node {id}; moves left: {}{blocked}", cluster.moves.len()));
    }
    if !is_empty {
        if let Some(other) = cluster.nodes.iter().find(|other| other.id != id && is_draining(other))
        {
            return wait(format!("waiting for the drain of node {}", other.id));
        }
        let mut others =
            state.staying().filter(|other| other.id != id && other.membership() == "active");
        if let Some(other) = others.find(|other| !other.is_available()) {
            return wait(waiting_for(other));
        }
    }
    Some(match node {
        Node { leaving: false, .. } => Step::Choose(id),
        _ if !is_empty => Step::Drain(id),
        Node { template: Some(_), .. } => Step::Stop(id),
        // A dead machine never confirms that the pod has stopped.
        Node { pod: Some(pod), .. } if !pod.overdue => {
            return wait(format!("node {id} is stopping"));
        }
        Node { member: Some(_), .. } => Step::Remove(id),
        _ => Step::Discard { node: id, keep_volume: false },
    })
}

/// The node that a scale-in removes: one without data, else the newest of the fullest zone.
fn victim(state: &State) -> Option<&Node> {
    let is_active = |node: &Node| matches!(node.membership(), "active" | "joining");
    let mut needed = BTreeMap::<&str, u32>::new();
    for (region, &factor) in state.keyspaces.iter().flat_map(|keyspace| &keyspace.regions) {
        needed.entry(region).and_modify(|most| *most = factor.max(*most)).or_insert(factor);
    }
    let is_spare = |node: &&Node| {
        let active =
            state.staying().filter(|other| is_active(other) && other.region() == node.region());
        !is_active(node)
            || active.count() > needed.get(node.region()).copied().unwrap_or(0) as usize
    };
    state.staying().filter(is_spare).max_by_key(|node| {
        let in_zone = state.staying().filter(|other| other.zone() == node.zone()).count();
        (node.member.is_none(), !is_active(node), in_zone, node.id)
    })
}

fn finish(spec: &Spec, state: &State) -> Option<Step> {
    let unready = state.staying().find(|node| !node.is_available());
    let Some(cluster) = &state.cluster else {
        let reason = if state.bootstrap.is_some() { "Bootstrapping" } else { "ClusterUnavailable" };
        let down = state.staying().find(|node| !node.is_running());
        let why = down.map_or_else(|| state.unavailable.clone(), waiting_for);
        // Only the user can know that no initial node holds data.
        let advice = state.bootstrap.filter(|&count| count > spec.replicas).map(|count| {
            format!("; the bootstrap began with {count} nodes: to start over with fewer, delete the cluster and its claims")
        });
        return Some(Step::Wait(reason, why + &advice.unwrap_or_default()));
    };
    if let Some(node) = unready {
        let reason = if node.member.is_none() { "ScalingOut" } else { "WaitingForNode" };
        return Some(Step::Wait(reason, waiting_for(node)));
    }
    if !cluster.settled {
        return Some(Step::Wait("Rebalancing", cluster.waiting_for.join("; ")));
    }
    let default = state.keyspaces.iter().find(|keyspace| keyspace.name == "default");
    if let Some(count) =
        spec.partitions.filter(|&count| default.is_some_and(|one| one.partitions < count))
    {
        return Some(Step::Split(count));
    }
    let members = cluster.nodes.iter().filter(|member| member.state != "removed");
    let supported = members.map(|member| member.max_feature_level).min();
    let can_raise = supported > Some(cluster.feature_level)
        && state.nodes.iter().all(|node| state.is_updated(node));
    (spec.feature_level == FeatureLevel::Raise && can_raise).then_some(Step::RaiseFeatureLevel)
}

fn waiting_for(node: &Node) -> String {
    format!("waiting for node {}{}", node.id, problem(node))
}

fn problem(node: &Node) -> String {
    let problem = node.pod.as_ref().filter(|pod| !pod.ready).and_then(|pod| pod.problem.as_ref());
    problem.map(|problem| format!(": {problem}")).unwrap_or_default()
}

#[cfg(test)]
pub(super) mod tests;
