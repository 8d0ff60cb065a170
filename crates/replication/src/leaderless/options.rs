//! Configuration of a leaderless replica.

use std::ops::RangeInclusive;

use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{
    Consistency, Error, Hlc, KeyspaceId, Layout, NodeId, Outcome, PartitionId, SLOTS, Slot, Store,
    mutated,
};

use super::{Limits, Mutation};
use crate::Peers;
use crate::quorum::{MemberSet, Rule};

/// The identity and settings of a replica under one layout.
#[derive(Clone, Debug)]
pub struct Options {
    /// The partition.
    pub(super) partition: PartitionId,
    /// Its slots.
    pub(super) slots: RangeInclusive<Slot>,
    /// Its replicas, of which this node is one, and the state of their move.
    pub(super) assignment: Assignment,
    /// The current replicas, preferred first, then the targets of a move.
    pub(super) members: Vec<NodeId>,
    /// The current and the next set, as positions in `members`.
    sets: [MemberSet; 2],
    /// The members in this node's region.
    local: MemberSet,
    /// Members that are evicted or being removed.
    departing: MemberSet,
    /// The keyspaces of the placement, with their default consistency of reads and writes.
    pub(super) keyspaces: Vec<(KeyspaceId, Consistency, Consistency)>,
    /// How long it waits and what it keeps.
    pub(super) limits: Limits,
    /// A deliberate fault, to prove that tests notice it; nothing in a server.
    pub(super) mutation: Option<Mutation>,
}

impl Options {
    /// The options of node `me`'s replica; `None` if the layout has no such partition.
    #[must_use]
    pub fn new(
        layout: &Layout,
        partition: PartitionId,
        me: NodeId,
        limits: Limits,
        mutation: Option<Mutation>,
    ) -> Option<Options> {
        let assignment = layout.assignment(partition)?.clone();
        let members: Vec<NodeId> =
            assignment.hosts().filter(|node| !assignment.leaving.contains(node)).collect();
        let sets = [&assignment.current, &assignment.next]
            .map(|set| MemberSet::of(&members, set.iter().copied()));
        let keyspaces =
            layout.keyspaces_on(partition.placement).map(|ks| (ks.id, ks.read, ks.write)).collect();
        let slots = layout.slots(partition)?;
        let regions = layout.regions();
        let local = MemberSet::of(&members, regions.within(regions.of(me), &members));
        let departing = MemberSet::of(&members, regions.departing.iter().copied());
        Some(Options {
            partition,
            slots,
            assignment,
            members,
            sets,
            local,
            departing,
            keyspaces,
            limits,
            mutation,
        })
    }

    /// The version of the assignment.
    pub(super) const fn epoch(&self) -> u64 {
        self.assignment.version
    }

    /// Whether a request of this epoch is served. A later one may be meant for a new replica that
    /// replaces this one, or rely on a fence that is not here yet.
    pub(super) fn admits(&self, epoch: u64) -> bool {
        let unfenced = match self.assignment.stage {
            MoveStage::Joint | MoveStage::CatchUp | MoveStage::Swap => {
                mutated!(self, Mutation::NoJointFence)
            }
            MoveStage::Fenced | MoveStage::Cleanup | MoveStage::Stable => {
                mutated!(self, Mutation::NoSwapFence)
            }
        };
        (epoch >= self.assignment.fence || unfenced) && epoch <= self.epoch()
    }

    pub(super) fn is_moving(&self) -> bool {
        self.assignment.stage != MoveStage::Stable
    }

    /// Whether the survivors of a recovery are merging their data.
    pub(super) fn is_merging(&self) -> bool {
        self.assignment.stage == MoveStage::Cleanup && self.assignment.fence == self.epoch()
    }

    pub(super) fn is_current(&self, node: NodeId) -> bool {
        self.assignment.current.contains(&node)
    }

    /// Whether a node is the target of a move and not expected to be complete yet.
    pub(super) fn is_joining(&self, node: NodeId) -> bool {
        self.assignment.stage < MoveStage::Swap && !self.is_current(node)
    }

    /// The quorum of a write, and of a read that must be monotonic.
    pub(super) fn quorum(&self, consistency: Consistency) -> Rule {
        self.rule(consistency, !mutated!(self, Mutation::NoJointQuorum))
    }

    /// The quorum of a read that does not wait for repairs, so that only complete replicas help.
    pub(super) fn complete_quorum(&self, consistency: Consistency) -> Rule {
        self.rule(consistency, self.assignment.stage >= MoveStage::Swap && !consistency.is_one())
    }

    fn rule(&self, consistency: Consistency, joint: bool) -> Rule {
        // A write can outlast the last replica of its region. It then needs the global quorum.
        let local = self.sets.map(|set| set.intersection(self.local));
        let is_local = consistency.is_local()
            && !local[0].is_empty()
            && !mutated!(self, Mutation::LocalLevelsAreGlobal);
        if is_local && mutated!(self, Mutation::CountRemoteReplicas) {
            return Rule::new(self.sets, |_| consistency.required(local[0].len()));
        }
        let [current, mut next] = if is_local { local } else { self.sets };
        // A region that keeps no replica cannot tell when writes begin to go to the next set alone.
        let may_have_ended = self.assignment.stage >= MoveStage::Swap && !consistency.is_one();
        if next.is_empty() && may_have_ended && !mutated!(self, Mutation::ServeDroppedRegion) {
            [_, next] = self.sets;
        }
        // Until survivors have merged, an acknowledged write may be on only one of them.
        let all = self.is_merging() && !consistency.is_one();
        Rule::new([current, if joint { next } else { MemberSet::EMPTY }], |size| {
            if all { size } else { consistency.required(size) }
        })
    }

    /// Whether the members are in more than one region.
    pub(super) const fn spans_regions(&self) -> bool {
        self.local.len() < self.members.len()
    }

    /// Whether a member is in this node's region while others are not.
    pub(super) fn is_near(&self, node: NodeId) -> bool {
        self.spans_regions() && self.local.contains(&self.members, node)
    }

    /// Whether a copy has every write that a local quorum of `set` acknowledged in this region, as
    /// far as any replica still has it. It has `read` some members; `lost` ones are incomplete.
    pub(super) fn covers_region(
        &self,
        set: &[NodeId],
        peers: &dyn Peers,
        read: impl Fn(NodeId) -> bool,
        lost: impl Fn(NodeId) -> bool,
    ) -> bool {
        let near = || set.iter().copied().filter(|&node| self.is_near(node));
        let gone = |node| self.departing.contains(&self.members, node) && !peers.is_up(node);
        2 * near().filter(|&node| read(node)).count() >= near().count()
            || near().all(|node| read(node) || lost(node) || gone(node))
    }

    /// The members among `nodes`.
    pub(super) fn set(&self, nodes: impl IntoIterator<Item = NodeId>) -> MemberSet {
        MemberSet::of(&self.members, nodes)
    }

    /// How many partitions of this size a keyspace has.
    pub(super) fn partitions(&self) -> u16 {
        SLOTS / (self.slots.end().get() - self.slots.start().get() + 1)
    }

    /// Whether the partition holds a keyspace's slot.
    pub(super) fn holds(&self, keyspace: KeyspaceId, slot: Slot) -> bool {
        self.slots.contains(&slot) && self.keyspaces.iter().any(|&(id, ..)| id == keyspace)
    }

    /// The slot of a key.
    ///
    /// # Errors
    /// [`Error::NotServing`] if the partition does not hold it.
    pub(super) fn slot_of(&self, keyspace: KeyspaceId, key: &[u8]) -> Outcome<Slot> {
        let slot = Slot::of(key);
        if self.holds(keyspace, slot) { Ok(slot) } else { Err(not_here()) }
    }

    /// The reading so long before a wall-clock time that no request of then is in flight any more.
    pub(super) fn lagging(&self, wall_ms: u64) -> Hlc {
        let lag = u64::try_from(self.limits.gc_lag.as_millis()).unwrap_or(u64::MAX);
        Hlc::from_wall_ms(wall_ms.saturating_sub(lag))
    }

    /// Whether the replica holds anything that may be purged some day.
    pub(super) fn holds_purgeable(&self, store: &dyn Store) -> bool {
        let first: Slot = *self.slots.start();
        let last: Slot = *self.slots.end();
        let mut keyspaces = self.keyspaces.iter();
        keyspaces.any(|&(keyspace, ..)| store.next_purgeable(keyspace, first, last).is_some())
    }

    /// The consistency of a read that names none.
    pub(super) fn default_read(&self, keyspace: KeyspaceId) -> Option<Consistency> {
        self.keyspaces.iter().find(|&&(id, ..)| id == keyspace).map(|&(_, read, _)| read)
    }

    /// The consistency of a write that names none.
    pub(super) fn default_write(&self, keyspace: KeyspaceId) -> Option<Consistency> {
        self.keyspaces.iter().find(|&&(id, ..)| id == keyspace).map(|&(.., write)| write)
    }
}

/// The request belongs to another group.
pub(super) fn not_here() -> Error {
    Error::NotServing("this node does not hold the partition".into())
}
