//! The clients of a run: closed loops over a few contended keys.

mod scans;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::layout::MoveStage;
use kvorum_core::{
    Consistency, Cursor, Executed, Identity, KeyspaceId, Layout, Mono, Op, Outcome, PartitionId,
    Reply, Request, Slot, Version, Want,
};
use kvorum_replication::Ticket;
use scans::Page;

use crate::history::{Completion, Excuse, History, Kind, Operation, Written};
use crate::recovery::Recovery;
use crate::rng::Rng;
use crate::settings::Settings;
use crate::values;

/// How long a client waits for an answer.
pub const DEADLINE: Duration = Duration::from_millis(800);
/// The client that asks only what it is told to: the final check, and what scenarios are made of.
const OBEDIENT: usize = usize::MAX;

/// All clients and their history.
#[derive(Debug)]
pub struct Clients {
    /// What they asked and were told.
    pub history: History,
    /// Answers that no history of versions explains.
    pub nonsense: Vec<String>,
    rng: Rng,
    layout: Arc<Layout>,
    /// How many of a thousand requests at `ONE` and `QUORUM` ask for the local level instead.
    local_permille: Option<u64>,
    /// The region of each host.
    regions: Vec<usize>,
    keys: Vec<Bytes>,
    /// When each key was written for the last time: what is lost of it later stays lost, and what
    /// is live in old segments must be moved.
    quiet_from: Vec<Mono>,
    max_value: usize,
    next_value: u64,
    next_ticket: u64,
    pending: BTreeMap<Ticket, Pending>,
    /// The newest version that a client knows of a key.
    tokens: BTreeMap<(usize, usize), Version>,
    /// Where the scan of a client goes on.
    cursors: BTreeMap<usize, Cursor>,
}

/// An operation in flight.
#[derive(Debug)]
struct Pending {
    client: usize,
    /// The host that was asked.
    host: usize,
    invoked: Mono,
    consistency: Consistency,
    question: Question,
}

#[derive(Debug)]
enum Question {
    /// The operation of this number in the history, and how much a read wants.
    Key(usize, Want),
    Page(Page),
    /// A count, and the number of keys in its partition.
    Count(PartitionId, usize),
}

/// A client request on one key.
#[derive(Clone, Copy, Debug)]
struct KeyRequest {
    key: usize,
    kind: Kind,
    /// Of a read.
    want: Want,
    consistency: Option<Consistency>,
    min_version: Option<Version>,
}

impl Clients {
    /// Clients that have asked nothing yet. They write until `end`, and to half of the keys not
    /// even so long.
    #[must_use]
    pub fn new(settings: &Settings, end: Mono, layout: Arc<Layout>, mut rng: Rng) -> Clients {
        let quiet_from = |_| match rng.permille(500) {
            true => Mono(rng.between(0, end.0)),
            false => end,
        };
        Clients {
            history: History::default(),
            nonsense: Vec::new(),
            quiet_from: (0..settings.keys).map(quiet_from).collect(),
            local_permille: (settings.regions.count > 0).then(|| rng.between(500, 950)),
            regions: Vec::new(),
            rng,
            layout,
            keys: (0..settings.keys).map(|key| Bytes::from(format!("key-{key}"))).collect(),
            max_value: settings.storage.max_value,
            next_value: 1,
            next_ticket: 0,
            pending: BTreeMap::new(),
            tokens: BTreeMap::new(),
            cursors: BTreeMap::new(),
        }
    }

    /// Learns the region of the next host.
    pub fn add_host(&mut self, region: usize) {
        self.regions.push(region);
    }

    /// Notes that a region's local quorums of a partition promise less for a while.
    pub fn excuse(
        &mut self,
        partition: PartitionId,
        region: usize,
        why: Excuse,
        period: (Mono, Mono),
    ) {
        for key in 0..self.keys.len() {
            if self.partition_of(key) == partition {
                self.history.excuse(key, region, why, period);
            }
        }
    }

    /// Follows a change of the layout.
    pub fn set_layout(&mut self, layout: Arc<Layout>) {
        for key in 0..self.keys.len() {
            let partition = self.partition_of(key);
            // A handover ends the stage. Within it, only unreachable nodes are dropped.
            if let Some((old, new)) =
                self.layout.assignment(partition).zip(layout.assignment(partition))
                && new.stage == MoveStage::Cleanup
                && old.hosts().any(|node| !new.is_on(node))
            {
                self.history.abandon(key);
            }
        }
        self.layout = layout;
    }

    /// Notes which keys a recovery may have rolled back.
    pub fn roll_back(&mut self, recovery: &Recovery) {
        for key in 0..self.keys.len() {
            if recovery.may_lose(KeyspaceId::DEFAULT, self.slot_of(key)) {
                self.history.roll_back(key, recovery.at());
            }
        }
    }

    /// The name of a key.
    #[must_use]
    pub fn name(&self, key: usize) -> &[u8] {
        self.keys.get(key).map_or(b"", |name| name)
    }

    /// The slots of all keys, in order.
    pub fn slots(&self) -> BTreeSet<Slot> {
        self.keys.iter().map(|key| Slot::of(key)).collect()
    }

    /// How many keys there are.
    #[must_use]
    pub const fn keys(&self) -> usize {
        self.keys.len()
    }

    /// The beginning of the value that was written to some key last, if one was.
    pub fn a_written_value(&self, rng: &mut Rng) -> Option<Vec<u8>> {
        let key = rng.index(self.keys.len());
        let acknowledged = |operation: &&Operation| {
            let written = matches!(operation.completed, Some((_, Completion::Written(_))));
            written && operation.key == key
        };
        let newest = self.history.operations().iter().rfind(acknowledged)?;
        match newest.kind {
            Kind::Put(written) => {
                let len = usize::try_from(written.len.min(64)).unwrap_or(0);
                Some(values::generate(written.number, len))
            }
            _ => None,
        }
    }

    /// The next operation of a client, sent to the host with the given index.
    pub fn ask(&mut self, client: usize, host: usize, now: Mono) -> (Ticket, Request) {
        let local = self.local_permille.is_some_and(|share| self.rng.permille(share));
        let consistency = match self.rng.between(0, 99) {
            0..15 if local => Some(Consistency::LocalOne),
            0..15 => Some(Consistency::One),
            15..23 => Some(Consistency::All),
            23..33 => None,
            _ if local => Some(Consistency::LocalQuorum),
            _ => Some(Consistency::Quorum),
        };
        let key = self.rng.index(self.keys.len());
        let quiet = self.quiet_from.get(key).is_some_and(|from| now >= *from);
        let (kind, want) = match self.rng.between(if quiet { 50 } else { 0 }, 99) {
            0..38 => (Kind::Put(self.value()), Want::Value),
            38..50 => (Kind::Delete, Want::Value),
            50..58 => (Kind::Get, Want::Header),
            58..67 => return self.scan(client, host, now, consistency, key),
            67..69 => return self.count(client, host, now, consistency, key),
            _ => (Kind::Get, Want::Value),
        };
        let token = kind == Kind::Get && self.rng.permille(300);
        let min_version = if token { self.tokens.get(&(client, key)).copied() } else { None };
        let question = KeyRequest { key, kind, want, consistency, min_version };
        self.submit(client, host, now, question)
    }

    /// A final check at a key: a read of all replicas.
    pub fn look(&mut self, key: usize, host: usize, now: Mono) -> (Ticket, Request) {
        self.obey((key, Kind::Get, Consistency::All), host, now)
    }

    /// The newest versions of these keys are lost for good.
    pub fn lose(&mut self, names: &BTreeSet<Vec<u8>>) {
        for (key, name) in self.keys.iter().enumerate() {
            if names.contains(&**name) {
                self.history.lose(key);
            }
        }
    }

    /// One operation, after which nobody asks for more.
    pub fn obey(
        &mut self,
        (key, kind, consistency): (usize, Kind, Consistency),
        host: usize,
        now: Mono,
    ) -> (Ticket, Request) {
        let want = Want::Value;
        let consistency = Some(consistency);
        let question = KeyRequest { key, kind, want, consistency, min_version: None };
        self.submit(OBEDIENT, host, now, question)
    }

    fn submit(
        &mut self,
        client: usize,
        host: usize,
        now: Mono,
        question: KeyRequest,
    ) -> (Ticket, Request) {
        let KeyRequest { key, kind, want, consistency, min_version } = question;
        let number = self.history.invoke(Operation {
            client,
            region: self.region_of(host),
            key,
            kind,
            // What the keyspace does unless told otherwise.
            consistency: consistency.unwrap_or(Consistency::Quorum),
            min_version,
            invoked: now,
            completed: None,
        });
        let name = self.keys.get(key).cloned().unwrap_or_default();
        let op = match kind {
            Kind::Put(written) => values::put(name, written),
            Kind::Delete => Op::Delete { key: name },
            Kind::Get | Kind::Scan => Op::Get { key: name, want },
        };
        let mut request = request(op, consistency, now);
        request.min_version = min_version;
        (self.enter(client, host, now, consistency, Question::Key(number, want)), request)
    }

    fn enter(
        &mut self,
        client: usize,
        host: usize,
        invoked: Mono,
        consistency: Option<Consistency>,
        question: Question,
    ) -> Ticket {
        self.next_ticket += 1;
        let ticket = Ticket(self.next_ticket);
        let consistency = consistency.unwrap_or(Consistency::Quorum);
        self.pending.insert(ticket, Pending { client, host, invoked, consistency, question });
        ticket
    }

    fn region_of(&self, host: usize) -> usize {
        self.regions.get(host).copied().unwrap_or_default()
    }

    fn partition_of(&self, key: usize) -> PartitionId {
        let slot = self.slot_of(key);
        let first = PartitionId { placement: 0, number: 0 };
        self.layout.partition_of(KeyspaceId::DEFAULT, slot).unwrap_or(first)
    }

    fn slot_of(&self, key: usize) -> Slot {
        Slot::of(self.keys.get(key).map_or(b"", |name| name))
    }

    /// Takes an answer. Returns the client that may go on, if it was still waiting for it.
    pub fn answer(&mut self, ticket: Ticket, now: Mono, outcome: &Outcome<Reply>) -> Option<usize> {
        let pending = self.pending.remove(&ticket)?;
        let (number, want) = match &pending.question {
            Question::Key(number, want) => (*number, *want),
            Question::Page(page) => {
                if let Ok(Reply::Page(items, next)) = outcome {
                    self.page(&pending, page, now, items, next.as_ref());
                }
                return Some(pending.client);
            }
            Question::Count(partition, keys) => {
                if let Ok(Reply::Count(count)) = outcome {
                    self.check_count(*partition, *keys, *count);
                }
                return Some(pending.client);
            }
        };
        let ending = match outcome {
            Ok(Reply::Written { version, .. }) => Completion::Written(*version),
            Ok(Reply::Found(item)) => Completion::Found(values::seen(item, want)),
            Ok(Reply::Missing(version)) => Completion::Missing(*version),
            Ok(
                Reply::Page(..)
                | Reply::Count(_)
                | Reply::Feed(_)
                | Reply::Dump(_)
                | Reply::Batch(_)
                | Reply::Txn(_),
            ) => {
                self.nonsense.push(format!("operation {number} was answered {outcome:?}"));
                Completion::Failed(Executed::Unknown)
            }
            Err(error) => Completion::Failed(error.executed()),
        };
        self.finish(number, now, ending)
    }

    /// Fails everything that waits for a host whose node crashed. Returns the clients that may go
    /// on.
    pub fn host_lost(&mut self, host: usize, now: Mono) -> Vec<usize> {
        let waits =
            |(ticket, pending): (&Ticket, &Pending)| (pending.host == host).then_some(*ticket);
        let lost: Vec<Ticket> = self.pending.iter().filter_map(waits).collect();
        let mut free = Vec::new();
        for ticket in lost {
            let Some(pending) = self.pending.remove(&ticket) else { continue };
            match pending.question {
                Question::Key(number, _) => {
                    free.extend(self.finish(number, now, Completion::Failed(Executed::Unknown)));
                }
                Question::Page(_) | Question::Count(..) => free.push(pending.client),
            }
        }
        free
    }

    fn finish(&mut self, number: usize, now: Mono, ending: Completion) -> Option<usize> {
        self.history.complete(number, now, ending);
        let Operation { client, key, .. } = *self.history.operations().get(number)?;
        let known = match ending {
            Completion::Written(version) => Some(version),
            Completion::Found(seen) => Some(seen.version),
            Completion::Missing(version) => version,
            Completion::Unlisted | Completion::Failed(_) => None,
        };
        if let Some(version) = known {
            let token = self.tokens.entry((client, key)).or_insert(version);
            *token = version.max(*token);
        }
        (client != OBEDIENT).then_some(client)
    }

    /// Mostly small values, sometimes large ones; some expire.
    fn value(&mut self) -> Written {
        self.next_value += 1;
        let most = self.max_value as u64;
        let padding = match self.rng.between(0, 99) {
            0..88 => self.rng.between(0, 120),
            88..97 => self.rng.between(1_000, 5_000),
            _ => self.rng.between(most / 5, most - values::SHORTEST),
        };
        let expires = self.rng.permille(100);
        let ttl_ms = if expires { self.rng.between(50, 5_000) } else { 0 };
        let len = u32::try_from(values::SHORTEST + padding).unwrap_or(u32::MAX);
        Written { number: self.next_value, len, ttl_ms }
    }
}

fn request(op: Op, consistency: Option<Consistency>, now: Mono) -> Request {
    Request {
        identity: Identity::ANONYMOUS,
        keyspace: KeyspaceId::DEFAULT,
        op,
        consistency,
        min_version: None,
        key: None,
        deadline: now + DEADLINE,
        layout_version: Request::CURRENT_LAYOUT,
    }
}
