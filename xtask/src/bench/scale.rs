//! How memory, restarts and the cost of a request grow with the number of keys.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::Options;
use super::comparisons::{CASES, Target, work};
use super::load::median;
use super::nodes::{NODES, Nodes};
use super::table::{Ratio, Table};

const FEW: u32 = 1_000_000;
const MANY: u32 = 10_000_000;

/// How long idle nodes are watched, and how long freed memory gets to return to the system.
const SETTLE: Duration = Duration::from_secs(5);

/// A cluster and what its keys cost.
struct Loaded {
    nodes: Nodes,
    keys: u32,
    /// A row of the table.
    row: String,
}

/// Measures, and returns the text of the section.
pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let load = |name, binary, keys| {
        let keys = options.scaled(keys);
        let nodes = Nodes::new(root, &scratch.join(format!("{name}-{keys}")))?;
        load(name, nodes.of_binary(binary), keys, options.rounds)
    };
    let mut text = "| | keys | idle CPU, % | idle memory, MiB | bytes per key | restart, s |\n\
                    |---|--:|--:|--:|--:|--:|\n"
        .to_owned();
    let baseline = match options.baseline.as_deref() {
        Some(binary) => load("baseline", Some(binary), MANY)?.row,
        None => String::new(),
    };
    let few = load("kvorum", None, FEW)?;
    let many = load("kvorum", None, MANY)?;
    writeln!(text, "{}{}{baseline}", few.row, many.row)?;
    let mut table = Table::new(&["fewer keys", "more keys"]);
    let leaders = [few.nodes.leader()?, many.nodes.leader()?];
    for case in &CASES {
        for (it, leader) in [&few, &many].into_iter().zip(leaders) {
            Target::Node(&it.nodes, leader).warm_up(case, it.keys, options)?;
        }
        let run =
            |it: &Loaded, leader| Target::Node(&it.nodes, leader).benchmark(case, it.keys, options);
        let [of_few, of_many] = leaders;
        table.measure(
            &work(case),
            options.rounds,
            &[&|| run(&few, of_few), &|| run(&many, of_many)],
        )?;
    }
    Ok(text + &table.render(&[Ratio { title: "CPU ratio", of: 1, to: 0, figure: |it| it.cpu }])?)
}

fn load(name: &str, mut nodes: Nodes, keys: u32, rounds: usize) -> Result<Loaded> {
    nodes.set("INDEX_LIMIT", "4GiB");
    nodes.start_all()?;
    let leader = nodes.leader()?;
    let before = nodes.cpu()?;
    sleep(SETTLE);
    let idle_cpu = (nodes.cpu()? - before).div_duration_f64(SETTLE) * 100.0;
    let idle = memory(&nodes)?;
    Target::Node(&nodes, leader).fill(keys)?;
    sleep(SETTLE);
    let per_key = (memory(&nodes)? - idle) / f64::from(keys);
    let mut restart = |node| {
        nodes.stop(node)?;
        let begun = Instant::now();
        nodes.start(node)?;
        nodes.await_ready(node)?;
        Ok(begun.elapsed().as_secs_f64())
    };
    let restarts = (0..rounds).map(|round| restart(round % NODES)).collect::<Result<_>>()?;
    let restart = median(restarts).context("no rounds")?;
    let mib = idle / f64::from(1 << 20);
    let row =
        format!("| {name} | {keys} | {idle_cpu:.1} | {mib:.0} | {per_key:.0} | {restart:.2} |\n");
    write!(std::io::stdout(), "{row}")?;
    Ok(Loaded { nodes, keys, row })
}

/// The memory of the largest node, in bytes.
fn memory(nodes: &Nodes) -> Result<f64> {
    let of = |id: &u32| {
        let status = fs::read_to_string(format!("/proc/{id}/status"))?;
        resident(&status).context("a process tells its memory")
    };
    nodes.processes().iter().map(of).try_fold(0.0, |most: f64, one| Ok(most.max(one?)))
}

/// The resident memory that `/proc/PID/status` tells (proc(5)), in bytes.
pub(super) fn resident(status: &str) -> Option<f64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024.0)
}
