//! The keyspaces that belong to a follower, which may empty them for a new snapshot.
//!
//! A keyspace is claimed while it is in import mode and its marker names the source. Both end with a
//! cutover, and import mode also an hour after the follower. So a follower that is started again by mistake
//! does not take a keyspace that applications have moved into.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{Cluster, Keyspace};
use crate::error::{Error, Result};
use crate::link::{Server, command};
use crate::source::{Source, topology};

/// The key of the marker, and the beginning of the keys of checkpoints.
pub(super) const MARKER: &str = "kvorum:import";
/// The marker's second word while the keyspace needs a new snapshot.
const STALE: &str = "stale";
/// It ends that word if the snapshot was not copied whole.
const SKIPS: &str = "+skips";
const ADVICE: &str = "end the URL with /NUMBER";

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
    /// By the source's database.
    claimed: BTreeMap<u32, String>,
    /// The databases that a snapshot will need.
    wanted: BTreeSet<u32>,
    /// The checkpoints describe the contents of the keyspaces.
    is_valid: bool,
    /// Something of the snapshot was skipped.
    has_skips: bool,
}

impl<'a> Claims<'a> {
    /// Finds the claims of an earlier run, and checks that the databases that have keys can be claimed.
    pub(super) async fn open(
        source: &'a Source,
        cluster: &'a Cluster,
        named: Option<&'a str>,
    ) -> Result<Claims<'a>> {
        if named.is_some() && source.database.is_none() {
            let text = "with --follow, --keyspace needs a URL that ends with /NUMBER";
            return Err(Error::Usage(text.to_owned()));
        }
        let wanted = topology::all_databases(source).await?;
        let destinations = cluster.destinations(&wanted, named, ADVICE).await?;
        let mut claims = Claims {
            source,
            cluster,
            named,
            claimed: BTreeMap::new(),
            wanted,
            is_valid: true,
            has_skips: false,
        };
        let candidates =
            if source.database.is_some() { destinations.clone() } else { cluster.numbered() };
        for (database, name) in candidates {
            let mut keyspace = cluster.keyspace(&name)?;
            if let Some(state) = claims.state(&mut keyspace).await? {
                claims.has_skips |= state.ends_with(SKIPS);
                claims.is_valid &= state.trim_end_matches(SKIPS) == lanes(&keyspace);
                claims.claimed.insert(database, name);
            } else if destinations.contains_key(&database) {
                claims.check(&mut keyspace).await?;
            }
        }
        Ok(claims)
    }

    pub(super) const fn has_skips(&self) -> bool {
        self.has_skips
    }

    /// Has later runs report that the copy is not whole.
    pub(super) async fn note_skips(&mut self) -> Result<()> {
        self.has_skips = true;
        self.mark_all().await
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
                    "the import mode of {name} has ended, so its keys may have expired or be in use; to start again, empty it with FLUSHDB"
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
        let found = self.cluster.destinations(&databases, self.named, ADVICE);
        let Some(name) = found.await?.remove(&database) else { return Ok(None) };
        let mut keyspace = self.cluster.keyspace(&name)?;
        self.check(&mut keyspace).await?;
        set_import_mode(&mut keyspace, true).await?;
        self.mark(&mut keyspace).await?;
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
        // The position of the stream needs a place even while the source is empty.
        let home = (self.wanted.is_empty() && self.claimed.is_empty()).then_some(0);
        for database in self.wanted.clone().into_iter().chain(home) {
            self.claim(database).await?;
        }
        (self.is_valid, self.has_skips) = (true, false);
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

    /// Refuses a keyspace that cannot be claimed. No flag overrides that, since a supervisor would repeat it.
    async fn check(&self, keyspace: &mut Keyspace) -> Result<()> {
        let name = keyspace.info.name.clone();
        if !keyspace.is_strong() {
            return Err(Error::Failed(format!(
                "--follow needs strong keyspaces, and {name} is eventual"
            )));
        }
        // An attempt that was cut short may have left its marker.
        if keyspace.count().await? > 0 && self.state(keyspace).await?.is_none() {
            return Err(Error::Failed(format!(
                "the keyspace {name} holds keys, and --follow needs an empty one; nothing was deleted. \
                 If no application uses them, delete them with FLUSHDB"
            )));
        }
        Ok(())
    }

    /// The second word of the marker, if a keyspace is claimed for this source.
    async fn state(&self, keyspace: &mut Keyspace) -> Result<Option<String>> {
        if !keyspace.is_strong() || !keyspace.is_in_import_mode().await? {
            return Ok(None);
        }
        let [marker] = keyspace.session.call([command(&[b"GET", MARKER.as_bytes()])]).await?;
        // It has been flushed, with its marker.
        if marker.is_nil() {
            return Ok((keyspace.count().await? == 0).then(|| STALE.to_owned()));
        }
        let marker: String = marker.parse()?;
        let own = marker.rsplit_once(' ').filter(|(source, _)| *source == self.source.name());
        Ok(own.map(|(_, state)| state.to_owned()))
    }

    fn marker(&self, keyspace: &Keyspace) -> String {
        let state = if self.is_valid { lanes(keyspace) } else { STALE };
        format!("{} {state}{}", self.source.name(), if self.has_skips { SKIPS } else { "" })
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

/// A split changes the lanes, so the marker tells which they were.
const fn lanes(keyspace: &Keyspace) -> &'static str {
    if keyspace.is_sharded() { "sharded" } else { "unsharded" }
}

async fn set_import_mode(keyspace: &mut Keyspace, is_on: bool) -> Result<()> {
    let set = command(&[b"CONFIG", b"SET", b"import-mode", if is_on { b"yes" } else { b"no" }]);
    let [reply] = keyspace.session.call([set]).await?;
    let name = &keyspace.info.name;
    let refused =
        |error| Error::Failed(format!("cannot change the import mode of {name}: {error}"));
    reply.ok().map(drop).map_err(refused)
}
