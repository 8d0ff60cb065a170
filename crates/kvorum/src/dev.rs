//! `kvorum dev`: a real cluster on this machine, one child process per node.
//!
//! All checks run before the first child starts: a busy port or data directory is reported with the
//! process that holds it. After that `dev` only supervises: it reports events, restarts children
//! that exit, and leaves no orphans however it ends (children set a parent-death signal).

mod client;
mod cluster;
mod command;
mod console;
mod cuts;
mod drain;
mod holder;
mod members;
mod plan;
pub mod ports;
pub mod probe;
mod process;
mod regions;
mod reporter;
mod restart;
mod secure;
mod showcase;
mod stdin;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

use crate::discovery::DEFAULT_DATA_DIR;
use crate::exit::Exit;
use crate::output::Format;

use plan::Plan;
use regions::MAX_REGIONS;
use reporter::Reporter;

/// Options of `kvorum dev`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  kvorum dev
  kvorum dev --nodes 5 --ephemeral --auto-ports
  kvorum dev --secure
  kvorum dev --gateway
  kvorum dev --regions 3 --ephemeral
  kvorum dev -- --wal-sync thread      (flags after -- go to every node)

In a terminal it accepts fault injection commands: kill 2, start 2, pause 2, resume 2, cut 1
2,3, cut eu. `heal` undoes them, `add` and `drain 2` resize the cluster, `status` shows the nodes,
and `help` lists the commands.")]
pub struct Options {
    /// Number of nodes [default: 3, or 3 per region].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=32))]
    nodes: Option<u32>,
    /// Spread the nodes over 1 to 5 regions (eu, us, ap, sa, af), and create the keyspaces `local`, with local
    /// quorums, and `global`, with a leader region.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_REGIONS)))]
    regions: Option<u32>,
    /// Also start a gateway, which stores no data and forwards requests to the nodes.
    #[arg(long)]
    gateway: bool,
    /// Data directory, kept across restarts.
    #[arg(long, default_value = DEFAULT_DATA_DIR, value_name = "DIR")]
    data_dir: PathBuf,
    /// Keep the data in a temporary directory and delete it at the end.
    #[arg(long, conflicts_with = "data_dir")]
    ephemeral: bool,
    /// Add this to every port, so that several clusters can run.
    #[arg(long, default_value_t = 0, value_name = "K")]
    base_port_offset: u16,
    /// Try other offsets if a port is busy.
    #[arg(long)]
    auto_ports: bool,
    /// Give a new cluster the keyspace `eventual` as Redis database 1. With --regions, `local` and
    /// `global` become databases 2 and 3.
    #[arg(long, overrides_with = "no_showcase")]
    showcase: bool,
    /// Create no keyspace but `default`, not even those of --regions.
    #[arg(long, overrides_with = "showcase")]
    no_showcase: bool,
    /// Do not restart nodes that exit.
    #[arg(long)]
    no_restart: bool,
    /// Enable TLS, authentication and encryption at rest with generated certificates and secrets.
    /// Local commands use them automatically.
    #[arg(long)]
    secure: bool,
    /// Read console commands even if standard input is not a terminal; EOF stops the cluster.
    #[arg(long)]
    console: bool,
    /// Output format; `json` prints one event per line.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    /// Extra flags for every node; see `kvorum server --help`.
    #[arg(last = true, value_name = "SERVER FLAGS")]
    server_flags: Vec<OsString>,
}

/// Runs the cluster until a signal stops it.
///
/// # Errors
/// What was refused, or which node could not be started and its last words.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let plan = Plan::new(options)?;
    let reporter = Reporter::new(options.output);
    // On the main thread: children die with the thread that started them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(cluster::run(plan, !options.no_restart, reporter))
}
