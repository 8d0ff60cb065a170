//! Measures a cluster beside its peers: redis-server as people run it, and etcd; with small and large
//! values, one client and many, one request at a time and several.
//!
//! All load comes from `kvorum bench`. The systems take turns, and the tables show medians.

mod large;
mod ycsb;

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use super::generator::{Generator, Protocol, Report};
use super::load::median;
use super::{EVENTUAL, Options, System, page, section};
use crate::server::{self, Server};

/// The heading of the section of the page.
const HEADING: &str = "Larger values and other workloads";
/// How long each system has each work.
const TIME: Duration = Duration::from_secs(1);
/// All values together are about this large.
const DATA_BYTES: u32 = 64 << 20;
/// There are never more keys than this.
const MOST_KEYS: u32 = 100_000;

/// What clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Work {
    writes: bool,
    value_bytes: u32,
    clients: u32,
    pipeline: u32,
    /// How many keys there are.
    keys: u32,
}

impl Work {
    fn name(&self) -> String {
        let Work { writes, value_bytes, clients, pipeline, .. } = self;
        let command = if *writes { "SET" } else { "GET" };
        let size = match value_bytes {
            1024.. => format!("{} KiB", value_bytes >> 10),
            _ => format!("{value_bytes} B"),
        };
        format!("{command} {size}, {clients} clients, pipelining {pipeline}")
    }
}

/// All works; writes of a size come before its reads, so that these find something.
fn works() -> Vec<Work> {
    let mut works = Vec::new();
    for value_bytes in [100, 1 << 10, 64 << 10] {
        let keys = (DATA_BYTES / value_bytes).min(MOST_KEYS);
        for writes in [true, false] {
            for clients in [1, 50, 200] {
                works.extend([1, 16].map(|pipeline| Work {
                    writes,
                    value_bytes,
                    clients,
                    pipeline,
                    keys,
                }));
            }
        }
    }
    works
}

/// What was measured of one system at one work.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Figures {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    /// CPU seconds of all server processes per million requests.
    cpu_seconds: f64,
}

/// Measures, and writes a section of `docs/reference/benchmarks.md` below `root`. `scale` multiplies the time.
///
/// # Errors
/// If a program is missing, a server does not start, or an answer is not understood.
pub fn run(root: &Path, options: &Options) -> Result<()> {
    section::measure(root, HEADING, |scratch| measure(root, scratch, options))
}

/// Starts everything, lets the systems take turns, and returns the section.
fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let large = large::measure(root, &scratch.join("large"), options)?;
    let servers = [
        Server::cluster(root, &scratch.join("cluster"), &[])?,
        Server::etcd(&scratch.join("etcd"))?,
        Server::replicated_redis(&scratch.join("replicated"))?,
        Server::redis(&scratch.join("always"))?,
        Server::redis_with(&scratch.join("everysec"), &["--appendonly", "yes"])?,
        Server::redis_with(&scratch.join("memory"), &[])?,
    ];
    let binary = server::binary(root)?;
    let [cluster, etcd, replicated, always, everysec, memory] = &servers;
    let system = |name, server, protocol| System { name, server, protocol };
    let systems = [
        system("kvorum strong", cluster, Protocol::Redis(0)),
        system("etcd", etcd, Protocol::Etcd),
        system("kvorum QUORUM", cluster, Protocol::Redis(EVENTUAL)),
        system("Redis, WAIT 1", replicated, Protocol::ReplicatedRedis),
        system("Redis, always", always, Protocol::Redis(0)),
        system("Redis, everysec", everysec, Protocol::Redis(0)),
        system("Redis, no AOF", memory, Protocol::Redis(0)),
    ];
    let mut rows = Vec::new();
    for work in works() {
        let mut rounds = systems.each_ref().map(|_| Vec::new());
        for _ in 0..options.rounds {
            for (system, rounds) in systems.iter().zip(&mut rounds) {
                if system.supports(work.pipeline) {
                    rounds.push(one(&binary, &work, system, TIME.mul_f64(options.scale))?);
                }
            }
        }
        let figures: Vec<_> = rounds.iter().map(|rounds| medians(rounds)).collect();
        writeln!(std::io::stdout(), "{}", row(&work.name(), &figures, per_second))?;
        // The page of benchmarks covers small values.
        if work.clients == 50 && work.value_bytes >= 1 << 10 {
            rows.push((work.name(), figures));
        }
    }
    let ycsb = ycsb::measure(root, cluster, always, options)?;
    render(&systems, &rows, &page::conditions(options)?, &(ycsb + &large))
}

/// One system at one work for a while.
fn one(binary: &Path, work: &Work, system: &System<'_>, time: Duration) -> Result<Figures> {
    let generator = Generator::new(binary, system.protocol, &system.server.ports)
        .single_command(work.writes)
        .with("clients", work.clients)
        .with("pipeline", work.pipeline)
        .with("keys", work.keys)
        .with("value-size", work.value_bytes)
        .with("warm-up", "0s")
        .duration(time);
    let before = system.server.cpu_seconds()?;
    let Report { operations, per_second, p50_ms, p99_ms, p999_ms } =
        generator.run().with_context(|| format!("{}: {}", system.name, work.name()))?;
    let cpu_seconds = (system.server.cpu_seconds()? - before) * 1e6 / operations;
    Ok(Figures { per_second, p50_ms, p99_ms, p999_ms, cpu_seconds })
}

/// The median of each figure by itself; nothing of a system that cannot do it.
fn medians(rounds: &[Figures]) -> Option<Figures> {
    let median = |figure: fn(&Figures) -> f64| median(rounds.iter().map(figure).collect());
    Some(Figures {
        per_second: median(|one| one.per_second)?,
        p50_ms: median(|one| one.p50_ms)?,
        p99_ms: median(|one| one.p99_ms)?,
        p999_ms: median(|one| one.p999_ms)?,
        cpu_seconds: median(|one| one.cpu_seconds)?,
    })
}

/// A row of a table.
fn row(name: &str, figures: &[Option<Figures>], show: fn(&Figures) -> String) -> String {
    let cells = figures.iter().map(|one| one.as_ref().map_or("–".to_owned(), show));
    format!("| {name} | {} |", cells.collect::<Vec<_>>().join(" | "))
}

fn per_second(figures: &Figures) -> String {
    format!("{:.0}", figures.per_second)
}

fn with_cpu(figures: &Figures) -> String {
    format!("{} ({})", per_second(figures), cpu(figures))
}

fn latency(figures: &Figures) -> String {
    let Figures { p50_ms, p99_ms, p999_ms, .. } = figures;
    format!("{p50_ms:.2} / {p99_ms:.2} / {p999_ms:.2}")
}

fn cpu(figures: &Figures) -> String {
    format!("{:.1}", figures.cpu_seconds)
}

const ABOUT: &str = "\
`just bench-peers`, which also prints other client counts and 100-byte values. Clients use RESP on one node of kvorum
or Redis, and gRPC on all nodes of etcd. Redis acknowledges once one replica has the write (`WAIT 1`), after its own
sync (`always`), or before any sync (`everysec`, no AOF).
";

type Tables = [(&'static str, fn(&Figures) -> String); 2];

const TABLES: Tables = [
    ("Requests per second (CPU seconds of all server processes per million requests)", with_cpu),
    ("Latency in milliseconds: p50 / p99 / p99.9", latency),
];

fn render(
    systems: &[System<'_>],
    rows: &[(String, Vec<Option<Figures>>)],
    conditions: &str,
    others: &str,
) -> Result<String> {
    let mut text = format!("{ABOUT}\n{conditions}\n");
    let names: Vec<&str> = systems.iter().map(|system| system.name).collect();
    for (title, show) in TABLES {
        writeln!(text, "\n### {title}\n\n| work | {} |", names.join(" | "))?;
        writeln!(text, "|---{}|", "|---".repeat(names.len()))?;
        for (name, figures) in rows {
            writeln!(text, "{}", row(name, figures, show))?;
        }
    }
    text += others;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_named_uniquely_and_unsupported_shown_as_dash() {
        let names: std::collections::BTreeSet<String> = works().iter().map(Work::name).collect();
        assert_eq!(names.len(), 36);
        assert!(names.contains("SET 64 KiB, 200 clients, pipelining 16"));
        let one = Figures {
            per_second: 1234.5,
            p50_ms: 0.25,
            p99_ms: 1.0,
            p999_ms: 9.5,
            cpu_seconds: 17.04,
        };
        assert_eq!(row("x", &[Some(one), None], latency), "| x | 0.25 / 1.00 / 9.50 | – |");
        assert_eq!((medians(&[one]), medians(&[])), (Some(one), None));
    }
}
