//! Wire protocols that run on the shard thread or on its I/O threads.
//!
//! A protocol (RESP) is implemented in another crate and driven here: bytes in, calls to the shard,
//! bytes out. Sessions do no I/O themselves, and each stays on one thread.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kvorum_control::{ClusterState, Command, Plan};
use kvorum_core::{Error, Layout, Mono, NodeId, Now, Outcome, Reply, Request, RequestMemory};
use kvorum_shard::Broker;
use kvorum_tls::UserCertificate;

use crate::status::Status;

/// The outcome of every request once the node is about to close its connections.
pub const STOPPING: Error = Error::NotServing(std::borrow::Cow::Borrowed("stopping"));

/// A wire protocol with a listener of its own.
pub trait Protocol: Send + 'static {
    /// Its name in metrics and logs.
    fn name(&self) -> &'static str;

    /// The bytes sent to a client over the connection limit.
    fn refusal(&self) -> &'static [u8];

    /// Where the listener counts those clients. It is asked for once.
    fn refusal_count(&self) -> Arc<AtomicU64> {
        Arc::default()
    }

    /// A session for a new connection. `user` is the client's certificate, if it has shown one.
    fn open(&mut self, client: SocketAddr, user: Option<UserCertificate>) -> Box<dyn Session>;

    /// Its work that belongs to no connection. It is asked for once.
    fn background(&self) -> Option<Box<dyn Background>> {
        None
    }
}

/// A protocol's work that belongs to no connection. Like a session, it does no I/O itself.
pub trait Background {
    /// Does what is due, and returns the longest time until the next call. It is also called after
    /// [`Background::complete`], after a change of the metadata, and when `waker` is woken.
    fn run(&mut self, port: &mut Port<'_>, broker: Option<&Broker>, waker: &Waker) -> Duration;

    /// Takes the answer to a call.
    fn complete(&mut self, call: CallId, outcome: Outcome<Reply>, port: &mut Port<'_>);
}

/// Work that a session awaits off the shard thread, such as verifying a password.
pub type OffloadedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// What a session waits for, apart from its calls.
pub enum Offload {
    /// A pause.
    Sleep(Duration),
    /// A task.
    Task(OffloadedTask),
}

impl IntoFuture for Offload {
    type Output = ();
    type IntoFuture = OffloadedTask;

    fn into_future(self) -> OffloadedTask {
        match self {
            Offload::Sleep(pause) => Box::pin(async move { tokio::time::sleep(pause).await }),
            Offload::Task(task) => task,
        }
    }
}

/// The result of [`NodeView::administer`].
pub type PendingPlan = Pin<Box<dyn Future<Output = Outcome<Plan>> + Send>>;

/// The state of one connection.
pub trait Session {
    /// The first call. Waking `waker`, from any thread, leads to [`Session::woken`]. `local` is the
    /// address that the client has connected to.
    fn attach(&mut self, _waker: Waker, _local: SocketAddr) {}

    /// Tells that the waker of [`Session::attach`] was woken; may submit calls.
    fn woken(&mut self, _port: &mut Port<'_>) -> Flow {
        Flow::Continue
    }

    /// Tells, exactly once, that the client has stopped sending or the connection ends. May submit
    /// calls, which are answered only while the connection lasts.
    fn disconnected(&mut self, _port: &mut Port<'_>) -> Flow {
        Flow::Continue
    }

    /// Takes what has arrived so far, consumes the complete commands of it, and submits their
    /// calls. What is left in `input` is offered again together with the next bytes; a session
    /// that holds complete commands back keeps them itself and goes on in [`Session::complete`].
    fn receive(&mut self, input: &mut BytesMut, port: &mut Port<'_>) -> Flow;

    /// Takes the answer to a call submitted earlier; may submit further calls.
    fn complete(&mut self, call: CallId, outcome: Outcome<Reply>, port: &mut Port<'_>) -> Flow;

    /// Whether it waits in a call that [`Session::disconnected`] would cancel.
    fn is_blocked(&self) -> bool {
        false
    }

    /// Tells that its calls so far are queued, ahead of any that a session makes from now on.
    fn submitted(&mut self) {}

    /// The bytes to be written; the driver drains it at the end of each turn, with one write.
    /// What the socket does not take stays in it.
    fn output(&mut self) -> &mut BytesMut;

    /// Counts bytes that the driver has taken from the output.
    fn count_output(&mut self, _bytes: usize) {}

    /// Tells that output has been written, so that a session that held commands back until its
    /// client reads goes on; may submit further calls.
    fn written(&mut self, port: &mut Port<'_>) -> Flow;

    /// Bytes of requests that wait for answers: above one mebibyte the driver stops reading.
    fn pending_bytes(&self) -> usize;

    /// Bytes that it holds besides its output. Both count against the node's client buffer limit.
    fn buffered_bytes(&self) -> usize {
        0
    }

    /// Whether it executes nothing until its client reads, and buffers input meanwhile. The driver
    /// then reads on regardless of [`Session::pending_bytes`], up to the client buffer limit.
    fn buffers_input(&self) -> bool {
        false
    }

    /// The client does not read and the node is over its client buffer limit: the session must
    /// discard buffered and future input.
    fn overflow(&mut self, _limit: usize, _port: &mut Port<'_>) -> Flow {
        Flow::Close
    }

    /// Whether it has closed in the middle of a pipeline. The driver then discards input until the
    /// client closes too, so that no reset destroys the last replies.
    fn drains_input(&self) -> bool {
        false
    }

    /// Work to run off the shard thread, one task at a time. Polled after each of the other calls.
    fn offloaded_task(&mut self) -> Option<Offload> {
        None
    }

    /// Tells that the offloaded task is done; may submit calls.
    fn offloaded_task_done(&mut self, _port: &mut Port<'_>) -> Flow {
        Flow::Continue
    }

    /// How long after its beginning the connection is closed if nothing changes; nothing for a
    /// client that may stay.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    /// The bytes of replies that count against the node's memory for large requests.
    fn reserved_bytes(&self) -> usize {
        0
    }

    /// Whether [`Session::idle_timeout`] may begin without any event, because others need its memory.
    fn holds_unfinished(&self) -> bool {
        false
    }

    /// How long the connection may now be idle, or nearly so, before it is closed.
    fn idle_timeout(&self) -> Option<Duration> {
        None
    }
}

/// Whether to keep the connection open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// It goes on.
    Continue,
    /// It is closed as soon as the output has been written.
    Close,
    /// It is closed at once, and unwritten output is discarded.
    Abort,
}

slotmap::new_key_type! {
    /// An open client connection. The id of a closed one never resolves to a new one.
    pub(crate) struct ConnectionId;
}

/// Identifies a call within its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// A session's read-only view of its node. A trait, so that sessions can be tested without one.
pub trait NodeView {
    /// The present time: deadlines of requests are counted from it.
    fn now(&self) -> Now;

    /// A clock for measuring work. Unlike [`Self::now`], it advances within a turn.
    fn stopwatch(&self) -> Mono {
        self.now().mono
    }

    /// A sleep after which [`Now::wall_ms`] has advanced; `None` if sleeping does not advance it.
    fn clock_resolution(&self) -> Option<Duration> {
        None
    }

    /// The same clock as a function, which limits the time of a script. Without it, only the
    /// script's instructions count.
    fn script_stopwatch(&self) -> Option<fn() -> Duration> {
        None
    }

    /// The layout in force; nothing before the node knows its cluster.
    fn layout(&self) -> Option<Arc<Layout>>;

    /// A snapshot of the node's state, at most a second old.
    fn status(&self) -> Arc<Status>;

    /// The longest value that the node stores as one record, in bytes.
    fn max_value(&self) -> usize;

    /// The longest value that any keyspace takes.
    fn longest_value(&self) -> usize {
        self.max_value()
    }

    /// The budget for large requests.
    fn request_memory(&self) -> RequestMemory {
        RequestMemory::NONE
    }

    /// The connection limit of each port, if there are ports.
    fn max_connections(&self) -> Option<usize> {
        None
    }

    /// The metadata and the reports of the nodes; nothing before the node knows its cluster.
    fn cluster(&self) -> Option<Arc<ClusterState>> {
        None
    }

    /// Executes an administrative command, or only plans it. On success this node runs the new
    /// metadata. The caller checks permissions.
    fn administer(&self, _command: Command, _dry_run: bool) -> PendingPlan {
        Box::pin(async { Err(Error::NotServing("it has no control plane".into())) })
    }

    /// A view that an offloaded task can keep, and that follows later changes.
    fn detach(&self) -> Option<Arc<dyn NodeView + Send + Sync>> {
        None
    }

    /// The last CLIENT PAUSE in the cluster.
    fn pause(&self) -> kvorum_control::Pause {
        kvorum_control::Pause::default()
    }

    /// Where the requests are noted that a split would change.
    fn cross_slot(&self) -> Option<&kvorum_core::CrossSlotLog> {
        None
    }

    /// See [`Node::read_at`](crate::Node::read_at). Only a [detached](Self::detach) view can ask.
    fn read_on(
        &self,
        _node: NodeId,
        _request: Request,
    ) -> Pin<Box<dyn Future<Output = Outcome<Reply>> + Send + '_>> {
        Box::pin(async { Err(Error::NotServing("it cannot ask a replica".into())) })
    }

    /// The id of this node or gateway.
    fn id(&self) -> NodeId {
        self.status().id
    }

    /// A number for a blocking command that no other one of this node has. Counting up from the time
    /// keeps numbers unique across restarts.
    fn next_waiter(&self) -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        NEXT.fetch_max(self.now().wall_ms << 16, Ordering::Relaxed);
        NEXT.fetch_add(1, Ordering::Relaxed)
    }

    /// Pub/sub and the script cache; only for sessions.
    fn broker(&self) -> Option<&Broker> {
        None
    }

    /// The source of a cached script, by its SHA-1 in lower-case hex.
    fn script(&self, sha: &[u8]) -> Option<Bytes> {
        self.broker()?.script(sha)
    }

    /// Caches the script of an EVAL here, and soon on the other nodes.
    fn cache_script(&self, sha: Bytes, source: Bytes) {
        if let Some(broker) = self.broker() {
            broker.cache_script(&sha, &source, false, self.now());
        }
    }

    /// Whether all connections together buffer more than the client buffer limit.
    fn client_buffers_are_full(&self) -> bool {
        false
    }
}

/// The context through which a session submits requests.
pub struct Port<'a> {
    pub(crate) node: &'a dyn NodeView,
    pub(crate) next_call: &'a mut u64,
    pub(crate) calls: &'a mut Vec<(CallId, Request)>,
}

impl<'a> Port<'a> {
    /// A port that collects calls in `calls`, numbered from `next_call` on; numbers only rise
    /// within a session.
    pub fn new(
        node: &'a dyn NodeView,
        next_call: &'a mut u64,
        calls: &'a mut Vec<(CallId, Request)>,
    ) -> Port<'a> {
        Port { node, next_call, calls }
    }

    /// Submits a request; [`Session::complete`] gets its answer, exactly once.
    pub fn submit(&mut self, request: Request) -> CallId {
        let call = CallId(*self.next_call);
        *self.next_call += 1;
        self.calls.push((call, request));
        call
    }

    /// The node, for time, layout and status.
    #[must_use]
    pub fn node(&self) -> &'a dyn NodeView {
        self.node
    }
}
