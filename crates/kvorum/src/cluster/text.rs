//! Text output of plans, members and layouts.

use std::collections::BTreeMap;

use kvorum_client::{ClusterStatus, Loss, Member, Move, Partition, Plan};

use crate::output::{size, table};

/// The most moves in a table. JSON output has all of them.
const MAX_MOVES: usize = 10;

/// The effects of a command.
pub fn plan(plan: &Plan) -> String {
    let mut lines = plan.notes.clone();
    lines.extend(losses(&plan.losses));
    // A recovery also lists the partitions that stay on their survivors.
    let real: Vec<Move> = plan.moves.iter().filter(|one| one.from != one.to).cloned().collect();
    lines.extend(moves(&real));
    if lines.is_empty() { "no replica has to move".to_owned() } else { lines.join("\n") }
}

/// Members, voters, moves and advice.
pub fn status(status: &ClusterStatus) -> String {
    let rows = members(status).map(|node| {
        let state = member_state(node);
        [
            node.id.to_string(),
            if node.up { state.to_owned() } else { format!("{state}, down") },
            location(node),
            node.weight.to_string(),
            node.replicas.to_string(),
            if node.up { size(node.used_bytes) } else { String::new() },
            metadata_role(status, node.id).to_owned(),
            node.address.clone(),
        ]
    });
    let location = location_header(status);
    let header = ["member", "state", location, "weight", "replicas", "data", "metadata", "grpc"];
    [heading(status), table(header, rows), progress(status)].join("\n")
}

/// The cluster's id, metadata version and feature level.
pub fn heading(status: &ClusterStatus) -> String {
    let ClusterStatus { cluster_id, version, feature_level, .. } = status;
    format!("cluster {cluster_id}, metadata version {version}, feature level {feature_level}")
}

/// Moves, whether the cluster is settled, and advice.
pub fn progress(status: &ClusterStatus) -> String {
    let mut lines = moves(&status.moves);
    lines.extend(status.settled.then(|| "the cluster is settled".to_owned()));
    lines.extend(status.waiting_for.iter().map(|reason| format!("not settled: {reason}")));
    lines.extend(status.advice.iter().cloned());
    lines.join("\n")
}

/// A member's state in the metadata, or `drained` once a drain has finished.
pub fn member_state(member: &Member) -> &str {
    if member.vacant && member.state == "draining" { "drained" } else { &member.state }
}

/// A member's region and zone, as far as they are set.
pub fn location(member: &Member) -> String {
    match (member.region.as_str(), member.zone.as_str()) {
        ("", only) | (only, "") => only.to_owned(),
        (region, zone) => format!("{region}/{zone}"),
    }
}

/// The column header for [`location`].
pub fn location_header(status: &ClusterStatus) -> &'static str {
    if members(status).any(|node| !node.region.is_empty()) { "region" } else { "zone" }
}

/// A node's role in the metadata group; empty if it has none.
pub fn metadata_role(status: &ClusterStatus, node: u32) -> &'static str {
    match status.voters.contains(&node) {
        _ if status.leader == Some(node) => "leader",
        true => "voter",
        false => "",
    }
}

/// One row per partition.
pub fn layout(partitions: &[Partition]) -> String {
    let rows = partitions.iter().enumerate().map(|(number, one)| {
        let slots = format!("{}-{}", one.first_slot, one.last_slot);
        [number.to_string(), slots, ids(&one.replicas), ids(one.leader.as_slice())]
    });
    table(["partition", "slots", "replicas", "leader"], rows)
}

fn members(status: &ClusterStatus) -> impl Iterator<Item = &Member> {
    status.nodes.iter().filter(|node| node.state != "removed")
}

fn moves(moves: &[Move]) -> Vec<String> {
    if moves.is_empty() {
        return Vec::new();
    }
    let mut sorted: Vec<&Move> = moves.iter().collect();
    sorted.sort_by_key(|one| (one.blocked.is_none(), one.stage == "queued"));
    let rows = sorted.iter().take(MAX_MOVES).map(|one| {
        let blocked = one.blocked.as_ref().map(|reason| format!("blocked: {reason}"));
        [
            one.keyspace.clone(),
            one.partition.to_string(),
            ids(&one.from),
            ids(&one.to),
            size(one.bytes),
            blocked.unwrap_or_else(|| one.stage.clone()),
        ]
    });
    let bytes = moves.iter().map(|one| one.bytes.saturating_sub(one.copied_bytes)).sum();
    let mut lines = vec![
        format!("moves: {}, about {} to copy", moves.len(), size(bytes)),
        table(["keyspace", "partition", "from", "to", "size", "stage"], rows),
    ];
    if moves.len() > MAX_MOVES {
        lines.push(format!("  and {} more", moves.len() - MAX_MOVES));
    }
    lines
}

/// Groups the partitions by keyspace and surviving replicas, so that none is left out.
fn losses(losses: &[Loss]) -> Option<String> {
    let mut groups: BTreeMap<(&str, &[u32]), (usize, u64)> = BTreeMap::new();
    for loss in losses {
        let (partitions, keys) = groups.entry((&loss.keyspace, &loss.sources)).or_default();
        *partitions += 1;
        *keys += loss.keys;
    }
    let rows = groups.into_iter().map(|((keyspace, sources), (partitions, keys))| {
        let lost = if sources.is_empty() { "ALL DATA" } else { "writes that the survivors missed" };
        [
            keyspace.to_owned(),
            partitions.to_string(),
            ids(sources),
            keys.to_string(),
            lost.to_owned(),
        ]
    });
    let header = ["keyspace", "partitions", "survivors", "keys kept", "lost"];
    (!losses.is_empty()).then(|| table(header, rows))
}

fn ids(nodes: &[u32]) -> String {
    nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}
