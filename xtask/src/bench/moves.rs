//! Measures what moves cost: traffic, latency and memory during a join, and the time to heal.

use std::fmt::Write as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kvorum_e2e::Cluster;

use super::cluster::{self, await_settled};
use super::generator::{Generator, Protocol};
use super::section;
use crate::server;

const VALUE_BYTES: u32 = 1000;
/// A fourth node takes three quarters of these, which is 1 GB.
const KEYS: u32 = 1_333_334;
const HEALED_KEYS: u32 = 100_000;
/// The span of one latency measurement.
const WINDOW: Duration = Duration::from_secs(4);
const MIB: f64 = 1_048_576.0;

/// Measures, and writes a section of `docs/reference/benchmarks.md` below `root`.
///
/// # Errors
/// If a node does not start, a request fails or the cluster does not settle.
pub fn run(root: &Path) -> Result<()> {
    section::measure(root, "Moves", |scratch| {
        let mut text = "`cargo xtask bench moves`. A fourth node joins three and receives 1 GB in values of 1,000 bytes, \
                        while 50 clients read and write at half of their peak rate. *p99* is the median of 4 s windows. \
                        *Memory* is the largest growth of a node's RSS beyond its index. The last two columns use \
                        100,000 keys and no load: *traffic* is what a joining node receives over the values that it keeps \
                        (in a strong keyspace it also receives its share of the 64 MiB of `watch_history`), \
                        and *healed* is the time from `kill -9` to three replicas, with `evict_after=10s`.\n\n\
                        | mode | requests/s | join, s | p99 before, ms | p99 during, times that | memory, MiB | traffic | healed, s |\n\
                        |---|--:|--:|--:|--:|--:|--:|--:|\n".to_owned();
        for mode in ["strong", "eventual"] {
            let healed = heal(root, &scratch.join(mode), mode)?;
            let joined = join_under_load(root, &scratch.join(mode), mode)?;
            writeln!(text, "| {mode} | {joined} | {healed} |")?;
        }
        Ok(text)
    })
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
    let traffic = nodes.node(joined).metric("kvorum_peer_received_bytes_total") / least;
    let killed = Instant::now();
    nodes.node_mut(2).kill();
    thread::sleep(Duration::from_secs(1));
    await_settled(&nodes);
    Ok(format!("{traffic:.2} | {:.0}", killed.elapsed().as_secs_f64()))
}

fn join_under_load(root: &Path, directory: &Path, mode: &str) -> Result<String> {
    let (mut nodes, generator) = filled(root, directory, mode, KEYS)?;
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
        "{rate} | {:.0} | {before:.1} | {:.2} | {:.0}",
        took.as_secs_f64(),
        median(windows)? / before,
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
