//! The virtual clock that times the evaluation of interpreted commands.
//!
//! Now and then the first command of a turn is slow, so that the commands after it are throttled.

use std::cell::Cell;
use std::time::Duration;

use crate::rng::Rng;

/// How many of a thousand turns begin with a slow command.
const SLOW_PERMILLE: u64 = 30;
/// The longest evaluation, which is below the limit at which a command fails.
const MAX_EVALUATION_MS: u64 = 200;

thread_local! {
    /// The next reading, and all readings after it. A shard takes a plain function as its
    /// stopwatch, and a run never leaves its thread.
    static READINGS: Cell<(Duration, Duration)> = const { Cell::new((Duration::ZERO, Duration::ZERO)) };
}

/// Draws how long the first command of the next turn takes.
pub(crate) fn begin_turn(rng: &mut Rng) {
    let slow = rng.permille(SLOW_PERMILLE);
    let spent_ms = if slow { rng.between(1, MAX_EVALUATION_MS) } else { 0 };
    READINGS.set((Duration::ZERO, Duration::from_millis(spent_ms)));
}

/// The evaluation time of the current turn so far.
pub(crate) fn read() -> Duration {
    let (next, later) = READINGS.get();
    READINGS.set((later, later));
    next
}
