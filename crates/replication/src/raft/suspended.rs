//! Requests that outlast a slice of evaluation time, and go on as a [`Task`] in later turns.
//!
//! A suspended write holds the later writes of its partition; see `proposals`. A suspended read holds
//! nothing; see [`reads`]. This module has what both share: progress reports, the time limit and
//! `SCRIPT KILL`.

mod reads;

use std::time::Duration;

use kvorum_commands::{Finished, Task};
use kvorum_core::{Error, Executed, Mono, Queue, Request, limits, mutated};

pub(crate) use self::reads::{SuspendedReads, Unanswered};
use crate::raft::Mutation;
use crate::raft::options::Options;
use crate::{Context, Event, Outbox, Ticket};

/// How often the node that waits for a request is told that it still runs.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// A request that waits behind a task is refused this long before its deadline, so that its node
/// learns in time that it was not executed.
pub(crate) const REFUSAL_MARGIN: Duration = Duration::from_millis(500);
/// A hold of up to this length refuses nothing, not even a request with a short deadline.
pub(crate) const BRIEF_HOLD: Duration = Duration::from_millis(100);
/// How often a request asks for a permit while the node runs as many tasks as it may.
pub(crate) const PERMIT_POLL: Duration = Duration::from_millis(1);

/// The refusal of a request that has waited behind a task. Redis sessions send it again.
pub(crate) const HELD_TOO_LONG: Error =
    Error::Overloaded { what: Queue::SlowCommands, executed: Executed::No };

/// A task, and the supervision of its request.
#[derive(Debug)]
pub(crate) struct Suspended {
    task: Task,
    started: Mono,
    next_report: Mono,
    /// The time that the task had spent at the last report.
    reported: Option<Duration>,
}

impl Suspended {
    pub(crate) const fn new(task: Task, now: Mono) -> Suspended {
        Suspended { task, started: now, next_report: now, reported: None }
    }

    pub(crate) const fn task(&mut self) -> &mut Task {
        &mut self.task
    }

    pub(crate) const fn started(&self) -> Mono {
        self.started
    }

    /// Extends the request's deadline if the task has advanced, here and on the node that waits for it.
    ///
    /// # Errors
    /// The task must be aborted with this error.
    pub(crate) fn supervise(
        &mut self,
        ticket: Ticket,
        request: &mut Request,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<(), Error> {
        let now = ctx.now.mono;
        // Tasks share the thread. By the wall clock, several would all fail although each fits.
        let spent = self.task.spent();
        let limit = options.limits.script_time_limit;
        // The work of any other operation is bounded by the length of one value, and cannot be split.
        let is_limited = matches!(request.op.parts().first(), Some(kvorum_core::Op::Txn(_)));
        if spent > limit && is_limited {
            let text = too_long(limit, "script_time_limit").into();
            let is_script = runs_script(request);
            return Err(if is_script { Error::ScriptAborted(text) } else { Error::Invalid(text) });
        }
        if self.next_report <= now
            && self.reported != Some(spent)
            && !mutated!(options, Mutation::ReportNoProgress)
        {
            self.next_report = now + PROGRESS_INTERVAL;
            self.reported = Some(spent);
            request.deadline = request.deadline.max(now + limits::DEFAULT_DEADLINE);
            ctx.out.progress(ticket);
        }
        Ok(())
    }

    /// Runs one slice.
    pub(crate) fn resume(&mut self, ctx: &mut Context<'_>) -> Option<Finished> {
        let peers = ctx.peers;
        let inquire = |inquiry| peers.inquire(inquiry);
        let finished = self.task.resume(ctx.store, &mut ctx.pace.runtime, &inquire);
        if finished.is_none() {
            ctx.out.count(Event::Suspended);
        }
        finished
    }

    /// Has the next supervision report progress, for a request that has just taken the task over.
    pub(crate) const fn report_at_once(&mut self, now: Mono) {
        self.next_report = now;
        self.reported = None;
    }
}

/// Fails a request if it is a script, and returns whether it was. The caller must then drop it at
/// once: a change of leader or members would start it again.
pub(crate) fn kill_script(ticket: Ticket, request: &Request, out: &mut Outbox) -> bool {
    let is_script = runs_script(request);
    if is_script {
        out.reply(
            ticket,
            Err(Error::ScriptAborted("Script killed by user with SCRIPT KILL".into())),
        );
    }
    is_script
}

/// Whether a request that waits behind a task must be refused now.
pub(crate) fn is_held_too_long(request: &Request, now: Mono) -> bool {
    request.deadline <= now + REFUSAL_MARGIN
}

/// Whether the operation that is suspended has a script. Of a batch, that is the first.
fn runs_script(request: &Request) -> bool {
    request.op.parts().first().is_some_and(kvorum_core::Op::has_script)
}

fn too_long(limit: Duration, setting: &str) -> String {
    let ms = limit.as_millis();
    format!("the request runs longer than {ms} ms ({setting}); split it into smaller ones")
}
