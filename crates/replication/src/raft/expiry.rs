//! Background removal of expired values, to reclaim memory and disk.
//!
//! The leader scans its applied state and proposes deletes. Evaluation checks each key again, since
//! an unapplied write may have replaced the value.

use kvorum_core::{Cursor, Mono, ScanLimit, Want};

use crate::Context;
use crate::raft::consensus::Consensus;
use crate::raft::options::Options;
use crate::raft::proposals::Proposals;

/// Ticks between pages while no expired value is found.
const TICKS: u32 = 10;
/// The size of one page.
const LOOK: ScanLimit = ScanLimit { items: 256, bytes: 64 << 10 };

/// An incremental scan of the partition for expired values.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    /// Which of the partition's keyspaces, and where in it; the beginning when absent.
    at: Option<(usize, Cursor)>,
    /// When to look again.
    next: Mono,
    /// There is more to remove.
    busy: bool,
}

impl Sweep {
    /// Whether it goes on with every tick.
    pub(crate) const fn is_busy(&self) -> bool {
        self.busy
    }

    /// Scans the next page if it is due.
    pub(crate) fn run(
        &mut self,
        consensus: &Consensus,
        proposals: &mut Proposals,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        self.busy &= consensus.leads();
        if ctx.now.mono < self.next || !consensus.leads() || proposals.is_expiring() {
            return;
        }
        let time_ms = consensus.log().clock_ms(ctx);
        let begin_of = |number| (number, Cursor::start_of(*options.slots.start()));
        let (number, from) = self.at.take().unwrap_or_else(|| begin_of(0));
        let Some(&keyspace) = options.keyspaces.get(number) else { return };
        let last = *options.slots.end();
        let page = ctx.store.page(keyspace, &from, last, b"", LOOK, Want::Header);
        let expired = page.items.into_iter().filter(|(_, stored)| !stored.header.live_at(time_ms));
        proposals.expire(expired.map(|(record, _)| (keyspace, record.slot, record.key)).collect());
        let following = (number + 1 < options.keyspaces.len()).then(|| begin_of(number + 1));
        self.at = page.next.map(|next| (number, next)).or(following);
        self.busy = proposals.is_expiring();
        let ticks = if self.busy { 1 } else { TICKS };
        self.next = ctx.now.mono + options.limits.tick * ticks;
    }
}
