//! The partition counts of `kvorum status`.

use std::cmp::Reverse;

use kvorum_client::PartitionHealth;
use serde_json::{Value, json};

use super::Row;

/// The view of the best-connected node: one that is cut off sees every partition as unavailable,
/// and cannot see which replicas the others lost.
pub(super) fn best_view(rows: &[Row]) -> Option<&PartitionHealth> {
    let views = rows.iter().filter_map(|row| row.partitions.as_ref());
    views.min_by_key(|view| {
        (Reverse(view.quorum_lost), view.unavailable, Reverse(view.under_replicated))
    })
}

/// The counts on one line; `None` until a node has joined the cluster.
pub fn summary(rows: &[Row]) -> Option<String> {
    let PartitionHealth { total, unavailable, under_replicated, quorum_lost, .. } =
        best_view(rows)?;
    let noun = if *total == 1 { "partition" } else { "partitions" };
    let lost = match quorum_lost {
        0 => String::new(),
        count => format!(", {count} lost their quorum"),
    };
    Some(format!(
        "{total} {noun}: {unavailable} unavailable, {under_replicated} under-replicated{lost}"
    ))
}

pub(super) fn document(rows: &[Row]) -> Value {
    best_view(rows).map_or(Value::Null, |view| {
        json!({
            "total": view.total,
            "unavailable": view.unavailable,
            "under_replicated": view.under_replicated,
            "quorum_lost": view.quorum_lost,
        })
    })
}
