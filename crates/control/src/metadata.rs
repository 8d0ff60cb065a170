//! The replicated description of a cluster.

use kvorum_core::format::NEW_FORMATS_LEVEL;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::DecodeError;
use kvorum_core::format::FEATURE_LEVELS;
use kvorum_core::layout::{Assignment, Placement, RegionPolicy, Regions};
use kvorum_core::{Consistency, Keyspace, KeyspaceId, Layout, Mode, NodeId, PartitionId, format};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::codec::{Codec, enum_codec, struct_codec};

/// The key of the metadata in its Raft group, and of each node's local copy.
pub const METADATA_KEY: &[u8] = b"metadata";

/// The setting that has the time of the last backup of the whole cluster.
pub(crate) const LAST_BACKUP: &str = "last-backup-ms";

/// The position of the recovery epoch in a version.
pub(crate) const EPOCH_SHIFT: u32 = 40;

/// One version of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// A random id; zero until the first leader has assigned it.
    pub cluster_id: u128,
    /// The newest formats and messages that nodes may use.
    pub feature_level: u16,
    /// Keyspaces and partitions. Its version is that of the metadata.
    pub layout: Arc<Layout>,
    /// All nodes, including removed ones, whose ids are never reused.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The planned replica sets of the partitions that have not reached them.
    pub targets: BTreeMap<PartitionId, Vec<NodeId>>,
    /// The splits that have not started: the requested number of partitions by placement id.
    pub splits: BTreeMap<u16, u16>,
    /// The node that takes over from each node that is being replaced.
    pub successors: BTreeMap<NodeId, NodeId>,
    /// The replication factor of a new keyspace.
    pub default_replication: u8,
    /// The next keyspace id.
    pub next_keyspace: u32,
    /// The next placement id.
    pub next_placement: u16,
    /// The nodes and log ids that the last recovery kept.
    pub survivors: Vec<(NodeId, u128)>,
    /// Users, roles and revocations, in the encoding of the auth crate.
    pub access: Bytes,
    /// Cluster-wide values by name. A release ignores the names that it does not know.
    pub settings: BTreeMap<String, String>,
    /// Empty below [`NEW_FORMATS_LEVEL`].
    pub times: Times,
}

/// Points in cluster time, in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// Up to when the newest backup of a keyspace holds every write.
    pub backups: BTreeMap<KeyspaceId, u64>,
    /// When SWAPDB last gave a keyspace another number.
    pub swaps: BTreeMap<KeyspaceId, u64>,
    /// The last CLIENT PAUSE.
    pub pause: Pause,
}

/// Until when the commands of clients are held, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    /// Those that write. It is never the earlier of the two.
    pub writes_ms: u64,
    /// All of them.
    pub all_ms: u64,
}

/// A node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeRecord {
    /// Its place in the life cycle.
    pub state: NodeState,
    /// Its settings as last reported.
    pub info: NodeInfo,
}

/// The life cycle of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum NodeState {
    /// Admitted, but it has not reported yet.
    Joining,
    /// Takes its share of the replicas.
    #[default]
    Active,
    /// Gives up its replicas and takes no new ones.
    Draining,
    /// Down for longer than `evict_after`. It becomes active again when it returns.
    Evicted,
    /// As `Draining`, and is removed once it has no replica.
    Removing,
    /// No longer a member; refused if it returns.
    Removed,
}

/// The settings of a node that the cluster needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeInfo {
    /// Its name.
    pub name: String,
    /// Its gRPC address, `host:port`; empty until it has reported.
    pub address: String,
    /// Its region; empty if none is set.
    pub region: String,
    /// Its failure domain; empty if none is set.
    pub zone: String,
    /// Its relative share of the replicas.
    pub weight: u32,
    /// The id of its log.
    pub log_id: u128,
    /// The lowest and highest feature level that its release supports.
    pub feature_levels: (u16, u16),
}

impl Metadata {
    /// The first version, which every node derives from the bootstrap layout. All nodes must
    /// derive the same, so it shares no code with the planner. A new cluster has no earlier release to
    /// go back to, and so takes the highest feature level.
    #[must_use]
    pub fn genesis(bootstrap: &Layout) -> Metadata {
        let mut parts = bootstrap.to_parts();
        let default_replication =
            parts.placements.values().map(|one| one.replication).max().unwrap_or(1);
        let next_keyspace = parts.keyspaces.last().map_or(1, |last| last.id.0.saturating_add(1));
        let next_placement = parts.placements.keys().last().map_or(0, |id| id.saturating_add(1));
        let replication: u8 = match (parts.nodes.len(), default_replication) {
            (..=2, _) => 1,
            (7.., _) | (_, 5..) => 5,
            _ => 3,
        };
        let voters = parts.nodes.iter().copied().take(replication.into()).collect();
        let partitions = vec![Assignment::initial(voters)];
        let placement = PartitionId::METADATA.placement;
        parts.version = 1;
        parts.placements.insert(placement, Placement::of(partitions, replication));
        parts.keyspaces.push(Keyspace {
            id: KeyspaceId::METADATA,
            name: "_metadata".to_owned(),
            mode: Mode::Strong,
            placement,
            database: None,
            read: Consistency::Safe,
            write: Consistency::Quorum,
        });
        let info = NodeInfo { weight: 1, feature_levels: FEATURE_LEVELS, ..NodeInfo::default() };
        let record = NodeRecord { state: NodeState::Active, info };
        Metadata {
            cluster_id: 0,
            feature_level: FEATURE_LEVELS.1,
            nodes: parts.nodes.iter().map(|&node| (node, record.clone())).collect(),
            // Fails only for a layout without nodes, or one that has the group already.
            layout: Arc::new(Layout::from_parts(parts).unwrap_or_else(|_| bootstrap.clone())),
            targets: BTreeMap::new(),
            splits: BTreeMap::new(),
            successors: BTreeMap::new(),
            default_replication,
            next_keyspace,
            next_placement,
            survivors: Vec::new(),
            access: Bytes::new(),
            settings: BTreeMap::new(),
            times: Times::default(),
        }
    }

    /// Rises with every change. The upper bits are the recovery epoch.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.layout.version()
    }

    /// Rises with each recovery from a lost majority; zero before the first.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.version() >> EPOCH_SHIFT
    }

    /// Identifies the last recovery; zero before the first. Unlike the epoch, it also differs between
    /// histories that have diverged for several recoveries.
    #[must_use]
    pub fn recovery_id(&self) -> u64 {
        if self.epoch() == 0 {
            return 0;
        }
        let mut input = BytesMut::new();
        self.survivors.put(&mut input);
        xxh3_64_with_seed(&input, self.epoch()).max(1)
    }

    /// The time up to which every keyspace is backed up, in milliseconds since 1970. One that was created
    /// after the last backup of the whole cluster counts as of that backup.
    #[must_use]
    pub fn last_backup_ms(&self) -> Option<u64> {
        let whole = self.whole_backup_ms();
        let keyspaces = self.layout.keyspaces().iter().filter(|one| !one.is_staging());
        keyspaces.map(|one| whole.max(self.times.backups.get(&one.id).copied())).min()?
    }

    pub(crate) fn whole_backup_ms(&self) -> Option<u64> {
        self.settings.get(LAST_BACKUP)?.parse().ok()
    }

    /// Whether the cluster may use the formats and messages of this release.
    #[must_use]
    pub const fn has_new_formats(&self) -> bool {
        self.feature_level >= NEW_FORMATS_LEVEL
    }

    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(if self.has_new_formats() { format::METADATA.current } else { 3 });
        self.put(&mut out);
        self.region_section().put(&mut out);
        self.settings.put(&mut out);
        if self.has_new_formats() {
            self.times.put(&mut out);
        }
        out.freeze()
    }

    /// Reads [`Metadata::encode`].
    pub fn decode(mut bytes: Bytes) -> Result<Metadata, DecodeError> {
        let version = u32::get(&mut bytes)?;
        format::METADATA
            .check(version)
            .map_err(|_| DecodeError("unknown metadata format version"))?;
        let mut metadata = Metadata::get(&mut bytes)?;
        // The migration of an older cluster. A node that lacks this level is refused as a peer, so
        // none can receive what it could not read.
        metadata.feature_level = metadata.feature_level.max(FEATURE_LEVELS.0);
        if version > 1 {
            let section = RegionSection::get(&mut bytes)?;
            metadata.restore_regions(section).ok_or(DecodeError("inconsistent regions"))?;
        }
        if version > 2 {
            metadata.settings = Codec::get(&mut bytes)?;
        }
        if version > 3 {
            metadata.times = Codec::get(&mut bytes)?;
        }
        if bytes.is_empty() { Ok(metadata) } else { Err(DecodeError("trailing bytes")) }
    }

    fn region_section(&self) -> RegionSection {
        let named = self.nodes.iter().filter(|(_, one)| !one.info.region.is_empty());
        let nodes: BTreeMap<_, _> =
            named.map(|(&node, one)| (node, one.info.region.clone())).collect();
        let firsts = self.layout.assignments().filter(|(partition, _)| partition.number == 0);
        let policies = firsts.filter_map(|(PartitionId { placement, .. }, _)| {
            let policy = &self.layout.placement(placement)?.regions;
            (*policy != RegionPolicy::default()).then(|| (placement, policy.clone()))
        });
        RegionSection { nodes, placements: policies.collect() }
    }

    fn restore_regions(&mut self, section: RegionSection) -> Option<()> {
        for (node, region) in section.nodes {
            self.nodes.get_mut(&node)?.info.region = region;
        }
        let mut parts = self.layout.to_parts();
        for (placement, policy) in section.placements {
            parts.placements.get_mut(&placement)?.regions = policy;
        }
        self.layout = Arc::new(Layout::from_parts(parts).ok()?.with_regions(self.regions()));
        Some(())
    }

    /// The regions of the members, as the layout lists them.
    pub(crate) fn regions(&self) -> Regions {
        let named = self.members().filter(|(_, one)| !one.info.region.is_empty());
        let names: BTreeMap<_, _> =
            named.map(|(node, one)| (node, one.info.region.clone())).collect();
        let departing = self.nodes_in(&[NodeState::Evicted, NodeState::Removing]);
        Regions { departing: departing.filter(|_| !names.is_empty()).collect(), names }
    }

    /// The state of a node; an unknown one is no member either.
    pub(crate) fn state(&self, node: NodeId) -> NodeState {
        self.nodes.get(&node).map_or(NodeState::Removed, |record| record.state)
    }

    /// The nodes that are in one of the given states.
    pub(crate) fn nodes_in(&self, states: &[NodeState]) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|(_, one)| states.contains(&one.state)).map(|(node, _)| *node)
    }

    /// The nodes that are not removed.
    pub(crate) fn members(&self) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        self.nodes
            .iter()
            .map(|(node, one)| (*node, one))
            .filter(|(_, one)| one.state != NodeState::Removed)
    }

    /// All partitions, each with its first keyspace.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&Keyspace, PartitionId, &Assignment)> {
        let mut owner = None;
        self.layout.assignments().filter_map(move |(partition, assignment)| {
            if partition.number == 0 {
                owner = self.layout.keyspaces_on(partition.placement).next();
            }
            Some((owner?, partition, assignment))
        })
    }
}

/// What version 2 appends to version 1.
struct RegionSection {
    nodes: BTreeMap<NodeId, String>,
    placements: BTreeMap<u16, RegionPolicy>,
}

struct_codec!(RegionSection: nodes, placements);
struct_codec!(Metadata: cluster_id, feature_level, layout, nodes, targets, splits, successors,
    default_replication, next_keyspace, next_placement, survivors, access; settings, times);
struct_codec!(Times: backups, swaps, pause);
struct_codec!(Pause: writes_ms, all_ms);
struct_codec!(NodeRecord: state, info);
struct_codec!(NodeInfo: name, address, zone, weight, log_id, feature_levels; region);
enum_codec!(NodeState: Joining = 0, Active = 1, Draining = 2, Evicted = 3, Removing = 4, Removed = 5);
