//! Reads by lease: the log is the lease.
//!
//! A leader answers reads by itself while the newest entry of its own term that is committed is
//! younger than the lease. Whoever leads after it may win its election and replicate at once, but
//! answers nothing until every lease that an earlier leader could have is over. No vote is refused
//! for it, and no two clocks are compared. (Davis et al., "LeaseGuard: Raft Leases Done Right", 2025;
//! there the new leader does not commit. Here it commits and keeps silent, which clients cannot
//! tell apart.)
//!
//! Why that holds:
//!
//! - The leader counts the age of its entry from before the entry leaves the node. Each append says
//!   how long the leases on the sender's log may still last, those of earlier leaders included. The
//!   receiver counts that time from the receipt, which is later. Where it is not told, as after a start
//!   or a snapshot or by an older release, it assumes the longest lease.
//! - A new leader has every entry that is committed, so it has the one on which the newest lease
//!   rests, and has received it before it was elected. It keeps silent until the latest of these times,
//!   plus [`DRIFT`].
//! - Silence concerns every answer, also to what this replica proposed and another leader has
//!   committed since, and what a follower asks it.
//! - Both count with their own monotonic clocks. What is needed is that these measure half a second
//!   alike; a machine that stops together with its monotonic clock finds its wall clock ahead when
//!   it goes on, and the lease void. A clock that is known to be wrong gives none.
//! - A leader that asks another replica to lead at once has no lease any more for as long as its
//!   term lasts, whatever comes of that, and says so in the same message: then the next term need
//!   not wait for it.
//!
//! **Invariant:** the present ([`Context::now`](crate::Context::now)) is read after what the turn
//! handles has arrived. A lease that holds then holds after each of these reads began.

use std::collections::VecDeque;
use std::time::Duration;

use kvorum_core::{Mono, Now, mutated};

use crate::raft::Mutation;
use crate::raft::options::{Limits, Options};

/// A new leader waits an extra 1/100 of a lease, to allow for clock drift.
const DRIFT: u32 = 100;

/// A lease lasts so many replication rounds longer than the shortest, so that it is renewed in time.
const ROUNDS: u32 = 4;

/// How many ticks of the last few must have seen reads for a lease to be worth an entry of its own.
const BUSY_TICKS: u32 = 2;
/// The last few: a bit for each.
const LAST_TICKS: u8 = 0b111;

/// This replica's lease, and its wait for those of earlier leaders.
#[derive(Debug)]
pub(crate) struct Lease {
    /// When the leases that other leaders may hold on its log are over.
    others_end: Mono,
    /// The same for its own.
    own_end: Mono,
    /// The newest term whose leader has told this replica that it has no lease any more.
    released: Option<u64>,
    /// It answers nothing before.
    silent_until: Option<Mono>,
    /// The term in which it leads and has not given up its lease.
    term: Option<u64>,
    /// Its entries of this term that are not known to be committed, by index.
    created: VecDeque<(u64, Grant)>,
    /// The newest committed one.
    newest: Option<Grant>,
    /// In which of the last ticks reads have arrived that want a lease; the lowest bit is the
    /// present one.
    wanted: u8,
}

/// The lease that an entry gives once it is committed.
#[derive(Clone, Copy, Debug)]
struct Grant {
    created: Now,
    span: Duration,
}

impl Lease {
    /// The state at startup. Entries in the log may have arrived just before.
    pub(crate) fn new(holds_entries: bool, limits: &Limits, now: Mono) -> Lease {
        let mut lease = Lease {
            others_end: Mono(0),
            own_end: Mono(0),
            released: None,
            silent_until: None,
            term: None,
            created: VecDeque::new(),
            newest: None,
            wanted: 0,
        };
        if holds_entries {
            lease.received(limits.lease, now);
        }
        lease
    }

    /// Entries of another leader have arrived, whose leases may last so much longer.
    pub(crate) fn received(&mut self, remaining: Duration, now: Mono) {
        self.others_end = self.others_end.max(now + remaining + remaining / DRIFT);
    }

    /// How much longer any lease on this replica's log may last.
    pub(crate) fn remaining(&self, now: Mono) -> Duration {
        self.own_end.max(self.others_end).since(now)
    }

    /// The leader of a term has said that it has no lease any more.
    pub(crate) fn note_release(&mut self, term: u64) {
        self.released = self.released.max(Some(term));
    }

    /// This replica leads from now on.
    pub(crate) fn begin(&mut self, options: &Options, term: u64, now: Mono) {
        self.end();
        self.term = Some(term);
        if mutated!(options, Mutation::NoWaitForLease)
            || self.released.is_some_and(|last| last + 1 == term)
        {
            return;
        }
        self.silent_until = self.silent_until.max(Some(self.others_end)).filter(|over| *over > now);
    }

    /// Drops this replica's lease. A wait for earlier leases continues.
    pub(crate) fn end(&mut self) {
        self.term = None;
        self.created.clear();
        self.newest = None;
    }

    /// It asks another replica to lead: it has no lease again in this term.
    pub(crate) fn release(&mut self, options: &Options) {
        if !mutated!(options, Mutation::LeaseAfterTransfer) {
            self.end();
        }
    }

    /// Notes what a leader has created and what is committed of it. To be called before anything
    /// new leaves the node. A replication `round` is a round trip and a sync.
    pub(crate) fn note(
        &mut self,
        last: u64,
        committed: u64,
        limits: &Limits,
        round: impl FnOnce() -> Duration,
        now: Now,
    ) {
        if self.term.is_none() {
            return;
        }
        if self.created.back().is_none_or(|(index, _)| *index < last) && last > committed {
            let span = (limits.min_lease + ROUNDS * round()).min(limits.lease);
            self.own_end = self.own_end.max(now.mono + span);
            self.created.push_back((last, Grant { created: now, span }));
        }
        while let Some((_, created)) = self.created.pop_front_if(|(at, _)| *at <= committed) {
            self.newest = Some(created);
        }
    }

    /// The newest of its entries that are not known to be committed.
    #[cfg(test)]
    pub(crate) fn last_noted(&self) -> Option<u64> {
        self.created.back().map(|(index, _)| *index)
    }

    /// Whether this replica must not answer anything yet.
    pub(crate) fn is_silent(&self, now: Mono) -> bool {
        self.silent_until.is_some_and(|until| now < until)
    }

    /// When it may answer, if it waits for that.
    pub(crate) const fn silent_until(&self) -> Option<Mono> {
        self.silent_until
    }

    /// Ends the wait for earlier leases once they have expired.
    pub(crate) fn end_silence_if_due(&mut self, now: Mono) {
        self.silent_until.take_if(|until| *until <= now);
    }

    /// Whether it may answer reads by itself.
    pub(crate) fn holds(&self, options: &Options, now: Now, clock_suspect: bool) -> bool {
        let Some(Grant { created, span }) = self.newest.filter(|_| self.term.is_some()) else {
            return false;
        };
        let by_wall = Duration::from_millis(now.wall_ms.saturating_sub(created.wall_ms));
        let young =
            now.mono.since(created.mono) < span || mutated!(options, Mutation::LeaseByWallClock);
        young && by_wall < span && !clock_suspect && !self.is_silent(now.mono)
    }

    /// A read has arrived that wants a lease.
    pub(crate) const fn want(&mut self) {
        self.wanted |= 1;
    }

    /// Whether reads have arrived in the last ticks that want a lease.
    pub(crate) const fn is_wanted(&self) -> bool {
        self.wanted & LAST_TICKS != 0
    }

    /// A tick has passed. Returns whether an entry is due only so that the lease goes on: while
    /// reads keep arriving, one at least a tick before it ends. Without a lease, a remote client's reads are two
    /// round trips apart, so that many more ticks count.
    pub(crate) fn renews(&mut self, options: &Options, round_trip: Duration, now: Mono) -> bool {
        let more = (2 * round_trip).as_micros() / options.limits.tick.as_micros().max(1);
        let window = (0..more.min(5)).fold(LAST_TICKS, |window, _| window << 1 | 1);
        let wanted = (self.wanted & window).count_ones() >= BUSY_TICKS;
        self.wanted <<= 1;
        let last = self.created.back().map(|(_, created)| *created).or(self.newest);
        let old = |last: Grant| {
            now.since(last.created.mono) >= last.span.saturating_sub(options.limits.tick) * 5 / 8
        };
        self.term.is_some() && wanted && last.is_none_or(old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_time_follows_the_round_and_covers_earlier_leases() {
        let ms = Duration::from_millis;
        let at = |time| Now { mono: Mono(0) + ms(time), wall_ms: 0 };
        let limits = &Limits::SERVER;
        let mut lease = Lease { term: Some(1), ..Lease::new(false, limits, Mono(0)) };
        let mut announced = |index, round, time| {
            lease.note(index, 0, limits, || ms(round), at(time));
            lease.remaining(at(time).mono)
        };
        assert_eq!(announced(1, 1, 0), ms(204));
        assert_eq!(announced(2, 150, 0), ms(500));
        assert_eq!(announced(3, 1, 100), ms(400));
        lease.received(ms(500), at(1000).mono);
        lease.received(ms(200), at(1100).mono);
        lease.note(4, 0, limits, || ms(1), at(1100));
        assert_eq!(lease.remaining(at(1100).mono), ms(405));
    }
}
