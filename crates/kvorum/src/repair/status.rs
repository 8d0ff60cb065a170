//! `kvorum repair status`: one row per pair of nodes, one sentence per problem.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use kvorum_client::{Client, Error, KeyspaceRepair};
use kvorum_core::counted;
use serde_json::{Value, json};

use super::pairs::{NodeReply, PairStatus, pairs};
use crate::exit::{Exit, Failure};
use crate::nodes;
use crate::output::{self, Format, ago, size};
use crate::target::Target;

/// Options of `kvorum repair status`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum repair status
  kvorum repair status --keyspace eventual --output json

Exit code 0 if every node answers and no replicas are known to differ, 3 otherwise.")]
pub struct Options {
    /// Show only this eventual keyspace.
    #[arg(long, short, value_name = "NAME")]
    keyspace: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// Runs `kvorum repair status`.
///
/// # Errors
/// If no node answers, or if there is no such keyspace.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let keyspace = options.keyspace.as_deref();
    let told = runtime.block_on(ask_all(&client, keyspace)).map_err(Failure::from)?;
    let pairs = pairs(&told);
    let mut problems = problems(&told, &pairs);
    problems.extend(held_up(&tombstone_gc(&told)));
    match options.target.output {
        Format::Text => output::line(&text(&told, &pairs, &problems))?,
        Format::Json => output::json(&document(&told, &pairs, &problems))?,
    };
    Ok(if problems.is_empty() { Exit::Ok } else { Exit::Unavailable })
}

/// Asks every node.
async fn ask_all(client: &Client, keyspace: Option<&str>) -> Result<Vec<NodeReply>, Error> {
    let mut all = Vec::new();
    for (node, its_client) in nodes::in_service(client).await? {
        let answer = match its_client {
            Some(its_client) => Some(its_client.repair_status(keyspace, 0).await),
            None => None,
        };
        let status = match answer {
            // What is wrong with the question is wrong on every node.
            Some(Err(error @ Error::Invalid { .. })) => return Err(error),
            answer => answer.and_then(Result::ok),
        };
        all.push(NodeReply { id: node.id, status });
    }
    Ok(all)
}

/// One sentence per problem, with the command that helps where there is one.
fn problems(told: &[NodeReply], pairs: &BTreeMap<(u32, u32), PairStatus>) -> Vec<String> {
    let mut problems = Vec::new();
    for NodeReply { id, .. } in told.iter().filter(|told| told.status.is_none()) {
        problems.push(format!(
            "node {id} does not answer; what it missed is sent to it when it is back: kvorum status"
        ));
    }
    for ((one, other), pair) in pairs {
        if pair.differing > 0 {
            let why = match pair.last_failure.as_str() {
                "" => String::new(),
                reason => format!(" (the last comparison that failed: {reason})"),
            };
            problems.push(format!(
                "{} of {} partitions differ between nodes {one} and {other}{why}; the next round \
                 repairs them, or now: kvorum repair run",
                pair.differing, pair.partitions
            ));
        }
    }
    problems
}

/// The tombstones and GC horizon of a keyspace across the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TombstoneGc {
    /// Of the node whose floor is the lowest; nothing if one has none.
    floor_age: Option<Duration>,
    /// Of the node that keeps most.
    tombstones: u64,
    held_up_by: BTreeSet<u32>,
}

/// How far the deletions of each keyspace are settled.
fn tombstone_gc(told: &[NodeReply]) -> BTreeMap<String, TombstoneGc> {
    let mut all: BTreeMap<String, TombstoneGc> = BTreeMap::new();
    let keyspaces = told.iter().filter_map(|told| told.status.as_ref()).flat_map(|s| &s.keyspaces);
    for KeyspaceRepair { name, floor_age, tombstones, held_up_by } in keyspaces {
        let begin = || TombstoneGc { floor_age: *floor_age, ..TombstoneGc::default() };
        let known = all.entry(name.clone()).or_insert_with(begin);
        let both = known.floor_age.zip(*floor_age);
        known.floor_age = both.map(|(one, other)| one.max(other));
        known.tombstones = known.tombstones.max(*tombstones);
        known.held_up_by.extend(held_up_by);
    }
    all
}

/// What keeps deletions from being forgotten, if any wait.
fn held_up(tombstone_gc: &BTreeMap<String, TombstoneGc>) -> Vec<String> {
    let waiting = tombstone_gc.iter().filter(|(_, one)| one.tombstones > 0);
    let sentence = |(name, one): (&String, &TombstoneGc), node: &u32| {
        format!(
            "{} tombstones of keyspace {name} take space until node {node} is back: start it",
            one.tombstones
        )
    };
    waiting.flat_map(|one| one.1.held_up_by.iter().map(move |node| sentence(one, node))).collect()
}

fn text(
    told: &[NodeReply],
    pairs: &BTreeMap<(u32, u32), PairStatus>,
    problems: &[String],
) -> String {
    let mut lines = Vec::new();
    if !pairs.is_empty() {
        lines.push(format!(
            "  {:<8}{:>11}{:>8}  {:<13}{:<13}{:>9}{:>9}{:>11}",
            "nodes",
            "partitions",
            "differ",
            "compared",
            "last in sync",
            "sent",
            "received",
            "bytes"
        ));
    }
    let age = |age: Option<Duration>| age.map_or_else(|| "never".to_owned(), ago);
    for ((one, other), pair) in pairs {
        lines.push(format!(
            "  {:<8}{:>11}{:>8}  {:<13}{:<13}{:>9}{:>9}{:>11}",
            format!("{one}-{other}"),
            pair.partitions,
            pair.differing,
            age(pair.last_compared),
            age(pair.last_clean),
            pair.sent,
            pair.received,
            size(pair.bytes)
        ));
    }
    for (name, TombstoneGc { floor_age, tombstones, .. }) in tombstone_gc(told) {
        let floor = match floor_age {
            Some(age) => format!("GC horizon {}", ago(age)),
            None => "no GC horizon since the start".to_owned(),
        };
        lines.push(format!("  keyspace {name}: {}; {floor}", counted(tombstones, "tombstone")));
    }
    let statuses = || told.iter().filter_map(|told| told.status.as_ref());
    for status in statuses().filter(|status| status.quarantined > 0) {
        lines.push(format!(
            "  {} in quarantine on node {}: kvorum repair quarantine list",
            counted(status.quarantined, "record"),
            status.node
        ));
    }
    for status in statuses() {
        let rate = size(status.scrub_bytes_per_second);
        let pass = match status.last_scrub {
            _ if status.scrub_bytes_per_second == 0 => "is off".to_owned(),
            Some(age) => format!("at {rate}/s last completed {}", ago(age)),
            None => format!("at {rate}/s is in its first pass since the start"),
        };
        lines.push(format!("  scrub of node {} {pass}", status.node));
    }
    lines.push(String::new());
    if problems.is_empty() {
        lines.push("no replicas are known to differ".to_owned());
    }
    lines.extend(problems.iter().cloned());
    lines.join("\n")
}

fn document(
    told: &[NodeReply],
    pairs: &BTreeMap<(u32, u32), PairStatus>,
    problems: &[String],
) -> Value {
    let seconds = |age: Option<Duration>| age.map(|age| age.as_millis() as f64 / 1000.0);
    let pair = |(&(one, other), pair): (&(u32, u32), &PairStatus)| {
        json!({
            "nodes": [one, other],
            "partitions": pair.partitions,
            "differing": pair.differing,
            "last_compared_s": seconds(pair.last_compared),
            "last_clean_s": seconds(pair.last_clean),
            "failures": pair.failures,
            "last_failure": pair.last_failure,
            "sent": pair.sent,
            "received": pair.received,
            "bytes": pair.bytes,
        })
    };
    let node = |told: &NodeReply| {
        json!({
            "id": told.id,
            "answers": told.status.is_some(),
            "scrub_bytes_per_second": told.status.as_ref().map(|it| it.scrub_bytes_per_second),
            "last_scrub_s": told.status.as_ref().and_then(|it| seconds(it.last_scrub)),
            "quarantined": told.status.as_ref().map(|it| it.quarantined),
        })
    };
    let keyspace = |(name, one): (String, TombstoneGc)| {
        json!({
            "name": name,
            "floor_age_s": seconds(one.floor_age),
            "tombstones": one.tombstones,
            "held_up_by": one.held_up_by,
        })
    };
    json!({
        "keyspaces": tombstone_gc(told).into_iter().map(keyspace).collect::<Vec<_>>(),
        "pairs": pairs.iter().map(pair).collect::<Vec<_>>(),
        "nodes": told.iter().map(node).collect::<Vec<_>>(),
        "problems": problems,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repair::pairs::tests::{node, peer};

    #[test]
    fn every_problem_is_a_sentence_with_a_command() {
        let healthy = [node(1, Some(vec![peer(2, 0, 3)])), node(2, Some(vec![peer(1, 0, 3)]))];
        assert!(problems(&healthy, &pairs(&healthy)).is_empty());
        let told = [node(1, Some(vec![peer(2, 7, 3)])), node(2, None)];
        let expected = [
            "node 2 does not answer; what it missed is sent to it when it is back: kvorum status",
            "7 of 256 partitions differ between nodes 1 and 2; the next round repairs them, or \
             now: kvorum repair run",
        ];
        assert_eq!(problems(&told, &pairs(&told)), expected);
    }

    #[test]
    fn names_node_blocking_tombstone_gc() {
        let keyspace = |floor_s, tombstones, held_up_by: &[u32]| KeyspaceRepair {
            name: "eventual".to_owned(),
            floor_age: Some(Duration::from_secs(floor_s)),
            tombstones,
            held_up_by: held_up_by.to_vec(),
        };
        let mut told = [node(1, Some(Vec::new())), node(2, Some(Vec::new()))];
        let mut tell = |at: usize, keyspace| {
            told[at].status.as_mut().unwrap().keyspaces = vec![keyspace];
        };
        tell(0, keyspace(3600, 5, &[3]));
        tell(1, keyspace(9000, 7, &[3]));
        let expected =
            "7 tombstones of keyspace eventual take space until node 3 is back: start it";
        assert_eq!(held_up(&tombstone_gc(&told)), [expected]);
        let line = "  keyspace eventual: 7 tombstones; GC horizon 2 h ago";
        let shown = text(&told, &pairs(&told), &[]);
        assert!(shown.lines().any(|shown| shown == line), "{shown}");
        let document = document(&told, &pairs(&told), &[]);
        assert_eq!(document["keyspaces"][0]["held_up_by"], json!([3]));
        let nothing_waits = [node(1, Some(Vec::new()))];
        assert!(held_up(&tombstone_gc(&nothing_waits)).is_empty());
    }

    #[test]
    fn quarantine_count_shown_with_list_command() {
        let mut told = [node(1, Some(Vec::new())), node(2, Some(Vec::new()))];
        told[1].status.as_mut().unwrap().quarantined = 3;
        let shown = text(&told, &pairs(&told), &[]);
        let line = "  3 records in quarantine on node 2: kvorum repair quarantine list";
        let lines = shown.lines().filter(|line| line.contains("quarantine"));
        assert_eq!(lines.collect::<Vec<_>>(), [line]);
        assert_eq!(document(&told, &pairs(&told), &[])["nodes"][1]["quarantined"], json!(3));
    }

    #[test]
    fn empty_table_is_left_out() {
        let told = [node(1, Some(Vec::new()))];
        let shown = text(&told, &pairs(&told), &[]);
        assert_eq!(shown, "  scrub of node 1 is off\n\nno replicas are known to differ");
    }

    #[test]
    fn table_has_row_per_node_pair() {
        let told = [node(1, Some(vec![peer(2, 0, 300)])), node(2, None)];
        let shown = text(&told, &pairs(&told), &[]);
        let line = "  1-2             256       0  1 s ago      5 min ago            0        0        0 B";
        assert!(shown.lines().any(|shown| shown == line), "{shown}");
        assert!(shown.contains("scrub of node 1 is off"));
        let document = document(&told, &pairs(&told), &[]);
        assert_eq!(document["pairs"][0]["nodes"], json!([1, 2]));
        assert_eq!(document["pairs"][0]["last_clean_s"], json!(300.0));
        assert_eq!(document["nodes"][1]["answers"], json!(false));
    }
}
