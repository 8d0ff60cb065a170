//! `kvorum.v1.Admin`.

mod keys;
mod quarantine;
mod repair;

use kvorum_core::Mono;
use kvorum_proto::convert;
use kvorum_proto::kvorum::v1;
use kvorum_proto::kvorum::v1::admin_server::Admin;
use tonic::{Request, Response};

use super::RpcResult;
use super::caller::{Caller, Gate};
use super::status::refuse;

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
        Ok(Response::new(self.gate.data.node_status()))
    }

    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> RpcResult<v1::ListNodesResponse> {
        let Caller { identity, .. } = self.gate.caller(&request).map_err(refuse)?;
        Ok(Response::new(self.gate.data.list_nodes(&identity)))
    }

    async fn list_keyspaces(
        &self,
        _: Request<v1::ListKeyspacesRequest>,
    ) -> RpcResult<v1::ListKeyspacesResponse> {
        self.gate.data.list_keyspaces().map(Response::new).map_err(refuse)
    }

    async fn layout(&self, request: Request<v1::LayoutRequest>) -> RpcResult<v1::LayoutResponse> {
        self.gate
            .data
            .list_partitions(&request.into_inner().keyspace)
            .map(Response::new)
            .map_err(refuse)
    }

    async fn route(&self, request: Request<v1::RouteRequest>) -> RpcResult<v1::RouteResponse> {
        let v1::RouteRequest { keyspace, key } = request.into_inner();
        self.gate.data.locate(&keyspace, &key).map(Response::new).map_err(refuse)
    }

    async fn top_keys(
        &self,
        request: Request<v1::TopKeysRequest>,
    ) -> RpcResult<v1::TopKeysResponse> {
        let Caller { identity, .. } = self.gate.caller(&request).map_err(refuse)?;
        let (hot, big) = self.gate.data.top_keys(&identity);
        let top = |keyspace, key, amount| v1::TopKey {
            keyspace: self.gate.data.keyspace_name(keyspace),
            key,
            amount,
        };
        let hot = hot.iter().map(|one| top(one.keyspace, one.key.clone(), one.per_second));
        let big = big.into_iter().map(|one| top(one.keyspace, one.key, one.bytes as u64));
        Ok(Response::new(v1::TopKeysResponse { hot: hot.collect(), big: big.collect() }))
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
