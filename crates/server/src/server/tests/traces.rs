//! Tests of trace export, with working and failing collectors.

use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_node::Incoming;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use super::*;

const TRACE: u128 = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c;
const PARENT: u64 = 0xb7ad_6b71_6920_3331;

/// A collector that hands on every span. While the flag is set, it is unavailable once.
struct Collector(mpsc::UnboundedSender<Span>, AtomicBool);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        if self.1.swap(false, Ordering::Relaxed) {
            return Err(Status::unavailable("restarting"));
        }
        for of_node in request.into_inner().resource_spans {
            let resource = of_node.resource.unwrap().attributes;
            assert!(resource.iter().any(|one| one.key == "service.name"), "{resource:?}");
            for span in of_node.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                self.0.send(span).unwrap();
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

async fn collect(
    fail_once: bool,
) -> (SocketAddr, mpsc::UnboundedReceiver<Span>, tokio::task::AbortHandle) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let collector = listener.local_addr().unwrap();
    let (sender, spans) = mpsc::unbounded_channel();
    let serving = tonic::transport::Server::builder()
        .add_service(TraceServiceServer::new(Collector(sender, fail_once.into())))
        .serve_with_incoming(Incoming::new("collector", listener, 10, b""));
    (collector, spans, tokio::spawn(serving).abort_handle())
}

/// What an attribute says, as text; empty if there is none.
fn told(span: &Span, key: &str) -> String {
    let found = span.attributes.iter().find(|one| one.key == key);
    match found.and_then(|one| one.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        None => String::new(),
        other => panic!("{key}: {other:?}"),
    }
}

fn traceparent(flags: &str) -> String {
    format!("00-{TRACE:032x}-{PARENT:016x}-{flags}")
}

/// Starts a server that sends its traces to an address.
async fn traced(data_dir: &std::path::Path, collector: SocketAddr, ratio: &str) -> Server {
    let endpoint = format!("http://{collector}");
    let more = [("otlp_endpoint", &*endpoint), ("otlp_ratio", ratio)];
    let server = Server::start(&config_with(data_dir, &more)).await.unwrap();
    server.ready().await.unwrap();
    server
}

/// Asks for the same key by every protocol: over HTTP and gRPC once within the client's trace, and once
/// within one that the client does not follow.
async fn ask(endpoints: Endpoints) {
    let Endpoints { resp, grpc, http, .. } = endpoints;
    for flags in ["00", "01"] {
        let put = format!(
            "PUT /v1/keyspaces/default/keys/hiddenkey HTTP/1.1\r\nhost: localhost\r\ntraceparent: {}\r\n\
             content-length: 11\r\n\r\nhiddenvalue",
            traceparent(flags)
        );
        assert!(exchange(http, &put, "}").await.starts_with("HTTP/1.1 200"));
    }
    let mut kv = KvClient::connect(format!("http://{grpc}")).await.unwrap();
    let get = v1::GetRequest { key: "hiddenkey".into(), ..Default::default() };
    for flags in ["00", "01"] {
        let mut request = Request::new(get.clone());
        request.metadata_mut().insert("traceparent", traceparent(flags).parse().unwrap());
        let found = kv.get(request).await.unwrap().into_inner();
        assert_eq!(&found.value[..], b"hiddenvalue");
    }
    let delete = "*2\r\n$3\r\nDEL\r\n$9\r\nhiddenkey\r\n";
    assert_eq!(exchange(resp, delete, "\r\n").await, ":1\r\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_cover_all_protocols_without_keys_or_values() {
    let (collector, mut spans, serving) = collect(false).await;
    let data_dir = tempfile::tempdir().unwrap();
    let server = traced(data_dir.path(), collector, "1").await;
    ask(server.endpoints()).await;
    // The last ones are sent when the server stops.
    server.stop().await;
    serving.abort();
    let mut all = Vec::new();
    while let Some(span) = spans.recv().await {
        all.push(span);
    }

    assert!(!format!("{all:?}").contains("hidden"), "{all:#?}");
    let find = |kind: &str, name: &str| {
        let fits = |span: &&Span| told(span, "kvorum.front_end") == kind && span.name == name;
        let found: Vec<&Span> = all.iter().filter(fits).collect();
        assert_eq!(found.len(), 1, "{kind} {name}\n{all:#?}");
        found[0]
    };
    for (front_end, call, operation) in
        [("http", "PUT /v1/keyspaces/{ks}/keys/{key}", "put"), ("grpc", "kvorum.v1.Kv/Get", "get")]
    {
        let call = find(front_end, call);
        let operation = find(front_end, operation);
        assert_eq!(call.trace_id, TRACE.to_be_bytes());
        assert_eq!(call.parent_span_id, PARENT.to_be_bytes());
        assert_eq!(operation.trace_id, call.trace_id);
        assert_eq!(operation.parent_span_id, call.span_id);
        assert!(operation.end_time_unix_nano <= call.end_time_unix_nano);
    }
    // With strong keyspaces the command reads and writes in one step.
    let delete = all.iter().find(|span| told(span, "kvorum.front_end") == "resp").unwrap();
    assert!(delete.parent_span_id.is_empty() && delete.trace_id != TRACE.to_be_bytes());
    assert_eq!(told(delete, "db.namespace"), "default");
    assert_eq!(told(delete, "kvorum.consistency"), "quorum");
    let parts = ["wait", "turn", "sync", "replicas"].map(|part| format!("kvorum.{part}_us"));
    let sum: u64 = parts.iter().map(|part| told(delete, part).parse::<u64>().unwrap()).sum();
    let took = (delete.end_time_unix_nano - delete.start_time_unix_nano) / 1000;
    // Fractions of microseconds are left out, and a thread may sync while turns run.
    assert!(took > 0 && (took - took.min(5)..=2 * took).contains(&sum), "{sum} {took} {delete:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn down_or_hung_collector_does_not_affect_clients() {
    // Nobody listens at the first address, and nobody answers at the second.
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for collector in [free, silent.local_addr().unwrap()] {
        let data_dir = tempfile::tempdir().unwrap();
        let server = traced(data_dir.path(), collector, "1").await;
        ask(server.endpoints()).await;
        if collector == free {
            let metrics = "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
            let retried = "kvorum_span_export_retries_total";
            while !page(server.endpoints().http, metrics).await.contains(retried) {}
        }
        ask(server.endpoints()).await;
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_are_sent_again_after_a_retryable_error() {
    let (collector, mut spans, _serving) = collect(true).await;
    let data_dir = tempfile::tempdir().unwrap();
    let server = traced(data_dir.path(), collector, "1").await;
    ask(server.endpoints()).await;
    let first = async { while spans.recv().await.unwrap().name != "put" {} };
    tokio::time::timeout(Duration::from_secs(60), first).await.expect("the first span is lost");
    server.stop().await;
}

/// The whole answer to a request after which the connection is closed.
async fn page(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}
