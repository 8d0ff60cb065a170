//! What comparing costs: idle, with one difference, with many, and what writes lose meanwhile.

use std::fmt::Write as _;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kvorum_e2e::Cluster;

use super::{PATIENCE, await_equal, progress, scaled};
use crate::bench::cluster;
use crate::bench::load::median;
use crate::bench::writer::{Client, NAME_BYTES, VALUE_BYTES};

/// Keys that are there before anything is measured.
const KEYS: u32 = 1_000_000;
/// How many differ when many do.
const MANY: u32 = 10_000;
/// How many are repaired while writes go on.
const REPAIRED_UNDER_LOAD: u32 = 300_000;
/// So often.
const REPAIRS: u32 = 3;
/// How long idle nodes are watched, in seconds.
const IDLE_SECONDS: u32 = 60;
/// Pairs of nodes, each of which compares once a second while that is watched.
const PAIRS: u32 = 3;
/// Younger writes are under way for the nodes, and no difference.
const SETTLE: Duration = Duration::from_secs(6);
/// The node that misses writes.
const AWAY: u32 = 3;
/// Count what comparing has brought to one node or the other.
const REPAIRED: [&str; 2] =
    ["kvorum_sync_sent_records_total", "kvorum_sync_received_records_total"];

/// What nodes did in some time.
#[derive(Clone, Copy, Debug)]
struct Work {
    bytes: f64,
    cpu_ms: f64,
}

pub(super) fn measure(nodes: &mut Cluster, scale: f64) -> Result<String> {
    let keys = scaled(KEYS, scale);
    nodes.set("hinted_handoff", "false");
    nodes.set("anti_entropy_interval", "0");
    nodes.start_all();
    progress(&format!("writing {keys} keys"))?;
    Client::connect(nodes.node(1).ports().resp)?.write_all(0..keys)?;
    let seconds = scaled(IDLE_SECONDS, scale.max(0.2));
    progress("watching idle nodes that do not compare")?;
    restart(nodes, "0");
    let without = watch(nodes, seconds)?;
    progress("watching idle nodes that compare every second")?;
    restart(nodes, "1");
    let with = watch(nodes, seconds)?;
    let rounds = f64::from(seconds * PAIRS);
    let bytes = (with.bytes - without.bytes) / rounds;
    let cpu_ms = (with.cpu_ms - without.cpu_ms) / rounds;
    // What a start costs anyway: greetings, and rounds until the replicas are known to be equal.
    let start = miss(nodes, 0..0)?;
    let one = miss(nodes, keys..keys + 1)? - start;
    let many = scaled(MANY, scale);
    let own = f64::from(many) * f64::from(VALUE_BYTES + NAME_BYTES);
    let several = miss(nodes, 0..many)? - start;
    let mut during = Vec::new();
    let mut after = Vec::new();
    for _ in 0..REPAIRS {
        let rates = under_load(nodes, scaled(REPAIRED_UNDER_LOAD, scale))?;
        during.extend(rates.during);
        after.extend(rates.after);
    }
    let during = median(during).context("the repair was over before it was measured")?;
    let after = median(after).context("the repair did not end")?;
    let mut text = format!(
        "{keys} keys with {VALUE_BYTES}-byte values on three nodes, \
         RF 3, hints off, one round per second. Bytes are all peer traffic in both directions.\n\n\
         | comparing replicas | |\n|---|---|\n"
    );
    writeln!(text, "| a round of two equal nodes, bytes | {bytes:.0} |")?;
    writeln!(text, "| a round of two equal nodes, CPU ms of both | {cpu_ms:.2} |")?;
    writeln!(text, "| one key that one node misses, bytes until it has it | {one:.0} |")?;
    writeln!(text, "| {many} such keys of {own} bytes in all, bytes | {several:.0} |")?;
    writeln!(text, "| SETs per second of 50 clients while a node is repaired | {during:.0} |")?;
    writeln!(text, "| SETs per second after the repair | {after:.0} |")?;
    Ok(text)
}

fn restart(nodes: &mut Cluster, interval: &str) {
    nodes.stop_all();
    nodes.set("anti_entropy_interval", interval);
    nodes.start_all();
    await_equal(nodes);
    // What a start leaves to be done, a checkpoint for example, is over then.
    thread::sleep(Duration::from_secs(10));
}

fn sent(nodes: &Cluster) -> f64 {
    cluster::metric(nodes, "kvorum_peer_sent_bytes_total")
}

/// What the nodes do by themselves in some time.
fn watch(nodes: &Cluster, seconds: u32) -> Result<Work> {
    let bytes = sent(nodes);
    let cpu = cluster::cpu(nodes)?;
    thread::sleep(Duration::from_secs(seconds.into()));
    let cpu_ms = (cluster::cpu(nodes)? - cpu).as_secs_f64() * 1e3;
    Ok(Work { bytes: sent(nodes) - bytes, cpu_ms })
}

/// One node misses writes of these keys. Returns how many bytes the nodes send each other from its
/// start until it has them.
fn miss(nodes: &mut Cluster, keys: Range<u32>) -> Result<f64> {
    progress(&format!("a node misses the writes of {} keys", keys.len()))?;
    nodes.node_mut(AWAY).stop();
    Client::connect(nodes.node(1).ports().resp)?.write_all(keys)?;
    thread::sleep(SETTLE);
    let before = sent(nodes);
    nodes.node_mut(AWAY).start();
    nodes.node_mut(AWAY).await_whole();
    await_equal(nodes);
    Ok(sent(nodes) - before)
}

/// Writes per second while a node is sent what it missed, and after that.
#[derive(Default)]
struct Rates {
    during: Vec<f64>,
    after: Vec<f64>,
}

/// Measures both equally often, so that what else the machine does meets them alike.
fn under_load(nodes: &mut Cluster, keys: u32) -> Result<Rates> {
    progress(&format!("a node is sent {keys} keys while others are written"))?;
    nodes.node_mut(AWAY).stop();
    Client::connect(nodes.node(1).ports().resp)?.write_all(0..keys)?;
    let before = repaired(nodes);
    nodes.node_mut(AWAY).start();
    nodes.node_mut(AWAY).await_whole();
    let mut rates = Rates::default();
    let wanted = before + f64::from(keys) * 0.98;
    let end = Instant::now() + PATIENCE;
    while (rates.after.len() < rates.during.len() || rates.during.is_empty())
        && Instant::now() < end
    {
        let begun = repaired(nodes);
        let rate = sets_per_second(nodes)?;
        let ended = repaired(nodes);
        if begun >= wanted {
            rates.after.push(rate);
        } else if begun > before && ended < wanted {
            rates.during.push(rate);
        }
    }
    Ok(rates)
}

/// How many records comparing has brought to a node that lacked them.
fn repaired(nodes: &Cluster) -> f64 {
    REPAIRED.iter().map(|name| cluster::metric(nodes, name)).sum()
}

fn sets_per_second(nodes: &Cluster) -> Result<f64> {
    let output = Command::new("redis-benchmark")
        .args([
            "-p",
            &nodes.node(1).ports().resp.to_string(),
            "-t",
            "set",
            "--csv",
            "-n",
            "40000",
            "-c",
            "50",
        ])
        .args(["-d", &VALUE_BYTES.to_string(), "-r", "100000"])
        .stderr(Stdio::inherit())
        .output()
        .context("running redis-benchmark (Debian: redis-tools)")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().rfind(|line| line.starts_with("\"SET\"")).context("a line of SET")?;
    let rate = line.split(',').nth(1).map(|cell| cell.trim_matches('"'));
    rate.and_then(|rate| rate.parse().ok()).with_context(|| format!("redis-benchmark said {text}"))
}
