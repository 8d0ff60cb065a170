//! Suspended reads, which hold no write.
//!
//! Entries are applied between the slices of a read. It goes on as long as they have changed nothing
//! that it has read, and is then ordered after them. Otherwise the leader evaluates it again in the
//! order of the writes, where nothing can change under it.

use std::collections::VecDeque;
use std::time::Duration;

use kvorum_commands::{
    CommandError, CorruptValue, Deletions, Environment, Place, Reader, Task, TaskPermit,
};
use kvorum_core::{Consistency, Error, Executed, Mono, Op, Reply, mutated};

use super::{
    BRIEF_HOLD, HELD_TOO_LONG, PERMIT_POLL, Suspended, is_held_too_long, kill_script, runs_script,
};
use crate::raft::Mutation;
use crate::raft::consensus::Consensus;
use crate::raft::options::Options;
use crate::raft::read::PendingRead;
use crate::raft::repair::Blocked;
use crate::{Context, Outbox};

/// The reads that one replica runs at once. With more, it could take all permits of its node.
const MAX_RUNNING: usize = 2;

/// The slow reads of one replica. Each has its read index, and that is applied.
#[derive(Debug, Default)]
pub(crate) struct SuspendedReads {
    /// Those that have not begun, with the time since which they wait. The router counts their bytes.
    waiting: VecDeque<(PendingRead, Mono)>,
    running: VecDeque<RunningRead>,
    place: Place,
}

#[derive(Debug)]
struct RunningRead {
    read: PendingRead,
    evaluation: Suspended,
    /// The applied index when it began.
    began_at: u64,
}

/// A read that another component must take over.
pub(crate) enum Unanswered {
    /// It waits for an entry that advances log time.
    Late(PendingRead),
    /// It waits for the repair of a value.
    Blocked(Blocked),
    /// A write has changed what it had read, or it must not run twice.
    Conflict(PendingRead),
}

impl SuspendedReads {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    /// Takes a read that has outlasted its slice.
    pub(crate) fn push(&mut self, read: PendingRead, consensus: &Consensus, ctx: &mut Context<'_>) {
        match consensus.leader() {
            // `SCRIPT KILL` asks only leaders.
            leader @ Some(_)
                if !consensus.leads() && runs_script(&read.request) && !is_stale(&read) =>
            {
                ctx.out.reply(read.ticket, Err(Error::NotLeader { leader }));
            }
            _ => self.waiting.push_back((read, ctx.now.mono)),
        }
    }

    /// Aborts the scripts, and returns their number.
    pub(crate) fn kill(&mut self, out: &mut Outbox) -> usize {
        let before = self.running.len() + self.waiting.len();
        self.running.retain(|one| !kill_script(one.read.ticket, &one.read.request, out));
        self.waiting.retain(|(read, _)| !kill_script(read.ticket, &read.request, out));
        before - self.running.len() - self.waiting.len()
    }

    /// Fails all reads.
    pub(crate) fn fail_all(&mut self, error: &Error, out: &mut Outbox) {
        let waiting = self.waiting.drain(..).map(|(read, _)| read);
        for read in self.running.drain(..).map(|one| one.read).chain(waiting) {
            out.reply(read.ticket, Err(error.clone()));
        }
    }

    /// Fails the reads that depend on the leader, which has changed.
    pub(crate) fn fail_dependent(&mut self, error: &Error, out: &mut Outbox) {
        let mut lasts = |read: &PendingRead| {
            if !is_stale(read) {
                out.reply(read.ticket, Err(error.clone()));
            }
            is_stale(read)
        };
        self.running.retain(|one| lasts(&one.read));
        self.waiting.retain(|(read, _)| lasts(read));
    }

    /// Reports progress, and fails the reads that have run or waited too long.
    pub(crate) fn supervise(&mut self, options: &Options, ctx: &mut Context<'_>) {
        let now = ctx.now.mono;
        self.running.retain_mut(|RunningRead { read, evaluation, .. }| {
            let verdict = if read.request.deadline <= now {
                Err(Error::Timeout { need: 1, acked: 0, executed: Executed::No })
            } else {
                evaluation.supervise(read.ticket, &mut read.request, options, ctx)
            };
            verdict.map_err(|error| ctx.out.reply(read.ticket, Err(error))).is_ok()
        });
        let is_overdue = |(read, since): &mut (PendingRead, Mono)| {
            let earliest = read.request.deadline.min(*since + BRIEF_HOLD);
            earliest <= now && is_held_too_long(&read.request, now)
        };
        while let Some((read, _)) = self.waiting.pop_front_if(is_overdue) {
            ctx.out.reply(read.ticket, Err(HELD_TOO_LONG));
        }
    }

    /// Runs the reads for this turn's share of time. Returns when to go on.
    pub(crate) fn run(
        &mut self,
        consensus: &Consensus,
        deletions: &Deletions,
        options: &Options,
        ctx: &mut Context<'_>,
        unanswered: &mut Vec<Unanswered>,
    ) -> Option<Mono> {
        if consensus.log().state().is_sealed() {
            self.fail_all(&Error::StaleLayout, ctx.out);
        }
        while !self.is_empty() {
            if let Some(until) = ctx.pace.runtime.time_share.wait(&mut self.place, ctx.now.mono) {
                return Some(until);
            }
            self.start_next(consensus, deletions, options, ctx);
            let Some(running) = self.running.pop_front() else {
                return Some(ctx.pace.runtime.time_share.defer(&mut self.place, PERMIT_POLL));
            };
            if let Some(running) = running.resume(consensus, options, ctx, unanswered) {
                self.running.push_back(running);
                return Some(ctx.pace.runtime.time_share.defer(&mut self.place, Duration::ZERO));
            }
        }
        None
    }

    fn start_next(
        &mut self,
        consensus: &Consensus,
        deletions: &Deletions,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        if self.running.len() >= MAX_RUNNING || self.waiting.is_empty() {
            return;
        }
        let Some(permit) = TaskPermit::for_read(&ctx.pace.runtime) else { return };
        let Some((read, _)) = self.waiting.pop_front() else { return };
        let state = consensus.log().state();
        let runtime = &mut ctx.pace.runtime;
        runtime.begin_request(options.seed ^ read.ticket.0);
        let offset = consensus.log().clock().offset();
        let mut reader = Reader {
            store: ctx.store,
            slots: &options.slots,
            deletions,
            clock: state.clock,
            wall_ms: read.arrived_ms,
            environment: Environment { offset, ..Environment::new(runtime) },
        };
        // A batch ends before a slow operation, unless that is its first.
        let op = read.request.op.parts().first().unwrap_or(&read.request.op).clone();
        let overlay = &mut Default::default();
        let task = Task::new(&mut reader.evaluation(overlay), read.request.keyspace, op, permit);
        let evaluation = Suspended::new(task, ctx.now.mono);
        self.running.push_back(RunningRead { read, evaluation, began_at: state.applied });
    }
}

impl RunningRead {
    /// Runs one slice. Returns the read if it needs another.
    fn resume(
        mut self,
        consensus: &Consensus,
        options: &Options,
        ctx: &mut Context<'_>,
        unanswered: &mut Vec<Unanswered>,
    ) -> Option<RunningRead> {
        let mut result = None;
        if self.is_valid(consensus, options, ctx) {
            let Some(finished) = self.evaluation.resume(ctx) else { return Some(self) };
            // The keys of the last slice may have expired since the read began.
            result = self.is_valid(consensus, options, ctx).then_some(finished.result);
        }
        let read = self.read;
        match result {
            Some(Ok(mut reply)) => {
                consensus.log().clock().offset().translate_reply(&mut reply);
                let is_batch = matches!(read.request.op, Op::Batch(_));
                ctx.out.reply(
                    read.ticket,
                    Ok(if is_batch { Reply::Batch(vec![reply]) } else { reply }),
                );
            }
            Some(Err(CommandError::Corrupt(CorruptValue { key, .. }))) => {
                let PendingRead { ticket, request, .. } = read;
                unanswered.push(Unanswered::Blocked(Blocked { ticket, request, id: None, key }));
            }
            None | Some(Err(CommandError::LogTimeBehind | CommandError::Slow))
                if !consensus.leads() =>
            {
                ctx.out.reply(read.ticket, Err(Error::NotLeader { leader: consensus.leader() }));
            }
            None | Some(Err(CommandError::Slow)) => unanswered.push(Unanswered::Conflict(read)),
            Some(Err(CommandError::LogTimeBehind)) => unanswered.push(Unanswered::Late(read)),
            Some(Err(error)) => ctx.out.reply(read.ticket, Err(error.into())),
        }
        None
    }

    fn is_valid(&mut self, consensus: &Consensus, options: &Options, ctx: &Context<'_>) -> bool {
        let state = consensus.log().state();
        state.applied == self.began_at
            || self.evaluation.task().is_valid(ctx.store, state.time_ms())
            || mutated!(options, Mutation::SkipReadValidation)
    }
}

/// Whether a read has bounded staleness, and so needs no leader.
fn is_stale(read: &PendingRead) -> bool {
    matches!(read.request.consistency, Some(Consistency::Stale { .. }))
}
