//! a3.store: the REST gateway under `/api`, and the membership pages of its nodes.

use axum::Json;
use axum::extract::State;
use kvorum_core::Chunk;
use kvorum_node::{MemberState, NodeStatus, RepairEvent, RepairStep, Serving};
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::api::{Api, Doc, Verb};
use super::super::app::{App, Caller};
use super::super::body;
use super::super::keys::Document;
use super::super::payload::Payload;
use super::super::schema;
use super::super::streamed::StreamedJson;
use super::super::uri::Path;
use super::refusal::{Detailed, Failed};
use super::{get_text, invalid};

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::{Metrics, User};
    let put = Doc::new("Store a text (a3.store).").takes::<Document>("application/json");
    let get = Doc::new("Read a text; 200 also when there is none (a3.store).");
    let members = Doc::new("The nodes that are not down (a3.store).");
    let gossip = Doc::new("Accepted; changes nothing (a3.store).")
        .takes::<schema::Object>("application/json");
    let nodes = Doc::new("The nodes, up or down (a3.store).");
    let health = Doc::new("The health of the cluster (a3.store).");
    let events = Doc::new(
        "This node's anti-entropy events of the last 15 minutes, newest first, at most \
         50 (a3.store).",
    )
    .answers::<body::AntiEntropyEvents>("application/json");
    api.route(Verb::Put, "/api/kv/{key}", User, store, &put)
        .route(Verb::Post, "/api/kv/{key}", User, store, &put)
        .route(Verb::Get, "/api/kv/{key}", User, read, &get)
        .route(Verb::Get, "/membership", User, membership, &members)
        .route(Verb::Post, "/gossip", User, gossip_message, &gossip)
        .route(Verb::Get, "/api/cluster/nodes", User, cluster_nodes, &nodes)
        .route(Verb::Get, "/api/cluster/health", User, cluster_health, &health)
        .route(Verb::Get, "/api/anti-entropy/events", Metrics, anti_entropy_events, &events)
}

async fn store(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    payload: Payload,
) -> Result<Json<Value>, Failed> {
    let payload = payload.for_keyspace(app.data(), app.data().compat_keyspace());
    let mut body: Value = payload.json().await?;
    let Some(Value::String(value)) = body.get_mut("value").map(Value::take) else {
        return Err(invalid("value must be string").into());
    };
    app.data().put_text(&identity, path.bytes("key"), value, 0, None).await?;
    Ok(Json(json!({ "status": "ok" })))
}

async fn read(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
) -> Result<StreamedJson, Failed> {
    let own_id = app.data().this_node().map(|node| node.advertised.grpc()).unwrap_or_default();
    let found = get_text(&app, &identity, path.bytes("key")).await?;
    let (modified_at, value, found) = match found {
        Some((header, value)) => (header.version.hlc.wall_ms().to_string(), value, true),
        None => ("0".to_owned(), String::new(), false),
    };
    Ok(StreamedJson(json!({
        "value": value,
        "found": found,
        "modified_at": modified_at,
        "own_id": own_id,
    })))
}

async fn membership(State(app): State<App>) -> Json<Value> {
    let status = app.data().status();
    let live = status.nodes.iter().filter(|node| node.standing != MemberState::Down);
    let member = |node: &NodeStatus, weight: u8| {
        json!({
            "addr": node.advertised.grpc(),
            "hb": node.heartbeat,
            "timestamp": node.last_seen_s,
            "state": node.standing.name(),
            "weight": weight,
        })
    };
    // Gateways may share a name; their ids are their own.
    let gateways = status.gateways.iter().map(|node| {
        let name = format!("{}-{}", node.name, node.id);
        (name, member(node, 0))
    });
    let members = live.map(|node| (node.name.clone(), member(node, 1)));
    Json(Value::Object(members.chain(gateways).collect()))
}

/// A gossip message of a3.store. It is only validated.
#[derive(Debug, Deserialize)]
#[expect(dead_code, reason = "liveness never depends on what a client says")]
struct Gossip {
    node_id: String,
    addr: String,
    heartbeat: i64,
}

async fn gossip_message(payload: Payload) -> Result<Json<Value>, Detailed> {
    let _: Gossip = payload.json().await.map_err(Detailed::of_body)?;
    Ok(Json(json!({ "status": "ok" })))
}

async fn cluster_nodes(State(app): State<App>) -> Json<Value> {
    let status = app.data().status();
    let nodes = status.nodes.iter().map(|node| {
        json!({
            "node_id": node.name,
            "addr": node.advertised.grpc(),
            "heartbeat": node.heartbeat,
            "status": if node.standing == MemberState::Alive { "UP" } else { "DOWN" },
        })
    });
    Json(nodes.collect())
}

async fn cluster_health(State(app): State<App>) -> Json<Value> {
    let status = app.data().status();
    let live = status.nodes.iter().filter(|node| node.standing == MemberState::Alive).count();
    let missing = status
        .nodes
        .iter()
        .any(|node| node.standing != MemberState::Alive && !app.data().is_vacant(node.id));
    let replicated = app.data().partition_health().is_none_or(|all| all.under_replicated == 0);
    let health = match status.serving {
        Serving::No(_) => "UNKNOWN",
        Serving::Yes if !missing && replicated => "HEALTHY",
        Serving::Yes | Serving::Rebuilding(_) => "DEGRADED",
    };
    Json(json!({
        "status": health,
        "nodes": live,
        "replication_factor": status.replication_factor,
        "timestamp": app.data().wall_ms(),
    }))
}

async fn anti_entropy_events(State(app): State<App>) -> Json<body::AntiEntropyEvents> {
    let node = app.data().this_node().map(|node| node.name).unwrap_or_default();
    let event = |event: RepairEvent| body::AntiEntropyEvent {
        component: "anti-entropy",
        event: step_name(event.step),
        node: node.clone(),
        chunk: event.chunk.map(Chunk::number),
        keys: event.keys,
        timestamp: event.at_ms,
    };
    Json(body::AntiEntropyEvents(app.data().repairs().events().into_iter().map(event).collect()))
}

const fn step_name(step: RepairStep) -> &'static str {
    match step {
        RepairStep::RoundBegan => "sync_start",
        RepairStep::RoundEnded => "sync_complete",
        RepairStep::NoPeers => "no_peers",
        RepairStep::RepairBegan => "repair_start",
        RepairStep::Mismatch => "chunk_mismatch",
        RepairStep::RepairEnded => "repair_complete",
        RepairStep::Failed => "compare_error",
    }
}
