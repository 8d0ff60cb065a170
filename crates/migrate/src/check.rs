//! Says beforehand whether a live Redis can move into the cluster. It writes to neither.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_core::ValueType;
use kvorum_core::format::NEW_FORMATS_LEVEL;
use kvorum_core::limits::MAX_KEY;

use crate::cluster::{Cluster, MAX_DATABASE};
use crate::error::{Error, Result};
use crate::link::{Reply, Server, command};
use crate::source::topology::{self, Info};
use crate::source::{Connection, Source};

/// The keys that are looked at in each database of each master.
const SAMPLE_KEYS: u64 = 100_000;
/// What the in-memory index takes per record, and the length of key that this includes.
const INDEX_ENTRY_BYTES: u64 = 85;
const SHORT_KEY_BYTES: usize = 22;
/// A collection has about one page per so many bytes that it takes in Redis.
const PAGE_BYTES: u64 = 4096;
/// The log holds garbage until it is compacted.
const DISK_FACTOR: u64 = 2;
/// Commands of operators and of servers among themselves, which no application needs.
const ADMINISTRATIVE: &str = "asking bgrewriteaof cluster debug failover memory migrate module pfdebug \
    psync replconf replicaof restore-asking slaveof sync";
/// Settings that change what applications see, each with its default.
const SETTINGS: [(&str, &str); 3] =
    [("maxmemory", "0"), ("maxmemory-policy", "noeviction"), ("notify-keyspace-events", "")];

/// One result of the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What it means for the move.
    pub verdict: Verdict,
    /// A sentence.
    pub text: String,
}

/// The weight of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing is in the way.
    Ok,
    /// The import works, and something must be done beside it.
    Note,
    /// Data or commands would not arrive.
    Problem,
}

/// What the masters of a source have together.
#[derive(Default)]
struct Survey {
    keys: BTreeMap<u32, u64>,
    sampled: u64,
    index_bytes: u64,
    data_bytes: u64,
    /// The keys that would be skipped, by reason: how many the sample has, and one of them.
    unfit: BTreeMap<String, (u64, Bytes)>,
    commands: BTreeSet<String>,
    notes: BTreeSet<String>,
}

/// Checks the import of a source. `keyspace` names another destination for a single database.
///
/// # Errors
/// [`Error`] if either side cannot be asked.
pub async fn check_redis(
    source: &Source,
    cluster: &Cluster,
    keyspace: Option<&str>,
) -> Result<Vec<Finding>, Error> {
    let mut survey = Survey::default();
    let databases = topology::all_databases(source).await?;
    for master in topology::masters(source).await?.keys() {
        survey.add_server(&mut source.connect(master).await?).await?;
        for &database in &databases {
            survey
                .add_keys(&mut source.connect_to_database(master, database).await?, database)
                .await?;
        }
    }
    let total: u64 = survey.keys.values().sum();
    let mut findings = Vec::new();
    let mut add = |verdict, text| findings.push(Finding { verdict, text });
    let sampled = survey.sampled;
    add(
        Verdict::Ok,
        format!(
            "the source has {total} keys in the databases {databases:?}; {sampled} were examined"
        ),
    );
    for (why, (count, key)) in &survey.unfit {
        let key = key.get(..100).unwrap_or(key).escape_ascii();
        add(
            Verdict::Problem,
            format!("{count} of those would be skipped, such as \"{key}\": {why}"),
        );
    }
    let mut partitions = 1;
    for &database in &databases {
        let name = keyspace.map(str::to_owned).or_else(|| cluster.numbered().remove(&database));
        let Some(name) = name else {
            if database > MAX_DATABASE {
                add(
                    Verdict::Problem,
                    format!("database {database} needs a run of its own with --keyspace"),
                );
            }
            continue;
        };
        let mut keyspace = cluster.keyspace(&name)?;
        partitions = partitions.max(keyspace.info.partitions);
        if !keyspace.is_strong() {
            add(
                Verdict::Problem,
                format!("the keyspace {name} is eventual, so it takes only strings"),
            );
        }
        if keyspace.is_sharded() {
            let text =
                "so scripts, transactions and commands such as RENAME need their keys in one slot";
            add(Verdict::Note, format!("the keyspace {name} is sharded, {text}"));
        }
        if let count @ 1.. = keyspace.count().await? {
            add(
                Verdict::Note,
                format!("the keyspace {name} holds {count} keys, and --follow needs an empty one"),
            );
        }
    }
    for (verdict, text) in survey.room(cluster, partitions).await? {
        add(verdict, text);
    }
    match lacking(&survey.commands, cluster).await?.join(", ") {
        _ if survey.commands.is_empty() => {
            add(Verdict::Note, "the source has no statistics of commands".into());
        }
        none if none.is_empty() => {
            add(Verdict::Ok, "kvorum has every command in the source's statistics".into());
        }
        names => {
            add(Verdict::Problem, format!("clients have sent commands that kvorum lacks: {names}"));
        }
    }
    if cluster.client().cluster_status(false).await?.feature_level < NEW_FORMATS_LEVEL.into() {
        add(Verdict::Note, "--follow needs `kvorum cluster upgrade` first".into());
    }
    survey.notes.into_iter().for_each(|text| add(Verdict::Note, text));
    Ok(findings)
}

impl Survey {
    async fn add_server(&mut self, link: &mut Connection) -> Result<()> {
        let [statistics, users, modules, replication] = link
            .call([
                command(&[b"INFO", b"commandstats"]),
                command(&[b"ACL", b"USERS"]),
                command(&[b"MODULE", b"LIST"]),
                command(&[b"REPLCONF", b"capa", b"eof"]),
            ])
            .await?;
        let statistics = Info::new(statistics).unwrap_or_default();
        // Calls that were only refused show that a command is not relied on.
        let used = statistics.fields().filter(|(_, counts)| !counts.starts_with("calls=0,"));
        self.commands
            .extend(used.filter_map(|(name, _)| Some(name.strip_prefix("cmdstat_")?.to_owned())));
        let users: Result<Vec<String>> =
            users.list().and_then(|users| users.into_iter().map(Reply::parse).collect());
        self.notes.extend(match users.as_deref() {
            Ok([_]) => None,
            Ok(users) => Some(format!(
                "users are not copied; create them with `kvorum user add`: {}",
                users.join(", ")
            )),
            Err(_) => Some("users are not copied, and the source does not list them".to_owned()),
        });
        let names = modules.list().unwrap_or_default().into_iter();
        let names = Vec::from_iter(names.filter_map(|one| {
            let [name] = one.fields(["name"]).ok()?;
            name.parse::<String>().ok().filter(|name| name != "lua")
        }));
        if !names.is_empty() {
            self.notes.insert(format!(
                "kvorum has no modules, and the source has loaded {}",
                names.join(", ")
            ));
        }
        let [probe, user] =
            link.call([command(&[b"PSYNC"]), command(&[b"ACL", b"WHOAMI"])]).await?;
        let user = user.bytes().unwrap_or_default();
        let [dry_run] =
            link.call([command(&[b"ACL", b"DRYRUN", &user, b"PSYNC", b"?", b"-1"])]).await?;
        // Without its arguments, a server that has the command complains about those.
        let errors =
            [replication, probe].into_iter().filter_map(|reply| Some(reply.error()?.to_string()));
        let mut refusals = errors
            .chain(dry_run.parse().ok())
            .filter(|text| text != "OK" && !text.contains("wrong number"));
        if Info::read(link).await?.get("role") == Some("slave") {
            self.notes.insert("the source is a replica, and --follow needs its master".into());
        }
        if self.commands.contains("swapdb") {
            self.notes.insert("clients have sent SWAPDB, which stops --follow".into());
        }
        if let Some(error) = refusals.next() {
            self.notes.insert(format!(
                "the source refuses replication ({error}); use --mirror instead of --follow"
            ));
        }
        for (name, default) in SETTINGS {
            let [setting] = link.call([command(&[b"CONFIG", b"GET", name.as_bytes()])]).await?;
            self.notes.extend(
                match setting.fields([name]).and_then(|[value]| value.parse::<String>()) {
                    Ok(value) if value == default => None,
                    Ok(value) => Some(format!(
                        "settings are not copied; the source has `CONFIG SET {name} {value}`"
                    )),
                    Err(_) => {
                        Some("settings are not copied, and the source does not show them".into())
                    }
                },
            );
        }
        Ok(())
    }

    async fn add_keys(&mut self, link: &mut Connection, database: u32) -> Result<()> {
        let [total] = link.call([command(&[b"DBSIZE"])]).await?;
        let total: u64 = topology::required("DBSIZE", total)?.parse()?;
        let mut sampled = 0_u64;
        let mut index_bytes = 0;
        let mut data_bytes = 0;
        let mut cursor = Bytes::from("0");
        loop {
            let keys;
            (cursor, keys) = topology::scan(link, &cursor).await?;
            let probes = Vec::from_iter(keys.iter().flat_map(|key| crate::fetch::probe(key)));
            let mut replies = link.pipeline(&probes).await?.into_iter();
            for key in keys {
                let name = replies.next().unwrap_or_default().bytes()?;
                let size = replies.next().unwrap_or_default().parse().unwrap_or(key.len() as u64);
                let why = match ValueType::named(&name) {
                    _ if key.len() > MAX_KEY => Some(format!("a key has at most {MAX_KEY} bytes")),
                    None if name != "none" => {
                        Some(format!("kvorum has no type {}", name.escape_ascii()))
                    }
                    _ => None,
                };
                if let Some(why) = why {
                    self.unfit.entry(why).or_insert((0, key.clone())).0 += 1;
                }
                let key_bytes = if key.len() > SHORT_KEY_BYTES { key.len() as u64 } else { 0 };
                index_bytes += key_bytes + INDEX_ENTRY_BYTES * (1 + size / PAGE_BYTES);
                data_bytes += size;
                sampled += 1;
            }
            if cursor == "0" || sampled >= SAMPLE_KEYS {
                break;
            }
        }
        let scale = |bytes: u64| {
            (u128::from(bytes) * u128::from(total) / u128::from(sampled.max(1))) as u64
        };
        self.index_bytes += scale(index_bytes);
        self.data_bytes += scale(data_bytes);
        self.sampled += sampled;
        *self.keys.entry(database).or_default() += total;
        Ok(())
    }

    /// Compares the estimates with the node that answers.
    async fn room(&self, cluster: &Cluster, partitions: u32) -> Result<[(Verdict, String); 2]> {
        let node = cluster.client().status().await?;
        let nodes = cluster.client().nodes().await?.len().max(1) as u64;
        // An unsharded keyspace is whole on each of its replicas.
        let share = |bytes: u64| match partitions {
            1 => bytes,
            _ => bytes / nodes * u64::from(node.replication_factor).min(nodes),
        };
        let compare = |what: &str, needed: u64, free: Option<u64>| {
            let mib = |bytes: u64| bytes.div_ceil(1 << 20);
            let text = format!("a node needs about {} MiB of {what}", mib(needed));
            match free {
                Some(free) => (
                    if needed <= free { Verdict::Ok } else { Verdict::Problem },
                    format!("{text}, and node {} has {} MiB free", node.id, mib(free)),
                ),
                None => (Verdict::Note, text),
            }
        };
        let [info] = cluster.session()?.call([command(&[b"INFO", b"kvorum"])]).await?;
        let disk_room =
            Info::new(info)?.get("disk_free_bytes").and_then(|bytes| bytes.parse().ok());
        let index_room = node.index_limit_bytes.saturating_sub(node.index_bytes);
        let disk = share(DISK_FACTOR * self.data_bytes);
        Ok([
            compare("index", share(self.index_bytes), (node.engine == "log").then_some(index_room)),
            compare("disk", disk, disk_room),
        ])
    }
}

/// Those of the commands that applications may send and the cluster lacks.
async fn lacking(commands: &BTreeSet<String>, cluster: &Cluster) -> Result<Vec<String>> {
    let [known] = cluster.session()?.call([command(&[b"COMMAND", b"LIST"])]).await?;
    let known: BTreeSet<String> =
        known.list()?.into_iter().map(Reply::parse).collect::<Result<_>>()?;
    let is_lacking = |name: &&String| {
        let parent = name.split('|').next();
        !known.contains(&name.to_lowercase())
            && !name.ends_with("|help")
            && !ADMINISTRATIVE.split(' ').any(|other| Some(other) == parent)
    };
    Ok(commands
        .iter()
        .filter(is_lacking)
        .map(|name| name.to_uppercase().replace('|', " "))
        .collect())
}
