//! The systems under test: started, awaited, their CPU time read, stopped.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// How long a system may take to serve.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The kernel reports CPU time in ticks of this length to programs (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// A running system; stopped when dropped.
pub(crate) struct Server {
    /// Where clients connect that use one of its nodes.
    pub(crate) port: u16,
    /// Where clients connect that are spread over its nodes.
    pub(crate) ports: Vec<u16>,
    children: Vec<Child>,
}

impl Server {
    /// Three nodes of a build of our own (or of the binary that `KVORUM_BIN` names) with these flags,
    /// every write synced on a majority.
    pub(crate) fn cluster(root: &Path, folder: &Path, flags: &[&str]) -> Result<Server> {
        let offset = free_offset()?;
        let mut command = Command::new(binary(root)?);
        command.args(["dev", "--nodes", "3", "--base-port-offset", &offset.to_string()]);
        command.arg("--data-dir").arg(folder).arg("--").args(flags);
        let server = Server::start(6379 + offset, &command, folder)?;
        for http in [8001, 8002, 8003] {
            await_http(http + offset, "/readyz")?;
        }
        Ok(server)
    }

    /// A gateway in front of this cluster, and its HTTP port.
    pub(crate) fn gateway(&self, root: &Path, directory: &Path) -> Result<(Server, u16)> {
        let peers = [1, 2, 3].map(|id| format!("{id}=127.0.0.1:{}", self.port - 6379 + 50050 + id));
        let mut command = Command::new(binary(root)?);
        command.args(["server", "--weight", "0", "--peers", &peers.join(",")]);
        let first = free_block(5)?;
        for (name, port) in ["resp", "http", "grpc", "peer", "gossip"].iter().zip(first..) {
            command.arg(format!("--{name}-port={port}"));
        }
        let gateway = Server::start(first, &command, directory)?;
        await_http(first + 1, "/readyz")?;
        Ok((gateway, first + 1))
    }

    /// One redis-server that syncs every write before it answers.
    pub(crate) fn redis(folder: &Path) -> Result<Server> {
        Server::redis_with(folder, &["--appendonly", "yes", "--appendfsync", "always"])
    }

    /// The same of Valkey.
    pub(crate) fn valkey(folder: &Path) -> Result<Server> {
        Server::like_redis(
            "valkey-server",
            folder,
            &["--appendonly", "yes", "--appendfsync", "always"],
        )
    }

    /// One redis-server with these flags, which makes no snapshots.
    pub(crate) fn redis_with(folder: &Path, flags: &[&str]) -> Result<Server> {
        Server::like_redis("redis-server", folder, flags)
    }

    fn like_redis(program: &str, folder: &Path, flags: &[&str]) -> Result<Server> {
        let port = free_port()?;
        let mut command = Command::new(program);
        command.args(["--port", &port.to_string(), "--save", "", "--dir"]).arg(folder).args(flags);
        let server = Server::start(port, &command, folder)?;
        await_answer(port, "PING\r\n", "PONG")?;
        Ok(server)
    }

    /// A redis-server with two replicas, all of which sync every write before they answer.
    pub(crate) fn replicated_redis(folder: &Path) -> Result<Server> {
        fs::create_dir_all(folder)?;
        let mut primary = Server::redis(&folder.join("primary"))?;
        let port = primary.port.to_string();
        for name in ["second", "third"] {
            let flags = ["--appendonly", "yes", "--appendfsync", "always", "--replicaof"];
            let flags = [&flags[..], &["127.0.0.1", &port]].concat();
            let mut replica = Server::redis_with(&folder.join(name), &flags)?;
            primary.children.append(&mut replica.children);
        }
        await_answer(primary.port, "WAIT 2 100\r\n", ":2")?;
        Ok(primary)
    }

    /// Three members of etcd, which syncs every write on a majority.
    pub(crate) fn etcd(folder: &Path) -> Result<Server> {
        let mut ports = [0; 6];
        for port in &mut ports {
            *port = free_port()?;
        }
        let [a, b, c, peers @ ..] = ports;
        let clients = [a, b, c];
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let members = || clients.into_iter().zip(peers);
        let named = members().map(|(client, peer)| format!("m{client}={}", url(peer)));
        let cluster = named.collect::<Vec<_>>().join(",");
        let mut server = Server { port: a, ports: clients.to_vec(), children: Vec::new() };
        for (client, peer) in members() {
            let mut command = Command::new("etcd");
            command.args(["--name", &format!("m{client}"), "--initial-cluster", &cluster]);
            command.args(["--listen-client-urls", &url(client)]);
            command.args(["--advertise-client-urls", &url(client)]);
            command.args(["--listen-peer-urls", &url(peer)]);
            command.args(["--initial-advertise-peer-urls", &url(peer)]);
            // Large values are put by the second here; it keeps all that ever were.
            command.args(["--quota-backend-bytes", "8589934592"]);
            command.args(["--logger", "zap", "--log-level", "error", "--data-dir"]);
            let folder = folder.join(client.to_string());
            command.arg(&folder);
            server.children.push(spawn(&command, &folder).context("Debian: etcd-server")?);
        }
        for port in clients {
            await_http(port, "/health")?;
        }
        Ok(server)
    }

    /// The client port of the member of etcd that leads.
    pub(crate) fn etcd_leader(&self) -> Result<u16> {
        let leads = |port: &u16| {
            crate::http::get(*port, "/metrics")
                .is_ok_and(|it| it.contains("\netcd_server_is_leader 1"))
        };
        self.ports.iter().copied().find(leads).context("etcd has no leader")
    }

    fn start(port: u16, command: &Command, folder: &Path) -> Result<Server> {
        let children = vec![spawn(command, folder)?];
        Ok(Server { port, ports: vec![port], children })
    }

    /// Where a node of the cluster speaks the Redis protocol.
    pub(crate) fn resp_port(&self, node: u32) -> Result<u16> {
        Ok(self.port + u16::try_from(node)? - 1)
    }

    /// Where a node of the cluster speaks HTTP.
    pub(crate) fn http_port(&self, node: u32) -> Result<u16> {
        Ok(self.resp_port(node)? - 6379 + 8001)
    }

    /// Where a node of the cluster speaks gRPC.
    pub(crate) fn grpc_port(&self, node: u32) -> Result<u16> {
        Ok(self.resp_port(node)? - 6379 + 50051)
    }

    /// Kills a node of the cluster as `kill -9` does; `kvorum dev` starts it again.
    pub(crate) fn kill(&self, node: u32) -> Result<()> {
        let number = ["--node-num".to_owned(), node.to_string()];
        let parents = self.processes();
        for entry in fs::read_dir("/proc")?.flatten() {
            // Whatever cannot be read is not a process of ours, or has just ended.
            let read = |name| fs::read_to_string(entry.path().join(name)).unwrap_or_default();
            let ours =
                Stat::parse(&read("stat")).is_some_and(|stat| parents.contains(&stat.parent));
            let words: Vec<String> = read("cmdline").split('\0').map(str::to_owned).collect();
            if ours && words.windows(2).any(|pair| *pair == number) {
                let id = entry.file_name();
                let killed = Command::new("kill").arg("-KILL").arg(id).status()?;
                ensure!(killed.success(), "node {node} cannot be killed");
                return Ok(());
            }
        }
        bail!("node {node} is not running")
    }

    pub(crate) fn processes(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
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
fn spawn(command: &Command, folder: &Path) -> Result<Child> {
    fs::create_dir_all(folder)?;
    let log = File::create(folder.with_extension("log"))?;
    let program = command.get_program();
    let missing = || format!("starting {}", program.display());
    Command::new(program).arg("--version").output().with_context(missing)?;
    Command::new("setpriv")
        .args(["--pdeathsig", "TERM"])
        .arg(program)
        .args(command.get_args())
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .context("running setpriv (Debian: util-linux)")
}

impl Drop for Server {
    fn drop(&mut self) {
        for child in &mut self.children {
            let id = child.id().to_string();
            // SIGTERM lets `kvorum dev` stop its nodes; there is nobody to tell if that fails.
            let asked = Command::new("kill").args(["-TERM", &id]).status();
            if !asked.is_ok_and(|status| status.success()) {
                let _ = child.kill();
            }
        }
        for child in &mut self.children {
            let _ = child.wait();
        }
        // There is none if nothing was limited.
        let _ = fs::remove_dir(self.group());
    }
}

/// A folder of our own on the disk that the build uses: temporary file systems often have none.
pub(crate) fn scratch_folder(purpose: &str) -> Result<PathBuf> {
    let binary = std::env::current_exe()?;
    let target = binary.parent().context("the program lies in a folder")?;
    let scratch = target.join(format!("{purpose}-{}", std::process::id()));
    fs::create_dir_all(&scratch)?;
    Ok(scratch)
}

/// The binary that `KVORUM_BIN` names, or else one built from what is below `root`.
pub(super) fn binary(root: &Path) -> Result<PathBuf> {
    match std::env::var_os("KVORUM_BIN") {
        Some(binary) => Ok(PathBuf::from(binary)),
        None => build(root),
    }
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

fn free_port() -> Result<u16> {
    Ok(TcpListener::bind(local(0))?.local_addr()?.port())
}

/// The first of so many ports that nobody uses now, and that the kernel does not hand out: a node
/// that was stopped finds its ports free when it starts again.
pub(super) fn free_block(ports: u16) -> Result<u16> {
    let free = |port: u16| TcpListener::bind(local(port)).is_ok();
    let mut blocks = (24_000..30_000).step_by(usize::from(ports));
    blocks.find(|first| (0..ports).all(|port| free(first + port))).context("no free ports")
}

/// An offset at which three nodes find their ports free.
fn free_offset() -> Result<u16> {
    let free = |port: u16| TcpListener::bind(local(port)).is_ok();
    let mut offsets = (20..40).map(|hundreds| hundreds * 100);
    let all_free = |offset: &u16| {
        let bases = [6379, 7001, 8001, 50051, 51051];
        bases.iter().all(|base| (0..3).all(|node| free(base + offset + node)))
    };
    offsets.find(all_free).context("no free ports for three nodes")
}

/// Polls until a GET of `path` succeeds.
pub(super) fn await_http(port: u16, path: &str) -> Result<()> {
    await_start(port, || crate::http::get(port, path).is_ok())
}

/// Polls until the reply to a Redis command contains `wanted`.
pub(super) fn await_answer(port: u16, command: &str, wanted: &str) -> Result<()> {
    await_start(port, || ask(port, command, wanted).unwrap_or(false))
}

fn await_start(port: u16, is_ready: impl Fn() -> bool) -> Result<()> {
    let end = Instant::now() + START_TIMEOUT;
    while !is_ready() {
        ensure!(Instant::now() < end, "port {port} is not ready after {START_TIMEOUT:?}");
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

fn ask(port: u16, question: &str, wanted: &str) -> Result<bool> {
    let mut stream = TcpStream::connect_timeout(&local(port), Duration::from_secs(1))?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.write_all(question.as_bytes())?;
    let mut answer = [0_u8; 512];
    let length = stream.read(&mut answer)?;
    let text = String::from_utf8_lossy(answer.get(..length).unwrap_or_default());
    Ok(text.contains(wanted))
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
