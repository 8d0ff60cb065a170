//! kvorum beside Redis, Valkey and etcd. All systems of a table get their load from the same client.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use kvorum_e2e::Cluster;

use super::h2load::{self, Api};
use super::load::{self, Case, KEYS};
use super::table::{Run, Sample, Table};
use super::writer::Client;
use super::{Options, chart, cluster};
use crate::server::{self, NODES, Server};

/// The workloads of 50 clients.
pub(super) const CASES: [Case; 4] = [
    Case { command: "set", clients: 50, pipeline: 1, requests: 50_000 },
    Case { command: "set", clients: 50, pipeline: 16, requests: 240_000 },
    Case { command: "get", clients: 50, pipeline: 1, requests: 70_000 },
    Case { command: "get", clients: 50, pipeline: 16, requests: 560_000 },
];

pub(super) const ONE_CLIENT: [Case; 2] = [
    Case { command: "set", clients: 1, pipeline: 1, requests: 3000 },
    Case { command: "get", clients: 1, pipeline: 1, requests: 8000 },
];

/// The commands of one pipeline of alternating SET and GET, and how many pipelines make a round.
const ALTERNATING: u32 = 2000;
const PIPELINES: u32 = 40;

/// A server, and the port that the load goes to.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Node(&'a Cluster, u32),
    Other(&'a Server),
}

impl Target<'_> {
    fn port(self) -> u16 {
        match self {
            Target::Node(nodes, node) => nodes.node(node).ports().resp,
            Target::Other(server) => server.port,
        }
    }

    /// CPU time of all processes, and of the node's shard thread.
    fn cpu(self) -> Result<[Duration; 2]> {
        Ok(match self {
            Target::Node(nodes, node) => {
                [cluster::cpu(nodes)?, cluster::thread_cpu(nodes.node(node), "kvorum-shard")?]
            }
            Target::Other(server) => {
                [Duration::from_secs_f64(server.cpu_seconds()?), Duration::ZERO]
            }
        })
    }

    /// Runs a load of so many requests, which returns their rate.
    pub(super) fn sample(
        self,
        requests: u32,
        load: impl FnOnce(u16) -> Result<f64>,
    ) -> Result<Sample> {
        let [all, shard] = self.cpu()?;
        let per_second = load(self.port())?;
        let [all_after, shard_after] = self.cpu()?;
        let micros = |after: Duration, before| {
            after.saturating_sub(before).as_secs_f64() * 1e6 / f64::from(requests)
        };
        Ok(Sample {
            per_second,
            cpu: micros(all_after, all),
            shard_cpu: micros(shard_after, shard),
        })
    }

    /// One round of redis-benchmark over so many keys.
    pub(super) fn benchmark(self, case: &Case, keys: u32, options: &Options) -> Result<Sample> {
        let requests = options.scaled(case.requests);
        let keys = ["-r".to_owned(), keys.to_string()];
        self.sample(requests, |port| {
            Ok(load::redis_benchmark(case, requests, port, &keys)?.per_second)
        })
    }

    /// Precedes reads with a round of them that is not measured, which fills the caches.
    pub(super) fn warm_up(self, case: &Case, keys: u32, options: &Options) -> Result<()> {
        let [.., pipelined_reads] = &CASES;
        if case.command == "get" && case.pipeline == 1 {
            self.benchmark(pipelined_reads, keys, options)?;
        }
        Ok(())
    }

    pub(super) fn fill(self, keys: u32) -> Result<()> {
        Client::connect(self.port())?.fill(0..keys)
    }
}

/// The label of a row.
pub(super) fn work(Case { command, clients, pipeline, .. }: &Case) -> String {
    let command = command.to_uppercase();
    match (clients, pipeline) {
        (1, _) => format!("{command}, one client"),
        (_, 1) => command,
        _ => format!("{command}, pipelined"),
    }
}

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let mut nodes = server::plan(root, &scratch.join("unsharded"))?.prepare();
    nodes.start_all();
    let leader = cluster::settled_leader(&nodes);
    let resp = resp(&nodes, leader, scratch, options)?;
    let grpc = grpc(&nodes, leader, scratch, options)?;
    std::fs::write(scratch.join(chart::FILE), chart::render(&resp, &grpc)?)?;
    Ok(format!(
        "Clients connect to the leader, and caches are warm. Unpipelined GETs can saturate redis-benchmark. \
         The last row is one client's pipeline.\n\n{}\n\
         ## gRPC and REST\n\n\
         h2load sends requests for one key to each system's leader. Reads are linearizable.\n\n{}",
        resp.render(Some(2)),
        grpc.render(Some(2))
    ))
}

fn resp(nodes: &Cluster, leader: u32, scratch: &Path, options: &Options) -> Result<Table> {
    let redis = Server::redis(&scratch.join("redis"))?;
    let valkey = Server::valkey(&scratch.join("valkey"))?;
    let targets = [
        Target::Node(nodes, leader),
        Target::Node(nodes, leader % NODES + 1),
        Target::Other(&redis),
        Target::Other(&valkey),
    ];
    targets.iter().try_for_each(|target| target.fill(KEYS))?;
    let mut table = Table::new(&["kvorum", "through a follower", "Redis", "Valkey"]);
    for case in CASES.iter().chain(&ONE_CLIENT) {
        targets.iter().try_for_each(|target| target.warm_up(case, KEYS, options))?;
        let [a, b, c, d] = targets.map(|target| move || target.benchmark(case, KEYS, options));
        table.measure(&work(case), options.rounds, &[&a, &b, &c, &d])?;
    }
    let alternate = |port| {
        let mut client = Client::connect(port)?;
        let begun = Instant::now();
        (0..PIPELINES).try_for_each(|_| client.alternate(ALTERNATING))?;
        Ok(f64::from(ALTERNATING * PIPELINES) / begun.elapsed().as_secs_f64())
    };
    let [a, b, c, d] =
        targets.map(|target| move || target.sample(ALTERNATING * PIPELINES, alternate));
    let work = format!("{ALTERNATING} alternating SET and GET");
    table.measure(&work, options.rounds, &[&a, &b, &c, &d])?;
    Ok(table)
}

fn grpc(nodes: &Cluster, leader: u32, scratch: &Path, options: &Options) -> Result<Table> {
    let etcd = Server::etcd(&scratch.join("etcd"))?;
    let body = scratch.join("body");
    let etcd_leader = etcd.etcd_leader()?;
    let mut table = Table::new(&["kvorum", "through a follower", "etcd"]);
    for (api, name) in [(Api::Grpc, "gRPC"), (Api::Rest, "REST")] {
        for (puts, verb) in [(true, "put"), (false, "get")] {
            let run = |target: Target<'_>, api, port, requests| {
                let requests = options.scaled(requests).max(50);
                target.sample(requests, |_| h2load::run(api, port, puts, requests, &body))
            };
            let ours = |node| {
                let ports = nodes.node(node).ports();
                let port = if api == Api::Grpc { ports.grpc } else { ports.http };
                run(Target::Node(nodes, node), api, port, 25_000)
            };
            let direct = || ours(leader);
            let forwarded = || ours(leader % NODES + 1);
            let theirs = || run(Target::Other(&etcd), Api::Etcd, etcd_leader, 8000);
            let work = format!("{name} {verb}");
            match api {
                Api::Grpc => table.measure(&work, options.rounds, &[&direct, &forwarded, &theirs]),
                _ => table.measure(&work, options.rounds, &[&direct, &forwarded]),
            }?;
        }
    }
    Ok(table)
}

/// Sharded and eventual keyspaces side by side.
pub(super) fn modes(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let mut binaries = vec![(server::binary(root)?, ["sharded", "eventual"])];
    binaries
        .extend(options.baseline.clone().map(|it| (it, ["sharded baseline", "eventual baseline"])));
    let mut systems = Vec::new();
    let mut clusters = Vec::new();
    for (binary, names) in binaries {
        systems.extend(names);
        for (setting, value) in [("default_partitions", "16"), ("default_mode", "eventual")] {
            let mut nodes = server::plan(root, scratch)?.binary(&binary).prepare();
            // Builds without `default_partitions` always have 16.
            if has_setting(&binary, setting)? {
                nodes.set(setting, value);
            }
            nodes.start_all();
            clusters.push(nodes);
        }
    }
    let targets: Vec<_> = clusters.iter().map(|nodes| Target::Node(nodes, 1)).collect();
    Ok(format!(
        "The sharded keyspace has 16 strong partitions. The eventual one uses quorum reads and writes. \
         Clients connect to one node.\n\n{}",
        compare(&systems, &targets, options)?.render(None)
    ))
}

/// Fills the targets, and measures [`CASES`] on them with half the requests.
pub(super) fn compare(
    systems: &[&'static str],
    targets: &[Target<'_>],
    options: &Options,
) -> Result<Table> {
    targets.iter().try_for_each(|target| target.fill(KEYS))?;
    let mut table = Table::new(systems);
    for case in &CASES {
        targets.iter().try_for_each(|target| target.warm_up(case, KEYS, options))?;
        let case = &Case { requests: case.requests / 2, ..*case };
        let runs: Vec<_> =
            targets.iter().map(|target| move || target.benchmark(case, KEYS, options)).collect();
        let runs: Vec<_> = runs.iter().map(|run| run as Run<'_>).collect();
        table.measure(&work(case), options.rounds, &runs)?;
    }
    Ok(table)
}

/// Whether a build knows a setting.
fn has_setting(binary: &Path, setting: &str) -> Result<bool> {
    let help = Command::new(binary).args(["server", "--help"]).output()?.stdout;
    let flag = format!("--{}", setting.replace('_', "-"));
    Ok(String::from_utf8_lossy(&help).contains(&flag))
}
