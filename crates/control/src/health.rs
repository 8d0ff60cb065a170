//! The condition of one partition, according to the reports of its replicas.

use std::fmt;

use kvorum_core::layout::{Assignment, Placement};
use kvorum_core::{Layout, Mode, NodeId, PartitionId};

use crate::view::{ClusterView, ReplicaReport};

/// The share of a node's capacity that planned moves leave free.
pub(crate) const RESERVE_PERCENT: u64 = 10;
/// With less free space than this, a running move gives up on its target.
pub(crate) const FULL_PERCENT: u64 = 2;

/// A partition and the reports about it.
#[derive(Clone, Copy)]
pub(crate) struct Health<'a> {
    view: &'a ClusterView,
    partition: PartitionId,
    assignment: &'a Assignment,
}

/// Why a move cannot proceed.
pub(crate) enum Obstacle {
    NoQuorum,
    NoLeader,
    Down(NodeId),
    Full(NodeId),
}

impl<'a> Health<'a> {
    pub(crate) fn new(
        view: &'a ClusterView,
        partition: PartitionId,
        assignment: &'a Assignment,
    ) -> Self {
        Health { view, partition, assignment }
    }

    pub(crate) fn replica(self, node: NodeId) -> Option<&'a ReplicaReport> {
        self.view.replica(self.partition, self.assignment, node)
    }

    pub(crate) fn replicas(self) -> impl Iterator<Item = (NodeId, &'a ReplicaReport)> {
        self.assignment.hosts().filter_map(move |node| Some((node, self.replica(node)?)))
    }

    /// Whether a replica counts in a quorum.
    pub(crate) fn is_healthy(self, node: NodeId) -> bool {
        self.replica(node).is_some_and(|replica| !replica.rebuilding)
    }

    pub(crate) fn awaits_snapshot(self, node: NodeId) -> bool {
        self.replica(node).is_some_and(|replica| replica.awaits_snapshot)
    }

    pub(crate) fn healthy(self, set: &[NodeId]) -> usize {
        set.iter().filter(|&&node| self.is_healthy(node)).count()
    }

    pub(crate) fn has_majority(self, set: &[NodeId]) -> bool {
        self.healthy(set) >= majority(set)
    }

    /// Whether enough replicas are left to copy every acknowledged write from.
    pub(crate) fn has_sources(self, mode: Mode) -> bool {
        let current = &self.assignment.current;
        match mode {
            // During a move, the voters may already be the next set.
            Mode::Strong => self.has_majority(current) || self.has_majority(&self.assignment.next),
            Mode::Eventual => self.healthy(current) + majority(current) > current.len(),
        }
    }

    /// As [`ClusterView::leader`], but asks only the replicas.
    pub(crate) fn leader(self) -> Option<NodeId> {
        let claims = self.replicas().filter_map(|(node, replica)| Some((replica.leads?, node)));
        claims.max().map(|(_, node)| node)
    }

    /// Whether a strong group has committed its target as voters.
    pub(crate) fn is_done(self) -> bool {
        self.replicas().any(|(_, replica)| replica.progress.done == self.assignment.version)
    }

    /// The size of the largest replica.
    pub(crate) fn bytes(self) -> u64 {
        self.replicas().map(|(_, replica)| replica.bytes).max().unwrap_or(0)
    }

    /// As [`Health::bytes`], or its part of its parent while a child of a split has no report.
    pub(crate) fn estimated_bytes(self, before: &Layout, own: &Placement) -> u64 {
        let inherited = own.parent.and_then(|placement| {
            let fan_out = own.partitions.len() / before.placement(placement)?.partitions.len();
            let number = self.partition.number.checked_div(u16::try_from(fan_out).ok()?)?;
            let parent = Health { partition: PartitionId { placement, number }, ..self };
            Some(parent.bytes() / fan_out as u64)
        });
        inherited.filter(|_| self.bytes() == 0).unwrap_or_else(|| self.bytes())
    }

    /// The nodes of a target that need a copy.
    pub(crate) fn added(self, target: &[NodeId]) -> impl Iterator<Item = NodeId> {
        target.iter().copied().filter(move |node| !self.assignment.current.contains(node))
    }

    /// Whether a node has run out of space before completing its copy.
    pub(crate) fn is_out_of_space(self, node: NodeId) -> bool {
        let report = self.view.reports.get(&node);
        !self.is_healthy(node) && report.is_some_and(|one| one.room(FULL_PERCENT).is_none())
    }

    pub(crate) fn obstacle(self, mode: Mode, target: &[NodeId]) -> Option<Obstacle> {
        if !self.has_sources(mode) {
            return Some(Obstacle::NoQuorum);
        }
        let down = || target.iter().copied().filter(|&node| !self.view.reaches(node));
        let minority = target.len() - down().count() < majority(target);
        if let Some(node) = down().find(|node| minority || !self.assignment.current.contains(node))
        {
            return Some(Obstacle::Down(node));
        }
        if let Some(node) = self.added(target).find(|&node| self.is_out_of_space(node)) {
            return Some(Obstacle::Full(node));
        }
        (mode == Mode::Strong && self.leader().is_none()).then_some(Obstacle::NoLeader)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::NoQuorum => f.write_str("the partition has no quorum"),
            Obstacle::NoLeader => f.write_str("the partition has no leader"),
            Obstacle::Down(node) => write!(f, "node {node} is down"),
            Obstacle::Full(node) => write!(f, "node {node} has no disk space or index memory"),
        }
    }
}

pub(crate) fn majority(set: &[NodeId]) -> usize {
    set.len() / 2 + 1
}
