//! A fake cluster, whose running nodes finish the work of each metadata version within a second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_control::{
    ClusterState, ClusterView, Command, KeyspaceSpec, Metadata, NodeInfo, NodeReport, NodeState,
    Plan, Policy, Reconciler, ReplicaReport, apply,
};
use kvorum_core::layout::{Assignment, MoveStage, Placement, ReplicaProgress};
use kvorum_core::{
    Consistency, Keyspace, KeyspaceId, Layout, Mode, Mono, NodeId, Outcome, PartitionId,
};

pub const FIRST: PartitionId = PartitionId { placement: 0, number: 0 };

type Edit = dyn Fn(u32, PartitionId, &mut ReplicaReport);

pub struct Cluster {
    pub metadata: Arc<Metadata>,
    pub policy: Policy,
    /// The parts of the reports that do not follow from the layout.
    pub nodes: BTreeMap<u32, NodeReport>,
    pub down: BTreeSet<u32>,
    /// Edits the report of each replica.
    pub edit: Box<Edit>,
    /// How many data replicas were added to existing partitions.
    pub copies: usize,
    reconciler: Reconciler,
    now: Mono,
}

pub fn id(node: u32) -> NodeId {
    NodeId::new(node).unwrap()
}

pub fn info(node: u32) -> NodeInfo {
    NodeInfo {
        address: format!("n{node}:1"),
        weight: 1,
        log_id: node.into(),
        feature_levels: kvorum_core::format::FEATURE_LEVELS,
        ..NodeInfo::default()
    }
}

pub fn spec(mode: Mode, replication: u8, partitions: u16) -> KeyspaceSpec {
    KeyspaceSpec {
        mode: Some(mode),
        replication: Some(replication),
        partitions: Some(partitions),
        ..KeyspaceSpec::default()
    }
}

pub fn split(count: u16) -> Command {
    Command::SplitKeyspace("default".into(), count)
}

pub fn bootstrap(nodes: u32, partitions: u32) -> Layout {
    let size = nodes.min(3);
    let sets = (0..partitions)
        .map(|at| (0..size).map(|n| id((at * size + (at + n) % size) % nodes + 1)).collect());
    let keyspace = Keyspace {
        id: KeyspaceId::DEFAULT,
        name: "default".into(),
        mode: Mode::Strong,
        placement: 0,
        database: None,
        read: Consistency::Lease,
        write: Consistency::Quorum,
    };
    Layout::new(
        1,
        (1..=nodes).map(id).collect(),
        vec![keyspace],
        vec![Placement::new(sets.collect()).unwrap()],
    )
    .unwrap()
}

impl Cluster {
    /// A settled cluster with a strong keyspace `default`, which evicts after ten seconds.
    pub fn new(nodes: u32, partitions: u32) -> Cluster {
        Cluster::with(&bootstrap(nodes, partitions), None)
    }

    pub fn with(layout: &Layout, replication_factor: Option<u8>) -> Cluster {
        let report = |node: &NodeId| {
            (node.get(), NodeReport { info: info(node.get()), ..NodeReport::default() })
        };
        let mut cluster = Cluster {
            metadata: Arc::new(Metadata::genesis(layout)),
            policy: Policy { evict_after: Duration::from_secs(10), replication_factor },
            nodes: layout.nodes().iter().map(report).collect(),
            down: BTreeSet::new(),
            edit: Box::new(|_, _, _| {}),
            copies: 0,
            reconciler: Reconciler::new(1, Mono(0)),
            now: Mono(0),
        };
        cluster.settle();
        cluster
    }

    pub fn node(&mut self, node: u32) -> &mut NodeReport {
        self.nodes.get_mut(&node).unwrap()
    }

    pub fn join(&mut self) -> Plan {
        let node = self.nodes.len() as u32 + 1;
        let plan = self.run(&Command::Join(None, info(node)));
        assert_eq!(plan.node, Some(id(node)));
        self.nodes.insert(node, NodeReport { info: info(node), ..NodeReport::default() });
        plan
    }

    pub fn create(&mut self, name: &str, spec: KeyspaceSpec) {
        self.run(&Command::CreateKeyspace(name.into(), spec));
    }

    pub fn attempt(&mut self, command: &Command) -> Outcome<Plan> {
        let plan = apply(&self.metadata, &self.view(), &self.policy, command)?;
        if plan.metadata != self.metadata {
            self.commit(Arc::clone(&plan.metadata));
        }
        Ok(plan)
    }

    #[track_caller]
    pub fn run(&mut self, command: &Command) -> Plan {
        self.attempt(command).unwrap()
    }

    #[track_caller]
    pub fn refuses(&mut self, command: &Command, reason: &str) {
        let error = self.attempt(command).map(|plan| plan.notes).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }

    /// Runs the reconciler a second later, without committing its result.
    pub fn propose(&mut self, view: &ClusterView) -> Option<Metadata> {
        self.now = self.now + Duration::from_secs(1);
        self.reconciler.step(&self.metadata, view, &self.policy, self.now)
    }

    pub fn wait(&mut self, seconds: u32) {
        for _ in 0..seconds {
            if let Some(next) = self.propose(&self.view()) {
                self.commit(Arc::new(next));
            }
        }
    }

    pub fn change_leader(&mut self) {
        self.reconciler = Reconciler::new(2, self.now);
    }

    /// The seconds until the summary says settled. Checks that no replica moves after that.
    #[track_caller]
    pub fn settle(&mut self) -> u32 {
        for seconds in 0..300 {
            if self.state().summary().waiting_for.is_empty() {
                let settled = self.metadata.layout.to_parts().placements;
                self.change_leader();
                self.wait(2);
                assert!(self.metadata.layout.to_parts().placements == settled, "settled early");
                return seconds;
            }
            self.wait(1);
        }
        let summary = self.state().summary();
        panic!("{:?}; {:?}", summary.waiting_for, summary.moves.first());
    }

    pub fn state(&self) -> ClusterState {
        ClusterState { metadata: Arc::clone(&self.metadata), view: self.view() }
    }

    pub fn view(&self) -> ClusterView {
        let layout = &self.metadata.layout;
        let up = |node: &NodeId| !self.down.contains(&node.get());
        let quorum = |set: &[NodeId]| set.iter().copied().filter(up).count() > set.len() / 2;
        let mut reports = BTreeMap::new();
        for node in layout.nodes().iter().copied().filter(up) {
            let Some(fixed) = self.nodes.get(&node.get()) else { continue };
            let unreachable = self.down.iter().copied().map(id).collect();
            reports.insert(
                node,
                NodeReport { version: layout.version(), unreachable, ..fixed.clone() },
            );
        }
        for (partition, one) in layout.assignments() {
            let strong =
                layout.keyspaces_on(partition.placement).next().unwrap().mode == Mode::Strong;
            let leader = one.hosts().find(up).filter(|_| strong && quorum(&one.current));
            let copied = one.next.iter().all(|node| up(node) || one.current.contains(node));
            let done = !strong || leader.is_some() && copied && quorum(one.target());
            for node in one.hosts().filter(up) {
                let mut replica = ReplicaReport {
                    progress: ReplicaProgress {
                        done: if done { one.version } else { 0 },
                        last: (1, 1),
                    },
                    leads: (leader == Some(node)).then_some(1),
                    keys: 10,
                    bytes: 1000,
                    ..ReplicaReport::default()
                };
                (self.edit)(node.get(), partition, &mut replica);
                reports.get_mut(&node).unwrap().replicas.insert(partition, replica);
            }
        }
        ClusterView {
            reports: reports.into_iter().map(|(node, one)| (node, Arc::new(one))).collect(),
        }
    }

    pub fn node_state(&self, node: u32) -> NodeState {
        self.metadata.nodes[&id(node)].state
    }

    pub fn assignment(&self, partition: PartitionId) -> &Assignment {
        self.metadata.layout.assignment(partition).unwrap()
    }

    /// The sorted replicas of a partition.
    pub fn replicas(&self, partition: PartitionId) -> Vec<u32> {
        let sorted: BTreeSet<u32> =
            self.assignment(partition).current.iter().map(|node| node.get()).collect();
        sorted.into_iter().collect()
    }

    pub fn sets(&self, name: &str) -> Vec<Vec<u32>> {
        let layout = &self.metadata.layout;
        let partitions = layout.partitions(layout.keyspace_named(name).unwrap().id);
        partitions.map(|one| layout.replicas(one).iter().map(|node| node.get()).collect()).collect()
    }

    pub fn count(&self, name: &str, node: u32) -> usize {
        self.sets(name).iter().filter(|set| set.contains(&node)).count()
    }

    /// The range of a count over the active nodes.
    pub fn spread(&self, count: impl Fn(u32) -> usize) -> usize {
        let active =
            self.nodes.keys().copied().filter(|&node| self.node_state(node) == NodeState::Active);
        let counts: BTreeSet<usize> = active.map(count).collect();
        counts.last().unwrap() - counts.first().unwrap()
    }

    pub fn running(&self) -> usize {
        self.metadata.layout.assignments().filter(|(_, one)| one.stage != MoveStage::Stable).count()
    }

    /// Adopts a version, and checks the rules that replicas rely on.
    fn commit(&mut self, next: Arc<Metadata>) {
        assert!(next.version() > self.metadata.version());
        assert_eq!(Metadata::decode(next.encode()).unwrap(), *next);
        for (partition, new) in next.layout.assignments() {
            let placement = next.layout.placement(partition.placement).unwrap();
            if let Some(parent) = placement.parent.and_then(|id| next.layout.placement(id)) {
                assert!(
                    parent.partitions.iter().chain([new]).all(|one| one.target() == one.current)
                );
            }
            let Some(old) = self.metadata.layout.assignment(partition) else { continue };
            for node in new.hosts().filter(|&node| !old.is_on(node)) {
                assert_eq!((new.since(node), new.version), (next.version(), next.version()));
                self.copies += usize::from(partition != PartitionId::METADATA);
            }
            if new.current.len() != old.current.len()
                || new.current.iter().any(|node| !old.current.contains(node))
            {
                assert!(new.fence > 0 || new.forced > 0, "{new:?} looks initial");
            }
            if next.epoch() == self.metadata.epoch() {
                assert!(
                    new.current
                        .iter()
                        .all(|&node| old.is_on(node) && old.since(node) == new.since(node))
                );
                let least = new.current.len().min(placement.replication.into());
                assert!(new.next == old.next || new.target().len() >= least, "{new:?} shrinks");
            }
        }
        self.metadata = next;
    }
}
