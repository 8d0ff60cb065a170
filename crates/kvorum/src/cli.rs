//! Command-line definition and dispatch.

use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use kvorum_server::escape;

use crate::exit::Exit;
use crate::{
    audit, backup, bench, cert, cluster, config, data, dev, export, healthcheck, import, init,
    invite, key, keyspace, man, output, repair, secrets, server, status, token, top, users, watch,
};

/// A distributed key-value store: start a cluster, run a node, read and write.
#[derive(Debug, Parser)]
#[command(
    name = "kvorum",
    version = env!("BUILD_VERSION"),
    max_term_width = 100,
    after_help = "\
Exit codes: 0 success; 1 not found or refused; 2 usage error; 3 unavailable or outcome unknown;
78 a node refuses to start and restarting it will not help."
)]
pub struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a real cluster on this machine.
    Dev(dev::Options),
    /// Run one node.
    Server(server::Options),
    /// Write a node's configuration interactively.
    Init(init::Options),
    /// Let an empty node create a new cluster.
    Bootstrap(crate::bootstrap::Options),
    /// Issue the file with which a new node joins a secure cluster.
    Invite(invite::Options),
    /// Inspect a node's configuration.
    #[command(subcommand)]
    Config(config::Command),
    /// Check whether the local node is ready.
    Healthcheck(healthcheck::Options),
    /// Generate a cluster's certificates, users, secrets and keys.
    Secrets(secrets::Options),
    /// Issue and inspect TLS certificates.
    #[command(subcommand)]
    Cert(cert::Command),
    /// Store a value.
    #[command(visible_alias = "set")]
    Put(data::PutOptions),
    /// Print the value of a key.
    Get(data::GetOptions),
    /// Delete keys.
    Del(data::DelOptions),
    /// Check whether a key exists.
    #[command(after_help = "\
Example:
  kvorum exists greeting && echo there")]
    Exists(data::KeyOptions),
    /// Increment an integer (strong keyspaces).
    Incr(data::IncrOptions),
    /// Compare and swap a value (strong keyspaces).
    Cas(data::CasOptions),
    /// Set or remove a key's TTL (strong keyspaces).
    Expire(data::ExpireOptions),
    /// Print a key's remaining TTL.
    #[command(after_help = "\
Example:
  kvorum ttl session:7")]
    Ttl(data::KeyOptions),
    /// List keys and values.
    Scan(data::ScanOptions),
    /// Print the changes of a key or prefix (strong keyspaces).
    Watch(watch::Options),
    /// Copy keys from a live Redis or Valkey, an RDB file or JSON Lines.
    Import(import::Options),
    /// Copy keys to JSON Lines, an RDB file or a live Redis or Valkey.
    Export(export::Options),
    /// Show cluster health.
    Status(status::Options),
    /// Drain, remove and replace nodes; rebalance, upgrade and recover the cluster.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Create, change, split and drop keyspaces.
    #[command(subcommand)]
    Keyspace(keyspace::Command),
    /// Create, verify, restore and prune backups.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Watch the load of the nodes.
    Top(top::Options),
    /// Inspect and run anti-entropy repair of eventual keyspaces.
    #[command(subcommand)]
    Repair(repair::Command),
    /// Manage the keys for encryption at rest.
    #[command(subcommand)]
    Key(key::Command),
    /// Manage users.
    #[command(subcommand)]
    User(users::UserCommand),
    /// Manage roles and their permissions.
    #[command(subcommand)]
    Role(users::RoleCommand),
    /// Issue and revoke tokens.
    #[command(subcommand)]
    Token(token::Command),
    /// Inspect the audit log.
    #[command(subcommand)]
    Audit(audit::Command),
    /// Benchmark a cluster.
    Bench(Box<bench::Options>),
    /// Print a completion script.
    #[command(after_help = "\
Example:
  kvorum completions bash > ~/.local/share/bash-completion/completions/kvorum")]
    Completions {
        /// Target shell.
        shell: Shell,
    },
    /// Write the manual pages of all commands.
    Man(man::Options),
}

/// Parses the command line, or prints help or a usage error and exits.
pub fn parse() -> Command {
    let error = match Cli::try_parse() {
        Ok(cli) => return cli.command,
        Err(error) => error,
    };
    // Clap quotes a wrong argument verbatim, and a script may have taken it from stored data.
    if std::env::args_os().any(|argument| argument != *escape::text(argument.as_encoded_bytes()))
        && error.use_stderr()
    {
        output::complain(error.to_string().trim_end());
        std::process::exit(error.exit_code());
    }
    error.exit()
}

/// Runs a command to its end.
///
/// # Errors
/// What the user is told; [`Exit::of`] finds the exit code.
pub fn run(command: Command) -> anyhow::Result<Exit> {
    if matches!(command, Command::Dev(_) | Command::Server(_) | Command::Bootstrap(_)) {
        crate::server::keep_files_private();
    }
    match command {
        Command::Dev(options) => dev::run(&options),
        Command::Server(options) => {
            server::fit_allocator(&options)?;
            server::run(options)
        }
        Command::Bootstrap(options) => crate::bootstrap::run(options),
        Command::Init(options) => init::run(&options),
        Command::Invite(options) => invite::run(&options),
        Command::Config(command) => config::run(command),
        Command::Healthcheck(options) => healthcheck::run(options),
        Command::Secrets(options) => secrets::run(&options),
        Command::Cert(command) => cert::run(&command),
        Command::Put(options) => data::put(options),
        Command::Get(options) => data::get(options),
        Command::Del(options) => data::del(options),
        Command::Exists(options) => data::exists(options),
        Command::Incr(options) => data::incr(options),
        Command::Cas(options) => data::cas(options),
        Command::Expire(options) => data::expire(options),
        Command::Ttl(options) => data::ttl(options),
        Command::Scan(options) => data::scan(options),
        Command::Watch(options) => watch::run(&options),
        Command::Import(options) => import::run(&options),
        Command::Export(options) => export::run(&options),
        Command::Status(options) => status::run(&options),
        Command::Cluster(command) => cluster::run(command),
        Command::Keyspace(command) => keyspace::run(command),
        Command::Backup(command) => backup::run(command),
        Command::Top(options) => top::run(&options),
        Command::Repair(command) => repair::run(&command),
        Command::Key(command) => key::run(&command),
        Command::User(command) => users::run_user(&command),
        Command::Role(command) => users::run_role(&command),
        Command::Token(command) => token::run(&command),
        Command::Audit(command) => audit::run(&command),
        Command::Bench(options) => bench::run(&options),
        Command::Completions { shell } => {
            // Through memory: the generator knows no answer to a reader that has gone away.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "kvorum", &mut script);
            output::write(&script)?;
            Ok(Exit::Ok)
        }
        Command::Man(options) => man::run(&options, Cli::command()),
    }
}

#[cfg(test)]
mod tests;
