//! Applies the effects of committed entries to the store, atomically with the applied index.
//!
//! No sync is awaited, since the log can replay them. A commit that does not fit into the store's
//! frame waits for the next turn, and so do its replies.
//!
//! The parts of a write that [spans entries](super::spanning) are staged until the last is committed,
//! and the applied index stays before them. Then each is applied in a commit of its own. The state
//! record names the last one meanwhile, so that a replica that restarts finishes before it serves.

use std::collections::VecDeque;

use bytes::Bytes;
use kvorum_commands::Deletions;
use kvorum_core::{Change, Hlc, Refused, RequestMemory, Reservation, Store, WriteBatch, mutated};
use raft::eraftpb::Entry;

use crate::Context;
use crate::raft::Mutation;
use crate::raft::admission::entry_bytes;
use crate::raft::consensus::Consensus;
use crate::raft::error::Corrupted;
use crate::raft::history::History;
use crate::raft::legacy::Legacy;
use crate::raft::log::{Log, LogKeys, Payload, Position};
use crate::raft::options::Options;
use crate::raft::snapshot::SnapshotSender;

/// The committed entries that wait for the store.
#[derive(Debug)]
pub(crate) struct Applier {
    entries: VecDeque<Entry>,
    /// The parts before them, whose write has not ended.
    staged: Vec<Entry>,
    /// Counts the parts against the node's budget until they are applied or discarded.
    memory: Reservation,
    /// The next commit. The log's state in memory already counts it as applied.
    changes: Vec<Change>,
    /// The changes of the history, which are committed before it: together they might not fit.
    history_changes: Vec<Change>,
    history: Option<History>,
    /// The entries that it completes.
    pending: Vec<Position>,
    /// Applied entries whose clients may be waiting.
    applied: Vec<Position>,
    deletions: Deletions,
    legacy: Option<Box<Legacy>>,
    /// The end of the log when the replica started.
    recovered_index: u64,
}

impl Applier {
    pub(crate) fn new(log: &Log, options: &Options) -> Applier {
        Applier {
            entries: VecDeque::new(),
            staged: Vec::new(),
            memory: Reservation::default(),
            changes: Vec::new(),
            history_changes: Vec::new(),
            history: None,
            pending: Vec::new(),
            applied: Vec::new(),
            deletions: Deletions::new(log.state().clock, options.limits.deletions, options.seed),
            legacy: None,
            recovered_index: log.last(),
        }
    }

    pub(crate) const fn deletions(&self) -> &Deletions {
        &self.deletions
    }

    /// The history, once [`Applier::run`] has found the replica complete.
    pub(crate) const fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }

    /// Whether the history waits for an entry that takes the log clock to its floor.
    pub(crate) fn awaits_floor(&self, log: &Log) -> bool {
        let clock = log.state().clock;
        self.history.as_ref().is_some_and(|history| history.floor(clock) > clock)
    }

    /// Queues the removal of old history, and takes back a floor that lies in the future. Returns
    /// whether more is due.
    pub(crate) fn trim_history(
        &mut self,
        log: &Log,
        sender: &mut SnapshotSender,
        options: &Options,
        ctx: &Context<'_>,
    ) -> bool {
        let is_done = self.is_done();
        let Some(history) = self.history.as_mut().filter(|_| is_done) else { return false };
        let time_ms = log.clock_ms(ctx);
        // After a crash, the floor may be that of an entry which has yet to be applied again.
        let has_replayed = log.state().applied >= self.recovered_index.min(log.last());
        if ctx.clock_synchronized && has_replayed {
            let now = Hlc::from_wall_ms(time_ms).max(log.state().clock.next());
            history.cap_floor(now, &mut self.history_changes);
        }
        let has_more = history.trim(time_ms, options, ctx, &mut self.history_changes);
        sender.record_history(&self.history_changes, options);
        has_more
    }

    /// Takes the positions of the entries applied since the last call.
    pub(crate) fn take_applied(&mut self) -> impl Iterator<Item = Position> {
        self.applied.drain(..)
    }

    /// Adds committed entries.
    pub(crate) fn push(&mut self, entries: Vec<Entry>) {
        self.entries.extend(entries);
    }

    /// Replaces the placeholder of a damaged entry.
    pub(crate) fn restore(&mut self, entry: Entry) {
        if let Some(queued) = self.entries.iter_mut().find(|queued| queued.index == entry.index) {
            *queued = entry;
        }
    }

    /// The index of the last staged part. The store shows the state at that index.
    pub(crate) fn staged_index(&self) -> Option<u64> {
        self.staged.last().map(|part| part.index)
    }

    /// Whether the store has the effects of all committed entries, other than staged parts.
    pub(crate) fn is_done(&self) -> bool {
        self.entries.is_empty() && self.changes.is_empty() && self.history_changes.is_empty()
    }

    /// Applies entries until none is left or one was a part, or returns why the store refused a commit.
    pub(crate) fn run(
        &mut self,
        consensus: &mut Consensus,
        sender: &mut SnapshotSender,
        observe: &mut dyn FnMut(&WriteBatch, &dyn Store),
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<Option<Refused>, Corrupted> {
        let store = &mut *ctx.store;
        if self.history.is_none() {
            self.history = History::load(options, store);
        }
        while !self.is_done() {
            if self.changes.is_empty() && self.history_changes.is_empty() {
                if self.stage(consensus.log_mut(), options, &ctx.pace.runtime.memory) {
                    continue;
                }
                self.prepare(consensus, sender, observe, store, options)?;
                sender.record_history(&self.history_changes, options);
                self.changes.extend(consensus.log().state_record());
            }
            if !self.history_changes.is_empty() {
                if let Err(refused) = store.commit_unawaited(&self.history_changes) {
                    return Ok(Some(refused));
                }
                self.history_changes.clear();
                continue;
            }
            if let Err(refused) = store.commit_unawaited(&self.changes) {
                return Ok(Some(refused));
            }
            self.changes.clear();
            self.applied.append(&mut self.pending);
            consensus.applied();
            // A long write takes many turns, in which the node serves its other groups.
            if consensus.log().state().applying_until > 0 {
                break;
            }
            if self.staged.is_empty() {
                self.memory.force(0);
            }
        }
        Ok(None)
    }

    /// Returns true if the next entry is a part that must wait for others. Otherwise it decides the fate
    /// of the staged parts: they are applied before it, or discarded.
    fn stage(&mut self, log: &mut Log, options: &Options, memory: &RequestMemory) -> bool {
        let Some(next) = self.entries.front() else { return false };
        if next.index <= log.state().applying_until || mutated!(options, Mutation::ApplyPartsAtOnce)
        {
            return false;
        }
        let is_foreign = |part: &Entry| {
            !Payload::are_same_write(part, next) && !mutated!(options, Mutation::KeepAbandonedParts)
        };
        if let Some(discarded) = self.staged.last().filter(|part| is_foreign(part)) {
            log.entry_applied(discarded.index);
            self.staged.clear();
        }
        if Payload::is_continued(next) {
            self.staged.extend(self.entries.pop_front());
            self.memory = memory.reservation();
            self.memory.force(self.staged.iter().map(|part| part.data.len()).sum());
            return true;
        }
        if !self.staged.is_empty() {
            log.begin_parts(next.index);
            self.staged.drain(..).rev().for_each(|part| self.entries.push_front(part));
        }
        false
    }

    /// Moves one entry, or several small ones, into the next commit.
    fn prepare(
        &mut self,
        consensus: &mut Consensus,
        sender: &mut SnapshotSender,
        observe: &mut dyn FnMut(&WriteBatch, &dyn Store),
        store: &mut dyn Store,
        options: &Options,
    ) -> Result<(), Corrupted> {
        let keys = LogKeys::of(options);
        let mut bytes = 0;
        while let Some(entry) = self.entries.front() {
            let Entry { term, index, .. } = *entry;
            if index != consensus.log().state().applied + 1 {
                return Err(Corrupted("an entry to apply is missing"));
            }
            // A part begins a commit, and ends it.
            let is_part = Payload::parts(entry).is_some();
            if is_part && !self.pending.is_empty() {
                break;
            }
            let before = consensus.log().state().clock;
            let mut effects = None;
            let stamp = match Payload::decode(entry)? {
                Payload::Effects { stamp, batch } => {
                    bytes += batch.weight() + 2 * Change::OVERHEAD;
                    // A commit must fit into one frame of the log. The first entry is taken
                    // whatever its size.
                    if !self.changes.is_empty() && bytes > entry_bytes(&options.limits, store) {
                        break;
                    }
                    self.legacy = None;
                    observe(&batch, store);
                    // A snapshot in progress forwards the effects, for the keys that it has already
                    // sent.
                    sender.record(&batch, options);
                    if !mutated!(options, Mutation::ForgetDeletions) {
                        self.deletions.record(&batch);
                    }
                    effects = Some(batch.clone());
                    // The change names the logged entry, so that its values need not be written
                    // again.
                    self.changes.push(Change::Apply {
                        slot: keys.slot,
                        key: keys.key(b'e', Some(index)),
                        batch,
                        is_hot: consensus.leads(),
                    });
                    stamp
                }
                Payload::Legacy(commands) => {
                    // A snapshot cannot forward commands.
                    sender.invalidate();
                    return self.prepare_legacy(commands, consensus, store, options);
                }
                Payload::Membership => {
                    consensus.change_members(entry)?;
                    if consensus.log().state().is_sealed() {
                        // From now on the children change the data.
                        sender.invalidate();
                    }
                    Hlc::default()
                }
                Payload::NoOp => Hlc::default(),
            };
            consensus.log_mut().begin_entry(stamp);
            consensus.log_mut().entry_applied(index);
            // The history is committed before the effects, so no applied entry lacks its record.
            if let Some(history) = &mut self.history {
                let clocks = (before, consensus.log().state().clock);
                let staged = consensus.log().shares_history().then(|| keys.key(b'e', Some(index)));
                let out = &mut self.history_changes;
                history.record(clocks, effects.as_ref(), staged, options, store, out);
            }
            self.pending.push(Position { term, index });
            self.entries.pop_front();
            if is_part {
                break;
            }
        }
        Ok(())
    }

    /// Executes a legacy entry or a part of it. No client waits, since an upgrade stops all nodes.
    fn prepare_legacy(
        &mut self,
        commands: Bytes,
        consensus: &mut Consensus,
        store: &mut dyn Store,
        options: &Options,
    ) -> Result<(), Corrupted> {
        let keys = LogKeys::of(options);
        let legacy = match &mut self.legacy {
            Some(legacy) => legacy,
            none => none.insert(Box::new(Legacy::load(keys, store)?)),
        };
        let batch = legacy.execute(commands, consensus, &self.deletions, store, options)?;
        self.deletions.record(&batch);
        if let Some(history) = &mut self.history {
            history.raise_floor(consensus.log().state().clock, &mut self.history_changes);
        }
        self.changes.extend(Change::apply(batch).flatten());
        self.entries.pop_front_if(|entry| entry.index == consensus.log().state().applied);
        Ok(())
    }
}
