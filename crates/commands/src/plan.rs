//! Command plans: a transaction, and the function that renders its reply.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Action, Answer, Command, Frame, Output, Step, Txn};

use crate::error::ErrorReply;

/// A command that is about to be planned.
#[derive(Debug)]
pub struct Invocation {
    /// Its words, the name first.
    pub args: Vec<Bytes>,
    /// Cluster time, in milliseconds since 1970.
    pub now_ms: u64,
    /// The longest value, in bytes.
    pub max_value: usize,
    /// Whether every node knows [`Action::ReadRange`].
    pub reads_ranges: bool,
}

/// Renders a reply from the answer to a transaction and the cluster time in milliseconds.
pub type Render = Box<dyn FnOnce(Answer, u64) -> Result<Frame, ErrorReply>>;

/// A command's transaction and the rendering of its reply.
pub struct Plan {
    /// What it does.
    pub txn: Txn,
    /// What it replies.
    pub render: Render,
}

impl Plan {
    /// The plan of an interpreted command.
    #[must_use]
    pub fn command(command: Command) -> Plan {
        let key = command.keys.first().map_or(Command::NO_KEY, |(key, _)| key.clone());
        let render =
            |answer: Answer, _| match answer.steps.into_iter().next().map(|done| done.output) {
                Some(Output::Command(reply)) => Ok(reply.frame),
                _ => Err(ErrorReply::incomplete()),
            };
        let txn = Txn::always(Step::new(key, Action::Command(Arc::new(command))));
        Plan { txn, render: Box::new(render) }
    }
}
