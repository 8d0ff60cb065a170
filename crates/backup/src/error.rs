//! Errors of backups and restores.

use crate::uploads::LEASE;

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request cannot be carried out as given.
    #[error("{0}")]
    Invalid(String),
    /// The location could not be read or written.
    #[error("{0}")]
    Storage(String),
    /// A file is missing, fails a check or cannot be decrypted.
    #[error("{file} {problem}")]
    File {
        /// Its path within the location.
        file: String,
        /// What is wrong, as a predicate.
        problem: String,
    },
    /// A file was written by a newer release.
    #[error("{file} has format version {version}, which needs a newer release of kvorum")]
    Unsupported {
        /// Its path within the location.
        file: String,
        /// Its format version.
        version: u16,
    },
    /// A call to the cluster failed.
    #[error(transparent)]
    Cluster(#[from] kvorum_client::Error),
    /// The last step of a restore got no answer.
    #[error("the restore was either published whole or not at all; check the keyspaces ({0})")]
    OutcomeUnknown(kvorum_client::Error),
    /// The writer of a backup was silent for so long that `prune` may have deleted it.
    #[error("nothing was written to the backup for {} hours, so it was given up", LEASE.as_secs() / 3600)]
    Abandoned,
    /// A forced recovery may have lost changes that the backup holds.
    #[error(
        "the cluster was recovered from a lost majority during the backup; run the backup again"
    )]
    Recovered,
    /// The partitions cannot be ended at one moment.
    #[error(
        "the clocks of the nodes disagree, so the backup cannot capture one moment; see `kvorum status`"
    )]
    Clocks,
    /// A keyspace has another name.
    #[error("a keyspace was swapped or replaced")]
    Swapped,
    /// The caller asked to stop.
    #[error("interrupted; nothing was changed")]
    Interrupted,
}

impl Error {
    pub(crate) fn file(file: &str, problem: impl Into<String>) -> Error {
        Error::File { file: file.to_owned(), problem: problem.into() }
    }

    pub(crate) fn malformed(file: &str, cause: impl std::fmt::Display) -> Error {
        Error::file(file, format!("is malformed: {cause}"))
    }

    /// Whether the same call may succeed later.
    pub(crate) const fn is_transient(&self) -> bool {
        use kvorum_client::Error::{Unavailable, Unknown};
        matches!(
            self,
            Error::Storage(_) | Error::Clocks | Error::Cluster(Unavailable { .. } | Unknown { .. })
        )
    }

    /// Whether the archive has a gap, which only a new backup gets past.
    pub(crate) fn is_gap(&self) -> bool {
        match self {
            Error::Cluster(error) => matches!(error.code(), "COMPACTED" | "NOKEYSPACE"),
            error => matches!(error, Error::Abandoned | Error::Recovered | Error::Swapped),
        }
    }
}
