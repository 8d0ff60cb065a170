//! The Redis data commands, one module for each family.

mod blocking;
mod dump;
mod geo;
mod hash;
mod hyperloglog;
mod keyspace;
mod list;
mod object;
mod scan;
mod script;
mod server;
mod set;
mod sort;
mod sorted_set;
mod stream;
mod string;
pub mod transfer;

use std::sync::LazyLock;

use bytes::Bytes;
use kvorum_core::{Txn, limits};

pub use self::blocking::{BlockingTimeout, blocking_timeout};
pub use self::hash::field_expiry_op;
pub use self::object::string_encoding;
pub use self::script::inquiries::INQUIRIES;
pub use self::script::trace::trace_calls;
pub use self::string::{SetOptions, TimeUnit, time_to_live};
use crate::args::is;
use crate::error::ErrorReply;
use crate::moves;
use crate::names::Names;
use crate::plan::Invocation;
use crate::spec::{Run, Spec};

const FAMILIES: &[&[Spec]] = &[
    string::SPECS,
    hash::SPECS,
    list::SPECS,
    set::SPECS,
    sorted_set::SPECS,
    stream::SPECS,
    sort::SPECS,
    geo::SPECS,
    hyperloglog::SPECS,
    dump::SPECS,
    hash::EXPIRY_SPECS,
    keyspace::SPECS,
    object::SPECS,
    script::SPECS,
    server::SPECS,
];

/// Commands that nodes send for their own purposes. Neither clients nor scripts can name them.
const INTERNAL: &[Spec] = &[
    string::SET_IF,
    hash::EXPIRE_FIELDS,
    transfer::EXPORT,
    transfer::IMPORT,
    transfer::REMOVE,
    moves::LOCK,
    moves::READ,
    moves::DECIDE,
    moves::UNLOCK,
    moves::CLOSE,
    script::trace::TRACED_SCRIPT,
    script::trace::TRACED_FUNCTION,
];

static INDEX: LazyLock<Names<&Spec>> =
    LazyLock::new(|| specs().map(|spec| (spec.name, spec)).collect());

/// All commands, without their subcommands.
pub fn specs() -> impl Iterator<Item = &'static Spec> {
    FAMILIES.iter().copied().flatten()
}

/// The command or subcommand that these words name; the parent if the subcommand is unknown.
#[must_use]
pub fn find(args: &[Bytes]) -> Option<&'static Spec> {
    let spec = INDEX.get(args.first()?)?;
    let (Run::Subcommands(subcommands), Some(word)) = (spec.run, args.get(1)) else {
        return Some(spec);
    };
    let is_named = |own: &&Spec| own.name.split_once('|').is_some_and(|(_, name)| is(word, name));
    Some(subcommands.iter().find(is_named).unwrap_or(spec))
}

pub(crate) fn find_internal(args: &[Bytes]) -> Option<&'static Spec> {
    let name = args.first()?;
    INTERNAL.iter().find(|spec| name == spec.name)
}

/// The transaction of a command, for callers that render its answer themselves.
///
/// # Errors
/// The command is unknown or its arguments are invalid.
pub fn transaction(args: Vec<Bytes>) -> Result<Txn, ErrorReply> {
    let spec = find(&args).ok_or_else(|| ErrorReply::err("unknown command"))?;
    if !spec.takes(args.len()) {
        return Err(ErrorReply::arity(spec.name));
    }
    Ok(spec
        .plan(Invocation {
            args,
            now_ms: 0,
            max_value: limits::HARD_MAX_STRONG_VALUE,
            reads_ranges: false,
        })?
        .txn)
}
