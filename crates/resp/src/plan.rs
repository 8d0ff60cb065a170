//! Runs the plan of a data command: a transaction, and the function that renders its reply.
//!
//! Alone, the transaction of a command is one request. Between MULTI and EXEC the transactions of
//! all commands become the steps of one, so every command has one meaning in both places.

use bytes::Bytes;
use kvorum_commands::{Invocation, Plan, Render, blocking_timeout};
use kvorum_core::{
    Action, Answer, Done, Item, KeyspaceId, Op, Outcome, Output, Reply, Slot, Step as TxnStep, Txn,
    Want,
};

use crate::arg::take_all;
use crate::call::{Call, Handled, Step};
use crate::error::{ErrorReply, unexpected};
use crate::queue::{Calls, Finish, Job};
use crate::table::Command;
use crate::{blocking, eval, flush_log, functions};

/// Plans and submits a command outside MULTI.
pub(crate) fn run(call: &mut Call<'_, '_>) -> Handled {
    let Plan { txn, render } = plan(call)?;
    if let Some((spec, command)) = call.command.spec.zip(txn.command())
        && let Some(timeout) = blocking_timeout(spec, &command.args)
    {
        return blocking::start(call, (**command).clone(), timeout);
    }
    let flush = flush_log::action_of(&txn, call);
    let op = operation(txn);
    let job = job(render, &op);
    call.calls.submit(call.client.aim(call.calls.node()), op, 0);
    Ok(Step::Job(flush_log::logged_if(call, flush, job)))
}

/// The operation of a plan. The read of one value is a plain get, which every keyspace supports.
pub(crate) fn operation(txn: Txn) -> Op {
    match (&*txn.compare, &*txn.then) {
        ([], [TxnStep { key, action: Action::Read, previous: true }]) => {
            Op::Get { key: key.clone(), want: Want::Value }
        }
        _ => Op::Txn(txn),
    }
}

/// The job that waits for the reply to the [`operation`] of a plan.
pub(crate) fn job(render: Render, op: &Op) -> Box<dyn Job> {
    Box::new(PlannedCommand { render, written: written_by(op), outcome: None })
}

/// Whether the plan of a command reads only the bytes that it needs, if its keyspace is strong.
pub(crate) fn reads_ranges(command: &Command) -> bool {
    !command.is_interpreted() && command.spec.is_some_and(|spec| !spec.writes())
}

/// Takes the arguments of a command and plans it.
pub(crate) fn plan(call: &mut Call<'_, '_>) -> Result<Plan, ErrorReply> {
    let plan = build(call)?;
    crate::cross_slot::note_sender(call, &plan.txn);
    Ok(crate::monitor::observe_calls(call, plan))
}

fn build(call: &mut Call<'_, '_>) -> Result<Plan, ErrorReply> {
    let spec = call.command.spec.ok_or_else(ErrorReply::incomplete)?;
    let name = call.command.top_name();
    let mut args = Vec::with_capacity(call.args.len());
    args.push(Bytes::from(name));
    take_all(call.args.get_mut(1..).unwrap_or_default(), &mut args);
    if name.starts_with("fcall") {
        return functions::plan(args, call);
    }
    if call.command.is_script() {
        let deferred = call.client.transaction.as_mut().map(|open| &mut open.deferred);
        return eval::plan(spec, args, call.max_value, call.calls.node(), deferred);
    }
    if name == "copy" {
        remove_own_database(&mut args, call.client.entry.profile().database);
    }
    // A lone `Read` becomes a plain get, which an eventual keyspace can answer.
    let reads_ranges = reads_ranges(call.command) && call.is_strong();
    let now_ms = call.calls.now().wall_ms;
    spec.plan(Invocation { args, now_ms, max_value: call.max_value, reads_ranges })
}

/// Removes COPY's `DB number` options that name the selected database.
fn remove_own_database(args: &mut Vec<Bytes>, database: i64) {
    let number = database.to_string();
    let is_own = |pair: &[Bytes]| matches!(pair, [word, named] if word.eq_ignore_ascii_case(b"DB") && *named == number);
    for word in args.split_off(3.min(args.len())) {
        args.push(word);
        if args.len() >= 5 && args.last_chunk::<2>().is_some_and(|pair| is_own(pair)) {
            args.truncate(args.len() - 2);
        }
    }
}

/// A planned command outside MULTI.
struct PlannedCommand {
    render: Render,
    /// The slot that it may change.
    written: Option<Slot>,
    outcome: Option<Outcome<Reply>>,
}

impl Job for PlannedCommand {
    fn answer(&mut self, _: u32, outcome: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        self.outcome = Some(outcome);
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        let reply = self.outcome.ok_or_else(ErrorReply::incomplete)??;
        note_write(self.written, finish);
        write_reply(self.render, reply, finish.node.now().wall_ms, finish)
    }
}

/// Renders and writes the reply to the [`operation`] of a plan.
pub(crate) fn write_reply(
    render: Render,
    reply: Reply,
    now_ms: u64,
    finish: &mut Finish<'_>,
) -> Result<(), ErrorReply> {
    let answer = match reply {
        Reply::Txn(answer) => answer,
        Reply::Found(item) => read(Some(item)),
        Reply::Missing(_) => read(None),
        other => return Err(unexpected(&other)),
    };
    finish.principal.note_denials(&answer);
    finish.frame(render(answer, now_ms)?);
    Ok(())
}

/// The answer to a transaction that only reads one value.
fn read(previous: Option<Item>) -> Answer {
    let version = previous.as_ref().map(|item| item.header.version);
    let existed = previous.is_some();
    Answer { held: true, steps: vec![Done { existed, previous, version, output: Output::Done }] }
}

/// The slot that a transaction may change.
pub(crate) fn written(txn: &Txn) -> Option<Slot> {
    let key = txn.is_write().then(|| txn.keys().next()).flatten();
    key.map(|key| Slot::of(key))
}

/// The same for an operation, if that is a transaction.
pub(crate) fn written_by(op: &Op) -> Option<Slot> {
    if let Op::Txn(txn) = op { written(txn) } else { None }
}

/// Remembers for WAIT how many replicas have what was written: a majority.
pub(crate) fn note_write(written: Option<Slot>, finish: &mut Finish<'_>) {
    note_write_in(finish.client.keyspace, written, finish);
}

/// The same for any keyspace.
pub(crate) fn note_write_in(keyspace: KeyspaceId, written: Option<Slot>, finish: &mut Finish<'_>) {
    let replicas = written.and_then(|slot| {
        let layout = finish.node.layout()?;
        let partition = layout.partition_of(keyspace, slot)?;
        Some(layout.replicas(partition).len())
    });
    match replicas.map(|replicas| replicas / 2 + 1) {
        Some(acked) if keyspace == finish.client.keyspace => finish.client.last_acked = acked,
        Some(acked) => drop(finish.client.acked_elsewhere.insert(keyspace, acked)),
        None => {}
    }
}

impl Call<'_, '_> {
    /// Whether the selected keyspace is strong.
    pub(crate) fn is_strong(&self) -> bool {
        self.client.is_strong(self.calls.node())
    }

    /// Whether transactions in the selected keyspace are limited to one slot.
    pub(crate) fn is_sharded(&self) -> bool {
        self.server.is_cluster()
            || self
                .calls
                .node()
                .layout()
                .is_none_or(|layout| layout.is_sharded(self.client.keyspace))
    }
}
