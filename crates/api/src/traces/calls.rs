//! Creates a span per call.

use std::fmt;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use axum::extract::Request;
use axum::response::Response;
use kvorum_node::{Span, Tracer, Work};

use super::parent::Parent;

/// The span attributes that a front end supplies.
pub trait Calls: fmt::Debug + Send + Sync + 'static {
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

/// Traces the calls of one front end.
#[derive(Clone, Debug)]
pub struct Follower {
    tracer: Tracer,
    calls: Arc<dyn Calls>,
}

impl Follower {
    pub fn new(tracer: &Tracer, calls: impl Calls) -> Follower {
        Follower { tracer: tracer.clone(), calls: Arc::new(calls) }
    }

    /// Runs a call; what it asks of the node belongs to its span. A client that has a trace decides itself
    /// whether the call is in it.
    pub async fn call<F: Future<Output = Response>>(
        self,
        request: Request,
        next: impl FnOnce(Request) -> F,
    ) -> Response {
        let Follower { tracer, calls } = self;
        let context = match Parent::of(request.headers()) {
            Some(Parent { sampled: false, .. }) => None,
            Some(Parent { trace, span, .. }) => Some(tracer.within(trace, span, calls.front_end())),
            None => tracer.sample(calls.front_end()),
        };
        let Some(context) = context else { return next(request).await };
        let name = calls.name(&request).into();
        let begun = Instant::now();
        let response = context.scope(next(request)).await;
        let Ending { status, failed } = calls.ending(&response);
        let ended = SystemTime::now();
        let took = begun.elapsed();
        tracer.push(Span { context, ended, took, work: Work::Call { name, status, failed } });
        response
    }
}
