//! The Redis error codes and texts of request errors.

use kvorum_core::{Error, Executed, Queue};

use crate::error::ErrorReply;

/// The status table. The text always says whether anything was executed.
impl From<&Error> for ErrorReply {
    fn from(error: &Error) -> ErrorReply {
        let code = match error {
            Error::Invalid(_) | Error::ScriptAborted(_) | Error::KeyReused | Error::Compacted => {
                "ERR"
            }
            Error::NoKeyspace(_) => "NOKEYSPACE",
            Error::NotStrong(_) => "NOTSTRONG",
            Error::CrossSlot => "CROSSSLOT",
            Error::Unavailable { .. }
            | Error::NotLeader { .. }
            | Error::CoordinatorLost { executed: Executed::No } => "UNAVAILABLE",
            Error::Timeout { .. }
            | Error::CoordinatorLost { executed: Executed::Unknown }
            | Error::Unconfirmed(_)
            | Error::SessionLost => "TIMEOUT",
            Error::Overloaded { what: Queue::Busy, executed: Executed::No } => {
                let text = "kvorum is busy running a script on this partition. You can wait or call SCRIPT KILL; \
                            nothing was executed";
                return ErrorReply::new("BUSY", text);
            }
            Error::Overloaded { what: Queue::Keyspace, executed: Executed::No } => {
                let text =
                    "command not allowed when used memory > 'maxmemory'; nothing was executed";
                return ErrorReply::new("OOM", text);
            }
            Error::Overloaded { .. } => "OVERLOAD",
            Error::DiskFull { .. } => "DISKFULL",
            Error::IndexFull { .. } => "INDEXFULL",
            Error::ClockSkew { .. } => "CLOCKSKEW",
            Error::Corrupt { .. } => "CORRUPT",
            Error::NotServing(_) | Error::StaleLayout => "CLUSTERDOWN",
            Error::Unauthenticated(_) => "NOAUTH",
            Error::Forbidden(_) => "NOPERM",
            Error::WrongType(_) => return ErrorReply::wrong_type(),
        };
        let text = match error {
            Error::Invalid(_)
            | Error::ScriptAborted(_)
            | Error::NoKeyspace(_)
            | Error::NotStrong(_)
            | Error::CrossSlot => {
                format!("{error}; nothing was executed")
            }
            _ => error.to_string(),
        };
        ErrorReply { code, text: text.into() }
    }
}

impl From<Error> for ErrorReply {
    fn from(error: Error) -> ErrorReply {
        ErrorReply::from(&error)
    }
}
