//! A keyspace as a Redis Cluster: one master for every slot.
//!
//! The topology is a function of the metadata and the nodes' reports, so all nodes agree on it. It
//! is only advice, because every node can forward every request. Clients keep one role per node:
//! a node with slots is a master, and any other is listed as a replica of one master.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_control::ClusterState;
use kvorum_core::{KeyspaceId, Mode, NodeId, PartitionId, Slot};
use kvorum_node::{NodeStatus, NodeView, Origin, Status};
use sha2::{Digest, Sha256};

use crate::slot_set::SlotSet;

/// The masters and replicas of one keyspace.
pub(crate) struct Topology {
    cluster: Arc<ClusterState>,
    keyspace: KeyspaceId,
    me: NodeId,
    members: BTreeMap<NodeId, Member>,
    /// For each partition, its master if that has confirmed its role.
    redirects: Vec<Option<NodeId>>,
    /// This is a data node without a replica of the keyspace.
    is_drained: bool,
}

/// A node that speaks the cluster protocol.
pub(crate) struct Member {
    pub(crate) id: NodeId,
    pub(crate) host: String,
    pub(crate) port: u16,
    region: String,
    /// It is connected and not shutting down.
    pub(crate) live: bool,
    pub(crate) slots: SlotSet,
    pub(crate) replica_of: Option<NodeId>,
    /// It holds a replica of the keyspace, and so acknowledges writes.
    pub(crate) has_data: bool,
}

impl Topology {
    fn new(cluster: Arc<ClusterState>, status: &Status, keyspace: KeyspaceId) -> Topology {
        let gateway = status.gateways.iter().filter(|node| node.id == status.id);
        let members =
            status.nodes.iter().chain(gateway).filter_map(|node| Member::new(node, &cluster));
        let members = members.map(|member| (member.id, member)).collect();
        let layout = Arc::clone(&cluster.metadata.layout);
        let mut topology = Topology {
            cluster,
            keyspace,
            me: status.id,
            members,
            redirects: Vec::new(),
            is_drained: false,
        };
        // Maps each replica to the master of its first partition.
        let mut followed = BTreeMap::new();
        for partition in layout.partitions(keyspace) {
            let (master, confirmed) = topology.choose_master(partition);
            topology.redirects.push(confirmed.then_some(master));
            if let Some((member, slots)) =
                topology.members.get_mut(&master).zip(layout.slots(partition))
            {
                member.slots.push(slots);
            }
            for replica in layout.replicas(partition) {
                followed.entry(*replica).or_insert(master);
            }
        }
        topology.is_drained = !followed.contains_key(&status.id)
            && status.nodes.iter().any(|node| node.id == status.id);
        let first = topology.masters().next().map(|master| master.id);
        for member in topology.members.values_mut().filter(|member| !member.is_master()) {
            member.replica_of = followed.get(&member.id).copied().or(first);
            member.has_data = followed.contains_key(&member.id);
        }
        topology
    }

    /// The leader, else the first live replica, else any live node; and whether clients may be sent
    /// there. Redirects cannot loop, because each leads to a higher term or, at the same metadata
    /// version, to an earlier replica. An eventual keyspace keeps its clients in this node's region.
    fn choose_master(&self, partition: PartitionId) -> (NodeId, bool) {
        let ClusterState { metadata, view } = &*self.cluster;
        let layout = &metadata.layout;
        let leader = view.leader(partition);
        let replicas = layout.replicas(partition);
        let eventual = layout.keyspace(self.keyspace).is_some_and(|one| one.mode == Mode::Eventual);
        let region = self.members.get(&self.me).filter(|_| eventual).map(|me| &me.region);
        let fits = |one: &Member| one.live && region.is_none_or(|region| *region == one.region);
        let mut candidates = leader.iter().chain(replicas).chain(self.members.keys());
        let live = candidates.find(|id| self.members.get(id).is_some_and(fits));
        let master = live.copied().unwrap_or(self.me);
        let serves = if eventual { replicas.contains(&master) } else { leader == Some(master) };
        let version = view.reports.get(&master).map(|report| report.version);
        (master, serves && version == Some(layout.version()))
    }

    /// The node that should serve a slot instead of this one. With `any_replica`, it need not be
    /// the master.
    pub(crate) fn redirect(&self, slot: Slot, any_replica: bool) -> Option<&Member> {
        let layout = &self.cluster.metadata.layout;
        let partition = layout.partition_of(self.keyspace, slot)?;
        let master = (*self.redirects.get(usize::from(partition.number))?)?;
        let replicates = || {
            layout.replicas(partition).contains(&self.me)
                || self.members.get(&self.me).is_some_and(|me| me.replica_of == Some(master))
        };
        if master == self.me || (any_replica && replicates()) {
            None
        } else {
            self.members.get(&master)
        }
    }

    /// The slots whose keys this node lists and counts: its own, or those of its master.
    pub(crate) fn own_slots(&self) -> SlotSet {
        // Clients may take a drained node for a master for good, and would see keys twice.
        if self.is_drained && self.members.get(&self.me).is_some_and(|me| !me.is_master()) {
            return SlotSet::default();
        }
        let master = self.members.get(&self.me).and_then(|me| me.replica_of).unwrap_or(self.me);
        self.members.get(&master).map_or_else(SlotSet::all, |master| master.slots.clone())
    }

    /// Whether this node announces a keyspace notification. Clients subscribe on every master, and nodes
    /// learn of a new master at different times. So the node that executed a write announces it, whoever
    /// has the slot now.
    pub(crate) fn announces(&self, Origin { key, leader, .. }: &Origin) -> bool {
        // With one partition every node is the master or its replica, which in Redis announces too.
        let is_sharded = self.redirects.len() > 1;
        *leader == Some(self.me)
            || !(is_sharded && leader.is_some_and(|leader| self.members.contains_key(&leader)))
                && self.own_slots().contains(Slot::of(key))
    }

    pub(crate) const fn me(&self) -> NodeId {
        self.me
    }

    /// The metadata version.
    pub(crate) fn epoch(&self) -> u64 {
        self.cluster.metadata.version()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub(crate) fn masters(&self) -> impl Iterator<Item = &Member> {
        self.members().filter(|member| member.is_master())
    }

    pub(crate) fn replicas(&self, master: NodeId) -> impl Iterator<Item = &Member> {
        self.members().filter(move |member| member.replica_of == Some(master))
    }
}

impl Member {
    fn new(node: &NodeStatus, cluster: &ClusterState) -> Option<Member> {
        let port = node.advertised.resp_cluster_port;

        (port != 0).then(|| Member {
            id: node.id,
            // Redis writes IPv6 addresses without brackets.
            host: node.advertised.host.trim_matches(['[', ']']).to_owned(),
            port,
            live: is_live(node, cluster),
            region: node.advertised.region.clone(),
            slots: SlotSet::default(),
            replica_of: None,
            has_data: false,
        })
    }

    pub(crate) fn is_master(&self) -> bool {
        !self.slots.ranges().is_empty()
    }
}

/// Whether a node is connected and not shutting down.
pub(crate) fn is_live(node: &NodeStatus, cluster: &ClusterState) -> bool {
    node.up
        && cluster.view.reports.contains_key(&node.id)
        && node.pulse.is_none_or(|health| health.serving)
}

/// The Redis id of a node: forty hexadecimal digits. Tools abbreviate it to a prefix.
pub(crate) fn redis_id(node: NodeId) -> String {
    let hash = Sha256::digest(node.get().to_be_bytes());
    hash.iter().take(20).map(|byte| format!("{byte:02x}")).collect()
}

/// The topologies that were computed from the node's current view.
#[derive(Default)]
pub(crate) struct Topologies {
    source: Option<(Arc<ClusterState>, Arc<Status>)>,
    by_keyspace: BTreeMap<KeyspaceId, Arc<Topology>>,
}

impl Topologies {
    /// The topology of a keyspace, or of `default` if it does not exist.
    pub(crate) fn get(
        &mut self,
        keyspace: KeyspaceId,
        node: &dyn NodeView,
    ) -> Option<Arc<Topology>> {
        let cluster = node.cluster()?;
        let status = node.status();
        let source = self.source.as_ref();
        if !source.is_some_and(|old| Arc::ptr_eq(&old.0, &cluster) && Arc::ptr_eq(&old.1, &status))
        {
            self.by_keyspace.clear();
            self.source = Some((Arc::clone(&cluster), Arc::clone(&status)));
        }
        let layout = &cluster.metadata.layout;
        let keyspace = layout.keyspace(keyspace).or_else(|| layout.database(0))?.id;
        let compute = || Arc::new(Topology::new(cluster, &status, keyspace));
        Some(Arc::clone(self.by_keyspace.entry(keyspace).or_insert_with(compute)))
    }
}
