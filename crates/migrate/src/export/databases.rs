//! Reads keyspaces as Redis's databases: all keys as `DUMP` payloads, and then those that have changed.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_rdb::{Converted, Loss, Target};

use super::changes::Changes;
use crate::cluster::{Cluster, Keyspace};
use crate::error::{Error, Result};
use crate::follow::is_own_key;
use crate::link::{Server, command};
use crate::sink::{Event, Events};

/// The expected size of the replies to one pipeline.
const PIPELINE_BYTES: usize = 4 << 20;
const PIPELINE_KEYS: usize = 1000;
/// How often the feed is read during a copy, so that its history does not move on.
const FEED_INTERVAL: Duration = Duration::from_millis(500);

/// What an export to Redis's format covers.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// One keyspace, or else all that have a database number.
    pub keyspace: Option<String>,
    /// The beginning of the keys.
    pub prefix: Bytes,
}

/// A key as it is now.
pub(super) struct Dumped {
    pub key: Bytes,
    /// The payload, unless the key is gone.
    pub value: Option<Converted>,
    pub expires_at_ms: Option<u64>,
}

/// Where the keys go.
pub(super) trait Destination {
    /// Takes keys of a database. With `are_changes`, it may have earlier states of them.
    async fn write(
        &mut self,
        database: &Database,
        keys: Vec<Dumped>,
        are_changes: bool,
        events: Events<'_>,
    ) -> Result<()>;
}

pub(super) struct Database {
    pub number: u32,
    pub keyspace: Keyspace,
    pub changes: Changes,
}

pub(super) struct Databases {
    pub all: Vec<Database>,
    /// The numbers that existed, if all databases are selected.
    numbers: Option<Vec<u32>>,
    prefix: Bytes,
    target: Target,
    feed_read: Instant,
}

impl Databases {
    /// Begins to note changes. `number` is the database of a single keyspace, if not its own.
    pub(super) async fn open(
        cluster: &Cluster,
        Selection { keyspace, prefix }: &Selection,
        number: Option<u32>,
        target: Target,
    ) -> Result<Databases> {
        cluster.list_keyspaces().await?;
        let mut names = cluster.numbered();
        let numbers =
            (keyspace.is_none() && number.is_none()).then(|| names.keys().copied().collect());
        match (keyspace, number) {
            (Some(name), _) => {
                let own = cluster.keyspace(name)?.info.database;
                names = [(number.or(own).unwrap_or(0), name.clone())].into();
            }
            (None, Some(number)) => names.retain(|other, _| *other == number),
            (None, None) => {}
        }
        let mut all = Vec::new();
        for (number, name) in names {
            let mut keyspace = cluster.keyspace(&name)?;
            if keyspace.is_strong() {
                let changes = Changes::start(&keyspace, prefix).await?;
                all.push(Database { number, keyspace, changes });
            } else if keyspace.count().await? > 0 {
                return Err(Error::Failed(format!(
                    "the keyspace {name} is eventual, and has no change feed; export it as JSON Lines, and name the others with --keyspace"
                )));
            }
        }
        if all.is_empty() {
            return Err(Error::Failed("there is no such strong keyspace".to_owned()));
        }
        Ok(Databases { all, numbers, prefix: prefix.clone(), target, feed_read: Instant::now() })
    }

    /// Whether the selection has grown since it was opened, by the first write to a database.
    pub(super) async fn has_grown(&self, cluster: &Cluster) -> Result<bool> {
        cluster.list_keyspaces().await?;
        Ok(self
            .numbers
            .as_ref()
            .is_some_and(|known| cluster.numbered().keys().any(|it| !known.contains(it))))
    }

    /// Copies every key. Those that change meanwhile are noted.
    pub(super) async fn copy_all(
        &mut self,
        to: &mut impl Destination,
        events: Events<'_>,
    ) -> Result<()> {
        for index in 0..self.all.len() {
            let mut cursor = Some(String::new());
            while let Some((from, database)) = cursor.zip(self.all.get_mut(index)) {
                let keys;
                (keys, cursor) = database.keyspace.scan(&self.prefix, &from).await?;
                self.copy(index, keys, false, to, events).await?;
            }
        }
        Ok(())
    }

    /// Notes all changes so far, and returns whether there are any that are not copied.
    pub(super) async fn catch_up(&mut self) -> Result<bool> {
        for database in &mut self.all {
            database.changes.catch_up().await?;
        }
        self.feed_read = Instant::now();
        Ok(self.all.iter().any(|database| !database.changes.is_empty()))
    }

    /// Copies the keys whose changes have been noted.
    pub(super) async fn copy_changes(
        &mut self,
        to: &mut impl Destination,
        events: Events<'_>,
    ) -> Result<()> {
        let changed = Vec::from_iter(self.all.iter_mut().map(|database| database.changes.take()));
        for (index, keys) in changed.iter().enumerate() {
            for keys in keys.chunks(PIPELINE_KEYS) {
                self.copy(index, keys.to_vec(), true, to, events).await?;
            }
        }
        Ok(())
    }

    async fn copy(
        &mut self,
        index: usize,
        mut keys: Vec<Bytes>,
        are_changes: bool,
        to: &mut impl Destination,
        events: Events<'_>,
    ) -> Result<()> {
        let Some(database) = self.all.get_mut(index) else { return Ok(()) };
        keys.retain(|key| !is_own_key(key));
        let probes = Vec::from_iter(keys.iter().map(|key| command(&[b"MEMORY", b"USAGE", key])));
        let sizes = database.keyspace.session.pipeline(&probes).await?;
        let mut keys = keys.into_iter().zip(sizes).peekable();
        while keys.peek().is_some() {
            let mut bytes = 0;
            let mut pipeline = Vec::new();
            while let Some((key, size)) = keys.next_if(|_| bytes < PIPELINE_BYTES) {
                bytes += size.parse().unwrap_or(0);
                pipeline.push(key);
            }
            let dumped = dump(&mut database.keyspace, pipeline, self.target, events).await?;
            to.write(database, dumped, are_changes, events).await?;
        }
        self.keep_up().await
    }

    /// Notes the changes if that is due.
    pub(super) async fn keep_up(&mut self) -> Result<()> {
        if self.feed_read.elapsed() > FEED_INTERVAL {
            self.catch_up().await?;
        }
        Ok(())
    }
}

/// A key that changes between its two reads is copied again anyway.
async fn dump(
    keyspace: &mut Keyspace,
    keys: Vec<Bytes>,
    target: Target,
    events: Events<'_>,
) -> Result<Vec<Dumped>> {
    let reads =
        keys.iter().flat_map(|key| [command(&[b"DUMP", key]), command(&[b"PEXPIRETIME", key])]);
    let mut replies = keyspace.session.pipeline(&Vec::from_iter(reads)).await?.into_iter();
    let mut dumped = Vec::with_capacity(keys.len());
    for key in keys {
        let payload = replies.next().unwrap_or_default();
        let expiry = replies.next().unwrap_or_default();
        let read = || {
            let expiry: i64 = expiry.parse()?;
            // One that has expired in between has no later change.
            if payload.is_nil() || expiry == -2 {
                return Ok((None, None));
            }
            let value =
                target.convert(payload.bytes()?).map_err(|error| Error::Key(error.to_string()))?;
            Ok::<_, Error>((Some(value), u64::try_from(expiry).ok()))
        };
        match read() {
            Ok((value, expires_at_ms)) => dumped.push(Dumped { key, value, expires_at_ms }),
            Err(error) if error.concerns_one_key() => {
                events(Event::SkippedKey {
                    keyspace: &keyspace.info.name,
                    key: &key,
                    reason: &error.to_string(),
                });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(dumped)
}

/// The event for what a key has lost.
pub(super) const fn loss_event<'a>(loss: Loss, keyspace: &'a str, key: &'a [u8]) -> Event<'a> {
    match loss {
        Loss::FieldExpiries => Event::SkippedFieldExpiries { keyspace, key },
        Loss::IdmpState => Event::SkippedIdmpState { keyspace, key },
    }
}
