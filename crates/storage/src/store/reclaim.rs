//! Returns the memory and log space of cleared slots.

use std::time::Duration;

use kvorum_core::{Lsn, Mono};

use super::Store;
use super::work::Task;
use crate::index::{Remains, Tally};

/// The pause between two pieces of [`Remains`].
const PAUSE: Duration = Duration::from_millis(100);

impl Store {
    /// The task that counts and frees cleared slots, if there are any.
    pub(super) fn reclaim_task(&mut self) -> Option<Task> {
        let slots = self.index.take_cleared();
        (!slots.is_empty()).then(|| Task::Reclaim(slots, self.tail.last()))
    }

    /// The task that frees another piece of their memory. It does not pause while new keys need the room.
    pub(super) fn remains_task(&mut self, now: Mono) -> Option<Task> {
        let bytes = self.index.bytes() + self.maintenance.remains.len() as u64 * Remains::BYTES;
        let is_due = now >= self.maintenance.remains_due || bytes > self.options.index_limit_bytes;
        let piece = self.maintenance.remains.pop_if(|_| is_due)?;
        self.maintenance.remains_due = now + PAUSE;
        Some(Task::Forget(Box::new(piece)))
    }

    /// Discounts records that were cleared no later than `lsn`.
    pub(super) fn reclaimed(&mut self, tally: &Tally, lsn: Lsn) {
        self.index.reclaimed(tally);
        let covered = self.maintenance.checkpoints.covered();
        let mut uncovered = 0;
        for (number, gone) in &tally.segments {
            let Some(segment) = self.segments.get_mut(number) else { continue };
            segment.live = segment.live.saturating_sub(gone.records);
            segment.live_bytes = segment.live_bytes.saturating_sub(gone.bytes);
            segment.left_at = segment.left_at.max(lsn);
            if *number < self.tail.segment && segment.last > covered {
                uncovered += gone.bytes;
            }
        }
        // A checkpoint is smaller than the index, so this one frees more than it writes.
        if uncovered > self.index.bytes() {
            self.maintenance.checkpoints.want();
        }
    }
}
