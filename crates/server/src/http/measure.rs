//! Metrics and trace attributes of HTTP requests.

use std::time::Instant;

use axum::extract::{MatchedPath, Request};
use axum::middleware::Next;
use axum::response::Response;
use http::Method;

use crate::traces::{Calls, Ending};

/// Counts and times a request under its route, never its path: paths hold keys.
pub async fn measure(request: Request, next: Next) -> Response {
    let (method, route) = (method_label(request.method()), route(&request).to_owned());
    let begun = Instant::now();
    let response = next.run(request).await;
    metrics::counter!("kv_http_requests_total", "method" => method, "path" => route.clone())
        .increment(1);
    metrics::histogram!("kvorum_http_seconds", "path" => route)
        .record(begun.elapsed().as_secs_f64());
    response
}

fn route(request: &Request) -> &str {
    request.extensions().get::<MatchedPath>().map_or("unmatched", MatchedPath::as_str)
}

/// Trace attributes of HTTP requests.
pub struct Traced;

impl Calls for Traced {
    fn front_end(&self) -> &'static str {
        "http"
    }

    fn name(&self, request: &Request) -> String {
        format!("{} {}", method_label(request.method()), route(request))
    }

    fn ending(&self, response: &Response) -> Ending {
        let status = response.status();
        Ending { status: status.as_u16(), failed: status.is_server_error() }
    }
}

/// The label of a method: clients can make up methods, but no labels.
fn method_label(method: &Method) -> &'static str {
    let known =
        [Method::GET, Method::PUT, Method::POST, Method::PATCH, Method::DELETE, Method::HEAD];
    let labels = ["GET", "PUT", "POST", "PATCH", "DELETE", "HEAD"];
    let found = known.iter().zip(labels).find(|(one, _)| *one == method);
    found.map_or("other", |(_, label)| label)
}
