//! `kvorum backup restore`.

use clap::Args;
use kvorum_auth::UsersRestore;
use kvorum_backup::{Event, Restore, RestoreOptions, parse_time, with_members};
use serde_json::json;

use super::progress::Progress;
use super::{KeyFlag, stop_signal};
use crate::cluster::change::confirm;
use crate::exit::Exit;
use crate::output;
use crate::target::Target;

/// Options of `kvorum backup restore`.
#[derive(Args, Debug)]
pub struct Options {
    /// A directory, or s3://BUCKET/PREFIX.
    location: String,
    /// The backup to restore [default: newest data]
    #[arg(long)]
    id: Option<String>,
    /// Restore the strong keyspaces to this RFC 3339 time, and leave the eventual ones [default: the end of the backup]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Restore only this keyspace, and no users.
    #[arg(long, short, value_name = "NAME")]
    keyspace: Option<String>,
    /// Give that keyspace a new name.
    #[arg(long = "as", value_name = "NEW", requires = "keyspace")]
    rename: Option<String>,
    /// Give the strong keyspaces, or that keyspace, this many partitions; 1 undoes a split.
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    /// Overwrite keyspaces that hold keys.
    #[arg(long)]
    replace: bool,
    /// Set users and roles back to the backup, including removed users and old passwords.
    #[arg(long, conflicts_with = "keyspace")]
    users: bool,
    /// Replace a keyspace even if unreachable replicas may go on acknowledging writes.
    #[arg(long, requires = "replace")]
    accept_data_loss: bool,
    /// Show what would be restored and overwritten, and change nothing.
    #[arg(long)]
    dry_run: bool,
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
    let options = RestoreOptions {
        id: flags.id,
        at_ms: flags.at,
        keyspace: flags.keyspace,
        rename: flags.rename,
        partitions: flags.partitions,
        replace: flags.replace,
        replace_users: flags.users,
        accept_data_loss: flags.accept_data_loss,
        keys: flags.key.read()?,
    };
    let Options { location, dry_run, yes, target, .. } = flags;
    let (client, runtime) = target.connect()?;
    let progress = Progress::new(target.output);
    let observer = &|event: Event<'_>| progress.show(event);
    let restored = runtime.block_on(async {
        let location = progress.open(&location).await?;
        let client = with_members(&client).await?;
        let mut restore = Restore::prepare(&client, &location, &options, observer).await?;
        let users = UsersRestore::plan(
            restore.cluster_users(),
            restore.users(),
            options.replace_users,
            None,
        )?;
        // Only what the question lists is sent.
        restore.set_users(users.selection.clone());
        if dry_run {
            let mut planned = restore.plan().await?;
            let effects = effects(&restore, &users).into_iter();
            planned.notes.splice(..0, effects.map(|effect| format!("it would {effect}")));
            planned.notes.extend(users.note_on_skipped());
            return Ok(planned);
        }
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
    let id = &restored.id;
    let time = &restored.time;
    let names = restored.keyspaces.join(", ");
    let notes: String = restored.notes.iter().map(|note| format!("\nnote: {note}")).collect();
    let verb = if dry_run { "would restore" } else { "restored" };
    let text = format!("{verb} backup {id} as of {time}: {names}{users}{notes}");
    let mut document = json!(restored);
    if let Some(fields) = document.as_object_mut() {
        fields.insert("dry_run".to_owned(), dry_run.into());
    }
    output::print(target.output, &text, &document)?;
    Ok(Exit::Ok)
}

/// `None` if the restore overwrites nothing.
fn question(restore: &Restore<'_>, users: &UsersRestore) -> Option<String> {
    let overwrites = !restore.occupied().is_empty() || !users.reverted.is_empty();
    let effects = effects(restore, users).join(", and ");
    overwrites.then(|| format!("Restoring backup {} will {effects}. Continue?", restore.id()))
}

/// What the restore does to existing keys and to the users, each as a predicate.
fn effects(restore: &Restore<'_>, users: &UsersRestore) -> Vec<String> {
    let deletion =
        |(name, keys): &(String, u64)| format!("delete all keys of {name} (about {keys})");
    let mut effects: Vec<_> = restore.occupied().iter().map(deletion).collect();
    if !users.reverted.is_empty() {
        let names = users.reverted.join(", ");
        effects.push(format!("undo the removal or the changes of {names} (your own login stays)"));
    }
    if !users.added.is_empty() {
        effects.push(format!("add {}", users.added.join(", ")));
    }
    effects
}
