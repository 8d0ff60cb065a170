//! Administrative commands as clients specify them, and their validation.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_control::{Command, KeyspaceSpec};
use kvorum_core::layout::Placement;
use kvorum_core::{Consistency, Error, Mode, NodeId, Outcome};

/// An unvalidated [`Command`]. It displays as its audit log entry.
#[derive(Debug)]
pub enum Change {
    Drain(u32),
    Undrain(u32),
    Remove(u32),
    Replace(u32, Option<u32>),
    Rebalance,
    Upgrade,
    Recover { accept_data_loss: bool, keep: Vec<u32> },
    CreateKeyspace(String, KeyspaceSettings),
    AlterKeyspace(String, KeyspaceSettings),
    SplitKeyspace(String, u32),
    DropKeyspace { name: String, accept_data_loss: bool },
}

/// An unvalidated [`KeyspaceSpec`].
#[derive(Debug)]
pub struct KeyspaceSettings {
    pub mode: Option<String>,
    pub replication_factor: Option<u32>,
    pub partitions: Option<u32>,
    pub read_consistency: Option<String>,
    pub write_consistency: Option<String>,
    pub database: Option<Option<u32>>,
    pub regions: Option<BTreeMap<String, u32>>,
    pub leader_region: Option<Option<String>>,
    pub max_size: Option<u64>,
    pub eviction: Option<String>,
}

impl Change {
    pub(super) fn validate(self, dry_run: bool) -> Outcome<Command> {
        Ok(match self {
            Change::Drain(node) => Command::Drain(node_id(node)?),
            Change::Undrain(node) => Command::Undrain(node_id(node)?),
            Change::Remove(node) => Command::Remove(node_id(node)?),
            Change::Replace(old, new) => {
                Command::Replace(node_id(old)?, new.map(node_id).transpose()?)
            }
            Change::Rebalance => Command::Rebalance,
            Change::Upgrade => Command::Upgrade,
            Change::Recover { accept_data_loss, keep } if accept_data_loss || dry_run => {
                Command::Recover { keep: keep.into_iter().map(node_id).collect::<Outcome<_>>()? }
            }
            Change::Recover { .. } => {
                let text = "recovery can lose acknowledged writes and needs accept_data_loss";
                return Err(Error::invalid(text));
            }
            Change::CreateKeyspace(name, settings) => {
                Command::CreateKeyspace(bounded("name", name)?, settings.validate()?)
            }
            Change::AlterKeyspace(name, settings) => {
                Command::AlterKeyspace(bounded("name", name)?, settings.validate()?)
            }
            Change::SplitKeyspace(name, count) => {
                Command::SplitKeyspace(bounded("name", name)?, narrow("partitions", count)?)
            }
            Change::DropKeyspace { name, accept_data_loss } => {
                accepting(accept_data_loss, Command::DropKeyspace(bounded("name", name)?))
            }
        })
    }
}

impl KeyspaceSettings {
    pub(super) fn validate(self) -> Outcome<KeyspaceSpec> {
        let mode = |text| match bounded("mode", text)?.to_ascii_lowercase().as_str() {
            "strong" => Ok(Mode::Strong),
            "eventual" => Ok(Mode::Eventual),
            other => Err(Error::invalid(format!("mode is {other:?}, not strong or eventual"))),
        };
        let level = |text| {
            let text = bounded("consistency", text)?;
            text.parse::<Consistency>()
                .map_err(|error| Error::invalid(format!("{text:?}: {error}")))
        };
        let database = |number: Option<u32>| number.map(|n| narrow("database", n)).transpose();
        let leader = |name: Option<String>| {
            name.filter(|name| !name.is_empty()).map(|name| bounded("region", name)).transpose()
        };
        Ok(KeyspaceSpec {
            regions: self.regions.map(replicas_by_region).transpose()?,
            leader_region: self.leader_region.map(leader).transpose()?,
            max_size: self.max_size,
            eviction: self.eviction.as_deref().map(str::parse).transpose()?,
            mode: self.mode.map(mode).transpose()?,
            replication: self
                .replication_factor
                .map(|n| narrow("replication_factor", n))
                .transpose()?,
            partitions: self.partitions.map(|n| narrow("partitions", n)).transpose()?,
            read: self.read_consistency.map(level).transpose()?,
            write: self.write_consistency.map(level).transpose()?,
            database: self.database.map(database).transpose()?,
        })
    }
}

fn replicas_by_region(regions: BTreeMap<String, u32>) -> Outcome<BTreeMap<String, u8>> {
    if regions.len() > Placement::MAX_REPLICAS {
        let text = format!("a keyspace has at most {} regions", Placement::MAX_REPLICAS);
        return Err(Error::invalid(text));
    }
    let entry = |(name, count)| Ok((bounded("region", name)?, narrow("a region's factor", count)?));
    regions.into_iter().map(entry).collect()
}

/// The command, with or without the operator's consent to skip replicas that cannot be sealed.
pub(super) fn accepting(data_loss: bool, command: Command) -> Command {
    if data_loss { Command::AcceptDataLoss(Box::new(command)) } else { command }
}

/// That consent in the audit log.
pub(super) const fn acceptance(data_loss: bool) -> &'static str {
    if data_loss { " accept_data_loss=true" } else { "" }
}

pub(super) fn node_id(id: u32) -> Outcome<NodeId> {
    NodeId::new(id).ok_or_else(|| Error::invalid(format!("there is no node {id}")))
}

fn narrow<T: TryFrom<u32>>(setting: &str, value: u32) -> Outcome<T> {
    T::try_from(value).map_err(|_| Error::invalid(format!("{setting} is too large: {value}")))
}

/// Errors quote their input, and gRPC carries them in a header of limited size.
pub(super) fn bounded(setting: &str, text: String) -> Outcome<String> {
    match text.len() {
        0..=512 => Ok(text),
        length => Err(Error::invalid(format!("{setting} is too long: {length} bytes"))),
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Drain(node) => write!(f, "drain node {node}"),
            Change::Undrain(node) => write!(f, "undrain node {node}"),
            Change::Remove(node) => write!(f, "remove node {node}"),
            Change::Replace(old, None) => write!(f, "replace node {old}"),
            Change::Replace(old, Some(new)) => write!(f, "replace node {old} with node {new}"),
            Change::Rebalance => f.write_str("rebalance"),
            Change::Upgrade => f.write_str("upgrade"),
            Change::Recover { .. } => f.write_str("recover"),
            Change::CreateKeyspace(name, settings) => {
                write!(f, "create keyspace {name:.64}{settings}")
            }
            Change::AlterKeyspace(name, settings) => {
                write!(f, "alter keyspace {name:.64}{settings}")
            }
            Change::SplitKeyspace(name, count) => {
                write!(f, "split keyspace {name:.64} partitions={count}")
            }
            Change::DropKeyspace { name, accept_data_loss } => {
                write!(f, "drop keyspace {name:.64}{}", acceptance(*accept_data_loss))
            }
        }
    }
}

impl fmt::Display for KeyspaceSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |number: Option<u32>| number.map(|number| number.to_string());
        for (name, value) in [
            ("mode", &self.mode),
            ("rf", &number(self.replication_factor)),
            ("partitions", &number(self.partitions)),
            ("read", &self.read_consistency),
            ("write", &self.write_consistency),
            ("max_size", &self.max_size.map(|bytes| bytes.to_string())),
            ("eviction", &self.eviction),
            ("database", &self.database.map(|it| number(it).unwrap_or_else(|| "none".to_owned()))),
        ] {
            if let Some(value) = value {
                write!(f, " {name}={value:.16}")?;
            }
        }
        if let Some(regions) = &self.regions {
            let shown = regions.iter().take(Placement::MAX_REPLICAS);
            let list: Vec<_> = shown.map(|(name, count)| format!("{name:.64}={count}")).collect();
            write!(
                f,
                " regions={}",
                if list.is_empty() { "none".to_owned() } else { list.join(",") }
            )?;
        }
        if let Some(leader) = &self.leader_region {
            let name = leader.as_deref().filter(|name| !name.is_empty());
            write!(f, " leader_region={:.64}", name.unwrap_or("none"))?;
        }
        Ok(())
    }
}
