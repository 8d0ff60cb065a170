//! Forced recovery: after the loss of a majority, the survivor makes itself the only voter.
//!
//! It takes a new id, so that nothing the old members send reaches it, and keeps its whole log. Only
//! the configuration entries in it are void. Its history ends there, so that no reader of the feed
//! continues from entries that were lost.

mod replay;
mod salvage;

use kvorum_core::{Change, Cursor, Hlc, KeyspaceId, NodeId, Store, Want, mutated};
use raft::eraftpb::{ConfState, Entry};

pub(super) use self::salvage::Salvage;
use crate::Context;
use crate::raft::Mutation;
use crate::raft::dedup::kind;
use crate::raft::history::{History, history_removal};
use crate::raft::id::ReplicaId;
use crate::raft::log::{Log, LogKeys, PAGE, Payload, State};
use crate::raft::membership::Mover;
use crate::raft::options::Options;

/// Keeps the new terms apart from those that the old members reached unseen.
const TERM_GAP: u64 = 1000;
/// The same for the indexes of a survivor that has lost its log.
const INDEX_GAP: u64 = 1 << 32;
/// A step of the salvage ends with the page or slot in which it has examined this many records.
const STEP_RECORDS: usize = 4096;

/// Whether the layout names this node as the survivor of a recovery that has not ended.
pub(super) fn is_survivor(options: &Options, me: NodeId) -> bool {
    let assignment = &options.assignment;
    (assignment.fence < assignment.forced
        || assignment.forced > 0 && mutated!(options, Mutation::ForceAgain))
        && assignment.current == [me]
}

/// Whether the replica must force its configuration now.
pub(super) fn is_due(state: &State, mover: &Mover, options: &Options, me: NodeId) -> bool {
    if !is_survivor(options, me) || state.is_sealed() && options.children.is_some() {
        return false;
    }
    if !state.conf.voters.is_empty() {
        return state.lineage.forced < options.assignment.forced;
    }
    // It may have forgotten that it has recovered the group already. Then the others have its data.
    options.assignment.target().iter().all(|&node| node == me || mover.is_empty(node))
        || mutated!(options, Mutation::ForceAgain)
}

/// The atomic changes that make `me` the only voter, with whatever the store holds.
pub(super) fn force(
    mut log: Log,
    mut me: ReplicaId,
    options: &Options,
    ctx: &mut Context<'_>,
) -> Vec<Change> {
    let keys = LogKeys::of(options);
    let mut state = log.state().clone();
    let mut changes = Vec::new();
    let mut term = log.current_term().max(state.replaced.0) + TERM_GAP;
    if mutated!(options, Mutation::ForceWithOldId) {
        (me, term) = (ReplicaId::new(me.node(), state.generation), log.current_term() + 1);
    }
    if log.last() == 0 {
        state.applied = state.replaced.1 + INDEX_GAP;
        (state.compacted, state.compacted_term) = (state.applied, term);
    }
    state.forced_index = log.last().max(state.applied);
    if std::mem::take(&mut state.incomplete) {
        // A partial snapshot or an earlier replica may have left records from beyond this log.
        state.clock = state.clock.max(newest_stamp(options, ctx.store));
        let from = keys.key(kind::REPLIES, Some(state.forced_index + 1));
        let to = keys.key(kind::REPLIES + 1, None);
        changes.push(Change::Remove { keyspace: KeyspaceId::RAFT, slot: keys.slot, from, to });
        changes.push(keys.remove_kind(kind::LEGACY_RING));
        // Nothing says that the history fits the data.
        changes.extend(history_removal(options));
    }
    state.generation = me.generation();
    state.conf = ConfState { voters: vec![me.raft()], ..ConfState::default() };
    state.lineage.forced = options.assignment.forced;
    state.lineage.version = options.assignment.forced;
    // A split that the recovered metadata does not know is undone; no child has run here.
    state.lineage.sealed = None;
    log.raise_term(term, &mut changes);
    log.amend(|old| *old = state, &mut changes);
    end_history(&mut log, options, ctx, &mut changes);
    changes
}

/// Raises the history's floor to the present, which is later than the lost entries unless a clock was
/// wrong. For that case, readers also compare the recovery id, or the epoch's mark in a stamp.
fn end_history(log: &mut Log, options: &Options, ctx: &mut Context<'_>, out: &mut Vec<Change>) {
    let Some(mut history) = History::load(options, ctx.store).filter(|_| !options.is_staging)
    else {
        return;
    };
    let clock = log.state().clock;
    let floor = Hlc::from_wall_ms(ctx.now.wall_ms).max(history.floor(clock).max(clock).next());
    history.raise_floor(floor, out);
    // An entry takes the log clock there, behind those that are yet to be applied. With a wrong
    // clock it would expire keys early, so then the leader logs it once it has cluster time.
    if ctx.clock_synchronized {
        let data = Payload::without_effects(floor);
        let entry =
            Entry { term: log.current_term(), index: log.last() + 1, data, ..Entry::default() };
        log.append(&[entry], out);
    }
}

/// The highest timestamp among the partition's stored keys.
fn newest_stamp(options: &Options, store: &mut dyn Store) -> Hlc {
    let mut newest = Hlc::default();
    for &keyspace in &options.keyspaces {
        let mut next = Some(Cursor::start_of(*options.slots.start()));
        while let Some(from) = next {
            let page = store.page(keyspace, &from, *options.slots.end(), b"", PAGE, Want::Header);
            newest = page.items.iter().map(|(record, _)| record.version.hlc).fold(newest, Hlc::max);
            next = page.next;
        }
    }
    newest
}
