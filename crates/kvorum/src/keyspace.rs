//! `kvorum keyspace`: the life cycle of keyspaces.

use std::collections::BTreeMap;

use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use kvorum_client::{Change, Consistency, KeyspaceInfo, KeyspaceSettings, Mode};
use kvorum_core::Consistency as Level;
use kvorum_core::Eviction;
use serde_json::json;

use crate::cluster::change::ChangeFlags;
use crate::cluster::text;
use crate::exit::{Exit, Failure, WrongUsage};
use crate::output;
use crate::target::Target;

/// The subcommands of `kvorum keyspace`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a keyspace and wait until it is usable.
    #[command(after_help = "\
Examples:
  kvorum keyspace create orders --database 2
  kvorum keyspace create sessions --mode eventual --rf 3 --read-consistency one
  kvorum keyspace create carts --mode eventual --regions eu=3,us=3 --consistency local_quorum")]
    Create(Options),
    /// List the keyspaces.
    #[command(after_help = "\
Example:
  kvorum keyspace list")]
    List(Target),
    /// Show the settings and partitions of a keyspace.
    #[command(after_help = "\
Example:
  kvorum keyspace show default")]
    Show {
        /// The keyspace.
        name: String,
        #[command(flatten)]
        target: Target,
    },
    /// Change the replication factor, regions, consistency, cache policy or database number.
    #[command(after_help = "\
Examples:
  kvorum keyspace alter orders --rf 5
  kvorum keyspace alter orders --leader-region eu")]
    Alter(Options),
    /// Split a keyspace online. Its transactions are then limited to one slot.
    #[command(after_help = "\
Example:
  kvorum keyspace split default --partitions 16 --yes")]
    Split {
        /// The keyspace.
        name: String,
        /// The new number of partitions, a power of two.
        #[arg(long, value_name = "N")]
        partitions: u32,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Delete a keyspace and all its keys.
    #[command(after_help = "\
Example:
  kvorum keyspace drop sessions")]
    Drop {
        /// The keyspace.
        name: String,
        /// Drop it even if unreachable replicas may go on acknowledging writes.
        #[arg(long)]
        accept_data_loss: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

/// Options of `create` and `alter`.
#[derive(Args, Debug)]
pub struct Options {
    /// The keyspace.
    name: String,
    /// The replication mode; strong by default. It cannot be altered.
    #[arg(long, value_parser = mode_parser())]
    mode: Option<Mode>,
    /// Replicas per key.
    #[arg(long, visible_alias = "rf", value_name = "N")]
    replication_factor: Option<u32>,
    /// Replicas per key in each region, instead of a replication factor.
    #[arg(long, value_name = "REGION=N,...", value_parser = parse_regions)]
    regions: Option<BTreeMap<String, u32>>,
    /// Spread the replicas over all regions, which is the default.
    #[arg(long, conflicts_with = "regions")]
    no_regions: bool,
    /// The region that leads a strong keyspace while it can.
    #[arg(long, value_name = "REGION", value_parser = NonEmptyStringValueParser::new())]
    leader_region: Option<String>,
    /// Prefer no region for the leaders, which is the default.
    #[arg(long, conflicts_with = "leader_region")]
    no_leader_region: bool,
    /// The size limit of a strong keyspace, such as 2GiB; 0 for none, which is the default.
    #[arg(long, visible_alias = "maxmemory", value_name = "SIZE", value_parser = parse_size)]
    max_size: Option<u64>,
    /// What happens at the limit: noeviction (the default) refuses writes; allkeys-lru, allkeys-lfu,
    /// volatile-ttl and Redis's other policies delete keys.
    #[arg(long, visible_alias = "maxmemory-policy", value_name = "POLICY")]
    eviction: Option<Eviction>,
    /// The initial number of partitions, a power of two; `split` raises it.
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    /// The default level of reads and, unless it only applies to reads, of writes.
    #[arg(long, short, alias = "default-consistency", value_name = "LEVEL")]
    consistency: Option<Level>,
    /// The default level of reads: lease, safe, follower or stale:MILLISECONDS if strong; one,
    /// quorum, all, local_one or local_quorum if eventual.
    #[arg(long, value_name = "LEVEL")]
    read_consistency: Option<Level>,
    /// The default level of writes in an eventual keyspace: one, quorum, all, local_one or
    /// local_quorum.
    #[arg(long, value_name = "LEVEL")]
    write_consistency: Option<Level>,
    /// The Redis database number, for SELECT.
    #[arg(long, visible_alias = "db", value_name = "N")]
    database: Option<u32>,
    /// Leave the keyspace without a database number.
    #[arg(long, conflicts_with = "database")]
    no_database: bool,
    #[command(flatten)]
    flags: ChangeFlags,
}

/// Runs `kvorum keyspace`.
///
/// # Errors
/// If the command is refused or the cluster does not answer.
pub fn run(command: Command) -> anyhow::Result<Exit> {
    match command {
        Command::Create(options) => {
            options.flags.run(&Change::CreateKeyspace(options.name.clone(), options.settings()))
        }
        Command::Alter(options) if options.settings() == KeyspaceSettings::default() => {
            Err(WrongUsage("name a setting to change, such as --rf".to_owned()).into())
        }
        Command::Alter(options) => {
            options.flags.run(&Change::AlterKeyspace(options.name.clone(), options.settings()))
        }
        Command::Split { name, partitions, flags } => {
            flags.run(&Change::SplitKeyspace(name, partitions))
        }
        Command::Drop { name, accept_data_loss: false, flags } => {
            flags.run(&Change::DropKeyspace(name))
        }
        Command::Drop { name, accept_data_loss: true, flags } => {
            flags.run(&Change::DropKeyspaceAcceptingDataLoss(name))
        }
        Command::List(target) => list(&target),
        Command::Show { name, target } => show(&name, &target),
    }
}

impl Options {
    fn settings(&self) -> KeyspaceSettings {
        let mut settings = KeyspaceSettings::default();
        settings.mode = self.mode;
        settings.replication_factor = self.replication_factor;
        settings.partitions = self.partitions;
        settings.max_size = self.max_size;
        settings.eviction = self.eviction.map(|eviction| eviction.name().to_owned());
        let split = |level: Option<Level>| {
            let (consistency, locality) = level.map(Consistency::with_locality).unzip();
            (consistency, locality.unwrap_or_default())
        };
        (settings.read_consistency, settings.read_locality) =
            split(self.read_consistency.or(self.consistency));
        (settings.write_consistency, settings.write_locality) =
            split(self.write_consistency.or(self.consistency.filter(|level| !level.is_of_reads())));
        settings.regions = self.no_regions.then(BTreeMap::new).or_else(|| self.regions.clone());
        settings.leader_region =
            if self.no_leader_region { Some(None) } else { self.leader_region.clone().map(Some) };
        settings.database = if self.no_database { Some(None) } else { self.database.map(Some) };
        settings
    }
}

/// Reads `eu=3,us=3`; a colon may stand for the equals sign.
fn parse_regions(text: &str) -> Result<BTreeMap<String, u32>, String> {
    let mut regions = BTreeMap::new();
    for entry in text.split(',') {
        let parsed = entry
            .split_once(['=', ':'])
            .and_then(|(name, count)| Some((name.trim(), count.trim().parse().ok()?)));
        let Some((name, count)) = parsed.filter(|(name, _)| !name.is_empty()) else {
            return Err(format!("{entry:?} is not REGION=N; write, for example, eu=3,us=3"));
        };
        if regions.insert(name.to_owned(), count).is_some() {
            return Err(format!("region {name:?} is listed twice"));
        }
    }
    Ok(regions)
}

fn parse_size(text: &str) -> Result<u64, String> {
    kvorum_server::config::bytes(text, 0, 1 << 60)
}

fn mode_parser() -> impl TypedValueParser<Value = Mode> {
    PossibleValuesParser::new(["strong", "eventual"])
        .map(|mode| if mode == "strong" { Mode::Strong } else { Mode::Eventual })
}

fn list(target: &Target) -> anyhow::Result<Exit> {
    let (client, runtime) = target.connect()?;
    let keyspaces = runtime.block_on(client.keyspaces()).map_err(Failure::from)?;
    output::print(target.output, &table(&keyspaces), &json!({ "keyspaces": keyspaces }))?;
    Ok(Exit::Ok)
}

fn show(name: &str, target: &Target) -> anyhow::Result<Exit> {
    let (client, runtime) = target.connect()?;
    let keyspaces = runtime.block_on(client.keyspaces()).map_err(Failure::from)?;
    let Some(keyspace) = keyspaces.into_iter().find(|one| one.name == name) else {
        anyhow::bail!("there is no keyspace {name:?}");
    };
    let partitions = runtime.block_on(client.layout(name)).map_err(Failure::from)?;
    let mut document = json!(keyspace);
    if let Some(fields) = document.as_object_mut() {
        fields.insert("layout".to_owned(), json!(partitions));
    }
    let text = format!("{}\n\n{}", table(&[keyspace]), text::layout(&partitions));
    output::print(target.output, &text, &document)?;
    Ok(Exit::Ok)
}

fn table(keyspaces: &[KeyspaceInfo]) -> String {
    let rows = keyspaces.iter().map(|one| {
        let mut replication = one.replication_factor.to_string();
        if !one.regions.is_empty() {
            let list: Vec<_> = one.regions.iter().map(|(name, n)| format!("{name}={n}")).collect();
            replication = list.join(",");
        }
        let leader = one.leader_region.as_ref().map(|region| format!(", led from {region}"));
        let limit = one.max_size.map(|bytes| format!(", up to {}", output::size(bytes)));
        let eviction = one.eviction.as_ref().map(|policy| format!(", {policy}"));
        [
            one.name.clone(),
            [Some(one.mode.clone()), leader, limit, eviction].into_iter().flatten().collect(),
            replication,
            one.partitions.to_string(),
            one.read_consistency.clone(),
            one.write_consistency.clone(),
            one.database.map(|number| number.to_string()).unwrap_or_default(),
        ]
    });
    output::table(["keyspace", "mode", "rf", "partitions", "reads", "writes", "database"], rows)
}
