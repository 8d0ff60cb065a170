//! The limits on the time, reads, effects and replies of one operation.

use std::time::Duration;

use kvorum_core::Error;
use kvorum_core::limits::{MAX_COMMAND_REPLY, MAX_EVALUATION};
use kvorum_script::Overdue;

use crate::error::CommandError;

/// Bytes that one command may read, which bounds its memory.
const MAX_READ: usize = 64 << 20;
/// Bytes of effects that no log entry has room for.
const MAX_EFFECTS: usize = 12 << 20;
/// The stopwatch is read after so many units of work.
const CHECK_INTERVAL: usize = 16 << 10;

/// What an operation has consumed.
pub(crate) struct Meter {
    stopwatch: Option<fn() -> Duration>,
    started: Duration,
    unchecked: usize,
    read: usize,
    replied: usize,
    /// The weight of the overlay at the start.
    effects: usize,
}

impl Meter {
    pub(crate) fn start(stopwatch: Option<fn() -> Duration>, effects: usize) -> Meter {
        let started = stopwatch.map_or(Duration::ZERO, |read| read());
        Meter { stopwatch, started, unchecked: 0, read: 0, replied: 0, effects }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.stopwatch.map_or(Duration::ZERO, |read| read().saturating_sub(self.started))
    }

    /// The same time limit, for the Lua interpreter.
    pub(crate) fn overdue(&self) -> Option<Overdue> {
        let read = self.stopwatch?;
        let deadline = self.started + MAX_EVALUATION;
        Some(Box::new(move || read() > deadline))
    }

    /// Counts work, in units of about a nanosecond.
    pub(crate) fn work(&mut self, units: usize) -> Result<(), CommandError> {
        self.unchecked = self.unchecked.saturating_add(units);
        if self.unchecked >= CHECK_INTERVAL {
            self.unchecked = 0;
            if self.elapsed() > MAX_EVALUATION {
                return Err(too_slow());
            }
        }
        Ok(())
    }

    /// A command begins; those before it have freed what they read.
    pub(crate) fn next_command(&mut self) -> Result<(), CommandError> {
        self.read = 0;
        self.work(1000)
    }

    pub(crate) fn read(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.read = self.read.saturating_add(bytes);
        if self.read > MAX_READ {
            return Err(exceeded(format!("reads more than {MAX_READ} bytes")));
        }
        self.work(bytes)
    }

    pub(crate) fn reply(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.replied = self.replied.saturating_add(bytes);
        if self.replied > MAX_COMMAND_REPLY {
            return Err(exceeded(format!("replies with more than {MAX_COMMAND_REPLY} bytes")));
        }
        Ok(())
    }

    /// Checks the effects, given the weight of the overlay.
    pub(crate) fn check_effects(&self, weight: usize) -> Result<(), CommandError> {
        if weight.saturating_sub(self.effects) > MAX_EFFECTS {
            return Err(exceeded(format!("writes more than {MAX_EFFECTS} bytes")));
        }
        Ok(())
    }
}

pub(crate) fn too_slow() -> CommandError {
    exceeded(format!("runs longer than {} ms", MAX_EVALUATION.as_millis()))
}

/// The error of an operation that is discarded whole.
pub(crate) fn exceeded(what: impl std::fmt::Display) -> CommandError {
    Error::invalid(format!("the request {what}; split it into smaller ones")).into()
}
