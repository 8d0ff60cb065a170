//! The reading side of a backup: the catalog, and dumps of keyspaces. The callers check permissions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_auth::Author;
use kvorum_control::{Command, Metadata};
use kvorum_core::{
    BatchOp, BatchOpKind, Consistency, Cursor, Dump, Error, Identity, Keyspace, KeyspaceId, Layout,
    Mode, Op, Outcome, Reply, Slot, Want, limits,
};
use kvorum_resp::is_cluster_setting;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::report::{self, Plan};
use super::{Data, Scan, ScanPage, answer};

/// The timeout of one request of a backup or restore.
pub(super) const BULK_TIMEOUT: Duration = Duration::from_secs(8);
/// A dump takes no further page once it has this many bytes.
const DUMP_BYTES: usize = 512 << 10;
/// The most keys in one page of an eventual keyspace.
const SCAN_ITEMS: usize = 4096;
/// The setting that holds the cluster time of the last report of a following backup.
const FOLLOWED_AT: &str = "backup-followed-ms";
/// A follower reports every minute, and counts as stopped after this long without a report.
const FOLLOWER_TIMEOUT_MS: u64 = 150_000;
/// The time that a follower, which polls every second, gets to complete another poll.
const FOLLOWER_GRACE: Duration = Duration::from_secs(3);

/// What a backup needs to know of the cluster.
#[derive(Debug)]
pub struct Catalog {
    /// The committed metadata.
    pub metadata: Arc<Metadata>,
    /// The keyspaces but for staging ones, each with an estimate of its keys that is zero only if
    /// it is empty.
    pub keyspaces: Vec<(Keyspace, u64)>,
    /// Whether any connected node encrypts its data.
    pub encrypted: bool,
    /// The cluster-wide values of `CONFIG SET`.
    pub settings: BTreeMap<String, String>,
}

/// What a backup reads from the cluster and records in it.
#[derive(Clone, Copy)]
pub struct Backups<'a> {
    data: &'a Data,
}

impl Data {
    /// What a backup reads from the cluster and records in it.
    #[must_use]
    pub fn backups(&self) -> Backups<'_> {
        Backups { data: self }
    }
}

impl Backups<'_> {
    /// The settings and function libraries that a backup holds.
    pub fn saved_settings(metadata: &Metadata) -> impl Iterator<Item = (&String, &String)> {
        metadata.settings.iter().filter(|(name, value)| {
            name.starts_with(kvorum_core::FunctionLibrary::SETTING)
                || is_cluster_setting(name, value)
        })
    }

    /// Reads the metadata linearizably.
    ///
    /// # Errors
    /// Those of the metadata group.
    pub async fn catalog(self, author: Author) -> Outcome<Catalog> {
        let plan = self.data.audited(author, "read the backup catalog".into(), async move |data| {
            data.backend.administer(Command::Read, false).await
        });
        let metadata = plan.await?.metadata;
        let mut counts = JoinSet::new();
        for keyspace in metadata.layout.keyspaces().iter().filter(|one| !one.is_staging()) {
            let data = self.data.clone();
            let layout = Arc::clone(&metadata.layout);
            let keyspace = keyspace.clone();
            counts.spawn(async move {
                // An unavailable keyspace must not prevent the backup or restore of another.
                let keys = data.backups().estimate_keys(&layout, &keyspace).await.unwrap_or(1);
                (keyspace, keys)
            });
        }
        let mut keyspaces = counts.join_all().await;
        keyspaces.sort_by_key(|(keyspace, _)| keyspace.id);
        let reports = &self.data.local_state()?.view.reports;
        if reports.is_empty() {
            return Err(Error::NotServing("waiting for the reports of the nodes".into()));
        }
        let encrypted = reports.values().any(|report| report.encrypted);
        let mut settings = metadata.settings.clone();
        settings.retain(|name, value| is_cluster_setting(name, value));
        Ok(Catalog { metadata, keyspaces, encrypted, settings })
    }

    /// Records as a write batch, and the cursor after them. An empty cursor is the start or the end.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a cursor that no dump returned, and those of a read.
    pub async fn dump(self, id: KeyspaceId, cursor: &Bytes) -> Outcome<(Bytes, Bytes)> {
        let mut next = Some(decode_cursor(cursor)?);
        let (layout, keyspace) = self.published(id)?;
        let mut records = BytesMut::new();
        let enough = Instant::now() + limits::DEFAULT_DEADLINE;
        while let Some(from) = next.take_if(|_| records.len() < DUMP_BYTES) {
            next = match keyspace.mode {
                Mode::Strong => self.dump_strong(id, from, &mut records).await?,
                Mode::Eventual => self.dump_eventual(&layout, id, from.from, &mut records).await?,
            };
            if Instant::now() >= enough {
                break;
            }
        }
        Ok((records.freeze(), next.as_ref().map(encode_cursor).unwrap_or_default()))
    }

    /// The layout and a keyspace in it that clients can name.
    ///
    /// # Errors
    /// [`Error::NotServing`] before the layout is known, [`Error::NoKeyspace`].
    pub fn published(self, id: KeyspaceId) -> Outcome<(Arc<Layout>, Keyspace)> {
        let layout = self.data.layout()?;
        let found = layout.keyspaces().iter().find(|one| one.id == id && !one.is_staging());
        let keyspace = found.cloned().ok_or_else(|| Error::NoKeyspace(format!("#{}", id.0)))?;
        Ok((layout, keyspace))
    }

    /// Records up to when a backup holds every write of the cluster and of each keyspace, and whether it
    /// follows the feed.
    ///
    /// # Errors
    /// Those of the metadata group.
    pub async fn record(
        self,
        author: Author,
        time_ms: u64,
        mut keyspaces: Vec<(KeyspaceId, u64)>,
        following: bool,
    ) -> Outcome<Plan> {
        // A time in the future would silence the alert.
        let now_ms = self.data.wall_ms();
        let whole_ms = time_ms.min(now_ms);
        keyspaces.iter_mut().for_each(|(_, time_ms)| *time_ms = now_ms.min(*time_ms));
        let plan = self.data.audited(author, "record a backup".into(), async move |data| {
            if following {
                let value = data.wall_ms().to_string();
                let command = Command::Set { name: FOLLOWED_AT.to_owned(), value };
                data.backend.administer(command, false).await?;
            }
            data.backend.administer(Command::RecordBackup { whole_ms, keyspaces }, false).await
        });
        Ok(report::plan(plan.await?, false))
    }

    /// Gives a following backup, if there is one, the time to archive these keyspaces up to now. Their
    /// feed ends when they are dropped or replaced.
    pub(super) async fn await_follower(self, keyspaces: &[String]) {
        let Some(state) = self.data.backend.cluster() else { return };
        let Metadata { layout, settings, .. } = &*state.metadata;
        let reported_ms = settings.get(FOLLOWED_AT).and_then(|time| time.parse().ok());
        let is_followed = reported_ms.is_some_and(|time_ms| {
            self.data.wall_ms().saturating_sub(time_ms) < FOLLOWER_TIMEOUT_MS
        });
        let mut existing = keyspaces.iter().filter_map(|name| layout.keyspace_named(name));
        if is_followed && existing.any(|one| one.mode == Mode::Strong && !one.is_staging()) {
            tokio::time::sleep(FOLLOWER_GRACE).await;
        }
    }

    /// Whether a keyspace has a live key at a consistency level.
    pub(super) async fn holds_keys(
        self,
        layout: &Layout,
        id: KeyspaceId,
        level: Consistency,
    ) -> Outcome<bool> {
        let mut scan = Scan { limit: 1, want: Want::Header, ..full_scan(level) };
        loop {
            let page = self.scan_whole(layout, id, &scan, limits::DEFAULT_DEADLINE).await?;
            if !page.items.is_empty() || page.next.is_none() {
                return Ok(!page.items.is_empty());
            }
            scan.from = page.next;
        }
    }

    async fn estimate_keys(self, layout: &Layout, keyspace: &Keyspace) -> Outcome<u64> {
        match self.data.count_in(&Identity::ANONYMOUS, layout, keyspace.id).await? {
            // The replicas that counted may be behind.
            0 => self.holds_keys(layout, keyspace.id, current(keyspace.mode)).await.map(u64::from),
            keys => Ok(keys),
        }
    }

    async fn dump_strong(
        self,
        id: KeyspaceId,
        from: Dump,
        records: &mut BytesMut,
    ) -> Outcome<Option<Dump>> {
        let pages = from.pages;
        let request = self.data.internal_request(id, Op::Dump(from), BULK_TIMEOUT);
        let Reply::Dump(page) = self.data.backend.run(request).await? else {
            return Err(answer::lost(false));
        };
        records.extend_from_slice(page.batch.bytes());
        Ok(match page.next {
            Some(from) => Some(Dump { from, pages }),
            None => (!pages).then(|| start(true)),
        })
    }

    async fn dump_eventual(
        self,
        layout: &Layout,
        keyspace: KeyspaceId,
        from: Cursor,
        records: &mut BytesMut,
    ) -> Outcome<Option<Dump>> {
        let scan = Scan { from: Some(from), ..full_scan(Consistency::Quorum) };
        let page = self.scan_whole(layout, keyspace, &scan, BULK_TIMEOUT).await?;
        for item in &page.items {
            let kind = BatchOpKind::Put { key: &item.key, header: item.header, value: &item.value };
            BatchOp { keyspace, slot: Slot::of(&item.key), kind }.encode(records);
        }
        Ok(page.next.map(|from| Dump { from, pages: false }))
    }

    /// One page, with the keys of all users.
    async fn scan_whole(
        self,
        layout: &Layout,
        id: KeyspaceId,
        scan: &Scan,
        timeout: Duration,
    ) -> Outcome<ScanPage> {
        self.data
            .scan_in(&Identity::ANONYMOUS, scan, layout, id, self.data.backend.now().mono + timeout)
            .await
    }
}

/// The level at which a read sees every write that a quorum has acknowledged.
pub(super) const fn current(mode: Mode) -> Consistency {
    match mode {
        Mode::Strong => Consistency::Safe,
        Mode::Eventual => Consistency::Quorum,
    }
}

fn full_scan(level: Consistency) -> Scan {
    Scan {
        keyspace: String::new(),
        prefix: Bytes::new(),
        from: None,
        limit: SCAN_ITEMS,
        want: Want::Value,
        consistency: Some(level),
        timeout: None,
    }
}

fn start(pages: bool) -> Dump {
    Dump { from: Cursor::start_of(Slot::default()), pages }
}

fn encode_cursor(Dump { from, pages }: &Dump) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8((*pages).into());
    out.put_u16(from.slot.get());
    out.put_slice(&from.key);
    out.freeze()
}

fn decode_cursor(cursor: &Bytes) -> Outcome<Dump> {
    let dump = match **cursor {
        [] => Some(start(false)),
        [pages @ (0 | 1), high, low, ..] if cursor.len() <= u16::MAX.into() => {
            let from = |slot| Cursor { slot, key: cursor.slice(3..) };
            Slot::new(u16::from_be_bytes([high, low]))
                .map(|slot| Dump { from: from(slot), pages: pages == 1 })
        }
        _ => None,
    };
    dump.ok_or_else(|| Error::invalid("the cursor is not one that a dump returned"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_round_trips_and_rejects_invalid_bytes() {
        let key = Bytes::from(vec![7; limits::MAX_KEY + 20]);
        for dump in [start(true), Dump { from: Cursor { slot: Slot::of(b"a"), key }, pages: false }]
        {
            assert_eq!(decode_cursor(&encode_cursor(&dump)), Ok(dump));
        }
        for foreign in [&[0_u8, 0][..], &[2, 0, 0], &[0, 0x40, 0]] {
            assert!(decode_cursor(&Bytes::from_static(foreign)).is_err());
        }
    }
}
