//! Metrics and trace attributes of gRPC calls. The metric names are those that a3.store's
//! dashboards query.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use tonic::Code;

use super::{DESCRIPTORS, GrpcError};
use crate::traces::{Calls, Ending};

/// The label of a call to a method that does not exist, so that clients cannot make up labels.
const UNKNOWN: &str = "unknown";

/// The names of the methods by their paths.
type Methods = Arc<HashMap<String, String>>;

/// Lets every call pass through the measurement.
///
/// # Errors
/// [`GrpcError::Descriptors`] only if the build is broken.
pub fn measured(router: Router) -> Result<Router, GrpcError> {
    Ok(router.layer(from_fn_with_state(every_method()?, measure)))
}

fn every_method() -> Result<Methods, GrpcError> {
    let mut methods = HashMap::new();
    for descriptors in DESCRIPTORS {
        let known = kvorum_proto::methods(descriptors);
        methods.extend(known.map_err(|error| GrpcError::Descriptors(error.to_string()))?);
    }
    Ok(Arc::new(methods))
}

/// Trace attributes of gRPC calls.
pub struct Traced(Methods);

impl Traced {
    pub fn new() -> Result<Traced, GrpcError> {
        every_method().map(Traced)
    }
}

impl Calls for Traced {
    fn front_end(&self) -> &'static str {
        "grpc"
    }

    fn name(&self, request: &Request) -> String {
        let known = self.0.get_key_value(request.uri().path());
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

async fn measure(State(methods): State<Methods>, request: Request, next: Next) -> Response {
    let method = methods.get(request.uri().path()).map_or(UNKNOWN, String::as_str).to_owned();
    let begun = Instant::now();
    let response = next.run(request).await;
    metrics::counter!("kv_grpc_requests_total", "method" => method.clone()).increment(1);
    // A unary call that fails carries its status in the headers.
    let failed = response.headers().get("grpc-status").is_some_and(|status| status != "0");
    if failed {
        metrics::counter!("kv_grpc_errors_total", "method" => method.clone()).increment(1);
    }
    metrics::histogram!("kv_grpc_latency_seconds", "method" => method)
        .record(begun.elapsed().as_secs_f64());
    response
}
