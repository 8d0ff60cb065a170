//! EVAL, FCALL and `redis.call`. A script that hits a limit is discarded whole; one that raises an error
//! keeps its earlier writes, as in Redis.

pub(crate) mod inquiries;
pub(crate) mod trace;

use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use kvorum_core::moves::OPEN_PREFIX;
use kvorum_core::{
    Access, Action, Denial, DeniedObject, Error, Frame, Refusal, RequestMemory, Txn, Verbs,
};
use kvorum_script::{
    Aborted, EntryPoint, Flags, Host, Interpreter, MAX_VARIABLES, Script, SharedInterpreter,
};

use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{CommandError, ErrorReply, Fault, Result, fail};
use crate::key_spec::KeySpec;
use crate::meter::{exceeded, over_limit};
use crate::plan::{Invocation, Plan};
use crate::runtime::Environment;
use crate::spec::{Kind, Run, Spec, row};

const WRITE: Kind =
    ("scripting", &["noscript", "stale", "skip_monitor", "may_replicate", "no_mandatory_keys"]);
const READ: Kind =
    ("scripting", &["readonly", "noscript", "stale", "skip_monitor", "no_mandatory_keys"]);
const WRITTEN: &[KeySpec] = &[KeySpec::counted(2, KeySpec::MODIFY)];
const READ_KEYS: &[KeySpec] = &[KeySpec::counted(2, KeySpec::READ)];

pub(super) const SPECS: &[Spec] = &[
    row(("eval", -3), WRITE, WRITTEN, eval, "Runs a Lua script."),
    row(("evalsha", -3), WRITE, WRITTEN, evalsha, "Runs a loaded Lua script."),
    row(("eval_ro", -3), READ, READ_KEYS, eval, "Runs a Lua script that only reads."),
    row(("evalsha_ro", -3), READ, READ_KEYS, evalsha, "Runs a loaded script that only reads."),
    row(("fcall", -3), WRITE, WRITTEN, fcall, "Calls a function."),
    row(("fcall_ro", -3), READ, READ_KEYS, fcall, "Calls a function that only reads."),
];

/// Commands of the front end, which a script is told exist.
const NOT_IN_SCRIPTS: &str = "acl asking auth client cluster command config debug discard exec \
    flushall function hello multi psubscribe pubsub punsubscribe quit readonly readwrite reset \
    script select slowlog ssubscribe subscribe sunsubscribe unsubscribe unwatch watch \
    commandlog lastsave latency monitor move role sentinel swapdb";

fn eval(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    run(db, args, kvorum_script::sha1(args.at(1)).as_bytes(), Some(args.at(1)), EntryPoint::Script)
}

fn evalsha(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let source = source(db, args.at(1));
    run(db, args, args.at(1), source.as_ref(), EntryPoint::Script)
}

fn fcall(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    const SHA_LEN: usize = 40;
    let Some((sha, name)) = args.at(1).split_at_checked(SHA_LEN) else {
        return fail("Function not found");
    };
    let source = source(db, args.at(1));
    run(db, args, sha, source.as_ref(), EntryPoint::Function(name))
}

/// The source that this command or an earlier step has carried under an id.
fn source(db: &mut Db<'_, '_>, id: &Bytes) -> Option<Bytes> {
    let scripts = &mut db.budget.scripts;
    scripts.extend(db.command.script.clone().map(|source| (id.clone(), source)));
    scripts.iter().rfind(|(known, _)| known == id).map(|(_, source)| source.clone())
}

fn run(
    db: &mut Db<'_, '_>,
    args: Args<'_>,
    sha: &[u8],
    source: Option<&Bytes>,
    entry: EntryPoint<'_>,
) -> Result<Frame> {
    let Ok(count) = usize::try_from(args.integer(2)?) else {
        return fail("Number of keys can't be negative");
    };
    let Some((keys, args)) = args.rest(3).split_at_checked(count) else {
        return fail("Number of keys can't be greater than number of args");
    };
    let source = source
        .ok_or_else(|| ErrorReply::new("NOSCRIPT", "No matching script. Please use EVAL."))?;
    let flags = match kvorum_script::flags(source) {
        // The front end knows the flags of a function, and has chosen the command by them.
        _ if entry != EntryPoint::Script => Flags { no_writes: !db.command.writes },
        Ok(flags) => flags,
        Err(error) => return Ok(Frame::Error(error.into())),
    };
    if !db.command.writes && !flags.no_writes && source.starts_with(b"#!") {
        return fail("Can not execute a script with write flag using *_ro command.");
    }
    // The interpreter may not read the clock during a short script, and MULTI can hold many.
    db.work(usize::MAX)?;
    let script = Script { sha, source, keys, args, entry };
    let writes = db.command.writes && !flags.no_writes;
    let runtime = &mut db.evaluation.environment.runtime;
    if entry != EntryPoint::Script
        && let Some(own) = runtime.libraries.interpreter(sha, source)
    {
        let mut interpreter = await_turn(db, &own)?;
        if let Some(suspender) = db.evaluation.environment.suspender {
            suspender.has_side_effects.store(true, Ordering::Relaxed);
        }
        return interpret(db, &mut interpreter, script, writes);
    }
    let mut interpreter = runtime.interpreter.take().unwrap_or_default();
    let result = interpret(db, &mut interpreter, script, writes);
    db.evaluation.environment.runtime.interpreter = Some(interpreter);
    result
}

/// Locks the interpreter of a library with variables. Lua cannot roll those back, so the call runs only
/// where it need not start again: as a task in the order of the writes, and not beside a move.
fn await_turn<'i>(
    db: &mut Db<'_, '_>,
    own: &'i SharedInterpreter,
) -> Result<MutexGuard<'i, Interpreter>, CommandError> {
    let Environment { runtime, suspender, .. } = &db.evaluation.environment;
    let suspender = *suspender;
    let is_ordered_task = suspender.is_some() && db.evaluation.wall_ms == 0;
    if !is_ordered_task && runtime.stopwatch.is_some() && !runtime.is_last_resort {
        return Err(CommandError::Slow);
    }
    db.evaluation.check_no_move(db.keyspace, OPEN_PREFIX)?;
    loop {
        match own.try_lock() {
            Ok(interpreter) => return Ok(interpreter),
            // A call in another partition has it. The time limits of both bound the wait.
            Err(_) if suspender.is_some_and(|suspender| (suspender.suspend)()) => {}
            Err(_) => return Err(CommandError::Slow),
        }
    }
}

fn interpret(
    db: &mut Db<'_, '_>,
    interpreter: &mut Interpreter,
    script: Script<'_>,
    writes: bool,
) -> Result<Frame> {
    interpreter.set_seed(db.random(u64::MAX));
    interpreter.set_memory(&db.evaluation.environment.runtime.memory);
    interpreter.set_clock(db.evaluation.environment.runtime.stopwatch);
    let overdue = db.meter().overdue();
    let has_clock = overdue.is_some();
    let suspend = db.evaluation.environment.suspender.map(|suspender| suspender.suspend);
    let mut host = Caller { writes, db, abort: None };
    let result = interpreter.run_suspendable(script, &mut host, overdue, suspend);
    let memory = &host.db.evaluation.environment.runtime.memory;
    result.map_err(|aborted| {
        Fault::Abort(host.abort.unwrap_or_else(|| match aborted {
            Aborted::Memory => over_limit("allocates", memory.limits().script),
            Aborted::Exhausted => RequestMemory::EXHAUSTED.into(),
            Aborted::Reply => over_limit("returns", memory.limits().reply),
            Aborted::Variables => Error::invalid(format!(
                "the library's variables take more than {MAX_VARIABLES} bytes, and start anew; keep the data in keys"
            ))
            .into(),
            Aborted::Time if has_clock => CommandError::Slow,
            Aborted::Time | Aborted::ByHost => exceeded("runs too many instructions"),
        }))
    })
}

/// Why a script may not make a call.
enum Rejection {
    Invalid(ErrorReply),
    /// The user may not run this command.
    Command(&'static str),
    /// The user lacks a permission on a key.
    Access(Denial),
}

/// Runs the commands of a script.
struct Caller<'d, 'e, 'a> {
    db: &'d mut Db<'e, 'a>,
    writes: bool,
    abort: Option<CommandError>,
}

impl Host for Caller<'_, '_, '_> {
    fn call(&mut self, args: Vec<Bytes>) -> Option<Frame> {
        let result = match inquiries::find(Args(&args)) {
            Some(name) if self.is_denied(name) => Err(self.reject(Rejection::Command(name)).into()),
            Some(name) => {
                trace::record(self.db, &args);
                inquiries::answer(self.db, name, Args(&args))
            }
            None => {
                let words = self.db.trace.is_some().then(|| args.clone());
                let planned = self.plan(args).map_err(|rejection| self.reject(rejection));
                if let (Ok(_), Some(words)) = (&planned, words) {
                    trace::record(self.db, &words);
                }
                planned.map_err(Fault::from).and_then(|plan| self.execute(plan))
            }
        };
        match result {
            Ok(frame) => Some(frame),
            Err(Fault::Reply(error)) => Some(error.into()),
            Err(Fault::Abort(error)) => {
                self.abort = Some(error);
                None
            }
        }
    }

    fn may_call(&mut self, args: Vec<Bytes>) -> Option<bool> {
        if let Some(name) = inquiries::find(Args(&args)) {
            return Some(!self.is_denied(name));
        }
        super::find(&args)?;
        Some(!matches!(self.plan(args), Err(Rejection::Command(_) | Rejection::Access(_))))
    }
}

impl Caller<'_, '_, '_> {
    fn plan(&self, args: Vec<Bytes>) -> Result<Plan, Rejection> {
        let invalid = |text| Rejection::Invalid(ErrorReply::err(text));
        let not_allowed = || invalid("This Redis command is not allowed from script");
        let name = Args(&args).at(0);
        let spec = match super::find(&args) {
            Some(spec) if !matches!(spec.run, Run::Subcommands(_)) => spec,
            None if NOT_IN_SCRIPTS.split(' ').any(|known| is(name, known)) => {
                return Err(not_allowed());
            }
            _ => return Err(invalid("Unknown Redis command called from script")),
        };
        if !spec.takes(args.len()) {
            return Err(invalid("Wrong number of args calling Redis command from script"));
        }
        if spec.has("noscript") {
            return Err(not_allowed());
        }
        if self.is_denied(spec.name) {
            return Err(Rejection::Command(spec.name));
        }
        if !self.writes && spec.writes() {
            return Err(invalid("Write commands are not allowed from read-only scripts."));
        }
        let now_ms = self.db.now_ms();
        let runtime = &self.db.evaluation.environment.runtime;
        let max_value = runtime.memory.max_value();
        let invocation = Invocation { args, now_ms, max_value, reads_ranges: true };
        let plan = spec.plan(invocation).map_err(Rejection::Invalid)?;
        if let Some(Access { keyspace, permissions, .. }) = self.db.command.access.as_deref() {
            permissions.check_command(keyspace, &plan.txn).map_err(Rejection::Access)?;
            // Whatever a script writes may depend on what it has read.
            for key in keys(&plan.txn).filter(|_| spec.writes()) {
                permissions.check_key(keyspace, key, Verbs::TXN).map_err(Rejection::Access)?;
            }
        }
        Ok(plan)
    }

    fn is_denied(&self, name: &str) -> bool {
        self.db.command.access.as_ref().is_some_and(|access| access.denies(name))
    }

    /// The error that the script gets. Denials are also reported with its reply.
    fn reject(&mut self, rejection: Rejection) -> ErrorReply {
        match rejection {
            Rejection::Invalid(error) => error,
            Rejection::Access(denial) => self.db.deny(&denial, true),
            Rejection::Command(name) => {
                self.db.report_denial(DeniedObject::Command(name.to_owned()), true);
                let text = format!(
                    "this user has no permissions to run the {name:?} command; this call was not executed"
                );
                ErrorReply::new("NOPERM", text)
            }
        }
    }

    fn execute(&mut self, Plan { mut txn, render }: Plan) -> Result<Frame> {
        let db = &mut *self.db;
        // The leader has noted the use of the declared keys.
        for key in
            txn.used_keys().filter(|key| db.command.keys.iter().take(8).all(|(own, _)| own != *key))
        {
            let time_ms = db.evaluation.time_ms().max(db.evaluation.wall_ms);
            db.evaluation.environment.runtime.uses(db.keyspace).touch(key, time_ms);
        }
        let home = db.budget.script_home.take();
        let is_watched = home.is_some();
        db.budget.script_home.set(home);
        if db.slot.is_some() || is_watched {
            keys(&txn).try_for_each(|key| db.locate(key).map(drop))?;
        }
        if txn.command().is_some()
            && let Some(Action::Command(mut command)) = txn.then.pop().map(|step| step.action)
        {
            Arc::make_mut(&mut command).access.clone_from(&db.command.access);
            return Ok(db.nested(&command)?);
        }
        db.meter().next_command()?;
        let offset = db.evaluation.environment.offset;
        offset.translate_txn(&mut txn);
        // Values go to the script, not into the reply.
        let returned = std::mem::take(&mut db.budget.returned);
        let mut answer = db.evaluation.within(db.keyspace, &txn, db.budget)?;
        db.budget.returned = returned;
        if !txn.is_write() {
            answer.steps.iter().for_each(|done| db.budget.stats.count_lookup(done.existed));
        }
        if let Some((_, Refusal::TooLong)) = answer.first_refusal() {
            return Err(exceeded("writes more string bytes than one request may").into());
        }
        db.check_effects()?;
        db.work(txn.weight())?;
        offset.translate_answer(&mut answer);
        Ok(render(answer, db.now_ms())?)
    }
}

/// The keys of a transaction, without one that only routes it.
fn keys(txn: &Txn) -> impl Iterator<Item = &Bytes> {
    let is_keyless = txn.command().is_some_and(|command| command.keys.is_empty());
    txn.keys().filter(move |_| !is_keyless)
}

#[cfg(test)]
mod tests;
