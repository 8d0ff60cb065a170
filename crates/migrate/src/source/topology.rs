//! What a Redis server has: its databases and, in a Redis Cluster, the masters.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_core::SLOTS;

use super::connection::Connection;
use super::url::{Source, address};
use crate::error::{Error, Result};
use crate::link::{Reply, Server, command};

/// How many databases are probed on a server that does not list them.
const MAX_PROBED_DATABASES: u32 = 1024;

/// The servers that hold the source's keys, with their ranges of slots in a cluster.
pub(super) type Masters = BTreeMap<String, BTreeSet<(u16, u16)>>;

/// Finds the masters. A cluster must serve all slots and migrate none, since a scan misses a key that
/// moves to a master that it has passed.
pub(super) async fn masters(source: &Source) -> Result<Masters> {
    let seed = address(&source.host, source.port);
    let mut link = source.connect(&seed).await?;
    let info = Info::read(&mut link).await?;
    if info.get("redis_mode").or(info.get("server_mode")) == Some("sentinel") {
        return Err(Error::Usage(format!(
            "{seed} is a Sentinel; name the master that it monitors"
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

/// The databases that have keys. If `INFO` lists none, each is probed until `SELECT` fails.
pub(super) async fn databases(link: &mut Connection) -> Result<BTreeSet<u32>> {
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
pub(super) async fn scan(link: &mut Connection, cursor: &[u8]) -> Result<(Bytes, Vec<Bytes>)> {
    let [page] = link.call([command(&[b"SCAN", cursor, b"COUNT", b"1000"])]).await?;
    let [next, keys] = required("SCAN", page)?.tuple()?;
    Ok((next.bytes()?, keys.list()?.into_iter().map(Reply::bytes).collect::<Result<_>>()?))
}

/// The reply of a command without which nothing can be copied.
pub(super) fn required(name: &str, reply: Reply) -> Result<Reply> {
    reply.ok().map_err(|error| Error::Failed(format!("the source refuses {name}: {error}")))
}

/// The reply of `INFO`.
struct Info(String);

impl Info {
    async fn read(link: &mut Connection) -> Result<Info> {
        let [info] = link.call([command(&[b"INFO"])]).await?;
        Ok(Info(String::from_utf8_lossy(&required("INFO", info)?.bytes()?).into_owned()))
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

    fn get(&self, name: &str) -> Option<&str> {
        self.fields().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }
}
