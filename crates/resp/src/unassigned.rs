//! Commands in a database that has no keyspace yet.
//!
//! Another node may just have created it, so a command is held until the committed metadata has been
//! read. One read serves all commands that arrived before it. If the number is still unassigned,
//! reads find nothing, and writes wait while the keyspace is created. The connection executes
//! nothing else during either wait.

use std::sync::{Arc, OnceLock};

use kvorum_control::Command;
use kvorum_core::{
    Action, Answer, Condition, Done, Error, Hlc, Op, Outcome, Output, Reply, Txn, Version, Writer,
};
use kvorum_node::{NodeView, OffloadedTask};

use crate::parser;
use crate::scheduler::Owner;

/// The position of an empty Raft log, from which WATCH counts.
const BEFORE_FIRST_WRITE: Version = Version { hlc: Hlc(0), writer: Writer(u32::MAX) };

/// A connection's requests to the control plane, and what waits for them.
#[derive(Default)]
pub(crate) struct Unassigned {
    waiting: Option<Waiting>,
    task: Option<OffloadedTask>,
    outcome: Arc<OnceLock<Outcome<()>>>,
    /// No input has arrived since the last read of the metadata began.
    confirmed: bool,
    /// Why that read failed.
    failure: Option<Error>,
}

/// What waits for the control plane.
pub(crate) enum Waiting {
    /// A command, for the committed metadata.
    Command(parser::Command),
    /// The writes of one command, for the creation of a database.
    Writes(u16, Vec<(Owner, Op)>),
}

impl Unassigned {
    /// Whether further commands must wait.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Whether the metadata was read after the last input arrived.
    pub(crate) const fn is_confirmed(&self) -> bool {
        self.confirmed
    }

    /// Notes that input has arrived.
    pub(crate) const fn invalidate(&mut self) {
        self.confirmed = false;
    }

    /// Fails if the metadata could not be read.
    pub(crate) fn check(&self) -> Outcome<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Holds a command until the metadata has been read.
    pub(crate) fn confirm(&mut self, command: parser::Command, node: &dyn NodeView) {
        self.confirmed = true;
        self.start(Command::Read, Waiting::Command(command), node);
    }

    /// Holds a write until its database exists.
    pub(crate) fn create(
        &mut self,
        number: u16,
        write: (Owner, Op),
        node: &dyn NodeView,
    ) -> Outcome<()> {
        match &mut self.waiting {
            None => self.start(
                Command::CreateDatabase(number),
                Waiting::Writes(number, vec![write]),
                node,
            ),
            Some(Waiting::Writes(created, writes)) if *created == number => writes.push(write),
            // It is the rest of an earlier command, whose database was created and dropped again.
            Some(_) => return Err(Error::NoKeyspace(format!("db{number}"))),
        }
        Ok(())
    }

    /// The request that the driver has yet to await.
    pub(crate) fn take_task(&mut self) -> Option<OffloadedTask> {
        self.task.take()
    }

    /// Releases what waited for the task, with the task's outcome.
    pub(crate) fn finish(&mut self) -> Option<(Waiting, Outcome<()>)> {
        let (outcome, waiting) = (self.outcome.get()?.clone(), self.waiting.take()?);
        if let Waiting::Command(_) = waiting {
            self.failure = outcome.clone().err();
        }
        Some((waiting, outcome))
    }

    fn start(&mut self, command: Command, waiting: Waiting, node: &dyn NodeView) {
        (self.waiting, self.outcome) = (Some(waiting), Arc::default());
        let (plan, outcome) = (node.administer(command, false), Arc::clone(&self.outcome));
        self.task = Some(Box::pin(async move {
            // Whatever became of the request, the client's command has not run.
            let result = plan.await.map(drop).map_err(|error| error.for_read());
            outcome.get_or_init(|| result);
        }));
    }
}

/// The reply of an empty keyspace to a read of keys.
pub(crate) fn read_empty(op: &Op) -> Reply {
    match op {
        Op::Txn(txn) => Reply::Txn(evaluate_empty(txn)),
        _ => Reply::Missing(None),
    }
}

fn evaluate_empty(txn: &Txn) -> Answer {
    let held = txn.compare.iter().all(|compare| match compare.condition {
        Condition::Absent | Condition::AbsentSince(_) | Condition::TagBelow(_) => true,
        Condition::Present | Condition::Version(_) | Condition::Value(_) => false,
    });
    let steps = if held { &txn.then } else { &txn.otherwise };
    let steps = steps.iter().map(|step| Done {
        existed: false,
        previous: None,
        version: matches!(step.action, Action::Watch).then_some(BEFORE_FIRST_WRITE),
        output: match &step.action {
            Action::Txn(inner) => Output::Txn(Box::new(evaluate_empty(inner))),
            _ => Output::Done,
        },
    });
    Answer { held, steps: steps.collect() }
}
