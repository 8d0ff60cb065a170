//! The page that shows what was measured.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::comparisons::Compared;
use super::load::{Case, KEYS, VALUE_BYTES};
use super::table::Ratio;
use super::{Options, ceiling};

/// The whole page.
pub(super) fn render(
    conditions: &str,
    options: &Options,
    compared: &Compared,
    scale: &str,
) -> Result<String> {
    let baseline = options.baseline.as_deref().and_then(Path::file_name);
    let baseline = baseline.map(|name| format!(" *baseline* is the binary `{}`.", name.display()));
    let baseline = baseline.unwrap_or_default();
    let cpu = |title, to| Ratio { title, of: 0, to, figure: |it| it.cpu };
    let rate = |title, to| Ratio { title, of: 0, to, figure: |it| it.per_second };
    let resp = compared.resp.render(&[cpu("CPU, times Redis", 2), rate("rate, times Redis", 2)])?;
    let replicated = compared.replicated.render(&[cpu("CPU ratio", 1), rate("rate ratio", 1)])?;
    let grpc = compared.grpc.render(&[rate("rate, times etcd", 2)])?;
    let modes =
        compared.modes.render(&[cpu("CPU, times Redis", 1), cpu("CPU, times baseline", 2)])?;
    let ceiling = ceiling::render(&compared.ceiling, &compared.grpc)?;
    let slow_syncs =
        compared.slow_syncs.render(&[rate("rate, times Redis", 1), rate("rate, times etcd", 3)])?;
    let flag = if options.baseline.is_some() { " --baseline BINARY" } else { "" };
    let factor = options.scale;
    let counts = &compared.counts;
    let valkey = version("valkey-server")?;
    Ok(format!(
        "# Benchmarks

![Requests per second of kvorum, Redis, Valkey and etcd](benchmarks.svg)

One run of `cargo xtask bench --scale {factor}{flag}` on the `dist` build, with Valkey {valkey}. [Subsystems](#subsystems) are measured separately.
{conditions}

Servers and load share the cores, so compare within a row. A cell is requests per second and, in parentheses, the CPU
microseconds of all server processes per request, which is the steadier figure. Systems take turns, and ratios are
taken within a round. Reads follow a warm-up round. Every system syncs a write before it acknowledges it, and kvorum adds a
[second sync](../design/0020-corruption-repair.md#consequences). Unless a row says otherwise, there are 50
clients and {KEYS} keys with {VALUE_BYTES}-byte values, and kvorum is three nodes with an unsharded strong keyspace,
reached through its leader. On a node that holds any value above 256 bytes, a read costs one more index lookup than here.

## Redis protocol

Load from redis-benchmark; the last row is one client's pipeline. Redis and Valkey are one node with `appendfsync always`.

{resp}
With two replicas and `WAIT 1` after each batch, Redis too keeps three copies and waits for two. Load from `kvorum bench`.

{replicated}
## gRPC and REST

Load from h2load on one key, with linearizable reads. etcd has three members and is reached through its leader.

{grpc}
## Sharded and eventual keyspaces

16 strong partitions, or quorum reads and writes, through one node.{baseline}

{modes}
## Slower disks

Here `strace` adds 2 ms to every sync of every system, which is typical of a cloud disk.

{slow_syncs}
## Counts per request

These are the sums of three nodes in one round, counted by `perf stat`. Log bytes are those of `kvorum_log_record_bytes_total`.

{counts}
## The ceiling of one node

One thread owns a node's data. More cores take the other replicas, the load, gRPC and REST, and with [I/O threads](../design/0041-io-threads.md) the Redis connections.
The table shows that thread's CPU time per request on the leader. The ceiling is one second divided by it: it is derived, not measured on many cores.

{ceiling}
## More keys

Bytes per key are the growth of the largest node's RSS after one write of each key, with an empty value cache. Idle CPU
is that of three nodes, as a share of one core. A restart lasts until `/readyz` passes. Requests choose among all keys.

{scale}"
    ))
}

/// What is done in a case.
pub(super) fn work(case: &Case) -> String {
    let Case { command, clients, pipeline, .. } = case;
    format!("{}, clients: {clients}, pipelining: {pipeline}", command.to_uppercase())
}

/// The machine and the versions of what was measured, which must be installed.
pub(crate) fn conditions(options: &Options) -> Result<String> {
    let cores = std::thread::available_parallelism()?;
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let redis = version("redis-server")?;
    let etcd = output_of("etcd", &["--version"])?;
    let etcd = etcd.lines().find_map(|line| line.strip_prefix("etcd Version: ")).unwrap_or("?");
    Ok(format!(
        "Medians of {} rounds; {cores} cores, Linux {}; redis-server {redis}, etcd \
         {etcd}.",
        options.rounds,
        kernel.trim(),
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
