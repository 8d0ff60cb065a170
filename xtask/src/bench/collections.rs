//! Measures what adding an element costs, beside a SET, beside Redis and by the size of the collection.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kvorum_e2e::resp::Resp;

use super::Options;
use super::load::{KEYS, VALUE_BYTES, median};
use crate::server::Server;

const CLIENTS: usize = 50;
const SMALL: u64 = 1000;
const LARGE: u64 = 1_000_000;
/// The requests of one measurement, and the pipeline depths.
const REQUESTS: u64 = 20_000;
const DEPTHS: [usize; 2] = [1, 16];
/// The elements that a small collection gets before the next takes its turn.
const PER_SMALL: u64 = 200;

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let mut text = format!(
        "Clients add elements to a small collection ({SMALL} elements) or a large one ({}). \
         Cells show CPU microseconds per request, unpipelined/pipelined. SET on the same cluster is the reference.\n\n\
         | | kvorum SET | kvorum, small | kvorum, large | Redis, small | Redis, large |\n|---|--:|--:|--:|--:|--:|\n",
        (LARGE as f64 * options.scale) as u64
    );
    for command in ["HSET", "LPUSH", "SADD", "ZADD"] {
        let server = Server::cluster(root, &scratch.join(command), &[])?;
        let redis = Server::redis(&scratch.join(format!("{command}-redis")))?;
        let depths = costs([&server, &redis], command, options)?;
        let cells = [0_usize, 1, 2, 3, 4].map(|column| {
            let figures = depths.iter().filter_map(|figures| figures.get(column));
            figures.map(|micros| format!("{micros:.1}")).collect::<Vec<_>>().join("/")
        });
        writeln!(text, "| {command} | {} |", cells.join(" | "))?;
    }
    Ok(text)
}

/// The figures of a row, for each depth.
fn costs(servers: [&Server; 2], command: &str, options: &Options) -> Result<Vec<[f64; 5]>> {
    let large = (LARGE as f64 * options.scale) as u64;
    for server in servers {
        let mut clients = Clients::connect(server.port)?;
        for first in (0..large).step_by(SMALL as usize) {
            clients.send(1, [add(command, "large", first..first + SMALL)])?;
        }
    }
    let mut next = large;
    let mut rows = Vec::new();
    for depth in DEPTHS {
        let mut rounds = Vec::new();
        for _ in 0..options.rounds {
            let numbers = next..next + REQUESTS;
            next = numbers.end;
            let [own, redis] = servers.map(|server| round(server, command, depth, numbers.clone()));
            let [set, small, large] = own?;
            let [_, redis_small, redis_large] = redis?;
            rounds.push([set, small, large, redis_small, redis_large]);
        }
        let column =
            |at: usize| median(rounds.iter().filter_map(|round| round.get(at)).copied().collect());
        rows.push(std::array::from_fn(|at| column(at).unwrap_or(f64::NAN)));
    }
    Ok(rows)
}

/// The CPU microseconds of a SET, of an addition to a small collection and of one to the large one.
fn round(server: &Server, command: &str, depth: usize, numbers: Range<u64>) -> Result<[f64; 3]> {
    let mut clients = Clients::connect(server.port)?;
    let small_key = |number: u64| format!("small:{}", number / PER_SMALL);
    for number in numbers.clone().step_by(PER_SMALL as usize) {
        clients.send(1, [add(command, &small_key(number), 0..SMALL)])?;
    }
    let mut cpu = |request: &dyn Fn(u64) -> Vec<u8>| -> Result<f64> {
        let requests: Vec<_> = numbers.clone().map(request).collect();
        // Lets the log compaction after the previous step finish.
        thread::sleep(Duration::from_millis(500));
        let before = server.cpu_seconds()?;
        clients.send(depth, requests)?;
        Ok((server.cpu_seconds()? - before) * 1e6 / REQUESTS as f64)
    };
    Ok([
        cpu(&|n| encode(&["SET".to_owned(), member(scramble(n) % u64::from(KEYS)), value()]))?,
        cpu(&|n| add(command, &small_key(n), n..n + 1))?,
        cpu(&|n| add(command, "large", n..n + 1))?,
    ])
}

/// The request that adds the elements with these numbers.
fn add(command: &str, key: &str, numbers: Range<u64>) -> Vec<u8> {
    let mut words = vec![command.to_owned(), key.to_owned()];
    for number in numbers {
        match command {
            "HSET" => words.extend([member(number), value()]),
            "LPUSH" => words.push(value()),
            "ZADD" => {
                words.extend([(scramble(number) % 1_000_000_000).to_string(), member(number)]);
            }
            _ => words.push(member(number)),
        }
    }
    encode(&words)
}

fn member(number: u64) -> String {
    format!("key:{number:012}")
}

fn value() -> String {
    "x".repeat(VALUE_BYTES as usize)
}

const fn scramble(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16
}

fn encode(words: &[String]) -> Vec<u8> {
    let bulks = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), bulks.collect::<String>()).into_bytes()
}

/// Connections that each keep one pipeline in flight.
struct Clients(Vec<(Resp, usize)>);

impl Clients {
    fn connect(port: u16) -> Result<Clients> {
        (0..CLIENTS).map(|_| Ok((Resp::connect(port)?, 0))).collect::<Result<_>>().map(Clients)
    }

    /// Sends encoded requests, and waits for all of them.
    fn send(&mut self, depth: usize, requests: impl AsRef<[Vec<u8>]>) -> Result<()> {
        let pipelines = requests.as_ref().chunks(depth).chain([&[][..]; CLIENTS]);
        for (pipeline, client) in pipelines.zip((0..CLIENTS).cycle()) {
            let (stream, pending) = self.0.get_mut(client).context("no such client")?;
            for _ in 0..std::mem::replace(pending, pipeline.len()) {
                let answer = stream.receive()?;
                ensure!(answer.error().is_none(), "a request failed: {answer:?}");
            }
            stream.send_raw(&pipeline.concat())?;
        }
        Ok(())
    }
}
