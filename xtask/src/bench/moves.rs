//! Measures what moves cost: traffic, latency and memory during a join, and the time to heal.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kvorum_e2e::Cluster;

use super::Options;
use super::cluster::{self, await_settled};
use super::generator::{Generator, Protocol};
use crate::server;

const VALUE_BYTES: u32 = 1000;
/// A fourth node takes three quarters of these, which is 500 MB.
const KEYS: u32 = 666_667;
const HEALED_KEYS: u32 = 100_000;
/// The span of one latency measurement.
const WINDOW: Duration = Duration::from_secs(4);
const MIB: f64 = 1_048_576.0;

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let keys = options.scaled(KEYS);
    let mut text = format!(
        "A fourth node joins three that hold {keys} values of {VALUE_BYTES} bytes in a sharded keyspace, while clients read and write \
         at half their peak rate. *Healing* lasts from `kill -9` until {HEALED_KEYS} keys have three replicas again, \
         without load and with `evict_after=10s`. One round.\n\n\
         | mode | requests/s | join, s | p99 before, ms | p99 during, ms | extra memory, MiB | healing, s |\n\
         |---|--:|--:|--:|--:|--:|--:|\n"
    );
    for mode in ["strong", "eventual"] {
        let healed = heal(root, &scratch.join(mode), mode)?;
        let joined = join_under_load(root, &scratch.join(mode), mode, keys)?;
        writeln!(text, "| {mode} | {joined} | {healed} |")?;
    }
    Ok(text)
}

/// Three new nodes that hold `keys` keys, and a source of load on these keys.
fn filled(
    root: &Path,
    directory: &Path,
    mode: &str,
    keys: u32,
) -> Result<(Cluster, impl Fn() -> Generator + use<>)> {
    let mut nodes = server::plan(root, directory)?.prepare();
    nodes.set("default_mode", mode);
    nodes.set("evict_after", "10s");
    if mode == "strong" {
        nodes.set("default_partitions", "16");
    }
    nodes.start_all();
    await_settled(&nodes);
    let binary = server::binary(root)?;
    let ports = nodes.resp_ports();
    let generator = move || {
        Generator::new(&binary, Protocol::Redis(0), &ports)
            .with("keys", keys)
            .with("value-size", VALUE_BYTES)
    };
    generator().fill()?;
    Ok((nodes, generator))
}

fn heal(root: &Path, directory: &Path, mode: &str) -> Result<String> {
    let (mut nodes, _) = filled(root, directory, mode, HEALED_KEYS)?;
    let joined = nodes.join();
    await_settled(&nodes);
    let least = f64::from(HEALED_KEYS * VALUE_BYTES) * 0.75;
    let traffic = nodes.node(joined).metric("kvorum_peer_received_bytes_total");
    writeln!(std::io::stdout(), "{mode}: a new node received {traffic} bytes to keep {least}")?;
    let killed = Instant::now();
    nodes.node_mut(2).kill();
    thread::sleep(Duration::from_secs(1));
    await_settled(&nodes);
    Ok(format!("{:.0}", killed.elapsed().as_secs_f64()))
}

fn join_under_load(root: &Path, directory: &Path, mode: &str, keys: u32) -> Result<String> {
    let (mut nodes, generator) = filled(root, directory, mode, keys)?;
    let load = || generator().without_preload().duration(WINDOW).with("warm-up", "200ms");
    let rate = (median((0..3).map(|_| Ok(load().run()?.per_second)).collect::<Result<_>>()?)?
        / 2.0)
        .round();
    let p99 = || Ok(load().with("rate", rate).run()?.p99_ms);
    let before = median((0..5).map(|_| p99()).collect::<Result<_>>()?)?;
    let mut baseline = memory(&nodes);
    let began = Instant::now();
    nodes.join();
    // All of the new node's memory is growth.
    baseline.push(0.0);
    let mut windows = Vec::new();
    let mut growth = 0.0_f64;
    let took = thread::scope(|scope| {
        let settled = scope.spawn(|| {
            await_settled(&nodes);
            began.elapsed()
        });
        while !settled.is_finished() {
            windows.push(p99()?);
            growth = memory(&nodes)
                .iter()
                .zip(&baseline)
                .map(|(now, then)| now - then)
                .fold(growth, f64::max);
        }
        settled.join().ok().context("the cluster did not settle")
    })?;
    Ok(format!(
        "{rate} | {:.0} | {before:.1} | {:.1} | {:.0}",
        took.as_secs_f64(),
        median(windows)?,
        growth / MIB
    ))
}

/// The RSS of each node without its index.
fn memory(nodes: &Cluster) -> Vec<f64> {
    nodes.running().map(|node| cluster::memory(node) - node.metric("kvorum_index_bytes")).collect()
}

fn median(mut values: Vec<f64>) -> Result<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().context("nothing was measured")
}
