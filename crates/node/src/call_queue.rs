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

use crate::hangups::Hangups;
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
    hangups: Hangups,
}

#[derive(Default)]
struct Queued {
    arrivals: Vec<Arrival>,
    bytes: usize,
    /// The blocked clients that have disconnected, by thread and connection.
    disconnected: BTreeSet<(u8, ConnectionId)>,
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
            hangups: Hangups::new()?,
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
            self.hangups.settle().await;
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

    /// Puts the calls of disconnected clients first, including those queued since `batch` was taken.
    fn expedite_cancellations(&self, batch: &mut Vec<Arrival>) {
        let mut queued = self.lock();
        let disconnected = std::mem::take(&mut queued.disconnected);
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
    }

    fn extend(&self, arrivals: impl IntoIterator<Item = Arrival>) {
        let mut queued = self.lock();
        for arrival in arrivals {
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
    pub(crate) fn send(&self, arrivals: impl IntoIterator<Item = Arrival>) {
        match self {
            CallSender::Inline(inbox) => {
                arrivals.into_iter().for_each(|arrival| inbox.push(arrival));
            }
            CallSender::Queued { queue, pending } => {
                queue.extend(arrivals);
                pending.notify_one();
            }
        }
    }

    /// Once this socket is closed, other calls wait for [`CallSender::unwatch`].
    pub(crate) fn watch(&self, socket: &TcpStream) {
        if let CallSender::Queued { queue, .. } = self {
            queue.hangups.watch(socket);
        }
    }

    /// Tells that the session of a watched socket knows of its disconnect.
    pub(crate) fn unwatch(&self, socket: &TcpStream) {
        if let CallSender::Queued { queue, .. } = self {
            queue.hangups.forget(socket);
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
            self.send([Arrival::Broker]);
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
