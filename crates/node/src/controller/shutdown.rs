//! Graceful shutdown: transfer leadership, reject requests, close connections.
//!
//! The transfers take a fraction of a second, during which the node serves normally. Once told to
//! stop, it rejects every request as not executed for a grace period before it closes the
//! connections: closing one under a request would leave the outcome unknown to its client.

use std::time::Duration;

use kvorum_core::{Mono, Now, counted};
use kvorum_shard::{In, Shard};
use tokio::sync::oneshot;

use crate::callers::Driver;
use crate::io_threads::IoThreads;

/// The time limit for all leadership transfers.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// It gives up earlier if nobody takes anything for so long.
const TRANSFER_STALL: Duration = Duration::from_secs(2);
/// How long a stopping node refuses requests before it closes its connections.
const GRACE_PERIOD: Duration = Duration::from_millis(500);

/// The progress of a shutdown.
#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    transfers: Option<Transfers>,
    /// The transfers have finished or timed out.
    done: bool,
    /// Notified once `done` is set.
    waiting: Vec<oneshot::Sender<()>>,
    /// Since when the node is stopping.
    stopping: Option<Mono>,
    /// The connections were told to close.
    closed: bool,
}

/// The progress of the leadership transfers.
#[derive(Clone, Copy, Debug)]
struct Transfers {
    since: Mono,
    left: usize,
    /// When `left` has become less.
    progress: Mono,
}

impl Transfers {
    /// Whether to go on, with so many partitions left.
    fn goes_on(&mut self, left: usize, now: Mono) -> bool {
        if left < self.left {
            self.progress = now;
        }
        self.left = left;
        let stalls = now.since(self.progress) >= TRANSFER_STALL;
        left > 0 && !stalls && now.since(self.since) < TRANSFER_TIMEOUT
    }
}

impl Shutdown {
    /// Starts transferring leadership; `answer` fires when that is done. False if already started.
    pub(super) fn leave(
        &mut self,
        driver: &mut Driver,
        now: Now,
        answer: oneshot::Sender<()>,
    ) -> bool {
        self.waiting.push(answer);
        if self.transfers.is_some() {
            return false;
        }
        driver.step(now, In::Leave);
        let left = left_to_transfer(driver);
        if left > 0 {
            tracing::info!("transferring leadership of {}", counted(left, "partition"));
        }
        let since = now.mono;
        let progress = now.mono;
        self.transfers = Some(Transfers { since, left, progress });
        true
    }

    /// Starts rejecting requests.
    pub(super) fn stop(&mut self, now: Mono) {
        self.stopping.get_or_insert(now);
    }

    /// Checks the transfers, and closes the client connections after the grace period.
    pub(super) fn advance(&mut self, driver: &Driver, io_threads: &mut IoThreads, now: Now) {
        if let Some(mut transfers) = self.transfers.filter(|_| !self.done) {
            let left = left_to_transfer(driver);
            self.done = !transfers.goes_on(left, now.mono);
            self.transfers = Some(transfers);
            if self.done && left > 0 {
                tracing::warn!("could not transfer leadership of {}", counted(left, "partition"));
            }
        }
        if self.done {
            for answer in self.waiting.drain(..) {
                // Whoever does not wait any more need not know.
                let _ = answer.send(());
            }
        }
        let Some(since) = self.stopping else { return };
        let over = now.mono.since(since) >= GRACE_PERIOD || io_threads.is_empty();
        if over && !self.closed {
            self.closed = true;
            io_threads.close_all();
        }
    }

    /// Whether the node will stop soon, so that new connections should go elsewhere.
    pub(super) const fn is_leaving(&self) -> bool {
        self.transfers.is_some() || self.is_stopping()
    }

    /// Whether the node rejects requests.
    pub(super) const fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    pub(crate) const fn stopping_since(&self) -> Option<Mono> {
        self.stopping
    }

    pub(crate) const fn connections_closed(&self) -> bool {
        self.closed
    }
}

fn left_to_transfer(driver: &Driver) -> usize {
    driver.shard().map_or(0, Shard::to_hand_over)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn begun(left: usize) -> Transfers {
        Transfers { since: Mono(SECOND), left, progress: Mono(SECOND) }
    }

    #[test]
    fn handing_over_ends_when_nothing_is_left() {
        assert!(!begun(0).goes_on(0, Mono(SECOND)));
        let mut three = begun(3);
        assert!(three.goes_on(1, Mono(SECOND + 1)));
        assert!(!three.goes_on(0, Mono(SECOND + 2)));
    }

    #[test]
    fn leadership_transfer_ends_on_stall_or_deadline() {
        assert!(begun(3).goes_on(3, Mono(3 * SECOND - 1)));
        assert!(!begun(3).goes_on(3, Mono(3 * SECOND)));
        let mut many = begun(100);
        let mut now = Mono(SECOND);
        while many.goes_on(many.left - 1, now) {
            now = now + Duration::from_millis(500);
        }
        assert_eq!(now, Mono(6 * SECOND));
    }
}
