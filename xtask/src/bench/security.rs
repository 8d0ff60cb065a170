//! Measures what TLS, users and encryption at rest cost.
//!
//! Clusters that differ in nothing else stand side by side, and one after the other has the same load
//! for a few seconds. What is too small to be seen so is measured by itself: the decision
//! whether a user may do something, and the encryption of what is stored.

mod cluster;

use std::io::Write as _;
use std::path::Path;

use anyhow::Result;

use super::Options;
use super::comparisons::{CASES, work};
use super::program::{self, Row};
use super::table::{Run, Table};
use crate::server;
use cluster::{Cluster, Protection};

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let clusters = start(root, scratch)?;
    let names: Vec<_> = clusters.iter().map(|cluster| cluster.name).collect();
    let mut table = Table::new(&names);
    for case in &CASES {
        let requests = options.scaled(case.requests);
        let runs: Vec<_> =
            clusters.iter().map(|cluster| move || cluster.measure(case, requests)).collect();
        let runs: Vec<_> = runs.iter().map(|run| run as Run<'_>).collect();
        table.measure(&work(case), options.rounds, &runs)?;
    }
    Ok(format!(
        "*TLS* covers client and peer ports. *Users* adds a login and a role with one grant. \
         CPU time excludes connection setup.\n\n{}",
        table.render(None)
    ))
}

/// The cost of one permission check, and of encryption in a store alone.
pub(super) fn operations(root: &Path, _: &Path, _: &Options) -> Result<String> {
    let decisions = program::run(root, "kvorum-auth", "decisions", &[])?;
    let blocks = program::run(root, "kvorum-storage", "encryption", &[])?;
    Ok(render_decisions(&decisions) + &render_blocks(&blocks))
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
