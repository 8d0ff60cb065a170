//! The node controller: bootstrap, gossip, peer links, status and shutdown.
//!
//! The shard loop calls the controller and lends it the [`Driver`]; the controller never calls back.
//! It steers the shard through inputs, whose outputs the loop executes. Both run on the shard
//! thread, so there is no lock or queue between them.

mod bootstrap;
mod changes;
mod connector;
mod gauges;
mod gossip;
mod huge_pages;
mod moves;
pub(crate) mod process_stats;
mod quarantine;
mod readiness;
mod repairs;
mod replicas;
mod reports;
mod seed;
mod shutdown;
mod slow_disk;
mod status;
mod store_warnings;

use std::cell::{RefCell, RefMut};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvorum_cluster::bootstrap::{Decision, Greeting, Refusal, RefusalKind};
use kvorum_cluster::gateway::Registration;
use kvorum_control::{Command, Metadata, Plan};
use kvorum_core::{Error, Executed, Hlc, Mono, NodeId, Now, Outcome, PartitionId, Queue, counted};
use kvorum_driver::{Occasion, Progress, Rebuild, Step, Synced};
use kvorum_replication::{Event, Report, Ticket};
use kvorum_shard::{In, Shard};
use kvorum_storage::{Fatal, MasterKey, Store};
use tokio::net::UdpSocket;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

use self::bootstrap::Contact;
pub(crate) use self::bootstrap::Discovery;
use self::connector::Connectors;
use self::gossip::GossipTask;
use self::quarantine::QuarantineAdmin;
use self::readiness::Readiness;
use self::reports::Reports;
use self::shutdown::Shutdown;
use self::slow_disk::SlowDiskDetector;
use self::status::{Condition, StatusPublisher};
use crate::announcement::Announcement;
use crate::callers::Driver;
use crate::clock::Clock;
use crate::handle::{Ending, Shared};
use crate::inbox::{Control, Inbox, TICK};
use crate::io_threads::IoThreads;
use crate::options::Options;
use crate::peer::Links;
use crate::recorder::Recorder;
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
    bootstrap: Rc<RefCell<Discovery>>,
    ourselves: Announcement,
    connectors: Connectors,
    /// The callers of administrative commands, by ticket.
    commands: Tickets<oneshot::Sender<Outcome<Plan>>>,
    /// The replicas of `default` besides the leader.
    followers: u64,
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
        bootstrap: Discovery,
        ourselves: Announcement,
        socket: UdpSocket,
    ) -> Controller {
        let readiness = Readiness::new(options.gateway);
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
            commands: Tickets::new(),
            followers: 0,
            readiness,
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
        driver: &mut Driver,
        now: Now,
        control: Control,
    ) -> Result<(), Fatal> {
        match control {
            Control::Hello { announcement, from, answer } => {
                self.on_hello(driver, now, announcement, from, answer);
            }
            Control::Admin { command, dry_run, answer } => {
                self.administer(driver, now, *command, dry_run, answer);
            }
            Control::HelloAnswered => self.advance_bootstrap(driver, now),
            Control::MembersChanged => self.publish_status(driver),
            Control::Repair { with, answer } => {
                let _ = answer.send(self.repair_now(driver, now, with));
            }
            Control::Quarantine(request) => {
                self.quarantine.handle(driver, &self.readiness, request)?;
            }
            Control::Keys { masters, answer } => {
                let begun = change_keys(driver.store_mut(), masters);
                // Whoever asks for the status after the answer must see the change.
                self.publish_status(driver);
                let _ = answer.send(begun);
            }
            Control::Leave { answer } => {
                if self.shutdown.leave(driver, now, answer) {
                    self.publish_status(driver);
                }
            }
            Control::Stop => self.stop(driver, now),
        }
        Ok(())
    }

    /// Runs the periodic checks, every [`TICK`].
    pub(crate) fn tick(&mut self, driver: &mut Driver, now: Now) {
        self.status.heartbeat();
        self.links.show_queues();
        {
            let mut bootstrap = self.bootstrap.borrow_mut();
            for (peer, process) in self.members.take_answered() {
                bootstrap.heard(peer, process, now.mono);
            }
        }
        let corrupt = driver.tick(now, self.bootstrap().state());
        if corrupt > 0 {
            tracing::warn!("[REPLICATE] repairing corrupt records in {corrupt} slots");
        }
        self.advance_bootstrap(driver, now);
        self.check_clock(driver);
        self.check_disk(driver, now);
        self.reports.digest_mismatches(&driver.store_mut().take_wrongly_summed());
        if self.status.measure_if_due(driver, now.mono, self.disk.is_slow()) {
            self.publish_status(driver);
        }
        self.reports.warn_if_due(now.mono, &self.shared.status());
        let last = self.last_tick.replace(now.mono);
        let paused = last.is_some_and(|last| now.mono.since(last) > 5 * TICK);
        self.links.expire_gateway_links(paused);
        self.status.send_cluster_report();
    }

    /// The bootstrap state. Connectors and gossip share it, so it must be released before a yield.
    pub(crate) fn bootstrap(&self) -> RefMut<'_, Discovery> {
        self.bootstrap.borrow_mut()
    }

    /// The statistics of requests, which the shard loop feeds.
    pub(crate) fn recorder(&self) -> Rc<RefCell<Recorder>> {
        self.status.recorder()
    }

    /// Whether client requests may enter the shard.
    #[inline]
    pub(crate) const fn accepts_requests(&self, driver: &Driver) -> bool {
        !self.shutdown.is_stopping() && driver.shard().is_some()
    }

    /// The error for a request that is not accepted.
    pub(crate) fn rejection(&self) -> Error {
        if self.shutdown.is_stopping() { crate::STOPPING } else { self.readiness.not_serving() }
    }

    /// Has the driver take the next step of bootstrap, and reports what that changes.
    pub(crate) fn advance_bootstrap(&mut self, driver: &mut Driver, now: Now) {
        if self.refusal.is_some() {
            return;
        }
        let was_serving = driver.shard().is_some();
        let progress = self.bootstrap().advance(driver, now);
        let Progress { step, rebuild, is_stale, metadata } = match progress {
            Ok(progress) => progress,
            Err(error) => return self.refuse(driver, now, error),
        };
        if !was_serving {
            self.open(driver, now);
        }
        if let Some(metadata) = metadata {
            self.followers = replicas::replication(&metadata.layout).saturating_sub(1) as u64;
            self.links.open(metadata.layout.nodes());
            self.members.follow(&metadata);
        }
        match step {
            Step::Wait(awaited) => {
                let refusal = awaited.refusal();
                self.readiness.wait_for(self.bootstrap.borrow().describe(awaited), refusal);
            }
            Step::Serve(decision) => self.report_serving(driver, &decision, rebuild, was_serving),
            Step::Contested(_) | Step::Stop(_) => {}
        }
        if is_stale {
            tracing::warn!(
                "[REPLICATE] another data directory has served as this node; its eventual partitions \
                 catch up before they count in quorums"
            );
            self.publish_status(driver);
        }
        self.connectors.follow();
        // Not before there is a membership: a log without one is that of a node never bootstrapped.
        if driver.shard().is_some() {
            self.bootstrap().keep_addresses(driver.store_mut());
        }
    }

    /// Logs and publishes how the node serves under a decision.
    fn report_serving(
        &mut self,
        driver: &mut Driver,
        decision: &Decision,
        rebuild: Option<Rebuild>,
        was_serving: bool,
    ) {
        let Some(layout) = driver.shard().map(|shard| Arc::clone(shard.layout())) else { return };
        if let Decision::Rebuild { reason, .. } = decision {
            self.readiness.mark_incomplete();
            if rebuild == Some(Rebuild::Begun) {
                let partitions = layout.partitions_on(self.links.node().me);
                let held = partitions.filter(|one| *one != PartitionId::METADATA).count();
                tracing::warn!(
                    "[REPLICATE] replicas of {} are being rebuilt from other nodes: {reason}",
                    counted(held, "partition")
                );
            }
        } else if rebuild == Some(Rebuild::Resumed) {
            self.readiness.mark_incomplete();
            tracing::warn!("[REPLICATE] resuming the rebuild of this node's partitions");
        }
        if !was_serving || rebuild.is_some() {
            self.publish_status(driver);
        }
        if *decision == Decision::Serve {
            self.rebuild_recorded(driver);
        }
    }

    /// Opens gossip if the shard now exists.
    fn open(&mut self, driver: &Driver, now: Now) {
        let Some(layout) = driver.shard().map(Shard::layout) else { return };
        let Some(founded) = self.bootstrap().layout().cloned() else { return };
        self.readiness.bootstrapped(now.mono);
        self.publish_cluster(driver);
        let nodes = layout.nodes().len();
        if self.links.node().gateway {
            tracing::info!("serving as a gateway of a cluster of {}", counted(nodes, "node"));
        } else {
            self.members.open(layout.nodes(), founded.nodes(), self.bootstrap.borrow().start());
            for setting in self.bootstrap.borrow().ignored_options(layout) {
                tracing::warn!("ignoring bootstrap-only setting: {setting}");
            }
            tracing::info!("serving in a cluster of {}", counted(nodes, "node"));
        }
    }

    /// The shard runs new metadata.
    pub(crate) fn adopted(&mut self, driver: &mut Driver, now: Now, metadata: &Arc<Metadata>) {
        self.publish_cluster(driver);
        self.bootstrap().state().adopt(metadata);
        self.advance_bootstrap(driver, now);
        self.readiness.invalidate();
    }

    /// Gives the front ends the shard's metadata and view.
    pub(crate) fn publish_cluster(&mut self, driver: &Driver) {
        let Some(cluster) = driver.shard().and_then(Shard::cluster) else { return };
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
        driver: &mut Driver,
        now: Now,
        command: Command,
        dry_run: bool,
        answer: oneshot::Sender<Outcome<Plan>>,
    ) {
        if !self.accepts_requests(driver) {
            let _ = answer.send(Err(self.rejection()));
        } else if self.commands.len() >= MAX_COMMANDS {
            let what = Queue::Other("the queue of administrative commands");
            let _ = answer.send(Err(Error::Overloaded { what, executed: Executed::No }));
        } else {
            driver.step(now, In::Admin { ticket: self.commands.insert(answer), command, dry_run });
        }
    }

    /// Answers an administrative command, once the status shows its result.
    pub(crate) fn administered(
        &mut self,
        driver: &mut Driver,
        ticket: Ticket,
        outcome: Outcome<Plan>,
    ) {
        self.publish_readiness(driver, self.clock.mono());
        if let Some(answer) = self.commands.remove(ticket) {
            let _ = answer.send(outcome);
        }
    }

    /// Stops a node that must not serve.
    fn refuse(&mut self, driver: &mut Driver, now: Now, error: StartError) {
        tracing::error!("{error}");
        self.readiness.wait_for(error.to_string(), None);
        self.refusal = Some(error);
        self.stop(driver, now);
    }

    /// Answers the Hello of a node or gateway.
    fn on_hello(
        &mut self,
        driver: &mut Driver,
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
        let request = self.bootstrap.borrow().decode_request(&said);
        match request {
            Ok(Greeting::Registration(registration)) => {
                reply(self.register_gateway(driver, &said, &registration));
            }
            Ok(Greeting::Join(request)) => {
                let checked = self.bootstrap().check_join(&said, &request, now.mono);
                let shared = Arc::clone(&self.shared);
                spawn_local(async move {
                    reply(seed::answer(&shared, &said, from, *request, checked).await);
                });
            }
            Ok(greeting) => {
                reply(self.meet(driver, now, &said, &greeting).unwrap_or_else(Greeting::Refused));
            }
            Err(refusal) => reply(Greeting::Refused(refusal)),
        }
    }

    /// Answers the Hello of a node.
    fn meet(
        &mut self,
        driver: &mut Driver,
        now: Now,
        said: &Announcement,
        greeting: &Greeting,
    ) -> Result<Greeting, Refusal> {
        if let Greeting::Hello(hello) = greeting
            && hello.bootstrapped.is_some()
        {
            self.connectors.inquire(hello, &said.advertised);
            if self.bootstrap.borrow().is_empty_node() {
                // The id of a blank node may be wrong, so its answer must not stop a member.
                let reason = "the node there has no cluster yet".to_owned();
                return Err(Refusal { kind: RefusalKind::Behind, reason });
            }
        }
        self.report_progress(driver);
        driver.note_watermarks(self.bootstrap().state());
        let met = self.bootstrap().on_hello(said, greeting, now.mono);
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
            self.advance_bootstrap(driver, now);
        }
        Ok(answer)
    }

    /// Answers a gateway's registration.
    fn register_gateway(
        &self,
        driver: &Driver,
        said: &Announcement,
        registration: &Registration,
    ) -> Greeting {
        let serves = driver.shard().is_some() && !self.shutdown.is_leaving();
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
    fn report_progress(&self, driver: &Driver) {
        let clock = driver.shard().map_or(Hlc::default(), Shard::clock);
        self.bootstrap().progress(driver.durable(), clock);
    }

    /// The link to a process of a peer is complete.
    pub(crate) fn peer_connected(
        &mut self,
        driver: &mut Driver,
        now: Now,
        peer: NodeId,
        process: u64,
    ) {
        driver.peer_up(now, self.bootstrap().state(), peer, process);
        self.publish_status(driver);
    }

    /// The link to a peer is lost.
    pub(crate) fn peer_disconnected(&mut self, driver: &mut Driver, now: Now, peer: NodeId) {
        driver.peer_down(now, self.bootstrap().state(), peer);
        self.publish_status(driver);
    }

    /// A sync has started on the WAL thread.
    pub(crate) const fn sync_started(&mut self, now: Mono) {
        self.disk.begun(now);
    }

    /// A sync has completed: the log is durable up to [`Driver::durable`].
    pub(crate) fn synced(&mut self, driver: &mut Driver, now: Now, synced: Synced, took: Duration) {
        self.disk.synced(took);
        self.quarantine.reply_durable(driver.durable());
        self.report_progress(driver);
        if synced.membership_changed {
            self.bootstrap().membership_changed();
            // The peers move their watermarks by the next Hello.
            for (peer, _) in self.links.liveness() {
                self.links.wake_connector(peer);
            }
            self.advance_bootstrap(driver, now);
        }
    }

    /// All replicas were reset after a data loss.
    pub(crate) fn replicas_reset(&mut self, driver: &mut Driver, now: Now) {
        driver.replicas_reset(self.bootstrap().state());
        self.advance_bootstrap(driver, now);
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
    pub(crate) fn restored(&mut self, driver: &mut Driver, now: Now) {
        driver.restored(self.bootstrap().state());
        tracing::info!("[REPLICATE] all partitions have been rebuilt from other nodes");
        self.advance_bootstrap(driver, now);
        self.publish_status(driver);
    }

    /// The membership record says, durably, that no data is missing.
    fn rebuild_recorded(&mut self, driver: &Driver) {
        if self.readiness.is_incomplete() && driver.store().corruption().is_none() {
            self.readiness.mark_complete();
        }
    }

    /// Logs when this node's system clock leaves or rejoins the majority.
    fn check_clock(&mut self, driver: &Driver) {
        let Some(shard) = driver.shard() else { return };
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
    fn check_disk(&mut self, driver: &mut Driver, now: Now) {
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
        driver.step(now, In::SlowDisk(slow));
    }

    /// Starts anti-entropy with one node, or with all.
    fn repair_now(&self, driver: &mut Driver, now: Now, with: Option<NodeId>) -> Outcome<()> {
        if driver.shard().is_none() {
            return Err(self.readiness.not_serving());
        }
        tracing::info!("[ANTI-ENTROPY] comparing replicas on operator request");
        driver.step(now, In::CompareNow(with.into_iter().collect()));
        Ok(())
    }

    /// Logs and counts a replica's report, and adds it to the status.
    pub(crate) fn report(
        &mut self,
        driver: &Driver,
        now: Now,
        partition: PartitionId,
        report: &Report,
    ) {
        self.reports.take(partition, report, driver.shard().map(|shard| &**shard.layout()));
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
    pub(crate) fn publish_readiness(&mut self, driver: &mut Driver, now: Mono) {
        // A status may end the wait for a majority, after which that for the scripts can end too.
        for _ in 0..2 {
            if driver.shard().is_some_and(|shard| self.readiness.take_changed(shard, now)) {
                self.publish_status(driver);
            } else {
                return;
            }
        }
    }

    /// Publishes the status, the gauges and the health report.
    pub(crate) fn publish_status(&mut self, driver: &mut Driver) {
        let mut stats = driver.shard().map(Shard::stats).unwrap_or_default();
        stats.rebuilding = driver.shard().map_or(0, replicas::left_to_rebuild);
        let me = self.links.node().me;
        let leaving = self.shutdown.is_leaving();
        let condition = Condition {
            serving: self.readiness.assess(me, driver.shard(), &stats, leaving, self.clock.mono()),
            leaving,
            rebuilding: self.readiness.partitions_to_rebuild(&stats),
            disk_slow: self.disk.is_slow(),
            protocol_mismatch: driver.shard().is_none() && self.readiness.has_protocol_mismatch(),
        };
        self.reports.set_sent_records(stats.sent_records);
        self.status.publish(driver, &stats, condition);
    }

    fn stop(&mut self, driver: &mut Driver, now: Now) {
        self.shutdown.stop(now.mono);
        self.publish_status(driver);
    }

    /// Advances a graceful shutdown. Called once in every turn.
    pub(crate) fn advance_shutdown(
        &mut self,
        driver: &Driver,
        io_threads: &mut IoThreads,
        now: Now,
    ) {
        self.shutdown.advance(driver, io_threads, now);
    }

    pub(crate) const fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }

    /// Writes the watermarks, leaves gossip, closes all links and returns why the node ended.
    pub(crate) fn close(&mut self, driver: &mut Driver) -> Ending {
        driver.keep_watermarks(self.bootstrap().state(), Occasion::Stop, self.clock.mono());
        self.members.close();
        self.links.close();
        self.refusal.take().map_or(Ok(()), Err)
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
