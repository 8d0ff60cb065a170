//! The input queue of the shard loop, bounded in bytes to apply backpressure to its producers.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_control::{Command, Plan};
use kvorum_core::{NodeId, Outcome, Reply, Request};
use kvorum_shard::Class;
use kvorum_storage::{MasterKey, ReadDone, WorkDone};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::sleep_until;

use crate::announcement::Announcement;
use crate::batcher::Batch;
use crate::clock::Clock;
use crate::protocol::{CallId, ConnectionId};
use crate::quarantine::Quarantine;

/// The interval of periodic work. Every second tick coincides with the Raft heartbeats.
pub(crate) const TICK: Duration = Duration::from_millis(200);

/// The most commands taken from the handles' channel at once.
const COMMAND_BATCH: usize = 256;

/// How often a turn lets others bring more before it begins.
const MAX_YIELDS: usize = 3;

/// Above this many bytes those who bring more wait until a turn has worked off what is there.
const CAPACITY_BYTES: usize = 64 << 20;
/// The limit for peer streams is higher, so that a flood of requests cannot shut out heartbeats.
const PEER_CAPACITY_BYTES: usize = 2 * CAPACITY_BYTES;

/// An input of the shard loop.
pub(crate) enum Arrival {
    /// A call of a session, and the number of its I/O thread.
    Call { thread: u8, connection: ConnectionId, call: CallId, request: Request },
    /// A call that must not be executed, because its blocked client has closed the connection.
    Cancelled { thread: u8, connection: ConnectionId, call: CallId },
    /// Calls of `Node` handles.
    Batches(Vec<Batch>),
    /// A read of what one node holds.
    ReadAt {
        client: Option<IpAddr>,
        node: NodeId,
        request: Request,
        answer: oneshot::Sender<Vec<Outcome<Reply>>>,
    },
    /// A frame of a peer.
    Frame { from: NodeId, epoch: u64, class: Class, body: Bytes },
    /// The streams with a process of a peer are complete.
    PeerUp { peer: NodeId, epoch: u64, process: u64 },
    /// The streams with a peer are lost.
    PeerDown { peer: NodeId },
    /// The log was written and synced, or could not be.
    Synced(SyncDone),
    /// How far the log is durable now.
    Durable(kvorum_shard::In),
    /// A disk read for a parked request is done.
    Read(ReadDone),
    /// A piece of background work is done.
    Worked(WorkDone),
    /// The broker has something to send, which the end of the turn does.
    Broker,
    /// A thread has stopped reading from its clients, and has written the replies to all their calls.
    SessionsClosed,
    /// The periodic timer, every [`TICK`].
    Tick,
    /// A message for the controller.
    Control(Control),
}

/// An input of the node controller.
pub(crate) enum Control {
    /// A node or gateway has sent a Hello and waits for the reply.
    Hello {
        announcement: Announcement,
        from: Option<IpAddr>,
        answer: oneshot::Sender<Announcement>,
    },
    /// Execute or plan an administrative command.
    Admin { command: Box<Command>, dry_run: bool, answer: oneshot::Sender<Outcome<Plan>> },
    /// A peer has answered this node's Hello, which may complete the bootstrap.
    HelloAnswered,
    /// Gossip has changed the state of a member.
    MembersChanged,
    /// Compare what this node holds with other replicas now.
    Repair { with: Option<NodeId>, answer: oneshot::Sender<Outcome<()>> },
    /// Read or drop records in quarantine.
    Quarantine(Quarantine),
    /// Replace the data key, or the master key with the first of these.
    Keys { masters: Option<Vec<MasterKey>>, answer: oneshot::Sender<Outcome<()>> },
    /// Transfer leadership, and reply when that is done.
    Leave { answer: oneshot::Sender<()> },
    /// Finish the pending requests and stop.
    Stop,
}

/// The result and duration of a WAL sync.
pub(crate) struct SyncDone {
    pub(crate) done: kvorum_storage::SyncDone,
    pub(crate) took: Duration,
}

impl Arrival {
    pub(crate) fn weight(&self) -> usize {
        match self {
            Arrival::Call { request, .. } => kvorum_driver::weight(request),
            Arrival::Batches(batches) => batches.iter().map(|batch| batch.weight).sum(),
            Arrival::Frame { body, .. } => body.len(),
            _ => 0,
        }
    }
}

/// The inputs of the next turn. Lives on the shard thread.
#[derive(Default)]
pub(crate) struct Inbox {
    arrivals: RefCell<Vec<Arrival>>,
    bytes: Cell<usize>,
    oldest: Cell<Option<Instant>>,
    filled: Notify,
    released: Notify,
}

impl Inbox {
    /// Adds an arrival for the next turn.
    pub(crate) fn push(&self, arrival: Arrival) {
        self.bytes.set(self.bytes.get() + arrival.weight());
        let mut arrivals = self.arrivals.borrow_mut();
        arrivals.push(arrival);
        if arrivals.len() == 1 {
            self.oldest.set(Some(Instant::now()));
            self.filled.notify_one();
        }
    }

    /// Forwards the commands of handles until the last handle is dropped.
    pub(crate) async fn forward_commands(self: Rc<Self>, mut commands: mpsc::Receiver<Arrival>) {
        let mut taken = Vec::with_capacity(COMMAND_BATCH);
        loop {
            self.capacity().await;
            if commands.recv_many(&mut taken, COMMAND_BATCH).await == 0 {
                return;
            }
            for command in taken.drain(..) {
                self.push(command);
            }
        }
    }

    /// Forwards the results of the WAL and maintenance threads, which bypass backpressure.
    pub(crate) async fn forward_completions(
        self: Rc<Self>,
        mut completions: mpsc::UnboundedReceiver<Arrival>,
    ) {
        while let Some(completion) = completions.recv().await {
            self.push(completion);
        }
    }

    /// Generates ticks. Those missed during a process pause collapse into one.
    pub(crate) async fn generate_ticks(self: Rc<Self>, clock: Clock) {
        loop {
            self.push(Arrival::Tick);
            sleep_until(clock.next(TICK).into()).await;
        }
    }

    /// Waits while too much lies here already.
    pub(crate) async fn capacity(&self) {
        while self.bytes.get() > CAPACITY_BYTES {
            self.released.notified().await;
        }
    }

    /// Waits until a peer's frame may be added.
    pub(crate) async fn peer_capacity(&self) {
        while self.bytes.get() > PEER_CAPACITY_BYTES {
            self.released.notified().await;
        }
    }

    /// Whether nothing has arrived.
    pub(crate) fn is_empty(&self) -> bool {
        self.arrivals.borrow().is_empty()
    }

    /// Lets connections and streams bring what they have, as long as that is more and more: while
    /// some are read, others become ready, and a turn costs less than two.
    pub(crate) async fn gather(&self) {
        let mut known = self.arrivals.borrow().len();
        for _ in 0..MAX_YIELDS {
            yield_now().await;
            let arrived = self.arrivals.borrow().len();
            if arrived == known {
                break;
            }
            known = arrived;
        }
    }

    /// Waits until something has arrived.
    pub(crate) async fn filled(&self) {
        while self.is_empty() {
            self.filled.notified().await;
        }
    }

    /// Takes everything, in the order of arrival, into the empty `into`. Returns when the oldest
    /// of it arrived. What was taken counts until it is released.
    pub(crate) fn take(&self, into: &mut Vec<Arrival>) -> Option<Instant> {
        std::mem::swap(&mut *self.arrivals.borrow_mut(), into);
        self.oldest.take()
    }

    /// So many bytes have been worked off.
    pub(crate) fn release(&self, bytes: usize) {
        let left = self.bytes.get().saturating_sub(bytes);
        let freed = left..self.bytes.replace(left);
        if freed.contains(&CAPACITY_BYTES) || freed.contains(&PEER_CAPACITY_BYTES) {
            self.released.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(bytes: usize) -> Arrival {
        let from = NodeId::new(2).unwrap();
        Arrival::Frame { from, epoch: 1, class: Class::Data, body: Bytes::from(vec![0; bytes]) }
    }

    #[test]
    fn a_request_weighs_more_than_its_key() {
        let request = Request {
            identity: kvorum_core::Identity::ANONYMOUS,
            keyspace: kvorum_core::KeyspaceId::DEFAULT,
            op: kvorum_core::Op::Delete { key: Bytes::from_static(b"k") },
            consistency: None,
            min_version: None,
            key: None,
            deadline: kvorum_core::Mono(0),
            layout_version: Request::CURRENT_LAYOUT,
        };
        let call = Arrival::Call {
            thread: 0,
            connection: ConnectionId::default(),
            call: CallId(1),
            request,
        };
        assert!(call.weight() >= size_of::<Arrival>(), "{}", size_of::<Arrival>());
    }

    #[tokio::test]
    async fn full_inbox_applies_backpressure_until_released() {
        let inbox = Inbox::default();
        inbox.push(frame(CAPACITY_BYTES));
        inbox.capacity().await;
        inbox.push(frame(1));
        let mut waiting = polled(inbox.capacity());
        assert!(!waiting.is_done());
        assert!(polled(inbox.peer_capacity()).is_done());
        let mut taken = Vec::new();
        assert!(inbox.take(&mut taken).is_some());
        assert!(inbox.is_empty() && taken.len() == 2);
        assert!(!waiting.is_done());
        inbox.release(1);
        assert!(waiting.is_done());
    }

    /// A future that is polled by hand.
    struct Polled<F>(std::pin::Pin<Box<F>>);

    fn polled<F: Future>(future: F) -> Polled<F> {
        Polled(Box::pin(future))
    }

    impl<F: Future> Polled<F> {
        fn is_done(&mut self) -> bool {
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            self.0.as_mut().poll(&mut context).is_ready()
        }
    }
}
