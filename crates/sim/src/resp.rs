//! A client that speaks the Redis protocol to the real session and scheduler of a node.
//!
//! It works in *rounds*. Most are one pipeline on a new connection; in the others a blocking pop
//! on one node races a push on another. Its keys are its own, so a [`model`] knows every reply.

mod connection;
mod link;
mod model;
mod reply;
mod tracking;
mod workload;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::task::{Context, Waker};

use kvorum_auth::Authenticator;
use kvorum_core::{KeyspaceId, Outcome, Reply};
use kvorum_node::{CallId, Flow, Offload, Port, Protocol, Session};
use kvorum_replication::Ticket;

use self::connection::{Connection, View};
use self::model::{Command, Model, Verdict};
pub(crate) use self::tracking::TrackingClient;
use crate::checkers::Property;
use crate::coverage::Coverage;
use crate::node::Caller;
use crate::rng::Rng;
use crate::settings::Settings;
use crate::world::{Event, World};

/// Its own eventual keyspace. In that of the other clients, its keys would upset their counts.
pub(crate) const KEYSPACE: KeyspaceId = KeyspaceId(6);
/// The Redis database of that keyspace.
pub(crate) const EVENTUAL: u16 = 2;
/// The Redis database of the strong keyspace.
pub(crate) const STRONG: u16 = 1;
/// The tickets of its calls are numbered from here on.
const TICKETS: u64 = 1 << 52;
/// How often it looks whether a paused node goes on, in microseconds.
const PAUSE_POLL: u64 = 10_000;

/// Something that the client or one of its sessions waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    /// The next round.
    Begin,
    /// More bytes arrive on a connection.
    Send(u64),
    /// A session's sleep ends.
    Wake(u64),
}

/// The RESP client of a run.
pub(crate) struct RespClient {
    protocol: Box<dyn Protocol>,
    rng: Rng,
    /// The databases that it uses. A flush would clear its keys of the strong one.
    databases: Vec<u16>,
    model: Model,
    /// The connections of the current round, by id.
    round: BTreeMap<u64, Connection>,
    calls: BTreeMap<Ticket, (u64, CallId)>,
    /// Numbers connections, tickets and models.
    counter: u64,
    waiters: Cell<u64>,
    /// How many replies it has checked, and how many of its blocking pops a push has woken.
    checked: usize,
    woken: usize,
}

impl RespClient {
    pub(crate) fn new(settings: &Settings, rng: Rng) -> RespClient {
        let protocol = kvorum_resp::mutated_protocol(Authenticator::open(), settings.resp_mutation);
        let is_flushed = settings.strong.flushes > 0;
        RespClient {
            protocol: Box::new(protocol),
            rng,
            databases: if is_flushed { vec![EVENTUAL] } else { vec![EVENTUAL, STRONG, STRONG] },
            model: Model::new(0, EVENTUAL),
            round: BTreeMap::new(),
            calls: BTreeMap::new(),
            counter: 0,
            waiters: Cell::new(0),
            checked: 0,
            woken: 0,
        }
    }

    pub(crate) fn coverage(&self) -> Coverage {
        [("RESP replies", self.checked), ("RESP pops woken", self.woken)].into()
    }

    /// Describes a command that has no reply.
    pub(crate) fn unanswered(&self) -> Option<String> {
        self.round.values().find_map(Connection::unanswered)
    }

    const fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// Goes on with new keys, because a write of unknown outcome may still reach the old ones.
    fn change_keys(&mut self) {
        let database = self.rng.pick(&self.databases).copied().unwrap_or(EVENTUAL);
        self.model = Model::new(self.next_number(), database);
    }

    fn connect(&mut self, host: usize, commands: Vec<Command>) -> u64 {
        let id = self.next_number();
        let session = self.protocol.open(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), None);
        self.round.insert(id, Connection::new(host, session, commands, &self.model));
        id
    }

    /// Checks the replies of a complete round.
    fn judge(&mut self) -> Result<(), String> {
        let round = std::mem::take(&mut self.round);
        let dialogues: Vec<_> = round.values().map(Connection::dialogue).collect();
        let was_empty = self.model.is_list_empty();
        let Verdict { checked, is_complete } = self.model.check(&dialogues)?;
        self.checked += checked;
        let is_race = dialogues.len() > 1;
        self.woken +=
            usize::from(is_race && is_complete && was_empty && self.model.is_list_empty());
        if !is_complete || self.rng.permille(100) {
            self.change_keys();
        }
        Ok(())
    }
}

impl World {
    pub(crate) fn resp_timer(&mut self, timer: Timer) {
        let (Timer::Send(id) | Timer::Wake(id)) = timer else { return self.begin_round() };
        let Some(connection) = self.resp.round.get_mut(&id) else { return };
        if self.hosts.get(connection.host).is_some_and(|host| host.paused) {
            return self.after(PAUSE_POLL, Event::Resp(timer));
        }
        if matches!(timer, Timer::Wake(_)) {
            return self.run_session(id, |session, port| session.offloaded_task_done(port));
        }
        // TCP may deliver the bytes in any pieces.
        let (mut input, has_more) = connection.next_input(&mut self.resp.rng);
        if has_more {
            let delay = self.resp.rng.between(1, 3_000);
            self.after(delay, Event::Resp(timer));
        }
        self.run_session(id, |session, port| session.receive(&mut input, port));
        if let Some(connection) = self.resp.round.get_mut(&id) {
            connection.keep_input(input);
        }
    }

    fn begin_round(&mut self) {
        // A recovery may lose any of its writes.
        if self.nemesis.is_stopped() || !self.operator.recoveries().is_empty() {
            return;
        }
        let mut running = self.member_indexes();
        // Without a layout SELECT fails, and the rest of the pipeline would run in database 0.
        running.retain(|&host| self.hosts.get(host).is_some_and(|host| host.metadata.is_some()));
        if running.is_empty() {
            return self.schedule_round();
        }
        for commands in workload::round(&mut self.resp.rng, self.resp.model.database()) {
            let host = self.resp.rng.pick(&running).copied().unwrap_or(0);
            self.trace.note(self.now, || format!("RESP client asks host {host}: {commands:?}"));
            let id = self.resp.connect(host, commands);
            let delay = self.resp.rng.between(100, 50_000);
            self.after(delay, Event::Resp(Timer::Send(id)));
        }
    }

    fn schedule_round(&mut self) {
        let think = self.resp.rng.between(1_000, 500_000);
        self.after(think, Event::Resp(Timer::Begin));
    }

    /// Hands a session the outcome of its call.
    pub(crate) fn answer_session(&mut self, ticket: Ticket, outcome: &Outcome<Reply>) {
        if let Some((id, call)) = self.resp.calls.remove(&ticket) {
            self.run_session(id, |session, port| session.complete(call, outcome.clone(), port));
        }
    }

    /// Calls a session, and then does what a server does with its calls, sleeps and output.
    fn run_session(&mut self, id: u64, call: impl FnOnce(&mut dyn Session, &mut Port<'_>) -> Flow) {
        let RespClient { round, waiters, .. } = &mut self.resp;
        let Some(connection) = round.get_mut(&id) else { return };
        let host = connection.host;
        let Some(target) = self.hosts.get(host) else { return };
        let max_value = self.settings.shard.max_value;
        let view = View { host: target, mono: self.now, max_value, waiters };
        let mut calls = Vec::new();
        let read = connection.run(&view, &mut calls, call);
        let sleep = connection.session.offloaded_task().map(|offload| match offload {
            Offload::Sleep(time) => time,
            // Only commands of the control plane become tasks here, and the view fails them at once.
            Offload::Task(mut task) => {
                let _ = task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
                std::time::Duration::ZERO
            }
        });
        if let Some(sleep) = sleep {
            self.at(self.now + sleep, Event::Resp(Timer::Wake(id)));
        }
        for (call, request) in calls {
            let ticket = Ticket(TICKETS + self.resp.next_number());
            self.resp.calls.insert(ticket, (id, call));
            self.request_from(host, Caller { ticket, connection: Some(id) }, request);
        }
        if let Err(details) = read {
            self.resp.round.clear();
            self.violated(Property::RespRepliesMatch, details);
        } else if self.resp.round.values().all(Connection::is_answered) {
            self.end_round();
        }
    }

    fn end_round(&mut self) {
        if !self.operator.recoveries().is_empty() {
            return self.resp.round.clear();
        }
        match self.resp.judge() {
            Ok(()) => self.schedule_round(),
            Err(details) => self.violated(Property::RespRepliesMatch, details),
        }
    }

    /// Abandons the round if it has a connection to a node that has ended.
    pub(crate) fn fail_sessions_of(&mut self, host: usize) {
        if self.resp.round.values().any(|connection| connection.host == host) {
            self.resp.round.clear();
            self.resp.change_keys();
            self.schedule_round();
        }
    }
}
