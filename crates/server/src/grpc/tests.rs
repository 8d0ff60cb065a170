//! Tests of the whole front end, over a socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kvorum_auth::LOGIN_TIMEOUT;
use kvorum_auth::testing::{World, basic};
use kvorum_core::{Error, Header, KeyspaceId, Slot, ValueType, Version};
use kvorum_node::{Cause, Incoming, Quarantined};
use kvorum_proto::kvorum::peer::v1::Announcement;
use kvorum_proto::kvorum::peer::v1::introduction_client::IntroductionClient;
use kvorum_proto::kvorum::v1;
use kvorum_proto::kvorum::v1::admin_client::AdminClient;
use kvorum_proto::kvorum::v1::kv_client::KvClient;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::Code;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::*;
use kvorum_api::backend::memory::Memory;
use kvorum_api::grpc::{Grpc, MIN_MESSAGE};
use kvorum_api::watch::Watches;
use tokio_stream::StreamExt;

/// A front end on a port of its own.
pub struct Served {
    pub memory: Arc<Memory>,
    pub channel: Channel,
    /// How many connections there were.
    connections: Arc<AtomicUsize>,
    stop: oneshot::Sender<()>,
    done: JoinHandle<Result<(), GrpcError>>,
}

impl Served {
    pub async fn start() -> Served {
        Served::with_users(&Authenticator::open()).await
    }

    async fn with_users(authenticator: &Authenticator) -> Served {
        let memory = Memory::new();
        let data = Data::new(Arc::clone(&memory) as Arc<_>, "default");
        let watches = Watches::new(data.clone(), authenticator.clone());
        let services = services(Routes::default(), &data, authenticator).unwrap();
        let grpc = Grpc::new(&data, authenticator, services, watches).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (stop, stopped) = oneshot::channel();
        let stopped = async { drop(stopped.await) };
        let connections = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&connections);
        let incoming = Incoming::new("grpc", listener, 100, b"").map(move |accepted| {
            counted.fetch_add(1, Ordering::Relaxed);
            accepted
        });
        let done = tokio::spawn(grpc.serve(Box::pin(incoming), data, Box::pin(stopped)));
        let address = format!("http://127.0.0.1:{port}");
        let channel = Channel::from_shared(address).unwrap().connect().await.unwrap();
        Served { memory, channel, connections, stop, done }
    }

    async fn stop(self) {
        drop((self.channel, self.stop));
        self.done.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn it_serves_until_it_is_told_to_stop() {
    let served = Served::start().await;
    let mut kv = KvClient::new(served.channel.clone());
    let put = v1::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
    kv.put(put).await.unwrap();
    drop(kv);
    served.stop().await;
}

#[tokio::test]
async fn unread_batch_counts_against_request_memory() {
    let served = Served::start().await;
    let memory = served.memory.set_request_memory(1 << 30);
    let mut kv = KvClient::new(served.channel.clone());
    let value = vec![7; 3 << 20].into();
    kv.put(v1::PutRequest { key: "k".into(), value, ..Default::default() }).await.unwrap();
    let get = v1::operation::Kind::Get(v1::GetRequest { key: "k".into(), ..Default::default() });
    let batch = v1::BatchRequest { operations: vec![v1::Operation { kind: Some(get) }; 4] };
    // As a stream, the response is read only on demand.
    let mut client = tonic::client::Grpc::new(served.channel.clone());
    client.ready().await.unwrap();
    let path = "/kvorum.v1.Kv/Batch".parse().unwrap();
    let codec = tonic_prost::ProstCodec::<_, v1::BatchResponse>::default();
    let _unread = client.server_streaming(tonic::Request::new(batch), path, codec).await.unwrap();
    assert!(memory.used() >= 12 << 20, "{}", memory.used());
}

#[tokio::test(start_paused = true)]
async fn login_timeout_closes_only_unauthenticated_connections() {
    let world = World::new();
    let served = Served::with_users(&world.authenticator).await;
    let connections = || served.connections.load(Ordering::Relaxed);
    let mut health = HealthClient::new(served.channel.clone());
    health.check(HealthCheckRequest::default()).await.unwrap();
    tokio::time::advance(LOGIN_TIMEOUT).await;
    // The client notices that its connection is gone, and makes another one.
    while health.check(HealthCheckRequest::default()).await.is_err() {}
    assert_eq!(connections(), 2);
    let mut admin = AdminClient::new(served.channel.clone());
    let mut request = tonic::Request::new(v1::RepairRequest::default());
    let ann = basic("ann", "password").parse().unwrap();
    request.metadata_mut().insert("authorization", ann);
    let refused = admin.repair(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "she is known nevertheless");
    tokio::time::advance(LOGIN_TIMEOUT).await;
    health.check(HealthCheckRequest::default()).await.unwrap();
    assert_eq!(connections(), 2);
}

#[tokio::test]
async fn reflection_describes_every_public_service() {
    use tonic_reflection::pb::v1::ServerReflectionRequest;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

    let served = Served::start().await;
    let mut client = ServerReflectionClient::new(served.channel.clone());
    let mut ask = async |message| {
        let request =
            ServerReflectionRequest { host: String::new(), message_request: Some(message) };
        let stream = client.server_reflection_info(tokio_stream::once(request)).await.unwrap();
        stream.into_inner().message().await.unwrap().unwrap().message_response.unwrap()
    };
    let answer = ask(MessageRequest::ListServices(String::new())).await;
    let MessageResponse::ListServicesResponse(list) = answer else { panic!("{answer:?}") };
    let mut names: Vec<String> = list.service.into_iter().map(|one| one.name).collect();
    let mut listed = LISTED.map(str::to_owned);
    names.sort();
    listed.sort();
    assert_eq!(names, listed);
    for name in names {
        let answer = ask(MessageRequest::FileContainingSymbol(name.clone())).await;
        assert!(matches!(answer, MessageResponse::FileDescriptorResponse(_)), "{name}");
    }
}

#[tokio::test]
async fn health_follows_the_node() {
    let served = Served::start().await;
    let mut health = HealthClient::new(served.channel.clone());
    let request = HealthCheckRequest { service: "kvorum.v1.Kv".to_owned() };
    served.memory.change_status(|status| {
        status.serving = kvorum_node::Serving::No("stopping".to_owned());
    });
    let mut changes = health.watch(request).await.unwrap().into_inner();
    loop {
        let status = changes.message().await.unwrap().unwrap().status();
        if status == ServingStatus::NotServing {
            break;
        }
    }
}

#[tokio::test]
async fn unknown_method_returns_unimplemented() {
    let served = Served::start().await;
    // The nodes' introductions are not part of this server.
    let mut introduction = IntroductionClient::new(served.channel.clone());
    let status = introduction.hello(Announcement::default()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
    assert_eq!(status.message(), "there is no such method here");
    assert_eq!(status.metadata().get("kvorum-code").unwrap(), "UNIMPLEMENTED");
}

#[tokio::test]
async fn a_failure_says_in_its_metadata_what_happened() {
    let served = Served::start().await;
    let mut kv = KvClient::new(served.channel.clone());
    served.memory.fail_with(Error::Timeout {
        need: 2,
        acked: 1,
        executed: kvorum_core::Executed::Unknown,
    });
    let put = v1::PutRequest { key: "k".into(), ..Default::default() };
    let status = kv.put(put).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(status.metadata().get("kvorum-code").unwrap(), "TIMEOUT");
    assert_eq!(status.metadata().get("kvorum-executed").unwrap(), "unknown");
}

#[tokio::test]
async fn oversized_message_is_rejected_and_connection_survives() {
    let served = Served::start().await;
    let mut kv = KvClient::new(served.channel.clone());
    let value = vec![0; MIN_MESSAGE + 1].into();
    let put = v1::PutRequest { key: "k".into(), value, ..Default::default() };
    let status = kv.put(put).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.message().contains("too large"), "{}", status.message());
    assert_eq!(status.metadata().get("kvorum-code").unwrap(), "INVALID");
    assert_eq!(status.metadata().get("kvorum-executed").unwrap(), "no");
    let value = vec![0; (1 << 20) + 1].into();
    let put = v1::PutRequest { key: "k".into(), value, ..Default::default() };
    let status = kv.put(put).await.unwrap_err();
    assert_eq!(
        status.message(),
        "value is 1048577 bytes long; the limit is 1048576 (see max_value and max_strong_value)"
    );
    assert!(served.memory.seen().is_empty());
    let get = v1::GetRequest { key: "k".into(), ..Default::default() };
    assert!(!kv.get(get).await.unwrap().into_inner().found);
}

#[tokio::test]
async fn admin_tells_what_the_node_knows() {
    let served = Served::start().await;
    let mut admin = AdminClient::new(served.channel.clone());
    let status = admin.status(v1::StatusRequest {}).await.unwrap().into_inner();
    assert!(status.serving);
    assert_eq!((status.node_id, status.replication_factor), (1, 3));
    let nodes = admin.list_nodes(v1::ListNodesRequest {}).await.unwrap().into_inner().nodes;
    assert_eq!(nodes.iter().map(|node| node.grpc_port).collect::<Vec<_>>(), [50051, 50052, 50053]);
    let keyspaces = admin.list_keyspaces(v1::ListKeyspacesRequest {}).await.unwrap().into_inner();
    let names: Vec<_> = keyspaces.keyspaces.into_iter().map(|one| one.name).collect();
    assert_eq!(names, ["default", "eventual"]);
    let layout = admin.layout(v1::LayoutRequest::default()).await.unwrap().into_inner();
    let last = layout.partitions.last().unwrap();
    assert_eq!((last.last_slot, &last.replicas[..]), (16383, &[1, 2, 3][..]));
    let route = v1::RouteRequest { key: "foo".into(), ..Default::default() };
    let route = admin.route(route).await.unwrap().into_inner();
    assert_eq!((route.slot, route.partition, route.replicas.len()), (12182, 47, 3));
}

#[tokio::test]
async fn admin_tells_how_repair_goes() {
    let served = Served::start().await;
    let mut admin = AdminClient::new(served.channel.clone());
    let request = v1::RepairStatusRequest { since: 500_000, ..Default::default() };
    let status = admin.repair_status(request).await.unwrap().into_inner();
    assert_eq!((status.node_id, status.clock, status.last_scrub_ms), (1, 1_000_000, Some(1000)));
    assert_eq!(status.quarantined, 4);
    let peer = &status.peers[0];
    assert_eq!((peer.node_id, peer.up), (2, true));
    assert_eq!((peer.partitions, peer.compared, peer.differing), (2, 1, 1));
    assert_eq!((peer.last_compared_ms, peer.last_clean_ms), (Some(100), Some(800)));
    assert_eq!((peer.sent, peer.received, peer.bytes), (5, 6, 700));
    assert_eq!(peer.last_failure, "there is too much to do");
    let keyspace = &status.keyspaces[0];
    assert_eq!((&keyspace.name[..], keyspace.floor_age_ms), ("eventual", Some(3_600_000)));
    assert_eq!((keyspace.tombstones, &keyspace.held_up_by[..]), (8, &[2][..]));
    let repair = |peer| v1::RepairRequest { peer };
    let begun = admin.repair(repair(3)).await.unwrap().into_inner();
    assert_eq!(begun.clock, 1_000_000);
    for (wrong, name) in [(repair(1), "peer 1"), (repair(9), "peer 9")] {
        let status = admin.repair(wrong).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().contains(name), "{status}");
    }
    for (keyspace, code) in [("default", Code::InvalidArgument), ("none", Code::NotFound)] {
        let request = v1::RepairStatusRequest { since: 0, keyspace: keyspace.to_owned() };
        assert_eq!(admin.repair_status(request).await.unwrap_err().code(), code);
    }
}

#[tokio::test]
async fn admin_manages_quarantined_records() {
    let served = Served::start().await;
    let mut admin = AdminClient::new(served.channel.clone());
    let versions = [1, 2, 3].map(|count| format!("{count:016x}-00000001"));
    for version in &versions {
        served.memory.set_aside(kept(version.parse().unwrap()));
    }
    let request = v1::ListQuarantinedRequest { limit: 2, ..Default::default() };
    let page = admin.list_quarantined(request).await.unwrap().into_inner();
    assert_eq!((page.records.len(), &page.next_version), (2, &versions[2]));
    let listed = &page.records[0];
    assert_eq!((&listed.key[..], listed.value_length, listed.value.len()), (&b"k"[..], Some(3), 0));
    let request = v1::GetQuarantinedRequest { version: versions[0].clone() };
    let shown = admin.get_quarantined(request).await.unwrap().into_inner().record.unwrap();
    assert_eq!((&shown.value[..], &shown.keyspace[..]), (&b"old"[..], "eventual"));
    let restore =
        v1::RestoreQuarantinedRequest { version: versions[0].clone(), ..Default::default() };
    let restored = admin.restore_quarantined(restore.clone()).await.unwrap().into_inner();
    assert!(restored.version > versions[0] && restored.acked > 0, "{restored:?}");
    let again = admin.restore_quarantined(restore).await.unwrap().into_inner();
    assert_eq!(again.version, "");
    let drop = |version: &str, all| v1::DropQuarantinedRequest { version: version.to_owned(), all };
    for wrong in [drop("", false), drop(&versions[1], true), drop("x", false)] {
        let status = admin.drop_quarantined(wrong).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
    }
    for (request, dropped) in [(drop(&versions[1], false), 1), (drop("", true), 1)] {
        let answer = admin.drop_quarantined(request).await.unwrap().into_inner();
        assert_eq!(answer.dropped, dropped);
    }
}

/// A record of the eventual keyspace that had this version.
fn kept(version: Version) -> Quarantined {
    let header = Header {
        version,
        tombstone: false,
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value_len: 0,
    };
    let cause = Cause::Repair;
    let since_ms = 7;
    let keyspace = KeyspaceId(2);
    let key = Bytes::from_static(b"k");
    let value = Some(Bytes::from_static(b"old"));
    Quarantined { cause, since_ms, keyspace, slot: Slot::of(&key), key, header, value }
}

#[tokio::test]
async fn metrics_count_calls_by_known_method() {
    let metrics = kvorum_api::telemetry::Metrics::of_process().unwrap();
    let served = Served::start().await;
    let mut health = HealthClient::new(served.channel.clone());
    health.check(HealthCheckRequest::default()).await.unwrap();
    let mut kv = KvClient::new(served.channel.clone());
    kv.txn(v1::TxnRequest::default()).await.unwrap_err();
    let text = metrics.render();
    for series in [
        "kv_grpc_requests_total{method=\"Check\"}",
        "kv_grpc_errors_total{method=\"Txn\"}",
        "kv_grpc_latency_seconds_count{method=\"Txn\"}",
    ] {
        assert!(text.contains(series), "{series}\n{text}");
    }
}

#[tokio::test]
async fn services_accept_gzip_up_to_size_limit() {
    use tower::ServiceExt;

    let data = Data::new(Memory::new() as Arc<_>, "default");
    let watches = Watches::new(data.clone(), Authenticator::open());
    let grpc = Grpc::new(&data, &Authenticator::open(), Routes::default(), watches).unwrap();
    for (path, _) in DESCRIPTORS.into_iter().flat_map(|set| kvorum_proto::methods(set).unwrap()) {
        let request = http::Request::post(&path).header("grpc-encoding", "gzip");
        let response =
            grpc.services().router.oneshot(request.body(axum::body::Body::empty()).unwrap());
        // This header comes with the refusal of an encoding.
        assert_eq!(response.await.unwrap().headers().get("grpc-accept-encoding"), None, "{path}");
    }
    let served = Served::start().await;
    let mut kv = KvClient::new(served.channel.clone()).send_compressed(Gzip);
    let put = |length| v1::PutRequest {
        key: "k".into(),
        value: vec![7; length].into(),
        ..Default::default()
    };
    kv.put(put(1000)).await.unwrap();
    let refused = kv.put(put(5 << 20)).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("4194304"), "{refused}");
    assert_eq!(refused.metadata().get("kvorum-executed").unwrap(), "no");
    let got = kv.get(v1::GetRequest { key: "k".into(), ..Default::default() }).await.unwrap();
    assert_eq!(got.into_inner().value, vec![7; 1000]);
}
