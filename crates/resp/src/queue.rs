//! The pending commands of a connection, in reply order.
//!
//! Calls are answered in any order; replies are written in the order of the commands. The
//! [`Scheduler`] decides when each call starts.

use bytes::Bytes;
use kvorum_core::CrossSlotLog;
use std::collections::VecDeque;
use std::time::Duration;

use kvorum_core::{
    Consistency, Denial, Frame, KeyspaceId, Mono, Now, Op, Outcome, Permissions, Reply, Request,
};
use kvorum_node::{CallId, NodeView, Port};

use crate::blocking::{Blocked, Unblock};
use crate::client::Client;
use crate::control_plane::ControlPlane;
use crate::database::unassigned_number;
use crate::encoder::{Encoder, Version};
use crate::error::ErrorReply;
use crate::meters::Lookups;
use crate::principal::Principal;
use crate::scheduler::{Owner, Scheduler, value_bytes};
use crate::server::Server;
use crate::session::Trace;
use crate::{tracking, unassigned};

/// The most bytes of values or keys that a reply collects from several calls without a share
/// of the memory for large requests.
pub(crate) const MAX_REPLY: usize = 32 << 20;
/// An idle connection keeps memory for this many commands.
const IDLE_CAPACITY: usize = 1024;

/// Writes the reply to a command from the answer to its only call.
pub(crate) type Render = fn(&Reply, &mut Finish<'_>) -> Result<(), ErrorReply>;

/// Writes a reply that depends on the replies before it.
pub(crate) type Late = fn(&mut Finish<'_>);

/// The context for writing a reply.
pub(crate) struct Finish<'a> {
    /// Where the reply goes.
    pub(crate) out: &'a mut Encoder,
    /// The node, for the time.
    pub(crate) node: &'a dyn NodeView,
    /// What all connections have in common.
    pub(crate) server: &'a Server,
    /// The connection's settings.
    pub(crate) client: &'a mut Client,
    /// The connection's user.
    pub(crate) principal: &'a mut Principal,
    /// The reply may be worth streaming.
    pub(crate) is_large: bool,
    /// The last frame was an error.
    pub(crate) has_failed: bool,
    /// No later command of the connection may run. Only a barrier can ask for that.
    pub(crate) must_close: bool,
}

impl Finish<'_> {
    /// Writes a reply, and counts it if it is an error.
    pub(crate) fn frame(&mut self, frame: Frame) {
        self.has_failed = matches!(frame, Frame::Error(_));
        if let Frame::Error(text) = &frame {
            let word = text.split(|byte| *byte == b' ').next();
            self.server.meters.error(&String::from_utf8_lossy(word.unwrap_or_default()));
        }
        if self.is_large { self.out.stream(frame) } else { self.out.frame(&frame) }
    }
}

/// A command that makes several calls, at once or one after another.
pub(crate) trait Job {
    /// Takes the answer to a call; may submit more. Returns whether all calls are answered.
    fn answer(&mut self, part: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool;

    /// Bytes of the keys that it has collected for its reply.
    fn key_bytes(&self) -> usize {
        0
    }

    /// Writes the reply.
    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply>;
}

/// The keyspace and optional consistency level of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    /// The version of the layout in which the command has looked up its keyspace and functions.
    pub(crate) layout_version: u64,
    /// The keyspace.
    pub(crate) keyspace: KeyspaceId,
    /// For reads.
    pub(crate) read: Option<Consistency>,
    /// For writes.
    pub(crate) write: Option<Consistency>,
}

/// The bytes that a job has collected for its reply from several calls.
#[derive(Default)]
pub(crate) struct Collected(usize);

impl Collected {
    pub(crate) const fn bytes(&self) -> usize {
        self.0
    }

    /// Counts more. The session reserves the memory, once the job has returned.
    ///
    /// # Errors
    /// The reply has become too large, or other requests have left no room for it.
    pub(crate) fn add(&mut self, bytes: usize, node: &dyn NodeView) -> Outcome<()> {
        self.0 += bytes;
        if self.0 <= MAX_REPLY {
            return Ok(());
        }
        let memory = node.request_memory();
        let limit = memory.limits().reply.max(MAX_REPLY);
        if self.0 > limit {
            let text = format!(
                "the reply would be more than {limit} bytes (see request_memory); ask for fewer keys"
            );
            return Err(kvorum_core::Error::invalid(text));
        }
        memory.reservation().resize(bytes)
    }
}

/// The outstanding work of a pending command.
pub(crate) enum Work {
    /// Nothing but the commands before it: the reply is encoded.
    Ready(Bytes),
    /// The commands before it.
    Late(Late),
    /// The answer to one call.
    One(Render, Option<Outcome<Reply>>),
    /// Several answers; the flag tells that all are there.
    Job(Box<dyn Job>, bool),
}

/// A pending command.
pub(crate) struct Entry {
    /// For what.
    pub(crate) work: Work,
    /// The memory its request takes, in bytes.
    pub(crate) weight: usize,
    /// Bytes of the values or keys that have arrived for its reply.
    pub(crate) reply_bytes: usize,
    /// The version of the protocol its reply is written in.
    pub(crate) version: Version,
    /// Whether the client does not want the reply.
    pub(crate) mute: bool,
    /// Whether the commands behind it must wait until it is done.
    pub(crate) barrier: bool,
    /// When it arrived, if it is the last of the commands that arrived together.
    pub(crate) arrived: Option<Mono>,
    /// `None` if it has been accounted for.
    pub(crate) trace: Option<Trace>,
    pub(crate) lookups: Lookups,
    /// The version that it has written, if its connection tracks keys.
    pub(crate) written: Option<tracking::Written>,
}

impl Entry {
    fn done(&self) -> bool {
        match &self.work {
            Work::Ready(_) | Work::Late(_) => true,
            Work::One(_, outcome) => outcome.is_some(),
            Work::Job(_, done) => *done,
        }
    }
}

/// The handle through which a command submits calls.
pub(crate) struct Calls<'a, 'p> {
    /// On whose behalf they are made.
    pub(crate) principal: &'a mut Principal,
    /// The state of a blocking command.
    pub(crate) blocked: &'a mut Blocked,
    /// Two keys in different slots of a transaction that was submitted.
    pub(crate) spanning: Option<[Bytes; 2]>,
    port: &'a mut Port<'p>,
    scheduler: &'a mut Scheduler,
    control: &'a mut ControlPlane,
    entry: u64,
    now: Now,
}

impl Calls<'_, '_> {
    /// Submits an operation; the job gets the answer with `part`. What the user may not do is
    /// answered as soon as the command waits.
    pub(crate) fn submit(&mut self, mut aim: Target, mut op: Op, part: u32) {
        let node = self.port.node();
        let owner = Owner { command: self.entry, part };
        aim.keyspace = self.resolve(aim.keyspace);
        if let Err(error) = self.principal.admit(aim.keyspace, &mut op, self.now, node) {
            return self.scheduler.finish(owner, Err(error));
        }
        if let Some(number) = unassigned_number(aim.keyspace) {
            if let Err(error) = self.submit_unassigned(aim.keyspace, number, owner, op) {
                self.scheduler.finish(owner, Err(error));
            }
            return;
        }
        if let Op::Txn(txn) = &op
            && (txn.operations() > 1 || txn.command().is_some_and(|command| command.keys.len() > 1))
            && let Some(keys) = CrossSlotLog::spanning(
                txn.keys().filter(|key| **key != kvorum_core::Command::NO_KEY),
            )
        {
            self.spanning = Some(keys.map(Bytes::clone));
        }
        let consistency = if op.is_write() { aim.write } else { aim.read };
        let request = Request {
            identity: self.principal.identity().clone(),
            keyspace: aim.keyspace,
            op,
            consistency,
            min_version: None,
            key: None,
            deadline: self.now.mono,
            layout_version: aim.layout_version,
        };
        self.scheduler.push(owner, request, node);
    }

    fn submit_unassigned(
        &mut self,
        keyspace: KeyspaceId,
        number: u16,
        owner: Owner,
        op: Op,
    ) -> Outcome<()> {
        self.check_unassigned()?;
        let node = self.port.node();
        let may_write = self.principal.may_write(keyspace, node);
        if let Some(outcome) = unassigned::answer(&op, may_write, self.now, node) {
            self.scheduler.finish(owner, outcome);
            return Ok(());
        }
        if !self.control.is_waiting() {
            self.principal.note_administration(&format!("create database {number}"));
        }
        self.control.create(number, (owner, op), self.port.node())
    }

    /// Follows the placeholder of a database to the keyspace that has been created for it.
    fn resolve(&self, keyspace: KeyspaceId) -> KeyspaceId {
        let created = |number| Some(self.node().layout()?.database(number)?.id);
        unassigned_number(keyspace).and_then(created).unwrap_or(keyspace)
    }

    /// Whether a target is a database that has no keyspace, as far as this node knows.
    pub(crate) fn is_unassigned(&self, aim: Target) -> bool {
        unassigned_number(self.resolve(aim.keyspace)).is_some()
    }

    /// Fails if a database that is unassigned on this node may exist elsewhere.
    pub(crate) fn check_unassigned(&self) -> Outcome<()> {
        self.control.check()
    }

    /// Delays the start of the connection's next call.
    pub(crate) fn pause(&mut self, pause: Duration) {
        self.scheduler.pause(pause);
    }

    /// Gives the job an empty answer once the pause has passed, without a request.
    pub(crate) fn wake_after_pause(&mut self) {
        self.scheduler.wake_after_pause(Owner { command: self.entry, part: 0 });
    }

    /// Checks the user's permissions, which `check` gets with the name of the keyspace.
    pub(crate) fn check(
        &mut self,
        keyspace: KeyspaceId,
        check: impl FnOnce(&Permissions, &str) -> Result<(), Denial>,
    ) -> Outcome<()> {
        self.principal.check(keyspace, self.port.node(), check)
    }

    /// The time, the same for all commands that are executed together.
    pub(crate) const fn now(&self) -> Now {
        self.now
    }

    /// The node.
    pub(crate) fn node(&self) -> &dyn NodeView {
        self.port.node()
    }
}

/// The pending commands.
#[derive(Default)]
pub(crate) struct Queue {
    entries: VecDeque<Entry>,
    /// The number of the first entry; numbers count the commands that ever waited.
    first: u64,
    pub(crate) scheduler: Scheduler,
    pub(crate) control: ControlPlane,
    pub(crate) blocked: Blocked,
    weight: usize,
    reply_bytes: usize,
    barriers: usize,
}

impl Queue {
    /// Whether nothing waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The memory that waiting requests take, in bytes.
    pub(crate) const fn weight(&self) -> usize {
        self.weight
    }

    /// Bytes of values that have arrived and are not encoded yet.
    pub(crate) const fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// Whether a command waits that lets no other run beside it.
    pub(crate) const fn has_barrier(&self) -> bool {
        self.barriers > 0
    }

    /// The number of the next entry.
    pub(crate) fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// The number of the first entry that has not replied.
    pub(crate) const fn replied(&self) -> u64 {
        self.first
    }

    /// How the next entry submits its calls.
    pub(crate) fn calls<'a, 'p>(
        &'a mut self,
        port: &'a mut Port<'p>,
        now: Now,
        principal: &'a mut Principal,
    ) -> Calls<'a, 'p> {
        let entry = self.next();
        Calls {
            spanning: None,
            principal,
            blocked: &mut self.blocked,
            port,
            scheduler: &mut self.scheduler,
            control: &mut self.control,
            entry,
            now,
        }
    }

    /// Submits or fails the writes that waited for the creation of their database.
    pub(crate) fn resubmit(
        &mut self,
        writes: Vec<(Owner, Op)>,
        aim: &Outcome<Target>,
        port: &mut Port<'_>,
        principal: &mut Principal,
    ) {
        let now = port.node().now();
        let mut calls = self.calls(port, now, principal);
        for (owner, op) in writes {
            calls.entry = owner.command;
            match aim {
                Ok(aim) => calls.submit(*aim, op, owner.part),
                Err(error) => calls.scheduler.finish(owner, Err(error.clone())),
            }
        }
        self.hand_outcomes(port, principal);
    }

    /// Adds a command.
    pub(crate) fn push(&mut self, entry: Entry) {
        self.weight += entry.weight;
        self.barriers += usize::from(entry.barrier);
        self.entries.push_back(entry);
    }

    /// Notes when the last command arrived, together with all commands since `first`.
    pub(crate) fn mark_arrival(&mut self, first: u64, arrived: Mono) {
        if self.next() > first
            && !self.blocked.is_running()
            && let Some(last) = self.entries.back_mut()
        {
            last.arrived = Some(arrived);
        }
    }

    /// Ends the wait of a blocking command.
    pub(crate) fn unblock(&mut self, reason: Unblock, port: &mut Port<'_>) {
        if let Some(op) = self.blocked.unblock(reason) {
            self.scheduler.overtake(op, port);
        }
    }

    /// Hands an answer to its command.
    pub(crate) fn answer(
        &mut self,
        call: CallId,
        mut outcome: Outcome<Reply>,
        port: &mut Port<'_>,
        principal: &mut Principal,
    ) {
        if let Ok(Reply::Page(items, _)) = &mut outcome
            && let Some(scan) = self.scheduler.request_of(call)
        {
            principal.hide(scan, items, port.node());
        }
        self.scheduler.complete(call, outcome);
        self.hand_outcomes(port, principal);
    }

    /// Hands final outcomes to their commands; says whether there were any.
    pub(crate) fn hand_outcomes(&mut self, port: &mut Port<'_>, principal: &mut Principal) -> bool {
        let mut any = false;
        while let Some((owner, outcome)) = self.scheduler.next_outcome() {
            self.hand(owner, outcome, port, principal);
            any = true;
        }
        any
    }

    fn hand(
        &mut self,
        Owner { command, part }: Owner,
        outcome: Outcome<Reply>,
        port: &mut Port<'_>,
        principal: &mut Principal,
    ) {
        let position = usize::try_from(command.saturating_sub(self.first)).unwrap_or(usize::MAX);
        let Some(entry) = self.entries.get_mut(position) else { return };
        let mut bytes = entry.reply_bytes + value_bytes(&outcome);
        if let (Some(trace), Ok(reply)) = (&entry.trace, &outcome) {
            if trace.command.counts_lookups {
                entry.lookups.count(reply);
            } else if trace.is_tracked {
                entry.written = tracking::written_version(trace.command, reply);
            }
        }
        match &mut entry.work {
            Work::Ready(_) | Work::Late(_) => {}
            Work::One(_, place) => *place = Some(outcome),
            Work::Job(job, done) => {
                let scheduler = &mut self.scheduler;
                let control = &mut self.control;
                let now = port.node().now();
                let mut calls = Calls {
                    spanning: None,
                    principal,
                    blocked: &mut self.blocked,
                    port,
                    scheduler,
                    control,
                    entry: command,
                    now,
                };
                *done = job.answer(part, outcome, &mut calls);
                bytes = bytes.max(job.key_bytes());
            }
        }
        self.reply_bytes += bytes - std::mem::replace(&mut entry.reply_bytes, bytes);
    }

    /// Marks the last command as done: it waited for an offloaded task, and let no other run beside it.
    pub(crate) fn offloaded_task_done(&mut self) {
        if let Some(Work::Job(_, done)) = self.entries.back_mut().map(|entry| &mut entry.work) {
            *done = true;
        }
    }

    /// Takes the first command if its reply can be written.
    pub(crate) fn pop_done(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front_if(|entry| entry.done())?;
        if self.entries.is_empty() {
            self.entries.shrink_to(IDLE_CAPACITY);
        }
        self.first += 1;
        self.weight -= entry.weight;
        self.reply_bytes -= entry.reply_bytes;
        self.barriers -= usize::from(entry.barrier);
        Some(entry)
    }
}
