//! Publishes the messages of scripts and transactions as their leader answers them.
//!
//! The reply then waits until the other processes have those messages. So the client's next message
//! cannot overtake them, and if the leader dies before, the retry publishes them.

use std::collections::VecDeque;

use kvorum_core::{Answer, Done, Mono, Output, PartitionId, Publication, Reply, Version};
use kvorum_replication::Ticket;

use super::Shard;
use crate::broker::{DELIVERY_TIMEOUT, MessageId};
use crate::control::Control;
use crate::turn::Turn;

/// While the waiting replies have more bytes than this, the oldest do not wait any longer.
const MAX_BYTES: usize = 16 << 20;

/// The replies that wait for the delivery of their messages, oldest first.
#[derive(Debug, Default)]
pub(super) struct Undelivered {
    replies: VecDeque<WaitingReply>,
    bytes: usize,
}

#[derive(Debug)]
struct WaitingReply {
    ticket: Ticket,
    reply: Reply,
    /// See [`Broker::has_delivered`](crate::Broker::has_delivered).
    mark: u64,
    deadline: Mono,
}

impl Undelivered {
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.replies.front().map(|oldest| oldest.deadline)
    }
}

impl Shard {
    /// Publishes the messages in a group's reply. Returns the reply unless it must wait.
    pub(super) fn publish_committed(
        &mut self,
        partition: PartitionId,
        ticket: Ticket,
        mut reply: Reply,
        now: Mono,
    ) -> Option<Reply> {
        // Older nodes know no ids, so the client's node publishes while there may be one.
        if !self.control.as_deref().is_none_or(Control::has_new_formats) {
            return Some(reply);
        }
        let mut was_sent = false;
        for_each_answer(&mut reply, &mut |answer| {
            let messages = (0..).zip(take_messages(answer)).map(|(number, (version, message))| {
                (version.map(|version| MessageId { partition, version, number }), message)
            });
            let messages: Vec<_> = messages.collect();
            was_sent |= !messages.is_empty() && self.broker.publish_committed(&messages);
        });
        if !was_sent {
            return Some(reply);
        }
        self.undelivered.bytes += reply.weight();
        let mark = self.broker.ask_for_delivery();
        let deadline = now + DELIVERY_TIMEOUT;
        self.undelivered.replies.push_back(WaitingReply { ticket, reply, mark, deadline });
        None
    }

    /// Sends the replies that have waited enough.
    pub(super) fn release_delivered(&mut self, turn: &mut Turn<'_>) {
        while let Some(WaitingReply { ticket, reply, .. }) =
            self.undelivered.replies.pop_front_if(|oldest| {
                self.undelivered.bytes > MAX_BYTES
                    || oldest.deadline <= turn.now.mono
                    || self.broker.has_delivered(oldest.mark)
            })
        {
            self.undelivered.bytes -= reply.weight();
            self.route(turn, |router, ctx| router.settle(ticket, Ok(reply), ctx));
        }
    }

    /// Publishes the messages that a leader has left in its reply, as one does below feature level 6.
    pub(super) fn publish_from(&self, reply: &mut Reply) {
        for_each_answer(reply, &mut |answer| {
            let messages: Vec<_> =
                take_messages(answer).into_iter().map(|it| (None, it.1)).collect();
            if !messages.is_empty() {
                self.broker.publish_committed(&messages);
            }
        });
    }
}

/// Passes the answers that may have messages to `act`.
fn for_each_answer(reply: &mut Reply, act: &mut impl FnMut(&mut Answer)) {
    match reply {
        Reply::Txn(answer) if answer.steps.iter().any(may_have_messages) => act(answer),
        Reply::Batch(replies) => replies.iter_mut().for_each(|reply| for_each_answer(reply, act)),
        _ => {}
    }
}

fn may_have_messages(done: &Done) -> bool {
    match &done.output {
        Output::Command(reply) => !reply.published.is_empty(),
        output => matches!(output, Output::Txn(_)),
    }
}

/// The messages of an answer, each with the version of its command.
fn take_messages(answer: &mut Answer) -> Vec<(Option<Version>, Publication)> {
    let mut messages = Vec::new();
    for done in &mut answer.steps {
        match &mut done.output {
            Output::Txn(inner) => messages.extend(take_messages(inner)),
            Output::Command(reply) => {
                messages.extend(reply.published.drain(..).map(|message| (done.version, message)));
            }
            _ => {}
        }
    }
    messages
}
