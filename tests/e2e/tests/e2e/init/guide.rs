//! Runs the commands of the guide to a secure cluster. Each host is a directory with a loopback
//! address and free ports of its own.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kvorum_e2e::{PortBlock, Process, kvorum, run_with, until};
use tempfile::TempDir;

const GUIDE: &str = include_str!("../../../../../docs/getting-started/secure-cluster.md");
const HOSTS: [u32; 4] = [1, 2, 3, 4];

#[test]
#[ignore = "slow"]
fn creates_and_grows_cluster_then_replaces_admin() {
    let mut hosts = Hosts::new();
    for Step { host, command, expected } in steps() {
        if let Some(command) = command.strip_suffix(" &") {
            hosts.start(host, command);
            continue;
        }
        let (succeeded, printed) = hosts.run(host, command);
        let is_as_shown =
            succeeded != expected.starts_with("kvorum: ") && matches(&expected, &printed);
        assert!(is_as_shown, "db{host}$ {command}\n{printed}\n{}", hosts.logs());
    }
    assert_only_the_new_administrator_is_admitted(&hosts);
    assert_no_host_holds_a_key_of_another(&hosts);
    let (_, status) = until("the status shows no problem", || {
        Some(hosts.run(1, "kvorum status")).filter(|(succeeded, _)| *succeeded)
    });
    assert!(status.contains("node-4"), "{status}");
}

fn assert_only_the_new_administrator_is_admitted(hosts: &Hosts) {
    let file = |name: &str| hosts.dir(1).join(name).to_str().unwrap().to_owned();
    let ca = file("kvorum-secrets/ca.crt");
    let [cert, key] = ["crt", "key"].map(|end| file(&format!("kvorum-secrets/user-admin.{end}")));
    for host in HOSTS {
        let endpoint = hosts.localize(&format!("db{host}.example.org:50051"));
        let get = |login: &[&str]| {
            let get = ["get", "greeting", "--endpoint", &endpoint, "--tls-ca", &ca];
            run_with(&[&get[..], login].concat(), &[], "")
        };
        until("the new token is accepted", || {
            (get(&["--token-file", &file("ops.token")]) == (0, "hello\n".to_owned())).then_some(())
        });
        let token = file("kvorum-secrets/token");
        for old in [&["--token-file", &token][..], &["--tls-cert", &cert, "--tls-key", &key]] {
            until(&format!("node {host} refuses {old:?}"), || {
                let (code, said) = get(old);
                (code == 1 && (said.contains("(NOAUTH") || said.contains("(NOPERM"))).then_some(())
            });
        }
    }
}

fn assert_no_host_holds_a_key_of_another(hosts: &Hosts) {
    let names = |host| {
        let files = files(&hosts.dir(host)).into_iter();
        let mut names: Vec<String> =
            files.map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect();
        names.sort();
        names.join(" ")
    };
    let first = names(1);
    assert!(!first.contains(".join") && first.matches(".key").count() == 5, "{first}");
    for own in ["ca.key", "master.key", "node-1.key", "user-admin.key", "user-metrics.key"] {
        assert!(first.contains(own), "{first}");
    }
    for host in 2..=4 {
        let own = format!("node-{host}.crt node-{host}.key");
        let all =
            format!("ca.crt cluster.secret kvorum.toml master.key {own} server.log token.secret");
        assert_eq!(names(host), all);
    }
    let all = HOSTS.iter().flat_map(|host| files(&hosts.dir(*host)));
    let all: Vec<_> = all.map(|path| (fs::read_to_string(&path).unwrap(), path)).collect();
    for (secret, path) in &all {
        let name = path.to_str().unwrap();
        if [".key", "token", ".secret"].iter().any(|end| name.ends_with(end)) {
            assert_eq!(fs::metadata(path).unwrap().mode() & 0o777, 0o600, "{name}");
            let copies = all.iter().filter(|(text, _)| text.contains(secret.trim())).count();
            assert_eq!(copies, if name.ends_with(".secret") { HOSTS.len() } else { 1 }, "{name}");
        }
    }
}

/// The files below a directory, without the nodes' data.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let entries = entries.filter(|path| !path.ends_with("data"));
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// A line `dbN$ COMMAND` of the guide, and the lines below it.
struct Step {
    host: u32,
    command: &'static str,
    expected: String,
}

fn steps() -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for fence in GUIDE.split("```").skip(1).step_by(2) {
        for line in fence.strip_prefix("console\n").expect("every fence is run").lines() {
            match line.strip_prefix("db").and_then(|rest| rest.split_once("$ ")) {
                Some((host, command)) => {
                    steps.push(Step {
                        host: host.parse().unwrap(),
                        command,
                        expected: String::new(),
                    });
                }
                None => steps.last_mut().unwrap().expected += &format!("{line}\n"),
            }
        }
    }
    steps
}

/// Whether a text is the expected one, in which `…` stands for anything.
fn matches(expected: &str, printed: &str) -> bool {
    let printed = printed.trim();
    match expected.split_once('…') {
        None => expected.trim() == printed,
        Some((head, tail)) => printed.strip_prefix(head.trim()).is_some_and(|rest| {
            let mut starts = rest.char_indices().map(|(at, _)| at).chain([rest.len()]);
            starts.any(|at| matches(tail, &rest[at..]))
        }),
    }
}

struct Hosts {
    servers: Vec<Process>,
    ports: PortBlock,
    root: TempDir,
}

impl Hosts {
    fn new() -> Hosts {
        let root = tempfile::tempdir().unwrap();
        symlink(kvorum(), root.path().join("kvorum")).unwrap();
        for host in HOSTS {
            fs::create_dir(root.path().join(address(host))).unwrap();
            fs::write(root.path().join(format!("{host}.env")), "").unwrap();
        }
        Hosts { servers: Vec::new(), ports: PortBlock::take(), root }
    }

    fn dir(&self, host: u32) -> PathBuf {
        self.root.path().join(address(host))
    }

    /// Replaces the guide's host names and gRPC ports with those of this test.
    fn localize(&self, text: &str) -> String {
        HOSTS.into_iter().fold(text.to_owned(), |text, host| {
            let address = address(host);
            let endpoint = format!("{address}:{}", self.ports.of(host).grpc);
            text.replace(&format!("db{host}.example.org"), &address)
                .replace(&format!("{address}:50051"), &endpoint)
        })
    }

    /// A shell with the variables that earlier commands on the host have exported.
    fn shell(&self, host: u32, script: &str) -> Command {
        let root = self.root.path().display();
        let prelude = format!(
            "source ../{host}.env\nscp() {{ cp --preserve=mode \"$1\" \"../${{2/://}}\"; }}\n"
        );
        let mut shell = Command::new("bash");
        shell.arg("-c").arg(prelude + &self.localize(script));
        shell.current_dir(self.dir(host)).stdin(Stdio::null()).env_clear();
        shell.env("PATH", format!("{root}:{}", std::env::var("PATH").unwrap()));
        shell
    }

    /// Returns whether the command succeeded, and what it printed.
    fn run(&self, host: u32, command: &str) -> (bool, String) {
        let script = format!("exec 2>&1\n{command} || exit\nexport -p > ../{host}.env");
        let output = self.shell(host, &script).output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }

    /// Starts a server. The environment moves its listeners and the addresses in its file.
    fn start(&mut self, host: u32, command: &str) {
        let script = format!("exec {command} --die-with-parent {}", std::process::id());
        let mut shell = self.shell(host, &script);
        let ports = self.ports.of(host);
        for (name, port) in ports.all().into_iter().chain([("resp_cluster", ports.peer + 1)]) {
            shell.env(format!("KVORUM_{}_PORT", name.to_uppercase()), port.to_string());
        }
        for line in fs::read_to_string(self.dir(host).join("kvorum.toml")).unwrap().lines() {
            if let Some((name @ ("peers" | "join"), list)) = line.split_once(" = ") {
                let variable = format!("KVORUM_{}", name.to_uppercase());
                shell.env(variable, self.localize(list.trim_matches('"')));
            }
        }
        self.servers.push(Process::start(shell.env("KVORUM_BIND", address(host))));
    }

    fn logs(&self) -> String {
        let log = |host| fs::read_to_string(self.dir(host).join("server.log")).unwrap_or_default();
        HOSTS.map(log).join("\n")
    }
}

fn address(host: u32) -> String {
    format!("127.0.0.1{host}")
}
