//! The node as the gRPC and REST front ends see it. Their requests wait here for its next turn.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::channel::oneshot;
use kvorum_api::backend::{Backend, Pending};
use kvorum_control::ClusterState;
use kvorum_core::{
    Error, Layout, NodeId, Now, Outcome, Reply, Request, RequestMemory, ScanLimit, Version,
};
use kvorum_node::{KeyChange, NodeView, QuarantinePage, STOPPING, Status};

/// A request, and where its answer goes.
pub(crate) type Call = (Request, oneshot::Sender<Outcome<Reply>>);

pub(crate) struct Relay {
    status: Arc<Status>,
    cluster: Option<Arc<ClusterState>>,
    max_value: usize,
    memory: RequestMemory,
    state: Mutex<State>,
}

struct State {
    now: Now,
    calls: Vec<Call>,
}

impl Relay {
    pub(crate) fn of(node: &dyn NodeView) -> Relay {
        Relay {
            status: node.status(),
            cluster: node.cluster(),
            max_value: node.max_value(),
            memory: node.request_memory(),
            state: Mutex::new(State { now: node.now(), calls: Vec::new() }),
        }
    }

    /// Sets its clock, and takes the calls that have arrived.
    pub(crate) fn advance(&self, now: Now) -> Vec<Call> {
        let mut state = self.state();
        state.now = now;
        std::mem::take(&mut state.calls)
    }

    fn submit(&self, request: Request) -> impl Future<Output = Outcome<Reply>> + use<> {
        let (answer, answered) = oneshot::channel();
        self.state().calls.push((request, answer));
        async { answered.await.unwrap_or(Err(STOPPING)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeView for Relay {
    fn now(&self) -> Now {
        self.state().now
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        self.cluster.as_ref().map(|cluster| Arc::clone(&cluster.metadata.layout))
    }

    fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status)
    }

    fn max_value(&self) -> usize {
        self.max_value
    }

    fn request_memory(&self) -> RequestMemory {
        self.memory.clone()
    }

    fn cluster(&self) -> Option<Arc<ClusterState>> {
        self.cluster.clone()
    }
}

impl Backend for Relay {
    fn run(&self, request: Request) -> Pending<'_, Outcome<Reply>> {
        Box::pin(self.submit(request))
    }

    fn run_all(&self, requests: Vec<Request>) -> Pending<'_, Vec<Outcome<Reply>>> {
        Box::pin(futures::future::join_all(
            requests.into_iter().map(|request| self.submit(request)),
        ))
    }

    fn read_at(&self, _: NodeId, _: Request) -> Pending<'_, Outcome<Reply>> {
        unsupported()
    }

    fn repair(&self, _: Option<NodeId>) -> Pending<'_, Outcome<()>> {
        unsupported()
    }

    fn quarantined(&self, _: Version, _: ScanLimit) -> Pending<'_, Outcome<QuarantinePage>> {
        unsupported()
    }

    fn discard(&self, _: RangeInclusive<Version>) -> Pending<'_, Outcome<u64>> {
        unsupported()
    }

    fn change_keys(&self, _: KeyChange) -> Pending<'_, Outcome<()>> {
        unsupported()
    }
}

fn unsupported<T>() -> Pending<'static, Outcome<T>> {
    Box::pin(async { Err(Error::invalid("no case administers a node")) })
}
