//! Asks a real Prometheus, which watches a real cluster, everything that dashboard and rules ask.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kvorum_e2e::{Node, PortBlock, Process};
use serde_json::Value;

use super::dashboard::ROWS;
use super::lint;
use crate::server;

/// Where the rules lie, below the root of the repository.
const RULES: &str = "deploy/prometheus/rules.yml";
/// Deletions are forgotten after half a minute at the earliest, and one series tells since when.
const PATIENCE: Duration = Duration::from_secs(90);
/// What makes every series appear soon.
const HASTE: [(&str, &str); 3] =
    [("gc_lag", "31"), ("gc_interval", "1"), ("anti_entropy_interval", "1")];

/// A running Prometheus; stopped when dropped.
struct Prometheus {
    port: u16,
    _process: Process,
    _ports: PortBlock,
}

/// Starts a cluster and Prometheus, and waits until every query of the dashboard has an answer and
/// every metric that a rule names is there. Then lints the metrics of the nodes and a gateway.
///
/// # Errors
/// Names the queries and metrics that stay empty, or the node whose metrics promtool rejects.
pub fn check(root: &Path) -> Result<()> {
    let scratch = server::scratch_directory("monitoring")?;
    let checked = check_in(root, &scratch);
    fs::remove_dir_all(&scratch)?;
    checked
}

fn check_in(root: &Path, scratch: &Path) -> Result<()> {
    let mut cluster = server::plan(root, scratch)?.with("showcase", "true").prepare();
    for (name, value) in HASTE {
        cluster.set(name, value);
    }
    cluster.start_all();
    let ports: Vec<u16> = cluster.running().map(|node| node.ports().http).collect();
    let prometheus = Prometheus::start(root, scratch, &ports)?;
    let end = Instant::now() + PATIENCE;
    loop {
        work(cluster.node(1))?;
        let missing = missing(&prometheus)?;
        if missing.is_empty() {
            let queries = ROWS.iter().flat_map(|row| row.panels).map(|panel| panel.queries.len());
            let queries = queries.sum::<usize>();
            writeln!(std::io::stdout(), "monitoring: {queries} queries and all rules find data")?;
            let mut gateway = cluster.gateway(1);
            gateway.start();
            gateway.await_whole();
            work(&gateway)?;
            let http = gateway.ports().http;
            ports.iter().chain([&http]).try_for_each(|port| lint::check(*port, scratch))?;
            writeln!(std::io::stdout(), "monitoring: promtool accepts nodes and gateway")?;
            return Ok(());
        }
        ensure!(Instant::now() < end, "these find nothing:\n{}", missing.join("\n"));
        thread::sleep(Duration::from_millis(500));
    }
}

/// What finds nothing yet.
fn missing(prometheus: &Prometheus) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    for (query, _) in ROWS.iter().flat_map(|row| row.panels).flat_map(|panel| panel.queries) {
        let answer = prometheus.ask(&format!("query?query={}", encoded(query)))?;
        if list(&answer, "/data/result").is_empty() {
            missing.push((*query).to_owned());
        }
    }
    let names = prometheus.ask("label/__name__/values")?;
    let names: BTreeSet<&str> = list(&names, "/data").iter().filter_map(Value::as_str).collect();
    let rules = prometheus.ask("rules")?;
    let groups = list(&rules, "/data/groups");
    ensure!(!groups.is_empty(), "Prometheus has no rules");
    for rule in groups.iter().flat_map(|group| list(group, "/rules")) {
        let text = |field| rule.get(field).and_then(Value::as_str).unwrap_or_default();
        if text("health") != "ok" {
            missing.push(format!("{}: {}", text("name"), text("lastError")));
        }
        let unknown = metrics(text("query")).filter(|name| !names.contains(name));
        missing.extend(unknown.map(|name| format!("{}: {name}", text("name"))));
    }
    Ok(missing)
}

/// The list at a place of an answer; empty if there is none.
fn list<'a>(answer: &'a Value, place: &str) -> &'a [Value] {
    answer.pointer(place).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The names of metrics in a query: all words that begin as ours do.
fn metrics(query: &str) -> impl Iterator<Item = &str> {
    query
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':')
        .filter(|word| ["kv_", "kvorum_", "kvorum:"].iter().any(|ours| word.starts_with(ours)))
}

/// Gives the cluster something to count: writes, reads and deletions in both keyspaces.
fn work(node: &Node) -> Result<()> {
    let mut client = node.resp();
    for database in ["0", "1"] {
        for command in [&["SELECT", database][..], &["SET", "k", "v"], &["GET", "k"], &["DEL", "k"]]
        {
            let answer = client.say(command);
            ensure!(answer.error().is_none(), "{command:?} failed: {answer:?}");
        }
    }
    Ok(())
}

impl Prometheus {
    fn start(root: &Path, scratch: &Path, ports: &[u16]) -> Result<Prometheus> {
        let targets: Vec<String> =
            ports.iter().map(|port| format!("\"127.0.0.1:{port}\"")).collect();
        let rules = fs::canonicalize(root.join(RULES))?;
        let text = format!(
            "global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\n\
             rule_files: [\"{}\"]\n\
             scrape_configs: [{{ job_name: kvorum, static_configs: [{{ targets: [{}] }}] }}]\n",
            rules.display(),
            targets.join(", ")
        );
        let config = scratch.join("prometheus.yml");
        fs::write(&config, text)?;
        let block = PortBlock::take();
        let port = block.of(1).http;
        let mut command = Command::new("prometheus");
        command
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", scratch.join("series").display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"));
        let process = server::spawn(&command, &scratch.join("prometheus"));
        let process = process.context("Debian: prometheus")?;
        server::await_http(port, "/-/ready");
        Ok(Prometheus { port, _process: process, _ports: block })
    }

    fn ask(&self, path: &str) -> Result<Value> {
        let body = server::get(self.port, &format!("/api/v1/{path}"))?;
        let value: Value = serde_json::from_str(&body).with_context(|| body.clone())?;
        let done = value.pointer("/status").is_some_and(|status| status == "success");
        ensure!(done, "Prometheus does not understand {path}: {body}");
        Ok(value)
    }
}

/// A text as part of a URI (RFC 3986, section 2.1).
fn encoded(text: &str) -> String {
    let byte = |byte: u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metrics_of_a_query_are_found() {
        let query = "sum by (kind) (rate(kvorum_requests_total{a=\"b\"}[1m])) / kvorum:x:y + up";
        let found: Vec<&str> = metrics(query).collect();
        assert_eq!(found, ["kvorum_requests_total", "kvorum:x:y"]);
        assert_eq!(encoded("a{b=\"c\"}"), "a%7Bb%3D%22c%22%7D");
    }
}
