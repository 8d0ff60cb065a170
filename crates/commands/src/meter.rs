//! The limits on the time, reads, effects and replies of one operation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kvorum_core::{Error, RequestLimits, Reservation};
use kvorum_script::{Overdue, Suspend};

use crate::error::CommandError;
use crate::runtime::Environment;

/// The effects are held by the overlay, in their encoding, and in the log.
const EFFECT_COPIES: usize = 3;

/// The slice of time in which a task runs. Its clones share it.
#[derive(Clone)]
pub(crate) struct Slice {
    stopwatch: fn() -> Duration,
    end_micros: Arc<AtomicU64>,
}

impl Slice {
    pub(crate) fn new(stopwatch: fn() -> Duration) -> Slice {
        Slice { stopwatch, end_micros: Arc::default() }
    }

    pub(crate) fn now(&self) -> Duration {
        (self.stopwatch)()
    }

    /// Begins the next slice, and returns the time.
    pub(crate) fn begin(&self, length: Duration) -> Duration {
        let now = self.now();
        let end = u64::try_from((now + length).as_micros()).unwrap_or(u64::MAX);
        self.end_micros.store(end, Ordering::Relaxed);
        now
    }

    pub(crate) fn end(&self) {
        self.end_micros.store(0, Ordering::Relaxed);
    }

    fn is_over(&self) -> bool {
        self.now() >= Duration::from_micros(self.end_micros.load(Ordering::Relaxed))
    }
}

/// The means by which a task suspends itself.
#[derive(Clone, Copy)]
pub struct Suspender<'a> {
    pub(crate) slice: &'a Slice,
    pub(crate) suspend: Suspend<'a>,
    /// Set once it has done something that its overlay does not hold.
    pub(crate) has_side_effects: &'a AtomicBool,
}

impl Suspender<'_> {
    /// Returns false if the task is cancelled.
    pub(crate) fn suspend_if_due(self) -> bool {
        !self.slice.is_over() || (self.suspend)()
    }
}

/// What an operation has consumed.
pub(crate) struct Meter<'a> {
    stopwatch: Option<fn() -> Duration>,
    suspender: Option<Suspender<'a>>,
    started: Duration,
    /// How long it may run without a suspender.
    slice: Duration,
    check_interval: usize,
    unchecked: usize,
    read: usize,
    replied: usize,
    written: usize,
    /// The weight of the overlay at the start.
    effects: usize,
    /// Empty while the operation is within the small limits.
    memory: Reservation,
}

impl<'a> Meter<'a> {
    pub(crate) fn start(environment: &Environment<'a>, effects: usize) -> Meter<'a> {
        let runtime = &environment.runtime;
        Meter {
            stopwatch: runtime.stopwatch,
            suspender: environment.suspender,
            started: runtime.stopwatch.map_or(Duration::ZERO, |read| read()),
            slice: runtime.slice,
            check_interval: runtime.check_interval,
            unchecked: 0,
            read: 0,
            replied: 0,
            written: 0,
            effects,
            memory: runtime.memory.reservation(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.stopwatch.map_or(Duration::ZERO, |read| read().saturating_sub(self.started))
    }

    /// The end of the slice, for the Lua interpreter.
    pub(crate) fn overdue(&self) -> Option<Overdue> {
        if let Some(suspender) = self.suspender {
            let slice = suspender.slice.clone();
            return Some(Box::new(move || slice.is_over()));
        }
        let read = self.stopwatch?;
        let deadline = self.started + self.slice;
        Some(Box::new(move || read() > deadline))
    }

    /// Counts work, in units of about a nanosecond. A task may be suspended here.
    #[inline]
    pub(crate) fn work(&mut self, units: usize) -> Result<(), CommandError> {
        self.unchecked = self.unchecked.saturating_add(units);
        if self.unchecked < self.check_interval { Ok(()) } else { self.check_time() }
    }

    #[cold]
    fn check_time(&mut self) -> Result<(), CommandError> {
        self.unchecked = 0;
        let goes_on = match self.suspender {
            Some(suspender) => suspender.suspend_if_due(),
            None => self.elapsed() <= self.slice,
        };
        if goes_on { Ok(()) } else { Err(CommandError::Slow) }
    }

    /// A command begins; those before it have freed what they read.
    pub(crate) fn next_command(&mut self) -> Result<(), CommandError> {
        self.read = 0;
        self.work(1000)
    }

    #[inline]
    pub(crate) fn read(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.read = self.read.saturating_add(bytes);
        if self.read > RequestLimits::SMALL.read {
            self.reserve()?;
        }
        self.work(bytes)
    }

    pub(crate) fn reply(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.replied = self.replied.saturating_add(bytes);
        if self.replied > RequestLimits::SMALL.reply { self.reserve() } else { Ok(()) }
    }

    /// Checks the effects, given the weight of the overlay.
    pub(crate) fn check_effects(&mut self, weight: usize) -> Result<(), CommandError> {
        self.written = weight.saturating_sub(self.effects);
        if self.written > RequestLimits::SMALL.written { self.reserve() } else { Ok(()) }
    }

    /// Checks the limits of an operation that has passed a small one, and reserves its memory.
    #[cold]
    fn reserve(&mut self) -> Result<(), CommandError> {
        let memory = self.memory.memory();
        let limits = memory.limits();
        let amounts = [
            ("reads", self.read, limits.read),
            ("replies with", self.replied, limits.reply),
            ("writes", self.written, limits.written),
        ];
        if let Some((verb, _, limit)) = amounts.into_iter().find(|(_, bytes, limit)| bytes > limit)
        {
            return Err(over_limit(verb, limit));
        }
        // A reply refers to what was read.
        let bytes = self.read.max(self.replied) + EFFECT_COPIES * self.written;
        Ok(self.memory.resize(bytes)?)
    }
}

/// The error of an operation that has passed one of its [`RequestLimits`].
pub(crate) fn over_limit(verb: &str, limit: usize) -> CommandError {
    exceeded(format!("{verb} more than {limit} bytes (see request_memory)"))
}

/// The error of an operation that is discarded whole.
pub(crate) fn exceeded(what: impl std::fmt::Display) -> CommandError {
    Error::invalid(format!("the request {what}; split it into smaller ones")).into()
}
