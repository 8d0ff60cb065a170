//! Runs the control plane on a shard: [`kvorum_control`] decides, and this module stores, spreads and
//! carries out the decisions.

mod copy;
mod exchange;
mod loss;
mod reporter;
mod seals;
mod updates;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_control::{ClusterState, Command, Metadata, NodeState, Plan, Policy, Reconciler, apply};
use kvorum_core::{
    Error, Keyspace, KeyspaceId, Layout, Lsn, Mono, NodeId, Outcome, PartitionId, Reply, Request,
    Store,
};
use kvorum_replication::{Durability, Message, Ticket, WriteKind};

use self::copy::LocalCopy;
use self::exchange::Exchange;
use self::loss::DataLoss;
use self::reporter::{IDLE_INTERVAL, Reporter};
use self::seals::Seals;
use self::updates::{Update, Updates};
use crate::groups::Groups;
use crate::held::Held;
use crate::links::Links;
use crate::turn::Turn;
use crate::wire::ControlMessage;
use crate::{ControlOptions, Options, Out};

/// The ticket of the request to the metadata group.
pub(crate) const CONTROL_TICKET: Ticket = Ticket(u64::MAX);
/// The wait for room in the log.
const RETRY: Duration = Duration::from_millis(2);
/// The least time between two steps of the reconciler, so that one commit covers many reports.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(25);
/// The round trips that another node needs to read the metadata and write its command.
const COMMAND_ROUND_TRIPS: u32 = 6;
/// The reconciler yields only this long after its last change, so that commands cannot starve it.
const CONTENTION: Duration = Duration::from_secs(2);
/// How long the answer to a command waits for all connected nodes to run its result.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(1);

/// The control plane state of one node or gateway.
#[derive(Debug)]
pub(crate) struct Control {
    policy: Policy,
    copy: LocalCopy,
    exchange: Exchange,
    reporter: Reporter,
    updates: Updates,
    seals: Seals,
    loss: DataLoss,
    /// The loss of what another disk has acknowledged. It ends when the replicas have logged it.
    stale: DataLoss,
    /// That has ended, and the driver has not asked since.
    marked_stale: bool,
    leading: Option<Leading>,
    /// An update that this node started by itself is unfinished.
    updating: bool,
    answers: Vec<Answer>,
    /// Set only by the simulator.
    delayed: bool,
    deadline: Mono,
}

/// How far the replicas that an adoption opens can be trusted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NewReplicas {
    /// Their stored state is all that they have acknowledged.
    Trusted,
    /// This node has lost data, so they are rebuilt.
    Lost,
    /// Another disk has served as this node, so eventual ones catch up first.
    Stale,
}

/// A term in which this node leads the metadata group.
#[derive(Debug)]
struct Leading {
    term: u64,
    reconciler: Reconciler,
    stepped: Mono,
    next_step: Mono,
    /// When the reconciler last proposed a change.
    proposed: Mono,
    /// It yields to another node's command until then.
    not_before: Mono,
}

impl Leading {
    fn deadline(&self) -> Mono {
        self.next_step.max(self.not_before)
    }
}

/// The result of a command that waits for its metadata to spread.
#[derive(Debug)]
struct Answer {
    ticket: Ticket,
    plan: Plan,
    timeout: Mono,
}

impl Control {
    pub(crate) fn new(me: NodeId, options: ControlOptions, metadata: Arc<Metadata>) -> Control {
        Control {
            policy: options.policy,
            seals: Seals::new(&metadata),
            copy: LocalCopy::new(me, metadata, options.bootstrap),
            exchange: Exchange::default(),
            reporter: Reporter::new(options.info, options.encrypted),
            updates: Updates::default(),
            loss: if options.data_lost { DataLoss::Unconfirmed } else { DataLoss::None },
            stale: DataLoss::None,
            marked_stale: false,
            leading: None,
            updating: false,
            answers: Vec::new(),
            delayed: false,
            deadline: Mono(0),
        }
    }

    pub(crate) const fn deadline(&self) -> Mono {
        self.deadline
    }

    pub(crate) fn stamp_epoch(&self) -> u64 {
        self.copy.running().epoch()
    }

    /// Whether the cluster may use the formats and messages of this release.
    pub(crate) fn has_new_formats(&self) -> bool {
        self.copy.running().has_new_formats()
    }

    /// Whether Redis keyspace notifications are enabled.
    pub(crate) fn notifies(&self) -> bool {
        self.copy.running().settings.contains_key(kvorum_core::NotifyFlags::SETTING)
    }

    pub(crate) fn busy_reply_threshold(&self) -> Option<Duration> {
        let text = self.copy.running().settings.get(kvorum_core::limits::BUSY_REPLY_THRESHOLD)?;
        text.parse().ok().map(Duration::from_millis)
    }

    pub(crate) const fn is_opening(&self) -> bool {
        self.copy.is_opening()
    }

    pub(crate) fn offer(&mut self, metadata: Arc<Metadata>) {
        self.copy.offer(metadata);
    }

    pub(crate) const fn set_capacity(&mut self, used_bytes: u64, free_bytes: u64) {
        self.reporter.set_capacity(used_bytes, free_bytes);
    }

    pub(crate) fn on_link(&mut self, node: NodeId, up: bool) {
        self.exchange.on_link(node, up);
        self.reporter.hasten();
    }

    /// The metadata version that a connected peer has announced.
    pub(crate) fn version_of(&self, node: NodeId) -> Option<u64> {
        self.exchange.version_of(node)
    }

    pub(crate) fn on_message(&mut self, from: NodeId, message: ControlMessage) {
        self.exchange.on_message(from, message, &mut self.copy);
    }

    pub(crate) fn on_reply(&mut self, outcome: Outcome<Reply>) {
        self.updates.on_reply(outcome);
    }

    pub(crate) const fn on_replica_change(&mut self) {
        self.reporter.hasten();
    }

    pub(crate) const fn on_data_loss(&mut self) {
        self.loss = DataLoss::Unconfirmed;
        self.reporter.hasten();
    }

    pub(crate) const fn on_stale(&mut self) {
        self.stale = DataLoss::Unconfirmed;
        self.marked_stale = false;
        self.reporter.hasten();
    }

    pub(crate) fn resume_rebuild(&mut self) {
        if self.loss == DataLoss::None {
            self.loss = DataLoss::Rebuilding;
        }
    }

    pub(crate) fn on_durable(&mut self, durable: Lsn) {
        let reported = self.reporter.awaited().is_some_and(|lsn| lsn <= durable);
        let awaits_log = matches!(self.loss, DataLoss::Resetting | DataLoss::Syncing(_))
            || self.stale == DataLoss::Resetting;
        if reported || !self.answers.is_empty() || awaits_log {
            self.deadline = Mono(0);
        }
    }

    fn start_update(&mut self, update: Update, now: Mono) {
        self.updating = true;
        self.updates.push(update, now);
    }

    /// Collects finished updates, and returns the next request to the metadata group.
    fn advance_updates(&mut self, lease: Duration, turn: &mut Turn<'_>) -> Option<Request> {
        let now = turn.now.mono;
        let view = self.exchange.view();
        self.updates.pass_barriers(view, lease, now);
        let request = self.updates.advance(&mut self.copy, view, &self.policy, now);
        for (update, outcome) in self.updates.take_finished() {
            self.updating &= matches!(update, Update::Admin { .. } | Update::Unseal(_));
            match (update, outcome) {
                (Update::Admin { ticket, command, dry_run: false }, Ok(plan)) => {
                    let timeout = if command == Command::Read { now } else { now + SPREAD_TIMEOUT };
                    self.answers.push(Answer { ticket, plan, timeout });
                }
                (Update::Admin { ticket, .. }, outcome) => {
                    turn.out.push(Out::Admin { ticket, outcome: outcome.map(Box::new) });
                }
                (Update::Confirm, Ok(plan)) => self.confirm(plan.metadata.version()),
                (Update::Confirm | Update::Reconcile { .. } | Update::Unseal(_), _) => {}
            }
        }
        request
    }

    /// Steps the reconciler if this node leads the metadata group in `term`.
    fn reconcile(&mut self, term: Option<u64>, changed: bool, seed: u64, now: Mono) {
        self.leading.take_if(|leading| Some(leading.term) != term);
        let Some(term) = term else { return };
        let leading = self.leading.get_or_insert_with(|| Leading {
            term,
            reconciler: Reconciler::new(seed ^ term, now),
            stepped: now,
            next_step: now,
            proposed: Mono(0),
            not_before: now,
        });
        if changed {
            leading.next_step = leading.next_step.min(leading.stepped + RECONCILE_INTERVAL);
        }
        if self.updating || now < leading.deadline() {
            return;
        }
        (leading.stepped, leading.next_step) = (now, now.next_multiple(IDLE_INTERVAL));
        let current = self.copy.newest();
        if let Some(next) =
            leading.reconciler.step(current, self.exchange.view(), &self.policy, now)
        {
            leading.proposed = now;
            self.start_update(
                Update::Reconcile { base: current.version(), next: Arc::new(next) },
                now,
            );
        }
    }

    /// After a data loss, learns a version that is no older than the lost one.
    fn confirm_copy(&mut self, me: NodeId, now: Mono) {
        let metadata = self.copy.running();
        let mut others = metadata.layout.nodes().iter().filter(|node| **node != me);
        if others.all(|node| {
            self.exchange.version_of(*node).is_some_and(|theirs| theirs <= metadata.version())
        }) {
            self.confirm(metadata.version());
        } else if !self.updating {
            self.start_update(Update::Confirm, now);
        }
    }

    fn confirm(&mut self, version: u64) {
        self.loss.confirm(version);
        self.stale.confirm(version);
    }

    fn release_answers(&mut self, turn: &mut Turn<'_>) {
        let here = self.copy.running().version();
        let everywhere = self.exchange.oldest_version();
        let ready = |answer: &mut Answer| {
            let version = answer.plan.metadata.version();
            version <= here && (version <= everywhere || answer.timeout <= turn.now.mono)
        };
        for Answer { ticket, plan, .. } in self.answers.extract_if(.., ready) {
            turn.out.push(Out::Admin { ticket, outcome: Ok(Box::new(plan)) });
        }
    }

    /// The metadata in force and the reports of the nodes.
    pub(crate) fn cluster(&self) -> ClusterState {
        ClusterState {
            metadata: Arc::clone(self.copy.running()),
            view: self.exchange.view().clone(),
        }
    }

    pub(crate) const fn take_marked_stale(&mut self) -> bool {
        std::mem::replace(&mut self.marked_stale, false)
    }

    #[cfg(feature = "mutations")]
    pub(crate) const fn delay_metadata(&mut self, delayed: bool) {
        self.delayed = delayed;
    }

    /// Makes it run at the end of this turn.
    pub(crate) const fn wake(&mut self) {
        self.deadline = Mono(0);
    }

    /// Starts an administrative command on a shard that runs the metadata of version `running`.
    pub(crate) fn administer(
        &mut self,
        ticket: Ticket,
        command: Command,
        dry_run: bool,
        running: u64,
        turn: &mut Turn<'_>,
    ) {
        let now = turn.now.mono;
        if !matches!(command, Command::Recover { .. }) {
            self.updates.push(Update::Admin { ticket, command, dry_run }, now);
            return self.wake();
        }
        let outcome = if self.copy.is_gateway() {
            Err(Error::invalid("a gateway cannot recover a cluster: ask a surviving data node"))
        } else {
            apply(self.copy.newest(), self.exchange.view(), &self.policy, &command)
        };
        match outcome {
            // While the group has its majority, a recovery must not overwrite a concurrent change.
            Ok(plan)
                if !dry_run
                    && keeps_voters(&plan.metadata)
                    && plan.metadata.version() > running =>
            {
                self.updates.push(Update::Admin { ticket, command, dry_run }, now);
                self.wake();
            }
            // Otherwise it has no quorum to commit to. It spreads from this node's copy.
            Ok(plan) if !dry_run => {
                self.offer(Arc::clone(&plan.metadata));
                self.answers.push(Answer { ticket, plan, timeout: now + SPREAD_TIMEOUT });
                self.wake();
            }
            outcome => turn.out.push(Out::Admin { ticket, outcome: outcome.map(Box::new) }),
        }
    }

    /// Pauses a busy reconciler for a peer's write of the metadata. The compare-and-set of a distant
    /// node would otherwise lose every retry, for as long as moves run.
    pub(crate) fn yield_to_command(&mut self, round_trip: Duration, now: Mono) {
        if let Some(leading) = &mut self.leading
            && now < leading.proposed + CONTENTION
        {
            leading.not_before = now + RECONCILE_INTERVAL + COMMAND_ROUND_TRIPS * round_trip;
        }
    }

    /// Whether the replicas of a keyspace take no request.
    pub(crate) fn is_sealed(&self, keyspace: KeyspaceId) -> bool {
        self.seals.contains(keyspace)
    }

    /// Whether a seal keeps a peer's message from its replica.
    pub(crate) fn is_fenced(
        &self,
        layout: &Layout,
        partition: PartitionId,
        message: &Message,
        now: Mono,
    ) -> bool {
        // A retired keyspace has drained under its seal, so only a node that is behind writes to it.
        let is_late = |keyspace| layout.keyspace(keyspace).is_some_and(Keyspace::is_retired);
        match message {
            Message::Write { record, kind: WriteKind::Client, .. } if is_late(record.keyspace) => {
                true
            }
            _ => self.seals.blocks(layout, partition, message, now),
        }
    }

    /// Takes the version that the local replica of the metadata group has applied.
    pub(crate) fn follow_replica(&mut self, store: &mut dyn Store) {
        self.copy.follow_replica(store);
    }

    /// Begins to adopt the newest metadata, if the log has room. The shard must then switch to it.
    pub(crate) fn begin_adoption(
        &mut self,
        options: &Options,
        turn: &mut Turn<'_>,
    ) -> Option<Arc<Metadata>> {
        if self.delayed && !self.is_opening() {
            return None;
        }
        let metadata = self.copy.begin(options, turn.store)?;
        self.exchange.on_metadata(&metadata);
        self.seals.adopt(&metadata, turn.now.mono);
        self.wake();
        Some(metadata)
    }

    /// Finishes an adoption if the log has room. The shard must then open its new replicas.
    pub(crate) fn finish_adoption(
        &mut self,
        me: NodeId,
        store: &mut dyn Store,
    ) -> Option<NewReplicas> {
        if !self.copy.finish(me, store) {
            return None;
        }
        self.reporter.hasten();
        Some(if self.loss.distrusts_new_replicas() {
            NewReplicas::Lost
        } else if self.stale.distrusts_new_replicas() {
            NewReplicas::Stale
        } else {
            NewReplicas::Trusted
        })
    }

    /// Reconciles, advances updates and sends what peers lack. Returns the next request to the
    /// metadata group.
    pub(crate) fn advance(
        &mut self,
        options: &Options,
        groups: &Groups,
        links: &mut Links,
        held: &Held,
        turn: &mut Turn<'_>,
    ) -> Option<Request> {
        let now = turn.now.mono;
        let changed = self.exchange.take_changed();
        if changed {
            turn.out.push(Out::ViewChanged);
        }
        let term = groups.of(PartitionId::METADATA).and_then(|entry| entry.leads(options.me));
        self.reconcile(term, changed, options.seed, now);
        let request = self.advance_updates(options.raft.lease, turn);
        self.exchange.send(&self.copy, now, links, turn.out);
        if !held.must_wait(Durability::Proved, self.copy.written()) {
            self.release_answers(turn);
        }
        self.schedule(now);
        request
    }

    /// Reports the state of the replicas, and follows their return from a data loss.
    pub(crate) fn observe_replicas(
        &mut self,
        me: NodeId,
        layout: &Layout,
        groups: &mut Groups,
        links: &Links,
        held: &Held,
        turn: &mut Turn<'_>,
    ) {
        if self.copy.is_gateway() || !self.copy.is_current() {
            return;
        }
        let now = turn.now.mono;
        let is_durable = |lsn| !held.must_wait(Durability::Proved, lsn);
        if self.reporter.deadline().is_some_and(|at| at <= now) {
            self.reporter.poll(me, layout, groups, links, turn.store, now);
        }
        if self.seals.are_drained(self.reporter.version(), now)
            && let Some(report) = self.reporter.take(is_durable)
        {
            self.exchange.publish(me, report);
        }
        if [self.loss, self.stale].contains(&DataLoss::Unconfirmed) {
            self.confirm_copy(me, now);
        }
        let is_reset = || groups.iter().all(|entry| entry.group.has_recorded_loss());
        let is_rebuilt = || {
            groups.iter().all(|entry| {
                !entry.is_rebuilding() || !layout.replicas(entry.partition).contains(&me)
            })
        };
        if self.stale.has_reset(layout.version(), is_reset) {
            self.stale = DataLoss::None;
            self.marked_stale = true;
        }
        while let Some(step) =
            self.loss.advance(layout.version(), is_reset, is_rebuilt, is_durable, turn.store)
        {
            turn.out.push(step);
        }
        if layout
            .assignment(PartitionId::METADATA)
            .is_some_and(|one| one.current == [me] && one.forced != layout.version())
            && groups.of(PartitionId::METADATA).is_some_and(|entry| entry.is_rebuilding())
            && let Some(restored) =
                Reconciler::restore_sole_voter(self.copy.running(), self.exchange.view())
        {
            self.offer(Arc::new(restored));
        }
    }

    fn schedule(&mut self, now: Mono) {
        let deadlines = [
            (!self.copy.is_current() && !self.delayed).then_some(now + RETRY),
            self.reporter
                .deadline()
                .filter(|_| !self.copy.is_gateway())
                .map(|at| at.max(now + RETRY)),
            self.updates.deadline(),
            self.seals.deadline(now),
            self.leading.as_ref().filter(|_| !self.updating).map(Leading::deadline),
            self.answers.iter().map(|answer| answer.timeout).filter(|at| *at > now).min(),
        ];
        self.deadline =
            deadlines.into_iter().flatten().fold(now.next_multiple(IDLE_INTERVAL), Mono::min);
    }
}

/// Whether a version leaves the metadata group unforced.
fn keeps_voters(metadata: &Metadata) -> bool {
    metadata
        .layout
        .assignment(PartitionId::METADATA)
        .is_some_and(|group| group.forced != metadata.version())
}

/// The nodes whose clocks define cluster time. A drained or evicted node may be gone for good.
pub(crate) fn timekeepers(metadata: &Metadata) -> Vec<NodeId> {
    let active = metadata.nodes.iter().filter(|(_, node)| node.state == NodeState::Active);
    let hosts = metadata.layout.assignments().flat_map(|(_, one)| &one.current);
    let nodes: BTreeSet<NodeId> = active.map(|(id, _)| id).chain(hosts).copied().collect();
    nodes.into_iter().collect()
}
