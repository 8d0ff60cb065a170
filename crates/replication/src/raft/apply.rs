//! Applies committed entries to the state machine, skipping duplicate requests.
//!
//! The store accepts changes one frame at a time. Changes that do not fit wait for the next turn,
//! and so do their replies.

use std::collections::VecDeque;

use kvorum_commands::{ApplyContext, StateMachine, command_version};
use kvorum_core::{Change, Outcome, Reply, Store};
use raft::eraftpb::{Entry, EntryType};

use crate::raft::admission::{entry_bytes, reply_cache_bytes};
use crate::raft::consensus::Consensus;
use crate::raft::dedup::{COVERED, CommandPosition, Dedup};
use crate::raft::error::Corrupted;
use crate::raft::log::{Log, Payload, Position};
use crate::raft::options::Options;
use crate::raft::snapshot::SnapshotSender;

/// The state machine, its dedup state, and the committed entries that wait for it.
#[derive(Debug)]
pub(crate) struct Applier {
    entries: VecDeque<Entry>,
    /// Their bytes.
    bytes: usize,
    /// The first of the entries, decoded.
    current: Option<Current>,
    machine: StateMachine,
    /// Upper bound on the commit overhead of the pending changes.
    overhead: usize,
    /// The first entry with changes that the store does not have yet.
    uncommitted: Option<u64>,
    /// The pending changes include a membership change.
    changes_members: bool,
    /// The results of the pending changes.
    answers: Vec<Applied>,
    /// Results whose changes the store has.
    results: Vec<Applied>,
    dedup: Dedup,
}

/// The entry whose commands are being applied.
#[derive(Debug)]
struct Current {
    position: Position,
    payload: Payload,
    /// The entry, if it is a membership change. It takes effect at the entry's end, so the stored
    /// members always match the stored index.
    change: Option<Entry>,
}

/// A command that has been applied, or the end of an entry.
#[derive(Debug)]
pub(crate) struct Applied {
    /// The entry.
    pub(crate) position: Position,
    /// The command's ordinal and reply; `None` marks the end of the entry.
    pub(crate) reply: Option<(usize, Outcome<Reply>)>,
}

impl Applier {
    pub(crate) fn new(dedup: Dedup) -> Applier {
        Applier {
            entries: VecDeque::new(),
            bytes: 0,
            current: None,
            machine: StateMachine::default(),
            overhead: 0,
            uncommitted: None,
            changes_members: false,
            answers: Vec::new(),
            results: Vec::new(),
            dedup,
        }
    }

    pub(crate) const fn dedup(&self) -> &Dedup {
        &self.dedup
    }

    /// Takes the results of the commands whose changes the store has.
    pub(crate) fn take_results(&mut self) -> Vec<Applied> {
        std::mem::take(&mut self.results)
    }

    /// Adds entries that are committed.
    pub(crate) fn push(&mut self, entries: Vec<Entry>) {
        self.bytes += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        self.entries.extend(entries);
    }

    /// Bytes of the entries that are not applied.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether everything has been applied and committed to the store.
    pub(crate) fn is_done(&self) -> bool {
        self.entries.is_empty() && self.current.is_none() && self.uncommitted.is_none()
    }

    /// Applies entries until none is left or the store's frame is full.
    ///
    /// # Errors
    /// [`Corrupted`] if an entry or a value that is needed cannot be read.
    pub(crate) fn run(
        &mut self,
        consensus: &mut Consensus,
        sender: &mut SnapshotSender,
        store: &mut dyn Store,
        options: &Options,
    ) -> Result<(), Corrupted> {
        let most = entry_bytes(&options.limits, store);
        loop {
            let more = self.fetch(consensus)?;
            if let Some(first) = self.uncommitted
                && (!more || self.is_full(first, consensus.log(), most))
            {
                if !sender.save_preimages(self.machine.pending_keys(), store)? {
                    return Ok(());
                }
                let progress = self.progress(first, consensus.log(), options);
                if !self.machine.commit(progress, store) {
                    return Ok(());
                }
                self.uncommitted = None;
                self.dedup.committed();
                self.changes_members = false;
                self.overhead = 0;
                consensus.applied();
                self.results.append(&mut self.answers);
            }
            if !more {
                return Ok(());
            }
            self.apply_next(consensus, store, options)?;
        }
    }

    /// Whether what has been applied since the entry `first` began is enough for one commit.
    fn is_full(&self, first: u64, log: &Log, most: usize) -> bool {
        let applied = log.state().applied;
        let bytes =
            self.machine.pending_bytes() + self.overhead + self.dedup.pending_bytes(first, applied);
        applied + 1 - first >= COVERED || bytes >= most
    }

    /// The applied index and dedup records to commit with the changes.
    fn progress(&self, first: u64, log: &Log, options: &Options) -> Vec<Change> {
        if options.forgets_applied() {
            return Vec::new();
        }
        let members = self.changes_members.then(|| log.state_record());
        let progress = members.into_iter().chain([self.dedup.progress_record(log.state(), first)]);
        progress.chain(self.dedup.client_changes()).collect()
    }

    /// Decodes the next entry; false if there is none.
    fn fetch(&mut self, consensus: &mut Consensus) -> Result<bool, Corrupted> {
        while self.current.is_none() {
            let Some(entry) = self.entries.pop_front() else { return Ok(false) };
            self.bytes -= entry.data.len();
            let position = Position { term: entry.term, index: entry.index };
            if entry.index != consensus.log().state().applied + 1 {
                return Err(Corrupted("an entry to apply is missing"));
            }
            let changes_members = entry.get_entry_type() != EntryType::EntryNormal;
            let is_empty = entry.data.is_empty() || changes_members;
            let payload =
                if is_empty { Payload::default() } else { Payload::decode(entry.data.clone())? };
            let change = changes_members.then_some(entry);
            self.current = Some(Current { position, payload, change });
        }
        Ok(true)
    }

    /// Applies the next command, or ends the entry after its last one.
    fn apply_next(
        &mut self,
        consensus: &mut Consensus,
        store: &mut dyn Store,
        options: &Options,
    ) -> Result<(), Corrupted> {
        let Some(Current { position, payload, change }) = &self.current else { return Ok(()) };
        let (position, majority) = (*position, consensus.majority());
        consensus.log_mut().begin_entry(payload.time_ms);
        let state = consensus.log().state();
        self.uncommitted.get_or_insert(position.index);
        let Some(command) = payload.commands.get(state.ordinal as usize) else {
            if let Some(change) = change {
                consensus.change_members(change)?;
                self.changes_members = true;
            }
            consensus.log_mut().entry_applied(position.index);
            self.dedup.entry_applied(position.index);
            self.current = None;
            self.answers.push(Applied { position, reply: None });
            return Ok(());
        };
        let context = ApplyContext {
            majority,
            version: command_version(state.clock, state.ordinal),
            time_ms: state.time_ms(),
            max_bytes: options.limits.max_write_bytes,
        };
        let at =
            CommandPosition { index: position.index, stamp: state.clock, ordinal: state.ordinal };
        let fingerprint = if command.key.is_some() { command.fingerprint() } else { 0 };
        let cached = if options.applies_twice() {
            None
        } else {
            self.dedup.answer(command, fingerprint, majority)?
        };
        let outcome = if let Some(answer) = cached {
            answer
        } else {
            let reply = self.machine.apply(store, command.keyspace, &command.operation, context)?;
            self.overhead += command.overhead();
            self.dedup.remember(
                at,
                command,
                fingerprint,
                &reply,
                reply_cache_bytes(&options.limits),
            );
            Ok(reply)
        };
        let number = state.ordinal as usize;
        consensus.log_mut().command_applied();
        self.answers.push(Applied { position, reply: Some((number, outcome)) });
        Ok(())
    }
}
