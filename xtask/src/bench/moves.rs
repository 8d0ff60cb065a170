//! Measures what moves cost: traffic, latency and memory during a join, and the time to heal.

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result};

use super::generator::{Generator, Protocol};
use super::nodes::{NODES, Nodes};
use super::scale::resident;
use super::section;
use crate::server;

const VALUE_BYTES: u32 = 1000;
/// A fourth node takes three quarters of these, which is 1 GB.
const KEYS: u32 = 1_333_334;
const HEALED_KEYS: u32 = 100_000;
/// The span of one latency measurement.
const WINDOW: Duration = Duration::from_secs(4);
const MIB: f64 = 1_048_576.0;

/// Measures, and writes a section of `docs/measurements.md` below `root`.
///
/// # Errors
/// If a node does not start, a request fails or the cluster does not settle.
pub fn run(root: &Path) -> Result<()> {
    section::measure(root, "Moves", |scratch| {
        let mut text = "`cargo xtask bench moves`. A fourth node joins three and receives 1 GB in values of 1,000 bytes, \
                        while 50 clients read and write at half of their peak rate. *p99* is the median of 4 s windows. \
                        *Memory* is the largest growth of a node's RSS beyond its index. The last two columns use \
                        100,000 keys and no load: *traffic* is what a joining node receives over the values that it keeps, \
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
    folder: &Path,
    mode: &str,
    keys: u32,
) -> Result<(Nodes, impl Fn() -> Generator + use<>)> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    let mut nodes = Nodes::new(root, folder)?;
    nodes.set("DEFAULT_MODE", mode);
    nodes.set("EVICT_AFTER", "10s");
    if mode == "strong" {
        nodes.set("DEFAULT_PARTITIONS", "16");
    }
    nodes.start_all()?;
    nodes.await_settled()?;
    let binary = server::binary(root)?;
    let ports: Vec<u16> = (0..NODES).map(|node| nodes.resp(node)).collect::<Result<_>>()?;
    let generator = move || {
        Generator::new(&binary, Protocol::Redis(0), &ports)
            .with("keys", keys)
            .with("value-size", VALUE_BYTES)
    };
    generator().fill()?;
    Ok((nodes, generator))
}

fn heal(root: &Path, folder: &Path, mode: &str) -> Result<String> {
    let (mut nodes, _) = filled(root, folder, mode, HEALED_KEYS)?;
    nodes.start(NODES)?;
    nodes.await_ready(NODES)?;
    nodes.await_settled()?;
    let least = f64::from(HEALED_KEYS * VALUE_BYTES) * 0.75;
    let traffic = nodes.metric_of(NODES, "kvorum_peer_received_bytes_total")? / least;
    let killed = Instant::now();
    nodes.kill(1)?;
    thread::sleep(Duration::from_secs(1));
    nodes.await_settled()?;
    Ok(format!("{traffic:.2} | {:.0}", killed.elapsed().as_secs_f64()))
}

fn join_under_load(root: &Path, folder: &Path, mode: &str) -> Result<String> {
    let (mut nodes, generator) = filled(root, folder, mode, KEYS)?;
    let load = || generator().without_preload().duration(WINDOW).with("warm-up", "200ms");
    let rate = (median((0..3).map(|_| Ok(load().run()?.per_second)).collect::<Result<_>>()?)?
        / 2.0)
        .round();
    let p99 = || Ok(load().with("rate", rate).run()?.p99_ms);
    let before = median((0..5).map(|_| p99()).collect::<Result<_>>()?)?;
    let mut baseline = memory(&nodes)?;
    let began = Instant::now();
    nodes.start(NODES)?;
    nodes.await_ready(NODES)?;
    // All of the new node's memory is growth.
    baseline.push(0.0);
    let mut windows = Vec::new();
    let mut growth = 0.0_f64;
    let took = thread::scope(|scope| {
        let settled = scope.spawn(|| nodes.await_settled().map(|()| began.elapsed()));
        while !settled.is_finished() {
            windows.push(p99()?);
            growth = memory(&nodes)?
                .iter()
                .zip(&baseline)
                .map(|(now, then)| now - then)
                .fold(growth, f64::max);
        }
        settled.join().ok().context("the wait panicked")?
    })?;
    Ok(format!(
        "{rate} | {:.0} | {before:.1} | {:.2} | {:.0}",
        took.as_secs_f64(),
        median(windows)? / before,
        growth / MIB
    ))
}

/// The RSS of each node without its index.
fn memory(nodes: &Nodes) -> Result<Vec<f64>> {
    let of = |(node, process)| {
        let rss =
            resident(&fs::read_to_string(format!("/proc/{process}/status"))?).context("no RSS")?;
        Ok(rss - nodes.metric_of(node, "kvorum_index_bytes")?)
    };
    nodes.processes().into_iter().enumerate().map(of).collect()
}

fn median(mut values: Vec<f64>) -> Result<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().context("nothing was measured")
}
