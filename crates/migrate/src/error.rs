//! The errors of import and export, and which of them concern only one key or one attempt.

use std::io;

/// Why an import or export stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options are wrong or incomplete.
    #[error("{0}")]
    Usage(String),
    /// A line of the input is invalid.
    #[error("line {number}: {reason}")]
    Line {
        /// Its number, from 1.
        number: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// An RDB file is invalid.
    #[error(transparent)]
    Rdb(#[from] kvorum_rdb::Error),
    /// The input or output failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A server cannot be reached, or the connection was lost.
    #[error("{0}")]
    Unreachable(String),
    /// A gRPC request failed.
    #[error(transparent)]
    Request(#[from] kvorum_client::Error),
    /// A Redis command failed.
    #[error("{code} {message}")]
    Reply {
        /// The first word of the reply.
        code: String,
        /// The rest.
        message: String,
    },
    /// A key cannot be copied.
    #[error("{0}")]
    Key(String),
    /// A key was changed between two requests about it.
    #[error("it keeps changing while it is copied")]
    Changed,
    /// [`Cluster::stop_flag`](crate::Cluster::stop_flag) was set.
    #[error("interrupted")]
    Interrupted,
    /// Changes were missed, so all keys must be copied again.
    #[error("{0}")]
    Gap(String),
    /// A followed source has sent a command that cannot take effect here.
    #[error("cannot apply a command of the source: {0}")]
    Inapplicable(String),
    /// The followed server at this address does not continue what kvorum holds.
    #[error(
        "{0} has restarted or been replaced, and may have lost data, so kvorum keeps what it has. To use that, send \
         `CONFIG SET import-mode no` to each database. To follow the server again, empty them with FLUSHDB"
    )]
    OtherHistory(String),
    /// A checkpoint is not the one that was read or written last.
    #[error("another import follows this source, or a client has changed the keys kvorum:import*")]
    Conflict,
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Whether the same request may succeed later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        use kvorum_client::Error::{Unavailable, Unknown};
        match self {
            Error::Unreachable(_) => true,
            Error::Request(Unavailable { code, .. } | Unknown { code, .. }) => {
                !["DISKFULL", "INDEXFULL", "CORRUPT"].contains(&code.as_ref())
            }
            Error::Reply { code, .. } => {
                ["UNAVAILABLE", "CLUSTERDOWN", "TIMEOUT", "OVERLOAD", "CLOCKSKEW", "BUSY"]
                    .contains(&code.as_str())
            }
            _ => false,
        }
    }

    /// Whether it has the code `ERR`, which covers both wrong requests and the time limit. Requests
    /// are small, but a leader that stalls can exceed that limit, so they get a second attempt.
    pub(crate) fn is_generic(&self) -> bool {
        matches!(self, Error::Reply { code, .. } if code == "ERR")
    }

    /// A key of a type that is named as by `TYPE`.
    pub(crate) fn unknown_type(name: &str) -> Error {
        Error::Key(format!("kvorum has no type {name}"))
    }

    pub(crate) fn exists() -> Error {
        Error::Key("it exists already; --replace overwrites it".to_owned())
    }

    /// What a comparison finds.
    pub(crate) fn difference(exists: bool) -> Error {
        Error::Key(if exists { "it differs" } else { "kvorum lacks it" }.to_owned())
    }

    /// Whether the key that was being read has been deleted or replaced.
    pub(crate) fn is_change(&self) -> bool {
        match self {
            Error::Reply { code, message } => {
                code == "WRONGTYPE" || code == "NOGROUP" || message == "no such key"
            }
            other => matches!(other, Error::Changed),
        }
    }

    /// Whether other keys can still be copied.
    pub(crate) fn concerns_one_key(&self) -> bool {
        match self {
            Error::Key(_) => true,
            Error::Request(error) => ["INVALID", "NOPERM"].contains(&error.code()),
            Error::Reply { code, .. } if code == "ERR" || code == "NOPERM" => true,
            other => other.is_change(),
        }
    }
}

/// The failure to write a temporary file.
pub(crate) fn no_room(error: impl std::error::Error) -> Error {
    let directory = std::env::temp_dir();
    Error::Failed(format!("cannot write a temporary file in {}: {error}", directory.display()))
}
