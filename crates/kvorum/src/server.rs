//! `kvorum server`: one node, until a signal stops it.

use std::env;
use std::io::BufReader;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, anyhow};
use clap::Args;
use kvorum_node::Cuts;
use kvorum_server::config::Config;
use kvorum_server::{Endpoints, ServerError};
use tokio::runtime::Builder;

use crate::advice;
use crate::exit::{Exit, Refused};
use crate::output;
use crate::parent;
use crate::settings::SettingFlags;

/// Options of `kvorum server`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  kvorum server
  kvorum server --node-num 1 --peers 1=10.0.0.1:50051,2=10.0.0.2:50051,3=10.0.0.3:50051
  kvorum server --config kvorum.toml

Flags override the environment, which overrides the file. `kvorum config check` with the same
flags prints every effective setting and its source. Exit code 78: the node refuses to start,
and restarting it will not help.")]
pub struct Options {
    /// Exit when this process exits, so that `kvorum dev` leaves no orphans.
    #[arg(long, hide = true, value_name = "PID")]
    die_with_parent: Option<u32>,
    /// Drop traffic with the nodes listed on each line of standard input (for `kvorum dev`).
    #[arg(long, hide = true)]
    cuts_from_stdin: bool,
    #[command(flatten)]
    settings: SettingFlags,
}

impl Options {
    /// Those of a node whose settings are in a file.
    #[must_use]
    pub fn of_file(path: PathBuf) -> Options {
        let settings = SettingFlags::of_file(path);
        Options { die_with_parent: None, cuts_from_stdin: false, settings }
    }
}

/// In a small container, executes this command again with an allocator that returns freed memory at once.
///
/// By default it keeps that for a second, which comes to 140 MiB while large values are written. Only the
/// environment at the start can change that without `unsafe`.
///
/// # Errors
/// The program cannot be executed.
pub fn fit_allocator(options: &Options) -> anyhow::Result<()> {
    const DELAY_MS: &str = "MIMALLOC_PURGE_DELAY";
    const SMALL_CONTAINER: u64 = 1 << 30;
    let is_small =
        options.settings.clone().given().memory_limit.is_some_and(|it| it <= SMALL_CONTAINER);
    if !is_small || env::var_os(DELAY_MS).is_some() {
        return Ok(());
    }
    let mut again = Command::new(env::current_exe()?);
    let error = again.args(env::args_os().skip(1)).env(DELAY_MS, "10").exec();
    Err(error).context("the node cannot execute itself")
}

/// Runs the node.
///
/// # Errors
/// [`Refused`] if it cannot start and never will; anything else may work next time.
pub fn run(options: Options) -> anyhow::Result<Exit> {
    if let Some(parent) = options.die_with_parent {
        parent::die_with(parent)?;
    }
    let given = options.settings.given();
    let refused = |why| Refused::because(advice::refusal(&why, &given));
    let config = Config::load(&given).map_err(|error| refused(error.into()))?;
    // `kvorum dev` starts its nodes itself.
    let by_hand = if options.cuts_from_stdin { String::new() } else { advice::start_again(&given) };
    let mut config = config.started_by(by_hand).with_build(env!("BUILD_VERSION"));
    if options.cuts_from_stdin {
        let lines = BufReader::new(std::io::stdin());
        config = config.with_cuts(Cuts::follow(lines).context("standard input cannot be read")?);
    }
    // gRPC and HTTP run here; the node brings the thread that everything else depends on.
    let runtime = Builder::new_multi_thread().thread_name("api").enable_all().build()?;
    match runtime.block_on(kvorum_server::run(config, announce)) {
        Ok(()) => Ok(Exit::Ok),
        Err(ServerError::Refused(why)) => Err(refused(why).into()),
        Err(ServerError::Failed(why)) => Err(anyhow!(why)),
    }
}

fn announce(endpoints: Endpoints) {
    let Endpoints { resp, grpc, http, tls } = endpoints;
    let text = if tls {
        format!("ready with TLS: redis {resp}, grpc {grpc}, https://{http}")
    } else {
        format!("ready: redis {resp}, grpc {grpc}, http://{http}")
    };
    // Nobody may be listening; the node serves all the same.
    let _ = output::line(&text);
}

/// Makes the files and directories that this process creates from now on readable only by its user.
pub fn keep_files_private() {
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}
