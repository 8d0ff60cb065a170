//! Measures GETs of values that are only on a slow disk, and how they delay those of a cached key.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kvorum_e2e::{Node, Plan};

use super::Options;
use super::generator::{Generator, Protocol};
use super::load::median;
use crate::server;

const KEYS: u32 = 200_000;
const VALUE_BYTES: u32 = 4000;
const CLIENTS: u32 = 50;
/// A load that saturated the cores would measure their queues, and not the disk's.
const GETS_PER_SECOND: u32 = 12_000;
const WINDOW: Duration = Duration::from_secs(3);

/// A library that delays every `pread` by a millisecond unless the page cache has its bytes.
const SLOW_DISK: &str = r"
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

ssize_t pread64(int fd, void *buffer, size_t len, off64_t offset) {
    struct iovec vector = {buffer, len};
    ssize_t cached = preadv64v2(fd, &vector, 1, offset, RWF_NOWAIT);
    if (cached == (ssize_t)len) return cached;
    usleep(1000);
    return syscall(SYS_pread64, fd, buffer, len, offset);
}
";

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let source = scratch.join("slow_disk.c");
    let library = scratch.join("slow_disk.so");
    fs::write(&source, SLOW_DISK)?;
    succeed(Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source))?;
    let binary = server::binary(root)?;
    let mut nodes = Plan::nodes(1)
        .full_segments()
        .below(scratch)
        .binary(&binary)
        .with("value_cache", "1MiB")
        .prepare();
    nodes.node_mut(1).start_with(&["env", &format!("LD_PRELOAD={}", library.display())]);
    nodes.start_all();
    let generator = || {
        Generator::new(&binary, Protocol::Redis(0), &nodes.resp_ports())
            .with("keys", KEYS)
            .with("value-size", VALUE_BYTES)
            .with("clients", CLIENTS)
    };
    generator().fill()?;
    let round = |_| measure_round(nodes.node(1), generator());
    let rounds: Vec<[f64; 3]> = (0..options.rounds).map(round).collect::<Result<_>>()?;
    let [gets, reads, cached] = [0, 1, 2].map(|column| {
        let values = rounds.iter().filter_map(|round| round.get(column));
        median(values.copied().collect()).unwrap_or(f64::NAN)
    });
    Ok(format!(
        "A single node's {KEYS} values of {VALUE_BYTES} bytes are evicted from the \
         page cache, and every disk read is delayed by 1 ms. Clients ask for {GETS_PER_SECOND} random keys a second for {} s, and one more gets a cached key.\n\n\
         | GETs per second | disk reads per second | median GET of the cached key, ms |\n|--:|--:|--:|\n\
         | {gets:.0} | {reads:.0} | {cached:.2} |\n",
        WINDOW.as_secs()
    ))
}

/// The figures of one round.
fn measure_round(node: &Node, generator: Generator) -> Result<[f64; 3]> {
    let mut client = node.resp();
    ensure!(client.say(&["SET", "cached", "1"]).is_ok(), "a SET failed");
    // Lets a checkpoint finish, whose dirty pages could not be evicted.
    thread::sleep(WINDOW);
    let evict = "find \"$0\" -type f -exec dd if={} iflag=nocache count=0 status=none ';'";
    succeed(Command::new("sh").args(["-c", evict]).arg(node.data_dir()))?;
    let before = node.metric("kvorum_cold_reads_total");
    let load = generator.single_command(false).duration(WINDOW).with("warm-up", "0s");
    let load = load.with("rate", GETS_PER_SECOND);
    let mut millis = Vec::new();
    let report = thread::scope(|scope| {
        let load = scope.spawn(|| load.run());
        while !load.is_finished() {
            let started = Instant::now();
            client.say(&["GET", "cached"]);
            millis.push(started.elapsed().as_secs_f64() * 1e3);
            thread::sleep(Duration::from_millis(5));
        }
        load.join().ok().context("the load generator panicked")?
    })?;
    let reads = (node.metric("kvorum_cold_reads_total") - before) / WINDOW.as_secs_f64();
    Ok([report.per_second, reads, median(millis).context("nothing was measured")?])
}

fn succeed(command: &mut Command) -> Result<()> {
    ensure!(command.status()?.success(), "{command:?} failed");
    Ok(())
}
