//! The rows of the RPCs.

use std::cell::RefCell;

use kvorum_proto::kv;
use kvorum_proto::kvorum::{peer, v1};
use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes};
use tokio::runtime::Runtime;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_reflection::pb as reflection;
use v1::operation::Kind;

use super::{
    ADMIN, ANY_USER, COUNT, Caller, DELETE, EVERYTHING, Got, METRICS, MODIFY, OPEN, Protocol, READ,
    Rows, SCAN_VALUES, Server, TRANSACTION, VERSION, WRITE, assert_complete, authorization,
};

/// The paths of methods; [`message`] has their arguments.
#[rustfmt::skip]
const TABLE: &[Rows] = &[
    (OPEN, &[
        "grpc.health.v1.Health/Check", "grpc.health.v1.Health/Watch",
        // These are for nodes, which have credentials of their own.
        "kvorum.peer.v1.Introduction/Hello => not authenticated as a node",
        "kvorum.peer.v1.Diagnostics/GetActivity => not authenticated as a node",
        "kvorum.peer.v1.Diagnostics/GetLog => not authenticated as a node",
        "kvorum.peer.v1.Diagnostics/GetCrossSlotUsage => not authenticated as a node",
    ]),
    (ANY_USER, &[
        "kvorum.v1.Admin/Status", "kvorum.v1.Admin/ListNodes", "kvorum.v1.Admin/ListKeyspaces",
        "kvorum.v1.Admin/Layout", "kvorum.v1.Admin/Route",
        "kvorum.v1.Cluster/GetClusterStatus", "kvorum.v1.Cluster/CanStop", "kv.KVStore/GetN",
        "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        // They cover only the keys that the user may list and read.
        "kv.KeyValue/GetChunkHash", "kv.KeyValue/FetchRange", "kv.Replicator/StreamBucket",
    ]),
    (READ, &["kvorum.v1.Kv/Get", "kv.KeyValue/Get", "kv.KVStore/Get"]),
    (SCAN_VALUES, &["kvorum.v1.Kv/Scan", "kvorum.v1.Kv/Watch"]),
    (COUNT, &["kv.KVStore/Health"]),
    (WRITE, &[
        "kvorum.v1.Kv/Put", "kvorum.v1.Kv/Batch", "kv.KeyValue/Put", "kv.KeyValue/Replicate", "kv.KVStore/Put",
    ]),
    (MODIFY, &["kv.Replicator/Replicate"]),
    (DELETE, &["kvorum.v1.Kv/Delete", "kv.KVStore/Delete"]),
    (TRANSACTION, &["kvorum.v1.Kv/Txn"]),
    (METRICS, &["kvorum.v1.Admin/RepairStatus"]),
    (ADMIN, &[
        "kvorum.v1.Admin/Repair", "kvorum.v1.Admin/TopKeys", "kvorum.v1.Admin/ListQuarantined",
        "kvorum.v1.Admin/GetQuarantined", "kvorum.v1.Admin/RestoreQuarantined",
        "kvorum.v1.Admin/DropQuarantined", "kvorum.v1.Admin/KeyStatus", "kvorum.v1.Admin/ChangeKey => encrypt",
        "kvorum.v1.Cluster/CreateKeyspace", "kvorum.v1.Cluster/AlterKeyspace",
        "kvorum.v1.Cluster/SplitKeyspace", "kvorum.v1.Cluster/DropKeyspace",
        "kvorum.v1.Cluster/Rebalance", "kvorum.v1.Cluster/Upgrade", "kvorum.v1.Cluster/Recover",
        "kvorum.v1.Cluster/DrainNode => InvalidArgument", "kvorum.v1.Cluster/UndrainNode",
        "kvorum.v1.Cluster/RemoveNode => InvalidArgument", "kvorum.v1.Cluster/ReplaceNode => InvalidArgument",
        // Only the peer port serves it.
    ]),
    (EVERYTHING, &[
        "kvorum.v1.Backup/GetCatalog", "kvorum.v1.Backup/Dump", "kvorum.v1.Backup/ReadChanges",
        "kvorum.v1.Backup/ReportBackup", "kvorum.v1.Backup/BeginRestore", "kvorum.v1.Backup/Load",
        "kvorum.v1.Backup/CommitRestore", "kvorum.v1.Backup/AbortRestore",
        "kvorum.v1.Backup/PeekCatalog", "kvorum.v1.Backup/PlanRestore",
        "kvorum.v1.Users/ListUsers", "kvorum.v1.Users/ChangeUsers", "kvorum.v1.Users/IssueToken",
    ]),
];

/// The request of a method; an empty one where that is valid.
fn message(path: &str, prefix: &'static str, port: u32, staging: String) -> Vec<u8> {
    let name = format!("{prefix}s");
    let key = Bytes::from(name.clone());
    let put = v1::PutRequest { key: key.clone(), value: "1".into(), ..Default::default() };
    let operation = |kind| v1::Operation { kind: Some(kind) };
    let keyspace = v1::KeyspaceRequest { name: "new".into(), ..Default::default() };
    let version = VERSION.to_owned();
    macro_rules! encode {
        ($($part:ident)::+ { $($field:ident: $value:expr),* }) => {{
            #[allow(clippy::needless_update, reason = "a message may gain fields")]
            let message = $($part)::+ { $($field: $value,)* ..Default::default() };
            message.encode_to_vec()
        }};
    }
    match path.trim_start_matches("kvorum.v1.") {
        "Kv/Get" => encode!(v1::GetRequest { key: key }),
        "Kv/Put" => put.encode_to_vec(),
        "Kv/Delete" => encode!(v1::DeleteRequest { key: key }),
        "Kv/Batch" => encode!(v1::BatchRequest { operations: vec![operation(Kind::Put(put))] }),
        "Kv/Scan" => encode!(v1::ScanRequest { prefix: prefix.into() }),
        "Kv/Watch" => encode!(v1::WatchRequest { prefix: prefix.into(), initial_state: true }),
        "Kv/Txn" => {
            let increment = operation(Kind::Increment(v1::IncrementRequest { key, by: 1 }));
            encode!(v1::TxnRequest { success: vec![increment; 2] })
        }
        "Admin/Route" => encode!(v1::RouteRequest { key: key }),
        "Admin/GetQuarantined" => encode!(v1::GetQuarantinedRequest { version: version }),
        "Admin/RestoreQuarantined" => encode!(v1::RestoreQuarantinedRequest { version: version }),
        "Admin/DropQuarantined" => encode!(v1::DropQuarantinedRequest { all: true }),
        "Admin/ChangeKey" => encode!(v1::ChangeKeyRequest { change: v1::KeyChange::Rotate.into() }),
        "Cluster/CanStop" => encode!(v1::CanStopRequest { node: 1 }),
        "Cluster/DrainNode" | "Cluster/UndrainNode" | "Cluster/RemoveNode" => {
            encode!(v1::NodeRequest { node: 1 })
        }
        "Cluster/ReplaceNode" => encode!(v1::ReplaceNodeRequest { node: 1 }),
        "Cluster/Recover" => encode!(v1::RecoverRequest { accept_data_loss: true }),
        "Cluster/CreateKeyspace" | "Backup/PlanRestore" => keyspace.encode_to_vec(),
        "Cluster/AlterKeyspace" => {
            v1::KeyspaceRequest { database: Some(3), ..keyspace }.encode_to_vec()
        }
        "Cluster/SplitKeyspace" => {
            encode!(v1::SplitKeyspaceRequest { name: keyspace.name, partitions: 2 })
        }
        "Cluster/DropKeyspace" => encode!(v1::DropKeyspaceRequest { name: keyspace.name }),
        "Backup/Dump" => encode!(v1::DumpRequest { keyspace_id: 1 }),
        "Backup/ReadChanges" => encode!(v1::ChangesRequest { keyspace_id: 1 }),
        "Backup/ReportBackup" => encode!(v1::BackupReport { time_ms: 1, following: false }),
        "Backup/BeginRestore" => encode!(v1::BeginRestoreRequest { definition: Some(keyspace) }),
        "Backup/Load" => encode!(v1::LoadRequest { staging: staging }),
        "Backup/CommitRestore" => {
            let restored = v1::RestoredKeyspace { staging, name: keyspace.name, database: None };
            encode!(v1::CommitRestoreRequest { keyspaces: vec![restored] })
        }
        "Backup/AbortRestore" => encode!(v1::AbortRestoreRequest { staging: vec![staging] }),
        "Users/ChangeUsers" => {
            let change = v1::change_users_request::Change::RemoveUser("spare".into());
            encode!(v1::ChangeUsersRequest { change: Some(change) })
        }
        "Users/IssueToken" => encode!(v1::IssueTokenRequest { user: "shop".into(), ttl_s: 60 }),
        "kv.KeyValue/Get" | "kv.KVStore/Get" => encode!(kv::GetRequest { key: name }),
        "kv.KeyValue/Put" | "kv.KeyValue/Replicate" | "kv.KVStore/Put" => {
            encode!(kv::PutRequest { key: name, value: "1".into() })
        }
        "kv.KVStore/Delete" => encode!(kv::DeleteRequest { key: name }),
        "kv.KVStore/GetN" => encode!(kv::GetNRequest { key: name, n: 1 }),
        "kv.Replicator/Replicate" => {
            let pair = kv::VersionedPair { key: name, value: "1".into(), version: 1 };
            encode!(kv::ReplicateRequest { kv: Some(pair) })
        }
        "kvorum.peer.v1.Introduction/Hello" => encode!(peer::v1::Announcement {
            name: "node-2".into(),
            host: "127.0.0.1".into(),
            resp_port: port,
            grpc_port: port,
            http_port: port,
            peer_port: port,
            gossip_port: port
        }),
        other if other.ends_with("/ServerReflectionInfo") => {
            use reflection::v1::server_reflection_request::MessageRequest::ListServices;
            let list = Some(ListServices(String::new()));
            encode!(reflection::v1::ServerReflectionRequest { message_request: list })
        }
        _ => Vec::new(),
    }
}

fn is_for_nodes(path: &str) -> bool {
    path.ends_with("/Hello") || path.starts_with("kvorum.peer.v1.Diagnostics/")
}

struct Grpc {
    runtime: Runtime,
    channel: Channel,
    port: u16,
    /// The staging keyspace of the restore that has begun.
    staging: RefCell<String>,
}

impl Grpc {
    /// The first response of a call of any kind.
    async fn call(&self, caller: Caller, path: &str) -> Result<Option<Bytes>, Status> {
        let staging = self.staging.borrow().clone();
        let mut request = Request::new(message(path, caller.prefix, self.port.into(), staging));
        if let Some(user) = caller.user {
            request.metadata_mut().insert("authorization", authorization(user).parse().unwrap());
        }
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        client.ready().await.unwrap();
        let path = format!("/{path}").parse().unwrap();
        client.server_streaming(request, path, Encoded).await?.into_inner().message().await
    }
}

impl Protocol for Grpc {
    fn send(&self, caller: Caller, path: &str) -> Got {
        let call =
            async { tokio::time::timeout(kvorum_e2e::PATIENCE, self.call(caller, path)).await };
        match self.runtime.block_on(call).unwrap() {
            // A batch reports a denial as the result of an operation.
            Ok(Some(response)) if path.ends_with("/Batch") => {
                match v1::BatchResponse::decode(response).unwrap().results.remove(0).kind {
                    Some(v1::operation_result::Kind::Failure(failure)) => {
                        Got::Denied(failure.message)
                    }
                    _ => Got::Done,
                }
            }
            Ok(Some(response)) if path.ends_with("/BeginRestore") => {
                self.staging.replace(v1::Restore::decode(response).unwrap().staging);
                Got::Done
            }
            Ok(_) => Got::Done,
            Err(status) => match status.code() {
                Code::Unauthenticated => Got::NoLogin,
                Code::PermissionDenied if !is_for_nodes(path) => {
                    Got::Denied(status.message().to_owned())
                }
                code => Got::Failed(format!("{code:?} {}", status.message())),
            },
        }
    }
}

/// The codec of messages that are encoded already.
struct Encoded;

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Encoded;
    type Decoder = Encoded;

    fn encoder(&mut self) -> Encoded {
        Encoded
    }

    fn decoder(&mut self) -> Encoded {
        Encoded
    }
}

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(input.copy_to_bytes(input.remaining())))
    }
}

#[test]
#[ignore = "slow"]
fn every_rpc_denied_without_permission_or_effect() {
    let descriptors = [
        kvorum_proto::DESCRIPTORS,
        reflection::v1::FILE_DESCRIPTOR_SET,
        reflection::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let methods = descriptors.into_iter().flat_map(|set| kvorum_proto::methods(set).unwrap());
    assert_complete(methods.map(|(path, _)| path).collect(), TABLE, |path, row| path[1..] == *row);
    let server = Server::start();
    server.check(&connect(&server), TABLE);
}

#[test]
#[ignore = "slow"]
fn operator_destroys_nothing() {
    let server = Server::start();
    let destructive = [
        "kvorum.v1.Cluster/DropKeyspace",
        "kvorum.v1.Cluster/Recover",
        "kvorum.v1.Admin/DropQuarantined",
    ];
    server.check_operator(&connect(&server), TABLE, &destructive);
}

fn connect(server: &Server) -> Grpc {
    let runtime = Runtime::new().unwrap();
    let port = server.node().ports().grpc;
    let endpoint = Endpoint::new(format!("http://127.0.0.1:{port}")).unwrap();
    // The node closes a connection on which nobody logs in; this one then connects again.
    let channel = runtime.block_on(async { endpoint.connect_lazy() });
    Grpc { runtime, channel, port, staging: RefCell::new("_restore.1".into()) }
}
