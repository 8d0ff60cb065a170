//! Steps a shard against its store: admits input, schedules syncs and carries out bootstrap decisions.

use std::borrow::BorrowMut;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use kvorum_cluster::bootstrap::{Bootstrap, Decision};
use kvorum_control::Metadata;
use kvorum_core::{
    Error, Executed, Hlc, HybridClock, Layout, Lsn, Mono, NodeId, Now, Outcome, Queue, Request,
    Store as _, Version, Writer, mutated,
};
use kvorum_replication::Ticket;
use kvorum_replication::leaderless::quarantine::Discarded;
use kvorum_shard::{Broker, Class, ControlOptions, In, Out, Shard};
use kvorum_storage::{Fatal, ReadDone, ReadJob, Store, SyncDone, SyncJob, Work};

use crate::backlog::{Backlog, Caller, Cost, Next, QueuedRequest, ReceivedFrame};
use crate::bootstrap::{Awaited, BootstrapState, Findings, Step};
use crate::capacity::CapacityMeter;
use crate::config::{Config, Mutation};
use crate::group_commit::{GroupCommit, SyncTime};
use crate::proofs::ProofSchedule;
use crate::records::{Occasion, Records};
use crate::write_rounds::{WriteRounds, joins_round};

/// By this uptime, the election guard for an ambiguous log tail has ended.
const TAIL_SETTLED_AFTER: Duration = Duration::from_secs(30);

/// The state of a node that needs no I/O. `C` names the origin of a request. `S` is the store, or a
/// wrapper that observes the shard's use of it.
#[derive(Debug)]
pub struct Driver<C, S = Store> {
    config: Config,
    store: S,
    /// `None` until bootstrap is complete.
    shard: Option<Shard>,
    /// Sessions use it before there is a shard.
    broker: Broker,
    backlog: Backlog<C>,
    rounds: WriteRounds<C>,
    /// Who sent the requests of this turn.
    senders: Senders,
    outputs: Vec<Out>,
    commit: GroupCommit,
    proofs: ProofSchedule,
    sync_time: SyncTime,
    records: Records,
    capacity: CapacityMeter,
    /// The version of the metadata that the shard was last given.
    followed: u64,
    /// The shard is rebuilding all replicas after a data loss.
    restoring: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Senders {
    Nobody,
    OneConnection(u64),
    Several,
}

/// A log frame to write and sync. Its result goes to [`Driver::complete_sync`].
pub struct SealedFrame {
    /// The disk job.
    pub job: SyncJob,
    /// About how many bytes input has put into it.
    pub bytes: usize,
}

/// What a sync has achieved.
#[derive(Clone, Copy, Debug)]
pub struct Synced {
    /// The number of records that it made durable.
    pub records: u64,
    /// A new membership is durable. Every peer needs a new Hello, and bootstrap can advance.
    pub membership_changed: bool,
}

/// What a call of [`Driver::advance_bootstrap`] has done.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The decision. All but [`Step::Stop`] are carried out.
    pub step: Step,
    /// The rebuild that it has set off.
    pub rebuild: Option<Rebuild>,
    /// Another data directory has served as this node, so its eventual replicas now catch up.
    pub is_stale: bool,
    /// Metadata that was new to the shard.
    pub metadata: Option<Arc<Metadata>>,
}

/// A rebuild of all replicas that a bootstrap decision has set off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rebuild {
    /// The node has lost data.
    Begun,
    /// An earlier process did not finish.
    Resumed,
}

impl<C: Caller, S: kvorum_core::Store + BorrowMut<Store>> Driver<C, S> {
    /// A driver that does not serve yet.
    pub fn new(config: Config, store: S, broker: Broker) -> Driver<C, S> {
        // A log frame holds a quarter of a segment; compaction and local records need a part of it.
        let frame_capacity = usize::try_from(config.segment_bytes / 6).unwrap_or(usize::MAX);
        let log: &Store = store.borrow();
        Driver {
            commit: GroupCommit::new(log.durable()),
            proofs: ProofSchedule::default(),
            sync_time: SyncTime::default(),
            capacity: CapacityMeter::new(config.index_in_memory),
            config,
            store,
            shard: None,
            broker,
            backlog: Backlog::new(frame_capacity),
            rounds: WriteRounds::new(),
            senders: Senders::Nobody,
            outputs: Vec::new(),
            records: Records::default(),
            followed: 0,
            restoring: false,
        }
    }

    // Input.

    /// Steps the shard at once. Before bootstrap the input is dropped, which is safe: frames and
    /// durable records have no meaning yet.
    #[inline]
    pub fn step(&mut self, now: Now, input: In) {
        if let Some(shard) = &mut self.shard {
            shard.step(now, input, &mut self.store, &mut self.outputs);
        }
    }

    /// Queues a frame that was read from the current link to its sender.
    pub fn push_frame(&mut self, class: Class, frame: ReceivedFrame) {
        self.backlog.push_frame(class, frame);
    }

    /// Queues a request.
    pub fn push_request(&mut self, request: QueuedRequest<C>) {
        if self.joins_round(&request.request) {
            return self.rounds.push(request);
        }
        if self.rounds.holds_write_of(&request.caller) {
            self.start_round(request.arrived);
        }
        self.backlog.push_request(request);
    }

    fn joins_round(&self, request: &Request) -> bool {
        self.shard.as_ref().is_some_and(|shard| joins_round(request, shard.layout()))
    }

    fn start_round(&mut self, now: Mono) {
        for write in self.rounds.start(now) {
            self.backlog.push_request(write);
        }
    }

    /// The link to the process `nonce` of a peer is complete.
    pub fn peer_up(&mut self, now: Now, state: &mut BootstrapState, peer: NodeId, nonce: u64) {
        if let Some(bootstrap) = state.core_mut() {
            bootstrap.connected(peer, nonce, now.mono);
        } else if let Some(gateway) = state.gateway_mut() {
            gateway.connected(peer);
        }
        self.forget_link(peer);
        self.step(now, In::PeerUp(peer));
    }

    /// The link to a peer is lost.
    pub fn peer_down(&mut self, now: Now, state: &mut BootstrapState, peer: NodeId) {
        // First, while the shard still knows the peer's durable LSN.
        self.note_watermarks(state);
        if let Some(bootstrap) = state.core_mut() {
            bootstrap.disconnected(peer);
        } else if let Some(gateway) = state.gateway_mut() {
            gateway.disconnected(peer);
        }
        self.keep_watermarks(state, Occasion::Tick, now.mono);
        self.forget_link(peer);
        self.step(now, In::PeerDown(peer));
    }

    /// Frames are numbered per link, so none may cross over to the next one.
    fn forget_link(&mut self, peer: NodeId) {
        self.backlog.drop_frames_of(peer);
        self.outputs.retain(|out| !matches!(out, Out::Send { to, .. } if *to == peer));
    }

    /// Does the periodic work of the data path, apart from [`Driver::seal_if_idle`]. Returns the
    /// number of slots in which a repair of corrupt records has begun.
    pub fn tick(&mut self, now: Now, state: &mut BootstrapState) -> usize {
        self.keep_watermarks(state, Occasion::Tick, now.mono);
        // The store keeps its findings until there are replicas to repair them.
        if self.shard.is_none() {
            return 0;
        }
        self.report_capacity(now);
        self.step(now, In::SyncTime(self.sync_time.average()));
        let slots = self.store_mut().take_corrupt();
        let count = slots.len();
        if count > 0 {
            self.step(now, In::Corrupt(slots));
        }
        count
    }

    fn report_capacity(&mut self, now: Now) {
        if let Some(capacity) = self.capacity.measure_if_due(self.store.borrow(), now.mono) {
            self.step(now, capacity);
        }
    }

    // The turn.

    /// Steps the shard with the frames that are next, and returns the request behind them. Nothing
    /// once the backlog is empty, the open log frame is full or the index engine is behind.
    pub fn next_request(&mut self, now: Now) -> Option<QueuedRequest<C>> {
        if self.rounds.deadline().is_some_and(|at| at <= now.mono) {
            self.start_round(now.mono);
        }
        while self.held_until().is_none_or(|until| until <= now.mono)
            && let Some(cost) = self.next_cost()
            && let Some(next) = self.backlog.next()
        {
            if !mutated!(self.config, Mutation::IgnoreShortFrames) {
                self.store_mut().expect(cost.total);
            }
            match next {
                Next::Frame(ReceivedFrame { from, body, arrived }) => {
                    self.step(now, In::Frame { from, body, arrived });
                }
                Next::Request(queued) => {
                    let sender = queued.caller.connection().map(Senders::OneConnection);
                    let is_lone = |one: &Senders| [Senders::Nobody, *one].contains(&self.senders);
                    self.senders = sender.filter(is_lone).unwrap_or(Senders::Several);
                    return Some(queued);
                }
            }
        }
        None
    }

    /// The end of the write stall, if the index engine is behind and the next item must wait.
    fn held_until(&self) -> Option<Mono> {
        self.backlog.hold(self.store().crowded_until()?)
    }

    /// The log space that the next item needs, if the open frame has it.
    fn next_cost(&self) -> Option<Cost> {
        self.backlog.next_cost().filter(|cost| {
            self.store().takes(cost.total, cost.next)
                || mutated!(self.config, Mutation::IgnoreShortFrames)
        })
    }

    /// Gives the shard a request of [`Driver::next_request`]. It is answered exactly once.
    #[inline]
    pub fn submit(&mut self, now: Now, ticket: Ticket, request: Request) {
        if self.joins_round(&request) {
            self.rounds.submitted(ticket);
        }
        if self.shard.is_some() {
            self.step(now, In::Request { ticket, request });
        } else {
            let outcome = Err(Error::NotServing("starting".into()));
            self.outputs.push(Out::Reply { ticket, outcome });
        }
    }

    /// See [`Shard::limit_replies`].
    pub const fn limit_replies(&mut self, bytes: usize) {
        if let Some(shard) = &mut self.shard {
            shard.limit_replies(bytes);
        }
    }

    /// Fires the shard's expired timers, proposes the turn's writes and closes one frame per peer.
    ///
    /// `waited` is the queue delay, for load shedding: from the turn's first arrival until now. It
    /// excludes the wait for log space, which is bounded in bytes and does not shrink when reads are shed.
    pub fn end_of_turn(&mut self, now: Now, waited: Duration) {
        match std::mem::replace(&mut self.senders, Senders::Nobody) {
            Senders::Nobody => {}
            // A lone connection is limited by its own backpressure, so its wait causes no shedding.
            Senders::OneConnection(_) => self.step(now, In::Waited(Duration::ZERO)),
            Senders::Several => self.step(now, In::Waited(waited)),
        }
        let Some(shard) = &mut self.shard else { return };
        if shard.next_deadline().is_some_and(|at| at <= now.mono) {
            shard.step(now, In::Deadline, &mut self.store, &mut self.outputs);
        }
        shard.end_of_turn(now, &mut self.store, &mut self.outputs);
        let answered = self.outputs.iter().filter_map(|out| match out {
            Out::Reply { ticket, .. } => Some(*ticket),
            _ => None,
        });
        self.rounds.answered(answered, now.mono);
    }

    /// Takes the shard's outputs, if there are any.
    ///
    /// # Errors
    /// [`Fatal`] if an index read failed: the outputs may depend on keys that only looked absent,
    /// so none of them may leave the node.
    pub fn take_outputs(&mut self) -> Result<Option<Vec<Out>>, Fatal> {
        self.store_mut().check_reads()?;
        Ok((!self.outputs.is_empty()).then(|| std::mem::take(&mut self.outputs)))
    }

    /// Returns the drained output buffer for reuse.
    pub fn recycle(&mut self, mut drained: Vec<Out>) {
        // Handling an output may have stepped the shard again.
        drained.append(&mut self.outputs);
        self.outputs = drained;
    }

    /// The [weight](crate::weight) of the input that has left the backlog since the last call.
    pub fn take_released(&mut self) -> usize {
        self.backlog.take_released()
    }

    /// Whether the next turn is due without any new input.
    pub fn has_work(&self) -> bool {
        !self.outputs.is_empty()
            || self.rounds.deadline() == Some(Mono(0))
            || (self.held_until().is_none() && self.next_cost().is_some())
    }

    /// When the next turn is due otherwise: at a timer of the shard, or when a write stall ends.
    pub fn next_deadline(&self) -> Option<Mono> {
        let timer = self.shard.as_ref().and_then(Shard::next_deadline);
        let stall = self.held_until().filter(|_| self.next_cost().is_some());
        timer.into_iter().chain(stall).chain(self.rounds.deadline()).min()
    }

    /// Whether every request that a stopping node waits for is answered.
    pub fn is_drained(&self) -> bool {
        self.backlog.has_no_requests()
            && self.rounds.deadline().is_none()
            && self.shard.as_ref().is_none_or(Shard::is_drained)
    }

    // Disk jobs.

    /// Seals the open log frame or proves the last one, if something waits for that and no sync is in
    /// flight. With `more_input` that may be deferred to the turn that follows.
    pub fn seal(
        &mut self,
        state: &mut BootstrapState,
        more_input: bool,
        now: Mono,
    ) -> Option<SealedFrame> {
        let unawaited = self.store().is_unawaited() && !self.backlog.waits();
        let wants_proof = self.wants_proof();
        if unawaited && !wants_proof || !self.commit.should_sync(more_input) {
            return None;
        }
        let frame = if unawaited { None } else { self.seal_frame(state, now) };
        let frame = match frame {
            Some(frame) if wants_proof || self.proves_unasked() => frame,
            Some(frame) => SealedFrame { job: frame.job.without_proof(), ..frame },
            None if wants_proof => SealedFrame { job: self.store().prove()?, bytes: 0 },
            None => return None,
        };
        if wants_proof && self.shard.as_ref().is_some_and(Shard::is_asked_for_proof) {
            self.proofs.late();
        }
        self.commit.syncing = true;
        Some(frame)
    }

    fn seal_frame(&mut self, state: &mut BootstrapState, now: Mono) -> Option<SealedFrame> {
        if self.store().newest() > self.durable() {
            self.keep_watermarks(state, Occasion::Frame, now);
        }
        let bytes = self.backlog.sealed();
        Some(SealedFrame { job: self.store_mut().seal()?, bytes })
    }

    fn wanted_proof(&self) -> Lsn {
        self.shard.as_ref().map_or(Lsn(0), Shard::wanted_proof)
    }

    fn wants_proof(&self) -> bool {
        self.wanted_proof() > self.store().proved()
            && !mutated!(self.config, Mutation::AcknowledgeUnproved)
    }

    fn proves_unasked(&mut self) -> bool {
        // Nodes of an older release take every acknowledgement for a proved one.
        self.config.always_proves
            || !self.shard.as_ref().is_some_and(Shard::has_new_formats)
            || self.records.is_writing_membership()
            || self.proofs.proves_unasked()
    }

    /// The input that tells the shard what the syncs have achieved so far.
    pub fn durability(&self) -> In {
        let durable = self.durable();
        let is_proved = self.store().proved() == durable
            || mutated!(self.config, Mutation::AcknowledgeUnproved);
        if is_proved { In::Durable(durable) } else { In::Synced(durable) }
    }

    /// Called once per tick, which bounds how long a record stays in memory only. After an idle
    /// tick, seals the empty frame that proves the log's tail durable.
    pub fn seal_if_idle(&mut self) -> Option<SealedFrame> {
        self.store_mut().wait_for_all();
        self.proofs.tick();
        if !self.commit.idle_since_last_tick(self.durable()) {
            return None;
        }
        let Some(job) = self.store_mut().settle() else {
            self.store_mut().checkpoint_if_cheap();
            return None;
        };
        self.commit.syncing = true;
        Some(SealedFrame { job, bytes: 0 })
    }

    /// Takes the result of a sync. The runtime then steps [`Driver::durability`] at the start of a turn.
    ///
    /// # Errors
    /// [`Fatal`]: the state of the disk is unknown, and the process must exit.
    pub fn complete_sync(
        &mut self,
        state: &mut BootstrapState,
        done: SyncDone,
        took: Duration,
        now: Mono,
    ) -> Result<Synced, Fatal> {
        self.commit.syncing = false;
        self.sync_time.record(took);
        let before = self.durable();
        let durable = self.store_mut().complete(done)?;
        let membership_changed = state
            .core_mut()
            .is_some_and(|bootstrap| self.records.confirm_membership(bootstrap, durable, now));
        Ok(Synced { records: durable.0.saturating_sub(before.0), membership_changed })
    }

    /// Whether a sync is in flight.
    pub const fn is_syncing(&self) -> bool {
        self.commit.syncing
    }

    /// The next read that a parked request waits for. Any number may run at once, and their results
    /// go to [`Driver::complete_read`] in any order.
    pub fn next_read(&mut self) -> Option<ReadJob> {
        self.store_mut().next_read()
    }

    /// Takes the end of a read. After its last one, a parked request starts again in this turn.
    pub fn complete_read(&mut self, now: Now, done: ReadDone) {
        if let Some(read) = self.store_mut().read_done(done) {
            self.step(now, In::ColdReadDone(read));
        }
    }

    /// The next job of background maintenance; its result goes to [`Store::work_done`]. There is none
    /// during a sync: the records that compaction relocates would crowd requests out of the open frame.
    pub fn maintain(&mut self, now: Mono) -> Option<Work> {
        let allowed = self.shard.as_ref().is_some_and(Shard::has_new_formats);
        self.store_mut().allow_new_formats(allowed);
        if self.commit.syncing { None } else { self.store_mut().maintain(now) }
    }

    // Bootstrap.

    /// Takes the next step of bootstrap, and brings the shard up to the newest metadata, which a Hello
    /// may have carried.
    pub fn advance_bootstrap(
        &mut self,
        now: Now,
        state: &mut BootstrapState,
        findings: Findings,
    ) -> Progress {
        let feature_levels = self.config.info.feature_levels;
        let mut step = state.step(now.mono, findings, feature_levels, self.shard.is_some());
        let mut rebuild = None;
        match (&step, state.core()) {
            (Step::Stop(_), _) => {
                return Progress { step, rebuild, is_stale: false, metadata: None };
            }
            (Step::Wait(Awaited::Membership), Some(bootstrap)) => {
                self.carry_out(now, bootstrap, &bootstrap.decide(now.mono));
            }
            (Step::Serve(decision), Some(bootstrap)) => {
                rebuild = self.carry_out(now, bootstrap, decision);
            }
            (Step::Serve(_), None) => self.serve_as_gateway(now, state),
            (Step::Wait(_) | Step::Contested(_), _) => {}
        }
        if matches!(step, Step::Serve(_)) && self.shard.is_none() {
            step = Step::Wait(Awaited::Clock);
        }
        let is_stale = state.core_mut().is_some_and(|core| self.mark_stale_if_due(now, core));
        let metadata = state.metadata().filter(|one| self.follow_metadata(now, one)).cloned();
        Progress { step, rebuild, is_stale, metadata }
    }

    /// Writes the membership, or starts to serve. A node whose clock must first pass its last
    /// timestamp gets no shard yet, and the decision comes again.
    fn carry_out(
        &mut self,
        now: Now,
        bootstrap: &Bootstrap,
        decision: &Decision,
    ) -> Option<Rebuild> {
        let was_serving = self.shard.is_some();
        match decision {
            Decision::Wait { .. } | Decision::Refuse(_) => None,
            Decision::Persist(record) => {
                self.records.write_membership(self.store.borrow_mut(), record);
                None
            }
            Decision::Serve => {
                self.serve(now, bootstrap, false);
                None
            }
            Decision::Resume => {
                self.serve(now, bootstrap, false);
                if was_serving || self.shard.is_none() {
                    return None;
                }
                self.step(now, In::ResumeRebuild);
                Some(Rebuild::Resumed)
            }
            Decision::Rebuild { clock_above, .. } => {
                self.serve(now, bootstrap, true);
                let shard = self.shard.as_mut().filter(|_| !self.restoring)?;
                self.restoring = true;
                shard.observe(*clock_above);
                // A new shard was told of the loss when it was created.
                if was_serving {
                    self.step(now, In::DataLost);
                }
                Some(Rebuild::Begun)
            }
        }
    }

    fn serve(&mut self, now: Now, bootstrap: &Bootstrap, data_lost: bool) {
        let Some(membership) = bootstrap.membership() else { return };
        // Of two records of one bootstrap the lower seed wins, so it can change while the node serves.
        self.store_mut().seed_digests(membership.bootstrapped.digest_seed);
        if self.shard.is_none()
            && let Some(metadata) = bootstrap.metadata()
            && let Some(clock) = bootstrap.clock(now.wall_ms)
        {
            let control = ControlOptions { data_lost, ..self.control_options(bootstrap.layout()) };
            self.install(now, control, metadata, clock);
        }
    }

    fn serve_as_gateway(&mut self, now: Now, state: &BootstrapState) {
        if self.shard.is_none()
            && let Some((founded, metadata)) = state.layout().zip(state.metadata())
        {
            // A gateway stamps nothing.
            let clock = HybridClock::new(Writer::default(), Hlc::default());
            self.install(now, self.control_options(founded), metadata, clock);
        }
    }

    fn control_options(&self, founded: &Layout) -> ControlOptions {
        ControlOptions {
            info: self.config.info.clone(),
            policy: self.config.policy,
            bootstrap: Arc::new(founded.clone()),
            data_lost: false,
            encrypted: self.store().key_status().is_some(),
        }
    }

    fn install(
        &mut self,
        now: Now,
        control: ControlOptions,
        metadata: &Arc<Metadata>,
        clock: HybridClock,
    ) {
        let options = self.config.shard.clone();
        let shard = Shard::with_control(options, control, Arc::clone(metadata), clock);
        self.shard = Some(shard.with_broker(self.broker.clone()));
        self.step(now, self.durability());
        self.report_capacity(now);
    }

    /// Returns whether the metadata was new to the shard.
    fn follow_metadata(&mut self, now: Now, metadata: &Arc<Metadata>) -> bool {
        if self.shard.is_none() || metadata.version() == self.followed {
            return false;
        }
        self.followed = metadata.version();
        self.step(now, In::Metadata(Arc::clone(metadata)));
        true
    }

    /// Has the eventual replicas catch up if another data directory has served as this node. Returns
    /// whether that begins now.
    fn mark_stale_if_due(&mut self, now: Now, bootstrap: &mut Bootstrap) -> bool {
        let Some(shard) = &mut self.shard else { return false };
        if shard.take_marked_stale() {
            bootstrap.marked_stale();
        }
        let is_due = bootstrap.must_mark_stale();
        if is_due {
            self.step(now, In::Stale);
        }
        is_due
    }

    /// Handles [`Out::Reset`]. Every replica knows that it is incomplete, so the store's corruption
    /// marker has done its job.
    pub fn replicas_reset(&mut self, state: &mut BootstrapState) {
        let Some(bootstrap) = state.core_mut() else { return };
        self.store_mut().rebuilt();
        bootstrap.replicas_reset();
    }

    /// Handles [`Out::Restored`].
    pub fn restored(&mut self, state: &mut BootstrapState) {
        let Some(bootstrap) = state.core_mut() else { return };
        self.restoring = false;
        bootstrap.rebuilt();
    }

    /// Notes the durable LSNs that connected peers have reported in their frames. No peer has
    /// acknowledged anything beyond, so one that returns with less has lost data.
    pub fn note_watermarks(&self, state: &mut BootstrapState) {
        let Some((shard, bootstrap)) = self.shard.as_ref().zip(state.core_mut()) else { return };
        for &peer in shard.layout().nodes() {
            if let Some(durable) = shard.durable_of(peer) {
                bootstrap.told(peer, durable);
            }
        }
    }

    /// Writes the peers' latest watermarks, if the occasion allows it.
    pub fn keep_watermarks(&mut self, state: &mut BootstrapState, occasion: Occasion, now: Mono) {
        self.note_watermarks(state);
        if let Some(bootstrap) = state.core_mut() {
            self.records.write_watermarks(bootstrap, self.store.borrow_mut(), occasion, now);
        }
    }

    // Access for status and administration.

    /// Records and bytes in quarantine; `None` before bootstrap.
    pub fn quarantined(&mut self) -> Option<(u64, usize)> {
        Some(self.shard.as_mut()?.quarantined(&mut self.store))
    }

    /// Drops records from quarantine; `None` before bootstrap.
    pub fn discard(&mut self, versions: &RangeInclusive<Version>) -> Option<Outcome<Discarded>> {
        let discarded = self.shard.as_mut()?.discard(&mut self.store, versions);
        Some(discarded.map_err(|_| Error::Overloaded {
            what: Queue::Other("the log"),
            executed: Executed::No,
        }))
    }

    /// The durable LSN as of the last sync.
    pub fn durable(&self) -> Lsn {
        self.store().durable()
    }

    /// Its settings.
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// The shard; `None` before bootstrap.
    pub const fn shard(&self) -> Option<&Shard> {
        self.shard.as_ref()
    }

    /// The shard; `None` before bootstrap.
    pub const fn shard_mut(&mut self) -> Option<&mut Shard> {
        self.shard.as_mut()
    }

    /// Pub/sub and the script cache.
    pub const fn broker(&self) -> &Broker {
        &self.broker
    }

    /// The store.
    pub fn store(&self) -> &Store {
        self.store.borrow()
    }

    /// The store.
    pub fn store_mut(&mut self) -> &mut Store {
        self.store.borrow_mut()
    }
}

impl<C> Driver<C> {
    /// Syncs everything that is still unwritten, on this thread, and closes the log.
    ///
    /// # Errors
    /// [`Fatal`] if the disk fails.
    pub fn close(mut self, now: Mono) -> Result<(), Fatal> {
        self.store.check_reads()?;
        while let Some(job) = self.store.seal().or_else(|| self.store.settle()) {
            self.store.complete(job.run())?;
        }
        if self.store.has_ambiguous_tail() && now < Mono(0) + TAIL_SETTLED_AFTER {
            // The next start inherits the doubt, or a quick restart would skip the election guard.
            return Ok(());
        }
        self.store.close()
    }
}
