//! `kvorum status`: cluster health, one sentence per problem.

mod gateways;
pub mod partitions;
mod table;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use clap::Args;
use kvorum_client::{Client, Error, NodeInfo, NodeStatus, PartitionHealth, Waiting};
use kvorum_server::diagnosis::{self, NodeObservation, Problem};
use serde_json::json;

use crate::advice::advised;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, size};
use crate::target::Target;
use crate::{cluster, nodes};

/// From this time before its end on, a certificate is worth a sentence.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 86_400);

/// Options of `kvorum status`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum status
  kvorum status --endpoint 10.0.0.1:50051 --output json

Exit code 0 if every node is up and serves, 3 otherwise. Drained and evicted nodes may be down.")]
pub struct Options {
    #[command(flatten)]
    target: Target,
}

/// A node as it appears in a table.
pub struct Row {
    /// What the node that was asked says of it.
    pub node: NodeInfo,
    /// What it says of itself; nothing if it did not answer.
    pub status: Option<NodeStatus>,
    /// Its view of the cluster's partitions.
    pub partitions: Option<PartitionHealth>,
    /// Whether it is out of service and has no replica left.
    pub vacant: bool,
    /// Whether it has no cluster secret in common with the node that was asked.
    pub other_secret: bool,
    /// Whether it waits because a peer speaks another version of the peer protocol.
    pub protocol_mismatch: bool,
}

impl Row {
    /// A row without partition counts.
    #[must_use]
    pub const fn new(node: NodeInfo, status: Option<NodeStatus>) -> Row {
        Row {
            node,
            status,
            partitions: None,
            vacant: false,
            other_secret: false,
            protocol_mismatch: false,
        }
    }

    /// How it is, in a word.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match &self.status {
            // A node that has died may still be alive in its peers' eyes for a second.
            None if self.node.state == "suspect" || self.node.state == "alive" => "suspect",
            None => "down",
            Some(status) if !status.serving => "waiting",
            Some(status) if status.rebuilding_partitions > 0 => "rebuilding",
            Some(_) => "up",
        }
    }
}

/// Runs `kvorum status`.
///
/// # Errors
/// If no node answers.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let rows = runtime.block_on(ask_all(&client)).map_err(Failure::from)?;
    let gateways = runtime.block_on(gateways::all(&client)).map_err(Failure::from)?;
    let problems = problems(&rows);
    // A node that waits for its peers has no metadata yet; its row says so.
    let cluster = runtime.block_on(nodes::cluster_status(&client));
    match options.target.output {
        Format::Text => {
            output::line(&format!("{}\n", table::text(&rows, cluster.as_ref())))?;
            output::line(&(text(&rows, &problems) + &gateways::text(&gateways)))?;
            if let Some(status) = &cluster {
                output::line(&format!("\n{}", cluster::text::heading(status)))?;
                output::line(&cluster::text::progress(status))?;
            }
        }
        Format::Json => {
            let mut document = document(&rows, &problems);
            if let Some(fields) = document.as_object_mut() {
                fields.insert("gateways".to_owned(), gateways::document(&gateways));
                fields.insert("cluster".to_owned(), json!(cluster));
                if let Some(advice) = cluster.as_ref().and_then(|status| status.advice.first())
                    && let Some(field) = fields.get_mut("advice").filter(|field| field.is_null())
                {
                    *field = json!(advice);
                }
            }
            output::json(&document)?;
        }
    }
    Ok(if problems.is_empty() { Exit::Ok } else { Exit::Unavailable })
}

/// Asks any node who is there, and then each of them how it is.
///
/// # Errors
/// If no node answers.
pub async fn ask_all(client: &Client) -> Result<Vec<Row>, Error> {
    let members = nodes::cluster_status(client).await.unwrap_or_default().nodes;
    let answers = nodes::ask_each(client, |own| async move {
        let (status, partitions) = own.health().await?;
        let protocol_mismatch = !status.serving && own.has_protocol_mismatch().await?;
        Ok((status, partitions, protocol_mismatch))
    })
    .await?;
    // A node that fails to answer this shows as a problem in its own row.
    let with_other_secret = client.nodes_with_other_secret().await.unwrap_or_default();
    let mut rows = Vec::new();
    for (node, answer) in answers {
        let vacant = members.iter().any(|member| member.id == node.id && member.vacant);
        let other_secret = with_other_secret.contains(&node.id);
        // Another node may have taken over the address.
        rows.push(match answer.filter(|(status, ..)| status.id == node.id) {
            Some((status, partitions, protocol_mismatch)) => Row {
                node,
                status: Some(status),
                partitions,
                vacant,
                other_secret,
                protocol_mismatch,
            },
            None => Row { vacant, ..Row::new(node, None) },
        });
    }
    Ok(rows)
}

/// What is wrong, as the admin UI says it too.
#[must_use]
pub fn problems(rows: &[Row]) -> Vec<Problem> {
    diagnosis::problems(&observations(rows))
}

/// The health of the cluster in a sentence, as the admin UI says it too.
#[must_use]
pub fn verdict(rows: &[Row]) -> String {
    let unavailable = partitions::best_view(rows).map_or(0, |view| view.unavailable);
    diagnosis::verdict(&observations(rows), unavailable).1
}

fn observations(rows: &[Row]) -> Vec<NodeObservation> {
    let patient =
        |Row { node, status, partitions, vacant, other_secret, protocol_mismatch }: &Row| {
            let health = partitions.clone().unwrap_or_default();
            let pulse = node.pulse.unwrap_or_default();
            let idle = status.as_ref().filter(|status| !status.serving);
            NodeObservation {
                id: node.id,
                grpc: node.grpc.clone(),
                start_command: node.start_command.clone(),
                state: node.state.clone(),
                connected: node.up,
                other_secret: *other_secret,
                vacant: *vacant,
                answers: status.is_some(),
                by_gossip: false,
                awaited: false,
                idle: idle.map(|status| status.detail.clone()),
                protocol_mismatch: *protocol_mismatch,
                rebuilding: status.as_ref().map_or(0, |status| status.rebuilding_partitions.into()),
                stalled: health.stalled_nodes.contains(&node.id),
                unrecoverable: health.unrecoverable_nodes.contains(&node.id),
                disk_full: pulse.disk_full,
                disk_slow: pulse.disk_slow,
                disk_limit_bytes: pulse.disk_limit_bytes,
                index_limit_bytes: pulse.index_full.then_some(pulse.index_limit_bytes),
                clock_ahead_ms: pulse.clock_ahead_ms,
            }
        };
    rows.iter().map(patient).collect()
}

/// A problem, and below it what to do about it.
#[must_use]
pub fn told(Problem { sentence, advice, command, .. }: &Problem) -> String {
    advised(sentence, advice, command)
}

/// What waits for nodes that have missed writes: it goes away by itself once they are up.
fn waiting(rows: &[Row]) -> Vec<String> {
    let told = rows.iter().filter_map(|row| Some((row.node.id, row.status.as_ref()?)));
    let each =
        told.flat_map(|(id, status)| status.waiting.iter().map(move |waiting| (id, waiting)));
    let sentence = |(id, Waiting { node_id: node, keys, bytes, dirty_slots }): (u32, &Waiting)| {
        let dirty = match dirty_slots {
            0 => String::new(),
            slots => format!(", and {slots} slots are to be compared with it"),
        };
        format!("{keys} hints ({}) wait on node {id} for node {node}{dirty}", size(*bytes))
    };
    each.map(sentence).collect()
}

/// Certificates that end soon: nobody accepts a node whose certificate has expired.
fn expiring(rows: &[Row], now: SystemTime) -> Vec<String> {
    let told = rows.iter().filter_map(|row| {
        let until = row.status.as_ref()?.certificate_until?;
        Some((row.node.id, until.duration_since(now).unwrap_or_default()))
    });
    let soon = told.filter(|(_, left)| *left < EXPIRES_SOON);
    let sentence = |(id, left): (u32, Duration)| match left.as_secs() / 86_400 {
        0 if left.is_zero() => format!("the certificate of node {id} has expired"),
        days => format!(
            "the certificate of node {id} expires in {days} days: renew it with `kvorum cert issue`"
        ),
    };
    soon.map(sentence).collect()
}

/// What would make the cluster better although nothing is wrong with it.
fn advice(rows: &[Row]) -> Option<&'static str> {
    let statuses = rows.iter().filter_map(|row| row.status.as_ref());
    let replicas = statuses.map(|status| status.replication_factor).max();
    (replicas == Some(2)).then_some("with 2 replicas a quorum tolerates no failure; 3 are better")
}

/// The lines below the node table.
fn text(rows: &[Row], problems: &[Problem]) -> String {
    let mut lines = Vec::new();
    lines.extend(partitions::summary(rows));
    if problems.is_empty() {
        lines.push(verdict(rows));
    }
    lines.extend(problems.iter().map(told));
    lines.extend(waiting(rows));
    lines.extend(expiring(rows, SystemTime::now()));
    lines.extend(advice(rows).map(str::to_owned));
    lines.join("\n")
}

fn document(rows: &[Row], problems: &[Problem]) -> serde_json::Value {
    let sentences: Vec<&str> = problems.iter().map(|problem| problem.sentence.as_str()).collect();
    let remedy = |problem: &Problem| {
        let Problem { node, advice, command, .. } = problem;
        json!({"node": node, "advice": advice, "command": command})
    };
    let remedies: Vec<_> = problems.iter().map(remedy).collect();
    let node = |Row { node, status, .. }: &Row| {
        json!({
            "id": node.id,
            "name": node.name,
            "resp": node.resp,
            "grpc": node.grpc,
            "http": node.http,
            "connected": node.up,
            "state": node.state,
            "last_seen_s": node.last_seen_s,
            "status": status.as_ref().map(|s| json!({
                "serving": s.serving,
                "detail": s.detail,
                "rebuilding_partitions": s.rebuilding_partitions,
                "replication_factor": s.replication_factor,
                "started_s": s.started_s,
                "keys": s.keys,
                "disk_bytes": s.disk_bytes,
                "engine": s.engine,
                "index_bytes": s.index_bytes,
                "index_limit_bytes": s.index_limit_bytes,
                "build": s.build,
                "hints": s.waiting.iter().map(hints).collect::<Vec<_>>(),
                "leads": s.leads.iter().cloned().collect::<BTreeMap<String, u32>>(),
            })),
        })
    };
    let nodes: Vec<_> = rows.iter().map(node).collect();
    json!({
        "nodes": nodes,
        "partitions": partitions::document(rows),
        "problems": sentences,
        "remedies": remedies,
        "advice": advice(rows),
        "expiring": expiring(rows, SystemTime::now()),
    })
}

fn hints(waiting: &Waiting) -> serde_json::Value {
    let Waiting { node_id: node, keys, bytes, dirty_slots } = waiting;
    json!({"node": node, "keys": keys, "bytes": bytes, "dirty_slots": dirty_slots})
}

#[cfg(test)]
mod tests {
    use kvorum_client::{ClusterStatus, Member};

    use super::*;

    fn row(id: u32, status: Option<NodeStatus>) -> Row {
        let node = NodeInfo {
            id,
            name: format!("node-{id}"),
            resp: "127.0.0.1:6379".to_owned(),
            grpc: "127.0.0.1:50051".to_owned(),
            http: "127.0.0.1:8001".to_owned(),
            up: true,
            state: "alive".to_owned(),
            last_seen_s: 0,
            pulse: None,
            start_command: String::new(),
        };
        Row::new(node, status)
    }

    fn serving() -> NodeStatus {
        NodeStatus {
            id: 1,
            serving: true,
            detail: String::new(),
            rebuilding_partitions: 0,
            replication_factor: 3,
            started_s: 0,
            keys: 5,
            disk_bytes: 64 << 20,
            engine: "log".to_owned(),
            index_bytes: 1536,
            index_limit_bytes: 1 << 30,
            build: "1.2.3+1a2b3c4".to_owned(),
            leads: vec![("default".to_owned(), 21), ("other".to_owned(), 0)],
            waiting: Vec::new(),
            certificate_until: None,
        }
    }

    #[test]
    fn warns_two_weeks_before_certificate_expiry() {
        let now = SystemTime::UNIX_EPOCH + 100 * EXPIRES_SOON;
        let said = |until| {
            let status = NodeStatus { certificate_until: Some(until), ..serving() };
            expiring(&[row(2, Some(status))], now).pop().unwrap_or_default()
        };
        assert_eq!(said(now + EXPIRES_SOON), "");
        assert!(said(now + EXPIRES_SOON / 2).contains("node 2 expires in 7 days"));
        assert!(said(now - EXPIRES_SOON).contains("node 2 has expired"));
    }

    #[test]
    fn every_problem_is_one_sentence() {
        let waiting =
            NodeStatus { serving: false, detail: "waiting for node 2".to_owned(), ..serving() };
        let mut rows =
            [row(1, Some(serving())), row(2, None), row(4, Some(serving())), row(3, Some(waiting))];
        rows[1].node.state = "down".to_owned();
        rows[2].node.state = "suspect".to_owned();
        let expected = [
            "node 2 does not answer at 127.0.0.1:50051 (down)",
            "node 4 answers, but is suspect according to the node that was asked",
            "node 3 does not serve: waiting for node 2",
        ];
        let found = problems(&rows);
        let sentences: Vec<&str> = found.iter().map(|one| one.sentence.as_str()).collect();
        assert_eq!(sentences, expected);
        assert!(
            text(&rows, &found).contains("(down)\n  start it again"),
            "{}",
            text(&rows, &found)
        );
        assert!(problems(&[row(1, Some(serving()))]).is_empty());
    }

    #[test]
    fn pending_hints_are_shown_but_not_problems() {
        let waiting = vec![Waiting { node_id: 2, keys: 7, bytes: 2048, dirty_slots: 3 }];
        let rows = [row(1, Some(NodeStatus { waiting, ..serving() }))];
        assert_eq!(problems(&rows), []);
        let sentence =
            "7 hints (2.0 KiB) wait on node 1 for node 2, and 3 slots are to be compared";
        assert!(text(&rows, &[]).contains(sentence), "{}", text(&rows, &[]));
        assert_eq!(document(&rows, &[])["nodes"][0]["status"]["hints"][0]["keys"], 7);
    }

    #[test]
    fn what_a_node_leads_is_shown_by_keyspace() {
        let eventual = NodeStatus { leads: Vec::new(), ..serving() };
        assert!(table::text(&[row(1, Some(eventual))], None).ends_with("1.5 KiB  -"));
        let rows = [row(1, Some(serving())), row(2, None)];
        assert!(table::text(&rows, None).contains("1.5 KiB  default 21, other 0\n"));
        assert_eq!(document(&rows, &[])["nodes"][0]["status"]["leads"]["default"], 21);
    }

    #[test]
    fn one_table_shows_version_and_membership() {
        let mut cluster = ClusterStatus::default();
        cluster.leader = Some(1);
        for (id, state, replicas) in [(1, "active", 7), (2, "draining", 0)] {
            let mut member = Member::default();
            member.id = id;
            member.state = state.to_owned();
            member.zone = format!("z{id}");
            member.replicas = replicas;
            member.vacant = replicas == 0;
            cluster.nodes.push(member);
        }
        let text = table::text(&[row(1, Some(serving())), row(2, None)], Some(&cluster));
        let lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        let expected = [
            "node name grpc state version zone metadata replicas keys disk index leads",
            "1 node-1 127.0.0.1:50051 up 1.2.3+1a2b3c4 z1 leader 7 5 64.0 MiB 1.5 KiB default 21, other 0",
            "2 node-2 127.0.0.1:50051 suspect, drained - z2 - 0 - - - -",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn partition_counts_come_from_best_connected_node() {
        let view = |unavailable, quorum_lost| {
            let mut health = PartitionHealth::default();
            (health.total, health.under_replicated) = (16, 16);
            (health.unavailable, health.quorum_lost) = (unavailable, quorum_lost);
            Row { partitions: Some(health), ..row(1, Some(serving())) }
        };
        let cut_off = text(&[view(16, 0), view(0, 0), row(3, None)], &[]);
        assert!(cut_off.contains("16 partitions: 0 unavailable, 16 under-replicated\n"));
        assert!(text(&[view(16, 0), view(16, 12)], &[]).contains(", 12 lost their quorum\n"));
    }

    #[test]
    fn two_replicas_are_advised_against() {
        let two = NodeStatus { replication_factor: 2, ..serving() };
        let rows = [row(1, Some(two))];
        assert!(advice(&rows).is_some());
        assert!(problems(&rows).is_empty());
        assert_eq!(advice(&[row(1, Some(serving()))]), None);
    }
}
