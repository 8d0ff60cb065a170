//! `kvorum backup`: online backups, their upkeep, and restores.

mod create;
mod inventory;
mod progress;
mod restore;

use std::io;
use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use kvorum_backup::{Error, Keys};
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::{Exit, Failure, Unreachable, WrongUsage};

/// The subcommands of `kvorum backup`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Back up a running cluster.
    #[command(after_help = "\
Examples:
  kvorum backup create /var/backups/kvorum
  kvorum backup create s3://backups/kvorum --key-file master.key --follow")]
    Create(create::Options),
    /// List the backups in a location.
    #[command(after_help = "\
Example:
  kvorum backup list s3://backups/kvorum")]
    List(inventory::ListOptions),
    /// Read and check every file of the backups, without a cluster.
    #[command(after_help = "\
Example:
  kvorum backup verify /var/backups/kvorum")]
    Verify(inventory::VerifyOptions),
    /// Restore a backup into a running cluster.
    #[command(after_help = "\
Examples:
  kvorum backup restore /var/backups/kvorum
  kvorum backup restore /var/backups/kvorum --replace --dry-run
  kvorum backup restore /var/backups/kvorum --keyspace orders --as orders-copy
  kvorum backup restore s3://backups/kvorum --at 2026-03-01T14:30:00Z --replace")]
    Restore(restore::Options),
    /// Delete old backups.
    #[command(after_help = "\
The backups with the newest data of each keyspace, unreadable ones and those that may still grow
always stay. With both --keep and --older-than, a backup stays if either keeps it. The key is
needed only to read which keyspaces an encrypted backup of some keyspaces holds.

Example:
  kvorum backup prune /var/backups/kvorum --keep 7 --yes")]
    Prune(inventory::PruneOptions),
}

/// Runs `kvorum backup`.
///
/// # Errors
/// What the user is told.
pub fn run(command: Command) -> anyhow::Result<Exit> {
    let outcome = match command {
        Command::Create(options) => create::run(options),
        Command::List(options) => inventory::list(&options),
        Command::Verify(options) => inventory::verify(&options),
        Command::Restore(options) => restore::run(options),
        Command::Prune(options) => inventory::prune(&options),
    };
    outcome.map_err(|error| match error.downcast::<Error>() {
        Ok(Error::Cluster(error)) => Failure::from(error).into(),
        Ok(error @ Error::OutcomeUnknown(_)) => Unreachable(error.to_string()).into(),
        Ok(error) => error.into(),
        Err(error) => error,
    })
}

/// The key of encrypted backups.
#[derive(Args, Debug)]
struct KeyFlag {
    /// A file with the backup's encryption key, in the format of the nodes' master key file.
    #[arg(long, env = "KVORUM_BACKUP_KEY_FILE", hide_env_values = true, value_name = "FILE")]
    // An empty variable must not fail the commands that need no key.
    #[arg(value_parser = OsStringValueParser::new().map(PathBuf::from))]
    key_file: Option<PathBuf>,
}

impl KeyFlag {
    fn read(&self) -> Result<Option<Keys>, WrongUsage> {
        if self.key_file.as_ref().is_some_and(|path| path.as_os_str().is_empty()) {
            return Err(WrongUsage("--key-file or KVORUM_BACKUP_KEY_FILE is empty".to_owned()));
        }
        let keys = self.key_file.as_deref().map(Keys::read).transpose();
        keys.map_err(|error| WrongUsage(error.to_string()))
    }
}

/// Completes at SIGINT or SIGTERM. A second signal exits without cleaning up.
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let (stop, stopped) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        let mut next = async || {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        };
        next().await;
        let _ = stop.send(());
        next().await;
        std::process::exit(Exit::Failed.code().into());
    });
    Ok(async { stopped.await.unwrap_or_default() })
}
