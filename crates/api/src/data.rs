//! The data layer shared by gRPC and HTTP: resolves keyspace names, enforces limits and sets
//! deadlines.

mod answer;
mod backup;
mod batch;
pub mod budget;
mod change;
mod collection;
mod command;
mod compat;
mod control;
mod cursor;
mod feed;
mod guard;
mod idempotency;
mod inspect;
mod joined_gets;
mod json_chunks;
mod load;
mod parts;
mod prefix;
mod quarantine;
mod repair;
pub mod report;
mod restore;
mod scan;
mod split;
pub mod subscription;

pub mod transfer;
mod txn;
pub mod unsent;

use std::sync::Arc;
use std::time::Duration;

use kvorum_auth::Authenticator;
use kvorum_config::DEFAULT_KEYSPACE;
use kvorum_core::{
    Consistency, Error, Identity, Keyspace, KeyspaceId, Layout, Mono, NodeId, Op, Outcome,
    PartitionId, Reply, Request, RequestMemory, Slot, Version, limits,
};
use kvorum_node::{BufferShare, KeyChange, NodeStatus, ReportKind, Status};

use crate::backend::Backend;

use budget::Budget;
use guard::Guard;

pub use backup::Backups;
pub use kvorum_resp::CommandRunner;

pub use answer::{Lookup, Written};
pub use backup::Catalog;
pub use budget::Reservation;
pub use change::{Change, KeyspaceSettings};
pub use collection::{CollectionPage, Contents, Element, Paging};
pub use compat::{Stale, Text};
pub use cursor::{decode_cursor, encode_cursor};
pub use idempotency::ClientKey;
pub use inspect::ReplicaState;
pub use json_chunks::JsonChunks;
pub use parts::{Pair, Part, PartReader, sixteenth};
pub use quarantine::QuarantinedRecord;
pub use repair::{KeyspaceStatus, PeerStatus, RepairStatus};
pub use restore::{BackupUsers, RedisState};
pub use scan::{Scan, ScanPage};
pub use txn::{StepResult, Stored, TxnOutcome, put};

/// How many counts of partitions are asked for at once.
const COUNTS_AT_ONCE: usize = 256;

/// After how long without an answer the node's loop counts as stuck.
const STUCK: Duration = Duration::from_secs(5);

/// An operation as a client specifies it: the keyspace by name, the deadline as a duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The name of the keyspace; [`DEFAULT_KEYSPACE`] when empty.
    pub keyspace: String,
    /// What to do.
    pub op: Op,
    /// How many replicas must take part; the keyspace's default when absent.
    pub consistency: Option<Consistency>,
    /// For reads: an answer older than this version is not accepted.
    pub min_version: Option<Version>,
    /// How long to wait; [`limits::DEFAULT_DEADLINE`] when absent.
    pub timeout: Option<Duration>,
    /// For writes of strong keyspaces: a name under which it is not done twice.
    pub key: Option<ClientKey>,
}

impl Call {
    /// An operation with the defaults of its keyspace.
    pub fn new(keyspace: impl Into<String>, op: Op) -> Call {
        let keyspace = keyspace.into();
        let consistency = None;
        let min_version = None;
        Call { keyspace, op, consistency, min_version, timeout: None, key: None }
    }
}

/// The placement of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The slot of the key.
    pub slot: Slot,
    /// Its partition.
    pub partition: PartitionId,
    /// The version of the layout this was read from.
    pub layout_version: u64,
    /// The nodes that hold a copy, preferred first.
    pub replicas: Vec<NodeStatus>,
    /// Which of them leads, if the keyspace is strong and this node knows.
    pub leader: Option<NodeId>,
}

/// A handle to the data layer. Clones share state.
#[derive(Clone, Debug)]
pub struct Data {
    backend: Guard,
    compat_keyspace: Arc<str>,
    budget: Budget,
    commands: Option<command::Commands>,
}

impl Data {
    /// The data of `backend`; the interfaces of the reference systems use `compat_keyspace`.
    pub fn new(backend: Arc<dyn Backend>, compat_keyspace: &str) -> Data {
        let backend = Guard::new(backend, Authenticator::open());
        Data {
            backend,
            compat_keyspace: compat_keyspace.into(),
            budget: Budget::new(),
            commands: None,
        }
    }

    /// Fetches the report of a node or gateway, in JSON.
    ///
    /// # Errors
    /// Those of [`kvorum_node::Node::fetch_report`].
    pub async fn fetch_report(
        &self,
        peer: &NodeStatus,
        kind: ReportKind,
    ) -> Result<String, String> {
        self.backend.fetch_report(peer, kind).await
    }

    /// The same data, for users who may ask for so much only.
    #[must_use]
    pub fn limited_by(self, authenticator: &Authenticator) -> Data {
        Data { backend: self.backend.with(authenticator.clone()), ..self }
    }

    /// The keyspace that the interfaces of the reference systems use.
    #[must_use]
    pub fn compat_keyspace(&self) -> &str {
        &self.compat_keyspace
    }

    /// A snapshot of the node's state.
    #[must_use]
    pub fn status(&self) -> Arc<Status> {
        self.backend.status()
    }

    /// Changes the keys of the node's data.
    ///
    /// # Errors
    /// Those of [`kvorum_node::Node::change_keys`].
    pub async fn change_keys(&self, change: KeyChange) -> Outcome<()> {
        self.backend.change_keys(change).await
    }

    /// The wall clock, in milliseconds since 1970.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.backend.now().wall_ms
    }

    /// The monotonic clock.
    #[must_use]
    pub fn mono(&self) -> Mono {
        self.backend.now().mono
    }

    /// The longest value that is stored as one record, in bytes.
    #[must_use]
    pub fn max_value(&self) -> usize {
        self.backend.max_value()
    }

    /// The longest value that a keyspace takes now, in bytes.
    #[must_use]
    pub fn max_value_of(&self, keyspace: &str) -> usize {
        let is_strong = self.require_strong(keyspace, "").is_ok();
        if is_strong { self.request_memory().max_value() } else { self.max_value() }
    }

    /// The longest value that any keyspace takes.
    #[must_use]
    pub fn longest_value(&self) -> usize {
        self.backend.longest_value()
    }

    /// The node's budget for large requests.
    #[must_use]
    pub fn request_memory(&self) -> RequestMemory {
        self.backend.request_memory()
    }

    /// The buffers that `client_buffer_limit` bounds.
    #[must_use]
    pub fn buffers(&self) -> &BufferShare {
        self.backend.buffers()
    }

    /// Runs one operation.
    ///
    /// # Errors
    /// Those of the operation, [`Error::Invalid`] when a limit is crossed, and
    /// [`Error::WrongType`] for a read of the value of a collection.
    pub async fn run(&self, identity: &Identity, call: Call) -> Outcome<Reply> {
        let needs_string = answer::needs_string(&call.op);
        let reply = self.backend.run(self.request(identity, call)?).await?;
        if needs_string { answer::string_only(reply) } else { Ok(reply) }
    }

    /// The number of live keys of a keyspace: each partition as one of its replicas counts it.
    ///
    /// # Errors
    /// Those of the operation, if any partition cannot be counted.
    pub async fn count(&self, identity: &Identity, keyspace: &str) -> Outcome<u64> {
        loop {
            let (layout, id) = self.keyspace(keyspace)?;
            match self.count_in(identity, &layout, id).await {
                // The keyspace was split meanwhile.
                Err(error)
                    if error == Error::StaleLayout
                        && self.layout()?.version() > layout.version() => {}
                outcome => return outcome,
            }
        }
    }

    async fn count_in(&self, identity: &Identity, layout: &Layout, id: KeyspaceId) -> Outcome<u64> {
        let partitions: Vec<PartitionId> = layout.partitions(id).collect();
        let deadline = self.backend.now().mono + limits::DEFAULT_DEADLINE;
        let is_eventual =
            layout.keyspace(id).is_some_and(|one| one.mode == kvorum_core::Mode::Eventual);
        let mut total: u64 = 0;
        for some in partitions.chunks(COUNTS_AT_ONCE) {
            let request = |&partition: &PartitionId| Request {
                identity: identity.clone(),
                keyspace: id,
                op: Op::Count { partition },
                // An estimate will do.
                consistency: is_eventual.then_some(Consistency::One),
                min_version: None,
                key: None,
                deadline,
                layout_version: layout.version(),
            };
            for answer in self.backend.run_all(some.iter().map(request).collect()).await {
                match answer? {
                    Reply::Count(count) => total = total.saturating_add(count),
                    _ => return Err(answer::lost(false)),
                }
            }
        }
        Ok(total)
    }

    /// Where a key lives.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a key of an impossible length, [`Error::NoKeyspace`],
    /// [`Error::NotServing`] before the layout is known.
    pub fn route(&self, keyspace: &str, key: &[u8]) -> Outcome<Route> {
        limits::check_key(key)?;
        let (layout, id) = self.keyspace(keyspace)?;
        let slot = Slot::of(key);
        let partition =
            layout.partition_of(id, slot).ok_or_else(|| Error::NoKeyspace(keyspace.to_owned()))?;
        let status = self.status();
        let replicas = layout.replicas(partition).iter();
        let replicas = replicas.filter_map(|id| status.nodes.iter().find(|node| node.id == *id));
        Ok(Route {
            slot,
            partition,
            layout_version: layout.version(),
            replicas: replicas.cloned().collect(),
            leader: status.leader_of(partition),
        })
    }

    /// The layout in force.
    ///
    /// # Errors
    /// [`Error::NotServing`] before the node knows its cluster.
    pub fn layout(&self) -> Outcome<Arc<Layout>> {
        let waiting = || Error::NotServing("waiting for the layout of the cluster".into());
        self.backend.layout().ok_or_else(waiting)
    }

    /// The layout in force and the id of the keyspace of that name in it.
    ///
    /// # Errors
    /// [`Error::NotServing`] before the layout is known, [`Error::NoKeyspace`].
    pub fn keyspace(&self, name: &str) -> Outcome<(Arc<Layout>, KeyspaceId)> {
        if name.starts_with(Keyspace::STAGING) {
            return Err(Error::NoKeyspace(name.to_owned()));
        }
        self.listed_keyspace(name)
    }

    /// Like [`Data::keyspace`], but it finds staging keyspaces too, whose data no client may reach.
    ///
    /// # Errors
    /// As [`Data::keyspace`].
    pub fn listed_keyspace(&self, name: &str) -> Outcome<(Arc<Layout>, KeyspaceId)> {
        let layout = self.layout()?;
        let name = if name.is_empty() { DEFAULT_KEYSPACE } else { name };
        let found = layout.keyspace_named(name).map(|keyspace| keyspace.id);
        found.map(|id| (layout, id)).ok_or_else(|| Error::NoKeyspace(name.to_owned()))
    }

    /// Whether the node's loop turns: whether it answers a small question, however it does.
    pub async fn turns(&self) -> bool {
        // Before there is a layout there is nothing to ask about, and the node is starting.
        let Ok((layout, keyspace)) = self.keyspace(DEFAULT_KEYSPACE) else { return true };
        let Some(partition) = layout.partitions(keyspace).next() else { return true };
        // An eventual keyspace looks for expired keys for as long as it may.
        let is_strong = self.require_strong(DEFAULT_KEYSPACE, "").is_ok();
        let timeout = if is_strong { limits::DEFAULT_DEADLINE } else { Duration::from_millis(20) };
        let op = if is_strong { layout.probe(partition) } else { Op::Count { partition } };
        let mut request = self.internal_request(keyspace, op, timeout);
        request.consistency = (!is_strong).then_some(Consistency::One);
        tokio::time::timeout(STUCK, self.backend.run(request)).await.is_ok()
    }

    /// This node, as it tells others about itself.
    #[must_use]
    pub fn this_node(&self) -> Option<NodeStatus> {
        let status = self.status();
        let mut all = status.nodes.iter().chain(&status.gateways);
        all.find(|node| node.id == status.id).cloned()
    }

    /// A request of the node itself, to which no user's permissions and rate limits apply.
    fn internal_request(&self, keyspace: KeyspaceId, op: Op, timeout: Duration) -> Request {
        Request {
            identity: Identity::ANONYMOUS,
            keyspace,
            op,
            consistency: None,
            min_version: None,
            key: None,
            deadline: self.backend.now().mono + timeout,
            layout_version: Request::CURRENT_LAYOUT,
        }
    }

    fn request(&self, identity: &Identity, call: Call) -> Outcome<Request> {
        match &call.op {
            Op::Get { key, .. } | Op::Delete { key } => limits::check_key(key)?,
            Op::Put { key, value, .. } => {
                limits::check_key(key)?;
                limits::check_value(value.len(), self.max_value_of(&call.keyspace))?;
            }
            Op::Txn(txn) => txn::check(txn, self.max_value_of(&call.keyspace))?,
            Op::Scan { .. }
            | Op::Count { .. }
            | Op::Kill { .. }
            | Op::Flush { .. }
            | Op::Batch(_)
            | Op::Feed(_)
            | Op::Dump(_)
            | Op::Load(_) => {}
        }
        let (layout, keyspace) = self.keyspace(&call.keyspace)?;
        let own = layout.keyspace(keyspace).filter(|_| !call.op.is_write()).map(|own| own.read);
        Ok(Request {
            identity: identity.clone(),
            keyspace,
            op: call.op,
            consistency: match call.consistency.or(own) {
                // Who names a version has seen it; only a read that may be old could miss it.
                Some(Consistency::Stale { .. }) if call.min_version.is_some() => {
                    Some(Consistency::Follower)
                }
                _ => call.consistency,
            },
            min_version: call.min_version,
            key: call.key.map(|key| Box::new(key.of(identity))),
            deadline: self.backend.now().mono + checked_timeout(call.timeout)?,
            layout_version: layout.version(),
        })
    }
}

/// The keyspaces for a listing: `default`, then the others by age.
pub fn listed(layout: &Layout) -> impl Iterator<Item = &Keyspace> {
    layout.database(0).into_iter().chain(layout.keyspaces().iter().filter(|one| !one.is_default()))
}

/// The time a request may take.
///
/// # Errors
/// [`Error::Invalid`] above [`limits::MAX_DEADLINE`].
fn checked_timeout(timeout: Option<Duration>) -> Outcome<Duration> {
    let timeout = timeout.unwrap_or(limits::DEFAULT_DEADLINE);
    if timeout <= limits::MAX_DEADLINE {
        return Ok(timeout);
    }
    let asked = timeout.as_millis();
    let limit = limits::MAX_DEADLINE.as_millis();
    Err(Error::invalid(format!("the timeout is {asked} ms; the limit is {limit} ms")))
}

#[cfg(test)]
mod tests;
