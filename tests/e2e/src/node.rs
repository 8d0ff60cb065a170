//! One `kvorum server` process.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{self, Command, ExitStatus};

use rustix::process::Signal;
use serde_json::Value;

use crate::binary;
use crate::http;
use crate::poll::until;
use crate::ports::NodePorts;
use crate::process::Process;
use crate::resp::Resp;
#[cfg(feature = "grpc")]
use crate::rpc::Rpc;

/// How much of a log is shown when a test fails.
const TAIL_LINES: usize = 40;

/// A node: its configuration, and its process while it runs.
#[derive(Debug)]
pub struct Node {
    id: u32,
    ports: NodePorts,
    /// Settings by their names, given as flags: what makes it this node of this cluster.
    flags: BTreeMap<String, String>,
    /// The environment: what the test is about.
    environment: BTreeMap<String, String>,
    data_dir: PathBuf,
    log: PathBuf,
    /// A command with its arguments that becomes the node's, if there is one.
    starter: Vec<String>,
    /// Its binary, unless that is the one under test.
    binary: Option<PathBuf>,
    process: Option<Process>,
}

/// How a node that refused to start ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Its exit code.
    pub code: Option<i32>,
    /// Why, in one sentence.
    pub sentence: String,
    /// The command that it advises; empty if it advises none.
    pub command: String,
}

impl Node {
    /// A node that is not running. Its data goes to `data_dir`, what it writes to `log`.
    #[must_use]
    pub fn new(id: u32, ports: NodePorts, peers: &str, data_dir: PathBuf, log: PathBuf) -> Node {
        let mut flags: BTreeMap<String, String> = ports
            .all()
            .map(|(purpose, port)| (format!("{purpose}_port"), port.to_string()))
            .into_iter()
            .collect();
        flags.insert("node_num".to_owned(), id.to_string());
        flags.insert("peers".to_owned(), peers.to_owned());
        // Nodes in network namespaces would need a marker, and wait at a restart.
        let environment = [("KVORUM_BOOTSTRAP", "always"), ("KVORUM_BOOTSTRAP_WAIT", "0")];
        let environment =
            environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        Node {
            id,
            ports,
            flags,
            environment,
            data_dir,
            log,
            starter: Vec::new(),
            binary: None,
            process: None,
        }
    }

    /// Its id.
    #[must_use]
    pub const fn id(&self) -> u32 {
        self.id
    }

    /// Its ports.
    #[must_use]
    pub const fn ports(&self) -> NodePorts {
        self.ports
    }

    /// Where its data is.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Puts its data elsewhere from the next start on.
    pub fn set_data_dir(&mut self, path: &Path) {
        path.clone_into(&mut self.data_dir);
    }

    /// Changes a setting from the next start on; given in the environment.
    pub fn set(&mut self, name: &str, value: &str) {
        self.environment.insert(format!("KVORUM_{}", name.to_ascii_uppercase()), value.to_owned());
    }

    /// Omits a setting of the environment from the next start on.
    pub fn unset(&mut self, name: &str) {
        self.environment.remove(&format!("KVORUM_{}", name.to_ascii_uppercase()));
    }

    /// Gives a setting by another name of the environment, and not as a flag, from the next start on.
    pub fn set_variable(&mut self, setting: &str, variable: &str, value: &str) {
        self.flags.remove(setting);
        self.environment.insert(variable.to_owned(), value.to_owned());
    }

    /// Changes a setting from the next start on; given as a flag.
    pub fn set_flag(&mut self, name: &str, value: &str) {
        self.flags.insert(name.to_owned(), value.to_owned());
    }

    /// Omits a flag from the next start on.
    pub fn unset_flag(&mut self, name: &str) {
        self.flags.remove(name);
    }

    /// Its gRPC address.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.ports.grpc)
    }

    /// Lets its process open no more than so many files from the next start on.
    pub fn limit_files(&mut self, files: u32) {
        self.start_with(&["prlimit", &format!("--nofile={files}:{files}")]);
    }

    /// Lets another command start its process from the next start on, and become it.
    pub fn start_with(&mut self, starter: &[&str]) {
        self.starter = starter.iter().map(|word| (*word).to_owned()).collect();
    }

    /// Runs another release from the next start on.
    pub fn set_binary(&mut self, path: &Path) {
        self.binary = Some(path.to_owned());
    }

    /// The highest format version of its segments, which decides whether an older release opens them.
    ///
    /// # Panics
    /// It has no segment.
    #[must_use]
    pub fn segment_version(&self) -> u8 {
        let version = |path: PathBuf| {
            let mut header = [0; 9];
            File::open(path).and_then(|mut file| file.read_exact(&mut header)).ok()?;
            Some(header[8])
        };
        let files = fs::read_dir(self.data_dir.join("store")).expect("a store").flatten();
        let segments =
            files.map(|file| file.path()).filter(|path| path.extension() == Some("log".as_ref()));
        segments.filter_map(version).max().expect("a segment")
    }

    /// The process.
    ///
    /// # Panics
    /// The node is not running.
    #[must_use]
    pub fn process(&self) -> &Process {
        self.process.as_ref().unwrap_or_else(|| panic!("node {} is not running", self.id))
    }

    /// Whether it was started and not ended since by this harness.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Starts the process, and returns at once.
    ///
    /// # Panics
    /// It is running.
    pub fn start(&mut self) {
        assert!(self.process.is_none(), "node {} is running", self.id);
        self.process = Some(Process::start(&mut self.command()));
    }

    fn command(&self) -> Command {
        let log = self.open_log();
        let program = self.binary.as_deref().unwrap_or_else(|| binary::kvorum());
        let mut command = binary::command_with(&self.starter, program, "server");
        // Even if the tests themselves are killed nothing is left running.
        command.arg("--die-with-parent").arg(process::id().to_string());
        for (name, value) in &self.flags {
            command.arg(format!("--{}", name.replace('_', "-"))).arg(value);
        }
        if self.binary.is_none() {
            // Both ways to serve sessions are tested, however many cores this machine has.
            command.env("KVORUM_IO_THREADS", if self.id % 2 == 1 { "2" } else { "0" });
        }
        command.envs([self.data_variable()]).envs(&self.environment);
        command.stdout(log.try_clone().expect("a log file")).stderr(log);
        command
    }

    /// Starts the process, which is expected to end by itself, and tells how it did.
    ///
    /// # Panics
    /// It goes on running.
    pub fn refuse(&self) -> Refusal {
        let before = self.log().len();
        let status = Process::start(&mut self.command()).wait();
        self.last_words(before, status)
    }

    /// Waits for the end of a process that refuses to start, and tells how it did.
    ///
    /// # Panics
    /// It goes on running.
    pub fn refused(&mut self) -> Refusal {
        let status = self.take().wait();
        self.last_words(0, status)
    }

    fn last_words(&self, from: usize, status: ExitStatus) -> Refusal {
        let log = self.log();
        let said = log.get(from..).unwrap_or_default();
        let sentence = said.lines().rfind(|line| line.starts_with("kvorum: ")).unwrap_or_default();
        let command = said.lines().last().and_then(|line| line.strip_prefix("    "));
        let command = command.unwrap_or_default().to_owned();
        Refusal { code: status.code(), sentence: sentence.to_owned(), command }
    }

    /// Starts the process by a command line, as somebody does who pastes it into the shell where the
    /// node was started before.
    ///
    /// # Panics
    /// It is running.
    pub fn paste(&mut self, line: &str) {
        let environment = self.environment.clone();
        self.run_line(line, environment.into_iter().chain([self.data_variable()]));
    }

    /// [`Node::paste`] into a new shell, which knows no settings.
    ///
    /// # Panics
    /// It is running.
    pub fn paste_into_new_shell(&mut self, line: &str) {
        self.run_line(line, std::iter::empty());
    }

    fn run_line(&mut self, line: &str, environment: impl Iterator<Item = (String, String)>) {
        assert!(self.process.is_none(), "node {} is running", self.id);
        let mut shell = binary::shell(line);
        let log = self.open_log();
        shell.envs(environment).stdout(log.try_clone().expect("a log file")).stderr(log);
        self.process = Some(Process::start(&mut shell));
    }

    fn open_log(&self) -> File {
        File::options().create(true).append(true).open(&self.log).expect("a log file")
    }

    fn data_variable(&self) -> (String, String) {
        ("KVORUM_DATA_DIR".to_owned(), self.data_dir.to_str().expect("a path as text").to_owned())
    }

    /// Kills the process as `kill -9` does.
    ///
    /// # Panics
    /// It is not running.
    pub fn kill(&mut self) {
        self.take().kill();
    }

    /// Stops the process in order.
    ///
    /// # Panics
    /// It is not running, takes too long, or complains.
    pub fn stop(&mut self) {
        let status = self.take().stop();
        assert!(status.success(), "node {} was stopped and ended with {status}", self.id);
    }

    fn take(&mut self) -> Process {
        self.process.take().unwrap_or_else(|| panic!("node {} is not running", self.id))
    }

    /// Stops the process from running on, as a machine that hangs does.
    pub fn freeze(&self) {
        self.process().signal(Signal::STOP);
    }

    /// Lets it run on.
    pub fn thaw(&self) {
        self.process().signal(Signal::CONT);
    }

    /// Leaves its process to the caller, as if it had been forgotten.
    ///
    /// # Panics
    /// It is not running.
    pub fn let_go(&mut self) -> Process {
        self.take()
    }

    /// Deletes its data.
    ///
    /// # Panics
    /// It is running.
    pub fn wipe(&self) {
        assert!(self.process.is_none(), "node {} is running", self.id);
        fs::remove_dir_all(&self.data_dir).expect("a data directory can be deleted");
    }

    /// Whether it takes requests, and holds everything it should.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        http::get(self.ports.http, "/readyz").is_ok_and(|answer| answer.status == 200)
    }

    /// Waits until [`Node::is_whole`].
    ///
    /// # Panics
    /// It ends, or takes too long.
    pub fn await_whole(&mut self) {
        let what = format!("node {} serves and is not rebuilding", self.id);
        until(&what, || {
            self.assert_running();
            self.is_whole().then_some(())
        });
    }

    /// Whether the process has ended by itself.
    pub fn has_ended(&mut self) -> bool {
        self.process.as_mut().and_then(Process::ended).is_some()
    }

    /// # Panics
    /// The process has ended by itself.
    pub fn assert_running(&mut self) {
        assert!(!self.has_ended(), "node {} ended by itself", self.id);
    }

    /// How many nodes are alive in its eyes and connected to it, itself included.
    #[must_use]
    pub fn sees(&self) -> usize {
        let nodes = http::get(self.ports.http, "/v1/nodes").ok();
        let nodes = nodes.filter(|answer| answer.status == 200).map(|answer| answer.json());
        let nodes = nodes.as_ref().and_then(|nodes| nodes["nodes"].as_array());
        let there = |node: &&Value| node["up"] == true && node["state"] == "alive";
        nodes.map_or(0, |nodes| nodes.iter().filter(there).count())
    }

    /// What it says of a node in `/v1/nodes`.
    ///
    /// # Panics
    /// It does not answer, or knows no such node.
    #[must_use]
    pub fn says_of(&self, id: u32) -> Value {
        let nodes = http::get(self.ports.http, "/v1/nodes").expect("nodes").json();
        let mut nodes = nodes["nodes"].as_array().expect("a list").iter();
        nodes.find(|node| node["id"] == id).expect("all nodes are known").clone()
    }

    /// What it thinks of another node: `alive`, `suspect` or `down`.
    ///
    /// # Panics
    /// It does not answer, or knows no such node.
    #[must_use]
    pub fn thinks_of(&self, id: u32) -> String {
        self.says_of(id)["state"].as_str().expect("a state").to_owned()
    }

    /// The leader of a key of `default`, if this node answers and knows one.
    #[must_use]
    pub fn leader_of(&self, key: &str) -> Option<u32> {
        let key = key.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
        let route = http::get(self.ports.http, &format!("/v1/route?key={key}")).ok()?;
        let route = (route.status == 200).then(|| route.json())?;
        route["leader"].as_u64()?.try_into().ok()
    }

    /// The sum of a metric over all its labels; zero if there is none of this name.
    ///
    /// # Panics
    /// The node does not answer.
    #[must_use]
    pub fn metric(&self, name: &str) -> f64 {
        let page = http::get(self.ports.http, "/metrics").expect("metrics").text();
        let value = |line: &str| -> Option<f64> {
            let rest = line.strip_prefix(name)?;
            let (labels, value) = rest.rsplit_once(' ')?;
            (labels.is_empty() || labels.starts_with('{')).then_some(())?;
            value.parse().ok()
        };
        page.lines().filter_map(value).sum()
    }

    /// A connection of the Redis protocol.
    ///
    /// # Panics
    /// The node does not take it.
    #[must_use]
    pub fn resp(&self) -> Resp {
        Resp::connect(self.ports.resp).expect("the node takes Redis connections")
    }

    /// A gRPC client.
    #[cfg(feature = "grpc")]
    #[must_use]
    pub fn rpc(&self) -> Rpc {
        Rpc::new(self.ports.grpc)
    }

    /// Everything it has written so far, over all its starts.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The last lines it has written.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}
