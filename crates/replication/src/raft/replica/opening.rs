//! Decides what a replica starts from: its stored log, the initial voters, its parent, or nothing.

use std::time::Duration;

use kvorum_core::{Change, Lsn, Mono, NodeId, Store, mutated};
use raft::eraftpb::ConfState;

use super::recovery::{self, Salvage};
use crate::Context;
use crate::raft::Mutation;
use crate::raft::error::Corrupted;
use crate::raft::id::ReplicaId;
use crate::raft::legacy::recover_applied;
use crate::raft::log::{Log, LogKeys, LogWriter, State, create_retaining, last_stored};
use crate::raft::options::{Options, Parent};
use crate::raft::random::Random;
use crate::raft::split::child_state;

/// How long a replica waits for room in the store's frame.
const RETRY: Duration = Duration::from_millis(1);
/// How long a forced recovery waits for cluster time, and how often it looks.
const CLOCK_WAIT: Duration = Duration::from_secs(3);
const CLOCK_POLL: Duration = Duration::from_millis(20);

/// A replica that is not running yet. It neither votes nor answers.
#[derive(Debug)]
pub(super) struct Opening {
    task: Task,
    incarnation: u64,
    again: Mono,
    written: Option<Lsn>,
    /// The unsealed parent that it waits for, and that one's applied index.
    awaited: Option<(Parent, u64)>,
    salvage: Option<Box<Salvage>>,
    forcing: Option<Forcing>,
}

/// A forced recovery that has begun.
#[derive(Clone, Copy, Debug)]
struct Forcing {
    /// When it stops waiting for cluster time.
    clock_wait: Mono,
    /// The end of the log. A repeated recovery must not take this replica for an empty one.
    last: (u64, u64),
}

impl Forcing {
    fn begin(log: Option<&Log>, now: Mono) -> Forcing {
        let last = log.map_or((0, 0), |log| log.replaced_end().max((log.last_term(), log.last())));
        Forcing { clock_wait: now + CLOCK_WAIT, last }
    }
}

/// What must be committed before the log is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    Resume,
    /// Durable state is lost. Under its old id, the replica could elect a leader that lacks committed entries.
    Replace,
    /// A forced recovery.
    Force,
}

impl Opening {
    pub(super) const fn new(task: Task, incarnation: u64, again: Mono) -> Opening {
        Opening {
            task,
            incarnation,
            again,
            written: None,
            awaited: None,
            salvage: None,
            forcing: None,
        }
    }

    pub(super) const fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(super) const fn deadline(&self) -> Mono {
        self.again
    }

    /// Whether it may simply resume from an intact log.
    pub(super) fn is_resuming(&self) -> bool {
        self.task == Task::Resume && self.awaited.is_none() && self.written.is_none()
    }

    /// Whether the replica that it replaces is still in the store.
    pub(super) fn is_replacing(&self) -> bool {
        self.task == Task::Replace
    }

    /// Ranks a waiting child below those that have started.
    pub(super) fn position(&self) -> (u64, u64) {
        match self.forcing {
            Some(forcing) => forcing.last,
            None => (0, self.awaited.as_ref().map_or(0, |(_, applied)| *applied)),
        }
    }

    /// Returns the log to run on, or `None` to be called again at the deadline.
    pub(super) fn advance(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<Option<(Log, LogWriter)>, Corrupted> {
        let keys = LogKeys::of(options);
        let joins = options.is_child || options.assignment.since(ctx.me) > 0;
        if joins
            && Log::load_state(keys, ctx.store) == Ok(None)
            && self.initialize(options, ctx).is_none()
        {
            return Ok(None);
        }
        self.awaited = None;
        let initial = || initial_state(options);
        if self.task == Task::Force && !recovery::is_survivor(options, ctx.me) {
            // A later recovery has chosen another node, whose log may lack what was replayed here.
            self.task = Task::Replace;
        }
        if self.task == Task::Force {
            let Forcing { clock_wait, .. } = *self.forcing.get_or_insert_with(|| {
                Forcing::begin(recover(keys, initial, ctx.store).ok().as_ref(), ctx.now.mono)
            });
            // The recovery logs the time, which the survivors may have yet to agree on.
            if !ctx.clock_synchronized && !options.is_metadata() && ctx.now.mono < clock_wait {
                self.again = ctx.now.mono + CLOCK_POLL;
                return Ok(None);
            }
            let salvage = self.salvage.get_or_insert_with(|| Box::new(Salvage::new(options)));
            if !salvage.advance(|store| recover(keys, initial, store), options, ctx.store)? {
                self.again = ctx.now.mono + RETRY;
                return Ok(None);
            }
        }
        if self.task != Task::Resume {
            let log = recover(keys, initial, ctx.store);
            let id = self.new_id(options, ctx);
            let changes = match self.task {
                Task::Force => recovery::force(log?, id, options, ctx),
                _ => replace(log.ok(), id, options, ctx),
            };
            if self.commit(&changes, ctx).is_none() {
                return Ok(None);
            }
            self.task = Task::Resume;
        }
        let log = recover(keys, initial, ctx.store)?;
        if self.written.is_some()
            && log
                .state()
                .voters()
                .any(|id| id == ReplicaId::new(ctx.me, log.state().generation).raft())
        {
            ctx.out.rebuilt(self.written);
        }
        Ok(Some((log, LogWriter::resume(self.written, self.incarnation))))
    }

    /// Gives a stateless replica its parent's state, or makes it a joiner. `None` if it must wait.
    fn initialize(&mut self, options: &Options, ctx: &mut Context<'_>) -> Option<()> {
        let awaited = self.awaited.as_ref().map(|(parent, _)| parent);
        let Some(parent) = options.parent.as_ref().or(awaited).cloned() else {
            self.task = Task::Replace;
            return Some(());
        };
        let stored = Log::load_state(LogKeys::new(parent.partition, &parent.slots), ctx.store);
        // The teardown of a dropped parent initializes the children and then removes its state.
        let is_dropped = options.parent.is_none();
        match stored {
            Ok(None) if is_dropped => self.task = Task::Replace,
            Ok(Some(state)) if state.is_sealed() && !is_dropped => {
                // After a data loss, the parent's id is unused only if it was sealed since.
                if parent.since == options.assignment.since(ctx.me)
                    && (self.task == Task::Resume || self.awaited.is_some())
                {
                    let state = child_state(parent.partition, &parent.slots, &state);
                    self.commit(&Log::create(LogKeys::of(options), state), ctx)?;
                    self.task = Task::Resume;
                } else {
                    self.task = Task::Replace;
                }
            }
            stored => {
                self.awaited =
                    Some((parent, stored.ok().flatten().map_or(0, |state| state.applied)));
                self.again = ctx.now.mono + options.limits.tick / 2;
                return None;
            }
        }
        Some(())
    }

    fn commit(&mut self, changes: &[Change], ctx: &mut Context<'_>) -> Option<()> {
        self.again = ctx.now.mono + RETRY;
        self.written = Some(ctx.store.commit(changes).ok()?);
        Some(())
    }

    fn new_id(&self, options: &Options, ctx: &Context<'_>) -> ReplicaId {
        // The seed is new at every start, so this generation has not been there before.
        let mut random =
            Random::new(options.seed ^ ctx.now.mono.0 ^ self.incarnation.rotate_right(8));
        let generation = u32::try_from(random.between(1, u32::MAX as usize)).unwrap_or(1);
        ReplicaId::new(
            ctx.me,
            if mutated!(options, Mutation::KeepIdentity) { 0 } else { generation },
        )
    }
}

/// Reads a replica's records.
pub(crate) fn recover(
    keys: LogKeys,
    initial: impl FnOnce() -> State,
    store: &mut dyn Store,
) -> Result<Log, Corrupted> {
    let mut state = Log::load_state(keys, store)?.unwrap_or_else(initial);
    recover_applied(keys, &mut state, store)?;
    Log::load(keys, state, store)
}

/// The state of an initial member that has applied nothing. After a move the layout no longer names
/// the initial voters, so the member keeps its vote but needs a snapshot.
fn initial_state(options: &Options) -> State {
    let assignment = &options.assignment;
    let incomplete =
        assignment.fence.max(assignment.forced) > 0 && !mutated!(options, Mutation::InventVoters);
    let mut state = State { incomplete, ..State::default() };
    if !state.incomplete {
        let initial = |node: &NodeId| ReplicaId::new(*node, 0).raft();
        state.conf.voters = assignment.current.iter().map(initial).collect();
    }
    state
}

/// The atomic changes that turn the `old` replica into a joiner. Its data stays until a snapshot replaces it.
fn replace(
    log: Option<Log>,
    id: ReplicaId,
    options: &Options,
    ctx: &mut Context<'_>,
) -> Vec<Change> {
    let keys = LogKeys::of(options);
    let mut state = State { incomplete: true, generation: id.generation(), ..State::default() };
    let (old, applied_term) = match log {
        // No other replica may have its entries.
        Some(mut log) if recovery::is_survivor(options, id.node()) => {
            let mut changes = Vec::new();
            log.amend(
                |kept| {
                    (kept.incomplete, kept.generation, kept.conf) =
                        (true, id.generation(), ConfState::default());
                },
                &mut changes,
            );
            return changes;
        }
        Some(log) => (log.state().clone(), log.applied_term()),
        // The log has a gap, or has lost its term and vote or its state.
        None => {
            let old = match Log::load_state(keys, ctx.store) {
                Ok(Some(old)) => old,
                // It may be sealed, and its entries would then undo the deletions of its children.
                _ if options.children.is_some() => return Log::create(keys, state),
                Ok(None) | Err(_) => State::default(),
            };
            let applied = last_stored(keys, old.applied, ctx.store);
            let term = applied.map_or(old.compacted_term, |applied| applied.term);
            (old, term)
        }
    };
    let mut applied = (applied_term, old.applied);
    if old.applied == 0 && last_stored(keys, u64::MAX, ctx.store).is_some() {
        // An entry need not be applied to be acknowledged.
        applied = (1, 0);
    }
    state.replaced = old.replaced.max(applied);
    state.lineage.ancestors.clone_from(&old.lineage.ancestors);
    state.lineage.sealed = old.lineage.sealed;
    let can_retain = state.retains_entries() && state.replaced == applied && !state.is_sealed();
    if can_retain || old.retains_entries() {
        create_retaining(keys, state)
    } else {
        Log::create(keys, state)
    }
}
