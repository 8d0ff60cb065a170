//! The kvorum cluster of an import or export: its keyspaces, Redis ports and time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kvorum_client::{Change, Client, ClientTls, KeyspaceInfo, KeyspaceSettings, Locality, Mode};

use crate::error::{Error, Result};
use crate::link::{Server, command};
use crate::retry::retry;
use crate::session::{Ports, Session};

/// The least timeout of a batch or a page, which have up to a thousand keys.
const MIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the Redis ports may take to tell the time.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// The highest database number that a keyspace can have.
pub(crate) const MAX_DATABASE: u32 = 15;

/// A cluster, reached over gRPC and, for collections, over RESP.
#[derive(Debug)]
pub struct Cluster {
    client: Client,
    locality: Locality,
    ports: Ports,
    keyspaces: Mutex<Vec<KeyspaceInfo>>,
    creates_keyspaces: bool,
    clock: Clock,
    stop: Arc<AtomicBool>,
    finish: Arc<AtomicBool>,
}

/// The connections to one keyspace.
pub(crate) struct Keyspace {
    pub info: KeyspaceInfo,
    pub client: Client,
    pub session: Session,
    pub clock: Clock,
    pub stop: Arc<AtomicBool>,
    /// Keys are written even if their time has passed, since the source may yet renew them.
    keeps_expired: bool,
}

impl Keyspace {
    pub(crate) fn in_import_mode(self) -> Keyspace {
        Keyspace { keeps_expired: true, ..self }
    }

    /// The time up to which keys count as expired.
    pub(crate) fn expiry_ms(&self) -> u64 {
        if self.keeps_expired { 0 } else { self.clock.now_ms() }
    }

    pub(crate) fn is_strong(&self) -> bool {
        self.info.mode == "strong"
    }

    pub(crate) const fn is_sharded(&self) -> bool {
        self.info.partitions > 1
    }

    pub(crate) async fn is_in_import_mode(&mut self) -> Result<bool> {
        let [setting] = self.session.call([command(&[b"CONFIG", b"GET", b"import-mode"])]).await?;
        let [value] = setting.fields(["import-mode"])?;
        Ok(value.bytes().is_ok_and(|value| value == "yes"))
    }

    pub(crate) async fn count(&mut self) -> Result<u64> {
        let [count] = self.session.call([command(&[b"DBSIZE"])]).await?;
        count.parse()
    }

    /// A page of the keys with a prefix, and the cursor of the next. The first cursor is empty.
    pub(crate) async fn scan(
        &self,
        prefix: &Bytes,
        cursor: &str,
    ) -> Result<(Vec<Bytes>, Option<String>)> {
        let (keys, next) = retry(async || Ok(self.client.scan_keys(prefix, cursor).await?)).await?;
        Ok((keys, Some(next).filter(|next| !next.is_empty())))
    }
}

impl Cluster {
    /// Asks the cluster of `client` for its keyspaces and, unless `resp_addresses` names some, for its
    /// Redis ports. `locality` is that of the client's consistency level.
    ///
    /// # Errors
    /// [`Error::Request`] if no node answers.
    pub async fn connect(
        client: Client,
        locality: Locality,
        resp_addresses: Vec<String>,
        resp_tls: Option<ClientTls>,
    ) -> Result<Cluster, Error> {
        let keyspaces = client.keyspaces().await?;
        let addresses =
            if resp_addresses.is_empty() { advertised(&client).await? } else { resp_addresses };
        let credentials = client.options().credentials.clone();
        let ports =
            Ports { addresses, tls: resp_tls, credentials, timeout: client.options().timeout };
        let time = tokio::time::timeout(CLOCK_TIMEOUT, async {
            let [time] = ports.clone().connect(None).await?.call([command(&[b"TIME"])]).await?;
            time.time_ms()
        });
        let clock = Clock::at(time.await.ok().and_then(Result::ok).unwrap_or_else(local_time_ms));
        let keyspaces = Mutex::new(keyspaces);
        let stop = Arc::default();
        let finish = Arc::default();
        Ok(Cluster {
            client,
            locality,
            ports,
            keyspaces,
            creates_keyspaces: true,
            clock,
            stop,
            finish,
        })
    }

    /// The same for a comparison, to which a database without a keyspace is an error.
    #[must_use]
    pub fn without_new_keyspaces(self) -> Cluster {
        Cluster { creates_keyspaces: false, ..self }
    }

    /// Once this is set, following applies what the followed side has then, and ends.
    #[must_use]
    pub fn finish_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.finish)
    }

    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }

    /// A connection for commands that concern no keyspace.
    pub(crate) fn session(&self) -> Result<Session> {
        let name = self.numbered().into_values().next();
        Ok(self.keyspace(name.as_deref().unwrap_or("default"))?.session)
    }

    /// The names of the keyspaces that have a database number.
    pub(crate) fn numbered(&self) -> BTreeMap<u32, String> {
        self.keyspaces().iter().filter_map(|one| Some((one.database?, one.name.clone()))).collect()
    }

    fn keyspaces(&self) -> MutexGuard<'_, Vec<KeyspaceInfo>> {
        self.keyspaces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Once this is set, an import deletes its temporary key and ends with [`Error::Interrupted`].
    #[must_use]
    pub fn stop_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.stop)
    }

    pub(crate) fn keyspace(&self, name: &str) -> Result<Keyspace> {
        let info = self.keyspaces().iter().find(|keyspace| keyspace.name == name).cloned();
        let info = info.ok_or_else(|| Error::Failed(format!("there is no keyspace {name}")))?;
        let mut options = self.client.options().clone();
        (options.keyspace, options.timeout) = (name.to_owned(), options.timeout.max(MIN_TIMEOUT));
        let client = Client::new(options)?.with_locality(self.locality).with_node_deadlines();
        let session = Session::new(self.ports.clone(), info.clone());
        Ok(Keyspace {
            info,
            client,
            session,
            clock: self.clock,
            stop: self.stop_flag(),
            keeps_expired: false,
        })
    }

    /// The keyspace of each database: the one that is named, or that with its number. `advice` says
    /// how to choose one database.
    pub(crate) async fn destinations(
        &self,
        databases: &BTreeSet<u32>,
        keyspace: Option<&str>,
        advice: &str,
    ) -> Result<BTreeMap<u32, String>> {
        if keyspace.is_some() && databases.len() > 1 {
            return Err(Error::Usage(format!(
                "--keyspace takes one database, and the source has {databases:?}; {advice}"
            )));
        }
        let excess: BTreeSet<_> = databases.range(MAX_DATABASE + 1..).collect();
        if keyspace.is_none() && !excess.is_empty() {
            return Err(Error::Failed(format!(
                "the source has the databases {excess:?}, and kvorum has only 0 to {MAX_DATABASE}. \
                 Import one database at a time: {advice}. For each above {MAX_DATABASE}, run \
                 `kvorum keyspace create NAME` and pass --keyspace NAME"
            )));
        }
        let mut destinations = BTreeMap::new();
        for &database in databases {
            let name = match keyspace {
                Some(name) => name.to_owned(),
                None => self.database(database).await?,
            };
            destinations.insert(database, name);
        }
        Ok(destinations)
    }

    /// The name of the keyspace with a database number. One that is missing is created as a write
    /// over RESP would: strong and unsharded.
    async fn database(&self, number: u32) -> Result<String> {
        if let Some(name) = self.numbered().remove(&number) {
            return Ok(name);
        }
        // It may have been created since they were listed.
        self.list_keyspaces().await?;
        match self.numbered().remove(&number) {
            Some(name) => return Ok(name),
            None if self.creates_keyspaces => {}
            None => return Err(Error::Failed(format!("kvorum has no database {number}"))),
        }
        let name = format!("db{number}");
        let mut settings = KeyspaceSettings::default();
        (settings.mode, settings.partitions) = (Some(Mode::Strong), Some(1));
        settings.database = Some(Some(number));
        let created = self.client.apply(&Change::CreateKeyspace(name.clone(), settings)).await;
        created.map_err(|error| {
            Error::Failed(format!(
                "cannot create the keyspace {name} for database {number}: {error}"
            ))
        })?;
        self.list_keyspaces().await.map(|()| name)
    }

    pub(crate) async fn list_keyspaces(&self) -> Result<()> {
        let listed = self.client.keyspaces().await?;
        *self.keyspaces() = listed;
        Ok(())
    }
}

/// The Redis ports of all gateways and nodes; first those of the client's endpoints, last those that
/// are down.
async fn advertised(client: &Client) -> Result<Vec<String>> {
    let mut nodes = client.nodes().await?;
    nodes.extend(client.gateways().await?);
    nodes.retain(|node| !node.resp.is_empty());
    let endpoints = &client.options().endpoints;
    nodes.sort_by_key(|node| (!node.up, !endpoints.iter().any(|one| one.ends_with(&node.grpc))));
    Ok(nodes.into_iter().map(|node| node.resp).collect())
}

/// The cluster's time, by which its keys expire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
    start_ms: u64,
}

impl Clock {
    fn at(start_ms: u64) -> Clock {
        Clock { start: Instant::now(), start_ms }
    }

    /// Milliseconds since 1970.
    pub(crate) fn now_ms(self) -> u64 {
        self.start_ms.saturating_add(millis(self.start.elapsed()))
    }
}

fn local_time_ms() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
