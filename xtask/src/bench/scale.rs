//! How memory, restarts and the cost of a request grow with the number of keys.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kvorum_e2e::Cluster;

use super::Options;
use super::cluster::{self, settled_leader};
use super::comparisons::{CASES, Target, work};
use super::load::median;
use super::table::Table;
use crate::server::{self, NODES};

const FEW: u32 = 300_000;
const MANY: u32 = 3_000_000;

/// How long idle nodes are watched, and how long freed memory gets to return to the system.
const SETTLE: Duration = Duration::from_secs(5);

/// A cluster and what its keys cost.
struct Loaded {
    nodes: Cluster,
    keys: u32,
    /// A row of the table.
    row: String,
}

/// Measures, and returns the text of the section.
pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let load = |name, binary, keys| {
        let keys = options.scaled(keys);
        let plan = server::plan(root, scratch)?;
        let plan = if let Some(binary) = binary { plan.binary(binary) } else { plan };
        load(name, plan.prepare(), keys, options.rounds)
    };
    let mut text = "Memory is that of the largest node, with an empty value cache. Idle CPU is that of all nodes, as a share of one core.\n\n\
                    | | keys | idle CPU, % | memory when empty, MiB | bytes per key | clean restart, s |\n\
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
    let leaders = [settled_leader(&few.nodes), settled_leader(&many.nodes)];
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
    Ok(text + &table.render(None))
}

fn load(name: &str, mut nodes: Cluster, keys: u32, rounds: usize) -> Result<Loaded> {
    nodes.set("index_limit", "4GiB");
    nodes.start_all();
    let leader = settled_leader(&nodes);
    let before = cluster::cpu(&nodes)?;
    sleep(SETTLE);
    let idle_cpu = (cluster::cpu(&nodes)? - before).div_duration_f64(SETTLE) * 100.0;
    let idle = memory(&nodes);
    Target::Node(&nodes, leader).fill(keys)?;
    sleep(SETTLE);
    let per_key = (memory(&nodes) - idle) / f64::from(keys);
    let restart = |node| {
        nodes.node_mut(node).stop();
        let begun = Instant::now();
        nodes.node_mut(node).start();
        nodes.node_mut(node).await_whole();
        begun.elapsed().as_secs_f64()
    };
    let restarts = (1..=NODES).cycle().take(rounds).map(restart).collect();
    let restart = median(restarts).context("no rounds")?;
    let mib = idle / f64::from(1 << 20);
    let row =
        format!("| {name} | {keys} | {idle_cpu:.1} | {mib:.0} | {per_key:.0} | {restart:.2} |\n");
    write!(std::io::stdout(), "{row}")?;
    Ok(Loaded { nodes, keys, row })
}

/// The memory of the largest node, in bytes.
fn memory(nodes: &Cluster) -> f64 {
    nodes.running().map(cluster::memory).fold(0.0, f64::max)
}
