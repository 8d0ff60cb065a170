//! The CPU time of the leader's shard thread, which bounds a node's rate on any number of cores.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, Result};

use super::comparisons::{Target, compare};
use super::table::{Table, thousands};
use super::{Options, cluster};
use crate::server;

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let plan = || server::plan(root, scratch);
    let mut plans = vec![plan()?.with("io_threads", "0"), plan()?.with("io_threads", "1")];
    let mut systems = vec!["without I/O threads", "with one"];
    if let Some(binary) = &options.baseline {
        systems.push("baseline");
        plans.push(plan()?.binary(binary));
    }
    let clusters: Vec<_> = plans.into_iter().map(kvorum_e2e::Plan::start).collect();
    let leader = |nodes| Target::Node(nodes, cluster::settled_leader(nodes));
    let targets: Vec<_> = clusters.iter().map(leader).collect();
    render(&compare(&systems, &targets, options)?)
}

fn render(table: &Table) -> Result<String> {
    let mut text = format!(
        "One thread owns a node's data, and [I/O threads](../design/0041-io-threads.md) can take over its Redis connections. \
         Cells show that thread's CPU time per request on the leader, and one second divided by it. \
         This ceiling is estimated, not measured on many cores.\n\n| | {} |\n|---|{}\n",
        table.systems.join(" | "),
        "--:|".repeat(table.systems.len())
    );
    for row in &table.rows {
        write!(text, "| {} |", row.work)?;
        for system in 0..table.systems.len() {
            let micros = row.median(system, |it| it.shard_cpu).context("no rounds")?;
            let micros = (micros * 100.0).round() / 100.0;
            write!(text, " {micros:.2} µs, {}/s |", thousands(1e6 / micros))?;
        }
        text.push('\n');
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::super::table::Sample;
    use super::*;

    #[test]
    fn ceiling_follows_from_the_shard_thread_alone() {
        let mut resp = Table::new(&["a", "b"]);
        let run = |shard_cpu| move || Ok(Sample { per_second: 1000.0, cpu: 9.0, shard_cpu });
        resp.measure("SET", 1, &[&run(4.0), &run(1.004)]).unwrap();
        let text = render(&resp).unwrap();
        assert_eq!(text.lines().last(), Some("| SET | 4.00 µs, 250k/s | 1.00 µs, 1000k/s |"));
    }
}
