//! Where the kvorum binary is: in `KVORUM_BIN`, or built on first use.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;

use serde_json::Value;

/// The root of the workspace.
fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// What a process needs of the environment of the tests; the last one is for coverage.
const INHERITED: [&str; 3] = ["PATH", "HOME", "LLVM_PROFILE_FILE"];

/// A command of kvorum whose environment holds no settings.
pub(crate) fn command(subcommand: &str) -> Command {
    with_clean_environment(Command::new(kvorum()), subcommand)
}

/// [`command`] of a given binary, started by another command that becomes it, if there is one.
pub(crate) fn command_with(starter: &[String], binary: &Path, subcommand: &str) -> Command {
    let Some((first, rest)) = starter.split_first() else {
        return with_clean_environment(Command::new(binary), subcommand);
    };
    let mut started = Command::new(first);
    started.args(rest).arg(binary);
    with_clean_environment(started, subcommand)
}

/// A shell that runs this line, whose last command starts a node. The shell becomes the node, which ends
/// with this process like all others.
pub(crate) fn shell(line: &str) -> Command {
    let (before, last) = line.rsplit_once(" && ").unwrap_or(("true", line));
    let line = format!("{before} && exec {last} --die-with-parent {}", std::process::id());
    let mut shell = Command::new("sh");
    shell.arg("-c");
    with_clean_environment(shell, &line)
}

fn with_clean_environment(mut command: Command, argument: &str) -> Command {
    command.arg(argument).env_clear().env("RUST_BACKTRACE", "1").stdin(Stdio::null());
    for name in INHERITED {
        if let Some(value) = std::env::var_os(name) {
            command.env(name, value);
        }
    }
    command
}

/// Runs a command to its end; returns its exit code, and the JSON document it wrote.
///
/// # Panics
/// It writes no JSON document.
#[must_use]
pub fn run(subcommand: &str, arguments: &[&str]) -> (i32, Value) {
    let mut command = command(subcommand);
    let output = command.args(arguments).args(["--output", "json"]).output();
    let output = output.expect("the command can be run");
    let text = String::from_utf8_lossy(&output.stdout);
    let document = serde_json::from_str(&text).unwrap_or_else(|error| {
        let complaint = String::from_utf8_lossy(&output.stderr);
        panic!("{subcommand} {arguments:?}: {error}: {text:?}; {complaint}")
    });
    (output.status.code().unwrap_or(-1), document)
}

/// Runs a command to its end.
///
/// # Panics
/// It cannot be run.
#[must_use]
pub fn exec(subcommand: &str, arguments: &[&str]) -> Output {
    command(subcommand).args(arguments).output().expect("the command can be run")
}

/// Runs a command to its end with an environment and something on standard input; returns its exit
/// code and all that it wrote.
///
/// # Panics
/// It cannot be run.
#[must_use]
pub fn run_with(arguments: &[&str], environment: &[(&str, &str)], input: &str) -> (i32, String) {
    let mut command = command(arguments[0]);
    command.args(&arguments[1..]).envs(environment.iter().copied());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the command can be run");
    // A command that reads nothing may have ended before this.
    let _ = child.stdin.take().expect("a pipe").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("the command ends");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code().unwrap_or(-1), String::from_utf8_lossy(&text).into_owned())
}

/// The path of the binary under test.
pub fn kvorum() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os("KVORUM_BIN") {
        Some(path) => workspace().join(path).canonicalize().expect("KVORUM_BIN names no file"),
        None => build(),
    })
}

/// Builds the binary with the profile of the tests. Cargo itself says where it put it.
fn build() -> PathBuf {
    let profile: &[&str] = if cfg!(debug_assertions) { &[] } else { &["--release"] };
    let output = Command::new(env!("CARGO"))
        // An example makes cargo resolve the same features as for tests, so no dependency is built
        // again.
        .args(["build", "--workspace", "--bin", "kvorum", "--example", "seats"])
        .args(["--message-format", "json-render-diagnostics"])
        .args(profile)
        .current_dir(workspace())
        .stderr(Stdio::inherit())
        .output()
        .expect("cargo can be run");
    assert!(output.status.success(), "the kvorum binary cannot be built");
    let messages = String::from_utf8(output.stdout).expect("cargo writes UTF-8");
    let mut executables = messages.lines().filter_map(|line| {
        let message: Value = serde_json::from_str(line).ok()?;
        let is_kvorum = message.pointer("/target/name")? == "kvorum";
        message.get("executable")?.as_str().filter(|_| is_kvorum).map(PathBuf::from)
    });
    executables.next_back().expect("cargo names the executable it has built")
}
