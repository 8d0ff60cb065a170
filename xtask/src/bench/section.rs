//! The list of benchmarks, and how one of them is run.

use std::io::Write as _;
use std::path::Path;
use std::time::Instant;
use std::{fs, panic};

use anyhow::{Context, Result};

use super::prerequisites::{CGROUP, ROOT};
use super::{
    Options, backup, ceiling, chart, cold_reads, comparisons, convergence, counts, digests,
    engines, eviction, failover, families, import, jobs, keyspaces, large_requests, moves, peers,
    regions, replicated, scale, security, slow_syncs, stalls, store, watch,
};
use crate::server;

/// The sections of the page, in its order. Other pages link to their headings.
pub(super) const PAGE: &[Section] = &[
    section("replicated", "Against a replicated Valkey", replicated::measure, &[VALKEY, "strace"]),
    section("families", "Every family of commands", families::measure, &[VALKEY]),
    section("family-writes", "Writes of every family", families::writes, &[VALKEY, "strace"]),
    section("jobs", "Job queues", jobs::measure, &[VALKEY, "strace", "npm", "python3", "setpriv"]),
    section(
        "protocols",
        "Redis protocol",
        comparisons::measure,
        &[LOAD, REDIS, VALKEY, "etcd", "h2load", "setpriv"],
    ),
    section("modes", "Sharded and eventual keyspaces", comparisons::modes, &[LOAD]),
    section(
        "slow-disks",
        "Slower disks",
        slow_syncs::measure,
        &[LOAD, REDIS, "etcd", "h2load", "strace"],
    ),
    section("values", "Larger values", peers::measure, &[REDIS, "etcd"]),
    section("security", "Security overhead", security::measure, &[LOAD]),
    section("ceiling", "The ceiling of one node", ceiling::measure, &[LOAD]),
    section("keys", "More keys", scale::measure, &[LOAD]),
    section("store", "Store under load", store::measure, &[]),
    section("engines", "Index engines", engines::measure, &[]),
    section("memory", "More data than memory", peers::large::measure, &["etcd", ROOT, CGROUP]),
    section("cold-reads", "Cold reads", cold_reads::measure, &["cc"]),
    section("eviction", "Eviction", eviction::measure, &[REDIS, "python3"]),
    section("large-requests", "Large requests", large_requests::measure, &[]),
    section("stalls", "Huge slots and collections", stalls::measure, &[]),
    section("watch", "Watch", watch::measure, &["etcd"]),
    section("failover", "Failover", failover::measure, &[]),
    section("moves", "Moves", moves::measure, &[]),
    section("keyspaces", "Many keyspaces", keyspaces::measure, &[]),
    section(
        "regions",
        "Regions",
        regions::measure,
        &[ROOT, "ip", "nft", "nsenter", "unshare", "python3"],
    ),
    section("backup", "Backup and restore", backup::measure, &[]),
    section("import", "Import", import::measure, &[REDIS]),
];

/// The sections that run only when they are named.
pub(super) const DEVELOPER: &[Section] = &[
    section("convergence", "Anti-entropy", convergence::measure, &[LOAD]),
    section(
        "counts",
        "Counts per request",
        counts::measure,
        &[ROOT, LOAD, "h2load", "perf", "objdump"],
    ),
    section("digests", "Digest overhead", digests::measure, &[]),
    section("request-growth", "Cost by request size", large_requests::growth, &[]),
    section("security-operations", "Permission checks and encryption", security::operations, &[]),
    section("ycsb", "YCSB", peers::ycsb::measure, &[REDIS]),
];

const LOAD: &str = "redis-benchmark";
const REDIS: &str = "redis-server";
const VALKEY: &str = "valkey-server";

/// One benchmark.
pub(super) struct Section {
    /// Its name on the command line.
    pub(super) name: &'static str,
    pub(super) heading: &'static str,
    pub(super) needs: &'static [&'static str],
    measure: Measure,
}

/// Takes the repository's root and a scratch directory, in which it may leave the chart. Returns Markdown.
type Measure = fn(&Path, &Path, &Options) -> Result<String>;

/// Results in Markdown, and their chart in SVG.
pub(super) struct Measured {
    pub(super) text: String,
    pub(super) chart: Option<String>,
}

impl Section {
    /// Measures, and prints the result.
    pub(super) fn run(&self, root: &Path, options: &Options) -> Result<Measured> {
        let began = Instant::now();
        let scratch = server::scratch_directory("bench")?;
        // The end-to-end harness reports failures by panicking.
        let outcome = panic::catch_unwind(|| (self.measure)(root, &scratch, options));
        let chart = fs::read_to_string(scratch.join(chart::FILE)).ok();
        fs::remove_dir_all(&scratch)?;
        let body = outcome.ok().context("the benchmark panicked")??;
        let text = format!("\n## {}\n\n{}\n", self.heading, body.trim());
        writeln!(std::io::stdout(), "{text}\n{} took {} s", self.name, began.elapsed().as_secs())?;
        Ok(Measured { text, chart })
    }
}

const fn section(
    name: &'static str,
    heading: &'static str,
    measure: Measure,
    needs: &'static [&'static str],
) -> Section {
    Section { name, heading, needs, measure }
}
