//! Errors from opening or writing a store.

use std::io;

use kvorum_core::format::UnknownFormat;

use crate::EngineKind;
use crate::encryption::KeyId;

/// A failure to open a store. It is safe to try again.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the directory.
    #[error("the data directory is in use by another process")]
    Locked,
    /// The directory holds something else than one store: choose another directory.
    #[error("the data directory does not hold one kvorum store: {0}")]
    Foreign(String),
    /// The store was written by a version of kvorum that this one cannot read.
    #[error("{0}; the data is unchanged: run the release that wrote it, or a later one")]
    Format(#[from] UnknownFormat),
    /// Not even the segment that every start needs fits on the disk.
    #[error("not enough disk space for a segment of {needed} bytes, which every start needs")]
    NoSpace {
        /// How many bytes must be free.
        needed: u64,
    },
    /// The keyring is wrapped by a master key that was not given.
    #[error("the data is encrypted, and master key {wanted} is needed to read it")]
    MasterKey {
        /// The id of the key.
        wanted: KeyId,
    },
    /// The keyring is not whole or does not belong to the other files.
    #[error(
        "{0}; restore the file from a backup, or start the node with an empty directory and let it be \
         rebuilt from the others"
    )]
    Keyring(String),
    /// The store was created with another engine.
    #[error(
        "the data directory was made with the engine {found} and cannot be opened with {wanted}; set \
         the engine to {found}, or start with an empty directory and let the node be rebuilt from the \
         others"
    )]
    OtherEngine {
        /// The engine of the store.
        found: EngineKind,
        /// The one that was asked for.
        wanted: EngineKind,
    },
    /// The options contradict each other or a limit.
    #[error("invalid storage options: {0}")]
    Options(String),
    /// The operating system refused.
    #[error("cannot {doing}: {source}")]
    Io {
        /// What was attempted.
        doing: String,
        /// What the operating system said.
        source: io::Error,
    },
}

impl OpenError {
    /// The keyring has not the key of a file.
    pub(crate) fn missing_key(file: &str, key: KeyId) -> OpenError {
        OpenError::Keyring(match key {
            KeyId::NONE => format!("{file} is not encrypted, though all files of the store are"),
            _ => format!("{file} is encrypted with data key {key}, which the keyring lacks"),
        })
    }

    /// Wraps an error of the operating system with what was attempted.
    pub(crate) fn io(doing: impl Into<String>) -> impl FnOnce(io::Error) -> OpenError {
        let doing = doing.into();
        move |source| OpenError::Io { doing, source }
    }
}

/// A log write or fsync failed. The disk state is unknown and retrying the fsync would prove
/// nothing, so the process must exit and recover at the next start.
#[derive(Debug, thiserror::Error)]
#[error("cannot {doing} the log: {source}; the process must exit")]
pub struct Fatal {
    /// What was attempted.
    pub doing: &'static str,
    /// What the operating system said.
    pub source: io::Error,
}
