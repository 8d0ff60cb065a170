//! Scheduling and completion of background maintenance.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{KeyspaceId, Lsn, Mono, Slot, mutated};

use super::Store;
use super::checkpoint::Checkpoints;
use super::compaction::Compaction;
use super::live_read::Records;
use super::scrub::Scrub;
use super::work::{Outcome, Purpose, Task, Work, WorkDone};
use crate::index::Frozen;
use crate::log::record::RecordRef;
use crate::options::Mutation;

/// After a failure, how long to wait before another attempt; and the pause between two spares.
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// How often to look for duties that are not in flight already.
const LOOK: Duration = Duration::from_millis(10);

/// The state of background maintenance.
#[derive(Default)]
pub(super) struct Maintenance {
    /// A [`Work`] is in flight.
    busy: bool,
    /// When to look again for a segment to free, a spare to make, a victim to compact.
    look_at: Mono,
    now: Mono,
    /// No spare is made before this time unless it is needed soon.
    spare_not_before: Mono,
    pub(super) checkpoints: Checkpoints,
    pub(super) compaction: Option<Compaction>,
    /// How many bytes of copies the log's growth has bought since the last ones.
    pub(super) owed: usize,
    pub(super) scrub: Scrub,
    /// What a transaction has written, to be freed by the background.
    pub(super) spent: Option<Arc<Frozen>>,
    /// Since when a transaction does not keep up with what changes.
    pub(super) crowded_since: Option<Mono>,
    /// The corruption marker is to be voided.
    rebuilt: bool,
    /// The log as this start found it ends here.
    opened_at: Lsn,
    pub(super) failures: u64,
    pub(super) last_failure: Option<(&'static str, io::ErrorKind)>,
    pub(super) corrupt: u64,
    pub(super) corrected: u64,
    /// Slots with records found corrupt that nobody has asked for yet.
    corrupt_slots: BTreeSet<(KeyspaceId, Slot)>,
    pub(super) wrong_sums: u64,
    /// Slots whose sums were wrong that nobody has asked for yet.
    pub(super) wrongly_summed: BTreeSet<(KeyspaceId, Slot)>,
}

impl Maintenance {
    pub(super) fn new(checkpoints: Checkpoints, opened_at: Lsn, replayed: u64) -> Maintenance {
        let mut checkpoints = checkpoints;
        checkpoints.logged = replayed;
        Maintenance { checkpoints, opened_at, ..Maintenance::default() }
    }

    /// The time of the last turn.
    pub(super) const fn now(&self) -> Mono {
        self.now
    }

    /// Notes how much was added to the log.
    pub(super) fn logged(&mut self, bytes: u64) {
        self.checkpoints.logged += bytes;
        self.owed += usize::try_from(bytes).unwrap_or(0) * 2;
    }

    pub(super) fn found_corrupt(&mut self, keyspace: KeyspaceId, slot: Slot) {
        self.corrupt += 1;
        self.report_corrupt(keyspace, slot);
    }

    pub(super) fn report_corrupt(&mut self, keyspace: KeyspaceId, slot: Slot) {
        self.corrupt_slots.insert((keyspace, slot));
    }
}

impl Store {
    /// Between two turns: adds what compaction has to copy to the open frame (so seal afterwards),
    /// and hands out the next piece of background work, if any and if none is in flight. `now`
    /// paces what need not be done at once.
    pub fn maintain(&mut self, now: Mono) -> Option<Work> {
        if self.tail.failed || self.index.failure().is_some() {
            return None;
        }
        self.maintenance.now = now;
        self.cold.misses.age(now);
        self.note_crowd(now);
        self.append_rebuilt();
        self.retire_keys();
        self.copy();
        self.count_returning();
        if self.maintenance.busy {
            return None;
        }
        let was_compacting = self.maintenance.compaction.is_some();
        let task = self.next_task(now).or_else(|| self.hurry_compaction(was_compacting, now))?;
        self.maintenance.busy = true;
        self.space.in_work = u64::from(matches!(task, Task::Spare { .. } | Task::Free { .. }));
        self.space.checkpoint_bytes = self.maintenance.checkpoints.bytes();
        let keyring = self.keys.ring().clone();
        let compaction = self.urgent_compaction_beside(&task);
        Some(Work { disk: self.disk.clone(), task, compaction, keyring, lock: self.lock.clone() })
    }

    /// Takes the steps of compaction that need no background work: copying what a walk of the index has
    /// found, and choosing the next segment. A store that refuses writes may get a turn only per tick.
    fn hurry_compaction(&mut self, was_compacting: bool, now: Mono) -> Option<Task> {
        // A segment that has just been emptied is followed by the next one.
        let is_compacting = was_compacting || self.maintenance.compaction.is_some();
        if !self.space.full || !is_compacting {
            return None;
        }
        (0..2).find_map(|_| {
            self.copy();
            self.count_returning();
            self.next_task(now)
        })
    }

    /// While writes are about to be refused, compaction reads on in the same work that frees its
    /// last segment or writes a checkpoint. Otherwise it would stand still for a whole checkpoint.
    fn urgent_compaction_beside(&mut self, task: &Task) -> Option<Task> {
        if !self.capacity().is_nearly_full() {
            return None;
        }
        match task {
            Task::Free { .. } => self.choose_victim(),
            Task::CheckpointPart(_) | Task::CheckpointPause | Task::CheckpointEnd(_) => {}
            _ => return None,
        }
        self.compaction_task()
    }

    /// What gives space back comes first, then what keeps starts short, then scrub.
    fn next_task(&mut self, now: Mono) -> Option<Task> {
        if let Some(spent) = self.maintenance.spent.take() {
            return Some(Task::Forget(spent));
        }
        if let Some(task) = self.reclaim_task() {
            return Some(task);
        }
        let look = now >= self.maintenance.look_at;
        if look {
            self.survey_space(now);
        }
        // While the disk is full, what compaction has won is used in the very next turn.
        if look || self.space.full {
            let task = self.free_task().or_else(|| self.surplus_task());
            let task = task.or_else(|| if look { self.spare_task(now) } else { None });
            if task.is_some() {
                return task;
            }
            self.choose_victim();
        }
        if look {
            self.maintenance.look_at = now + LOOK;
        }
        self.room_for_checkpoint()
            .or_else(|| self.keyring_task(now))
            .or_else(|| self.checkpoint_task(now))
            .or_else(|| self.compaction_task())
            .or_else(|| self.keys.reseal_task(now))
            .or_else(|| self.scrub_task(now))
    }

    fn spare_task(&mut self, now: Mono) -> Option<Task> {
        if self.space.spares.len() >= self.capacity().wanted_spares() {
            self.space.full = false;
            return None;
        }
        // A spare is a burst of writing. As long as the next one is not needed soon, there is a
        // pause between two.
        let soon = self.space.full || self.tail.offset > self.space.segment_bytes() / 2;
        if !soon && now < self.maintenance.spare_not_before {
            return None;
        }
        let bytes = self.capacity().segment_bytes();
        if !self.capacity().may_allocate(bytes) {
            self.space.full = true;
            return None;
        }
        self.maintenance.spare_not_before = now + RETRY;
        let name = self.space.spare_name();
        Some(Task::Spare { name, bytes })
    }

    /// Takes what came of a piece of background work.
    pub fn work_done(&mut self, done: WorkDone) {
        self.maintenance.busy = false;
        self.space.in_work = 0;
        for outcome in done.0 {
            self.task_done(outcome);
        }
    }

    fn task_done(&mut self, outcome: Outcome) {
        let now = self.maintenance.now;
        let job = outcome.job();
        let error = outcome.error();
        let failed = match outcome {
            Outcome::Spare(Ok(name)) => {
                self.space.spares.push(name);
                false
            }
            Outcome::Spare(Err(error)) => {
                self.space.full |= error.kind() == io::ErrorKind::StorageFull;
                self.maintenance.look_at = now + RETRY;
                true
            }
            Outcome::Free(freed) => {
                let failed = freed.is_err();
                self.keys.freed(failed);
                self.space.spares.extend(freed.ok().flatten());
                failed
            }
            Outcome::CheckpointPart(written) => {
                self.space.checkpoint_needs_room |= found_no_room(&written);
                self.maintenance.checkpoints.part_done(written.is_ok(), now);
                written.is_err()
            }
            Outcome::CheckpointEnd(valid) => {
                self.space.checkpoint_needs_room |= found_no_room(&valid);
                self.maintenance.checkpoints.end_done(valid.is_ok(), now);
                self.maintenance.look_at = now;
                valid.is_err()
            }
            Outcome::Transaction(written) => {
                self.maintenance.look_at = now;
                self.transaction_done(written)
            }
            Outcome::Forgotten | Outcome::Prefetched => false,
            Outcome::Reclaimed(tally, lsn) => {
                self.reclaimed(&tally, lsn);
                false
            }
            Outcome::Searched(searched) => self.compaction_searched(searched),
            Outcome::CheckpointRead(verified) => {
                let failed = !verified.unwrap_or(false);
                if failed && !mutated!(self.options, Mutation::KeepBadCheckpoint) {
                    self.maintenance.checkpoints.want();
                }
                failed
            }
            Outcome::Keyring(written) => {
                self.keys.written(written.is_ok(), now);
                written.is_err()
            }
            Outcome::Resealed(next) => {
                self.keys.resealed(&next, now);
                next.is_err()
            }
            Outcome::ReadLive(segment, records) => {
                // After an error compaction finds records left, and reads the frames.
                let nothing = || Records::ending_at(u32::MAX);
                self.compaction_read(segment, records.unwrap_or_else(|_| nothing()));
                false
            }
            Outcome::Read(purpose, segment, chunk) => {
                let failed = chunk.is_err();
                match (purpose, chunk) {
                    (Purpose::Compaction, Ok(chunk)) => self.compaction_read(segment, chunk.into()),
                    (Purpose::Scrub, Ok(chunk)) => self.scrubbed(segment, &chunk, now),
                    // Begun again later, from the beginning.
                    (Purpose::Compaction, Err(_)) => self.maintenance.compaction = None,
                    (Purpose::Scrub, Err(_)) => self.maintenance.scrub.postpone(now),
                }
                failed
            }
        };
        if failed {
            self.maintenance.failures += 1;
            // Without an I/O error, what the job read did not verify.
            self.maintenance.last_failure =
                Some((job, error.unwrap_or(io::ErrorKind::InvalidData)));
        }
        self.space.checkpoint_bytes = self.maintenance.checkpoints.bytes();
    }

    /// The caller has copied from other nodes what corruption may have taken: the corruption marker
    /// is to be voided. It is as soon as a checkpoint makes the corrupted part of the log needless;
    /// [`Store::corruption`] tells. Until then it stands across restarts.
    pub fn rebuilt(&mut self) {
        self.maintenance.rebuilt = self.marker.is_some();
    }

    /// Appends the record that voids the corruption marker, behind a checkpoint that no longer
    /// needs what is corrupted: otherwise the next start would find the same corruption again.
    fn append_rebuilt(&mut self) {
        if !self.maintenance.rebuilt {
            return;
        }
        let needed = self.maintenance.checkpoints.covered() < self.maintenance.opened_at;
        if needed && !mutated!(self.options, Mutation::VoidMarkerEarly) {
            self.maintenance.checkpoints.want();
        } else if self.append(&RecordRef::rebuilt(self.start)).is_ok() {
            self.maintenance.rebuilt = false;
            self.marker = None;
        }
    }

    /// The slots in which records were found corrupt since the last call: other nodes have them.
    pub fn take_corrupt(&mut self) -> Vec<(KeyspaceId, Slot)> {
        std::mem::take(&mut self.maintenance.corrupt_slots).into_iter().collect()
    }

    /// The slots whose sums ([`kvorum_core::Store::sum`]) scrub has found wrong since the last
    /// call. They were put right, but the store must not have come to this.
    pub fn take_wrongly_summed(&mut self) -> Vec<(KeyspaceId, Slot)> {
        std::mem::take(&mut self.maintenance.wrongly_summed).into_iter().collect()
    }

    /// Bytes of log that a start would replay.
    pub(super) fn replay_bytes(&self) -> u64 {
        let covered = self.maintenance.checkpoints.covered();
        let newer = self.segments.values().filter(|segment| segment.last > covered);
        newer.map(|segment| segment.used()).sum()
    }
}

fn found_no_room(written: &io::Result<()>) -> bool {
    written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull)
}
