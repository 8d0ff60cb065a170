//! Scheduling and completion of background maintenance.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{KeyspaceId, Lsn, Mono, Slot, mutated};

use super::Store;
use super::checkpoint::{Checkpoints, Source};
use super::compaction::Compactor;
use super::live_read::Records;
use super::scrub::Scrub;
use super::space::Tier;
use super::work::{Outcome, Purpose, Task, Work, WorkDone};
use crate::index::{Frozen, Remains, Table};
use crate::log::record::RecordRef;
use crate::log::segment::{self, SegmentHeader};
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
    pub(super) checkpoints: Checkpoints,
    compactor: Compactor,
    pub(super) scrub: Scrub,
    /// What a transaction has written, to be freed by the background.
    pub(super) spent: Option<Arc<Frozen>>,
    /// The memory of cleared slots, and when its next piece is freed.
    pub(super) remains: Vec<Remains>,
    pub(super) remains_due: Mono,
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
        checkpoints.add_logged(replayed);
        Maintenance { checkpoints, opened_at, ..Maintenance::default() }
    }

    /// The time of the last turn.
    pub(super) const fn now(&self) -> Mono {
        self.now
    }

    /// Notes how much was added to the log.
    pub(super) fn logged(&mut self, bytes: u64) {
        self.checkpoints.add_logged(bytes);
        self.compactor.add_logged(bytes);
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
        self.compaction_step();
        if self.maintenance.busy {
            return None;
        }
        let was_compacting = self.maintenance.compactor.is_active();
        let task = self.next_task(now).or_else(|| self.hurry_compaction(was_compacting, now))?;
        self.maintenance.busy = true;
        self.space.set_work(Some(&task), self.maintenance.checkpoints.bytes());
        let keyring = self.keys.ring().clone();
        let compaction = self.urgent_compaction_beside(&task);
        Some(Work { disk: self.disk.clone(), task, compaction, keyring, lock: self.lock.clone() })
    }

    /// Takes the steps of compaction that need no background work: copying what a walk of the index has
    /// found, and choosing the next segment. A store that refuses writes may get a turn only per tick.
    fn hurry_compaction(&mut self, was_compacting: bool, now: Mono) -> Option<Task> {
        // A segment that has just been emptied is followed by the next one.
        let is_compacting = was_compacting || self.maintenance.compactor.is_active();
        if !self.space.is_full() || !is_compacting {
            return None;
        }
        (0..2).find_map(|_| {
            self.compaction_step();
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
            Task::CheckpointPart(_) | Task::CheckpointEnd(_) => {}
            _ => return None,
        }
        self.compaction_task()
    }

    /// What gives space back comes first, then what keeps starts short, then scrub.
    fn next_task(&mut self, now: Mono) -> Option<Task> {
        if let Some(spent) = self.maintenance.spent.take() {
            return Some(Task::Forget(Box::new(spent)));
        }
        if let Some(task) = self.reclaim_task().or_else(|| self.remains_task(now)) {
            return Some(task);
        }
        let look = now >= self.maintenance.look_at;
        if look {
            let (contents, space, _) = self.parts();
            space.survey(contents, now);
        }
        // While the disk is full, what compaction has won is used in the very next turn.
        if look || self.space.is_full() {
            let task = self.free_task();
            let (contents, space, _) = self.parts();
            let task = task.or_else(|| space.surplus_task(contents));
            let task = task.or_else(|| if look { space.spare_task(contents, now) } else { None });
            if task.is_some() {
                return task;
            }
            self.choose_victim();
        }
        if look {
            self.maintenance.look_at = now + LOOK;
        }
        self.space
            .room_for_checkpoint()
            .or_else(|| self.keyring_task(now))
            .or_else(|| self.checkpoint_task(now))
            .or_else(|| self.compaction_task())
            .or_else(|| self.keys.reseal_task(now))
            .or_else(|| self.scrub_task(now))
    }

    fn compaction_step(&mut self) {
        let mut compactor = std::mem::take(&mut self.maintenance.compactor);
        compactor.copy(self);
        let (contents, space, maintenance) = self.parts();
        space.count_returning(contents, maintenance.checkpoints.covered(), compactor.copied());
        maintenance.compactor = compactor;
    }

    fn choose_victim(&mut self) {
        self.note_corrections();
        let (contents, space, maintenance) = self.parts();
        maintenance.compactor.choose(contents, space, &mut maintenance.checkpoints);
    }

    fn compaction_task(&mut self) -> Option<Task> {
        let Maintenance { compactor, checkpoints, .. } = &mut self.maintenance;
        compactor.next_task(&mut self.segments, &self.index, &self.options, checkpoints)
    }

    fn checkpoint_task(&mut self, now: Mono) -> Option<Task> {
        if self.index.table().is_some() {
            return self.transaction_task(now);
        }
        // A routine checkpoint frees nothing, and the next step of compaction would wait for it while
        // writes are refused. Compaction asks for one when it has run out of covered segments.
        let yields = self.space.is_full()
            && self.maintenance.compactor.is_active()
            && self.capacity().has_room(Tier::Copy);
        let source = Source {
            index: &mut self.index,
            options: &self.options,
            segments: &self.segments,
            tail: &self.tail,
            keyring: self.keys.ring(),
            seed: self.seed,
            store_id: self.store_id,
            start: self.start,
            highest: self.highest,
        };
        self.maintenance.checkpoints.next_task(source, yields, now)
    }

    /// Sets whether it may write the formats that the previous release cannot read.
    pub const fn allow_new_formats(&mut self, allowed: bool) {
        self.maintenance.checkpoints.new_formats = allowed;
    }

    /// For an idle log: asks for a checkpoint if that costs little beside the log that it covers. A
    /// hole that parity cannot repair then costs the values in it, instead of all replicas.
    pub fn checkpoint_if_cheap(&mut self) {
        self.maintenance.checkpoints.want_if_cheap(&self.index);
    }

    /// Counts new single-bit corrections and has what they were in rewritten.
    fn note_corrections(&mut self) {
        for segment in self.segments.values_mut() {
            if !segment.corrected && segment.incarnation.corrected.get() {
                (segment.corrected, segment.rewrite) = (true, true);
                self.maintenance.corrected += 1;
            }
        }
        let rows = self.index.table().map_or(0, Table::take_corrected);
        if rows > 0 {
            self.maintenance.corrected += rows;
            self.maintenance.checkpoints.want();
        }
    }

    /// A segment that nothing needs any more, to be made a spare: it is empty, durably.
    fn free_task(&mut self) -> Option<Task> {
        if self.maintenance.checkpoints.awaits_journal() {
            return None;
        }
        let copies_first = !mutated!(self.options, Mutation::FreeBeforeCopies);
        let durable = self.tail.durable;
        // The log ends in a segment until the first frame of the next one is durable.
        let end = self.tail.durable_end.segment;
        let free = self
            .contents()
            .emptied(self.maintenance.checkpoints.covered())
            .find(|it| it.header.number < end && (it.left_at <= durable || !copies_first));
        let SegmentHeader { number, bytes, key, .. } = free?.header;
        let damaged = self.segments.remove(&number)?.incarnation.corrected.get();
        let keep = bytes == self.space.segment_bytes()
            && !damaged
            && self.keys.may_recycle(key, &self.options)
            && self.space.spares() < self.capacity().max_spares();
        let spare = keep.then(|| self.space.spare_name());
        Some(Task::Free { name: segment::name(number), spare })
    }

    /// Takes what came of a piece of background work.
    pub fn work_done(&mut self, done: WorkDone) {
        self.maintenance.busy = false;
        for outcome in done.0 {
            self.task_done(outcome);
        }
        self.space.set_work(None, self.maintenance.checkpoints.bytes());
    }

    fn task_done(&mut self, outcome: Outcome) {
        let now = self.maintenance.now;
        let job = outcome.job();
        let error = outcome.error();
        let failed = match outcome {
            Outcome::Spare(Ok(name)) => {
                self.space.add_spares([name]);
                false
            }
            Outcome::Spare(Err(error)) => {
                self.space.spare_failed(&error);
                self.maintenance.look_at = now + RETRY;
                true
            }
            Outcome::Free(freed) => {
                let failed = freed.is_err();
                self.keys.freed(failed);
                self.space.add_spares(freed.ok().flatten());
                failed
            }
            Outcome::CheckpointPart(written) => {
                self.space.checkpoint_ended(found_no_room(&written));
                self.maintenance.checkpoints.part_done(written.is_ok(), now);
                written.is_err()
            }
            Outcome::CheckpointEnd(valid) => {
                self.space.checkpoint_ended(found_no_room(&valid));
                self.maintenance.checkpoints.end_done(valid.is_ok(), now);
                self.maintenance.look_at = now;
                valid.is_err()
            }
            Outcome::Transaction(written) => {
                self.maintenance.look_at = now;
                self.transaction_done(written)
            }
            Outcome::Forgotten | Outcome::Prefetched => false,
            Outcome::Reclaimed(tally, lsn, remains) => {
                self.maintenance.remains.extend(remains);
                self.reclaimed(&tally, lsn);
                false
            }
            Outcome::Searched(searched) => {
                self.maintenance.compactor.take_search(searched, &self.index)
            }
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
                self.maintenance
                    .compactor
                    .take_chunk(segment, records.unwrap_or_else(|_| nothing()));
                false
            }
            Outcome::Read(purpose, segment, chunk) => {
                let failed = chunk.is_err();
                match (purpose, chunk) {
                    (Purpose::Compaction, Ok(chunk)) => {
                        self.maintenance.compactor.take_chunk(segment, chunk.into());
                    }
                    (Purpose::Scrub, Ok(chunk)) => self.scrubbed(segment, &chunk, now),
                    (Purpose::Compaction, Err(_)) => self.maintenance.compactor.abandon(),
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
