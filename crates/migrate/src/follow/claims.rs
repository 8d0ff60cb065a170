//! The keyspaces that belong to a follower, which may empty them for a new snapshot.
//!
//! A keyspace is claimed while it is in import mode and its marker names the source. Both end with a
//! cutover, and import mode also an hour after the follower. So a follower that is started again by mistake
//! does not take a keyspace that applications have moved into.

use std::collections::BTreeMap;

use crate::cluster::{Cluster, Keyspace};
use crate::error::{Error, Result};
use crate::link::{Server, command};
use crate::source::{Source, topology};

/// The key of the marker, and the beginning of the keys of checkpoints.
pub(super) const MARKER: &str = "kvorum:import";
/// The marker's second word while the keyspace needs a new snapshot.
const STALE: &str = "stale";

/// Whether a key is a follower's own.
pub(crate) fn is_own_key(key: &[u8]) -> bool {
    key.strip_prefix(MARKER.as_bytes())
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(b":{"))
}

pub(super) struct Claims<'a> {
    source: &'a Source,
    cluster: &'a Cluster,
    /// The destination of the database in the URL.
    named: Option<&'a str>,
    mirror: bool,
    /// By the source's database.
    claimed: BTreeMap<u32, String>,
    /// Their checkpoints describe their contents.
    is_valid: bool,
}

impl<'a> Claims<'a> {
    /// Finds the claims of an earlier run, and claims the destinations of the databases that have keys.
    pub(super) async fn open(
        source: &'a Source,
        cluster: &'a Cluster,
        named: Option<&'a str>,
        mirror: bool,
    ) -> Result<Claims<'a>> {
        if named.is_some() && source.database.is_none() {
            let text = "with --follow, --keyspace needs a URL that ends with /NUMBER";
            return Err(Error::Usage(text.to_owned()));
        }
        let mut claims =
            Claims { source, cluster, named, mirror, claimed: BTreeMap::new(), is_valid: true };
        let mut databases = topology::all_databases(source).await?;
        let advice = "end the URL with /NUMBER";
        let mut wanted = cluster.destinations(&databases, named, advice).await?;
        let candidates =
            if source.database.is_some() { wanted.clone() } else { cluster.numbered() };
        for (database, name) in candidates {
            let mut keyspace = cluster.keyspace(&name)?;
            if let Some(marker) = claims.own_marker(&mut keyspace).await? {
                claims.is_valid &= marker == claims.marker(&keyspace);
                claims.claimed.insert(database, name);
            }
        }
        // The position of the stream needs a place even while the source is empty.
        if wanted.is_empty() && claims.claimed.is_empty() {
            databases.insert(0);
            wanted = cluster.destinations(&databases, named, advice).await?;
        }
        wanted.retain(|database, _| !claims.claimed.contains_key(database));
        // Nothing is changed unless all can be claimed.
        for name in wanted.values() {
            claims.check(&mut cluster.keyspace(name)?).await?;
        }
        // A database that is new to the claims may have had one, and lost it with its keys.
        if !wanted.is_empty() && claims.has_lost_keys(&wanted).await? {
            claims.invalidate().await?;
        }
        for database in wanted.into_keys() {
            claims.claim(database).await?;
        }
        Ok(claims)
    }

    pub(super) const fn is_valid(&self) -> bool {
        self.is_valid
    }

    pub(super) fn databases(&self) -> Vec<u32> {
        self.claimed.keys().copied().collect()
    }

    /// Extends import mode, unless it has ended meanwhile.
    pub(super) async fn renew(&self) -> Result<()> {
        for name in self.claimed.values() {
            let mut keyspace = self.cluster.keyspace(name)?;
            if !keyspace.is_in_import_mode().await? {
                return Err(Error::Failed(format!(
                    "the import mode of {name} has ended, so its keys may have expired or be in use; add --mirror to start again"
                )));
            }
            set_import_mode(&mut keyspace, true).await?;
        }
        Ok(())
    }

    /// The keyspace of a database, unless that is not followed.
    pub(super) async fn claim(&mut self, database: u32) -> Result<Option<String>> {
        if self.source.database.is_some_and(|only| only != database) {
            return Ok(None);
        }
        if let Some(name) = self.claimed.get(&database) {
            return Ok(Some(name.clone()));
        }
        let databases = [database].into();
        let found = self.cluster.destinations(&databases, self.named, "end the URL with /NUMBER");
        let Some(name) = found.await?.remove(&database) else { return Ok(None) };
        let mut keyspace = self.cluster.keyspace(&name)?;
        let has_keys = self.check(&mut keyspace).await?;
        set_import_mode(&mut keyspace, true).await?;
        if has_keys {
            self.flush(&mut keyspace).await?;
        } else {
            self.mark(&mut keyspace).await?;
        }
        self.claimed.insert(database, name.clone());
        Ok(Some(name))
    }

    /// Deletes the keys of a claimed keyspace.
    pub(super) async fn flush(&self, keyspace: &mut Keyspace) -> Result<()> {
        let [flushed] = keyspace.session.call([command(&[b"FLUSHDB"])]).await?;
        flushed.ok()?;
        self.mark(keyspace).await
    }

    /// Has the next run start with a snapshot.
    pub(super) async fn invalidate(&mut self) -> Result<()> {
        self.is_valid = false;
        self.mark_all().await
    }

    /// Makes room for a snapshot.
    pub(super) async fn empty(&mut self) -> Result<()> {
        self.renew().await?;
        // After a crash in between, the checkpoints of one keyspace must not speak for another.
        self.invalidate().await?;
        for name in self.claimed.values() {
            self.flush(&mut self.cluster.keyspace(name)?).await?;
        }
        self.is_valid = true;
        self.mark_all().await
    }

    /// Hands the keyspaces over to the applications.
    pub(super) async fn release(&mut self) -> Result<()> {
        for name in std::mem::take(&mut self.claimed).into_values() {
            let mut keyspace = self.cluster.keyspace(&name)?;
            set_import_mode(&mut keyspace, false).await?;
            let [deleted] = keyspace.session.call([command(&[b"DEL", MARKER.as_bytes()])]).await?;
            deleted.ok()?;
        }
        Ok(())
    }

    /// Refuses a keyspace that cannot be claimed, and else returns whether it has keys.
    async fn check(&self, keyspace: &mut Keyspace) -> Result<bool> {
        let name = keyspace.info.name.clone();
        if !keyspace.is_strong() {
            return Err(Error::Failed(format!(
                "--follow needs strong keyspaces, and {name} is eventual"
            )));
        }
        let has_keys = keyspace.count().await? > 0;
        // An attempt that was cut short may have left its marker.
        if has_keys && !self.mirror && self.own_marker(keyspace).await?.is_none() {
            return Err(Error::Failed(format!(
                "the keyspace {name} holds keys, and --follow makes it a copy of the source; add \
                 --mirror to delete them. Nothing was deleted"
            )));
        }
        Ok(has_keys)
    }

    /// Whether claiming one of these would delete keys, which a continued stream would not bring back.
    async fn has_lost_keys(&self, wanted: &BTreeMap<u32, String>) -> Result<bool> {
        for name in wanted.values() {
            if self.cluster.keyspace(name)?.count().await? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The marker of a keyspace that is claimed for this source.
    async fn own_marker(&self, keyspace: &mut Keyspace) -> Result<Option<String>> {
        if !keyspace.is_strong() || !keyspace.is_in_import_mode().await? {
            return Ok(None);
        }
        let [marker] = keyspace.session.call([command(&[b"GET", MARKER.as_bytes()])]).await?;
        let is_own = |marker: &String| {
            marker.rsplit_once(' ').is_some_and(|(source, _)| source == self.source.name())
        };
        Ok(marker.parse().ok().filter(is_own))
    }

    /// A split changes the lanes, so the marker tells which they were.
    fn marker(&self, keyspace: &Keyspace) -> String {
        let lanes = if keyspace.is_sharded() { "sharded" } else { "unsharded" };
        format!("{} {}", self.source.name(), if self.is_valid { lanes } else { STALE })
    }

    async fn mark(&self, keyspace: &mut Keyspace) -> Result<()> {
        let set = command(&[b"SET", MARKER.as_bytes(), self.marker(keyspace).as_bytes()]);
        let [reply] = keyspace.session.call([set]).await?;
        reply.ok().map(drop)
    }

    async fn mark_all(&self) -> Result<()> {
        for name in self.claimed.values() {
            self.mark(&mut self.cluster.keyspace(name)?).await?;
        }
        Ok(())
    }
}

async fn set_import_mode(keyspace: &mut Keyspace, is_on: bool) -> Result<()> {
    let set = command(&[b"CONFIG", b"SET", b"import-mode", if is_on { b"yes" } else { b"no" }]);
    let [reply] = keyspace.session.call([set]).await?;
    let name = &keyspace.info.name;
    let refused =
        |error| Error::Failed(format!("cannot change the import mode of {name}: {error}"));
    reply.ok().map(drop).map_err(refused)
}
