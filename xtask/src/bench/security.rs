//! Measures what TLS, users and encryption at rest cost.
//!
//! Clusters that differ in nothing else stand side by side, and one after the other has the same load
//! for a few seconds. Each is compared with the plain one of the same round, so that whatever else the
//! machine does falls on both. What is too small to be seen so is measured by itself: the decision
//! whether a user may do something, and the encryption of what is stored.

mod cluster;

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result};

use super::load::{self, Case, Figures};
use super::program::{self, Row};
use super::{page, section};
use crate::server;
use cluster::{Cluster, Protection};

/// The heading of the section of the page.
const HEADING: &str = "Security overhead";
/// How often each cluster has each load; odd, so that there is a median.
const ROUNDS: usize = 7;
/// The loads, each a few seconds long for a plain cluster. Writes come first, so that reads find
/// something.
const CASES: [Case; 4] = [
    Case { command: "set", clients: 50, pipeline: 1, requests: 60_000 },
    Case { command: "set", clients: 50, pipeline: 16, requests: 300_000 },
    Case { command: "get", clients: 50, pipeline: 1, requests: 200_000 },
    Case { command: "get", clients: 50, pipeline: 16, requests: 700_000 },
];

/// What was measured of one case: the figures of all clusters, the plain one first, round by round.
struct Measured {
    case: Case,
    rounds: Vec<Vec<Figures>>,
}

/// Measures, and writes a section of `docs/reference/benchmarks.md` below `root`. With a `scale` below one
/// there are fewer requests.
///
/// # Errors
/// If a program is missing or says something else than expected, or a node does not start.
pub fn run(root: &Path, scale: f64) -> Result<()> {
    // First, since they may have to be built.
    let decisions = program::run(root, "kvorum-auth", "decisions", &[])?;
    let blocks = program::run(root, "kvorum-storage", "encryption", &[])?;
    section::measure(root, HEADING, |scratch| {
        let clusters = measure(root, scratch, scale)?;
        Ok(clusters + &render_decisions(&decisions) + &render_blocks(&blocks))
    })
}

fn measure(root: &Path, scratch: &Path, scale: f64) -> Result<String> {
    let clusters = start(root, scratch)?;
    let mut measured = CASES.map(|case| Measured { case, rounds: Vec::new() });
    for round in 0..ROUNDS {
        for Measured { case, rounds } in &mut measured {
            #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
            let requests = (f64::from(case.requests) * scale).max(1.0) as u32;
            let mut figures = Vec::new();
            for cluster in &clusters {
                figures.push(cluster.measure(case, requests)?);
            }
            rounds.push(figures);
        }
        writeln!(std::io::stdout(), "{} of {ROUNDS} rounds", round + 1)?;
    }
    let names: Vec<&str> = clusters.iter().map(|cluster| cluster.name).collect();
    render(&names, &measured)
}

/// Starts all clusters, the plain one first.
fn start(root: &Path, scratch: &Path) -> Result<Vec<Cluster>> {
    let binary = server::binary(root)?;
    let tls = Protection::tls(&binary, &scratch.join("certificates"))?;
    let users = Protection::users(&binary, scratch)?;
    let encryption = Protection::encryption(&binary)?;
    let all = tls.and(&users).and(&encryption);
    let plain = Protection::default();
    let kinds = [
        ("plain", plain),
        ("TLS", tls),
        ("users", users),
        ("encryption at rest", encryption),
        ("all three", all),
    ];
    let start = |(name, protection)| {
        writeln!(std::io::stdout(), "starting a cluster: {name}")?;
        Cluster::start(root, &scratch.join(name), name, &protection)
    };
    kinds.into_iter().map(start).collect()
}

fn render(names: &[&str], measured: &[Measured]) -> Result<String> {
    let mut text = format!(
        "`cargo xtask bench security`: three nodes, strong keyspace, {}-byte values. Figures are \
         ratios to an unprotected cluster in the same round, medians of {ROUNDS} rounds, without \
         connection setup. *TLS* covers client and peer ports; *users* is a login and a role with \
         one grant.\n\n\
         | work | cluster | throughput ratio | CPU ratio |\n|---|---|---|---|\n",
        load::VALUE_BYTES,
    );
    for Measured { case, rounds } in measured {
        for (at, name) in names.iter().enumerate().skip(1) {
            let median = |figure: fn(&Figures) -> f64| -> Result<f64> {
                let pairs =
                    rounds.iter().filter_map(|round| Some((round.first()?, round.get(at)?)));
                load::median(pairs.map(|(plain, own)| figure(own) / figure(plain)).collect())
                    .context("at least one round")
            };
            let rate_ratio = median(|figures| figures.per_second)?;
            let cpu_ratio = median(|figures| figures.cpu_seconds)?;
            let work = page::work(case);
            writeln!(text, "| {work} | {name} | {rate_ratio:.2} | {cpu_ratio:.2} |")?;
        }
    }
    Ok(text)
}

fn render_decisions(rows: &[Row<2>]) -> String {
    let rows = rows.iter().map(|(grants, [allowed, refused])| {
        format!("| {grants} | {allowed:.0} | {refused:.0} |\n")
    });
    format!(
        "\nPermission check per request; median nanoseconds.\n\n\
         | grants of the user | allowed | refused |\n|---|---|---|\n{}",
        rows.collect::<String>()
    )
}

fn render_blocks(rows: &[Row<2>]) -> String {
    let rows = rows
        .iter()
        .map(|(work, [plain, encrypted])| format!("| {work} | {plain:.2} | {encrypted:.2} |\n"));
    format!(
        "\nA store alone, on a disk in memory; microseconds of CPU time of one operation, medians.\n\n\
         | work | plain | encrypted |\n|---|---|---|\n{}",
        rows.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_compared_with_plain_baseline_per_round() {
        let figures =
            |x: f64| Figures { per_second: x, p50_ms: 1.0, p99_ms: 1.0, cpu_seconds: 1e4 / x };
        // The machine was slower in the second round, and disturbed in the third.
        let rounds = [[1000.0, 800.0], [500.0, 400.0], [1000.0, 100.0]];
        let rounds = rounds.map(|round| round.map(figures).to_vec()).to_vec();
        let measured = Measured { case: CASES[0].clone(), rounds };
        let text = render(&["plain", "TLS"], &[measured]).unwrap();
        let rows: Vec<&str> = text.lines().rev().take(2).collect();
        assert_eq!(
            rows,
            ["| SET, clients: 50, pipelining: 1 | TLS | 0.80 | 1.25 |", "|---|---|---|---|",]
        );
    }
}
