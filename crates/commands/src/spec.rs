//! The description of a Redis data command, from which dispatch, COMMAND and permissions derive.

use bytes::Bytes;
use kvorum_core::{Command, Frame, Verbs, limits};

use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{ErrorReply, Result};
use crate::key_spec::KeySpec;
use crate::plan::{Invocation, Plan};

/// A command or subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// In lower case; `parent|name` for a subcommand.
    pub name: &'static str,
    /// The number of words, the name included; if negative, the minimum.
    pub arity: i8,
    /// The group it is documented in.
    pub group: &'static str,
    /// Redis's command flags.
    pub flags: &'static [&'static str],
    /// Where its keys are.
    pub keys: &'static [KeySpec],
    /// What it does, in one sentence.
    pub summary: &'static str,
    /// Its semantics.
    pub run: Run,
}

/// The semantics of a command.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    /// Ordinary transaction steps.
    Plan(fn(&Invocation) -> Result<Plan, ErrorReply>),
    /// The leader interprets it.
    Interpret(Interpret),
    /// Its first argument selects one of these.
    Subcommands(&'static [Spec]),
}

/// An interpreted command. The arity has been checked.
pub(crate) type Interpret = fn(&mut Db<'_, '_>, Args<'_>) -> Result<Frame>;

/// The group and flags that several commands share.
pub(crate) type Kind = (&'static str, &'static [&'static str]);

impl Spec {
    pub(crate) const fn new(
        (name, arity): (&'static str, i8),
        (group, flags): Kind,
        keys: &'static [KeySpec],
        run: Run,
        summary: &'static str,
    ) -> Spec {
        Spec { name, arity, group, flags, keys, summary, run }
    }

    /// Whether it takes so many words, the name included.
    #[must_use]
    pub fn takes(&self, words: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { words >= arity } else { words == arity }
    }

    /// Whether it has a flag.
    #[must_use]
    pub fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    /// Whether it may write or publish.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.has("write") || self.has("may_replicate")
    }

    /// The plan of a command of the right arity.
    ///
    /// # Errors
    /// The arguments are invalid.
    pub fn plan(&self, invocation: Invocation) -> Result<Plan, ErrorReply> {
        match self.run {
            Run::Plan(plan) => plan(&invocation),
            Run::Interpret(_) | Run::Subcommands(_) => {
                self.command(invocation.args, invocation.max_value).map(Plan::command)
            }
        }
    }

    /// An interpreted command as it is sent to the leader.
    ///
    /// # Errors
    /// A key or another argument exceeds its limit.
    pub fn command(&self, args: Vec<Bytes>, max_value: usize) -> Result<Command, ErrorReply> {
        let mut keys = Vec::with_capacity(self.keys.len());
        for spec in self.keys {
            spec.keys(&args).for_each(|key| keys.push(key));
        }
        if reveals_scores(self.name, &args) {
            keys.iter_mut().for_each(|(_, verbs)| *verbs |= Verbs::READ);
        }
        let max_value = if carries_payload(self.name.as_bytes()) { usize::MAX } else { max_value };
        keys.iter()
            .try_for_each(|(key, _)| limits::check_key_len(key))
            .and_then(|()| {
                args.iter().try_for_each(|arg| limits::check_value(arg.len(), max_value))
            })
            .map_err(|error| ErrorReply::invalid(&error))?;
        Ok(Command { args, keys, writes: self.writes(), ..Command::default() })
    }
}

/// Whether a command's arguments may be longer than any value. The payload of `RESTORE` holds a whole
/// collection, whose values are checked as it is decoded.
#[must_use]
pub fn carries_payload(command: &[u8]) -> bool {
    command.eq_ignore_ascii_case(b"restore")
}

/// Whether the reply of a write tells the scores of a sorted set, although Redis does not flag it as a read.
/// `INCR` returns one, and `CH` and the removal of a range tell how they compare with any number.
fn reveals_scores(name: &str, args: &[Bytes]) -> bool {
    let is_option =
        |arg: &&Bytes| ["NX", "XX", "GT", "LT", "CH", "INCR"].iter().any(|one| is(arg, one));
    let mut options = args.iter().skip(2).take_while(is_option);
    match name {
        "zadd" | "geoadd" => options.any(|arg| is(arg, "INCR") || is(arg, "CH")),
        _ => name.starts_with("zremrange"),
    }
}

/// A row of the table for an interpreted command.
pub(crate) const fn row(
    name: (&'static str, i8),
    kind: Kind,
    keys: &'static [KeySpec],
    run: Interpret,
    summary: &'static str,
) -> Spec {
    Spec::new(name, kind, keys, Run::Interpret(run), summary)
}

/// The key specs of commands whose only key is their first argument.
pub(crate) mod first {
    use crate::key_spec::KeySpec;

    pub(crate) const READ: &[KeySpec] = &[KeySpec::at(1, KeySpec::READ)];
    pub(crate) const INSPECT: &[KeySpec] = &[KeySpec::at(1, KeySpec::INSPECT)];
    pub(crate) const INSERT: &[KeySpec] = &[KeySpec::at(1, KeySpec::INSERT)];
    pub(crate) const UPDATE: &[KeySpec] = &[KeySpec::at(1, KeySpec::UPDATE)];
    pub(crate) const REMOVE: &[KeySpec] = &[KeySpec::at(1, KeySpec::REMOVE)];
    pub(crate) const POP: &[KeySpec] = &[KeySpec::at(1, KeySpec::POP)];
    pub(crate) const MODIFY: &[KeySpec] = &[KeySpec::at(1, KeySpec::MODIFY)];
}
