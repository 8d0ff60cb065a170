//! The progress and safety of the cluster, for operators.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_core::layout::MoveStage;
use kvorum_core::{Consistency, Keyspace, Mode, NodeId, PartitionId, counted};

use crate::availability::PartitionHealth;
use crate::draft::Draft;
use crate::health::{Health, Obstacle, majority};
use crate::metadata::{Metadata, NodeState};
use crate::placement::{self, Spread};
use crate::plan::{PlannedMove, planned_moves, split_advice};
use crate::regions;
use crate::view::ClusterView;

/// The cluster as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    /// Its copy of the metadata.
    pub metadata: Arc<Metadata>,
    /// The reports of the nodes.
    pub view: ClusterView,
}

/// How far the cluster is from its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Why it is not settled; empty once the layout equals its target and nothing is under-replicated.
    pub waiting_for: Vec<String>,
    /// The running and the queued moves.
    pub moves: Vec<MoveStatus>,
    /// As [`PartitionHealth::under_replicated`].
    pub under_replicated: usize,
    /// Advice, such as the command that spreads an unsharded keyspace over unused nodes.
    pub advice: Vec<String>,
}

/// The progress of a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveStatus {
    /// The move.
    pub planned: PlannedMove,
    /// `Stable` while it is queued.
    pub stage: MoveStage,
    /// An estimate of the bytes copied.
    pub copied_bytes: u64,
    /// Why it cannot proceed.
    pub blocked: Option<String>,
}

impl ClusterState {
    /// Compares the cluster with its target.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let moves = planned_moves(&self.metadata, &self.metadata.layout, &self.view);
        let mut summary = Summary {
            waiting_for: self.unsettled_nodes(),
            moves: moves.into_iter().filter_map(|planned| self.move_status(planned)).collect(),
            under_replicated: self.partition_health().under_replicated as usize,
            advice: split_advice(&self.metadata),
        };
        self.inspect_partitions(&mut summary);
        let layout = &self.metadata.layout;
        for keyspace in layout.keyspaces() {
            let parent =
                layout.placement(keyspace.placement).and_then(|own| layout.placement(own.parent?));
            if parent.is_some() || self.metadata.splits.contains_key(&keyspace.placement) {
                summary.waiting_for.push(format!("keyspace {} is being split", keyspace.name));
            }
            if keyspace.is_staging() && !keyspace.is_retired() {
                let name = &keyspace.name;
                summary.advice.push(format!(
                    "keyspace {name} belongs to an unfinished restore; if none is running, free \
                     its space with `kvorum keyspace drop {name}`"
                ));
            }
        }
        if summary.waiting_for.is_empty() {
            // The reconciler may not have reacted to this view yet.
            let mut draft = Draft::new(&self.metadata);
            placement::plan(&mut draft, &self.view, &BTreeSet::new(), Spread::Rough);
            if self.metadata.cluster_id == 0 || !draft.metadata.targets.is_empty() {
                summary.waiting_for.push("the metadata leader is planning".to_owned());
            }
        }
        let nodes = self.metadata.nodes_in(&[NodeState::Active, NodeState::Evicted]).count();
        let placements =
            layout.keyspaces().iter().filter_map(|one| layout.placement(one.placement));
        let replication = placements.map(|one| usize::from(one.replication)).max().unwrap_or(0);
        if self.metadata.epoch() > 0 && nodes < replication {
            summary.advice.push(format!(
                "the cluster has fewer nodes than its replication factor {replication}; add {} with \
                 `kvorum server --join`",
                counted(replication - nodes, "node")
            ));
        } else if nodes == 2 {
            summary.advice.push(
                "two nodes cannot keep a majority when one fails; add a third with `kvorum server \
                 --join`"
                    .to_owned(),
            );
        }
        summary
    }

    /// The state of all partitions, by the nodes' reports.
    #[must_use]
    pub fn partition_health(&self) -> PartitionHealth {
        let layout = &self.metadata.layout;
        let is_rebuilding = |partition, node| {
            let assignment = layout.assignment(partition);
            assignment.is_some_and(|one| !Health::new(&self.view, partition, one).is_healthy(node))
        };
        let awaits_snapshot = |partition, node| {
            let assignment = layout.assignment(partition);
            assignment
                .is_some_and(|one| Health::new(&self.view, partition, one).awaits_snapshot(node))
        };
        let has_leader = |partition| self.view.leader(partition).is_some();
        PartitionHealth::assess(
            layout,
            |node| self.view.reaches(node),
            is_rebuilding,
            awaits_snapshot,
            has_leader,
        )
    }

    /// Checks that every partition keeps its quorum without a node.
    ///
    /// # Errors
    /// Why a stop is unsafe.
    pub fn can_stop(&self, node: NodeId) -> Result<(), String> {
        if !self.metadata.nodes.contains_key(&node) {
            return Err(format!("there is no node {node}"));
        }
        let is_full = |node| self.view.reports.get(&node).is_some_and(|one| one.is_full());
        for (keyspace, partition, assignment) in self.metadata.partitions() {
            if !assignment.is_on(node) {
                continue;
            }
            // Its voters may still be those of an earlier target, which the layout no longer lists.
            if keyspace.mode == Mode::Strong && !assignment.leaving.is_empty() {
                return Err(format!("{} is changing its voters", describe(keyspace, partition)));
            }
            let health = Health::new(&self.view, partition, assignment);
            for set in [&assignment.current, &assignment.next]
                .into_iter()
                .filter(|set| set.contains(&node))
            {
                let others = || {
                    set.iter().copied().filter(|&other| {
                        other != node && health.is_healthy(other) && !health.awaits_snapshot(other)
                    })
                };
                let left = others().count();
                let need = match (set.len(), keyspace.read, keyspace.write) {
                    (2, read, write) if read.is_one() && write.is_one() => 1,
                    (all, Consistency::All, _) | (all, _, Consistency::All) => all,
                    _ => majority(set),
                };
                if left < need {
                    let what = describe(keyspace, partition);
                    let left = counted(left, "healthy replica");
                    return Err(format!(
                        "without node {node}, {what} has {left}; its quorum is {need}"
                    ));
                }
                if let Some(need) = self.local_quorum(keyspace, set, node) {
                    let regions = self.metadata.layout.regions();
                    let region = regions.of(node);
                    let left = others().filter(|&other| regions.of(other) == region).count();
                    if left < need {
                        let what = describe(keyspace, partition);
                        let left = counted(left, "healthy replica");
                        return Err(format!(
                            "without node {node}, {what} has {left} in region {region}; its \
                             local quorum is {need}"
                        ));
                    }
                }
                // A node that is full itself takes no writes either, and may need a restart to grow.
                if let Some(full) = others().find(|&other| is_full(other))
                    && !is_full(node)
                    && others().filter(|&other| !is_full(other)).count() < need
                {
                    let what = describe(keyspace, partition);
                    return Err(format!(
                        "without node {node}, {what} needs node {full}, which is full"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The replicas that a node's region must keep for requests at a local level, if any.
    fn local_quorum(&self, keyspace: &Keyspace, set: &[NodeId], node: NodeId) -> Option<usize> {
        let regions = self.metadata.layout.regions();
        if keyspace.mode == Mode::Strong || !regions.span(set.iter().copied()) {
            return None;
        }
        let local = regions.within(regions.of(node), set).count();
        // Any request may ask for a local quorum, but a smaller one cannot survive a stop.
        let asked = (local >= 3).then_some(Consistency::LocalQuorum);
        let levels = [keyspace.read, keyspace.write].into_iter().chain(asked);
        levels.filter(|level| level.is_local()).map(|level| level.required(local)).max()
    }

    fn unsettled_nodes(&self) -> Vec<String> {
        let layout = &self.metadata.layout;
        let hosts: BTreeSet<NodeId> =
            layout.assignments().flat_map(|(_, one)| one.hosts()).collect();
        let sharded = layout.keyspaces().iter().any(|keyspace| layout.is_sharded(keyspace.id));
        let reports = hosts.iter().filter_map(|node| self.view.reports.get(node));
        let suspected: BTreeSet<&NodeId> = reports.flat_map(|report| &report.unreachable).collect();
        let targets = layout.assignments().flat_map(|(partition, one)| {
            self.metadata.targets.get(&partition).map_or(one.target(), Vec::as_slice)
        });
        let staying: BTreeSet<&NodeId> = targets.collect();
        let reasons = self.metadata.members().filter_map(|(node, record)| {
            let is_host = hosts.contains(&node);
            let why = match (record.state, self.view.reports.get(&node)) {
                (NodeState::Joining, _) | (NodeState::Evicted, Some(_)) => "is joining",
                (NodeState::Draining | NodeState::Removing, _) if staying.contains(&node) => {
                    "has replicas that no other node can take; start or add a node, or undrain it"
                }
                (NodeState::Removing, _) => "is being removed",
                (NodeState::Draining, _) if is_host => "is draining",
                (NodeState::Active, None) if is_host || sharded => "is down",
                (_, Some(report)) if report.version != layout.version() => {
                    "is applying the latest change"
                }
                // The log id of a founder is zero until its first report is recorded.
                (_, Some(report)) if ![0, report.info.log_id].contains(&record.info.log_id) => {
                    "has a new data directory"
                }
                (_, Some(report)) if report.info != record.info => "has new settings",
                (_, Some(_)) if is_host && suspected.contains(&node) => {
                    "is not connected to all nodes"
                }
                _ => return None,
            };
            Some(format!("node {node} {why}"))
        });
        reasons.collect()
    }

    fn inspect_partitions(&self, summary: &mut Summary) {
        let metadata = &self.metadata;
        let active = metadata.nodes_in(&[NodeState::Active]).count();
        let mut leaderless = 0;
        let mut lacks_replicas = false;
        for (keyspace, partition, assignment) in metadata.partitions() {
            if keyspace.placement != partition.placement {
                continue;
            }
            let health = Health::new(&self.view, partition, assignment);
            let current = &assignment.current;
            let wanted = if partition == PartitionId::METADATA {
                // An evicted voter keeps its seat if no node is left to take it.
                current.iter().filter(|&&node| metadata.state(node) != NodeState::Evicted).count()
            } else {
                let placement = metadata.layout.placement(partition.placement);
                active.min(placement.map_or(0, |one| one.replication.into())).max(current.len())
            };
            if partition == PartitionId::METADATA && health.healthy(current) < wanted {
                summary
                    .waiting_for
                    .push("a voter of the metadata group is down or rebuilding".to_owned());
            } else {
                lacks_replicas |= health.healthy(current) < wanted;
            }
            if keyspace.mode == Mode::Strong && health.leader().is_none() {
                // The other counts of partitions leave the metadata group out too.
                if partition == PartitionId::METADATA {
                    summary.waiting_for.push("the metadata group has no leader".to_owned());
                } else {
                    leaderless += 1;
                }
            }
        }
        for (count, noun, what) in
            [(summary.moves.len(), "move", "left"), (leaderless, "partition", "without a leader")]
        {
            if count > 0 {
                summary.waiting_for.push(format!("{} {what}", counted(count, noun)));
            }
        }
        if lacks_replicas {
            // Without a count: `kvorum status` prints one already, by the best-connected node's view.
            summary.waiting_for.push("some partitions lack healthy replicas".to_owned());
        }
    }

    fn move_status(&self, planned: PlannedMove) -> Option<MoveStatus> {
        let layout = &self.metadata.layout;
        let partition = planned.partition;
        let assignment = layout.assignment(partition)?;
        let mode = layout.keyspaces_on(partition.placement).next()?.mode;
        let health = Health::new(&self.view, partition, assignment);
        let stage = assignment.stage;
        let copies = health.added(&planned.to).filter_map(|node| health.replica(node));
        let copied_bytes = copies.map(|replica| replica.bytes).sum::<u64>().min(planned.bytes);
        let to = if stage == MoveStage::Stable { &planned.to } else { assignment.target() };
        let awaited = |&node: &NodeId| {
            mode == Mode::Eventual
                && !self.view.reaches(node)
                && matches!(self.metadata.state(node), NodeState::Active | NodeState::Draining)
        };
        let down = regions::awaited(layout.regions(), &self.view, mode, assignment, to)
            .or_else(|| assignment.leaving.iter().copied().find(awaited));
        let obstacle = health.obstacle(mode, to).or(down.map(Obstacle::Down));
        let blocked = obstacle.map(|obstacle| obstacle.to_string());
        Some(MoveStatus { planned, stage, copied_bytes, blocked })
    }
}

fn describe(keyspace: &Keyspace, partition: PartitionId) -> String {
    if partition == PartitionId::METADATA {
        "the metadata group".to_owned()
    } else {
        format!("partition {} of keyspace {}", partition.number, keyspace.name)
    }
}
