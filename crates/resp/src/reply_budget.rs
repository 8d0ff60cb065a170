//! The reply memory limits of a connection, derived from the node's client buffer budget.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes of replies that may wait to be written before no more commands are executed.
const MAX_OUTPUT: usize = 4 << 20;
/// The same before login, and while the node's client buffers are full.
const MIN_OUTPUT: usize = 64 << 10;
/// While they are full, replies of more bytes than this need the node's one permit.
const LARGE_REPLY: usize = 512 << 10;
/// How often a connection asks for that permit.
const PERMIT_POLL: Duration = Duration::from_millis(20);

/// The limits in force for one connection.
#[derive(Default)]
pub(crate) struct ReplyBudget {
    node_is_full: bool,
    authenticated: bool,
    /// Held until the large reply is written.
    permit: Option<OwnedSemaphorePermit>,
    awaits_permit: bool,
}

impl ReplyBudget {
    pub(crate) const fn update(&mut self, node_is_full: bool, authenticated: bool) {
        (self.node_is_full, self.authenticated) = (node_is_full, authenticated);
    }

    /// Bytes of unwritten output at which execution pauses.
    pub(crate) const fn output_limit(&self) -> usize {
        if self.authenticated && !self.node_is_full { MAX_OUTPUT } else { MIN_OUTPUT }
    }

    /// Whether more calls may start, given the bytes of replies not yet encoded and not yet written.
    pub(crate) fn may_grow(
        &mut self,
        unencoded: usize,
        output: usize,
        permits: &Arc<Semaphore>,
    ) -> bool {
        let has_room = output < self.output_limit();
        let needs_permit = self.node_is_full && unencoded + output >= LARGE_REPLY;
        if !needs_permit {
            self.permit = None;
        } else if has_room && self.permit.is_none() {
            self.permit = Arc::clone(permits).try_acquire_owned().ok();
        }
        self.awaits_permit = has_room && needs_permit && self.permit.is_none();
        has_room && !self.awaits_permit
    }

    /// When to ask [`ReplyBudget::may_grow`] again, if only the permit is missing.
    pub(crate) fn poll_after(&self) -> Option<Duration> {
        self.awaits_permit.then_some(PERMIT_POLL)
    }
}
