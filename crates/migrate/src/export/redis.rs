//! Copies keyspaces into a live Redis, and keeps it current by copying each key that changes again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use kvorum_core::ValueType;
use kvorum_rdb::Target;
use tokio::time::sleep;

use super::changes::Lineage;
use super::databases::{Database, Databases, Destination, Dumped, Selection, loss_event};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::follow::{LAG_INTERVAL, POLL, QUIET_PERIOD, RETRY_PAUSE};
use crate::functions::{self, Libraries};
use crate::link::{Server, command};
use crate::sink::{Ending, Event, Events};
use crate::source::topology::{self, Info};
use crate::source::{Servers, Source};

/// The keys for which a loss is reported only once. Further ones are reported at each change.
const MAX_REPORTED: usize = 100_000;

/// How an export treats a live Redis.
#[derive(Clone, Copy, Debug)]
pub struct Copying {
    /// Its keys may be replaced and deleted.
    pub mirror: bool,
    /// It is kept current until [`Cluster::finish_flag`] is set.
    pub follow: bool,
}

/// Makes the databases of a Redis equal to the selected keyspaces.
///
/// # Errors
/// [`Error`]. The same call with `mirror` copies all keys again.
pub async fn export_redis(
    cluster: &Cluster,
    selection: &Selection,
    redis: &Source,
    Copying { mirror, follow }: Copying,
    events: &mut dyn FnMut(Event<'_>),
) -> Result<Ending, Error> {
    let mut exporter = Exporter {
        cluster,
        selection,
        redis,
        follow,
        may_replace: mirror,
        known: BTreeMap::new(),
        reported: BTreeSet::new(),
    };
    loop {
        let may_retry = |exporter: &Exporter<'_>| {
            follow && !exporter.known.is_empty() && !cluster.finish_flag().load(Ordering::Relaxed)
        };
        match exporter.run(events).await {
            Err(Error::Gap(why)) if follow => {
                events(Event::Note(&format!("copying all keys again: {why}")));
            }
            Err(error) if error.is_transient() && may_retry(&exporter) => {
                events(Event::Note(&format!("copying all keys again: {error}")));
                sleep(RETRY_PAUSE).await;
            }
            outcome => return outcome,
        }
    }
}

struct Exporter<'a> {
    cluster: &'a Cluster,
    selection: &'a Selection,
    redis: &'a Source,
    follow: bool,
    may_replace: bool,
    /// The databases that it writes to, each with whether all keys there are its own.
    known: BTreeMap<u32, (Lineage, bool)>,
    reported: BTreeSet<(u32, Bytes)>,
}

/// The masters of one attempt.
struct Masters<'a, 'e> {
    servers: Servers<'a>,
    reported: &'e mut BTreeSet<(u32, Bytes)>,
    libraries: Libraries,
}

impl Exporter<'_> {
    async fn run(&mut self, events: Events<'_>) -> Result<Ending> {
        let mut servers = Servers::open(self.redis).await?;
        let (target, mut history) = describe(&mut servers).await?;
        let mut databases =
            Databases::open(self.cluster, self.selection, self.redis.database, target).await?;
        self.check(&mut databases, events).await?;
        let is_own = |database: &Database| {
            self.known.get(&database.number).is_some_and(|(_, is_own)| *is_own)
        };
        let pruned = databases.all.iter().enumerate().filter(|(_, database)| is_own(database));
        for index in Vec::from_iter(pruned.map(|(index, _)| index)) {
            for address in servers.addresses() {
                self.prune(&mut servers, &address, (&mut databases, index), events).await?;
            }
        }
        let mut masters =
            Masters { servers, reported: &mut self.reported, libraries: Libraries::new() };
        databases.copy_all(&mut masters, events).await?;
        let mut lag_told = None::<Instant>;
        loop {
            let began = Instant::now();
            let is_last = !self.follow || self.cluster.finish_flag().load(Ordering::Relaxed);
            databases.catch_up().await?;
            databases.copy_changes(&mut masters, events).await?;
            let lag = began.elapsed();
            if is_last || lag_told.is_none_or(|at| at.elapsed() >= LAG_INTERVAL) {
                masters.copy_libraries(self.cluster, events).await?;
                if databases.has_grown(self.cluster).await? {
                    return Err(Error::Gap("kvorum has a new database".to_owned()));
                }
                // A restart or a failover of the Redis may have lost what it had acknowledged.
                let now = describe(&mut masters.servers).await?.1;
                if std::mem::replace(&mut history, now) != history {
                    return Err(Error::Gap("the Redis has restarted or failed over".to_owned()));
                }
            }
            if is_last {
                sleep(QUIET_PERIOD.saturating_sub(lag)).await;
                let is_written = databases.catch_up().await?;
                return Ok(if is_written { Ending::StillWritten } else { Ending::Complete });
            }
            if lag_told.is_none_or(|at| at.elapsed() >= LAG_INTERVAL) {
                lag_told = Some(Instant::now());
                events(Event::Lag(lag));
            }
            sleep(POLL).await;
        }
    }

    /// Deletes the keys that a master has in one of the databases and the keyspace lacks.
    async fn prune(
        &self,
        servers: &mut Servers<'_>,
        address: &str,
        (databases, index): (&mut Databases, usize),
        events: Events<'_>,
    ) -> Result<()> {
        let mut cursor = Some(Bytes::from("0"));
        while let Some((from, Database { number, keyspace, .. })) =
            cursor.zip(databases.all.get_mut(index))
        {
            let (next, mut keys) =
                topology::scan(servers.connection(address, *number).await?, &from).await?;
            cursor = Some(next).filter(|next| next != "0");
            keys.retain(|key| key.starts_with(&self.selection.prefix));
            let probes = Vec::from_iter(keys.iter().map(|key| command(&[b"EXISTS", key])));
            let mut missing = Vec::new();
            for (key, count) in keys.into_iter().zip(keyspace.session.pipeline(&probes).await?) {
                // An error means a key that kvorum could not take, and so has not replaced.
                if count.parse::<u8>().is_ok_and(|count| count == 0) {
                    missing.push((key.clone(), command(&[b"TYPE", &key])));
                }
            }
            let mut deletions = Vec::new();
            for ((key, _), name) in missing.iter().zip(servers.by_key(*number, &missing).await?) {
                let name = name.bytes().map_err(refused)?;
                // The same holds for its type.
                if ValueType::named(&name).is_some() {
                    deletions.push((key.clone(), command(&[b"UNLINK", key])));
                }
            }
            for reply in servers.by_key(*number, &deletions).await? {
                reply.ok().map_err(refused)?;
                events(Event::Deleted);
            }
            databases.keep_up().await?;
        }
        Ok(())
    }

    /// Decides for each new database what may be deleted there, and stops if a known one is no longer the same.
    async fn check(&mut self, databases: &mut Databases, events: Events<'_>) -> Result<()> {
        let used = topology::databases_with_keys(self.redis).await?;
        let mut known = self.known.clone();
        for Database { number, keyspace, changes } in &mut databases.all {
            let name = keyspace.info.name.clone();
            if let Some((lineage, _)) = known.get(number) {
                if *lineage == changes.lineage() {
                    continue;
                }
                return Err(Error::Failed(format!(
                    "the keyspace {name} was replaced or recovered, and may have lost data, so the Redis keeps what it has"
                )));
            }
            // Each side would send the other's writes back.
            if keyspace.is_in_import_mode().await? {
                return Err(Error::Failed(format!(
                    "{name} still follows a Redis; finish that import first"
                )));
            }
            // Consent for the databases at the start is none for one that appears later.
            let is_new = !self.known.is_empty();
            if used.contains(number) && !self.may_replace {
                return Err(Error::Failed(format!(
                    "database {number} of the Redis holds keys, and was not changed; add --mirror to replace or delete them"
                )));
            }
            let is_foreign = used.contains(number)
                && self.redis.database.is_none()
                && (is_new || keyspace.count().await? == 0);
            if is_foreign {
                events(Event::Note(&format!(
                    "database {number} of the Redis keeps the keys that {name} lacks, since they may be another \
                     application's; end the URL with /{number} to delete them"
                )));
            }
            known.insert(*number, (changes.lineage(), !is_foreign));
        }
        self.known = known;
        Ok(())
    }
}

fn refused(error: impl std::error::Error) -> Error {
    Error::Failed(format!("the Redis refuses a command: {error}"))
}

/// The format that all masters take, and the ids of their processes.
async fn describe(servers: &mut Servers<'_>) -> Result<(Target, Vec<Option<String>>)> {
    let mut targets = Vec::new();
    let mut run_ids = Vec::new();
    for address in servers.addresses() {
        let info = Info::read(servers.connection(&address, 0).await?).await?;
        let version = |name| {
            let mut numbers = info.get(name)?.split('.').map(str::parse::<u32>);
            numbers.next()?.ok().zip(numbers.next()?.ok())
        };
        if info.get("kvorum_version").is_some() || info.get("role") == Some("slave") {
            return Err(Error::Failed(format!("{address} is not a master of Redis or Valkey")));
        }
        targets.push(match (version("valkey_version"), version("redis_version")) {
            (Some(valkey), _) if valkey >= (9, 0) => Target::Valkey9,
            (None, Some(redis)) if redis >= (7, 4) => Target::Redis7_4,
            (None, Some(redis)) if redis < (7, 0) => {
                return Err(Error::Failed(format!("{address} is older than Redis 7.0")));
            }
            _ => Target::Any,
        });
        run_ids.push(info.get("run_id").map(str::to_owned));
    }
    targets.dedup();
    Ok((if let [target] = *targets { target } else { Target::Any }, run_ids))
}

impl Masters<'_, '_> {
    /// Loads the libraries that are new or changed, and deletes those that it has loaded and that are gone.
    async fn copy_libraries(&mut self, cluster: &Cluster, events: Events<'_>) -> Result<()> {
        let libraries = functions::list(&mut cluster.session()?).await?;
        let gone = self.libraries.keys().filter(|name| !libraries.contains_key(*name));
        let deletions = gone.map(|name| (name, command(&[b"FUNCTION", b"DELETE", name])));
        let new = libraries.iter().filter(|(name, code)| self.libraries.get(*name) != Some(code));
        let loads =
            new.map(|(name, code)| (name, command(&[b"FUNCTION", b"LOAD", b"REPLACE", code])));
        for (name, change) in deletions.chain(loads) {
            for address in self.servers.addresses() {
                let [reply] =
                    self.servers.connection(&address, 0).await?.call([change.clone()]).await?;
                if let Some(error) = reply.error() {
                    events(Event::SkippedLibrary { name, reason: &error.to_string() });
                }
            }
        }
        self.libraries = libraries;
        Ok(())
    }
}

impl Destination for Masters<'_, '_> {
    async fn write(
        &mut self,
        database: &Database,
        keys: Vec<Dumped>,
        are_changes: bool,
        events: Events<'_>,
    ) -> Result<()> {
        let commands = keys.iter().map(|Dumped { key, value, expires_at_ms }| {
            let expiry = expires_at_ms.unwrap_or(0).to_string();
            let command = match value {
                Some(it) => command(&[
                    b"RESTORE",
                    key,
                    expiry.as_bytes(),
                    &it.payload,
                    b"REPLACE",
                    b"ABSTTL",
                ]),
                None => command(&[b"UNLINK", key]),
            };
            (key.clone(), command)
        });
        let replies = self.servers.by_key(database.number, &Vec::from_iter(commands)).await?;
        let keyspace = &database.keyspace.info.name;
        for (Dumped { key, value, .. }, reply) in keys.into_iter().zip(replies) {
            match reply.error() {
                Some(error) if error.concerns_one_key() => {
                    events(Event::SkippedKey { keyspace, key: &key, reason: &error.to_string() });
                }
                Some(error) => {
                    return Err(refused(error));
                }
                None if are_changes => events(Event::Applied(1)),
                None => events(if value.is_some() { Event::Copied } else { Event::Expired }),
            }
            let id = (database.number, key);
            if let Some(loss) =
                value.and_then(|it| it.loss).filter(|_| !self.reported.contains(&id))
            {
                events(loss_event(loss, keyspace, &id.1));
                self.reported.extend((self.reported.len() < MAX_REPORTED).then_some(id));
            }
        }
        Ok(())
    }
}
