//! Dispatch over the kinds of coordinated operation, and their retries across epochs.

use super::quorum_count::Comparison;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{Error, Mono, NodeId};

use super::Options;
use super::coordinator::{Coordinator, Progress};
use super::hint::Missed;
use super::read::Read;
use super::scan::Scan;
use super::write::Write;
use crate::{Context, Found, OpId, ScannedPage, SentWrite, Status, Ticket};

/// The first pause before a write whose epoch was refused is retried. It grows with the time waited.
const RETRY: Duration = Duration::from_millis(2);
/// How long an operation waits for the other members after one has refused its epoch.
const PATIENCE: Duration = Duration::from_millis(250);

/// An operation with the assignment under which it counts its quorum.
#[derive(Debug)]
pub(super) struct Pinned {
    options: Arc<Options>,
    operation: Operation,
    /// When a member first refused its epoch, and when to retry.
    refused: Option<(Mono, Mono)>,
    /// The ids of a write's earlier attempts.
    former: Vec<OpId>,
}

impl Pinned {
    pub(super) fn new(options: &Arc<Options>, operation: Operation) -> Pinned {
        Pinned { options: Arc::clone(options), operation, refused: None, former: Vec::new() }
    }

    /// When it wants to be woken.
    pub(super) fn wake(&self) -> Mono {
        let wake = self.operation.wake();
        self.refused.map_or(wake, |(_, retry)| retry.min(wake))
    }

    /// Takes a step. `epoch` is the replica's present one.
    pub(super) fn step(
        &mut self,
        ctx: &mut Context<'_>,
        op: OpId,
        epoch: u64,
        rebuilding: bool,
        step: Step,
    ) -> Progress {
        let now = ctx.now.mono;
        if matches!(step, Step::Written(_, Status::NotReplica) | Step::Held(_, Found::NotReplica)) {
            self.refused.get_or_insert((now, now + RETRY));
        }
        let at = &mut Coordinator {
            options: &self.options,
            rebuilding,
            fenced: self.refused.is_some(),
            op,
            ctx,
        };
        let retries = matches!(step, Step::Wake) && now < self.operation.wake();
        let Some((since, retry)) = self.refused.as_mut().filter(|_| retries) else {
            return self.operation.step(at, step);
        };
        let waited = now.since(*since);
        *retry = now + RETRY.max(waited / 2);
        let outdated = epoch != self.options.epoch();
        let patient = waited < PATIENCE;
        match &mut self.operation {
            Operation::Write(write) if outdated && patient && write.is_in_flight() => {
                Progress::Wait
            }
            Operation::Write(write) => write.retry(at, outdated),
            _ if patient => Progress::Wait,
            Operation::Read(read) => at.reply(read.client(), Err(Error::StaleLayout)),
            Operation::Scan(scan) => at.reply(scan.client(), Err(Error::StaleLayout)),
            Operation::Compare(count) => at.reply(count.client(), Err(Error::StaleLayout)),
        }
    }

    /// Begins a write's next attempt, under `options`. The last one had the id `former`.
    pub(super) fn send_again(
        &mut self,
        options: &Arc<Options>,
        former: OpId,
        at: &mut Coordinator<'_, '_>,
    ) {
        (self.options, self.refused) = (Arc::clone(options), None);
        self.former.push(former);
        if let Operation::Write(write) = &mut self.operation {
            write.send_again(at);
        }
    }

    /// The ids of a write's earlier attempts.
    pub(super) fn former(&self) -> &[OpId] {
        &self.former
    }

    /// Takes an answer to one of those.
    pub(super) fn on_late_answer(&mut self, from: NodeId, status: Status) {
        if let Operation::Write(write) = &mut self.operation {
            write.on_late_answer(from, status);
        }
    }

    /// The state of a write that is not answered yet.
    pub(super) fn sent_write(&self, op: OpId) -> Option<SentWrite> {
        let Operation::Write(write) = &self.operation else { return None };
        let (ticket, prior) = write.unanswered()?;
        Some(SentWrite { ticket, ops: [self.former(), &[op]].concat(), prior: prior.clone() })
    }

    /// The client's request of a write that is not answered yet.
    pub(super) fn write_ticket(&self) -> Option<Ticket> {
        let Operation::Write(write) = &self.operation else { return None };
        write.unanswered().map(|(ticket, _)| ticket)
    }

    /// The members that may not hold what it wrote.
    pub(super) fn missed(&self, me: NodeId) -> Option<Missed> {
        let Operation::Write(write) = &self.operation else { return None };
        write.missed(&self.options, me)
    }
}

/// An operation that waits for answers.
#[derive(Debug)]
pub(super) enum Operation {
    Write(Write),
    Read(Read),
    Scan(Scan),
    Compare(Comparison),
}

/// An input to a pending operation.
pub(super) enum Step {
    Written(NodeId, Status),
    Held(NodeId, Found),
    Scanned(NodeId, Option<ScannedPage>),
    Digested(NodeId, Option<u64>),
    Lost(NodeId),
    Proved,
    Wake,
}

impl Operation {
    /// When it wants to be woken.
    fn wake(&self) -> Mono {
        match self {
            Operation::Write(write) => write.wake(),
            Operation::Read(read) => read.wake(),
            Operation::Scan(scan) => scan.wake(),
            Operation::Compare(count) => count.wake(),
        }
    }

    /// Takes a step.
    fn step(&mut self, at: &mut Coordinator<'_, '_>, step: Step) -> Progress {
        if let Operation::Compare(count) = self {
            let (progress, scan) = match step {
                Step::Digested(from, digest) => count.on_digest(at, from, digest),
                Step::Lost(node) => count.on_digest(at, node, None),
                Step::Wake => (count.on_wake(at), None),
                _ => (Progress::Wait, None),
            };
            if let Some(scan) = scan {
                *self = Operation::Scan(scan);
            }
            return progress;
        }
        match (self, step) {
            (Operation::Write(write), Step::Written(from, status)) => {
                write.on_answer(at, from, status)
            }
            (Operation::Write(write), Step::Held(from, found)) => write.on_held(at, from, &found),
            (Operation::Write(write), Step::Lost(node)) => write.on_lost(at, node),
            (Operation::Write(write), Step::Wake) => write.on_wake(at),
            (Operation::Write(write), Step::Proved) => write.decide(at),
            (Operation::Read(read), Step::Held(from, found)) => read.on_held(at, from, found),
            (Operation::Read(read), Step::Written(from, status)) => {
                read.on_repaired(at, from, status)
            }
            (Operation::Read(read), Step::Lost(node)) => read.on_lost(at, node),
            (Operation::Read(read), Step::Wake) => read.on_wake(at),
            (Operation::Scan(scan), Step::Scanned(from, page)) => scan.on_page(at, from, page),
            (Operation::Scan(scan), Step::Lost(node) | Step::Held(node, Found::NotReplica)) => {
                scan.on_lost(at, node)
            }
            (Operation::Scan(scan), Step::Wake) => scan.on_wake(at),
            (Operation::Compare(_), _) | (_, Step::Digested(..) | Step::Proved) => Progress::Wait,
            // Only a faulty peer answers a question with the answer to another.
            (Operation::Write(_) | Operation::Read(_), Step::Scanned(..))
            | (Operation::Scan(_), Step::Written(..) | Step::Held(..)) => Progress::Wait,
        }
    }
}
