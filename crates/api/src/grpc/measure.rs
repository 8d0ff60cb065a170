//! Metrics and trace attributes of gRPC calls. The metric names are those that a3.store's
//! dashboards query.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::Instant;

use axum::extract::Request;
use axum::response::Response;
use metrics::{Counter, Histogram, counter, histogram};
use tonic::Code;

use super::{DESCRIPTORS, GrpcError};
use crate::traces::{Calls, Ending};

/// The label of a call to a method that does not exist, so that clients cannot make up labels.
const UNKNOWN: &str = "unknown";

/// The methods by their paths.
#[derive(Debug)]
pub struct Methods {
    known: HashMap<String, Method>,
    unknown: Method,
}

#[derive(Debug)]
struct Method {
    name: String,
    /// Calls and their latency, registered at the first call.
    series: OnceLock<(Counter, Histogram)>,
}

/// A call that has begun.
pub struct Measurement<'a> {
    method: &'a Method,
    begun: Instant,
}

impl Methods {
    /// # Errors
    /// [`GrpcError::Descriptors`] only if the build is broken.
    pub fn new() -> Result<Methods, GrpcError> {
        let method = |name| Method { name, series: OnceLock::new() };
        let mut known = HashMap::new();
        for descriptors in DESCRIPTORS {
            let methods = kvorum_proto::methods(descriptors)
                .map_err(|error| GrpcError::Descriptors(error.to_string()))?;
            known.extend(methods.into_iter().map(|(path, name)| (path, method(name))));
        }
        Ok(Methods { known, unknown: method(UNKNOWN.to_owned()) })
    }

    pub fn begin(&self, path: &str) -> Measurement<'_> {
        Measurement { method: self.known.get(path).unwrap_or(&self.unknown), begun: Instant::now() }
    }
}

impl Measurement<'_> {
    pub fn end(self, response: &Response) {
        let Method { name, series } = self.method;
        let (calls, latency) = series.get_or_init(|| {
            let labels = [("method", name.clone())];
            (
                counter!("kv_grpc_requests_total", &labels),
                histogram!("kv_grpc_latency_seconds", &labels),
            )
        });
        calls.increment(1);
        latency.record(self.begun.elapsed().as_secs_f64());
        // A unary call that fails carries its status in the headers.
        if response.headers().get("grpc-status").is_some_and(|status| status != "0") {
            counter!("kv_grpc_errors_total", "method" => name.clone()).increment(1);
        }
    }
}

impl Calls for Methods {
    fn front_end(&self) -> &'static str {
        "grpc"
    }

    fn name(&self, request: &Request) -> String {
        let known = self.known.get_key_value(request.uri().path());
        known.map_or(UNKNOWN, |(path, _)| path.trim_start_matches('/')).to_owned()
    }

    fn ending(&self, response: &Response) -> Ending {
        let status = response.headers().get("grpc-status");
        let status = status.and_then(|status| status.to_str().ok()?.parse().ok());
        let code = Code::from_i32(status.unwrap_or_default());
        let failed = matches!(
            code,
            Code::Unknown
                | Code::DeadlineExceeded
                | Code::Unimplemented
                | Code::Internal
                | Code::Unavailable
                | Code::DataLoss
        );
        Ending { status: code as u16, failed }
    }
}
