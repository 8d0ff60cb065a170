//! Eventual writes whose partition was split while they were in flight.
//!
//! Such a write is sent again to a child, which knows nothing of the earlier attempts. Whether its key
//! existed follows from the answers to all attempts, those to the dropped parent included.

use std::collections::BTreeMap;

use kvorum_core::{Mono, NodeId, Outcome, PartitionId, Reply, limits};
use kvorum_replication::{Input, Message, OpId, PriorState, SentWrite, Status, Ticket};

use super::Router;
use crate::groups::Groups;

/// Collects the answers to those writes. It has one entry per request that was pending at a split.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    /// By the ticket of the first attempt.
    writes: BTreeMap<Ticket, PriorState>,
    /// That ticket, for each attempt of a dropped group.
    tickets: BTreeMap<(PartitionId, OpId), Ticket>,
    /// The partitions of the dropped groups, by group index.
    partitions: BTreeMap<usize, PartitionId>,
    /// All these requests have timed out by then.
    expires: Mono,
}

impl Orphans {
    /// Takes over a write of a group that is being dropped. `first` is the ticket of its first attempt.
    pub(crate) fn adopt(
        &mut self,
        (group, partition): (usize, PartitionId),
        first: Ticket,
        write: SentWrite,
        now: Mono,
    ) {
        self.expires = now + limits::MAX_DEADLINE;
        self.partitions.insert(group, partition);
        self.tickets.extend(write.ops.iter().map(|op| ((partition, *op), first)));
        // After an earlier split, the entry has seen all answers already.
        self.writes.entry(first).or_insert(write.prior);
    }

    /// Takes an answer for a partition that has no group here.
    pub(crate) fn on_parent_answer(
        &mut self,
        partition: PartitionId,
        from: NodeId,
        message: &Message,
    ) {
        if let Message::Written { op, status } = *message
            && let Some(&first) = self.tickets.get(&(partition, op))
        {
            self.on_answer(first, from, status);
        }
    }

    /// The answers of a node to the dropped groups may be lost.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId) {
        self.writes.values_mut().for_each(|prior| prior.may_hold(node));
    }

    /// Corrects the reply to the last attempt.
    pub(crate) fn correct(&self, first: Ticket, outcome: &mut Outcome<Reply>) {
        if let Ok(Reply::Written { was_live, .. }) = outcome
            && let Some(prior) = self.writes.get(&first)
        {
            *was_live = prior.was_live();
        }
    }

    /// Forgets the writes once all have timed out.
    pub(crate) fn expire(&mut self, now: Mono) {
        if self.expires < now && !self.writes.is_empty() {
            *self = Orphans::default();
        }
    }

    fn on_answer(&mut self, first: Ticket, from: NodeId, status: Status) {
        if let Some(prior) = self.writes.get_mut(&first) {
            prior.on_answer(from, status);
        }
    }
}

impl Router {
    /// Lets the orphans see an answer before its group does. That group may have been dropped.
    pub(crate) fn observe_answer(&mut self, group: usize, input: &Input, groups: &Groups) {
        let Input::Message { from, message: message @ Message::Written { op, status } } = input
        else {
            return;
        };
        if self.orphans.writes.is_empty() {
            return;
        }
        if let Some(entry) = groups.get(group) {
            let pending =
                entry.group.write_ticket(*op).and_then(|ticket| self.requests.get(ticket));
            if let Some(first) = pending.and_then(|pending| pending.stamped) {
                self.orphans.on_answer(first, *from, *status);
            }
        } else if let Some(&partition) = self.orphans.partitions.get(&group) {
            self.orphans.on_parent_answer(partition, *from, message);
        }
    }
}
