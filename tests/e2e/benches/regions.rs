//! Measures latency and stability of nine nodes in three regions, and prints a Markdown table.
//!
//! `cargo xtask bench regions` runs it with the idle time in seconds as its argument.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a benchmark that cannot measure panics, and its output is the result"
)]

use std::thread;
use std::time::{Duration, Instant};

use kvorum_e2e::{Cluster, Network, Plan, http, until};

const ROUND_TRIPS_MS: [u32; 2] = [80, 150];
const REGIONS: [&str; 9] = ["eu", "eu", "eu", "us", "us", "us", "ap", "ap", "ap"];
/// A node in the leader region, and one outside it.
const HOME: u32 = 1;
const AWAY: u32 = 4;
/// The Redis databases of the two keyspaces.
const EVENTUAL: u8 = 1;
const STRONG: u8 = 2;
const KEYSPACES: [&str; 2] = [
    "keyspace create local --mode eventual --db 1 --regions eu=3,us=3,ap=3",
    "keyspace create global --db 2 --regions eu=1,us=1,ap=1 --leader-region eu",
];
/// Requests per case, each to its own key.
const REQUESTS: usize = 100;

/// A label, the database, the node that is asked, the level, and whether it writes.
type Case = (&'static str, u8, u32, &'static str, bool);

/// Writes come before the reads of their keys.
const CASES: [Case; 10] = [
    ("eventual write, `local_quorum`", EVENTUAL, HOME, "LOCAL_QUORUM", true),
    ("eventual read, `local_quorum`", EVENTUAL, HOME, "LOCAL_QUORUM", false),
    ("eventual write, `quorum`", EVENTUAL, HOME, "QUORUM", true),
    ("eventual read, `quorum`", EVENTUAL, HOME, "QUORUM", false),
    ("strong write, leader region", STRONG, HOME, "QUORUM", true),
    ("strong read, leader region", STRONG, HOME, "LEASE", false),
    ("strong write, other region", STRONG, AWAY, "QUORUM", true),
    ("strong read, other region", STRONG, AWAY, "LEASE", false),
    ("`follower` read, other region", STRONG, AWAY, "FOLLOWER", false),
    ("`stale:5000` read, other region", STRONG, AWAY, "STALE:5000", false),
];

/// The results at one round trip.
struct Run {
    /// The sorted latencies of each case.
    latencies: Vec<Vec<Duration>>,
    errors: usize,
    elections: f64,
    suspicions: usize,
}

fn main() {
    let idle = std::env::args().skip(1).find_map(|word| word.parse().ok()).unwrap_or(300);
    let runs = ROUND_TRIPS_MS.map(|ms| measure(Duration::from_millis(ms.into()), idle));
    let [near, far] = ROUND_TRIPS_MS;
    println!("| request | RTT {near} ms | RTT {far} ms |\n|---|--:|--:|");
    for (index, (label, ..)) in CASES.iter().enumerate() {
        print!("| {label} |");
        for run in &runs {
            let ms = |percent: usize| {
                run.latencies[index][REQUESTS * percent / 100 - 1].as_secs_f64() * 1e3
            };
            print!(" {:.1}/{:.1} |", ms(50), ms(99));
        }
        println!();
    }
    let [near, far] = &runs;
    println!("| failed requests | {} | {} |", near.errors, far.errors);
    println!("| elections in {idle} idle seconds | {} | {} |", near.elections, far.elections);
    println!("| nodes suspected meanwhile | {} | {} |", near.suspicions, far.suspicions);
}

fn measure(round_trip: Duration, idle_seconds: u64) -> Run {
    let network = Network::wide(&REGIONS, round_trip);
    let network = network.expect("the network needs root, iproute2, nftables and python3");
    let cluster = network.start(Plan::nodes(9));
    for line in KEYSPACES.into_iter().chain(["cluster wait"]) {
        cluster.cli(HOME, &line.split(' ').chain(["--timeout=5m"]).collect::<Vec<_>>());
    }
    until("all leaders are in their region", || {
        let layout =
            http::get(cluster.node(HOME).ports().http, "/v1/layout?keyspace=global").ok()?.json();
        let mut partitions = layout["partitions"].as_array()?.iter();
        partitions.all(|one| one["leader"].as_u64().is_some_and(|id| id <= 3)).then_some(())
    });
    let mut errors = 0;
    let latencies = CASES.iter().map(|case| time(&cluster, case, &mut errors)).collect();

    let nodes = || cluster.nodes().iter();
    let elections = || nodes().map(|node| node.metric("kvorum_raft_elections_total")).sum::<f64>();
    let suspicions = || nodes().map(|node| node.log().matches("is suspect").count()).sum::<usize>();
    let before = (elections(), suspicions());
    assert!(before.0 > 0.0, "the first elections were not counted");
    // Sleep, because the idle time is what is measured.
    thread::sleep(Duration::from_secs(idle_seconds));
    Run {
        latencies,
        errors,
        elections: elections() - before.0,
        suspicions: suspicions() - before.1,
    }
}

/// Sends the requests of a case one after the other.
fn time(cluster: &Cluster, case: &Case, errors: &mut usize) -> Vec<Duration> {
    let &(_, database, node, level, writes) = case;
    let mut client = cluster.node(node).resp();
    client.select(database).expect("the database exists");
    let answer = client.say(&["KV.CONSISTENCY", if writes { "WRITE" } else { "READ" }, level]);
    assert!(answer.is_ok(), "{answer:?}");
    let value = "v".repeat(100);
    let request = |number| {
        let key = format!("key{number}");
        let began = Instant::now();
        let succeeded = if writes {
            client.say(&["SET", &key, &value]).is_ok()
        } else {
            let answer = client.say(&["GET", &key]);
            answer.error().is_none() && answer.value() == Some(value.as_bytes())
        };
        *errors += usize::from(!succeeded);
        began.elapsed()
    };
    let mut latencies: Vec<Duration> = (0..REQUESTS).map(request).collect();
    latencies.sort();
    latencies
}
