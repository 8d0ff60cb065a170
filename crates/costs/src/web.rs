//! Clients that call the real gRPC and REST services of one node. The framing of HTTP is not counted.
//!
//! REST's route for Redis commands has no case, because it runs them on other threads.

use std::collections::{BTreeMap, VecDeque};
use std::convert::identity;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use bytes::{Bytes, BytesMut};
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http_body_util::BodyExt as _;
use kvorum_api::data::Data;
use kvorum_api::grpc::{Dispatcher, Grpc};
use kvorum_api::http::{Http, Rest};
use kvorum_api::telemetry::Metrics;
use kvorum_api::watch::Watches;
use kvorum_auth::Authenticator;
use kvorum_core::NodeId;
use kvorum_core::codec::put_size;
use kvorum_node::NodeView as _;
use kvorum_replication::Ticket;
use kvorum_workloads::{Case, Interface, Operation};
use serde_json::json;
use tokio::runtime::{Builder, Runtime};
use tonic::service::Routes;
use tower::ServiceExt as _;

use crate::Load;
use crate::callgrind::uncounted;
use crate::clients::{CONNECTIONS, MAX_ROUNDS};
use crate::cluster::Cluster;
use crate::relay::Relay;

const KEYSPACE: &str = "/v1/keyspaces/default";

pub(crate) struct WebClients {
    node: NodeId,
    relay: Arc<Relay>,
    service: Service,
    /// Nothing drives it. The services only need one to set their timeouts.
    runtime: Runtime,
    waiting: VecDeque<Request>,
    /// How many requests are in flight at a time.
    window: usize,
    /// The status and the trailers of each response.
    responses: Vec<(StatusCode, Option<HeaderMap>)>,
}

enum Service {
    Grpc(Dispatcher),
    Rest(Rest),
}

impl WebClients {
    pub(crate) fn connect(cluster: &Cluster, case: &Case) -> Result<WebClients> {
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let entered = runtime.enter();
        let node = cluster.entry(case.is_on_leader)?;
        let relay = Arc::new(Relay::of(cluster.node(node)?));
        let metrics = Metrics::of_process()?;
        let users = Authenticator::open();
        let data = Data::new(Arc::clone(&relay) as Arc<_>, "default");
        let watches = Watches::new(data.clone(), users.clone());
        let service = if case.interface == Interface::Grpc {
            Service::Grpc(Grpc::new(&data, &users, Routes::default(), watches)?.services().router)
        } else {
            Service::Rest(Http::new(data, users, metrics, watches, identity).router())
        };
        drop(entered);
        let (waiting, responses) = Default::default();
        Ok(WebClients { node, relay, service, runtime, waiting, window: 0, responses })
    }
}

impl Service {
    fn call(
        &self,
        request: Request,
    ) -> LocalBoxFuture<'static, Result<(StatusCode, Option<HeaderMap>)>> {
        let called = match self {
            Service::Grpc(service) => service.clone().oneshot(request).left_future(),
            Service::Rest(service) => service.clone().oneshot(request).right_future(),
        };
        Box::pin(async {
            let response = called.await?;
            let status = response.status();
            Ok((status, response.into_body().collect().await?.trailers().cloned()))
        })
    }
}

impl Load for WebClients {
    fn send(&mut self, operations: &[Operation], depth: usize) -> Result<()> {
        self.window = CONNECTIONS * depth;
        for Operation { words, .. } in operations {
            self.waiting.push_back(match self.service {
                Service::Grpc(_) => grpc_request(words)?,
                Service::Rest(_) => rest_request(words)?,
            });
        }
        Ok(())
    }

    fn finish(&mut self, cluster: &mut Cluster) -> Result<()> {
        let _entered = self.runtime.enter();
        let mut running = FuturesUnordered::new();
        let mut answers = BTreeMap::new();
        let mut tickets = (1..).map(Ticket);
        for _ in 0..MAX_ROUNDS {
            let room = (self.window - running.len()).min(self.waiting.len());
            running.extend(self.waiting.drain(..room).map(|request| self.service.call(request)));
            while let Some(Some(response)) = running.next().now_or_never() {
                self.responses.push(response?);
            }
            if running.is_empty() && self.waiting.is_empty() {
                return Ok(());
            }
            let node = cluster.node_mut(self.node)?;
            for ((request, answer), ticket) in
                self.relay.advance(node.now()).into_iter().zip(&mut tickets)
            {
                uncounted(|| answers.insert(ticket, answer));
                node.submit(0, ticket, request);
            }
            cluster.round()?;
            for (ticket, outcome) in std::mem::take(&mut cluster.replies) {
                let answer =
                    uncounted(|| answers.remove(&ticket)).context("a reply answers no call")?;
                ensure!(outcome.is_ok(), "a request has failed: {outcome:?}");
                ensure!(answer.send(outcome).is_ok(), "a call has ended before its reply");
            }
        }
        bail!("some requests got no response")
    }

    fn check_replies(&mut self) -> Result<()> {
        for (status, trailers) in self.responses.drain(..) {
            let code = trailers.as_ref().and_then(|trailers| trailers.get("grpc-status"));
            let is_ok =
                matches!(self.service, Service::Rest(_)) || code.is_some_and(|code| code == "0");
            ensure!(status.is_success() && is_ok, "a call has failed: {status}, {code:?}");
        }
        Ok(())
    }
}

fn grpc_request(words: &[String]) -> Result<Request> {
    // The field numbers are those of `GetRequest`, `PutRequest`, `BatchRequest` and `Operation`.
    let get = |key: &String| field(2, key.as_bytes());
    let put = |[key, value]: &[String; 2]| [get(key), field(3, value.as_bytes())].concat();
    let operation = |kind: u8, request: Vec<u8>| field(1, &field(kind, &request));
    let (name, args) = words.split_first().context("a command is empty")?;
    let (method, message) = match (name.as_str(), args, args.as_chunks().0) {
        ("GET", [key], _) => ("Get", get(key)),
        ("SET", _, [pair]) => ("Put", put(pair)),
        ("MGET", keys, _) => {
            ("Batch", keys.iter().flat_map(|key| operation(1, get(key))).collect())
        }
        ("MSET", _, pairs) => {
            ("Batch", pairs.iter().flat_map(|pair| operation(2, put(pair))).collect())
        }
        _ => bail!("gRPC has no call for {name}"),
    };
    let body = [&[0], &u32::try_from(message.len())?.to_be_bytes()[..], &message].concat();
    request("POST", &format!("/kvorum.v1.Kv/{method}"), "application/grpc", body.into())
}

/// A length-delimited field of a protobuf message.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut head = BytesMut::from(&[number << 3 | 2][..]);
    put_size(&mut head, content.len());
    [&head, content].concat()
}

fn rest_request(words: &[String]) -> Result<Request> {
    let batch = |operations: Vec<serde_json::Value>| {
        let body = json!({"operations": operations}).to_string();
        request("POST", &format!("{KEYSPACE}/batch"), "application/json", body.into())
    };
    let get = |key| json!({"op": "get", "key": key});
    let put = |[key, value]: &[String; 2]| json!({"op": "put", "key": key, "value": value});
    let on_key = |method, key: &str, value: Bytes| {
        request(method, &format!("{KEYSPACE}/keys/{key}"), "application/octet-stream", value)
    };
    let (name, args) = words.split_first().context("a command is empty")?;
    match (name.as_str(), args) {
        ("GET", [key]) => on_key("GET", key, Bytes::new()),
        ("SET", [key, value]) => on_key("PUT", key, value.clone().into()),
        ("MGET", keys) => batch(keys.iter().map(get).collect()),
        ("MSET", pairs) => batch(pairs.as_chunks().0.iter().map(put).collect()),
        _ => bail!("REST has no route for {name}"),
    }
}

fn request(method: &str, uri: &str, content_type: &str, body: Bytes) -> Result<Request> {
    let request = Request::builder().method(method).uri(uri).header("host", "localhost");
    let request = request.header("content-type", content_type).header("content-length", body.len());
    Ok(request.body(Body::from(body))?)
}
