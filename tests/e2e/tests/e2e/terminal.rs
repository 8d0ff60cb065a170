//! The CLI on a terminal and in pipes: escaping, bounded input, help, and `top`.

use std::fs::{self, File};
use std::io::Write;
use std::process::{ChildStdin, Command, Stdio};

use kvorum_e2e::{Node, Plan, Process, exec, kvorum, run_with, until};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

/// Sets the window title, returns the cursor, and clears the screen with a C1 control.
const HOSTILE: &str = "\x1b]0;x\x07\r\u{9b}2J";
const ESCAPED: &str = r"\x1b]0;x\x07\r\u009b2J";

fn endpoint(node: &Node) -> String {
    format!("127.0.0.1:{}", node.ports().grpc)
}

/// A shell command on a pseudo-terminal of 80 columns, with `$KVORUM` and `$HOSTILE` set.
struct Terminal {
    process: Process,
    keyboard: ChildStdin,
    output: NamedTempFile,
}

impl Terminal {
    fn start(node: &Node, line: &str) -> Terminal {
        let output = NamedTempFile::new().unwrap();
        let mut command = Command::new("script");
        command.args(["-qec", &format!("stty cols 80 rows 24; {line}"), "/dev/null"]);
        command.env("SHELL", "/bin/sh").env("TERM", "xterm").env("KVORUM", kvorum());
        command.env("HOSTILE", HOSTILE).env("KVORUM_ENDPOINT", endpoint(node));
        command.stdin(Stdio::piped()).stdout(output.reopen().unwrap());
        let mut process = Process::start(&mut command);
        Terminal { keyboard: process.take_stdin(), process, output }
    }

    fn shown(&self) -> String {
        fs::read_to_string(self.output.path()).unwrap().replace("\r\n", "\n")
    }

    fn finish(mut self) -> String {
        until("the command exits", || self.process.ended());
        self.shown()
    }
}

#[test]
fn control_characters_escaped_on_tty_but_not_pipe() {
    let cluster = Plan::nodes(1).start();
    let node = cluster.node(1);
    let value = [HOSTILE.as_bytes(), "\né".as_bytes(), b"\xff"].concat();
    assert!(node.resp().call(&[b"SET", HOSTILE.as_bytes(), &value]).unwrap().is_ok());

    let at = format!("--endpoint={}", endpoint(node));
    assert_eq!(exec("get", &[HOSTILE, &at, "--raw"]).stdout, value);
    assert_eq!(exec("get", &[HOSTILE, &at]).stdout, [&value[..], b"\n"].concat());
    assert_eq!(exec("scan", &[&at]).stdout, [HOSTILE.as_bytes(), b"\t", &value, b"\n"].concat());

    let shown = |line: &str| Terminal::start(node, &format!("\"$KVORUM\" {line}")).finish();
    let is_plain = |text: &str| !text.replace('\n', "").contains(char::is_control);
    assert_eq!(shown("get $HOSTILE"), format!("{ESCAPED}\né\\xff\n"));
    assert_eq!(shown("get $HOSTILE --raw"), format!("{ESCAPED}\né\\xff"));
    assert_eq!(shown("scan"), format!("{ESCAPED}\t{ESCAPED}\\né\\xff\n"));
    let json = shown("scan --output json");
    assert!(is_plain(&json), "{json:?}");
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["key"], HOSTILE);
    assert_eq!(shown("del $HOSTILE"), format!("{ESCAPED}: deleted\n"));
    assert_eq!(shown("get $HOSTILE"), format!("{ESCAPED}: not found\n"));
    for line in [
        "cas $HOSTILE v --if-present",
        "get k --keyspace $HOSTILE",
        "get k $HOSTILE",
        "audit verify $HOSTILE",
    ] {
        let error = shown(line);
        assert!(error.contains("2J") && is_plain(&error), "{line}: {error:?}");
    }
}

#[test]
fn the_text_log_escapes_controls_and_newlines() {
    let mut cluster = Plan::nodes(1).prepare();
    // The node warns of a variable that is no setting.
    cluster.node_mut(1).set_variable("none", &format!("KVORUM_{HOSTILE}\nforged"), "1");
    cluster.start_all();
    let log = cluster.node(1).log();
    assert!(log.contains(r"2J\nforged"), "{log:?}");
    assert!(!log.replace('\n', "").contains(char::is_control), "{log:?}");
}

#[test]
fn endless_input_rejected_within_512_mib() {
    let cluster = Plan::nodes(1).start();
    let mut wrong = Vec::new();
    for line in [
        "put k -",
        "cas k - --if-absent",
        "get k --token-file /dev/stdin",
        "get k --user ann --password-file /dev/stdin",
        "get k --tls-ca /dev/stdin",
        "audit verify /dev/stdin",
        "cert show /dev/stdin",
        "config check --config /dev/stdin",
        "user add ann --users-file users.toml",
        "user list --users-file /dev/stdin",
        "init",
    ] {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("ulimit -v 524288 && exec \"$0\" {line}")]).arg(kvorum());
        command.env("KVORUM_ENDPOINT", endpoint(cluster.node(1))).current_dir(cluster.scratch());
        let output = command.stdin(File::open("/dev/zero").unwrap()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        let limit = error.split_once("limit of ").and_then(|(_, rest)| rest.split_once(" bytes"));
        let named = limit.is_some_and(|(number, _)| number.parse::<u32>().is_ok());
        if !named || !matches!(output.status.code(), Some(1 | 2 | 78)) {
            wrong.push(format!("{line}: {}: {error}", output.status));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(cluster.node(1).rpc().get("k").unwrap(), None);
}

#[test]
#[ignore = "slow"]
fn set_stores_stdin_up_to_reported_limit() {
    let cluster = Plan::nodes(1).with("max_value", "4096").start();
    let at = format!("--endpoint={}", endpoint(cluster.node(1)));
    let set = |len| run_with(&["set", "k", "-", &at, "--timeout=30s"], &[], &"x".repeat(len));
    assert_eq!(set(4096).0, 0);
    // The node's limit for a value, its limit for a gRPC message, and the CLI's own.
    for (len, limit) in [(4097, "4096"), (16 << 20, "4194304"), ((512 << 20) + 1, "536870912")] {
        let (code, error) = set(len);
        assert!(code == 1 && error.contains(limit) && error.contains("executed: no"), "{error}");
    }
    assert_eq!(exec("get", &["k", "--raw", &at]).stdout, [b'x'; 4096]);
}

#[test]
fn a_wrong_port_is_named() {
    let cluster = Plan::nodes(1).start();
    let ports = cluster.node(1).ports();
    for (port, name) in [(ports.resp, "Redis"), (ports.peer, "peer port")] {
        let at = format!("--endpoint=127.0.0.1:{port}");
        let (code, error) = run_with(&["get", "k", &at], &[], "");
        assert!(code == 3 && error.contains(name) && error.contains("gRPC port"), "{error}");
    }
}

#[test]
fn node_conflicts_with_endpoint_flag_and_variable() {
    let cluster = Plan::nodes(1).start();
    let endpoint = cluster.node(1).endpoint();
    for (code, error) in [
        run_with(&["get", "k", "--node=1", "--endpoint", &endpoint], &[], ""),
        run_with(&["get", "k", "--node=1"], &[("KVORUM_ENDPOINT", &endpoint)], ""),
    ] {
        assert!(code == 2 && error.contains("--endpoint or while KVORUM_ENDPOINT"), "{error}");
    }
}

#[test]
fn the_help_command_prints_what_the_flag_does() {
    for command in [&[][..], &["put"], &["set"], &["repair", "quarantine"]] {
        let (code, help) = run_with(&[&["help"], command].concat(), &[], "");
        assert!(code == 0 && help.contains("Usage: "), "{help}");
        assert_eq!(help, run_with(&[command, &["--help"]].concat(), &[], "").1);
    }
    assert_eq!(exec("help", &["frobnicate"]).status.code(), Some(2));
}

#[test]
fn top_fits_80_columns_and_always_restores_terminal() {
    let cluster = Plan::nodes(1).with("name", &format!("{}-7", "long".repeat(12))).start();
    let line = r#"stty -g; sh -c 'echo $$; exec "$KVORUM" top'; echo "exit $?"; stty -g"#;
    for keys in [Some("xq"), Some("\x03"), None] {
        let mut terminal = Terminal::start(cluster.node(1), line);
        let shown = until("a frame", || Some(terminal.shown()).filter(|s| s.contains("\x1b[J")));
        let frame = shown.split_once("\x1b[H").unwrap().1.split_once("\x1b[J").unwrap().0;
        let rows: Vec<&str> = frame.lines().map(|row| row.trim_end_matches("\x1b[K")).collect();
        assert!(rows[0].ends_with("keys") && rows[1].contains("long-7 up"), "{rows:#?}");
        assert!(rows.iter().all(|row| row.len() <= 80), "{rows:#?}");

        let mut before = shown.lines();
        let modes = before.next().unwrap();
        let pid = before.next().unwrap().parse().unwrap();
        match keys {
            Some(keys) => terminal.keyboard.write_all(keys.as_bytes()).unwrap(),
            None => kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap(),
        }
        let end = terminal.finish();
        assert!(end.ends_with(&format!("\x1b[?25h\x1b[?1049lexit 0\n{modes}\n")), "{end:?}");
    }
}

#[test]
fn interrupted_password_prompt_restores_the_terminal() {
    let cluster = Plan::nodes(1).start();
    let file = cluster.scratch().join("users.toml");
    let add = format!("\"$KVORUM\" user add bob --users-file {}", file.display());
    let mut terminal =
        Terminal::start(cluster.node(1), &format!("trap : INT; stty -g; {add}; echo; stty -g"));
    until("it asks", || terminal.shown().contains("new password").then_some(()));
    terminal.keyboard.write_all(b"\x03").unwrap();
    let shown = terminal.finish();
    let modes = shown.lines().next().unwrap();
    assert!(shown.trim_end().ends_with(modes) && shown.matches(modes).count() == 2, "{shown:?}");
}

#[test]
fn mistyped_duration_is_refused() {
    let (code, text) = run_with(&["put", "a", "b", "--ttl", "1 5m"], &[], "");
    assert!(code == 2 && text.contains("invalid duration"), "{text}");
}
