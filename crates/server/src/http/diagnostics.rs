//! `/v1/cluster/activity` and `/v1/cluster/log`, which gather the reports of all nodes and gateways.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures::{StreamExt, stream};
use kvorum_auth::Privilege;
use kvorum_core::{Error, Outcome};
use kvorum_node::{LogFilter, MemberState, NodeStatus, ReportKind};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use super::activity::{activity, log, log_doc, log_filter};
use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body;
use super::problem::Problem;
use super::uri::Query;
use kvorum_api::data::Data;

const PEER_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_PEERS: usize = 32;
/// The most log lines of all members together.
const MAX_LINES: usize = 10_000;

pub fn routes(api: Api) -> Api {
    let json = "application/json";
    let activity = Doc::new("Hot keys and slow requests of every node and gateway.")
        .answers::<Reports<body::Activity>>(json);
    let log = log_doc("The last log lines of every node and gateway, in pages of at most 10000.")
        .query("after", "Only lines after these numbers, by node id, such as 1:20,2:31.")
        .answers::<Reports<body::Log>>(json);
    api.route(Verb::Get, "/v1/cluster/activity", Privilege::Insight, show_activity, &activity)
        .route(Verb::Get, "/v1/cluster/log", Privilege::Insight, read_log, &log)
}

/// One entry per node and gateway. A gateway does not know the other gateways.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Cluster{T}")]
struct Reports<T> {
    nodes: Vec<NodeReport<T>>,
}

/// The report of one node or gateway, or why there is none.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Node{T}", bound = "T: JsonSchema")]
struct NodeReport<T> {
    error: Option<String>,
    id: u32,
    name: String,
    #[schemars(with = "Option<T>")]
    report: Option<Value>,
    #[serde(skip)]
    schema: PhantomData<T>,
}

async fn show_activity(
    State(app): State<App>,
    Caller(identity): Caller,
    query: Query,
) -> Result<Json<Reports<body::Activity>>, Problem> {
    query.only(&[])?;
    let request = |member| (member, ReportKind::Activity(identity.clone()));
    let requests = members(app.data()).into_iter().map(request).collect();
    Ok(Json(gather(app.data(), requests, |report| report).await))
}

async fn read_log(
    State(app): State<App>,
    query: Query,
) -> Result<Json<Reports<body::Log>>, Problem> {
    let filter = log_filter(&query)?;
    let cursors = parse_cursors(&query.text("after")?.unwrap_or_default())?;
    let members = members(app.data());
    let page = (MAX_LINES / members.len().max(1)).max(1);
    let request = |member: NodeStatus| {
        let after = cursors.get(&member.id.get()).copied().unwrap_or_default();
        (member, ReportKind::Log(LogFilter { after, ..filter.clone() }))
    };
    let requests = members.into_iter().map(request).collect();
    Ok(Json(gather(app.data(), requests, |report| first_page(report, page)).await))
}

/// Keeps the oldest lines of a log report and moves its cursor back to the last of them.
fn first_page(mut report: Value, length: usize) -> Value {
    if let Some(fields) = report.as_object_mut()
        && let Some(Value::Array(lines)) = fields.get_mut("lines")
        && lines.len() > length
    {
        lines.truncate(length);
        let newest = json!(lines.last().and_then(|line| line.get("number")));
        fields.insert("newest".to_owned(), newest);
        fields.insert("more".to_owned(), true.into());
    }
    report
}

fn parse_cursors(text: &str) -> Outcome<BTreeMap<u32, u64>> {
    let parse = |pair: &str| {
        let (node, line) = pair.split_once(':')?;
        Some((node.parse().ok()?, line.parse().ok()?))
    };
    let cursors: Option<_> = text.split_terminator(',').map(parse).collect();
    cursors.ok_or_else(|| Error::invalid("after is a list of NODE:LINE, such as 1:20,2:31"))
}

fn members(data: &Data) -> Vec<NodeStatus> {
    let status = data.status();
    let mut members: Vec<_> = status.nodes.iter().chain(&status.gateways).cloned().collect();
    // A node that waits for its seeds lists nobody yet, and its log says why.
    if members.iter().all(|member| member.id != status.id) {
        members.push(NodeStatus {
            id: status.id,
            name: "this node".to_owned(),
            advertised: Default::default(),
            up: true,
            standing: MemberState::Alive,
            pulse: None,
            heartbeat: 0,
            last_seen_s: 0,
            leads: Vec::new(),
            waiting: Default::default(),
        });
    }
    members
}

async fn gather<T>(
    data: &Data,
    requests: Vec<(NodeStatus, ReportKind)>,
    trim: impl Fn(Value) -> Value + Copy + Send + Sync,
) -> Reports<T> {
    let reports = stream::iter(requests).map(|(member, kind)| async move {
        let fetched = tokio::time::timeout(PEER_TIMEOUT, fetch(data, &member, kind)).await;
        let (report, error) = match fetched {
            Ok(Ok(report)) => (Some(trim(report)), None),
            Ok(Err(error)) => (None, Some(error)),
            Err(_) => (None, Some(format!("it did not respond within {PEER_TIMEOUT:?}"))),
        };
        NodeReport { error, id: member.id.get(), name: member.name, report, schema: PhantomData }
    });
    let mut nodes: Vec<_> = reports.buffer_unordered(CONCURRENT_PEERS).collect().await;
    nodes.sort_by_key(|node| node.id);
    Reports { nodes }
}

/// This node's own report.
pub fn local_report(data: &Data, kind: &ReportKind) -> Value {
    match kind {
        ReportKind::Activity(identity) => json!(activity(data, identity)),
        ReportKind::Log(filter) => json!(log(filter)),
        ReportKind::CrossSlot(keyspace) => json!(data.cross_slot_usage(*keyspace)),
    }
}

async fn fetch(data: &Data, member: &NodeStatus, kind: ReportKind) -> Result<Value, String> {
    if member.id == data.status().id {
        return Ok(local_report(data, &kind));
    }
    if !member.up || member.standing != MemberState::Alive {
        return Err("it is unreachable".to_owned());
    }
    // It would take the call for a failed login.
    if member.advertised.build.is_empty() {
        return Err("it runs a release before 0.2.0".to_owned());
    }
    let report = data.fetch_report(member, kind).await?;
    serde_json::from_str(&report).map_err(|error| format!("its report is malformed: {error}"))
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::super::tests::page;
    use super::*;
    use kvorum_api::log_tail::{TAIL, TailLayer};

    #[tokio::test]
    async fn missing_reports_are_explained_per_node() {
        let page = page();
        page.memory.change_status(|status| {
            status.nodes[1].advertised.build.clear();
            status.nodes[2].standing = MemberState::Down;
        });
        let nodes = &page.get("/v1/cluster/activity").await.json()["nodes"];
        assert_eq!(nodes[0]["report"], page.get("/v1/activity").await.json());
        assert_eq!(nodes[1]["error"], "it runs a release before 0.2.0");
        assert_eq!(nodes[2]["error"], "it is unreachable");
    }

    #[tokio::test]
    async fn log_of_a_large_cluster_is_paged_and_reports_gaps() {
        let _guard =
            tracing::subscriber::set_default(tracing_subscriber::registry().with(TailLayer(&TAIL)));
        let write = |count| (0..count).for_each(|number| tracing::warn!("paged {number}"));
        write(250);
        let page = page();
        page.memory.change_status(|status| {
            status.nodes.resize(100, status.nodes[2].clone());
        });
        let mut after = json!(0);
        for (numbers, more) in [(0..100, true), (100..200, true), (200..250, false)] {
            let path = format!("/v1/cluster/log?text=paged&limit=1000&after=1:{after}");
            let report = &page.get(&path).await.json()["nodes"][0]["report"];
            let texts: Value = report["lines"]
                .as_array()
                .unwrap()
                .iter()
                .map(|line| line["text"].clone())
                .collect();
            assert_eq!(texts, numbers.map(|number| format!("paged {number}")).collect::<Value>());
            assert_eq!(report["more"], more);
            assert_eq!(report["gap"], false);
            after = report["newest"].clone();
        }
        let log = page.get("/v1/log?limit=1000").await.json();
        assert_eq!(log["started_ms"], log["lines"][0]["at_ms"]);
        for (added, limit, gap) in [(5, 5, false), (1, 5, true), (1000, 1000, true)] {
            write(added);
            let path = format!("/v1/cluster/log?text=paged&limit={limit}&after=1:{after}");
            assert_eq!(page.get(&path).await.json()["nodes"][0]["report"]["gap"], gap);
        }
    }

    #[test]
    fn cursors_are_pairs_of_numbers() {
        assert_eq!(parse_cursors(""), Ok([].into()));
        assert_eq!(parse_cursors("1:20,2:31"), Ok([(1, 20), (2, 31)].into()));
        for wrong in ["5", "1:", "a:1", "1:-1", ",1:1"] {
            assert!(parse_cursors(wrong).is_err(), "{wrong}");
        }
    }
}
