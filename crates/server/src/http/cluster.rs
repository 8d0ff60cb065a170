//! Cluster topology: `/v1/nodes`, `/v1/keyspaces`, `/v1/layout`, `/v1/route`.

use axum::Json;
use axum::extract::State;
use kvorum_api::grpc::topology;
use kvorum_core::Error;
use serde_json::{Value, json};

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};

use super::problem::Problem;
use super::uri::Query;

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::User;
    let json = "application/json";
    let nodes = Doc::new("The nodes and gateways of the cluster, as this node sees them.")
        .answers::<topology::ListNodesResponse>(json);
    let keyspaces = Doc::new("The keyspaces and their defaults.")
        .answers::<topology::ListKeyspacesResponse>(json);
    let layout = Doc::new("Which nodes hold which slots.")
        .query("keyspace", "default when absent.")
        .answers::<topology::LayoutResponse>(json);
    let route = Doc::new("Which nodes hold a key.")
        .query("keyspace", "default when absent.")
        .query("key", "The key.")
        .answers::<topology::RouteResponse>(json);
    api.route(Verb::Get, "/v1/nodes", User, list_nodes, &nodes)
        .route(Verb::Get, "/v1/keyspaces", User, list_keyspaces, &keyspaces)
        .route(Verb::Get, "/v1/layout", User, show_layout, &layout)
        .route(Verb::Get, "/v1/route", User, find_route, &route)
        .route(Verb::Get, "/openapi.json", User, document, &Doc::new("This document."))
}

async fn list_nodes(State(app): State<App>, Caller(identity): Caller) -> Json<Value> {
    Json(json!(app.data().list_nodes(&identity)))
}

async fn list_keyspaces(State(app): State<App>) -> Result<Json<Value>, Problem> {
    Ok(Json(json!(app.data().list_keyspaces()?)))
}

async fn show_layout(State(app): State<App>, query: Query) -> Result<Json<Value>, Problem> {
    query.only(&["keyspace"])?;
    Ok(Json(json!(app.data().list_partitions(&query.text("keyspace")?.unwrap_or_default())?)))
}

async fn find_route(State(app): State<App>, query: Query) -> Result<Json<Value>, Problem> {
    query.only(&["keyspace", "key"])?;
    let name = query.text("keyspace")?.unwrap_or_default();
    let key = query.bytes("key").ok_or_else(|| Error::invalid("the parameter key is needed"))?;
    Ok(Json(json!(app.data().locate(&name, &key)?)))
}

async fn document(State(app): State<App>) -> Json<Value> {
    Json(app.document().clone())
}
