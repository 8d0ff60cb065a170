//! The payload of a Hello between nodes.

use bytes::Bytes;

use crate::options::Advertised;

/// What a node says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Announcement {
    /// Its name.
    pub(crate) name: String,
    /// Where it can be reached.
    pub(crate) advertised: Advertised,
    /// Who it is, and what it knows of its cluster (`kvorum_cluster::bootstrap::Greeting`).
    pub(crate) body: Bytes,
}

impl Announcement {
    /// The same from somebody who may be anybody: people paste commands into their shells.
    pub(crate) fn without_command_unless(mut self, trusted: bool) -> Announcement {
        if !trusted {
            self.advertised.start_command.clear();
        }
        self
    }
}
