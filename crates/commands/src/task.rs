//! Evaluation on a stack of its own, so that it can be suspended anywhere, also inside Lua.
//!
//! A task owns its operation and its overlay, and borrows nothing between two slices. It yields each
//! lookup to whoever has resumed it, so it holds no address that compaction could move.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use kvorum_core::{Error, Frame, KeyspaceId, Op, Reply, Store};

use crate::collection::is_delta;
use crate::error::CommandError;
use crate::evaluate::Evaluation;
use crate::meter::{Slice, Suspender};
use crate::overlay::{Overlay, Savepoint};
use crate::prefetch::ReadAhead;
use crate::read_set::ReadSet;
use crate::runtime::{Environment, Inquiry, Runtime};
use crate::time_share::SLICE;
use crate::view::{Found, Lookup, View};

/// The tasks that a node runs at once. Each may use the memory of a whole request.
const MAX_TASKS: usize = 8;
/// Reads begin only below this number, so that they cannot keep all writes waiting.
const MAX_TASKS_FOR_READ: usize = 6;
/// Lua's deepest recursion fits. Only the pages that are touched take memory.
const STACK_BYTES: usize = 8 << 20;
/// A slice with fewer lookups may have waited for the disk.
const FEW_LOOKUPS: usize = 128;

/// The right to run a task, and its stack.
pub struct TaskPermit {
    stack: DefaultStack,
    stopwatch: fn() -> Duration,
    count: Arc<()>,
}

/// An evaluation in progress. Dropping it discards its overlay.
pub struct Task {
    coroutine: Coroutine<Answer, Question, (Finished, Box<Runtime>)>,
    slice: Slice,
    /// Log time as the evaluation sees it.
    time_ms: u64,
    reads: ReadSet,
    read_ahead: ReadAhead,
    /// The lookups of the last slice.
    lookups: usize,
    spent: Duration,
    has_side_effects: Arc<AtomicBool>,
    _count: Arc<()>,
}

/// What a task leaves.
pub struct Finished {
    /// The overlay that it took, with its effects unless it has failed.
    pub overlay: Overlay,
    /// The state of the overlay before those effects.
    pub savepoint: Savepoint,
    /// Its result.
    pub result: Result<Reply, CommandError>,
}

/// Why a task yields.
enum Question {
    Lookup(Lookup),
    Inquiry(Inquiry),
    Suspend,
}

/// What a task is resumed with.
enum Answer {
    Found(Found),
    Reply(Option<Frame>),
    Continue,
    /// End as soon as possible; the result is discarded.
    Cancel,
}

impl TaskPermit {
    /// `None` while the node runs as many tasks as it may, or has no memory for a stack.
    #[must_use]
    pub fn for_write(runtime: &Runtime) -> Option<TaskPermit> {
        TaskPermit::acquire(runtime, MAX_TASKS)
    }

    /// The same for a task that holds no write.
    #[must_use]
    pub fn for_read(runtime: &Runtime) -> Option<TaskPermit> {
        TaskPermit::acquire(runtime, MAX_TASKS_FOR_READ)
    }

    fn acquire(runtime: &Runtime, most: usize) -> Option<TaskPermit> {
        // The runtime holds one reference itself.
        if Arc::strong_count(&runtime.tasks) > most {
            return None;
        }
        Some(TaskPermit {
            stopwatch: runtime.stopwatch?,
            stack: DefaultStack::new(STACK_BYTES).ok()?,
            count: Arc::clone(&runtime.tasks),
        })
    }
}

impl Task {
    /// Prepares [`Evaluation::run`] as a task, which takes the evaluation's overlay.
    #[must_use]
    pub fn new(
        evaluation: &mut Evaluation<'_>,
        keyspace: KeyspaceId,
        op: Op,
        permit: TaskPermit,
    ) -> Task {
        let time_ms = evaluation.time_ms();
        // Comparisons also depend on deletions, which the read set does not see.
        let compares = matches!(&op, Op::Txn(txn) if !txn.compare.is_empty());
        let reads =
            if op.is_write() || compares { ReadSet::unbounded() } else { ReadSet::default() };
        let read_ahead = ReadAhead::new(keyspace, &op);
        let Evaluation { version, max_bytes, majority, wall_ms, .. } = *evaluation;
        let Environment { offset, woken, .. } = evaluation.environment;
        // No intent is logged while a write is suspended, and a read takes effect at its beginning.
        let ignores_locks = !evaluation.may_meet_locks(keyspace);
        let mut overlay = std::mem::take(evaluation.overlay);
        // A coroutine takes and returns at most a kilobyte.
        let mut runtime = Box::new(evaluation.environment.runtime.lend());
        runtime.moves.ignores_locks = ignores_locks;
        let deletions = evaluation.deletions.clone();
        let slots = evaluation.slots.clone();
        let slice = Slice::new(permit.stopwatch);
        let own_slice = slice.clone();
        let has_side_effects = Arc::new(AtomicBool::new(false));
        let own_effects = Arc::clone(&has_side_effects);
        let body = move |yielder: &Yielder<Answer, Question>, _| {
            let host = Host { yielder, is_cancelled: Cell::new(false) };
            let suspender = Suspender {
                slice: &own_slice,
                suspend: &|| host.suspend(),
                has_side_effects: &own_effects,
            };
            let savepoint = overlay.savepoint();
            let result = Evaluation {
                store: &mut View(&|lookup| host.look_up(lookup, suspender)),
                overlay: &mut overlay,
                deletions: &deletions,
                slots: &slots,
                version,
                max_bytes,
                majority,
                wall_ms,
                environment: Environment {
                    offset,
                    woken,
                    inquire: &|inquiry| host.inquire(inquiry),
                    suspender: Some(suspender),
                    ..Environment::new(&mut runtime)
                },
            }
            .run(keyspace, &op);
            (Finished { overlay, savepoint, result }, runtime)
        };
        let coroutine = Coroutine::with_stack(permit.stack, body);
        Task {
            coroutine,
            slice,
            time_ms,
            reads,
            read_ahead,
            lookups: 0,
            spent: Duration::ZERO,
            has_side_effects,
            _count: permit.count,
        }
    }

    /// Runs one slice and charges it to the runtime. It must not be called after it has returned
    /// `Some`.
    pub fn resume(
        &mut self,
        store: &mut dyn Store,
        runtime: &mut Runtime,
        inquire: &dyn Fn(Inquiry) -> Option<Frame>,
    ) -> Option<Finished> {
        let started = self.slice.begin(SLICE);
        if std::mem::take(&mut self.lookups) < FEW_LOOKUPS {
            self.read_ahead.advance(store, || self.slice.now() < started + SLICE / 2);
        }
        let mut answer = Answer::Continue;
        let finished = loop {
            answer = match self.coroutine.resume(answer) {
                CoroutineResult::Yield(Question::Lookup(lookup)) => {
                    let found = lookup.ask(store);
                    self.lookups += 1;
                    self.reads.record(lookup, &found);
                    Answer::Found(found)
                }
                CoroutineResult::Yield(Question::Inquiry(inquiry)) => {
                    Answer::Reply(inquire(inquiry))
                }
                CoroutineResult::Yield(Question::Suspend) => break None,
                CoroutineResult::Return((finished, lent)) => {
                    runtime.take_back(*lent);
                    break Some(finished);
                }
            };
        };
        let spent = self.slice.now().saturating_sub(started);
        self.spent += spent;
        runtime.time_share.charge(spent);
        finished
    }

    /// Whether it may start again. It may not once it could have changed the variables of a library.
    #[must_use]
    pub fn is_repeatable(&self) -> bool {
        !self.has_side_effects.load(Ordering::Relaxed)
    }

    /// The sum of its slices.
    #[must_use]
    pub const fn spent(&self) -> Duration {
        self.spent
    }

    /// Ends it with an error and without effects. `None` if it had finished.
    pub fn abort(&mut self, error: Error) -> Option<Finished> {
        let Finished { mut overlay, savepoint, .. } = self.cancel()?;
        overlay.roll_back(savepoint);
        Some(Finished { overlay, savepoint, result: Err(error.into()) })
    }

    /// Whether a read would have seen the same so far in this state of the store, at this log time.
    #[must_use]
    pub fn is_valid(&self, store: &dyn Store, time_ms: u64) -> bool {
        self.reads.is_unchanged(store, self.time_ms, time_ms)
    }

    /// Lets the evaluation fail its way out. Its stack must not be unwound through Lua's frames.
    fn cancel(&mut self) -> Option<Finished> {
        self.slice.end();
        while !self.coroutine.done() {
            if let CoroutineResult::Return((finished, _)) = self.coroutine.resume(Answer::Cancel) {
                return Some(finished);
            }
        }
        None
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task").finish_non_exhaustive()
    }
}

/// A task's side of its exchange with whoever resumes it.
struct Host<'a> {
    yielder: &'a Yielder<Answer, Question>,
    is_cancelled: Cell<bool>,
}

impl Host<'_> {
    fn ask(&self, question: Question) -> Answer {
        if self.is_cancelled.get() {
            return Answer::Cancel;
        }
        let answer = self.yielder.suspend(question);
        self.is_cancelled.set(matches!(answer, Answer::Cancel));
        answer
    }

    fn look_up(&self, lookup: Lookup, suspender: Suspender<'_>) -> Found {
        // A value may wait for the disk. The other lookups are not interrupted, because a count
        // combines several of them, and a delta must fit the base that was read before it.
        if matches!(&lookup, Lookup::Value(key, _) if !is_delta(key)) {
            suspender.suspend_if_due();
        }
        match self.ask(Question::Lookup(lookup)) {
            Answer::Found(found) => found,
            _ => Found::Nothing,
        }
    }

    fn inquire(&self, inquiry: Inquiry) -> Option<Frame> {
        match self.ask(Question::Inquiry(inquiry)) {
            Answer::Reply(frame) => frame,
            _ => None,
        }
    }

    /// Returns false if the task is cancelled.
    fn suspend(&self) -> bool {
        !matches!(self.ask(Question::Suspend), Answer::Cancel)
    }
}
