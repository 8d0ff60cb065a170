//! `kvorum audit`: verification of the audit log.

use std::path::PathBuf;

use anyhow::Context;
use clap::Subcommand;
use kvorum_auth::audit::verify;

use crate::exit::Exit;
use crate::output;

/// The commands below `kvorum audit`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Verify the hash chain of an audit log.
    #[command(after_help = "\
Example:
  kvorum audit verify /var/log/kvorum/audit.log

Prints the hash that the first line refers to (the last hash of the previous file) and the hash
of the last line. Anyone who can rewrite the whole file can forge it, so store the last hashes
elsewhere and compare them. Exit code 1 if a line was changed, removed, inserted or moved.")]
    Verify {
        /// Audit log file.
        file: PathBuf,
    },
}

/// Runs a command.
///
/// # Errors
/// The first line that is wrong.
pub fn run(command: &Command) -> anyhow::Result<Exit> {
    let Command::Verify { file } = command;
    let seen = verify(file).with_context(|| file.display().to_string())?;
    let first = if seen.previous.is_empty() { "(the beginning)" } else { &seen.previous };
    output::line(&format!("{} lines, whole\nfollows {first}\nends at {}", seen.lines, seen.last))?;
    Ok(Exit::Ok)
}
