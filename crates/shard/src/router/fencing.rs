//! Refuses the requests that were built before a [`Fence`], and the peers that have missed one.

use std::collections::BTreeMap;

use kvorum_control::{Fence, Metadata};
use kvorum_core::{Mono, Request};

#[derive(Debug, Default)]
pub(crate) struct Fences(BTreeMap<Fence, Adopted>);

#[derive(Clone, Copy, Debug)]
struct Adopted {
    version: u64,
    /// Peers have until then to adopt it too.
    enforced_from: Mono,
    /// The version before, which stays enforced meanwhile.
    previous: u64,
}

impl Fences {
    pub(crate) fn adopt(&mut self, metadata: &Metadata, enforced_from: Mono) {
        let adopt = |(fence, version)| {
            let known = self.0.get(&fence).copied().filter(|old| old.version == version);
            let previous = self.0.get(&fence).map_or(0, |old| old.version);
            (fence, known.unwrap_or(Adopted { version, enforced_from, previous }))
        };
        self.0 = Fence::all(metadata).map(adopt).collect();
    }

    /// The fences that a peer with this layout version has missed for too long.
    pub(crate) fn missed(&self, version: u64, now: Mono) -> Vec<Fence> {
        let missed = self.0.iter().filter(|(_, one)| {
            version < if one.enforced_from <= now { one.version } else { one.previous }
        });
        missed.map(|(fence, _)| *fence).collect()
    }

    /// Whether a request on this node is from before a fence. There is no grace period, because this
    /// node may have adopted the fence late.
    pub(super) fn is_outdated(&self, request: &Request) -> bool {
        self.0
            .iter()
            .any(|(fence, one)| request.layout_version < one.version && fence.applies_to(request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_older_peers_are_fenced_and_only_after_the_grace_period() {
        let fence = Fence::Functions;
        let fences =
            Fences([(fence, Adopted { version: 7, enforced_from: Mono(100), previous: 4 })].into());
        assert_eq!(fences.missed(6, Mono(100)), [fence]);
        assert_eq!(fences.missed(6, Mono(99)), []);
        assert_eq!(fences.missed(3, Mono(99)), [fence]);
        assert_eq!(fences.missed(7, Mono(100)), []);
    }
}
