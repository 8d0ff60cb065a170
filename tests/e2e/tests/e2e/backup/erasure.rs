//! The log lines of flushes, drops and restores, and undoing a flush by the time in its line.

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Node, Plan, run_with, until};
use rustix::process::Signal;

use super::{Location, bulk, say};

/// Waits for a node's line about an action, and returns it.
fn logged(node: &Node, action: &str) -> String {
    let action = format!("action=\"{action}\"");
    until(&action, || node.log().lines().rfind(|line| line.contains(&action)).map(str::to_owned))
}

#[test]
fn the_time_in_the_log_undoes_a_flush_and_keeps_the_write_just_before_it() {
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
        times.push(line.split_once("restore_at=").unwrap().1.to_owned());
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
    assert_eq!(logs.matches(r#"action="restore" keyspace="default""#).count(), times.len());
}

#[test]
fn a_flush_and_a_drop_are_logged_with_their_user_unless_they_are_refused() {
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
    assert_eq!(node.log().matches("restore_at=").count(), 2, "{}", node.log());
}

#[test]
fn a_script_is_logged_if_it_flushes_whatever_its_text_says() {
    let cluster = Plan::nodes(1).start();
    let node = cluster.node(1);
    let mut resp = node.resp();
    for script in ["return 'flushdb'", "return redis.call('flush' .. ARGV[1])"] {
        assert!(!node.log().contains("restore_at"));
        assert_eq!(resp.say(&["EVAL", script, "0", "db"]).error(), None);
    }
    assert!(logged(node, "script with FLUSHDB").contains(r#"outcome="done""#));
    assert_eq!(node.log().matches("restore_at").count(), 1);
}
