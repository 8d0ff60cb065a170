//! Measures how large requests delay other clients, and how their cost grows with their size.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Plan};

use super::Options;
use super::cluster::{self, await_settled};
use super::load::median;
use crate::server;

const ELEMENT: [u8; 2000] = [b'v'; 2000];
/// So many elements are 200 MB.
const ELEMENTS: usize = 100_000;
/// The database of the probes, which is another keyspace than that of the large requests.
const PROBED: u8 = 5;
const PROBES: [&[&[u8]]; 2] = [&[b"GET", b"probe"], &[b"SET", b"probe", b"1"]];
const PROBE_PAUSE: Duration = Duration::from_millis(10);
const SCRIPT_TIME: Duration = Duration::from_secs(5);

const SPIN: &str = "redis.call('set', KEYS[1], 1) for i = 1, tonumber(ARGV[1]) do end";
const FILL: &str = "for i = 1, tonumber(ARGV[2]) do redis.call('hset', KEYS[1], i, ARGV[1]) end";

/// A request of so many elements.
type Request = fn(&mut Resp, usize) -> Result<()>;

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let mut text = "One client sends a large request to the leader. Meanwhile every node gets a GET and a SET \
        for another keyspace every 10 ms. During the first row, the new nodes still preallocate log segments.\n\n\
        | request | seconds | GET p99, ms | SET p99, ms | elections |\n|---|--:|--:|--:|--:|\n".to_owned();
    let plan = || server::plan(root, scratch);
    for (name, [time, get, set, elections]) in medians(options, || measure_stalls(plan()?))? {
        writeln!(text, "| {name} | {time:.1} | {get:.0} | {set:.0} | {elections:.0} |")?;
    }
    for (name, [time, elections, mib]) in medians(options, || measure_long_value(plan()?))? {
        writeln!(
            text,
            "\nA {name} takes {time:.1} s and up to {mib:.0} MiB per node (elections: {elections:.0})."
        )?;
    }
    Ok(text)
}

/// The time and memory of requests of two sizes, each on a new single node.
pub(super) fn growth(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let mut text =
        "| request | 10 MB, s | 100 MB, s | 10 MB, MiB | 100 MB, MiB |\n|---|--:|--:|--:|--:|\n"
            .to_owned();
    let single =
        || Ok(Plan::nodes(1).full_segments().below(scratch).binary(&server::binary(root)?));
    for (name, [time, longer, memory, larger]) in medians(options, || measure_growth(&single))? {
        writeln!(text, "| {name} | {time:.2} | {longer:.2} | {memory:.0} | {larger:.0} |")?;
    }
    Ok(text)
}

/// A named row of figures.
type Row<const N: usize> = (&'static str, [f64; N]);

/// The median of each figure over the rounds.
fn medians<const N: usize>(
    options: &Options,
    round: impl Fn() -> Result<Vec<Row<N>>>,
) -> Result<Vec<Row<N>>> {
    let rounds: Vec<_> = (0..options.rounds).map(|_| round()).collect::<Result<_>>()?;
    let mut rows = rounds.first().cloned().unwrap_or_default();
    for (row, (_, figures)) in rows.iter_mut().enumerate() {
        for (column, figure) in figures.iter_mut().enumerate() {
            let values = rounds.iter().filter_map(|round| round.get(row)?.1.get(column));
            *figure = median(values.copied().collect()).unwrap_or(f64::NAN);
        }
    }
    Ok(rows)
}

/// A cluster that is ready for probes, and a client of its leader.
fn start_probed(plan: Plan) -> Result<(Cluster, Resp)> {
    let nodes = plan.start();
    let mut creator = nodes.node(1).resp();
    creator.select(PROBED)?;
    call(&mut creator, &[b"SET", b"probe", b"1"])?;
    await_settled(&nodes);
    let client = connect(&nodes, cluster::settled_leader(&nodes))?;
    Ok((nodes, client))
}

fn measure_stalls(plan: Plan) -> Result<Vec<Row<4>>> {
    let (nodes, mut client) = start_probed(plan)?;
    // A short trial overestimates the time of an iteration, so a second one corrects it.
    let mut iterations = 100_000_000;
    for _ in 0..2 {
        let started = Instant::now();
        spin(&mut client, iterations)?;
        iterations = (iterations as f64 * SCRIPT_TIME.div_duration_f64(started.elapsed())) as usize;
    }
    let requests: [(&str, Request, usize); 5] = [
        ("none", idle, 0),
        ("a script that computes", spin, iterations),
        ("a script that writes 200 MB", fill_hash, ELEMENTS),
        ("HGETALL of 200 MB", read_hash, ELEMENTS),
        ("a transaction that writes 200 MB", set_and_copy, ELEMENTS / 2),
    ];
    let mut rows = Vec::new();
    for (name, request, elements) in requests {
        rows.push((name, probe_during(&nodes, || request(&mut client, elements))?));
        // Lets the checkpoint and the compaction after a large write finish.
        thread::sleep(Duration::from_secs(3));
    }
    Ok(rows)
}

fn measure_long_value(plan: Plan) -> Result<Vec<Row<3>>> {
    let (nodes, mut client) = start_probed(plan)?;
    let value = vec![b'v'; 64 << 20];
    let before = [1, 2, 3].map(|id| (id, nodes.node(id).process().memory()));
    let [time, .., elections] =
        probe_during(&nodes, || call(&mut client, &[b"SET", b"long", &value]).map(drop))?;
    // Lets the followers apply it.
    thread::sleep(Duration::from_secs(3));
    let growth = |(id, before)| nodes.node(id).process().peak_memory().saturating_sub(before);
    let most = before.map(growth).into_iter().max().unwrap_or_default();
    Ok(vec![("SET of 64 MiB", [time, elections, (most >> 20) as f64])])
}

/// The duration of a request, the p99 of each probe meanwhile, and the elections.
fn probe_during(nodes: &Cluster, request: impl FnOnce() -> Result<()>) -> Result<[f64; 4]> {
    let elections = || cluster::metric(nodes, "kvorum_raft_elections_total");
    let before = elections();
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        // Each probe has a thread of its own, so that a slow one does not hold the others back.
        let probes = PROBES.map(|words| {
            let ports = nodes.resp_ports().into_iter();
            ports.map(|port| scope.spawn(move || probe(port, words, is_over))).collect::<Vec<_>>()
        });
        let started = Instant::now();
        let outcome = request();
        let time = started.elapsed().as_secs_f64();
        is_over.store(true, Ordering::Relaxed);
        outcome?;
        let [get, set] = probes.map(|threads| {
            let mut millis = Vec::new();
            for thread in threads {
                millis.extend(thread.join().ok().context("a probe panicked")??);
            }
            millis.sort_by(f64::total_cmp);
            millis.get(millis.len() * 99 / 100).copied().context("no probe was answered")
        });
        Ok([time, get?, set?, elections() - before])
    })
}

fn probe(port: u16, words: &[&[u8]], is_over: &AtomicBool) -> Result<Vec<f64>> {
    let mut client = Resp::connect(port)?;
    client.select(PROBED)?;
    let mut millis = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let started = Instant::now();
        call(&mut client, words)?;
        millis.push(started.elapsed().as_secs_f64() * 1e3);
        thread::sleep(PROBE_PAUSE);
    }
    Ok(millis)
}

fn measure_growth(plan: &dyn Fn() -> Result<Plan>) -> Result<Vec<Row<4>>> {
    let requests: [(&str, Request); 3] =
        [("RPUSH", push), ("a script's HSETs", fill_hash), ("a transaction", set_in_transaction)];
    let cost = |request: Request, elements| -> Result<[f64; 2]> {
        let nodes = plan()?.start();
        let mut client = connect(&nodes, 1)?;
        let before = nodes.node(1).process().memory();
        let started = Instant::now();
        request(&mut client, elements)?;
        let time = started.elapsed().as_secs_f64();
        let growth = nodes.node(1).process().peak_memory().saturating_sub(before);
        Ok([time, (growth >> 20) as f64])
    };
    let mut rows = Vec::new();
    for (name, request) in requests {
        let [time, memory] = cost(request, ELEMENTS / 20)?;
        let [large_time, large_memory] = cost(request, ELEMENTS / 2)?;
        rows.push((name, [time, large_time, memory, large_memory]));
    }
    Ok(rows)
}

fn connect(nodes: &Cluster, id: u32) -> Result<Resp> {
    let client = nodes.node(id).resp();
    client.set_answer_limit(Duration::from_secs(120))?;
    Ok(client)
}

fn call(client: &mut Resp, words: &[&[u8]]) -> Result<Answer> {
    let answer = client.call(words)?;
    ensure!(answer.error().is_none(), "a request failed: {answer:?}");
    Ok(answer)
}

#[allow(clippy::unnecessary_wraps, reason = "it stands in for a request")]
fn idle(_: &mut Resp, _: usize) -> Result<()> {
    thread::sleep(SCRIPT_TIME);
    Ok(())
}

fn spin(client: &mut Resp, iterations: usize) -> Result<()> {
    let iterations = iterations.to_string();
    call(client, &[b"EVAL", SPIN.as_bytes(), b"1", b"spin", iterations.as_bytes()]).map(drop)
}

fn fill_hash(client: &mut Resp, elements: usize) -> Result<()> {
    let count = elements.to_string();
    call(client, &[b"EVAL", FILL.as_bytes(), b"1", b"hash", &ELEMENT, count.as_bytes()]).map(drop)
}

fn read_hash(client: &mut Resp, elements: usize) -> Result<()> {
    let answer = call(client, &[b"HGETALL", b"hash"])?;
    ensure!(matches!(answer, Answer::Array(items) if items.len() == 2 * elements), "a short reply");
    Ok(())
}

fn push(client: &mut Resp, elements: usize) -> Result<()> {
    let mut words: Vec<&[u8]> = vec![b"RPUSH", b"list"];
    words.resize(2 + elements, &ELEMENT);
    call(client, &words).map(drop)
}

fn set_in_transaction(client: &mut Resp, elements: usize) -> Result<()> {
    transaction(client, elements, false)
}

/// Writes twice what it sends, since the arguments of a request are limited to 128 MiB.
fn set_and_copy(client: &mut Resp, elements: usize) -> Result<()> {
    transaction(client, elements, true)
}

fn transaction(client: &mut Resp, elements: usize, copies: bool) -> Result<()> {
    call(client, &[b"MULTI"])?;
    let names = |number| [format!("key:{number}"), format!("copy:{number}")];
    let keys: Vec<[String; 2]> = (0..elements).map(names).collect();
    for keys in keys.chunks(500) {
        let mut commands: Vec<Vec<&[u8]>> = Vec::new();
        for [key, copy] in keys {
            commands.push(vec![b"SET", key.as_bytes(), &ELEMENT]);
            if copies {
                commands.push(vec![b"COPY", key.as_bytes(), copy.as_bytes()]);
            }
        }
        client.pipeline(&commands);
    }
    call(client, &[b"EXEC"]).map(drop)
}
