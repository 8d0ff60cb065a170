//! Gauges of readiness and of the cluster's partitions.

use kvorum_core::Layout;
use metrics::{describe_gauge, gauge};

use crate::{Serving, Status};

pub(super) fn describe() {
    describe_gauge!("kvorum_ready", "Whether /readyz answers 200");
    describe_gauge!("kvorum_partitions", "Partitions of the cluster");
    describe_gauge!(
        "kvorum_unavailable_partitions",
        "Partitions of the cluster with too few voting replicas reachable from this node"
    );
    describe_gauge!(
        "kvorum_under_replicated_partitions",
        "Partitions of the cluster with a replica that is unreachable or rebuilding"
    );
    describe_gauge!(
        "kvorum_quorum_lost_partitions",
        "Partitions of the cluster with too few surviving replicas to rebuild the others"
    );
}

pub(super) fn show(status: &Status, layout: Option<&Layout>) {
    gauge!("kvorum_ready").set(u8::from(status.serving == Serving::Yes));
    let Some(health) = layout.map(|layout| status.partition_health(layout)) else { return };
    gauge!("kvorum_partitions").set(health.total);
    gauge!("kvorum_unavailable_partitions").set(health.unavailable);
    gauge!("kvorum_under_replicated_partitions").set(health.under_replicated);
    gauge!("kvorum_quorum_lost_partitions").set(health.quorum_lost);
}
