//! The dashboard routes of a3.store: metrics summary, resources and pod lifecycle.
//!
//! Its gateway queried Prometheus and Kubernetes. Here counters come from the answering node, and
//! data about other nodes from their health reports.

use axum::Json;
use axum::extract::State;
use kvorum_node::{Load, MemberState, NodeStatus};
use serde_json::{Map, Value, json};

use super::super::api::{Api, Doc, Verb};
use super::super::app::App;

/// The methods of its gRPC service.
const METHODS: [&str; 3] = ["Put", "Get", "Replicate"];

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::Metrics;
    let summary = Doc::new("Counters of this node since its start (a3.store).");
    let resources = Doc::new("Cores and bytes of memory in use, by node (a3.store).");
    let lifecycle = Doc::new("Which nodes run, and how often they were restarted (a3.store).");
    api.route(Verb::Get, "/api/metrics/summary", Metrics, metrics_summary, &summary)
        .route(Verb::Get, "/api/nodes/resources", Metrics, node_resources, &resources)
        .route(Verb::Get, "/api/cluster/pod-lifecycle", Metrics, pod_lifecycle, &lifecycle)
}

async fn metrics_summary(State(app): State<App>) -> Json<Value> {
    let status = app.data().status();
    let up = status.nodes.iter().filter(|node| node.standing == MemberState::Alive).count();
    let text = app.metrics().render();
    let total = |name: &str, label: &str| total(&text, name, label);
    let count = |name: &str, label: &str| total(name, label) as u64;
    let by_method = |name: &str| {
        let of =
            |method: &str| (method.to_owned(), json!(count(name, &format!("method=\"{method}\""))));
        METHODS.into_iter().map(of).collect::<Map<String, Value>>()
    };
    let answered = total("kv_grpc_latency_seconds_count", "").max(1.0);
    Json(json!({
        "nodes_up": up,
        "nodes_total": status.nodes.len(),
        "http_requests_total": count("kv_http_requests_total", ""),
        "http_get_requests": count("kv_http_requests_total", "method=\"GET\""),
        "http_put_requests": count("kv_http_requests_total", "method=\"PUT\""),
        "grpc_requests_total": count("kv_grpc_requests_total", ""),
        "grpc_requests_by_method": by_method("kv_grpc_requests_total"),
        "grpc_errors_total": count("kv_grpc_errors_total", ""),
        "grpc_errors_by_method": by_method("kv_grpc_errors_total"),
        "grpc_latency_avg": total("kv_grpc_latency_seconds_sum", "") / answered,
        "replication_attempts_total": count("kv_replication_attempts_total", ""),
        "replication_failures_total": count("kv_replication_failures_total", ""),
        "anti_entropy_runs_total": count("kv_anti_entropy_runs_total", ""),
        "anti_entropy_repaired_total": count("kv_anti_entropy_keys_repaired_total", ""),
    }))
}

/// The sum of all series of a metric whose labels contain `label`.
fn total(text: &str, name: &str, label: &str) -> f64 {
    let series = text.lines().filter_map(|line| line.strip_prefix(name));
    let ours = series.filter(|rest| rest.starts_with(['{', ' ']) && rest.contains(label));
    ours.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

async fn node_resources(State(app): State<App>) -> Json<Value> {
    let status = app.data().status();
    let list = |value: fn(&Load) -> Value| {
        let nodes = status.nodes.iter().filter(|node| node.standing != MemberState::Down);
        let told = nodes.filter_map(|node| Some((&node.name, &node.pulse.as_ref()?.load)));
        told.map(|(name, load)| json!({ "pod": name, "value": value(load) })).collect::<Vec<_>>()
    };
    Json(json!({
        "cpu": list(|load| json!(load.cpu_percent as f64 / 100.0)),
        "memory": list(|load| json!(load.memory_bytes)),
    }))
}

async fn pod_lifecycle(State(app): State<App>) -> Json<Value> {
    let pod = |node: &NodeStatus| {
        let runs = node.standing == MemberState::Alive;
        let starts = node.pulse.as_ref().map_or(0, |pulse| pulse.load.starts);
        json!({
            "pod": node.name,
            "running": runs,
            "restarts": starts.saturating_sub(1),
            "phase": if runs { "Running" } else { "Unknown" },
        })
    };
    Json(app.data().status().nodes.iter().map(pod).collect())
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use super::super::super::testing::Page;
    use super::*;

    #[test]
    fn series_are_added_up_by_their_labels() {
        let text = "# HELP a b\na{method=\"Put\"} 2\na{method=\"Get\"} 3\nab 9\na 1\n";
        assert!((total(text, "a", "") - 6.0).abs() < f64::EPSILON);
        assert!((total(text, "a", "method=\"Get\"") - 3.0).abs() < f64::EPSILON);
    }

    #[tokio::test]
    async fn reports_node_resources_and_lifecycle() {
        let page = Page::new();
        let load = Load { cpu_percent: 150, memory_bytes: 7, starts: 3, ..Load::default() };
        page.memory.change_status(|status| {
            status.nodes[0].pulse.get_or_insert_default().load = load;
            status.nodes[1].pulse = None;
            status.nodes[2].standing = MemberState::Down;
        });
        let resources = page.get("/api/nodes/resources").await.json();
        let expected = json!({
            "cpu": [{ "pod": "node-1", "value": 1.5 }],
            "memory": [{ "pod": "node-1", "value": 7 }],
        });
        assert_eq!(resources, expected);
        let pods = page.get("/api/cluster/pod-lifecycle").await.json();
        let first = json!({ "pod": "node-1", "running": true, "restarts": 2, "phase": "Running" });
        assert_eq!((&pods[0], &pods[2]["running"]), (&first, &json!(false)));
        let summary = page.get("/api/metrics/summary").await;
        assert_eq!(summary.status, StatusCode::OK);
        let summary = summary.json();
        assert_eq!((&summary["nodes_up"], &summary["nodes_total"]), (&json!(2), &json!(3)));
        assert!(summary["grpc_requests_by_method"]["Replicate"].is_u64(), "{summary}");
    }
}
