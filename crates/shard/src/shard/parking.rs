//! Ends the wait of parked inputs: when their values have been read, or nobody waits for them.

use std::time::Duration;

use kvorum_core::{ColdRead, Error, Executed, NodeId};
use kvorum_replication::{Event, Input, Message};

use super::Shard;
use crate::Out;
use crate::parked::Parked;
use crate::turn::Turn;

/// For this long after its first miss a request may be parked again. Then it reads from the disk in
/// the turn, which bounds the work that restarts waste, and ends even if nothing stays cached.
const PARKING_TIME: Duration = Duration::from_millis(500);

impl Shard {
    /// Hands the input that has waited for a read to its group again.
    pub(super) fn unpark(&mut self, read: ColdRead, turn: &mut Turn<'_>) {
        let Some(parked) = self.parked.take(read) else { return };
        let weight = parked.weight();
        let Parked { partition, input, since, is_repeated, .. } = parked;
        match *input {
            Input::Request { ticket, .. } => {
                // If its group is gone, the router has taken the request back.
                let Some((group, first)) = self.router.note_parked(ticket, since) else { return };
                self.may_park = turn.now.mono.since(first) < PARKING_TIME;
                self.deliver(group, *input, 0, turn);
            }
            Input::Message { from, message } if self.deferred.must_wait(&message, turn.store) => {
                self.deferred.push(from, partition, message, since);
            }
            // The reply to a read would only add to a link that has choked meanwhile.
            Input::Message { from, message: Message::Read { .. } | Message::Scan { .. } }
                if self.links.is_choked(from) =>
            {
                turn.out.push(Out::Count(Event::Shed));
            }
            // One read covers all values of a message, unless it was for the leaves of the index.
            Input::Message { from, mut message } => {
                message.age(turn.now.mono.since(since));
                self.may_park = !is_repeated && turn.store.has_index_on_disk();
                self.is_unparking = true;
                self.redeliver(from, partition, message, weight, turn);
                self.is_unparking = false;
            }
            _ => {}
        }
        self.may_park = true;
    }

    /// Fails the parked requests whose deadline has passed, and drops such messages.
    pub(super) fn expire_parked(&mut self, turn: &mut Turn<'_>) {
        let overdue = self.parked.take_overdue(turn.now.mono);
        self.fail_parked(
            overdue,
            &Error::Timeout { need: 1, acked: 0, executed: Executed::No },
            turn,
        );
    }

    /// Drops what came over a connection that has ended. Its operation ids mean nothing on the next,
    /// and nothing must be popped for a client that has died with its node.
    pub(super) fn drop_parked_of(&mut self, node: NodeId, turn: &mut Turn<'_>) {
        let lost = self.parked.take_if(|input| match input {
            Input::Request { ticket, .. } => self.router.is_from(*ticket, node),
            Input::Message { from, .. } => *from == node,
            _ => false,
        });
        self.fail_parked(lost, &Error::NotLeader { leader: None }, turn);
    }

    fn fail_parked(&mut self, inputs: Vec<Parked>, error: &Error, turn: &mut Turn<'_>) {
        for parked in inputs {
            turn.store.cancel_read(parked.read);
            if let Input::Request { ticket, .. } = *parked.input {
                self.route(turn, |router, ctx| router.settle(ticket, Err(error.clone()), ctx));
            }
        }
    }
}
