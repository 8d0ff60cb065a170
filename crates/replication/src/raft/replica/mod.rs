//! Replica lifecycle: recovery on first use, normal operation, and replacement after data loss.

mod running;

use std::time::Duration;

use kvorum_core::{Change, Error, Hlc, Mono};

use self::running::Running;
#[cfg(test)]
pub(crate) use self::running::recover;
use crate::raft::error::Corrupted;
use crate::raft::log::{Log, LogKeys, LogWriter};
use crate::raft::options::Options;
use crate::raft::random::SplitMix;
use crate::{Context, Event, Group, Input, Leadership, Report};

/// How long a replica waits for room in the store's frame.
const RETRY: Duration = Duration::from_millis(1);

/// One replica of a Raft group.
pub struct Replica {
    options: Options,
    stage: Stage,
}

enum Stage {
    /// The log has not been read yet.
    New,
    Running(Box<Running>),
    /// A commit exceeds what this store can ever take. The replica keeps its data and stays silent,
    /// like one that is down, until the node restarts with a larger `segment_size`.
    Halted,
    /// Durable state is lost. The replica must neither vote nor answer, or a leader could be
    /// elected that lacks committed entries. It is replaced as soon as the store's frame has room.
    Lost {
        again: Mono,
        /// The incarnation of the replacement.
        incarnation: u64,
        log: Box<Log>,
        changes: Vec<Change>,
    },
}

impl Replica {
    /// A replica that reads its log when it is first asked to do something.
    #[must_use]
    pub const fn new(options: Options) -> Replica {
        Replica { options, stage: Stage::New }
    }

    /// Reads the log, if that has not been done.
    fn start(&mut self, ctx: &mut Context<'_>) {
        if matches!(self.stage, Stage::New) {
            match Running::start(&self.options, ctx) {
                Ok(running) => self.stage = Stage::Running(Box::new(running)),
                Err(corrupted) => self.corrupted(corrupted, ctx),
            }
        }
    }

    /// Tells the replicas that this node has had since its start apart.
    #[cfg(test)]
    pub(crate) fn incarnation(&self) -> u64 {
        match &self.stage {
            Stage::New | Stage::Halted => 0,
            Stage::Running(running) => running.incarnation(),
            Stage::Lost { incarnation, .. } => *incarnation,
        }
    }

    /// Asks another replica to lead, if this one leads.
    #[cfg(test)]
    pub(crate) fn transfer_leadership(&mut self, to: kvorum_core::NodeId) {
        if let Stage::Running(running) = &mut self.stage {
            running.transfer_leadership(to);
        }
    }

    /// Whether the lease has recorded the creation time of the leader's last entry.
    #[cfg(test)]
    pub(crate) fn notes_all(&self) -> bool {
        let Stage::Running(running) = &self.stage else { return true };
        running.notes_all()
    }

    fn corrupted(&mut self, Corrupted(reason): Corrupted, ctx: &mut Context<'_>) {
        ctx.out.count(Event::Corrupt);
        ctx.out.gave_up(reason);
        self.lose(ctx);
    }

    /// Stops this replica and prepares its replacement.
    fn lose(&mut self, ctx: &mut Context<'_>) {
        let mut incarnation = 0;
        if let Stage::Running(running) = &mut self.stage {
            running.abandon(ctx);
            incarnation = running.incarnation() + 1;
        } else if let Stage::Lost { incarnation: lost, .. } = &self.stage {
            incarnation = *lost;
        }
        // The seed is new at every start, so this generation has not been there before.
        let mut random = SplitMix::new(self.options.seed ^ ctx.now.mono.0);
        let generation = u32::try_from(random.between(1, u32::MAX as usize)).unwrap_or(1);
        let generation = if self.options.keeps_identity() { 0 } else { generation };
        let mut changes = Vec::new();
        let log = Box::new(Log::replacement(LogKeys::of(&self.options), generation, &mut changes));
        self.stage = Stage::Lost { again: ctx.now.mono, incarnation, log, changes };
    }

    fn replace(&mut self, ctx: &mut Context<'_>) {
        let Stage::Lost { again, incarnation, log, changes } = &mut self.stage else { return };
        let Ok(lsn) = ctx.store.commit(changes) else {
            *again = ctx.now.mono + RETRY;
            return;
        };
        let writer = LogWriter::resume(lsn, *incarnation);
        match Running::new(Log::clone(log), writer, &self.options, ctx) {
            Ok(running) => {
                self.stage = Stage::Running(Box::new(running));
            }
            Err(Corrupted(reason)) => {
                *again = ctx.now.mono + RETRY;
                ctx.out.count(Event::Corrupt);
                ctx.out.gave_up(reason);
            }
        }
    }
}

impl Group for Replica {
    fn handle(&mut self, ctx: &mut Context<'_>, input: Input) {
        if matches!(input, Input::Rebuild) {
            return self.lose(ctx);
        }
        self.start(ctx);
        let result = match (&mut self.stage, input) {
            (Stage::Running(running), input) => running.handle(&self.options, ctx, input),
            (_, Input::Request { ticket, .. }) => {
                ctx.out.reply(ticket, Err(Error::NotLeader { leader: None }));
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(corrupted) = result {
            self.corrupted(corrupted, ctx);
        }
    }

    fn end_of_turn(&mut self, ctx: &mut Context<'_>) {
        self.start(ctx);
        self.replace(ctx);
        let Stage::Running(running) = &mut self.stage else { return };
        if let Err(corrupted) = running.end_of_turn(&self.options, ctx) {
            self.corrupted(corrupted, ctx);
        } else if running.is_stuck() {
            running.abandon(ctx);
            ctx.out.report(Report::Halted);
            self.stage = Stage::Halted;
        }
    }

    fn gathers(&self) -> bool {
        true
    }

    fn reached(&self) -> Hlc {
        match &self.stage {
            Stage::Running(running) => running.consensus().log().state().clock,
            Stage::New | Stage::Halted | Stage::Lost { .. } => Hlc::default(),
        }
    }

    fn next_deadline(&self) -> Option<Mono> {
        match &self.stage {
            Stage::New => Some(Mono(0)),
            Stage::Halted => None,
            Stage::Running(running) => Some(running.wake()),
            Stage::Lost { again, .. } => Some(*again),
        }
    }

    fn is_rebuilding(&self) -> bool {
        match &self.stage {
            Stage::New => false,
            Stage::Running(running) => {
                !running.is_member() || running.consensus().log().damaged().next().is_some()
            }
            Stage::Halted | Stage::Lost { .. } => true,
        }
    }

    fn leadership(&self) -> Option<Leadership> {
        Some(match &self.stage {
            Stage::Running(running) => {
                let consensus = running.consensus();
                let log = consensus.log();
                Leadership {
                    leader: consensus.leader(),
                    term: consensus.term(),
                    unapplied: consensus.last_and_committed().0.saturating_sub(log.state().applied),
                    log_bytes: log.bytes(),
                }
            }
            Stage::New | Stage::Halted | Stage::Lost { .. } => Leadership::default(),
        })
    }
}
