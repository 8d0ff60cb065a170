//! The clients of the strong keyspace: closed loops over a few objects at a time.
//!
//! An object is one counter, two keys of one partition, or a list and a hash. Checking
//! linearizability is a search, so each object is replaced after a bounded number of operations and
//! left alone until the final check.
//!
//! A pipelining client behaves like a RESP connection: it stays with one node, has one batch in
//! flight, resends the operations that were not executed, and moves on after an unknown outcome.

pub mod collections;
pub mod object;
mod workload;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use collections::{Command, LIST};
use kvorum_core::{
    Action, Consistency, Error, Executed, Identity, KeyspaceId, Layout, Mono, NodeId, Op, Outcome,
    PartitionId, Reply, Request, Slot, Step, Txn, Wait, WaiterId, Want,
};
use kvorum_replication::Ticket;
use object::{Invocation, Response, TxnStep};
use workload::{NUMBERS, Workload};

use crate::clients::DEADLINE;
use crate::host::EPOCH_MS;
use crate::property::{Property, Violation};
use crate::recovery::Recovery;
use crate::rng::Rng;
use crate::settings::Settings;
use crate::values;

/// The strong keyspace of every world.
pub const KEYSPACE: KeyspaceId = KeyspaceId(3);
/// How many operations an object is used for.
const USES: usize = 48;
/// How many of them may have no answer.
const UNSURE: usize = 10;
/// What one counts for on a list, where every order of pushes is another state.
const UNSURE_ON_LIST: usize = 3;

/// An operation on an object.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The object, by number.
    pub object: usize,
    /// What was asked.
    pub asked: Invocation,
    /// At which consistency; the keyspace's own if none was named.
    pub level: Option<Consistency>,
    /// When.
    pub invoked: Mono,
    /// When and how it ended; nothing if it never did.
    pub completed: Option<(Mono, Completion)>,
    /// The last batch that carried it, if it was pipelined. An object has at most one pipeline,
    /// whose order is that of the history.
    pub batch: Option<Ticket>,
    /// It belongs to the final check.
    pub final_check: bool,
    /// It was answered after a recovery that may have rolled its object back.
    pub after_rollback: bool,
}

impl Operation {
    /// An operation that has just begun.
    pub const fn new(object: usize, asked: Invocation, invoked: Mono) -> Operation {
        Operation {
            object,
            asked,
            level: None,
            invoked,
            completed: None,
            batch: None,
            final_check: false,
            after_rollback: false,
        }
    }

    /// It was not done, as far as its client knows.
    pub const fn failed(&self) -> bool {
        !matches!(self.completed, Some((_, Completion::Response(_))))
    }
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completion {
    /// It was done.
    Response(Response),
    /// It failed.
    Failed(Executed),
}

/// An object under test.
#[derive(Clone, Copy, Debug, Default)]
struct Object {
    kind: Kind,
    /// Its keys have different slots, which only an unsharded keyspace allows.
    cross_slot: bool,
    /// The time of the first recovery since its creation. Only the final check uses it afterwards.
    retired: Option<Mono>,
    uses: usize,
    unsure: usize,
}

/// What the keys of an object hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Values,
    /// One number that only grows.
    Counter,
    /// A list and a hash.
    Collections,
}

/// A blocking pop, whose requests all go to one host.
#[derive(Clone, Copy, Debug)]
struct Waiter {
    host: usize,
    object: usize,
    wait: Wait,
}

/// A request in flight.
#[derive(Debug)]
struct Pending {
    /// The client; nothing for scripts and the final check.
    client: Option<usize>,
    host: usize,
    /// Its operations, by index in the history; none for a flush.
    numbers: Vec<usize>,
}

/// The connection of a pipelining client.
#[derive(Debug)]
struct Connection {
    host: usize,
    object: usize,
    /// Operations to resend, by index in the history.
    rest: Vec<usize>,
}

/// All clients of the strong keyspace and their history.
#[derive(Debug)]
pub struct Strong {
    /// What they asked and were told, in the order in which they began.
    history: Vec<Operation>,
    /// Each flush, with the slots of its partition.
    flushes: BTreeMap<Ticket, (RangeInclusive<Slot>, Operation)>,
    /// Replies that are wrong in any history.
    violations: Vec<Violation>,
    rng: Rng,
    workload: Workload,
    settings: crate::settings::Strong,
    layout: Arc<Layout>,
    objects: Vec<Object>,
    /// The ones that unpipelined clients share.
    used: Vec<usize>,
    connections: BTreeMap<usize, Connection>,
    /// The clients whose next request is a further round.
    renewals: BTreeMap<usize, Waiter>,
    /// The waiters that the next clients unblock.
    abandoned: Vec<Waiter>,
    /// The deadline of the last `SCRIPT KILL`.
    kills_until: Option<Mono>,
    /// How many scripts were killed.
    killed: usize,
    tickets: u64,
    pending: BTreeMap<Ticket, Pending>,
}

impl Strong {
    /// Clients that have asked nothing yet.
    #[must_use]
    pub fn new(settings: &Settings, layout: Arc<Layout>, mut rng: Rng) -> Strong {
        let mut strong = Strong {
            history: Vec::new(),
            flushes: BTreeMap::new(),
            violations: Vec::new(),
            workload: Workload::new(settings, rng.fork()),
            rng,
            settings: settings.strong,
            layout,
            objects: Vec::new(),
            used: Vec::new(),
            connections: BTreeMap::new(),
            renewals: BTreeMap::new(),
            abandoned: Vec::new(),
            kills_until: None,
            killed: 0,
            tickets: NUMBERS,
            pending: BTreeMap::new(),
        };
        strong.used = (0..settings.strong.objects).map(|_| strong.invent()).collect();
        strong
    }

    /// How many objects there are by now.
    pub const fn objects(&self) -> usize {
        self.objects.len()
    }

    /// The number of operations that succeeded, and of all.
    pub fn counts(&self) -> (usize, usize) {
        (self.history.iter().filter(|operation| !operation.failed()).count(), self.history.len())
    }

    /// How many scripts `SCRIPT KILL` has aborted.
    pub const fn killed(&self) -> usize {
        self.killed
    }

    /// All operations. A flush appears once for each object of its partition.
    pub fn history(&self, recoveries: &[Recovery]) -> Vec<Operation> {
        let flushes = self.flushes.values().flat_map(|(slots, flush)| {
            (0..self.objects()).filter_map(|object| {
                let hit = (0..object::KEYS).filter(|at| slots.contains(&self.slot(object, *at)));
                let asked = Invocation::always(&hit.map(TxnStep::Delete).collect::<Vec<_>>());
                asked.is_write().then(|| Operation { object, asked, ..flush.clone() })
            })
        });
        let mark = |operation: Operation| {
            let after_rollback =
                recoveries.iter().any(|recovery| self.follows_rollback(&operation, recovery));
            Operation { after_rollback, ..operation }
        };
        self.history.iter().cloned().chain(flushes).map(mark).collect()
    }

    /// Follows a change of the layout.
    pub fn set_layout(&mut self, layout: Arc<Layout>) {
        self.layout = layout;
    }

    /// Moves all clients to new objects, whose histories a recovery cannot excuse.
    pub fn retire_objects(&mut self, now: Mono) {
        for object in &mut self.objects {
            object.retired.get_or_insert(now);
        }
    }

    /// The replies that are wrong in any history.
    pub fn take_violations(&mut self) -> Vec<Violation> {
        std::mem::take(&mut self.violations)
    }

    /// The beginning of some value that was written, if one was.
    pub fn a_written_value(&self, rng: &mut Rng) -> Option<Vec<u8>> {
        let used = rng.pick(&self.used).copied().filter(|_| rng.permille(500));
        let object = used.unwrap_or_else(|| rng.index(self.objects.len()));
        let held = (0..object::KEYS).find_map(|at| self.workload.held(object, at))?;
        Some(values::whole(held).iter().take(64).copied().collect())
    }

    /// The partition of an object.
    pub fn partition(&self, object: usize) -> Option<PartitionId> {
        self.layout.partition_of(KEYSPACE, self.slot(object, 0))
    }

    /// The partition of one of the objects in use.
    pub fn busy_partition(&self, rng: &mut Rng) -> Option<PartitionId> {
        self.partition(*rng.pick(&self.used)?)
    }

    /// Adds an object, and returns its number.
    pub fn create(&mut self, counts: bool) -> usize {
        self.add(if counts { Kind::Counter } else { Kind::Values })
    }

    /// The next request of a client and the host that gets it: `host`, unless the client is
    /// connected to another.
    pub fn ask(&mut self, client: usize, host: usize, now: Mono) -> (usize, Ticket, Request) {
        if client < self.settings.pipelines {
            return self.pipeline(client, host, now);
        }
        if let Some(waiter) = self.renewals.remove(&client).filter(|one| !self.is_spent(one.object))
        {
            return self.round(client, waiter, false, now);
        }
        if let Some(Waiter { host, object, wait }) = self.abandoned.pop() {
            let step = Step::new(self.key(object, LIST), Action::Unblock(wait.waiter));
            let ticket = self.enter(Pending { client: Some(client), host, numbers: Vec::new() });
            return (host, ticket, request(Op::Txn(Txn::always(step)), None, now));
        }
        let place = self.rng.index(self.used.len());
        let mut object = self.used.get(place).copied().unwrap_or(0);
        if self.is_spent(object) {
            object = self.invent();
            self.used.splice(place..=place, [object]);
        }
        let flushes = self.flushes.len() < self.settings.flushes && self.rng.permille(4);
        if let Some(partition) = self.partition(object).filter(|_| flushes)
            && let Some(slots) = self.layout.slots(partition)
        {
            let ticket = self.enter(Pending { client: Some(client), host, numbers: Vec::new() });
            self.flushes
                .insert(ticket, (slots, Operation::new(object, Invocation::always(&[]), now)));
            return (host, ticket, request(Op::Flush { partition }, None, now));
        }
        let may_kill = self.settings.kill_permille > 0 && self.kind(object) == Kind::Collections;
        if let Some(partition) = self.partition(object).filter(|_| may_kill)
            && self.rng.permille(self.settings.kill_permille)
        {
            let ticket = self.enter(Pending { client: Some(client), host, numbers: Vec::new() });
            let kill = request(Op::Kill { partition }, None, now);
            self.kills_until = Some(kill.deadline);
            return (host, ticket, kill);
        }
        if self.kind(object) == Kind::Collections && self.rng.permille(200) {
            // Hosts have consecutive ids.
            let node = u32::try_from(host + 1).ok().and_then(NodeId::new).unwrap_or(NodeId::FIRST);
            let waiter = WaiterId { node, number: self.tickets };
            let since_ms = EPOCH_MS + now.0 / 1000;
            let wait = Wait { waiter, since_ms, duration: Duration::ZERO, renews: false };
            return self.round(client, Waiter { host, object, wait }, true, now);
        }
        let asked = self.workload.question(object, self.kind(object));
        let reads = asked.steps().all(TxnStep::only_reads);
        let level = reads.then(|| self.workload.level());
        let operation = Operation { level, ..Operation::new(object, asked, now) };
        let (ticket, request) = self.submit(Some(client), operation, host);
        (host, ticket, request)
    }

    /// A final check at an object: a last write first, so that it is seen that nodes take them, and
    /// then a read of all its keys.
    pub fn look(
        &mut self,
        object: usize,
        host: usize,
        write: bool,
        now: Mono,
    ) -> (Ticket, Request) {
        let asked = match (write, self.kind(object)) {
            (true, Kind::Collections) => {
                Invocation::always(&[TxnStep::Command(Command::Push(self.workload.elements()))])
            }
            (false, Kind::Collections) => {
                Invocation::always(&[Command::Range, Command::GetAll].map(TxnStep::Command))
            }
            (true, Kind::Counter) => Invocation::always(&[TxnStep::Add(0)]),
            (true, Kind::Values) => {
                Invocation::plain(TxnStep::Put(1, self.workload.value(false)), Want::Value)
            }
            (false, _) if self.is_split(object) => Invocation::always(&[TxnStep::Read(0)]),
            (false, _) => Invocation::always(&[TxnStep::Read(0), TxnStep::Read(1)]),
        };
        self.submit(
            None,
            Operation { final_check: true, ..Operation::new(object, asked, now) },
            host,
        )
    }

    /// The last of the last looks at an object, of those that write or of the others, failed.
    pub fn look_failed(&self, object: usize, write: bool) -> bool {
        let look =
            |o: &&Operation| o.final_check && o.object == object && o.asked.is_write() == write;
        self.history.iter().rfind(look).is_some_and(Operation::failed)
    }

    /// Records an operation and returns its request.
    pub fn submit(
        &mut self,
        client: Option<usize>,
        operation: Operation,
        host: usize,
    ) -> (Ticket, Request) {
        let request = request(self.op(&operation), operation.level, operation.invoked);
        let numbers = vec![self.record(operation)];
        (self.enter(Pending { client, host, numbers }), request)
    }

    /// Adds an operation to the history, and returns its index.
    pub fn record(&mut self, operation: Operation) -> usize {
        if let Some(object) = self.objects.get_mut(operation.object) {
            object.uses += 1;
        }
        self.history.push(operation);
        self.history.len() - 1
    }

    /// The request that carries recorded operations as one batch.
    pub fn batch(
        &mut self,
        client: Option<usize>,
        numbers: &[usize],
        host: usize,
        now: Mono,
    ) -> (Ticket, Request) {
        let ticket = self.enter(Pending { client, host, numbers: numbers.to_vec() });
        for number in numbers {
            if let Some(operation) = self.history.get_mut(*number) {
                operation.batch = Some(ticket);
            }
        }
        let ops = numbers.iter().filter_map(|number| Some(self.op(self.history.get(*number)?)));
        (ticket, request(Op::Batch(ops.collect()), None, now))
    }

    /// Takes an answer. Returns the client that may go on, if it was still waiting for it.
    pub fn answer(&mut self, ticket: Ticket, now: Mono, outcome: &Outcome<Reply>) -> Option<usize> {
        let Pending { client, host, numbers } = self.pending.remove(&ticket)?;
        if let Some((_, flush)) = self.flushes.get_mut(&ticket) {
            let ending = match outcome {
                Ok(_) => Completion::Response(Response { held: true, steps: Vec::new() }),
                Err(error) => Completion::Failed(error.executed()),
            };
            flush.completed = Some((now, ending));
        }
        if matches!(outcome, Err(Error::ScriptAborted(why)) if why.contains("SCRIPT KILL")) {
            self.killed += 1;
        }
        if matches!(outcome, Err(Error::SessionLost)) && !self.may_be_killed(&numbers) {
            let details = format!("the reply to request {} was not kept", ticket.0);
            self.violations.push(Violation { property: Property::RetriesGetTheirReply, details });
        }
        let results: Vec<Result<&Reply, Executed>> = match outcome.as_ref().map_err(Error::executed)
        {
            Ok(Reply::Batch(replies)) => replies.iter().map(Ok).collect(),
            Err(Executed::Unknown) => vec![Err(Executed::Unknown); numbers.len()],
            first => vec![first],
        };
        let mut rest = numbers.into_iter();
        for (result, number) in results.into_iter().zip(&mut rest) {
            self.finish(number, now, result);
            self.renewals.extend(client.zip(self.renewal(number, host)));
        }
        if let Some(connection) = self.connections.get_mut(&client?) {
            connection.rest = rest.collect();
        }
        client
    }

    /// Fails everything that waits for a host whose node crashed. Returns the clients that may go
    /// on.
    pub fn host_lost(&mut self, host: usize, now: Mono) -> Vec<usize> {
        self.connections.retain(|_, connection| connection.host != host);
        self.renewals.retain(|_, waiter| waiter.host != host);
        self.abandoned.retain(|waiter| waiter.host != host);
        let lost = self.pending.iter().filter(|(_, pending)| pending.host == host);
        let lost: Vec<Ticket> = lost.map(|(ticket, _)| *ticket).collect();
        let unknown = Err(Error::CoordinatorLost { executed: Executed::Unknown });
        lost.into_iter().filter_map(|ticket| self.answer(ticket, now, &unknown)).collect()
    }

    /// Whether a request begins with a script that ran beside a kill. The log then has its request id
    /// but no reply.
    fn may_be_killed(&self, numbers: &[usize]) -> bool {
        numbers.first().and_then(|number| self.history.get(*number)).is_some_and(|operation| {
            matches!(operation.asked.command(), Some(Command::Script(_)))
                && self.kills_until.is_some_and(|until| operation.invoked <= until)
        })
    }

    /// Sends a round of a blocking pop. Some are unblocked while they are on their way or waiting.
    fn round(
        &mut self,
        client: usize,
        mut waiter: Waiter,
        first: bool,
        now: Mono,
    ) -> (usize, Ticket, Request) {
        let abandoned = self.rng.permille(200);
        waiter.wait.duration = Duration::from_millis(self.rng.between(1, 600));
        waiter.wait.renews = !abandoned && self.rng.permille(600);
        self.abandoned.extend(abandoned.then_some(waiter));
        let Waiter { host, object, wait } = waiter;
        let pop = TxnStep::Command(Command::BlockingPop { wait, conclusive: first && !abandoned });
        let operation = Operation::new(object, Invocation::always(&[pop]), now);
        let (ticket, request) = self.submit(Some(client), operation, host);
        (host, ticket, Request { deadline: now + wait.duration + Wait::GRACE, ..request })
    }

    /// The waiter of an operation, if that has timed out and another round follows.
    fn renewal(&self, number: usize, host: usize) -> Option<Waiter> {
        let Operation { object, asked, completed, .. } = self.history.get(number)?;
        let wait = asked.command()?.wait().filter(|wait| wait.renews)?;
        let Some((_, Completion::Response(told))) = completed else { return None };
        let timed_out = told.steps.first()?.sum == Some(collections::digest([]));
        timed_out.then_some(Waiter { host, object: *object, wait })
    }

    fn pipeline(&mut self, client: usize, host: usize, now: Mono) -> (usize, Ticket, Request) {
        let open = self.connections.remove(&client);
        let open = open.filter(|open| !open.rest.is_empty() || !self.is_spent(open.object));
        let Connection { host, object, mut rest } =
            open.unwrap_or_else(|| Connection { host, object: self.invent(), rest: Vec::new() });
        if rest.is_empty() {
            for _ in 0..self.rng.between(1, 5) {
                let asked = self.workload.question(object, self.kind(object));
                rest.push(self.record(Operation::new(object, asked, now)));
            }
        }
        self.connections.insert(client, Connection { host, object, rest: Vec::new() });
        let (ticket, request) = self.batch(Some(client), &rest, host, now);
        (host, ticket, request)
    }

    fn finish(&mut self, number: usize, now: Mono, result: Result<&Reply, Executed>) {
        let Some(Operation { object, asked, completed, .. }) = self.history.get_mut(number) else {
            return;
        };
        let ending = match result.map(|reply| (reply, asked.told(reply))) {
            Ok((reply, Some(told))) => {
                self.workload.learn(*object, asked, &told, reply);
                Completion::Response(told)
            }
            Ok((reply, None)) => {
                let details = format!("{asked:?}: {reply:?}");
                self.violations
                    .push(Violation { property: Property::StrongIsLinearizable, details });
                Completion::Failed(Executed::Unknown)
            }
            Err(executed) => Completion::Failed(executed),
        };
        if let Some(object) = self.objects.get_mut(*object) {
            match ending {
                Completion::Failed(Executed::No) => object.uses = object.uses.saturating_sub(1),
                Completion::Failed(Executed::Unknown) if asked.is_write() => {
                    object.unsure +=
                        if object.kind == Kind::Collections { UNSURE_ON_LIST } else { 1 };
                }
                _ => {}
            }
        }
        *completed = Some((now, ending));
    }

    fn enter(&mut self, pending: Pending) -> Ticket {
        self.tickets += 1;
        self.pending.insert(Ticket(self.tickets), pending);
        Ticket(self.tickets)
    }

    fn invent(&mut self) -> usize {
        let kind = match self.rng.between(0, 9) {
            0..2 => Kind::Counter,
            2..6 => Kind::Collections,
            _ => Kind::Values,
        };
        self.add(kind)
    }

    fn add(&mut self, kind: Kind) -> usize {
        let cross_slot = kind != Kind::Collections && !self.layout.is_sharded(KEYSPACE);
        self.objects.push(Object { kind, cross_slot, ..Object::default() });
        self.objects.len() - 1
    }

    fn kind(&self, object: usize) -> Kind {
        self.objects.get(object).map_or(Kind::Values, |object| object.kind)
    }

    fn is_spent(&self, object: usize) -> bool {
        self.objects.get(object).is_some_and(|state| {
            state.uses >= USES || state.unsure >= UNSURE || state.retired.is_some()
        }) || self.is_split(object)
    }

    fn is_cross_slot(&self, object: usize) -> bool {
        self.objects.get(object).is_some_and(|object| object.cross_slot)
    }

    /// Whether a split has ended transactions on both keys.
    fn is_split(&self, object: usize) -> bool {
        self.is_cross_slot(object) && self.layout.is_sharded(KEYSPACE)
    }

    fn follows_rollback(&self, operation: &Operation, recovery: &Recovery) -> bool {
        let retired = self.objects.get(operation.object).and_then(|object| object.retired);
        retired.is_some_and(|at| at <= recovery.at())
            && matches!(operation.completed, Some((at, Completion::Response(_))) if at >= recovery.at())
            && (0..object::KEYS)
                .any(|at| recovery.may_lose(KEYSPACE, self.slot(operation.object, at)))
    }

    /// The slot of a key of an object.
    pub fn slot(&self, object: usize, at: usize) -> Slot {
        Slot::of(&self.key(object, at))
    }

    fn op(&self, operation: &Operation) -> Op {
        operation.asked.op(|at| self.key(operation.object, at))
    }

    /// The keys of an object share a slot only where they must.
    fn key(&self, object: usize, at: usize) -> Bytes {
        match self.is_cross_slot(object) {
            true => format!("{object}:{at}").into(),
            false => format!("{{{object}}}:{at}").into(),
        }
    }
}

/// A request for the strong keyspace.
pub fn request(op: Op, consistency: Option<Consistency>, now: Mono) -> Request {
    Request {
        identity: Identity::ANONYMOUS,
        keyspace: KEYSPACE,
        op,
        consistency,
        min_version: None,
        key: None,
        deadline: now + DEADLINE,
        layout_version: Request::CURRENT_LAYOUT,
    }
}
