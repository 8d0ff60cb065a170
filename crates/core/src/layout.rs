//! The cluster layout: the assignment of partitions to nodes. Immutable; the data path only reads
//! it.

mod assignment;
mod regions;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;

pub use self::assignment::{Assignment, MoveStage, ReplicaProgress};
pub use self::regions::{RegionPolicy, Regions};
use crate::{Cursor, Keyspace, KeyspaceId, NodeId, Op, SLOTS, ScanLimit, Slot, Want};

/// Identifies a partition: a contiguous range of slots of one placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    /// The id of the placement; never reused.
    pub placement: u16,
    /// The number of the partition inside the placement.
    pub number: u16,
}

impl PartitionId {
    /// The Raft group that stores the cluster's metadata.
    pub const METADATA: PartitionId = PartitionId { placement: u16::MAX, number: 0 };
}

/// The partitions of a keyspace. A split replaces the placement by one with a new id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The partitions in slot order. Their number is a power of two.
    pub partitions: Vec<Assignment>,
    /// The replication factor. Partitions have fewer replicas until the cluster has enough nodes.
    pub replication: u8,
    /// The placement that this one was split from. A strong parent stays in the layout until its
    /// log has initialized the children.
    pub parent: Option<u16>,
    /// Its regions. Their replication factors add up to `replication`.
    pub regions: RegionPolicy,
}

impl Placement {
    /// The most replicas a partition can have.
    pub const MAX_REPLICAS: usize = 15;

    /// A placement with the given replica lists.
    ///
    /// # Errors
    /// [`InvalidLayout`] unless there are 1 to 16384 lists, a power of two, none of them empty,
    /// longer than [`Placement::MAX_REPLICAS`] or with a node named twice.
    pub fn new(replicas: Vec<Vec<NodeId>>) -> Result<Placement, InvalidLayout> {
        let replication = u8::try_from(replicas.first().map_or(0, Vec::len)).unwrap_or(u8::MAX);
        let partitions = replicas.into_iter().map(Assignment::initial).collect();
        let placement = Placement::of(partitions, replication);
        placement.check().map(|()| placement)
    }

    /// A placement without a parent or region settings.
    #[must_use]
    pub fn of(partitions: Vec<Assignment>, replication: u8) -> Placement {
        Placement { partitions, replication, parent: None, regions: RegionPolicy::default() }
    }

    fn check(&self) -> Result<(), InvalidLayout> {
        let count = self.partitions.len();
        if !count.is_power_of_two() || count > usize::from(SLOTS) {
            return Err(InvalidLayout("the number of partitions is a power of two up to 16384"));
        }
        for partition in &self.partitions {
            let mut hosts: Vec<NodeId> = partition.hosts().collect();
            hosts.sort_unstable();
            if partition.current.is_empty() || !hosts.is_sorted_by(|one, next| one < next) {
                return Err(InvalidLayout("a partition has at least one replica, each once"));
            }
            if partition.current.len().max(partition.next.len()) > Self::MAX_REPLICAS {
                return Err(InvalidLayout("a partition has at most 15 replicas"));
            }
        }
        Ok(())
    }

    fn slots_per_partition(&self) -> u16 {
        u16::try_from(usize::from(SLOTS) / self.partitions.len().max(1)).unwrap_or(SLOTS)
    }
}

/// The whole layout at one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    version: u64,
    nodes: Vec<NodeId>,
    keyspaces: Vec<Keyspace>,
    placements: BTreeMap<u16, Placement>,
    regions: Regions,
}

/// The editable form of a [`Layout`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayoutParts {
    /// The version.
    pub version: u64,
    /// The members of the cluster.
    pub nodes: Vec<NodeId>,
    /// The keyspaces, including [`KeyspaceId::METADATA`].
    pub keyspaces: Vec<Keyspace>,
    /// The placements by id.
    pub placements: BTreeMap<u16, Placement>,
}

impl Layout {
    /// A bootstrap layout: placement ids and database numbers are positions in the lists.
    ///
    /// # Errors
    /// Those of [`Layout::from_parts`].
    pub fn new(
        version: u64,
        nodes: Vec<NodeId>,
        mut keyspaces: Vec<Keyspace>,
        placements: Vec<Placement>,
    ) -> Result<Layout, InvalidLayout> {
        for (keyspace, database) in keyspaces.iter_mut().zip(0..=u16::MAX) {
            keyspace.database = Some(database);
        }
        let placements = (0..=u16::MAX).zip(placements).collect();
        Layout::from_parts(LayoutParts { version, nodes, keyspaces, placements })
    }

    /// A copy to edit, without the regions of the nodes.
    #[must_use]
    pub fn to_parts(&self) -> LayoutParts {
        let Layout { version, nodes, keyspaces, placements, .. } = self.clone();
        LayoutParts { version, nodes, keyspaces, placements }
    }

    /// Validates a layout, and sorts nodes and keyspaces by id.
    ///
    /// # Errors
    /// [`InvalidLayout`] if a keyspace id is reserved or taken, a placement is invalid, or a named
    /// placement or node does not exist.
    pub fn from_parts(parts: LayoutParts) -> Result<Layout, InvalidLayout> {
        let LayoutParts { version, mut nodes, mut keyspaces, placements } = parts;
        placements.values().try_for_each(Placement::check)?;
        nodes.sort_unstable();
        nodes.dedup();
        keyspaces.sort_unstable_by_key(|keyspace| keyspace.id);
        if keyspaces.iter().any(|ks| ks.id.is_local()) {
            return Err(InvalidLayout(
                "a keyspace has an id that is reserved for each node itself",
            ));
        }
        if !keyspaces.is_sorted_by(|one, next| one.id < next.id) {
            return Err(InvalidLayout("two keyspaces have the same id"));
        }
        if keyspaces.iter().any(|ks| !placements.contains_key(&ks.placement)) {
            return Err(InvalidLayout("a keyspace names a placement that does not exist"));
        }
        if placements
            .values()
            .flat_map(|p| &p.partitions)
            .flat_map(Assignment::hosts)
            .any(|node| nodes.binary_search(&node).is_err())
        {
            return Err(InvalidLayout("a placement names a node that does not exist"));
        }
        Ok(Layout { version, nodes, keyspaces, placements, regions: Regions::default() })
    }

    /// The same layout, with these regions of its nodes.
    #[must_use]
    pub fn with_regions(self, regions: Regions) -> Layout {
        Layout { regions, ..self }
    }

    /// The regions of the nodes.
    #[must_use]
    pub const fn regions(&self) -> &Regions {
        &self.regions
    }

    /// The version of the layout; higher is newer.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// All nodes, by id.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    /// The users' keyspaces, by id.
    #[must_use]
    pub fn keyspaces(&self) -> &[Keyspace] {
        match self.keyspaces.split_last() {
            Some((last, rest)) if last.id == KeyspaceId::METADATA => rest,
            _ => &self.keyspaces,
        }
    }

    /// The keyspaces whose keys a placement holds, also as the parent of a split.
    pub fn keyspaces_on(&self, placement: u16) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.iter().filter(move |keyspace| {
            keyspace.placement == placement
                || self
                    .placement(keyspace.placement)
                    .is_some_and(|own| own.parent == Some(placement))
        })
    }

    /// The keyspace with a Redis database number.
    #[must_use]
    pub fn database(&self, number: u16) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.database == Some(number))
    }

    /// The placement with an id.
    #[must_use]
    pub fn placement(&self, id: u16) -> Option<&Placement> {
        self.placements.get(&id)
    }

    /// The assignment of a partition.
    #[must_use]
    pub fn assignment(&self, partition: PartitionId) -> Option<&Assignment> {
        self.placement(partition.placement)?.partitions.get(usize::from(partition.number))
    }

    /// All partitions in order, including the metadata group and the parents of splits.
    pub fn assignments(&self) -> impl Iterator<Item = (PartitionId, &Assignment)> {
        self.placements.iter().flat_map(|(&placement, one)| {
            (0..).map(move |number| PartitionId { placement, number }).zip(&one.partitions)
        })
    }

    /// The keyspace with an id.
    #[must_use]
    pub fn keyspace(&self, id: KeyspaceId) -> Option<&Keyspace> {
        let at = self.keyspaces.binary_search_by_key(&id, |keyspace| keyspace.id).ok()?;
        self.keyspaces.get(at)
    }

    /// The keyspace with a name.
    #[must_use]
    pub fn keyspace_named(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces().iter().find(|keyspace| keyspace.name == name)
    }

    /// The partition of a keyspace that a slot belongs to.
    #[must_use]
    pub fn partition_of(&self, keyspace: KeyspaceId, slot: Slot) -> Option<PartitionId> {
        let placement = self.keyspace(keyspace)?.placement;
        let width = self.placement(placement)?.slots_per_partition();
        Some(PartitionId { placement, number: slot.get() / width })
    }

    /// The current replicas of a partition, preferred first; empty if there is no such partition.
    #[must_use]
    pub fn replicas(&self, partition: PartitionId) -> &[NodeId] {
        self.assignment(partition).map_or(&[], |assignment| &assignment.current)
    }

    /// A read of a partition that finds no key, and so waits for no `MOVE`.
    #[must_use]
    pub fn probe(&self, partition: PartitionId) -> Op {
        let prefix = Bytes::from_static(&[0xff; 16]);
        let slot = self.slots(partition).map_or(Slot::default(), |slots| *slots.end());
        let from = Cursor { slot, key: prefix.clone() };
        let limit = ScanLimit { items: 1, bytes: 1 };
        Op::Scan { partition, from, prefix, limit, want: Want::Header }
    }

    /// The slots of a partition; nothing if there is no such partition.
    #[must_use]
    pub fn slots(&self, partition: PartitionId) -> Option<RangeInclusive<Slot>> {
        let placement = self.placement(partition.placement)?;
        if usize::from(partition.number) >= placement.partitions.len() {
            return None;
        }
        let width = placement.slots_per_partition();
        let first = partition.number.checked_mul(width)?;
        Some(Slot::new(first)?..=Slot::new(first + (width - 1))?)
    }

    /// The partitions of a keyspace, in slot order.
    pub fn partitions(&self, keyspace: KeyspaceId) -> impl Iterator<Item = PartitionId> + use<> {
        let placement = self.keyspace(keyspace).map(|keyspace| keyspace.placement);
        let count = placement
            .and_then(|index| self.placement(index))
            .map_or(0, |placement| placement.partitions.len());
        let count = u16::try_from(count).unwrap_or(u16::MAX);
        (0..count).map(move |number| PartitionId { placement: placement.unwrap_or(0), number })
    }

    /// Whether a keyspace has several partitions. Its transactions are then limited to one slot.
    #[must_use]
    pub fn is_sharded(&self, keyspace: KeyspaceId) -> bool {
        self.partitions(keyspace).nth(1).is_some()
    }

    /// The partitions of all placements that a node holds, in order.
    pub fn partitions_on(&self, node: NodeId) -> impl Iterator<Item = PartitionId> {
        self.assignments().filter(move |(_, one)| one.is_on(node)).map(|(partition, _)| partition)
    }
}

/// A layout validation error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid layout: {0}")]
pub struct InvalidLayout(&'static str);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Consistency, Mode};

    fn with_keyspaces(partitions: usize, ids: &[KeyspaceId]) -> Result<Layout, InvalidLayout> {
        let nodes: Vec<NodeId> = (1..=3).filter_map(NodeId::new).collect();
        let placement = Placement::new(vec![nodes.clone(); partitions])?;
        let keyspace = |id: &KeyspaceId| Keyspace {
            id: *id,
            name: format!("keyspace {}", id.0),
            mode: Mode::Eventual,
            placement: 0,
            database: None,
            read: Consistency::Quorum,
            write: Consistency::Quorum,
        };
        Layout::new(1, nodes, ids.iter().map(keyspace).collect(), vec![placement])
    }

    fn layout(partitions: usize) -> Layout {
        with_keyspaces(partitions, &[KeyspaceId::DEFAULT]).unwrap()
    }

    #[test]
    fn every_slot_maps_to_owning_partition() {
        for partitions in [1, 16, 256, 16384] {
            let layout = layout(partitions);
            for slot in (0..SLOTS).filter_map(Slot::new) {
                let partition = layout.partition_of(KeyspaceId::DEFAULT, slot).unwrap();
                assert!(layout.slots(partition).unwrap().contains(&slot));
            }
            assert_eq!(layout.partitions(KeyspaceId::DEFAULT).count(), partitions);
            assert_eq!(layout.is_sharded(KeyspaceId::DEFAULT), partitions > 1);
        }
    }

    #[test]
    fn rejects_reserved_or_duplicate_keyspace_ids() {
        let refused = |ids: &[KeyspaceId]| with_keyspaces(1, ids).is_err();
        assert!(refused(&[KeyspaceId::LOCAL]));
        assert!(refused(&[KeyspaceId::DEFAULT, KeyspaceId::RAFT]));
        assert!(refused(&[KeyspaceId(7), KeyspaceId::DEFAULT, KeyspaceId(7)]));
        assert!(!refused(&[KeyspaceId(u32::MAX - 2), KeyspaceId::DEFAULT]));
        assert!(refused(&[KeyspaceId::QUARANTINE]));
    }

    #[test]
    fn impossible_layouts_are_refused() {
        assert!(Placement::new(vec![]).is_err());
        assert!(Placement::new(vec![vec![]; 4]).is_err());
        let one = NodeId::new(1).unwrap();
        assert!(Placement::new(vec![vec![one, one]]).is_err());
        assert!(Placement::new(vec![vec![one]; 3]).is_err());
        let too_many = (1..).filter_map(NodeId::new).take(Placement::MAX_REPLICAS + 1).collect();
        assert!(Placement::new(vec![too_many]).is_err());
        let placement = Placement::new(vec![vec![one]]).unwrap();
        assert!(Layout::new(1, vec![], vec![], vec![placement]).is_err());
    }
}
