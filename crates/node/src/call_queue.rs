//! The way of a session's calls to the shard loop.
//!
//! All I/O threads share one queue, so that calls keep the order in which they were made, also across
//! connections. Only the wake-up of the shard thread waits for the end of a poll.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::hangups::{Client, Poller, Token, Waiters};
use crate::inbox::{Arrival, Inbox};
use crate::protocol::ConnectionId;

/// Above this many bytes the I/O threads stop reading.
const CAPACITY_BYTES: usize = 16 << 20;

/// The calls of the I/O threads that the shard thread has yet to take.
pub(crate) struct CallQueue {
    queued: Mutex<Queued>,
    is_full: AtomicBool,
    filled: Notify,
    released: Notify,
    /// The sockets of the clients that have used a blocking command.
    hangups: Poller,
}

#[derive(Default)]
struct Queued {
    arrivals: Vec<Arrival>,
    bytes: usize,
    /// The blocked clients that have disconnected.
    disconnected: BTreeSet<Client>,
    waiters: Waiters,
}

/// Where the sessions of one thread put their calls.
#[derive(Clone)]
pub(crate) enum CallSender {
    /// They run on the shard thread.
    Inline(Rc<Inbox>),
    /// They run on an I/O thread, which answers `pending` with [`CallQueue::wake`].
    Queued { queue: Arc<CallQueue>, pending: Rc<Notify> },
}

impl CallQueue {
    pub(crate) fn new() -> io::Result<CallQueue> {
        Ok(CallQueue {
            queued: Mutex::default(),
            is_full: AtomicBool::new(false),
            filled: Notify::new(),
            released: Notify::new(),
            hangups: Poller::new()?,
        })
    }

    /// Has the shard thread take the calls.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Moves the calls to the inbox whenever it is woken. Runs on the shard thread.
    pub(crate) async fn forward(self: Arc<Self>, inbox: Rc<Inbox>) {
        let mut batch = Vec::new();
        loop {
            self.filled.notified().await;
            inbox.capacity().await;
            self.take(&mut batch);
            self.expedite_cancellations(&mut batch);
            batch.drain(..).for_each(|arrival| inbox.push(arrival));
        }
    }

    fn take(&self, batch: &mut Vec<Arrival>) {
        let mut queued = self.lock();
        std::mem::swap(&mut queued.arrivals, batch);
        if std::mem::take(&mut queued.bytes) > CAPACITY_BYTES {
            self.is_full.store(false, Ordering::SeqCst);
            self.released.notify_waiters();
        }
    }

    /// Puts the calls of disconnected clients first, including those queued since `batch` was taken. They
    /// are followed by the cancellations that their sessions have yet to send.
    fn expedite_cancellations(&self, batch: &mut Vec<Arrival>) {
        // A socket leaves the poller only after its client has entered `disconnected`.
        let closed = self.hangups.closed();
        let mut queued = self.lock();
        let (mut disconnected, cancellations): (BTreeSet<_>, Vec<_>) =
            closed.into_iter().filter_map(|token| queued.waiters.cancel(token)).unzip();
        disconnected.append(&mut queued.disconnected);
        if disconnected.is_empty() {
            return;
        }
        let is_urgent = |arrival: &Arrival| match arrival {
            Arrival::Call { thread, connection, .. } => {
                disconnected.contains(&(*thread, *connection))
            }
            _ => false,
        };
        batch.extend(queued.arrivals.extract_if(.., |arrival| is_urgent(arrival)));
        drop(queued);
        batch.sort_by_key(|arrival| !is_urgent(arrival));
        let urgent = batch.partition_point(is_urgent);
        batch.splice(urgent..urgent, cancellations);
    }

    fn extend(&self, watched: Option<Token>, arrivals: impl IntoIterator<Item = Arrival>) {
        let mut queued = self.lock();
        for mut arrival in arrivals {
            if let Some(token) = watched {
                arrival = queued.waiters.admit(token, arrival);
            }
            // A turn is due already.
            if matches!(arrival, Arrival::Broker) && !queued.arrivals.is_empty() {
                continue;
            }
            queued.bytes += arrival.weight();
            queued.arrivals.push(arrival);
        }
        if queued.bytes > CAPACITY_BYTES {
            self.is_full.store(true, Ordering::SeqCst);
        }
    }

    async fn capacity(&self) {
        while self.is_full.load(Ordering::SeqCst) {
            // It is created before the second check, so that no release is missed.
            let released = pin!(self.released.notified());
            if self.is_full.load(Ordering::SeqCst) {
                released.await;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queued> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CallSender {
    /// Queues arrivals. Those of a watched client come with its token.
    pub(crate) fn send(&self, watched: Option<Token>, arrivals: impl IntoIterator<Item = Arrival>) {
        match self {
            CallSender::Inline(inbox) => {
                arrivals.into_iter().for_each(|arrival| inbox.push(arrival));
            }
            CallSender::Queued { queue, pending } => {
                queue.extend(watched, arrivals);
                pending.notify_one();
            }
        }
    }

    /// Has the shard thread cancel the waits of this socket's client once it is closed.
    pub(crate) fn watch(&self, socket: &TcpStream) -> Option<Token> {
        let CallSender::Queued { queue, .. } = self else { return None };
        let watched = queue.hangups.add(socket);
        watched.inspect_err(|error| tracing::warn!(%error, "cannot watch a blocked client")).ok()
    }

    /// Tells that a watched client is no longer blocked.
    pub(crate) fn end_wait(&self, token: Token) {
        if let CallSender::Queued { queue, .. } = self {
            let waiters = &mut queue.lock().waiters;
            if !waiters.is_cancelled(token) {
                waiters.remove(token);
            }
        }
    }

    /// Tells that the session of a watched socket knows of its disconnect.
    pub(crate) fn unwatch(&self, socket: &TcpStream, token: Token) {
        if let CallSender::Queued { queue, .. } = self {
            queue.hangups.remove(socket);
            queue.lock().waiters.remove(token);
        }
    }

    /// Lets the calls of a blocked client overtake all others. They are only its wait and the cancellation of that.
    pub(crate) fn expedite(&self, thread: u8, connection: ConnectionId) {
        if let CallSender::Queued { queue, .. } = self {
            queue.lock().disconnected.insert((thread, connection));
        }
    }

    /// Has the shard loop take a turn for the broker.
    pub(crate) fn request_turn(&self) {
        if !self.is_flush_due() {
            self.send(None, [Arrival::Broker]);
        }
    }

    /// Whether a turn is about to flush the connections of this thread.
    pub(crate) fn is_flush_due(&self) -> bool {
        matches!(self, CallSender::Inline(inbox) if !inbox.is_empty())
    }

    /// Waits while too many calls are queued.
    pub(crate) async fn capacity(&self) {
        match self {
            CallSender::Inline(inbox) => inbox.capacity().await,
            CallSender::Queued { queue, .. } => queue.capacity().await,
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::time::Duration;

    use kvorum_core::{
        Action, Command, Identity, KeyspaceId, Mono, NodeId, Op, Request, Step, Txn, Wait, WaiterId,
    };
    use tokio::net::TcpListener;

    use super::*;
    use crate::protocol::CallId;

    fn call(thread: u8, wait: Option<Wait>) -> Arrival {
        let action = Action::Command(Arc::new(Command { wait, ..Command::default() }));
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op: Op::Txn(Txn::always(Step::new(Command::NO_KEY, action))),
            consistency: None,
            min_version: None,
            key: None,
            deadline: Mono(0),
            layout_version: Request::CURRENT_LAYOUT,
        };
        Arrival::Call { thread, connection: ConnectionId::default(), call: CallId(1), request }
    }

    /// What the shard thread gets next.
    fn forwarded(queue: &CallQueue) -> Vec<&'static str> {
        let mut batch = Vec::new();
        queue.take(&mut batch);
        queue.expedite_cancellations(&mut batch);
        let name = |arrival| match arrival {
            Arrival::Call { thread: 1, .. } => "push",
            Arrival::Call { request: Request { op: Op::Txn(txn), .. }, .. } => {
                txn.unblocks().map_or("wait", |_| "unblock")
            }
            Arrival::Cancelled { .. } => "cancelled",
            _ => "other",
        };
        batch.into_iter().map(name).collect()
    }

    #[tokio::test]
    async fn closed_client_is_unblocked_without_its_thread() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let queue = CallQueue::new().unwrap();
        let token = queue.hangups.add(&socket).ok();
        let waiter = WaiterId { node: NodeId::FIRST, number: 1 };
        let wait = Some(Wait { waiter, since_ms: 0, duration: Duration::ZERO, renews: true });
        queue.extend(token, [call(0, wait)]);
        assert_eq!(forwarded(&queue), ["wait"]);
        drop(listener.accept().await.unwrap());
        socket.readable().await.unwrap();
        queue.extend(None, [call(1, None)]);
        queue.extend(token, [call(0, wait)]);
        assert_eq!(forwarded(&queue), ["wait", "unblock", "push"]);
        queue.extend(token, [call(0, wait), call(0, None)]);
        assert_eq!(forwarded(&queue), ["cancelled", "cancelled"]);
    }
}
