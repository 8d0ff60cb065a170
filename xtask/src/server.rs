//! The systems under test: started, awaited, their CPU time read, stopped.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Node, Plan, PortBlock, Process, http, until};

/// How many nodes a cluster starts with.
pub(crate) const NODES: u32 = 3;

/// The kernel reports CPU time in ticks of this length to programs (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// The flags with which Redis and Valkey sync every write.
pub(crate) const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

/// A running system; stopped when dropped.
pub(crate) struct Server {
    /// Where clients connect that use one of its nodes.
    pub(crate) port: u16,
    /// Where clients connect that are spread over its nodes.
    pub(crate) ports: Vec<u16>,
    /// The nodes, if the system is kvorum.
    cluster: Option<Cluster>,
    /// The processes of any other system, and the ports that they hold.
    children: Vec<(Process, PortBlock)>,
}

/// A cluster of our own build, or of the binary that `KVORUM_BIN` names, with its data in `directory`.
pub(crate) fn plan(root: &Path, directory: &Path) -> Result<Plan> {
    fs::create_dir_all(directory)?;
    Ok(Plan::nodes(NODES).full_segments().below(directory).binary(&binary(root)?))
}

impl Server {
    /// Three nodes with these settings and the keyspaces of `kvorum dev`, every write synced on a
    /// majority.
    pub(crate) fn cluster(
        root: &Path,
        directory: &Path,
        settings: &[(&str, &str)],
    ) -> Result<Server> {
        let mut cluster = plan(root, directory)?.with("showcase", "true").prepare();
        for (name, value) in settings {
            cluster.set(name, value);
        }
        cluster.start_all();
        Ok(Server::of(cluster))
    }

    /// A cluster that runs already.
    pub(crate) fn of(cluster: Cluster) -> Server {
        let port = cluster.node(1).ports().resp;
        Server { port, ports: vec![port], cluster: Some(cluster), children: Vec::new() }
    }

    /// One redis-server that syncs every write before it answers.
    pub(crate) fn redis(directory: &Path) -> Result<Server> {
        Server::redis_with(directory, &DURABLE)
    }

    /// The same of Valkey.
    pub(crate) fn valkey(directory: &Path) -> Result<Server> {
        Server::like_redis(&[], "valkey-server", directory, &DURABLE)
    }

    /// One redis-server with these flags, which makes no snapshots.
    pub(crate) fn redis_with(directory: &Path, flags: &[&str]) -> Result<Server> {
        Server::like_redis(&[], "redis-server", directory, flags)
    }

    /// Redis or Valkey, started by the command `wrapper` if that is not empty.
    pub(crate) fn like_redis(
        wrapper: &[&str],
        program: &str,
        directory: &Path,
        flags: &[&str],
    ) -> Result<Server> {
        let block = PortBlock::take();
        let port = block.of(1).resp;
        let mut command = Command::new(program);
        command
            .args(["--port", &port.to_string(), "--save", "", "--dir"])
            .arg(directory)
            .args(flags);
        let children = vec![(spawn_under(wrapper, &command, directory)?, block)];
        await_answer(port, &["PING"], &Answer::Simple("PONG".to_owned()));
        Ok(Server { port, ports: vec![port], cluster: None, children })
    }

    /// Redis or Valkey with two replicas, all of which sync every write before they answer.
    pub(crate) fn replicated(wrapper: &[&str], program: &str, directory: &Path) -> Result<Server> {
        fs::create_dir_all(directory)?;
        let mut primary =
            Server::like_redis(wrapper, program, &directory.join("primary"), &DURABLE)?;
        let port = primary.port.to_string();
        for name in ["second", "third"] {
            let flags = [&DURABLE[..], &["--replicaof", "127.0.0.1", &port]].concat();
            let mut replica = Server::like_redis(wrapper, program, &directory.join(name), &flags)?;
            primary.children.append(&mut replica.children);
        }
        await_answer(primary.port, &["WAIT", "2", "100"], &Answer::Integer(2));
        Ok(primary)
    }

    /// Three members of etcd, which syncs every write on a majority.
    pub(crate) fn etcd(directory: &Path) -> Result<Server> {
        Server::etcd_under(&[], directory)
    }

    /// The same, each started by the command `wrapper`.
    pub(crate) fn etcd_under(wrapper: &[&str], directory: &Path) -> Result<Server> {
        let blocks = [PortBlock::take(), PortBlock::take(), PortBlock::take()];
        let clients = blocks.each_ref().map(|block| block.of(1).grpc);
        let peers = blocks.each_ref().map(|block| block.of(1).peer);
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let members = || clients.into_iter().zip(peers);
        let named = members().map(|(client, peer)| format!("m{client}={}", url(peer)));
        let cluster = named.collect::<Vec<_>>().join(",");
        let [port, ..] = clients;
        let mut server =
            Server { port, ports: clients.to_vec(), cluster: None, children: Vec::new() };
        for ((client, peer), block) in members().zip(blocks) {
            let mut command = Command::new("etcd");
            command.args(["--name", &format!("m{client}"), "--initial-cluster", &cluster]);
            command.args(["--listen-client-urls", &url(client)]);
            command.args(["--advertise-client-urls", &url(client)]);
            command.args(["--listen-peer-urls", &url(peer)]);
            command.args(["--initial-advertise-peer-urls", &url(peer)]);
            // Large values are put by the second here; it keeps all that ever were.
            command.args(["--quota-backend-bytes", "8589934592"]);
            command.args(["--logger", "zap", "--log-level", "error", "--data-dir"]);
            let directory = directory.join(client.to_string());
            command.arg(&directory);
            server.children.push((
                spawn_under(wrapper, &command, &directory).context("Debian: etcd-server")?,
                block,
            ));
        }
        for port in clients {
            await_http(port, "/health");
        }
        Ok(server)
    }

    /// The client port of the member of etcd that leads.
    pub(crate) fn etcd_leader(&self) -> Result<u16> {
        let leads = |port: &u16| {
            get(*port, "/metrics").is_ok_and(|it| it.contains("\netcd_server_is_leader 1"))
        };
        self.ports.iter().copied().find(leads).context("etcd has no leader")
    }

    /// The nodes of a system that is kvorum.
    pub(crate) fn nodes(&self) -> Result<&Cluster> {
        self.cluster.as_ref().context("the system is not kvorum")
    }

    /// Where a node of the cluster speaks gRPC.
    pub(crate) fn grpc_port(&self, node: u32) -> Result<u16> {
        Ok(self.nodes()?.node(node).ports().grpc)
    }

    fn processes(&self) -> Vec<u32> {
        let nodes = self.cluster.iter().flat_map(Cluster::running).map(Node::process);
        nodes.chain(self.children.iter().map(|(process, _)| process)).map(Process::id).collect()
    }

    /// CPU seconds, user and system, that its processes have used so far.
    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        cpu_seconds(&self.processes())
    }

    /// From now on its processes take so many bytes of memory together, cached pages of files included.
    /// Returns false where nobody may set such a limit: this needs version 1 of the kernel's control
    /// groups, and root.
    pub(crate) fn limit_memory(&self, bytes: u64) -> Result<bool> {
        let group = self.group();
        let counts = |group: &Path| group.join("memory.limit_in_bytes").exists();
        if !group.parent().is_some_and(counts) || fs::create_dir_all(&group).is_err() {
            return Ok(false);
        }
        for (id, _) in family(&self.processes())? {
            fs::write(group.join("cgroup.procs"), id.to_string())?;
        }
        fs::write(group.join("memory.limit_in_bytes"), bytes.to_string())?;
        Ok(true)
    }

    /// Whether the kernel has ended one of its processes because they took more memory than they may.
    pub(crate) fn ran_out_of_memory(&self) -> bool {
        let told = fs::read_to_string(self.group().join("memory.oom_control")).unwrap_or_default();
        let ended = told.lines().find_map(|line| line.strip_prefix("oom_kill "));
        ended.is_some_and(|count| count != "0")
    }

    /// Where the kernel counts the memory of its processes, if that is limited.
    fn group(&self) -> PathBuf {
        PathBuf::from(format!("/sys/fs/cgroup/memory/kvorum-bench-{}", self.port))
    }
}

/// CPU seconds, user and system, that these processes and their children have used so far.
pub(super) fn cpu_seconds(processes: &[u32]) -> Result<f64> {
    let ticks: u64 = family(processes)?.iter().map(|(_, stat)| stat.ticks).sum();
    Ok(f64::from(u32::try_from(ticks)?) / TICKS_PER_SECOND)
}

/// The state of these processes and of their children.
fn family(processes: &[u32]) -> Result<Vec<(u32, Stat)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")?.flatten() {
        let Ok(id) = entry.file_name().to_string_lossy().parse::<u32>() else {
            continue;
        };
        // A process may end between the listing and the reading; it is not one of ours then.
        let Ok(text) = fs::read_to_string(entry.path().join("stat")) else {
            continue;
        };
        let stat = Stat::parse(&text).with_context(|| format!("reading the state of {id}"))?;
        if processes.contains(&id) || processes.contains(&stat.parent) {
            found.push((id, stat));
        }
    }
    Ok(found)
}

/// Starts a server; the kernel ends it if this process ends without doing so.
pub(super) fn spawn(command: &Command, directory: &Path) -> Result<Process> {
    spawn_under(&[], command, directory)
}

fn spawn_under(wrapper: &[&str], command: &Command, directory: &Path) -> Result<Process> {
    fs::create_dir_all(directory)?;
    let log = File::create(directory.with_extension("log"))?;
    let program = command.get_program();
    let missing = || format!("starting {}", program.display());
    Command::new(program).arg("--version").output().with_context(missing)?;
    let mut setpriv = Command::new("setpriv");
    setpriv.args(["--pdeathsig", "TERM"]).args(wrapper).arg(program).args(command.get_args());
    Ok(Process::start(setpriv.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log)))
}

impl Drop for Server {
    fn drop(&mut self) {
        // Only an empty group can be removed. There is none if nothing was limited.
        self.cluster = None;
        self.children.clear();
        let _ = fs::remove_dir(self.group());
    }
}

/// A directory of our own on the disk that the build uses: temporary file systems often have none.
pub(crate) fn scratch_directory(purpose: &str) -> Result<PathBuf> {
    let binary = std::env::current_exe()?;
    let target = binary.parent().context("the program lies in a directory")?;
    let scratch = target.join(format!("{purpose}-{}", std::process::id()));
    fs::create_dir_all(&scratch)?;
    Ok(scratch)
}

/// The binary that `KVORUM_BIN` names, or else one built once from what is below `root`.
pub(super) fn binary(root: &Path) -> Result<PathBuf> {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    if let Some(binary) = BINARY.get() {
        return Ok(binary.clone());
    }
    let binary = match std::env::var_os("KVORUM_BIN") {
        Some(binary) => PathBuf::from(binary),
        None => build(root)?,
    };
    Ok(BINARY.get_or_init(|| binary).clone())
}

/// Builds what is below `root` as images and packages have it.
fn build(root: &Path) -> Result<PathBuf> {
    let built = Command::new("cargo")
        .args(["build", "--profile", "dist", "--package", "kvorum"])
        .current_dir(root)
        .status()
        .context("running cargo")?;
    ensure!(built.success(), "the build failed");
    let target = std::env::var("CARGO_TARGET_DIR").unwrap_or_else(|_| "target".to_owned());
    Ok(root.join(target).join("dist/kvorum"))
}

/// What we need of `/proc/PID/stat` (proc(5)).
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    parent: u32,
    ticks: u64,
}

impl Stat {
    fn parse(text: &str) -> Option<Stat> {
        // The name of the program, in parentheses, may contain anything.
        let (_, rest) = text.rsplit_once(") ")?;
        let mut fields = rest.split_whitespace().skip(1);
        let parent = fields.next()?.parse().ok()?;
        let mut times = fields.skip(9);
        // User and system time, then the same of children that have ended, as an AOF rewrite has.
        let ticks = (0..4).map(|_| times.next()?.parse::<u64>().ok()).sum::<Option<_>>()?;
        Some(Stat { parent, ticks })
    }
}

pub(super) fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// The body of a successful GET. Any other status is an error.
pub(super) fn get(port: u16, path: &str) -> Result<String> {
    let response = http::get(port, path).with_context(|| format!("GET {path} on port {port}"))?;
    ensure!(response.status == 200, "GET {path}: {}: {}", response.status, response.text());
    Ok(response.text())
}

/// Polls until a GET of `path` succeeds.
pub(super) fn await_http(port: u16, path: &str) {
    until(&format!("port {port} serves {path}"), || get(port, path).ok());
}

/// Polls until a Redis command gets this reply.
pub(super) fn await_answer(port: u16, command: &[&str], wanted: &Answer) {
    let words: Vec<&[u8]> = command.iter().map(|word| word.as_bytes()).collect();
    until(&format!("port {port} answers {command:?} with {wanted:?}"), || {
        Resp::connect(port).ok()?.call(&words).ok().filter(|answer| answer == wanted)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_program_may_contain_anything() {
        let text = "42 (a) b (c)) S 7 1 1 0 -1 4194304 1 2 3 4 150 50 9 9 20 0 1 0 1 1\n";
        assert_eq!(Stat::parse(text), Some(Stat { parent: 7, ticks: 218 }));
    }

    #[test]
    fn our_own_state_can_be_read() {
        let text = fs::read_to_string("/proc/self/stat").unwrap();
        assert!(Stat::parse(&text).unwrap().parent > 0);
    }
}
