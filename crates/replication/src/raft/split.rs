//! Splits: a terminal entry seals the parent, and each child starts from the sealed state.
//!
//! No data moves, since the store is ordered by slot. A replica of the parent that cannot reach the
//! split entry through the log is sealed without it. Its children keep its vote and need snapshots.
//!
//! **Invariant:** a child does not run while an unsealed replica of its parent shares its store.

use std::ops::RangeInclusive;

use kvorum_core::{
    Change, Error, KeyspaceId, Layout, NodeId, Op, Outcome, PartitionId, Slot, Store, mutated,
};

use crate::raft::Mutation;
use crate::raft::dedup::dedup_removal;
use crate::raft::log::{Ancestor, Lineage, Log, LogKeys, State};
use crate::raft::options::Options;

/// The changes that remove node `me`'s replica of a partition, added at version `since`, which
/// `layout` no longer has. Children that have not started get their state first. The changes need
/// not be atomic, and leave the users' keys alone.
pub fn teardown(
    partition: PartitionId,
    slots: &RangeInclusive<Slot>,
    keyspace: KeyspaceId,
    (me, since): (NodeId, u64),
    layout: &Layout,
    store: &mut dyn Store,
) -> Vec<Change> {
    let keys = LogKeys::new(partition, slots);
    let mut changes = Vec::new();
    let hosted = |slots: &RangeInclusive<Slot>| {
        let ends = layout
            .partition_of(keyspace, *slots.start())
            .zip(layout.partition_of(keyspace, *slots.end()));
        let all = ends.into_iter().flat_map(|(first, last)| {
            (first.number..=last.number).map(move |number| PartitionId { number, ..first })
        });
        all.filter(move |one| layout.assignment(*one).is_some_and(|one| one.is_on(me)))
    };
    if let Ok(Some(state)) = Log::load_state(keys, store) {
        // A child that has not started takes its state from the parent, which is about to be
        // removed.
        for child in hosted(slots) {
            let parent = layout.placement(child.placement).and_then(|one| one.parent);
            if parent == Some(partition.placement)
                && (state.is_sealed() || layout.assignment(partition).is_none())
                && layout.assignment(child).is_some_and(|one| one.since(me) == since)
                && let Some(child) = layout.slots(child).map(|slots| LogKeys::new(child, &slots))
                && Log::load_state(child, store) == Ok(None)
            {
                changes.extend(Log::create(child, child_state(partition, slots, &state)));
            }
        }
        // An ancestor's cached replies stay while any local partition within its slots may need
        // them.
        let unused =
            state.lineage.ancestors.iter().filter(|one| hosted(&one.slots).next().is_none());
        changes.extend(unused.flat_map(|ancestor| dedup_removal(ancestor.keys())));
    }
    if hosted(slots).all(|one| one == partition) {
        changes.extend(dedup_removal(keys));
    }
    changes.extend(keys.remove_replica());
    changes
}

/// The initial state of a child, given the final one of the local `parent` replica.
pub(crate) fn child_state(
    partition: PartitionId,
    slots: &RangeInclusive<Slot>,
    parent: &State,
) -> State {
    let generation = parent.generation;
    let Some(sealed) = parent.lineage.sealed.filter(|_| !parent.incomplete) else {
        return State {
            generation,
            incomplete: true,
            replaced: (0, parent.applied),
            ..State::default()
        };
    };
    let mut ancestors = vec![Ancestor { partition, slots: slots.clone(), sealed }];
    ancestors.extend_from_slice(&parent.lineage.ancestors);
    // The inherited data stands for one compacted entry, so that an empty log never matches.
    State {
        applied: 1,
        compacted: 1,
        compacted_term: 1,
        clock: sealed,
        conf: parent.conf.clone(),
        generation,
        lineage: Lineage { ancestors, ..Lineage::default() },
        ..State::default()
    }
}

/// The operations of a request that this group may execute. One that was built for the parent may
/// span several children.
pub(crate) fn own_prefix<'a>(op: &'a Op, options: &Options) -> Outcome<&'a [Op]> {
    let ops = op.parts();
    if options.is_child && !mutated!(options, Mutation::ExecuteForeignSlots) {
        for (at, op) in ops.iter().enumerate() {
            if let Err(error) = check_slots(op, &options.slots) {
                return ops.get(..at).filter(|_| at > 0).ok_or(error);
            }
        }
    }
    Ok(ops)
}

fn check_slots(op: &Op, slots: &RangeInclusive<Slot>) -> Outcome<()> {
    let slot = match op {
        Op::Get { key, .. } | Op::Put { key, .. } | Op::Delete { key } => Some(Slot::of(key)),
        Op::Txn(txn) => {
            let mut all = txn.keys().map(|key| Slot::of(key));
            let first = all.next();
            if all.any(|slot| Some(slot) != first) {
                return Err(Error::CrossSlot);
            }
            first
        }
        Op::Feed(read) => Some(read.slot),
        Op::Dump(dump) => Some(dump.from.slot),
        Op::Load(load) => Some(load.slot),
        Op::Scan { .. } | Op::Count { .. } | Op::Kill { .. } | Op::Flush { .. } | Op::Batch(_) => {
            None
        }
    };
    if slot.is_none_or(|slot| slots.contains(&slot)) { Ok(()) } else { Err(Error::StaleLayout) }
}
