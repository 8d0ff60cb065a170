//! One connection: the client's bytes, the server's session, and that session's view of its node.

use std::cell::Cell;
use std::sync::Arc;

use bytes::BytesMut;
use kvorum_core::{Layout, Mono, Now, Request};
use kvorum_node::{CallId, Flow, NodeView, Port, Session, Status};

use super::model::{Command, Dialogue, Model};
use super::reply::Reply;
use crate::host::Host;
use crate::rng::Rng;

/// A connection that sends all its commands without waiting for a reply.
pub(super) struct Connection {
    pub(super) host: usize,
    pub(super) session: Box<dyn Session>,
    commands: Vec<Command>,
    replies: Vec<Reply>,
    unsent: BytesMut,
    /// What has arrived and the session has not consumed.
    input: BytesMut,
    /// The beginning of a reply.
    output: BytesMut,
    next_call: u64,
}

impl Connection {
    pub(super) fn new(
        host: usize,
        session: Box<dyn Session>,
        commands: Vec<Command>,
        model: &Model,
    ) -> Connection {
        let mut unsent = BytesMut::new();
        for arguments in commands.iter().map(|command| model.arguments(command)) {
            unsent.extend_from_slice(format!("*{}\r\n", arguments.len()).as_bytes());
            for argument in arguments {
                unsent
                    .extend_from_slice(format!("${}\r\n{argument}\r\n", argument.len()).as_bytes());
            }
        }
        Connection {
            host,
            session,
            commands,
            replies: Vec::new(),
            unsent,
            input: BytesMut::new(),
            output: BytesMut::new(),
            next_call: 0,
        }
    }

    /// The session's input with the next piece of the client's bytes, and whether more follow.
    pub(super) fn next_input(&mut self, rng: &mut Rng) -> (BytesMut, bool) {
        let left = self.unsent.len();
        let piece = if rng.permille(600) { left } else { 1 + rng.index(left) };
        let mut input = std::mem::take(&mut self.input);
        input.extend_from_slice(&self.unsent.split_to(piece.min(left)));
        (input, !self.unsent.is_empty())
    }

    /// Keeps what the session has left of its input.
    pub(super) fn keep_input(&mut self, input: BytesMut) {
        self.input = input;
    }

    /// Calls the session, and reads all that it writes.
    ///
    /// # Errors
    /// It closed the connection, or wrote something other than one reply per command.
    pub(super) fn run(
        &mut self,
        view: &View<'_>,
        calls: &mut Vec<(CallId, Request)>,
        call: impl FnOnce(&mut dyn Session, &mut Port<'_>) -> Flow,
    ) -> Result<(), String> {
        let port = &mut Port::new(view, &mut self.next_call, calls);
        let mut flow = call(&mut *self.session, port);
        while flow == Flow::Continue && !self.session.output().is_empty() {
            self.output.extend_from_slice(&self.session.output().split());
            flow = self.session.written(port);
        }
        while let Some(reply) = Reply::take(&mut self.output)? {
            self.replies.push(reply);
        }
        if flow != Flow::Continue || self.replies.len() > self.commands.len() {
            return Err(format!("{:?} got {:?} and {flow:?}", self.commands, self.replies));
        }
        Ok(())
    }

    pub(super) const fn is_answered(&self) -> bool {
        self.replies.len() == self.commands.len()
    }

    /// Describes the first command without a reply.
    pub(super) fn unanswered(&self) -> Option<String> {
        let command = self.commands.get(self.replies.len())?;
        Some(format!("host {} never replied to {command:?}", self.host))
    }

    pub(super) fn dialogue(&self) -> Dialogue<'_> {
        Dialogue { commands: &self.commands, replies: &self.replies }
    }
}

/// A simulated node as its sessions see it.
pub(super) struct View<'a> {
    pub(super) host: &'a Host,
    pub(super) mono: Mono,
    pub(super) max_value: usize,
    pub(super) waiters: &'a Cell<u64>,
}

impl NodeView for View<'_> {
    fn now(&self) -> Now {
        let time_base = self.host.shard().map(kvorum_shard::Shard::time_base).unwrap_or_default();
        time_base.convert(self.host.now(self.mono))
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        self.host.metadata.as_ref().map(|metadata| Arc::clone(&metadata.layout))
    }

    fn status(&self) -> Arc<Status> {
        Arc::new(Status::starting(self.host.id))
    }

    fn max_value(&self) -> usize {
        self.max_value
    }

    fn next_waiter(&self) -> u64 {
        // Apart from the numbers of the other clients' waiters.
        super::TICKETS + self.waiters.replace(self.waiters.get() + 1)
    }
}
