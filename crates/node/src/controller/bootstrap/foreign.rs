//! The listed addresses at which another cluster answers.
//!
//! Addresses get reused, so a member concludes that it runs on the wrong data directory only if its
//! own cluster cannot have a majority.

use kvorum_control::Metadata;

use crate::options::PeerAddress;

/// A subset of the list of peers.
#[derive(Debug, Default)]
pub(super) struct ForeignPeers(Vec<PeerAddress>);

impl ForeignPeers {
    pub(super) fn note(&mut self, address: &PeerAddress) {
        if !self.0.contains(address) {
            self.0.push(address.clone());
        }
    }

    /// Whether they have the addresses of at least half of the members.
    pub(super) fn prevent_majority(&self, metadata: &Metadata) -> bool {
        let members = metadata.layout.nodes();
        let ids = || self.0.iter().map(|address| address.id);
        let displaced = ids().flatten().filter(|id| members.contains(id)).count();
        // An entry without an id may be that of a removed node.
        let removed = metadata.nodes.len().saturating_sub(members.len());
        let unnumbered = ids().filter(Option::is_none).count().saturating_sub(removed);
        2 * (displaced + unnumbered) >= members.len()
    }
}
