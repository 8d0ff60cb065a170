//! Replica lifecycle: recovery on first use, normal operation, and replacement after data loss.

mod opening;
mod recovery;
mod running;

use kvorum_core::layout::ReplicaProgress;
use kvorum_core::{Error, Hlc, Layout, Mono};

#[cfg(test)]
pub(crate) use self::opening::recover;
use self::opening::{Opening, Task};
use self::running::Running;
use crate::raft::error::Corrupted;
use crate::raft::options::Options;
use crate::{Context, Event, Group, Input, Leadership, Report};

/// One replica of a Raft group.
pub struct Replica {
    options: Options,
    stage: Stage,
}

enum Stage {
    Opening(Opening),
    Running(Box<Running>),
    /// A commit exceeds what this store can ever take. The replica keeps its data and stays silent,
    /// like one that is down, until the node restarts with a larger `segment_size`.
    Halted,
}

impl Replica {
    /// A replica that reads its log when it is first asked to do something.
    #[must_use]
    pub const fn new(options: Options) -> Replica {
        Replica { options, stage: Stage::Opening(Opening::new(Task::Resume, 0, Mono(0))) }
    }

    /// Starts the replica if it is not running and can.
    fn start(&mut self, ctx: &mut Context<'_>) {
        let Stage::Opening(opening) = &mut self.stage else { return };
        let Some(opened) = opening.advance(&self.options, ctx).transpose() else { return };
        match opened.and_then(|(log, writer)| Running::new(log, writer, &self.options, ctx)) {
            Ok(running) => self.stage = Stage::Running(Box::new(running)),
            Err(corrupted) => self.corrupted(corrupted, ctx),
        }
    }

    /// Tells the replicas that this node has had since its start apart.
    pub(crate) fn incarnation(&self) -> u64 {
        match &self.stage {
            Stage::Halted => 0,
            Stage::Running(running) => running.incarnation(),
            Stage::Opening(opening) => opening.incarnation(),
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
        self.reopen(Task::Replace, ctx);
    }

    /// Stops this replica. Writes that it has only queued were never acknowledged.
    fn reopen(&mut self, task: Task, ctx: &mut Context<'_>) {
        let mut incarnation = self.incarnation();
        if let Stage::Running(running) = &mut self.stage {
            running.abandon(ctx);
            incarnation += 1;
        }
        self.stage = Stage::Opening(Opening::new(task, incarnation, ctx.now.mono));
    }
}

impl Group for Replica {
    fn handle(&mut self, ctx: &mut Context<'_>, input: Input) {
        if matches!(input, Input::Rebuild) {
            return self.reopen(Task::Replace, ctx);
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
        if let Stage::Running(running) = &self.stage
            && recovery::is_due(
                running.consensus().log().state(),
                running.mover(),
                &self.options,
                ctx.me,
            )
        {
            self.reopen(Task::Force, ctx);
            self.start(ctx);
        }
        let Stage::Running(running) = &mut self.stage else { return };
        if let Err(corrupted) = running.end_of_turn(&self.options, ctx) {
            self.corrupted(corrupted, ctx);
        } else if running.is_stuck() {
            running.abandon(ctx);
            ctx.out.report(Report::Halted);
            self.stage = Stage::Halted;
        }
    }

    fn reconfigure(&mut self, ctx: &mut Context<'_>, layout: &Layout) {
        let Options { partition, seed, limits, mutation, .. } = self.options;
        let Some(options) = Options::new(layout, partition, ctx.me, seed, limits, mutation) else {
            return;
        };
        // A child must notice its parent before the layout drops it.
        self.start(ctx);
        self.options = options;
        if let Stage::Running(running) = &mut self.stage {
            running.reconfigure(&self.options, ctx);
        }
    }

    fn has_recorded_loss(&self) -> bool {
        !matches!(&self.stage, Stage::Opening(opening) if opening.is_replacing())
    }

    fn progress(&self) -> ReplicaProgress {
        let consensus = match &self.stage {
            Stage::Running(running) => running.consensus(),
            Stage::Opening(opening) => {
                return ReplicaProgress { done: 0, last: opening.position() };
            }
            Stage::Halted => return ReplicaProgress::default(),
        };
        let state = consensus.log().state();
        let last = consensus.last();
        let retired = state.is_sealed() && self.options.children.is_some();
        ReplicaProgress {
            done: if retired { self.options.assignment.version } else { state.lineage.done },
            last: consensus.log().replaced_end().max((last.term, last.index)),
        }
    }

    fn gathers(&self) -> bool {
        true
    }

    fn was_turn_cut_short(&self) -> bool {
        matches!(&self.stage, Stage::Running(running) if running.was_turn_cut_short())
    }

    fn reached(&self) -> Hlc {
        match &self.stage {
            Stage::Running(running) => running.consensus().log().state().clock,
            Stage::Opening(_) | Stage::Halted => Hlc::default(),
        }
    }

    fn next_deadline(&self) -> Option<Mono> {
        match &self.stage {
            Stage::Halted => None,
            Stage::Running(running) => Some(running.wake()),
            Stage::Opening(opening) => Some(opening.deadline()),
        }
    }

    fn is_rebuilding(&self) -> bool {
        match &self.stage {
            Stage::Opening(opening) => {
                !opening.is_resuming()
                    || self.options.is_child
                    || self.options.assignment.version > 0
            }
            Stage::Running(running) => {
                let log = running.consensus().log();
                !running.is_member()
                    || log.damaged().next().is_some()
                    || log.state().is_sealed() && log.state().incomplete
            }
            Stage::Halted => true,
        }
    }

    fn awaits_snapshot(&self) -> bool {
        matches!(&self.stage, Stage::Running(running) if running.consensus().log().state().incomplete)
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
            Stage::Opening(_) | Stage::Halted => Leadership::default(),
        })
    }
}
