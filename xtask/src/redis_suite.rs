//! Runs the test suite of Redis or Valkey against three-node clusters.
//!
//! The suite comes from Debian's source package, which apt fetches and checks. Its runner is pointed
//! at one node of a new cluster for each unit. The cases that fail must be exactly those that are
//! listed, each with its reason.

mod cases;
mod fetch;

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::server::{self, Server};
use cases::{Listed, Outcome, Report};

/// Tags of cases that need the stream to Redis replicas, or a memory limit that evicts keys.
const DENIED: &str = "-needs:repl -needs:config-maxmemory";

/// In the units of collections and scripts, `DEBUG` reloads Redis's files or inspects its encodings.
const DENIED_WITH_DEBUG: &str = "-needs:repl -needs:config-maxmemory -needs:debug";

/// The units of both suites, each with the tags that are denied in it.
const UNITS: [(&str, &str); 29] = [
    ("unit/type/string", DENIED),
    ("unit/type/incr", DENIED),
    ("unit/expire", DENIED),
    ("unit/keyspace", DENIED),
    ("unit/scan", DENIED),
    ("unit/multi", DENIED),
    ("unit/quit", DENIED),
    ("unit/protocol", DENIED),
    ("unit/type/hash", DENIED_WITH_DEBUG),
    ("unit/type/list", DENIED_WITH_DEBUG),
    ("unit/type/list-2", DENIED_WITH_DEBUG),
    ("unit/type/list-3", DENIED_WITH_DEBUG),
    ("unit/type/set", DENIED_WITH_DEBUG),
    ("unit/type/zset", DENIED_WITH_DEBUG),
    ("unit/type/stream", DENIED_WITH_DEBUG),
    ("unit/type/stream-cgroups", DENIED_WITH_DEBUG),
    ("unit/sort", DENIED_WITH_DEBUG),
    ("unit/scripting", DENIED_WITH_DEBUG),
    ("unit/pubsub", DENIED_WITH_DEBUG),
    ("unit/pubsubshard", DENIED_WITH_DEBUG),
    ("unit/geo", DENIED_WITH_DEBUG),
    ("unit/hyperloglog", DENIED_WITH_DEBUG),
    ("unit/functions", DENIED_WITH_DEBUG),
    ("unit/dump", DENIED_WITH_DEBUG),
    ("unit/tracking", DENIED_WITH_DEBUG),
    ("unit/bitops", DENIED_WITH_DEBUG),
    ("unit/bitfield", DENIED_WITH_DEBUG),
    ("unit/info", DENIED_WITH_DEBUG),
    ("unit/info-command", DENIED_WITH_DEBUG),
];

/// The other files of Valkey's `tests/unit` that have cases for an external server.
const VALKEY_UNITS: [&str; 15] = [
    "unit/acl",
    "unit/commandlog",
    "unit/fuzzer",
    "unit/hashexpire",
    "unit/introspection",
    "unit/introspection-2",
    "unit/latency-monitor",
    "unit/lazyfree",
    "unit/other",
    "unit/pause",
    "unit/querybuf",
    "unit/replybufsize",
    "unit/slowlog",
    "unit/tls",
    "unit/violations",
];

/// The test suite of a server.
pub struct Suite {
    package: &'static str,
    version: &'static str,
    /// The archives and releases of Debian that have this version.
    releases: &'static [&'static str],
    further_units: &'static [&'static str],
    /// The cases that are known to fail.
    listed: &'static str,
}

/// That of Redis 7.0.
pub const REDIS: Suite = Suite {
    package: "redis",
    version: "7.0.15",
    releases: &["debian bookworm", "debian-security bookworm-security"],
    further_units: &[],
    listed: include_str!("redis_suite/redis.txt"),
};

/// That of Valkey 9.
pub const VALKEY: Suite = Suite {
    package: "valkey",
    version: "9.1.2",
    releases: &["debian sid"],
    further_units: &VALKEY_UNITS,
    listed: include_str!("redis_suite/valkey.txt"),
};

/// Some cases need values of some megabytes, or a strong database 1.
const SETTINGS: [(&str, &str); 2] = [("max_value", "8MiB"), ("showcase", "false")];

/// Runs the units, or those that are named, and prints the outcome of their cases. Returns whether
/// exactly the listed cases failed.
///
/// # Errors
/// If the suite cannot be fetched or the cluster does not start.
pub fn run(root: &Path, suite: &Suite, only: &[&str]) -> Result<bool> {
    let further = suite.further_units.iter().map(|unit| (*unit, DENIED_WITH_DEBUG));
    let mut units = Vec::from_iter(UNITS.into_iter().chain(further));
    let names = Vec::from_iter(units.iter().map(|(unit, _)| *unit));
    for unit in only {
        ensure!(names.contains(unit), "{unit} is none of {}", names.join(", "));
    }
    units.retain(|(unit, _)| only.is_empty() || only.contains(unit));
    let scratch = server::scratch_directory("redis-suite")?;
    let result = run_all(root, &scratch, suite, &units);
    fs::remove_dir_all(&scratch).with_context(|| format!("removing {}", scratch.display()))?;
    result
}

/// The directory of the `valkey-server` on the path, without which Valkey's runner does not start.
fn valkey_directory() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).find(|directory| directory.join("valkey-server").exists())
}

fn run_all(root: &Path, scratch: &Path, suite: &Suite, units: &[(&str, &str)]) -> Result<bool> {
    let listed = &Listed::read(suite.listed)?;
    let valkey = valkey_directory();
    ensure!(valkey.is_some() || suite.package != VALKEY.package, "valkey-server is not installed");
    let runner = fetch::suite(suite, scratch)?;
    fs::write(runner.join("tests/hooks.tcl"), include_str!("redis_suite/hooks.tcl"))?;
    let mut reports = Vec::new();
    let mut is_as_listed = true;
    for (unit, denied) in units {
        let cluster = Server::cluster(root, &scratch.join("cluster"), &SETTINGS)?;
        let output = Command::new("./runtest")
            .args(["--host", "127.0.0.1", "--port", &cluster.port.to_string(), "--singledb"])
            .args(["--ignore-encoding", "--ignore-digest", "--durable", "--tags", denied])
            .args(["--single", "hooks", "--single", unit])
            .envs(valkey.iter().map(|directory| ("VALKEY_BIN_DIR", directory)))
            .current_dir(&runner)
            .output()
            .context("running the suite; it needs tclsh (Debian: apt-get install tcl)")?;
        let report = Report::read(unit, &String::from_utf8_lossy(&output.stdout));
        let surprises = report.surprises(listed);
        let mut out = std::io::stdout().lock();
        let passed = report.count(Outcome::Passed);
        let failed = report.count(Outcome::Failed);
        writeln!(out, "{unit}: {passed} passed, {failed} failed")?;
        for surprise in &surprises {
            writeln!(out, "  {surprise}")?;
        }
        is_as_listed &= surprises.is_empty();
        reports.push(report);
    }
    summarize(suite, &reports)?;
    Ok(is_as_listed)
}

/// Prints the share of passed cases.
fn summarize(suite: &Suite, reports: &[Report<'_>]) -> Result<()> {
    let count = |outcome| reports.iter().map(|report| report.count(outcome)).sum::<usize>();
    let passed = count(Outcome::Passed);
    let share = |total: usize| {
        let permille = (passed * 1000).checked_div(total).unwrap_or(0);
        format!("{passed} of {total} cases passed ({}.{} %)", permille / 10, permille % 10)
    };
    let ran = passed + count(Outcome::Failed);
    let mut out = std::io::stdout().lock();
    writeln!(out, "{} {}: {}", suite.package, suite.version, share(ran))?;
    writeln!(out, "left out by their tags: {} cases or blocks", count(Outcome::Ignored))?;
    Ok(())
}
