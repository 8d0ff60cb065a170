//! WAL fsync scheduling (group commit), inline on the shard thread or on a dedicated thread.

use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use kvorum_core::Lsn;
use kvorum_storage::SyncJob;
use tokio::sync::mpsc::UnboundedSender;

use crate::inbox::{Arrival, SyncDone};
use crate::options::WalSync;

/// How many consecutive turns may defer their sync because more input has arrived.
const MAX_DEFERRALS: u32 = 2;

/// Schedules and runs WAL syncs, one at a time.
#[derive(Debug)]
pub(super) struct Wal {
    runner: Runner,
    /// A job is in flight on the WAL thread.
    syncing: bool,
    deferrals: u32,
    durable_at_last_tick: Lsn,
}

impl Wal {
    pub(super) fn new(
        choice: WalSync,
        durable: Lsn,
        completions: UnboundedSender<Arrival>,
    ) -> io::Result<Wal> {
        let runner = Runner::new(choice, completions)?;
        Ok(Wal { runner, syncing: false, deferrals: 0, durable_at_last_tick: durable })
    }

    /// Whether to sync in this turn. Input that has already arrived is likely to need a sync too,
    /// so it is given the chance to share this one.
    pub(super) const fn should_sync(&mut self, more_input: bool) -> bool {
        if self.syncing {
            return false;
        }
        let defer = more_input && self.deferrals < MAX_DEFERRALS;
        self.deferrals = if defer { self.deferrals + 1 } else { 0 };
        !defer
    }

    /// Whether no sync has made progress since the last call, and none is in flight.
    pub(super) fn idle_since_last_tick(&mut self, durable: Lsn) -> bool {
        std::mem::replace(&mut self.durable_at_last_tick, durable) == durable && !self.syncing
    }

    /// Runs a job inline and returns its result, or starts it on the WAL thread.
    pub(super) fn start(&mut self, job: SyncJob) -> Option<SyncDone> {
        let done = self.runner.start(job);
        self.syncing = done.is_none();
        done
    }

    /// The job on the WAL thread has completed.
    pub(super) const fn finished(&mut self) {
        self.syncing = false;
    }

    pub(super) const fn is_syncing(&self) -> bool {
        self.syncing
    }
}

/// Runs sync jobs.
#[derive(Debug)]
enum Runner {
    /// At once, on the shard thread.
    Inline,
    /// On a thread, which signals the end.
    Thread {
        /// Where the jobs go; none once the thread was told to end.
        jobs: Option<mpsc::Sender<SyncJob>>,
        thread: Option<JoinHandle<()>>,
    },
}

impl Runner {
    /// Starts the thread if there shall be one. On few cores the hand-over costs more than the
    /// sync, and requests gather meanwhile anyway.
    ///
    /// # Errors
    /// The operating system gives no thread.
    fn new(choice: WalSync, completions: UnboundedSender<Arrival>) -> io::Result<Runner> {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let inline = match choice {
            WalSync::Inline => true,
            WalSync::Thread => false,
            WalSync::Auto => cores < 4,
        };
        if inline {
            return Ok(Runner::Inline);
        }
        let (jobs, queue) = mpsc::channel::<SyncJob>();
        let work = move || {
            for job in queue {
                // Nobody listens any more only when the shard thread has ended.
                let _ = completions.send(Arrival::Synced(run(job)));
            }
        };
        let thread = thread::Builder::new().name("kvorum-wal".to_owned()).spawn(work)?;
        Ok(Runner::Thread { jobs: Some(jobs), thread: Some(thread) })
    }

    /// Runs a job, or has it run: then its end comes as a signal.
    fn start(&self, job: SyncJob) -> Option<SyncDone> {
        match self {
            Runner::Thread { jobs: Some(jobs), .. } => match jobs.send(job) {
                Ok(()) => None,
                // The thread is gone: the job comes back and is run here.
                Err(mpsc::SendError(job)) => Some(run(job)),
            },
            Runner::Inline | Runner::Thread { jobs: None, .. } => Some(run(job)),
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        if let Runner::Thread { jobs, thread } = self {
            drop(jobs.take());
            if let Some(thread) = thread.take() {
                // A panic of the thread was reported by itself.
                let _ = thread.join();
            }
        }
    }
}

fn run(job: SyncJob) -> SyncDone {
    let begun = Instant::now();
    let done = job.run();
    SyncDone { done, took: begun.elapsed() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_input_defers_a_sync_by_at_most_two_turns() {
        let (completions, _) = tokio::sync::mpsc::unbounded_channel();
        let mut wal = Wal::new(WalSync::Inline, Lsn(0), completions).unwrap();
        let synced = [true, true, true, true, false].map(|more| wal.should_sync(more));
        assert_eq!(synced, [false, false, true, false, true]);
    }
}
