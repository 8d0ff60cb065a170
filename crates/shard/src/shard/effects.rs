//! Executes group effects, immediately or once their LSN is durable.

use kvorum_core::{Error, Lsn, NodeId, PartitionId, Reply};
use kvorum_replication::{Context, Durability, Effect as Wanted, Event, Group, Input, Message};

use super::Shard;
use super::brokering::PeerView;
use super::peers::not_a_replica;
use crate::Out;
use crate::control::Control;
use crate::deferred::DeferredWrite;
use crate::held::Effect;
use crate::parked::Parked;
use crate::turn::Turn;
use crate::wire::Envelope;

impl Shard {
    /// Hands an input to a group and carries out what follows. `cause` is how many bytes a peer
    /// makes this node hold if that has to wait for the log.
    pub(super) fn handle(&mut self, group: usize, input: Input, cause: usize, turn: &mut Turn<'_>) {
        match input {
            Input::Message { from, message } if self.deferred.must_wait(&message, turn.store) => {
                if let Some(entry) = self.groups.get_mut(group) {
                    self.deferred.push(from, entry.partition, message, turn.now.mono);
                }
            }
            input => self.deliver(group, input, cause, turn),
        }
    }

    /// [`Shard::handle`] for an input that need not wait for a log frame.
    pub(super) fn deliver(
        &mut self,
        group: usize,
        input: Input,
        cause: usize,
        turn: &mut Turn<'_>,
    ) {
        if let Input::Request { ticket, request, .. } = &input
            && self.is_sealed(request.keyspace)
        {
            // The node that received it retries until the seal is lifted or the keyspace is gone.
            return self
                .route(turn, |router, ctx| router.settle(*ticket, Err(Error::StaleLayout), ctx));
        }
        if input.is_awaited() {
            self.pace.background.asked(turn.now.mono);
        }
        self.router.observe_answer(group, &input, &self.groups);
        self.groups.gather(group);
        self.drive(group, cause, turn, |group, context| group.handle(context, input));
    }

    /// Delivers the waiting writes that fit now.
    pub(super) fn resume_writes(&mut self, turn: &mut Turn<'_>) {
        for _ in 0..self.deferred.count() {
            let Some(write) = self.deferred.pop(turn.store) else { return };
            let weight = write.weight();
            let DeferredWrite { from, partition, mut message, since } = write;
            message.age(turn.now.mono.since(since));
            self.redeliver(from, partition, message, weight, turn);
        }
    }

    /// Delivers a message that has waited. The layout and the seals may have changed meanwhile.
    pub(super) fn redeliver(
        &mut self,
        from: NodeId,
        partition: PartitionId,
        message: Message,
        weight: usize,
        turn: &mut Turn<'_>,
    ) {
        let group = self.groups.index(partition);
        if let Some(group) = group
            && !self.is_fenced(partition, &message, turn.now.mono)
        {
            return self.deliver(group, Input::Message { from, message }, weight, turn);
        }
        let Some(message) = not_a_replica(&message) else { return };
        if from != self.options.me {
            self.links.push(from, &Envelope::Group { partition, message }, turn.out);
        } else if let Some(group) = group {
            self.local.push_back((group, Input::Message { from, message }));
        } else {
            self.router.on_parent_answer(partition, from, &message);
        }
    }

    /// Lets a group act and carries out what follows.
    pub(super) fn drive(
        &mut self,
        group: usize,
        mut cause: usize,
        turn: &mut Turn<'_>,
        act: impl FnOnce(&mut dyn Group, &mut Context<'_>),
    ) {
        let clock_suspect = !self.time.is_confirmed();
        let leader_preference = self.leader_preference();
        let Some(entry) = self.groups.get_mut(group) else { return };
        let partition = entry.partition;
        let number = entry.rebuild;
        let mut context = Context {
            now: turn.now,
            me: self.options.me,
            system_ms: self.time.system_ms(),
            clock_suspect,
            clock_synchronized: self.time.is_synchronized(),
            leader_preference,
            sync_time: self.sync_time,
            // The control plane reads little, and must not wait behind the clients' reads.
            may_park: self.may_park && partition != PartitionId::METADATA,
            clock: &mut self.clock,
            store: turn.store,
            peers: &PeerView {
                links: &self.links,
                broker: &self.broker,
                control: self.control.as_deref(),
            },
            pace: &mut self.pace,
            out: &mut self.outbox,
        };
        act(&mut *entry.group, &mut context);
        self.groups.schedule(group);
        // The metadata replica may have applied a new version or changed its leader.
        if partition == PartitionId::METADATA {
            self.notify_control(|_| {});
        }
        // The group has only listed its effects. Each names the LSN that must be durable before it
        // happens.
        while let Some(wanted) = self.outbox.pop() {
            let until = match wanted {
                Wanted::Send { until, .. } | Wanted::Notify { until, .. } => until,
                _ => Durability::Proved,
            };
            let (after, effect) = match wanted {
                Wanted::Reply {
                    ticket,
                    outcome: Ok(reply @ (Reply::Txn(_) | Reply::Batch(_))),
                    after: None,
                } => {
                    let Some(reply) =
                        self.publish_committed(partition, ticket, reply, turn.now.mono)
                    else {
                        continue;
                    };
                    (None, Effect::Reply { ticket, outcome: Ok(reply) })
                }
                Wanted::Reply { ticket, outcome, after } => {
                    (after, Effect::Reply { ticket, outcome })
                }
                // A message to the local replica takes the same path as a peer's, without the wire.
                Wanted::Send { to, message, after, .. } if to == self.options.me => {
                    let input = Input::Message { from: to, message };
                    (after, Effect::Local { group, input })
                }
                Wanted::Send { to, message, after, .. } => {
                    // The effect is tied to the present connection, since it may be held until
                    // after a reconnect.
                    let Some(incarnation) = self.links.incarnation(to) else { continue };
                    self.sent_records += u64::from(matches!(message, Message::Write { .. }));
                    let envelope = Envelope::Group { partition, message };
                    (after, Effect::Peer { to, incarnation, envelope })
                }
                Wanted::Notify { number, after, .. } => {
                    (after, Effect::Local { group, input: Input::Durable(number) })
                }
                Wanted::AskForProof(node) => {
                    self.ask_for_proof(node, partition);
                    continue;
                }
                Wanted::Park { read, input } => {
                    let since = turn.now.mono;
                    let is_repeated = self.is_unparking;
                    self.parked.insert(Parked { read, partition, input, since, is_repeated });
                    continue;
                }
                Wanted::Progress(ticket) => {
                    self.route(turn, |router, ctx| router.note_progress(ticket, ctx));
                    continue;
                }
                Wanted::Rebuilt { after } => (after, Effect::Rebuilt { partition, number }),
                Wanted::GaveUp(reason) => {
                    self.groups.begin_rebuild(group);
                    self.notify_control(Control::on_replica_change);
                    turn.out.push(Out::GaveUp { partition, reason });
                    continue;
                }
                Wanted::Report(kvorum_replication::Report::StalledMove { key, record }) => {
                    self.resume_move(key, record, turn);
                    continue;
                }
                Wanted::Report(report) => {
                    turn.out.push(Out::Report { partition, report });
                    continue;
                }
                Wanted::Count(event) => {
                    if event == Event::Elected {
                        self.notify_control(Control::on_replica_change);
                    }
                    if partition != PartitionId::METADATA
                        || matches!(event, Event::Corrupt | Event::Repaired)
                    {
                        turn.out.push(Out::Count(event));
                    }
                    continue;
                }
            };
            cause -= self.when_durable(until, after, cause, effect, turn);
        }
    }

    /// Does something once `after` is durable. Returns how much of `cause`, which is what a peer makes
    /// this node hold, was counted for it.
    pub(super) fn when_durable(
        &mut self,
        until: Durability,
        after: Option<Lsn>,
        cause: usize,
        effect: Effect,
        turn: &mut Turn<'_>,
    ) -> usize {
        let Some(after) = after.filter(|after| self.held.must_wait(until, *after)) else {
            self.carry_out(effect, turn);
            return 0;
        };
        let (cause, bytes) = match &effect {
            Effect::Peer { envelope, .. } => (cause, cause + envelope.weight()),
            _ => (0, 0),
        };
        self.held.hold(until, after, bytes, effect);
        cause
    }

    /// Does what waits for nothing any more.
    pub(super) fn carry_out(&mut self, effect: Effect, turn: &mut Turn<'_>) {
        match effect {
            Effect::Reply { ticket, outcome } => {
                self.route(turn, |router, ctx| router.settle(ticket, outcome, ctx));
            }
            Effect::Local { group, input } => self.local.push_back((group, input)),
            Effect::Peer { to, incarnation, envelope } => {
                if self.links.incarnation(to) == Some(incarnation) {
                    self.links.push(to, &envelope, turn.out);
                }
            }
            Effect::Compared { with, incarnation, result } => {
                if self.links.incarnation(with) == Some(incarnation) {
                    self.tell_compared(with, result, turn);
                }
            }
            Effect::Rebuilt { partition, number } => {
                self.notify_control(Control::on_replica_change);
                let group = self.groups.index(partition);
                if group.is_some_and(|group| self.groups.end_rebuild(group, number)) {
                    turn.out.push(Out::Rebuilt(partition));
                }
            }
        }
    }

    pub(super) fn release(&mut self, reached: Durability, durable: Lsn, turn: &mut Turn<'_>) {
        self.links.set_durable(reached, durable);
        if reached == Durability::Proved {
            self.proved(self.options.me);
            if let Some(control) = &mut self.control {
                control.on_durable(durable);
            }
        }
        let mut released = std::mem::take(&mut self.released);
        self.held.release(reached, durable, &mut released);
        for effect in released.drain(..) {
            self.carry_out(effect, turn);
        }
        self.released = released;
    }
}
