//! How a node goes: it hands over what it leads, then refuses, then ends.
//!
//! Handing over comes first and takes a fraction of a second, while the node answers as ever. When
//! it is told to stop it answers every request with "nothing was executed" for a moment before it
//! closes the connections: a connection that closes under a request leaves its client in doubt.

use std::time::Duration;

use kvorum_core::{Mono, Now};
use kvorum_shard::{In, Shard};
use tokio::sync::oneshot;

use crate::connections::Connections;
use crate::host::Host;

/// How long a node hands over at most.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(5);
/// It gives up earlier if nobody takes anything for so long.
const HAND_OVER_STALL: Duration = Duration::from_secs(2);
/// How long a stopping node refuses requests before it closes its connections.
const FAREWELL: Duration = Duration::from_millis(500);

/// A node that is about to stop.
#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    hand_over: Option<HandOver>,
    /// Everything is handed over that somebody takes.
    done: bool,
    /// Who wants to know when that is so.
    waiting: Vec<oneshot::Sender<()>>,
    /// Since when the node is stopping.
    stopping: Option<Mono>,
    /// The connections were told to close.
    closed: bool,
}

/// How far handing over has come.
#[derive(Clone, Copy, Debug)]
struct HandOver {
    since: Mono,
    left: usize,
    /// When `left` has become less.
    progress: Mono,
}

impl HandOver {
    /// Whether to go on, with so many partitions left.
    fn goes_on(&mut self, left: usize, now: Mono) -> bool {
        if left < self.left {
            self.progress = now;
        }
        self.left = left;
        let stalls = now.since(self.progress) >= HAND_OVER_STALL;
        left > 0 && !stalls && now.since(self.since) < HAND_OVER_LIMIT
    }
}

impl Shutdown {
    /// Starts transferring leadership; `answer` fires when that is done. False if already started.
    pub(super) fn leave(&mut self, host: &mut Host, now: Now, answer: oneshot::Sender<()>) -> bool {
        self.waiting.push(answer);
        if self.hand_over.is_some() {
            return false;
        }
        host.step(now, In::Leave);
        let left = left_to_transfer(host);
        if left > 0 {
            tracing::info!("{left} partitions are handed over to other nodes");
        }
        let (since, progress) = (now.mono, now.mono);
        self.hand_over = Some(HandOver { since, left, progress });
        true
    }

    /// Starts rejecting requests.
    pub(super) fn stop(&mut self, now: Mono) {
        self.stopping.get_or_insert(now);
    }

    /// Checks the transfers, and closes the client connections after the grace period.
    pub(super) fn advance(&mut self, host: &Host, connections: &Connections, now: Now) {
        if let Some(mut hand_over) = self.hand_over.filter(|_| !self.done) {
            let left = left_to_transfer(host);
            self.done = !hand_over.goes_on(left, now.mono);
            self.hand_over = Some(hand_over);
            if self.done && left > 0 {
                tracing::warn!("nobody has taken over {left} partitions that this node leads");
            }
        }
        if self.done {
            for answer in self.waiting.drain(..) {
                // Whoever does not wait any more need not know.
                let _ = answer.send(());
            }
        }
        let Some(since) = self.stopping else { return };
        let over = now.mono.since(since) >= FAREWELL || connections.is_empty();
        if over && !self.closed {
            self.closed = true;
            connections.close_all();
        }
    }

    /// Whether the node will stop soon, so that new connections should go elsewhere.
    pub(super) const fn is_leaving(&self) -> bool {
        self.hand_over.is_some() || self.is_stopping()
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

fn left_to_transfer(host: &Host) -> usize {
    host.shard().map_or(0, Shard::to_hand_over)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn begun(left: usize) -> HandOver {
        HandOver { since: Mono(SECOND), left, progress: Mono(SECOND) }
    }

    #[test]
    fn handing_over_ends_when_nothing_is_left() {
        assert!(!begun(0).goes_on(0, Mono(SECOND)));
        let mut three = begun(3);
        assert!(three.goes_on(1, Mono(SECOND + 1)));
        assert!(!three.goes_on(0, Mono(SECOND + 2)));
    }

    #[test]
    fn handing_over_ends_when_nobody_takes_anything_and_at_the_latest_after_the_limit() {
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
