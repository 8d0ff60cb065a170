//! Log time: cluster time plus an offset that keeps it advancing when the log is ahead.
//!
//! **Invariant:** log time outruns the monotonic clock only to catch up with cluster time.

use kvorum_commands::TimeOffset;
use kvorum_core::limits::MAX_SKEW_MS;
use kvorum_core::{Mono, mutated};

use crate::Context;
use crate::raft::Mutation;
use crate::raft::options::Options;

/// While there is an offset, the leader logs its time this often. A restart resumes from there.
const PERSIST_INTERVAL_MS: u64 = 1000;

/// One replica's estimate of the current log time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogClock {
    /// Log time as of `updated`.
    time_ms: u64,
    updated: Mono,
    /// The time of the last applied entry; zero before the first update.
    applied_ms: u64,
    offset: TimeOffset,
}

impl LogClock {
    /// Must be called when time has passed or entries were applied. `is_source` says that those
    /// entries took their time from this clock.
    pub(super) fn update(
        &mut self,
        applied_ms: u64,
        is_source: bool,
        options: &Options,
        ctx: &Context<'_>,
    ) {
        // Another leader's entry replaces the estimate, even with a lower one: that leader may have
        // restarted with a smaller offset, and has granted TTLs by it.
        // So does an own entry that a restore has moved far ahead.
        let has_jumped = applied_ms > self.time_ms(ctx.now.mono).max(ctx.now.wall_ms) + MAX_SKEW_MS;
        let resets = applied_ms != self.applied_ms
            && (!is_source || has_jumped)
            && !(mutated!(options, Mutation::KeepTimeOffset) && applied_ms < self.time_ms);
        self.time_ms = if resets { applied_ms } else { self.time_ms(ctx.now.mono) };
        (self.updated, self.applied_ms) = (ctx.now.mono, applied_ms);
        if !ctx.clock_synchronized {
            return;
        }
        // Small corrections leave the offset alone, so that absolute times read back exactly.
        let ahead_ms = self.time_ms.saturating_sub(ctx.now.wall_ms);
        if resets || ahead_ms.abs_diff(self.offset.0) > MAX_SKEW_MS {
            let is_ahead = ahead_ms > MAX_SKEW_MS && !mutated!(options, Mutation::FreezeLogTime);
            self.offset = TimeOffset(if is_ahead { ahead_ms } else { 0 });
        }
        self.time_ms = ctx.now.wall_ms.saturating_add(self.offset.0);
    }

    pub(super) const fn time_ms(&self, now: Mono) -> u64 {
        self.time_ms.saturating_add((now.0 / 1000).saturating_sub(self.updated.0 / 1000))
    }

    pub(crate) const fn offset(&self) -> TimeOffset {
        self.offset
    }

    /// Whether an entry is due just to record the time.
    pub(crate) const fn needs_entry(&self) -> bool {
        self.offset.0 > 0 && self.time_ms.saturating_sub(self.applied_ms) >= PERSIST_INTERVAL_MS
    }
}
