//! The controller of Cloud-Distributed-DB: `/mapping`, `/nodes`, `/heartbeat`, `/rebalance`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use kvorum_auth::Author;
use kvorum_node::{MemberState, NodeStatus};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::super::api::{Api, Doc, Verb};
use super::super::app::App;
use super::super::payload::Payload;
use super::super::problem::Problem;
use super::super::schema;
use super::super::uri::Query;
use super::refusal::Detailed;
use crate::data::{Change, sixteenth};

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::{Admin, User};
    let mapping =
        Doc::new("Primary and replicas of a key (Cloud-Distributed-DB).").query("key", "The key.");
    let nodes = Doc::new("The nodes, alive or dead (Cloud-Distributed-DB).");
    let heartbeat = Doc::new("Accepted from known nodes; changes nothing (Cloud-Distributed-DB).")
        .takes::<schema::Object>("application/json");
    let rebalancing = Doc::new("Plan the placement again (Cloud-Distributed-DB).")
        .takes::<schema::Object>("application/json");
    api.route(Verb::Get, "/mapping", User, map_key, &mapping)
        .route(Verb::Get, "/nodes", User, list_nodes, &nodes)
        .route(Verb::Post, "/heartbeat", User, beat, &heartbeat)
        .route(Verb::Post, "/rebalance", Admin, rebalance, &rebalancing)
}

async fn map_key(State(app): State<App>, query: Query) -> Result<Json<Value>, Detailed> {
    let key = query.bytes("key");
    let key = key.ok_or_else(|| Detailed::unprocessable("the parameter key is needed"))?;
    let route = app.data().route(app.data().compat_keyspace(), &key)?;
    let names: Vec<&str> = route.replicas.iter().map(|node| node.name.as_str()).collect();
    let nodes: Vec<Value> = route.replicas.iter().map(described).collect();
    let replicas: Vec<&str> = names.iter().skip(1).copied().collect();
    Ok(Json(json!({
        "primary": names.first(),
        "replicas": replicas,
        "nodes": nodes,
        "node_ids": names,
        "debug_bucket": sixteenth(&key),
    })))
}

fn described(node: &NodeStatus) -> Value {
    json!({ "node_id": node.name, "http": url(node), "grpc": node.advertised.grpc() })
}

/// Where a node's HTTP interface is; empty while it is not known.
fn url(node: &NodeStatus) -> String {
    match node.advertised.http() {
        address if address.is_empty() => address,
        address => format!("http://{address}"),
    }
}

fn is_alive(node: &NodeStatus) -> bool {
    node.standing == MemberState::Alive
}

async fn list_nodes(State(app): State<App>) -> Json<Value> {
    let status = app.data().status();
    let worker = |node: &NodeStatus| {
        let description = json!({
            "http": url(node),
            "grpc": node.advertised.grpc(),
            "status": if is_alive(node) { "alive" } else { "dead" },
        });
        (node.name.clone(), description)
    };
    let workers: Map<String, Value> = status.nodes.iter().map(worker).collect();
    let alive: Map<String, Value> =
        status.nodes.iter().filter(|node| is_alive(node)).map(worker).collect();
    Json(json!({ "workers": workers, "alive": alive }))
}

#[derive(Debug, Deserialize)]
struct Heartbeat {
    node_id: String,
}

async fn beat(State(app): State<App>, payload: Payload) -> Result<Json<Value>, Detailed> {
    let Heartbeat { node_id } = payload.json().await.map_err(Detailed::of_body)?;
    let known = app.data().status().nodes.iter().any(|node| node.name == node_id);
    if known {
        Ok(Json(json!({ "ok": true })))
    } else {
        Err(Detailed::not_found(format!("there is no node {node_id:?}")))
    }
}

/// The named node is only the occasion: the plan covers the whole cluster.
async fn rebalance(
    State(app): State<App>,
    author: Author,
    payload: Payload,
) -> Result<Json<Value>, Detailed> {
    let body: Value = payload.json().await.map_err(Detailed::of_body)?;
    if body.get("node").and_then(Value::as_str).is_none_or(str::is_empty) {
        return Err(
            Problem::new(StatusCode::BAD_REQUEST, "INVALID", "Missing 'node' field.").into()
        );
    }
    app.data().administer(author, Change::Rebalance, false).await?;
    Ok(Json(json!({ "ok": true })))
}
