//! What a turn takes on of what has arrived, and what it waits for.

use std::time::Duration;

use kvorum_core::{Mono, Now};
use kvorum_shard::{In, Shard};

use super::Turn;
use super::backlog::{Cost, Next, ReceivedFrame};
use super::callers::Caller;
use crate::telemetry::seconds;

impl Turn {
    /// Waits for something to do.
    pub(super) async fn wait(&self) {
        let deadline = self.shard.as_ref().and_then(Shard::next_deadline);
        // What has arrived waits for an index that does not keep up.
        let (next, held) = (self.next_cost(), self.held_until());
        let held = held.filter(|_| next.is_some());
        let deadline = deadline.into_iter().chain(held).min();
        let filled = self.parts.inbox.filled();
        match deadline {
            _ if !self.parts.inbox.is_empty() => {}
            _ if held.is_none() && next.is_some() => {}
            None => filled.await,
            Some(at) => {
                let at = tokio::time::Instant::from_std(self.parts.clock.instant(at));
                // Whichever it is, the turn finds out.
                let _ = tokio::time::timeout_at(at, filled).await;
            }
        }
    }

    /// Hands frames and requests to the shard as long as the open frame of the log has room for
    /// what they write, and the engine of the index keeps up; the rest waits. The oldest input
    /// of the turn came at `oldest`.
    pub(super) fn work_off(&mut self, now: Now, oldest: Mono) {
        let (mut released, mut requests) = (0, false);
        let (mut first_connection, mut lone) = (None, true);
        while self.held_until().is_none_or(|until| until <= now.mono)
            && let Some(Cost { total, .. }) = self.next_cost()
            && let Some((next, weight)) = self.backlog.next()
        {
            self.parts.store.expect(total);
            released += weight;
            match next {
                // A frame of a connection that has ended means nothing any more.
                Next::Frame(ReceivedFrame { from, epoch, body, arrived }) => {
                    if self.parts.links.is_current(from, epoch) {
                        self.step(now, In::Frame { from, body, arrived });
                    }
                }
                Next::Request(caller, request, arrived) => {
                    requests = true;
                    lone &= match caller {
                        Caller::Session { connection, .. } => {
                            *first_connection.get_or_insert(connection) == connection
                        }
                        Caller::Batch { .. } => false,
                    };
                    self.request(now, arrived, caller, request);
                }
            }
        }
        self.parts.inbox.release(released);
        if requests {
            self.measure_wait(now, oldest, lone);
        }
    }

    /// Until when what is next waits for an engine of the index that does not keep up.
    fn held_until(&self) -> Option<Mono> {
        self.backlog.hold(self.parts.store.crowded_until()?)
    }

    /// What the open frame of the log has to hold with what is next, if it has room for that.
    fn next_cost(&self) -> Option<Cost> {
        let cost = self.backlog.next_cost();
        cost.filter(|Cost { total, next }| self.parts.store.takes(*total, *next))
    }

    /// Tells the shard how long the requests of this turn have waited at most: from the first
    /// arrival until the last was handed over. A sync before that is no part of it, because
    /// nothing arrives while this thread syncs; neither is the wait for room in the log, which is
    /// bounded in bytes and passes no faster when requests without records are refused.
    ///
    /// A `lone` connection is limited by its own backpressure, so its wait causes no shedding.
    fn measure_wait(&mut self, now: Now, arrived: Mono, lone: bool) {
        let waited = self.parts.clock.mono().since(arrived);
        self.metrics.wait.record(seconds(waited));
        self.observer.waited = self.observer.waited.max(waited);
        self.step(now, In::Waited(if lone { Duration::ZERO } else { waited }));
    }
}
