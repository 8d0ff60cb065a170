//! Measures the hit rates of the eviction policies beside those of Redis.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use super::Options;
use crate::server::{self, Server};

const METHOD: &str = "\
One client reads 100000 values of 1 kB with Zipfian popularity through a cache of 10 MB, and stores those that are missing.
Cells show the hit rate of one round.";

pub(super) fn measure(root: &Path, scratch: &Path, _: &Options) -> Result<String> {
    let cluster = server::plan(root, scratch)?.start();
    let port = cluster.node(1).ports().resp;
    let redis = Server::redis_with(&scratch.join("redis"), &[])?;
    let output = Command::new("python3")
        .arg(root.join("tests/e2e/differential/hit_rate.py"))
        .args([format!("--kvorum={port}"), format!("--redis={}", redis.port)])
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(output.status.success(), "hit_rate.py failed");
    Ok(format!("{METHOD}\n\n{}", String::from_utf8(output.stdout)?))
}
