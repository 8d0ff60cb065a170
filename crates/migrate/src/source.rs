//! Copies the databases of a live Redis, Valkey or Redis Cluster.

mod connection;
mod extra;
mod servers;
pub(crate) mod topology;
mod url;

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;

use crate::cluster::{Clock, Cluster};
use crate::error::{Error, Result};
use crate::fetch::Fetcher;
use crate::functions::{self, Libraries};
use crate::import::{Existing, Importer};
use crate::link::{Server, command};
use crate::sink::Event;

pub(crate) use connection::Connection;
pub use extra::Extra;
pub(crate) use servers::Servers;
pub use url::Source;

/// Clocks that are this close count as equal.
const CLOCK_TOLERANCE_MS: u64 = 1000;
/// The memory of one generation of [`RecentKeys`].
const RECENT_BYTES: usize = 8 << 20;

/// Copies the database that the source names, or else all, each into the keyspace with its number.
/// `keyspace` names another destination for a single database.
///
/// # Errors
/// [`Error`]. The keys that were reported as copied stay.
pub async fn import_redis(
    source: &Source,
    cluster: &Cluster,
    keyspace: Option<&str>,
    (existing, extra): (Existing, Extra),
    events: &mut dyn FnMut(Event<'_>),
) -> Result<(), Error> {
    let masters = topology::masters(source).await?;
    let databases = topology::all_databases(source).await?;
    let mut libraries = Libraries::new();
    for master in masters.keys() {
        libraries.extend(functions::list(&mut source.connect(master).await?).await?);
    }
    let destinations =
        cluster.destinations(&databases, keyspace, "end the URL with /NUMBER").await?;
    let mut had_keys = false;
    for name in destinations.values() {
        let mut keyspace = cluster.keyspace(name)?;
        // Neither question is needed for the import, so a user may lack the permission.
        had_keys |= keyspace.count().await.is_ok_and(|keys| keys > 0);
        if keyspace.is_in_import_mode().await.unwrap_or(false) {
            let text = format!(
                "{name} is in import mode, so its keys do not expire; finish that import, or send it `CONFIG SET import-mode no`"
            );
            if existing != Existing::Compare {
                return Err(Error::Failed(text));
            }
            events(Event::Note(&text));
        }
    }
    functions::load(&libraries, cluster, existing, events).await?;
    let mut is_repeated = existing != Existing::Keep;
    for (&database, name) in &destinations {
        let keyspace = cluster.keyspace(name)?;
        let clock = keyspace.clock;
        let mut importer = Importer::new(keyspace, existing, events);
        for master in masters.keys() {
            let link = source.connect_to_database(master, database).await?;
            copy_database(link, clock, &mut importer).await?;
        }
        importer.flush().await?;
        is_repeated |= importer.has_met_keys();
    }
    if extra == Extra::Report && had_keys && !is_repeated {
        // They may be another application's, as well as the only keys of an earlier pass.
        let text = "kvorum had keys before, none of which the source has; --mirror deletes them";
        events(Event::Note(text));
    } else if extra == Extra::Delete || extra == Extra::Report && is_repeated {
        let mut servers = Servers::open(source).await?;
        for (&database, name) in &destinations {
            let deletes = extra == Extra::Delete;
            extra::prune(&mut servers, database, &mut cluster.keyspace(name)?, deletes, events)
                .await?;
        }
        // The source may have lost the last key of a database, or never have used it. Which it was is for
        // the operator to say, by naming it in the URL.
        let mut others = cluster.numbered();
        others.retain(|number, _| source.database.is_none() && !databases.contains(number));
        if let Some(name) = keyspace {
            others =
                if databases.is_empty() { [(0, name.to_owned())].into() } else { BTreeMap::new() };
        }
        if extra == Extra::Delete || existing == Existing::Compare || databases.is_empty() {
            for (number, name) in others {
                let mut other = cluster.keyspace(&name)?;
                if extra::has_data(&other).await? {
                    let keys = other.count().await?;
                    events(Event::ExtraDatabase { keyspace: &name, number, keys });
                }
            }
        }
    }
    if topology::masters(source).await? != masters {
        let text = "slots of the Redis Cluster have moved meanwhile, so keys may be missing";
        return Err(Error::Failed(text.to_owned()));
    }
    Ok(())
}

async fn copy_database(
    mut link: Connection,
    clock: Clock,
    importer: &mut Importer<'_>,
) -> Result<()> {
    let [time, expiry, field_ttl, member_ttl] = link
        .call([
            command(&[b"TIME"]),
            command(&[b"PEXPIRETIME", b"kvorum"]),
            command(&[b"HPTTL", b"kvorum", b"FIELDS", b"1", b"kvorum"]),
            command(&[b"SPTTL", b"kvorum", b"MEMBERS", b"1", b"kvorum"]),
        ])
        .await?;
    let clocks_agree =
        time.time_ms().is_ok_and(|ms| ms.abs_diff(clock.now_ms()) <= CLOCK_TOLERANCE_MS);
    let absolute_expiry = clocks_agree && expiry.error().is_none();
    let [field_ttls, member_ttls] = [field_ttl, member_ttl]
        .map(|reply| !matches!(reply.error(), Some(Error::Reply { code, .. }) if code == "ERR"));
    let mut fetcher = Fetcher { server: link, clock, absolute_expiry, field_ttls, member_ttls };
    let mut cursor = Bytes::from("0");
    let mut recent = RecentKeys::default();
    loop {
        let (next, mut keys) = topology::scan(&mut fetcher.server, &cursor).await?;
        keys.retain(|key| recent.insert(key));
        fetcher.copy(&keys, importer).await?;
        cursor = next;
        if cursor == "0" {
            return Ok(());
        }
    }
}

/// The keys that a scan returned last. It repeats keys when the server's table shrinks, from the
/// buckets just before the cursor.
#[derive(Default)]
struct RecentKeys {
    newer: HashSet<Bytes>,
    older: HashSet<Bytes>,
    bytes: usize,
}

impl RecentKeys {
    /// Returns whether the key is new.
    fn insert(&mut self, key: &Bytes) -> bool {
        if self.bytes > RECENT_BYTES {
            (self.older, self.bytes) = (std::mem::take(&mut self.newer), 0);
        }
        self.bytes += key.len() + 2 * size_of::<Bytes>();
        !self.older.contains(key) && self.newer.insert(key.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_keys_are_recognised_in_bounded_memory() {
        let mut recent = RecentKeys::default();
        let key = |n: usize| Bytes::from(format!("{n:4000}"));
        for n in 0..10_000 {
            assert!(recent.insert(&key(n)));
            assert!(!recent.insert(&key(n.saturating_sub(500))));
        }
        assert!((recent.newer.len() + recent.older.len()) * 4000 <= 2 * RECENT_BYTES);
    }
}
