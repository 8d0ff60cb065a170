//! A simulated process: the real driver and bootstrap state, and the disk jobs that they have in flight.

mod hints;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_cluster::bootstrap::{Bootstrap, Hello, Refusal};
use kvorum_control::{Metadata, NodeInfo};
use kvorum_core::{Hlc, Layout, Lsn, Mono, NodeId, Now, Request};
use kvorum_driver::{
    BootstrapState, Config, Driver, Findings, QueuedRequest, ReceivedFrame, StartError, Step,
    StopReason, Stored, counts_as_asked,
};
use kvorum_replication::Ticket;
use kvorum_shard::{Broker, Class, In, Shard};
use kvorum_storage::{Fatal, ReadDone, Recovery, Store, SyncJob, Work, WorkDone};

use crate::journal::Recorder;
use crate::rng::Rng;
use crate::stopwatch::Stopwatch;

/// Shorter than the server's, so that clients still find a cluster when they begin.
const BOOTSTRAP_WAIT: Duration = Duration::from_millis(100);

/// A maintenance task in flight.
pub enum Maintenance {
    /// Nothing of it has reached the disk.
    Begun(Box<Work>),
    /// All of it has; the node does not know yet.
    Ended(WorkDone),
}

/// The origin of a simulated request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) ticket: Ticket,
    /// The RESP connection that has sent it.
    pub(crate) connection: Option<u64>,
}

impl kvorum_driver::Caller for Caller {
    fn connection(&self) -> Option<u64> {
        self.connection
    }
}

/// A running node.
pub struct Node {
    pub(crate) driver: Driver<Caller, Recorder>,
    /// Whether the next turn is scheduled.
    pub turn_due: bool,
    /// When the next deadline is scheduled.
    pub deadline: Option<Mono>,
    /// The log write in flight.
    pub job: Option<SyncJob>,
    /// When it began.
    pub(crate) job_began: Mono,
    /// The background work in flight.
    pub maintenance: Option<Maintenance>,
    /// Counts what this node has to say that it has not said before.
    pub news: u64,
    /// A blank node meets no peer until it is admitted.
    bootstrap: BootstrapState,
    /// The cluster of its list of peers; `None` if it is configured to join.
    proposal: Option<Layout>,
    /// The nodes whose first Hello has been answered or has failed.
    asked: BTreeSet<NodeId>,
    /// The inputs of the next turn other than frames and requests.
    inbox: Vec<In>,
    /// The disk reads that have ended since the last turn.
    reads_done: Vec<ReadDone>,
    /// When the first input of the next turn arrived.
    oldest: Option<Mono>,
    /// Draws the evaluation time of each turn.
    pub(crate) stopwatch: Stopwatch,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("inbox", &self.inbox.len()).finish_non_exhaustive()
    }
}

impl Node {
    /// A node that has just opened its store. The nodes of `proposal` have it as their list of
    /// peers, and all others are configured to join.
    pub(crate) fn new(
        mut recorder: Recorder,
        recovery: &Recovery,
        config: Config,
        proposal: &Layout,
        now: Now,
        nonce: u64,
    ) -> Result<Node, StartError> {
        let store = &mut recorder.store;
        let stored = Stored::read(recovery, store);
        let candidate = stored.candidate("simulated".to_owned(), config.shard.me, nonce);
        let bootstrap = stored.bootstrap(candidate, store, now.mono, BOOTSTRAP_WAIT)?;
        let proposal = proposal.nodes().contains(&config.shard.me).then(|| proposal.clone());
        Ok(Node {
            driver: Driver::new(config, recorder, Broker::default()),
            turn_due: false,
            deadline: None,
            job: None,
            job_began: now.mono,
            maintenance: None,
            news: 0,
            bootstrap,
            proposal,
            asked: BTreeSet::new(),
            inbox: Vec::new(),
            reads_done: Vec::new(),
            oldest: None,
            stopwatch: Stopwatch::new(Rng::new(nonce)),
        })
    }

    pub(crate) const fn shard(&self) -> Option<&Shard> {
        self.driver.shard()
    }

    pub(crate) fn store(&self) -> &Store {
        self.driver.store()
    }

    pub(crate) fn store_mut(&mut self) -> &mut Store {
        self.driver.store_mut()
    }

    /// Identifies this incarnation of its log.
    #[must_use]
    pub const fn log_id(&self) -> u128 {
        self.bootstrap.candidate().log_id
    }

    /// The random number of this process.
    #[must_use]
    pub const fn nonce(&self) -> u64 {
        self.bootstrap.candidate().nonce
    }

    /// What the node asks to join with, until it is admitted.
    pub fn join_request(&self) -> Option<NodeInfo> {
        let joins = self.proposal.is_none() && self.bootstrap.is_empty_node();
        joins.then(|| self.driver.config().info.clone())
    }

    /// A member has answered the join request.
    pub fn admit(&mut self, metadata: Arc<Metadata>, now: Now) {
        self.bootstrap.join(metadata, now.mono);
    }

    /// The shard has adopted a version.
    pub fn adopt(&mut self, metadata: &Arc<Metadata>) {
        self.bootstrap.adopt(metadata);
    }

    /// Whether the node dials another one.
    pub fn knows(&self, peer: NodeId) -> bool {
        self.bootstrap.core().is_some_and(|bootstrap| bootstrap.nodes().contains(&peer))
    }

    /// Whether the node serves, and holds all it should.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.shard().is_some() && self.rebuilds_because().is_none()
    }

    /// Whether the node rebuilds a partition, for whatever reason, or serves none.
    #[must_use]
    pub fn rebuilds(&self) -> bool {
        self.shard().is_none_or(|shard| shard.stats().rebuilding > 0)
    }

    /// Why the node rebuilds everything it holds, if the bootstrap says that it must.
    #[must_use]
    pub fn rebuilds_because(&self) -> Option<String> {
        let membership = self.bootstrap.core()?.membership()?;
        membership.rebuilding.then(|| format!("{:?}", membership.settled))
    }

    /// What this node says of itself to another one.
    #[must_use]
    pub fn hello(&self, to: NodeId) -> Option<Hello> {
        let clock = self
            .shard()
            .map_or(Hlc::default(), Shard::clock)
            .max(self.bootstrap.candidate().highest);
        Some(self.bootstrap.core()?.hello(Some(to), self.driver.durable(), clock))
    }

    /// Whether its Hello for `to` must be followed by another one.
    #[must_use]
    pub fn is_provisional(&self, to: NodeId) -> bool {
        self.bootstrap.core().is_some_and(|bootstrap| bootstrap.is_provisional(to))
    }

    /// Takes the introduction of another node.
    ///
    /// # Errors
    /// This node will not work with that one.
    pub fn receive(&mut self, hello: &Hello, now: Now) -> Result<(), Refusal> {
        self.driver.note_watermarks(&mut self.bootstrap);
        let met = self.bootstrap.core_mut().map_or(Ok(()), |core| core.receive(hello, now.mono));
        if counts_as_asked(met.as_ref().err()) {
            self.asked.insert(hello.node);
        }
        met
    }

    /// A Hello to another node gets no answer.
    pub fn unanswered(&mut self, peer: NodeId) {
        self.asked.insert(peer);
    }

    /// Another node refused this one.
    pub fn refused(&mut self, refusal: Refusal) {
        if let Some(bootstrap) = self.bootstrap.core_mut() {
            bootstrap.refused(refusal);
        }
    }

    /// The link to a process of another node or a gateway is complete.
    pub fn connected(&mut self, peer: NodeId, nonce: u64, now: Now) {
        self.driver.peer_up(now, &mut self.bootstrap, peer, nonce);
        self.oldest.get_or_insert(now.mono);
    }

    /// The link to a node or a gateway is lost.
    pub fn disconnected(&mut self, peer: NodeId, now: Now) {
        self.driver.peer_down(now, &mut self.bootstrap, peer);
        self.oldest.get_or_insert(now.mono);
    }

    /// A heartbeat has arrived from the process `nonce` of a connected node.
    pub fn heard(&mut self, peer: NodeId, nonce: u64, now: Now) {
        if let Some(bootstrap) = self.bootstrap.core_mut() {
            bootstrap.heard(peer, nonce, now.mono);
        }
    }

    /// Has the driver take the next step of bootstrap.
    ///
    /// # Errors
    /// The node is refused for good: no schedule of faults may lead to that.
    pub fn advance(&mut self, now: Now, may_bootstrap: bool) -> Result<(), Refusal> {
        if let Some(proposal) = &self.proposal {
            self.bootstrap.propose(proposal, may_bootstrap, now.mono)?;
        }
        let me = self.bootstrap.candidate().node;
        let members = self.bootstrap.core().map(Bootstrap::nodes).unwrap_or_default();
        let has_unasked_member = members.iter().any(|id| *id != me && !self.asked.contains(id));
        let findings = Findings { has_unasked_member, ..Findings::default() };
        match self.driver.advance_bootstrap(now, &mut self.bootstrap, findings).step {
            Step::Stop(StopReason::Refused(refusal)) | Step::Contested(refusal) => Err(refusal),
            _ => Ok(()),
        }
    }

    /// All replicas have been reset after a data loss.
    pub fn replicas_reset(&mut self) {
        self.driver.replicas_reset(&mut self.bootstrap);
    }

    /// All replicas have been rebuilt after a data loss, durably.
    pub fn restored(&mut self) {
        self.driver.restored(&mut self.bootstrap);
    }

    /// An input that needs no log space arrives.
    pub(crate) fn push(&mut self, input: In, arrived: Mono) {
        self.oldest.get_or_insert(arrived);
        self.inbox.push(input);
    }

    /// A request arrives.
    pub(crate) fn push_request(&mut self, caller: Caller, request: Request, arrived: Mono) {
        self.oldest.get_or_insert(arrived);
        self.driver.push_request(QueuedRequest { caller, request, arrived });
    }

    /// A frame arrives.
    pub(crate) fn push_frame(&mut self, from: NodeId, class: Class, body: Bytes, arrived: Mono) {
        self.oldest.get_or_insert(arrived);
        self.driver.push_frame(class, ReceivedFrame { from, body, arrived });
    }

    /// The process goes on after a pause, and only now reads what was sent to it.
    pub(crate) fn resume(&mut self, now: Mono) {
        self.oldest = Some(now);
    }

    /// Runs a turn. Its outputs stay in the driver.
    pub(crate) fn turn(&mut self, now: Now) {
        self.turn_due = false;
        self.stopwatch.begin_turn(now.mono);
        for input in self.inbox.drain(..) {
            self.driver.step(now, input);
        }
        for done in self.reads_done.drain(..) {
            self.driver.complete_read(now, done);
        }
        while let Some(QueuedRequest { caller, request, .. }) = self.driver.next_request(now) {
            self.driver.submit(now, caller.ticket, request);
        }
        let waited = now.mono.since(self.oldest.take().unwrap_or(now.mono));
        self.driver.end_of_turn(now, waited);
    }

    /// A disk read has ended, which the next turn learns.
    pub(crate) fn read_done(&mut self, done: ReadDone, now: Mono) {
        self.oldest.get_or_insert(now);
        self.reads_done.push(done);
    }

    /// Whether a turn would find input.
    #[must_use]
    pub fn has_input(&self) -> bool {
        self.oldest.is_some() || self.driver.has_work()
    }

    /// Begins the next log write, if the driver wants one. Returns whether it does.
    pub fn seal(&mut self, now: Mono) -> bool {
        let frame = self.driver.seal(&mut self.bootstrap, self.turn_due, now);
        frame.map(|frame| self.job = Some(frame.job)).is_some()
    }

    /// The periodic timer fires, which causes a turn. Returns whether a log write has begun.
    pub fn tick(&mut self, now: Now) -> bool {
        self.oldest.get_or_insert(now.mono);
        self.driver.tick(now, &mut self.bootstrap);
        self.driver.seal_if_idle().map(|frame| self.job = Some(frame.job)).is_some()
    }

    /// Finishes the log write in flight. Returns the LSN that is durable now.
    ///
    /// # Errors
    /// The disk failed: the node must end.
    pub fn synced(&mut self, now: Now) -> Result<Option<Lsn>, Fatal> {
        let Some(job) = self.job.take() else { return Ok(None) };
        let took = now.mono.since(self.job_began);
        let synced = self.driver.complete_sync(&mut self.bootstrap, job.run(), took, now.mono)?;
        self.news += u64::from(synced.membership_changed);
        let durable = self.driver.durable();
        self.push(self.driver.durability(), now.mono);
        Ok(Some(durable))
    }
}
