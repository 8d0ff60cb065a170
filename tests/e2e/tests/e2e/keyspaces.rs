//! The kinds of keyspace that fault tests run on, and the node that their faults hit.

use kvorum_e2e::{Cluster, Layout, Plan};

/// The preferred leader of an unsharded keyspace on three nodes. It must be known before the
/// cluster starts, to give it a faulty disk. [`Keyspace::await_leader`] verifies it.
pub const LEADER: u32 = 1;
/// The other nodes.
pub const FOLLOWERS: [u32; 2] = [2, 3];

/// The kind of the keyspace `default`.
#[derive(Clone, Copy, Debug)]
pub enum Keyspace {
    Strong(Layout),
    Eventual,
}

impl Keyspace {
    pub const ALL: [Keyspace; 3] = [
        Keyspace::Strong(Layout::Unsharded),
        Keyspace::Strong(Layout::Sharded),
        Keyspace::Eventual,
    ];

    /// Three nodes with this keyspace.
    pub fn plan(self) -> Plan {
        match self {
            Keyspace::Strong(layout) => Plan::nodes(3).layout(layout),
            Keyspace::Eventual => Plan::nodes(3).with("default_mode", "eventual"),
        }
    }

    /// Waits until [`LEADER`] leads its share of a strong keyspace.
    pub fn await_leader(self, cluster: &Cluster) {
        if let Keyspace::Strong(_) = self {
            cluster.await_spread();
            assert_eq!(cluster.leader_of(&cluster.key_led_by(LEADER, "probe")), LEADER);
        }
    }
}

/// The RESP ports of all nodes but one.
pub fn ports_without(cluster: &Cluster, id: u32) -> Vec<u16> {
    let others = cluster.nodes().iter().filter(|node| node.id() != id);
    others.map(|node| node.ports().resp).collect()
}
