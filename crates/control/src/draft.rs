//! The next version of the metadata while it is being edited.

use std::sync::Arc;

use bytes::BytesMut;
use kvorum_core::layout::{Assignment, LayoutParts, MoveStage, Placement};
use kvorum_core::{Error, Keyspace, KeyspaceId, Layout, Mode, NodeId, Outcome, PartitionId};

use crate::codec::Codec;
use crate::metadata::{Metadata, NodeState};
use crate::view::ClusterView;

/// The largest metadata, whatever the logs take: every change sends all of it to every node.
const MAX_BYTES: u64 = 1 << 20;

/// Returns [`Error::Invalid`] with a formatted reason.
macro_rules! refuse {
    ($($reason:tt)+) => {
        return Err(kvorum_core::Error::invalid(format!($($reason)+)))
    };
}
pub(crate) use refuse;

/// Editable metadata.
pub(crate) struct Draft {
    /// Everything but the layout, which stays that of the previous version here.
    pub(crate) metadata: Metadata,
    /// The new layout.
    pub(crate) layout: LayoutParts,
    version: u64,
    notes: Vec<String>,
}

impl Draft {
    pub(crate) fn new(base: &Metadata) -> Draft {
        Draft {
            metadata: base.clone(),
            layout: base.layout.to_parts(),
            version: base.version() + 1,
            notes: Vec::new(),
        }
    }

    /// The new metadata, unless it equals `base`.
    pub(crate) fn finish(self, base: &Metadata) -> Outcome<Option<Metadata>> {
        self.is_changed(base).then(|| self.into_metadata()).transpose()
    }

    /// The new metadata, even if only its version differs.
    pub(crate) fn into_metadata(mut self) -> Outcome<Metadata> {
        self.layout.version = self.version;
        self.layout.nodes = self.metadata.members().map(|(node, _)| node).collect();
        let layout =
            Layout::from_parts(self.layout).map_err(|why| Error::invalid(why.to_string()))?;
        let layout = Arc::new(layout.with_regions(self.metadata.regions()));
        Ok(Metadata { layout, ..self.metadata })
    }

    pub(crate) fn is_changed(&self, base: &Metadata) -> bool {
        let new = &self.layout;
        let old = &base.layout;
        self.metadata != *base
            || new.keyspaces.iter().any(|one| old.keyspace(one.id) != Some(one))
            || new.placements.iter().any(|(id, one)| old.placement(*id) != Some(one))
            || self.keyspaces().count() != old.keyspaces().len()
            || self.all_assignments().count() != old.assignments().count()
    }

    /// The version that it will have.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn skip_versions(&mut self, count: u64) {
        self.version += count;
    }

    /// Adds a sentence for the operator.
    pub(crate) fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    pub(crate) fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }

    pub(crate) fn set_state(&mut self, node: NodeId, state: NodeState) {
        self.metadata.nodes.entry(node).and_modify(|record| record.state = state);
    }

    pub(crate) fn is_active(&self, node: NodeId) -> bool {
        self.metadata.state(node) == NodeState::Active
    }

    pub(crate) fn active_nodes(&self) -> usize {
        self.metadata.nodes_in(&[NodeState::Active]).count()
    }

    /// The region of a node; empty if it has none.
    pub(crate) fn region(&self, node: NodeId) -> &str {
        self.metadata.nodes.get(&node).map_or("", |record| &record.info.region)
    }

    /// The active nodes of a region.
    pub(crate) fn active_in(&self, region: &str) -> impl Iterator<Item = NodeId> {
        self.metadata
            .nodes_in(&[NodeState::Active])
            .filter(move |&node| self.region(node) == region)
    }

    /// The users' keyspaces.
    pub(crate) fn keyspaces(&self) -> impl Iterator<Item = (&Keyspace, &Placement)> {
        let keyspaces = self.layout.keyspaces.iter().filter(|one| one.id != KeyspaceId::METADATA);
        keyspaces.filter_map(|one| Some((one, self.layout.placements.get(&one.placement)?)))
    }

    /// The mode of a placement. Only a strong split parent has no keyspace.
    pub(crate) fn mode(&self, placement: u16) -> Mode {
        let owner = self.layout.keyspaces.iter().find(|one| one.placement == placement);
        owner.map_or(Mode::Strong, |keyspace| keyspace.mode)
    }

    pub(crate) fn add_placement(&mut self, placement: Placement) -> u16 {
        let id = self.metadata.next_placement;
        self.metadata.next_placement += 1;
        self.layout.placements.insert(id, placement);
        id
    }

    /// The parent of a placement, while their split is in progress.
    pub(crate) fn parent(&self, placement: u16) -> Option<u16> {
        let parent = self.layout.placements.get(&placement)?.parent;
        parent.filter(|parent| self.layout.placements.contains_key(parent))
    }

    /// Whether a placement has no move or split, running or planned.
    pub(crate) fn is_at_rest(&self, placement: u16) -> bool {
        self.parent(placement).is_none()
            && !self.metadata.splits.contains_key(&placement)
            && self.assignments(placement).all(|(partition, one)| {
                one.stage == MoveStage::Stable && !self.metadata.targets.contains_key(&partition)
            })
    }

    pub(crate) fn assignments(
        &self,
        placement: u16,
    ) -> impl Iterator<Item = (PartitionId, &Assignment)> {
        let partitions =
            self.layout.placements.get(&placement).into_iter().flat_map(|one| &one.partitions);
        (0..).map(move |number| PartitionId { placement, number }).zip(partitions)
    }

    pub(crate) fn all_assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.layout.placements.values().flat_map(|placement| &placement.partitions)
    }

    pub(crate) fn assignment(&self, partition: PartitionId) -> Option<&Assignment> {
        self.layout
            .placements
            .get(&partition.placement)?
            .partitions
            .get(usize::from(partition.number))
    }

    fn assignment_mut(&mut self, partition: PartitionId) -> Option<&mut Assignment> {
        self.layout
            .placements
            .get_mut(&partition.placement)?
            .partitions
            .get_mut(usize::from(partition.number))
    }

    pub(crate) fn assign(&mut self, partition: PartitionId, assignment: Assignment) {
        if let Some(old) = self.assignment_mut(partition) {
            *old = assignment;
        }
    }

    pub(crate) fn prefer_leader(&mut self, partition: PartitionId, leader: NodeId) {
        if let Some(assignment) = self.assignment_mut(partition) {
            assignment.current.sort_by_key(|node| *node != leader);
        }
    }

    /// The replicas of a partition after its running and its queued move.
    pub(crate) fn target<'a>(
        &'a self,
        partition: PartitionId,
        assignment: &'a Assignment,
    ) -> &'a [NodeId] {
        self.metadata.targets.get(&partition).map_or(assignment.target(), Vec::as_slice)
    }

    /// An estimate of the encoded size once pending splits are done and all partitions are moving.
    pub(crate) fn peak_bytes(&self) -> u64 {
        let mut fixed = BytesMut::new();
        self.metadata.nodes.put(&mut fixed);
        self.metadata.settings.put(&mut fixed);
        self.layout.keyspaces.put(&mut fixed);
        self.metadata.regions().names.put(&mut fixed);
        self.layout.placements.values().for_each(|placement| placement.regions.put(&mut fixed));
        let per_replica =
            if self.metadata.nodes.keys().any(|&node| node.get() > 127) { 11 } else { 7 };
        let partitions = self.layout.placements.iter().map(|(id, placement)| {
            let pending = self.metadata.splits.get(id).map(|&count| usize::from(count));
            pending.unwrap_or(placement.partitions.len())
                * (14 + per_replica * usize::from(placement.replication))
        });
        (fixed.len() + self.metadata.access.len() + partitions.sum::<usize>()) as u64
    }

    /// Checks that every node can store the metadata: twice in one commit, with room to spare.
    pub(crate) fn check_size(&self, view: &ClusterView) -> Outcome<()> {
        let limits = view.reports.values().map(|report| report.max_commit_bytes / 3);
        let limit = limits.filter(|&limit| limit > 0).fold(MAX_BYTES, u64::min);
        let size = self.peak_bytes();
        if size > limit {
            let remedy =
                if limit < MAX_BYTES { ", or raise segment_size on every node" } else { "" };
            refuse!(
                "the cluster metadata could grow to {size} bytes, and the limit is {limit}; use \
                 fewer partitions, keyspaces or users{remedy}"
            );
        }
        Ok(())
    }
}

/// Whether two replica lists name the same nodes.
pub(crate) fn same_set(one: &[NodeId], other: &[NodeId]) -> bool {
    one.len() == other.len() && one.iter().all(|node| other.contains(node))
}
