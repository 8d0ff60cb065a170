//! The fast path of an idle connection: a [packed batch](crate::packed) bypasses dispatch, the queue
//! and the lanes.
//!
//! **Invariant:** a packed batch stands for the queue entries and the lane that its commands would
//! have. Anything but its complete success unpacks it, so errors and retries have only one path.

use std::mem::discriminant;
use std::sync::LazyLock;

use bytes::BytesMut;
use kvorum_core::{KeyspaceId, Mono, Op, Outcome, Reply, Request};
use kvorum_node::{CallId, NodeView, Port};

use super::{ENTRY_OVERHEAD, ReplyHandling, Session, Trace};
use crate::client::Replies;
use crate::encoder::STREAMED_BYTES;
use crate::meters::Lookups;
use crate::queue::Work;
use crate::scheduler::timeout;
use crate::table::{COMMANDS, Command, index_of};
use crate::{packed, strings};

/// The most bytes that the reply to a GET or SET has besides a value.
const REPLY_OVERHEAD: usize = 12;

/// A packed batch in flight.
pub(super) struct Packed {
    call: CallId,
    keyspace: KeyspaceId,
    layout_version: u64,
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
        let now = node.now();
        if !self.is_idle()
            || !self.has_default_settings()
            || node.pause().writes_ms > now.wall_ms
            || node.client_buffers_are_full()
        {
            return None;
        }
        let keyspace = self.client.keyspace;
        let layout_version = self.client.layout_version;
        let partitions = self.queue.scheduler.partitions(keyspace, node)?;
        let max_ops = if partitions == 1 { usize::MAX } else { 1 };
        let max_value = node.max_value().min(self.memory.memory().max_value());
        let op = packed::parse(input, max_value, max_ops)?;
        if !self.principal.admits_packed(keyspace, op.parts(), node) {
            return None;
        }
        let weight = input.len() + size_of_val(op.parts());
        input.clear();
        self.count_packed(op.parts());
        self.client.entry.active(now.wall_ms);
        let call = port.submit(Request {
            identity: self.principal.identity().clone(),
            keyspace,
            op: op.clone(),
            consistency: None,
            min_version: None,
            key: None,
            deadline: now.mono + timeout(&op),
            layout_version,
        });
        Some(Packed { call, keyspace, layout_version, partitions, op, weight, arrived: now.mono })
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
        if let Some(batch) = self.packed.take() {
            self.account_packed(&batch, replies, node);
        }
        true
    }

    /// Gives the commands of the packed batch, if there is one, their queue entries and their lane.
    pub(super) fn unpack(&mut self) {
        let Some(Packed { call, keyspace, layout_version, partitions, op, arrived, .. }) =
            self.packed.take()
        else {
            return;
        };
        let first = self.queue.next();
        for op in op.parts() {
            let render = if op.is_write() { strings::render_set } else { strings::render_get };
            let weight = op.weight() + ENTRY_OVERHEAD;
            let trace = self.trace_packed(op, arrived);
            let handling = ReplyHandling { direct: false, mute: false, weight, trace };
            self.push(Work::One(render, None), false, handling);
        }
        self.queue.mark_arrival(first, arrived);
        let scope = (keyspace, layout_version, self.principal.identity().clone());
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
        self.server.mode == crate::server::Mode::Standalone
            && client.replies == Replies::On
            && client.transaction.is_none()
            && client.read.or(client.write).is_none()
            && !client.by_any_replica
            && !self.needs_delivery()
            && !self.server.monitors.any()
            && client.missing_keyspace().is_none()
    }

    fn count_packed(&mut self, ops: &[Op]) {
        for (op, count) in runs(ops) {
            let Some((index, command)) = command_of(op) else { continue };
            self.server.meters.received(Some(index), count);
            self.client.last_command = Some(command.name);
        }
    }

    fn account_packed(&mut self, batch: &Packed, replies: &[Reply], node: &dyn NodeView) {
        let took = node.now().mono.since(batch.arrived);
        let micros = took.as_micros() as u64;
        let meters = &self.server.meters;
        meters.pipeline(took);
        self.client.totals.commands += replies.len() as u64;
        let mut lookups = Lookups::default();
        replies.iter().for_each(|reply| lookups.count(reply));
        meters.looked_up(lookups);
        for (op, count) in runs(batch.op.parts()) {
            if let Some((_, command)) = command_of(op) {
                meters.executed(command, count, micros, false);
            }
        }
        if self.is_slow(micros) {
            // The first command of a run stands for the others, which took as long.
            let logs_all = self.logs_all();
            let runs =
                batch.op.parts().chunk_by(|a, b| !logs_all && discriminant(a) == discriminant(b));
            for op in runs.filter_map(<[Op]>::first) {
                if let Some(trace) = self.trace_packed(op, batch.arrived) {
                    self.log_if_slow(trace, micros, true, node);
                }
            }
        }
    }

    fn trace_packed(&mut self, op: &Op, arrived: Mono) -> Option<Trace> {
        let (_, command) = command_of(op)?;
        let name = command.name.as_bytes();
        Some(match op {
            Op::Put { key, value, .. } => self.trace(command, &[name, key, value], arrived),
            _ => self.trace(command, &[name, op.key()?], arrived),
        })
    }
}

/// The first operation and the length of each run of GETs or SETs.
fn runs(ops: &[Op]) -> impl Iterator<Item = (&Op, u64)> {
    ops.chunk_by(|a, b| discriminant(a) == discriminant(b))
        .filter_map(|run| Some((run.first()?, run.len() as u64)))
}

/// The row of GET or SET, with its index in the table.
fn command_of(op: &Op) -> Option<(usize, &'static Command)> {
    static INDEXES: LazyLock<[Option<usize>; 2]> =
        LazyLock::new(|| [index_of(b"get"), index_of(b"set")]);
    let [get, set] = *INDEXES;
    let index = if matches!(op, Op::Put { .. }) { set? } else { get? };
    Some((index, COMMANDS.get(index)?))
}
