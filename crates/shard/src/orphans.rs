//! The first attempts of eventual writes whose partition was split while they were in flight.
//!
//! Such a write is sent again to a child. A replica that stored the first attempt then reports that
//! attempt as the key's previous state, so only its first answer tells whether the key existed. That
//! answer is addressed to the dropped parent, and precedes the second one on the connection.

use std::collections::BTreeMap;

use kvorum_core::{Mono, Outcome, PartitionId, Reply, limits};
use kvorum_replication::{Input, Message, OpId, SentWrite, Status, Ticket};

/// Collects the answers to first attempts. It has one entry per request that was pending at a split.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    /// By the ticket of the first attempt.
    writes: BTreeMap<Ticket, SentWrite>,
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
        let known = self.writes.entry(first).or_insert(SentWrite { stored: false, ..write });
        if known.deletes || !known.stored {
            known.stored |= write.stored;
            known.was_live |= write.was_live;
            self.tickets.insert((partition, write.op), first);
        }
    }

    /// Takes a peer's answer for a partition that has no group here.
    pub(crate) fn on_answer(&mut self, partition: PartitionId, message: &Message) {
        if let Message::Written { op, status: Status::Applied { was_live } } = *message
            && let Some(ticket) = self.tickets.get(&(partition, op))
            && let Some(write) = self.writes.get_mut(ticket)
        {
            write.stored = true;
            write.was_live |= was_live;
        }
    }

    /// Takes this node's own answer, if its group was dropped.
    pub(crate) fn on_local_input(&mut self, group: usize, input: &Input) {
        if let Some(&partition) = self.partitions.get(&group)
            && let Input::Message { message, .. } = input
        {
            self.on_answer(partition, message);
        }
    }

    /// Corrects the reply to the last attempt by the answers to the earlier ones.
    pub(crate) fn correct(&self, first: Ticket, outcome: &mut Outcome<Reply>) {
        if let Ok(Reply::Written { was_live, .. }) = outcome
            && let Some(write) = self.writes.get(&first)
        {
            let may_be_own_value = write.stored && !write.deletes;
            *was_live = write.was_live || *was_live && !may_be_own_value;
        }
    }

    /// Forgets the writes once all have timed out.
    pub(crate) fn expire(&mut self, now: Mono) {
        if self.expires < now && !self.writes.is_empty() {
            *self = Orphans::default();
        }
    }
}
