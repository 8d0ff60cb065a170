//! The ways in which a command fails.

use std::borrow::Cow;

use kvorum_core::codec::DecodeError;
use kvorum_core::{Denial, Error, Executed, Frame};

use crate::overlay::CorruptValue;

/// An error as a Redis client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorReply {
    /// The first word, in capitals.
    pub code: &'static str,
    /// The rest.
    pub text: Cow<'static, str>,
}

impl ErrorReply {
    /// An error with this code.
    pub fn new(code: &'static str, text: impl Into<Cow<'static, str>>) -> ErrorReply {
        ErrorReply { code, text: text.into() }
    }

    /// An error with the code `ERR`.
    pub fn err(text: impl Into<Cow<'static, str>>) -> ErrorReply {
        ErrorReply::new("ERR", text)
    }

    /// Options that cannot be parsed.
    #[must_use]
    pub fn syntax() -> ErrorReply {
        ErrorReply::err("syntax error")
    }

    /// An argument that should be an integer.
    #[must_use]
    pub fn not_an_integer() -> ErrorReply {
        ErrorReply::err("value is not an integer or out of range")
    }

    /// A wrong number of arguments.
    #[must_use]
    pub fn arity(command: &str) -> ErrorReply {
        ErrorReply::err(format!("wrong number of arguments for '{command}' command"))
    }

    /// A key of another type.
    #[must_use]
    pub fn wrong_type() -> ErrorReply {
        ErrorReply::new("WRONGTYPE", "Operation against a key holding the wrong kind of value")
    }

    /// A denial on the leader, which does not know the user's name. A script keeps its earlier writes.
    pub(crate) fn denied(denial: &Denial, in_script: bool) -> ErrorReply {
        let outcome = if in_script { "this call was not" } else { "nothing was" };
        ErrorReply::new("NOPERM", format!("this user lacks {denial}; {outcome} executed"))
    }

    /// A key or value beyond the [limits](kvorum_core::limits).
    #[must_use]
    pub fn invalid(error: &Error) -> ErrorReply {
        ErrorReply::err(format!("{error}; nothing was executed"))
    }

    /// An answer that does not fit its plan, which is a bug.
    #[must_use]
    pub fn incomplete() -> ErrorReply {
        ErrorReply::err(
            "internal error: the answer does not fit the command; the outcome is unknown",
        )
    }
}

impl From<ErrorReply> for Frame {
    fn from(ErrorReply { code, text }: ErrorReply) -> Frame {
        Frame::Error(format!("{code} {text}").into())
    }
}

/// Why an operation was not executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// It needs a value that is unreadable on this replica.
    #[error(transparent)]
    Corrupt(#[from] CorruptValue),
    /// It needs a value that is only on disk, and [misses are deferred](kvorum_core::Store::defer_misses).
    #[error("a value is not in memory")]
    Cold,
    /// It has outlasted its slice of time, and must start again as a [`Task`](crate::Task).
    #[error("it must be suspended")]
    Slow,
    /// A read met a value that expires between log time and wall time.
    #[error("log time is behind")]
    LogTimeBehind,
    /// The client gets this error.
    #[error(transparent)]
    Refused(#[from] Error),
}

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Error {
        match error {
            CommandError::Corrupt(_) => Error::Corrupt { executed: Executed::No },
            CommandError::Cold | CommandError::Slow | CommandError::LogTimeBehind => {
                Error::NotLeader { leader: None }
            }
            CommandError::Refused(error) => error,
        }
    }
}

impl From<DecodeError> for CommandError {
    fn from(DecodeError(what): DecodeError) -> CommandError {
        Error::invalid(format!("the stored collection is malformed ({what})")).into()
    }
}

/// The failure of an interpreted command. Its writes are undone.
#[derive(Debug)]
pub enum Fault {
    /// This is its reply. Other commands of the transaction or script take effect.
    Reply(ErrorReply),
    /// The whole operation is discarded.
    Abort(CommandError),
}

/// The result of an interpreted command, or of a part of one.
pub type Result<T, E = Fault> = std::result::Result<T, E>;

impl From<ErrorReply> for Fault {
    fn from(error: ErrorReply) -> Fault {
        Fault::Reply(error)
    }
}

impl From<CommandError> for Fault {
    fn from(error: CommandError) -> Fault {
        Fault::Abort(error)
    }
}

impl From<DecodeError> for Fault {
    fn from(error: DecodeError) -> Fault {
        Fault::Abort(error.into())
    }
}

/// Fails a command with `ERR text`.
pub(crate) fn fail<T>(text: impl Into<Cow<'static, str>>) -> Result<T> {
    Err(ErrorReply::err(text).into())
}

/// Fails a command with a syntax error.
pub(crate) fn syntax<T>() -> Result<T> {
    Err(ErrorReply::syntax().into())
}
