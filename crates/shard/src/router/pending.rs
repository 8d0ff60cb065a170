//! Pending requests, from clients or forwarded by peers.
//!
//! A generational slab: a ticket can be taken once, and later lookups find nothing. This guarantees
//! that every request is answered exactly once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{
    Error, Executed, Hlc, Mono, NodeId, PartitionId, Queue, Request, RequestId, Reservation,
};
use kvorum_replication::Ticket;

use crate::links::{FramePosition, Incarnation};

/// The first pause of a request that waits for a send window. It doubles up to the second.
const WINDOW_BACKOFF: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(160));

/// A pending request.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    /// Who wants the answer.
    pub(crate) origin: Origin,
    /// Who works on it.
    pub(crate) stage: Stage,
    /// Bytes it makes this node hold.
    pub(crate) weight: usize,
    /// The part of them that its reply is expected to take.
    pub(crate) reply_bytes: usize,
    /// The memory of a large request, which is not part of the weight.
    pub(crate) _memory: Option<Arc<Reservation>>,
    /// Whether it changes anything.
    pub(crate) is_write: bool,
    /// Whether it reads the change feed, and so may be held for seconds.
    pub(crate) is_feed: bool,
    /// How many replicas it needs.
    pub(crate) need: usize,
    /// The partition whose leader it must find, if the keyspace is a strong one.
    pub(crate) strong_partition: Option<PartitionId>,
    /// The request itself, if it may have to be sent again.
    pub(crate) request: Option<Box<Request>>,
    /// How often it was sent on.
    pub(crate) hops: u8,
    /// How often it has waited for a send window.
    pub(crate) window_waits: u8,
    /// The name of a write of a strong keyspace, under which it may be sent again.
    pub(crate) attempt: Option<RequestId>,
    /// What the clock of the partition's log was known to show before it was first sent.
    pub(crate) known: Hlc,
    /// The ticket under which a group that is gone has already stamped and sent this eventual write.
    pub(crate) stamped: Option<Ticket>,
    /// When it first had to wait for a value from the disk.
    pub(crate) first_parked: Option<Mono>,
    /// A replica has reported that it runs.
    pub(crate) has_progress: bool,
    /// The request, if it is a read that the local replica may answer without leading.
    pub(crate) replica_read: Option<Box<Request>>,
}

impl Pending {
    /// A read that any replica can answer.
    pub(crate) const fn new(origin: Origin, stage: Stage, weight: usize) -> Pending {
        let is_write = false;
        let need = 1;
        let strong_partition = None;
        let request = None;
        let hops = 0;
        let attempt = None;
        let known = Hlc(0);
        Pending {
            origin,
            stage,
            weight,
            reply_bytes: 0,
            _memory: None,
            is_write,
            is_feed: false,
            need,
            strong_partition,
            request,
            hops,
            window_waits: 0,
            attempt,
            known,
            stamped: None,
            first_parked: None,
            has_progress: false,
            replica_read: None,
        }
    }

    /// Whether the request may have taken effect if whoever works on it is lost.
    pub(crate) const fn executed_if_lost(&self) -> Executed {
        if self.is_write { Executed::Unknown } else { Executed::No }
    }

    /// Whether an earlier attempt may have taken effect.
    pub(crate) fn is_maybe_executed(&self) -> bool {
        self.stamped.is_some() || self.attempt.is_some_and(|attempt| attempt.since.is_some())
    }

    /// What the error of the last attempt means for all attempts together.
    pub(crate) fn overall_error(&self, error: Error) -> Error {
        let executed = Executed::Unknown;
        match error {
            error if !self.is_maybe_executed() || error.executed() == executed => error,
            // Whoever says so has looked for the earlier attempts too.
            Error::KeyReused | Error::CrossSlot => error,
            Error::Timeout { need, acked, .. } => Error::Timeout { need, acked, executed },
            _ => Error::CoordinatorLost { executed },
        }
    }

    /// The request is sent on once more. The number goes on growing, since it tells whose turn it
    /// is, and is not zero again.
    pub(crate) fn hop(&mut self) {
        self.hops = self.hops.checked_add(1).unwrap_or(1);
    }

    /// The next pause while the send windows to the replicas are full.
    pub(crate) fn window_backoff(&self) -> Duration {
        let (first, most) = WINDOW_BACKOFF;
        first.saturating_mul(2_u32.saturating_pow(self.window_waits.into())).min(most)
    }

    /// Whether this node coordinates the request and has time for that pause.
    pub(crate) fn may_await_window(&self, now: Mono) -> bool {
        let until = now + self.window_backoff();
        matches!(self.stage, Stage::Group(_))
            && self.request.as_ref().is_some_and(|request| until < request.deadline)
    }

    /// Whether an answer means that the request has to be sent again.
    pub(super) fn is_retryable(&self, error: &Error) -> bool {
        let named = self.attempt.is_some() && self.request.is_some();
        match error {
            _ if self.strong_partition.is_none() => false,
            Error::NotLeader { .. } => true,
            Error::CoordinatorLost { executed: Executed::Unknown } => named,
            // The relay has lost its connection, or its send window is full.
            Error::CoordinatorLost { .. }
            | Error::Unavailable { .. }
            | Error::Overloaded { what: Queue::Peer, executed: Executed::No }
                if matches!(self.stage, Stage::Forwarded { relay_to: Some(_), .. }) =>
            {
                true
            }
            Error::Timeout { .. } | Error::KeyReused | Error::CrossSlot => false,
            // It was killed or ran too long. Another attempt would extend its deadline again.
            Error::ScriptAborted(_) => false,
            Error::Invalid(_) if self.has_progress => false,
            // This attempt did nothing, which says nothing of the one before.
            error => named && self.is_maybe_executed() && error.executed() == Executed::No,
        }
    }

    /// Whether another replica may succeed where a forwarded request was not executed.
    pub(super) fn may_try_next_replica(&self, error: &Error) -> bool {
        let cannot = matches!(
            error,
            Error::NotServing(_)
                | Error::Unavailable { .. }
                | Error::ClockSkew { executed: Executed::No }
                | Error::CoordinatorLost { executed: Executed::No }
        );
        cannot
            && matches!(self.stage, Stage::Forwarded { .. })
            && self.strong_partition.is_none()
            && self.request.is_some()
    }

    /// An attempt may have taken effect; whatever is sent from now on says so.
    pub(crate) fn mark_maybe_executed(&mut self) {
        let known = self.known;
        if let Some(attempt) = &mut self.attempt {
            attempt.since.get_or_insert(known);
        }
    }
}

/// The recipient of the reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    /// A client of this node, by the driver's ticket.
    Client(Ticket),
    /// The same for a strong write with a request id, which is incomplete until it is answered.
    Session {
        /// The driver's ticket.
        ticket: Ticket,
        /// The partition of the write.
        partition: PartitionId,
        /// Its sequence number.
        seq: u64,
    },
    /// A node that has forwarded it, in one incarnation of the connection to it.
    Peer {
        /// The node.
        node: NodeId,
        /// Its name for the request.
        id: Ticket,
        /// The incarnation of the connection.
        incarnation: Incarnation,
    },
}

/// The processing stage of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    /// A group of this node, by its index.
    Group(usize),
    /// Another node.
    Forwarded {
        /// The node.
        to: NodeId,
        /// The replica, if `to` is only a relay.
        relay_to: Option<NodeId>,
        /// Where in the stream to it.
        place: FramePosition,
        /// When this node stops waiting.
        deadline: Mono,
    },
    /// Waiting for its next attempt.
    Backoff {
        /// The end of the backoff.
        until: Mono,
    },
}

impl Stage {
    /// When this node must look at the request again by itself.
    const fn due(&self) -> Option<Mono> {
        match self {
            Stage::Group(_) => None,
            Stage::Forwarded { deadline: due, .. } | Stage::Backoff { until: due } => Some(*due),
        }
    }
}

/// All pending requests.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// When forwarded requests time out and backoffs end; groups watch the other deadlines.
    deadlines: BTreeSet<(Mono, Ticket)>,
    count: usize,
    bytes: usize,
    /// Bytes of the values answered in this turn, which the driver has yet to hand on.
    pub(crate) replied_bytes: usize,
    /// The sum of [`Pending::reply_bytes`].
    pub(crate) expected_bytes: usize,
}

#[derive(Debug, Default)]
struct Slot {
    generation: u32,
    pending: Option<Pending>,
}

impl Requests {
    /// The ticket the next [`Requests::insert`] returns.
    pub(crate) fn next_ticket(&self) -> Ticket {
        let index = self.free.last().copied();
        let index = index.unwrap_or_else(|| u32::try_from(self.slots.len()).unwrap_or(u32::MAX));
        ticket(index, self.slots.get(index as usize).map_or(0, |slot| slot.generation))
    }

    /// Adds a request. The caller has checked the limits, so indices fit in 32 bits.
    pub(crate) fn insert(&mut self, pending: Pending) -> Ticket {
        let ticket = self.next_ticket();
        self.count += 1;
        self.bytes += pending.weight;
        self.expected_bytes += pending.reply_bytes;
        if let Some(due) = pending.stage.due() {
            self.deadlines.insert((due, ticket));
        }
        if self.free.pop().is_none() {
            self.slots.push(Slot::default());
        }
        if let Some(slot) = self.slots.get_mut(index_of(ticket)) {
            slot.pending = Some(pending);
        }
        ticket
    }

    /// The request of a ticket, if it has no answer yet.
    pub(crate) fn get(&self, ticket: Ticket) -> Option<&Pending> {
        let slot = self.slots.get(index_of(ticket))?;
        slot.pending.as_ref().filter(|_| slot.generation == generation_of(ticket))
    }

    /// Notes that a request of a local group was parked at `since`. Returns that group, and when it
    /// was parked first.
    pub(crate) fn note_parked(&mut self, ticket: Ticket, since: Mono) -> Option<(usize, Mono)> {
        let slot = self.slots.get_mut(index_of(ticket))?;
        let pending = slot.pending.as_mut().filter(|_| slot.generation == generation_of(ticket))?;
        let Stage::Group(group) = pending.stage else { return None };
        Some((group, *pending.first_parked.get_or_insert(since)))
    }

    /// Lets a request that runs wait at least until this time. Returns its origin.
    pub(crate) fn extend(&mut self, ticket: Ticket, until: Mono) -> Option<Origin> {
        let slot = self.slots.get_mut(index_of(ticket))?;
        let pending = slot.pending.as_mut().filter(|_| slot.generation == generation_of(ticket))?;
        pending.has_progress = true;
        if let Some(request) = &mut pending.request {
            request.deadline = request.deadline.max(until);
        }
        if let Stage::Forwarded { deadline, .. } = &mut pending.stage {
            self.deadlines.remove(&(*deadline, ticket));
            *deadline = until.max(*deadline);
            self.deadlines.insert((*deadline, ticket));
        }
        Some(pending.origin)
    }

    /// Takes the request of a ticket out, if it has no answer yet.
    pub(crate) fn take(&mut self, ticket: Ticket) -> Option<Pending> {
        let index = index_of(ticket);
        let slot = self.slots.get_mut(index)?;
        if slot.generation != generation_of(ticket) {
            return None;
        }
        let pending = slot.pending.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(u32::try_from(index).unwrap_or(u32::MAX));
        self.count -= 1;
        self.bytes -= pending.weight;
        self.expected_bytes -= pending.reply_bytes;
        if let Some(due) = pending.stage.due() {
            self.deadlines.remove(&(due, ticket));
        }
        Some(pending)
    }

    /// The tickets of the requests in a stage that `wanted` accepts. Looks at every request: for
    /// rare events only.
    pub(crate) fn tickets(&self, wanted: impl Fn(&Stage) -> bool) -> Vec<Ticket> {
        let pending = |slot: &Slot| slot.pending.as_ref().is_some_and(|p| wanted(&p.stage));
        let slots = (0..).zip(&self.slots).filter(|(_, slot)| pending(slot));
        slots.map(|(index, slot)| ticket(index, slot.generation)).collect()
    }

    /// The forwarded or delayed request that has been due longest, if any is due.
    pub(crate) fn overdue(&self, now: Mono) -> Option<Ticket> {
        self.deadlines.first().filter(|(deadline, _)| *deadline <= now).map(|(_, ticket)| *ticket)
    }

    /// When the next forwarded or delayed request is due.
    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// How many requests have no answer yet.
    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    /// Whether all of them read the change feed. Looks at every request.
    pub(crate) fn all_read_feed(&self) -> bool {
        self.slots.iter().filter_map(|slot| slot.pending.as_ref()).all(|pending| pending.is_feed)
    }

    /// How many bytes they make this node hold.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }
}

fn ticket(index: u32, generation: u32) -> Ticket {
    Ticket(u64::from(generation) << 32 | u64::from(index))
}

/// The low half of a ticket is its index.
const fn index_of(ticket: Ticket) -> usize {
    ticket.0 as u32 as usize
}

/// The high half of a ticket is its generation.
const fn generation_of(ticket: Ticket) -> u32 {
    (ticket.0 >> 32) as u32
}

#[cfg(test)]
mod tests {
    use kvorum_core::{IdempotencyKey, Identity, KeyspaceId, Op};

    use super::*;

    fn client(n: u64) -> Pending {
        let stage = Stage::Group(0);
        let origin = Origin::Client(Ticket(n));
        Pending { is_write: true, ..Pending::new(origin, stage, 10) }
    }

    /// A write of which an earlier attempt may have been executed.
    fn unsure() -> Pending {
        let since = Some(Hlc(7));
        let attempt = Some(RequestId { session: 1, seq: 1, since, ..RequestId::default() });
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op: Op::Delete { key: "k".into() },
            consistency: None,
            min_version: None,
            key: Some(Box::new(IdempotencyKey { client: 1, seq: 1 })),
            deadline: Mono(1),
            layout_version: Request::CURRENT_LAYOUT,
        };
        let strong_partition = Some(PartitionId { placement: 0, number: 0 });
        Pending { attempt, strong_partition, request: Some(Box::new(request)), ..client(1) }
    }

    #[test]
    fn a_reused_idempotency_key_is_never_retried() {
        let pending = unsure();
        assert!(!pending.is_retryable(&Error::KeyReused));
        assert_eq!(pending.overall_error(Error::KeyReused), Error::KeyReused);
        let full = Error::Overloaded { what: Queue::Pending, executed: Executed::No };
        assert!(pending.is_retryable(&full));
        assert_eq!(pending.overall_error(full).executed(), Executed::Unknown);
    }

    #[test]
    fn the_hop_counter_wraps_past_zero() {
        let mut pending = client(1);
        for _ in 0..1000 {
            let before = pending.hops;
            pending.hop();
            assert!(pending.hops != before && pending.hops > 0);
        }
    }

    #[test]
    fn taken_ticket_is_never_valid_again() {
        let mut requests = Requests::default();
        let first = requests.insert(client(1));
        assert_eq!(requests.next_ticket(), requests.insert(client(2)));
        assert!(requests.take(first).is_some());
        assert!(requests.take(first).is_none());
        let reused = requests.insert(client(3));
        assert_ne!(first, reused);
        assert!(requests.get(first).is_none());
        assert!(requests.take(first).is_none());
        assert!(requests.get(reused).is_some());
        assert_eq!((requests.count(), requests.bytes()), (2, 20));
    }
}
