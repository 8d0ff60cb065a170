//! The lifecycle of simulated nodes: starts, turns, log writes and crashes.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_cluster::bootstrap::RefusalKind;
use kvorum_control::Metadata;
use kvorum_core::{Mode, NodeId, Outcome, Reply, Request};
use kvorum_replication::{Report, Ticket};
use kvorum_shard::{Class, In, Out, Shard};
use kvorum_storage::{OpenError, ReadJob};

use super::{Event, World};
use crate::checkers::Property;
use crate::host::StartError;
use crate::network::Packet;
use crate::node::{Caller, Maintenance, Node};
use crate::{gateway, trace};

/// A node that starts with a wrong clock learns the time from its peers, to within a round trip.
const SAMPLING_ERROR_MS: u64 = 50;

impl World {
    /// The running node of a host.
    pub(crate) fn node(&mut self, host: usize) -> Option<&mut Node> {
        self.host(host)?.node.as_mut()
    }

    /// Puts an input that is neither a request nor a frame into a node's next turn.
    pub(crate) fn push(&mut self, host: usize, input: In) {
        let now = self.now;
        let Some(node) = self.node(host) else { return };
        node.push(input, now);
        self.wake(host);
    }

    /// Sends a request to a node.
    pub(crate) fn request(&mut self, host: usize, ticket: Ticket, request: Request) {
        self.request_from(host, Caller { ticket, connection: None }, request);
    }

    pub(crate) fn request_from(&mut self, host: usize, caller: Caller, request: Request) {
        let Some(node) = self.hosts.get_mut(host).and_then(|host| host.node.as_mut()) else {
            return;
        };
        // In a run without the script's keyspaces, an eventual one may get the same id.
        if self.layout.keyspace(request.keyspace).is_some_and(|one| one.mode == Mode::Strong) {
            self.readers.observe(caller.ticket, &request);
        }
        node.push_request(caller, request, self.now);
        self.wake(host);
    }

    /// Delivers a frame to a node.
    pub(crate) fn push_frame(&mut self, host: usize, from: NodeId, class: Class, body: Bytes) {
        let now = self.now;
        let Some(node) = self.node(host) else { return };
        node.push_frame(from, class, body, now);
        self.wake(host);
    }

    /// Schedules the next turn of a node: soon if it has something to do, else for its deadline.
    pub(crate) fn wake(&mut self, host: usize) {
        let now = self.now;
        let Some(target) = self.hosts.get_mut(host) else { return };
        let Some(node) = &mut target.node else { return };
        if target.paused || node.turn_due {
            return;
        }
        if !node.has_input() {
            let Some(at) = node.driver.next_deadline() else { return };
            if at > now {
                if node.deadline.is_none_or(|due| at < due) {
                    node.deadline = Some(at);
                    let incarnation = target.incarnation;
                    self.at(at, Event::Deadline { host, incarnation });
                }
                return;
            }
        }
        node.turn_due = true;
        let incarnation = target.incarnation;
        let delay = target.turn_delay();
        self.after(delay, Event::Turn { host, incarnation });
    }

    pub(super) fn turn(&mut self, host: usize, incarnation: u64) {
        let mono = self.now;
        let running = self.hosts.get_mut(host).filter(|host| host.incarnation == incarnation);
        let Some(target) = running else { return };
        let now = target.now(mono);
        let paused = target.paused;
        let id = target.id;
        let Some(node) = &mut target.node else { return };
        if paused {
            node.turn_due = false;
            return;
        }
        // A slow spell is a fault: a write behind it is refused shortly before its deadline.
        if self.healed.is_some() {
            node.stopwatch.heal();
        }
        node.turn(now);
        if node.shard().is_some_and(Shard::has_unfinished_turn) {
            self.violated(Property::TurnsEnd, format!("node {id} had to cut a turn short"));
            // It would spin through the rest of the run, a microsecond at a time.
            return self.crash(host, false);
        }
        // An output can step the shard again, or end the node.
        while let Some(node) = self.node(host) {
            let Ok(outputs) = node.driver.take_outputs() else {
                return self.exit_on_index_failure(host);
            };
            let Some(outputs) = outputs else { break };
            self.trace.mix(mono.0 ^ u64::from(id.get()) << 40 ^ (outputs.len() as u64) << 48);
            for output in outputs {
                self.effect(host, output);
            }
        }
        self.begin_reads(host);
        self.begin_maintenance(host);
        self.write_log(host);
    }

    pub(super) fn effect(&mut self, host: usize, out: Out) {
        match out {
            Out::Reply { ticket, outcome } => {
                if matches!(outcome, Ok(Reply::Written { .. } | Reply::Txn(_))) {
                    self.write_acknowledged(host);
                }
                self.reply(ticket, outcome);
            }
            Out::Send { to: gateway::ID, class, frame, .. } => {
                self.send_frame(host, true, class, frame);
            }
            Out::Send { to, class, frame, tail } => {
                let frame = if tail.is_empty() { frame } else { [frame, tail].concat().into() };
                let Some(from) = self.hosts.get(host).map(|host| host.id) else { return };
                let Some(link) = self.network.link(from, to) else { return };
                if !link.is_open(from < to) {
                    return;
                }
                if class == Class::Bulk {
                    self.trace.note(self.now, || {
                        format!("node {from} sends {} bytes to {to}", frame.len())
                    });
                }
                let packet = Packet { from, to, epoch: link.epoch, class, body: frame };
                let (at, copy) = self.network.arrivals(self.now, &packet);
                if let Some(copy) = copy {
                    self.at(copy, Event::Arrive(packet.clone()));
                }
                self.at(at, Event::Arrive(packet));
            }
            Out::Rebuilt(partition) => {
                self.trace.note(self.now, || format!("host {host} rebuilt {partition:?}"));
            }
            Out::Metadata(metadata) => self.adopted(host, &metadata),
            Out::Admin { ticket, outcome } => self.command_answered(ticket, outcome),
            Out::ViewChanged => {}
            Out::Reset => {
                self.trace.note(self.now, || format!("host {host} has reset its replicas"));
                if let Some(node) = self.node(host) {
                    node.replicas_reset();
                }
                self.advance(host);
            }
            Out::Restored => {
                self.trace.note(self.now, || format!("host {host} is restored"));
                if let Some(node) = self.node(host) {
                    node.restored();
                }
                self.advance(host);
            }
            Out::GaveUp { partition, reason } => {
                self.trace
                    .note(self.now, || format!("host {host} gave up {partition:?}: {reason}"));
            }
            Out::Report { partition, report } => {
                self.trace.note(self.now, || format!("host {host}, {partition:?}: {report:?}"));
                if let (Report::Clean { with, through }, Some(host)) = (report, self.host(host)) {
                    host.clean.insert(with, through);
                }
            }
            Out::Count(event) => {
                self.spanning_writes += usize::from(event == kvorum_replication::Event::Spanned);
                self.suspensions += usize::from(event == kvorum_replication::Event::Suspended);
                self.trace.note(self.now, || format!("host {host}: {event:?}"));
            }
            // Its frames may share a turn with its removal.
            Out::BadFrame { from, .. }
                if from != gateway::ID && !self.layout.nodes().contains(&from) => {}
            Out::BadFrame { from, reason } => {
                let details = format!("host {host} got a bad frame from {from}: {reason}");
                self.violated(Property::RecoversAfterHealing, details);
            }
        }
    }

    /// Hands an outcome to the client that waits for it.
    pub(crate) fn reply(&mut self, ticket: Ticket, outcome: Outcome<Reply>) {
        self.trace.note(self.now, || format!("reply {}: {}", ticket.0, trace::outcome(&outcome)));
        if let Some(client) = self.clients.answer(ticket, self.now, &outcome) {
            let think = self.rng.between(100, self.settings.think_micros);
            self.after(think, Event::Ask { client });
        }
        if let Some(client) = self.strong.answer(ticket, self.now, &outcome) {
            let think = self.rng.between(100, self.settings.strong.think_micros);
            self.after(think, Event::AskStrong { client });
        }
        self.answer_readers(ticket, &outcome);
        self.answer_session(ticket, &outcome);
        self.answer_tracking(ticket, &outcome);
        self.calls.answer(ticket, outcome);
    }

    /// Begins a log write if the driver wants one, and schedules the node's next turn.
    pub(super) fn write_log(&mut self, host: usize) {
        let now = self.now;
        if self.node(host).is_some_and(|node| node.seal(now)) {
            self.schedule_sync(host);
        }
        self.wake(host);
    }

    fn schedule_sync(&mut self, host: usize) {
        let now = self.now;
        let Some(target) = self.host(host) else { return };
        if let Some(node) = &mut target.node {
            node.job_began = now;
        }
        let incarnation = target.incarnation;
        let time = target.sync_time();
        self.after(time, Event::Synced { host, incarnation });
    }

    pub(super) fn synced(&mut self, host: usize, incarnation: u64) {
        let mono = self.now;
        let Some(target) = self.alive(host, incarnation) else { return };
        let now = target.now(mono);
        let Some(node) = &mut target.node else { return };
        match node.synced(now) {
            Ok(Some(lsn)) => {
                target.durable = lsn;
                self.trace.note(mono, || format!("host {host} durable {}", lsn.0));
                self.advance(host);
            }
            Ok(None) => {}
            Err(error) => {
                self.trace.note(mono, || format!("host {host}: {error}"));
                self.crash(host, false);
                self.after(500_000, Event::Start { host });
            }
        }
    }

    pub(super) fn deadline(&mut self, host: usize, incarnation: u64) {
        let now = self.now;
        let Some(target) = self.alive(host, incarnation) else { return };
        let Some(node) = &mut target.node else { return };
        node.deadline.take_if(|due| *due <= now);
        self.wake(host);
    }

    /// Starts the node of a host.
    pub(crate) fn start(&mut self, host: usize) {
        let layout = Arc::clone(&self.bootstrap);
        let settings = self.settings.clone();
        let journal = Rc::clone(&self.journal);
        let now = self.now;
        let interrupted = self.nemesis.interruption(&self.settings);
        let Some(target) = self.hosts.get_mut(host) else { return };
        if target.node.is_some() || target.unfit || target.retired {
            return;
        }
        match target.start(&layout, journal, &settings, now, interrupted.map(|(calls, _)| calls)) {
            Ok(recovery) => {
                if target.jump_ms != 0 {
                    self.clock_error_ms = self.clock_error_ms.max(SAMPLING_ERROR_MS);
                }
                let checked = target.check_recovery(&recovery);
                self.trace.note(now, || format!("host {host} starts: {recovery:?}"));
                if checked.is_err() {
                    let details = format!("host {host} recovered {recovery:?}");
                    self.violated(Property::DurableIsRecovered, details);
                }
                self.advance(host);
            }
            // The process ended, or a fault of the disk ended it: it is started again.
            Err(
                error @ (StartError::Interrupted
                | StartError::Driver(kvorum_driver::StartError::Disk(_))
                | StartError::Store(OpenError::Io { .. } | OpenError::NoSpace { .. })),
            ) => {
                target.crash(interrupted.is_some_and(|(_, power)| power));
                self.trace.note(now, || format!("host {host} cannot start: {error}"));
                let wait = self.rng.between(1_000, 500_000);
                self.after(wait, Event::Start { host });
            }
            Err(error) => self.unfit(host, &error.to_string()),
        }
    }

    /// Hands a blank node the metadata that lists it.
    pub(crate) fn admit(&mut self, host: usize, metadata: Arc<Metadata>) {
        let Some(target) = self.hosts.get_mut(host) else { return };
        let now = target.now(self.now);
        if let Some(node) = &mut target.node {
            node.admit(metadata, now);
        }
    }

    /// Starts a removed node once more.
    pub(crate) fn revive(&mut self, host: usize) {
        let Some(target) = self.host(host).filter(|target| target.retired) else { return };
        target.retired = false;
        self.start(host);
        if let Some(target) = self.host(host) {
            target.retired = true;
        }
    }

    /// A node cannot go on, which no schedule of faults may lead to. It stays down.
    fn unfit(&mut self, host: usize, why: &str) {
        self.violated(Property::RecoversAfterHealing, format!("host {host} must not serve: {why}"));
        self.crash(host, false);
        if let Some(target) = self.host(host) {
            target.unfit = true;
        }
    }

    /// Lets a node do what its bootstrap state asks for.
    pub(super) fn advance(&mut self, host: usize) {
        let mono = self.now;
        let keeps_marker = self.settings.keeps_marker;
        let Some(target) = self.host(host).filter(|host| !host.paused) else { return };
        let now = target.now(mono);
        let Some(node) = &mut target.node else { return };
        target.has_marker &= node.shard().is_none() || keeps_marker;
        if node.store_mut().check_reads().is_err() {
            return self.exit_on_index_failure(host);
        }
        if let Err(refusal) = node.advance(now, target.has_marker) {
            match target.retired && refusal.kind == RefusalKind::Removed {
                true => self.crash(host, false),
                false => self.unfit(host, &refusal.to_string()),
            }
            return;
        }
        if let Some(reason) = node.rebuilds_because().filter(|_| !target.harmed) {
            let details = format!("host {host} rebuilds though its disk was not harmed: {reason}");
            self.violated(Property::DurableIsRecovered, details);
        }
        self.wake(host);
        self.write_log(host);
    }

    /// A node that could not read its index exits before any result leaves it, and is restarted.
    fn exit_on_index_failure(&mut self, host: usize) {
        self.trace.note(self.now, || format!("host {host} cannot read its index"));
        if let Some(target) = self.host(host) {
            target.index_failures += 1;
        }
        self.crash(host, false);
        self.calls.abandon();
        self.after(100_000, Event::Start { host });
    }

    /// Ends the node of a host; the others notice soon.
    pub(crate) fn crash(&mut self, host: usize, power: bool) {
        let Some(target) = self.hosts.get_mut(host) else { return };
        let running = target.node.is_some();
        let id = target.id;
        // The power of a machine may fail while no node runs on it.
        if !running && !power {
            return;
        }
        target.crash(power);
        if !running {
            return;
        }
        for (a, b) in self.network.pairs() {
            if a == id || b == id {
                self.close(a, b, id);
            }
        }
        self.fail_readers_of(host);
        self.fail_sessions_of(host);
        self.tracking.disconnect_from(host);
        for client in self.clients.host_lost(host, self.now) {
            let wait = self.rng.between(1_000, 100_000);
            self.after(wait, Event::Ask { client });
        }
        for client in self.strong.host_lost(host, self.now) {
            let wait = self.rng.between(1_000, 100_000);
            self.after(wait, Event::AskStrong { client });
        }
    }

    /// Lets a stopped node go on, with everything that has arrived meanwhile.
    pub(super) fn resume(&mut self, host: usize, incarnation: u64) {
        let now = self.now;
        let Some(target) = self.alive(host, incarnation).filter(|host| host.paused) else { return };
        target.resume(now);
        self.release();
        self.write_log(host);
    }

    /// What a node does every now and then, whatever happens.
    pub(super) fn tick_node(&mut self, host: usize) {
        let mono = self.now;
        let Some(target) = self.host(host).filter(|host| !host.paused) else { return };
        let now = target.now(mono);
        if target.node.as_mut().is_some_and(|node| node.tick(now)) {
            self.schedule_sync(host);
        }
        self.advance(host);
    }

    /// Begins the disk reads that parked requests wait for. They end in any order.
    fn begin_reads(&mut self, host: usize) {
        while let Some(target) = self.hosts.get_mut(host)
            && let Some(job) = target.node.as_mut().and_then(|node| node.driver.next_read())
        {
            let incarnation = target.incarnation;
            let time = target.read_time();
            self.cold_reads += 1;
            self.after(time, Event::Read { host, incarnation, job });
        }
    }

    pub(super) fn read_ended(&mut self, host: usize, incarnation: u64, job: ReadJob) {
        let mono = self.now;
        let Some(target) = self.alive(host, incarnation) else { return };
        let Some(node) = &mut target.node else { return };
        node.read_done(job.run(), mono);
        self.wake(host);
    }

    /// Begins a piece of background work, if the driver wants one done.
    fn begin_maintenance(&mut self, host: usize) {
        let mono = self.now;
        let Some(target) = self.hosts.get_mut(host) else { return };
        let incarnation = target.incarnation;
        let time = target.work_time();
        let at_once = target.works_at_once();
        let Some(node) = &mut target.node else { return };
        let Some(work) = node.driver.maintain(mono) else { return };
        node.maintenance = Some(if at_once {
            Maintenance::Ended(work.run())
        } else {
            Maintenance::Begun(Box::new(work))
        });
        self.after(time, Event::Worked { host, incarnation });
        self.work_begun(host, time);
    }

    /// A piece of background work has ended.
    pub(super) fn worked(&mut self, host: usize, incarnation: u64) {
        let Some(target) = self.alive(host, incarnation) else { return };
        if target.paused {
            self.after(10_000, Event::Worked { host, incarnation });
            return;
        }
        let Some(node) = &mut target.node else { return };
        match node.maintenance.take() {
            Some(Maintenance::Begun(work)) => node.store_mut().work_done(work.run()),
            Some(Maintenance::Ended(done)) => node.store_mut().work_done(done),
            None => return,
        }
        self.begin_maintenance(host);
        self.write_log(host);
    }
}
