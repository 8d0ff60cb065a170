//! `kvorum bench`: a load generator.
//!
//! A number of clients, each with a connection of its own, run a mix of operations in a closed
//! loop for some time or for a number of operations; what they measure is merged at the end.

mod client;
mod etcd;
mod grpc;
mod keys;
mod random;
mod recorder;
mod report;
mod request;
mod resp;
mod transport;
mod watchers;
mod workload;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use kvorum_client::{ClientTls, Credentials};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::duration;
use crate::exit::{Exit, WrongUsage};
use crate::output::{self, Format};
use crate::target::{Scope, Target};
use crate::tls;

use client::RunState;
use keys::{Distribution, KeyChooser};
use recorder::Recorder;
use report::Report;
use request::{Command, ConnectOptions, Outcome, Protocol};
use transport::Transport;
use watchers::Watchers;
use workload::{Generator, Workload};

/// How many keys are loaded in one go.
const LOAD_PIPELINE: u64 = 64;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The largest value that a server can be configured to take.
const LARGEST_VALUE: u32 = kvorum_client::HARD_MAX_VALUE as u32;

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
    /// Workload: writes, reads, a mix, or a YCSB core workload.
    #[arg(long, short, value_enum, default_value = "mixed", value_name = "NAME")]
    workload: Workload,
    /// Percentage of reads, with --workload mixed.
    #[arg(long, default_value_t = 50, value_name = "PERCENT", value_parser = clap::value_parser!(u64).range(0..=100))]
    read_share: u64,
    /// Wire protocol.
    #[arg(long, value_enum, default_value = "resp", value_name = "NAME")]
    protocol: Protocol,
    /// Database to SELECT, with --protocol resp.
    #[arg(long, value_name = "N")]
    database: Option<u32>,
    /// Send WAIT 1 after each batch of writes, to measure a replicated redis-server.
    #[arg(long)]
    wait_for_replica: bool,
    /// Number of clients, each with its own connection.
    #[arg(long, default_value_t = 50, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// Operations in flight per client.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4096))]
    pipeline: u32,
    /// Operations per second of all clients together [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Number of watches, to measure the time from sending a write to its event (gRPC and etcd).
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    watchers: u32,
    /// What each of them watches.
    #[arg(long, value_enum, default_value = "key", value_name = "WHAT", requires = "watchers")]
    watch: watchers::Mode,

    /// Value size in bytes.
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(0..=i64::from(LARGEST_VALUE)))]
    value_size: u32,
    /// Number of keys.
    #[arg(long, default_value_t = 100_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Key distribution [default: the workload's]
    #[arg(long, value_enum, value_name = "NAME")]
    distribution: Option<Distribution>,
    /// Duration of the measurement.
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = duration::seconds)]
    duration: Duration,
    /// Run this many operations instead, without a warm-up.
    #[arg(long, value_name = "N", conflicts_with_all = ["duration", "warm_up"])]
    operations: Option<u32>,
    /// Warm-up time before measuring.
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = duration::seconds)]
    warm_up: Duration,
    /// Skip preloading the keys that the workload reads.
    #[arg(long)]
    no_load: bool,
    /// Threads of the load generator.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: u16,
    /// Random seed for the sequence of operations.
    #[arg(long, default_value_t = 1, value_name = "N")]
    seed: u64,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    target: Target,
}

impl Options {
    fn workload_name(&self) -> String {
        self.workload.to_possible_value().map_or_else(String::new, |v| v.get_name().to_owned())
    }

    fn protocol_name(&self) -> String {
        self.protocol.to_possible_value().map_or_else(String::new, |v| v.get_name().to_owned())
    }

    fn stamps_values(&self) -> bool {
        self.watchers > 0 && self.watch != watchers::Mode::Idle
    }

    fn connect(&self, endpoints: &Destination, client: u32) -> Option<ConnectOptions> {
        let index = usize::try_from(client).ok()?.checked_rem(endpoints.addresses.len())?;
        Some(ConnectOptions {
            protocol: self.protocol,
            address: endpoints.addresses.get(index)?.clone(),
            tls: endpoints.tls.clone(),
            keyspace: self.scope.keyspace.clone(),
            database: self.database,
            wait_for_replica: self.wait_for_replica,
            consistency: self.scope.consistency,
            timeout: self.target.timeout,
            credentials: endpoints.credentials.clone(),
        })
    }
}

/// Addresses and credentials of the system under load.
#[derive(Clone, Debug)]
struct Destination {
    addresses: Vec<String>,
    tls: Option<ClientTls>,
    credentials: Credentials,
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
    let endpoints = Destination { addresses: endpoints.addresses, tls, credentials };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(usize::from(options.threads))
        .enable_all()
        .build()?;
    if options.workload.needs_keys() && !options.no_load {
        runtime.block_on(load(options, &endpoints))?;
    }
    let (recorder, deliveries, took) = measure(&runtime, options, &endpoints)?;
    let addresses = &endpoints.addresses;
    let deliveries = deliveries.all_percentiles();
    let report = Report { options, addresses, took, recorder: &recorder, deliveries };
    match options.target.output {
        Format::Text => output::line(&report.text())?,
        Format::Json => output::json(&report.document())?,
    };
    Ok(if recorder.successes() > 0 { Exit::Ok } else { Exit::Unavailable })
}

/// Rejects options that the protocol does not support.
fn check(options: &Options) -> Result<(), WrongUsage> {
    let resp_only = options.database.is_some() || options.wait_for_replica;
    let problem = match options.protocol {
        Protocol::Resp if options.watchers > 0 => "--watchers needs --protocol grpc or etcd",
        _ if options.stamps_values() && options.value_size < 8 => {
            "--watchers needs a --value-size of at least 8, for a timestamp"
        }
        Protocol::Grpc | Protocol::Etcd if resp_only => {
            "--database and --wait-for-replica need --protocol resp"
        }
        Protocol::Grpc => return Ok(()),
        _ if options.workload == Workload::E => "workload e scans by prefix: use --protocol grpc",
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

/// Writes every key once, in large steps.
async fn load(options: &Options, endpoints: &Destination) -> anyhow::Result<()> {
    let bar = progress(options.keys, "loading keys");
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for client in 0..options.clients.min(16) {
        let connect = options.connect(endpoints, client).context("no address")?;
        let value = workload::value(options.value_size, options.seed);
        let next = Arc::clone(&next);
        let keys = options.keys;
        let bar = bar.clone();
        tasks.spawn(async move { load_share(&connect, &value, keys, &next, &bar).await });
    }
    while let Some(result) = tasks.join_next().await {
        result.context("a preloading task failed")??;
    }
    bar.finish_and_clear();
    Ok(())
}

async fn load_share(
    connect: &ConnectOptions,
    value: &Bytes,
    keys: u64,
    next: &AtomicU64,
    bar: &ProgressBar,
) -> anyhow::Result<()> {
    let mut transport = Transport::connect(connect).await?;
    loop {
        let first = next.fetch_add(LOAD_PIPELINE, Ordering::Relaxed);
        let put = |number| Command::Put { key: workload::key(number), value: value.clone() };
        let commands: Vec<Command> = (first..keys.min(first + LOAD_PIPELINE)).map(put).collect();
        if commands.is_empty() {
            return Ok(());
        }
        let mut failure = None;
        transport
            .run(&commands, |_, outcome| {
                if let Outcome::Failed(text) = outcome {
                    failure = Some(text);
                }
            })
            .await?;
        if let Some(text) = failure {
            anyhow::bail!("loading the keys failed: {text}");
        }
        bar.inc(u64::try_from(commands.len()).unwrap_or(0));
    }
}

/// Opens the watches, on as many connections as there are clients.
async fn open_watches(
    options: &Options,
    endpoints: &Destination,
) -> anyhow::Result<Vec<watchers::Values>> {
    let mut shares = Vec::new();
    for client in 0..options.clients.min(options.watchers) {
        let connect = options.connect(endpoints, client).context("no address")?;
        let numbers = (client..options.watchers).step_by(options.clients as usize);
        shares.push(watchers::open(connect, options.watch, numbers));
    }
    Ok(futures::future::try_join_all(shares).await?.into_iter().flatten().collect())
}

/// Lets all clients run their course. Returns what they measured, what the watchers measured, and
/// how long it took without the warm-up.
fn measure(
    runtime: &Runtime,
    options: &Options,
    endpoints: &Destination,
) -> anyhow::Result<(Recorder, Recorder, Duration)> {
    let watches = runtime.block_on(open_watches(options, endpoints))?;
    let distribution = options.distribution.unwrap_or(options.workload.distribution());
    let keys = KeyChooser::new(distribution, options.keys);
    let warm_up = if options.operations.is_some() { Duration::ZERO } else { options.warm_up };
    let began = Instant::now();
    let run_state = Arc::new(RunState {
        running: AtomicBool::new(true),
        remaining: AtomicI64::new(options.operations.map_or(i64::MAX, i64::from)),
        ended: AtomicU64::new(0),
        measure_from: began + warm_up,
        began,
        rate: options.rate,
        scheduled: AtomicU64::new(0),
        stamps_values: options.stamps_values(),
    });
    runtime.block_on(async {
        let watchers = Watchers::start(watches, &run_state);
        let mut tasks = JoinSet::new();
        for client in 0..options.clients {
            let connect = options.connect(endpoints, client).context("no address")?;
            let mix = options.workload.mix(options.read_share);
            let generator = Generator::new(mix, keys.clone(), options.seed, u64::from(client));
            let value = workload::value(options.value_size, options.seed);
            let run_state = Arc::clone(&run_state);
            let pipeline = options.pipeline as usize;
            tasks.spawn(async move {
                client::run(&connect, generator, &value, pipeline, &run_state).await
            });
        }
        let ticker = tokio::spawn(tick(Arc::clone(&run_state), options.clone(), began + warm_up));
        let mut all = Recorder::default();
        while let Some(result) = tasks.join_next().await {
            all.merge(result.context("a client task failed")??);
        }
        let took = began.elapsed().saturating_sub(warm_up);
        ticker.abort();
        Ok((all, watchers.finish().await?, took))
    })
}

/// Moves the progress bar and ends the course when its time is up.
async fn tick(run_state: Arc<RunState>, options: Options, measure_from: Instant) {
    let total = match options.operations {
        Some(operations) => u64::from(operations),
        None => millis(options.duration),
    };
    let bar = progress(total, "measuring");
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let elapsed = Instant::now().saturating_duration_since(measure_from);
        match options.operations {
            Some(_) => bar.set_position(run_state.ended.load(Ordering::Relaxed)),
            None => bar.set_position(millis(elapsed)),
        }
        if options.operations.is_none() && elapsed >= options.duration {
            run_state.running.store(false, Ordering::Relaxed);
            bar.finish_and_clear();
            return;
        }
    }
}

/// A bar on standard error; it shows nothing where that is no terminal.
fn progress(total: u64, what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new(total).with_message(what);
    if let Ok(style) = ProgressStyle::with_template("{msg} [{bar:40}] {percent}%") {
        bar.set_style(style.progress_chars("=> "));
    }
    bar
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
