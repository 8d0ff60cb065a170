//! `kvorum config`: validates and prints a node's effective configuration.

use anyhow::anyhow;
use clap::{Args, Subcommand};
use kvorum_server::Server;
use kvorum_server::config::{Config, ConfigError};
use tokio::runtime::Builder;

use crate::advice;
use crate::exit::Exit;
use crate::output;
use crate::settings::SettingFlags;

/// The commands below `kvorum config`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print every setting with its value, source and description.
    Check(CheckOptions),
}

/// Options of `kvorum config check`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum config check --config kvorum.toml
  KVORUM_GRPC_PORT=50061 kvorum config check

It loads certificates, secrets, users and the master key as the server does, and changes nothing.
Exit code 1 if a setting or one of these is unusable.")]
pub struct CheckOptions {
    #[command(flatten)]
    settings: SettingFlags,
}

/// Runs a command.
///
/// # Errors
/// What is wrong with the configuration, in one sentence, and what would mend it.
pub fn run(command: Command) -> anyhow::Result<Exit> {
    let Command::Check(CheckOptions { settings }) = command;
    let given = settings.given();
    let wrong = |why: ConfigError| anyhow!(advice::refusal(&why.into(), &given));
    let config = Config::load(&given).map_err(wrong)?;
    Builder::new_current_thread().enable_all().build()?.block_on(Server::check(&config))?;
    output::write(config.report().as_bytes())?;
    Ok(Exit::Ok)
}
