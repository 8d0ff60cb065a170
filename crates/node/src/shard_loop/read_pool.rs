//! Runs the disk reads of parked requests on the runtime's blocking threads.

use std::fs;

use kvorum_storage::{ReadDone, ReadJob};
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
            spawn_blocking(move || drop(completions.send(Arrival::Read(run(job)))));
        }
    }

    /// A job has ended.
    pub(super) const fn finished(&mut self) {
        self.running -= 1;
    }
}

/// Runs a job, and finds out whether the index was cached. Its duration would not tell: busy cores and
/// an engine's locks lengthen that too.
fn run(job: ReadJob) -> ReadDone {
    let before = job.reads_index().then(disk_bytes_read).flatten();
    let mut done = job.run();
    done.was_cached = before.is_some() && before == disk_bytes_read();
    done
}

/// The bytes that this thread has had read from a device, where the system counts them.
fn disk_bytes_read() -> Option<u64> {
    let counters = fs::read_to_string("/proc/thread-self/io").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok())
}
