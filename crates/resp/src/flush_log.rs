//! Logs every flush with the time that `kvorum backup restore --at` needs to undo it.
//!
//! A restore applies the changes up to and including a millisecond. So the logged time is the
//! millisecond before the flush's own version, whichever clock stamped that, and the flush waits
//! for a new millisecond, so that no write acknowledged before it shares its own.

use std::collections::BTreeMap;
use std::sync::Mutex;

use kvorum_auth::Erasure;
use kvorum_core::{
    Action, Answer, Command, Executed, KeyspaceId, Outcome, Output, Reply, Txn, Verbs, Version,
};

use crate::call::Call;
use crate::clients::lock;
use crate::database::name_of;
use crate::error::ErrorReply;
use crate::queue::{Calls, Finish, Job};

/// A version further ahead of this node's clock is in log time, which a restore does not compare.
const MAX_SKEW_MS: u64 = 100;
/// The action of a script that flushes.
const SCRIPT: &str = "script with FLUSHDB";
/// The action of a script that does not name FLUSHDB, and whose answer is lost.
const UNANSWERED_SCRIPT: &str = "script that may flush";
const FLUSHDB: &[u8] = b"flushdb";
/// When so many sources have been searched, the results are forgotten.
const MAX_SEARCHED: usize = 4096;

/// Whether the sources of recent scripts and libraries name FLUSHDB, by their SHA-1 in hex.
#[derive(Default)]
pub(crate) struct SearchedSources(Mutex<BTreeMap<[u8; 40], bool>>);

impl SearchedSources {
    fn names_flush(&self, Command { args, script, .. }: &Command) -> bool {
        let sha = args.get(1).and_then(|id| id.first_chunk());
        let Some((sha, source)) = sha.zip(script.as_ref()) else { return false };
        let mut searched = lock(&self.0);
        if searched.len() >= MAX_SEARCHED {
            searched.clear();
        }
        *searched.entry(*sha).or_insert_with(|| source.windows(FLUSHDB.len()).any(is_flush))
    }
}

fn is_flush(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(FLUSHDB)
}

/// How a transaction may flush the selected keyspace.
#[derive(Clone, Copy)]
pub(crate) enum Suspicion {
    /// It holds FLUSHDB, or a script that names it.
    Named(&'static str),
    /// It holds another script, which may assemble the name as it runs.
    Script,
}

/// Logs the intent to flush these keyspaces, and makes the job log its outcome. Its calls must not have started.
pub(crate) fn logged(
    call: &mut Call<'_, '_>,
    action: &'static str,
    keyspaces: &[KeyspaceId],
    job: Box<dyn Job>,
) -> Box<dyn Job> {
    if let Some(pause) = call.calls.node().clock_resolution() {
        call.calls.pause(pause);
    }
    let entry = Entry::new(&call.calls, action, keyspaces);
    entry.erasure.log_intent();
    Box::new(Logged { job, entry })
}

/// The job of a transaction, [`logged`] if [`action_of`] has found a flush in it.
pub(crate) fn logged_if(
    call: &mut Call<'_, '_>,
    suspicion: Option<Suspicion>,
    job: Box<dyn Job>,
) -> Box<dyn Job> {
    let keyspace = call.client.keyspace;
    match suspicion {
        None => job,
        Some(Suspicion::Named(action)) => logged(call, action, &[keyspace], job),
        Some(Suspicion::Script) => {
            let erasure =
                may_flush(call).then(|| erasure_of(&call.calls, UNANSWERED_SCRIPT, &[keyspace]));
            Box::new(Watched { job, keyspace, unanswered: Unanswered(erasure) })
        }
    }
}

/// How a transaction may flush the selected keyspace, if it may. A script's calls are known only to the
/// leader, so it counts as named if its source or an argument says FLUSHDB and its user may flush.
pub(crate) fn action_of(txn: &Txn, call: &Call<'_, '_>) -> Option<Suspicion> {
    let mut has_script = false;
    let named = txn.then.iter().find_map(|step| {
        let Action::Command(command) = &step.action else { return None };
        let is_script = command.writes && command.is_script();
        let names_flush = || {
            command.args.iter().any(|arg| is_flush(arg))
                || call.server.searched_sources.names_flush(command)
        };
        has_script |= is_script;
        match &**command.args.first()? {
            FLUSHDB => Some("FLUSHDB"),
            _ if is_script && names_flush() && may_flush(call) => Some(SCRIPT),
            _ => None,
        }
    });
    named.map(Suspicion::Named).or(has_script.then_some(Suspicion::Script))
}

fn may_flush(call: &Call<'_, '_>) -> bool {
    let name = name_of(call.client.keyspace, call.calls.node().layout().as_deref());
    name.is_some_and(|name| call.calls.principal.identity().may(&name, b"", Verbs::ADMIN))
}

/// An erasure by this client that starts now.
fn erasure_of(calls: &Calls<'_, '_>, action: &'static str, keyspaces: &[KeyspaceId]) -> Erasure {
    let layout = calls.node().layout();
    Erasure {
        author: calls.principal.author(),
        action,
        keyspaces: keyspaces.iter().filter_map(|id| name_of(*id, layout.as_deref())).collect(),
        before_ms: calls.now().wall_ms,
    }
}

/// Whether the leader reports a flush by a command of the transaction.
fn has_flushed(answer: &Answer) -> bool {
    answer.steps.iter().any(|step| matches!(&step.output, Output::Command(reply) if reply.flushed))
}

/// A script that is logged if its answer reports a flush, or if its outcome stays unknown.
struct Watched {
    job: Box<dyn Job>,
    keyspace: KeyspaceId,
    unanswered: Unanswered,
}

/// The flush that a script may have made, until its outcome is known. Is logged when it is dropped, so
/// also if the client disconnects first.
struct Unanswered(Option<Erasure>);

impl Drop for Unanswered {
    fn drop(&mut self) {
        if let Some(erasure) = &self.0 {
            erasure.log_outcome(Some(Executed::Unknown));
        }
    }
}

impl Job for Watched {
    fn answer(&mut self, part: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        if matches!(&outcome, Ok(Reply::Txn(answer)) if has_flushed(answer)) {
            let mut entry = Entry::new(calls, SCRIPT, &[self.keyspace]);
            entry.observe(&outcome, calls.now().wall_ms);
            entry.answered = true;
            drop(entry);
        }
        if !matches!(&outcome, Err(error) if error.executed() == Executed::Unknown) {
            self.unanswered.0 = None;
        }
        self.job.answer(part, outcome, calls)
    }

    fn key_bytes(&self) -> usize {
        self.job.key_bytes()
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        self.job.reply(finish)
    }
}

struct Logged {
    job: Box<dyn Job>,
    entry: Entry,
}

impl Job for Logged {
    fn answer(&mut self, part: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        self.entry.observe(&outcome, calls.now().wall_ms);
        self.entry.answered = self.job.answer(part, outcome, calls);
        self.entry.answered
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        let Logged { job, mut entry } = *self;
        let replied = job.reply(finish);
        entry.failed |= replied.is_err();
        replied
    }
}

/// Is logged when it is dropped, so also if the client disconnects first.
struct Entry {
    /// With the time at which the command started on this node.
    erasure: Erasure,
    /// The millisecond before the earliest version of the flush.
    stamped_ms: Option<u64>,
    /// No call is in flight.
    answered: bool,
    /// A call was executed, or may have been.
    executed: bool,
    /// Not all of it is known to have been executed.
    failed: bool,
    /// The answer has said that a script flushed.
    has_script_flushed: bool,
}

impl Entry {
    fn new(calls: &Calls<'_, '_>, action: &'static str, keyspaces: &[KeyspaceId]) -> Entry {
        let erasure = erasure_of(calls, action, keyspaces);
        Entry {
            erasure,
            stamped_ms: None,
            answered: false,
            executed: false,
            failed: false,
            has_script_flushed: false,
        }
    }

    fn observe(&mut self, outcome: &Outcome<Reply>, now_ms: u64) {
        if matches!(outcome, Ok(Reply::Txn(answer)) if has_flushed(answer)) {
            self.has_script_flushed = true;
        }
        let version = match outcome {
            Ok(Reply::Written { version, .. }) => Some(*version),
            Ok(Reply::Txn(answer)) if !answer.held => return,
            Ok(Reply::Txn(answer)) => answer.steps.iter().filter_map(|step| step.version).max(),
            Ok(_) => None,
            Err(error) if error.executed() == Executed::No => return,
            Err(_) => {
                self.failed = true;
                None
            }
        };
        self.executed = true;
        let Some(Version { hlc, .. }) = version else { return };
        let is_plausible = hlc.wall_ms() <= now_ms + MAX_SKEW_MS;
        let before_ms =
            if is_plausible { hlc.wall_ms().saturating_sub(1) } else { self.erasure.before_ms };
        self.stamped_ms = Some(self.stamped_ms.map_or(before_ms, |other| other.min(before_ms)));
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let is_done = self.answered && !self.failed;
        if is_done && self.erasure.action == SCRIPT && !self.has_script_flushed {
            return self.erasure.log_outcome(Some(Executed::No));
        }
        if let Some(stamped_ms) = self.stamped_ms {
            // A call without an answer may have been stamped earlier than those with one.
            let started_ms = if is_done { u64::MAX } else { self.erasure.before_ms };
            self.erasure.before_ms = stamped_ms.min(started_ms);
        }
        let failure = if self.answered && !self.executed {
            Some(Executed::No)
        } else {
            (!is_done).then_some(Executed::Unknown)
        };
        self.erasure.log_outcome(failure);
    }
}
