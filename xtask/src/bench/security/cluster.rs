//! Three nodes with some protections, made with the commands of the binary as an operator would.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use kvorum_e2e::until;

use crate::bench::load::{self, Case, Figures};
use crate::bench::table::Sample;
use crate::server::{self, NODES};

/// What makes sure that a cluster serves: it writes to many partitions.
const GREETING: Case = Case { command: "set", clients: 10, pipeline: 1, requests: 200 };
const USER: &str = "bench";
const PASSWORD: &str = "not secret at all";

/// Something that protects a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Protection {
    /// Settings of the nodes, by the names they have in the environment.
    settings: Vec<(&'static str, String)>,
    /// What redis-benchmark needs to be let in.
    options: Vec<String>,
}

impl Protection {
    /// All ports speak TLS, with certificates that are made in a directory.
    pub(super) fn tls(binary: &Path, directory: &Path) -> Result<Protection> {
        let path = |name: &str| directory.join(name).display().to_string();
        let authority = path("");
        run(binary, &["cert", "init", "--dir", &authority], "")?;
        for node in 1..=NODES {
            let name = format!("node-{node}");
            let host = ["--host", "127.0.0.1", "--dir", &authority];
            run(binary, &[&["cert", "issue", "--node", &name], &host[..]].concat(), "")?;
        }
        let settings = vec![
            ("TLS_CA", path("ca.crt")),
            ("TLS_CERT", path("node-{node}.crt")),
            ("TLS_KEY", path("node-{node}.key")),
        ];
        let options = vec!["--tls".to_owned(), "--cacert".to_owned(), path("ca.crt")];
        Ok(Protection { settings, options })
    }

    /// Only a user is let in, whose role allows what redis-benchmark does and nothing else.
    pub(super) fn users(binary: &Path, directory: &Path) -> Result<Protection> {
        let file = directory.join("users.toml").display().to_string();
        let grant = ["--keyspace", "default", "--prefix", "key:", "--allow", "read,write"];
        let role = ["role", "add", USER, "--users-file", &file];
        run(binary, &[&role, &grant[..]].concat(), "")?;
        run(binary, &["user", "add", USER, "--role", USER, "--users-file", &file], PASSWORD)?;
        let secret = "the secret of the nodes".to_owned();
        let settings =
            vec![("AUTH", "required".to_owned()), ("USERS_FILE", file), ("CLUSTER_SECRET", secret)];
        let options = ["--user", USER, "-a", PASSWORD].map(str::to_owned).to_vec();
        Ok(Protection { settings, options })
    }

    /// What is stored is encrypted.
    pub(super) fn encryption(binary: &Path) -> Result<Protection> {
        let key = run(binary, &["key", "new"], "")?.trim().to_owned();
        Ok(Protection { settings: vec![("MASTER_KEY", key)], options: Vec::new() })
    }

    /// This and another one.
    pub(super) fn and(&self, other: &Protection) -> Protection {
        Protection {
            settings: [&self.settings[..], &other.settings].concat(),
            options: [&self.options[..], &other.options].concat(),
        }
    }
}

/// Runs a command of the binary and returns what it prints.
fn run(binary: &Path, arguments: &[&str], input: &str) -> Result<String> {
    let mut child = Command::new(binary)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("running {}", binary.display()))?;
    child.stdin.take().context("its input is a pipe")?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "kvorum {} failed", arguments.join(" "));
    Ok(String::from_utf8(output.stdout)?)
}

/// A running cluster.
pub(super) struct Cluster {
    /// What it is called on the page.
    pub(super) name: &'static str,
    nodes: kvorum_e2e::Cluster,
    options: Vec<String>,
}

impl Cluster {
    /// Starts nodes, and waits until each of them serves.
    pub(super) fn start(
        root: &Path,
        directory: &Path,
        name: &'static str,
        protection: &Protection,
    ) -> Result<Cluster> {
        let mut nodes = server::plan(root, directory)?.prepare();
        for node in nodes.nodes_mut() {
            for (setting, value) in &protection.settings {
                node.set(setting, &value.replace("{node}", &node.id().to_string()));
            }
            node.start();
        }
        let cluster = Cluster { name, nodes, options: protection.options.clone() };
        for node in cluster.nodes.running() {
            // Unlike the HTTP port, the log can be read whatever protects the node.
            until("a node says that it serves", || node.log().contains("\nready").then_some(()));
            // Partitions without a leader refuse requests for a while.
            until(&format!("{name}: node {} serves clients", node.id()), || {
                cluster.load(node.id(), &GREETING, GREETING.requests).ok()
            });
        }
        Ok(cluster)
    }

    /// Measures so many requests to the first node. What it takes to open the connections is found out
    /// just before, and is not in the CPU time.
    pub(super) fn measure(&self, case: &Case, requests: u32) -> Result<Sample> {
        let processes: Vec<u32> = self.nodes.running().map(|node| node.process().id()).collect();
        // So many that each connection is used once.
        let few = case.clients * case.pipeline;
        let begun = server::cpu_seconds(&processes)?;
        self.load(1, case, few)?;
        let opened = server::cpu_seconds(&processes)?;
        let figures = self.load(1, case, few + requests)?;
        let used = server::cpu_seconds(&processes)? - opened - (opened - begun);
        let cpu = used * 1e6 / f64::from(requests);
        Ok(Sample { per_second: figures.per_second, cpu, shard_cpu: 0.0 })
    }

    fn load(&self, node: u32, case: &Case, requests: u32) -> Result<Figures> {
        load::redis_benchmark(case, requests, self.nodes.node(node).ports().resp, &self.options)
    }
}
