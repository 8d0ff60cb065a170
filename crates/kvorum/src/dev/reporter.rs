//! Output of `kvorum dev`: text, or one JSON event per line.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_core::counted;
use serde_json::json;

use super::console::Health;
use super::cuts::list;
use super::regions::Regions;
use super::restart::{Next, Termination};
use super::showcase;
use crate::discovery::{LocalCluster, LocalNode};
use crate::output::{self, Format};

/// Prints cluster events.
#[derive(Clone, Copy, Debug)]
pub struct Reporter {
    format: Format,
}

/// The content of the banner.
pub struct Ready<'a> {
    /// The nodes and their addresses.
    pub cluster: &'a LocalCluster,
    /// Their regions.
    pub regions: &'a Regions,
    /// The directory of their logs.
    pub log_dir: &'a Path,
    /// The time from the start until now.
    pub took: Duration,
    /// The console accepts commands.
    pub console: bool,
    /// The keyspaces of `--regions` exist.
    pub showcase: bool,
}

impl Reporter {
    /// A voice in the given form.
    #[must_use]
    pub const fn new(format: Format) -> Reporter {
        Reporter { format }
    }

    fn say(self, text: &str, event: &serde_json::Value) {
        // A reader that has gone away does not stop a cluster.
        let _ = match self.format {
            Format::Text => output::line(text),
            Format::Json => output::json(event),
        };
    }

    /// The nodes are being started.
    pub fn starting(self, cluster: &LocalCluster, regions: &Regions) {
        let names: Vec<&str> = regions.names().collect();
        let place =
            if names.is_empty() { String::new() } else { format!(" in {}", names.join(", ")) };
        let gateway = cluster.nodes.iter().any(|node| node.gateway);
        let text = format!(
            "starting {}{}{place}, data in {}",
            counted(cluster.nodes.iter().filter(|node| !node.gateway).count(), "node"),
            if gateway { " and a gateway" } else { "" },
            shown(&cluster.data_dir).display()
        );
        self.say(&text, &json!({"event": "starting", "data_dir": cluster.data_dir}));
    }

    /// All nodes serve for the first time.
    pub fn ready(self, ready: &Ready<'_>) {
        let Ready { cluster, regions, log_dir, took, console, .. } = *ready;
        let regions: BTreeMap<_, _> =
            regions.names().map(|name| (name, regions.nodes_in(name))).collect();
        let event = json!({
            "event": "ready",
            "took_ms": u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
            "supervisor": cluster.supervisor,
            "data_dir": cluster.data_dir,
            "log_dir": log_dir,
            "base_port_offset": cluster.base_port_offset,
            "nodes": cluster.nodes,
            "regions": regions,
            "tls": cluster.tls,
        });
        let mut text = ready_text(ready, &program());
        if console {
            text += "\nType help here to break things and heal them.";
        }
        self.say(&text, &event);
    }

    /// A node serves again after it died.
    pub fn back(self, node: u32, pid: Option<u32>) {
        let process = pid.map_or_else(String::new, |pid| format!(" (process {pid})"));
        let event = json!({"event": "back", "node": node, "pid": pid});
        self.say(&format!("node {node} is back{process}"), &event);
    }

    /// An added node serves for the first time.
    pub fn added(self, node: &LocalNode) {
        let LocalNode { id, resp, grpc, http, .. } = node;
        let text = format!("node {id} has joined: redis {resp}, grpc {grpc}, http {http}");
        self.say(&text, &json!({"event": "added", "node": id, "endpoints": node}));
    }

    /// A node is `drained` or `removed`.
    pub fn left(self, node: u32, state: &str) {
        self.say(&format!("node {node} is {state}"), &json!({"event": state, "node": node}));
    }

    /// A node died.
    pub fn died(self, node: u32, death: Termination, next: Next, tail: &[String]) {
        let text = died_text(node, death, next, tail);
        let (code, signal) = match death {
            Termination::Exited(code) => (Some(code), None),
            Termination::Killed(signal) => (None, Some(signal)),
        };
        let restart_ms = match next {
            Next::Restart(pause) => Some(u64::try_from(pause.as_millis()).unwrap_or(u64::MAX)),
            Next::StayDown => None,
        };
        let event = json!({
            "event": "died",
            "node": node,
            "code": code,
            "signal": signal,
            "restart_in_ms": restart_ms,
            "log": tail,
        });
        self.say(&text, &event);
    }

    /// What came of a command of the console.
    pub fn answer(self, answer: &Result<String, String>) {
        let (kind, text) = match answer {
            Ok(text) => ("done", text),
            Err(text) => ("refused", text),
        };
        self.say(text, &json!({"event": kind, "text": text}));
    }

    /// How the nodes are.
    pub fn status(self, nodes: &[Health], regions: &Regions) {
        let node = |health: &Health| {
            let Health { node, state, cut_off_from, leads } = health;
            let mut row =
                json!({"node": node, "state": state, "cut_off_from": cut_off_from, "leads": leads});
            if let (Some(row), Some(region)) = (row.as_object_mut(), regions.of(*node)) {
                row.insert("region".to_owned(), region.into());
            }
            row
        };
        let event = json!({"event": "status", "nodes": nodes.iter().map(node).collect::<Vec<_>>()});
        self.say(&status_text(nodes, regions), &event);
    }

    /// The nodes are being stopped.
    pub fn stopping(self) {
        self.say("stopping; once more to kill", &json!({"event": "stopping"}));
    }

    /// Nothing is left running.
    pub fn stopped(self) {
        self.say("stopped", &json!({"event": "stopped"}));
    }
}

fn died_text(node: u32, death: Termination, next: Next, tail: &[String]) -> String {
    let how = match death {
        Termination::Exited(code) => format!("node {node} ended with exit code {code}"),
        Termination::Killed(signal) => format!("node {node} was killed by signal {signal}"),
    };
    let then = match next {
        Next::Restart(pause) => format!("starting it again in {} s", pause.as_secs()),
        Next::StayDown => "it stays down".to_owned(),
    };
    // Whoever kills a node knows why it died; its last words explain every other death.
    let words = if matches!(death, Termination::Exited(_)) { tail } else { &[] };
    let words: String = words.iter().map(|line| format!("\n    {line}")).collect();
    format!("{how}; {then}{words}")
}

/// The first columns of a table: the node and, if there are regions, its region. Without a node,
/// their headings.
fn node_columns(node: Option<u32>, regions: &Regions) -> String {
    let (id, region) = match node {
        Some(id) => (id.to_string(), regions.of(id).unwrap_or("-")),
        None => ("node".to_owned(), "region"),
    };
    if regions.count() == 0 { format!("  {id:<6}") } else { format!("  {id:<6}{region:<8}") }
}

fn status_text(nodes: &[Health], regions: &Regions) -> String {
    let head = node_columns(None, regions);
    let mut lines = vec![format!("{head}{:<10}{:>6}  cut off from", "state", "leads")];
    for Health { node, state, cut_off_from, leads } in nodes {
        let leads = leads.map_or_else(|| "-".to_owned(), |leads| leads.to_string());
        let others = if cut_off_from.is_empty() { "-".to_owned() } else { list(cut_off_from) };
        let node = node_columns(Some(*node), regions);
        lines.push(format!("{node}{state:<10}{leads:>6}  {others}"));
    }
    lines.join("\n")
}

fn ready_text(ready: &Ready<'_>, program: &str) -> String {
    let Ready { cluster, regions, log_dir, took, console, showcase } = *ready;
    let mut lines = vec![
        format!("ready after {:.1} s", took.as_secs_f64()),
        String::new(),
        format!(
            "{}{:<18}{:<18}{:<25}process",
            node_columns(None, regions),
            "redis",
            "grpc",
            "http"
        ),
    ];
    for node in &cluster.nodes {
        let pid = node.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        let http = format!("{}://{}", scheme(cluster), node.http);
        let note = if node.gateway { " (gateway)" } else { "" };
        let LocalNode { id, resp, grpc, .. } = node;
        let node = node_columns(Some(*id), regions);
        lines.push(format!("{node}{resp:<18}{grpc:<18}{http:<25}{pid}{note}"));
    }
    lines.push(String::new());
    if let Some(first) = cluster.nodes.first() {
        lines.push(format!("  look at it: {}://{}/ui/", scheme(cluster), first.http));
    }
    if let Some(tls) = &cluster.tls {
        let token = std::fs::read_to_string(&tls.token).unwrap_or_default();
        lines.push(format!("  log in there with this token: {token}"));
    }
    lines.push(format!("  logs: {}", shown(log_dir).display()));
    lines.push(String::new());
    lines.push("Try, in another terminal:".to_owned());
    lines.push(format!("  {program} put greeting hello"));
    let first = cluster.nodes.first();
    let last = cluster.nodes.iter().rfind(|node| !node.gateway);
    if let (Some(first), Some(last)) = (first, last) {
        let port = last.resp.rsplit(':').next().unwrap_or_default();
        lines.push(format!("  {program} get greeting --node {}", last.id));
        let (redis, curl) = cluster.tls.as_ref().map_or_else(Default::default, |tls| {
            let [ca, cert, key] = [&tls.ca, &tls.cert, &tls.key].map(|path| shown(path));
            let ca = ca.display();
            let cert = cert.display();
            let key = key.display();
            let files = format!("--cacert {ca} --cert {cert} --key {key} ");
            (format!("--tls {files}"), files)
        });
        lines.push(format!("  redis-cli {redis}-p {port} get greeting"));
        if let Some((_, port)) = first.resp_cluster.as_ref().and_then(|at| at.rsplit_once(':')) {
            lines.push(format!("  redis-cli {redis}-c -p {port} get greeting"));
        }
        let scheme = scheme(cluster);
        let path = "v1/keyspaces/default/keys/greeting";
        lines.push(format!("  curl {curl}{scheme}://{}/{path}", first.http));
        if let (Some(pid), true) = (last.pid, cluster.nodes.len() > 1) {
            lines.push(format!("  kill -9 {pid}        (node {}; read on meanwhile)", last.id));
        }
    }
    if showcase {
        lines.push(String::new());
        lines.extend(showcase::tour(regions, program, console));
    }
    lines.push(String::new());
    lines.push("Ctrl-C stops all nodes.".to_owned());
    lines.join("\n")
}

const fn scheme(cluster: &LocalCluster) -> &'static str {
    if cluster.tls.is_some() { "https" } else { "http" }
}

/// How the user would type this program's name.
fn program() -> String {
    let path = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("kvorum"));
    let installed = std::env::var_os("PATH").is_some_and(|directories| {
        std::env::split_paths(&directories).any(|directory| directory.join("kvorum") == path)
    });
    if installed { "kvorum".to_owned() } else { shown(&path).display().to_string() }
}

/// A path as seen from the working directory, if it lies below it.
fn shown(path: &Path) -> PathBuf {
    let below = std::env::current_dir()
        .ok()
        .and_then(|here| path.strip_prefix(here).ok().map(|rest| Path::new(".").join(rest)));
    below.unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_message_gives_cause_and_next_step() {
        let pause = Next::Restart(Duration::from_secs(1));
        let killed = died_text(2, Termination::Killed(9), pause, &["last line".to_owned()]);
        assert_eq!(killed, "node 2 was killed by signal 9; starting it again in 1 s");
        let refused =
            died_text(1, Termination::Exited(78), Next::StayDown, &["not ours".to_owned()]);
        assert_eq!(refused, "node 1 ended with exit code 78; it stays down\n    not ours");
    }

    #[test]
    fn the_console_tells_how_the_nodes_are() {
        let cut = Health { node: 1, state: "serving", cut_off_from: vec![2, 3], leads: Some(7) };
        let down = Health { node: 2, state: "down", cut_off_from: Vec::new(), leads: None };
        assert_eq!(
            status_text(std::slice::from_ref(&down), &Regions::spread(2, 2)),
            "  node  region  state      leads  cut off from
  2     us      down           -  -"
        );
        assert_eq!(
            status_text(&[cut, down], &Regions::default()),
            "  node  state      leads  cut off from
  1     serving        7  2, 3
  2     down           -  -"
        );
    }

    #[test]
    fn banner_shows_endpoints_and_example_command() {
        let node = |id: u32| LocalNode {
            id,
            pid: Some(100 + id),
            resp: format!("127.0.0.1:{}", 6378 + id),
            grpc: format!("127.0.0.1:{}", 50050 + id),
            http: format!("127.0.0.1:{}", 8000 + id),
            gateway: false,
            resp_cluster: Some(format!("127.0.0.1:{}", 7000 + id)),
        };
        let cluster = LocalCluster {
            supervisor: 100,
            data_dir: "data".into(),
            base_port_offset: 0,
            nodes: vec![node(1), node(2)],
            tls: None,
        };
        let ready = Ready {
            cluster: &cluster,
            regions: &Regions::default(),
            log_dir: Path::new("data/logs"),
            took: Duration::from_millis(1234),
            console: true,
            showcase: false,
        };
        let regions = &Regions::spread(2, 2);
        let text = ready_text(&Ready { regions, showcase: true, ..ready }, "kvorum");
        for part in ["  2     us      127.0.0.1:6380", "get --keyspace local --node 2", "`cut eu`"]
        {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(
            ready_text(&ready, "kvorum"),
            "\
ready after 1.2 s

  node  redis             grpc              http                     process
  1     127.0.0.1:6379    127.0.0.1:50051   http://127.0.0.1:8001    101
  2     127.0.0.1:6380    127.0.0.1:50052   http://127.0.0.1:8002    102

  look at it: http://127.0.0.1:8001/ui/
  logs: data/logs

Try, in another terminal:
  kvorum put greeting hello
  kvorum get greeting --node 2
  redis-cli -p 6380 get greeting
  redis-cli -c -p 7001 get greeting
  curl http://127.0.0.1:8001/v1/keyspaces/default/keys/greeting
  kill -9 102        (node 2; read on meanwhile)

Ctrl-C stops all nodes."
        );
    }
}
