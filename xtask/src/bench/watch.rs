//! Measures the delivery latency of watches beside etcd's, and what idle watches cost writers.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::Options;
use super::generator::{Deliveries, Generator, Protocol};
use super::load::median;
use crate::server::{self, Server};

const WATCHERS: u32 = 1000;
const IDLE_WATCHERS: u32 = 10_000;
const DELIVERY_TIME: Duration = Duration::from_secs(5);
const IDLE_TIME: Duration = Duration::from_secs(4);

/// A label, the value of `--watch`, writes per second, and events per write.
type Case = (&'static str, &'static str, u32, u32);

const CASES: [Case; 2] = [("one key each", "key", 1000, 1), ("one prefix", "prefix", 20, WATCHERS)];

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let binary = server::binary(root)?;
    let cluster = Server::cluster(root, &scratch.join("cluster"), &[])?;
    let ports = [cluster.grpc_port(1)?, cluster.grpc_port(2)?, cluster.grpc_port(3)?];
    let delivery = delivery_table(&binary, &ports, &scratch.join("etcd"), options)?;
    let idle = idle_table(&binary, &ports, options)?;
    Ok(format!("`kvorum bench` writes and watches over gRPC. {delivery}\n{idle}"))
}

fn delivery_table(
    binary: &Path,
    ports: &[u16],
    directory: &Path,
    options: &Options,
) -> Result<String> {
    let etcd = Server::etcd(directory)?;
    let mut text = format!(
        "Cells show milliseconds from sending a write to receiving its event, with {WATCHERS} watchers:\n\n\
         | watched | writes/s | kvorum p50 | p99 | etcd p50 | p99 |\n\
         |---|--:|--:|--:|--:|--:|\n"
    );
    for case @ (label, _, rate, _) in CASES {
        let time = DELIVERY_TIME.mul_f64(options.scale);
        let mut rounds = Vec::new();
        for _ in 0..options.rounds {
            let ours = deliver(Generator::new(binary, Protocol::Grpc, ports), case, time)?;
            let theirs = deliver(Generator::new(binary, Protocol::Etcd, &etcd.ports), case, time)?;
            rounds.push([ours.p50_ms, ours.p99_ms, theirs.p50_ms, theirs.p99_ms]);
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
    for pair in 0..options.rounds {
        // Each goes first in turn, so that a drift of the machine favours neither.
        let (none, idle) = if pair % 2 == 0 {
            (throughput(0)?, throughput(IDLE_WATCHERS)?)
        } else {
            let idle = throughput(IDLE_WATCHERS)?;
            (throughput(0)?, idle)
        };
        pairs.push([none, idle]);
    }
    let [none, idle] = medians(&pairs)?;
    Ok(format!(
        "Clients that write in batches of 16 reach {idle:.0} writes/s with {IDLE_WATCHERS} idle watches, and {none:.0} with none.\n"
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
