//! Repair of log entries. A running replica rewrites them from memory.
//!
//! At startup, a damaged entry that is applied is compacted away. For any other,
//! index and term survive in the record's key and version, so the entry stays in the log as a
//! placeholder. The replica votes and accepts appends as if it had the entry, which may be
//! committed, but neither applies nor campaigns until the first of these:
//!
//! - a leader overwrites the entry, which proves that it was not committed;
//! - a peer sends the entry with that index and term;
//! - no peer does, and only values are damaged: the store salvages the rest, and those values are
//!   corrupt once applied;
//! - the leader has compacted it and sends a snapshot.

use std::time::Duration;

use kvorum_core::layout::Assignment;
use kvorum_core::{BatchOp, BatchOpKind, Mono, NodeId, Store};
use raft::eraftpb::Entry;

use crate::Context;
use crate::raft::consensus::Consensus;
use crate::raft::log::{Log, LogWriter, Payload, Position};
use crate::raft::message::RepairMessage;
use crate::raft::options::Options;

/// The time that peers have to send an entry before it is salvaged or replaced.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Entries requested per tick.
const WINDOW: usize = 16;

/// Fetches the damaged entries of a replica's log.
#[derive(Debug, Default)]
pub(crate) struct EntryRepair {
    /// The first damaged index, and the time of the first request for it.
    waiting: Option<(u64, Mono)>,
    /// A leader has compacted its log up to here.
    compacted: u64,
    /// The store has reported corruption among the group's records.
    suspect: bool,
}

impl EntryRepair {
    pub(crate) const fn suspect(&mut self) {
        self.suspect = true;
    }

    /// Requests damaged entries. Returns those that were salvaged.
    pub(crate) fn tick(
        &mut self,
        log: &mut Log,
        writer: &mut LogWriter,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Vec<Entry> {
        if self.suspect && writer.is_empty() {
            self.suspect = !log.repair_mirrors(ctx.store);
            writer.write(log.rewrite_corrupt(ctx.store), ctx.store);
        }
        let Some(first) = log.damaged().next().filter(|_| !log.state().incomplete) else {
            return Vec::new();
        };
        for &node in options.members.iter().filter(|node| **node != ctx.me) {
            for position in log.damaged().take(WINDOW) {
                ctx.out.send(node, RepairMessage::EntryRequest(position).into());
            }
        }
        self.waiting.take_if(|(index, _)| *index != first.index);
        let (_, since) = *self.waiting.get_or_insert((first.index, ctx.now.mono));
        if options.members.len() > 1 && ctx.now.mono < since + TIMEOUT {
            return Vec::new();
        }
        // A forced recovery accepts the loss of an entry that has no other copy. Later entries
        // may build on its pages, so the survivor repeats the recovery, this time with a salvage.
        let Assignment { current, fence, forced, .. } = &options.assignment;
        let is_lost = |at: Position| {
            (log.state().applied + 1..=log.state().forced_index).contains(&at.index)
                && log.salvage(at.index, ctx.store).is_none()
        };
        // A salvage stops at a legacy entry. Those are older than all collections.
        let is_legacy = |entry| matches!(Payload::decode(entry), Ok(Payload::Legacy(_)));
        let is_survivor = fence < forced && *current == [ctx.me];
        if is_survivor && log.damaged().any(is_lost) && !log.unapplied().any(is_legacy) {
            let mut changes = Vec::new();
            log.amend(|state| (state.incomplete, state.lineage.forced) = (true, 0), &mut changes);
            // The replica reopens before its writer would flush. If the store refuses this, the
            // repeated recovery leads here again.
            let _ = ctx.store.commit(&changes);
            return Vec::new();
        }
        let void = |Position { term, index }| {
            (index <= log.state().forced_index).then(|| Entry { term, index, ..Entry::default() })
        };
        let salvaged: Vec<Entry> = log
            .damaged()
            .filter_map(|at| log.salvage(at.index, ctx.store).or_else(|| void(at)))
            .collect();
        if salvaged.is_empty() && first.index <= self.compacted {
            writer.write_atomic(log.mark_incomplete().into());
        }
        salvaged
    }

    /// Answers a peer's request.
    pub(crate) fn on_request(
        consensus: &Consensus,
        ctx: &mut Context<'_>,
        from: NodeId,
        position: Position,
    ) {
        let compacted = consensus.log().state().compacted;
        let response = match consensus.log().intact_entry(position) {
            Some(entry) if ctx.peers.has_room(from) => RepairMessage::Entry(entry.clone()),
            None if consensus.leads() => RepairMessage::Compacted(compacted),
            _ => return,
        };
        ctx.out.send(from, response.into());
    }

    /// Whether a peer's copy may replace a damaged entry. If the peer salvaged it, the local one may
    /// hold the last intact copy of a value, so each keeps its own and they exchange values later.
    pub(crate) fn accepts(log: &Log, entry: &Entry, store: &mut dyn Store) -> bool {
        let Ok(Payload::Effects { batch, .. }) = Payload::decode(entry) else { return true };
        let is_lost = |op: BatchOp<'_>| matches!(op.kind, BatchOpKind::Put { header, .. } if header.value_type.is_lost());
        !batch.ops().any(is_lost) || log.salvage(entry.index, store).is_none()
    }

    pub(crate) const fn on_compacted(&mut self, index: u64) {
        self.compacted = index;
    }
}
