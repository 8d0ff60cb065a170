//! Real Sentinel and cluster clients write while their node is killed, frozen or cut off.

use std::fs;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Layout, Network, Node, Plan, host_address, until};

use super::Client;
use super::failover::{items, text};
use crate::client_scripts::script;

/// Each node has a host of its own, so all use the same ports.
const SENTINEL_PORT: &str = "26379";
const CLUSTER_PORT: &str = "7000";

/// A script, the libraries that it needs, and the kind of client that it uses.
type Program = (&'static str, &'static [&'static str], &'static str);

const PY_SENTINEL: Program = ("failover.py", &["redis"], "sentinel");
const PY_REPLICA: Program = ("failover.py", &["redis"], "replica");
const PY_CLUSTER: Program = ("failover.py", &["redis"], "cluster");
const GLIDE: Program = ("failover.py", &["redis", "glide"], "glide");
const JS_SENTINEL: Program = ("failover.cjs", &["ioredis"], "sentinel");
const JS_REPLICA: Program = ("failover.cjs", &["ioredis"], "replica");
const JS_CLUSTER: Program = ("failover.cjs", &["ioredis"], "cluster");

/// The libraries' own settings.
const DEFAULT: &str = "default";
/// Socket timeouts and topology checks of one second, for faults that also stall a client on Redis.
const TIMEOUTS: &str = "timeouts";

#[test]
#[ignore = "slow"]
fn clients_resume_after_their_node_is_killed() {
    let Some((_network, mut cluster, leader)) = start() else { return };
    let programs = [PY_SENTINEL, PY_CLUSTER, JS_SENTINEL, JS_CLUSTER, GLIDE];
    let mut writers = Writers::start(&cluster, leader, &programs.map(|one| (one, DEFAULT)));
    cluster.node_mut(leader).kill();
    writers.await_writes("a kill");
    writers.verify(cluster.node(leader % 3 + 1), "a kill");
}

#[test]
#[ignore = "slow"]
fn clients_resume_after_their_node_freezes() {
    let Some((_network, cluster, leader)) = start() else { return };
    let programs = [
        (PY_CLUSTER, DEFAULT),
        // With their defaults, these wait for a frozen node for a minute or longer, also on Redis.
        (PY_SENTINEL, TIMEOUTS),
        (JS_SENTINEL, TIMEOUTS),
        (JS_CLUSTER, TIMEOUTS),
    ];
    let mut writers = Writers::start(&cluster, leader, &programs);
    let mut glide = Writers::start(&cluster, leader, &[(GLIDE, DEFAULT)]);
    cluster.node(leader).freeze();
    writers.await_writes("a freeze");
    // valkey-glide waits for every node's topology, so it stays with a frozen one, also on Redis.
    cluster.node(leader).thaw();
    writers.await_writes("a thaw");
    writers.verify(cluster.node(leader % 3 + 1), "a freeze");
    glide.await_writes("a thaw");
    glide.verify(cluster.node(leader % 3 + 1), "a freeze");
}

#[test]
#[ignore = "slow"]
fn clients_resume_after_their_node_is_cut_off() {
    let Some((network, cluster, leader)) = start() else { return };
    let programs = [
        (PY_SENTINEL, DEFAULT),
        (PY_CLUSTER, DEFAULT),
        (JS_SENTINEL, DEFAULT),
        (JS_CLUSTER, DEFAULT),
        // With its defaults, valkey-glide takes up to a minute, also on Redis.
        (GLIDE, TIMEOUTS),
    ];
    let mut writers = Writers::start(&cluster, leader, &programs);
    network.isolate(leader);
    writers.await_writes("a cut");
    writers.verify(cluster.node(leader % 3 + 1), "a cut");
}

#[test]
#[ignore = "slow"]
fn replica_clients_see_each_write() {
    let Some((_network, cluster, leader)) = start() else { return };
    let writers = Writers::start(&cluster, leader, &[(PY_REPLICA, DEFAULT), (JS_REPLICA, DEFAULT)]);
    writers.verify(cluster.node(leader), "no fault");
}

/// Three nodes on hosts of their own, and the leader, which all of them name as the master.
fn start() -> Option<(Network, Cluster, u32)> {
    let Some(network) = Network::of(3) else {
        eprintln!("skipped: needs root, ip (iproute2) and nft (nftables)");
        return None;
    };
    let plan = Plan::nodes(3)
        .layout(Layout::Unsharded)
        .with("resp_sentinel_port", SENTINEL_PORT)
        .with("resp_cluster_port", CLUSTER_PORT);
    let cluster = network.start(plan);
    let [leader, ..] = cluster.roles("key");
    let names_leader = |node: &Node| {
        let address = node.resp().say(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
        address.error().is_none() && text(&items(&address)[0]) == host_address(leader)
    };
    until("every node names the leader", || cluster.running().all(names_leader).then_some(()));
    Some((network, cluster, leader))
}

/// Clients, each with the key of the set that it adds numbers to.
struct Writers(Vec<(String, Client)>);

impl Writers {
    /// Starts those that are installed, and waits until they write. They try the node `first` first.
    fn start(cluster: &Cluster, first: u32, programs: &[(Program, &str)]) -> Writers {
        let spawn = |&((name, libraries, kind), settings): &(Program, &str)| {
            let key = format!("{name}-{kind}-{settings}");
            let is_sentinel = matches!(kind, "sentinel" | "replica");
            let port = if is_sentinel { SENTINEL_PORT } else { CLUSTER_PORT };
            let ids = [first, first % 3 + 1, (first + 1) % 3 + 1];
            let mut command = script(name, libraries)?;
            command.args([kind, settings, key.as_str()]);
            command.args(ids.map(|id| format!("{}:{port}", host_address(id))));
            let client = Client::spawn(&key, &mut command, cluster);
            Some((key, client))
        };
        let mut writers = Writers(programs.iter().filter_map(spawn).collect());
        writers.await_writes("the start");
        writers
    }

    /// Waits for more writes than can have been under way at a fault.
    fn await_writes(&mut self, after: &str) {
        for (_, client) in &mut self.0 {
            for _ in 0..3 {
                client.await_full_round(after);
            }
        }
    }

    /// Ends the clients, finds their acknowledged writes at a node, and prints their longest pauses.
    fn verify(self, node: &Node, fault: &str) {
        for (key, Client { process, output }) in self.0 {
            process.kill();
            let members = until("the set can be read", || {
                Some(node.resp().say(&["SMEMBERS", &key])).filter(|reply| reply.error().is_none())
            });
            let output = fs::read_to_string(output).unwrap();
            let writes = Vec::from_iter(output.lines().map(|line| line.split_once(' ').unwrap()));
            for (number, _) in &writes {
                let is_it = |member: &Answer| text(member) == *number;
                assert!(items(&members).iter().any(is_it), "{key} lost {number} after {fault}");
            }
            // The first pause is the time to connect.
            let pauses = writes.iter().skip(1).map(|(_, pause)| pause.parse::<u64>().unwrap());
            let longest = pauses.max().unwrap();
            eprintln!("{key}, {fault}: {} writes, longest pause {longest} ms", writes.len());
        }
    }
}
