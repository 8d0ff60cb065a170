//! The payload of a Hello between nodes.

use bytes::Bytes;

use crate::options::Advertised;

/// A node's name, addresses and bootstrap state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Announcement {
    /// Its name.
    pub(crate) name: String,
    /// Where it can be reached.
    pub(crate) advertised: Advertised,
    /// The lowest and highest feature level of its release.
    pub(crate) feature_levels: (u16, u16),
    /// An encoded `kvorum_cluster::bootstrap::Greeting`.
    pub(crate) body: Bytes,
}

impl Announcement {
    /// Drops the start command of an untrusted sender, because operators paste it into a shell.
    pub(crate) fn without_command_unless(mut self, trusted: bool) -> Announcement {
        if !trusted {
            self.advertised.start_command.clear();
        }
        self
    }
}
