//! The replica groups of this node and their timers.

mod eventual;
mod hosted;
mod strong;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use kvorum_core::{Change, Hlc, Layout, Mode, Mono, NodeId, PartitionId, Store, mutated};
use kvorum_replication::{Group, Leadership, Root};

pub(crate) use self::hosted::Hosted;
use crate::{Mutation, Options};

/// Makes the group of a partition that `layout` gives to this node.
pub(crate) type Factory = fn(&Options, &Layout, PartitionId) -> Option<Box<dyn Group>>;

/// The groups of one node. A group keeps its index for as long as the node holds its partition.
#[derive(Debug)]
pub(crate) struct Groups {
    factory: Factory,
    /// The index of each partition's group, by placement and number.
    indices: BTreeMap<u16, Vec<Option<usize>>>,
    entries: Vec<Option<Entry>>,
    /// At most one per group; may be early, and never late between turns. Early ones are put right when
    /// they come due, which is cheaper than to follow every change of a deadline.
    wakeups: BTreeSet<(Mono, usize)>,
    /// How many rebuilds have been ordered.
    rebuilds: u64,
    /// Groups that have handled something in this turn, and not been told its end.
    gathering: VecDeque<usize>,
}

/// A group with the shard's bookkeeping for it.
pub(crate) struct Entry {
    /// The partition.
    pub(crate) partition: PartitionId,
    /// The group.
    pub(crate) group: Box<dyn Group>,
    /// The number of the rebuild in flight, while its data is incomplete.
    pub(crate) rebuild: Option<u64>,
    /// Operations received since the load was last measured.
    pub(crate) operations: u64,
    /// The layout version at which this replica was added.
    since: u64,
    wakeup: Option<Mono>,
    /// It has handled something in this turn and must be told that the turn ends.
    gathers: bool,
}

impl Groups {
    /// No groups yet.
    pub(crate) fn new(factory: Factory) -> Groups {
        let indices = BTreeMap::new();
        let entries = Vec::new();
        let wakeups = BTreeSet::new();
        let gathering = VecDeque::new();
        Groups { factory, indices, entries, wakeups, rebuilds: 0, gathering }
    }

    /// The index of the group of a partition, if this node holds the partition.
    pub(crate) fn index(&self, partition: PartitionId) -> Option<usize> {
        let placement = self.indices.get(&partition.placement)?;
        *placement.get(usize::from(partition.number))?
    }

    /// The partitions whose replica on this node lost data and does not count in quorums yet.
    pub(crate) fn rebuilding(&self, me: NodeId, layout: &Layout) -> BTreeSet<PartitionId> {
        let has_lost_data = |entry: &&Entry| {
            let Some(assignment) = layout.assignment(entry.partition) else { return false };
            // A move or a split adds and removes replicas that have lost nothing.
            let changing = !assignment.target().contains(&me)
                || is_splitting(layout, entry.partition.placement);
            assignment.current.contains(&me) && (entry.rebuild.is_some() || !changing)
        };
        self.iter()
            .filter(|entry| entry.is_rebuilding())
            .filter(has_lost_data)
            .map(|entry| entry.partition)
            .collect()
    }

    /// The group with an index.
    pub(crate) fn get(&self, index: usize) -> Option<&Entry> {
        self.entries.get(index)?.as_ref()
    }

    /// The group with an index.
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut Entry> {
        self.entries.get_mut(index)?.as_mut()
    }

    /// What the clock of a strong group's log shows here.
    pub(crate) fn reached(&self, index: usize) -> Hlc {
        let entry = self.entries.get(index).and_then(Option::as_ref);
        entry.map_or(Hlc::default(), |entry| entry.group.reached())
    }

    /// What a group compares with the other replicas.
    pub(crate) fn root(&self, index: usize, store: &dyn Store) -> Option<Root> {
        self.entries.get(index).and_then(Option::as_ref)?.group.root(store)
    }

    /// Notes that a group has something to handle in this turn.
    pub(crate) fn gather(&mut self, index: usize) {
        let Some(entry) = self.entries.get_mut(index).and_then(Option::as_mut) else { return };
        if !entry.gathers && entry.group.gathers() {
            entry.gathers = true;
            self.gathering.push_back(index);
        }
    }

    /// The number of groups that must be told that the turn ends.
    pub(crate) fn gathering(&self) -> usize {
        self.gathering.len()
    }

    /// Takes the one of them that has waited longest.
    pub(crate) fn next_gathering(&mut self) -> Option<usize> {
        let index = self.gathering.pop_front()?;
        if let Some(entry) = self.get_mut(index) {
            entry.gathers = false;
        }
        Some(index)
    }

    /// Notes that a group's data is incomplete, from now on.
    pub(crate) fn begin_rebuild(&mut self, index: usize) {
        self.rebuilds += 1;
        let number = self.rebuilds;
        if let Some(entry) = self.get_mut(index) {
            entry.rebuild = Some(number);
        }
    }

    /// Notes that a rebuild is complete. False if another one has been ordered meanwhile.
    pub(crate) fn end_rebuild(&mut self, index: usize, number: Option<u64>) -> bool {
        let entry = self.get_mut(index).filter(|entry| entry.rebuild == number);
        entry.is_some_and(|entry| entry.rebuild.take().is_some())
    }

    /// Notes when a group that has handled an input wants to be woken. One that gathers is asked when the
    /// turn has ended for it.
    pub(crate) fn schedule(&mut self, index: usize) {
        let entry = self.entries.get_mut(index).and_then(Option::as_mut);
        let Some(entry) = entry.filter(|entry| !entry.gathers) else { return };
        let Some(wanted) = entry.group.next_deadline() else { return };
        match entry.wakeup {
            Some(known) if known <= wanted => return,
            Some(known) => {
                self.wakeups.remove(&(known, index));
            }
            None => {}
        }
        entry.wakeup = Some(wanted);
        self.wakeups.insert((wanted, index));
    }

    /// Takes the indices of the groups whose deadline has come. Each must be handled and then
    /// scheduled again.
    pub(crate) fn due(&mut self, now: Mono) -> Vec<usize> {
        let later = self.wakeups.split_off(&(Mono(now.0.saturating_add(1)), 0));
        let woken = std::mem::replace(&mut self.wakeups, later);
        let mut due = Vec::new();
        for (_, index) in woken {
            let Some(entry) = self.get_mut(index) else { continue };
            entry.wakeup = None;
            if entry.group.next_deadline().is_some_and(|deadline| deadline <= now) {
                due.push(index);
            } else {
                self.schedule(index);
            }
        }
        due
    }

    /// When the next group wants to be woken, or earlier.
    pub(crate) fn next_wakeup(&self) -> Option<Mono> {
        self.wakeups.first().map(|(at, _)| *at)
    }

    /// The groups of strong keyspaces.
    pub(crate) fn strong(&self) -> Vec<usize> {
        let entries = self.entries.iter().enumerate();
        let leads = |entry: &Entry| entry.group.leadership().is_some();
        entries.filter(|(_, entry)| entry.as_ref().is_some_and(leads)).map(|(at, _)| at).collect()
    }

    /// The groups that have anything pending, in order: whatever is pending has a deadline, or has
    /// gathered in this turn.
    pub(crate) fn pending(&self) -> Vec<usize> {
        let woken = self.wakeups.iter().map(|(_, index)| *index);
        let mut pending: Vec<usize> = woken.chain(self.gathering.iter().copied()).collect();
        pending.sort_unstable();
        pending.dedup();
        pending
    }

    /// All groups.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().flatten()
    }

    /// All groups.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.iter_mut().flatten()
    }

    /// The group of a partition.
    pub(crate) fn of(&self, partition: PartitionId) -> Option<&Entry> {
        self.entries.get(self.index(partition)?)?.as_ref()
    }

    /// The GC horizon of a group that has one.
    pub(crate) fn horizon(&self, partition: PartitionId) -> Option<Hlc> {
        self.of(partition)?.group.horizon()
    }

    /// The GC horizons of the groups that have one.
    pub(crate) fn horizons(&self) -> BTreeMap<PartitionId, Hlc> {
        let entries = self.entries.iter().flatten();
        entries.filter_map(|entry| Some((entry.partition, entry.group.horizon()?))).collect()
    }

    /// What the groups with a leader tell of it, in the order of their indices.
    pub(crate) fn leadership(&self) -> impl Iterator<Item = (PartitionId, Leadership)> {
        let entries = self.entries.iter().flatten();
        entries.filter_map(|entry| Some((entry.partition, entry.group.leadership()?)))
    }

    /// Drops the groups that a layout has removed or replaced, and returns their indices in order.
    pub(crate) fn retain(&mut self, me: NodeId, layout: &Layout) -> Vec<usize> {
        let mut dropped = Vec::new();
        for (index, place) in self.entries.iter_mut().enumerate() {
            let gone =
                place.take_if(|entry| !hosted::survives(layout, entry.partition, me, entry.since));
            let Some(Entry { partition, wakeup, .. }) = gone else { continue };
            if let Some(wakeup) = wakeup {
                self.wakeups.remove(&(wakeup, index));
            }
            *cell(self.indices.entry(partition.placement).or_default(), partition.number) = None;
            dropped.push(index);
        }
        self.indices.retain(|placement, _| layout.placement(*placement).is_some());
        dropped
    }

    /// Creates the missing groups of a layout, and returns their partitions.
    pub(crate) fn open(&mut self, options: &Options, layout: &Layout) -> Vec<PartitionId> {
        let missing: Vec<_> =
            layout.partitions_on(options.me).filter(|one| self.index(*one).is_none()).collect();
        for &partition in &missing {
            let index = self.make(options, layout, partition);
            *cell(self.indices.entry(partition.placement).or_default(), partition.number) = index;
        }
        missing
    }

    fn make(
        &mut self,
        options: &Options,
        layout: &Layout,
        partition: PartitionId,
    ) -> Option<usize> {
        let group = (self.factory)(options, layout, partition)?;
        self.entries.push(Some(Entry {
            partition,
            group,
            rebuild: None,
            operations: 0,
            since: layout.assignment(partition)?.since(options.me),
            wakeup: None,
            gathers: false,
        }));
        let index = self.entries.len() - 1;
        // It may want to act before anybody asks for it.
        self.schedule(index);
        Some(index)
    }
}

impl Entry {
    /// Whether it lacks data or a vote.
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.rebuild.is_some() || self.group.is_rebuilding()
    }

    /// Its term, if it leads.
    pub(crate) fn leads(&self, me: NodeId) -> Option<u64> {
        self.group.leadership().filter(|one| one.leader == Some(me)).map(|one| one.term)
    }
}

/// The changes that remove what is stored of the `old` replicas that are not in `layout`.
pub(crate) fn teardown(
    options: &Options,
    old: &[Hosted],
    layout: &Layout,
    store: &mut dyn Store,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for old in
        old.iter().filter(|old| !hosted::survives(layout, old.partition, options.me, old.since))
    {
        changes.extend(match old.mode {
            Mode::Strong => strong::teardown(options, old, layout, store),
            Mode::Eventual => eventual::teardown(options, old, layout, store),
        });
        if !mutated!(options, Mutation::KeepMovedData) {
            changes.extend(old.clear_unhosted(layout, options.me));
        }
    }
    changes
}

/// The replica of a partition, as the mode of its keyspaces wants it.
pub(crate) fn by_mode(
    options: &Options,
    layout: &Layout,
    partition: PartitionId,
) -> Option<Box<dyn Group>> {
    match layout.keyspaces_on(partition.placement).next()?.mode {
        Mode::Strong => strong::create(options, layout, partition),
        Mode::Eventual => eventual::create(options, layout, partition),
    }
}

/// Whether the parent of a placement is still in the layout.
pub(crate) fn is_splitting(layout: &Layout, placement: u16) -> bool {
    layout.placement(placement).and_then(|child| layout.placement(child.parent?)).is_some()
}

/// The element `at` of a table that grows as far as it is asked for.
fn cell<T: Default>(table: &mut Vec<T>, at: u16) -> &mut T {
    let at = usize::from(at);
    if table.len() <= at {
        table.resize_with(at + 1, T::default);
    }
    // The table has just been made long enough.
    #[allow(clippy::indexing_slicing)]
    &mut table[at]
}

/// The group's state is its own affair; what the shard knows of it is enough here.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry")
            .field("partition", &self.partition)
            .field("rebuild", &self.rebuild)
            .field("wakeup", &self.wakeup)
            .finish_non_exhaustive()
    }
}
