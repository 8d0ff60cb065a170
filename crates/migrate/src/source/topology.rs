//! What a Redis server has: its databases and, in a Redis Cluster, the masters.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::SLOTS;

use super::url::{Source, address};
use crate::error::{Error, Result};
use crate::link::{Link, Reply, Server, command};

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
    if info.get("cluster_enabled") != Some("1") {
        return Ok([(seed, BTreeSet::new())].into());
    }
    let [slots] = link.call([command(&[b"CLUSTER", b"SLOTS"])]).await?;
    let (mut masters, mut served) = (Masters::new(), 0);
    for range in required("CLUSTER SLOTS", slots)?.list()? {
        let [first, last, master] = range.tuple()?;
        let (first, last, [host, port]) = (first.parse()?, last.parse()?, master.tuple()?);
        let host = host.parse::<String>().ok().filter(|host| !host.is_empty());
        let master = address(host.as_ref().unwrap_or(&source.host), port.parse()?);
        masters.entry(master).or_default().insert((first, last));
        served += (first..=last).count();
    }
    if served != usize::from(SLOTS) {
        return Err(Error::Failed(format!("the Redis Cluster serves {served} of {SLOTS} slots")));
    }
    for master in masters.keys() {
        let [nodes] =
            source.connect(master).await?.call([command(&[b"CLUSTER", b"NODES"])]).await?;
        let nodes: String = required("CLUSTER NODES", nodes)?.parse()?;
        if nodes.contains("->-") || nodes.contains("-<-") {
            return Err(Error::Failed(format!("{master} is migrating slots; import after that")));
        }
    }
    Ok(masters)
}

/// The reply of a command without which nothing can be copied.
pub(super) fn required(name: &str, reply: Reply) -> Result<Reply> {
    reply.ok().map_err(|error| Error::Failed(format!("the source refuses {name}: {error}")))
}

/// The reply of `INFO`.
pub(super) struct Info(String);

impl Info {
    pub(super) async fn read(link: &mut Link) -> Result<Info> {
        let [info] = link.call([command(&[b"INFO"])]).await?;
        Ok(Info(String::from_utf8_lossy(&required("INFO", info)?.bytes()?).into_owned()))
    }

    /// The databases that have keys.
    pub(super) fn databases(&self) -> impl Iterator<Item = u32> {
        self.fields().filter_map(|(name, _)| name.strip_prefix("db")?.parse().ok())
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.fields().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }
}
