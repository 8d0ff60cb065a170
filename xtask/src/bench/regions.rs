//! Measures a cluster in three regions, with a benchmark of the end-to-end harness.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::Options;
use crate::server;

const METHOD: &str = "\
Nine nodes run in three simulated regions, with a round trip (RTT) of 80 or 150 ms between regions. One client sends 100 requests
per row to a local node. The eventual keyspace has three replicas per region, the strong keyspace one. Reads of a rarely read partition
take one more round trip, because it holds no lease. Cells show p50/p99 in milliseconds.";

/// How long the idle cluster is watched for elections, at each round trip.
const IDLE_SECONDS: u32 = 60;

pub(super) fn measure(root: &Path, _: &Path, options: &Options) -> Result<String> {
    let idle = options.scaled(IDLE_SECONDS);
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
    Ok(format!("{METHOD}\n\n{}", String::from_utf8(output.stdout)?))
}
