//! The world of one run: machines, network, clients and faults on one virtual clock.

mod feed;
mod final_check;
mod horizons;
mod lifecycle;
mod links;
mod metadata;
mod pages;
mod regions;
mod replicas;
mod settled;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{Consistency, Keyspace, KeyspaceId, Layout, Mode, Mono, NodeId, layout, limits};
use kvorum_shard::In;
use kvorum_storage::ReadJob;

use self::horizons::Horizons;
use self::metadata::Versions;
use crate::checkers::{self, Property, RunFacts, Violation};
use crate::clients::Clients;
use crate::coverage::Coverage;
use crate::feed::{Poller, Readers};
use crate::gateway::{Frame, Gateway};
use crate::host::{EPOCH_MS, Host};
use crate::journal::Journal;
use crate::nemesis::Nemesis;
use crate::network::{Network, Packet};
use crate::operator::Operator;
use crate::resp::{self, RespClient, TrackingClient};
use crate::rng::Rng;
use crate::script::{self, Calls};
use crate::settings::Settings;
use crate::strong::{self, Strong};
use crate::trace::{self, Trace};

/// How often links are looked after, in microseconds.
const TICK: u64 = 100_000;
/// How long a node is silent before its connections are given up.
const SILENCE: Duration = Duration::from_millis(1500);

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    /// A node's next turn.
    Turn { host: usize, incarnation: u64 },
    /// A node's log write is finished.
    Synced { host: usize, incarnation: u64 },
    /// A piece of a node's background work is finished.
    Worked { host: usize, incarnation: u64 },
    /// A disk read for a parked request is finished.
    Read { host: usize, incarnation: u64, job: ReadJob },
    /// A node's deadline.
    Deadline { host: usize, incarnation: u64 },
    /// A packet arrives.
    Arrive(Packet),
    /// A client asks.
    Ask { client: usize },
    /// A client of the strong keyspace asks.
    AskStrong { client: usize },
    /// A timer of the RESP client or of its sessions.
    Resp(resp::Timer),
    /// The next step of the tracking client.
    Track,
    /// A reader of the change feed asks.
    Poll(Poller),
    /// A frame from or to the gateway arrives.
    GatewayFrame(Frame),
    /// The gateway's deadline.
    GatewayDeadline,
    /// A crashed node starts again.
    Start { host: usize },
    /// A stopped node goes on.
    Resume { host: usize, incarnation: u64 },
    /// Links are looked after, maintenance runs.
    Tick,
    /// The next fault.
    Fault,
    /// The second half of a fault: a machine loses power, or all do.
    PowerCut { host: Option<usize> },
    /// The second half of a fault: a node that was to leave ends.
    Stop { host: usize, incarnation: u64 },
    /// The end of a fault: the link between two hosts works again.
    HealLink(usize, usize),
    /// The end of a fault: a clock that has jumped is set right.
    HealClock { host: usize },
    /// A node is cut off for a while, `times` times.
    Flap { host: usize, times: u64 },
    /// The end of a fault: a node adopts new metadata again.
    EndLag { host: usize },
    /// The operator's next action.
    Operate,
    /// A script stops waiting.
    Wake,
    /// The final check at a key.
    LookAt { key: usize },
    /// The last write to an object of the strong keyspace, or the final check at it; again, if the
    /// one before it failed.
    LookAtStrong { object: usize, write: bool, earlier: usize },
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The violations found, at most one of each property.
    pub violations: Vec<Violation>,
    /// Operations on the eventual keyspace that succeeded, and all.
    pub operations: (usize, usize),
    /// Operations on the strong keyspace that succeeded, and all.
    pub strong: (usize, usize),
    /// Faults injected.
    pub faults: usize,
    /// The changes of the cluster, and what watchers went through.
    pub coverage: Coverage,
    /// Identifies the course of events: equal seeds give equal traces.
    pub trace: u64,
}

/// One run.
pub struct World {
    pub(crate) settings: Settings,
    /// The newest layout that any node has adopted.
    pub(crate) layout: Arc<Layout>,
    pub(crate) versions: Versions,
    pub(crate) operator: Operator,
    bootstrap: Arc<Layout>,
    pub(crate) now: Mono,
    pub(crate) hosts: Vec<Host>,
    pub(crate) network: Network,
    pub(crate) clients: Clients,
    pub(crate) strong: Strong,
    pub(crate) resp: RespClient,
    pub(crate) tracking: TrackingClient,
    pub(crate) readers: Readers,
    pub(crate) gateway: Option<Gateway>,
    pub(crate) journal: Rc<RefCell<Journal>>,
    pub(crate) calls: Calls,
    pub(crate) rng: Rng,
    pub(crate) nemesis: Nemesis,
    pub(crate) trace: Trace,
    horizons: Horizons,
    events: BTreeMap<(Mono, u64), Event>,
    scheduled: u64,
    healed: Option<Mono>,
    /// The hosts whose nodes have been rebuilding whenever they were looked at since then.
    incomplete: BTreeSet<usize>,
    /// What the machines told, rather than the clients.
    violations: BTreeMap<Property, Violation>,
    /// How far any wall clock has been off, in milliseconds.
    clock_error_ms: u64,
    /// A minority of the clocks has been wrong.
    clock_jumped: bool,
    /// See [`RunFacts::time_unknown`].
    time_unknown: bool,
    /// See [`RunFacts::log_time_stalled`].
    log_time_stalled: Option<(Mono, Mono)>,
    /// The disk reads that parked requests have waited for.
    cold_reads: usize,
    suspensions: usize,
    spanning_writes: usize,
}

impl World {
    /// The world of a seed, at its beginning.
    ///
    /// # Errors
    /// The settings do not make a layout.
    pub fn new(seed: u64, settings: Settings, trace: Trace) -> anyhow::Result<World> {
        let mut rng = Rng::new(seed);
        let ids: Vec<NodeId> = (1..=settings.nodes).filter_map(NodeId::new).collect();
        let regions = settings.regions.divide(ids.len());
        let host = |(&id, region)| Host::new(id, region, &settings, rng.fork());
        let hosts: Vec<Host> = ids.iter().zip(regions).map(host).collect();
        let mut network = Network::new(settings.regions, rng.fork());
        let layout = Arc::new(layout(&settings, &ids)?);
        let begin = Mono(1_000_000);
        let end = begin + settings.duration;
        let mut clients = Clients::new(&settings, end, Arc::clone(&layout), rng.fork());
        for host in &hosts {
            network.add(host.id, host.region);
            clients.add_host(host.region);
        }
        let nemesis = Nemesis::new(rng.fork());
        let strong = Strong::new(&settings, Arc::clone(&layout), rng.fork());
        // Drawn apart, so that readers change no other draw.
        let mut apart = Rng::new(seed ^ 0x0072_6561_6465_7273);
        let readers = Readers::new(apart.fork());
        let gateway = settings.feed.gateway.then(|| Gateway::new(&settings, &layout, apart));
        Ok(World {
            resp: RespClient::new(&settings, Rng::new(seed ^ 0x0072_6564_6973)),
            tracking: TrackingClient::new(Rng::new(seed ^ 0x0074_7261_636b)),
            readers,
            gateway: gateway.transpose()?,
            journal: Rc::default(),
            settings,
            versions: Versions::new(&layout),
            operator: Operator::new(rng.fork()),
            bootstrap: Arc::clone(&layout),
            layout,
            now: begin,
            hosts,
            network,
            clients,
            strong,
            calls: Calls::default(),
            rng,
            nemesis,
            trace,
            horizons: Horizons::default(),
            events: BTreeMap::new(),
            cold_reads: 0,
            suspensions: 0,
            spanning_writes: 0,
            scheduled: 0,
            healed: None,
            incomplete: BTreeSet::new(),
            violations: BTreeMap::new(),
            clock_error_ms: 0,
            clock_jumped: false,
            time_unknown: false,
            log_time_stalled: None,
        })
    }

    /// Injects random faults until `end`, then checks the run.
    pub(crate) fn run_until(mut self, end: Mono) -> Outcome {
        self.after(3_000_000, Event::Fault);
        self.after(2_000_000, Event::Operate);
        if self.settings.resp_client {
            self.after(2_000_000, Event::Resp(resp::Timer::Begin));
            self.after(2_000_000, Event::Track);
        }
        let left = end.0.saturating_sub(self.now.0);
        self.finish(left)
    }

    /// Starts all nodes and clients.
    pub(crate) fn begin(&mut self) {
        for host in 0..self.hosts.len() {
            self.start(host);
        }
        self.after(0, Event::Tick);
        for client in 0..self.settings.clients {
            self.after(2_000_000, Event::Ask { client });
        }
        for client in 0..self.settings.strong.clients {
            self.after(2_000_000, Event::AskStrong { client });
        }
        self.begin_readers();
    }

    /// Lets the next thing happen. Tells whether the run goes on.
    pub(crate) fn step(&mut self) -> bool {
        let Some(((at, _), event)) = self.events.pop_first() else { return false };
        self.now = at;
        self.journal.borrow_mut().now = at;
        self.happen(event);
        true
    }

    /// Lets some time go by.
    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        self.at(end, Event::Wake);
        while self.now < end && self.step() {}
    }

    /// Ends all faults after some microseconds, takes the final check, and checks what the clients saw.
    pub(crate) fn finish(mut self, after: u64) -> Outcome {
        self.run_for(Duration::from_micros(after));
        self.heal();
        self.final_check();
        self.judge()
    }

    /// Checks what the clients saw.
    pub(crate) fn judge(mut self) -> Outcome {
        self.watch_clocks();
        // A node that cannot use its own clock learns the time only to within the allowed skew.
        let clock_error_ms =
            self.clock_error_ms + if self.time_unknown { limits::MAX_SKEW_MS } else { 0 };
        let circumstances = RunFacts {
            healed: self.healed.unwrap_or(self.now),
            disks_kept: !self.nemesis.touched_disks(),
            epoch_ms: EPOCH_MS,
            clock_error_ms,
            time_unknown: self.time_unknown,
            log_time_stalled: self.log_time_stalled,
            gc_lag_ms: self.settings.min_gc_lag_ms(),
        };
        if let Some(details) = self.clients.nonsense.first().cloned() {
            self.violated(Property::ReadsReturnWhatWasWritten, details);
        }
        for Violation { property, details } in self.strong.take_violations() {
            self.violated(property, details);
        }
        if let Some(details) = self.resp.unanswered() {
            self.violated(Property::RespRepliesMatch, details);
        }
        let mut coverage = self.judge_readers();
        coverage.add(&self.resp.coverage());
        coverage.add(&self.tracking.coverage());
        coverage.add(&[("cold reads", self.cold_reads), ("suspensions", self.suspensions)].into());
        coverage.add(&[("spanning writes", self.spanning_writes)].into());
        coverage.add(&[("killed scripts", self.strong.killed())].into());
        coverage.add(&self.versions.coverage());
        let recoveries = self.operator.recoveries();
        recoveries.iter().for_each(|recovery| self.clients.roll_back(recovery));
        let history = &self.clients.history;
        let strong = checkers::check_strong(&self.strong.history(recoveries), circumstances);
        for violation in checkers::check(history, circumstances).into_iter().chain(strong) {
            self.violations.entry(violation.property).or_insert(violation);
        }
        Outcome {
            violations: self.violations.into_values().collect(),
            operations: (history.succeeded(), history.operations().len()),
            strong: self.strong.counts(),
            faults: self.nemesis.injected(),
            coverage,
            trace: self.trace.digest(),
        }
    }

    pub(crate) fn after(&mut self, micros: u64, event: Event) {
        self.at(Mono(self.now.0 + micros), event);
    }

    pub(crate) fn at(&mut self, at: Mono, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Turn { host, incarnation } => self.turn(host, incarnation),
            Event::Synced { host, incarnation } => self.synced(host, incarnation),
            Event::Read { host, incarnation, job } => self.read_ended(host, incarnation, job),
            Event::Worked { host, incarnation } => self.worked(host, incarnation),
            Event::Deadline { host, incarnation } => self.deadline(host, incarnation),
            Event::Arrive(packet) => self.arrive(packet),
            Event::Ask { client } => self.ask(client),
            Event::AskStrong { client } => self.ask_strong(client),
            Event::Resp(timer) => self.resp_timer(timer),
            Event::Track => self.step_tracking(),
            Event::Poll(poller) => self.poll(poller),
            Event::GatewayFrame(frame) => self.deliver_frame(frame),
            Event::GatewayDeadline => self.gateway_deadline(),
            Event::Start { host } => self.start(host),
            Event::Resume { host, incarnation } => self.resume(host, incarnation),
            Event::Tick => self.tick(),
            Event::Fault => self.next_fault(),
            Event::PowerCut { host } => self.cut_power(host),
            Event::Stop { host, incarnation } => self.stop(host, incarnation),
            Event::HealLink(one, other) => self.heal_link(one, other),
            Event::HealClock { host } => self.jump_clock(host, 0),
            Event::Flap { host, times } => self.flap(host, times),
            Event::EndLag { host } => self.delay_metadata(host, false),
            Event::Operate => self.operate(),
            Event::Wake => {}
            Event::LookAt { key } => self.look_at(key),
            Event::LookAtStrong { object, write, earlier } => {
                self.look_at_strong(object, write, earlier);
            }
        }
    }

    pub(crate) fn host(&mut self, host: usize) -> Option<&mut Host> {
        self.hosts.get_mut(host)
    }

    pub(crate) fn host_of(&self, id: NodeId) -> usize {
        self.hosts.binary_search_by_key(&id, |host| host.id).unwrap_or(usize::MAX)
    }

    /// The hosts that are not retired.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Host> + Clone {
        self.hosts.iter().filter(|host| !host.retired)
    }

    /// The indexes of [`World::members`].
    pub(crate) fn member_indexes(&self) -> Vec<usize> {
        self.members().map(|host| self.host_of(host.id)).collect()
    }

    /// Starts a blank node that asks to join the smallest region.
    pub(crate) fn add_host(&mut self) {
        let regions = 0..self.settings.regions.count;
        self.add_host_in(regions.min_by_key(|region| self.hosts_in(*region).len()).unwrap_or(0));
    }

    /// Starts a blank node that asks to join.
    pub(crate) fn add_host_in(&mut self, region: usize) {
        let Some(id) = self.hosts.last().and_then(|last| NodeId::new(last.id.get() + 1)) else {
            return;
        };
        self.hosts.push(Host::new(id, region, &self.settings, self.rng.fork()));
        self.network.add(id, region);
        self.clients.add_host(region);
        self.start(self.host_of(id));
    }

    /// The host, if it runs that incarnation.
    fn alive(&mut self, host: usize, incarnation: u64) -> Option<&mut Host> {
        self.host(host).filter(|host| host.incarnation == incarnation && host.node.is_some())
    }

    /// The host that a client asks next; nothing if its node is down, or the run is over.
    fn asked(&mut self, again: Event) -> Option<usize> {
        if self.healed.is_some() {
            return None;
        }
        let host = self.rng.index(self.hosts.len());
        let up = self.hosts.get(host).is_some_and(|host| host.node.is_some() && !host.retired);
        if !up {
            let wait = self.rng.between(1_000, 50_000);
            self.after(wait, again);
        }
        up.then_some(host)
    }

    fn ask(&mut self, client: usize) {
        let Some(host) = self.asked(Event::Ask { client }) else { return };
        let (ticket, request) = self.clients.ask(client, host, self.now);
        self.trace.note(self.now, || {
            format!("client {client} asks host {host}: {}", trace::request(&request))
        });
        self.request(host, ticket, request);
    }

    fn ask_strong(&mut self, client: usize) {
        let Some(host) = self.asked(Event::AskStrong { client }) else { return };
        let (host, ticket, request) = self.strong.ask(client, host, self.now);
        self.trace.note(self.now, || {
            let request = trace::request(&request);
            format!("strong client {client} asks host {host} as {}: {request}", ticket.0)
        });
        self.request(host, ticket, request);
    }

    /// Something happened that no schedule of faults may lead to.
    pub(crate) fn violated(&mut self, property: Property, details: String) {
        self.trace.note(self.now, || format!("violation of {property}: {details}"));
        self.violations.entry(property).or_insert(Violation { property, details });
    }

    fn tick(&mut self) {
        self.watch_clocks();
        self.watch_log_time();
        for (a, b) in self.network.pairs() {
            self.look_after(a, b);
        }
        for host in 0..self.hosts.len() {
            self.tick_node(host);
            self.tend_gateway(host);
        }
        self.request_joins();
        self.look_at_nodes();
        self.watch_horizons();
        self.watch_regions();
        self.after(TICK, Event::Tick);
    }

    /// Remembers how far clocks are off; called before one is set.
    pub(crate) fn watch_clocks(&mut self) {
        let errors = self.hosts.iter().map(|host| host.clock_error_ms(self.now));
        self.clock_error_ms = errors.fold(self.clock_error_ms, u64::max);
        let mut shards = self.hosts.iter().filter_map(Host::shard);
        let has_jumped = self.hosts.iter().any(|host| host.jump_ms != 0);
        self.clock_jumped |= has_jumped;
        self.time_unknown |= has_jumped && shards.any(|shard| !shard.is_clock_synchronized());
    }

    /// Remembers when a restarted node leads without knowing the time.
    fn watch_log_time(&mut self) {
        for host in &mut self.hosts {
            let Some(shard) = host.shard() else { continue };
            if shard.is_clock_synchronized() {
                host.synchronized_at = self.now;
            } else if host.synchronized_at > Mono(0)
                && shard.stats().groups.leaders.iter().any(|(_, leader)| *leader == Some(host.id))
            {
                let from = self.log_time_stalled.map_or(self.now, |(from, _)| from);
                self.log_time_stalled =
                    Some((from.min(host.synchronized_at), Mono(self.now.0 + TICK)));
            }
        }
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        self.network.heal();
        let now = self.now;
        for host in 0..self.hosts.len() {
            if let Some(target) = self.host(host) {
                target.resume(now);
                target.disk.set_capacity(None);
                target.disk.fail_reads(None);
            }
            self.start(host);
            self.push(host, In::SlowDisk(false));
            self.delay_metadata(host, false);
            self.write_log(host);
        }
        self.release();
        self.trace.note(self.now, || "healed".to_owned());
        self.nemesis.stop();
    }
}

/// An eventual and a strong keyspace whose partitions lie on some of the nodes each, in turn.
fn layout(settings: &Settings, ids: &[NodeId]) -> anyhow::Result<Layout> {
    let placement = |partitions: usize, replicas: usize| {
        let members = (0..partitions).map(|first| {
            let members = ids.iter().cycle().skip(first % ids.len().max(1));
            members.take(replicas).copied().collect()
        });
        layout::Placement::new(members.collect())
    };
    let keyspace = |id, name: &str, mode, placement| Keyspace {
        id,
        name: name.to_owned(),
        mode,
        placement,
        database: None,
        read: Consistency::Quorum,
        write: Consistency::Quorum,
    };
    let strong = keyspace(strong::KEYSPACE, "strong", Mode::Strong, 1);
    let mut keyspaces = vec![
        keyspace(KeyspaceId::DEFAULT, "default", Mode::Eventual, 0),
        Keyspace { database: Some(resp::STRONG), ..strong },
    ];
    let shapes = [
        (settings.partitions, settings.replicas),
        (settings.strong.partitions, settings.strong.replicas),
    ];
    let mut placements =
        Vec::from(shapes.map(|(partitions, replicas)| placement(partitions, replicas)));
    if settings.scripted {
        keyspaces.push(keyspace(script::EVENTUAL, script::NAMES[0], Mode::Eventual, 2));
        keyspaces.push(keyspace(script::STRONG, script::NAMES[1], Mode::Strong, 3));
        placements.extend(shapes.map(|(partitions, replicas)| {
            placement(settings.script_partitions.unwrap_or(partitions), replicas)
        }));
    }
    if settings.resp_client {
        let eventual =
            keyspace(resp::KEYSPACE, "resp", Mode::Eventual, placements.len().try_into()?);
        keyspaces.push(Keyspace { database: Some(resp::EVENTUAL), ..eventual });
        placements.push(placement(1, settings.replicas));
    }
    let placements = placements.into_iter().collect::<Result<_, _>>()?;
    Ok(Layout::new(1, ids.to_vec(), keyspaces, placements)?)
}
