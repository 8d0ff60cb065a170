//! Metrics and trace attributes of HTTP requests.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use std::time::Instant;

use axum::extract::{MatchedPath, Request};
use axum::response::Response;
use http::Method;
use metrics::{Counter, Histogram, counter, histogram};

use crate::traces::{Calls, Ending};

/// The series of each method and route, registered at their first request. Paths hold keys, so they
/// are never labels.
#[derive(Debug, Default)]
pub struct Meters(RwLock<BTreeMap<&'static str, BTreeMap<String, Series>>>);

/// Requests and their latency.
type Series = (Counter, Histogram);

/// A request that has begun.
pub struct Measurement {
    series: Series,
    begun: Instant,
}

impl Meters {
    pub fn begin(&self, request: &Request) -> Measurement {
        let method = method_label(request.method());
        let route = route(request);
        let series = self.find(method, route).unwrap_or_else(|| self.register(method, route));
        Measurement { series, begun: Instant::now() }
    }

    fn find(&self, method: &str, route: &str) -> Option<Series> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(method)?.get(route).cloned()
    }

    fn register(&self, method: &'static str, route: &str) -> Series {
        let series = (
            counter!("kv_http_requests_total", "method" => method, "path" => route.to_owned()),
            histogram!("kvorum_http_seconds", "path" => route.to_owned()),
        );
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        known.entry(method).or_default().insert(route.to_owned(), series.clone());
        series
    }
}

impl Measurement {
    pub fn end(self) {
        let (requests, latency) = self.series;
        requests.increment(1);
        latency.record(self.begun.elapsed().as_secs_f64());
    }
}

fn route(request: &Request) -> &str {
    request.extensions().get::<MatchedPath>().map_or("unmatched", MatchedPath::as_str)
}

/// Trace attributes of HTTP requests.
#[derive(Debug)]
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
