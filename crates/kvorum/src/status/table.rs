//! The node table of `kvorum status`.

use kvorum_client::{ClusterStatus, NodeStatus};

use super::Row;
use crate::cluster::text::{location, location_header, member_state, metadata_role};
use crate::output::{size, table};

/// One line per node: its own status and, once the cluster has metadata, its membership.
pub(super) fn text(rows: &[Row], cluster: Option<&ClusterStatus>) -> String {
    let location = cluster.map_or("zone", location_header);
    let header = [
        "node", "name", "grpc", "state", "version", location, "metadata", "replicas", "keys",
        "disk", "index", "leads",
    ];
    table(header, rows.iter().map(|row| cells(row, cluster)))
}

fn cells(row: &Row, cluster: Option<&ClusterStatus>) -> [String; 12] {
    let node = &row.node;
    let status = row.status.as_ref();
    let member = cluster.and_then(|cluster| cluster.nodes.iter().find(|one| one.id == node.id));
    [
        node.id.to_string(),
        node.name.clone(),
        node.grpc.clone(),
        match member.map(member_state) {
            None | Some("active") => row.state().to_owned(),
            Some(membership) => format!("{}, {membership}", row.state()),
        },
        status.map(|status| status.build.clone()).unwrap_or_default(),
        member.map(location).unwrap_or_default(),
        cluster.map_or("", |cluster| metadata_role(cluster, node.id)).to_owned(),
        member.map(|member| member.replicas.to_string()).unwrap_or_default(),
        status.map(|status| status.keys.to_string()).unwrap_or_default(),
        status.map(|status| size(status.disk_bytes)).unwrap_or_default(),
        status.map(index).unwrap_or_default(),
        status.map(leads).unwrap_or_default(),
    ]
}

/// The memory of the index, and its engine if it is not in memory alone.
fn index(status: &NodeStatus) -> String {
    let bytes = size(status.index_bytes);
    match status.engine.as_str() {
        "log" | "" => bytes,
        engine => format!("{bytes} {engine}"),
    }
}

/// How many partitions of which strong keyspaces a node leads: `strong 21`.
fn leads(status: &NodeStatus) -> String {
    let led = status.leads.iter().map(|(keyspace, count)| format!("{keyspace} {count}"));
    led.collect::<Vec<_>>().join(", ")
}
