//! `kvorum repair quarantine`: records older than the GC horizon that arrived late or were found on
//! a stale disk. The commands cover the quarantines of all nodes.

mod listing;

use clap::{Args, Subcommand};
use kvorum_client::{Client, Error, Quarantined, Version};
use kvorum_core::counted;
use serde_json::json;

use self::listing::{Listing, document, list, text};
use crate::exit::{Exit, Failure};
use crate::nodes;
use crate::output::{self, Format, insert_bytes};
use crate::target::Target;

/// Subcommands of `kvorum repair quarantine`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the records in version order.
    List(ListOptions),
    /// Show a record with its value.
    Show(ShowOptions),
    /// Write a record again, as a new write, and drop it from quarantine.
    Restore(RestoreOptions),
    /// Drop records permanently.
    Drop(DropOptions),
}

/// Options of `kvorum repair quarantine list`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum repair quarantine list
  kvorum repair quarantine list --limit 1000 --output json

Exit code 0 if every node answers, 3 otherwise.")]
pub struct ListOptions {
    /// Maximum number of records.
    #[arg(long, value_name = "N", default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// Start at this version, to continue a previous listing.
    #[arg(long, value_name = "VERSION")]
    from: Option<Version>,
    #[command(flatten)]
    target: Target,
}

/// Options of `kvorum repair quarantine show`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum repair quarantine show 018f3a2b4c5d0000-00001001
  kvorum repair quarantine show 018f3a2b4c5d0000-00001001 --raw > value")]
pub struct ShowOptions {
    /// Record version, as shown by `list`.
    version: Version,
    /// Print the exact bytes of the value, without a trailing newline.
    #[arg(long, conflicts_with = "output")]
    raw: bool,
    #[command(flatten)]
    target: Target,
}

/// Options of `kvorum repair quarantine restore`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  kvorum repair quarantine restore 018f3a2b4c5d0000-00001001

The record gets a new version. Restoring a tombstone deletes the key again.")]
pub struct RestoreOptions {
    /// Record version, as shown by `list`.
    version: Version,
    /// Overwrite the key's current value, if any.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    target: Target,
}

/// Options of `kvorum repair quarantine drop`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum repair quarantine drop 018f3a2b4c5d0000-00001001
  kvorum repair quarantine drop --all --yes")]
pub struct DropOptions {
    /// Record versions, as shown by `list`.
    #[arg(value_name = "VERSION", required_unless_present = "all", conflicts_with = "all")]
    versions: Vec<Version>,
    /// Drop everything that is in quarantine on any node.
    #[arg(long, requires = "yes")]
    all: bool,
    /// Confirm --all.
    #[arg(long, requires = "all")]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

/// Runs `kvorum repair quarantine`.
///
/// # Errors
/// What the user is told.
pub fn run(command: &Command) -> anyhow::Result<Exit> {
    match command {
        Command::List(options) => run_list(options),
        Command::Show(options) => show(options),
        Command::Restore(options) => restore(options),
        Command::Drop(options) => discard(options),
    }
}

fn run_list(options: &ListOptions) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let listing = list(&client, options.from, options.limit);
    let listing: Listing = runtime.block_on(listing).map_err(Failure::from)?;
    match options.target.output {
        Format::Text => output::line(&text(&listing))?,
        Format::Json => output::json(&document(&listing))?,
    };
    Ok(exit(&listing.silent))
}

fn show(options: &ShowOptions) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let found = runtime.block_on(find(&client, options.version)).map_err(Failure::from)?;
    let Some((record, node)) = found else { return not_there(&options.target, options.version) };
    if options.raw {
        output::write(&record.value)?;
        return Ok(Exit::Ok);
    }
    match options.target.output {
        Format::Text => {
            output::line(&listing::row(&record, &[node]))?;
            output::write(&[&record.value[..], b"\n"].concat())?;
        }
        Format::Json => {
            let mut document = listing::record(&record, &[node]);
            if record.value_len.is_some() {
                insert_bytes(&mut document, "value", &record.value);
            }
            output::json(&document)?;
        }
    }
    Ok(Exit::Ok)
}

/// The record of a version, and a node that has it.
async fn find(client: &Client, version: Version) -> Result<Option<(Quarantined, u32)>, Error> {
    let mut doubt = None;
    for (node, its_client) in nodes::each(client).await? {
        let Some(its_client) = its_client else { continue };
        match its_client.quarantined(version).await {
            Ok(Some(record)) => return Ok(Some((record, node.id))),
            Ok(None) => {}
            // Another node may have it.
            Err(error) => doubt = Some(error),
        }
    }
    doubt.map_or(Ok(None), Err)
}

fn restore(options: &RestoreOptions) -> anyhow::Result<Exit> {
    let RestoreOptions { version, replace, target } = options;
    let (client, runtime) = target.connect()?;
    let restored = runtime.block_on(write_again(&client, *version, *replace));
    let Some((new, acked)) = restored.map_err(Failure::from)? else {
        return not_there(target, *version);
    };
    match target.output {
        Format::Text => {
            output::line(&format!("restored as version {new}, acknowledged by {acked}"))?
        }
        Format::Json => output::json(&json!({ "version": new.to_string(), "acked": acked }))?,
    };
    Ok(Exit::Ok)
}

/// Has the first node that has the record restore it, and drops what the others have of it.
async fn write_again(
    client: &Client,
    version: Version,
    replace: bool,
) -> Result<Option<(Version, u32)>, Error> {
    let mut restored = None;
    let mut doubt = None;
    for (_, its_client) in nodes::each(client).await? {
        let Some(its_client) = its_client else { continue };
        if restored.is_some() {
            // A node that does not answer keeps its own: it is in the list again when it is back.
            let _ = its_client.drop_quarantined(Some(version)).await;
            continue;
        }
        match its_client.restore_quarantined(version, replace).await {
            Ok(done) => restored = done,
            // Nothing has happened, and another node may have it.
            Err(error @ Error::Unavailable { .. }) => doubt = Some(error),
            Err(error) => return Err(error),
        }
    }
    match (restored, doubt) {
        (None, Some(error)) => Err(error),
        (restored, _) => Ok(restored),
    }
}

fn discard(options: &DropOptions) -> anyhow::Result<Exit> {
    let DropOptions { versions, all, target, .. } = options;
    let (client, runtime) = target.connect()?;
    let which: Vec<Option<Version>> = match all {
        true => vec![None],
        false => versions.iter().copied().map(Some).collect(),
    };
    let (dropped, silent) = runtime.block_on(drop_each(&client, &which)).map_err(Failure::from)?;
    match target.output {
        Format::Text => {
            let mut lines = vec![format!("{} dropped", counted(dropped, "record"))];
            lines.extend(listing::problems(&silent));
            output::line(&lines.join("\n"))?
        }
        Format::Json => {
            let problems = listing::problems(&silent);
            output::json(&json!({ "dropped": dropped, "problems": problems }))?
        }
    };
    Ok(if dropped == 0 && !all && silent.is_empty() { Exit::Failed } else { exit(&silent) })
}

/// Has every node drop records. Returns how many there were, and the nodes that do not answer.
async fn drop_each(client: &Client, which: &[Option<Version>]) -> Result<(u64, Vec<u32>), Error> {
    let mut dropped = 0;
    let mut silent = Vec::new();
    for (node, its_client) in nodes::each(client).await? {
        let Some(its_client) = its_client else {
            silent.push(node.id);
            continue;
        };
        for version in which {
            match its_client.drop_quarantined(*version).await {
                Ok(count) => dropped += count,
                Err(_) => {
                    silent.push(node.id);
                    break;
                }
            }
        }
    }
    Ok((dropped, silent))
}

fn not_there(target: &Target, version: Version) -> anyhow::Result<Exit> {
    match target.output {
        Format::Text => output::complain(&format!("{version}: not in quarantine on any node")),
        Format::Json => {
            output::json(&json!({ "found": false, "version": version.to_string() }))?;
        }
    }
    Ok(Exit::Failed)
}

const fn exit(silent: &[u32]) -> Exit {
    if silent.is_empty() { Exit::Ok } else { Exit::Unavailable }
}
