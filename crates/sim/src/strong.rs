//! The clients of the strong keyspace: closed loops over a few objects at a time.
//!
//! An object is one counter, or two keys of one slot. Checking linearizability is a search, so each
//! object is replaced after a bounded number of operations and left alone until the final check.

pub mod object;

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::{
    Consistency, Executed, Identity, KeyspaceId, Mono, Op, Outcome, Reply, Request, Want,
};
use kvorum_replication::Ticket;
use object::{Invocation, NoResponse, Response, TxnStep};

use crate::clients::DEADLINE;
use crate::history::Written;
use crate::rng::Rng;
use crate::settings::Settings;
use crate::values;

/// The strong keyspace of every world.
pub const KEYSPACE: KeyspaceId = KeyspaceId(3);
/// Tickets and values of these clients are numbered from here on: nobody else's are.
const NUMBERS: u64 = 1 << 40;
/// How many operations an object is used for.
const USES: usize = 48;
/// How many of them may have no answer.
const UNSURE: usize = 10;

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
    /// It belongs to the final check.
    pub final_check: bool,
}

impl Operation {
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
    /// It is one number that only grows.
    counts: bool,
    uses: usize,
    unsure: usize,
}

/// An operation in flight.
#[derive(Debug)]
struct Pending {
    /// The client; nothing for the final check.
    client: Option<usize>,
    host: usize,
    /// The operation of this number in the history.
    number: usize,
}

/// All clients of the strong keyspace and their history.
#[derive(Debug)]
pub struct Strong {
    /// What they asked and were told, in the order in which they began.
    pub history: Vec<Operation>,
    /// Answers to other questions than were asked.
    pub nonsense: Vec<String>,
    rng: Rng,
    objects: Vec<Object>,
    /// The ones in use.
    used: Vec<usize>,
    /// What the keys of an object were last known to hold.
    known: BTreeMap<(usize, usize), Option<Written>>,
    /// The values that were written, by their numbers.
    written: BTreeMap<u64, Written>,
    max_value: usize,
    expiring: u64,
    tickets: u64,
    pending: BTreeMap<Ticket, Pending>,
}

impl Strong {
    /// Clients that have asked nothing yet.
    #[must_use]
    pub fn new(settings: &Settings, rng: Rng) -> Strong {
        let mut strong = Strong {
            history: Vec::new(),
            nonsense: Vec::new(),
            rng,
            objects: Vec::new(),
            used: Vec::new(),
            known: BTreeMap::new(),
            written: BTreeMap::new(),
            max_value: settings.shard.raft.max_write_bytes / 3,
            expiring: settings.strong.expiring_permille,
            tickets: NUMBERS,
            pending: BTreeMap::new(),
        };
        for _ in 0..settings.strong.objects {
            let object = strong.invent();
            strong.used.push(object);
        }
        strong
    }

    /// How many objects there are by now.
    pub const fn objects(&self) -> usize {
        self.objects.len()
    }

    /// How many operations were done.
    pub fn succeeded(&self) -> usize {
        let done = |o: &&Operation| matches!(o.completed, Some((_, Completion::Response(_))));
        self.history.iter().filter(done).count()
    }

    /// The beginning of some value that was written, if one was.
    pub fn a_written_value(&self, rng: &mut Rng) -> Option<Vec<u8>> {
        let object = rng.index(self.objects.len());
        let held = self.known.range((object, 0)..).next()?.1.as_ref()?;
        Some(values::whole(*held).iter().take(64).copied().collect())
    }

    fn invent(&mut self) -> usize {
        let counts = self.rng.permille(250);
        self.objects.push(Object { counts, ..Object::default() });
        self.objects.len() - 1
    }

    /// The next operation of a client, sent to the host with the given index.
    pub fn ask(&mut self, client: usize, host: usize, now: Mono) -> (Ticket, Request) {
        let place = self.rng.index(self.used.len());
        let object = self.used.get(place).copied().unwrap_or(0);
        let state = self.objects.get(object).copied().unwrap_or_default();
        let object = if state.uses >= USES || state.unsure >= UNSURE {
            let next = self.invent();
            if let Some(used) = self.used.get_mut(place) {
                *used = next;
            }
            next
        } else {
            object
        };
        let asked = self.question(object);
        let level = if asked.is_write() { None } else { Some(self.level()) };
        self.submit(Some(client), object, asked, level, host, now)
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
        let counts = self.objects.get(object).is_some_and(|object| object.counts);
        let asked = match (write, counts) {
            (true, true) => Invocation::transaction(Vec::new(), vec![TxnStep::Add(0)], Vec::new()),
            (true, false) => Invocation::plain(TxnStep::Put(1, self.value(false)), Want::Value),
            (false, _) => {
                let all = (0..object::KEYS).map(TxnStep::Read).collect();
                Invocation::transaction(Vec::new(), all, Vec::new())
            }
        };
        self.submit(None, object, asked, None, host, now)
    }

    /// The last of the last looks at an object, of those that write or of the others, failed.
    pub fn look_failed(&self, object: usize, write: bool) -> bool {
        let look =
            |o: &&Operation| o.final_check && o.object == object && o.asked.is_write() == write;
        self.history.iter().rfind(look).is_some_and(Operation::failed)
    }

    fn submit(
        &mut self,
        client: Option<usize>,
        object: usize,
        asked: Invocation,
        level: Option<Consistency>,
        host: usize,
        now: Mono,
    ) -> (Ticket, Request) {
        if let Some(object) = self.objects.get_mut(object) {
            object.uses += 1;
        }
        let op = asked.op(|at| key(object, at));
        let (invoked, final_check) = (now, client.is_none());
        self.history.push(Operation {
            object,
            asked,
            level,
            invoked,
            completed: None,
            final_check,
        });
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let number = self.history.len() - 1;
        self.pending.insert(ticket, Pending { client, host, number });
        (ticket, request(op, level, now))
    }

    /// How a read is made: in all ways there are.
    fn level(&mut self) -> Consistency {
        match self.rng.between(0, 9) {
            0..5 => Consistency::Lease,
            5..7 => Consistency::Safe,
            7..9 => Consistency::Follower,
            _ => Consistency::Stale { max_ms: *self.rng.pick(&[0, 100, 1_000]).unwrap_or(&0) },
        }
    }

    /// What a client asks of an object.
    fn question(&mut self, object: usize) -> Invocation {
        let counts = self.objects.get(object).is_some_and(|object| object.counts);
        if counts {
            return match self.rng.between(0, 9) {
                0..3 => Invocation::plain(TxnStep::Read(0), Want::Value),
                _ => Invocation::transaction(Vec::new(), vec![TxnStep::Add(0)], Vec::new()),
            };
        }
        let at = self.rng.index(object::KEYS);
        let other = 1 - at;
        match self.rng.between(0, 99) {
            0..25 => Invocation::plain(TxnStep::Read(at), Want::Value),
            25..30 => Invocation::plain(TxnStep::Read(at), Want::Header),
            30..36 => {
                let both = vec![TxnStep::Read(at), TxnStep::Read(other)];
                Invocation::transaction(Vec::new(), both, Vec::new())
            }
            36..58 => Invocation::plain(TxnStep::Put(at, self.value(true)), Want::Value),
            58..65 => Invocation::plain(TxnStep::Delete(at), Want::Value),
            65..83 => {
                let compare = vec![(at, self.held(object, at))];
                let then = vec![TxnStep::Put(at, self.value(true))];
                Invocation::transaction(compare, then, vec![TxnStep::Read(at)])
            }
            83..92 => {
                let compare = vec![(at, self.held(object, at)), (other, self.held(object, other))];
                let then = vec![TxnStep::Put(other, self.value(false)), TxnStep::Delete(at)];
                Invocation::transaction(compare, then, vec![TxnStep::Put(at, self.value(false))])
            }
            _ => {
                let both = vec![
                    TxnStep::Put(at, self.value(true)),
                    TxnStep::Put(other, self.value(false)),
                ];
                Invocation::transaction(Vec::new(), both, Vec::new())
            }
        }
    }

    fn held(&self, object: usize, at: usize) -> Option<Written> {
        self.known.get(&(object, at)).copied().flatten()
    }

    /// Mostly small values, sometimes large ones; some expire.
    fn value(&mut self, may_expire: bool) -> Written {
        let most = self.max_value as u64;
        let padding = match self.rng.between(0, 99) {
            0..90 => self.rng.between(0, 120),
            90..98 => self.rng.between(0, most / 4),
            _ => self.rng.between(most / 4, most - values::SHORTEST),
        };
        let expires = may_expire && self.rng.permille(self.expiring);
        let ttl_ms = if expires { self.rng.between(50, 5_000) } else { 0 };
        let len = u32::try_from(values::SHORTEST + padding).unwrap_or(u32::MAX);
        let number = NUMBERS + self.written.len() as u64;
        let written = Written { number, len, ttl_ms };
        self.written.insert(number, written);
        written
    }

    /// Takes an answer. Returns the client that may go on, if it was still waiting for it.
    pub fn answer(&mut self, ticket: Ticket, now: Mono, outcome: &Outcome<Reply>) -> Option<usize> {
        let pending = self.pending.remove(&ticket)?;
        let asked = &self.history.get(pending.number)?.asked;
        let ending = match Response::of(asked, outcome) {
            Ok(told) => Completion::Response(told),
            Err(NoResponse::Failed(executed)) => Completion::Failed(executed),
            Err(NoResponse::Nonsense(details)) => {
                self.nonsense.push(details);
                Completion::Failed(Executed::Unknown)
            }
        };
        self.finish(pending.number, now, ending);
        pending.client
    }

    /// Fails everything that waits for a host whose node crashed. Returns the clients that may go
    /// on.
    pub fn host_lost(&mut self, host: usize, now: Mono) -> Vec<usize> {
        let mut free = Vec::new();
        let lost = self.pending.extract_if(.., |_, pending| pending.host == host);
        for pending in lost.map(|(_, pending)| pending).collect::<Vec<_>>() {
            self.finish(pending.number, now, Completion::Failed(Executed::Unknown));
            free.extend(pending.client);
        }
        free
    }

    fn finish(&mut self, number: usize, now: Mono, ending: Completion) {
        let Some(operation) = self.history.get_mut(number) else { return };
        let object = operation.object;
        if let Some(object) = self.objects.get_mut(object) {
            match ending {
                Completion::Failed(Executed::No) => object.uses = object.uses.saturating_sub(1),
                Completion::Failed(Executed::Unknown) if operation.asked.is_write() => {
                    object.unsure += 1;
                }
                _ => {}
            }
        }
        if let Completion::Response(told) = &ending {
            let steps = if told.held { &operation.asked.then } else { &operation.asked.otherwise };
            for (doing, saw) in steps.iter().zip(&told.steps) {
                match doing {
                    TxnStep::Put(at, written) => self.known.insert((object, *at), Some(*written)),
                    TxnStep::Delete(at) => self.known.insert((object, *at), None),
                    TxnStep::Read(at) => {
                        let Some(before) = saw.before else { continue };
                        let held = before.and_then(|number| self.written.get(&number)).copied();
                        self.known.insert((object, *at), held)
                    }
                    TxnStep::Add(_) => None,
                };
            }
        }
        operation.completed = Some((now, ending));
    }
}

/// The keys of an object lie in one slot.
fn key(object: usize, at: usize) -> Bytes {
    format!("{{{object}}}:{at}").into()
}

fn request(op: Op, consistency: Option<Consistency>, now: Mono) -> Request {
    Request {
        identity: Identity::ANONYMOUS,
        keyspace: KEYSPACE,
        op,
        consistency,
        min_version: None,
        key: None,
        deadline: now + DEADLINE,
    }
}
