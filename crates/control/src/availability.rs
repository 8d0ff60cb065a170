//! Counts unavailable and under-replicated partitions, and finds rebuilds that cannot finish.

use std::collections::BTreeSet;

use kvorum_core::{Consistency, Keyspace, Layout, Mode, NodeId, PartitionId};

/// The state of all partitions of a cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionHealth {
    /// All partitions.
    pub total: u32,
    /// Partitions without a leader, or with too few reachable voters for requests at the default
    /// consistency. A voter that awaits a snapshot does not count.
    pub unavailable: u32,
    /// Partitions with a replica that is unreachable or rebuilding.
    pub under_replicated: u32,
    /// Partitions that lost so many replicas that the survivors cannot rebuild them.
    pub quorum_lost: u32,
    /// Nodes that lost a replica of such a partition.
    pub unrecoverable_nodes: BTreeSet<NodeId>,
    /// Nodes whose rebuild needs a node that is unreachable.
    pub stalled_nodes: BTreeSet<NodeId>,
}

/// The reachable replicas of one partition.
#[derive(Default)]
struct Replicas {
    voters: usize,
    /// The voters that acknowledge no entries until they have a snapshot.
    awaiting_snapshot: usize,
    rebuilding: Vec<NodeId>,
    /// For each region that has a reachable replica, its voters and all its replicas.
    regions: Vec<(usize, usize)>,
}

impl Replicas {
    /// Whether requests at a level can be served; at a local one, in every region within reach.
    fn serve(&self, level: Consistency, members: usize) -> bool {
        let suffice = |&(voters, members): &(usize, usize)| voters >= level.required(members);
        match level.is_local() && self.voters > 0 {
            true => self.regions.iter().all(suffice),
            false => suffice(&(self.voters, members)),
        }
    }
}

impl PartitionHealth {
    /// Assesses the users' partitions by their current replicas; the targets of moves do not count.
    #[must_use]
    pub fn assess(
        layout: &Layout,
        is_reachable: impl Fn(NodeId) -> bool,
        is_rebuilding: impl Fn(PartitionId, NodeId) -> bool,
        awaits_snapshot: impl Fn(PartitionId, NodeId) -> bool,
        has_leader: impl Fn(PartitionId) -> bool,
    ) -> PartitionHealth {
        let mut health = PartitionHealth::default();
        let mut placements = BTreeSet::new();
        for keyspace in layout.keyspaces().iter().filter(|one| placements.insert(one.placement)) {
            // The children of a running split wait for their parent, and have lost nothing.
            let own = layout.placement(keyspace.placement);
            let is_splitting = own.and_then(|own| layout.placement(own.parent?)).is_some();
            let is_rebuilding = |partition, node| !is_splitting && is_rebuilding(partition, node);
            for partition in layout.partitions(keyspace.id) {
                let members = layout.replicas(partition).len();
                let mut replicas = Replicas::default();
                for &node in layout.replicas(partition).iter().filter(|node| is_reachable(**node)) {
                    if is_rebuilding(partition, node) {
                        replicas.rebuilding.push(node);
                    } else {
                        replicas.voters += 1;
                        replicas.awaiting_snapshot += usize::from(awaits_snapshot(partition, node));
                    }
                }
                if keyspace.read.is_local() || keyspace.write.is_local() {
                    let regions = layout.regions();
                    let all = layout.replicas(partition);
                    let reached = all.iter().filter(|node| is_reachable(**node));
                    let names: BTreeSet<&str> = reached.map(|node| regions.of(*node)).collect();
                    let votes =
                        |node: &NodeId| is_reachable(*node) && !is_rebuilding(partition, *node);
                    let count = |name| {
                        let local = regions.within(name, all);
                        (local.clone().filter(votes).count(), local.count())
                    };
                    replicas.regions = names.into_iter().map(count).collect();
                }
                health.add(keyspace, members, replicas, has_leader(partition));
            }
        }
        health
    }

    fn add(&mut self, keyspace: &Keyspace, members: usize, replicas: Replicas, has_leader: bool) {
        let serves = [keyspace.read, keyspace.write].map(|level| replicas.serve(level, members));
        let Replicas { voters, awaiting_snapshot, rebuilding, .. } = replicas;
        let majority = members / 2 + 1;
        let survivors = members - rebuilding.len();
        let commits = |quorum| has_leader && voters - awaiting_snapshot >= quorum;
        self.total += 1;
        if voters == members {
            self.unavailable += u32::from(keyspace.mode == Mode::Strong && !commits(majority));
            return;
        }
        let to_rebuild = match keyspace.mode {
            // A leader demotes lost replicas to learners one by one, which shrinks the quorum.
            Mode::Strong if voters > 1 && has_leader => survivors / 2 + 1,
            Mode::Strong => majority,
            // The sources of a rebuild must intersect every write quorum.
            Mode::Eventual => members - majority + 1,
        };
        self.under_replicated += 1;
        self.unavailable += u32::from(match keyspace.mode {
            // A voter that awaits a snapshot keeps the leader in office, but commits no demotion.
            Mode::Strong => !commits(if awaiting_snapshot > 0 { majority } else { to_rebuild }),
            Mode::Eventual => serves.contains(&false),
        });
        if survivors < to_rebuild {
            self.quorum_lost += 1;
            self.unrecoverable_nodes.extend(rebuilding);
        } else if voters < to_rebuild {
            self.stalled_nodes.extend(rebuilding);
        }
    }
}
