//! Injected network partitions.

use std::collections::BTreeSet;

/// Pairs of nodes that are cut off from each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cuts {
    /// In each the lower id comes first.
    pairs: BTreeSet<(u32, u32)>,
}

impl Cuts {
    /// Cuts each of some nodes off from each of others.
    pub fn add(&mut self, some: &[u32], others: &[u32]) {
        let pairs = some.iter().flat_map(|one| others.iter().map(move |other| (*one, *other)));
        self.pairs.extend(pairs.map(|(one, other)| (one.min(other), one.max(other))));
    }

    /// Gives a new node the cuts that all other nodes of its region have, so that it does not bridge
    /// a cut between regions.
    pub fn share(&mut self, node: u32, region: &[u32]) {
        let neighbours = region.iter().filter(|id| **id != node).map(|id| self.of(*id));
        let common = neighbours.reduce(|mut common, others| {
            common.retain(|id| others.contains(id));
            common
        });
        self.add(&[node], &common.unwrap_or_default());
    }

    /// The nodes that this one is cut off from.
    #[must_use]
    pub fn of(&self, node: u32) -> Vec<u32> {
        let other = |&(one, other): &(u32, u32)| match node {
            _ if node == one => Some(other),
            _ if node == other => Some(one),
            _ => None,
        };
        self.pairs.iter().filter_map(other).collect()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }
}

/// Nodes in a text: `2, 3`.
#[must_use]
pub fn list(nodes: &[u32]) -> String {
    let names: Vec<String> = nodes.iter().map(u32::to_string).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cut_is_symmetric_and_spares_other_nodes() {
        let mut cuts = Cuts::default();
        cuts.add(&[3], &[1, 2]);
        cuts.add(&[1], &[3]);
        assert_eq!([1, 2, 3, 4].map(|node| cuts.of(node)), [vec![3], vec![3], vec![1, 2], vec![]]);
        assert_eq!(list(&cuts.of(3)), "1, 2");
    }

    #[test]
    fn new_node_inherits_regions_cuts() {
        let mut cuts = Cuts::default();
        cuts.add(&[1, 4], &[2, 5]);
        cuts.add(&[1], &[3]);
        cuts.share(7, &[1, 4, 7]);
        cuts.share(8, &[]);
        assert_eq!([7, 8].map(|node| cuts.of(node)), [vec![2, 5], vec![]]);
    }
}
