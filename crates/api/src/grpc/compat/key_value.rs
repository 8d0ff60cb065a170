//! `kv.KeyValue`, the service of a3.store.

use bytes::Bytes;
use kvorum_core::Chunk;
use kvorum_proto::kv;
use kvorum_proto::kv::key_value_server::KeyValue;
use sha2::{Digest, Sha256};
use tonic::{Request, Response, Status};

use super::super::RpcResult;
use super::super::caller::{Caller, Gate};
use super::super::status::refuse;
use super::scan_budget::ScanBudget;
use super::{open, stream};
use crate::data::{Pair, Part, PartReader};
use crate::grpc::rendezvous;

/// The service.
#[derive(Debug)]
pub struct KeyValueService {
    gate: Gate,
    scan_budget: ScanBudget,
}

impl KeyValueService {
    pub fn new(gate: Gate, scan_budget: ScanBudget) -> KeyValueService {
        KeyValueService { gate, scan_budget }
    }

    async fn chunk(&self, caller: &Caller, id: i32) -> Result<PartReader, Status> {
        let part = Chunk::new(id).map(Part::Chunk).map_err(refuse)?;
        self.gate.data.part(&caller.identity, part).await.map_err(refuse)
    }

    async fn hash(&self, caller: &Caller, id: i32) -> Result<Bytes, Status> {
        let mut reader = self.chunk(caller, id).await?;
        let mut hash = Sha256::new();
        while let Some(pairs) = reader.next().await.map_err(refuse)? {
            for Pair { key, value, modified_at, .. } in pairs {
                for field in [key, value, modified_at.to_string()] {
                    hash.update(field);
                    hash.update([0]);
                }
            }
        }
        Ok(hash.finalize().to_vec().into())
    }

    /// Host and gRPC port of this node.
    fn own_id(&self) -> String {
        self.gate.data.this_node().map(|node| node.advertised.grpc()).unwrap_or_default()
    }

    /// Stores the pair. The client's own time is not used: versions are stamped by the cluster,
    /// so that a client with a wrong clock cannot undo the writes of others.
    async fn store(
        &self,
        request: Request<kv::PutRequest>,
        done: &str,
    ) -> RpcResult<kv::PutResponse> {
        let (caller, kv::PutRequest { key, value, .. }) = open(&self.gate, request)?;
        self.gate.put_text(&caller, key, value).await?;
        Ok(Response::new(kv::PutResponse { ok: true, message: done.to_owned() }))
    }
}

#[tonic::async_trait]
impl KeyValue for KeyValueService {
    type FetchRangeStream = rendezvous::Receiver<Result<kv::KeyValuePair, Status>>;

    async fn put(&self, request: Request<kv::PutRequest>) -> RpcResult<kv::PutResponse> {
        self.store(request, "stored").await
    }

    async fn get(&self, request: Request<kv::GetRequest>) -> RpcResult<kv::GetResponse> {
        let (caller, kv::GetRequest { key }) = open(&self.gate, request)?;
        let own_id = self.own_id();
        let found = self.gate.get_text(&caller, key).await?;
        Ok(Response::new(match found {
            None => kv::GetResponse { own_id, ..Default::default() },
            Some((header, value)) => {
                let modified_at = header.version.hlc.wall_ms();
                let modified_at = i64::try_from(modified_at).unwrap_or(i64::MAX);
                kv::GetResponse { value, found: true, modified_at, own_id }
            }
        }))
    }

    async fn replicate(&self, request: Request<kv::PutRequest>) -> RpcResult<kv::PutResponse> {
        self.store(request, "replicated").await
    }

    async fn get_chunk_hash(
        &self,
        request: Request<kv::ChunkRequest>,
    ) -> RpcResult<kv::ChunkHashResponse> {
        let (caller, kv::ChunkRequest { chunk_id }) = open(&self.gate, request)?;
        let _portion = stream::begin(&self.scan_budget)?;
        let hash = stream::in_time(self.hash(&caller, chunk_id)).await?;
        Ok(Response::new(kv::ChunkHashResponse { hash }))
    }

    async fn fetch_range(
        &self,
        request: Request<kv::RangeRequest>,
    ) -> RpcResult<Self::FetchRangeStream> {
        let (caller, kv::RangeRequest { chunk_id }) = open(&self.gate, request)?;
        let permit = stream::begin(&self.scan_budget)?;
        let reader = stream::in_time(self.chunk(&caller, chunk_id)).await?;
        Ok(Response::new(stream::stream(reader, permit, told)))
    }
}

fn told(Pair { key, value, modified_at, .. }: Pair) -> kv::KeyValuePair {
    kv::KeyValuePair { key, value, modified_at }
}
