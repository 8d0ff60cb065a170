//! Timeouts of requests, and the backoff between retries after overload.

use std::time::Duration;

use kvorum_core::limits::{DEFAULT_DEADLINE, MAX_DEADLINE};
use kvorum_core::{Action, Error, Executed, Op, Outcome, Queue, Reply, Step, Wait};

/// The pause grows by this much with each round of retries in which nothing got through.
const STEP: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// A request gets one more second for so many bytes.
const BYTES_PER_SECOND: usize = 128 << 10;

/// How long an operation may take.
pub(crate) fn timeout(op: &Op) -> Duration {
    if let Op::Txn(txn) = op {
        if let Some(wait) = txn.command().and_then(|command| command.wait) {
            return wait.duration + Wait::GRACE;
        }
        if let [Step { action: Action::Unblock(_), .. }] = *txn.then {
            return Wait::ROUND + Wait::GRACE;
        }
    }
    let transfer = Duration::from_secs((op.weight() / BYTES_PER_SECOND) as u64);
    (DEFAULT_DEADLINE + transfer).min(MAX_DEADLINE)
}

/// The overload state of a connection.
#[derive(Default)]
pub(super) struct Backoff {
    /// Nothing starts before the next pause has passed.
    paused: bool,
    pause: Duration,
    /// The sum of the pauses since a request last got through.
    waited: Duration,
}

impl Backoff {
    /// Takes the outcome of an operation and returns whether it is retried after a pause.
    pub(super) fn retries(&mut self, op: &Op, outcome: &Outcome<Reply>) -> bool {
        if !matches!(outcome, Err(Error::Overloaded { what, executed: Executed::No }) if what.drains_soon())
        {
            (self.pause, self.waited) = (Duration::ZERO, Duration::ZERO);
            return false;
        }
        // Like a client that waits in its socket, it has no deadline: slow readers make room, or are disconnected.
        if matches!(outcome, Err(Error::Overloaded { what: Queue::Replies, .. })) {
            self.waited = Duration::ZERO;
        }
        let retries = self.waited + self.pause <= timeout(op);
        self.paused |= retries;
        retries
    }

    /// Makes a pause due.
    pub(super) const fn start(&mut self, pause: Duration) {
        (self.paused, self.pause) = (true, pause);
    }

    /// The pause that is due, if any.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.paused.then_some(self.pause)
    }

    /// The pause has passed.
    pub(super) fn resume(&mut self) {
        self.paused = false;
        self.waited += self.pause;
        self.pause = (self.pause + STEP).min(MAX_PAUSE);
    }
}
