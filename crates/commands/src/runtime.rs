//! What interpreted commands need from their node: the Lua state, limits and a share of its time.

use std::time::Duration;

use kvorum_core::{Mono, limits};
use kvorum_script::Interpreter;

use crate::time_offset::TimeOffset;

/// How much evaluation a node may run ahead of its share before further commands wait.
const BURST: Duration = Duration::from_millis(50);

/// The state that all partitions of a node share.
#[derive(Debug)]
pub struct Runtime {
    /// A monotonic clock that also runs within a turn. Without it, scripts are limited by their
    /// instructions and nothing is throttled, so evaluation is deterministic.
    pub stopwatch: Option<fn() -> Duration>,
    /// The longest value that a script may pass to a command, in bytes.
    pub max_value: usize,
    /// Absent while it runs a script.
    pub(crate) interpreter: Option<Interpreter>,
    /// When the time spent so far is paid off.
    paid_at: Mono,
    seed: u64,
    /// The current request, and how many random numbers it has drawn.
    draws: (u64, u64),
}

/// The circumstances of one evaluation.
pub struct Environment<'a> {
    /// The node's state.
    pub runtime: &'a mut Runtime,
    /// The start of the turn.
    pub now: Mono,
    /// Converts between log time and cluster time.
    pub offset: TimeOffset,
    /// The number of subscribers of a channel, or of a shard channel.
    pub receivers: &'a dyn Fn(&[u8], bool) -> u64,
    /// The command has been waiting, so a key of another type does not end its wait.
    pub woken: bool,
    /// The key whose write causes this retry of a blocked command.
    pub signalled: Option<&'a [u8]>,
}

impl<'a> Environment<'a> {
    /// An environment without subscribers or a time offset.
    pub fn new(runtime: &'a mut Runtime) -> Environment<'a> {
        let (now, offset) = Default::default();
        Environment { runtime, now, offset, receivers: &|_, _| 0, woken: false, signalled: None }
    }
}

impl Default for Runtime {
    fn default() -> Runtime {
        let max_value = limits::DEFAULT_MAX_VALUE;
        Runtime {
            stopwatch: None,
            max_value,
            interpreter: None,
            paid_at: Mono(0),
            seed: 0,
            draws: (0, 0),
        }
    }
}

impl Runtime {
    /// The time until which interpreted commands must wait. They get two thirds of the thread at
    /// most, so a series of slow ones leaves time for heartbeats.
    #[must_use]
    pub fn throttled_until(&self, now: Mono) -> Option<Mono> {
        let excess = self.paid_at.since(now).saturating_sub(BURST);
        (!excess.is_zero()).then(|| now + excess)
    }

    /// Whether the last command has come close to the time limit, or reached it.
    #[must_use]
    pub fn is_overdrawn(&self, now: Mono) -> bool {
        self.paid_at.since(now) > limits::MAX_EVALUATION + BURST
    }

    pub(crate) fn charge(&mut self, now: Mono, spent: Duration) {
        self.paid_at = self.paid_at.max(now) + spent + spent / 2;
    }

    pub(crate) const fn seed(&mut self, seed: u64) {
        self.seed = seed;
    }

    /// Begins the random numbers of a request. One that restarts after a miss must draw the same, or
    /// it would favour what is cached.
    pub const fn begin_request(&mut self, id: u64) {
        self.draws = (id, 0);
    }

    pub(crate) fn random(&mut self) -> u64 {
        self.draws.1 = self.draws.1.wrapping_add(1);
        let input = [self.draws.0.to_le_bytes(), self.draws.1.to_le_bytes()];
        xxhash_rust::xxh3::xxh3_64_with_seed(input.as_flattened(), self.seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_command_is_followed_by_a_pause() {
        let mut runtime = Runtime::default();
        let ms = |ms| Mono(0) + Duration::from_millis(ms);
        runtime.charge(ms(1000), Duration::from_millis(20));
        assert_eq!(runtime.throttled_until(ms(1000)), None);
        runtime.charge(ms(1000), Duration::from_millis(300));
        assert_eq!(runtime.throttled_until(ms(1320)), Some(ms(1430)));
        assert_eq!(runtime.throttled_until(ms(1430)), None);
    }
}
