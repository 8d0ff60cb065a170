//! Log time: cluster time plus an offset that keeps it advancing when the log is ahead.
//!
//! **Invariant:** log time outruns the monotonic clock only to catch up with cluster time.

use kvorum_core::limits::MAX_SKEW_MS;
use kvorum_core::{Action, Answer, Expiry, Item, Mono, Op, Output, Reply, Txn};

use crate::Context;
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
        let resets = applied_ms != self.applied_ms
            && !is_source
            && !(options.keeps_time_offset() && applied_ms < self.time_ms);
        self.time_ms = if resets { applied_ms } else { self.time_ms(ctx.now.mono) };
        (self.updated, self.applied_ms) = (ctx.now.mono, applied_ms);
        if !ctx.clock_synchronized {
            return;
        }
        // Small corrections leave the offset alone, so that absolute times read back exactly.
        let ahead_ms = self.time_ms.saturating_sub(ctx.now.wall_ms);
        if resets || ahead_ms.abs_diff(self.offset.0) > MAX_SKEW_MS {
            let is_ahead = ahead_ms > MAX_SKEW_MS && !options.freezes_log_time();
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

/// Log time minus cluster time, in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TimeOffset(u64);

impl TimeOffset {
    /// A put or transaction with its absolute times in log time; nothing if it is the same.
    #[inline]
    pub(crate) fn translate_op(self, op: &Op) -> Option<Op> {
        let mut op = (self.0 > 0 && op.sets_expiry()).then(|| op.clone())?;
        match &mut op {
            Op::Put { expiry, .. } => self.translate_expiry(expiry),
            Op::Txn(txn) => self.translate_txn(txn),
            _ => {}
        }
        Some(op)
    }

    /// Converts the expiry times of a reply to cluster time.
    #[inline]
    pub(crate) fn translate_reply(self, reply: &mut Reply) {
        if self.0 == 0 {
            return;
        }
        match reply {
            Reply::Found(item) => self.translate_item(item),
            Reply::Page(items, _) => items.iter_mut().for_each(|item| self.translate_item(item)),
            Reply::Txn(answer) => self.translate_answer(answer),
            Reply::Batch(replies) => replies.iter_mut().for_each(|one| self.translate_reply(one)),
            Reply::Missing(_) | Reply::Written { .. } | Reply::Count(_) => {}
        }
    }

    fn translate_txn(self, txn: &mut Txn) {
        for step in txn.then.iter_mut().chain(&mut txn.otherwise) {
            match &mut step.action {
                Action::Put { expiry: Some(expiry), .. } | Action::Expire { expiry, .. } => {
                    self.translate_expiry(expiry);
                }
                Action::Txn(inner) => self.translate_txn(inner),
                _ => {}
            }
        }
    }

    const fn translate_expiry(self, expiry: &mut Expiry) {
        if let Expiry::At(time_ms) = expiry {
            *time_ms = time_ms.saturating_add(self.0);
        }
    }

    fn translate_answer(self, answer: &mut Answer) {
        for done in &mut answer.steps {
            if let Some(item) = &mut done.previous {
                self.translate_item(item);
            }
            if let Output::Txn(inner) = &mut done.output {
                self.translate_answer(inner);
            }
        }
    }

    fn translate_item(self, item: &mut Item) {
        // Zero means never.
        if item.header.expire_ms > 0 {
            item.header.expire_ms = item.header.expire_ms.saturating_sub(self.0).max(1);
        }
    }
}
