//! The log lines of flushes, drops and restores, and undoing a flush by the time in its line.

use std::io::Write;
use std::net::TcpStream;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Node, Plan, run_with, until};
use rustix::process::Signal;

use super::{Location, bulk, say};

/// Waits until a node's latest line about an action says that it is done, and returns it.
fn logged(node: &Node, action: &str) -> String {
    let action = format!("action=\"{action}\"");
    until(&action, || {
        let log = node.log();
        let line = log.lines().rfind(|line| line.contains(&action))?;
        line.contains(r#"outcome="done""#).then(|| line.to_owned())
    })
}

fn restore_at(line: &str) -> String {
    line.split_once("restore_at=").unwrap().1.to_owned()
}

/// The outcomes in a node's lines, in order.
fn outcomes(node: &Node) -> Vec<String> {
    let log = node.log();
    let lines = log.lines().filter(|line| line.contains("erasing data"));
    let outcome = |line: &str| Some(line.split_once("outcome=\"")?.1.split_once('"')?.0.to_owned());
    lines.filter_map(outcome).collect()
}

#[test]
#[ignore = "slow"]
fn logged_restore_time_undoes_only_flush() {
    let cluster = Plan::nodes(3).with("log_level", "error").start();
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    let flushes: [(&str, &[&[&str]]); 4] = [
        ("FLUSHDB", &[&["FLUSHDB"]]),
        ("FLUSHALL", &[&["FLUSHALL"]]),
        ("FLUSHDB", &[&["MULTI"], &["FLUSHDB"], &["EXEC"]]),
        ("script with FLUSHDB", &[&["EVAL", "return redis.call('flushdb')", "0"]]),
    ];
    let mut times = Vec::new();
    for (round, (action, commands)) in (0..).zip(flushes) {
        let node = cluster.node(round % 3 + 1);
        let mut resp = node.resp();
        let value = round.to_string();
        let mut pipeline = vec![vec![&b"SET"[..], b"last", value.as_bytes()]];
        pipeline.extend(commands.iter().map(|words| words.iter().map(|w| w.as_bytes()).collect()));
        assert!(resp.say(&["SET", "first", &value]).is_ok());
        // Only FLUSHDB and FLUSHALL themselves wait for the writes pipelined before them.
        let (acknowledged, pipelined) = pipeline.split_at(usize::from(round >= 2));
        let answers = [resp.pipeline(acknowledged), resp.pipeline(pipelined)].concat();
        assert!(answers.iter().all(|answer| answer.error().is_none()), "{answers:?}");
        let line = logged(node, action);
        let fields = r#"keyspace="default" user="anonymous" client=127.0.0.1"#;
        assert!(line.contains(&format!("{fields} outcome=\"done\"")), "{line}");
        times.push(restore_at(&line));
    }
    assert_eq!(say(&cluster, "DBSIZE"), Answer::Integer(0));
    follower.process.signal(Signal::TERM);
    follower.finish(0);
    for (round, time) in times.iter().enumerate() {
        location.run(&format!("restore --replace --yes --at {time}"), 0);
        let values = vec![bulk(&round.to_string()); 2];
        assert_eq!(say(&cluster, "MGET first last"), Answer::Array(values), "{time}");
    }
    // A restore commits through any node.
    let logs = String::from_iter(cluster.nodes().iter().map(Node::log));
    let restores = logs.lines().filter(|line| line.contains(r#""restore" keyspace="default""#));
    assert_eq!(restores.filter(|line| line.contains(r#"outcome="done""#)).count(), times.len());
}

#[test]
#[ignore = "slow"]
fn logged_restore_time_undoes_drop_and_replace() {
    let cluster = Plan::nodes(1).start();
    let node = cluster.node(1);
    let location = Location::directory(&cluster).at(&cluster);
    cluster.cli(1, &["keyspace", "create", "orders", "--database", "5"]);
    let _follower = location.start("create --follow");
    let reported = || node.metric("kvorum_last_backup_timestamp_seconds");
    until("the follower reports", || (reported() > 0.0).then_some(()));
    let mut resp = node.resp();
    assert!(resp.say(&["SELECT", "5"]).is_ok());
    assert!(resp.say(&["SET", "last", "before the drop"]).is_ok());
    cluster.cli(1, &["keyspace", "drop", "orders", "--yes"]);
    let time = restore_at(&logged(node, "drop"));
    location.await_states(&["complete", "following"]);

    let oldest = location.list()[0]["id"].as_str().unwrap().to_owned();
    say(&cluster, "SET last before-the-restore");
    location
        .run(&format!("restore --replace --yes --keyspace default --at {time} --id {oldest}"), 0);
    assert_eq!(say(&cluster, "EXISTS last"), Answer::Integer(0));
    let replaced_at = restore_at(&logged(node, "restore"));
    location.await_states(&["complete", "complete", "following"]);
    location.run(&format!("restore --replace --yes --at {replaced_at}"), 0);
    assert_eq!(say(&cluster, "GET last"), bulk("before-the-restore"));

    location.run(&format!("restore --yes --keyspace orders --at {time}"), 0);
    let mut resp = node.resp();
    assert!(resp.say(&["SELECT", "5"]).is_ok());
    assert_eq!(resp.say(&["GET", "last"]), bulk("before the drop"));
}

#[test]
fn flush_is_logged_despite_crash_before_reply() {
    let mut cluster = Plan::nodes(3).start();
    say(&cluster, "SET k v");
    // Without a quorum the flush cannot be answered.
    cluster.node_mut(2).kill();
    cluster.node_mut(3).kill();
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.node(1).ports().resp)).unwrap();
    stream.write_all(b"FLUSHDB\r\n").unwrap();
    until("the flush is logged", || outcomes(cluster.node(1)).pop());
    cluster.node_mut(1).kill();
    let log = cluster.node(1).log();
    let line = log.lines().find(|line| line.contains("erasing data")).unwrap();
    let fields = r#"user="anonymous" client=127.0.0.1 outcome="started" restore_at=2"#;
    assert!(line.contains(fields), "{line}");
}

#[test]
fn accepted_flush_and_drop_log_their_user() {
    let mut cluster = Plan::nodes(1).with("auth", "required").prepare();
    let file = cluster.scratch().join("users.toml");
    let file = file.to_str().unwrap();
    let add = ["user", "add", "root", "--role", "admin", "--users-file", file];
    assert_eq!(run_with(&add, &[], "secret").0, 0);
    let password = cluster.scratch().join("password");
    std::fs::write(&password, "secret").unwrap();
    let node = cluster.node_mut(1);
    node.set("users_file", file);
    node.start();
    node.await_whole();
    let endpoint = node.endpoint();
    let run = |line: &str| {
        let login = ["--user", "root", "--password-file", password.to_str().unwrap()];
        let words = Vec::from_iter(line.split(' ').chain(login));
        run_with(&words, &[("KVORUM_ENDPOINT", &endpoint)], "").0
    };
    assert_eq!(run("keyspace create orders"), 0);
    let mut resp = node.resp();
    assert!(resp.say(&["FLUSHDB"]).error().is_some());
    assert!(resp.say(&["AUTH", "root@orders", "secret"]).is_ok());
    assert!(resp.say(&["FLUSHDB"]).is_ok());
    assert_ne!(run("keyspace drop default --yes"), 0);
    assert_eq!(run("keyspace drop orders --yes"), 0);
    for action in ["FLUSHDB", "drop"] {
        let line = logged(node, action);
        let fields =
            r#"keyspace="orders" user="root" client=127.0.0.1 outcome="done" restore_at=2"#;
        assert!(line.contains(fields), "{line}");
    }
    assert_eq!(outcomes(node), ["started", "done", "started", "done"]);
}

#[test]
fn script_flush_is_logged_regardless_of_source_text() {
    let cluster = Plan::nodes(1).start();
    let node = cluster.node(1);
    let mut resp = node.resp();
    for script in ["return 'flushdb'", "return redis.call('flush' .. ARGV[1])"] {
        assert_eq!(resp.say(&["EVAL", script, "0", "db"]).error(), None);
    }
    assert!(logged(node, "script with FLUSHDB").contains(r#"outcome="done""#));
    assert_eq!(outcomes(node), ["started", "not executed", "done"]);
}

#[test]
#[ignore = "slow"]
fn indeterminate_script_is_logged_as_possible_flush() {
    let cluster = Plan::nodes(3).start();
    let leader = until("a leader is known", || cluster.node(1).leader_of("k"));
    let node = cluster.node(leader);
    let mut resp = node.resp();
    assert_eq!(resp.say(&["EVAL", "return redis.call('set', KEYS[1], 1)", "1", "k"]).error(), None);
    // The leader runs the script, and cannot commit it.
    for follower in (1..=3).filter(|id| *id != leader) {
        cluster.node(follower).freeze();
    }
    let answer = resp.say(&["EVAL", "return redis.call('flush' .. 'db')", "1", "k"]);
    assert!(answer.error().is_some(), "{answer:?}");
    let fields = r#"action="script that may flush" keyspace="default" user="anonymous""#;
    until(&format!("{answer:?} is logged"), || node.log().contains(fields).then_some(()));
    assert_eq!(outcomes(node), ["unknown"]);
}

#[test]
fn leader_logs_script_flush_before_commit() {
    let mut cluster = Plan::nodes(3).with("log_level", "error").start();
    let leader = until("a leader is known", || cluster.node(1).leader_of("k"));
    let answer =
        cluster.node(leader).resp().say(&["EVAL", "return redis.call('set', 'k', 1)", "1", "k"]);
    assert_eq!(answer.error(), None);
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.node(leader).ports().resp)).unwrap();
    for follower in (1..=3).filter(|id| *id != leader) {
        cluster.node(follower).freeze();
    }
    stream.write_all(b"EVAL \"return redis.call('flush' .. 'db')\" 1 k\r\n").unwrap();
    let fields = r#"by a script keyspace="default" user="anonymous" restore_at=2"#;
    until("the leader logs it", || cluster.node(leader).log().contains(fields).then_some(()));
    cluster.node_mut(leader).kill();
}

#[test]
#[ignore = "slow"]
fn listed_time_undoes_a_sharded_flush() {
    let cluster = Plan::nodes(3).with("default_partitions", "4").start();
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    assert!(location.run("list --flushes", 0).contains("no flush"));
    let without_key = location.with("KVORUM_BACKUP_KEY_FILE", "");
    without_key.run("list", 0);
    without_key.fails("create", 2, "is empty");
    let keys = ["a", "b", "c", "d"];
    let commands = ["FLUSHDB", "FLUSHALL"];
    for command in commands {
        for key in keys {
            say(&cluster, &format!("SET {key} {command}"));
        }
        // The leaders' clocks may differ by a few milliseconds.
        let written = std::time::Instant::now();
        until("the writes are in the past", || (written.elapsed().as_millis() > 200).then_some(()));
        say(&cluster, command);
    }
    follower.process.signal(Signal::TERM);
    follower.finish(0);
    let listed = location.run("list --flushes --output json", 0);
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    let flushes = listed["flushes"].as_array().unwrap();
    assert_eq!(flushes.len(), 2, "{listed}");
    for (flush, command) in flushes.iter().zip(commands) {
        assert_eq!(flush["keyspace"], "default");
        location.run(
            &format!("restore --replace --yes --at {}", flush["restore_at"].as_str().unwrap()),
            0,
        );
        for key in keys {
            assert_eq!(say(&cluster, &format!("GET {key}")), bulk(command));
        }
    }
    std::fs::write(location.newest().join("changes-00000001"), "damaged").unwrap();
    location.fails("list --flushes", 1, "flushes may be missing");
}
