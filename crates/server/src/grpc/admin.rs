//! `kvorum.v1.Admin`.

mod keys;
mod quarantine;
mod repair;

use kvorum_auth::Privilege;
use kvorum_core::{Layout, Mono, NodeId, PartitionId};
use kvorum_node::{HealthReport, Led, NodeStatus, PartitionHealth, PendingHints, Serving, Status};
use kvorum_proto::convert;
use kvorum_proto::kvorum::v1;
use kvorum_proto::kvorum::v1::admin_server::Admin;
use tonic::{Request, Response};

use super::RpcResult;
use super::caller::{Caller, Gate};
use super::status::refuse;
use kvorum_api::grpc::keyspace::keyspace;

/// The service.
#[derive(Debug)]
pub struct AdminService {
    gate: Gate,
}

impl AdminService {
    pub fn new(gate: Gate) -> AdminService {
        AdminService { gate }
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn status(&self, _: Request<v1::StatusRequest>) -> RpcResult<v1::StatusResponse> {
        let status = self.gate.data.status();
        let (serving, rebuilding) = match status.serving {
            Serving::No(_) => (false, 0),
            Serving::Rebuilding(count) => (true, count),
            Serving::Yes => (true, 0),
        };
        let own = status.nodes.iter().chain(&status.gateways).find(|node| node.id == status.id);
        let build = own.map_or(env!("CARGO_PKG_VERSION"), |node| node.advertised.build.as_str());
        Ok(Response::new(v1::StatusResponse {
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
            partitions: self.gate.data.partition_health().map(partition_health),
            protocol_mismatch: status.protocol_mismatch,
        }))
    }

    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> RpcResult<v1::ListNodesResponse> {
        let Caller { identity, .. } = self.gate.caller(&request).map_err(refuse)?;
        let status = self.gate.data.status();
        let mut nodes: Vec<v1::Node> = status.nodes.iter().map(node).collect();
        let gateways = status.gateways.iter().map(node).collect();
        // It names files of the machine, which is for those who may look into nodes.
        if Privilege::Insight.check(&identity, "").is_err() {
            nodes.iter_mut().for_each(|node| node.start_command.clear());
        }
        Ok(Response::new(v1::ListNodesResponse { nodes, gateways }))
    }

    async fn list_keyspaces(
        &self,
        _: Request<v1::ListKeyspacesRequest>,
    ) -> RpcResult<v1::ListKeyspacesResponse> {
        let layout = self.gate.data.layout().map_err(refuse)?;
        let keyspaces = kvorum_api::data::listed(&layout)
            .map(|one| keyspace(&layout, one, self.gate.data.cache_policy(one.id)))
            .collect();
        Ok(Response::new(v1::ListKeyspacesResponse { keyspaces }))
    }

    async fn layout(&self, request: Request<v1::LayoutRequest>) -> RpcResult<v1::LayoutResponse> {
        let name = request.into_inner().keyspace;
        let (layout, id) = self.gate.data.listed_keyspace(&name).map_err(refuse)?;
        let status = self.gate.data.status();
        let partitions = layout.partitions(id).filter_map(|one| partition(&layout, &status, one));
        let version = layout.version();
        let partitions = partitions.collect();
        Ok(Response::new(v1::LayoutResponse { version, partitions }))
    }

    async fn route(&self, request: Request<v1::RouteRequest>) -> RpcResult<v1::RouteResponse> {
        let v1::RouteRequest { keyspace, key } = request.into_inner();
        let route = self.gate.data.route(&keyspace, &key).map_err(refuse)?;
        Ok(Response::new(v1::RouteResponse {
            slot: route.slot.get().into(),
            partition: route.partition.number.into(),
            layout_version: route.layout_version,
            replicas: route.replicas.iter().map(node).collect(),
            leader: route.leader.map_or(0, NodeId::get),
        }))
    }

    async fn repair_status(
        &self,
        request: Request<v1::RepairStatusRequest>,
    ) -> RpcResult<v1::RepairStatusResponse> {
        let v1::RepairStatusRequest { since, keyspace } = request.into_inner();
        let status = self.gate.data.repairs().status(&keyspace, Mono(since)).map_err(refuse)?;
        Ok(Response::new(repair::status(status)))
    }

    async fn repair(&self, request: Request<v1::RepairRequest>) -> RpcResult<v1::RepairResponse> {
        let v1::RepairRequest { peer } = request.into_inner();
        let peer = Some(peer).filter(|peer| *peer > 0);
        let clock = self.gate.data.repairs().start(peer).await.map_err(refuse)?;
        Ok(Response::new(v1::RepairResponse { clock: clock.0 }))
    }

    async fn list_quarantined(
        &self,
        request: Request<v1::ListQuarantinedRequest>,
    ) -> RpcResult<v1::ListQuarantinedResponse> {
        let Caller { identity, .. } = self.gate.caller(&request).map_err(refuse)?;
        let v1::ListQuarantinedRequest { from_version, limit } = request.into_inner();
        let from = convert::version(&from_version).map_err(refuse)?;
        let limit = Some(limit.into()).filter(|limit| *limit > 0);
        let page = self.gate.data.quarantine().list(&identity, from, limit).await;
        let (records, next) = page.map_err(refuse)?;
        Ok(Response::new(v1::ListQuarantinedResponse {
            records: records.iter().map(quarantine::listed).collect(),
            next_version: convert::wire_version(next),
        }))
    }

    async fn get_quarantined(
        &self,
        request: Request<v1::GetQuarantinedRequest>,
    ) -> RpcResult<v1::GetQuarantinedResponse> {
        let Caller { identity, .. } = self.gate.caller(&request).map_err(refuse)?;
        let version = quarantine::named(&request.into_inner().version).map_err(refuse)?;
        let found = self.gate.data.quarantine().get(&identity, version).await.map_err(refuse)?;
        let record = found.as_ref().map(quarantine::whole);
        Ok(Response::new(v1::GetQuarantinedResponse { record }))
    }

    async fn restore_quarantined(
        &self,
        request: Request<v1::RestoreQuarantinedRequest>,
    ) -> RpcResult<v1::RestoreQuarantinedResponse> {
        let caller = self.gate.caller(&request).map_err(refuse)?;
        let v1::RestoreQuarantinedRequest { version, replace, timeout_ms } = request.into_inner();
        let version = quarantine::named(&version).map_err(refuse)?;
        let timeout = caller.timeout(timeout_ms);
        let restored =
            self.gate.data.quarantine().restore(&caller.identity, version, replace, timeout).await;
        let written = restored.map_err(refuse)?;
        Ok(Response::new(v1::RestoreQuarantinedResponse {
            version: convert::wire_version(written.map(|written| written.version)),
            acked: written.map_or(0, |written| written.acked),
        }))
    }

    async fn drop_quarantined(
        &self,
        request: Request<v1::DropQuarantinedRequest>,
    ) -> RpcResult<v1::DropQuarantinedResponse> {
        let Caller { identity, .. } = self.gate.caller(&request).map_err(refuse)?;
        let dropped = match quarantine::dropped(request.get_ref()).map_err(refuse)? {
            Some(version) => {
                self.gate.data.quarantine().discard(&identity, version).await.map(u64::from)
            }
            None => self.gate.data.quarantine().discard_all(&identity).await,
        };
        Ok(Response::new(v1::DropQuarantinedResponse { dropped: dropped.map_err(refuse)? }))
    }

    async fn key_status(
        &self,
        _: Request<v1::KeyStatusRequest>,
    ) -> RpcResult<v1::KeyStatusResponse> {
        Ok(Response::new(keys::status(&self.gate.data.status())))
    }

    async fn change_key(
        &self,
        request: Request<v1::ChangeKeyRequest>,
    ) -> RpcResult<v1::ChangeKeyResponse> {
        let change = keys::change(request.into_inner()).map_err(refuse)?;
        self.gate.data.change_keys(change).await.map_err(refuse)?;
        Ok(Response::new(v1::ChangeKeyResponse {}))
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
        start_command: node.advertised.start_command.clone(),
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
        clock_ahead_ms: pulse.clock_ahead_ms.unwrap_or_default(),
        index_full: pulse.index_full,
        disk_limit_bytes: load.disk_limit_bytes,
        index_limit_bytes: load.index_limit_bytes,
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
