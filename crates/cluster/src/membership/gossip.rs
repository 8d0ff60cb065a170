//! The gossip state machine: takes datagrams, stream activity and time; sends probes, SWIM messages
//! and reports; decides member states.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use foca::{AccumulatingRuntime, Foca, OwnedNotification, State, Timer};
use kvorum_core::{Mono, NodeId, Now};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::datagram::{Header, Kind, Refusal, Sealer};
use super::incarnation::{Id, Incarnation};
use super::peer::{Peer, Timeouts};
use super::report::{HealthReport, Load, MAX_VOTES, Report, ReportHandler, ReportTable};
use super::swim::{Codec, KnownNodes};
use super::timing::{
    ECHO_ROUNDS, ECHOES_AT_ONCE, REPORT_ROUNDS, load_rounds, swim_config, timeout,
};
use super::{Effect, LONGEST_INTERVAL, MemberState, Options, Path, View};

/// The gossip of one node.
pub struct Gossip {
    options: Options,
    timeout: Timeouts,
    sealer: Sealer,
    foca: Foca<Id, Codec, ChaCha8Rng, ReportHandler>,
    runtime: AccumulatingRuntime<Id>,
    timers: BTreeMap<(Mono, u64), Timer<Id>>,
    timers_set: u64,
    table: Rc<RefCell<ReportTable>>,
    peers: BTreeMap<NodeId, Peer>,
    known: KnownNodes,
    chance: ChaCha8Rng,
    health: HealthReport,
    votes: Vec<NodeId>,
    /// The number of the last report.
    reported: u64,
    reported_load: Load,
    report_due: bool,
    /// The number of the last datagram.
    sent: u64,
    majority: bool,
    rounds: u64,
    next_round: Mono,
    /// How long this process did not run although it wanted to.
    asleep: Duration,
    effects: Vec<Effect>,
}

impl std::fmt::Debug for Gossip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gossip").field("me", &self.options.me).field("peers", &self.peers).finish()
    }
}

impl Gossip {
    /// Begins at `now`. Nobody is alive before he was heard.
    #[must_use]
    pub fn new(mut options: Options, now: Mono) -> Gossip {
        options.nodes.sort_unstable();
        options.interval = options.interval.min(LONGEST_INTERVAL);
        let me = options.me;
        let nodes = options.nodes.clone();
        let others = nodes.iter().filter(|node| **node != me);
        let peers: BTreeMap<NodeId, Peer> = others.map(|node| (*node, Peer::new(now))).collect();
        let table: Rc<RefCell<ReportTable>> = Rc::default();
        let id = Id { node: me, incarnation: options.incarnation };
        let known: KnownNodes = Rc::new(RefCell::new(nodes.iter().copied().collect()));
        let handler = ReportHandler { me, nodes: Rc::clone(&known), table: Rc::clone(&table) };
        let mut chance = ChaCha8Rng::seed_from_u64(options.process);
        let theirs = ChaCha8Rng::seed_from_u64(chance.next_u64());
        let config = swim_config(options.interval, nodes.len());
        let foca = Foca::with_custom_broadcast(
            id,
            config,
            theirs,
            Codec { nodes: Rc::clone(&known) },
            handler,
        );
        Gossip {
            timeout: timeout(options.interval, peers.len()),
            sealer: Sealer::new(options.secret.as_ref()),
            majority: peers.is_empty(),
            options,
            foca,
            runtime: AccumulatingRuntime::new(),
            timers: BTreeMap::new(),
            timers_set: 0,
            table,
            peers,
            known,
            chance,
            health: HealthReport::default(),
            votes: Vec::new(),
            reported: 0,
            reported_load: Load::default(),
            report_due: true,
            sent: 0,
            rounds: 0,
            next_round: now,
            asleep: Duration::ZERO,
            effects: Vec::new(),
        }
    }

    /// Follows a change of the members. `known` also has the nodes that were removed.
    pub fn set_nodes(
        &mut self,
        members: &[NodeId],
        known: impl Iterator<Item = NodeId>,
        now: Mono,
    ) {
        self.known.borrow_mut().extend(known);
        if self.options.nodes == members {
            return;
        }
        let at = self.wake(now);
        self.peers.retain(|node, _| members.contains(node));
        for node in members.iter().filter(|node| **node != self.options.me) {
            self.peers.entry(*node).or_insert_with(|| Peer::new(at));
        }
        self.options.nodes = members.to_vec();
        self.timeout = timeout(self.options.interval, self.peers.len());
        // It only refuses other periods, and those stay.
        let _ = self.foca.set_config(swim_config(self.options.interval, members.len()));
    }

    /// Takes a datagram; whose it is and what.
    ///
    /// # Errors
    /// [`Refusal`]: it was dropped.
    pub fn receive(
        &mut self,
        now: Now,
        path: Path,
        datagram: &[u8],
    ) -> Result<(NodeId, Kind), Refusal> {
        let at = self.wake(now.mono);
        let (header, content) = self.sealer.open(datagram)?;
        self.check(&header, at)?;
        if let Some(peer) = self.peers.get_mut(&header.from) {
            peer.seen_ms = peer.seen_ms.max(now.wall_ms);
            peer.incarnation = peer.incarnation.max(header.incarnation);
        }
        self.survive(header.known, at);
        let taken = match header.kind {
            Kind::Swim => self.foca.handle_data(&content, &mut self.runtime).is_ok(),
            Kind::Echo => self.answer(&header, path, content),
            Kind::EchoAnswer => self.answered(&header, path, content, at),
        };
        self.take_from_swim(at);
        self.invite(header.from, header.incarnation, at);
        self.judge(at);
        if taken { Ok((header.from, header.kind)) } else { Err(Refusal::Malformed) }
    }

    /// Whether a datagram is for this node, from a member, and new.
    fn check(&mut self, header: &Header, at: Mono) -> Result<(), Refusal> {
        if header.cluster != self.options.cluster {
            return Err(Refusal::OtherCluster);
        }
        let peer = self.peers.get_mut(&header.from).ok_or(Refusal::UnknownNode)?;
        if header.to != self.options.me {
            return Err(Refusal::Misaddressed);
        }
        if peer.window.take(header.process, header.incarnation, header.number) {
            return Ok(());
        }
        // A node that lost its data may have begun to count its starts anew: any datagram tells it
        // of the one that is known.
        let replaced = header.incarnation.start < peer.window.start();
        // With an equal start number it would take that one for its own, so it is told the next.
        let clashes = peer.window.clashes(header.process, header.incarnation);
        if clashes {
            let next = Incarnation::of_start(header.incarnation.start.saturating_add(1));
            peer.incarnation = peer.incarnation.max(next);
        }
        if (replaced || clashes) && peer.may_be_invited(at, self.options.interval) {
            self.ask(header.from, at);
        }
        Err(Refusal::Replayed)
    }

    /// Somebody knows a later incarnation of this node, although this is the process that runs: it
    /// goes on as a still later one.
    fn survive(&mut self, known: Incarnation, at: Mono) {
        let ours = self.foca.identity().incarnation;
        if known <= ours {
            return;
        }
        let next = if known.start > ours.start {
            Incarnation::of_start(known.start.saturating_add(1))
        } else {
            known.renewed().unwrap_or(known)
        };
        let id = Id { node: self.options.me, incarnation: next };
        // It is another identity, and ids can always be written: this cannot fail.
        let _ = self.foca.change_identity(id, &mut self.runtime);
        self.report_due = true;
        self.take_from_swim(at);
    }

    /// Answers an echo, the way it came.
    fn answer(&mut self, header: &Header, path: Path, mut content: Bytes) -> bool {
        let (Ok(token), true) = (content.try_get_u64_le(), content.is_empty()) else {
            return false;
        };
        self.send(header.from, Kind::EchoAnswer, &token.to_le_bytes(), &[path]);
        true
    }

    fn answered(&mut self, header: &Header, path: Path, mut content: Bytes, at: Mono) -> bool {
        let (Ok(token), true) = (content.try_get_u64_le(), content.is_empty()) else {
            return false;
        };
        let node = header.from;
        let asked = self.peers.get_mut(&node).and_then(|peer| peer.answered(token, path, at));
        // The answer to a question that was forgotten, or never asked, tells nothing.
        if let Some(asked) = asked {
            let process = header.process;
            let round_trip = at.since(asked);
            self.effects.push(Effect::Answered { node, process, round_trip });
        }
        true
    }

    /// A frame of a stream was received at `at`, or a stream completed: a sign of life.
    pub fn heard(&mut self, node: NodeId, at: Mono, wall_ms: u64) {
        let at = Mono(at.0.saturating_sub(micros(self.asleep)));
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.alive_at(at);
            peer.seen_ms = peer.seen_ms.max(wall_ms);
        }
    }

    /// Whether there is a stream with a node.
    pub fn set_connected(&mut self, node: NodeId, connected: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.connected = connected;
        }
    }

    /// Replaces this node's health report.
    pub fn set_health_report(&mut self, health: HealthReport) {
        let told = |health: &HealthReport| {
            let HealthReport {
                layout, serving, rebuilding, disk_full, disk_slow, index_full, ..
            } = *health;

            (layout, serving, rebuilding, disk_full, disk_slow, index_full)
        };
        self.report_due |= told(&health) != told(&self.health);
        self.health = health;
    }

    /// Whether the next [`Gossip::tick`] will send a report.
    #[must_use]
    pub const fn is_report_due(&self) -> bool {
        self.report_due
    }

    /// The time of [`Gossip::next_deadline`] has come (or any other time).
    pub fn tick(&mut self, now: Mono) {
        let at = self.wake(now);
        while let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= at) {
            // Its errors are those of a probe that this process slept through; it begins anew.
            let _ = self.foca.handle_timer(entry.remove(), &mut self.runtime);
            self.take_from_swim(at);
        }
        if at >= self.next_round {
            self.next_round = at + self.options.interval;
            self.round(at);
        }
        self.judge(at);
        if self.report_due {
            self.report(at);
        }
    }

    /// When [`Gossip::tick`] is wanted next.
    #[must_use]
    pub fn next_deadline(&self) -> Mono {
        self.next_due() + self.asleep
    }

    fn next_due(&self) -> Mono {
        let timer = self.timers.first_key_value().map(|((at, _), _)| *at);
        timer.map_or(self.next_round, |at| at.min(self.next_round))
    }

    /// The present, without the time in which this process did not run.
    fn wake(&mut self, now: Mono) -> Mono {
        let at = Mono(now.0.saturating_sub(micros(self.asleep)));
        let late = at.since(self.next_due());
        if late <= self.options.interval {
            return at;
        }
        self.asleep += late;
        self.next_due()
    }

    /// Tells the others that this node leaves.
    pub fn leave(&mut self, now: Mono) {
        let at = self.wake(now);
        // Ids can always be written: this cannot fail.
        let _ = self.foca.leave_cluster(&mut self.runtime);
        self.take_from_swim(at);
    }

    /// Takes what the driver shall do, in order.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        let moved = self.table.borrow_mut().take_moved();
        for node in moved {
            if let Some(report) = self.table.borrow().get(node) {
                self.effects.push(Effect::Moved(node, report.addresses.clone()));
            }
        }
        std::mem::take(&mut self.effects)
    }

    /// The state and health of a peer.
    #[must_use]
    pub fn view(&self, node: NodeId) -> Option<View> {
        let peer = self.peers.get(&node)?;
        Some(View {
            state: peer.state,
            heartbeat: peer.answers,
            seen_ms: peer.seen_ms,
            health: self.table.borrow().get(node).map(|report| report.health),
        })
    }

    /// How many of the other nodes are judged so.
    #[must_use]
    pub fn count(&self, state: MemberState) -> usize {
        self.peers.values().filter(|peer| peer.state == state).count()
    }

    /// Runs once per interval.
    fn round(&mut self, at: Mono) {
        self.rounds += 1;
        self.report_due |= self.rounds.is_multiple_of(REPORT_ROUNDS);
        self.report_due |=
            self.rounds.is_multiple_of(load_rounds(self.peers.len())) && self.has_new_load();
        let is_alive = |peer: &Peer| peer.state == MemberState::Alive;
        let (calm, urgent): (Vec<_>, Vec<_>) = self
            .peers
            .iter()
            .map(|(node, peer)| (*node, is_alive(peer) && !self.is_quiet(peer, at)))
            .partition(|(_, calm)| *calm);
        let mut asked: Vec<NodeId> = urgent.into_iter().map(|(node, _)| node).collect();
        if self.rounds.is_multiple_of(ECHO_ROUNDS) {
            let turn = usize::try_from(self.rounds / ECHO_ROUNDS).unwrap_or_default();
            let first = turn.wrapping_mul(ECHOES_AT_ONCE) % calm.len().max(1);
            let some = calm.iter().cycle().skip(first).take(calm.len().min(ECHOES_AT_ONCE));
            asked.extend(some.map(|(node, _)| *node));
        }
        for node in asked {
            self.ask(node, at);
        }
    }

    /// Whether the load has changed, and this or the last reported measurement saw requests. The
    /// memory and CPU usage of an idle node vary too, but can wait for the periodic report.
    fn has_new_load(&self) -> bool {
        let is_busy = |load: &Load| load.reads > 0 || load.writes > 0;
        let load = &self.health.load;
        *load != self.reported_load && (is_busy(load) || is_busy(&self.reported_load))
    }

    /// Whether a connected node has given no sign of life for a while, and should be asked. Of a
    /// large cluster only a few are asked at a time, so silence means nothing there.
    fn is_quiet(&self, peer: &Peer, at: Mono) -> bool {
        self.peers.len() <= ECHOES_AT_ONCE
            && peer.connected
            && peer.silence(at) >= self.timeout.quiet
    }

    /// Asks a node for an echo; through its stream as well if it is doubted or silent, or if its
    /// answers by UDP stay away: a busy stream alone does not identify its process.
    fn ask(&mut self, node: NodeId, at: Mono) {
        let token = self.chance.next_u64();
        let timeout = self.timeout;
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let by_stream = peer.connected
            && (peer.swim != Some(State::Alive)
                || peer.silence(at) >= timeout.quiet
                || peer.needs_stream(at, &timeout));
        peer.ask(token, by_stream, at);
        let paths: &[Path] = if by_stream { &[Path::Udp, Path::Stream] } else { &[Path::Udp] };
        self.send(node, Kind::Echo, &token.to_le_bytes(), paths);
    }

    /// Judges everybody.
    fn judge(&mut self, at: Mono) {
        let timeout = self.timeout;
        let mut alive = vec![self.options.me];
        let mut votes = Vec::new();
        for (node, peer) in &mut self.peers {
            let state = peer.note(peer.is_alive(at, &timeout), at);
            if state == MemberState::Alive {
                alive.push(*node);
            } else if peer.is_voted_down(at, &timeout) && votes.len() < MAX_VOTES {
                votes.push(*node);
            }
            if state != MemberState::Alive && peer.is_mute(at, &timeout) {
                self.effects.push(Effect::Lost(*node));
            }
            if peer.state != state {
                peer.state = state;
                self.effects.push(Effect::Changed(*node, state));
            }
        }
        let majority = alive.len() > self.options.nodes.len() / 2;
        if majority != self.majority {
            self.majority = majority;
            self.effects.push(Effect::Majority(majority));
        }
        if majority {
            self.count_votes(&alive, &votes);
        }
        self.report_due |= votes != self.votes;
        self.votes = votes;
    }

    /// Calls down whom a majority of the living vote down, this node among them.
    fn count_votes(&mut self, alive: &[NodeId], ours: &[NodeId]) {
        let table = self.table.borrow();
        for node in ours {
            let votes_it = |voter: &&NodeId| {
                **voter == self.options.me
                    || table.get(**voter).is_some_and(|report| report.down.contains(node))
            };
            let votes = alive.iter().filter(votes_it).count();
            let Some(peer) = self.peers.get_mut(node) else { continue };
            if votes > alive.len() / 2 && peer.state != MemberState::Down {
                peer.state = MemberState::Down;
                self.effects.push(Effect::Changed(*node, MemberState::Down));
            }
        }
    }

    /// Invites a node that speaks, and does not take part, to do so.
    fn invite(&mut self, node: NodeId, incarnation: Incarnation, at: Mono) {
        let interval = self.options.interval;
        let due = |peer: &mut Peer| !peer.takes_part() && peer.may_be_invited(at, interval);
        if self.peers.get_mut(&node).is_some_and(due) {
            // Ids can always be written: this cannot fail.
            let _ = self.foca.announce(Id { node, incarnation }, &mut self.runtime);
            self.take_from_swim(at);
        }
    }

    /// Starts spreading this node's report, beginning with a few peers.
    fn report(&mut self, at: Mono) {
        self.report_due = false;
        self.reported += 1;
        self.reported_load = self.health.load;
        let report = Report {
            node: self.options.me,
            incarnation: self.foca.identity().incarnation,
            number: self.reported,
            addresses: self.options.addresses.clone(),
            health: self.health,
            down: self.votes.clone(),
        };
        // A report is shorter than a datagram and can be read: neither fails.
        let _ = self.foca.add_broadcast(&report.encode());
        let _ = self.foca.gossip(&mut self.runtime);
        self.take_from_swim(at);
    }

    /// Takes what the SWIM library wants done and knows.
    fn take_from_swim(&mut self, at: Mono) {
        while let Some((id, content)) = self.runtime.to_send() {
            let peer = self.peers.get(&id.node);
            let both = peer.is_some_and(|peer| peer.needs_stream(at, &self.timeout));
            let paths: &[Path] = if both { &[Path::Udp, Path::Stream] } else { &[Path::Udp] };
            self.send(id.node, Kind::Swim, &content, paths);
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timers_set += 1;
            self.timers.insert((at + after, self.timers_set), timer);
        }
        while let Some(news) = self.runtime.to_notify() {
            // Who has just come has heard no report yet.
            let came =
                matches!(news, OwnedNotification::MemberUp(_) | OwnedNotification::Rename(..));
            self.report_due |= came;
        }
        let mut doubted = Vec::new();
        for member in self.foca.iter_membership_state() {
            let Some(peer) = self.peers.get_mut(&member.id().node) else { continue };
            peer.incarnation = peer.incarnation.max(member.id().incarnation);
            let before = peer.swim.replace(member.state());
            if before == Some(State::Alive) && member.state() != State::Alive {
                doubted.push(member.id().node);
            }
        }
        // Before this node believes it, it asks.
        for node in doubted {
            self.ask(node, at);
        }
    }

    /// Seals a datagram, once for every path.
    fn send(&mut self, to: NodeId, kind: Kind, content: &[u8], paths: &[Path]) {
        let Some(peer) = self.peers.get(&to) else { return };
        for &path in paths {
            self.sent += 1;
            let header = Header {
                kind,
                cluster: self.options.cluster,
                from: self.options.me,
                incarnation: self.foca.identity().incarnation,
                process: self.options.process,
                to,
                known: peer.incarnation,
                number: self.sent,
            };
            let datagram = self.sealer.seal(&header, content);
            self.effects.push(Effect::Send { to, path, kind, datagram });
        }
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
