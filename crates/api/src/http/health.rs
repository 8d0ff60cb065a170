//! Health and metrics: `/healthz`, `/livez`, `/readyz`, `/metrics`.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use kvorum_core::Error;
use kvorum_node::Serving;
use serde_json::{Value, json};

use super::api::{Api, Doc, Verb};
use super::app::App;
use super::problem::Problem;
use super::schema;

/// The text format that Prometheus reads.
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::{Metrics, Nothing};
    let healthz = Doc::new("Whether the process answers at all.");
    let livez =
        Doc::new("Whether the node's event loop responds; restart the node if it does not.");
    let readyz = Doc::new("Whether the node takes requests and all its replicas can vote.");
    let metrics = Doc::new("Metrics for Prometheus.").answers::<schema::Text>("text/plain");
    api.route(Verb::Get, "/healthz", Nothing, health, &healthz)
        .route(Verb::Get, "/livez", Nothing, live, &livez)
        .route(Verb::Get, "/readyz", Nothing, ready, &readyz)
        .route(Verb::Get, "/metrics", Metrics, render, &metrics)
}

async fn health() -> Json<Value> {
    Json(json!({ "status": "ok" }))
}

async fn live(State(app): State<App>) -> Result<Json<Value>, Problem> {
    if app.data().turns().await {
        return Ok(Json(json!({ "status": "ok" })));
    }
    let status = StatusCode::SERVICE_UNAVAILABLE;
    Err(Problem::new(
        status,
        "STUCK",
        "the node's event loop did not answer the liveness probe in time",
    ))
}

async fn ready(State(app): State<App>) -> Response {
    let serving = &app.data().status().serving;
    let why = serving.unready_reason().or_else(|| app.authenticator().suspension());
    let Some(why) = why else { return health().await.into_response() };
    let problem = Problem::from(Error::NotServing(why.into()));
    let mut document = problem.document();
    if let (Serving::Rebuilding(count), Value::Object(fields)) = (serving, &mut document) {
        fields.insert("rebuilding_partitions".to_owned(), json!(count));
    }
    problem.into_response().map(|_| document.to_string().into())
}

async fn render(State(app): State<App>) -> Response {
    let format = HeaderValue::from_static(EXPOSITION);
    ([(CONTENT_TYPE, format)], app.metrics().render()).into_response()
}
