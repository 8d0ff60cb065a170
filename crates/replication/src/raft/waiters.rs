//! The leader's queues of blocked commands, first come, first served.
//!
//! A blocked command is a write that has not been executed yet. It is tried again directly after a
//! write to one of its keys, in the same entry. Only memory holds it: on a change of leader its node
//! sends it again, and its arrival time restores its place.
//!
//! **Invariant:** a command is not executed after its round has ended or it was unblocked.

mod queues;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Command, Mono, NodeId, Now, Op, Request, RequestId, Wait, WaiterId};

use self::queues::{QueueId, Queues};
use crate::Ticket;

/// How long a waiter keeps its place between two rounds.
const RENEWAL: Duration = Duration::from_millis(500);
/// Rounds of at least ten times this end at its multiples, so that their replies share entries.
const GRANULE: Duration = Duration::from_millis(50);
/// A waiter younger than this is ordered by its arrival here, which no clock error affects.
const FRESH_MS: u64 = 100;
/// Bytes that a waiter, and each of its places, takes besides its request.
const OVERHEAD: usize = 256;

/// A write that is not executed yet.
#[derive(Debug)]
pub(crate) struct QueuedWrite {
    pub(crate) ticket: Ticket,
    pub(crate) request: Request,
    pub(crate) id: Option<RequestId>,
    pub(crate) bytes: usize,
    /// See [`crate::Context::may_park`].
    pub(crate) may_park: bool,
    /// It has outlasted a slice of time, so it is evaluated as a task.
    pub(crate) is_slow: bool,
}

impl QueuedWrite {
    /// Its command, if it may block.
    pub(crate) fn blocking(&self) -> Option<(&Command, Wait)> {
        let Op::Txn(txn) = &self.request.op else { return None };
        txn.command().and_then(|command| Some((&**command, command.wait?)))
    }

    /// The waiter that it unblocks.
    pub(crate) fn unblocks(&self) -> Option<WaiterId> {
        let Op::Txn(txn) = &self.request.op else { return None };
        txn.unblocks()
    }

    /// Whether it may block, or ends a wait. Such a write never gets `BUSY`: as in Redis, a
    /// blocked client stays blocked.
    pub(crate) fn is_of_blocked_client(&self) -> bool {
        self.blocking().is_some() || self.unblocks().is_some()
    }
}

/// Arrival time in milliseconds, and a tie-breaker.
type Place = (u64, u64);

/// The blocked commands of one partition.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    waiters: BTreeMap<WaiterId, Waiter>,
    queues: Queues,
    timers: BTreeSet<(Mono, WaiterId)>,
    /// Written keys whose waiters are due a retry, each with the last place tried.
    ready: VecDeque<(Bytes, Option<Place>)>,
    /// Waiters whose turn came between two rounds. Those behind them wait for their return.
    awaited: BTreeSet<WaiterId>,
    /// Rounds that are over and need their reply.
    ended: VecDeque<QueuedWrite>,
    arrivals: u64,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Waiter {
    place: Place,
    /// None once it is unblocked; it then only stops a round that is still on its way.
    queues: Vec<QueueId>,
    /// Absent between two rounds.
    write: Option<QueuedWrite>,
    until: Mono,
    /// The request of its latest round.
    round: Option<RequestId>,
    bytes: usize,
}

/// What is known of the waiter of an arriving round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    New,
    Returning,
    /// It returns before an earlier waiter whose turn it is.
    HeldUp,
    /// It is unblocked, or a later round has arrived.
    Over,
}

impl Waiters {
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes + self.queues.bytes()
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.ready.is_empty() || !self.ended.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.timers.first().map(|(until, _)| *until)
    }

    /// Notes written keys; `None` stands for all.
    pub(crate) fn signal<'k>(&mut self, keys: Option<impl Iterator<Item = &'k Bytes>>) {
        let Some(keys) = keys else {
            return self.ready = self.queues.all_keys().map(|key| (key.clone(), None)).collect();
        };
        for key in keys.filter(|key| self.queues.has_key(key)) {
            if self.ready.back().is_none_or(|(last, tried)| last != key || tried.is_some()) {
                self.ready.push_back((key.clone(), None));
            }
        }
    }

    /// Announces a round. Returns an earlier attempt, which it replaces.
    pub(crate) fn arrive(
        &mut self,
        id: WaiterId,
        round: Option<RequestId>,
        now: Mono,
    ) -> (Arrival, Option<QueuedWrite>) {
        let Some(waiter) = self.waiters.get(&id) else { return (Arrival::New, None) };
        let is_old = round.zip(waiter.round).is_some_and(|(round, latest)| round.seq < latest.seq);
        if is_old || waiter.queues.is_empty() {
            return (Arrival::Over, None);
        }
        let goes_first = |other: &Waiter| {
            other.place < waiter.place && self.queues.overlap(&other.queues, &waiter.queues)
        };
        let held_up = self.awaited.iter().filter_map(|id| self.waiters.get(id)).any(goes_first);
        (if held_up { Arrival::HeldUp } else { Arrival::Returning }, self.take_round(id, now))
    }

    /// Lets a round wait.
    pub(crate) fn park(&mut self, write: QueuedWrite, now: Now) {
        let Some((command, wait)) = write.blocking() else { return };
        let left = write.request.deadline.since(now.mono).saturating_sub(Wait::GRACE);
        let length = wait.duration.min(Wait::ROUND).min(left);
        let end = now.mono + length;
        let until = match wait.renews {
            _ if length < 10 * GRANULE => end,
            // The next round makes up for an early end.
            true => (now.mono + length.saturating_sub(GRANULE)).next_multiple(GRANULE),
            // A timeout is never early, so the last round takes a little of its deadline's grace.
            false => end.next_multiple(GRANULE),
        };
        let keys: Vec<Bytes> = command.keys.iter().map(|(key, _)| key.clone()).collect();
        let is_fresh = now.wall_ms.saturating_sub(wait.since_ms) < FRESH_MS;
        self.arrivals += 1;
        let place = match self.remove(wait.waiter) {
            Some(earlier) => earlier.place,
            None => (if is_fresh { now.wall_ms } else { wait.since_ms }, self.arrivals),
        };
        let queues = self.queues.join(keys, place, wait.waiter);
        let bytes = write.bytes + OVERHEAD * (1 + queues.len());
        let round = write.id;
        self.insert(wait.waiter, Waiter { place, queues, write: Some(write), until, round, bytes });
    }

    /// Ends the rounds whose time is up.
    pub(crate) fn advance(&mut self, now: Mono) {
        while let Some(&(_, id)) = self.timers.first().filter(|(until, _)| *until <= now) {
            let write = self.take_round(id, now);
            if !write.as_ref().and_then(QueuedWrite::blocking).is_some_and(|(_, wait)| wait.renews)
            {
                self.remove(id);
            }
            self.ended.extend(write);
        }
    }

    /// Ends a wait for good.
    pub(crate) fn unblock(&mut self, id: WaiterId, now: Mono) {
        let write = self.remove(id).and_then(|waiter| waiter.write);
        if write.is_none() {
            let until = now + Wait::ROUND + Wait::GRACE;
            self.insert(id, Waiter { until, bytes: OVERHEAD, ..Waiter::default() });
        }
        self.ended.extend(write);
    }

    /// Ends a round that has not waited.
    pub(crate) fn end(&mut self, write: QueuedWrite) {
        self.ended.push_back(write);
    }

    /// Takes the ended rounds that can wait no longer for their entry.
    pub(crate) fn take_ended_if(&mut self, is_due: impl Fn(&Request) -> bool) -> Vec<Ticket> {
        let mut due = Vec::new();
        self.ended.retain(|write| {
            due.extend(is_due(&write.request).then_some(write.ticket));
            !is_due(&write.request)
        });
        due
    }

    pub(crate) fn next_ended(&mut self) -> Option<QueuedWrite> {
        self.ended.pop_front()
    }

    /// The next command to retry, and the key that is ready. [`Self::keep`], [`Self::postpone`]
    /// or [`Self::finish`] must follow.
    pub(crate) fn next_retry(&mut self) -> Option<(WaiterId, Bytes, QueuedWrite)> {
        loop {
            let (key, tried) = self.ready.front_mut()?;
            if let Some((place, id)) = self.queues.next(key, *tried)
                && let Some(waiter) = self.waiters.get_mut(&id)
            {
                if let Some(write) = waiter.write.take() {
                    *tried = Some(place);
                    return Some((id, key.clone(), write));
                }
                self.awaited.insert(id);
            }
            self.ready.pop_front();
        }
    }

    /// Takes back a command that still blocks. If its key is `gone`, so do those behind it.
    pub(crate) fn keep(&mut self, id: WaiterId, write: QueuedWrite, gone: bool) {
        if let Some(waiter) = self.waiters.get_mut(&id) {
            waiter.write = Some(write);
        }
        self.ready.pop_front_if(|_| gone);
    }

    /// Forgets a waiter that has been served.
    pub(crate) fn finish(&mut self, id: WaiterId) {
        self.remove(id);
    }

    /// Keeps the turn for a command that could not be evaluated and will be sent again.
    pub(crate) fn postpone(&mut self, id: WaiterId, now: Mono) {
        self.take_round(id, now);
        self.awaited.insert(id);
        self.ready.pop_front();
    }

    /// Forgets the waiters of a node, whose clients may be gone with it.
    pub(crate) fn take_of(&mut self, node: NodeId) -> Vec<Ticket> {
        let all = WaiterId { node, number: 0 }..=WaiterId { node, number: u64::MAX };
        let waiting = self.waiters.range(all).filter(|(_, waiter)| !waiter.queues.is_empty());
        let ids: Vec<WaiterId> = waiting.map(|(id, _)| *id).collect();
        ids.into_iter().filter_map(|id| Some(self.remove(id)?.write?.ticket)).collect()
    }

    /// Forgets all waiters.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Ticket> + use<> {
        let Waiters { waiters, ended, .. } = std::mem::take(self);
        waiters
            .into_values()
            .filter_map(|waiter| waiter.write)
            .chain(ended)
            .map(|write| write.ticket)
    }

    /// Takes a waiter's round, and keeps its place for the next.
    fn take_round(&mut self, id: WaiterId, now: Mono) -> Option<QueuedWrite> {
        let waiter = self.waiters.get_mut(&id)?;
        self.timers.remove(&(waiter.until, id));
        waiter.until = now + RENEWAL;
        self.timers.insert((waiter.until, id));
        waiter.write.take()
    }

    fn insert(&mut self, id: WaiterId, waiter: Waiter) {
        self.timers.insert((waiter.until, id));
        self.bytes += waiter.bytes;
        self.waiters.insert(id, waiter);
    }

    fn remove(&mut self, id: WaiterId) -> Option<Waiter> {
        let waiter = self.waiters.remove(&id)?;
        self.timers.remove(&(waiter.until, id));
        self.bytes -= waiter.bytes;
        let is_awaited = self.awaited.remove(&id);
        let keys: Option<Vec<_>> =
            is_awaited.then(|| self.queues.keys_of(&waiter.queues).cloned().collect());
        self.queues.leave(&waiter.queues, waiter.place);
        self.signal(Some(keys.iter().flatten()));
        Some(waiter)
    }
}
