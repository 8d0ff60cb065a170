//! `kv.Replicator`, the service between the workers of Cloud-Distributed-DB. Replicated values are
//! stored as ordinary writes, and buckets can be streamed.

use kvorum_core::Error;
use kvorum_proto::kv;
use kvorum_proto::kv::replicator_server::Replicator;
use tonic::{Request, Response, Status};

use super::super::RpcResult;
use super::super::caller::Gate;
use super::super::status::refuse;
use super::scan_budget::ScanBudget;
use super::{open, stream};
use crate::data::{Pair, Part};
use crate::grpc::rendezvous;

/// The service.
#[derive(Debug)]
pub struct ReplicatorService {
    gate: Gate,
    scan_budget: ScanBudget,
}

impl ReplicatorService {
    pub fn new(gate: Gate, scan_budget: ScanBudget) -> ReplicatorService {
        ReplicatorService { gate, scan_budget }
    }
}

#[tonic::async_trait]
impl Replicator for ReplicatorService {
    type StreamBucketStream = rendezvous::Receiver<Result<kv::StreamKv, Status>>;

    async fn replicate(
        &self,
        request: Request<kv::ReplicateRequest>,
    ) -> RpcResult<kv::ReplicateResponse> {
        let (caller, kv::ReplicateRequest { kv, .. }) = open(&self.gate, request)?;
        let kv::VersionedPair { key, value, version } = kv.unwrap_or_default();
        let version = u32::try_from(version);
        let version =
            version.map_err(|_| refuse(Error::invalid("version must not be negative")))?;
        let identity = &caller.identity;
        let timeout = caller.timeout(0);
        // Who names no version means the first one.
        let version = version.max(1);
        let stored =
            self.gate.data.put_text_in_order(identity, key.into(), value, version, timeout);
        let message = match stored.await.map_err(refuse)? {
            Ok(()) => "replicated",
            Err(_) => "ignored older version",
        };
        Ok(Response::new(kv::ReplicateResponse { ok: true, message: message.to_owned() }))
    }

    async fn stream_bucket(
        &self,
        request: Request<kv::StreamBucketRequest>,
    ) -> RpcResult<Self::StreamBucketStream> {
        let (caller, message) = open(&self.gate, request)?;
        let kv::StreamBucketRequest { bucket_id, start, limit } = message;
        let part = Part::sixteenth(bucket_id).map_err(refuse)?;
        let permit = stream::begin(&self.scan_budget)?;
        let reader = async { self.gate.data.part(&caller.identity, part).await.map_err(refuse) };
        let start = usize::try_from(start).unwrap_or(0);
        // Who names no limit wants all.
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let reader = stream::in_time(reader).await?.between(start, limit);
        Ok(Response::new(stream::stream(reader, permit, told)))
    }
}

fn told(Pair { key, value, tag, .. }: Pair) -> kv::StreamKv {
    let version = i32::try_from(tag).unwrap_or(i32::MAX);
    kv::StreamKv { kv: Some(kv::VersionedPair { key, value, version }) }
}
