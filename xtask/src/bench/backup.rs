//! Measures the time and memory of a backup and a restore, and what a backup costs clients.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use kvorum_e2e::resp::Answer;

use super::generator::{Generator, Protocol};
use super::section;
use super::writer::Client;
use crate::server::{self, Server};

const SIZES: [u32; 2] = [1_000_000, 10_000_000];
/// The default limit of the index is too small for ten million keys.
const SETTINGS: [(&str, &str); 1] = [("index_limit", "8GiB")];
/// The length of one measurement of the clients' throughput.
const WINDOW: Duration = Duration::from_secs(5);
/// The windows with a backup. Each lies between two without.
const WINDOWS: u32 = 2;
/// The nodes take this long to report that they are idle.
const SETTLING: Duration = Duration::from_secs(3);

const HEAD: &str = "\
`just bench-backup`: three nodes, unsharded, and a directory on the same disk. Each key has 100 random bytes,
which do not compress. The SETs (one client, pipelining 2000) and the restore each fill an empty cluster.
*Create* is timed with the default rate on the idle cluster. *Throughput* is that of 50 clients,
half reads and half writes, while default backups run back to back, relative to the periods before and after.
Memory is the command's peak RSS.

| keys | create, s | µs per key | MiB | throughput | restore, s | µs per key | MiB | SETs, s | restore, times SETs |
|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|
";

/// What a command took.
struct Cost {
    seconds: f64,
    peak_mib: f64,
}

/// Measures with these numbers of keys, and writes a section of `docs/reference/benchmarks.md` below `root`.
///
/// # Errors
/// If a cluster does not start, a command fails, or the restore lacks keys.
pub fn run(root: &Path, sizes: &[&str]) -> Result<()> {
    let parse = |size: &&str| size.parse().with_context(|| format!("{size} is no number of keys"));
    let sizes: Vec<u32> = sizes.iter().map(parse).collect::<Result<_>>()?;
    section::measure(root, "Backup and restore", |scratch| {
        let mut text = HEAD.to_owned();
        for &keys in if sizes.is_empty() { &SIZES } else { sizes.as_slice() } {
            let dir = scratch.join(keys.to_string());
            writeln!(text, "{}", row(root, &dir, keys)?)?;
            fs::remove_dir_all(&dir)?;
        }
        Ok(text)
    })
}

fn row(root: &Path, dir: &Path, keys: u32) -> Result<String> {
    let binary = server::binary(root)?;
    let location = dir.join("backup");
    let source = Server::cluster(root, &dir.join("source"), &SETTINGS)?;
    let began = Instant::now();
    Client::connect(source.port)?.fill_random(0..keys)?;
    let sets = began.elapsed().as_secs_f64();
    thread::sleep(SETTLING);
    let create = backup(&binary, &source, &["create"], &location, || false)?;
    let throughput = relative_throughput(&binary, &source, keys, &dir.join("discarded"))?;
    drop(source);
    fs::remove_dir_all(dir.join("source"))?;

    let target = Server::cluster(root, &dir.join("target"), &SETTINGS)?;
    let restore = backup(&binary, &target, &["restore"], &location, || false)?;
    server::await_answer(target.port, &["DBSIZE"], &Answer::Integer(keys.into()));
    let cells = |Cost { seconds, peak_mib }: &Cost| {
        format!("{seconds:.1} | {:.2} | {peak_mib:.0}", seconds * 1e6 / f64::from(keys))
    };
    Ok(format!(
        "| {keys} | {} | {throughput:.2} | {} | {sets:.1} | {:.2} |",
        cells(&create),
        cells(&restore),
        restore.seconds / sets
    ))
}

fn relative_throughput(binary: &Path, cluster: &Server, keys: u32, location: &Path) -> Result<f64> {
    let load = || -> Result<f64> {
        let generator = Generator::new(binary, Protocol::Redis(0), &cluster.ports);
        Ok(generator.without_preload().with("keys", keys).duration(WINDOW).run()?.per_second)
    };
    let mut before = load()?;
    let mut sum = 0.0;
    for _ in 0..WINDOWS {
        let during = thread::scope(|scope| {
            let clients = scope.spawn(load);
            while !clients.is_finished() {
                backup(binary, cluster, &["create"], location, || clients.is_finished())?;
            }
            clients.join().map_err(|_| anyhow!("the load panicked"))?
        })?;
        let after = load()?;
        sum += during / f64::midpoint(before, after);
        before = after;
    }
    Ok(sum / f64::from(WINDOWS))
}

/// Runs `kvorum backup ARGS` to its end, or kills it once `is_enough`.
fn backup(
    binary: &Path,
    cluster: &Server,
    args: &[&str],
    location: &Path,
    is_enough: impl Fn() -> bool,
) -> Result<Cost> {
    let mut command = Command::new(binary);
    command.arg("backup").args(args).arg(location);
    command.arg(format!("--endpoint={}", server::local(cluster.grpc_port(1)?)));
    let began = Instant::now();
    let mut peak_mib = 0.0;
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;
    loop {
        peak_mib = peak_rss_mib(child.id()).unwrap_or(peak_mib);
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "kvorum backup {} failed", args.join(" "));
            break;
        }
        if is_enough() {
            child.kill()?;
            child.wait()?;
            break;
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(Cost { seconds: began.elapsed().as_secs_f64(), peak_mib })
}

/// Nothing once the process has ended.
pub(super) fn peak_rss_mib(process: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.split_whitespace().next()?.parse::<f64>().ok()? / 1024.0)
}
