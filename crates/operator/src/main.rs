//! The Kubernetes operator of kvorum; see docs/operating/operator.md.
//!
//! **Invariant:** the operator keeps no state of its own. Progress is recorded in Kubernetes objects
//! or in kvorum's metadata before it is acted on, so the process may be killed at any point.

// The derive macros expect this name.
extern crate schemars1 as schemars;

mod cluster;
mod connection;
mod controller;
mod deletion;
mod election;
mod error;
mod keyspace;
mod names;
mod objects;
mod rebalance;
mod resources;

use std::io::IsTerminal;

use anyhow::Context as _;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::election::Election;

/// Runs kvorum clusters on Kubernetes.
#[derive(Debug, Parser)]
#[command(version)]
struct Args {
    /// Watch this namespace; may be repeated. All namespaces by default.
    #[arg(long = "namespace", value_name = "NAME")]
    namespaces: Vec<String>,
    /// The Lease for leader election, in the operator's own namespace.
    #[arg(long, value_name = "NAME", default_value = objects::MANAGER)]
    lease: String,
    /// The name of this instance in the Lease and in events.
    #[arg(long, value_name = "NAME", env = "HOSTNAME", default_value = objects::MANAGER)]
    identity: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::try_from_default_env().unwrap_or_else(|_| "info".into()))
        .with_ansi(std::io::stdout().is_terminal())
        .init();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut config = kube::Config::infer().await.context("cannot configure the API client")?;
    // A refused eviction must not be repeated without a new look at the cluster.
    config.default_retry = false;
    let client = kube::Client::try_from(config).context("cannot create the API client")?;
    // A restarted container has the same name, and must not take its predecessor's Lease as its own.
    let holder = format!("{}_{:08x}", args.identity, getrandom::u32()?);
    let election = Election::new(client.clone(), args.lease, holder);
    let lead = async {
        election.acquire().await;
        tokio::select! {
            () = election.hold() => anyhow::anyhow!("lost the leader lease"),
            () = controller::run(client, &args.namespaces, args.identity) => {
                anyhow::anyhow!("the controllers stopped")
            }
        }
    };
    tokio::select! {
        error = lead => return Err(error),
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    election.release().await;
    Ok(())
}
