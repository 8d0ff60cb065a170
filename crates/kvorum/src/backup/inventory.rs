//! `kvorum backup list`, `verify` and `prune`, which need no cluster.

use std::time::{Duration, SystemTime};

use clap::builder::RangedU64ValueParser;
use clap::{ArgGroup, Args};
use kvorum_backup::{Event, Listing, Location, Retention, State, format_time};
use kvorum_core::counted;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::KeyFlag;
use super::progress::Progress;
use crate::cluster::change::confirm;
use crate::duration;
use crate::exit::Exit;
use crate::output::{self, Format};

/// Options of every command that only reads a location.
#[derive(Args, Debug)]
pub struct Offline {
    /// A directory, or s3://BUCKET/PREFIX.
    location: String,
    /// Output format.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

/// Options of `kvorum backup list`.
#[derive(Args, Debug)]
pub struct ListOptions {
    /// Also list flushes, which reads all archived changes.
    #[arg(long)]
    flushes: bool,
    /// List only this backup.
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    key: KeyFlag,
    #[command(flatten)]
    offline: Offline,
}

/// Options of `kvorum backup verify`.
#[derive(Args, Debug)]
pub struct VerifyOptions {
    /// The backup to verify [default: all that are not unfinished]
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    key: KeyFlag,
    #[command(flatten)]
    offline: Offline,
}

/// Options of `kvorum backup prune`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("policy").required(true).multiple(true)))]
pub struct PruneOptions {
    /// Keep the newest N complete backups.
    #[arg(long, group = "policy", value_name = "N", value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    keep: Option<usize>,
    /// Delete only backups that were last written to this long ago, such as 30d.
    #[arg(long, group = "policy", value_name = "TIME", value_parser = duration::parse)]
    older_than: Option<Duration>,
    /// Show what would be deleted.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    key: KeyFlag,
    #[command(flatten)]
    offline: Offline,
}

impl Offline {
    /// Lists all backups, or the one with this id.
    fn open(
        &self,
        id: Option<&str>,
        progress: &Progress,
    ) -> anyhow::Result<(Location, Vec<Listing>, Runtime)> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let location = runtime.block_on(progress.open(&self.location))?;
        let listings = runtime.block_on(kvorum_backup::list(&location, id))?;
        Ok((location, listings, runtime))
    }
}

/// Lists the backups.
///
/// # Errors
/// If the location cannot be read.
pub fn list(options: &ListOptions) -> anyhow::Result<Exit> {
    let format = options.offline.output;
    let progress = Progress::new(format);
    let (location, listings, runtime) = options.offline.open(options.id.as_deref(), &progress)?;
    if let Some(id) = &options.id {
        anyhow::ensure!(!listings.is_empty(), "there is no backup {id} in {location}");
    }
    let text =
        if listings.is_empty() { format!("no backups in {location}") } else { table(&listings) };
    let backups = documents(&listings);
    if !options.flushes {
        output::print(format, &text, &json!({ "backups": backups }))?;
        return Ok(Exit::Ok);
    }
    let keys = options.key.read()?;
    let observer = &|event: Event<'_>| progress.show(event);
    let mut flushes = Vec::new();
    let mut errors = Vec::new();
    for listing in listings.iter().filter(|one| one.state != State::Unfinished) {
        let search = kvorum_backup::find_flushes(&location, listing, keys.as_ref(), observer);
        let (found, error) = runtime.block_on(search);
        progress.clear();
        flushes.extend(found.into_iter().map(|flush| FlushRow {
            backup: listing.id.clone(),
            keyspace: flush.keyspace,
            time: format_time(flush.time_ms),
            restore_at: flush.restore_at_ms.map(format_time),
        }));
        errors.extend(error.map(|error| format!("flushes may be missing: {error}")));
    }
    let document = json!({ "backups": backups, "flushes": flushes, "errors": errors });
    let exit = if errors.is_empty() { Exit::Ok } else { Exit::Failed };
    let mut lines = vec![text, String::new()];
    if !flushes.is_empty() || errors.is_empty() {
        lines.push(flush_table(flushes));
    }
    lines.extend(errors);
    output::print(format, &lines.join("\n"), &document)?;
    Ok(exit)
}

#[derive(serde::Serialize)]
struct FlushRow {
    backup: String,
    keyspace: String,
    time: String,
    restore_at: Option<String>,
}

fn flush_table(flushes: Vec<FlushRow>) -> String {
    if flushes.is_empty() {
        return "no flush was found; only `backup create --follow` archives them, and only for strong keyspaces".to_owned();
    }
    let rows = flushes.into_iter().map(|flush| {
        let restore_at = flush.restore_at.unwrap_or_else(|| "(not covered)".to_owned());
        [flush.backup, flush.keyspace, flush.time, restore_at]
    });
    output::table(["backup", "keyspace", "flushed", "restore with --at"], rows)
}

/// Verifies backups; the exit code says whether all are intact.
///
/// # Errors
/// If the location cannot be read or has no such backup.
pub fn verify(options: &VerifyOptions) -> anyhow::Result<Exit> {
    let keys = options.key.read()?;
    let format = options.offline.output;
    let progress = Progress::new(format);
    let (location, listings, runtime) = options.offline.open(options.id.as_deref(), &progress)?;
    let observer = &|event: Event<'_>| progress.show(event);
    let mut lines = Vec::new();
    let mut results = Vec::new();
    let mut exit = Exit::Ok;
    for listing in &listings {
        let id = &listing.id;
        if options.id.is_none() && listing.state == State::Unfinished {
            observer(Event::Note(&format!("{id}/manifest is missing: the backup is unfinished")));
            continue;
        }
        let verified = kvorum_backup::verify(&location, listing, keys.as_ref(), observer);
        let error = runtime.block_on(verified).err().map(|error| error.to_string());
        progress.clear();
        if error.is_some() {
            exit = Exit::Failed;
        }
        lines.push(error.clone().unwrap_or_else(|| format!("{id} is intact")));
        results.push(json!({ "id": id, "intact": error.is_none(), "error": error }));
    }
    let wanted = options.id.as_ref().map_or("complete backup".into(), |id| format!("backup {id}"));
    anyhow::ensure!(!results.is_empty(), "there is no {wanted} in {location}");
    output::print(format, &lines.join("\n"), &json!({ "backups": results }))?;
    Ok(exit)
}

/// Deletes the backups that have expired.
///
/// # Errors
/// If the user declines, or a file cannot be deleted.
pub fn prune(options: &PruneOptions) -> anyhow::Result<Exit> {
    let progress = Progress::new(options.offline.output);
    let (location, mut listings, runtime) = options.offline.open(None, &progress)?;
    let needs_key =
        |one: &Listing| one.summary.as_ref().is_some_and(|its| its.partial && its.is_encrypted());
    let keys = if listings.iter().any(needs_key) { options.key.read()? } else { None };
    let mut unknown = Vec::new();
    for listing in listings.iter_mut().filter(|one| one.is_partial()) {
        let read = kvorum_backup::read_keyspaces(&location, listing, keys.as_ref());
        if let Err(error) = runtime.block_on(read) {
            unknown.push((listing.id.clone(), error));
        }
    }
    for Listing { id, state, .. } in &listings {
        if let State::Unreadable(error) = state {
            progress.show(Event::Note(&format!("{id} stays, because it is unreadable: {error}")));
        }
    }
    let keep = options.keep.unwrap_or(1);
    let max_age = options.older_than.unwrap_or_default();
    let total = listings.len();
    let expired = Retention { keep, max_age }.expired(listings, SystemTime::now());
    if let Some((_, error)) = unknown.iter().find(|(id, _)| expired.iter().all(|one| one.id != *id))
    {
        progress.show(Event::Note(&format!(
            "a backup whose keyspaces are unknown stays until there is a newer one of all keyspaces: \
             {error}"
        )));
    }
    let count = format!("{} of {}", expired.len(), counted(total, "backup"));
    let rows = if expired.is_empty() { String::new() } else { format!("{}\n", table(&expired)) };
    if !options.dry_run && !expired.is_empty() {
        if !options.yes {
            output::complain(rows.trim_end());
            confirm(&format!("Delete {count}?"))?;
        }
        for listing in &expired {
            runtime.block_on(kvorum_backup::delete(&location, &listing.id))?;
        }
    }
    let verb = if options.dry_run { "would delete" } else { "deleted" };
    let document = json!({ "dry_run": options.dry_run, "deleted": documents(&expired) });
    output::print(options.offline.output, &format!("{rows}{verb} {count}"), &document)?;
    Ok(Exit::Ok)
}

fn table(listings: &[Listing]) -> String {
    let rows = listings.iter().map(|one| {
        let summary = one.summary.as_ref();
        let mut state = state(one).to_owned();
        state.extend(summary.filter(|summary| summary.partial).map(|_| ", some keyspaces"));
        state.extend(summary.filter(|summary| summary.is_encrypted()).map(|_| ", encrypted"));
        let keys = summary.map(|summary| summary.keys.to_string()).unwrap_or_default();
        let [from, to] = match (window(one), summary) {
            ([None, None], Some(summary)) if one.state == State::Complete => {
                let time_ms = one.complete_ms().unwrap_or(summary.started_ms);
                [format_time(time_ms), "(this state only)".to_owned()]
            }
            (window, _) => window.map(Option::unwrap_or_default),
        };
        [one.id.clone(), state, keys, output::size(one.bytes), from, to]
    });
    let table = output::table(["backup", "state", "keys", "size", "restorable from", "to"], rows);
    listings.iter().filter_map(problem).fold(table, |text, problem| format!("{text}\n{problem}"))
}

fn documents(listings: &[Listing]) -> Vec<Value> {
    let document = |one: &Listing| {
        let summary = one.summary.as_ref();
        let [from, to] = window(one);
        json!({
            "id": one.id,
            "state": state(one),
            "error": problem(one),
            "cluster_id": summary.map(|summary| &summary.cluster_id),
            "time": summary.map(|summary| format_time(summary.started_ms)),
            "partial": summary.map(|summary| summary.partial),
            "encrypted": summary.map(|summary| summary.is_encrypted()),
            "keys": summary.map(|summary| summary.keys),
            "bytes": one.bytes,
            "restorable_from": from,
            "restorable_to": to,
        })
    };
    listings.iter().map(document).collect()
}

const fn state(listing: &Listing) -> &'static str {
    match listing.state {
        State::Unfinished => "unfinished",
        State::Complete => "complete",
        State::Following => "following",
        State::Damaged(_) => "damaged",
        State::Unreadable(_) => "unreadable",
    }
}

fn problem(listing: &Listing) -> Option<String> {
    listing.problem().map(ToString::to_string)
}

fn window(listing: &Listing) -> [Option<String>; 2] {
    let (from, to) = listing.window().map(std::ops::RangeInclusive::into_inner).unzip();
    [from, to].map(|time_ms| time_ms.map(format_time))
}
