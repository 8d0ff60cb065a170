//! `kvorum key`: the keys that encrypt the data of nodes.

mod change;
mod status;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use kvorum_node::MasterKeySource;

use crate::exit::Exit;
use crate::output;

/// Subcommands of `kvorum key`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print a new master key.
    #[command(after_help = "\
Example:
  (umask 077; kvorum key new > master.key)
  kvorum server --master-key-file master.key")]
    New,
    /// Print the id of each master key in a file, in their order.
    #[command(after_help = "\
Example:
  kvorum key show master.key

`kvorum key status` names the master keys that the nodes need by these ids.")]
    Show {
        /// A `master_key_file`.
        file: PathBuf,
    },
    /// Show each node's encryption keys and rotation progress.
    Status(status::Options),
    /// Encrypt the data of every node with a new data key.
    #[command(after_help = "\
New writes use the new key at once; existing data is re-encrypted in the background. The nodes
continue if the command is interrupted.

Example:
  kvorum key rotate")]
    Rotate(change::Options),
    /// Wrap the data keys of every node with a new master key.
    #[command(after_help = "\
On every node, first put the new key before the current one in master_key_file, or in the output
of master_key_command. The command lists the master keys that are still needed, and those that
the nodes can do without. Keep a copy of those while backups or disk snapshots made with them exist.

Exit code 0 if every node changed its master key, 1 if one had nothing to rewrap because its first
key was in use already, 3 if one did not answer or finish.

Example:
  (umask 077; kvorum key new | cat - master.key > both.key; mv both.key master.key)
  kvorum key rewrap")]
    Rewrap(change::Options),
}

/// Runs `kvorum key`.
///
/// # Errors
/// What the user is told.
pub fn run(command: &Command) -> anyhow::Result<Exit> {
    match command {
        Command::New => {
            output::line(&new()?)?;
            Ok(Exit::Ok)
        }
        Command::Show { file } => show(file),
        Command::Status(options) => status::run(options),
        Command::Rotate(options) => change::run(kvorum_client::KeyChange::Rotate, options),
        Command::Rewrap(options) => change::run(kvorum_client::KeyChange::Rewrap, options),
    }
}

fn show(file: &Path) -> anyhow::Result<Exit> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let keys = runtime.block_on(MasterKeySource::File(file.to_owned()).read());
    for key in keys.map_err(anyhow::Error::msg)? {
        output::line(&key.id().to_string())?;
    }
    Ok(Exit::Ok)
}

/// 32 bytes that nobody can guess, as 64 hexadecimal digits.
///
/// # Errors
/// The system has no random numbers.
pub fn new() -> anyhow::Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|error| anyhow::anyhow!("cannot draw a random number: {error}"))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// A new master key as the first line of a key file, to which another can be appended.
///
/// # Errors
/// As [`new`].
pub fn new_line() -> anyhow::Result<String> {
    Ok(new()? + "\n")
}

#[cfg(test)]
mod tests {
    use kvorum_server::config::{Config, Inputs};

    use super::*;

    #[test]
    fn generated_keys_are_valid_and_distinct() {
        let one = new().unwrap();
        let other = new().unwrap();
        assert_ne!(one, other);
        let environment = vec![("KVORUM_MASTER_KEY".to_owned(), one)];
        let given = Inputs { environment, ..Inputs::default() };
        assert!(Config::load(&given).unwrap().node_options().master_key.is_some());
    }
}
