//! Runs WAL syncs, inline on the shard thread or on a dedicated thread.

use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kvorum_driver::SyncTime;
use kvorum_storage::SyncJob;
use tokio::sync::mpsc::UnboundedSender;

use crate::inbox::{Arrival, SyncDone};
use crate::options::WalSync;

/// An inline sync blocks heartbeats, so [`WalSync::Auto`] hands larger frames to the thread.
const INLINE_BYTES: usize = 1 << 20;
/// It does the same with the [`PROBATION_SYNCS`] syncs that follow one slower than this.
const SLOW_SYNC: Duration = Duration::from_millis(100);
const PROBATION_SYNCS: u32 = 64;
/// Reads wait for an inline sync, so it also gives up on a disk that has done none of this many syncs ...
const RECENT_SYNCS: u32 = 64;
/// ... within this time. An average would not do: busy cores lengthen it, and the thread does not
/// help against those.
const FAST_SYNC: Duration = Duration::from_micros(500);
/// From this average on, a few fast syncs no longer count.
const SLOW_AVERAGE: Duration = Duration::from_millis(2);

/// Runs WAL syncs, one at a time.
#[derive(Debug)]
pub(super) struct Wal {
    runner: Runner,
    /// Short syncs run inline: on few cores the hand-over costs more than they do.
    prefers_inline: bool,
    /// The fast syncs still needed before the disk counts as fast again.
    probation: u32,
    sync_time: SyncTime,
    /// The syncs since the last one within [`FAST_SYNC`].
    since_fast: u32,
}

impl Wal {
    pub(super) fn new(choice: WalSync, completions: UnboundedSender<Arrival>) -> io::Result<Wal> {
        let runner = Runner::new(choice, completions)?;
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Ok(Wal {
            runner,
            prefers_inline: choice == WalSync::Auto && cores < 4,
            probation: 0,
            sync_time: SyncTime::default(),
            since_fast: 0,
        })
    }

    /// Runs a job of about `bytes` inline and returns its result, or starts it on the WAL thread.
    pub(super) fn start(&mut self, job: SyncJob, bytes: usize) -> Option<SyncDone> {
        let done = if self.runs_inline(bytes) { run(job) } else { self.runner.start(job)? };
        self.finished(done.took);
        Some(done)
    }

    fn runs_inline(&self, bytes: usize) -> bool {
        self.prefers_inline && bytes < INLINE_BYTES && self.probation == 0 && !self.is_disk_slow()
    }

    fn is_disk_slow(&self) -> bool {
        self.since_fast >= RECENT_SYNCS || self.sync_time.average() >= SLOW_AVERAGE
    }

    /// The job has completed.
    pub(super) fn finished(&mut self, took: Duration) {
        self.probation =
            if took > SLOW_SYNC { PROBATION_SYNCS } else { self.probation.saturating_sub(1) };
        self.sync_time.record(took);
        self.since_fast = if took <= FAST_SYNC { 0 } else { self.since_fast.saturating_add(1) };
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
    /// Starts the thread if there shall be one.
    ///
    /// # Errors
    /// The operating system gives no thread.
    fn new(choice: WalSync, completions: UnboundedSender<Arrival>) -> io::Result<Runner> {
        if choice == WalSync::Inline {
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
    fn large_frames_and_slow_disks_offload_sync() {
        let (completions, _) = tokio::sync::mpsc::unbounded_channel();
        let mut wal = Wal::new(WalSync::Auto, completions).unwrap();
        wal.prefers_inline = true;
        assert!(wal.runs_inline(100) && !wal.runs_inline(INLINE_BYTES));
        wal.finished(2 * SLOW_SYNC);
        for _ in 0..PROBATION_SYNCS {
            assert!(!wal.runs_inline(100));
            wal.finished(Duration::ZERO);
        }
        assert!(wal.runs_inline(100));
    }

    #[test]
    fn auto_follows_measured_sync_time() {
        let (completions, _) = tokio::sync::mpsc::unbounded_channel();
        let mut wal = Wal::new(WalSync::Auto, completions).unwrap();
        wal.prefers_inline = true;
        let mut inline_after = |syncs, micros| {
            (0..syncs).for_each(|_| wal.finished(Duration::from_micros(micros)));
            wal.runs_inline(100)
        };
        assert!(inline_after(200, 200));
        assert!(inline_after(1, 50_000), "one outlier");
        assert!(!inline_after(RECENT_SYNCS, 1000));
        assert!(inline_after(1, 200), "the disk can be fast");
        assert!(!inline_after(30, 4000));
        assert!(!inline_after(1, 200), "it is slow on average");
        assert!(inline_after(100, 200));
    }
}
