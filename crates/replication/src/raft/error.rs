//! The error that makes a replica discard its state and rejoin.

use kvorum_commands::CommandError;

use crate::wire::WireError;

/// Stored state is missing, unreadable or inconsistent: the replica may have lost a vote or an
/// acknowledged entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the Raft log is corrupt: {0}")]
pub(crate) struct Corrupted(pub(crate) &'static str);

impl From<WireError> for Corrupted {
    fn from(WireError(what): WireError) -> Corrupted {
        Corrupted(what)
    }
}

impl From<CommandError> for Corrupted {
    fn from(_: CommandError) -> Corrupted {
        Corrupted("a value fails its checksum")
    }
}
