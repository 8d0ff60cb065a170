//! What a cluster takes while nobody asks anything of it, what a key takes, and how long a node with
//! many keys needs to start; redis-server beside it as a measure of the machine.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::nodes::{NODES, Nodes};
use super::section;
use super::writer::{Client, VALUE_BYTES};
use crate::server::{self, Server};

/// The heading of the section of the page.
const HEADING: &str = "Footprint";
/// Keys that are written.
const KEYS: u32 = 1_000_000;
/// How long idle processes are watched.
const IDLE: Duration = Duration::from_secs(60);
/// What a start and writes leave to be done is over then.
const SETTLE: Duration = Duration::from_secs(15);

/// What was measured of one system.
struct Footprint {
    name: &'static str,
    /// Per cent of one core that all its processes take while idle.
    idle_cpu: f64,
    /// Bytes of memory of a process without keys.
    idle_memory: f64,
    /// Bytes of memory of a process per key.
    key_memory: f64,
    /// Seconds until a process with all keys serves.
    start: f64,
}

/// Measures, and writes a section of `docs/benchmarks.md` below `root`.
///
/// # Errors
/// If a program is missing or a node does not start.
pub fn run(root: &Path) -> Result<()> {
    section::measure(root, HEADING, |scratch| render(&measure(root, scratch)?))
}

fn measure(root: &Path, scratch: &Path) -> Result<Vec<Footprint>> {
    Ok(vec![
        cluster(root, &scratch.join("strong"), "kvorum, 3 nodes, strong", "strong")?,
        cluster(root, &scratch.join("eventual"), "kvorum, 3 nodes, eventual", "eventual")?,
        redis(&scratch.join("redis"))?,
    ])
}

fn cluster(root: &Path, folder: &Path, name: &'static str, mode: &str) -> Result<Footprint> {
    let mut nodes = Nodes::new(root, folder)?;
    nodes.set("DEFAULT_MODE", mode);
    nodes.start_all()?;
    let idle_cpu = idle_cpu(name, &nodes.processes())?;
    let idle_memory = memory(&nodes.processes())?;
    fill(name, nodes.resp(0)?)?;
    let key_memory = (memory(&nodes.processes())? - idle_memory) / f64::from(KEYS);
    let last = NODES - 1;
    nodes.stop(last)?;
    let begun = Instant::now();
    nodes.start(last)?;
    nodes.await_ready(last)?;
    let start = begun.elapsed().as_secs_f64();
    Ok(Footprint { name, idle_cpu, idle_memory, key_memory, start })
}

fn redis(folder: &Path) -> Result<Footprint> {
    let name = "redis-server, AOF always";
    let server = Server::redis(folder)?;
    let idle_cpu = idle_cpu(name, &server.processes())?;
    let idle_memory = memory(&server.processes())?;
    fill(name, server.port)?;
    let key_memory = (memory(&server.processes())? - idle_memory) / f64::from(KEYS);
    drop(server);
    let begun = Instant::now();
    let server = Server::redis(folder)?;
    let start = begun.elapsed().as_secs_f64();
    drop(server);
    Ok(Footprint { name, idle_cpu, idle_memory, key_memory, start })
}

/// Writes all keys, and waits until what follows from that is done.
fn fill(name: &str, port: u16) -> Result<()> {
    writeln!(std::io::stdout(), "{name}: writing {KEYS} keys")?;
    Client::connect(port)?.write_all(0..KEYS)?;
    thread::sleep(SETTLE);
    Ok(())
}

fn idle_cpu(name: &str, processes: &[u32]) -> Result<f64> {
    writeln!(std::io::stdout(), "{name}: watching it idle for {IDLE:?}")?;
    thread::sleep(SETTLE);
    let before = server::cpu_seconds(processes)?;
    thread::sleep(IDLE);
    Ok((server::cpu_seconds(processes)? - before) * 100.0 / IDLE.as_secs_f64())
}

/// The memory of the largest of these processes, in bytes.
fn memory(processes: &[u32]) -> Result<f64> {
    let of = |id: &u32| {
        let status = fs::read_to_string(format!("/proc/{id}/status"))?;
        resident(&status).context("a process tells its memory")
    };
    processes.iter().map(of).try_fold(0.0, |most: f64, one| Ok(most.max(one?)))
}

/// The resident memory that `/proc/PID/status` tells (proc(5)), in bytes.
pub(super) fn resident(status: &str) -> Option<f64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024.0)
}

fn render(measured: &[Footprint]) -> Result<String> {
    let mut text = format!(
        "`just bench-footprint`. *Idle CPU* is the share of one core for all processes. *Memory* \
         is the RSS of the largest process: empty, and per key with {KEYS} keys and \
         {VALUE_BYTES}-byte values. *Start* is the time until a process with those keys serves.\n\n\
         | system | idle CPU, % | idle memory, MiB | memory per key, bytes | start, seconds |\n\
         |---|---|---|---|---|\n"
    );
    for Footprint { name, idle_cpu, idle_memory, key_memory, start } in measured {
        let mib = idle_memory / f64::from(1 << 20);
        writeln!(text, "| {name} | {idle_cpu:.2} | {mib:.1} | {key_memory:.0} | {start:.2} |")?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_read_and_shown() {
        assert_eq!(resident("VmPeak: 9 kB\nVmRSS:\t   1024 kB\n"), Some(1_048_576.0));
        let one = Footprint {
            name: "x",
            idle_cpu: 0.5,
            idle_memory: 1_048_576.0,
            key_memory: 130.4,
            start: 1.25,
        };
        assert!(render(&[one]).unwrap().ends_with("| x | 0.50 | 1.0 | 130 | 1.25 |\n"));
    }
}
