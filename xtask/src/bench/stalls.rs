//! Measures the longest turn while a node maintains one huge slot or collection.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Node, Plan, until};

use super::Options;
use super::cluster::{await_settled, thread_cpu};
use crate::server;

const ITEMS: u32 = 10_000_000;
/// The keys or fields of one command.
const BATCH: usize = 1000;
const PROBE_PAUSE: Duration = Duration::from_millis(2);
/// How long a node is watched while it works by itself. Scrub reads the whole log in this time.
const QUIET: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Keys,
    Fields,
}

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let items = options.scaled(ITEMS);
    let mut text = format!(
        "A node holds {items} short keys with one hash tag, or as many fields in one hash. A client sends `PING` every 2 ms, and each figure is the most CPU time, in ms, \
         that the shard thread spent while one of them waited. That can be several turns. *Rebuild* copies the data to a second node, and both are watched during it and the deletion. One round.\n\n\
         | data | writes and checkpoints | scrub | deletion | mass expiry | rebuild |\n|---|--:|--:|--:|--:|--:|\n"
    );
    for (name, shape) in [("keys", Shape::Keys), ("fields", Shape::Fields)] {
        let plan = Plan::nodes(1).full_segments().below(scratch).binary(&server::binary(root)?);
        let plan =
            plan.with("io_threads", "0").with("scrub_rate", "256MiB").with("index_limit", "4GiB");
        let figures = phases(&mut plan.start(), shape, items)?.map(|ms| format!("{ms:.0}"));
        let row = format!("| {name} | {} |", figures.join(" | "));
        // A row takes up to half an hour.
        writeln!(std::io::stdout(), "{row}")?;
        writeln!(text, "{row}")?;
    }
    Ok(text)
}

fn phases(nodes: &mut Cluster, shape: Shape, items: u32) -> Result<[f64; 5]> {
    let node = nodes.node(1);
    let client = &mut node.resp();
    let rest = || {
        thread::sleep(QUIET);
        Ok(())
    };
    // Nothing should expire before the last write, so a sample tells how long those take.
    let began = Instant::now();
    fill(client, shape, items / 50, Some(SystemTime::now() + Duration::from_hours(24)))?;
    fill(client, shape, items, Some(SystemTime::now() + 65 * began.elapsed()))?;
    let expiry = longest_turn(&[node], || {
        while call(client, &["DBSIZE"])? != Answer::Integer(0) {
            thread::sleep(Duration::from_secs(1));
        }
        rest()
    })?;
    let writes = longest_turn(&[node], || fill(client, shape, items, None))?;
    let scrub = longest_turn(&[node], rest)?;
    nodes.joiner(1).start();
    let both = [nodes.node(1), nodes.node(2)];
    let rebuild = longest_turn(&both, || {
        while !nodes.node(2).is_whole() {
            thread::sleep(Duration::from_secs(1));
        }
        await_settled(nodes);
        Ok(())
    })?;
    let deletion = longest_turn(&both, || {
        call(client, if shape == Shape::Keys { &["FLUSHDB"] } else { &["DEL", "hash"] })?;
        rest()
    })?;
    Ok([writes, scrub, deletion, expiry, rebuild])
}

/// Writes the items, all with the same expiry time if one is given.
fn fill(client: &mut Resp, shape: Shape, items: u32, expiry: Option<SystemTime>) -> Result<()> {
    let expiry = expiry.map(|at| at.duration_since(SystemTime::UNIX_EPOCH)).transpose()?;
    let expiry = expiry.map(|at| at.as_millis().to_string());
    for_each_batch(items, |names| {
        let count = &names.len().to_string();
        let pairs = &Vec::from_iter(names.iter().flat_map(|name| [*name, "v"]))[..];
        let words = match (shape, &expiry) {
            (Shape::Keys, None) => [&["MSET"], pairs].concat(),
            (Shape::Keys, Some(at)) => [&["MSETEX", count], pairs, &["PXAT", at]].concat(),
            (Shape::Fields, None) => [&["HSET", "hash"], pairs].concat(),
            (Shape::Fields, Some(at)) => {
                [&["HSETEX", "hash", "PXAT", at, "FIELDS", count], pairs].concat()
            }
        };
        call(client, &words)
    })
}

fn for_each_batch(items: u32, mut send: impl FnMut(&[&str]) -> Result<Answer>) -> Result<()> {
    (0..items).step_by(BATCH).try_for_each(|first| {
        let names =
            Vec::from_iter((first..items).take(BATCH).map(|number| format!("{{t}}:{number:08}")));
        send(&Vec::from_iter(names.iter().map(String::as_str))).map(drop)
    })
}

/// The most milliseconds of CPU time that a shard thread spends during one `PING`, while some work is done.
fn longest_turn(nodes: &[&Node], work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let is_over = &AtomicBool::new(false);
    let probe = |node: &Node| {
        let mut client = until("the node listens", || Resp::connect(node.ports().resp).ok());
        let mut longest = Duration::ZERO;
        while !is_over.load(Ordering::Relaxed) {
            let before = thread_cpu(node, "kvorum-shard")?;
            client.call(&[b"PING"])?;
            longest = longest.max(thread_cpu(node, "kvorum-shard")? - before);
            thread::sleep(PROBE_PAUSE);
        }
        anyhow::Ok(longest.as_secs_f64() * 1e3)
    };
    thread::scope(|scope| {
        let probes = Vec::from_iter(nodes.iter().map(|node| scope.spawn(|| probe(node))));
        let outcome = work();
        is_over.store(true, Ordering::Relaxed);
        outcome?;
        probes.into_iter().try_fold(0.0, |longest, probe| {
            Ok(f64::max(longest, probe.join().ok().context("a probe panicked")??))
        })
    })
}

fn call(client: &mut Resp, words: &[&str]) -> Result<Answer> {
    let answer = client.say(words);
    ensure!(answer.error().is_none(), "a request failed: {answer:?}");
    Ok(answer)
}
