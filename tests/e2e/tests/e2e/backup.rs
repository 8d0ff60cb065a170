//! `kvorum backup`, as operators use it.

mod bank;
mod content;
mod cut_off;
mod erasure;
mod follow;
mod moment;
mod proxy;
mod retention;
mod s3;
mod settings;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Process, kvorum, run_with, until};
use serde_json::Value;

/// A backup location, and the environment of the commands that use it.
#[derive(Clone)]
struct Location {
    name: String,
    environment: Vec<(&'static str, String)>,
}

impl Location {
    fn directory(cluster: &Cluster) -> Location {
        let name = cluster.scratch().join("backups").to_str().unwrap().to_owned();
        Location { name, environment: Vec::new() }
    }

    fn with(&self, variable: &'static str, value: &str) -> Location {
        let mut location = self.clone();
        location.environment.push((variable, value.to_owned()));
        location
    }

    /// For commands against node 1.
    fn at(&self, cluster: &Cluster) -> Location {
        self.with("KVORUM_ENDPOINT", &cluster.node(1).endpoint())
    }

    /// Runs `kvorum backup LINE LOCATION`, expects an exit code, and returns all output.
    fn run(&self, line: &str, expected: i32) -> String {
        let words =
            Vec::from_iter(["backup"].into_iter().chain(line.split(' ')).chain([&*self.name]));
        let environment = self.environment.iter().map(|(name, value)| (*name, value.as_str()));
        let (code, text) = run_with(&words, &Vec::from_iter(environment), "");
        assert_eq!(code, expected, "{line}: {text}");
        text
    }

    fn fails(&self, line: &str, code: i32, message: &str) {
        let text = self.run(line, code);
        assert!(text.contains(message), "{line}: {text}");
    }

    /// Starts such a command.
    fn start(&self, line: &str) -> Running {
        let mut command = Command::new(kvorum());
        let log = tempfile::NamedTempFile::new().unwrap();
        command.arg("backup").args(line.split(' ')).arg(&self.name);
        command.env_clear().envs(self.environment.iter().cloned()).stdin(Stdio::null());
        command.envs(std::env::var_os("LLVM_PROFILE_FILE").map(|path| ("LLVM_PROFILE_FILE", path)));
        let output = File::options().append(true).open(log.path()).unwrap();
        command.stdout(output.try_clone().unwrap()).stderr(output);
        Running { process: Process::start(&mut command), log }
    }

    /// The backups, oldest first; none if the location does not exist yet.
    fn list(&self) -> Vec<Value> {
        if !self.name.starts_with("s3://") && !fs::exists(&self.name).unwrap() {
            return Vec::new();
        }
        let document: Value = serde_json::from_str(&self.run("list --output json", 0)).unwrap();
        document["backups"].as_array().unwrap().clone()
    }

    fn states(&self) -> Vec<String> {
        self.list().iter().map(|one| one["state"].as_str().unwrap().to_owned()).collect()
    }

    fn await_states(&self, states: &[&str]) {
        until(&format!("the backups are {states:?}"), || (self.states() == states).then_some(()));
    }

    /// The subdirectory of the newest backup in a directory.
    fn newest(&self) -> PathBuf {
        PathBuf::from(&self.name).join(self.list().last().unwrap()["id"].as_str().unwrap())
    }
}

struct Running {
    process: Process,
    log: tempfile::NamedTempFile,
}

impl Running {
    /// Waits for an exit code, and returns all output.
    fn finish(mut self, expected: i32) -> String {
        let status = until("the command exits", || self.process.ended());
        let text = fs::read_to_string(self.log.path()).unwrap();
        assert_eq!(status.code(), Some(expected), "{text}");
        text
    }
}

/// Sends a Redis command to node 1.
fn say(cluster: &Cluster, line: &str) -> Answer {
    let answer = cluster.node(1).resp().say(&Vec::from_iter(line.split(' ')));
    assert!(answer.error().is_none(), "{line:.80}: {answer:?}");
    answer
}

fn bulk(text: &str) -> Answer {
    Answer::Bulk(text.into())
}

/// Writes `count` keys of 1000 bytes.
fn fill(cluster: &Cluster, count: usize) {
    let keys = Vec::from_iter((0..count).map(|n| format!("filler:{n}")));
    for keys in keys.chunks(500) {
        let sets =
            Vec::from_iter(keys.iter().map(|key| vec![b"SET", key.as_bytes(), &[b'x'; 1000]]));
        assert!(cluster.node(1).resp().pipeline(&sets).iter().all(Answer::is_ok));
    }
}
