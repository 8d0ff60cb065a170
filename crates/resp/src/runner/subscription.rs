//! A session that holds one pub/sub subscription for another front end.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_auth::Author;
use kvorum_core::Executed;
use kvorum_node::{
    BufferShare, CommandFailure, Flow, NodeView, OffloadedTask, Port, Session as _, Topic,
    TopicKind,
};
use tokio::sync::Notify;

use super::{CommandRunner, encode, split_error};
use crate::confirmation::Signal;
use crate::server::Server;
use crate::session::Session;
use crate::subscriptions::MIN_MAILBOX;

/// A subscription, which ends when it is dropped. Like every session, it stays on one thread.
pub struct Subscription<'a> {
    node: &'a dyn NodeView,
    session: Session,
    woken: Arc<Signal>,
    task: Option<OffloadedTask>,
    server: Arc<Server>,
    share: BufferShare,
    /// The length of the last replies, which the caller holds until it asks for more.
    unread: usize,
}

impl CommandRunner {
    /// Starts a subscription. The caller must end it if the user's permissions change.
    ///
    /// # Errors
    /// The user's connection quota is exhausted. A refusal of the topic comes from
    /// [`Subscription::receive`].
    pub fn subscribe<'a>(
        &self,
        author: Author,
        topic: Topic,
        share: BufferShare,
        node: &'a dyn NodeView,
    ) -> Result<Subscription<'a>, CommandFailure> {
        let command = match topic.kind {
            TopicKind::Channel => "SUBSCRIBE",
            TopicKind::Pattern => "PSUBSCRIBE",
            TopicKind::Shard => "SSUBSCRIBE",
        };
        let unspecified = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0);
        let address = author.from.map_or(unspecified, |ip| SocketAddr::new(ip, 0));
        let mut session = Session::new(Arc::clone(&self.server), address, None);
        session
            .connect_as(author.identity.clone())
            .map_err(|error| CommandRunner::failure(&error))?;
        let woken = Arc::new(Signal(Notify::new()));
        session.attach(Arc::clone(&woken).into(), unspecified);
        let mut input = encode(vec![command.into(), topic.name]);
        let mut subscription = Subscription {
            node,
            session,
            woken,
            task: None,
            server: Arc::clone(&self.server),
            share,
            unread: 0,
        };
        subscription
            .step(|session, port| session.execute_as(author.identity, None, &mut input, port))
            .map_err(|error| CommandFailure::new(error.code, &error.text, Executed::No))?;
        Ok(subscription)
    }
}

impl Subscription<'_> {
    /// Waits for whole RESP2 replies: first the confirmation, then messages. It is cancel safe.
    /// `None` once the session is closed, by `CLIENT KILL` or because it has fallen behind.
    ///
    /// # Errors
    /// The refusal of the subscription.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, CommandFailure> {
        self.unread = 0;
        while self.deliver() {
            let mut replies = BytesMut::new();
            while !self.session.output().is_empty() {
                replies.unsplit(self.session.output().split());
            }
            if let Some(line) = replies.strip_prefix(b"-") {
                let (code, text) = split_error(line);
                return Err(CommandFailure::new(code, &text, Executed::No));
            }
            if !replies.is_empty() {
                self.unread = replies.len();
                return Ok(Some(replies.freeze()));
            }
            if let Some(task) = self.session.offloaded_task() {
                self.task = Some(task.into_future());
            }
            if let Some(task) = &mut self.task {
                task.await;
                self.task = None;
                self.step(Session::offloaded_task_done);
            } else {
                self.woken.0.notified().await;
            }
        }
        Ok(None)
    }

    /// Accounts for the backlog while the client is not reading. Returns when the subscription must
    /// be dropped. It is cancel safe.
    pub async fn evicted(&mut self) {
        while self.deliver() {
            self.woken.0.notified().await;
        }
    }

    /// Moves messages to the session's output and updates its share of the client buffers. While
    /// they are full, only a short backlog may wait behind a full output. False if it must end.
    fn deliver(&mut self) -> bool {
        if self.step(Session::woken) != Flow::Continue {
            return false;
        }
        let backlog = self.session.buffered_bytes();
        self.share.resize(backlog + self.session.output().len() + self.unread);
        if backlog <= MIN_MAILBOX || !self.session.output_is_full() || !self.share.is_full() {
            return true;
        }
        self.server.meters.slow_subscriber();
        tracing::warn!(
            "client_buffer_limit is reached: disconnecting an HTTP subscriber with {backlog} unread bytes"
        );
        false
    }

    /// A subscriber submits no request, so the port's calls stay empty.
    fn step<T>(&mut self, step: impl FnOnce(&mut Session, &mut Port<'_>) -> T) -> T {
        step(&mut self.session, &mut Port::new(self.node, &mut 0, &mut Vec::new()))
    }
}

impl fmt::Debug for Subscription<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Subscription")
    }
}
