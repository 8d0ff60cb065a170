//! The phases of a run: preloading, warm-up and measurement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::client::{self, RunState};
use crate::keys::KeyChooser;
use crate::recorder::Recorder;
use crate::request::{Command, ConnectOptions, Outcome};
use crate::transport::Transport;
use crate::watchers::{self, Watchers};
use crate::workload::{self, Generator};
use crate::{Error, Load};

/// How many keys are loaded in one go.
const LOAD_PIPELINE: u64 = 64;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a run.
#[derive(Debug)]
pub struct Measurement {
    /// What the clients have measured.
    pub recorder: Recorder,
    /// What the watchers have measured.
    pub deliveries: Recorder,
    /// How long it took, without the warm-up.
    pub took: Duration,
}

/// Runs a load, whose clients are spread over the servers. The times apply unless it has a number of operations.
///
/// # Errors
/// A server cannot be reached, or makes no sense of the load.
pub fn run(
    load: &Load,
    servers: &[ConnectOptions],
    warm_up: Duration,
    duration: Duration,
) -> Result<Measurement, Error> {
    let phases = || {
        let runtime =
            Builder::new_multi_thread().worker_threads(load.threads.into()).enable_all().build()?;
        if load.workload.needs_keys() && !load.no_load {
            runtime.block_on(preload(load, servers))?;
        }
        measure(&runtime, load, servers, warm_up, duration)
    };
    phases().map_err(|error| error.downcast().unwrap_or_else(Error::Other))
}

fn server_of(servers: &[ConnectOptions], client: u32) -> anyhow::Result<ConnectOptions> {
    let index = (client as usize).checked_rem(servers.len());
    index.and_then(|index| servers.get(index)).cloned().context("no address")
}

/// Writes every key once, in large steps.
async fn preload(load: &Load, servers: &[ConnectOptions]) -> anyhow::Result<()> {
    let bar = progress(load.keys, "loading keys");
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for client in 0..load.clients.min(16) {
        let connect = server_of(servers, client)?;
        let value = workload::value(load.value_size, load.seed);
        let next = Arc::clone(&next);
        let keys = load.keys;
        let bar = bar.clone();
        tasks.spawn(async move { preload_share(&connect, &value, keys, &next, &bar).await });
    }
    while let Some(result) = tasks.join_next().await {
        result.context("a preloading task failed")??;
    }
    bar.finish_and_clear();
    Ok(())
}

async fn preload_share(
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
    load: &Load,
    servers: &[ConnectOptions],
) -> anyhow::Result<Vec<watchers::Values>> {
    let mut shares = Vec::new();
    for client in 0..load.clients.min(load.watchers) {
        let connect = server_of(servers, client)?;
        let numbers = (client..load.watchers).step_by(load.clients as usize);
        shares.push(watchers::open(connect, load.watch, numbers));
    }
    Ok(futures::future::try_join_all(shares).await?.into_iter().flatten().collect())
}

/// Lets all clients run their course.
fn measure(
    runtime: &Runtime,
    load: &Load,
    servers: &[ConnectOptions],
    warm_up: Duration,
    duration: Duration,
) -> anyhow::Result<Measurement> {
    let watches = runtime.block_on(open_watches(load, servers))?;
    let distribution = load.distribution.unwrap_or(load.workload.distribution());
    let keys = KeyChooser::new(distribution, load.keys);
    let warm_up = if load.operations.is_some() { Duration::ZERO } else { warm_up };
    let began = Instant::now();
    let run_state = Arc::new(RunState {
        running: AtomicBool::new(true),
        remaining: AtomicI64::new(load.operations.map_or(i64::MAX, i64::from)),
        ended: AtomicU64::new(0),
        measure_from: began + warm_up,
        began,
        rate: load.rate,
        scheduled: AtomicU64::new(0),
        stamps_values: load.stamps_values(),
    });
    runtime.block_on(async {
        let watchers = Watchers::start(watches, &run_state);
        let mut tasks = JoinSet::new();
        for client in 0..load.clients {
            let connect = server_of(servers, client)?;
            let mix = load.workload.mix(load.read_share);
            let generator = Generator::new(mix, keys.clone(), load.seed, u64::from(client));
            let value = workload::value(load.value_size, load.seed);
            let run_state = Arc::clone(&run_state);
            let pipeline = load.pipeline as usize;
            tasks.spawn(async move {
                client::run(&connect, generator, &value, pipeline, &run_state).await
            });
        }
        let ticker =
            tokio::spawn(tick(Arc::clone(&run_state), load.operations, duration, began + warm_up));
        let mut all = Recorder::default();
        while let Some(result) = tasks.join_next().await {
            all.merge(result.context("a client task failed")??);
        }
        let took = began.elapsed().saturating_sub(warm_up);
        ticker.abort();
        Ok(Measurement { recorder: all, deliveries: watchers.finish().await?, took })
    })
}

/// Moves the progress bar and ends the course when its time is up.
async fn tick(
    run_state: Arc<RunState>,
    operations: Option<u32>,
    duration: Duration,
    measure_from: Instant,
) {
    let total = match operations {
        Some(operations) => u64::from(operations),
        None => millis(duration),
    };
    let bar = progress(total, "measuring");
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let elapsed = Instant::now().saturating_duration_since(measure_from);
        match operations {
            Some(_) => bar.set_position(run_state.ended.load(Ordering::Relaxed)),
            None => bar.set_position(millis(elapsed)),
        }
        if operations.is_none() && elapsed >= duration {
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
