//! The payload of a Hello between nodes.

use bytes::Bytes;

use crate::options::{Advertised, Options};

/// A node's name, addresses and bootstrap state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Announcement {
    /// Its name.
    pub(crate) name: String,
    /// Where it can be reached.
    pub(crate) advertised: Advertised,
    /// The lowest and highest feature level of its release.
    pub(crate) feature_levels: (u16, u16),
    /// Proofs of its cluster secrets; `None` without TLS, or from a release that sends none.
    pub(crate) secret_proofs: Option<Vec<Bytes>>,
    /// An encoded `kvorum_cluster::bootstrap::Greeting`.
    pub(crate) body: Bytes,
}

impl Announcement {
    /// Whether the sender is known to have no cluster secret in common with this node, although one
    /// of the two has a secret.
    pub(crate) fn has_other_secret(&self, own: &Options) -> bool {
        self.secret_proofs.as_ref().is_some_and(|proofs| match own.secrets() {
            Some(secrets) => !secrets.are_shared_with(&self.name, proofs),
            None => !proofs.is_empty(),
        })
    }

    /// Drops the start command of an untrusted sender, because operators paste it into a shell.
    pub(crate) fn without_command_unless(mut self, trusted: bool) -> Announcement {
        if !trusted {
            self.advertised.start_command.clear();
        }
        self
    }
}
