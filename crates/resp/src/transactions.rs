//! MULTI, EXEC, DISCARD, WATCH, UNWATCH: commands that are executed together or not at all.
//!
//! In a strong keyspace, commands after MULTI are planned and queued; EXEC merges their
//! transactions into one, with a comparison per watched key. An eventual keyspace executes none of
//! them. Clients pipeline MULTI, the commands and EXEC, so refusing only MULTI would run the
//! commands one by one. Instead MULTI opens a transaction in which every command is refused, and
//! EXEC reports it as discarded, as redis-server does after an error.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_commands::{Plan, Render};
use kvorum_core::{
    Action, Answer, Compare, Condition, Done, Error, Frame, Keyspace, KeyspaceId, Layout, Op,
    Outcome, Output, Reply, RequestLimits, Reservation, Slot, Step as TxnStep, Txn, limits,
};

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::database::unassigned_number;
use crate::deferred::Deferred;
use crate::error::{ErrorReply, layout_unknown, unexpected};
use crate::meters::Lookups;
use crate::plan::{self, note_write, written};
use crate::postponed::{self, Diversion};
use crate::queue::{Calls, Finish, Job};
use crate::table::Command;
use crate::{acl, dispatch, flush_log, pause, strong_only};

/// What a queued command takes beside its keys and values, in bytes.
const QUEUED_OVERHEAD: usize = 384;
/// Keys that a connection may watch.
const MAX_WATCHED: usize = limits::MAX_TXN_OPS / 2;

/// A longer watched key counts as a part of an unfinished request.
const SHORT_KEY: usize = 256;

/// A transaction between MULTI and EXEC.
#[derive(Default)]
pub(crate) struct Transaction {
    queued: Vec<Queued>,
    /// The row of each of them.
    rows: Vec<&'static Command>,
    /// A pause of writes holds one of them.
    writes: bool,
    /// The slot of its keys in a sharded keyspace, once there is one.
    slot: Option<Slot>,
    /// Comparisons and steps.
    operations: usize,
    bytes: usize,
    /// The scripts whose source an earlier step carries, and whether that step may write.
    scripts: BTreeSet<(Bytes, bool)>,
    /// The names of its commands, which EXEC checks again: the user's rules may have changed.
    names: BTreeSet<&'static str>,
    pub(crate) deferred: Deferred,
    has_postponed: bool,
    /// A command could not be queued: nothing will be executed.
    aborted: bool,
    /// Empty while it is within the small limits.
    memory: Reservation,
    /// Its memory while it is not large.
    unfinished: Reservation,
}

/// A command that waits for EXEC.
enum Queued {
    /// A part of the transaction.
    Plan(Plan),
    /// It touches no data; its reply is encoded.
    Said(Bytes),
    Postponed(Vec<Arg>),
    /// It is wrong in itself, which redis-server finds only when it executes it.
    Wrong(ErrorReply),
}

/// A watched key.
pub(crate) struct Watched {
    pub(crate) keyspace: KeyspaceId,
    /// SWAPDB counts as a change of all keys.
    pub(crate) is_swapped: bool,
    /// Holds until the key changes.
    unchanged: Compare,
    pub(crate) memory: Reservation,
}

impl Watched {
    /// Follows an unassigned database to the keyspace that was created for it.
    pub(crate) fn follow(&mut self, layout: &Layout) {
        if let Some(created) =
            unassigned_number(self.keyspace).and_then(|number| layout.database(number))
        {
            self.keyspace = created.id;
        }
    }
}

/// Whether a command does in a transaction what it does elsewhere.
pub(crate) fn passes(command: &Command) -> bool {
    matches!(command.name, "multi" | "exec" | "discard" | "watch" | "reset" | "quit")
}

/// Whether a command touches no data, so that its reply can be made at once.
pub(crate) fn is_said_at_once(command: &Command) -> bool {
    matches!(
        command.name,
        "ping"
            | "echo"
            | "time"
            | "unwatch"
            | "client|id"
            | "client|getname"
            | "config|get"
            | "config|set"
            | "script|load"
            | "script|exists"
            | "info"
            | "role"
            | "lastsave"
            | "client|getredir"
            | "client|trackinginfo"
            | "function|list"
            | "function|dump"
    ) || command.name.starts_with("pubsub|")
}

/// `MULTI`
pub(crate) fn multi(call: &mut Call<'_, '_>) -> Handled {
    if call.client.transaction.is_some() {
        return Err(ErrorReply::err("MULTI calls can not be nested"));
    }
    let memory = call.calls.node().request_memory().reservation();
    let unfinished = memory.memory().unfinished().reservation();
    call.client.transaction = Some(Transaction { memory, unfinished, ..Transaction::default() });
    call.simple("OK")
}

/// Keeps a command for EXEC.
pub(crate) fn queue(call: &mut Call<'_, '_>) -> Handled {
    // Planning takes the arguments away.
    let writes = pause::is_write(call.command, call.args, call.server, call.calls.node());
    let queued = understood(call);
    let sharded = call.is_sharded();
    let Some(transaction) = &mut call.client.transaction else {
        return Err(ErrorReply::incomplete());
    };
    if let Err(error) = queued.and_then(|queued| transaction.add(queued, sharded)) {
        transaction.abort();
        return Err(error);
    }
    transaction.names.insert(call.command.name);
    if !transaction.aborted {
        transaction.rows.push(call.command);
        transaction.writes |= writes;
    }
    call.simple("QUEUED")
}

fn understood(call: &mut Call<'_, '_>) -> Result<Queued, ErrorReply> {
    if !call.is_strong() {
        return Err(strong_only::in_transaction(call));
    }
    let transaction = call.client.transaction.as_ref();
    // It would run as the user before.
    if transaction.is_some_and(|transaction| transaction.names.contains("auth")) {
        return Err(ErrorReply::err("AUTH must be the last command of a transaction"));
    }
    let follows_postponed = transaction.is_some_and(|transaction| transaction.has_postponed);
    if postponed::is_postponed(call.command)
        || follows_postponed && postponed::observes(call.command)
    {
        return Ok(Queued::Postponed(call.args.to_vec()));
    }
    if is_said_at_once(call.command) {
        let before = call.reply.take();
        let handled = dispatch::execute(call);
        let said = call.reply.take();
        call.reply.encoded(&before);
        return Ok(handled.map_or_else(Queued::Wrong, |_| Queued::Said(said)));
    }
    if call.command.spec.is_none_or(|spec| matches!(spec.run, kvorum_commands::Run::Subcommands(_)))
    {
        return Err(ErrorReply::err("Command not allowed inside a transaction"));
    }
    Ok(plan::plan(call).map_or_else(Queued::Wrong, Queued::Plan))
}

/// Whether a transaction is one step without comparisons.
fn is_one_step(txn: &Txn) -> bool {
    txn.compare.is_empty() && txn.then.len() == 1 && txn.otherwise.is_empty()
}

/// Whether a step is a command that declares no keys, and so can run in any slot.
fn is_keyless(step: &TxnStep) -> bool {
    matches!(&step.action, Action::Command(command) if command.keys.is_empty())
}

impl Transaction {
    pub(crate) const fn is_large(&self) -> bool {
        self.memory.bytes() > 0
    }

    /// What it holds while it is not large.
    pub(crate) const fn unfinished(&self) -> &Reservation {
        &self.unfinished
    }

    /// How many commands it holds.
    pub(crate) const fn commands(&self) -> usize {
        self.queued.len()
    }

    pub(crate) const fn changes_anything(&self) -> bool {
        self.writes && !self.aborted
    }

    fn add(&mut self, mut queued: Queued, sharded: bool) -> Result<(), ErrorReply> {
        let mut bytes = 64 + if let Queued::Said(reply) = &queued { reply.len() } else { 0 };
        if let Queued::Postponed(args) = &queued {
            self.has_postponed = true;
            bytes += args.iter().map(|arg| arg.len() + size_of::<Arg>()).sum::<usize>();
        }
        if let Queued::Plan(Plan { txn, .. }) = &mut queued {
            self.share_script(txn);
            let differs = |slot| *self.slot.get_or_insert(slot) != slot;
            let has_keys = !txn.then.first().is_some_and(is_keyless);
            if sharded && has_keys && txn.keys().map(|key| Slot::of(key)).any(differs) {
                return Err(ErrorReply::from(Error::CrossSlot));
            }
            // What is more than a step becomes a transaction that is a step.
            self.operations += txn.operations() + usize::from(!is_one_step(txn));
            bytes += txn.weight();
        }
        self.bytes += bytes;
        let bytes = self.bytes + self.deferred.bytes();
        let memory = self.memory.memory();
        let RequestLimits { arguments: most, argument_bytes, .. } = *memory.limits();
        if self.operations > most || self.queued.len() >= most {
            let text = format!(
                "a transaction has at most {most} steps and comparisons; this command exceeds \
                 that, and EXEC will execute nothing"
            );
            return Err(ErrorReply::err(text));
        }
        if bytes > argument_bytes {
            let text = format!(
                "a transaction holds at most {argument_bytes} bytes (see request_memory); this command exceeds that, and \
                 EXEC will execute nothing"
            );
            return Err(ErrorReply::err(text));
        }
        if self.aborted {
            self.deferred = Deferred::default();
        } else {
            let small = RequestLimits::SMALL;
            let held = bytes + self.queued.len() * QUEUED_OVERHEAD;
            if bytes > small.argument_bytes || self.queued.len() > small.arguments {
                self.memory.resize(held)?;
                self.unfinished.force(0);
            } else {
                self.unfinished.resize_unfinished(held)?;
            }
            self.queued.push(queued);
        }
        Ok(())
    }

    /// Removes the source of a script that an earlier step carries.
    fn share_script(&mut self, txn: &mut Txn) {
        if let [TxnStep { action: Action::Command(command), .. }] = &mut *txn.then
            && let (Some(_), Some(sha), false) =
                (&command.script, command.args.get(1), self.aborted)
            && !self.scripts.insert((sha.clone(), command.writes))
        {
            Arc::make_mut(command).script = None;
        }
    }

    /// Nothing of it will be executed.
    pub(crate) fn abort(&mut self) {
        self.aborted = true;
        self.queued = Vec::new();
        self.rows = Vec::new();
        self.deferred = Deferred::default();
        self.memory.force(0);
        self.unfinished.force(0);
    }
}

/// `EXEC`
pub(crate) fn exec(call: &mut Call<'_, '_>) -> Handled {
    let transaction = call.client.transaction.take();
    let transaction = transaction.ok_or_else(|| ErrorReply::err("EXEC without MULTI"))?;
    let watched = std::mem::take(&mut call.client.watched);
    if let Some(error) = call.client.missing_keyspace() {
        return Err(error.into());
    }
    if call.calls.node().layout().is_none() {
        return Err(layout_unknown());
    }
    if !call.is_strong() {
        let text = format!(
            "Transaction discarded because of previous errors: a transaction needs a strong \
             keyspace; this keyspace is eventual: {}send the commands one by one; nothing was \
             executed",
            strong_only::selection(call),
        );
        return Err(ErrorReply { code: "EXECABORT", text: text.into() });
    }
    if transaction.aborted {
        let text = "Transaction discarded because of previous errors.";
        return Err(ErrorReply { code: "EXECABORT", text: text.into() });
    }
    transaction.names.iter().try_for_each(|name| acl::check_name(call.calls.principal, name))?;
    if watched.iter().any(|watched| watched.is_swapped) {
        call.reply.null_array();
        return Ok(Step::Replied);
    }
    if let Some(other) = watched.iter().find(|watched| watched.keyspace != call.client.keyspace) {
        // A restore has replaced the keyspace, and so modified the watched keys.
        let is_gone =
            |layout: Arc<Layout>| layout.keyspace(other.keyspace).is_none_or(Keyspace::is_staging);
        if unassigned_number(other.keyspace).is_none()
            && call.calls.node().layout().is_some_and(is_gone)
        {
            call.reply.null_array();
            return Ok(Step::Replied);
        }
        let text = "Transaction discarded because keys of another keyspace are watched.";
        return Err(ErrorReply { code: "EXECABORT", text: text.into() });
    }
    // The router reserves the memory from here on.
    drop(transaction.memory);
    let compare = watched.into_iter().map(|watched| watched.unchanged).collect();
    let mut txn = Txn { compare, large_reply: true, ..Txn::default() };
    let mut parts = Vec::with_capacity(transaction.queued.len());
    for queued in transaction.queued {
        parts.push(match queued {
            Queued::Said(said) => Part::Said(said),
            Queued::Postponed(args) => Part::Postponed(args),
            Queued::Wrong(error) => Part::Wrong(error),
            Queued::Plan(Plan { txn: own, render }) => {
                let part = if is_one_step(&own) { Part::Step(render) } else { Part::Txn(render) };
                append(&mut txn, own);
                part
            }
        });
    }
    if txn.calls_function() && !call.server.functions.get(call.calls.node())?.rebind(&mut txn) {
        let text =
            "Transaction discarded because a function was deleted or its flags have changed.";
        return Err(ErrorReply { code: "EXECABORT", text: text.into() });
    }
    route_keyless(&mut txn);
    let Some(slot) = txn.keys().next().map(|key| Slot::of(key)) else {
        for (row, part) in transaction.rows.iter().zip(&parts) {
            if !matches!(part, Part::Postponed(_)) {
                call.server.meters.executed(row, 1, 0, matches!(part, Part::Wrong(_)));
            }
        }
        transaction.deferred.apply(call.server, call.calls.node());
        return say_at_once(parts, call);
    };
    if call.is_sharded() && txn.keys().any(|key| Slot::of(key) != slot) {
        return Err(ErrorReply::from(Error::CrossSlot));
    }
    call.calls.check(call.client.keyspace, |permissions, keyspace| {
        permissions.check_transaction(keyspace, &txn)
    })?;
    call.slot = Some(slot);
    let written = written(&txn);
    let flush = flush_log::action_of(&txn, call);
    call.calls.submit(call.client.aim(call.calls.node()), Op::Txn(txn), 0);
    let Transaction { rows, deferred, has_postponed, .. } = transaction;
    // Later commands must see the deferred effects, which are applied with the reply.
    let step = if deferred.is_empty() && !has_postponed { Step::Job } else { Step::Barrier };
    let job = Box::new(Exec { parts, rows, deferred, written, outcome: None });
    Ok(step(flush_log::logged_if(call, flush, job)))
}

/// Adds the transaction of one command as the next step.
fn append(txn: &mut Txn, own: Txn) {
    if is_one_step(&own) {
        txn.then.extend(own.then);
    } else {
        let key = own.keys().next().cloned().unwrap_or_default();
        txn.then.push(TxnStep::new(key, Action::Txn(Box::new(own))));
    }
}

/// Routes the commands that declare no keys by the first key of the transaction.
fn route_keyless(txn: &mut Txn) {
    let steps = txn.then.iter().filter(|step| !is_keyless(step)).map(|step| &step.key);
    if let Some(key) = steps.chain(txn.compare.iter().map(|compare| &compare.key)).next().cloned() {
        txn.then.iter_mut().filter(|step| is_keyless(step)).for_each(|step| step.key = key.clone());
    }
}

/// Replies to a transaction that touches no data.
fn say_at_once(parts: Vec<Part>, call: &mut Call<'_, '_>) -> Handled {
    call.reply.array(parts.len());
    let mut diversion = Diversion::default();
    for part in parts {
        match part {
            Part::Said(said) => call.reply.encoded(&said),
            Part::Postponed(args) => diversion.postpone(args, call.reply),
            Part::Wrong(error) => {
                call.server.meters.error(error.code);
                call.reply.error(error.code, &error.text);
            }
            Part::Step(_) | Part::Txn(_) => call.reply.frame(&ErrorReply::incomplete().into()),
        }
    }
    call.client.rest_of_exec = diversion.end(call.reply);
    Ok(Step::Replied)
}

/// A command of a transaction that is executed.
enum Part {
    /// It is the next step.
    Step(Render),
    /// It is a transaction, which is the next step.
    Txn(Render),
    Said(Bytes),
    Postponed(Vec<Arg>),
    Wrong(ErrorReply),
}

/// A transaction while it is executed.
struct Exec {
    parts: Vec<Part>,
    rows: Vec<&'static Command>,
    deferred: Deferred,
    /// The slot that it may change.
    written: Option<Slot>,
    outcome: Option<Outcome<Reply>>,
}

impl Job for Exec {
    fn answer(&mut self, _: u32, outcome: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        self.outcome = Some(outcome);
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        let answer = match self.outcome.ok_or_else(ErrorReply::incomplete)?? {
            Reply::Txn(answer) => answer,
            other => return Err(unexpected(&other)),
        };
        finish.principal.note_denials(&answer);
        let Answer { held, steps } = answer;
        if !held {
            finish.out.null_array();
            return Ok(());
        }
        self.deferred.apply(finish.server, finish.node);
        note_write(self.written, finish);
        let mut steps = steps.into_iter();
        let now_ms = finish.node.now().wall_ms;
        finish.out.array(self.parts.len());
        let mut lookups = Lookups::default();
        let mut diversion = Diversion::default();
        for (part, row) in self.parts.into_iter().zip(self.rows) {
            let mut render_with = |render: Render, answer: Answer| {
                if row.counts_lookups {
                    lookups.count_steps(&answer);
                }
                render(answer, now_ms)
            };
            let rendered = match part {
                Part::Wrong(error) => Err(error),
                Part::Said(said) => {
                    finish.out.encoded(&said);
                    finish.server.meters.executed(row, 1, 0, false);
                    continue;
                }
                Part::Postponed(args) => {
                    diversion.postpone(args, finish.out);
                    // What is diverted cannot be streamed.
                    finish.is_large = false;
                    continue;
                }
                Part::Step(render) => match steps.next() {
                    Some(done) => render_with(render, Answer { held: true, steps: vec![done] }),
                    None => Err(ErrorReply::incomplete()),
                },
                Part::Txn(render) => match steps.next().map(|done| done.output) {
                    Some(Output::Txn(answer)) => render_with(render, *answer),
                    _ => Err(ErrorReply::incomplete()),
                },
            };
            finish.frame(rendered.unwrap_or_else(Frame::from));
            // The time belongs to EXEC, and a failure to the command.
            finish.server.meters.executed(row, 1, 0, std::mem::take(&mut finish.has_failed));
        }
        // A later transaction without data may have left its rest already, but only if this one has none.
        finish.client.rest_of_exec.extend(diversion.end(finish.out));
        finish.server.meters.looked_up(lookups);
        Ok(())
    }
}

/// `DISCARD`
pub(crate) fn discard(call: &mut Call<'_, '_>) -> Handled {
    if call.client.transaction.take().is_none() {
        return Err(ErrorReply::err("DISCARD without MULTI"));
    }
    call.client.watched.clear();
    call.simple("OK")
}

/// `UNWATCH`
pub(crate) fn unwatch(call: &mut Call<'_, '_>) -> Handled {
    // A queued one would run after EXEC has compared the watched keys.
    if call.client.transaction.is_none() {
        call.client.watched.clear();
    }
    call.simple("OK")
}

/// `WATCH key [key …]`: the commands behind it wait until the versions of the keys are known.
pub(crate) fn watch(call: &mut Call<'_, '_>) -> Handled {
    if call.client.transaction.is_some() {
        return Err(ErrorReply::err("WATCH inside MULTI is not allowed"));
    }
    if !call.is_strong() {
        return Err(strong_only::command(call));
    }
    // The first comparison of a key fails whenever a later one would.
    let watched = call.client.watched.iter().filter(|one| one.keyspace == call.client.keyspace);
    let mut known: BTreeSet<Bytes> = watched.map(|one| one.unchanged.key.clone()).collect();
    let mut keys = Vec::new();
    for at in 1..call.args.len() {
        let key = call.key(at)?;
        keys.extend(known.insert(key.clone()).then_some(key));
        if call.client.watched.len() + keys.len() > MAX_WATCHED {
            let text = format!("a connection watches at most {MAX_WATCHED} keys; none was added");
            return Err(ErrorReply::err(text));
        }
    }
    if keys.is_empty() {
        return call.simple("OK");
    }
    let mut memory = call.calls.node().request_memory().unfinished().reservation();
    memory.resize(keys.iter().map(|key| counted_len(key)).sum())?;
    let aim = call.client.aim(call.calls.node());
    for (part, key) in (0..).zip(&keys) {
        let txn = Txn::always(TxnStep::new(key.clone(), Action::Watch));
        call.calls.submit(aim, Op::Txn(txn), part);
    }
    let open = keys.len();
    Ok(Step::Barrier(Box::new(Watch {
        keyspace: aim.keyspace,
        keys,
        unchanged: Vec::new(),
        open,
        failure: None,
        memory,
    })))
}

const fn counted_len(key: &[u8]) -> usize {
    if key.len() > SHORT_KEY { key.len() } else { 0 }
}

/// A WATCH while it asks for the versions of its keys.
struct Watch {
    keyspace: KeyspaceId,
    keys: Vec<Bytes>,
    unchanged: Vec<Compare>,
    open: usize,
    failure: Option<ErrorReply>,
    memory: Reservation,
}

impl Watch {
    /// The comparison that holds until key number `part` changes.
    fn comparison(&self, part: u32, outcome: Outcome<Reply>) -> Result<Compare, ErrorReply> {
        let reply = outcome?;
        let Reply::Txn(answer) = &reply else { return Err(unexpected(&reply)) };
        let condition = match *answer.steps {
            [Done { existed: true, version: Some(version), .. }] => Condition::Version(version),
            [Done { version: Some(position), .. }] => Condition::AbsentSince(position),
            _ => return Err(ErrorReply::incomplete()),
        };
        let key = self.keys.get(part as usize).ok_or_else(ErrorReply::incomplete)?.clone();
        Ok(Compare { key, condition })
    }
}

impl Job for Watch {
    fn answer(&mut self, part: u32, outcome: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        self.open -= 1;
        match self.comparison(part, outcome) {
            Ok(compare) => self.unchanged.push(compare),
            Err(error) => self.failure = Some(error),
        }
        self.open == 0
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        let keyspace = self.keyspace;
        let watched = self.unchanged.into_iter().map(|unchanged| {
            let mut memory = self.memory.memory().reservation();
            memory.force(counted_len(&unchanged.key));
            Watched { keyspace, is_swapped: false, unchanged, memory }
        });
        finish.client.watched.extend(watched);
        finish.out.simple("OK");
        Ok(())
    }
}
