//! Handling of incoming frames and peer disconnects.

use std::time::Duration;

use bytes::Bytes;
use kvorum_control::Fence;
use kvorum_core::{
    Error, Executed, Mono, NodeId, PREFETCHED, PartitionId, Queue, Store, Want, limits, mutated,
};
use kvorum_replication::{Event, Found, Input, Message, Status};

use super::Shard;
use crate::links::Received;
use crate::router::Origin;
use crate::turn::Turn;
use crate::wire::Envelope;
use crate::{Mutation, Out};

/// Whether this node accepts a peer's requests.
enum Capacity {
    Enough,
    /// Too much of the peers' work waits for the log: refuse.
    Full,
    /// Not even refusals can be queued: drop.
    Choked,
}

/// Prefetches the keys of the eventual reads and writes among the first envelopes.
fn prefetch(envelopes: &[Envelope], store: &dyn Store) {
    let lookup = |position: usize| match envelopes.get(position)? {
        Envelope::Group { message: Message::Write { record, .. }, .. } => {
            Some((record.keyspace, Want::Header, (record.slot, &record.key[..])))
        }
        Envelope::Group { message: Message::Read { keyspace, slot, key, want, .. }, .. } => {
            Some((*keyspace, *want, (*slot, &key[..])))
        }
        _ => None,
    };
    if let Some((keyspace, want, _)) = lookup(1) {
        store.prefetch(keyspace, &std::array::from_fn(|at| Some(lookup(at)?.2)), want);
    }
}

impl Shard {
    /// Takes a frame of a peer.
    pub(super) fn receive(
        &mut self,
        from: NodeId,
        frame: Bytes,
        arrived: Mono,
        turn: &mut Turn<'_>,
    ) {
        let waited = match mutated!(self.options, Mutation::IgnoreWaiting) {
            false => turn.now.mono.since(arrived),
            true => Duration::ZERO,
        };
        let mut envelopes = std::mem::take(&mut self.decoded);
        let peer_version = crate::frame::layout_version(&frame);
        let missed = self.router.fences.missed(peer_version, turn.now.mono);
        let proved = self.links.proved(from);
        let received = self.links.receive(from, frame, &mut envelopes);
        if self.links.proved(from) > proved {
            self.proved(from);
        }
        if let Received::Bad(reason) = received {
            turn.out.push(Out::BadFrame { from, reason });
        }
        // A gateway has no replicas, so it must not take part in replication or elections.
        if !self.is_member(from) && !envelopes.iter().all(Envelope::is_allowed_from_gateway) {
            envelopes.clear();
            let reason = "it is a gateway and sent more than requests";
            turn.out.push(Out::BadFrame { from, reason });
        }
        let mut rest = envelopes.drain(..);
        for position in 0.. {
            if position % PREFETCHED == 0 {
                prefetch(rest.as_slice(), turn.store);
            }
            let Some(envelope) = rest.next() else { break };
            let weight = envelope.weight();
            match envelope {
                Envelope::Control(message) => {
                    self.notify_control(|control| control.on_message(from, message));
                }
                Envelope::Broker(message) => self.on_broker_message(from, message),
                Envelope::Clock(message) => self.on_clock_message(from, message, turn),
                // It must neither lead nor serve follower reads.
                Envelope::Group { partition, .. }
                    if missed
                        .iter()
                        .flat_map(|fence| fence.keyspaces(&self.layout))
                        .any(|one| one.placement == partition.placement) => {}
                Envelope::Group { partition, mut message } => {
                    // Time spent in the queues of this node counts against the timeout that the
                    // message carries.
                    message.age(waited);
                    self.take_message(from, partition, message, weight, turn);
                }
                Envelope::Roots { round, layout, runs } => {
                    let Some(incarnation) = self.links.incarnation(from) else { continue };
                    match self.capacity(from) {
                        Capacity::Enough => {
                            self.on_roots(from, incarnation, (round, layout), &runs, turn);
                        }
                        // There will be other rounds.
                        Capacity::Full | Capacity::Choked => {
                            turn.out.push(Out::Count(Event::Shed));
                        }
                    }
                }
                Envelope::RootsCompared { round, equal } => {
                    self.on_roots_compared(from, round, &equal, turn);
                }
                Envelope::Forwarded { id, outcome } => {
                    self.route(turn, |router, ctx| router.on_forwarded(from, id, outcome, ctx));
                }
                Envelope::Progress { id } => {
                    self.route(turn, |router, ctx| router.on_progress(from, id, ctx));
                }
                Envelope::Unreachable { id } => {
                    self.route(turn, |router, ctx| router.on_unreachable(from, id, ctx));
                }
                // The link has consumed these.
                Envelope::Barrier { .. } | Envelope::Fragment { .. } => {}
                Envelope::Forward { id, timeout, attempt, relay_to, mut request } => {
                    let Some(incarnation) = self.links.incarnation(from) else { continue };
                    let origin = Origin::Peer { node: from, id, incarnation };
                    // Monotonic clocks differ between nodes, so a deadline travels as the time that
                    // is left.
                    request.deadline = arrived + timeout.min(limits::MAX_DEADLINE);
                    request.layout_version = peer_version.max(self.layout.version());
                    match self.capacity(from) {
                        Capacity::Enough
                            if missed.iter().any(|fence| fence.applies_to(&request)) =>
                        {
                            self.route(turn, |router, ctx| {
                                router.answer(origin, Err(Fence::ERROR), ctx);
                            });
                        }
                        Capacity::Enough => self.route(turn, |router, ctx| match relay_to {
                            None => router.submit_forwarded(origin, request, attempt, ctx),
                            Some(to) => {
                                if let Err(error) = router.relay(to, origin, request, attempt, ctx)
                                {
                                    router.answer(origin, Err(error), ctx);
                                }
                            }
                        }),
                        Capacity::Full => self.refuse(origin, Queue::Held, turn),
                        // A refusal can be retried; a dropped request ends in a timeout.
                        Capacity::Choked if self.links.takes_small_messages(from) => {
                            self.refuse(origin, Queue::Peer, turn);
                        }
                        Capacity::Choked => turn.out.push(Out::Count(Event::Shed)),
                    }
                }
            }
        }
        drop(rest);
        self.decoded = envelopes;
    }

    fn refuse(&mut self, origin: Origin, what: Queue, turn: &mut Turn<'_>) {
        turn.out.push(Out::Count(Event::Shed));
        let error = Error::Overloaded { what, executed: Executed::No };
        self.route(turn, |router, ctx| router.answer(origin, Err(error), ctx));
    }

    fn take_message(
        &mut self,
        from: NodeId,
        partition: PartitionId,
        message: Message,
        weight: usize,
        turn: &mut Turn<'_>,
    ) {
        let is_fenced = self.is_fenced(partition, &message, turn.now.mono);
        let group = self.groups.index(partition).filter(|_| !is_fenced);
        if !message.asks() {
            match group {
                Some(group) => self.handle(group, Input::Message { from, message }, 0, turn),
                None => self.router.on_parent_answer(partition, from, &message),
            }
            return;
        }
        // Large replies on the bulk stream are no reason to drop a request whose reply is small.
        let small_reply =
            matches!(message, Message::Read { want: Want::Header, .. } | Message::Write { .. });
        let capacity = if small_reply && self.links.takes_small_messages(from) {
            self.log_capacity()
        } else {
            self.capacity(from)
        };
        let refusal = match (capacity, group) {
            (Capacity::Enough, Some(group)) => {
                self.handle(group, Input::Message { from, message }, weight, turn);
                return;
            }
            (Capacity::Enough, None) => not_a_replica(&message),
            (Capacity::Full, _) => {
                turn.out.push(Out::Count(Event::Shed));
                overloaded(&message)
            }
            (Capacity::Choked, _) => {
                turn.out.push(Out::Count(Event::Shed));
                None
            }
        };
        if let Some(message) = refusal {
            self.links.push(from, &Envelope::Group { partition, message }, turn.out);
        }
    }

    /// What peers make this node hold is bounded by the same number of bytes as what clients do.
    fn capacity(&self, from: NodeId) -> Capacity {
        if self.links.is_choked(from) { Capacity::Choked } else { self.log_capacity() }
    }

    fn log_capacity(&self) -> Capacity {
        let bytes = self.held.bytes() + self.deferred.bytes() + self.parked.bytes();
        if bytes > self.options.max_pending_bytes { Capacity::Full } else { Capacity::Enough }
    }

    /// The connection to a node is lost, or begins again: nothing sent or received on it so far
    /// will be answered.
    pub(super) fn disconnect(&mut self, node: NodeId, turn: &mut Turn<'_>) {
        let stranded = self.router.strand(node, &self.links, &self.options);
        // Mark the link as down before the retries, or they would choose it again.
        let was_up = self.links.down(node);
        self.broker.on_link(node, false);
        self.rounds.down(node);
        self.awaited_proofs.retain(|(asked, _)| *asked != node);
        self.notify_control(|control| control.on_link(node, false));
        self.pace.forget(node);
        self.deferred.forget(node);
        self.drop_parked_of(node, turn);
        self.route(turn, |router, ctx| router.retry_stranded(stranded, ctx));
        if was_up {
            self.router.on_peer_lost(node);
            // Strong groups drop the blocked commands of a gateway.
            let groups =
                if self.is_member(node) { self.groups.pending() } else { self.groups.strong() };
            for group in groups {
                self.handle(group, Input::PeerLost(node), 0, turn);
            }
        }
    }
}

/// The answer to a request for a partition that is not here.
pub(super) fn not_a_replica(request: &Message) -> Option<Message> {
    match *request {
        Message::Write { op, .. } => Some(Message::Written { op, status: Status::NotReplica }),
        Message::Read { op, .. } | Message::Scan { op, .. } => {
            Some(Message::Held { op, found: Found::NotReplica })
        }
        Message::Digest { op, .. } => Some(Message::Digested { op, digest: None }),
        _ => None,
    }
}

/// The answer to a request this node has no capacity for, if there is one: reads are dropped, and
/// their coordinators ask other replicas or give up at their deadline.
fn overloaded(request: &Message) -> Option<Message> {
    match *request {
        Message::Write { op, .. } => Some(Message::Written { op, status: Status::Overloaded }),
        _ => None,
    }
}
