//! `kvorum bench`: the command line of the load generator.

mod report;

use std::time::Duration;

use clap::{Args, ValueEnum};
use kvorum_bench::{ConnectOptions, Error, Load, Measurement, Protocol, Workload};
use kvorum_client::Credentials;

use self::report::Report;
use crate::duration;
use crate::exit::{Exit, Failure, Unreachable, WrongUsage};
use crate::output::{self, Format};
use crate::target::{Scope, Target};
use crate::tls;

/// Options of `kvorum bench`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  kvorum bench --workload put --clients 50 --pipeline 16
  kvorum bench --workload b --protocol grpc --duration 30s --output json
  kvorum bench --workload mixed --read-share 80 --node 1
  kvorum bench --workload put --protocol grpc --rate 1000 --keys 1000 --watchers 1000

Each client stays with one node and never retries, so a restart of that node shows as errors.")]
pub struct Options {
    #[command(flatten)]
    load: Load,
    /// Wire protocol.
    #[arg(long, value_enum, default_value = "resp", value_name = "NAME")]
    protocol: Protocol,
    /// Database to SELECT, with --protocol resp.
    #[arg(long, value_name = "N")]
    database: Option<u32>,
    /// Send WAIT 1 after each batch of writes, to measure a replicated redis-server.
    #[arg(long)]
    wait_for_replica: bool,
    /// Duration of the measurement.
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = duration::seconds, conflicts_with = "operations")]
    duration: Duration,
    /// Warm-up time before measuring.
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = duration::seconds, conflicts_with = "operations")]
    warm_up: Duration,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    target: Target,
}

impl Options {
    fn workload_name(&self) -> String {
        self.load.workload.to_possible_value().map_or_else(String::new, |v| v.get_name().to_owned())
    }

    fn protocol_name(&self) -> String {
        self.protocol.to_possible_value().map_or_else(String::new, |v| v.get_name().to_owned())
    }
}

/// Runs the measurement.
///
/// # Errors
/// If the cluster cannot be reached or makes no sense of the load.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    check(options)?;
    let endpoints = options.target.endpoints(options.protocol == Protocol::Resp)?;
    let protocols: &[&str] = if options.protocol == Protocol::Grpc { &["h2"] } else { &[] };
    let tls = endpoints.tls.map(|files| tls::open(&files, protocols)).transpose()?;
    // Asked for once: there may be a person who types the password.
    let credentials = options.target.credentials()?;
    if options.protocol == Protocol::Etcd
        && (tls.is_some() || !matches!(credentials, Credentials::None))
    {
        anyhow::bail!(WrongUsage("--protocol etcd supports neither TLS nor login".to_owned()));
    }
    let connect = |address: &String| ConnectOptions {
        protocol: options.protocol,
        address: address.clone(),
        tls: tls.clone(),
        keyspace: options.scope.keyspace.clone(),
        database: options.database,
        wait_for_replica: options.wait_for_replica,
        consistency: options.scope.consistency,
        timeout: options.target.timeout,
        credentials: credentials.clone(),
    };
    let addresses = &endpoints.addresses;
    let servers: Vec<_> = addresses.iter().map(connect).collect();
    let measured = kvorum_bench::run(&options.load, &servers, options.warm_up, options.duration);
    let Measurement { recorder, deliveries, took } = measured.map_err(with_exit_code)?;
    let deliveries = deliveries.all_percentiles();
    let report = Report { options, addresses, took, recorder: &recorder, deliveries };
    match options.target.output {
        Format::Text => output::line(&report.text())?,
        Format::Json => output::json(&report.document())?,
    };
    Ok(if recorder.successes() > 0 { Exit::Ok } else { Exit::Unavailable })
}

fn with_exit_code(error: Error) -> anyhow::Error {
    match error {
        Error::Unreachable(text) => Unreachable(text).into(),
        Error::Usage(text) => WrongUsage(text).into(),
        Error::Request(error) => Failure::from(error).into(),
        Error::Other(error) => error,
    }
}

/// Rejects options that the protocol does not support.
fn check(options: &Options) -> Result<(), WrongUsage> {
    let resp_only = options.database.is_some() || options.wait_for_replica;
    let problem = match options.protocol {
        Protocol::Resp if options.load.watchers > 0 => "--watchers needs --protocol grpc or etcd",
        _ if options.load.stamps_values() && options.load.value_size < 8 => {
            "--watchers needs a --value-size of at least 8, for a timestamp"
        }
        Protocol::Grpc | Protocol::Etcd if resp_only => {
            "--database and --wait-for-replica need --protocol resp"
        }
        Protocol::Grpc => return Ok(()),
        _ if options.load.workload == Workload::E => {
            "workload e scans by prefix: use --protocol grpc"
        }
        _ if options.scope.keyspace != "default" => {
            "only gRPC selects a keyspace by name: use --protocol grpc"
        }
        Protocol::Etcd if !options.target.has_endpoint() => "--protocol etcd needs --endpoint",
        Protocol::Etcd if options.scope.consistency.is_some() => {
            "--protocol etcd does not support --consistency"
        }
        Protocol::Resp | Protocol::Etcd => return Ok(()),
    };
    Err(WrongUsage(problem.to_owned()))
}
