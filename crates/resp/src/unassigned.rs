//! Operations in a database that has no keyspace. Only a permitted write creates one, or
//! a slow script of a user who may write.
//!
//! Scripts and other interpreted commands check some permissions as they run, and may not write at
//! all. So they first run here, against an empty store.

use kvorum_commands::{Environment, Runtime, evaluate_empty, read_empty};
use kvorum_core::{Now, Op, Outcome, Output, Reply};
use kvorum_node::NodeView;

use crate::client::Client;
use crate::table::Command;

/// Answers an admitted operation, unless it needs the keyspace to be created.
pub(crate) fn answer(
    op: &Op,
    may_write: bool,
    now: Now,
    node: &dyn NodeView,
) -> Option<Outcome<Reply>> {
    if !op.is_write() && !op.has_script() {
        return Some(read_empty(op, now.wall_ms));
    }
    let Op::Txn(txn) = op else { return None };
    // A blocking write needs a leader, which serves the waiters in order.
    if !txn.has_commands() || txn.command().is_some_and(|command| command.wait.is_some()) {
        return None;
    }
    let mut runtime = Runtime::default();
    runtime.stopwatch = node.script_stopwatch();
    runtime.max_value = node.max_value();
    runtime.memory = node.request_memory();
    let broker = node.broker();
    let inquire = &|inquiry| broker?.inquire(inquiry);
    let mut environment = Environment { now: now.mono, inquire, ..Environment::new(&mut runtime) };
    let answer = evaluate_empty(txn, may_write, now.wall_ms, &mut environment)?;
    for done in answer.iter().flat_map(|answer| &answer.steps) {
        if let (Output::Command(reply), Some(broker)) = (&done.output, broker) {
            for publication in &reply.published {
                broker.publish(publication);
            }
        }
    }
    Some(answer.map(Reply::Txn))
}

/// Whether a command may run scripts or publish here. It then waits for the earlier commands, and
/// counts against the [time budget](crate::time_budget).
pub(crate) fn evaluates(command: &Command, client: &Client) -> bool {
    client.is_unassigned() && (command.is_script() || command.name == "exec")
}
