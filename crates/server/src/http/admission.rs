//! Authenticates a request and authorizes its route before the body is read.

use axum::extract::{MatchedPath, Request};
use axum::response::{IntoResponse, Response};
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, Method, StatusCode};
use kvorum_auth::{Privilege, client_of, on_behalf_of};

use super::app::App;
use super::problem::Problem;

/// What a page says of its requests that asks people for their credentials itself: a browser that were
/// told of a password would ask first.
const FROM_SCRIPT: &str = "x-requested-with";

/// Lets a request pass or refuses it.
pub async fn admit<F: Future<Output = Response>>(
    app: &App,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    app.authenticator().resolve_client(&mut request);
    let path = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let need = need(request.method(), path);
    if need != Privilege::Nothing
        && let Err(error) = app.authenticator().charge_address(client_of(request.extensions()))
    {
        return Problem::from(error).into_response();
    }
    if !app.authenticator().is_required() {
        return next(request).await;
    }
    // Never the path itself: it holds keys.
    let what = format!("{} {}", request.method(), path.unwrap_or("a path that does not exist"));
    let headers = request.headers();
    let extensions = request.extensions();
    match app.authenticator().admit(need, &what, headers, extensions).await {
        Ok(identity) => {
            request.extensions_mut().insert(identity);
            on_behalf_of(client_of(request.extensions()), next(request)).await
        }
        Err(error) => {
            let is_script = headers.contains_key(FROM_SCRIPT);
            let mut response = Problem::from(error).into_response();
            if is_script && response.status() == StatusCode::UNAUTHORIZED {
                response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            response
        }
    }
}

/// What a route needs. One that is not named here is for administrators.
pub(super) fn need(method: &Method, path: Option<&str>) -> Privilege {
    let Some(path) = path else { return Privilege::User };
    match path {
        "/healthz" | "/livez" | "/readyz" => Privilege::Nothing,
        // The page by which people log in holds no data.
        "/" | "/ui" | "/ui/" | "/ui/{file}" => Privilege::Nothing,
        "/metrics"
        | "/api/anti-entropy/events"
        | "/api/metrics/summary"
        | "/api/nodes/resources"
        | "/api/cluster/pod-lifecycle" => Privilege::Metrics,
        "/v1/repair" if method == Method::GET => Privilege::Metrics,
        "/v1/keyspaces/{ks}/keys/{key}"
        | "/v1/keyspaces/{ks}/keys"
        | "/v1/keyspaces/{ks}/collections/{key}"
        | "/v1/keyspaces/{ks}/batch"
        | "/v1/keyspaces/{ks}/txn"
        | "/v1/keyspaces/{ks}/keys/{key}/replicas"
        | "/v1/keyspaces/{ks}/watch" => Privilege::User,
        "/v1/keyspaces"
        | "/v1/keyspaces/{ks}"
        | "/v1/cluster/rebalance"
        | "/v1/cluster/nodes/{id}/can-stop"
            if method == Method::GET =>
        {
            Privilege::User
        }
        "/v1/nodes" | "/v1/layout" | "/v1/route" | "/v1/problems" | "/v1/history" => {
            Privilege::User
        }
        "/openapi.json" | "/v1/whoami" => Privilege::User,
        "/v1/users"
        | "/v1/users/{user}"
        | "/v1/users/{user}/password"
        | "/v1/users/{user}/roles"
        | "/v1/users/{user}/roles/{role}"
        | "/v1/users/{user}/tokens"
        | "/v1/roles/{role}"
        | "/v1/roles/{role}/grants"
        | "/v1/tokens/{id}" => Privilege::Everything,
        // The interfaces of the reference systems. What is posted there about nodes changes nothing.
        "/api/kv/{key}"
        | "/kv/{key}"
        | "/put"
        | "/get"
        | "/membership"
        | "/gossip"
        | "/nodes"
        | "/mapping"
        | "/heartbeat"
        | "/api/cluster/nodes"
        | "/api/cluster/health" => Privilege::User,
        _ if method == Method::GET => Privilege::Insight,
        _ => Privilege::Admin,
    }
}

#[cfg(test)]
mod tests;
