//! Flow control for appends.
//!
//! raft-rs limits the messages in flight, not their bytes. Appends that exceed a link's send window
//! wait here, sharing their entries with the log. Dropping them instead would make the leader resend
//! everything in flight, just when the link is busiest.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kvorum_core::{Mono, NodeId};
use raft::eraftpb::{Message, MessageType};

use crate::Context;
use crate::raft::id::ReplicaId;
use crate::raft::message::RaftMessage;
use crate::raft::options::Limits;

/// Bytes sent to one follower per turn. The window is only updated between turns.
const BURST_BYTES: usize = 2 << 20;
/// Appends up to this size ignore the window, so that a new leader can commit its first entry.
const SMALL_BYTES: usize = 512;
/// How often a full window is checked.
const POLL: Duration = Duration::from_millis(5);
/// The minimum time before a large probe is repeated on a busy link.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const LARGE_PROBE_BYTES: usize = 64 << 10;

/// A leader's unsent appends.
#[derive(Debug, Default)]
pub(crate) struct AppendQueues {
    followers: BTreeMap<NodeId, Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Message>,
    bytes: usize,
    /// Bytes sent in this turn.
    burst: usize,
    /// The last large append: its previous log index, and when it may be repeated.
    last_large: (u64, Mono),
}

impl AppendQueues {
    /// Whether a message may be sent now. If not, it is taken: queued, or dropped for Raft to
    /// resend if the follower lags by more than the log retains.
    pub(crate) fn admit(
        &mut self,
        message: &mut Message,
        limits: &Limits,
        ctx: &Context<'_>,
    ) -> bool {
        let is_append = message.get_msg_type() == MessageType::MsgAppend;
        let Some(to) = ReplicaId::from_raft(message.to).filter(|_| is_append).map(ReplicaId::node)
        else {
            return true;
        };
        let queue = self.followers.entry(to).or_default();
        let mut bytes = weight(message);
        if bytes > LARGE_PROBE_BYTES {
            // raft-rs repeats a probe on every heartbeat response, and those overtake large appends.
            let (index, until) = queue.last_large;
            if index == message.index
                && ctx.now.mono < until
                && ctx.peers.queue(to) > LARGE_PROBE_BYTES
            {
                message.entries.clear();
                bytes = weight(message);
            } else {
                queue.last_large = (message.index, ctx.now.mono + PROBE_INTERVAL);
            }
        }
        if queue.messages.is_empty() && (bytes <= SMALL_BYTES || queue.has_room(to, ctx)) {
            queue.burst += bytes;
            return true;
        }
        if queue.bytes < limits.lagging_log_bytes {
            queue.bytes += bytes;
            queue.messages.push_back(std::mem::take(message));
        }
        false
    }

    /// Ends the turn and sends as much as the windows allow. Returns when to try again.
    pub(crate) fn flush(&mut self, leads: bool, ctx: &mut Context<'_>) -> Option<Mono> {
        let mut retry = None;
        for (&to, queue) in &mut self.followers {
            if queue.bytes > 0 && !(leads && ctx.peers.is_up(to)) {
                *queue = Queue::default();
            }
            while queue.bytes > 0
                && queue.has_room(to, ctx)
                && let Some(message) = queue.messages.pop_front()
            {
                let bytes = weight(&message);
                queue.bytes -= bytes;
                queue.burst += bytes;
                ctx.out.send(to, crate::Message::Raft(RaftMessage::Raft(message).encode()));
            }
            queue.burst = 0;
            if queue.bytes > 0 {
                retry = Some(ctx.now.mono + POLL);
            }
        }
        retry
    }
}

impl Queue {
    fn has_room(&self, to: NodeId, ctx: &Context<'_>) -> bool {
        self.burst < BURST_BYTES && ctx.peers.has_room(to)
    }
}

fn weight(message: &Message) -> usize {
    let entries = message.entries.iter().map(|entry| size_of_val(entry) + entry.data.len());
    size_of::<Message>() + entries.sum::<usize>()
}
