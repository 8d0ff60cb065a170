//! Reads of one keyspace on behalf of its watches, retried across leader changes.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use bytes::Bytes;
use futures::future::try_join_all;
use kvorum_commands::{Rewind, ValueCache, paged_len, pages_of_collection};
use kvorum_core::{
    Action, Consistency, Cursor, Error, EventKind, FeedCursor, FeedPage, FeedRead, Hlc, Identity,
    KeyEvent, Keyspace, KeyspaceId, Op, Outcome, RecallSource, Reply, RequestMemory, ValueType,
    Version, Want, divide_slots,
};
use kvorum_node::STOPPING;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::cursor::Origin;
use super::index::Target;
use super::slots::{Slots, overlap};
use crate::data::unsent::{SHORT_BYTES, check_buffers, check_room};
use crate::data::{Call, Data, Scan, ScanPage};

/// How long a failing read is retried. Then the watch ends, since another node may do better.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed read.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a new watch waits to learn whether its start is compacted.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// No clock that the cluster trusts is this far ahead.
const FUTURE_MS: u64 = 60_000;
/// How long a watch waits for room in the client buffers. It is below the idle timeout of the HTTP port.
const ROOM_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_READERS: usize = 32;
const HEADS_AT_ONCE: usize = 64;
const SCAN_ITEMS: usize = 1000;

/// Limits the pages that a process's watchers read at once, and the values that they cache.
/// Closed at shutdown. Clones share it.
#[derive(Clone, Debug)]
pub struct Readers {
    permits: Arc<Semaphore>,
    cache_memory: Arc<OnceLock<RequestMemory>>,
}

impl Readers {
    pub fn new() -> Readers {
        Readers { permits: Arc::new(Semaphore::new(MAX_READERS)), cache_memory: Arc::default() }
    }

    pub fn close(&self) {
        self.permits.close();
    }

    pub fn is_closed(&self) -> bool {
        self.permits.is_closed()
    }

    async fn run<T>(&self, read: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        let _permit = self.permits.acquire().await.map_err(|_| STOPPING)?;
        read.await
    }
}

/// A watched keyspace.
#[derive(Clone, Debug)]
pub struct Source {
    data: Data,
    name: Arc<str>,
    origin: Origin,
    readers: Readers,
}

impl Source {
    /// Enables the feed of a keyspace.
    pub async fn open(data: Data, name: &str, readers: Readers) -> Outcome<Source> {
        if readers.is_closed() {
            return Err(STOPPING);
        }
        let cluster = cluster_id(&data).await?;
        let recovery_id = data.local_state()?.metadata.recovery_id();
        let origin = Origin::new(cluster, name, data.keyspace(name)?.1, recovery_id);
        Ok(Source { data, name: name.into(), origin, readers })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub const fn id(&self) -> KeyspaceId {
        self.origin.id
    }

    pub const fn origin(&self) -> Origin {
        self.origin
    }

    pub fn is_stopping(&self) -> bool {
        self.readers.permits.is_closed()
    }

    /// Waits while other clients have left too much unread. The changes stay in the history meanwhile.
    pub async fn await_room(&self) -> Outcome<()> {
        let start = Instant::now();
        loop {
            match check_buffers(self.data.buffers(), SHORT_BYTES) {
                Err(_) if self.is_stopping() => return Err(STOPPING),
                Err(_) if start.elapsed() < ROOM_TIMEOUT => sleep(RETRY_INTERVAL).await,
                outcome => return outcome,
            }
        }
    }

    /// Cluster time, in milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        self.data.wall_ms()
    }

    /// Fails if the keyspace was dropped or replaced, or the cluster was recovered.
    pub fn check(&self) -> Outcome<()> {
        let (_, id) = self.data.keyspace(&self.name)?;
        let recovery_id = self.data.local_state()?.metadata.recovery_id();
        if id == self.id() && recovery_id == self.origin.recovery_id {
            Ok(())
        } else {
            Err(Error::Compacted)
        }
    }

    /// Fails if a cursor belongs to another keyspace, or to the history of another recovery.
    pub async fn check_origin(&self, origin: Origin) -> Outcome<()> {
        let metadata = Arc::clone(&self.data.local_state()?.metadata);
        if origin == self.origin {
            return Ok(());
        }
        if origin.name != self.origin.name {
            return Err(Error::invalid("the cursor belongs to another keyspace or cluster"));
        }
        if origin.recovery_id != self.origin.recovery_id {
            // The cursor may be of a recovery that this node has yet to learn of.
            let committed = self.data.committed_metadata().await?;
            if origin.recovery_id == committed.recovery_id() {
                return Err(Error::NotServing("waiting to learn of the cluster's recovery".into()));
            }
            return Err(Error::Compacted);
        }
        // A keyspace that SWAPDB gave another name is not waited for.
        let is_staged = metadata.layout.keyspace(origin.id).is_some_and(Keyspace::is_staging);
        if origin.id.0 >= metadata.next_keyspace || is_staged {
            return Err(Error::NotServing("waiting for the keyspace of the cursor".into()));
        }
        Err(Error::Compacted)
    }

    /// Divides slots by the partitions of the layout, which may be outdated.
    pub fn partitions(&self, slots: &Slots) -> Vec<Slots> {
        let layout = self.data.layout().ok();
        let mut parts = Vec::new();
        let mut rest = Some(slots.clone());
        while let Some(slots) = rest {
            let partition = layout
                .as_ref()
                .and_then(|layout| layout.slots(layout.partition_of(self.id(), *slots.start())?));
            let part;
            (part, rest) = divide_slots(&slots, partition.as_ref().unwrap_or(&slots));
            parts.push(part);
        }
        parts
    }

    /// Reads the feed for the hub, or its head.
    pub async fn read(&self, read: FeedRead) -> Outcome<FeedPage> {
        self.retry(|| self.data.read_feed(self.id(), read)).await
    }

    /// Reads the feed for one watcher.
    pub async fn read_after(&self, slots: &Slots, position: Hlc) -> Outcome<FeedPage> {
        let read = FeedRead::after(*slots.start(), position, Duration::ZERO);
        self.retry(|| self.readers.run(self.data.read_feed(self.id(), read))).await
    }

    /// An empty cache for [`Source::recall`]. Together they may hold as much as the longest reply.
    pub fn value_cache(&self) -> ValueCache {
        let budget = || RequestMemory::new(self.data.request_memory().limits().reply);
        ValueCache::new(self.readers.cache_memory.get_or_init(budget))
    }

    /// Replaces the metadata of paged strings by their values.
    pub async fn recall(&self, events: &mut [KeyEvent], cache: &mut ValueCache) -> Outcome<()> {
        // The events of one string share one pass over its later changes.
        let mut strings: BTreeMap<_, Vec<&mut Bytes>> = BTreeMap::new();
        for KeyEvent { key, kind, .. } in events {
            if let EventKind::Put { header, value } = kind
                && header.value_type == ValueType::PAGED_STRING
            {
                header.value_type = ValueType::STRING;
                strings.entry((key.clone(), pages_of_collection(value))).or_default().push(value);
            }
        }
        for ((key, _), targets) in strings {
            let longest = targets.last().and_then(|target| paged_len(target)).unwrap_or(0) as usize;
            let metadata = targets.iter().map(|target| Bytes::clone(target)).collect();
            let mut rewind = Rewind::new(self.id(), &key, metadata, cache)?;
            while let Some((action, write)) = rewind.next_read() {
                let recall = || async {
                    // Otherwise each retry would fetch the string, only to be refused.
                    if !matches!(action, Action::Recall { source: RecallSource::Undo(_), .. }) {
                        check_room(&self.data.request_memory(), longest)?;
                    }
                    self.data.recall(self.id(), key.clone(), action.clone(), write).await
                };
                let output = self.retry(|| self.readers.run(recall())).await;
                rewind.advance(output)?;
            }
            for (target, value) in targets.into_iter().zip(rewind.into_values(cache)) {
                *target = value;
            }
        }
        Ok(())
    }

    /// The current positions of these slots.
    pub async fn heads(&self, slots: &Slots) -> Outcome<FeedCursor> {
        let mut heads = FeedCursor::new(slots, Hlc(0));
        let mut missing = self.partitions(slots);
        while !missing.is_empty() {
            let asked = missing.split_off(missing.len().saturating_sub(HEADS_AT_ONCE));
            let reads = asked.iter().map(|slots| self.read(FeedRead::head(*slots.start())));
            for (slots, page) in asked.iter().zip(try_join_all(reads).await?) {
                let (covered, rest) = divide_slots(slots, &page.slots);
                heads.advance(&covered, page.through);
                missing.extend(rest);
            }
        }
        Ok(heads)
    }

    /// Fails for a version from the future, after which a watch would show nothing.
    pub async fn check_version(&self, slots: &Slots, version: Version) -> Outcome<()> {
        let is_beyond = |time_ms: u64| version.hlc.wall_ms() > time_ms + FUTURE_MS;
        // Log time may be ahead of cluster time.
        if is_beyond(self.data.wall_ms())
            && self.heads(slots).await?.ranges().all(|(_, head)| is_beyond(head.wall_ms()))
        {
            return Err(Error::invalid(format!("version {version} lies in the future")));
        }
        Ok(())
    }

    /// Whether a recovery from a lost majority may have lost the write of a version.
    pub async fn may_be_lost(&self, slots: &Slots, version: Version) -> Outcome<bool> {
        if self.origin.recovery_id == 0 {
            return Ok(false);
        }
        // Neither check is enough: another partition may have an entry with a lost write's stamp,
        // and marks repeat after several recoveries.
        let stamp_epoch = self.data.local_state()?.metadata.epoch();
        Ok(!(version.hlc.has_mark(stamp_epoch) && self.has_entry(slots, version).await?))
    }

    /// Whether the history of these slots has the entry that wrote a version.
    async fn has_entry(&self, slots: &Slots, version: Version) -> Outcome<bool> {
        let before = Hlc(version.hlc.0.saturating_sub(1));
        let mut missing = self.partitions(slots);
        while let Some(slots) = missing.pop() {
            let page = match self.read_after(&slots, before).await {
                Err(Error::Compacted) => return Ok(false),
                page => page?,
            };
            if page.entries.first().is_some_and(|entry| entry.stamp == version.hlc) {
                return Ok(true);
            }
            missing.extend(divide_slots(&slots, &page.slots).1);
        }
        Ok(false)
    }

    /// Whether a partition is known to have compacted past a cursor. One that is down is not.
    pub async fn has_compacted(&self, cursor: &FeedCursor) -> bool {
        let probe = |slots: Slots| async move {
            let positions = cursor.ranges().filter(|(range, _)| overlap(range, &slots).is_some());
            let oldest = positions.map(|(_, position)| position).min().unwrap_or_default();
            if self.read_after(&slots, oldest).await == Err(Error::Compacted) {
                return Err(Error::Compacted);
            }
            Ok(())
        };
        let probes = try_join_all(self.partitions(&cursor.slots()).into_iter().map(probe));
        matches!(timeout(PROBE_TIMEOUT, probes).await, Ok(Err(_)))
    }

    /// A linearizable page of the current keys of a target.
    pub async fn current(
        &self,
        identity: &Identity,
        target: &Target,
        want: Want,
        from: Option<Cursor>,
    ) -> Outcome<ScanPage> {
        let prefix = match target {
            Target::Prefix(prefix) => prefix.clone(),
            Target::Key(key) => {
                return match self.get(identity, key, want).await {
                    Err(Error::WrongType(_)) => self.get(identity, key, Want::Header).await,
                    page => page,
                };
            }
        };
        let keyspace = self.name().to_owned();
        let consistency = Some(Consistency::Safe);
        let scan =
            Scan { keyspace, prefix, from, limit: SCAN_ITEMS, want, consistency, timeout: None };
        self.retry(|| self.readers.run(self.data.scan(identity, &scan))).await
    }

    async fn get(&self, identity: &Identity, key: &Bytes, want: Want) -> Outcome<ScanPage> {
        let call = Call::new(self.name(), Op::Get { key: key.clone(), want });
        let call = Call { consistency: Some(Consistency::Safe), ..call };
        Ok(match self.retry(|| self.readers.run(self.data.run(identity, call.clone()))).await? {
            Reply::Found(item) => ScanPage { items: vec![item], next: None },
            _ => ScanPage::default(),
        })
    }

    async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Outcome<T>
    where
        F: Future<Output = Outcome<T>>,
    {
        let checked = || async { attempt().await.or_else(|error| self.check().and(Err(error))) };
        let mut failing_since = None;
        let is_retried = |error: &Error| {
            !matches!(error, Error::Compacted | Error::Forbidden(_) | Error::WrongType(_))
                && self.check().is_ok()
                && !self.is_stopping()
                && failing_since.get_or_insert_with(Instant::now).elapsed() < RETRY_TIMEOUT
        };
        let backoff = ConstantBuilder::new().with_delay(RETRY_INTERVAL).without_max_times();
        checked.retry(backoff).when(is_retried).await
    }
}

/// A new cluster serves a moment before it has its id.
async fn cluster_id(data: &Data) -> Outcome<u128> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    while Instant::now() < deadline {
        match data.local_state()?.metadata.cluster_id {
            0 => sleep(RETRY_INTERVAL).await,
            id => return Ok(id),
        }
    }
    Err(Error::NotServing("waiting for the id of the cluster".into()))
}
