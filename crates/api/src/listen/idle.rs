//! The idle timeout of a connection to the HTTP port.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// When a connection last made progress. Pings and partial headers do not count. Clones share it.
#[derive(Clone, Debug)]
pub struct Activity(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    last: Instant,
    /// Running handlers, which have timeouts of their own.
    running: usize,
    carried_rest: bool,
    carried_grpc: bool,
}

/// Suspends the timeout until it is dropped.
#[derive(Debug)]
pub struct Running(Activity);

impl Activity {
    pub fn new() -> Activity {
        let state =
            State { last: Instant::now(), running: 0, carried_rest: false, carried_grpc: false };
        Activity(Arc::new(Mutex::new(state)))
    }

    /// Records the start of a REST request.
    pub fn rest_request(&self) -> Running {
        let mut state = self.state();
        state.carried_rest = true;
        state.running += 1;
        Running(self.clone())
    }

    /// Records a gRPC call. A connection that carries nothing else may idle, as on the gRPC port.
    pub fn grpc_call(&self) {
        self.state().carried_grpc = true;
        self.touch();
    }

    /// Records progress.
    pub fn touch(&self) {
        self.state().last = Instant::now();
    }

    /// Resolves when there has been no progress for `timeout`.
    pub async fn idle_for(&self, timeout: Duration) {
        while let Some(deadline) = self.deadline(timeout) {
            sleep_until(deadline).await;
        }
    }

    /// The earliest time at which the timeout can expire; `None` if it has.
    fn deadline(&self, timeout: Duration) -> Option<Instant> {
        let state = self.state();
        let now = Instant::now();
        let suspended = state.running > 0 || (state.carried_grpc && !state.carried_rest);
        let since = if suspended { now } else { state.last };
        Some(since + timeout).filter(|deadline| *deadline > now)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.running -= 1;
        state.last = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_running_handler_or_pure_grpc_suspends_timeout() {
        let activity = Activity::new();
        let limit = Duration::from_secs(30);
        let expires =
            async |within| tokio::time::timeout(within, activity.idle_for(limit)).await.is_ok();
        assert!(expires(2 * limit).await);
        activity.grpc_call();
        assert!(!expires(9 * limit).await);
        let running = activity.rest_request();
        assert!(!expires(9 * limit).await);
        drop(running);
        assert!(!expires(limit * 2 / 3).await);
        activity.touch();
        assert!(!expires(limit * 2 / 3).await);
        assert!(expires(limit * 2 / 3).await);
    }
}
