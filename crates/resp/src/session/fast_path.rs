//! The fast path of an idle connection: a [packed batch](crate::packed) bypasses dispatch, the queue
//! and the lanes.
//!
//! **Invariant:** a packed batch stands for the queue entries and the lane that its commands would
//! have. Anything but its complete success unpacks it, so errors and retries have only one path.

use bytes::BytesMut;
use kvorum_core::{KeyspaceId, Mono, Op, Outcome, Reply, Request};
use kvorum_node::{CallId, NodeView, Port};

use super::{ENTRY_OVERHEAD, ReplyHandling, Session};
use crate::client::Replies;
use crate::encoder::STREAMED_BYTES;
use crate::queue::Work;
use crate::scheduler::timeout;
use crate::table::index_of;
use crate::{packed, strings};

/// The most bytes that the reply to a GET or SET has besides a value.
const REPLY_OVERHEAD: usize = 12;

/// A packed batch in flight.
pub(super) struct Packed {
    call: CallId,
    keyspace: KeyspaceId,
    /// The keyspace's number of partitions when the batch was sent.
    partitions: usize,
    op: Op,
    /// The memory that it takes, in bytes.
    pub(super) weight: usize,
    arrived: Mono,
}

impl Session {
    /// Submits all of `input` as a packed batch, or leaves it alone.
    pub(super) fn submit_packed(
        &mut self,
        input: &mut BytesMut,
        port: &mut Port<'_>,
    ) -> Option<Packed> {
        let node = port.node();
        if !self.is_idle() || !self.has_default_settings() || node.client_buffers_are_full() {
            return None;
        }
        let keyspace = self.client.keyspace;
        let partitions = self.queue.scheduler.partitions(keyspace, node)?;
        let max_ops = if partitions == 1 { usize::MAX } else { 1 };
        let max_value =
            node.max_value().min(self.memory.memory().max_value().unwrap_or(usize::MAX));
        let op = packed::parse(input, max_value, max_ops)?;
        if !self.principal.admits_packed(keyspace, op.parts(), node) {
            return None;
        }
        let weight = input.len() + size_of_val(op.parts());
        input.clear();
        self.count_packed(op.parts());
        let now = node.now();
        self.client.entry.active(now.wall_ms);
        let call = port.submit(Request {
            identity: self.principal.identity().clone(),
            keyspace,
            op: op.clone(),
            consistency: None,
            min_version: None,
            key: None,
            deadline: now.mono + timeout(&op),
        });
        Some(Packed { call, keyspace, partitions, op, weight, arrived: now.mono })
    }

    /// Writes the replies of the packed batch if this is its complete success, and returns whether it is.
    pub(super) fn complete_packed(
        &mut self,
        call: CallId,
        outcome: &Outcome<Reply>,
        node: &dyn NodeView,
    ) -> bool {
        let Some(batch) = self.packed.as_ref().filter(|batch| batch.call == call) else {
            return false;
        };
        let replies = match outcome {
            Ok(Reply::Batch(replies)) => replies,
            Ok(reply) => std::slice::from_ref(reply),
            Err(_) => return false,
        };
        let fits = |bytes: &usize| *bytes <= STREAMED_BYTES && !node.client_buffers_are_full();
        let Some(bytes) = packed::value_bytes(batch.op.parts(), replies).filter(fits) else {
            return false;
        };
        self.out.version = self.version;
        self.out.buffer().reserve(bytes + replies.len() * REPLY_OVERHEAD);
        packed::encode(replies, &mut self.out, &mut self.client.last_acked);
        self.queue.scheduler.observe_packed(replies);
        self.server.meters.pipeline(node.now().mono.since(batch.arrived));
        self.packed = None;
        true
    }

    /// Gives the commands of the packed batch, if there is one, their queue entries and their lane.
    pub(super) fn unpack(&mut self) {
        let Some(Packed { call, keyspace, partitions, op, arrived, .. }) = self.packed.take()
        else {
            return;
        };
        let first = self.queue.next();
        for op in op.parts() {
            let render = if op.is_write() { strings::render_set } else { strings::render_get };
            let weight = op.weight() + ENTRY_OVERHEAD;
            let handling = ReplyHandling { direct: false, mute: false, weight };
            self.push(Work::One(render, None), false, handling);
        }
        self.queue.mark_arrival(first, arrived);
        let scope = (keyspace, self.principal.identity().clone());
        self.queue.scheduler.adopt(first, &scope, partitions, call, op);
    }

    fn is_idle(&self) -> bool {
        self.queue.is_empty()
            && self.queue.scheduler.is_idle()
            && self.parser.is_between_commands()
            && self.out.len() == 0
            && !self.closing
            && !self.is_full()
    }

    /// Whether GET and SET need none of the checks and choices of dispatch, except permissions.
    fn has_default_settings(&self) -> bool {
        let client = &self.client;
        !self.server.cluster
            && client.replies == Replies::On
            && client.transaction.is_none()
            && client.read.or(client.write).is_none()
            && !client.by_any_replica
            && !client.subscriptions.counts().any()
            && !client.subscriptions.needs_delivery()
            && client.missing_keyspace().is_none()
    }

    fn count_packed(&mut self, ops: &[Op]) {
        for run in ops.chunk_by(|a, b| a.is_write() == b.is_write()) {
            let name = if run.first().is_some_and(Op::is_write) { "set" } else { "get" };
            self.server.meters.command(index_of(name.as_bytes()), run.len() as u64);
            self.client.last_command = Some(name);
        }
    }
}
