//! Measures a cluster in three regions, with a benchmark of the end-to-end harness.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::section;
use crate::server;

const METHOD: &str = "\
`cargo xtask bench regions` (needs root): nine nodes in network namespaces, three per region, with a round trip (RTT) of
80 or 150 ms between regions and no delay within one. One RESP client next to a node sends 100 requests per row, one at a
time, with 100-byte values. The eventual keyspace has three replicas per region. The strong one has one partition,
one replica per region and a leader region. A rarely read partition holds no lease, which adds a round trip to its
reads. Latencies are in milliseconds. Elections are counted in all strong partitions, including those of `default`.";

/// Measures, and writes a section of `docs/reference/benchmarks.md` below `root`. `--idle SECONDS` replaces the
/// five idle minutes at each round trip.
///
/// # Errors
/// If an argument is invalid, or the network or the cluster cannot be started.
pub fn run(root: &Path, arguments: &[&str]) -> Result<()> {
    let idle: u32 = match arguments {
        [] => 300,
        ["--idle", seconds] => seconds.parse().context("--idle takes a number of seconds")?,
        _ => bail!("not an option of bench regions: {}", arguments.join(" ")),
    };
    let binary = server::binary(root)?.canonicalize().context("cannot find the kvorum binary")?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // The client only waits, so the build of the tests will do.
    let output = Command::new(cargo)
        .args(["test", "--quiet", "--workspace", "--bench", "regions", "--", &idle.to_string()])
        .env("KVORUM_BIN", binary)
        .current_dir(root)
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(output.status.success(), "the benchmark of regions failed");
    let text = format!("{METHOD}\n\n{}", String::from_utf8(output.stdout)?);
    write!(std::io::stdout(), "{text}")?;
    section::write(root, "Regions", &text)
}
