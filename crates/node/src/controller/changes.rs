//! Log lines for the differences between two versions of the metadata.

use kvorum_control::{Metadata, NodeState};
use kvorum_core::layout::Assignment;
use kvorum_core::{Layout, NodeId, PartitionId, counted};

pub(super) fn log(me: NodeId, old: &Metadata, new: &Metadata) {
    if old.epoch() != new.epoch() {
        tracing::warn!("[CLUSTER] recovered from a lost majority; the epoch is {}", new.epoch());
    }
    if old.feature_level != new.feature_level {
        tracing::info!("[CLUSTER] the feature level is {}", new.feature_level);
    }
    for (id, node) in &new.nodes {
        let state = match node.state {
            state if old.nodes.get(id).is_some_and(|before| before.state == state) => continue,
            NodeState::Joining => "is joining",
            NodeState::Active => "is active",
            NodeState::Draining => "is draining",
            NodeState::Evicted => "was evicted: it has been down for longer than evict_after",
            NodeState::Removing => "is being removed",
            NodeState::Removed => "was removed",
        };
        tracing::info!("[CLUSTER] node {id} {state}");
    }
    log_keyspaces(&old.layout, &new.layout);
    log_moves(me, &old.layout, &new.layout);
    match (old.targets.len(), new.targets.len()) {
        (0, moves @ 1..) => tracing::info!("[CLUSTER] rebalancing {}", counted(moves, "partition")),
        (1.., 0) => tracing::info!("[CLUSTER] rebalancing is complete"),
        _ => {}
    }
}

fn log_keyspaces(old: &Layout, new: &Layout) {
    for keyspace in new.keyspaces() {
        let name = &keyspace.name;
        let partitions = new.partitions(keyspace.id).count();
        if let Some(before) = old.keyspace(keyspace.id).filter(|before| before.name != *name) {
            tracing::info!("[CLUSTER] a restore renamed keyspace {} to {name}", before.name);
        }
        match old.partitions(keyspace.id).count() {
            0 => tracing::info!("[CLUSTER] keyspace {name} was created"),
            before if before == partitions => {}
            _ => tracing::info!("[CLUSTER] keyspace {name} was split into {partitions} partitions"),
        }
    }
    for keyspace in old.keyspaces().iter().filter(|one| new.keyspace(one.id).is_none()) {
        tracing::info!("[CLUSTER] keyspace {} was dropped", keyspace.name);
    }
}

/// Logs only this node's own replicas, or a large cluster would flood every log.
fn log_moves(me: NodeId, old: &Layout, new: &Layout) {
    let holds = |one: &Assignment| one.current.contains(&me);
    for (partition, after) in new.assignments() {
        let Some(before) = old.assignment(partition) else { continue };
        let event = if holds(after) && !holds(before) {
            "has moved to this node"
        } else if after.is_on(me) && !before.is_on(me) {
            "is moving to this node"
        } else if before.is_on(me) && !after.is_on(me) {
            "has left this node"
        } else {
            continue;
        };
        if partition == PartitionId::METADATA {
            tracing::info!("[CLUSTER] a replica of the metadata {event}");
        } else if let Some(keyspace) = new.keyspaces_on(partition.placement).next() {
            tracing::info!("[CLUSTER] partition {} of {} {event}", partition.number, keyspace.name);
        }
    }
}
