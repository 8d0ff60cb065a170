//! `kvorum keyspace`: the life cycle of keyspaces.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use kvorum_client::{Change, Consistency, KeyspaceInfo, KeyspaceSettings, Mode};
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
  kvorum keyspace create sessions --mode eventual --rf 3 --read-consistency one")]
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
    /// Change the replication factor, default consistency or database number.
    #[command(after_help = "\
Example:
  kvorum keyspace alter orders --rf 5")]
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
    /// The initial number of partitions, a power of two; `split` raises it.
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    /// The default level of reads and, unless it only applies to reads, of writes.
    #[arg(long, short, alias = "default-consistency", value_name = "LEVEL")]
    consistency: Option<Consistency>,
    /// The default level of reads: lease, safe, follower or stale:MILLISECONDS if strong; one,
    /// quorum or all if eventual.
    #[arg(long, value_name = "LEVEL")]
    read_consistency: Option<Consistency>,
    /// The default level of writes in an eventual keyspace: one, quorum or all.
    #[arg(long, value_name = "LEVEL")]
    write_consistency: Option<Consistency>,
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
        Command::Drop { name, flags } => flags.run(&Change::DropKeyspace(name)),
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
        settings.read_consistency = self.read_consistency.or(self.consistency);
        settings.write_consistency =
            self.write_consistency.or(self.consistency.filter(|level| !level.is_of_reads()));
        settings.database = if self.no_database { Some(None) } else { self.database.map(Some) };
        settings
    }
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
        [
            one.name.clone(),
            one.mode.clone(),
            one.replication_factor.to_string(),
            one.partitions.to_string(),
            one.read_consistency.clone(),
            one.write_consistency.clone(),
            one.database.map(|number| number.to_string()).unwrap_or_default(),
        ]
    });
    output::table(["keyspace", "mode", "rf", "partitions", "reads", "writes", "database"], rows)
}
