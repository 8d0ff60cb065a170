//! The core workloads of YCSB, by `kvorum bench`.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use super::super::Options;
use super::super::generator::{Generator, Protocol, Report};
use super::super::load::median;
use crate::server::{self, Server};

/// How long each workload runs, in seconds.
const SECONDS: f64 = 3.0;

/// The workloads, and whether the Redis protocol has what they need.
const WORKLOADS: [(&str, &str, bool); 6] = [
    ("a", "A: half reads, half updates", true),
    ("b", "B: 95 % reads, 5 % updates", true),
    ("c", "C: reads", true),
    ("d", "D: 95 % reads of the newest, 5 % inserts", true),
    ("e", "E: 95 % short scans, 5 % inserts", false),
    ("f", "F: half reads, half read-modify-writes", true),
];

/// Measures, and returns the table.
pub(in crate::bench) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let cluster = Server::cluster(root, &scratch.join("cluster"), &[])?;
    let redis = Server::redis(&scratch.join("redis"))?;
    let binary = server::binary(root)?;
    let mut text = "Requests per second with Zipfian keys.\n\n\
                    | workload | kvorum strong | p50 / p99 / p99.9 ms | Redis, always | p50 / p99 / p99.9 ms |\n\
                    |---|---|---|---|---|\n"
        .to_owned();
    for (letter, name, has_redis) in WORKLOADS {
        let grpc = cluster.grpc_port(1)?;
        let (protocol, port) =
            if has_redis { (Protocol::Redis(0), cluster.port) } else { (Protocol::Grpc, grpc) };
        let ours = cells(&binary, letter, protocol, port, options)?;
        let theirs = match has_redis {
            true => cells(&binary, letter, protocol, redis.port, options)?,
            false => "– | –".to_owned(),
        };
        writeln!(text, "| {name} | {ours} | {theirs} |")?;
    }
    Ok(text)
}

/// The medians of some rounds: operations per second, and latencies.
fn cells(
    binary: &Path,
    letter: &str,
    protocol: Protocol,
    port: u16,
    options: &Options,
) -> Result<String> {
    let time = Duration::from_secs_f64(SECONDS * options.scale);
    let round =
        |_| Generator::new(binary, protocol, &[port]).with("workload", letter).duration(time).run();
    let rounds = (0..options.rounds).map(round).collect::<Result<Vec<_>>>()?;
    let median = |figure: fn(&Report) -> f64| {
        median(rounds.iter().map(figure).collect()).context("at least one round")
    };
    Ok(format!(
        "{:.0} | {:.2} / {:.2} / {:.2}",
        median(|one| one.per_second)?,
        median(|one| one.p50_ms)?,
        median(|one| one.p99_ms)?,
        median(|one| one.p999_ms)?
    ))
}
