//! The CPU time and throughput of every family of commands, beside a Valkey primary with two replicas.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kvorum_e2e::resp::Resp;
use kvorum_workloads::{CASES, Case, Interface, Operation, Size};

use super::load::median;
use super::slow_syncs::STRACE;
use super::{Options, cluster};
use crate::server::{self, NODES, Server};

const CLIENTS: usize = 50;
const LARGE: u32 = 300_000;
/// The plain operations of one round. All rounds together must not empty a large list.
const OPERATIONS: u32 = 60_000;
/// A round repeats its reads so often, because CPU time is counted in steps of 10 ms.
const READ_PASSES: usize = 3;
const WAIT: &[u8] = b"WAIT 1 0\r\n";

/// What a comparison measures.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Figure {
    /// CPU microseconds per operation.
    Cpu,
    /// Thousands of writes per second. The peer's clients end each pipeline with `WAIT 1`.
    Rate,
}

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let results = compare_all(root, scratch, &[], Figure::Cpu, options)?;
    let mut rows = String::new();
    for (name, [ours, theirs, ratio]) in &results {
        writeln!(rows, "| {name} | {ours:.1} | {theirs:.1} | {ratio:.1} |")?;
    }
    let mean = mean_ratio(&results);
    Ok(format!(
        "The peer is a Valkey primary with two replicas, which all sync every write. Its clients do not send \
         `WAIT`, so it promises less than kvorum. {CLIENTS} clients send pipelines of 16 to the leader or primary. \
         A large collection has {} elements, and [the cases](../../crates/workloads/src/lib.rs) show each command. \
         Cells are CPU microseconds per operation on all three servers, and the ratio is the median of paired rounds.\n\n\
         | | kvorum | Valkey | kvorum ÷ Valkey |\n|---|--:|--:|--:|\n{rows}| **geometric mean** | | | **{mean:.1}** |\n",
        options.scaled(LARGE)
    ))
}

pub(super) fn writes(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let local = compare_all(root, &scratch.join("local"), &[], Figure::Rate, options)?;
    let slow = compare_all(root, &scratch.join("slow"), &STRACE, Figure::Rate, options)?;
    let cells = |[ours, theirs, ratio]: &[f64; 3]| format!("{ours:.1} | {theirs:.1} | {ratio:.1}");
    let mut rows = String::new();
    for ((name, local), (_, slow)) in local.iter().zip(&slow) {
        writeln!(rows, "| {name} | {} | {} |", cells(local), cells(slow))?;
    }
    Ok(format!(
        "These are the writes of the table above, in thousands per second. Here Valkey's clients end each pipeline with `WAIT 1`, so both \
         systems have a write on two nodes before the client goes on. In the right half, `strace` adds 2 ms to every sync.\n\n\
         | | kvorum | Valkey | ratio | kvorum, 2 ms syncs | Valkey, 2 ms syncs | ratio |\n|---|--:|--:|--:|--:|--:|--:|\n\
         {rows}| **geometric mean** | | | **{:.1}** | | | **{:.1}** |\n",
        mean_ratio(&local),
        mean_ratio(&slow)
    ))
}

fn mean_ratio(results: &[(&str, [f64; 3])]) -> f64 {
    (results.iter().map(|(_, [.., ratio])| ratio.ln()).sum::<f64>() / results.len() as f64).exp()
}

/// Compares each case on a new cluster. The command `wrapper` starts all servers.
fn compare_all(
    root: &Path,
    scratch: &Path,
    wrapper: &[&str],
    figure: Figure,
    options: &Options,
) -> Result<Vec<(&'static str, [f64; 3])>> {
    let valkey = Server::replicated(wrapper, "valkey-server", &scratch.join("valkey"))?;
    let mut results = Vec::new();
    for case in CASES.iter().filter(|case| case.is_on_leader && case.interface == Interface::Resp) {
        if figure == Figure::Rate && case.is_read {
            continue;
        }
        let mut nodes = server::plan(root, &scratch.join(case.name))?.prepare();
        (1..=NODES).for_each(|node| nodes.node_mut(node).start_with(wrapper));
        nodes.start_all();
        let leader = nodes.node(cluster::settled_leader(&nodes)).ports().resp;
        Resp::connect(valkey.port)?.call(&[b"FLUSHALL"])?;
        let servers = [(&Server::of(nodes), leader), (&valkey, valkey.port)];
        let figures = compare(case, servers, figure, options)?;
        writeln!(std::io::stdout(), "{}: {figures:.1?}", case.name)?;
        results.push((case.name, figures));
    }
    Ok(results)
}

/// The median figure of kvorum and of the peer, and the median of their ratio.
fn compare(
    case: &Case,
    servers: [(&Server, u16); 2],
    figure: Figure,
    options: &Options,
) -> Result<[f64; 3]> {
    let count = (options.scaled(OPERATIONS) as usize).div_ceil(case.weight);
    let operations = if case.is_read { count } else { count * options.rounds };
    let size = Size { operations, large: options.scaled(LARGE) as usize };
    for step in case.setup(size) {
        servers.iter().try_for_each(|(_, port)| send(*port, &step, 16, &[]))?;
    }
    let passes = if case.is_read { READ_PASSES } else { 1 };
    let mut rounds = Vec::new();
    for round in 0..options.rounds {
        let first = if case.is_read { 0 } else { round * count };
        let operations = case.operations(first..first + count, size);
        let [ours, theirs] = servers.map(|(server, port)| -> Result<f64> {
            // Lets the background work of the previous step finish.
            thread::sleep(Duration::from_millis(200));
            let waits = figure == Figure::Rate && server.nodes().is_err();
            let ending = if waits { WAIT } else { &[] };
            let before = server.cpu_seconds()?;
            let began = Instant::now();
            (0..passes).try_for_each(|_| send(port, &operations, case.depth, ending))?;
            Ok(match figure {
                Figure::Cpu => (server.cpu_seconds()? - before) * 1e6 / (passes * count) as f64,
                Figure::Rate => count as f64 / 1e3 / began.elapsed().as_secs_f64(),
            })
        });
        let ours = ours?;
        let theirs = theirs?;
        rounds.push([ours, theirs, ours / theirs]);
    }
    let column = |at| median(rounds.iter().filter_map(|round| round.get(at)).copied().collect());
    Ok(std::array::from_fn(|at: usize| column(at).unwrap_or(f64::NAN)))
}

/// Sends operations over connections that each keep one pipeline in flight, and waits for all of them.
/// `ending` is a command that ends each pipeline, or empty.
fn send(port: u16, operations: &[Operation], depth: usize, ending: &[u8]) -> Result<()> {
    let connect = |_| Ok((Resp::connect(port)?, 0));
    let mut clients = (0..CLIENTS).map(connect).collect::<Result<Vec<(Resp, usize)>>>()?;
    let pipelines = operations.chunks(depth).chain([&[][..]; CLIENTS]);
    for (pipeline, client) in pipelines.zip((0..CLIENTS).cycle()) {
        let (stream, pending) = clients.get_mut(client).context("no such client")?;
        let ending = if pipeline.is_empty() { &[] } else { ending };
        let commands = pipeline.iter().map(|operation| operation.commands).sum::<usize>()
            + usize::from(!ending.is_empty());
        for _ in 0..std::mem::replace(pending, commands) {
            let answer = stream.receive()?;
            ensure!(answer.error().is_none(), "a request failed: {answer:?}");
        }
        stream.send_raw(
            &Vec::from_iter(pipeline.iter().map(|one| &one.bytes[..]).chain([ending])).concat(),
        )?;
    }
    Ok(())
}
