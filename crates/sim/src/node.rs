//! A simulated node: the state of the `node` crate's driver, without sockets.

mod hints;
mod inputs;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_cluster::bootstrap::{
    Bootstrap, Candidate, Decision, Hello, MEMBERSHIP_KEY, Persisted, Refusal, WATERMARKS_KEY,
};
use kvorum_control::{METADATA_KEY, Metadata, NodeInfo, Policy};
use kvorum_core::{Hlc, Layout, Lsn, NodeId, Now, mirror};
use kvorum_shard::{ControlOptions, In, Options, Out, Shard};
use kvorum_storage::{Fatal, Recovery, Store, SyncJob, Work, WorkDone};

use self::inputs::{cost, not_serving};
use crate::journal::{Journal, Recorder};
use crate::rng::Rng;
use crate::stopwatch;

/// A maintenance task in flight.
pub enum Maintenance {
    /// Nothing of it has reached the disk.
    Begun(Box<Work>),
    /// All of it has; the node does not know yet.
    Ended(WorkDone),
}

/// The settings of one process.
pub struct Config {
    /// Those of its shard.
    pub shard: Options,
    /// What it reports about itself.
    pub info: NodeInfo,
    /// Those of the control plane.
    pub policy: Policy,
    /// The layout that the first nodes bootstrap.
    pub proposal: Arc<Layout>,
    /// How many bytes of records one turn may write.
    pub frame_room: usize,
    /// See [`Settings::waits_for_room`](crate::settings::Settings::waits_for_room).
    pub waits_for_room: bool,
}

impl Config {
    /// Whether an input may join a frame into which inputs have put `filled` bytes.
    fn admits(&self, store: &Store, filled: usize, input: &In) -> bool {
        let cost = cost(input);
        let has_budget = filled == 0 || filled + cost <= self.frame_room;
        cost == 0 || has_budget && (!self.waits_for_room || store.takes(filled + cost, cost))
    }
}

/// A running node.
pub struct Node {
    /// The store.
    pub store: Store,
    /// The shard; nothing before the node serves.
    pub shard: Option<Shard>,
    /// What the next turn takes.
    pub inbox: VecDeque<In>,
    /// Whether the next turn is scheduled.
    pub turn_due: bool,
    /// When the next deadline is scheduled.
    pub deadline: Option<kvorum_core::Mono>,
    /// The log write in flight.
    pub job: Option<SyncJob>,
    /// The background work in flight.
    pub maintenance: Option<Maintenance>,
    /// Counts what this node has to say that it has not said before.
    pub news: u64,
    nonce: u64,
    recovery: Recovery,
    config: Config,
    bootstrap: Bootstrap,
    /// Set while a blank node waits to be admitted. It meets no peer until then.
    joining: Option<Candidate>,
    /// The membership on its way to the disk.
    writing: Option<(Bytes, Lsn)>,
    /// The shard rebuilds all replicas after a data loss.
    restoring: bool,
    /// About how many bytes of records this turn has written.
    filled: usize,
    /// How far the log was durable at the last tick.
    settled: Lsn,
    /// Draws the evaluation time of each turn.
    evaluation_rng: Rng,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("inbox", &self.inbox.len()).finish_non_exhaustive()
    }
}

impl Node {
    /// A node that has just opened its store.
    ///
    /// # Errors
    /// What is on the disk belongs to somebody else.
    pub fn new(
        mut store: Store,
        recovery: Recovery,
        config: Config,
        now: Now,
        nonce: u64,
    ) -> Result<Node, Refusal> {
        let mut corrupted = recovery.corruption.is_some();
        let mut read = |key| match mirror::get_local(&mut store, key) {
            Ok(found) => found,
            Err(_) => {
                corrupted = true;
                None
            }
        };
        let persisted =
            Persisted { membership: read(MEMBERSHIP_KEY), watermarks: read(WATERMARKS_KEY) };
        let metadata = read(METADATA_KEY).and_then(|bytes| Metadata::decode(bytes).ok());
        let candidate = Candidate {
            cluster: "simulated".to_owned(),
            node: config.shard.me,
            nonce,
            log_id: recovery.log_id,
            start: recovery.start,
            recovered: recovery.recovered,
            highest: recovery.highest,
            corrupted,
        };
        let joins =
            persisted.membership.is_none() && !config.proposal.nodes().contains(&candidate.node);
        let joining = joins.then(|| candidate.clone());
        let mut bootstrap =
            Bootstrap::new(candidate, Layout::clone(&config.proposal), persisted, now.mono)?;
        if let Some(metadata) = metadata {
            bootstrap.adopt(&Arc::new(metadata));
        }
        Ok(Node {
            store,
            shard: None,
            inbox: VecDeque::new(),
            turn_due: false,
            deadline: None,
            job: None,
            maintenance: None,
            news: 0,
            nonce,
            recovery,
            config,
            joining,
            bootstrap,
            writing: None,
            restoring: false,
            filled: 0,
            settled: Lsn::default(),
            evaluation_rng: Rng::new(nonce),
        })
    }

    /// Identifies this incarnation of its log.
    #[must_use]
    pub const fn log_id(&self) -> u128 {
        self.recovery.log_id
    }

    /// What the node asks to join with, until it is admitted.
    pub fn join_request(&self) -> Option<NodeInfo> {
        self.joining.as_ref().map(|_| self.config.info.clone())
    }

    /// A member has answered the join request.
    pub fn admit(&mut self, metadata: Arc<Metadata>, now: Now) {
        if let Some(candidate) = self.joining.take() {
            self.bootstrap = Bootstrap::joining(candidate, metadata, now.mono);
        }
    }

    /// The shard has adopted a version.
    pub fn adopt(&mut self, metadata: &Arc<Metadata>) {
        self.bootstrap.adopt(metadata);
        self.store.follow_feature_level(metadata.feature_level);
    }

    /// Whether the node dials another one.
    pub fn knows(&self, peer: NodeId) -> bool {
        self.bootstrap.nodes().contains(&peer)
    }

    /// Whether the node serves, and holds all it should.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.shard.is_some() && self.rebuilds_because().is_none()
    }

    /// Whether the node rebuilds a partition, for whatever reason, or serves none.
    #[must_use]
    pub fn rebuilds(&self) -> bool {
        self.shard.as_ref().is_none_or(|shard| shard.stats().rebuilding > 0)
    }

    /// Why the node rebuilds everything it holds, if the bootstrap says that it must.
    #[must_use]
    pub fn rebuilds_because(&self) -> Option<String> {
        let membership = self.bootstrap.membership()?;
        membership.rebuilding.then(|| format!("{:?}", membership.settled))
    }

    /// The random number of this process.
    #[must_use]
    pub const fn nonce(&self) -> u64 {
        self.nonce
    }

    /// What this node says of itself to another one.
    #[must_use]
    pub fn hello(&self, to: NodeId) -> Option<Hello> {
        let clock = self.shard.as_ref().map_or(self.recovery.highest, Shard::clock);
        self.joining.is_none().then(|| self.bootstrap.hello(Some(to), self.store.durable(), clock))
    }

    /// Whether its Hello for `to` must be followed by another one.
    #[must_use]
    pub fn is_provisional(&self, to: NodeId) -> bool {
        self.bootstrap.is_provisional(to)
    }

    /// Takes the introduction of another node.
    ///
    /// # Errors
    /// This node will not work with that one.
    pub fn receive(&mut self, hello: &Hello, now: Now) -> Result<(), Refusal> {
        let known = self.bootstrap.metadata().map(|metadata| metadata.version());
        let received = self.bootstrap.receive(hello, now.mono);
        if let Some(newer) =
            self.bootstrap.metadata().filter(|metadata| Some(metadata.version()) > known)
        {
            self.inbox.push_back(In::Metadata(Arc::clone(newer)));
        }
        received
    }

    /// Another node refused this one.
    pub fn refused(&mut self, refusal: Refusal) {
        self.bootstrap.refused(refusal);
    }

    /// The connection to a process of another node is complete.
    pub fn connected(&mut self, peer: NodeId, nonce: u64, now: Now) {
        self.bootstrap.connected(peer, nonce, now.mono);
        self.change(In::PeerUp(peer));
    }

    /// Puts a change of a connection before everything that waits for room in the log, as the node
    /// does: what is sent from then on goes over the new connection.
    fn change(&mut self, input: In) {
        let first = |input: &&In| matches!(input, In::PeerUp(_) | In::PeerDown(_) | In::Durable(_));
        let at = self.inbox.iter().take_while(first).count();
        self.inbox.insert(at, input);
    }

    /// The connection to a node is lost.
    pub fn disconnected(&mut self, peer: NodeId) {
        let told = self.shard.as_ref().and_then(|shard| shard.durable_of(peer));
        if let Some(durable) = told {
            self.bootstrap.told(peer, durable);
        }
        self.bootstrap.disconnected(peer);
        self.drop_link(peer);
    }

    /// Tells the shard that the connection to a node or gateway is lost.
    pub fn drop_link(&mut self, peer: NodeId) {
        // What was read from the connection and waits is of no use to the next one.
        self.inbox.retain(|input| !matches!(input, In::Frame { from, .. } if *from == peer));
        self.change(In::PeerDown(peer));
    }

    /// A heartbeat has arrived from the process `nonce` of a connected node.
    pub fn heard(&mut self, peer: NodeId, nonce: u64, now: Now) {
        let told = self.shard.as_ref().and_then(|shard| shard.durable_of(peer));
        if let Some(durable) = told {
            self.bootstrap.told(peer, durable);
        }
        self.bootstrap.heard(peer, nonce, now.mono);
    }

    /// Does what the bootstrap state asks for.
    ///
    /// # Errors
    /// The node must end for good: no schedule of faults may lead to that.
    pub fn advance(&mut self, now: Now) -> Result<(), Refusal> {
        if let Some(record) = self.bootstrap.watermarks_due(now.mono) {
            // What cannot be noted in this turn is noted in a later one.
            let _ = self.note(WATERMARKS_KEY, record);
        }
        match self.bootstrap.decide(now.mono) {
            Decision::Wait { .. } => {}
            Decision::Persist(record) => {
                if self.writing.as_ref().is_none_or(|(writing, _)| *writing != record) {
                    self.writing =
                        self.note(MEMBERSHIP_KEY, record.clone()).map(|lsn| (record, lsn));
                }
            }
            Decision::Serve => self.serve(now, Hlc::default(), false),
            Decision::Rebuild { clock_above, .. } => self.serve(now, clock_above, true),
            Decision::Resume => self.resume_rebuild(now),
            Decision::Refuse(refusal) if refusal.kind.is_fatal() => return Err(refusal),
            Decision::Refuse(_) => {}
        }
        if self.shard.as_mut().is_some_and(Shard::take_marked_stale) {
            self.bootstrap.marked_stale();
        }
        if self.shard.is_some() && self.bootstrap.must_mark_stale() {
            self.inbox.push_front(In::Stale);
        }
        Ok(())
    }

    fn note(&mut self, key: &'static [u8], value: Bytes) -> Option<Lsn> {
        mirror::put_local(&mut self.store, key, value).ok()
    }

    fn serve(&mut self, now: Now, clock_above: Hlc, data_lost: bool) {
        if let Some(membership) = self.bootstrap.membership() {
            self.store.seed_digests(membership.bootstrapped.digest_seed);
        }
        if let Some(shard) = &mut self.shard {
            shard.observe(clock_above);
            if data_lost && !std::mem::replace(&mut self.restoring, true) {
                self.inbox.push_front(In::DataLost);
            }
            return;
        }
        let Some(clock) = self.bootstrap.clock(now.wall_ms) else { return };
        let Some(metadata) = self.bootstrap.metadata().cloned() else { return };
        let control = ControlOptions {
            info: self.config.info.clone(),
            policy: self.config.policy,
            data_lost,
            encrypted: false,
            initial_level: self.config.info.feature_levels.1,
            bootstrap: Arc::new(self.bootstrap.layout().clone()),
        };
        self.shard = Some(Shard::with_control(self.config.shard.clone(), control, metadata, clock));
        self.restoring = data_lost;
        self.inbox.push_front(In::Durable(self.store.durable()));
    }

    fn resume_rebuild(&mut self, now: Now) {
        let was_serving = self.shard.is_some();
        self.serve(now, Hlc::default(), false);
        if !was_serving && self.shard.is_some() {
            self.inbox.push_front(In::ResumeRebuild);
        }
    }

    /// All replicas have been reset after a data loss.
    pub fn replicas_reset(&mut self) {
        self.store.rebuilt();
        self.bootstrap.replicas_reset();
    }

    /// All replicas have been rebuilt after a data loss, durably.
    pub fn restored(&mut self) {
        self.restoring = false;
        self.bootstrap.rebuilt();
    }

    /// Runs a turn: what the inbox holds, as far as the open frame of the log has room for what it
    /// writes, then the end of the turn.
    pub(crate) fn turn(&mut self, now: Now, journal: &mut Journal) -> Vec<Out> {
        let mut out = Vec::new();
        self.turn_due = false;
        let Some(shard) = &mut self.shard else {
            out.extend(self.inbox.drain(..).filter_map(|input| not_serving(&input)));
            return out;
        };
        let store = &mut Recorder {
            store: &mut self.store,
            journal,
            node: self.config.shard.me,
            now: now.mono,
        };
        stopwatch::begin_turn(&mut self.evaluation_rng);
        while let Some(input) = self.inbox.front() {
            if !self.config.admits(store.store, self.filled, input) {
                break;
            }
            self.filled += cost(input);
            if self.config.waits_for_room {
                store.store.expect(self.filled);
            }
            if let Some(input) = self.inbox.pop_front() {
                shard.step(now, input, store, &mut out);
            }
        }
        shard.end_of_turn(now, store, &mut out);
        out
    }

    /// Whether a turn would find something to do.
    #[must_use]
    pub fn has_input(&self) -> bool {
        let fits = |input| {
            (self.filled == 0 || self.filled + cost(input) <= self.config.frame_room)
                && self.config.admits(&self.store, self.filled, input)
        };
        self.inbox.front().is_some_and(fits)
    }

    /// The next log write, if there is something to write and none is in flight. The log is idle
    /// if nothing was written for a while: then what was written last is proved durable.
    pub fn seal(&mut self, idle: bool) -> bool {
        if self.job.is_some() {
            return false;
        }
        if self.store.is_unawaited() && self.inbox.is_empty() {
            return false;
        }
        self.filled = 0;
        self.job = self.store.seal();
        if idle && self.job.is_none() {
            self.job = self.store.settle();
        }
        self.job.is_some()
    }

    /// Time has passed. Returns whether nothing was written meanwhile.
    pub fn tick(&mut self) -> bool {
        self.repair();
        self.store.wait_for_all();
        let durable = self.store.durable();
        std::mem::replace(&mut self.settled, durable) == durable
    }

    /// Passes the store's findings to the replicas, once the node serves.
    fn repair(&mut self) {
        let slots = self.shard.as_ref().map(|_| self.store.take_corrupt());
        self.inbox.extend(slots.filter(|slots| !slots.is_empty()).map(In::Corrupt));
    }

    /// Finishes the log write in flight. Returns the LSN that is durable now.
    ///
    /// # Errors
    /// The disk failed: the node must end.
    pub fn synced(&mut self, now: Now) -> Result<Option<Lsn>, Fatal> {
        let Some(job) = self.job.take() else { return Ok(None) };
        let durable = self.store.complete(job.run())?;
        self.inbox.push_front(In::Durable(durable));
        if let Some((record, _)) = self.writing.take_if(|(_, lsn)| *lsn <= durable)
            && self.bootstrap.decide(now.mono) == Decision::Persist(record)
        {
            self.bootstrap.persisted();
            self.news += 1;
        }
        Ok(Some(durable))
    }
}
