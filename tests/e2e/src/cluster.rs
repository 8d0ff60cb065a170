//! A cluster of nodes on this machine.

use std::path::{Path, PathBuf};
use std::thread;

use serde_json::Value;
use tempfile::TempDir;

use crate::binary;
use crate::http;
use crate::layout::Layout;
use crate::node::Node;
use crate::poll::until;
use crate::ports::PortBlock;

/// What a cluster is to be like.
#[derive(Clone, Debug)]
pub struct Plan {
    nodes: u32,
    settings: Vec<(String, String)>,
    data_dirs: Vec<(u32, PathBuf)>,
    parent: Option<PathBuf>,
    binary: Option<PathBuf>,
}

impl Plan {
    /// A cluster of so many nodes with the default settings, but with smaller log segments: each node
    /// fills three of them with zeros when it starts.
    #[must_use]
    pub fn nodes(nodes: u32) -> Plan {
        let settings = vec![("segment_size".to_owned(), "16MiB".to_owned())];
        Plan { nodes, settings, data_dirs: Vec::new(), parent: None, binary: None }
    }

    /// Leaves `segment_size` to the node, for a test of the limits that follow from it.
    #[must_use]
    pub fn full_segments(mut self) -> Plan {
        self.settings.retain(|(name, _)| name != "segment_size");
        self
    }

    /// Changes a setting of all nodes.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Plan {
        self.settings.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Chooses the layout of the keyspace `default`.
    #[must_use]
    pub fn layout(self, layout: Layout) -> Plan {
        self.with("default_partitions", &layout.partitions().to_string())
    }

    /// Puts the data of one node elsewhere.
    #[must_use]
    pub fn data_dir(mut self, node: u32, path: &Path) -> Plan {
        self.data_dirs.push((node, path.to_owned()));
        self
    }

    /// Puts the cluster's files below an existing directory instead of the temporary one.
    #[must_use]
    pub fn below(mut self, parent: &Path) -> Plan {
        self.parent = Some(parent.to_owned());
        self
    }

    /// Ignores `KVORUM_E2E_TMPFS`, for a test that needs real syncs or limits memory, which includes a tmpfs.
    #[must_use]
    pub fn on_disk(self) -> Plan {
        self.below(&std::env::temp_dir())
    }

    /// Runs the nodes and [`Cluster::cli`] with this binary instead of the one under test.
    #[must_use]
    pub fn binary(mut self, path: &Path) -> Plan {
        self.binary = Some(path.to_owned());
        self
    }

    /// Starts the cluster and waits until all of it serves.
    ///
    /// # Panics
    /// It does not.
    #[must_use]
    pub fn start(self) -> Cluster {
        let mut cluster = self.prepare();
        cluster.start_all();
        cluster
    }

    /// A cluster that is not running.
    ///
    /// # Panics
    /// There is no place for its files.
    #[must_use]
    pub fn prepare(self) -> Cluster {
        let parent =
            self.parent.or_else(|| std::env::var_os("KVORUM_E2E_TMPFS").map(PathBuf::from));
        let parent = parent.unwrap_or_else(std::env::temp_dir);
        let directory = tempfile::Builder::new().prefix("kvorum-e2e-").tempdir_in(parent);
        let directory = directory.expect("a temporary directory");
        let ports = PortBlock::take();
        let peers: Vec<String> =
            (1..=self.nodes).map(|id| format!("{id}=127.0.0.1:{}", ports.of(id).grpc)).collect();
        let peers = peers.join(",");
        let node = |id| {
            let elsewhere = self.data_dirs.iter().find(|(node, _)| *node == id);
            let data_dir = elsewhere
                .map_or_else(|| directory.path().join(format!("node{id}")), |(_, p)| p.clone());
            let log = directory.path().join(format!("node{id}.log"));
            let mut node = Node::new(id, ports.of(id), &peers, data_dir, log);
            for (name, value) in &self.settings {
                node.set(name, value);
            }
            self.binary.iter().for_each(|binary| node.set_binary(binary));
            node
        };
        let nodes = (1..=self.nodes).map(node).collect();
        Cluster { nodes, settings: self.settings, binary: self.binary, ports, directory }
    }
}

/// A cluster. When it is dropped its processes are killed and its files deleted; when a test
/// panics their last words are shown first.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    settings: Vec<(String, String)>,
    binary: Option<PathBuf>,
    ports: PortBlock,
    directory: TempDir,
}

impl Cluster {
    /// Three nodes as [`Plan::nodes`] has them, serving.
    #[must_use]
    pub fn start() -> Cluster {
        Plan::nodes(3).start()
    }

    /// The nodes, by id.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The nodes, by id.
    pub fn nodes_mut(&mut self) -> &mut [Node] {
        &mut self.nodes
    }

    /// Node `id`, counted from one.
    #[must_use]
    pub fn node(&self, id: u32) -> &Node {
        &self.nodes[id as usize - 1]
    }

    /// Node `id`, counted from one.
    pub fn node_mut(&mut self, id: u32) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    /// The nodes that are running.
    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_up())
    }

    /// Changes a setting of all nodes from their next start on.
    pub fn set(&mut self, name: &str, value: &str) {
        self.nodes.iter_mut().for_each(|node| node.set(name, value));
        self.settings.push((name.to_owned(), value.to_owned()));
    }

    /// A directory of this cluster, for whatever a test needs.
    #[must_use]
    pub fn scratch(&self) -> &Path {
        self.directory.path()
    }

    /// Adds a node through the first running one, waits until it is ready, and returns its id.
    ///
    /// # Panics
    /// It does not get ready.
    pub fn join(&mut self) -> u32 {
        let seed = self.nodes.iter().find(|node| node.is_up() && node.is_whole());
        let node = self.joiner(seed.expect("a ready node").id());
        node.start();
        node.await_whole();
        node.id()
    }

    /// Adds a node with the next id and the plan's settings, which joins through `seed` once started.
    ///
    /// # Panics
    /// There are too many.
    pub fn joiner(&mut self, seed: u32) -> &mut Node {
        let id = u32::try_from(self.nodes.len()).expect("few nodes") + 1;
        let data_dir = self.scratch().join(format!("node{id}"));
        let log = data_dir.with_extension("log");
        let mut node = Node::new(id, self.ports.of(id), "", data_dir, log);
        node.unset_flag("peers");
        node.set_flag("join", &self.node(seed).endpoint());
        for (name, value) in &self.settings {
            node.set(name, value);
        }
        self.binary.iter().for_each(|binary| node.set_binary(binary));
        self.nodes.push(node);
        self.node_mut(id)
    }

    /// Runs a `kvorum` command against a node and returns its output.
    ///
    /// # Panics
    /// It fails.
    pub fn cli(&self, at: u32, words: &[&str]) -> String {
        let program = self.binary.as_deref().unwrap_or_else(|| binary::kvorum());
        let mut command = binary::command_with(&[], program, words[0]);
        command.args(&words[1..]).args(["--endpoint", &self.node(at).endpoint()]);
        let output = command.output().expect("the command runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "kvorum {words:?}: {text}");
        text
    }

    /// A node that is not one of the cluster's, on free ports of the cluster's block and with a
    /// data directory of its own.
    #[must_use]
    pub fn foreign_node(&self, id: u32, peers: &str) -> Node {
        let place = u32::try_from(self.nodes.len()).expect("few nodes") + 1;
        let data_dir = self.scratch().join(format!("foreign{id}"));
        Node::new(id, self.ports.of(place), peers, data_dir, self.scratch().join("foreign.log"))
    }

    /// A gateway before the cluster that is not running, on free ports of the cluster's block. There may
    /// be several, numbered from one.
    ///
    /// # Panics
    /// There are too many.
    #[must_use]
    pub fn gateway(&self, number: u32) -> Node {
        let place = u32::try_from(self.nodes.len()).expect("few nodes") + number;
        let name = format!("gateway{number}");
        let data_dir = self.scratch().join(&name);
        let log = self.scratch().join("gateways.log");
        let mut gateway = Node::new(place, self.ports.of(place), &self.peers(), data_dir, log);
        gateway.set_flag("weight", "0");
        gateway.set_flag("name", &name);
        self.binary.iter().for_each(|binary| gateway.set_binary(binary));
        gateway
    }

    /// A list of peers that names every node.
    #[must_use]
    pub fn peers(&self) -> String {
        let peer = |node: &Node| format!("{}=127.0.0.1:{}", node.id(), node.ports().grpc);
        self.nodes.iter().map(peer).collect::<Vec<_>>().join(",")
    }

    /// The RESP ports of all nodes.
    #[must_use]
    pub fn resp_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.ports().resp).collect()
    }

    /// Starts all nodes that are down and waits until the whole cluster serves.
    ///
    /// # Panics
    /// It does not.
    pub fn start_all(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| !node.is_up()) {
            node.start();
        }
        self.await_whole();
    }

    /// Waits until every node serves, holds everything it should, and sees all others.
    ///
    /// # Panics
    /// One ends, or it takes too long.
    pub fn await_whole(&mut self) {
        let all = self.nodes.len();
        for node in &mut self.nodes {
            node.await_whole();
        }
        for node in &self.nodes {
            until(&format!("node {} sees all others", node.id()), || {
                (node.sees() == all).then_some(())
            });
        }
    }

    /// Waits until every partition of the keyspace `default`, which is a strong one, is led by the
    /// node that the layout names first.
    ///
    /// # Panics
    /// It takes too long.
    pub fn await_spread(&self) {
        until("every partition is led by its first node", || {
            let layout = http::get(self.nodes[0].ports().http, "/v1/layout").ok()?.json();
            let mut partitions = layout["partitions"].as_array()?.iter();
            partitions.all(|one| one["leader"] == one["replicas"][0]).then_some(())
        });
    }

    /// Waits until a running node leads a key of `default`, and returns its id. No node may be
    /// frozen. After a start, leadership may still move until [`Cluster::await_spread`] returns.
    ///
    /// # Panics
    /// It takes too long.
    #[must_use]
    pub fn leader_of(&self, key: &str) -> u32 {
        until(&format!("{key} has one leader"), || {
            let leads = |node: &&Node| node.is_up() && node.leader_of(key) == Some(node.id());
            let leaders: Vec<u32> = self.nodes.iter().filter(leads).map(Node::id).collect();
            (leaders.len() == 1).then(|| leaders[0])
        })
    }

    /// The leader of a key and then the two followers, in a whole cluster of three nodes, once
    /// leadership has stopped moving.
    ///
    /// # Panics
    /// It takes too long.
    #[must_use]
    pub fn roles(&self, key: &str) -> [u32; 3] {
        self.await_spread();
        let leader = self.leader_of(key);
        [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
    }

    /// A key of the keyspace `default` that begins like this and whose partition a node leads.
    ///
    /// # Panics
    /// It leads none.
    #[must_use]
    pub fn key_led_by(&self, id: u32, beginning: &str) -> String {
        let led = |key: &String| self.nodes[0].leader_of(key) == Some(id);
        (0..1000).map(|n| format!("{beginning}:{id}:{n}")).find(led).expect("a key of every node")
    }

    /// The elections that all nodes have won since their start.
    #[must_use]
    pub fn elections(&self) -> u64 {
        self.nodes.iter().map(|node| node.metric("kvorum_raft_elections_total") as u64).sum()
    }

    /// What `kvorum status`, asked at one node, says of another one.
    ///
    /// # Panics
    /// No node answers.
    #[must_use]
    pub fn status(&self, at: u32, of: u32) -> Value {
        let endpoint = format!("127.0.0.1:{}", self.node(at).ports().grpc);
        let mut command = binary::command("status");
        let output = command.args(["--endpoint", &endpoint, "--output", "json"]).output();
        let output = output.expect("the command runs");
        let document: Value = serde_json::from_slice(&output.stdout).expect("a document");
        let mut nodes = document["nodes"].as_array().expect("a list").iter();
        nodes.find(|node| node["id"] == of).expect("all nodes are known").clone()
    }

    /// Kills all nodes as `kill -9` does.
    pub fn kill_all(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.is_up()) {
            node.kill();
        }
    }

    /// Stops all nodes in order.
    ///
    /// # Panics
    /// One takes too long or complains.
    pub fn stop_all(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.is_up()) {
            node.stop();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            for node in &self.nodes {
                eprintln!("--- the last words of node {}\n{}", node.id(), node.log_tail());
            }
        }
    }
}
