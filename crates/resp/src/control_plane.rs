//! Commands that wait for the control plane. The connection executes nothing else meanwhile.
//!
//! In a database that has no keyspace, a command is held until the committed metadata has been read,
//! because another node may just have created it. One read serves all commands that arrived before
//! it. If the number is still unassigned, reads find nothing, and writes wait for its creation.

use std::sync::{Arc, OnceLock};

use kvorum_control::Command;
use kvorum_core::{Error, Op, Outcome};
use kvorum_node::{NodeView, OffloadedTask};

use crate::parser;
use crate::scheduler::Owner;

/// A connection's requests to the control plane, and what waits for them.
#[derive(Default)]
pub(crate) struct ControlPlane {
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

impl ControlPlane {
    /// Whether further commands must wait.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Whether the metadata was read after the last input arrived.
    pub(crate) const fn is_confirmed(&self) -> bool {
        self.confirmed
    }

    /// Notes that input has arrived.
    pub(crate) fn invalidate(&mut self) {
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
        let outcome = self.outcome.get()?.clone();
        let waiting = self.waiting.take()?;
        if matches!(waiting, Waiting::Command(_)) {
            self.failure = outcome.clone().err();
        }
        Some((waiting, outcome))
    }

    fn start(&mut self, command: Command, waiting: Waiting, node: &dyn NodeView) {
        (self.waiting, self.outcome) = (Some(waiting), Arc::default());
        let plan = node.administer(command, false);
        let outcome = Arc::clone(&self.outcome);
        self.task = Some(Box::pin(async move {
            // Whatever became of the request, the client's command has not run.
            let result = plan.await.map(drop).map_err(|error| error.for_read());
            outcome.get_or_init(|| result);
        }));
    }
}
