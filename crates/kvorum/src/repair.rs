//! `kvorum repair`: anti-entropy of eventual keyspaces.

mod pairs;
mod quarantine;
mod run;
mod status;

use clap::Subcommand;

use crate::exit::Exit;

/// Subcommands of `kvorum repair`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the anti-entropy status of each pair of nodes.
    Status(status::Options),
    /// Compare replicas now and repair the differences.
    Run(run::Options),
    /// Inspect and restore records quarantined as older than the GC horizon.
    #[command(subcommand)]
    Quarantine(quarantine::Command),
}

/// Runs `kvorum repair`.
///
/// # Errors
/// What the user is told.
pub fn run(command: &Command) -> anyhow::Result<Exit> {
    match command {
        Command::Status(options) => status::run(options),
        Command::Run(options) => run::run(options),
        Command::Quarantine(command) => quarantine::run(command),
    }
}
