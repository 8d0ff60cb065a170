//! Observability routes: `/v1/problems`, `/v1/history`, `/v1/activity`, `/v1/log`.

use axum::Json;
use axum::extract::State;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvorum_api::diagnosis;
use kvorum_core::{Error, Identity, KeyspaceId, Outcome, Verbs};
use kvorum_node::{BigKey, HotKey, LogFilter, SlowCommand, SlowRequest};
use tracing::Level;

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body;
use super::problem::Problem;
use super::text;
use super::uri::Query;
use kvorum_api::data::Data;
use kvorum_api::history::{Load, Resolution};
use kvorum_api::log_tail::{LINES, Line, TAIL};

/// How many lines of the log are answered unless the client says otherwise, and at most.
const DEFAULT_LINES: u64 = 200;
const MAX_LINES: u64 = 1000;
const MAX_SLOW_COMMANDS: usize = 128;

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::{Insight, User};
    let json = "application/json";
    let problems =
        Doc::new("Cluster problems, as this node sees them.").answers::<body::Problems>(json);
    let history = Doc::new("The recent load of the nodes, since this node started.")
        .query("resolution", "2s (the default) for ten minutes, or 1m for 24 hours.")
        .query("after", "Only samples after this time, in milliseconds since 1970.")
        .answers::<body::History>(json);
    let activity =
        Doc::new("Hot keys and slow requests of this node.").answers::<body::Activity>(json);
    let log = log_doc("The last lines of this node's log.")
        .query("after", "Only lines after this number.")
        .answers::<body::Log>(json);
    api.route(Verb::Get, "/v1/problems", User, list_problems, &problems)
        .route(Verb::Get, "/v1/history", User, show_history, &history)
        .route(Verb::Get, "/v1/activity", Insight, show_activity, &activity)
        .route(Verb::Get, "/v1/log", Insight, read_log, &log)
}

/// Documents the parameters of [`log_filter`].
pub fn log_doc(summary: &'static str) -> Doc {
    Doc::new(summary)
        .query("level", "The minimum level: error, warn, info, debug or trace.")
        .query("text", "Only lines that contain this.")
        .query("limit", "How many lines at most, the newest: 1 to 1000, 200 when absent.")
}

async fn list_problems(State(app): State<App>, Caller(identity): Caller) -> Json<body::Problems> {
    let status = app.data().status();
    let nodes = app.data().observations(&identity);
    let partitions = app.data().partition_health();
    let unavailable = partitions.as_ref().map_or(0, |partitions| partitions.unavailable);
    let (health, sentence) = diagnosis::verdict(&nodes, unavailable);
    let problems = diagnosis::problems(&nodes)
        .into_iter()
        .map(|problem| body::Finding {
            node: problem.node,
            sentence: problem.sentence,
            advice: problem.advice,
            command: problem.command,
        })
        .collect();
    Json(body::Problems {
        node: status.id.get(),
        build: env!("CARGO_PKG_VERSION"),
        last_backup_ms: app
            .data()
            .local_state()
            .ok()
            .and_then(|state| state.metadata.last_backup_ms()),
        replication_factor: status.replication_factor,
        problems,
        verdict: body::Verdict { health: health.name(), sentence },
        partitions: partitions.map(|health| body::PartitionHealth {
            total: health.total,
            unavailable: health.unavailable,
            under_replicated: health.under_replicated,
            quorum_lost: health.quorum_lost,
        }),
    })
}

async fn show_history(
    State(app): State<App>,
    query: Query,
) -> Result<Json<body::History>, Problem> {
    query.only(&["after", "resolution"])?;
    let resolution = match query.text("resolution")?.as_deref() {
        None | Some("2s") => Resolution::Seconds,
        Some("1m") => Resolution::Minutes,
        Some(other) => {
            return Err(Error::invalid(format!("resolution is {other:?}; it is 2s or 1m")).into());
        }
    };
    let samples = app.history().after(resolution, query.number("after")?.unwrap_or_default());
    let sample = |sample: &kvorum_api::history::Sample| {
        let nodes = sample.nodes.iter().map(|(id, one)| (id.to_string(), load(one)));
        body::Sample { at_ms: sample.at_ms, nodes: nodes.collect() }
    };
    let samples = samples.iter().map(|one| sample(one)).collect();
    Ok(Json(body::History { samples }))
}

fn load(load: &Load) -> body::Load {
    body::Load {
        reads: load.reads,
        writes: load.writes,
        failures: load.failures,
        median_us: load.median_us,
        p99_us: load.p99_us,
    }
}

async fn show_activity(State(app): State<App>, Caller(identity): Caller) -> Json<body::Activity> {
    Json(activity(app.data(), &identity))
}

/// This node's activity, with only those keys that the user may list.
pub fn activity(data: &Data, identity: &Identity) -> body::Activity {
    let status = data.status();
    let layout = data.layout().ok();
    let name = |id: KeyspaceId| {
        let keyspace = layout.as_ref().and_then(|layout| layout.keyspace(id));
        keyspace.map(|keyspace| keyspace.name.clone())
    };
    let may_list = |keyspace: KeyspaceId, key: &[u8]| {
        identity.may(&name(keyspace).unwrap_or_default(), key, Verbs::SCAN)
    };
    let hot = |hot: &HotKey| {
        let (key, key_base64) = text::fields(Some(&hot.key));
        body::HotKey { key, key_base64, keyspace: name(hot.keyspace), per_second: hot.per_second }
    };
    let slow = |slow: &SlowRequest| {
        let visible = Some(&slow.key_start).filter(|key| may_list(slow.keyspace, key));
        let (key_start, key_start_base64) = text::fields(visible);
        body::SlowRequest {
            key_start,
            key_start_base64,
            number: slow.number,
            at_ms: slow.at_ms,
            keyspace: name(slow.keyspace),
            kind: slow.kind,
            key_length: slow.key_len,
            took_us: slow.took.as_micros(),
            waited_us: slow.waited.as_micros(),
            error: slow.error,
            client: slow.client.map(|ip| ip.to_string()),
        }
    };
    let big = |big: &BigKey| {
        let (key, key_base64) = text::fields(Some(&big.key));
        body::BigKey { bytes: big.bytes, key, key_base64, keyspace: name(big.keyspace) }
    };
    let (hot_keys, big_keys) = data.top_keys(identity);
    let commands = data.slow_commands(identity, MAX_SLOW_COMMANDS);
    body::Activity {
        big_keys: big_keys.iter().map(big).collect(),
        hot_keys: hot_keys.iter().map(hot).collect(),
        slow: status.activity.slow.iter().map(slow).collect(),
        slow_commands: commands.into_iter().map(slow_command).collect(),
    }
}

fn slow_command(command: SlowCommand) -> body::SlowCommand {
    body::SlowCommand {
        at_ms: command.at_ms,
        client: command.client.to_string(),
        client_name: command.client_name,
        command_base64: command.words.iter().map(|word| STANDARD.encode(word)).collect(),
        keyspace: command.keyspace,
        took_us: command.took_us,
    }
}

async fn read_log(query: Query) -> Result<Json<body::Log>, Problem> {
    let filter = log_filter(&query)?;
    let after = query.number("after")?.unwrap_or_default();
    Ok(Json(log(&LogFilter { after, ..filter })))
}

/// Parses the parameters of a log route, except `after`.
pub fn log_filter(query: &Query) -> Outcome<LogFilter> {
    query.only(&["after", "level", "text", "limit"])?;
    let limit = query.number("limit")?.unwrap_or(DEFAULT_LINES);
    let known = usize::try_from(limit).ok().filter(|_| (1..=MAX_LINES).contains(&limit));
    let wrong =
        || Error::invalid(format!("limit is {limit}; it must be between 1 and {MAX_LINES}"));
    Ok(LogFilter {
        after: 0,
        level: level(query.text("level")?.as_deref())?,
        text: query.text("text")?.unwrap_or_default(),
        limit: known.ok_or_else(wrong)?,
    })
}

/// The tail of this node's log.
pub fn log(filter: &LogFilter) -> body::Log {
    // One line beyond the limit shows whether the limit cuts any.
    let (mut lines, newest) =
        TAIL.read(&LogFilter { limit: filter.limit.saturating_add(1), ..filter.clone() });
    let is_cut = lines.len() > filter.limit;
    if is_cut {
        lines.remove(0);
    }
    let is_overwritten = newest.saturating_sub(filter.after) > LINES as u64;
    let line = |line: &Line| body::LogLine {
        number: line.number,
        at_ms: line.at_ms,
        level: line.level.as_str().to_ascii_lowercase(),
        text: line.text.clone(),
    };
    body::Log {
        gap: filter.after > 0 && (is_cut || is_overwritten),
        lines: lines.iter().map(line).collect(),
        more: false,
        newest,
        started_ms: TAIL.started_ms(),
    }
}

fn level(name: Option<&str>) -> Outcome<Level> {
    let Some(name) = name else { return Ok(Level::TRACE) };
    let known = [Level::ERROR, Level::WARN, Level::INFO, Level::DEBUG, Level::TRACE];
    let found = known.into_iter().find(|level| level.as_str().eq_ignore_ascii_case(name));
    let wrong = || format!("level is {name:?}; it is error, warn, info, debug or trace");
    found.ok_or_else(|| Error::invalid(wrong()))
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use kvorum_node::MemberState;
    use serde_json::json;

    use super::super::tests::page;
    use kvorum_api::backend::memory::WALL_MS;

    #[tokio::test]
    async fn problems_include_suggested_command() {
        let page = page();
        let well = page.get("/v1/problems").await.json();
        assert_eq!((&well["node"], &well["problems"]), (&json!(1), &json!([])));
        page.memory.change_status(|status| {
            for node in &mut status.nodes[1..] {
                node.standing = MemberState::Down;
            }
            status.nodes[2].advertised = kvorum_node::Advertised::default();
        });
        let problems = page.get("/v1/problems").await.json()["problems"].clone();
        assert_eq!(problems.as_array().map(Vec::len), Some(2));
        assert_eq!(problems[0]["sentence"], "node 2 does not answer at 127.0.0.1:50052 (down)");
        assert!(problems[0]["command"].as_str().unwrap().contains("--node-num 2"));
    }

    #[tokio::test]
    async fn reports_binary_hot_keys_and_slow_requests() {
        let page = page();
        let activity = page.get("/v1/activity").await.json();
        let hot = json!({ "keyspace": "default", "key_base64": "/2hvdA==", "per_second": 70 });
        assert_eq!(activity["hot_keys"], json!([hot]));
        let big = json!({ "keyspace": "default", "key": "big", "bytes": 70_000 });
        assert_eq!(activity["big_keys"], json!([big]));
        let slow = json!({
            "number": 3, "at_ms": WALL_MS, "keyspace": "default", "kind": "get", "key_start": "user:",
            "key_length": 400, "took_us": 30_000, "waited_us": 2_000, "error": null,
            "client": "10.0.0.7",
        });
        assert_eq!(activity["slow"], json!([slow]));
    }

    #[tokio::test]
    async fn log_accepts_cursor_and_rejects_invalid_filters() {
        let page = page();
        let log = page.get("/v1/log?level=warn&text=nobody+says+this&after=0&limit=5").await;
        assert_eq!((log.status, &log.json()["lines"]), (StatusCode::OK, &json!([])));
        for wrong in ["level=loud", "limit=0", "limit=1001", "after=x", "lines=3"] {
            let answer = page.get(&format!("/v1/log?{wrong}")).await;
            assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{wrong}");
        }
        assert_eq!(page.get("/v1/history?after=5").await.json(), json!({ "samples": [] }));
        assert_eq!(page.get("/v1/history?resolution=1h").await.status, StatusCode::BAD_REQUEST);
    }
}
