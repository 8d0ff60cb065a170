//! Index transactions, which serve as checkpoints when an engine is used.
//!
//! The delta is frozen between two turns and flushed in the background as one transaction once the
//! log is durable that far, so the table is never ahead of the log. Turns continue with a new,
//! empty delta.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{Mono, mutated};

use super::work::Task;
use super::{Store, checkpoint};
use crate::disk::Disk;
use crate::index::{Frozen, Head, Index, Journal, Verified};
use crate::options::Mutation;

/// How long the last quarter of the memory for changes lasts at least, in milliseconds.
const LAST_QUARTER_MS: u64 = 10_000;

/// A transaction to be written.
pub(super) struct Transaction {
    engine: Arc<Verified>,
    changes: Arc<Frozen>,
    head: Head,
}

impl Transaction {
    /// Writes it, and returns how many bytes the table and its journal take then.
    pub(super) fn write(self, disk: &dyn Disk) -> io::Result<u64> {
        let journal = Journal::commit(disk, &self.engine, &self.changes, self.head)?;
        Ok(self.engine.bytes() + journal)
    }
}

impl Store {
    /// The transaction that is due, if the log is durable as far as it goes. One begins early when
    /// half of the memory for changes is used: the other half is for what changes meanwhile.
    pub(super) fn transaction_task(&mut self, now: Mono) -> Option<Task> {
        let is_half_full = self.index.bytes() >= self.options.index_limit_bytes / 2;
        let Index::Table(table) = &mut self.index else { return None };
        let checkpoints = &mut self.maintenance.checkpoints;
        if table.frozen().is_none() {
            if is_half_full || table.has_cleared() || table.lacks_manifest() {
                checkpoints.want();
            }
            if !checkpoints.begin(self.options.checkpoint_min_bytes, now) {
                return None;
            }
            table.freeze(self.tail.last());
        }
        let changes = Arc::clone(table.frozen()?);
        let is_durable = changes.lsn() <= self.tail.durable
            || mutated!(self.options, Mutation::CheckpointAheadOfLog);
        if !is_durable || !checkpoints.may_begin(now) {
            return None;
        }
        let segments = checkpoint::ends(&self.segments);
        let head = Head::of_log(self.store_id, self.start, self.highest, segments);
        let engine = table.engine();
        Some(Task::Transaction(Transaction { engine, changes, head }))
    }

    /// Until when whoever can wait should, because the engine does not keep up: three quarters of the
    /// memory for changes are used. The last one has to last: when it is used as well changes are
    /// refused, and if another replica has taken one, nobody can say that it was not executed. Where
    /// transactions fail, to wait is of no use.
    #[must_use]
    pub fn crowded_until(&self) -> Option<Mono> {
        self.index.table()?;
        let now = self.maintenance.now();
        let limit = self.options.index_limit_bytes;
        let used = self.index.bytes().checked_sub(limit - limit / 4)?;
        let lasts = LAST_QUARTER_MS.saturating_mul(used) / (limit / 4).max(1);
        let since = self.maintenance.crowded_since.unwrap_or(now);
        let may_succeed = self.maintenance.checkpoints.may_begin(now);
        may_succeed.then(|| since + Duration::from_millis(lasts))
    }

    /// Notes since when the engine does not keep up.
    pub(super) fn note_crowd(&mut self, now: Mono) {
        let since = self.maintenance.crowded_since.unwrap_or(now);
        self.maintenance.crowded_since = self.crowded_until().map(|_| since);
    }

    /// Takes what came of a transaction, and tells whether it failed. Then it is tried again, with
    /// the same changes; but not if the table is corrupted.
    pub(super) fn transaction_done(&mut self, written: io::Result<u64>) -> bool {
        let now = self.maintenance.now();
        let Index::Table(table) = &mut self.index else { return false };
        self.maintenance.checkpoints.end_wait_for_journal();
        match written {
            Ok(bytes) => {
                let changes = table.thaw();
                if let Some(changes) = &changes {
                    self.maintenance.checkpoints.committed(changes.lsn(), bytes);
                    if let Some(tally) = changes.tally() {
                        self.reclaimed(tally, changes.lsn());
                    }
                }
                self.maintenance.spent = changes;
                false
            }
            Err(error) => {
                // Not every library says that there was no room, and a spare costs little.
                self.space.checkpoint_ended(error.kind() != io::ErrorKind::InvalidData);
                self.maintenance.checkpoints.postpone(now);
                if error.kind() == io::ErrorKind::InvalidData {
                    table.fail(error);
                }
                true
            }
        }
    }
}
