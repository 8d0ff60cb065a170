//! Ends a connection whose unread frames hold memory that others need.
//!
//! A frame that HTTP/2 has queued belongs to the connection, also after its response has ended. A client
//! that answers pings and grants no window could otherwise keep many small responses forever.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Context;

use futures::task::AtomicWaker;
use kvorum_node::BufferShare;
use tokio::time::{Instant, sleep_until};

use crate::data::transfer::Transfer;
use crate::data::unsent::RECHECK;

/// The frames that wait in the queues of one connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Backlog(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    has_stalled: AtomicBool,
    connection: AtomicWaker,
}

#[derive(Debug, Default)]
struct State {
    frames: usize,
    /// Runs while there are frames.
    transfer: Option<Transfer>,
    is_watched: bool,
}

impl Backlog {
    /// Notes a frame, which has a share of these buffers.
    pub(super) fn push(&self, buffers: &BufferShare) {
        let mut state = self.0.state();
        state.frames += 1;
        let deadline = state.transfer.get_or_insert_with(Transfer::start).deadline();
        if !std::mem::replace(&mut state.is_watched, true) {
            tokio::spawn(watch(Arc::downgrade(&self.0), buffers.sibling(), deadline));
        }
    }

    /// Notes that a frame was written or discarded.
    pub(super) fn pop(&self, bytes: usize) {
        let mut state = self.0.state();
        state.frames -= 1;
        if state.frames == 0 {
            state.transfer = None;
        } else if let Some(transfer) = &mut state.transfer {
            transfer.advance(bytes);
        }
    }

    /// Whether the connection must end. If not, its task is woken when it must.
    pub fn poll_stalled(&self, context: &Context<'_>) -> bool {
        self.0.connection.register(context.waker());
        self.0.has_stalled.load(Ordering::Acquire)
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn watch(backlog: Weak<Shared>, buffers: BufferShare, mut deadline: Instant) {
    loop {
        sleep_until(deadline).await;
        let Some(backlog) = backlog.upgrade() else { return };
        let mut state = backlog.state();
        match state.transfer.as_ref().map(Transfer::deadline) {
            None => return state.is_watched = false,
            Some(later) if later > deadline => deadline = later,
            Some(_) if !buffers.is_full() => deadline += RECHECK,
            Some(_) => {
                backlog.has_stalled.store(true, Ordering::Release);
                return backlog.connection.wake();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connection_ends_only_if_it_stalls_while_the_buffers_are_full() {
        let buffers = BufferShare::new(1 << 20);
        let backlog = Backlog::default();
        let has_stalled_after = async |seconds| {
            // Sleep, because that advances the paused clock.
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            backlog.poll_stalled(&Context::from_waker(Waker::noop()))
        };
        buffers.resize(2 << 20);
        backlog.push(&buffers);
        for _ in 0..5 {
            backlog.push(&buffers);
            backlog.pop(256 << 10);
            assert!(!has_stalled_after(20).await, "it reads");
        }
        backlog.pop(1);
        assert!(!has_stalled_after(99).await, "it is idle");
        buffers.resize(0);
        backlog.push(&buffers);
        assert!(!has_stalled_after(99).await, "nobody needs the memory");
        buffers.resize(2 << 20);
        assert!(has_stalled_after(2).await);
    }
}
