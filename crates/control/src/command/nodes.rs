//! Commands on nodes.

use kvorum_core::{Mode, NodeId, Outcome, PartitionId, counted};

use crate::draft::{Draft, refuse};
use crate::health::Health;
use crate::metadata::{NodeInfo, NodeRecord, NodeState};
use crate::unconfirmed;
use crate::view::ClusterView;

/// The highest id of a member. Gateways draw theirs from above it.
const MAX_ID: u32 = (1 << 19) - 1;

pub(super) fn join(
    draft: &mut Draft,
    view: &ClusterView,
    asked: Option<NodeId>,
    info: &NodeInfo,
) -> Outcome<NodeId> {
    let nodes = &draft.metadata.nodes;
    let level = draft.metadata.feature_level;
    let (lowest, highest) = info.feature_levels;
    if !(lowest..=highest).contains(&level) {
        let remedy = if highest < level { "upgrade the node" } else { "upgrade the cluster first" };
        refuse!(
            "the cluster is at feature level {level}, and the joining node supports levels \
             {lowest} to {highest}; {remedy}"
        );
    }
    let known = nodes.iter().find(|(_, one)| info.log_id != 0 && one.info.log_id == info.log_id);
    if let Some((&node, record)) = known {
        if record.state == NodeState::Removed {
            refuse!("node {node} was removed from the cluster; join with an empty data directory");
        }
        if asked.is_some_and(|asked| asked != node) {
            refuse!("this data directory has already joined as node {node}; set node_num={node}");
        }
        return Ok(node);
    }
    let after_last = nodes.keys().last().map_or(1, |last| last.get() + 1);
    let mut ids = (after_last..=MAX_ID).chain(1..=MAX_ID).filter_map(NodeId::new);
    let Some(free) = ids.find(|node| !nodes.contains_key(node)) else {
        refuse!("all {MAX_ID} node numbers have been used");
    };
    let node = asked.unwrap_or(free);
    if node.get() > MAX_ID {
        refuse!("a node number must be between 1 and {MAX_ID}, not {node}");
    }
    if let Some(record) = nodes.get(&node) {
        let why = match record.state {
            NodeState::Removed => "belonged to a removed node and is never reused",
            _ => "is already in use",
        };
        refuse!("node number {node} {why}; set node_num={free} or leave it unset");
    }
    let rival = view.reports.iter().find(|(_, report)| report.info.address == info.address);
    if let Some((other, _)) = rival.filter(|_| !info.address.is_empty()) {
        refuse!("node {other} is running at {:?}; advertise another address", info.address);
    }
    let name = if info.name.is_empty() { format!("node-{node}") } else { info.name.clone() };
    let namesake = draft.metadata.members().find(|(_, record)| record.info.name == name);
    if let Some((other, _)) = namesake.filter(|(_, record)| record.state != NodeState::Removing) {
        refuse!(
            "node {other} already has the name {name:?}; set another name, or node_num={other} if \
             this is that node with a new disk"
        );
    }
    let info = info.clone();
    draft.metadata.nodes.insert(node, NodeRecord { state: NodeState::Joining, info });
    Ok(node)
}

pub(super) fn drain(draft: &mut Draft, view: &ClusterView, node: NodeId) -> Outcome<()> {
    if !matches!(member(draft, node)?, NodeState::Draining | NodeState::Removing) {
        check_departure(draft, view, node)?;
        draft.set_state(node, NodeState::Draining);
    }
    draft.note(format!("node {node} gives up its replicas and takes no new ones"));
    Ok(())
}

pub(super) fn undrain(draft: &mut Draft, node: NodeId) -> Outcome<()> {
    if !matches!(member(draft, node)?, NodeState::Draining | NodeState::Removing) {
        draft.note(format!("node {node} is not drained"));
        return Ok(());
    }
    draft.set_state(node, NodeState::Active);
    let metadata = &mut draft.metadata;
    metadata.successors.remove(&node);
    metadata.targets.retain(|&partition, _| !metadata.layout.replicas(partition).contains(&node));
    draft.note(format!("node {node} takes replicas again"));
    Ok(())
}

pub(super) fn remove(draft: &mut Draft, view: &ClusterView, node: NodeId) -> Outcome<()> {
    if draft.metadata.nodes.get(&node).is_some_and(|one| one.state == NodeState::Removed) {
        draft.note(format!("node {node} is already removed"));
        return Ok(());
    }
    if member(draft, node)? != NodeState::Removing {
        check_departure(draft, view, node)?;
        draft.set_state(node, NodeState::Removing);
    }
    draft.note(format!("node {node} is removed for good once its replicas have moved"));
    unconfirmed::note_removal(draft, view, node);
    let eventual = draft.keyspaces().filter(|(keyspace, _)| keyspace.mode == Mode::Eventual);
    let holds_eventual = eventual.flat_map(|(_, one)| &one.partitions).any(|one| one.is_on(node));
    // A move fences only the global quorums of its old replicas.
    if holds_eventual && !view.reaches(node) {
        draft.note(format!(
            "node {node} does not respond: make sure that it is stopped, because the writes that \
             it acknowledges at consistency one or at a local level are lost"
        ));
    }
    Ok(())
}

pub(super) fn replace(
    draft: &mut Draft,
    view: &ClusterView,
    old: NodeId,
    new: Option<NodeId>,
) -> Outcome<()> {
    if new == Some(old) {
        refuse!("node {old} cannot replace itself; add a node with `kvorum server --join`");
    }
    remove(draft, view, old)?;
    if draft.metadata.state(old) == NodeState::Removed {
        return Ok(());
    }
    let emptiest = || {
        let candidates = view.reports.iter().filter(|(node, _)| draft.is_active(**node));
        candidates.rev().min_by_key(|(_, report)| report.replicas.len()).map(|(node, _)| *node)
    };
    let Some(new) = new.or(draft.metadata.successors.get(&old).copied()).or_else(emptiest) else {
        refuse!("no active node can replace node {old}; add one with `kvorum server --join`");
    };
    if member(draft, new)? != NodeState::Active || !view.reaches(new) {
        refuse!("node {new} is down or drained, and cannot replace node {old}");
    }
    draft.metadata.successors.insert(old, new);
    draft.note(format!("node {new} takes over its replicas, as far as zones and balance allow"));
    Ok(())
}

pub(super) fn upgrade(draft: &mut Draft, view: &ClusterView) -> Outcome<()> {
    let level = draft.metadata.feature_level;
    let supported = draft.metadata.members().map(|(node, record)| {
        (view.reports.get(&node).map_or(&record.info, |report| &report.info).feature_levels.1, node)
    });
    let supported: Vec<(u16, NodeId)> = supported.collect();
    let any_newer = supported.iter().any(|&(highest, _)| highest > level);
    let Some(&(common, oldest)) = supported.iter().min().filter(|_| any_newer) else {
        draft.note(format!("feature level {level} is already the highest that the nodes support"));
        return Ok(());
    };
    if common <= level {
        refuse!("node {oldest} supports no feature level above {common}; upgrade or remove it");
    }
    if let Some((_, node)) = supported.iter().find(|(_, node)| !view.reaches(*node)) {
        refuse!("node {node} is down, so its release is unknown; start or remove it");
    }
    draft.metadata.feature_level = common;
    draft.note(format!("the feature level rises from {level} to {common}; this cannot be undone"));
    Ok(())
}

fn member(draft: &Draft, node: NodeId) -> Outcome<NodeState> {
    match draft.metadata.nodes.get(&node).map(|record| record.state) {
        None => refuse!("there is no node {node}"),
        Some(NodeState::Removed) => refuse!("node {node} was removed from the cluster"),
        Some(state) => Ok(state),
    }
}

/// Checks that the other nodes can take over a node's replicas.
fn check_departure(draft: &Draft, view: &ClusterView, node: NodeId) -> Outcome<()> {
    let left = draft.active_nodes() - usize::from(draft.is_active(node));
    for (keyspace, placement) in draft.keyspaces() {
        let name = &keyspace.name;
        let replication = placement.replication;
        let held =
            || draft.assignments(keyspace.placement).filter(|(_, one)| one.current.contains(&node));
        let lost = held().find(|&(partition, one)| {
            !Health::new(view, partition, one).has_sources(keyspace.mode)
        });
        if let Some((PartitionId { number, .. }, _)) = lost.filter(|_| !view.reaches(node)) {
            refuse!(
                "node {node} is down and partition {number} of keyspace {name} has no quorum to \
                 copy from; start its nodes, or run `kvorum cluster recover --accept-data-loss`"
            );
        }
        // A node that died before it got a replica may go, unless a drain counts on it. That holds
        // for an evicted one too, which becomes active when it returns.
        let region = draft.region(node);
        let local = draft.active_in(region).filter(|other| *other != node).count();
        let is_pinned = placement.regions.replicas.contains_key(region);
        let outnumbered = placement.partitions.iter().any(|one| {
            let in_region = one.current.iter().filter(|other| draft.region(**other) == region);
            one.current.len() > left || is_pinned && in_region.count() > local
        });
        let is_active = draft.is_active(node);
        let may_return = is_active || draft.metadata.state(node) == NodeState::Evicted;
        let needed =
            held().next().is_some() || is_active && view.reaches(node) || may_return && outnumbered;
        if let Some(&wanted) = placement.regions.replicas.get(region)
            && needed
            && local < wanted.into()
        {
            refuse!(
                "without node {node} region {region} has {}, below its replication factor \
                 {wanted} in keyspace {name}; first add a node there, or change the regions with \
                 `kvorum keyspace alter {name}`",
                counted(local, "active node")
            );
        }
        if needed && left < replication.into() {
            refuse!(
                "without node {node} the cluster has {}, below the replication factor \
                 {replication} of keyspace {name}; first add a node with `kvorum server --join`, \
                 or lower the factor with `kvorum keyspace alter {name}`",
                counted(left, "active node")
            );
        }
    }
    Ok(())
}
