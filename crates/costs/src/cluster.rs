//! Three real drivers with their disks in memory, a simulated clock, and a network that loses nothing.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use kvorum_cluster::placement::{BootstrapOptions, initial_layout};
use kvorum_control::{ClusterState, Command, FunctionChange, NodeInfo, Policy};
use kvorum_core::format::FEATURE_LEVELS;
use kvorum_core::{
    Hlc, KeyspaceId, Layout, Mono, NodeId, Now, Outcome, Reply, Request, RequestMemory, limits,
};
use kvorum_driver::{
    BootstrapState, Config, Driver, Findings, QueuedRequest, ReceivedFrame, SealedFrame, Stored,
};
use kvorum_node::{NodeView, Status};
use kvorum_replication::Ticket;
use kvorum_shard::{Broker, In, Out, Shard};
use kvorum_storage::{MemDisk, Seed, Store};

use crate::callgrind::uncounted;

const NODES: u32 = 3;
const SEGMENT_BYTES: u32 = 16 << 20;
/// The time of a round, in which each node takes one turn.
const ROUND: Duration = Duration::from_micros(50);
/// The wall clock at the start.
const EPOCH_MS: u64 = 1_800_000_000_000;

/// A call of a connection.
#[derive(Debug)]
pub(crate) struct Caller {
    connection: usize,
    ticket: Ticket,
}

impl kvorum_driver::Caller for Caller {
    fn connection(&self) -> Option<u64> {
        Some(self.connection as u64)
    }
}

pub(crate) struct Cluster {
    nodes: Vec<Node>,
    /// The replies that nobody has taken yet.
    pub(crate) replies: Vec<(Ticket, Outcome<Reply>)>,
}

pub(crate) struct Node {
    id: NodeId,
    driver: Driver<Caller>,
    state: BootstrapState,
    cluster: Option<Arc<ClusterState>>,
    now: Now,
}

impl Cluster {
    /// A new cluster with the default layout, once its leaders are elected.
    pub(crate) fn start() -> Result<Cluster> {
        let ids = Vec::from_iter((1..=NODES).filter_map(NodeId::new));
        let layout = initial_layout(&ids, &BootstrapOptions::default())?;
        let nodes = ids.iter().map(|id| Node::start(*id, &layout)).collect::<Result<_>>()?;
        let mut cluster = Cluster { nodes, replies: Vec::new() };
        for _ in 0..10 {
            cluster.exchange_hellos()?;
            cluster.pass(Duration::from_millis(10))?;
        }
        let nonces = cluster.nodes.iter().map(|node| (node.id, node.state.candidate().nonce));
        let nonces = Vec::from_iter(nonces);
        for Node { id, driver, state, now, .. } in &mut cluster.nodes {
            ensure!(driver.shard().is_some(), "node {id} does not serve");
            for (peer, nonce) in nonces.iter().filter(|(peer, _)| peer != id) {
                driver.peer_up(*now, state, *peer, *nonce);
            }
        }
        for _ in 0..500 {
            cluster.pass(Duration::from_millis(10))?;
        }
        Ok(cluster)
    }

    fn exchange_hellos(&mut self) -> Result<()> {
        for to in Vec::from_iter(self.nodes.iter().map(|node| node.id)) {
            let hello = |node: &Node| {
                Some(node.state.core()?.hello(Some(to), node.driver.durable(), Hlc::default()))
            };
            let hellos = self.nodes.iter().filter(|node| node.id != to).filter_map(hello);
            let hellos = Vec::from_iter(hellos);
            let node = self.node_mut(to)?;
            let core = node.state.core_mut().context("a node has no proposal")?;
            hellos.iter().try_for_each(|hello| core.receive(hello, node.now.mono))?;
        }
        Ok(())
    }

    /// Lets some time pass, with the periodic and background work that commands do not cause.
    fn pass(&mut self, time: Duration) -> Result<()> {
        for node in &mut self.nodes {
            node.advance(time);
            node.driver.advance_bootstrap(node.now, &mut node.state, Findings::default());
            node.driver.tick(node.now, &mut node.state);
            while let Some(work) = node.driver.maintain(node.now.mono) {
                node.driver.store_mut().work_done(work.run());
            }
            let frame = node.driver.seal_if_idle();
            frame.map_or(Ok(()), |frame| node.sync(frame))?;
        }
        self.round()
    }

    /// Each node takes a turn, and its frames arrive at once.
    pub(crate) fn round(&mut self) -> Result<()> {
        for from in (1..=NODES).filter_map(NodeId::new) {
            let node = self.node_mut(from)?;
            node.turn()?;
            let arrived = node.now.mono;
            let Some(mut outputs) = node.driver.take_outputs()? else { continue };
            for output in outputs.drain(..) {
                match output {
                    Out::Reply { ticket, outcome } => self.replies.push((ticket, outcome)),
                    Out::Send { to, class, frame, tail } => {
                        let body = uncounted(|| [frame, tail].concat().into());
                        let frame = ReceivedFrame { from, body, arrived };
                        self.node_mut(to)?.driver.push_frame(class, frame);
                    }
                    Out::Metadata(_) | Out::ViewChanged => self.node_mut(from)?.follow_cluster(),
                    _ => {}
                }
            }
            self.node_mut(from)?.driver.recycle(outputs);
        }
        Ok(())
    }

    /// Loads a library of functions, as `FUNCTION LOAD` does on another thread.
    pub(crate) fn load_library(&mut self, source: &str) -> Result<()> {
        let library =
            kvorum_script::load_library(source.to_owned().into()).map_err(|text| anyhow!(text))?;
        let command = Command::Functions(FunctionChange::Load {
            libraries: vec![library],
            replace: false,
            flush: false,
            with_variables: Vec::new(),
        });
        let node = self.node_mut(NodeId::FIRST)?;
        node.driver.step(node.now, In::Admin { ticket: Ticket(0), command, dry_run: false });
        (0..200).try_for_each(|_| self.pass(Duration::from_millis(10)))
    }

    /// The leader of the default keyspace, or the node after it.
    pub(crate) fn entry(&self, is_leader: bool) -> Result<NodeId> {
        let cluster = self.node(NodeId::FIRST)?.cluster.as_ref().context("there is no cluster")?;
        let partition = cluster.metadata.layout.partitions(KeyspaceId::DEFAULT).next();
        let leader = partition.and_then(|partition| cluster.view.leader(partition));
        let follower = |leader: NodeId| NodeId::new(leader.get() % NODES + 1);
        if is_leader { leader } else { leader.and_then(follower) }.context("there is no leader")
    }

    pub(crate) fn node(&self, id: NodeId) -> Result<&Node> {
        self.nodes.iter().find(|node| node.id == id).ok_or_else(|| anyhow!("no node {id}"))
    }

    pub(crate) fn node_mut(&mut self, id: NodeId) -> Result<&mut Node> {
        self.nodes.iter_mut().find(|node| node.id == id).ok_or_else(|| anyhow!("no node {id}"))
    }

    /// The bytes of records in all logs, without the padding and parity of their frames.
    pub(crate) fn logged_bytes(&self) -> u64 {
        self.nodes.iter().map(|node| node.driver.store().stats().logged_bytes).sum()
    }
}

impl Node {
    fn start(id: NodeId, layout: &Layout) -> Result<Node> {
        let options = kvorum_storage::Options {
            segment_bytes: SEGMENT_BYTES,
            value_cache_bytes: 64 << 20,
            sync_durable_lsn: true,
            ..Default::default()
        };
        let seed = Seed { bytes: [id.get() as u8; 32] };
        let (mut store, recovery) = Store::open(Arc::new(MemDisk::default()), options, seed)?;
        let now = Now { mono: Mono(0), wall_ms: EPOCH_MS };
        let stored = Stored::read(&recovery, &mut store);
        let candidate = stored.candidate("costs".to_owned(), id, id.get().into());
        let mut state = stored.bootstrap(candidate, &mut store, now.mono, Duration::ZERO)?;
        state.propose(layout, true, now.mono)?;
        let config = Config {
            shard: kvorum_shard::Options {
                request_memory: RequestMemory::new(RequestMemory::DEFAULT_BYTES),
                ..kvorum_shard::Options::new(id)
            },
            info: NodeInfo {
                name: format!("node-{id}"),
                address: format!("node-{id}:7100"),
                weight: 1,
                log_id: recovery.log_id,
                feature_levels: FEATURE_LEVELS,
                ..NodeInfo::default()
            },
            policy: Policy::SERVER,
            segment_bytes: SEGMENT_BYTES.into(),
            index_in_memory: true,
            always_proves: false,
            mutation: None,
        };
        let driver = Driver::new(config, store, Broker::default());
        Ok(Node { id, driver, state, cluster: None, now })
    }

    pub(crate) fn submit(&mut self, connection: usize, ticket: Ticket, request: Request) {
        let caller = Caller { connection, ticket };
        self.driver.push_request(QueuedRequest { caller, request, arrived: self.now.mono });
    }

    fn advance(&mut self, time: Duration) {
        let mono = self.now.mono + time;
        self.now = Now { mono, wall_ms: EPOCH_MS + mono.0 / 1000 };
    }

    fn turn(&mut self) -> Result<()> {
        self.advance(ROUND);
        while let Some(QueuedRequest { caller, request, .. }) = self.driver.next_request(self.now) {
            self.driver.submit(self.now, caller.ticket, request);
        }
        self.driver.end_of_turn(self.now, Duration::ZERO);
        while let Some(read) = self.driver.next_read() {
            self.driver.complete_read(self.now, uncounted(|| read.run()));
        }
        let frame = self.driver.seal(&mut self.state, false, self.now.mono);
        frame.map_or(Ok(()), |frame| self.sync(frame))
    }

    fn sync(&mut self, frame: SealedFrame) -> Result<()> {
        let done = uncounted(|| frame.job.run());
        self.driver.complete_sync(&mut self.state, done, ROUND, self.now.mono)?;
        self.driver.step(self.now, self.driver.durability());
        Ok(())
    }

    fn follow_cluster(&mut self) {
        self.cluster = self.driver.shard().and_then(Shard::cluster).map(Arc::new);
        self.cluster.iter().for_each(|cluster| self.state.adopt(&cluster.metadata));
    }
}

impl NodeView for Node {
    fn now(&self) -> Now {
        self.driver.shard().map(Shard::time_base).unwrap_or_default().convert(self.now)
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        self.cluster.as_ref().map(|cluster| Arc::clone(&cluster.metadata.layout))
    }

    fn status(&self) -> Arc<Status> {
        Arc::new(Status::starting(self.id))
    }

    fn id(&self) -> NodeId {
        self.id
    }

    fn max_value(&self) -> usize {
        limits::DEFAULT_MAX_VALUE
    }

    fn request_memory(&self) -> RequestMemory {
        self.driver.config().shard.request_memory.clone()
    }

    fn cluster(&self) -> Option<Arc<ClusterState>> {
        self.cluster.clone()
    }

    fn broker(&self) -> Option<&Broker> {
        Some(self.driver.broker())
    }
}
