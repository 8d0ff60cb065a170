//! The Lua sandbox of EVAL and FCALL: Lua 5.1 with the environment of Redis 7.4.
//!
//! **Invariant:** a script reaches nothing but its arguments and its [`Host`], and leaves nothing
//! that a later script can use. Only the functions of one library share its local variables.
//!
//! **Invariant:** a script that exceeds its time or memory is [`Aborted`] and cannot catch that.

mod compiler;
mod failure;
mod functions;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod libraries;
mod library;
mod meter;
mod native;
mod redis;
mod reply;
mod sandbox;
mod shebang;
#[cfg(test)]
mod tests;
mod variables;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Frame, RequestMemory};
use mlua::{Function, Lua, LuaOptions, StdLib};
use sha1::{Digest, Sha1};

use crate::compiler::{Compiled, Compiler};
pub use crate::functions::load_library;
pub use crate::libraries::{Libraries, SharedInterpreter, has_variables};
use crate::meter::Meter;
use crate::sandbox::Sandbox;

/// Runs scripts, and caches them in compiled form.
#[derive(Default)]
pub struct Interpreter {
    sandbox: Option<Box<Sandbox>>,
    seed: i32,
    memory: RequestMemory,
    clock: Option<Clock>,
    /// It belongs to one of the [`Libraries`].
    has_variables: bool,
}

/// One invocation.
#[derive(Clone, Copy, Debug)]
pub struct Script<'a> {
    /// [`sha1`] of the source: the key of the compiled script.
    pub sha: &'a [u8],
    /// The source, with or without a shebang line.
    pub source: &'a [u8],
    /// `KEYS`
    pub keys: &'a [Bytes],
    /// `ARGV`
    pub args: &'a [Bytes],
    /// What is run.
    pub entry: EntryPoint<'a>,
}

/// The part of a source that an invocation runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryPoint<'a> {
    /// All of a script.
    Script,
    /// The body of a library. The result lists its functions.
    Library,
    /// The function of a library with this name.
    Function(&'a [u8]),
}

/// The database as a script sees it.
pub trait Host {
    /// Executes a command. Its errors are frames; `None` aborts the script, past any `pcall`.
    fn call(&mut self, args: Vec<Bytes>) -> Option<Frame>;

    /// `redis.acl_check_cmd`: whether the caller may run a command; `None` if there is no such one.
    fn may_call(&mut self, args: Vec<Bytes>) -> Option<bool>;
}

/// The time since some fixed moment, for `os.clock`.
pub type Clock = fn() -> Duration;

/// Tells whether a script's time is up. It is cheap to ask.
pub type Overdue = Box<dyn Fn() -> bool + Send + Sync>;

/// Is called when a script is [`Overdue`], and may switch to another stack meanwhile. The script
/// goes on if it returns true.
pub type Suspend<'a> = &'a dyn Fn() -> bool;

/// Why a script was stopped. The caller discards its writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aborted {
    /// [`Host::call`] asked for it.
    ByHost,
    /// It ran too long.
    Time,
    /// It allocated more than [its limit](kvorum_core::RequestLimits::script).
    Memory,
    /// Other requests have left too little of the node's [`RequestMemory`].
    Exhausted,
    /// Its result exceeded [its limit](kvorum_core::RequestLimits::reply).
    Reply,
    /// The variables of its library have outgrown [`MAX_VARIABLES`], and start anew.
    Variables,
}

/// The flags of a shebang line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// `no-writes`
    pub no_writes: bool,
}

/// Bytes of a script's source.
pub const MAX_SOURCE: usize = 1 << 20;
/// Bytes of a library's Lua state between two calls.
pub const MAX_VARIABLES: usize = 16 << 20;
/// Bytes of compiled scripts, and whatever else outlives a run, above which another state is discarded.
const MAX_RESIDENT: usize = 4 << 20;

impl Interpreter {
    /// Runs a script. A compile or run-time error is a [`Frame::Error`]. Without `overdue`, a fixed
    /// number of instructions is the time limit.
    ///
    /// # Errors
    /// [`Aborted`] if it exceeds a limit or the host stops it.
    pub fn run(
        &mut self,
        script: Script<'_>,
        host: &mut dyn Host,
        overdue: Option<Overdue>,
    ) -> Result<Frame, Aborted> {
        self.run_suspendable(script, host, overdue, None)
    }

    /// As [`Interpreter::run`], but an overdue script is suspended if there is a way to.
    ///
    /// # Errors
    /// As [`Interpreter::run`].
    pub fn run_suspendable(
        &mut self,
        script: Script<'_>,
        host: &mut dyn Host,
        overdue: Option<Overdue>,
        suspend: Option<Suspend<'_>>,
    ) -> Result<Frame, Aborted> {
        let sandbox = match self.sandbox.take() {
            Some(sandbox) => sandbox,
            None => Box::new(Sandbox::new(self.clock).map_err(|_| Aborted::Memory)?),
        };
        let reply = sandbox.run(script, host, overdue, suspend, self.seed, &self.memory);
        // Restarts are routine, and must not cost the compiled scripts.
        let is_usable = match reply {
            Err(Aborted::Memory) => false,
            Err(Aborted::Exhausted) => self.has_variables,
            _ => true,
        };
        let limit = if self.has_variables { MAX_VARIABLES } else { MAX_RESIDENT };
        if is_usable && matches!(sandbox.clean_up(limit), Ok(true)) {
            self.sandbox = Some(sandbox);
        } else if self.has_variables {
            return reply.and(Err(Aborted::Variables));
        }
        reply
    }

    /// Sets the budget that later runs draw on. By default the small limits apply.
    pub fn set_memory(&mut self, memory: &RequestMemory) {
        self.memory.clone_from(memory);
    }

    /// Sets what `os.clock` reads, before the first run. By default it stands still.
    pub const fn set_clock(&mut self, clock: Option<Clock>) {
        self.clock = clock;
    }

    /// Sets the seed with which `math.random` begins each later run. The default is 0.
    pub fn set_seed(&mut self, seed: u64) {
        self.seed = (seed ^ (seed >> 32)) as i32;
    }
}

impl fmt::Debug for Interpreter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Interpreter").finish_non_exhaustive()
    }
}

/// The SHA-1 of a source in lower-case hex.
pub fn sha1(source: &[u8]) -> String {
    let nibbles = Sha1::digest(source).into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
    nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16)).collect()
}

/// Parses the shebang line.
///
/// # Errors
/// A whole reply such as `ERR …`.
pub fn flags(source: &[u8]) -> Result<Flags, String> {
    shebang::split(source).map(|(flags, _)| flags)
}

/// Checks that a source compiles.
///
/// # Errors
/// A whole reply such as `ERR …`.
pub fn check(source: &[u8]) -> Result<(), String> {
    compile_alone(source, Compiler::script, drop)
}

/// Compiles a source in a state of its own, and passes the function to `inspect`.
fn compile_alone<T>(
    source: &[u8],
    compile: fn(&Compiler, &Lua, &Meter, &[u8]) -> mlua::Result<Compiled>,
    inspect: impl FnOnce(Function) -> T,
) -> Result<T, String> {
    let attempt = || {
        let lua = Lua::new_with(StdLib::NONE, LuaOptions::new())?;
        lua.gc_stop();
        let meter = Arc::new(Meter::default());
        meter.start(&lua, None, &RequestMemory::NONE)?;
        compile(&Compiler::new(&lua)?, &lua, &meter, source).map(|compiled| compiled.map(inspect))
    };
    attempt().unwrap_or_else(|_| {
        Err("ERR Error compiling script (new function): the script is too complex".to_owned())
    })
}
