//! Measures how a cluster with many keyspaces grows, and what it costs while idle.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kvorum_e2e::{Cluster, http};

use super::Options;
use super::cluster::{await_settled, thread_cpu};
use crate::server;

const KEYSPACES: u32 = 100;
const NODES: usize = 12;
const POLL: Duration = Duration::from_millis(100);
const GROWTH_LIMIT: Duration = Duration::from_mins(3);
/// Groups go quiet within this time.
const CALMING: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(20);

pub(super) fn measure(root: &Path, scratch: &Path, _: &Options) -> Result<String> {
    let mut nodes = server::plan(root, scratch)?.start();
    for number in 0..KEYSPACES {
        let name = format!("k{number}");
        nodes.cli(1, &["keyspace", "create", &name]);
        nodes.cli(1, &["put", "--keyspace", &name, "key", "value"]);
    }
    await_settled(&nodes);
    let (took, changes) = grow(&mut nodes)?;
    thread::sleep(CALMING);
    let cpu = || nodes.running().map(|node| thread_cpu(node, "")).collect::<Result<Vec<_>>>();
    let before = cpu()?;
    thread::sleep(IDLE);
    let spent = cpu()?.into_iter().zip(before).map(|(now, then)| now.saturating_sub(then));
    let busiest = spent.max().unwrap_or_default().div_duration_f64(IDLE);
    Ok(format!(
        "Three nodes hold {KEYSPACES} strong keyspaces with one key each, and nine more nodes start at once. \
         The metadata's leader is looked up ten times a second. One round.\n\n\
         | settled after, s | changes of the metadata's leader | idle CPU of the busiest node, % of a core |\n\
         |--:|--:|--:|\n| {:.0} | {changes} | {:.2} |",
        took.as_secs_f64(),
        100.0 * busiest
    ))
}

/// Returns the time until the cluster has settled, and how often the metadata's leader changed or was missing.
fn grow(nodes: &mut Cluster) -> Result<(Duration, usize)> {
    let port = nodes.node(1).ports().http;
    let state = || Ok::<_, anyhow::Error>(http::get(port, "/v1/cluster/rebalance")?.json());
    let mut leaders = vec![state()?.get("leader").cloned()];
    let began = Instant::now();
    while nodes.nodes().len() < NODES {
        nodes.joiner(1).start();
    }
    loop {
        let state = state()?;
        leaders.push(state.get("leader").cloned());
        leaders.dedup();
        let members = state.get("nodes").and_then(|it| it.as_array()).context("no nodes")?;
        if members.len() == NODES && state.get("settled").is_some_and(|it| *it == true) {
            return Ok((began.elapsed(), leaders.len() - 1));
        }
        ensure!(began.elapsed() < GROWTH_LIMIT, "the cluster does not settle: {state}");
        thread::sleep(POLL);
    }
}
