//! The handle by which front ends reach a node from any thread.

use kvorum_control::Pause;
use kvorum_core::CrossSlotLog;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use kvorum_control::{ClusterState, Command, Metadata};
use kvorum_core::{
    Error, Executed, Layout, Mono, NodeId, Now, Outcome, Reply, Request, RequestMemory, ScanLimit,
    Version,
};
use kvorum_replication::leaderless::quarantine::Discarded;
use kvorum_shard::{Broker, TimeBase};
use tokio::sync::{mpsc, oneshot, watch};

use crate::administer;
use crate::announcement::Announcement;
use crate::batcher::Batcher;
use crate::client_buffers::BufferShare;
use crate::clock::Clock;
use crate::cuts::{Cuts, Gate};
use crate::guard::Guard;
use crate::inbox::{Arrival, Control};
use crate::keys::{KeyChange, MasterKeySource};
use crate::options::Options;
use crate::protocol::{NodeView, PendingPlan};
use crate::quarantine::{Quarantine, QuarantinePage};
use crate::start_error::StartError;
use crate::status::Status;
use crate::traces::{SpanContext, Tracer};
use crate::watchdog::Watchdog;

/// How many batches may wait to be taken by the shard thread.
pub(crate) const QUEUED_BATCHES: usize = 4096;

/// A running node. Clones share it.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
}

/// State shared between the handles and the shard thread.
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    /// The shard's [`TimeBase`] as of its last turn.
    pub(crate) time_base: AtomicI64,
    pub(crate) commands: mpsc::Sender<Arrival>,
    pub(crate) watchdog: Watchdog,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) status: RwLock<Arc<Status>>,
    pub(crate) cluster: RwLock<Option<Arc<ClusterState>>>,
    /// How often `cluster` was replaced.
    pub(crate) cluster_generation: AtomicUsize,
    pub(crate) metadata: watch::Sender<Option<Arc<Metadata>>>,
    pub(crate) observer: Option<crate::MetadataObserver>,
    pub(crate) join_audit: OnceLock<JoinAudit>,
    pub(crate) max_value: usize,
    pub(crate) request_memory: RequestMemory,
    pub(crate) client_buffers: BufferShare,
    /// The connection limit of each port.
    pub(crate) max_connections: usize,
    pub(crate) peer_address: SocketAddr,
    pub(crate) master_key: Option<MasterKeySource>,
    /// The transport authentication method.
    pub(crate) guard: Guard,
    pub(crate) broker: Broker,
    pub(crate) cross_slot: CrossSlotLog,
    /// The ends of the [`Pause`] in the metadata, which every command looks at.
    pub(crate) pause: [AtomicU64; 2],
    pub(crate) cuts: Option<Cuts>,
    /// Set if requests are traced.
    pub(crate) tracer: Option<Tracer>,
    /// Why the shard thread has ended, once it has.
    pub(crate) ended: watch::Receiver<Option<Ending>>,
}

type JoinAudit = Box<dyn Fn(Option<IpAddr>, String) + Send + Sync>;

/// The exit result of a node: an error if it found that it must not serve.
pub(crate) type Ending = Result<(), StartError>;

impl Node {
    pub(crate) fn new(shared: Arc<Shared>) -> Node {
        Node { shared }
    }

    /// A way back to this node that does not keep it alive.
    pub fn downgrade(&self) -> impl Fn() -> Option<Node> + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || shared.upgrade().map(Node::new)
    }

    /// An empty share of the memory that `client_buffer_limit` bounds.
    #[must_use]
    pub fn buffer_share(&self) -> BufferShare {
        self.shared.client_buffers.sibling()
    }

    /// A number that changes whenever [`NodeView::cluster`] does.
    pub(crate) fn cluster_generation(&self) -> usize {
        self.shared.cluster_generation.load(Ordering::Acquire)
    }

    /// Runs one request.
    ///
    /// # Errors
    /// Those of the operation; a full queue is [`Error::Overloaded`].
    pub async fn run(&self, request: Request) -> Outcome<Reply> {
        self.run_all(vec![request]).await.pop().unwrap_or(Err(crate::STOPPING))
    }

    /// Runs several requests at once, entering the shard together. Answers are in the order of
    /// the requests.
    pub async fn run_all(&self, requests: Vec<Request>) -> Vec<Outcome<Reply>> {
        self.run_for(None, requests).await
    }

    /// As [`Node::run_all`], with the client's address for the slow log.
    pub async fn run_for(
        &self,
        client: Option<IpAddr>,
        requests: Vec<Request>,
    ) -> Vec<Outcome<Reply>> {
        if requests.is_empty() {
            return Vec::new();
        }
        let lost: Vec<Error> = requests.iter().map(lost).collect();
        let deadline = requests.iter().map(|request| request.deadline).max();
        let span = self.shared.tracer.as_ref().and_then(|_| SpanContext::current());
        let answered = match self.shared.batcher.push(requests, span, client) {
            Ok(answered) => answered,
            Err(error) => return vec![Err(error); lost.len()],
        };
        let is_overdue = || deadline <= Some(self.shared.clock.mono());
        match self.shared.watchdog.guard(answered, is_overdue).await {
            Some(Ok(outcomes)) => outcomes,
            _ => lost.into_iter().map(Err).collect(),
        }
    }

    /// Runs a read that the replica on `node` answers with what it holds itself, whatever the others
    /// do: for comparing replicas.
    ///
    /// # Errors
    /// Those of the read; [`Error::Invalid`] if that node holds no replica of the key,
    /// [`Error::Unavailable`] if it is not connected.
    pub async fn read_at(
        &self,
        client: Option<IpAddr>,
        node: NodeId,
        request: Request,
    ) -> Outcome<Reply> {
        let stopped = || Error::NotServing("stopped".into());
        let (answer, answered) = oneshot::channel();
        let command = Arrival::ReadAt { client, node, request, answer };
        let call = async {
            self.shared.commands.send(command).await.map_err(|_| stopped())?;
            answered
                .await
                .ok()
                .and_then(|mut answers| answers.pop())
                .unwrap_or_else(|| Err(stopped()))
        };
        self.shared.watchdog.guard_control(Executed::No, call).await
    }

    /// The present in cluster time. Deadlines and remaining TTLs are counted from it.
    #[must_use]
    pub fn now(&self) -> Now {
        self.shared.cluster_time(self.shared.clock.now())
    }

    /// The layout in force; nothing before the node knows its cluster.
    #[must_use]
    pub fn layout(&self) -> Option<Arc<Layout>> {
        let cluster = self.shared.cluster.read().unwrap_or_else(PoisonError::into_inner);
        cluster.as_ref().map(|cluster| Arc::clone(&cluster.metadata.layout))
    }

    /// Follows the metadata. It starts with the stored copy, and has a value before the node serves.
    #[must_use]
    pub fn metadata_changes(&self) -> watch::Receiver<Option<Arc<Metadata>>> {
        self.shared.metadata.subscribe()
    }

    /// Has `record` called with the source and outcome of each request to join through this node. It
    /// must not block. Only the first call has an effect.
    pub fn audit_joins(&self, record: impl Fn(Option<IpAddr>, String) + Send + Sync + 'static) {
        self.shared.join_audit.get_or_init(|| Box::new(record));
    }

    /// A snapshot of the node's state, at most a second old.
    #[must_use]
    pub fn status(&self) -> Arc<Status> {
        self.shared.status()
    }

    /// The longest value this node takes, in bytes.
    #[must_use]
    pub fn max_value(&self) -> usize {
        self.shared.max_value
    }

    /// Where the streams between nodes arrive.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.shared.peer_address
    }

    /// Compares what this node holds of eventual keyspaces with the other replicas now, and repairs
    /// what differs: with one node, or with all. Returns when that has begun; the [`Status`] tells what
    /// it comes to.
    ///
    /// # Errors
    /// [`Error::NotServing`] if the node does not know its cluster, or stops.
    pub async fn repair(&self, with: Option<NodeId>) -> Outcome<()> {
        let (answer, begun) = oneshot::channel();
        self.ask(Control::Repair { with, answer }, begun).await
    }

    /// The records in quarantine on this node from a version on; the first is there whatever its
    /// size.
    ///
    /// # Errors
    /// [`NotServing`](kvorum_core::Error::NotServing) if the node stops.
    pub async fn quarantined(&self, from: Version, limit: ScanLimit) -> Outcome<QuarantinePage> {
        let (answer, answered) = oneshot::channel();
        let wanted = Quarantine::Read { from, limit, answer };
        self.ask(Control::Quarantine(wanted), answered).await
    }

    /// Drops the records of these versions from quarantine on this node. Returns how many there
    /// were, when that is durable.
    ///
    /// # Errors
    /// [`NotServing`](kvorum_core::Error::NotServing) if the node does not know its cluster, or
    /// stops; [`Overloaded`](kvorum_core::Error::Overloaded). Some may have been dropped.
    pub async fn discard(&self, versions: RangeInclusive<Version>) -> Outcome<u64> {
        let mut total = 0;
        let mut rest = Some(versions);
        while let Some(versions) = rest {
            let last = *versions.end();
            let (answer, answered) = oneshot::channel();
            let wanted = Quarantine::Discard { versions, answer };
            let done = self.ask(Control::Quarantine(wanted), answered).await?;
            let Discarded { entries, next, .. } = done;
            total += entries as u64;
            rest = next.map(|next| next..=last);
        }
        Ok(total)
    }

    /// Has the shard thread do something, and waits for the answer.
    async fn ask<T>(
        &self,
        control: Control,
        answered: oneshot::Receiver<Outcome<T>>,
    ) -> Outcome<T> {
        let stopped = || Error::NotServing("stopped".into());
        let call = async {
            self.shared.commands.send(Arrival::Control(control)).await.map_err(|_| stopped())?;
            answered.await.unwrap_or(Err(Error::CoordinatorLost { executed: Executed::Unknown }))
        };
        self.shared.watchdog.guard_control(Executed::Unknown, call).await
    }

    /// Changes the keys of the data of this node. Returns when that has begun; the [`Status`] tells how
    /// far it is.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the data is not encrypted, if the source gives no master key or its
    /// first one is in use already, or while an earlier new data key is not in use everywhere; [`Error::NotServing`].
    pub async fn change_keys(&self, change: KeyChange) -> Outcome<()> {
        let source = self.shared.master_key.as_ref();
        let source =
            source.ok_or_else(|| Error::invalid("the data of this node is not encrypted"))?;
        let masters = match change {
            KeyChange::Rotate => None,
            KeyChange::Rewrap => Some(source.read().await.map_err(Error::invalid)?),
        };
        let (answer, begun) = oneshot::channel();
        self.ask(Control::Keys { masters, answer }, begun).await
    }

    /// Transfers leadership of this node's Raft groups before a stop, while it keeps serving.
    /// Returns when nothing more can be transferred, after a few seconds at the latest.
    pub async fn leave(&self) {
        let (answer, done) = oneshot::channel();
        if self.shared.commands.send(Arrival::Control(Control::Leave { answer })).await.is_ok() {
            // A node that has ended meanwhile leads nothing.
            let _ = done.await;
        }
    }

    /// Stops the node: takes no more requests, finishes the pending ones, syncs the log.
    pub async fn stop(&self) {
        // A full queue or an ended thread: waiting for the end is all that is left to do.
        let _ = self.shared.commands.send(Arrival::Control(Control::Stop)).await;
        // How it ends makes no difference to whoever wanted it to.
        let _ = self.ended().await;
    }

    /// Waits until the node has ended: because it was told to, or because it found out, while it
    /// was waiting for its peers, that it must not serve.
    ///
    /// # Errors
    /// [`StartError::Refused`] if its peers and its configuration contradict each other.
    pub async fn ended(&self) -> Result<(), StartError> {
        let mut ended = self.shared.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(ending) => ending.clone().unwrap_or(Ok(())),
            Err(_) => Err(StartError::Failed("the shard thread ended unexpectedly".to_owned())),
        }
    }

    /// The transport authentication method of its ports.
    #[must_use]
    pub fn guard(&self) -> &Guard {
        &self.shared.guard
    }

    /// Has the shard send what a session on the caller's thread has given the broker.
    pub fn flush_broker(&self) {
        if self.shared.broker.needs_turn() {
            // If the queue is full, a turn is due anyway.
            let _ = self.shared.commands.try_send(Arrival::Broker);
        }
    }

    /// The fault injection gate for a peer, if cuts are enabled.
    pub(crate) fn gate(&self, peer: NodeId) -> Option<Gate> {
        Some(Gate { cuts: self.shared.cuts.clone()?, peer })
    }

    pub(crate) async fn greet(
        &self,
        announcement: Announcement,
        from: Option<IpAddr>,
    ) -> Result<Announcement, String> {
        let gone = |_| "the node is starting or stopping".to_owned();
        let (answer, answered) = oneshot::channel();
        let command = Arrival::Control(Control::Hello { announcement, from, answer });
        self.shared.commands.send(command).await.map_err(|_| "the node is stopping".to_owned())?;
        answered.await.map_err(gone)
    }
}

impl NodeView for Node {
    fn pause(&self) -> Pause {
        let [writes_ms, all_ms] =
            self.shared.pause.each_ref().map(|end| end.load(Ordering::Relaxed));
        Pause { writes_ms, all_ms }
    }

    fn cross_slot(&self) -> Option<&CrossSlotLog> {
        Some(&self.shared.cross_slot)
    }

    fn read_on(
        &self,
        node: NodeId,
        request: Request,
    ) -> Pin<Box<dyn Future<Output = Outcome<Reply>> + Send + '_>> {
        Box::pin(self.read_at(None, node, request))
    }

    fn now(&self) -> Now {
        Node::now(self)
    }

    fn stopwatch(&self) -> Mono {
        Mono(0) + crate::clock::stopwatch()
    }

    fn script_stopwatch(&self) -> Option<fn() -> Duration> {
        Some(crate::clock::stopwatch)
    }

    fn clock_resolution(&self) -> Option<Duration> {
        Some(Duration::from_millis(1))
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        Node::layout(self)
    }

    fn status(&self) -> Arc<Status> {
        Node::status(self)
    }

    fn max_value(&self) -> usize {
        Node::max_value(self)
    }

    fn longest_value(&self) -> usize {
        self.shared.request_memory.max_value().max(self.shared.max_value)
    }

    fn request_memory(&self) -> RequestMemory {
        self.shared.request_memory.clone()
    }

    fn max_connections(&self) -> Option<usize> {
        Some(self.shared.max_connections)
    }

    fn cluster(&self) -> Option<Arc<ClusterState>> {
        self.shared.cluster()
    }

    fn broker(&self) -> Option<&Broker> {
        Some(&self.shared.broker)
    }

    fn administer(&self, command: Command, dry_run: bool) -> PendingPlan {
        let commands = self.shared.commands.clone();
        let call = administer::run(commands, command, dry_run);
        let executed = if dry_run { Executed::No } else { Executed::Unknown };
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.watchdog.guard_control(executed, call).await })
    }
}

impl Shared {
    /// Converts a reading of the machine's clocks to cluster time.
    pub(crate) fn cluster_time(&self, now: Now) -> Now {
        TimeBase(self.time_base.load(Ordering::Relaxed)).convert(now)
    }

    /// The status published last.
    pub(crate) fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the status.
    pub(crate) fn publish(&self, status: Status) {
        *self.status.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(status);
    }

    /// The metadata and reports published last.
    pub(crate) fn cluster(&self) -> Option<Arc<ClusterState>> {
        self.cluster.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Tells the observer of a new version of the metadata, and then those who follow it.
    pub(crate) fn publish_metadata(&self, metadata: &Arc<Metadata>) {
        let known = self.metadata.borrow().as_ref().map(|known| known.version());
        let is_new = known != Some(metadata.version());
        if let Some(observer) = self.observer.as_ref().filter(|_| is_new) {
            observer.0(self.status().id, metadata);
        }
        self.metadata.send_if_modified(|known| {
            *known = Some(Arc::clone(metadata));
            is_new
        });
    }

    /// Replaces them, and with them the layout.
    pub(crate) fn publish_cluster(&self, cluster: ClusterState) {
        let Pause { writes_ms, all_ms } = cluster.metadata.times.pause;
        for (end, end_ms) in self.pause.iter().zip([writes_ms, all_ms]) {
            end.store(end_ms, Ordering::Relaxed);
        }
        self.publish_metadata(&cluster.metadata);
        *self.cluster.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(cluster));
        self.cluster_generation.fetch_add(1, Ordering::Release);
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = self.status();
        f.debug_struct("Node").field("id", &status.id).field("serving", &status.serving).finish()
    }
}

/// The error for a request that is unanswered when the shard thread ends or is stuck.
fn lost(request: &Request) -> Error {
    let executed = if request.op.is_write() { Executed::Unknown } else { Executed::No };
    Error::CoordinatorLost { executed }
}

/// The status of a node that has only just begun.
pub(crate) fn first_status(options: &Options, started_s: u64) -> Status {
    Status {
        started_s,
        engine: options.engine,
        index_limit_bytes: options.index_limit_bytes,
        ..Status::starting(options.id)
    }
}
