//! `kvorum.v1.Cluster`.

use kvorum_auth::Author;
use kvorum_proto::kvorum::v1;
use kvorum_proto::kvorum::v1::cluster_server::Cluster;
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::caller::Gate;
use super::status::refuse;
use kvorum_api::data::Change;
use kvorum_api::grpc::keyspace::settings;

/// The service.
#[derive(Debug)]
pub struct ClusterService {
    gate: Gate,
}

impl ClusterService {
    pub fn new(gate: Gate) -> ClusterService {
        ClusterService { gate }
    }

    fn open<M>(&self, request: Request<M>) -> Result<(Author, M), Status> {
        Ok((self.gate.author(&request).map_err(refuse)?, request.into_inner()))
    }

    async fn run(&self, author: Author, change: Change, dry_run: bool) -> RpcResult<v1::Plan> {
        let outcome = self.gate.data.administer(author, change, dry_run).await;
        outcome.map(Response::new).map_err(refuse)
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn get_cluster_status(
        &self,
        request: Request<v1::ClusterStatusRequest>,
    ) -> RpcResult<v1::ClusterStatus> {
        let status = self.gate.data.cluster_status(request.get_ref().linearizable).await;
        status.map(Response::new).map_err(refuse)
    }

    async fn can_stop(&self, request: Request<v1::CanStopRequest>) -> RpcResult<v1::StopCheck> {
        let check = self.gate.data.can_stop(request.get_ref().node).await;
        check.map(Response::new).map_err(refuse)
    }

    async fn drain_node(&self, request: Request<v1::NodeRequest>) -> RpcResult<v1::Plan> {
        let (author, v1::NodeRequest { node, dry_run }) = self.open(request)?;
        self.run(author, Change::Drain(node), dry_run).await
    }

    async fn undrain_node(&self, request: Request<v1::NodeRequest>) -> RpcResult<v1::Plan> {
        let (author, v1::NodeRequest { node, dry_run }) = self.open(request)?;
        self.run(author, Change::Undrain(node), dry_run).await
    }

    async fn remove_node(&self, request: Request<v1::NodeRequest>) -> RpcResult<v1::Plan> {
        let (author, v1::NodeRequest { node, dry_run }) = self.open(request)?;
        self.run(author, Change::Remove(node), dry_run).await
    }

    async fn replace_node(&self, request: Request<v1::ReplaceNodeRequest>) -> RpcResult<v1::Plan> {
        let (author, v1::ReplaceNodeRequest { node, replacement, dry_run }) = self.open(request)?;
        self.run(author, Change::Replace(node, replacement), dry_run).await
    }

    async fn rebalance(&self, request: Request<v1::RebalanceRequest>) -> RpcResult<v1::Plan> {
        let (author, v1::RebalanceRequest { dry_run }) = self.open(request)?;
        self.run(author, Change::Rebalance, dry_run).await
    }

    async fn upgrade(&self, request: Request<v1::UpgradeRequest>) -> RpcResult<v1::Plan> {
        let (author, v1::UpgradeRequest { dry_run }) = self.open(request)?;
        self.run(author, Change::Upgrade, dry_run).await
    }

    async fn recover(&self, request: Request<v1::RecoverRequest>) -> RpcResult<v1::Plan> {
        let (author, v1::RecoverRequest { accept_data_loss, keep, dry_run }) =
            self.open(request)?;
        self.run(author, Change::Recover { accept_data_loss, keep }, dry_run).await
    }

    async fn create_keyspace(&self, request: Request<v1::KeyspaceRequest>) -> RpcResult<v1::Plan> {
        let (author, request) = self.open(request)?;
        let settings = settings(&request).map_err(refuse)?;
        self.run(author, Change::CreateKeyspace(request.name, settings), request.dry_run).await
    }

    async fn alter_keyspace(&self, request: Request<v1::KeyspaceRequest>) -> RpcResult<v1::Plan> {
        let (author, request) = self.open(request)?;
        let settings = settings(&request).map_err(refuse)?;
        self.run(author, Change::AlterKeyspace(request.name, settings), request.dry_run).await
    }

    async fn split_keyspace(
        &self,
        request: Request<v1::SplitKeyspaceRequest>,
    ) -> RpcResult<v1::Plan> {
        let (author, v1::SplitKeyspaceRequest { name, partitions, dry_run }) =
            self.open(request)?;
        self.run(author, Change::SplitKeyspace(name, partitions), dry_run).await
    }

    async fn drop_keyspace(
        &self,
        request: Request<v1::DropKeyspaceRequest>,
    ) -> RpcResult<v1::Plan> {
        let (author, v1::DropKeyspaceRequest { name, dry_run, accept_data_loss }) =
            self.open(request)?;
        self.run(author, Change::DropKeyspace { name, accept_data_loss }, dry_run).await
    }
}
