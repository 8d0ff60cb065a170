//! kvorum beside Redis and etcd with larger values. All load comes from `kvorum bench`.

pub(super) mod large;
pub(super) mod ycsb;

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use super::Options;
use super::generator::{Generator, Protocol, Report};
use super::load::median;
use super::table::thousands;
use crate::server::{self, Server};

/// How long each system has each work.
const TIME: Duration = Duration::from_secs(1);
/// All values together are about this large.
const DATA_BYTES: u32 = 64 << 20;
/// The number of the eventual keyspace that the cluster has beside its default.
const EVENTUAL: u8 = 1;

/// What is measured.
#[derive(Clone, Copy)]
struct System<'a> {
    /// Its name on the page.
    name: &'static str,
    server: &'a Server,
    protocol: Protocol,
}

/// What clients do.
#[derive(Clone, Copy)]
struct Work {
    writes: bool,
    value_bytes: u32,
    keys: u32,
}

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let binary = server::binary(root)?;
    let cluster = Server::cluster(root, &scratch.join("cluster"), &[])?;
    let etcd = Server::etcd(&scratch.join("etcd"))?;
    let replicated = Server::replicated(&[], "redis-server", &scratch.join("replicated"))?;
    let always = Server::redis(&scratch.join("always"))?;
    let everysec = Server::redis_with(&scratch.join("everysec"), &["--appendonly", "yes"])?;
    let memory = Server::redis_with(&scratch.join("memory"), &[])?;
    let system = |name, server, protocol| System { name, server, protocol };
    let systems = [
        system("kvorum strong", &cluster, Protocol::Redis(0)),
        system("kvorum eventual", &cluster, Protocol::Redis(EVENTUAL)),
        system("etcd", &etcd, Protocol::Etcd),
        system("Redis with WAIT", &replicated, Protocol::ReplicatedRedis),
        system("Redis", &always, Protocol::Redis(0)),
        system("Redis, syncing every second", &everysec, Protocol::Redis(0)),
        system("Redis, no persistence", &memory, Protocol::Redis(0)),
    ];
    let mut rows = systems.map(|system| format!("| {} |", system.name));
    for value_bytes in [1 << 10, 64 << 10] {
        for writes in [true, false] {
            let work = Work { writes, value_bytes, keys: options.scaled(DATA_BYTES / value_bytes) };
            if writes {
                systems.iter().try_for_each(|system| generator(&binary, work, system).fill())?;
            }
            let mut reports = systems.map(|_| Vec::new());
            for _ in 0..options.rounds {
                for (system, reports) in systems.iter().zip(&mut reports) {
                    reports.push(one(&binary, work, system, TIME)?);
                }
            }
            for (row, reports) in rows.iter_mut().zip(&reports) {
                write!(row, " {} |", cell(reports)?)?;
            }
        }
    }
    Ok(format!(
        "Cells show requests per second from `kvorum bench` and, in brackets, the p99 latency in milliseconds. \
         Once a node holds a value above 256 bytes, each read costs one more index lookup.\n\n\
         | | SET 1 KiB | GET 1 KiB | SET 64 KiB | GET 64 KiB |\n|---|--:|--:|--:|--:|\n{}\n",
        rows.join("\n")
    ))
}

fn generator(binary: &Path, work: Work, system: &System<'_>) -> Generator {
    Generator::new(binary, system.protocol, &system.server.ports)
        .with("clients", 50)
        .with("keys", work.keys)
        .with("value-size", work.value_bytes)
}

/// One round of one system.
fn one(binary: &Path, work: Work, system: &System<'_>, time: Duration) -> Result<Report> {
    let load = generator(binary, work, system).single_command(work.writes);
    load.with("warm-up", "0s").duration(time).run().context(system.name)
}

/// The median rate and the median p99 latency.
fn cell(rounds: &[Report]) -> Result<String> {
    let of = |figure: fn(&Report) -> f64| {
        median(rounds.iter().map(figure).collect()).context("no rounds")
    };
    Ok(format!("{} [{:.1}]", thousands(of(|it| it.per_second)?), of(|it| it.p99_ms)?))
}
