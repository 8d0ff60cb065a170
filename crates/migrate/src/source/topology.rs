//! What a Redis server has: its databases and, in a Redis Cluster, the masters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use bytes::Bytes;
use kvorum_core::SLOTS;

use super::connection::Connection;
use super::url::{Source, address};
use crate::error::{Error, Result};
use crate::link::{Reply, Server, command};

/// How many databases are probed on a server that does not list them.
const MAX_PROBED_DATABASES: u32 = 1024;

/// The servers that hold the source's keys, with their ranges of slots in a cluster.
pub(crate) type Masters = BTreeMap<String, BTreeSet<(u16, u16)>>;

/// Finds the masters. A cluster must serve all slots and migrate none, since a scan misses a key that
/// moves to a master that it has passed.
pub(crate) async fn masters(source: &Source) -> Result<Masters> {
    let known_nodes = || source.known_nodes.lock().unwrap_or_else(PoisonError::into_inner);
    let mut found = masters_known_to(source, address(&source.host, source.port)).await;
    let others = known_nodes().clone();
    for other in others {
        if found.as_ref().is_err_and(Error::is_transient) {
            found = masters_known_to(source, other).await.or(found);
        }
    }
    let masters = found?;
    *known_nodes() =
        masters.iter().filter(|(_, slots)| !slots.is_empty()).map(|(it, _)| it.clone()).collect();
    Ok(masters)
}

/// What identifies a master across failovers. It is zero outside a cluster.
pub(crate) fn first_slot(slots: &BTreeSet<(u16, u16)>) -> u16 {
    slots.first().map_or(0, |(first, _)| *first)
}

/// The address of the present master with this [`first_slot`].
pub(crate) async fn master_of(source: &Source, slot: u16) -> Result<String> {
    let found = masters(source).await?.into_iter().find(|(_, slots)| first_slot(slots) == slot);
    found.map(|(address, _)| address).ok_or_else(|| Error::Failed(format!("slot {slot} has moved")))
}

/// The master that a Sentinel names.
async fn ask_sentinel(source: &Source, seed: &str, link: &mut Connection) -> Result<String> {
    let [services] = link.call([command(&[b"SENTINEL", b"MASTERS"])]).await?;
    let names = required("SENTINEL MASTERS", services)?.list()?.into_iter().map(|service| {
        let [name] = service.fields(["name"])?;
        name.parse()
    });
    let names: Vec<String> = names.collect::<Result<_>>()?;
    let name = match (&source.service, &*names) {
        (Some(name), _) if names.contains(name) => name,
        (None, [only]) => only,
        _ => {
            return Err(Error::Usage(format!(
                "{seed} is a Sentinel of the masters {names:?}; name one with --sentinel-master"
            )));
        }
    };
    let [master] =
        link.call([command(&[b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", name.as_bytes()])]).await?;
    let [host, port] = master.tuple()?;
    Ok(address(&host.parse::<String>()?, port.parse()?))
}

async fn masters_known_to(source: &Source, mut seed: String) -> Result<Masters> {
    let mut link = match source.connect(&seed).await {
        // A Sentinel often has no password, although its masters have one.
        Err(refusal @ Error::Failed(_)) => {
            let mut link = source.connect_anonymously(&seed).await?;
            Info::read(&mut link).await.ok().filter(Info::is_sentinel).ok_or(refusal)?;
            link
        }
        link => link?,
    };
    let mut info = Info::read(&mut link).await?;
    if info.is_sentinel() {
        seed = ask_sentinel(source, &seed, &mut link).await?;
        link = source.connect(&seed).await?;
        info = Info::read(&mut link).await?;
    } else if source.service.is_some() {
        return Err(Error::Usage(format!(
            "--sentinel-master needs a Sentinel, and {seed} is none"
        )));
    }
    let cluster_enabled = info.get("cluster_enabled");
    let [slots] = match cluster_enabled {
        Some("0") => [Reply::default()],
        _ => link.call([command(&[b"CLUSTER", b"SLOTS"])]).await?,
    };
    // The `INFO` of a proxy or a managed service may not say whether it is a cluster.
    let is_unknown_command =
        matches!(slots.error(), Some(Error::Reply { code, .. }) if code == "ERR");
    if cluster_enabled.map_or(is_unknown_command, |enabled| enabled == "0") {
        info.check_complete(&seed)?;
        return Ok([(seed, BTreeSet::new())].into());
    }
    let mut masters = Masters::new();
    let mut served = 0;
    for range in required("CLUSTER SLOTS", slots)?.list()? {
        let [first, last, master] = range.tuple()?;
        let first = first.parse()?;
        let last = last.parse()?;
        let [host, port] = master.tuple()?;
        let host = host.parse::<String>().ok().filter(|host| !host.is_empty());
        let master = address(host.as_ref().unwrap_or(&source.host), port.parse()?);
        masters.entry(master).or_default().insert((first, last));
        served += (first..=last).count();
    }
    if served != usize::from(SLOTS) {
        return Err(Error::Failed(format!("the Redis Cluster serves {served} of {SLOTS} slots")));
    }
    for master in masters.keys() {
        let mut link = source.connect(master).await?;
        Info::read(&mut link).await?.check_complete(master)?;
        let [nodes] = link.call([command(&[b"CLUSTER", b"NODES"])]).await?;
        let nodes: String = required("CLUSTER NODES", nodes)?.parse()?;
        if nodes.contains("->-") || nodes.contains("-<-") {
            return Err(Error::Failed(format!("{master} is migrating slots; import after that")));
        }
    }
    Ok(masters)
}

/// The database that the URL names, or else all that have keys.
pub(crate) async fn all_databases(source: &Source) -> Result<BTreeSet<u32>> {
    let Some(database) = source.database else { return databases_with_keys(source).await };
    for master in masters(source).await?.keys() {
        source.connect_to_database(master, database).await?;
    }
    Ok([database].into())
}

/// Those that have keys on any master, as far as the URL covers them.
pub(crate) async fn databases_with_keys(source: &Source) -> Result<BTreeSet<u32>> {
    let mut found = BTreeSet::new();
    for master in masters(source).await?.keys() {
        let mut link = source.connect_to_database(master, source.database.unwrap_or(0)).await?;
        match source.database {
            Some(database) => found.extend(has_keys(&mut link).await?.then_some(database)),
            None => found.extend(databases(&mut link).await?),
        }
    }
    Ok(found)
}

/// The databases that have keys. If `INFO` lists none, each is probed until `SELECT` fails.
async fn databases(link: &mut Connection) -> Result<BTreeSet<u32>> {
    let mut databases: BTreeSet<u32> = Info::read(link).await?.databases().collect();
    let is_listed = !databases.is_empty();
    if has_keys(link).await? {
        databases.insert(0);
    }
    if is_listed {
        return Ok(databases);
    }
    for database in 1..=MAX_PROBED_DATABASES {
        let [reply] = link.call([command(&[b"SELECT", database.to_string().as_bytes()])]).await?;
        match reply.error() {
            None if has_keys(link).await? => databases.extend([database]),
            None => {}
            Some(Error::Reply { code, .. }) if code == "ERR" => return Ok(databases),
            Some(_) => break,
        }
    }
    let text = "cannot find out which databases the source has; end the URL with /NUMBER";
    Err(Error::Usage(text.to_owned()))
}

async fn has_keys(link: &mut Connection) -> Result<bool> {
    let mut cursor = Bytes::from("0");
    loop {
        let (next, keys) = scan(link, &cursor).await?;
        if !keys.is_empty() || next == "0" {
            return Ok(!keys.is_empty());
        }
        cursor = next;
    }
}

/// The next cursor, and a page of the keys of the selected database.
pub(crate) async fn scan(link: &mut Connection, cursor: &[u8]) -> Result<(Bytes, Vec<Bytes>)> {
    let [page] = link.call([command(&[b"SCAN", cursor, b"COUNT", b"1000"])]).await?;
    let [next, keys] = required("SCAN", page)?.tuple()?;
    Ok((next.bytes()?, keys.list()?.into_iter().map(Reply::bytes).collect::<Result<_>>()?))
}

/// The reply of a command without which nothing can be copied.
pub(crate) fn required(name: &str, reply: Reply) -> Result<Reply> {
    reply.ok().map_err(|error| Error::Failed(format!("the source refuses {name}: {error}")))
}

/// The reply of `INFO`.
#[derive(Default)]
pub(crate) struct Info(String);

impl Info {
    pub(crate) async fn read(link: &mut Connection) -> Result<Info> {
        let [info] = link.call([command(&[b"INFO"])]).await?;
        Info::new(info)
    }

    pub(crate) fn new(reply: Reply) -> Result<Info> {
        Ok(Info(String::from_utf8_lossy(&required("INFO", reply)?.bytes()?).into_owned()))
    }

    fn is_sentinel(&self) -> bool {
        self.get("redis_mode").or(self.get("server_mode")) == Some("sentinel")
    }

    /// Refuses a server that would answer a scan with only some keys, or with stale ones.
    fn check_complete(&self, server: &str) -> Result<()> {
        let problem = if self.get("master_link_status").is_some_and(|status| status != "up") {
            "is a replica that is not in sync with its master; wait for that, or name the master"
        } else if self.get("loading") == Some("1") {
            "is loading its data; import after that"
        } else {
            return Ok(());
        };
        Err(Error::Failed(format!("{server} {problem}")))
    }

    /// The databases that it lists.
    fn databases(&self) -> impl Iterator<Item = u32> {
        self.fields().filter_map(|(name, _)| name.strip_prefix("db")?.parse().ok())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.fields().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }
}
