//! The CPU time of the leader's shard thread, which bounds a node's rate on any number of cores.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, Result};

use super::comparisons::{CASES, Target, work};
use super::load::{Case, KEYS};
use super::table::{Ratio, Run, Table, thousands};
use super::{Options, cluster};
use crate::server;

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<Table> {
    let plan = || server::plan(root, scratch);
    let mut plans = vec![plan()?.with("io_threads", "0"), plan()?.with("io_threads", "1")];
    if let Some(binary) = &options.baseline {
        plans.push(plan()?.binary(binary));
    }
    let clusters: Vec<_> = plans.into_iter().map(kvorum_e2e::Plan::start).collect();
    let leader = |nodes| Target::Node(nodes, cluster::settled_leader(nodes));
    let targets: Vec<_> = clusters.iter().map(leader).collect();
    targets.iter().try_for_each(|target| target.fill(KEYS))?;
    let mut table = Table::new(&["alone", "with an I/O thread", "baseline"]);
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

/// The table in Markdown, followed by the gRPC rows of `grpc`, whose parsing always has its own threads.
pub(super) fn render(resp: &Table, grpc: &Table) -> Result<String> {
    let mut text = "| | alone, µs | with an I/O thread, µs | baseline, µs | with an I/O thread, times baseline | \
                    derived ceiling, requests/s |\n|---|--:|--:|--:|--:|--:|\n"
        .to_owned();
    let cell = |figure: Option<f64>| figure.map_or("–".to_owned(), |it| format!("{it:.2}"));
    for row in &resp.rows {
        let [alone, helped, baseline] = [0, 1, 2].map(|at| row.median(at, |it| it.shard_cpu));
        let ratio = row.ratio(&Ratio { title: "", of: 1, to: 2, figure: |it| it.shard_cpu });
        let cells = [alone, helped, baseline, ratio].map(cell).join(" | ");
        let ceiling = thousands(1e6 / helped.context("no rounds")?);
        writeln!(text, "| {} | {cells} | {ceiling} |", row.work)?;
    }
    for row in grpc.rows.iter().take(2) {
        let micros = row.median(0, |it| it.shard_cpu).context("no rounds")?;
        writeln!(text, "| {} | {micros:.2} | – | – | – | {} |", row.work, thousands(1e6 / micros))?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::super::table::Sample;
    use super::*;

    #[test]
    fn ceiling_follows_from_the_shard_thread_alone() {
        let mut resp = Table::new(&[]);
        let run = |shard_cpu| move || Ok(Sample { per_second: 1000.0, cpu: 9.0, shard_cpu });
        resp.measure("SET", 1, &[&run(6.0), &run(4.0), &run(8.0)]).unwrap();
        let text = render(&resp, &Table::new(&[])).unwrap();
        assert_eq!(text.lines().last(), Some("| SET | 6.00 | 4.00 | 8.00 | 0.50 | 250k |"));
    }
}
