//! Why a file cannot be read.

use std::io;

/// A failure, and where in the input it was found.
#[derive(Debug, thiserror::Error)]
#[error("at byte {offset}: {kind}")]
pub struct Error {
    /// Bytes from the start of the input. For damage inside a container, which may be compressed,
    /// this is where the container starts.
    pub offset: u64,
    /// What is wrong.
    pub kind: ErrorKind,
}

impl Error {
    pub(crate) fn damaged(offset: u64, what: &'static str) -> Error {
        ErrorKind::Damaged(what).at(offset)
    }
}

/// What is wrong with the input.
#[derive(Debug, thiserror::Error)]
pub enum ErrorKind {
    /// The source failed.
    #[error("{0}")]
    Io(io::Error),
    /// The input does not start with an RDB header.
    #[error("not an RDB file")]
    NotRdb,
    /// The header has a version that this reader does not know.
    #[error("{server} RDB version {version} is not supported (the newest supported is {newest})")]
    Version {
        /// "Redis" or "Valkey".
        server: &'static str,
        /// The version in the header.
        version: u16,
        /// The newest version of that server that can be read.
        newest: u16,
    },
    /// A record has a type that this reader does not know, and so cannot skip.
    #[error("unknown RDB type {0}: the file is damaged or from an unsupported server")]
    UnknownType(u8),
    /// A known record that cannot be read or safely skipped.
    #[error("{0} is not supported")]
    Unsupported(&'static str),
    /// The input ends early.
    #[error("the file is truncated, or a length in it is damaged")]
    Truncated,
    /// The input contradicts the format.
    #[error("the file is damaged: {0}")]
    Damaged(&'static str),
    /// The name of a key, group or consumer, or a function library, exceeds the reader's limit.
    #[error("a name or function library of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLong {
        /// Its length.
        bytes: u64,
        /// The reader's limit.
        limit: u64,
    },
    /// Some byte before the checksum, or the checksum itself, has changed.
    #[error(
        "the file is damaged: its checksum is {stored:016x}, but its content has {computed:016x}"
    )]
    Checksum {
        /// The CRC-64 at the end of the file.
        stored: u64,
        /// The CRC-64 of what precedes it.
        computed: u64,
    },
    /// More follows the end of the snapshot.
    #[error("data follows the end of the snapshot; an append-only file is not supported")]
    TrailingData,
}

impl ErrorKind {
    pub(crate) fn at(self, offset: u64) -> Error {
        Error { offset, kind: self }
    }
}
