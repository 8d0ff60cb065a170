//! Background removal of expired values, to reclaim memory and disk.
//!
//! Log time never goes back, so a value that has expired by it is invisible for good. Each replica
//! therefore removes such values on its own, without a log entry. If the leader finds one that has
//! expired only by its wall clock, it proposes an empty entry to advance log time.
//!
//! **Invariant:** a removed value had expired as of the store's applied index, so no entry replayed
//! after a crash could see it. The sweep pauses while a snapshot is sent.

use kvorum_core::{Change, Cursor, Mono, ScanLimit, Want};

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

    /// Scans the next page if it is due. Must not run during a snapshot or while entries are being
    /// applied.
    pub(crate) fn run(
        &mut self,
        consensus: &Consensus,
        proposals: &mut Proposals,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        if ctx.now.mono < self.next {
            return;
        }
        let log_ms = consensus.log().state().time_ms();
        let clock_ms = if consensus.leads() { consensus.log().clock_ms(ctx) } else { log_ms };
        let begin_of = |number| (number, Cursor::start_of(*options.slots.start()));
        let (number, from) = self.at.take().unwrap_or_else(|| begin_of(0));
        let Some(&keyspace) = options.keyspaces.get(number) else { return };
        let limit = ScanLimit { bytes: LOOK.bytes.min(ctx.store.max_commit_bytes() / 4), ..LOOK };
        let last = *options.slots.end();
        let page = ctx.store.page(keyspace, &from, last, b"", limit, Want::Header);
        let is_over = |time_ms: u64| {
            page.items.iter().filter(move |(_, stored)| !stored.header.live_at(time_ms))
        };
        let over: Vec<Change> = is_over(log_ms)
            .map(|(record, _)| Change::remove(keyspace, record.slot, record.key.clone()))
            .collect();
        let more = is_over(clock_ms).count() > over.len();
        if more {
            proposals.renew();
        }
        // The page is scanned again if the frame is full or log time must advance. Removals need no
        // sync: after a crash they are repeated.
        let removed = over.is_empty() || ctx.store.commit_unawaited(&over).is_ok();
        let next = if removed && !more {
            let behind = (number + 1 < options.keyspaces.len()).then(|| begin_of(number + 1));
            page.next.map(|next| (number, next)).or(behind)
        } else {
            Some((number, from))
        };
        self.at = next;
        self.busy = more || !over.is_empty();
        let ticks = if self.busy { 1 } else { TICKS };
        self.next = ctx.now.mono + options.limits.tick * ticks;
    }
}
