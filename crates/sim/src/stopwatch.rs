//! The virtual clock that times the evaluation of interpreted commands.
//!
//! A node has slow spells, in which every reading takes longer than a slice. Its commands are then
//! suspended at each step, and those behind them wait.

use std::cell::Cell;
use std::time::Duration;

use kvorum_core::Mono;

use crate::rng::Rng;

/// The longest slow spell, and the longest time between two, in milliseconds.
const MAX_SPELL_MS: u64 = 1500;
const MAX_GAP_MS: u64 = 4000;
/// The longest time between two readings.
const MAX_STEP_MS: u64 = 40;

thread_local! {
    /// The last reading, and the step to the next. A shard takes a plain function as its stopwatch,
    /// and a run never leaves its thread.
    static READING: Cell<(Duration, Duration)> = const { Cell::new((Duration::ZERO, Duration::ZERO)) };
}

/// How fast one node evaluates.
#[derive(Debug)]
pub(crate) struct Stopwatch {
    rng: Rng,
    /// The time between two readings, and when that changes.
    step: Duration,
    until: Mono,
}

impl Stopwatch {
    pub(crate) const fn new(rng: Rng) -> Stopwatch {
        Stopwatch { rng, step: Duration::ZERO, until: Mono(0) }
    }

    /// Ends the slow spells.
    pub(crate) const fn heal(&mut self) {
        self.step = Duration::ZERO;
        self.until = Mono(u64::MAX);
    }

    /// Sets how slow the turn at this time is.
    pub(crate) fn begin_turn(&mut self, now: Mono) {
        if self.until <= now {
            let (step_ms, most_ms) = if self.step.is_zero() && self.until > Mono(0) {
                let most = self.rng.between(4, MAX_STEP_MS);
                (self.rng.between(4, most), MAX_SPELL_MS)
            } else {
                (0, MAX_GAP_MS)
            };
            self.step = Duration::from_millis(step_ms);
            self.until = now + Duration::from_millis(self.rng.between(1, most_ms));
        }
        READING.set((Duration::ZERO, self.step));
    }
}

/// The evaluation time of the current turn so far.
pub(crate) fn read() -> Duration {
    let (last, step) = READING.get();
    READING.set((last + step, step));
    last + step
}
