//! Fences the nodes that have missed a SWAPDB, since they take one database for the other.

use std::collections::BTreeMap;

use kvorum_control::{Metadata, swaps};
use kvorum_core::{Error, KeyspaceId, Mono};

#[derive(Debug, Default)]
pub(crate) struct Swaps(BTreeMap<KeyspaceId, Swap>);

#[derive(Clone, Copy, Debug)]
struct Swap {
    version: u64,
    enforced_from: Mono,
    /// The version of the swap before, which stays enforced until then.
    previous: u64,
}

impl Swaps {
    pub(crate) fn adopt(&mut self, metadata: &Metadata, enforced_from: Mono) {
        let swap = |(id, version)| {
            let known = self.0.get(&id).copied().filter(|old| old.version == version);
            let previous = self.0.get(&id).map_or(0, |old| old.version);
            (id, known.unwrap_or(Swap { version, enforced_from, previous }))
        };
        self.0 = swaps(metadata).map(swap).collect();
    }

    /// The keyspaces that a peer with this layout version must not use.
    pub(crate) fn fenced(&self, version: u64, now: Mono) -> Vec<KeyspaceId> {
        let missed = self.0.iter().filter(|(_, swap)| {
            version < if swap.enforced_from <= now { swap.version } else { swap.previous }
        });
        missed.map(|(id, _)| *id).collect()
    }

    pub(super) fn is_swapped_since(&self, keyspace: KeyspaceId, version: u64) -> bool {
        self.0.get(&keyspace).is_some_and(|swap| version < swap.version)
    }

    pub(crate) fn error() -> Error {
        Error::NotServing("the database was swapped".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_older_peers_are_fenced_and_only_after_the_grace_period() {
        let id = KeyspaceId(3);
        let swaps =
            Swaps([(id, Swap { version: 7, enforced_from: Mono(100), previous: 4 })].into());
        assert_eq!(swaps.fenced(6, Mono(100)), [id]);
        assert_eq!(swaps.fenced(6, Mono(99)), []);
        assert_eq!(swaps.fenced(3, Mono(99)), [id]);
        assert_eq!(swaps.fenced(7, Mono(100)), []);
        assert!(swaps.is_swapped_since(id, 6) && !swaps.is_swapped_since(id, 7));
    }
}
