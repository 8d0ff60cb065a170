//! Command lookup and dispatch.

use kvorum_core::{Error, RequestMemory, limits};

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::client::Client;
use crate::error::{ErrorReply, layout_unknown};
use crate::parser::Rejection;
use crate::server::Mode;
use crate::table::{COMMANDS, Command, Run, index_of};
use crate::{
    cross_slot, introspection, monitor, permission, plan, pubsub, redirect, sentinel, strong_only,
    transactions, unassigned,
};

/// Bytes of an unknown command that its error repeats.
const EXCERPT: usize = 128;

/// Whether this is the beginning of a line of HTTP: a browser was led here by a hostile page, and
/// would go on to send whatever the page wants.
pub(crate) fn is_browser(name: &Arg) -> bool {
    name.is("POST") || name.is("Host:")
}

/// The result of a command lookup.
pub(crate) struct Found {
    /// The index of its row, or of its parent's.
    pub(crate) index: Option<usize>,
    /// The row, or why there is none.
    pub(crate) command: Result<&'static Command, ErrorReply>,
}

/// Finds the command or subcommand that is meant.
pub(crate) fn lookup(args: &[Arg]) -> Found {
    let name = args.first().map_or(&[][..], Arg::as_slice);
    let index = index_of(name);
    let Some(command) = index.and_then(|index| COMMANDS.get(index)) else {
        return Found { index: None, command: Err(unknown(name, args)) };
    };
    let command = match (command.run, args.get(1)) {
        (Run::Subcommands(subcommands), Some(word)) if !word.is("HELP") => {
            let own = subcommands.iter().find(|own| word.is(own.short_name()));
            own.ok_or_else(|| {
                let word = excerpt(word.as_slice());
                let parent = command.name.to_ascii_uppercase();
                ErrorReply::err(format!("unknown subcommand '{word}'. Try {parent} HELP."))
            })
        }
        (Run::Subcommands(_), _) if args.len() > 2 => {
            Err(ErrorReply::arity(&format!("{}|help", command.name)))
        }
        _ => Ok(command),
    };
    Found { index, command }
}

/// redis-server's text for a command that does not exist.
fn unknown(name: &[u8], args: &[Arg]) -> ErrorReply {
    let mut shown = String::new();
    for arg in args.iter().skip(1) {
        if shown.len() >= EXCERPT {
            break;
        }
        let room = EXCERPT - shown.len();
        let bytes = arg.as_slice();
        let part = bytes.get(..room.min(bytes.len())).unwrap_or_default();
        shown.push('\'');
        shown.push_str(&String::from_utf8_lossy(part));
        shown.push_str("' ");
    }
    let name = excerpt(name);
    ErrorReply::err(format!("unknown command '{name}', with args beginning with: {shown}"))
}

/// The first bytes of something that a client sent.
fn excerpt(bytes: &[u8]) -> String {
    let part = bytes.get(..EXCERPT.min(bytes.len())).unwrap_or_default();
    String::from_utf8_lossy(part).into_owned()
}

/// The error of a command that was too large to be kept.
pub(crate) fn rejected(
    command: &Command,
    rejection: Rejection,
    max_value: usize,
    memory: &RequestMemory,
) -> ErrorReply {
    let error = match rejection {
        Rejection::Argument(index, len) if command.is_key(index) => {
            Error::invalid(format!("key is {len} bytes long; the limit is {}", limits::MAX_KEY))
        }
        Rejection::Argument(_, len) => match limits::check_value(len, max_value) {
            Err(error) => error,
            Ok(()) => Error::invalid(format!("an argument of {len} bytes is too long")),
        },
        Rejection::Command(limit) => Error::invalid(format!(
            "the arguments are larger than {limit} bytes together (see request_memory)"
        )),
        Rejection::Count(count) => Error::invalid(format!(
            "the command has {count} arguments; the limit is {}",
            memory.limits().arguments
        )),
        Rejection::Exhausted => RequestMemory::EXHAUSTED,
    };
    ErrorReply::from(error)
}

/// Executes a command.
pub(crate) fn handle(call: &mut Call<'_, '_>) -> Handled {
    if call.server.mode == Mode::Sentinel && !sentinel::offers(call.command) {
        return Err(unknown(call.arg(0), call.args));
    }
    if !call.command.takes(call.args.len()) {
        let error = ErrorReply::arity(call.command.name);
        return Err(call.client.reject(call.command, error));
    }
    if let Err(error) = admit(call) {
        return Err(call.client.reject(call.command, error));
    }
    call.is_admitted = true;
    monitor::observe(call);
    let server = call.server;
    let start = is_budgeted(call.command, call.client).then(|| call.calls.node().stopwatch());
    let queues = call.client.transaction.is_some() && !transactions::passes(call.command);
    let handled = if queues { transactions::queue(call) } else { execute(call) };
    if let Some(start) = start {
        server.time_budget.add(start, call.calls.node().stopwatch());
    }
    handled
}

/// Whether a command must not start before the earlier ones have replied.
pub(crate) fn must_wait(command: &Command, args: &[Arg], client: &Client) -> bool {
    let is_local_copy = || command.name == "copy" && !args.iter().skip(3).any(|arg| arg.is("DB"));
    (command.waits && client.transaction.is_none() && !is_local_copy())
        || pubsub::must_wait(command, client)
        || unassigned::evaluates(command, client)
}

/// Whether a command counts against the [time budget](crate::time_budget).
pub(crate) fn is_budgeted(command: &Command, client: &Client) -> bool {
    command.uses_broker || unassigned::evaluates(command, client)
}

/// Checks that the user may run the command, and that it can run here.
fn admit(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    permission::check(call)?;
    pubsub::check_restriction(call)?;
    // EXEC checks for itself, because it must end the transaction.
    if let Some(error) = call.client.missing_keyspace()
        && call.command.touches_data()
        && call.command.name != "exec"
    {
        return Err(error.into());
    }
    // Without a layout the keyspace's mode is unknown, and NOTSTRONG would tell the client to give up.
    let needs_mode = call.command.touches_data()
        || call.client.transaction.is_some() && !transactions::passes(call.command);
    if needs_mode && call.command.name != "exec" && call.calls.node().layout().is_none() {
        return Err(layout_unknown());
    }
    if call.server.is_cluster() { redirect::check(call) } else { Ok(()) }
}

/// Executes a command that is not to be queued.
pub(crate) fn execute(call: &mut Call<'_, '_>) -> Handled {
    let handled = run(call);
    if let Some([one, other]) = call.calls.spanning.take() {
        cross_slot::note(call, call.command.name, [&one, &other]);
    }
    handled
}

fn run(call: &mut Call<'_, '_>) -> Handled {
    match call.command.run {
        Run::Handler(handler) => handler(call),
        Run::Strong if !call.is_strong() => Err(strong_only::command(call)),
        Run::Read | Run::Strong => plan::run(call),
        Run::Subcommands(subcommands) if call.args.len() > 1 => {
            introspection::help(call.command, subcommands, call.reply);
            Ok(Step::Replied)
        }
        // Only COMMAND may stand alone.
        Run::Subcommands(_) => introspection::all(call),
    }
}
