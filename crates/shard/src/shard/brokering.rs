//! Connects the [`Broker`] to the shard's links, groups and replies.

use std::time::Duration;

use kvorum_commands::Inquiry;
use kvorum_core::limits::DEFAULT_BUSY_REPLY_THRESHOLD;
use kvorum_core::{Frame, Lsn, NodeId};
use kvorum_replication::{LeaderPreference, Peers};

use super::Shard;
use crate::Broker;
use crate::broker::BrokerMessage;
use crate::control::Control;
use crate::links::Links;
use crate::turn::Turn;
use crate::wire::Envelope;

impl Shard {
    /// The handle through which sessions publish, subscribe and cache scripts.
    #[must_use]
    pub const fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Replaces the broker with one that sessions already use. Call it before the first step.
    #[must_use]
    pub fn with_broker(mut self, broker: Broker) -> Shard {
        self.broker = broker;
        self
    }

    /// Takes a peer's message.
    pub(super) fn on_broker_message(&self, from: NodeId, message: BrokerMessage) {
        self.start_broker();
        self.broker.receive(from, message);
    }

    /// Moves the broker's messages to the links, as far as they have room.
    pub(super) fn run_broker(&mut self, turn: &mut Turn<'_>) {
        // Without a control plane, a shard has no sessions until something has started the broker.
        if self.control.is_none() && !self.broker.is_started() {
            return;
        }
        self.start_broker();
        if self.leader_preference() == LeaderPreference::Leaving {
            self.broker.leave();
        }
        self.broker.end_of_turn(turn.now.mono, |to, message| {
            self.links.has_bulk_room(to)
                && self.links.push(to, &Envelope::Broker(message.clone()), turn.out).is_some()
        });
    }

    pub(crate) fn start_broker(&self) {
        let me = self.options.me;
        let process = self.options.seed;
        self.broker.start(me, process, self.is_member(me), self.links.connected());
    }
}

/// What groups know of the other processes.
pub(super) struct PeerView<'a> {
    pub(super) links: &'a Links,
    pub(super) broker: &'a Broker,
    pub(super) control: Option<&'a Control>,
}

impl Peers for PeerView<'_> {
    fn is_up(&self, node: NodeId) -> bool {
        self.links.is_up(node)
    }

    fn has_room(&self, node: NodeId) -> bool {
        self.links.has_room(node)
    }

    fn queue(&self, node: NodeId) -> usize {
        self.links.queue(node)
    }

    fn leader_preference(&self, node: NodeId) -> LeaderPreference {
        self.links.leader_preference(node)
    }

    fn unproved(&self, node: NodeId) -> Option<Lsn> {
        self.links.unproved(node)
    }

    fn has_proved(&self, node: NodeId, lsn: Lsn) -> bool {
        self.links.has_proved(node, lsn)
    }

    fn has_new_formats(&self) -> bool {
        self.control.is_none_or(Control::has_new_formats)
    }

    fn stamp_epoch(&self) -> u64 {
        self.control.map_or(0, Control::stamp_epoch)
    }

    fn busy_reply_threshold(&self) -> Duration {
        self.control.and_then(Control::busy_reply_threshold).unwrap_or(DEFAULT_BUSY_REPLY_THRESHOLD)
    }

    fn notifies(&self) -> bool {
        self.control.is_some_and(Control::notifies)
    }

    fn inquire(&self, inquiry: Inquiry) -> Option<Frame> {
        self.broker.inquire(inquiry)
    }
}
