//! `kvorum repair run`: starts anti-entropy on every node and waits until the replicas converge.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use kvorum_client::{Client, Error, NodeInfo};
use kvorum_core::counted;
use kvorum_node::{RepairProgress, RepairVerdict};
use serde_json::{Value, json};

use super::pairs::{NodeReply, PairStatus, pairs};
use crate::exit::{Exit, Failure, WrongUsage};
use crate::output::{self, Format, size};
use crate::target::Target;
use crate::{duration, node_arg, nodes};

/// How often the nodes are asked how far they are.
const ASK: Duration = Duration::from_millis(250);

/// Options of `kvorum repair run`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum repair run
  kvorum repair run --keyspace eventual --peer 3

Writes of the last few seconds are in flight and not compared. The nodes continue if the command
is interrupted. Exit code 0 if all replicas are in sync, 3 if a node does not answer or some
still differ.")]
pub struct Options {
    /// Wait for this eventual keyspace only; all are compared.
    #[arg(long, short, value_name = "NAME")]
    keyspace: Option<String>,
    /// Only between this node (number or name) and the others.
    #[arg(long, value_name = "NODE")]
    peer: Option<String>,
    /// Maximum time to wait for completion.
    #[arg(long, default_value = "60s", value_name = "TIME", value_parser = duration::seconds)]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

/// A node that has started its round.
struct StartedRound {
    node: NodeInfo,
    client: Client,
    /// Its clock at the beginning.
    clock: u64,
}

/// The combined result of a repair run.
struct Outcome {
    pairs: BTreeMap<(u32, u32), PairStatus>,
    verdict: RepairVerdict,
    problems: Vec<String>,
}

/// Runs `kvorum repair run`.
///
/// # Errors
/// If no node answers, or if there is no such keyspace or node.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let outcome = runtime.block_on(repair(options, &client))?;
    match options.target.output {
        Format::Text => output::line(&text(&outcome))?,
        Format::Json => output::json(&document(&outcome))?,
    };
    Ok(if outcome.problems.is_empty() { Exit::Ok } else { Exit::Unavailable })
}

async fn repair(options: &Options, client: &Client) -> anyhow::Result<Outcome> {
    let keyspace = options.keyspace.as_deref();
    let deadline = Instant::now() + options.wait;
    let all = nodes::in_service(client).await.map_err(Failure::from)?;
    let only = match &options.peer {
        Some(peer) => Some(node_arg::resolve(peer, client.cluster_status(false)).await?),
        None => None,
    };
    let ids: Vec<u32> = all.iter().map(|(node, _)| node.id).collect();
    if let Some(peer) = only.filter(|peer| !ids.contains(peer)) {
        return Err(WrongUsage(format!("there is no node {peer}; the nodes are {ids:?}")).into());
    }
    let mut begun = Vec::new();
    let mut before = Vec::new();
    let mut silent = Vec::new();
    for (node, its_client) in all {
        // A node has no replicas to compare with its own.
        let peer = only.filter(|peer| *peer != node.id);
        let answer = match &its_client {
            Some(its_client) => begin(its_client, keyspace, peer).await,
            None => Ok(None),
        };
        match (answer.map_err(Failure::from)?, its_client) {
            (Some((status, clock)), Some(client)) => {
                before.push(status);
                begun.push(StartedRound { node, client, clock });
            }
            _ => silent.push(node.id),
        }
    }
    let bar = progress_bar();
    let about = |(one, other): &(u32, u32)| only.is_none_or(|peer| [*one, *other].contains(&peer));
    loop {
        let mut now = pairs(&ask(&begun, keyspace).await);
        now.retain(|names, _| about(names));
        show(&bar, &now);
        if is_over(&now, &silent) || Instant::now() >= deadline {
            bar.finish_and_clear();
            subtract(&mut now, &pairs(&before));
            let problems = problems(&now, &silent);
            return Ok(Outcome { verdict: verdict(&now, &silent), pairs: now, problems });
        }
        // Nobody tells when a node has got further.
        tokio::time::sleep(ASK).await;
    }
}

/// Asks a node how it stands, and has it begin; nothing if it does not answer.
async fn begin(
    client: &Client,
    keyspace: Option<&str>,
    peer: Option<u32>,
) -> Result<Option<(NodeReply, u64)>, Error> {
    let begin = async {
        let status = client.repair_status(keyspace, 0).await?;
        let clock = client.repair(peer).await?;
        Ok((status, clock))
    };
    match begin.await {
        Ok((status, clock)) => Ok(Some((NodeReply::of(status), clock))),
        // What is wrong with the question is wrong on every node.
        Err(error @ Error::Invalid { .. }) => Err(error),
        Err(_) => Ok(None),
    }
}

async fn ask(begun: &[StartedRound], keyspace: Option<&str>) -> Vec<NodeReply> {
    let mut told = Vec::new();
    for StartedRound { node, client, clock } in begun {
        let status = client.repair_status(keyspace, *clock).await.ok();
        told.push(NodeReply { id: node.id, status });
    }
    told
}

/// Whether there is nothing left to wait for: all that can be compared is the same.
fn is_over(pairs: &BTreeMap<(u32, u32), PairStatus>, silent: &[u32]) -> bool {
    !matches!(verdict(pairs, silent), RepairVerdict::Comparing | RepairVerdict::Differing)
}

fn verdict(pairs: &BTreeMap<(u32, u32), PairStatus>, silent: &[u32]) -> RepairVerdict {
    RepairVerdict::of(pairs.iter().map(|(names, pair)| RepairProgress {
        is_reachable: !is_silent(names, silent),
        partitions: pair.partitions as usize,
        compared: pair.compared as usize,
        differing: pair.differing as usize,
    }))
}

fn is_silent((one, other): &(u32, u32), silent: &[u32]) -> bool {
    silent.contains(one) || silent.contains(other)
}

/// Leaves of the figures what has happened since `before`.
fn subtract(
    pairs: &mut BTreeMap<(u32, u32), PairStatus>,
    before: &BTreeMap<(u32, u32), PairStatus>,
) {
    for (names, pair) in pairs {
        let Some(before) = before.get(names) else { continue };
        // A node that has restarted meanwhile counts from zero.
        pair.sent = pair.sent.saturating_sub(before.sent);
        pair.received = pair.received.saturating_sub(before.received);
        pair.bytes = pair.bytes.saturating_sub(before.bytes);
    }
}

/// One sentence per problem.
fn problems(pairs: &BTreeMap<(u32, u32), PairStatus>, silent: &[u32]) -> Vec<String> {
    let of_node = |id: &u32| format!("node {id} does not answer: nothing was compared with it");
    let mut problems: Vec<String> = silent.iter().map(of_node).collect();
    for (names @ (one, other), pair) in pairs.iter().filter(|(names, _)| !is_silent(names, silent))
    {
        let PairStatus { partitions, compared, differing, .. } = pair;
        let uncompared = partitions.saturating_sub(*compared);
        if uncompared > 0 {
            problems.push(format!(
                "{uncompared} of {partitions} partitions of the nodes {one} and {other} have not \
                 been compared yet; see kvorum repair status"
            ));
        } else if *differing > 0 {
            let why = match pair.last_failure.as_str() {
                "" => String::new(),
                reason => format!(" ({reason})"),
            };
            problems.push(format!(
                "{differing} of {partitions} partitions of the nodes {} and {} still differ{why}; \
                 the nodes go on: kvorum repair status",
                names.0, names.1
            ));
        }
    }
    problems
}

fn progress_bar() -> ProgressBar {
    let bar = ProgressBar::new(0);
    let template = "  {wide_bar} {pos}/{len} partitions  {msg}";
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

fn show(bar: &ProgressBar, pairs: &BTreeMap<(u32, u32), PairStatus>) {
    let total = |of: fn(&PairStatus) -> u32| pairs.values().map(|pair| u64::from(of(pair))).sum();
    bar.set_length(total(|pair| pair.partitions));
    bar.set_position(total(|pair| pair.compared));
    let differing: u64 = total(|pair| pair.differing);
    bar.set_message(if differing > 0 { format!("{differing} differ") } else { String::new() });
}

fn text(outcome: &Outcome) -> String {
    let pairs = outcome.pairs.values();
    let total = |of: fn(&PairStatus) -> u64| pairs.clone().map(of).sum::<u64>();
    let mut lines = vec![format!(
        "{} compared, {} repaired, {} exchanged",
        counted(total(|pair| pair.compared.into()), "partition"),
        counted(total(|pair| pair.sent + pair.received), "record"),
        size(total(|pair| pair.bytes)),
    )];
    lines.extend(outcome.problems.iter().cloned());
    match outcome.verdict {
        _ if !outcome.problems.is_empty() => {}
        RepairVerdict::InSync => lines.push("all replicas are in sync".to_owned()),
        _ => lines.push("no two nodes share an eventual keyspace".to_owned()),
    }
    lines.join("\n")
}

fn document(outcome: &Outcome) -> Value {
    let pair = |(&(one, other), pair): (&(u32, u32), &PairStatus)| {
        json!({
            "nodes": [one, other],
            "partitions": pair.partitions,
            "compared": pair.compared,
            "differing": pair.differing,
            "sent": pair.sent,
            "received": pair.received,
            "bytes": pair.bytes,
        })
    };
    json!({
        "pairs": outcome.pairs.iter().map(pair).collect::<Vec<_>>(),
        "problems": outcome.problems,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repair::pairs::tests::{node, peer};
    use kvorum_client::PeerRepair;

    fn compared(id: u32, compared: u32, differing: u32) -> PeerRepair {
        PeerRepair { compared, sent: 5, received: 2, bytes: 2048, ..peer(id, differing, 1) }
    }

    fn told(compared_two: PeerRepair) -> BTreeMap<(u32, u32), PairStatus> {
        pairs(&[node(1, Some(vec![compared_two, compared(3, 0, 0)]))])
    }

    #[test]
    fn finishes_when_all_comparable_replicas_match() {
        assert!(is_over(&told(compared(2, 256, 0)), &[3]));
        assert!(!is_over(&told(compared(2, 256, 0)), &[]), "node 3 is still being compared");
        assert!(!is_over(&told(compared(2, 255, 0)), &[3]));
        assert!(!is_over(&told(compared(2, 256, 1)), &[3]));
    }

    #[test]
    fn what_is_left_to_do_is_told() {
        assert_eq!(
            problems(&told(compared(2, 256, 4)), &[3]),
            [
                "node 3 does not answer: nothing was compared with it",
                "4 of 256 partitions of the nodes 1 and 2 still differ; the nodes go on: kvorum \
                 repair status",
            ]
        );
        let of_three = problems(&told(compared(2, 256, 0)), &[]);
        assert!(
            of_three[0].starts_with("256 of 256 partitions of the nodes 1 and 3 have not been")
        );
    }

    #[test]
    fn nothing_compared_is_not_called_in_sync() {
        let pairs =
            pairs(&[node(1, Some(vec![PeerRepair { partitions: 0, ..compared(2, 0, 0) }]))]);
        let outcome = Outcome { verdict: verdict(&pairs, &[]), pairs, problems: Vec::new() };
        assert!(text(&outcome).ends_with("\nno two nodes share an eventual keyspace"));
    }

    #[test]
    fn figures_count_from_the_beginning_of_the_run() {
        let mut pairs = told(compared(2, 256, 0));
        let earlier = PeerRepair { sent: 1, received: 2, bytes: 1024, ..peer(2, 0, 1) };
        subtract(&mut pairs, &told(earlier));
        pairs.remove(&(1, 3));
        let outcome = Outcome { verdict: verdict(&pairs, &[]), pairs, problems: Vec::new() };
        let expected = "256 partitions compared, 4 records repaired, 1.0 KiB \
                        exchanged\nall replicas are in sync";
        assert_eq!(text(&outcome), expected);
        assert_eq!(document(&outcome)["pairs"][0]["sent"], json!(4));
    }
}
