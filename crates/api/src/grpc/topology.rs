//! Describes the nodes, keyspaces and partitions. Each response is one message of `admin.proto`, which
//! gRPC sends and REST serializes as JSON.

use kvorum_auth::Privilege;
use kvorum_core::{Identity, Layout, NodeId, Outcome, PartitionId};
use kvorum_node::{HealthReport, Led, NodeStatus, PartitionHealth, PendingHints, Serving, Status};
use kvorum_proto::kvorum::v1;

pub use kvorum_proto::kvorum::v1::{
    Keyspace, LayoutResponse, ListKeyspacesResponse, ListNodesResponse, RouteResponse,
};

use super::keyspace::keyspace;
use crate::data::{Data, listed};

impl Data {
    /// This node's own status.
    #[must_use]
    pub fn node_status(&self) -> v1::StatusResponse {
        let status = self.status();
        let (serving, rebuilding) = match status.serving {
            Serving::No(_) => (false, 0),
            Serving::Rebuilding(count) => (true, count),
            Serving::Yes => (true, 0),
        };
        let own = status.nodes.iter().chain(&status.gateways).find(|node| node.id == status.id);
        let build = own.map_or(env!("CARGO_PKG_VERSION"), |node| node.advertised.build.as_str());
        v1::StatusResponse {
            node_id: status.id.get(),
            serving,
            detail: status.serving.unready_reason().unwrap_or_default(),
            rebuilding_partitions: number(rebuilding),
            replication_factor: number(status.replication_factor),
            started_s: status.started_s,
            keys: status.keys,
            disk_bytes: status.disk_bytes,
            index_bytes: status.index_bytes,
            index_limit_bytes: status.index_limit_bytes,
            pending_requests: number(status.pending_requests),
            build: build.to_owned(),
            leads: status.leads().iter().map(led).collect(),
            waiting: status.nodes.iter().filter_map(waiting).collect(),
            certificate_until_s: status.certificate_until_s.unwrap_or_default(),
            engine: status.engine.to_string(),
            nodes_with_other_secret: status
                .nodes_with_other_secret
                .iter()
                .map(|id| id.get())
                .collect(),
            partitions: self.partition_health().map(partition_health),
            protocol_mismatch: status.protocol_mismatch,
        }
    }

    /// The nodes and gateways, as this node sees them.
    #[must_use]
    pub fn list_nodes(&self, identity: &Identity) -> v1::ListNodesResponse {
        let status = self.status();
        let mut nodes: Vec<v1::Node> = status.nodes.iter().map(node).collect();
        // It names files of the machine, which is for those who may look into nodes.
        if Privilege::Insight.check(identity, "").is_ok() {
            for (node, known) in nodes.iter_mut().zip(&status.nodes) {
                node.start_command.clone_from(&known.advertised.start_command);
            }
        }
        v1::ListNodesResponse { nodes, gateways: status.gateways.iter().map(node).collect() }
    }

    /// The keyspaces and their defaults.
    ///
    /// # Errors
    /// The node has no layout yet.
    pub fn list_keyspaces(&self) -> Outcome<v1::ListKeyspacesResponse> {
        let layout = self.layout()?;
        let keyspaces =
            listed(&layout).map(|one| keyspace(&layout, one, self.cache_policy(one.id)));
        Ok(v1::ListKeyspacesResponse { keyspaces: keyspaces.collect() })
    }

    /// Which nodes hold which slots of a keyspace.
    ///
    /// # Errors
    /// The node has no layout yet, or no such keyspace.
    pub fn list_partitions(&self, keyspace: &str) -> Outcome<v1::LayoutResponse> {
        let (layout, id) = self.listed_keyspace(keyspace)?;
        let status = self.status();
        let partitions = layout.partitions(id).filter_map(|one| partition(&layout, &status, one));
        Ok(v1::LayoutResponse { version: layout.version(), partitions: partitions.collect() })
    }

    /// Which nodes hold a key.
    ///
    /// # Errors
    /// Those of [`Data::route`].
    pub fn locate(&self, keyspace: &str, key: &[u8]) -> Outcome<v1::RouteResponse> {
        let route = self.route(keyspace, key)?;
        Ok(v1::RouteResponse {
            slot: route.slot.get().into(),
            partition: route.partition.number.into(),
            layout_version: route.layout_version,
            replicas: route.replicas.iter().map(node).collect(),
            leader: route.leader.map_or(0, NodeId::get),
        })
    }
}

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn node(node: &NodeStatus) -> v1::Node {
    v1::Node {
        id: node.id.get(),
        name: node.name.clone(),
        region: node.advertised.region.clone(),
        build: node.advertised.build.clone(),
        host: node.advertised.host.clone(),
        resp_port: node.advertised.resp_port.into(),
        grpc_port: node.advertised.grpc_port.into(),
        http_port: node.advertised.http_port.into(),
        peer_port: node.advertised.peer_port.into(),
        up: node.up,
        heartbeat: node.heartbeat,
        last_seen_s: node.last_seen_s,
        leads: node.leads.iter().map(led).collect(),
        gossip_port: node.advertised.gossip_port.into(),
        start_command: String::new(),
        state: node.standing.name().to_owned(),
        waiting: waiting(node),
        pulse: node.pulse.as_ref().map(pulse),
    }
}

fn pulse(pulse: &HealthReport) -> v1::Pulse {
    let load = &pulse.load;
    v1::Pulse {
        serving: pulse.serving,
        reads_per_second: load.reads,
        writes_per_second: load.writes,
        failures_per_second: load.failures,
        median_us: load.median_us,
        p99_us: load.p99_us,
        keys: load.keys,
        memory_bytes: load.memory_bytes,
        cpu_percent: load.cpu_percent,
        disk_bytes: load.disk_bytes,
        disk_percent: pulse.disk_percent.into(),
        disk_full: pulse.disk_full,
        disk_slow: pulse.disk_slow,
        clock_ahead_ms: pulse.clock_ahead_ms,
        index_full: pulse.index_full,
        disk_limit_bytes: load.disk_limit_bytes,
        index_limit_bytes: load.index_limit_bytes,
        operations_per_second: load.reads + load.writes,
        queue_delay_us: pulse.queue_delay_us,
        layout_version: pulse.layout,
        rebuilding: pulse.rebuilding,
        rebuilding_partitions: load.rebuilding,
        started_s: load.started_s,
    }
}

/// What waits for a node, if anything does.
fn waiting(node: &NodeStatus) -> Option<v1::Waiting> {
    let PendingHints { keys, bytes, dirty_slots } = node.waiting;
    (node.waiting != PendingHints::default()).then_some(v1::Waiting {
        node_id: node.id.get(),
        keys: keys as u64,
        bytes: bytes as u64,
        dirty_slots: number(dirty_slots),
    })
}

fn partition_health(health: PartitionHealth) -> v1::PartitionHealth {
    v1::PartitionHealth {
        total: health.total,
        unavailable: health.unavailable,
        under_replicated: health.under_replicated,
        quorum_lost: health.quorum_lost,
        unrecoverable_nodes: health.unrecoverable_nodes.into_iter().map(NodeId::get).collect(),
        stalled_nodes: health.stalled_nodes.into_iter().map(NodeId::get).collect(),
    }
}

fn led(led: &Led) -> v1::Led {
    v1::Led { keyspace: led.keyspace.clone(), partitions: number(led.partitions) }
}

fn partition(layout: &Layout, status: &Status, partition: PartitionId) -> Option<v1::Partition> {
    let slots = layout.slots(partition)?;
    Some(v1::Partition {
        first_slot: slots.start().get().into(),
        last_slot: slots.end().get().into(),
        replicas: layout.replicas(partition).iter().copied().map(NodeId::get).collect(),
        leader: status.leader_of(partition).map_or(0, NodeId::get),
    })
}
