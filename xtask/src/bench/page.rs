//! The introduction of the page: the machine, the versions and the method.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::Options;
use super::load::{KEYS, VALUE_BYTES};
use crate::server;

pub(super) fn introduction(root: &Path, options: &Options) -> Result<String> {
    let cores = std::thread::available_parallelism()?;
    let memory = fs::read_to_string("/proc/meminfo")?;
    let kib: u64 = memory.split_whitespace().nth(1).context("no MemTotal")?.parse()?;
    let gib = kib.div_ceil(1 << 20);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let kernel = kernel.trim().split('-').next().unwrap_or_default();
    let kvorum = output_of(&server::binary(root)?.to_string_lossy(), &["--version"])?;
    let kvorum = kvorum.split([' ', '+']).nth(1).context("kvorum printed no version")?;
    let redis = version("redis-server")?;
    let valkey = version("valkey-server")?;
    let etcd = output_of("etcd", &["--version"])?;
    let etcd = etcd.lines().find_map(|line| line.strip_prefix("etcd Version: ")).unwrap_or("?");
    let rounds = options.rounds;
    Ok(format!(
"# Benchmarks

![Requests per second of kvorum, Redis, Valkey and etcd](benchmarks.svg)

`just bench` generates this page in one run, with the `dist` build of kvorum {kvorum}, Redis {redis}, Valkey {valkey} and etcd {etcd}.
All servers and clients share one machine: {cores} cores, {gib} GiB, one disk, Linux {kernel}. Its speed varies, so compare within a table.

Unless a section says otherwise:

- kvorum is three nodes with an unsharded strong keyspace, etcd is three members, and Redis and Valkey are one node.
- Every system syncs a write before acknowledging it. kvorum adds a [second sync](../design/0047-one-sync.md) unless all replicas have the write.
- redis-benchmark runs 50 clients on {KEYS} keys with {VALUE_BYTES}-byte values. *Pipelined* clients send 16 requests at once.
- A cell shows **requests per second (CPU microseconds per request)**, with the CPU time of all server processes.
- Systems take turns, and figures are medians of {rounds} rounds. Memory is resident memory (RSS).
"
))
}

/// The version of Redis or Valkey.
fn version(program: &str) -> Result<String> {
    let text = output_of(program, &["--version"])?;
    Ok(text.split_whitespace().find_map(|word| word.strip_prefix("v=")).unwrap_or("?").to_owned())
}

fn output_of(program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .with_context(|| format!("running {program}"))?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
