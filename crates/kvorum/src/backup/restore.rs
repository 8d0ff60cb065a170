//! `kvorum backup restore`.

use clap::Args;
use kvorum_auth::UsersRestore;
use kvorum_backup::{Event, Location, Restore, RestoreOptions, parse_time, with_members};
use kvorum_client::{Client, Member};
use kvorum_core::format::SEALING_LEVEL;
use serde_json::json;

use super::progress::Progress;
use super::{KeyFlag, stop_signal};
use crate::cluster::change::confirm;
use crate::exit::{Exit, Failure};
use crate::output;
use crate::target::Target;

/// Options of `kvorum backup restore`.
#[derive(Args, Debug)]
pub struct Options {
    /// A directory, or s3://BUCKET/PREFIX.
    location: String,
    /// The backup to restore [default: the newest]
    #[arg(long)]
    id: Option<String>,
    /// Restore strong keyspaces to this RFC 3339 time [default: the end of the backup]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Restore only this keyspace, and no users.
    #[arg(long, short, value_name = "NAME")]
    keyspace: Option<String>,
    /// Give that keyspace a new name.
    #[arg(long = "as", value_name = "NEW", requires = "keyspace")]
    rename: Option<String>,
    /// Overwrite keyspaces that hold keys.
    #[arg(long)]
    replace: bool,
    /// Set users and roles back to the backup, including removed users and old passwords.
    #[arg(long, conflicts_with = "keyspace")]
    users: bool,
    /// Replace a keyspace even if unreachable replicas may go on acknowledging writes.
    #[arg(long, requires = "replace")]
    accept_data_loss: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    key: KeyFlag,
    #[command(flatten)]
    target: Target,
}

/// Restores a backup.
///
/// # Errors
/// What the user is told.
pub fn run(flags: Options) -> anyhow::Result<Exit> {
    let Options {
        location,
        id,
        at: at_ms,
        keyspace,
        rename,
        replace,
        users: replace_users,
        accept_data_loss,
        yes,
        key,
        target,
    } = flags;
    let options = RestoreOptions {
        id,
        at_ms,
        keyspace,
        rename,
        replace,
        replace_users,
        accept_data_loss,
        keys: key.read()?,
    };
    let (client, runtime) = target.connect()?;
    let progress = Progress::new(target.output);
    let observer = &|event: Event<'_>| progress.show(event);
    let restored = runtime.block_on(async {
        let location = Location::open(&location).await?;
        let client = with_members(&client).await?;
        let mut restore = Restore::prepare(&client, &location, &options, observer).await?;
        let users =
            UsersRestore::plan(restore.cluster_users(), restore.users(), replace_users, None)?;
        if !users.reverted.is_empty() {
            check_releases(&client).await?;
        }
        // Only what the question lists is sent. A node of an older release would restore all of it.
        restore.set_users(users.selection.clone());
        if let Some(question) = question(&restore, &users).filter(|_| !yes) {
            // On another thread, so that the connections stay alive meanwhile.
            tokio::task::spawn_blocking(move || confirm(&question)).await??;
        }
        let mut restored = restore.run(stop_signal()?).await?;
        restored.notes.extend(users.note_on_skipped());
        anyhow::Ok(restored)
    })?;
    progress.clear();
    let users = if restored.users { ", and the users" } else { "" };
    let (id, time, names) = (&restored.id, &restored.time, restored.keyspaces.join(", "));
    let notes: String = restored.notes.iter().map(|note| format!("\nnote: {note}")).collect();
    let text = format!("restored backup {id} as of {time}: {names}{users}{notes}");
    output::print(target.output, &text, &json!(restored))?;
    Ok(Exit::Ok)
}

/// A node of an older release ignores `--users`, and would report success.
async fn check_releases(client: &Client) -> anyhow::Result<()> {
    let nodes = client.cluster_status(false).await.map_err(Failure::from)?.nodes;
    let is_old = |node: &&Member| node.max_feature_level < SEALING_LEVEL.into();
    if let Some(Member { id, .. }) =
        nodes.iter().filter(|node| node.state != "removed").find(is_old)
    {
        anyhow::bail!("node {id} does not support --users; upgrade it first. Nothing was changed");
    }
    Ok(())
}

/// `None` if the restore overwrites nothing.
fn question(restore: &Restore<'_>, users: &UsersRestore) -> Option<String> {
    let deletion =
        |(name, keys): &(String, u64)| format!("delete all keys of {name} (about {keys})");
    let mut effects: Vec<_> = restore.occupied().iter().map(deletion).collect();
    if !users.reverted.is_empty() {
        let names = users.reverted.join(", ");
        effects.push(format!("undo the removal or the changes of {names} (your own login stays)"));
    }
    if !effects.is_empty() && !users.added.is_empty() {
        effects.push(format!("add {}", users.added.join(", ")));
    }
    let (id, effects) = (restore.id(), effects.join(", and "));
    (!effects.is_empty()).then(|| format!("Restoring backup {id} will {effects}. Continue?"))
}
