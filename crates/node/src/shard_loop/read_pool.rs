//! Runs the disk reads of parked requests on the runtime's blocking threads.

use kvorum_storage::ReadJob;
use metrics::{Counter, counter};
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::spawn_blocking;

use crate::inbox::Arrival;

/// Enough to fill the queue of a network disk. Threads start as needed, and end when they are idle.
const MAX_RUNNING: usize = 64;

/// Limits the reads that run at once.
#[derive(Debug)]
pub(super) struct ReadPool {
    completions: UnboundedSender<Arrival>,
    running: usize,
    started: Counter,
}

impl ReadPool {
    pub(super) fn new(completions: UnboundedSender<Arrival>) -> ReadPool {
        ReadPool { completions, running: 0, started: counter!("kvorum_cold_reads_total") }
    }

    /// Starts jobs until the pool is busy or there is none. Each ends with an [`Arrival::Read`].
    pub(super) fn fill(&mut self, mut next: impl FnMut() -> Option<ReadJob>) {
        while self.running < MAX_RUNNING
            && let Some(job) = next()
        {
            self.running += 1;
            self.started.increment(1);
            let completions = self.completions.clone();
            // Nobody listens any more only when the shard thread has ended.
            spawn_blocking(move || drop(completions.send(Arrival::Read(job.run()))));
        }
    }

    /// A job has ended.
    pub(super) const fn finished(&mut self) {
        self.running -= 1;
    }
}
