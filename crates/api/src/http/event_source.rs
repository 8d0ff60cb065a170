//! Keeps a browser's `EventSource` reconnecting through transient errors.
//!
//! It gives up for good at any status but 200 (HTML, "server-sent events"), and reconnects when a
//! stream ends or a connection fails.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};

pub const MEDIA_TYPE: &str = "text/event-stream";
/// The headers of a stream. The last one keeps nginx from buffering it.
pub const HEADERS: [(&str, &str); 3] =
    [("content-type", MEDIA_TYPE), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
/// No problem document is longer.
const MAX_PROBLEM: usize = 64 << 10;

/// Whether a request asks for a watch or a subscription as an `EventSource` does.
pub fn is_sent_by_one(request: &Request) -> bool {
    let route = request.uri().path().strip_prefix("/v1/keyspaces/");
    let is_watch =
        route.and_then(|route| route.split_once('/')).is_some_and(|(_, rest)| rest == "watch");
    (is_watch || request.uri().path() == "/v1/subscribe")
        && request.headers().get(ACCEPT).is_some_and(|accept| accept == MEDIA_TYPE)
}

/// Turns a transient error into a stream that reports it and asks for a retry in a second.
pub async fn with_retry(response: Response) -> Response {
    let is_transient = matches!(
        response.status(),
        StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
            | StatusCode::TOO_MANY_REQUESTS
    );
    if !is_transient {
        return response;
    }
    // A problem document is one line of JSON.
    let problem = to_bytes(response.into_body(), MAX_PROBLEM).await.unwrap_or_default();
    let stream = [b"retry: 1000\nevent: error\ndata: ", &*problem, b"\n\n"].concat();
    ([(CONTENT_TYPE, MEDIA_TYPE), (CACHE_CONTROL, "no-store")], Body::from(stream)).into_response()
}
