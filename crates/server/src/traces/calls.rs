//! Middleware that creates a span per call.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use kvorum_node::{Span, Tracer, Work};

use super::parent::Parent;

/// The span attributes that a front end supplies.
pub trait Calls: Send + Sync + 'static {
    /// Its name.
    fn front_end(&self) -> &'static str;

    /// The method or route of a call: one of a few, and never a path that holds keys.
    fn name(&self, request: &Request) -> String;

    /// How a call ended.
    fn ending(&self, response: &Response) -> Ending;
}

/// The final status of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The status, by the numbers of the protocol.
    pub status: u16,
    /// Whether that means a fault of ours.
    pub failed: bool,
}

#[derive(Clone)]
struct Follower {
    tracer: Tracer,
    calls: Arc<dyn Calls>,
}

/// Lets every call pass by the tracer.
pub fn follow(router: Router, tracer: &Tracer, calls: impl Calls) -> Router {
    let follower = Follower { tracer: tracer.clone(), calls: Arc::new(calls) };
    router.layer(from_fn_with_state(follower, call))
}

/// Runs a call; what it asks of the node belongs to its span. A client that has a trace decides itself
/// whether the call is in it.
async fn call(State(follower): State<Follower>, request: Request, next: Next) -> Response {
    let Follower { tracer, calls } = follower;
    let context = match Parent::of(request.headers()) {
        Some(Parent { sampled: false, .. }) => None,
        Some(Parent { trace, span, .. }) => Some(tracer.within(trace, span, calls.front_end())),
        None => tracer.sample(calls.front_end()),
    };
    let Some(context) = context else { return next.run(request).await };
    let (name, begun) = (calls.name(&request).into(), Instant::now());
    let response = context.scope(next.run(request)).await;
    let Ending { status, failed } = calls.ending(&response);
    let (ended, took) = (SystemTime::now(), begun.elapsed());
    tracer.push(Span { context, ended, took, work: Work::Call { name, status, failed } });
    response
}
