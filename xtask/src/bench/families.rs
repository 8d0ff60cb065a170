//! The CPU time of every family of commands, beside a Valkey primary with two replicas.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kvorum_e2e::resp::Resp;
use kvorum_workloads::{CASES, Case, Operation, Size};

use super::load::median;
use super::{Options, cluster};
use crate::server::{self, Server};

const CLIENTS: usize = 50;
const LARGE: u32 = 300_000;
/// The plain operations of one round. All rounds together must not empty a large list.
const OPERATIONS: u32 = 60_000;
/// A round repeats its reads so often, because CPU time is counted in steps of 10 ms.
const READ_PASSES: usize = 3;

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let valkey = Server::replicated(&[], "valkey-server", &scratch.join("valkey"))?;
    let mut rows = String::new();
    let mut ratios = Vec::new();
    for case in CASES.iter().filter(|case| case.is_on_leader) {
        let mut nodes = server::plan(root, &scratch.join(case.name))?.prepare();
        nodes.start_all();
        let leader = nodes.node(cluster::settled_leader(&nodes)).ports().resp;
        Resp::connect(valkey.port)?.call(&[b"FLUSHALL"])?;
        let servers = [(&Server::of(nodes), leader), (&valkey, valkey.port)];
        let [ours, theirs, ratio] = compare(case, servers, options)?;
        let row = format!("| {} | {ours:.1} | {theirs:.1} | {ratio:.1} |", case.name);
        writeln!(std::io::stdout(), "{row}")?;
        writeln!(rows, "{row}")?;
        ratios.push(ratio);
    }
    let mean = (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp();
    Ok(format!(
        "The peer is a Valkey primary with two replicas, which all sync every write. Its clients do not send \
         `WAIT`, so it promises less than kvorum. {CLIENTS} clients send pipelines of 16 to the leader or primary. \
         A large collection has {} elements, and [the cases](../../crates/workloads/src/lib.rs) show each command. \
         Cells are CPU microseconds per operation on all three servers, and the ratio is the median of paired rounds.\n\n\
         | | kvorum | Valkey | kvorum ÷ Valkey |\n|---|--:|--:|--:|\n{rows}| **geometric mean** | | | **{mean:.1}** |\n",
        options.scaled(LARGE)
    ))
}

/// The median CPU microseconds of an operation on each server, and the median of their ratio.
fn compare(case: &Case, servers: [(&Server, u16); 2], options: &Options) -> Result<[f64; 3]> {
    let count = (options.scaled(OPERATIONS) as usize).div_ceil(case.weight);
    let operations = if case.is_read { count } else { count * options.rounds };
    let size = Size { operations, large: options.scaled(LARGE) as usize };
    for step in case.setup(size) {
        servers.iter().try_for_each(|(_, port)| send(*port, &step, 16))?;
    }
    let passes = if case.is_read { READ_PASSES } else { 1 };
    let mut rounds = Vec::new();
    for round in 0..options.rounds {
        let first = if case.is_read { 0 } else { round * count };
        let operations = case.operations(first..first + count, size);
        let [ours, theirs] = servers.map(|(server, port)| -> Result<f64> {
            // Lets the background work of the previous step finish.
            thread::sleep(Duration::from_millis(200));
            let before = server.cpu_seconds()?;
            (0..passes).try_for_each(|_| send(port, &operations, case.depth))?;
            Ok((server.cpu_seconds()? - before) * 1e6 / (passes * count) as f64)
        });
        let ours = ours?;
        let theirs = theirs?;
        rounds.push([ours, theirs, ours / theirs]);
    }
    let column = |at| median(rounds.iter().filter_map(|round| round.get(at)).copied().collect());
    Ok(std::array::from_fn(|at: usize| column(at).unwrap_or(f64::NAN)))
}

/// Sends operations over connections that each keep one pipeline in flight, and waits for all of them.
fn send(port: u16, operations: &[Operation], depth: usize) -> Result<()> {
    let connect = |_| Ok((Resp::connect(port)?, 0));
    let mut clients = (0..CLIENTS).map(connect).collect::<Result<Vec<(Resp, usize)>>>()?;
    let pipelines = operations.chunks(depth).chain([&[][..]; CLIENTS]);
    for (pipeline, client) in pipelines.zip((0..CLIENTS).cycle()) {
        let (stream, pending) = clients.get_mut(client).context("no such client")?;
        let commands = pipeline.iter().map(|operation| operation.commands).sum();
        for _ in 0..std::mem::replace(pending, commands) {
            let answer = stream.receive()?;
            ensure!(answer.error().is_none(), "a request failed: {answer:?}");
        }
        stream.send_raw(&Vec::from_iter(pipeline.iter().map(|one| &one.bytes[..])).concat())?;
    }
    Ok(())
}
