//! The regions of a local cluster: their names and their nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The default number of nodes in a region: a local quorum then survives the loss of one.
pub const NODES_PER_REGION: u32 = 3;
/// The most regions of a local cluster, as a keyspace has at most 15 replicas.
pub const MAX_REGIONS: u32 = 5;
const NAMES: [&str; MAX_REGIONS as usize] = ["eu", "us", "ap", "sa", "af"];

/// The region of each node; empty in a cluster without regions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regions {
    count: u32,
    nodes: BTreeMap<u32, String>,
}

impl Regions {
    /// Assigns nodes 1 to `nodes` to `count` regions, round robin.
    pub fn spread(count: u32, nodes: u32) -> Regions {
        let names = NAMES.iter().take(count as usize).map(|name| (*name).to_owned());
        Regions { count, nodes: (1..=nodes).zip(names.cycle()).collect() }
    }

    /// The number of regions.
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// The names of the regions. The first one is the leader region of the showcase.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        NAMES.into_iter().take(self.count as usize)
    }

    /// The region of a node.
    pub fn of(&self, node: u32) -> Option<&str> {
        self.nodes.get(&node).map(String::as_str)
    }

    /// The nodes of a region, in order.
    pub fn nodes_in(&self, region: &str) -> Vec<u32> {
        self.nodes.iter().filter(|(_, name)| *name == region).map(|(id, _)| *id).collect()
    }

    /// Looks up a name that the user typed.
    ///
    /// # Errors
    /// There is no such region; the message lists the valid names.
    pub fn find(&self, name: &str) -> Result<&'static str, String> {
        self.names().find(|known| *known == name).ok_or_else(|| match self.count {
            0 => format!("unknown region {name:?}; this cluster was started without --regions"),
            _ => {
                let names: Vec<&str> = self.names().collect();
                format!("unknown region {name:?}; the regions are {}", names.join(", "))
            }
        })
    }

    /// Puts a node into a region, by default the one with the fewest nodes.
    pub fn insert(&mut self, node: u32, region: Option<&str>) {
        let smallest = self.names().min_by_key(|name| self.nodes_in(name).len());
        self.nodes.extend(region.or(smallest).map(|name| (node, name.to_owned())));
    }

    /// Forgets a node.
    pub fn remove(&mut self, node: u32) {
        self.nodes.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_node_joins_smallest_region() {
        let mut regions = Regions::spread(3, 4);
        assert_eq!(["eu", "us", "ap"].map(|name| regions.nodes_in(name).len()), [2, 1, 1]);
        regions.remove(3);
        regions.insert(5, None);
        regions.insert(6, Some("eu"));
        assert_eq!([5, 6].map(|node| regions.of(node)), [Some("ap"), Some("eu")]);

        let mut none = Regions::spread(0, 3);
        none.insert(4, None);
        assert_eq!(none, Regions::default());
    }
}
