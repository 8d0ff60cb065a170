//! Takes turns among the queues that wait for the node's share of evaluation time.
//!
//! All partitions share one [`Runtime`]. If they woke together, the first with slow commands would
//! use up every pause. So a queue sleeps a little longer, and the less, the longer it has waited.

use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::Runtime;
use kvorum_core::{Mono, Op};

/// The extra sleep of a queue that has only begun to wait. It is below the runtime's burst, so no
/// evaluation time is lost.
const MAX_DELAY: Duration = Duration::from_millis(48);
/// The least extra sleep, which earns the time for many fast commands.
const MIN_DELAY: Duration = Duration::from_millis(4);
/// Waiting shortens the delay by this fraction of its duration.
const AGING: u32 = 32;

/// The wait of one queue: a partition's writes or its reads.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// Since when it waits, and until when.
    waiting: Option<(Mono, Mono)>,
}

impl Throttle {
    /// Admits the queue's next interpreted command, or says when to ask again.
    pub(crate) fn wait(&mut self, runtime: &Runtime, now: Mono) -> Option<Mono> {
        let Some(free) = runtime.throttled_until(now) else {
            self.waiting.take_if(|(_, until)| *until <= now);
            return self.waiting.map(|(_, until)| until);
        };
        let since = self.waiting.map_or(now, |(since, _)| since);
        let until = free + MAX_DELAY.saturating_sub(free.since(since) / AGING).max(MIN_DELAY);
        self.waiting = Some((since, until));
        Some(until)
    }
}

/// The name and first argument of each command: its key, or the hash of its script.
pub(crate) fn signatures(op: &Op) -> impl Iterator<Item = &[Bytes]> {
    op.parts().iter().filter_map(|op| match op {
        Op::Txn(txn) => txn.command()?.args.get(..2),
        _ => None,
    })
}
