//! What a node itself has written to its users file since the file's baseline was committed.
//!
//! Those writes copy changes that the cluster has already. Merged as edits, they would undo whatever
//! another node has changed in the same fields meanwhile.

use std::collections::BTreeSet;

use crate::entries::{Entries, Fingerprint};

/// The fingerprints that the file has lost and gained by those writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mirrored {
    removed: BTreeSet<Fingerprint>,
    added: BTreeSet<Fingerprint>,
}

impl Mirrored {
    /// Records one write.
    pub fn note(&mut self, old: &Entries, new: &Entries) {
        let old = old.fingerprints();
        let new = new.fingerprints();
        let removed = &old - &new;
        self.added = &(&self.added - &removed) | &(&new - &old);
        self.removed.extend(removed);
    }

    /// The baseline as if the writes had been merged.
    pub fn rebase(&self, baseline: &BTreeSet<Fingerprint>) -> BTreeSet<Fingerprint> {
        &(baseline - &self.removed) | &self.added
    }
}
