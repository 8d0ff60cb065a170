//! An in-memory node for session tests, with a store that replies immediately.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_control::{ClusterState, Command, Fence, Metadata, Plan};
use kvorum_core::layout::{LayoutParts, Placement};
use kvorum_core::{
    Consistency, Cursor, Error, Executed, Expiry, Header, Hlc, Item, Keyspace, KeyspaceId, Layout,
    Mode, Mono, NodeId, Now, Op, Outcome, PartitionId, Reply, Request, RequestMemory, SLOTS, Slot,
    ValueType, Version, Writer,
};
use kvorum_node::{
    Activity, Broker, EngineKind, NodeStatus, NodeView, PendingPlan, Serving, Status,
};
use kvorum_replication::raft::Solo;

/// 2027-01-15T08:00:00Z.
const BEGINNING_MS: u64 = 1_800_000_000_000;
const PARTITIONS: usize = 4;

/// A value and when it expires.
type Stored = (Bytes, u64);

pub(super) struct World {
    elapsed_ms: Cell<u64>,
    layout: RefCell<Option<Arc<Layout>>>,
    pub(super) max_value: Cell<usize>,
    /// By default the budget is small, and strong keyspaces have `max_value` too.
    pub(super) request_memory: Option<RequestMemory>,
    data: RefCell<BTreeMap<(KeyspaceId, Slot, Bytes), Stored>>,
    /// The strong keyspaces, in the real state machine.
    strong: RefCell<BTreeMap<KeyspaceId, Solo>>,
    /// The error with which the operations of a kind fail, and after how many that succeed.
    failure: RefCell<Option<(String, usize, Error)>>,
    /// The requests seen, newest last.
    pub(super) seen: RefCell<Vec<Request>>,
    /// The requests to the control plane.
    pub(super) administered: RefCell<Vec<Command>>,
    /// A committed layout that this node learns of only by asking.
    committed: RefCell<Option<Arc<Layout>>>,
    pub(super) cluster: RefCell<Option<Arc<ClusterState>>>,
    pub(super) nodes: RefCell<Vec<NodeStatus>>,
    pub(super) me: Cell<u32>,
    pub(super) activity: RefCell<Activity>,
    broker: Broker,
}

impl World {
    pub(super) fn new() -> World {
        World {
            elapsed_ms: Cell::new(0),
            layout: RefCell::new(Some(Arc::new(layout(PARTITIONS)))),
            max_value: Cell::new(1 << 20),
            request_memory: None,
            data: RefCell::default(),
            strong: RefCell::default(),
            failure: RefCell::default(),
            seen: RefCell::default(),
            administered: RefCell::default(),
            committed: RefCell::default(),
            cluster: RefCell::default(),
            nodes: RefCell::default(),
            me: Cell::new(1),
            activity: RefCell::default(),
            broker: Broker::default(),
        }
    }

    /// Carries out what a script says to the world.
    pub(super) fn obey(&self, order: &str) {
        let words: Vec<&str> = order.split_whitespace().collect();
        match *words {
            ["advance", ms] => self.elapsed_ms.set(self.elapsed_ms.get() + number::<u64>(ms)),
            ["forget", "layout"] => *self.layout.borrow_mut() = None,
            ["unshard"] => self.repartition(1),
            ["max_value", bytes] => self.max_value.set(number(bytes)),
            ["heal"] => *self.failure.borrow_mut() = None,
            ["fail", op, "with", error, "after", count] => {
                let failure = (op.to_owned(), number(count), error_named(error));
                *self.failure.borrow_mut() = Some(failure);
            }
            _ => panic!("the world does not understand {order:?}"),
        }
    }

    pub(super) fn edit_layout(&self, edit: impl FnOnce(&mut LayoutParts)) {
        let mut parts = self.layout().unwrap().to_parts();
        parts.version += 1;
        edit(&mut parts);
        self.layout.replace(Some(Arc::new(Layout::from_parts(parts).unwrap())));
    }

    /// Gives all keyspaces a new placement, as a split does.
    pub(super) fn repartition(&self, partitions: usize) {
        self.edit_layout(|parts| {
            let id = add_placement(parts, partitions);
            parts.keyspaces.iter_mut().for_each(|keyspace| keyspace.placement = id);
        });
    }

    /// Hides the layout changes of `act` until the metadata is read.
    pub(super) fn on_another_node(&self, act: impl FnOnce()) {
        let before = self.layout();
        act();
        self.committed.replace(self.layout.replace(before));
    }

    fn create_database(&self, number: u16) {
        self.edit_layout(|parts| {
            let placement = add_placement(parts, 1);
            let id = KeyspaceId(100 + u32::from(placement));
            let name = format!("db{number}");
            parts.keyspaces.push(Keyspace {
                id,
                name,
                placement,
                database: Some(number),
                ..parts.keyspaces[0]
            });
        });
    }

    pub(super) fn run(&self, request: &Request) -> Outcome<Reply> {
        self.seen.borrow_mut().push(request.clone());
        if let Some(cluster) = self.cluster()
            && Fence::all(&cluster.metadata).any(|(fence, version)| {
                request.layout_version < version && fence.applies_to(request)
            })
        {
            return Err(Fence::ERROR);
        }
        let request = &Request { op: self.before_failure(request)?, ..request.clone() };
        let keyspace = request.keyspace;
        let wall_ms = self.now().wall_ms;
        let layout = self.layout().unwrap();
        let is_kill = matches!(request.op, Op::Kill { .. });
        if layout.keyspace(keyspace).unwrap().mode == Mode::Strong && !is_kill {
            let slots = match &request.op {
                Op::Scan { partition, .. } | Op::Count { partition } | Op::Flush { partition } => {
                    layout.slots(*partition)
                }
                _ => None,
            };
            let slots = slots.unwrap_or(Slot::default()..=Slot::new(SLOTS - 1).unwrap());
            return self
                .strong
                .borrow_mut()
                .entry(keyspace)
                .or_default()
                .run(request, &slots, wall_ms);
        }
        match &request.op {
            Op::Kill { .. } => Ok(Reply::Count(0)),
            Op::Get { key, .. } => Ok(self.get(keyspace, key, wall_ms)),
            Op::Put { key, value, expiry, .. } => {
                let expire_ms = match *expiry {
                    Expiry::Never => 0,
                    Expiry::After(span) => wall_ms + u64::try_from(span.as_millis()).unwrap(),
                    Expiry::At(ms) => ms,
                };
                let place = (keyspace, Slot::of(key), key.clone());
                let old = self.data.borrow_mut().insert(place, (value.clone(), expire_ms));
                Ok(written(live(old.as_ref(), wall_ms)))
            }
            Op::Delete { key } => {
                let place = (keyspace, Slot::of(key), key.clone());
                let old = self.data.borrow_mut().remove(&place);
                Ok(written(live(old.as_ref(), wall_ms)))
            }
            Op::Scan { partition, from, prefix, limit, .. } => {
                let last = *layout.slots(*partition).unwrap().end();
                Ok(self.page(keyspace, from, last, prefix, limit.items))
            }
            Op::Count { partition } => {
                let slots = layout.slots(*partition).unwrap();
                let data = self.data.borrow();
                let inside = data.iter().filter(|((of, slot, _), stored)| {
                    *of == keyspace && slots.contains(slot) && live(Some(stored), wall_ms)
                });
                Ok(Reply::Count(inside.count() as u64))
            }
            Op::Txn(_)
            | Op::Flush { .. }
            | Op::Batch(_)
            | Op::Feed(_)
            | Op::Dump(_)
            | Op::Load(_) => Err(Error::NotStrong("a transaction")),
        }
    }

    /// The part of an operation that comes before the first refusal or injected failure.
    fn before_failure(&self, request: &Request) -> Outcome<Op> {
        let op = &request.op;
        let mut routed = None;
        for (at, part) in op.parts().iter().enumerate() {
            if let Err(error) =
                self.route(request.keyspace, part, &mut routed).and_then(|()| self.fail(part))
            {
                return if at == 0 { Err(error) } else { Ok(Op::Batch(op.parts()[..at].into())) };
            }
        }
        Ok(op.clone())
    }

    /// The shard's routing: the first operation of a batch decides its partition.
    fn route(
        &self,
        keyspace: KeyspaceId,
        op: &Op,
        routed: &mut Option<PartitionId>,
    ) -> Outcome<()> {
        let Some(layout) = self.layout() else { return Ok(()) };
        let slots: Vec<Slot> = match op {
            Op::Get { key, .. } | Op::Put { key, .. } | Op::Delete { key } => vec![Slot::of(key)],
            Op::Txn(txn) => txn.keys().map(|key| Slot::of(key)).collect(),
            Op::Scan { partition, .. }
            | Op::Count { partition }
            | Op::Kill { partition }
            | Op::Flush { partition } => {
                *routed = Some(*partition);
                vec![*layout.slots(*partition).unwrap().start()]
            }
            Op::Batch(_) => panic!("batches do not nest"),
            Op::Feed(_) | Op::Dump(_) | Op::Load(_) => panic!("no command sends {op:?}"),
        };
        if layout.is_sharded(keyspace) && slots.iter().any(|slot| *slot != slots[0]) {
            return Err(Error::CrossSlot);
        }
        let partition = layout.partition_of(keyspace, slots[0]).unwrap();
        if *routed.get_or_insert(partition) == partition { Ok(()) } else { Err(Error::StaleLayout) }
    }

    fn fail(&self, op: &Op) -> Outcome<()> {
        let mut failure = self.failure.borrow_mut();
        let Some((kind, after, error)) = failure.as_mut().filter(|(kind, ..)| kind == name(op))
        else {
            return Ok(());
        };
        if *after > 0 {
            *after -= 1;
            return Ok(());
        }
        let _ = kind;
        Err(error.clone())
    }

    fn get(&self, keyspace: KeyspaceId, key: &Bytes, wall_ms: u64) -> Reply {
        let data = self.data.borrow();
        let stored = data.get(&(keyspace, Slot::of(key), key.clone()));
        match stored.filter(|stored| live(Some(stored), wall_ms)) {
            Some(stored) => Reply::Found(item(key, stored)),
            None => Reply::Missing(None),
        }
    }

    fn page(
        &self,
        keyspace: KeyspaceId,
        from: &Cursor,
        last: Slot,
        prefix: &[u8],
        limit: usize,
    ) -> Reply {
        let data = self.data.borrow();
        let start = (keyspace, from.slot, from.key.clone());
        let range = data.range((Bound::Included(start), Bound::Unbounded));
        let mut items = Vec::new();
        for ((_, slot, key), stored) in
            range.take_while(|((of, slot, _), _)| *of == keyspace && *slot <= last)
        {
            if items.len() == limit {
                return Reply::Page(items, Some(Cursor { slot: *slot, key: key.clone() }));
            }
            if key.starts_with(prefix) && live(Some(stored), self.now().wall_ms) {
                items.push(item(key, stored));
            }
        }
        Reply::Page(items, None)
    }
}

impl NodeView for World {
    fn now(&self) -> Now {
        let elapsed_ms = self.elapsed_ms.get();
        Now { mono: Mono(elapsed_ms * 1000), wall_ms: BEGINNING_MS + elapsed_ms }
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        self.layout.borrow().clone()
    }

    fn status(&self) -> Arc<Status> {
        Arc::new(Status {
            key_stats: kvorum_core::KeyStats::default(),
            id: NodeId::new(self.me.get()).unwrap(),
            serving: Serving::Yes,
            nodes: self.nodes.borrow().clone(),
            rebuilding: Vec::new(),
            awaiting_snapshot: Vec::new(),
            gateways: Vec::new(),
            nodes_with_other_secret: Vec::new(),
            protocol_mismatch: false,
            replication_factor: 3,
            started_s: BEGINNING_MS / 1000 - 100,
            keys: self.data.borrow().len() as u64,
            key_counts: Vec::new(),
            disk_bytes: 1 << 20,
            disk_free_bytes: 1 << 30,
            index_bytes: 1536,
            engine: EngineKind::Log,
            index_limit_bytes: 1 << 30,
            pending_requests: 0,
            leaders: Vec::new(),
            repair: Default::default(),
            activity: self.activity.borrow().clone(),
            encryption: None,
            certificate_until_s: None,
        })
    }

    fn cluster(&self) -> Option<Arc<ClusterState>> {
        self.cluster.borrow().clone()
    }

    fn broker(&self) -> Option<&Broker> {
        Some(&self.broker)
    }

    fn administer(&self, command: Command, _: bool) -> PendingPlan {
        self.administered.borrow_mut().push(command.clone());
        let kind = if command == Command::Read { "confirm" } else { "create" };
        if let Some((.., error)) = self.failure.borrow().clone().filter(|failure| failure.0 == kind)
        {
            return Box::pin(async { Err(error) });
        }
        self.layout.replace(self.committed.take().or(self.layout()));
        if let Command::CreateDatabase(number) = command {
            self.create_database(number);
        }
        let metadata = Arc::new(Metadata::genesis(&layout(1)));
        Box::pin(async { Ok(Plan::bare(metadata)) })
    }

    fn max_value(&self) -> usize {
        self.max_value.get()
    }

    fn request_memory(&self) -> RequestMemory {
        let small = || RequestMemory::with_max_value(64 << 20, self.max_value.get());
        self.request_memory.clone().unwrap_or_else(small)
    }
}

fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is not a number"))
}

fn name(op: &Op) -> &'static str {
    match op {
        Op::Get { .. } => "get",
        Op::Put { .. } => "put",
        Op::Delete { .. } => "delete",
        Op::Scan { .. } => "scan",
        Op::Count { .. } => "count",
        Op::Kill { .. } => "kill",
        Op::Flush { .. } => "flush",
        Op::Batch(_) => "batch",
        Op::Txn(_) => "txn",
        Op::Feed(_) | Op::Dump(_) | Op::Load(_) => panic!("no command sends {op:?}"),
    }
}

fn error_named(name: &str) -> Error {
    match name {
        "unavailable" => Error::Unavailable { need: 2, live: 1 },
        "timeout" => Error::Timeout { need: 2, acked: 1, executed: Executed::Unknown },
        "diskfull" => Error::DiskFull { executed: Executed::No },
        "stopping" => kvorum_node::STOPPING,
        "notserving" => Error::NotServing("starting".into()),
        _ => panic!("there is no error {name:?}"),
    }
}

fn live(stored: Option<&Stored>, wall_ms: u64) -> bool {
    stored.is_some_and(|(_, expire_ms)| *expire_ms == 0 || *expire_ms > wall_ms)
}

fn written(was_live: bool) -> Reply {
    Reply::Written { version: Version::default(), acked: 2, was_live }
}

fn item(key: &Bytes, (value, expire_ms): &Stored) -> Item {
    let header = Header {
        version: Version { hlc: Hlc::from_wall_ms(BEGINNING_MS), writer: Writer(1) },
        tombstone: false,
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: *expire_ms,
        value_len: u32::try_from(value.len()).unwrap(),
    };
    Item { key: key.clone(), header, value: value.clone() }
}

fn add_placement(parts: &mut LayoutParts, partitions: usize) -> u16 {
    let id = u16::try_from(parts.version).unwrap();
    parts.placements.insert(id, Placement::new(vec![parts.nodes.clone(); partitions]).unwrap());
    id
}

fn layout(partitions: usize) -> Layout {
    let nodes: Vec<NodeId> = (1..=3).filter_map(NodeId::new).collect();
    let keyspace = |id: u32, name: &str| Keyspace {
        id: KeyspaceId(id),
        name: name.to_owned(),
        mode: Mode::Eventual,
        placement: 0,
        database: None,
        read: Consistency::Quorum,
        write: Consistency::Quorum,
    };
    let default = Keyspace { mode: Mode::Strong, ..keyspace(1, "default") };
    let keyspaces = vec![default, keyspace(2, "eventual")];
    let placement = Placement::new(vec![nodes.clone(); partitions]).unwrap();
    Layout::new(1, nodes, keyspaces, vec![placement]).unwrap()
}
