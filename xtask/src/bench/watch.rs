//! Measures the delivery latency of watches beside etcd's, and what idle watches cost writers.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::generator::{Deliveries, Generator, Protocol};
use super::load::{VALUE_BYTES, median};
use super::{Options, page, section};
use crate::server::{self, Server};

const WATCHERS: u32 = 1000;
const IDLE_WATCHERS: u32 = 10_000;
const DELIVERY_TIME: Duration = Duration::from_secs(10);
const IDLE_TIME: Duration = Duration::from_secs(4);

/// A label, the value of `--watch`, writes per second, and events per write.
type Case = (&'static str, &'static str, u32, u32);

const CASES: [Case; 2] = [("one key each", "key", 1000, 1), ("one prefix", "prefix", 20, WATCHERS)];

/// Measures, and writes a section of `docs/reference/benchmarks.md` below `root`. `scale` multiplies the time.
///
/// # Errors
/// If etcd is missing, a server does not start, or an event is not delivered.
pub fn run(root: &Path, options: &Options) -> Result<()> {
    section::measure(root, "Watch", |scratch| {
        let binary = server::binary(root)?;
        let conditions = page::conditions(options)?;
        let cluster = Server::cluster(root, &scratch.join("cluster"), &[])?;
        let ports = [cluster.grpc_port(1)?, cluster.grpc_port(2)?, cluster.grpc_port(3)?];
        let delivery = delivery_table(&binary, &ports, &scratch.join("etcd"), options)?;
        let idle = idle_table(&binary, &ports, options)?;
        Ok(format!(
            "`just bench-watch`: three nodes of each system, unsharded. One `kvorum bench` process writes \
             {VALUE_BYTES}-byte values and reads the\nwatches, each a gRPC stream, over 50 connections to all nodes. \
             {conditions}\n\n{delivery}\n{idle}"
        ))
    })
}

fn delivery_table(
    binary: &Path,
    ports: &[u16],
    directory: &Path,
    options: &Options,
) -> Result<String> {
    let etcd = Server::etcd(directory)?;
    let mut text = format!(
        "Milliseconds from sending a write to receiving its event, with {WATCHERS} watchers:\n\n\
         | watched | writes/s | kvorum p50 | p99 | etcd p50 | p99 | p99, times etcd |\n\
         |---|--:|--:|--:|--:|--:|--:|\n"
    );
    for case @ (label, _, rate, _) in CASES {
        let time = DELIVERY_TIME.mul_f64(options.scale);
        let mut rounds = Vec::new();
        for _ in 0..options.rounds {
            let ours = deliver(Generator::new(binary, Protocol::Grpc, ports), case, time)?;
            let theirs = deliver(Generator::new(binary, Protocol::Etcd, &etcd.ports), case, time)?;
            let ratio = ours.p99_ms / theirs.p99_ms;
            rounds.push([ours.p50_ms, ours.p99_ms, theirs.p50_ms, theirs.p99_ms, ratio]);
        }
        let cells = medians(&rounds)?.map(|figure| format!("{figure:.2}"));
        writeln!(text, "| {label} | {rate} | {} |", cells.join(" | "))?;
    }
    Ok(text)
}

fn deliver(generator: Generator, case: Case, time: Duration) -> Result<Deliveries> {
    let (_, mode, rate, fan_out) = case;
    let generator = generator.single_command(true).duration(time).with("rate", rate);
    let generator = generator.with("keys", WATCHERS).with("watchers", WATCHERS).with("watch", mode);
    let (writes, events) = generator.run_watched()?;
    let expected = writes.operations * f64::from(fan_out);
    ensure!(events.count >= expected, "{} of {expected} events were delivered", events.count);
    Ok(events)
}

fn idle_table(binary: &Path, ports: &[u16], options: &Options) -> Result<String> {
    let throughput = |watchers: u32| -> Result<f64> {
        let generator = Generator::new(binary, Protocol::Grpc, ports).single_command(true);
        let generator = generator.with("pipeline", 16).duration(IDLE_TIME.mul_f64(options.scale));
        Ok(generator.with("watchers", watchers).with("watch", "idle").run()?.per_second)
    };
    let mut pairs = Vec::new();
    for pair in 0..=2 * options.rounds {
        // Each goes first in turn, so that a drift of the machine favours neither.
        let (none, idle) = if pair % 2 == 0 {
            (throughput(0)?, throughput(IDLE_WATCHERS)?)
        } else {
            let idle = throughput(IDLE_WATCHERS)?;
            (throughput(0)?, idle)
        };
        pairs.push([none, idle, idle / none]);
    }
    let [none, idle, ratio] = medians(&pairs)?;
    Ok(format!(
        "Writes per second of 50 clients in batches of 16, medians of {} alternating pairs:\n\n\
         | no watch | {IDLE_WATCHERS} idle watches | ratio |\n|--:|--:|--:|\n\
         | {none:.0} | {idle:.0} | {ratio:.2} |\n",
        pairs.len()
    ))
}

/// The median of each column.
fn medians<const N: usize>(rows: &[[f64; N]]) -> Result<[f64; N]> {
    let mut result = [0.0; N];
    for (at, cell) in result.iter_mut().enumerate() {
        let column = rows.iter().filter_map(|row| row.get(at)).copied().collect();
        *cell = median(column).context("at least one round")?;
    }
    Ok(result)
}
