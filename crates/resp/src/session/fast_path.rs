//! The fast path of an idle connection: a [packed batch](crate::packed) bypasses dispatch, the queue
//! and the lanes.
//!
//! **Invariant:** a packed batch stands for the queue entries and the lane that its commands would
//! have. Anything but its complete execution unpacks it, so refusals and retries have only one path.

use bytes::{Bytes, BytesMut};
use kvorum_core::{KeyspaceId, Mono, Op, Outcome, Reply, Request};
use kvorum_node::{CallId, NodeView, Port};

use super::statistics::Ending;
use super::{ENTRY_OVERHEAD, ReplyHandling, Session};
use crate::client::Replies;
use crate::encoder::STREAMED_BYTES;
use crate::meters::Lookups;
use crate::packed::{Batch, PackedCommand};
use crate::queue::{Finish, Work};
use crate::scheduler::timeout;
use crate::slow_log::Kind;
use crate::{packed, plan, strings};

/// The most bytes that the reply to a GET or SET has besides a value.
const REPLY_OVERHEAD: usize = 12;
/// About what a planned command takes beside its arguments and its operation, in bytes.
const PLAN_OVERHEAD: usize = 384;
/// An idle connection keeps memory for this many packed commands.
const SPARE_COMMANDS: usize = 16;

/// A packed batch in flight.
pub(super) struct Packed {
    call: CallId,
    keyspace: KeyspaceId,
    layout_version: u64,
    /// The keyspace's number of partitions when the batch was sent.
    partitions: usize,
    op: Op,
    input: Bytes,
    commands: Vec<PackedCommand>,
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
            || Kind::LargeRequest.takes(input.len() as u64, &self.server)
        {
            return None;
        }
        let keyspace = self.client.keyspace;
        let layout_version = self.client.layout_version;
        let partitions = self.queue.scheduler.partitions(keyspace, node)?;
        let context = packed::Context {
            now_ms: now.wall_ms,
            max_value: node.max_value().min(self.memory.memory().max_value()),
            max_commands: if partitions == 1 { usize::MAX } else { 1 },
        };
        let Batch { input: copy, commands, mut op } =
            packed::parse(input, context, &mut self.spare_commands)?;
        if !self.principal.admits_packed(keyspace, &mut op, node) {
            return None;
        }
        let plans = commands.iter().filter(|command| command.render.is_some()).count();
        let weight = input.len() + size_of_val(op.parts()) + plans * PLAN_OVERHEAD;
        input.clear();
        self.count_packed(&commands);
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
        let arrived = now.mono;
        Some(Packed {
            call,
            keyspace,
            layout_version,
            partitions,
            op,
            input: copy,
            commands,
            weight,
            arrived,
        })
    }

    /// Writes the replies of the packed batch if this says that all of it was executed. Returns any other outcome.
    pub(super) fn complete_packed(
        &mut self,
        call: CallId,
        outcome: Outcome<Reply>,
        node: &dyn NodeView,
    ) -> Option<Outcome<Reply>> {
        let replies = match &outcome {
            Ok(Reply::Batch(replies)) => replies,
            Ok(reply) => std::slice::from_ref(reply),
            Err(_) => return Some(outcome),
        };
        let bytes = self.packed.as_ref().filter(|batch| batch.call == call).and_then(|batch| {
            let fits = |bytes: &usize| {
                *bytes <= STREAMED_BYTES
                    && !node.client_buffers_are_full()
                    && !Kind::LargeReply.takes((bytes + REPLY_OVERHEAD) as u64, &self.server)
            };
            packed::value_bytes(batch.op.parts(), replies).filter(fits)
        });
        let Some(bytes) = bytes else { return Some(outcome) };
        let mut batch = self.packed.take()?;
        self.out.version = self.version;
        self.out.buffer().reserve(bytes + replies.len() * REPLY_OVERHEAD);
        self.queue.scheduler.observe_packed(replies);
        match outcome.ok()? {
            Reply::Batch(replies) => self.write_packed(&mut batch, replies, node),
            reply => self.write_packed(&mut batch, [reply], node),
        }
        self.account_packed(&batch, node);
        if batch.commands.capacity() <= SPARE_COMMANDS {
            batch.commands.clear();
            self.spare_commands = batch.commands;
        }
        None
    }

    fn write_packed(
        &mut self,
        batch: &mut Packed,
        replies: impl IntoIterator<Item = Reply>,
        node: &dyn NodeView,
    ) {
        let mut finish = Finish {
            out: &mut self.out,
            node,
            server: &self.server,
            client: &mut self.client,
            principal: &mut self.principal,
            is_large: false,
            has_failed: false,
            must_close: false,
        };
        let now_ms = node.now().wall_ms;
        let mut lookups = Lookups::default();
        for (command, reply) in batch.commands.iter_mut().zip(replies) {
            if command.row.counts_lookups {
                lookups.count(&reply);
            }
            let written = match command.render.take() {
                Some(render) => plan::write_reply(render, reply, now_ms, &mut finish),
                None if command.row.name == "get" => strings::render_get(&reply, &mut finish),
                None => strings::render_set(&reply, &mut finish),
            };
            if let Err(error) = written {
                finish.frame(error.into());
            }
            command.has_failed = std::mem::take(&mut finish.has_failed);
        }
        let last_write = batch.op.parts().iter().rfind(|op| op.is_write());
        plan::note_write(last_write.and_then(plan::written_by), &mut finish);
        self.server.meters.looked_up(lookups);
    }

    /// Gives the commands of the packed batch, if there is one, their queue entries and their lane.
    pub(super) fn unpack(&mut self) {
        let Some(batch) = self.packed.take() else { return };
        let Packed { call, keyspace, layout_version, partitions, op, arrived, .. } = batch;
        let first = self.queue.next();
        let mut input = &batch.input[..];
        for (command, op) in batch.commands.into_iter().zip(op.parts()) {
            let work = match command.render {
                Some(render) => Work::Job(plan::job(render, op), false),
                None if op.is_write() => Work::One(strings::render_set, None),
                None => Work::One(strings::render_get, None),
            };
            let weight = op.weight() + ENTRY_OVERHEAD;
            let words = Vec::from_iter(packed::take_words(&mut input));
            let trace = Some(self.trace(command.row, &words, arrived));
            self.push(work, false, ReplyHandling { direct: false, mute: false, weight, trace });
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

    /// Whether its commands need none of the checks and choices of dispatch, except permissions.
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

    fn count_packed(&mut self, commands: &[PackedCommand]) {
        for (command, count) in runs(commands) {
            self.server.meters.received(Some(command.index), count);
            self.client.last_command = Some(command.row.name);
        }
    }

    fn account_packed(&mut self, batch: &Packed, node: &dyn NodeView) {
        let took = node.now().mono.since(batch.arrived);
        let micros = took.as_micros() as u64;
        self.server.meters.pipeline(took);
        self.client.totals.commands += batch.commands.len() as u64;
        for (command, count) in runs(&batch.commands) {
            self.server.meters.executed(command.row, count, micros, command.has_failed);
        }
        if !self.is_slow(micros) {
            return;
        }
        let mut input = &batch.input[..];
        let mut last = None;
        for command in &batch.commands {
            let words = Vec::from_iter(packed::take_words(&mut input));
            // The first command of a run stands for the others, which took as long.
            if last.replace(command.index) != Some(command.index) || self.logs_all() {
                let trace = self.trace(command.row, &words, batch.arrived);
                let ending = Ending { micros, reply_bytes: 0, has_failed: command.has_failed };
                self.log(trace, ending, true, node);
            }
        }
    }
}

/// The first command and the length of each run of equal commands. One that has failed stands alone.
fn runs(commands: &[PackedCommand]) -> impl Iterator<Item = (&PackedCommand, u64)> {
    let runs = commands.chunk_by(|a, b| a.index == b.index && !a.has_failed && !b.has_failed);
    runs.filter_map(|run| Some((run.first()?, run.len() as u64)))
}
