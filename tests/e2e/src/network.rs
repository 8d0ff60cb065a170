//! A network of its own for a cluster: every node on a host with an address, and links to cut.
//!
//! A host is a network namespace; all of them hang on one bridge, which has another one. Each is
//! held by a process that ends with this one, however that ends, and the kernel removes with it
//! what it held: nothing is named, nothing is left, and no interface of the machine is touched.
//!
//! The thread that makes a network moves to a host of its own, whose links are never cut. There the
//! ports of every node are found at 127.0.0.1, as if all ran on this machine: what else is in this
//! crate works as ever, in this thread and in those that it starts.
//!
//! In a [wide-area network](Network::wide), hosts reach other regions through the bridge's namespace,
//! which routes their packets through a delay line. The clients' host is next to every node.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write as _};
use std::marker::PhantomData;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::binary;
use crate::cluster::{Cluster, Plan};
use crate::node::Node;
use crate::process::Process;

/// Where the bridge is told what it does not let through: nothing yet.
const NO_CUTS: &str = "table bridge cuts {
    chain forward {
        type filter hook forward priority 0
    }
    chain input {
        type filter hook input priority 0
    }
}";

/// The clients' address translation, without a node yet.
const NO_NODES: &str = "table ip nodes {
    chain output {
        type nat hook output priority -100
    }
    chain leave {
        type nat hook postrouting priority 100
        oifname eth0 masquerade
    }
}";

/// The host number of the bridge, which routes between regions.
const ROUTER: u32 = 254;

/// A network with a host for each node. The thread returns to where it was when this is dropped.
#[derive(Debug)]
pub struct Network {
    hub: Space,
    hosts: Vec<Space>,
    clients: Space,
    /// The region of each host; empty in a local network.
    regions: Vec<&'static str>,
    delay_line: Option<Process>,
    home: File,
    /// It belongs to the thread that has moved.
    _stays: PhantomData<*const ()>,
}

impl Network {
    /// A network for so many nodes; nothing if this process may not make one, or if `ip` or `nft`
    /// is missing.
    ///
    /// # Panics
    /// It may, and something else fails.
    #[must_use]
    pub fn of(nodes: u32) -> Option<Network> {
        let there = |tool| Command::new(tool).arg("-V").output().is_ok();
        if !["ip", "nft", "nsenter"].into_iter().all(there) {
            return None;
        }
        // Building it may need the network of the machine.
        binary::kvorum();
        let hub = Space::new()?;
        hub.feed("ip", &["-batch", "-"], "link add bridge type bridge\nlink set bridge up\n");
        hub.feed("nft", &["-f", "-"], NO_CUTS);
        let hosts = (1..=nodes).map(|id| hub.host(id)).collect::<Option<_>>()?;
        let clients = hub.host(nodes + 1)?;
        let home = File::open("/proc/thread-self/ns/net").expect("this thread has a network");
        clients.feed("nft", &["-f", "-"], NO_NODES);
        let regions = Vec::new();
        let delay_line = None;
        let network =
            Network { hub, hosts, clients, regions, delay_line, home, _stays: PhantomData };
        network.clients.enter();
        // Lets packets leave that were meant for this host.
        let setting = "/proc/sys/net/ipv4/conf/all/route_localnet";
        fs::write(setting, "1").expect("a host may route as it likes");
        Some(network)
    }

    /// A network whose host N is in the Nth of these regions. Packets between regions take
    /// `round_trip` there and back. Nothing if [`Network::of`] gives none, or without `python3` or TUN
    /// devices.
    ///
    /// # Panics
    /// Something else fails.
    #[must_use]
    pub fn wide(regions: &[&'static str], round_trip: Duration) -> Option<Network> {
        let mut network = Network::of(u32::try_from(regions.len()).expect("few hosts"))?;
        network.delay_line = Some(network.hub.delay_line(round_trip / 2)?);
        network.regions = regions.to_vec();
        for (from, to) in network.pairs().filter(|(from, to)| network.is_routed(*from, *to)) {
            let route = format!("route add {} via {}\n", address(to), address(ROUTER));
            network.hosts[from as usize - 1].feed("ip", &["-batch", "-"], &route);
        }
        Some(network)
    }

    /// Starts a cluster with each node on its host, and waits until all of it serves.
    ///
    /// # Panics
    /// There are fewer hosts than nodes.
    #[must_use]
    pub fn start(&self, plan: Plan) -> Cluster {
        let mut cluster = plan.prepare();
        let peers = peers(&cluster);
        for node in cluster.nodes_mut() {
            node.set_flag("peers", &peers);
            self.attach(node);
        }
        cluster.start_all();
        cluster
    }

    /// Adds a node on the next host, through `seed`, waits until it is ready, and returns its id.
    ///
    /// # Panics
    /// There is no such host, or the node does not get ready.
    pub fn join(&self, cluster: &mut Cluster, seed: u32) -> u32 {
        let endpoint = format!("{}:{}", address(seed), cluster.node(seed).ports().grpc);
        let node = cluster.joiner(seed);
        node.set_flag("join", &endpoint);
        self.attach(node);
        node.start();
        node.await_whole();
        node.id()
    }

    /// Starts a gateway on the host after those of the nodes, and waits until it is ready.
    ///
    /// # Panics
    /// There is no such host, or the gateway does not get ready.
    #[must_use]
    pub fn gateway(&self, cluster: &Cluster) -> Node {
        let mut gateway = cluster.gateway(1);
        gateway.set_flag("peers", &peers(cluster));
        self.attach(&mut gateway);
        gateway.start();
        gateway.await_whole();
        gateway
    }

    /// Puts a node on the host with its id, and forwards its ports from the clients' loopback.
    fn attach(&self, node: &mut Node) {
        let index = node.id() as usize - 1;
        let to = address(node.id());
        node.start_with(&[
            "nsenter",
            "--net",
            "--target",
            &self.hosts[index].holder.id().to_string(),
        ]);
        node.set("bind", &to);
        node.set("insecure", "true");
        if let Some(region) = self.regions.get(index) {
            node.set("region", region);
        }
        let rules = node.ports().all().map(|(_, port)| {
            format!("add rule ip nodes output ip daddr 127.0.0.1 tcp dport {port} dnat to {to}\n")
        });
        self.clients.feed("nft", &["-f", "-"], &rules.concat());
    }

    /// Drops all packets between the hosts of one region and those of the others.
    pub fn isolate_region(&self, region: &str) {
        let inside = |host: u32| self.regions[host as usize - 1] == region;
        self.drop_all(self.pairs().filter(|(from, to)| inside(*from) != inside(*to)), "");
    }

    /// Lets nothing through any more from one host to another.
    pub fn cut(&self, from: u32, to: u32) {
        self.drop_all([(from, to)], "");
    }

    /// Lets no UDP through any more between any two hosts of nodes.
    pub fn cut_udp(&self) {
        self.drop_all(self.pairs(), "ip protocol udp");
    }

    /// Lets nothing through any more between the host of one node and those of the others.
    pub fn isolate(&self, node: u32) {
        self.drop_all(self.pairs().filter(|(from, to)| [*from, *to].contains(&node)), "");
    }

    /// Loses this share of all packets between the hosts of nodes, in per cent.
    pub fn lose(&self, percent: u32) {
        self.drop_all(self.pairs(), &format!("numgen random mod 100 < {percent}"));
    }

    /// Lets only so much through any more between the host of one node and all others, as `tc` writes
    /// it: `1mbit`. What is more waits up to 400 ms, then it is lost.
    pub fn slow_down(&self, node: u32, rate: &str) {
        for (space, interface) in self.ends(node) {
            let queue = ["tbf", "rate", rate, "burst", "16kb", "latency", "400ms"];
            let at = ["qdisc", "add", "dev", &interface, "root"];
            space.feed("tc", &[&at[..], &queue].concat(), "");
        }
    }

    /// Takes back what [`Network::slow_down`] did.
    pub fn speed_up(&self, node: u32) {
        for (space, interface) in self.ends(node) {
            space.feed("tc", &["qdisc", "del", "dev", &interface, "root"], "");
        }
    }

    /// Both ends of the cable of a host.
    fn ends(&self, node: u32) -> [(&Space, String); 2] {
        let host = &self.hosts[node as usize - 1];
        [(&self.hub, format!("host{node}")), (host, "eth0".to_owned())]
    }

    /// Lets everything through again.
    pub fn heal(&self) {
        self.hub.feed("nft", &["-f", "-"], "flush table bridge cuts\n");
    }

    /// How many packets did not get through since the last healing.
    ///
    /// # Panics
    /// The rules cannot be read.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        let rules = self.hub.feed("nft", &["list", "table", "bridge", "cuts"], "");
        let counts = rules.split("counter packets ").skip(1);
        let counts = counts.filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok());
        counts.sum()
    }

    fn pairs(&self) -> impl Iterator<Item = (u32, u32)> + use<> {
        let nodes = u32::try_from(self.hosts.len()).expect("few hosts");
        let pairs = (1..=nodes).flat_map(move |from| (1..=nodes).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to)
    }

    /// Whether packets between two hosts pass the delay line.
    fn is_routed(&self, from: u32, to: u32) -> bool {
        self.regions.get(from as usize - 1) != self.regions.get(to as usize - 1)
    }

    /// Drops the packets that match `what` between these pairs of hosts, from one instant on.
    fn drop_all(&self, pairs: impl IntoIterator<Item = (u32, u32)>, what: &str) {
        let rule = |(from, to)| {
            let (chain, target) = match self.is_routed(from, to) {
                true => ("input", format!("ip daddr {}", address(to))),
                false => ("forward", format!("oifname host{to}")),
            };
            format!(
                "add rule bridge cuts {chain} iifname host{from} {target} {what} counter drop\n"
            )
        };
        self.hub.feed("nft", &["-f", "-"], &pairs.into_iter().map(rule).collect::<String>());
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // If that fails the thread ends with the test: others make their own.
        let _ = enter_namespace(&self.home);
    }
}

/// The `peers` setting of a cluster whose nodes are on their hosts.
fn peers(cluster: &Cluster) -> String {
    let peer = |node: &Node| format!("{}={}:{}", node.id(), address(node.id()), node.ports().grpc);
    cluster.nodes().iter().map(peer).collect::<Vec<_>>().join(",")
}

/// The address of a host.
#[must_use]
pub fn address(host: u32) -> String {
    format!("10.0.0.{host}")
}

/// A network namespace, for as long as the process lives that holds it.
#[derive(Debug)]
struct Space {
    holder: Process,
}

impl Space {
    /// A new one; nothing if this process may not make any.
    fn new() -> Option<Space> {
        let mut command = Command::new("unshare");
        // It ends when nobody holds the other end of its input any more.
        command.args(["--net", "sh", "-c", "echo inside && exec cat"]);
        let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut holder = Process::start(pipes);
        let mut said = String::new();
        BufReader::new(holder.take_stdout()).read_line(&mut said).ok()?;
        (said == "inside\n").then_some(Space { holder })
    }

    /// A host on the bridge that is in here.
    fn host(&self, number: u32) -> Option<Space> {
        let host = Space::new()?;
        let name = format!("host{number}");
        let holder = host.holder.id();
        let cable = format!("link add {name} type veth peer name eth0 netns {holder}\n");
        let plug = format!("link set {name} master bridge up\n");
        self.feed("ip", &["-batch", "-"], &(cable + &plug));
        let mut own = String::from("link set lo up\nlink set eth0 up\n");
        let _ = writeln!(own, "address add {}/24 dev eth0", address(number));
        host.feed("ip", &["-batch", "-"], &own);
        Some(host)
    }

    /// Makes the bridge in here a router that delays every packet; nothing if the delay line does not
    /// start.
    fn delay_line(&self, delay: Duration) -> Option<Process> {
        let mut command = self.command("python3");
        command.args([
            "-c",
            include_str!("network/delay.py"),
            "wan",
            &delay.as_secs_f64().to_string(),
        ]);
        let mut line = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let mut said = String::new();
        BufReader::new(line.take_stdout()).read_line(&mut said).ok()?;
        (said == "ready\n").then_some(())?;
        // Packets from the bridge go into the line; those from the line follow the main table.
        let routes = format!(
            "address add {}/24 dev bridge\nlink set wan txqueuelen 10000 up\n\
             rule add iif bridge lookup 100\nroute add default dev wan table 100\n",
            address(ROUTER)
        );
        self.feed("ip", &["-batch", "-"], &routes);
        let settings = "cd /proc/sys/net/ipv4 && echo 1 >ip_forward && \
                        echo 0 | tee conf/all/rp_filter conf/wan/rp_filter";
        self.feed("sh", &["-c", settings], "");
        Some(line)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.holder.id().to_string(), program]);
        command
    }

    /// Runs a program in here and gives it a text to read; what it writes.
    fn feed(&self, program: &str, arguments: &[&str], text: &str) -> String {
        let mut command = self.command(program);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("a program can be started");
        let mut input = child.stdin.take().expect("its input is a pipe");
        input.write_all(text.as_bytes()).expect("it reads what it is given");
        drop(input);
        let output = child.wait_with_output().expect("it ends");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{program} refuses {text}: {complaint}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Moves this thread here.
    fn enter(&self) {
        let link = File::open(format!("/proc/{}/ns/net", self.holder.id()));
        let link = link.expect("the holder has a network");
        enter_namespace(&link).expect("a thread may move to a network that its process has made");
    }
}

#[cfg(target_os = "linux")]
fn enter_namespace(link: &File) -> rustix::io::Result<()> {
    use rustix::fd::AsFd;
    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    move_into_link_name_space(link.as_fd(), Some(LinkNameSpaceType::Network))
}

#[cfg(not(target_os = "linux"))]
fn enter_namespace(_: &File) -> rustix::io::Result<()> {
    Err(rustix::io::Errno::NOSYS)
}
