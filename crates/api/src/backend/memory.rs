//! An in-memory backend for tests: one node's view of a three-node cluster, with unreplicated data.

mod snapshot;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use kvorum_core::layout::Placement;
use kvorum_core::{
    Consistency, Cursor, Error, Executed, Expiry, Frame, Header, HybridClock, Identity, Item,
    Keyspace, KeyspaceId, Layout, Mode, Mono, NodeId, Now, Op, Outcome, Output, Queue, Reply,
    Request, RequestMemory, ScanLimit, Slot, ValueType, Version, Want, Writer,
};
use kvorum_node::{KeyChange, NodeView, QuarantinePage, Quarantined, Status};
use kvorum_replication::raft::Solo;

use self::snapshot::status;
use super::{Backend, Pending};

/// The wall clock of the tests, in milliseconds since 1970.
pub const WALL_MS: u64 = 1_800_000_000_000;

/// The partitions of the keyspace.
const PARTITIONS: usize = 64;

type Rows = BTreeMap<(KeyspaceId, Slot, Bytes), (Header, Bytes)>;

/// An in-memory store with fault injection.
pub struct Memory {
    rows: Mutex<(Rows, HybridClock)>,
    /// The keys of `default`, which is strong, in the real state machine.
    strong: Mutex<Solo>,
    seen: Mutex<Vec<Request>>,
    /// The error, and how many operations succeed before it.
    failure: Mutex<Option<(Error, usize)>>,
    hung: AtomicBool,
    repairs: Mutex<Vec<Option<NodeId>>>,
    quarantine: Mutex<BTreeMap<Version, Quarantined>>,
    status: Mutex<Status>,
    layout: Arc<Layout>,
    request_memory: Mutex<RequestMemory>,
}

impl Memory {
    /// An empty node that serves.
    pub fn new() -> Arc<Memory> {
        let ids: Vec<NodeId> = (1..=3).filter_map(NodeId::new).collect();
        let writer = Writer::new(ids[0], 1);
        Arc::new(Memory {
            rows: Mutex::new((Rows::new(), HybridClock::new(writer, Default::default()))),
            strong: Mutex::default(),
            seen: Mutex::default(),
            failure: Mutex::default(),
            hung: AtomicBool::new(false),
            repairs: Mutex::default(),
            quarantine: Mutex::default(),
            status: Mutex::new(status(&ids)),
            layout: Arc::new(layout(ids)),
            request_memory: Mutex::new(RequestMemory::with_max_value(64 << 20, 1 << 20)),
        })
    }

    /// Gives the node a budget for large requests, and returns it.
    pub fn set_request_memory(&self, bytes: usize) -> RequestMemory {
        *lock(&self.request_memory) = RequestMemory::new(bytes);
        self.request_memory()
    }

    /// Makes every request fail from now on.
    pub fn fail_with(&self, error: Error) {
        self.fail_after(0, error);
    }

    /// Makes every request fail after so many more.
    pub fn fail_after(&self, count: usize, error: Error) {
        *lock(&self.failure) = Some((error, count));
    }

    /// Makes every request wait forever from now on.
    pub fn hang(&self) {
        self.hung.store(true, Ordering::Relaxed);
    }

    /// Changes what the node says of itself.
    pub fn change_status(&self, change: impl FnOnce(&mut Status)) {
        change(&mut lock(&self.status));
    }

    /// The requests so far.
    pub fn seen(&self) -> Vec<Request> {
        lock(&self.seen).clone()
    }

    /// The repairs that were asked for: with which node.
    pub fn repairs(&self) -> Vec<Option<NodeId>> {
        lock(&self.repairs).clone()
    }

    /// Puts a record into quarantine.
    pub fn set_aside(&self, record: Quarantined) {
        lock(&self.quarantine).insert(record.header.version, record);
    }

    /// Runs a Redis command in `default`. Its words are separated by spaces.
    pub fn command(&self, line: impl AsRef<[u8]>) {
        let words = line.as_ref().split(|byte| *byte == b' ').map(Bytes::copy_from_slice);
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op: Op::Txn(kvorum_commands::transaction(words.collect()).unwrap()),
            consistency: None,
            min_version: None,
            key: None,
            deadline: Mono(u64::MAX),
            layout_version: Request::CURRENT_LAYOUT,
        };
        let Ok(Reply::Txn(answer)) = self.answer_strong(&request) else { panic!("{request:?}") };
        let Output::Command(reply) = &answer.steps[0].output else { panic!("{answer:?}") };
        assert!(!matches!(reply.frame, Frame::Error(_)), "{reply:?}");
    }

    fn answer_strong(&self, request: &Request) -> Outcome<Reply> {
        let slots = match &request.op {
            Op::Scan { partition, .. } | Op::Count { partition } => self.layout.slots(*partition),
            _ => None,
        };
        let slots = slots.unwrap_or(Slot::default()..=Slot::default());
        lock(&self.strong).run(request, &slots, WALL_MS)
    }

    fn answer(&self, request: Request) -> Outcome<Reply> {
        lock(&self.seen).push(request.clone());
        if let Some((error, count)) = &mut *lock(&self.failure) {
            *count = count.checked_sub(1).ok_or_else(|| error.clone())?;
        }
        let keyspace = request.keyspace;
        if keyspace == KeyspaceId::DEFAULT {
            return self.answer_strong(&request);
        }
        let (rows, clock) = &mut *lock(&self.rows);
        let place = |key: &Bytes| (keyspace, Slot::of(key), key.clone());
        match request.op {
            Op::Get { key, want } => Ok(match rows.get(&place(&key)) {
                Some((header, value)) if header.live_at(WALL_MS) => {
                    let value = if want == Want::Value { value.clone() } else { Bytes::new() };
                    Reply::Found(Item { key, header: *header, value })
                }
                dead => Reply::Missing(dead.map(|(header, _)| header.version)),
            }),
            Op::Put { key, value, expiry, tag } => {
                let header = Header {
                    version: clock.tick(WALL_MS),
                    tombstone: false,
                    value_type: ValueType::STRING,
                    tag,
                    expire_ms: expire_ms(expiry),
                    value_len: u32::try_from(value.len()).unwrap_or(u32::MAX),
                };
                let before = rows.insert(place(&key), (header, value));
                Ok(written(header, before))
            }
            Op::Delete { key } => {
                let header = Header {
                    version: clock.tick(WALL_MS),
                    tombstone: true,
                    value_type: ValueType::STRING,
                    tag: 0,
                    expire_ms: 0,
                    value_len: 0,
                };
                let before = rows.insert(place(&key), (header, Bytes::new()));
                Ok(written(header, before))
            }
            Op::Scan { partition, from, prefix, limit, want } => {
                let last = *self.layout.slots(partition).unwrap().end();
                let mut items = Vec::new();
                for ((_, slot, key), (header, value)) in rows
                    .range((keyspace, from.slot, from.key)..)
                    .take_while(|((ks, slot, _), _)| *ks == keyspace && *slot <= last)
                    .filter(|((_, _, key), (header, _))| {
                        header.live_at(WALL_MS) && key.starts_with(&prefix)
                    })
                {
                    if items.len() == limit.items {
                        let next = Cursor { slot: *slot, key: key.clone() };
                        return Ok(Reply::Page(items, Some(next)));
                    }
                    let value = if want == Want::Value { value.clone() } else { Bytes::new() };
                    items.push(Item { key: key.clone(), header: *header, value });
                }
                Ok(Reply::Page(items, None))
            }
            Op::Kill { .. } => Ok(Reply::Count(0)),
            Op::Count { partition } => {
                let slots = self.layout.slots(partition).unwrap();
                let live = rows.iter().filter(|((ks, slot, _), (header, _))| {
                    *ks == keyspace && slots.contains(slot) && header.live_at(WALL_MS)
                });
                Ok(Reply::Count(live.count() as u64))
            }
            Op::Txn(_)
            | Op::Flush { .. }
            | Op::Batch(_)
            | Op::Feed(_)
            | Op::Dump(_)
            | Op::Load(_) => Err(Error::NotStrong("a transaction")),
        }
    }
}

impl NodeView for Memory {
    fn request_memory(&self) -> RequestMemory {
        lock(&self.request_memory).clone()
    }

    fn now(&self) -> Now {
        Now { mono: Mono(1_000_000), wall_ms: WALL_MS }
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        Some(Arc::clone(&self.layout))
    }

    fn status(&self) -> Arc<Status> {
        Arc::new(lock(&self.status).clone())
    }

    fn max_value(&self) -> usize {
        1 << 20
    }
}

impl Backend for Memory {
    fn run(&self, request: Request) -> Pending<'_, Outcome<Reply>> {
        Box::pin(async move {
            if self.hung.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            self.answer(request)
        })
    }

    fn run_all(&self, requests: Vec<Request>) -> Pending<'_, Vec<Outcome<Reply>>> {
        Box::pin(async move { requests.into_iter().map(|one| self.answer(one)).collect() })
    }

    fn read_at(&self, _: NodeId, request: Request) -> Pending<'_, Outcome<Reply>> {
        Box::pin(async move { self.answer(request) })
    }

    fn repair(&self, with: Option<NodeId>) -> Pending<'_, Outcome<()>> {
        lock(&self.repairs).push(with);
        Box::pin(async { Ok(()) })
    }

    fn quarantined(&self, from: Version, limit: ScanLimit) -> Pending<'_, Outcome<QuarantinePage>> {
        let quarantine = lock(&self.quarantine);
        let mut rest = quarantine.range(from..);
        let records = rest.by_ref().take(limit.items).map(|(_, record)| record.clone()).collect();
        let next = rest.next().map(|(version, _)| *version);
        Box::pin(async move { Ok(QuarantinePage { records, next }) })
    }

    fn discard(&self, versions: RangeInclusive<Version>) -> Pending<'_, Outcome<u64>> {
        let mut quarantine = lock(&self.quarantine);
        let before = quarantine.len();
        quarantine.retain(|version, _| !versions.contains(version));
        let dropped = before - quarantine.len();
        Box::pin(async move { Ok(dropped as u64) })
    }

    /// As a node whose data is not encrypted does.
    fn change_keys(&self, _: KeyChange) -> Pending<'_, Outcome<()>> {
        Box::pin(async { Err(Error::invalid("the data of this node is not encrypted")) })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn written(header: Header, before: Option<(Header, Bytes)>) -> Reply {
    let was_live = before.is_some_and(|(header, _)| header.live_at(WALL_MS));
    Reply::Written { version: header.version, acked: 2, was_live }
}

fn expire_ms(expiry: Expiry) -> u64 {
    match expiry {
        Expiry::Never => 0,
        Expiry::After(span) => WALL_MS + u64::try_from(span.as_millis()).unwrap(),
        Expiry::At(ms) => ms,
    }
}

fn layout(nodes: Vec<NodeId>) -> Layout {
    let placement = Placement::new(vec![nodes.clone(); PARTITIONS]).unwrap();
    let keyspace = |id, name: &str| Keyspace {
        id,
        name: name.to_owned(),
        mode: Mode::Eventual,
        placement: 0,
        database: None,
        read: Consistency::Quorum,
        write: Consistency::Quorum,
    };
    let default = Keyspace { mode: Mode::Strong, ..keyspace(KeyspaceId::DEFAULT, "default") };
    let keyspaces = vec![default, keyspace(KeyspaceId(2), "eventual")];
    Layout::new(7, nodes, keyspaces, vec![placement]).unwrap()
}

/// Every error there is, with every outcome it can have; the match keeps the list complete.
pub fn every_error() -> Vec<Error> {
    let mut errors = vec![
        Error::invalid("wrong"),
        Error::ScriptAborted("killed".into()),
        Error::NoKeyspace("none".to_owned()),
        Error::NotStrong("INCR"),
        Error::Unavailable { need: 2, live: 1 },
        Error::NotServing("starting".into()),
        Error::NotLeader { leader: None },
        Error::CrossSlot,
        Error::WrongType(ValueType::HASH),
        Error::SessionLost,
        Error::Unconfirmed("node 2 did not respond".to_owned()),
        Error::KeyReused,
        Error::Compacted,
        Error::Unauthenticated("who are you".into()),
        Error::Forbidden("no".to_owned()),
    ];
    for executed in [Executed::No, Executed::Unknown] {
        errors.extend([
            Error::Timeout { need: 2, acked: 1, executed },
            Error::Overloaded { what: Queue::Other("the queue"), executed },
            Error::DiskFull { executed },
            Error::IndexFull { executed },
            Error::ClockSkew { executed },
            Error::Corrupt { executed },
            Error::CoordinatorLost { executed },
        ]);
    }
    let listed = |error: &Error| match error {
        Error::NoKeyspace(_)
        | Error::NotStrong(_)
        | Error::Unavailable { .. }
        | Error::NotServing(_)
        | Error::StaleLayout
        | Error::NotLeader { .. }
        | Error::CrossSlot
        | Error::WrongType(_)
        | Error::SessionLost
        | Error::KeyReused
        | Error::Compacted
        | Error::Unauthenticated(_)
        | Error::Forbidden(_) => 1,
        // These pairs share a code.
        Error::Invalid(_) | Error::ScriptAborted(_) => 2,
        Error::Timeout { .. } | Error::Unconfirmed(_) => 3,
        Error::Overloaded { .. }
        | Error::DiskFull { .. }
        | Error::IndexFull { .. }
        | Error::ClockSkew { .. }
        | Error::Corrupt { .. }
        | Error::CoordinatorLost { .. } => 2,
    };
    for error in &errors {
        let same = errors.iter().filter(|other| other.code() == error.code());
        assert_eq!(same.count(), listed(error), "{error}");
    }
    errors
}
