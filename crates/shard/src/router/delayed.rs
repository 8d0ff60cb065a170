//! Requests that wait for cluster time to be confirmed.

use kvorum_core::{Mono, Request, RequestId};

use super::pending::Origin;

/// A request that has not been admitted yet.
#[derive(Debug)]
pub(crate) struct DelayedRequest {
    pub(crate) origin: Origin,
    pub(crate) request: Request,
    pub(crate) attempt: Option<RequestId>,
}

/// A queue in order of arrival.
#[derive(Debug, Default)]
pub(crate) struct DelayedRequests {
    queue: Vec<DelayedRequest>,
    bytes: usize,
    deadline: Option<Mono>,
}

impl DelayedRequests {
    pub(crate) const fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The earliest deadline of a request.
    pub(crate) const fn deadline(&self) -> Option<Mono> {
        self.deadline
    }

    /// Returns false, and drops the request, if the queue would exceed `max_bytes`.
    pub(crate) fn push(&mut self, delayed: DelayedRequest, max_bytes: usize) -> bool {
        let bytes = self.bytes + size_of::<DelayedRequest>() + delayed.request.op.weight();
        if bytes > max_bytes {
            return false;
        }
        self.bytes = bytes;
        self.deadline = self.deadline.into_iter().chain([delayed.request.deadline]).min();
        self.queue.push(delayed);
        true
    }

    pub(crate) fn take(&mut self) -> Vec<DelayedRequest> {
        std::mem::take(self).queue
    }
}
