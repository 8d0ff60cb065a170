//! Measures the time and memory of a backup and a restore, and what a backup costs clients.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use kvorum_e2e::resp::Answer;

use super::Options;
use super::generator::{Generator, Protocol};
use super::writer::{Client, VALUE_BYTES};
use crate::server::{self, Server};

const KEYS: u32 = 1_000_000;
/// The default limit of the index is too small with `--scale 10`.
const SETTINGS: [(&str, &str); 1] = [("index_limit", "8GiB")];
/// The length of one measurement of the clients' throughput.
const WINDOW: Duration = Duration::from_secs(5);
/// The windows with a backup. Each lies between two without.
const WINDOWS: u32 = 2;
/// The nodes take this long to report that they are idle.
const SETTLING: Duration = Duration::from_secs(3);

/// What a command took.
struct Cost {
    seconds: f64,
    peak_mib: f64,
}

pub(super) fn measure(root: &Path, dir: &Path, options: &Options) -> Result<String> {
    let keys = options.scaled(KEYS);
    let binary = server::binary(root)?;
    let location = dir.join("backup");
    let source = Server::cluster(root, &dir.join("source"), &SETTINGS)?;
    Client::connect(source.port)?.fill_random(0..keys)?;
    thread::sleep(SETTLING);
    let create = backup(&binary, &source, &["create"], &location, || false)?;
    let [without, with] = throughput(&binary, &source, keys, &dir.join("discarded"))?;
    drop(source);
    fs::remove_dir_all(dir.join("source"))?;

    let target = Server::cluster(root, &dir.join("target"), &SETTINGS)?;
    let restore = backup(&binary, &target, &["restore"], &location, || false)?;
    server::await_answer(target.port, &["DBSIZE"], &Answer::Integer(keys.into()));
    let cells = |Cost { seconds, peak_mib }: &Cost| format!("{seconds:.1} | {peak_mib:.0}");
    Ok(format!(
        "One round with {keys} incompressible {VALUE_BYTES}-byte values, an idle cluster, a local directory and the default rate limit.\n\n\
         | | seconds | command's memory, MiB |\n|---|--:|--:|\n| create | {} |\n| restore | {} |\n\n\
         Clients that read and write equally reach {with:.0} requests/s during backups, and {without:.0} between them.\n",
        cells(&create),
        cells(&restore)
    ))
}

/// Requests per second without and with a backup.
fn throughput(binary: &Path, cluster: &Server, keys: u32, location: &Path) -> Result<[f64; 2]> {
    let load = || -> Result<f64> {
        let generator = Generator::new(binary, Protocol::Redis(0), &cluster.ports);
        Ok(generator.without_preload().with("keys", keys).duration(WINDOW).run()?.per_second)
    };
    let mut before = load()?;
    let mut without = 0.0;
    let mut with = 0.0;
    for _ in 0..WINDOWS {
        let during = thread::scope(|scope| {
            let clients = scope.spawn(load);
            while !clients.is_finished() {
                backup(binary, cluster, &["create"], location, || clients.is_finished())?;
            }
            clients.join().map_err(|_| anyhow!("the load panicked"))?
        })?;
        let after = load()?;
        with += during;
        without += f64::midpoint(before, after);
        before = after;
    }
    Ok([without, with].map(|sum| sum / f64::from(WINDOWS)))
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
