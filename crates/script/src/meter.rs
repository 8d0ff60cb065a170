//! The time and memory limits of a run, and garbage collection.
//!
//! One Lua instruction can take time in proportion to the heap (comparing or concatenating long
//! strings), so the larger the heap, the more often the clock is read. Lua's own collector is
//! stopped and the meter collects instead: Lua 5.1 does not collect before it fails an allocation,
//! and a finalizer must not raise an error in the middle of one of mlua's unprotected calls.

use std::any::Any;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kvorum_core::{RequestLimits, RequestMemory, Reservation};
use mlua::{Error, Function, HookTriggers, Lua, Result, VmState};

use crate::{Aborted, Overdue};

/// The work of creating or visiting one Lua value from Rust. The unit is one instruction.
pub const VALUE: usize = 16;
/// The work that a run without a clock may do.
const MAX_WORK: usize = 50_000_000;
/// The work between two readings of the clock.
const POLL_WORK: usize = 2048;
/// Instructions between two hooks: with a small heap, and with a large one.
const LONG_INTERVAL: usize = 16;
const SHORT_INTERVAL: usize = 2;
/// Bytes that the instructions between two hooks may touch, if each touches the whole heap.
const BYTES_PER_INTERVAL: usize = 32 << 20;
/// How often in a row a suspension may find no room on Lua's stack.
const MAX_POSTPONED: usize = 64;
/// The least garbage that is worth a collection.
const MIN_GARBAGE: usize = 512 << 10;

/// Accounts for the runs of one Lua state.
#[derive(Default)]
pub struct Meter {
    run: Mutex<Run>,
    work: Cell,
    /// The clock is read when the work reaches this.
    poll_at: Cell,
    /// The instructions between two hooks.
    interval: Cell,
    memory_limit: Cell,
    /// A larger heap draws on the node's budget.
    unreserved: Cell,
    reply_limit: Cell,
    /// Garbage is collected when the heap reaches this size.
    collect_at: Cell,
    /// Bytes outside the heap that the next collection frees.
    external_garbage: Cell,
    /// The suspensions that have failed since the last one that succeeded.
    postponed: Cell,
}

#[derive(Default)]
struct Run {
    overdue: Option<Overdue>,
    /// Calls the run's [`Suspend`](crate::Suspend).
    suspend: Option<Function>,
    memory: Reservation,
    aborted: Option<Aborted>,
    panic: Option<Box<dyn Any + Send>>,
}

impl Meter {
    /// Begins a run. The memory limit is not in force until [`Meter::enforce`].
    pub fn start(
        self: &Arc<Self>,
        lua: &Lua,
        overdue: Option<Overdue>,
        memory: &RequestMemory,
    ) -> Result<()> {
        *self.run() = Run { overdue, memory: memory.reservation(), ..Run::default() };
        self.work.set(0);
        self.postponed.set(0);
        self.poll_at.set(POLL_WORK);
        let heap = lua.used_memory();
        self.memory_limit.set(heap.saturating_add(memory.limits().script));
        self.unreserved.set(heap + RequestLimits::SMALL.script);
        self.reply_limit.set(memory.limits().reply);
        self.set_interval(lua, interval_for(heap))
    }

    /// The most that the run's result may weigh.
    pub fn reply_limit(&self) -> usize {
        self.reply_limit.get()
    }

    /// Lets the run be suspended by this function when it is overdue.
    pub fn suspend_by(&self, function: Function) {
        self.run().suspend = Some(function);
    }

    /// Compiles a script. Unless that can be suspended, it is limited by work instead of time: a
    /// script that takes longer than a slice to compile would never reach the cache.
    pub fn compiling<T>(&self, compile: impl FnOnce() -> T) -> T {
        if self.run().suspend.is_some() {
            return compile();
        }
        let overdue = self.run().overdue.take();
        let compiled = compile();
        self.run().overdue = overdue;
        compiled
    }

    /// Ends a run and tells whether it was aborted. Resumes a deferred panic.
    pub fn finish(&self) -> Option<Aborted> {
        let run = std::mem::take(&mut *self.run());
        run.panic.map_or(run.aborted, |panic| resume_unwind(panic))
    }

    /// Makes the allocator refuse what exceeds the limit, as it must while Lua code runs.
    pub fn enforce(&self, lua: &Lua) -> Result<()> {
        lua.set_memory_limit(self.memory_limit.get()).map(drop)
    }

    /// Leaves the limit to [`Meter::spend`] and [`Meter::reserve`]. While no allocation can fail,
    /// mlua needs no protected call for each, which is several times faster.
    pub fn relax(&self, lua: &Lua) -> Result<()> {
        lua.set_memory_limit(0).map(drop)
    }

    /// Accounts for work done in Rust.
    pub fn spend(self: &Arc<Self>, lua: &Lua, work: usize) -> Result<()> {
        match self.work.add(work) < self.poll_at.get() {
            true => Ok(()),
            false => self.poll(lua),
        }
    }

    /// Accounts for copying `bytes`, and checks that they fit beside the heap.
    pub fn reserve(self: &Arc<Self>, lua: &Lua, bytes: usize) -> Result<()> {
        self.reserve_part(lua, bytes, bytes)
    }

    /// The same for a part of something that has `total` bytes so far.
    pub fn reserve_part(self: &Arc<Self>, lua: &Lua, bytes: usize, total: usize) -> Result<()> {
        if total >= 1024 {
            self.make_room(lua, total)?;
        }
        self.spend(lua, VALUE + bytes / 8)
    }

    /// Accounts for Lua instructions, or prepares for them after the heap may have grown. A large
    /// heap brings the next poll closer: from 4 MiB on, every tick polls.
    pub fn tick(self: &Arc<Self>, lua: &Lua, instructions: usize) -> Result<()> {
        self.poll_at.set(self.poll_at.get().saturating_sub(lua.used_memory() / 2048));
        self.spend(lua, instructions)
    }

    /// Checks both limits now.
    pub fn poll(self: &Arc<Self>, lua: &Lua) -> Result<()> {
        self.check_time(0)?;
        let heap = lua.used_memory();
        if self.is_collection_due(heap) || heap > self.memory_limit.get() {
            self.collect(lua);
            self.make_room(lua, 0)?;
        } else if heap > self.unreserved.get() {
            self.make_room(lua, 0)?;
        }
        if self.postponed.get() > 0 {
            // The next hook polls again.
            return self.set_interval(lua, SHORT_INTERVAL);
        }
        self.poll_at.set(self.work.get() + POLL_WORK);
        self.set_interval(lua, interval_for(heap).min(self.interval.get()))
    }

    /// Accounts for work and checks the time, without collecting garbage.
    pub fn check_time(&self, work: usize) -> Result<()> {
        let work = self.work.add(work);
        let run = self.run();
        if let Some(reason) = run.aborted {
            drop(run);
            return Err(self.abort(reason));
        }
        if !run.overdue.as_ref().map_or(work > MAX_WORK, |overdue| overdue()) {
            self.postponed.set(0);
            return Ok(());
        }
        let suspend = run.suspend.clone();
        drop(run);
        match suspend.map(|suspend| suspend.call(())) {
            Some(Ok(true)) => {
                self.postponed.set(0);
                Ok(())
            }
            Some(Ok(false)) | None => Err(self.abort(Aborted::Time)),
            // The results of `unpack` can fill Lua's stack for a few instructions.
            Some(Err(_)) if self.postponed.add(1) <= MAX_POSTPONED => Ok(()),
            // The script must not run on unchecked.
            Some(Err(_)) => Err(self.abort(Aborted::Memory)),
        }
    }

    /// Ends the run: every later check fails. The first reason counts.
    pub fn abort(&self, reason: Aborted) -> Error {
        self.run().aborted.get_or_insert(reason);
        self.poll_at.set(0);
        Error::runtime("the script was aborted")
    }

    /// Aborts the run and keeps a panic until it has ended, so that Lua cannot swallow it.
    pub fn defer_panic(&self, panic: Box<dyn Any + Send>) -> Error {
        self.run().panic = Some(panic);
        self.abort(Aborted::ByHost)
    }

    /// Prepares for a coroutine, which keeps the hook interval that it is created with.
    pub fn before_coroutine(self: &Arc<Self>, lua: &Lua) -> Result<()> {
        self.set_interval(lua, SHORT_INTERVAL)
    }

    /// Notes bytes outside the heap that belong to an unreachable Lua value.
    pub fn add_garbage(&self, bytes: usize) {
        self.external_garbage.add(bytes);
    }

    /// Whether enough has been allocated since the last collection.
    pub fn is_collection_due(&self, heap: usize) -> bool {
        heap + self.external_garbage.get() >= self.collect_at.get()
    }

    /// Collects all garbage, unless Lua's stack is too full for the call. It then stays due.
    pub fn collect(&self, lua: &Lua) {
        let heap = lua.used_memory();
        let collected = lua.gc_collect();
        lua.gc_stop();
        if collected.is_err() {
            return;
        }
        self.work.add(heap / 16);
        let live = lua.used_memory();
        let room = self.memory_limit.get().saturating_sub(live);
        self.collect_at.set(live + live.min(room / 2).max(MIN_GARBAGE));
        self.external_garbage.set(0);
    }

    fn make_room(&self, lua: &Lua, bytes: usize) -> Result<()> {
        let fits = || lua.used_memory().saturating_add(bytes) <= self.memory_limit.get();
        if !fits() {
            self.collect(lua);
            if !fits() {
                return Err(self.abort(Aborted::Memory));
            }
        }
        let needed = lua.used_memory() + bytes;
        if needed > self.unreserved.get() && self.run().memory.resize(needed).is_err() {
            return Err(self.abort(Aborted::Exhausted));
        }
        Ok(())
    }

    fn set_interval(self: &Arc<Self>, lua: &Lua, interval: usize) -> Result<()> {
        if interval == self.interval.get() {
            return Ok(());
        }
        self.interval.set(interval);
        let meter = Arc::clone(self);
        let triggers = HookTriggers::new().every_nth_instruction(interval as u32);
        lua.set_global_hook(triggers, move |lua, _| {
            meter.tick(lua, interval).map(|()| VmState::Continue)
        })
    }

    fn run(&self) -> MutexGuard<'_, Run> {
        self.run.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn interval_for(heap: usize) -> usize {
    (BYTES_PER_INTERVAL / heap.max(1)).clamp(SHORT_INTERVAL, LONG_INTERVAL)
}

/// A `Cell<usize>` that is `Sync`, as mlua demands, although one thread uses it at a time.
#[derive(Default)]
struct Cell(AtomicUsize);

impl Cell {
    fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    fn set(&self, value: usize) {
        self.0.store(value, Relaxed);
    }

    fn add(&self, more: usize) -> usize {
        let sum = self.get().saturating_add(more);
        self.set(sum);
        sum
    }
}
