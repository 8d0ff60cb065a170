//! Sends the readers' requests through random nodes, and schedules the next ones.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::{Error, FeedRead, KeyspaceId, Mono, Op, Outcome, Reply, Request, Slot};
use kvorum_replication::Ticket;

use super::acknowledged::{Acknowledged, Acknowledgements};
use super::{Role, Session, UNKNOWN, Via};
use crate::rng::Rng;
use crate::world::{Event, World};
use crate::{script, strong, trace};

/// The tickets of readers are numbered from here on.
const TICKETS: u64 = 1 << 55;
/// The deadline of a request lies this long after its wait.
const TIMEOUT: Duration = Duration::from_secs(2);

/// All readers of a run.
#[derive(Debug)]
pub(crate) struct Readers {
    rng: Rng,
    sessions: Vec<Session>,
    acknowledgements: Acknowledgements,
    pending: BTreeMap<Ticket, Pending>,
    tickets: u64,
}

/// One closed loop of a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Poller {
    session: usize,
    task: Task,
}

#[derive(Clone, Copy, Debug)]
enum Task {
    /// Reads the range that starts at `first`, from the partition of `slot`.
    Tail {
        first: Slot,
        slot: Slot,
    },
    Dump,
}

#[derive(Debug)]
struct Pending {
    poller: Poller,
    /// `None` for the gateway.
    host: Option<usize>,
    op: Op,
    asked: Mono,
}

impl Readers {
    pub(crate) fn new(rng: Rng) -> Readers {
        Readers {
            rng,
            sessions: Vec::new(),
            acknowledgements: Acknowledgements::default(),
            pending: BTreeMap::new(),
            tickets: TICKETS,
        }
    }

    pub(crate) fn sessions(&self) -> &[Session] {
        &self.sessions
    }

    pub(crate) fn acknowledged(&self) -> &[Acknowledged] {
        &self.acknowledgements.all
    }

    /// Notes the request of any client.
    pub(crate) fn observe(&mut self, ticket: Ticket, request: &Request) {
        if [strong::KEYSPACE, script::STRONG].contains(&request.keyspace) {
            self.acknowledgements.asked(ticket, request);
        }
    }
}

impl World {
    /// Starts the readers of the run.
    pub(crate) fn begin_readers(&mut self) {
        if !self.settings.feed.readers {
            return;
        }
        let key = self.strong.slot(self.readers.rng.index(self.strong.objects()), 0);
        for role in [Role::WatchAll, Role::WatchAll, Role::WatchKey(key), Role::Backup] {
            self.begin_session(strong::KEYSPACE, role);
        }
        if self.settings.scripted {
            self.begin_session(script::STRONG, Role::WatchAll);
        }
    }

    /// Ends all sessions. What they have read is still checked.
    pub(crate) fn end_readers(&mut self) {
        self.readers.sessions.iter_mut().for_each(|session| session.is_over = true);
    }

    /// Restarts every other session, so that a recovery cannot excuse what it misses afterwards.
    pub(crate) fn restart_some_readers(&mut self) {
        let sessions = self.readers.sessions.iter_mut().filter(|session| !session.is_over);
        let restarted = sessions.step_by(2).map(|session| {
            session.is_over = true;
            (session.keyspace, session.role)
        });
        for (keyspace, role) in restarted.collect::<Vec<_>>() {
            self.begin_session(keyspace, role);
        }
    }

    /// Keeps all present sessions from asking for some time.
    pub(crate) fn pause_readers(&mut self, time: Duration) {
        self.readers.sessions.iter_mut().for_each(|session| session.paused_until = self.now + time);
    }

    /// Sends a poller's next request.
    pub(crate) fn poll(&mut self, poller: Poller) {
        let Readers { sessions, rng, .. } = &mut self.readers;
        let Some(session) = sessions.get(poller.session).filter(|one| !one.is_over) else { return };
        let keyspace = session.keyspace;
        let paused = self.now < session.paused_until;
        let op = match poller.task {
            Task::Tail { first, slot } => session.range(first).map(|(_, position)| {
                let wait = Duration::from_millis(rng.between(0, 5_000));
                let read = FeedRead::after(slot, position, wait);
                let linearizable = rng.permille(100);
                Op::Feed(match position {
                    UNKNOWN => FeedRead::head(slot),
                    _ => FeedRead { linearizable, ..read },
                })
            }),
            Task::Dump => session.backup.as_ref().and_then(|backup| backup.next_op()),
        };
        let Some(op) = op else { return };
        // A dump starts once all first positions are known.
        let waits = matches!(poller.task, Task::Dump)
            && session.cursor.ranges().any(|(_, position)| position == UNKNOWN);
        if paused || waits || !self.send_poll(poller, keyspace, op) {
            let wait = self.readers.rng.between(50_000, 300_000);
            self.after(wait, Event::Poll(poller));
        }
    }

    /// Takes the reply to any client's request.
    pub(crate) fn answer_readers(&mut self, ticket: Ticket, outcome: &Outcome<Reply>) {
        let now = self.now;
        self.readers.acknowledgements.answered(ticket, outcome, now);
        let Some(Pending { mut poller, host, op, asked }) = self.readers.pending.remove(&ticket)
        else {
            return;
        };
        let sessions = &mut self.readers.sessions;
        let Some(session) = sessions.get_mut(poller.session).filter(|one| !one.is_over) else {
            return;
        };
        let keyspace = session.keyspace;
        let role = session.role;
        match (&mut poller.task, op, outcome) {
            (Task::Dump, _, Ok(reply)) => session.backup.iter_mut().for_each(|one| one.take(reply)),
            (Task::Tail { slot, .. }, _, Ok(Reply::Feed(page))) if page.redirect => {
                *slot = *page.slots.start();
            }
            (Task::Tail { first, slot }, Op::Feed(read), Ok(Reply::Feed(page))) => {
                *slot = *first;
                let partition = self.layout.partition_of(keyspace, *first);
                let replicas = partition.map_or(&[][..], |one| self.layout.replicas(one)).to_vec();
                let via = Via { now, replicas, by_gateway: host.is_none() };
                session.consume(*first, (read, asked), page, via);
            }
            (Task::Tail { first, .. }, _, Err(Error::Compacted)) => {
                session.compacted = session.range(*first).map(|(slots, at)| (slots, at, now));
            }
            _ => {}
        }
        let is_backed_up =
            session.backup.as_ref().is_some_and(|backup| backup.is_complete(&session.cursor));
        let is_dropped = self.layout.keyspace(keyspace).is_none();
        session.is_over = session.compacted.is_some() || is_backed_up || is_dropped;
        if !session.is_over {
            self.continue_session(poller);
        } else if !(is_dropped || is_backed_up && self.nemesis.is_stopped()) {
            self.begin_session(keyspace, role);
        }
    }

    /// Fails the requests that wait for a host whose node crashed.
    pub(crate) fn fail_readers_of(&mut self, host: usize) {
        let lost = self.readers.pending.iter().filter(|(_, pending)| pending.host == Some(host));
        for ticket in lost.map(|(ticket, _)| *ticket).collect::<Vec<_>>() {
            self.answer_readers(ticket, &Err(Error::NotServing("crashed".into())));
        }
    }

    fn begin_session(&mut self, keyspace: KeyspaceId, role: Role) {
        let session = self.readers.sessions.len();
        self.readers.sessions.push(Session::new(keyspace, role, self.now));
        let most = if role == Role::Backup { 15_000_000 } else { 500_000 };
        let wait = self.readers.rng.between(0, most);
        self.start_pollers(session, wait);
        if role == Role::Backup {
            self.after(wait, Event::Poll(Poller { session, task: Task::Dump }));
        }
    }

    /// Schedules a poller's next request. Now and then a watcher goes away for a long time.
    fn continue_session(&mut self, poller: Poller) {
        let Readers { sessions, rng, .. } = &mut self.readers;
        let Some(session) = sessions.get_mut(poller.session) else { return };
        let leaves = session.role != Role::Backup
            && !self.nemesis.is_stopped()
            && session.paused_until < self.now
            && rng.index(50 * session.polled.len()) == 0;
        if leaves {
            session.paused_until = self.now + Duration::from_millis(rng.between(0, 15_000));
        }
        if leaves || rng.permille(50) {
            session.resume();
        }
        let is_eager = matches!(poller.task, Task::Dump) || rng.permille(300);
        let wait = rng.between(100, if is_eager { 20_000 } else { 800_000 });
        self.after(wait, Event::Poll(poller));
        self.start_pollers(poller.session, 100);
    }

    fn start_pollers(&mut self, session: usize, wait: u64) {
        let unpolled = self.readers.sessions.get_mut(session).map(Session::take_unpolled);
        for first in unpolled.unwrap_or_default() {
            let task = Task::Tail { first, slot: first };
            self.after(wait, Event::Poll(Poller { session, task }));
        }
    }

    /// Sends a request through a random node or the gateway, unless that one cannot take it.
    fn send_poll(&mut self, poller: Poller, keyspace: KeyspaceId, mut op: Op) -> bool {
        let drawn = self.readers.rng.index(self.hosts.len());
        let serving = self.hosts.get(drawn).filter(|host| !host.retired);
        let Some(metadata) = serving.and_then(|host| host.metadata.as_ref()) else { return false };
        if let Op::Feed(read) = &mut op {
            *read = read.fenced(metadata.version());
        }
        let by_gateway = self.gateway.is_some() && self.readers.rng.permille(300);
        let host = (!by_gateway).then_some(drawn);
        let wait = if let Op::Feed(read) = &op { read.wait } else { Duration::ZERO };
        let request = strong::request(op.clone(), None, self.now);
        let request = Request { keyspace, deadline: self.now + wait + TIMEOUT, ..request };
        self.readers.tickets += 1;
        let ticket = Ticket(self.readers.tickets);
        self.trace.note(self.now, || {
            let session = poller.session;
            let request = trace::request(&request);
            format!("session {session} asks {host:?} as {}: {request}", ticket.0)
        });
        self.readers.pending.insert(ticket, Pending { poller, host, op, asked: self.now });
        match host {
            Some(host) => self.request(host, ticket, request),
            None => self.ask_gateway(ticket, request),
        }
        true
    }
}
