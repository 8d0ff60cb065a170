//! Every system with syncs as slow as those of a cloud disk.

use std::path::Path;

use anyhow::Result;

use super::comparisons::{CASES, Target, work};
use super::h2load::{self, Api};
use super::load::{Case, KEYS};
use super::table::Table;
use super::{Options, cluster};
use crate::server::{self, DURABLE, NODES, Server};

/// Adds 2 ms to every sync. A preloaded library would miss those of etcd.
pub(super) const STRACE: [&str; 8] = [
    "strace",
    "-D",
    "-f",
    "--seccomp-bpf",
    "-qq",
    "--output=/dev/null",
    // A new thread stops at every call until it has made a traced one. C and Go threads begin with these.
    "--trace=fsync,fdatasync,set_robust_list,sigaltstack",
    "--inject=fsync,fdatasync:delay_exit=2ms",
];

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let scratch = scratch.join("slow");
    let mut nodes = server::plan(root, &scratch)?.prepare();
    (1..=NODES).for_each(|node| nodes.node_mut(node).start_with(&STRACE));
    nodes.start_all();
    let leader = cluster::settled_leader(&nodes);
    let ours = Target::Node(&nodes, leader);
    let redis = Server::like_redis(&STRACE, "redis-server", &scratch.join("redis"), &DURABLE)?;
    let mut table = Table::new(&["kvorum", "Redis", "etcd"]);
    for case in CASES.iter().filter(|case| case.command == "set") {
        let case = &Case { requests: case.requests / 5, ..*case };
        let targets = [ours, Target::Other(&redis)];
        let [a, b] = targets.map(|target| move || target.benchmark(case, KEYS, options));
        table.measure(&work(case), options.rounds, &[&a, &b])?;
    }
    let etcd = Server::etcd_under(&STRACE, &scratch.join("etcd"))?;
    let requests = options.scaled(5000).max(50);
    let put = |target: Target<'_>, api, port| {
        target.sample(requests, |_| h2load::run(api, port, true, requests, &scratch.join("body")))
    };
    let to_kvorum = || put(ours, Api::Grpc, nodes.node(leader).ports().grpc);
    let to_etcd = || put(Target::Other(&etcd), Api::Etcd, etcd.etcd_leader()?);
    table.measure_some("gRPC put", options.rounds, &[Some(&to_kvorum), None, Some(&to_etcd)])?;
    Ok(format!("`strace` adds 2 ms to every sync, as on a cloud disk.\n\n{}", table.render(None)))
}
