//! Counts per request, which are steadier than time. `perf` takes most of them, and needs root.

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use kvorum_e2e::Cluster;

use super::comparisons::{CASES, Target, work};
use super::h2load::{self, Api};
use super::load::KEYS;
use super::{Options, cluster};
use crate::server::{self, NODES};

/// The allocator's entry points.
const ALLOCATING: [&str; 3] = ["mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned"];
const SYSTEM_CALLS: &str = "raw_syscalls:sys_enter";
const SYNCS: &str = "syscalls:sys_enter_fdatasync";

/// A group of uprobes on the allocator, which is removed on drop.
struct Probes(String);

/// Measures, and returns a table in Markdown.
pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let probes = Probes::add(&server::binary(root)?)
        .context("perf cannot probe the allocator; the binary needs symbols")?;
    let nodes = &server::plan(root, scratch)?.start();
    let leader = cluster::settled_leader(nodes);
    Target::Node(nodes, leader).fill(KEYS)?;
    let mut text = "| | log bytes per node | allocations | syncs | system calls |\n\
                    |---|--:|--:|--:|--:|\n"
        .to_owned();
    let mut row = |name: &str, requests: u32, load: &dyn Fn() -> Result<()>| {
        let file = scratch.join("counts");
        let before = logged_bytes(nodes);
        let mut report = stat(nodes, &format!("{SYNCS},{SYSTEM_CALLS}"), &file, load)?;
        let requests = f64::from(requests);
        write!(text, "| {name} | {:.0} |", (logged_bytes(nodes) - before) / requests)?;
        // Probes slow the nodes down, which would change the other counts.
        report += &stat(nodes, &format!("{}:*", probes.0), &file, load)?;
        for event in [&probes.0, SYNCS, SYSTEM_CALLS] {
            let count = total(&report, event).with_context(|| format!("no {event} in {report}"))?;
            write!(text, " {:.3} |", count / requests)?;
        }
        anyhow::Ok(writeln!(text)?)
    };
    for case in &CASES {
        let load = || Target::Node(nodes, leader).benchmark(case, KEYS, options).map(drop);
        row(&work(case), options.scaled(case.requests), &load)?;
    }
    let ports = nodes.node(leader).ports();
    // Writes the key that is read below.
    h2load::run(Api::Grpc, ports.grpc, true, 50, &scratch.join("body"))?;
    let requests = options.scaled(10_000).max(50);
    for (name, api, port) in
        [("gRPC get", Api::Grpc, ports.grpc), ("REST get", Api::Rest, ports.http)]
    {
        let load = || h2load::run(api, port, false, requests, &scratch.join("body")).map(drop);
        row(name, requests, &load)?;
    }
    Ok(text)
}

impl Probes {
    fn add(binary: &Path) -> Option<Probes> {
        let probes = Probes(format!("kvorum{}", std::process::id()));
        let event =
            |name| Some(format!("--add={}:{name}={}", probes.0, file_offset(binary, name)?));
        let events: Vec<_> = ALLOCATING.into_iter().map(event).collect::<Option<_>>()?;
        let added = Command::new("perf").args(["probe", "-x"]).arg(binary).args(events).output();
        added.ok()?.status.success().then_some(probes)
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        let _ = Command::new("perf").args(["probe", &format!("--del={}:*", self.0)]).output();
    }
}

/// Where a function begins. `perf` would look for it in the line tables, which omit the allocator.
fn file_offset(binary: &Path, function: &str) -> Option<String> {
    let only = format!("--disassemble={function}");
    let output = Command::new("objdump").args(["-F", &only]).arg(binary).output().ok()?;
    let listing = String::from_utf8(output.stdout).ok()?;
    let (_, rest) = listing.split_once(&format!("<{function}> (File Offset: "))?;
    Some(rest.split_once(')')?.0.to_owned())
}

/// What `perf stat` reports of the nodes during a load.
fn stat(
    nodes: &Cluster,
    events: &str,
    report: &Path,
    load: &dyn Fn() -> Result<()>,
) -> Result<String> {
    let ids: Vec<_> = nodes.running().map(|node| node.process().id().to_string()).collect();
    // It counts from the line that the shell prints until its input is closed.
    let mut perf = Command::new("perf")
        .args(["stat", "-x,", "-e", events, "-p", &ids.join(","), "-o"])
        .arg(report)
        .args(["sh", "-c", "echo; exec cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    BufReader::new(perf.stdout.as_mut().context("no pipe")?).read_line(&mut String::new())?;
    let loaded = load();
    perf.wait()?;
    loaded?;
    Ok(fs::read_to_string(report)?)
}

/// The average of the nodes, which publish this counter once a second.
fn logged_bytes(nodes: &Cluster) -> f64 {
    std::thread::sleep(std::time::Duration::from_millis(1500));
    cluster::metric(nodes, "kvorum_log_record_bytes_total") / f64::from(NODES)
}

/// The sum of the events whose names begin with `prefix`.
fn total(report: &str, prefix: &str) -> Option<f64> {
    let count = |line: &str| {
        let mut fields = line.split(',');
        let count = fields.next()?.parse::<f64>().ok()?;
        fields.nth(1)?.starts_with(prefix).then_some(count)
    };
    report.lines().filter_map(count).reduce(|sum, count| sum + count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_is_summed_and_uncounted_event_is_missing() {
        let report = "# started\n\n7,,group:a,1\n5,,group:b,1\n<not counted>,,other:a,0\n";
        assert_eq!([total(report, "group"), total(report, "other")], [Some(12.0), None]);
    }
}
