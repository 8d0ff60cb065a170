//! The node controller: bootstrap, gossip, peer links, status and shutdown.
//!
//! The shard loop calls the controller and lends it the [`Host`]; the controller never calls back.
//! It steers the shard through inputs, whose outputs the loop executes. Both run on the shard
//! thread, so there is no lock or queue between them.

mod bootstrap;
mod changes;
mod connector;
mod gauges;
mod gossip;
mod huge_pages;
mod index_room;
mod moves;
mod process_stats;
mod quarantine;
mod readiness;
mod repairs;
mod replicas;
mod reports;
mod seed;
mod shutdown;
mod slow_disk;
mod status;

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvorum_cluster::bootstrap::{Greeting, Refusal, RefusalKind};
use kvorum_cluster::gateway::Registration;
use kvorum_control::{Command, Metadata, Plan, Policy};
use kvorum_core::{Error, Executed, Hlc, Mono, NodeId, Now, Outcome, PartitionId};
use kvorum_replication::{Event, Report, Ticket};
use kvorum_shard::{ControlOptions, In, Shard};
use kvorum_storage::{Fatal, MasterKey, Store};
use tokio::net::UdpSocket;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

pub(crate) use self::bootstrap::{Bootstrap, Occasion};
use self::bootstrap::{Contact, Step};
use self::connector::Connectors;
use self::gossip::GossipTask;
use self::quarantine::QuarantineAdmin;
use self::readiness::Readiness;
use self::reports::Reports;
use self::shutdown::Shutdown;
use self::slow_disk::SlowDiskDetector;
use self::status::{Condition, StatusPublisher};
use crate::announcement::Announcement;
use crate::clock::Clock;
use crate::connections::Connections;
use crate::handle::{Ending, Shared};
use crate::host::Host;
use crate::inbox::{Control, Inbox, TICK};
use crate::options::{Convergence, Options};
use crate::peer::Links;
use crate::start_error::StartError;
use crate::tickets::Tickets;

/// The most administrative commands in flight. The largest has half a mebibyte.
const MAX_COMMANDS: usize = 128;

/// The control plane of one node.
pub(crate) struct Controller {
    clock: Clock,
    shared: Arc<Shared>,
    links: Rc<Links>,
    members: Rc<GossipTask>,
    bootstrap: Rc<RefCell<Bootstrap>>,
    ourselves: Announcement,
    connectors: Connectors,
    shard_options: kvorum_shard::Options,
    policy: Policy,
    /// The callers of administrative commands, by ticket.
    commands: Tickets<oneshot::Sender<Outcome<Plan>>>,
    /// The metadata version that links and gossip follow.
    followed: u64,
    /// The replicas of `default` besides the leader.
    followers: u64,
    /// The shard is rebuilding all replicas after a data loss.
    restoring: bool,
    readiness: Readiness,
    shutdown: Shutdown,
    status: StatusPublisher,
    reports: Reports,
    quarantine: QuarantineAdmin,
    disk: SlowDiskDetector,
    /// This node's clock is skewed too far from the others'.
    clock_suspect: bool,
    last_tick: Option<Mono>,
    /// The error that stops the node, unless it was told to stop.
    refusal: Option<StartError>,
}

impl Controller {
    /// Creates the controller and spawns its tasks: one connector per peer, and gossip on `socket`.
    pub(crate) fn start(
        options: &Options,
        shared: &Arc<Shared>,
        inbox: &Rc<Inbox>,
        links: &Rc<Links>,
        bootstrap: Bootstrap,
        ourselves: Announcement,
        socket: UdpSocket,
    ) -> Controller {
        let bootstrap = Rc::new(RefCell::new(bootstrap));
        let connectors = Connectors::start(options, &ourselves, &bootstrap, links, inbox);
        let members = GossipTask::start(socket, options, &ourselves, &bootstrap, links);
        Controller {
            clock: shared.clock,
            shared: Arc::clone(shared),
            links: Rc::clone(links),
            status: StatusPublisher::new(shared, links, &members, &bootstrap, &ourselves),
            members,
            bootstrap,
            ourselves,
            connectors,
            shard_options: shard_options(options, links.node().process),
            policy: Policy {
                evict_after: options.evict_after,
                replication_factor: options.replication_factor,
            },
            commands: Tickets::new(),
            followed: 0,
            followers: 0,
            restoring: false,
            readiness: Readiness::new(options.gateway),
            shutdown: Shutdown::default(),
            reports: Reports::new(),
            quarantine: QuarantineAdmin::default(),
            disk: SlowDiskDetector::new(shared.clock.mono()),
            clock_suspect: false,
            last_tick: None,
            refusal: None,
        }
    }

    /// Handles a control message. A reply whose receiver is gone is dropped.
    ///
    /// # Errors
    /// [`Fatal`] if the index could not be read.
    pub(crate) fn handle(
        &mut self,
        host: &mut Host,
        now: Now,
        control: Control,
    ) -> Result<(), Fatal> {
        match control {
            Control::Hello { announcement, from, answer } => {
                self.on_hello(host, now, announcement, from, answer);
            }
            Control::Admin { command, dry_run, answer } => {
                self.administer(host, now, *command, dry_run, answer);
            }
            Control::HelloAnswered => self.advance_bootstrap(host, now),
            Control::MembersChanged => self.publish_status(host),
            Control::Repair { with, answer } => {
                let _ = answer.send(self.repair_now(host, now, with));
            }
            Control::Quarantine(request) => {
                self.quarantine.handle(host, &self.readiness, request)?;
            }
            Control::Keys { masters, answer } => {
                let begun = change_keys(host.store_mut(), masters);
                // Whoever asks for the status after the answer must see the change.
                self.publish_status(host);
                let _ = answer.send(begun);
            }
            Control::Leave { answer } => {
                if self.shutdown.leave(host, now, answer) {
                    self.publish_status(host);
                }
            }
            Control::Stop => self.stop(host, now),
        }
        Ok(())
    }

    /// Runs the periodic checks, every [`TICK`].
    pub(crate) fn tick(&mut self, host: &mut Host, now: Now) {
        self.status.heartbeat();
        self.links.show_queues();
        {
            let mut bootstrap = self.bootstrap.borrow_mut();
            for (peer, process) in self.members.take_answered() {
                bootstrap.heard(peer, process, now.mono);
            }
        }
        self.keep_watermarks(host, Occasion::Tick);
        self.advance_bootstrap(host, now);
        self.check_clock(host);
        self.check_disk(host, now);
        repair_corrupt(host, now);
        self.reports.digest_mismatches(&host.store_mut().take_wrongly_summed());
        if self.status.measure_if_due(host, now.mono, self.disk.is_slow()) {
            self.publish_status(host);
        }
        self.reports.warn_if_due(now.mono, &self.shared.status());
        let last = self.last_tick.replace(now.mono);
        let paused = last.is_some_and(|last| now.mono.since(last) > 5 * TICK);
        self.links.expire_gateway_links(paused);
        self.status.send_cluster_report();
    }

    /// Writes the peers' latest watermarks, if the occasion allows it.
    pub(crate) fn keep_watermarks(&self, host: &mut Host, occasion: Occasion) {
        let mut bootstrap = self.bootstrap.borrow_mut();
        record_watermarks(host, &mut bootstrap);
        bootstrap.keep_watermarks(host.store_mut(), occasion, self.clock.mono());
    }

    /// Whether client requests may enter the shard.
    #[inline]
    pub(crate) const fn accepts_requests(&self, host: &Host) -> bool {
        !self.shutdown.is_stopping() && host.shard().is_some() && !self.readiness.is_suspended()
    }

    /// The error for a request that is not accepted.
    pub(crate) fn rejection(&self) -> Error {
        if self.shutdown.is_stopping() {
            Error::NotServing("stopping".into())
        } else {
            self.readiness.not_serving()
        }
    }

    /// Steps the bootstrap state machine and acts on its decision.
    pub(crate) fn advance_bootstrap(&mut self, host: &mut Host, now: Now) {
        if self.refusal.is_some() {
            return;
        }
        let step = self.bootstrap.borrow_mut().step(host.store_mut(), now.mono);
        self.readiness.set_suspension(self.bootstrap.borrow().suspension());
        match step {
            Step::Wait(reason) => self.readiness.wait_for(reason),
            Step::Serve => {
                self.serve(host, now);
                self.rebuild_recorded(host);
            }
            Step::Rebuild { reason, clock_above } => {
                self.rebuild_all(host, now, &reason, clock_above);
            }
            Step::Resume => self.resume_rebuild(host, now),
            // A node that serves already goes on: the others decide whether they talk to it. A gateway
            // has nothing to keep.
            Step::Fail(error) if host.shard().is_none() || self.links.node().gateway => {
                self.refuse(host, now, error);
            }
            Step::Fail(_) => {}
            Step::Excluded(error) => self.refuse(host, now, error),
        }
        if host.shard_mut().is_some_and(Shard::take_marked_stale) {
            self.bootstrap.borrow_mut().marked_stale();
        }
        if host.shard().is_some() && self.bootstrap.borrow_mut().must_mark_stale() {
            tracing::warn!(
                "[REPLICATE] another data directory has served as this node; its eventual partitions \
                 catch up before they count in quorums"
            );
            host.step(now, In::Stale);
            self.publish_status(host);
        }
        self.connectors.follow();
        self.follow_metadata(host, now);
        // Not before there is a membership: a log without one is that of a node never bootstrapped.
        if host.shard().is_some() {
            self.bootstrap.borrow_mut().keep_addresses(host.store_mut());
        }
    }

    /// Creates the shard, now that the cluster is known, and opens links and gossip.
    fn serve(&mut self, host: &mut Host, now: Now) {
        if let Some(seed) = self.bootstrap.borrow().digest_seed() {
            host.store_mut().seed_digests(seed);
        }
        if host.shard().is_some() {
            return;
        }
        let Some(founded) = self.bootstrap.borrow().layout().cloned().map(Arc::new) else { return };
        let Some(metadata) = self.bootstrap.borrow().metadata().cloned() else { return };
        let checked = self.bootstrap.borrow().check_peers();
        if let Err(error) = checked {
            return self.refuse(host, now, error);
        }
        let Some(clock) = self.bootstrap.borrow().clock(now.wall_ms) else {
            let reason = "waiting for the clock to pass this node's last timestamp";
            self.readiness.wait_for(reason.to_owned());
            return;
        };
        let layout = Arc::clone(&metadata.layout);
        let control = ControlOptions {
            info: self.bootstrap.borrow().info(),
            initial_level: self.bootstrap.borrow().initial_level(),
            policy: self.policy,
            bootstrap: Arc::clone(&founded),
            data_lost: self.readiness.is_incomplete(),
            encrypted: host.store().key_status().is_some(),
        };
        host.install(
            now,
            Shard::with_control(self.shard_options.clone(), control, metadata, clock),
        );
        self.status.report_capacity(host, now);
        self.readiness.bootstrapped(now.mono);
        self.publish_cluster(host);
        let nodes = layout.nodes().len();
        if self.links.node().gateway {
            tracing::info!("serving as a gateway of a cluster of {nodes} nodes");
        } else {
            self.members.open(layout.nodes(), founded.nodes(), self.bootstrap.borrow().start());
            for setting in self.bootstrap.borrow().ignored_options(&layout) {
                tracing::warn!("ignoring bootstrap-only setting: {setting}");
            }
            tracing::info!("serving in a cluster of {nodes} nodes");
        }
        self.follow_metadata(host, now);
        self.publish_status(host);
    }

    /// Brings the shard, links and gossip up to the newest metadata, which a Hello may have carried.
    fn follow_metadata(&mut self, host: &mut Host, now: Now) {
        let Some(metadata) = self.bootstrap.borrow().metadata().cloned() else { return };
        if host.shard().is_none() || self.refusal.is_some() || metadata.version() == self.followed {
            return;
        }
        self.followed = metadata.version();
        host.store_mut().follow_feature_level(metadata.feature_level);
        self.followers = replicas::replication(&metadata.layout).saturating_sub(1) as u64;
        self.links.open(metadata.layout.nodes());
        self.members.follow(&metadata);
        host.step(now, In::Metadata(metadata));
    }

    /// The shard runs new metadata.
    pub(crate) fn adopted(&mut self, host: &mut Host, now: Now, metadata: &Arc<Metadata>) {
        self.publish_cluster(host);
        self.bootstrap.borrow_mut().adopt(metadata);
        self.advance_bootstrap(host, now);
        self.readiness.invalidate();
    }

    /// Gives the front ends the shard's metadata and view.
    pub(crate) fn publish_cluster(&mut self, host: &Host) {
        let Some(cluster) = host.shard().and_then(Shard::cluster) else { return };
        if let Some(old) = self.shared.cluster()
            && old.metadata.version() != cluster.metadata.version()
        {
            changes::log(self.links.node().me, &old.metadata, &cluster.metadata);
        }
        if self.status.publish_cluster(cluster) {
            self.readiness.invalidate();
        }
    }

    fn administer(
        &mut self,
        host: &mut Host,
        now: Now,
        command: Command,
        dry_run: bool,
        answer: oneshot::Sender<Outcome<Plan>>,
    ) {
        if !self.accepts_requests(host) {
            let _ = answer.send(Err(self.rejection()));
        } else if self.commands.len() >= MAX_COMMANDS {
            let what = "the queue of administrative commands";
            let _ = answer.send(Err(Error::Overloaded { what, executed: Executed::No }));
        } else {
            host.step(now, In::Admin { ticket: self.commands.insert(answer), command, dry_run });
        }
    }

    /// Answers an administrative command, once the status shows its result.
    pub(crate) fn administered(&mut self, host: &mut Host, ticket: Ticket, outcome: Outcome<Plan>) {
        self.publish_readiness(host);
        if let Some(answer) = self.commands.remove(ticket) {
            let _ = answer.send(outcome);
        }
    }

    /// Stops a node that must not serve.
    fn refuse(&mut self, host: &mut Host, now: Now, error: StartError) {
        tracing::error!("{error}");
        self.readiness.wait_for(error.to_string());
        self.refusal = Some(error);
        self.stop(host, now);
    }

    /// Answers the Hello of a node or gateway.
    fn on_hello(
        &mut self,
        host: &mut Host,
        now: Now,
        said: Announcement,
        from: Option<IpAddr>,
        answer: oneshot::Sender<Announcement>,
    ) {
        let ourselves = self.ourselves.clone();
        // A caller that has gone away asks again.
        let reply = move |greeting: Greeting| {
            drop(answer.send(Announcement { body: greeting.encode(), ..ourselves }));
        };
        self.bootstrap.borrow().note_unadmitted(&said, from);
        let request = self.bootstrap.borrow().decode_request(&said);
        match request {
            Ok(Greeting::Registration(registration)) => {
                reply(self.register_gateway(host, &said, &registration));
            }
            Ok(Greeting::Join(request)) => {
                let checked = self.bootstrap.borrow_mut().check_join(&said, &request, now.mono);
                let shared = Arc::clone(&self.shared);
                spawn_local(async move {
                    reply(seed::answer(&shared, &said, from, *request, checked).await);
                });
            }
            Ok(greeting) => {
                reply(self.meet(host, now, &said, &greeting).unwrap_or_else(Greeting::Refused));
            }
            Err(refusal) => reply(Greeting::Refused(refusal)),
        }
    }

    /// Answers the Hello of a node.
    fn meet(
        &mut self,
        host: &mut Host,
        now: Now,
        said: &Announcement,
        greeting: &Greeting,
    ) -> Result<Greeting, Refusal> {
        if let Greeting::Hello(hello) = greeting
            && hello.bootstrapped.is_some()
        {
            self.connectors.inquire(hello, &said.advertised);
            let mut bootstrap = self.bootstrap.borrow_mut();
            if bootstrap.is_learning() {
                bootstrap.called(hello, &said.advertised);
                // The id of a blank node may be wrong, so its answer must not stop a member.
                let reason = "the node there has no cluster yet".to_owned();
                return Err(Refusal { kind: RefusalKind::Behind, reason });
            }
        }
        self.report_progress(host);
        record_watermarks(host, &mut self.bootstrap.borrow_mut());
        let met = self.bootstrap.borrow_mut().on_hello(said, greeting, now.mono);
        // Only a member has metadata to give; two blank nodes would ask each other without end.
        if met.as_ref().is_err_and(|refusal| refusal.kind == RefusalKind::Behind)
            && matches!(greeting, Greeting::Hello(hello) if hello.bootstrapped.is_some())
        {
            self.connectors.fetch_metadata(&said.advertised);
        }
        let (answer, met) = met?;
        if let Contact::Peer(id, process) = met {
            self.links.introduced(id, process, &said.name);
            // A node that introduces itself is reachable. Only the dialling side concludes something
            // from it, or two nodes would greet each other without a pause.
            if self.links.node().me < id && !self.links.is_up(id) {
                self.links.wake_connector(id);
            }
            self.advance_bootstrap(host, now);
        }
        Ok(answer)
    }

    /// Answers a gateway's registration.
    fn register_gateway(
        &self,
        host: &Host,
        said: &Announcement,
        registration: &Registration,
    ) -> Greeting {
        let serves = host.shard().is_some() && !self.shutdown.is_leaving();
        let answer = self.bootstrap.borrow().admit(registration, serves);
        if matches!(answer, Greeting::Admission(_))
            && !self.links.register_gateway(registration, said)
        {
            let reason = format!("another gateway already has the id {}", registration.gateway);
            return Greeting::Refused(Refusal { kind: RefusalKind::Busy, reason });
        }
        answer
    }

    /// Updates the durable LSN and clock that this node announces in Hello.
    fn report_progress(&self, host: &Host) {
        let clock = host.shard().map_or(Hlc::default(), Shard::clock);
        self.bootstrap.borrow_mut().progress(host.durable(), clock);
    }

    pub(crate) fn peer_connected(&self, peer: NodeId, process: u64, now: Now) {
        self.bootstrap.borrow_mut().connected(peer, process, now.mono);
    }

    /// Must be called before the shard learns of the loss, while it knows the peer's durable LSN.
    pub(crate) fn peer_disconnected(&self, host: &mut Host, peer: NodeId) {
        let mut bootstrap = self.bootstrap.borrow_mut();
        record_watermarks(host, &mut bootstrap);
        bootstrap.disconnected(peer);
        bootstrap.keep_watermarks(host.store_mut(), Occasion::Tick, self.clock.mono());
    }

    /// A sync has started on the WAL thread.
    pub(crate) const fn sync_started(&mut self, now: Mono) {
        self.disk.begun(now);
    }

    /// A sync has completed: the log is durable up to [`Host::durable`].
    pub(crate) fn synced(&mut self, host: &mut Host, took: Duration) {
        self.disk.synced(took);
        self.quarantine.reply_durable(host.durable());
        self.report_progress(host);
        let now = self.clock.now();
        if self.bootstrap.borrow_mut().persisted(now.mono) {
            // The peers move their watermarks by the next Hello.
            for (peer, _) in self.links.liveness() {
                self.links.wake_connector(peer);
            }
            self.advance_bootstrap(host, now);
        }
    }

    /// Rebuilds every replica from the other nodes, because this node has lost data.
    fn rebuild_all(&mut self, host: &mut Host, now: Now, reason: &str, clock_above: Hlc) {
        let was_serving = host.shard().is_some();
        self.readiness.mark_incomplete();
        self.serve(host, now);
        let Some(shard) = host.shard_mut().filter(|_| !self.restoring) else { return };
        self.restoring = true;
        shard.observe(clock_above);
        let held = shard
            .layout()
            .partitions_on(self.links.node().me)
            .filter(|one| *one != PartitionId::METADATA)
            .count();
        tracing::warn!(
            "[REPLICATE] {held} partitions are being rebuilt from other nodes: {reason}"
        );
        if was_serving {
            host.step(now, In::DataLost);
        }
        self.publish_status(host);
    }

    /// Serves with the replicas that an earlier process has rebuilt, and goes on with the others.
    fn resume_rebuild(&mut self, host: &mut Host, now: Now) {
        let was_serving = host.shard().is_some();
        self.serve(host, now);
        if !was_serving && host.shard().is_some() {
            self.readiness.mark_incomplete();
            tracing::warn!("[REPLICATE] resuming the rebuild of this node's partitions");
            host.step(now, In::ResumeRebuild);
            self.publish_status(host);
        }
    }

    /// All replicas were reset after a data loss.
    pub(crate) fn replicas_reset(&mut self, host: &mut Host, now: Now) {
        self.bootstrap.borrow_mut().replicas_reset(host.store_mut());
        self.advance_bootstrap(host, now);
    }

    /// The shard has abandoned a replica and rebuilds it.
    pub(crate) fn replica_failed(&mut self, partition: PartitionId, reason: &str) {
        self.readiness.invalidate();
        tracing::error!(
            "[REPLICATE] the replica of partition {} of placement {} failed; rebuilding it from \
             another node: {reason}",
            partition.number,
            partition.placement
        );
    }

    /// A partition was rebuilt, durably.
    pub(crate) const fn rebuilt(&mut self) {
        if !self.readiness.is_incomplete() {
            self.readiness.invalidate();
        }
    }

    /// All replicas were rebuilt after a data loss, durably.
    pub(crate) fn restored(&mut self, host: &mut Host, now: Now) {
        self.restoring = false;
        self.bootstrap.borrow_mut().all_rebuilt();
        tracing::info!("[REPLICATE] all partitions have been rebuilt from other nodes");
        self.advance_bootstrap(host, now);
        self.publish_status(host);
    }

    /// The membership record says, durably, that no data is missing.
    fn rebuild_recorded(&mut self, host: &Host) {
        if self.readiness.is_incomplete() && host.store().corruption().is_none() {
            self.readiness.mark_complete();
        }
    }

    /// Logs when this node's system clock leaves or rejoins the majority.
    fn check_clock(&mut self, host: &Host) {
        let Some(shard) = host.shard() else { return };
        let ahead = shard.clock_offset_ms();
        let suspect = shard.is_clock_skewed();
        if suspect == self.clock_suspect {
            return;
        }
        self.clock_suspect = suspect;
        match ahead.filter(|_| suspect) {
            Some(ahead) => tracing::error!(
                "clock skew: the other nodes are {ahead} ms ahead of this node; ignoring its \
                 system clock until it is corrected"
            ),
            None => tracing::info!("this node's clock agrees with the others' again"),
        }
    }

    /// Gives up leadership while this node's disk is slow.
    fn check_disk(&mut self, host: &mut Host, now: Now) {
        if !self.disk.look(now.mono) {
            return;
        }
        let slow = self.disk.is_slow();
        if slow {
            tracing::error!(
                "slow disk: WAL syncs have exceeded 500 ms for 30 s; transferring leadership to \
                 other nodes until it recovers"
            );
        } else {
            tracing::info!("the disk has been healthy for a minute: this node may lead again");
        }
        host.step(now, In::SlowDisk(slow));
    }

    /// Starts anti-entropy with one node, or with all.
    fn repair_now(&self, host: &mut Host, now: Now, with: Option<NodeId>) -> Outcome<()> {
        if host.shard().is_none() {
            return Err(self.readiness.not_serving());
        }
        tracing::info!("[ANTI-ENTROPY] comparing replicas on operator request");
        host.step(now, In::CompareNow(with.into_iter().collect()));
        Ok(())
    }

    /// Logs and counts a replica's report, and adds it to the status.
    pub(crate) fn report(
        &mut self,
        host: &Host,
        now: Now,
        partition: PartitionId,
        report: &Report,
    ) {
        self.reports.take(partition, report, host.shard().map(|shard| &**shard.layout()));
        self.status.report(now, partition, report);
    }

    /// Counts replication attempts and failures.
    #[inline]
    pub(crate) fn count(&mut self, event: Event) {
        match event {
            Event::UnderReplicated => self.reports.under_replicated(),
            // A leader sends an entry to all other replicas, again until they have it.
            Event::Proposed => self.reports.replicated(self.followers),
            _ => {}
        }
    }

    /// Publishes a change of readiness. Called once the shard has ended its turn.
    pub(crate) fn publish_readiness(&mut self, host: &mut Host) {
        if host.shard().is_some() && self.readiness.take_changed() {
            self.publish_status(host);
        }
    }

    /// Publishes the status, the gauges and the health report.
    pub(crate) fn publish_status(&mut self, host: &mut Host) {
        let mut stats = host.shard().map(Shard::stats).unwrap_or_default();
        stats.rebuilding = host.shard().map_or(0, replicas::left_to_rebuild);
        let me = self.links.node().me;
        let leaving = self.shutdown.is_leaving();
        let condition = Condition {
            serving: self.readiness.assess(me, host.shard(), &stats, leaving, self.clock.mono()),
            leaving,
            rebuilding: self.readiness.partitions_to_rebuild(&stats),
            disk_slow: self.disk.is_slow(),
        };
        self.reports.set_sent_records(stats.sent_records);
        self.status.publish(host, &stats, condition);
    }

    fn stop(&mut self, host: &mut Host, now: Now) {
        self.shutdown.stop(now.mono);
        self.publish_status(host);
    }

    /// Advances a graceful shutdown. Called once in every turn.
    pub(crate) fn advance_shutdown(&mut self, host: &Host, connections: &Connections, now: Now) {
        self.shutdown.advance(host, connections, now);
    }

    pub(crate) const fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }

    /// Leaves gossip, closes all links and returns why the node ended.
    pub(crate) fn close(&mut self) -> Ending {
        self.members.close();
        self.links.close();
        self.refusal.take().map_or(Ok(()), Err)
    }
}

fn shard_options(node: &Options, seed: u64) -> kvorum_shard::Options {
    let mut options = kvorum_shard::Options { seed, ..kvorum_shard::Options::new(node.id) };
    let Convergence { hinted_handoff, anti_entropy_interval, gc_lag, gc_interval } =
        node.convergence;
    let leaderless = &mut options.leaderless;
    (leaderless.hints, leaderless.gc_lag, leaderless.gc_interval) =
        (hinted_handoff, gc_lag, gc_interval);
    options.stopwatch = Some(crate::clock::stopwatch);
    options.max_value = node.max_value;
    options.raft.history_bytes = usize::try_from(node.history_bytes).unwrap_or(usize::MAX);
    options.anti_entropy_interval = anti_entropy_interval;
    options.background.ceiling = node.background_bytes_per_second;
    options.background.floor = options.background.floor.min(options.background.ceiling);
    options
}

/// Records the durable LSNs that connected peers have reported in their frames. No peer has
/// acknowledged anything beyond, so one that returns with less has lost data.
fn record_watermarks(host: &Host, bootstrap: &mut Bootstrap) {
    let Some(shard) = host.shard() else { return };
    for peer in shard.layout().nodes() {
        if let Some(durable) = shard.durable_of(*peer) {
            bootstrap.told(*peer, durable);
        }
    }
}

/// Starts rotating the data key, or rewrapping it with a new master key.
fn change_keys(store: &mut Store, masters: Option<Vec<MasterKey>>) -> Outcome<()> {
    match masters {
        Some(masters) => {
            let first = masters.first().map(MasterKey::id);
            // Success would tell the operator that the key in use can be removed.
            if let Some(keys) = store.key_status()
                && first == Some(keys.master)
                && !keys.pending
            {
                return Err(Error::invalid(format!(
                    "nothing to rewrap: its first master key, {}, already wraps the data keys and \
                     is the only one that it needs; a new key must come first in master_key_file \
                     or in the output of master_key_command",
                    keys.master
                )));
            }
            store.rewrap_keys(masters);
        }
        None if store.rotate_key() => {}
        None => {
            let text = "a data key rotation is still in progress: kvorum key status";
            return Err(Error::invalid(text));
        }
    }
    tracing::info!("[STORE] rotating an encryption key on operator request");
    Ok(())
}

/// Passes the store's findings to the replicas, once the node serves.
fn repair_corrupt(host: &mut Host, now: Now) {
    if host.shard().is_none() {
        return;
    }
    let slots = host.store_mut().take_corrupt();
    if !slots.is_empty() {
        tracing::warn!("[REPLICATE] repairing corrupt records in {} slots", slots.len());
        host.step(now, In::Corrupt(slots));
    }
}
