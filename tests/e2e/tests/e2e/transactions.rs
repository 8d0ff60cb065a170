//! Commands that touch no data take effect with EXEC, like all others.

use kvorum_e2e::Plan;
use kvorum_e2e::resp::{Answer, Resp};

/// The SHA-1 of the script `return(1)`.
const SHA: &str = "930269f31393d0be681588b6ab08dccee7d6bb67";

/// Sends commands, and returns the reply to the last.
fn say(client: &mut Resp, lines: &str) -> Answer {
    let answers = lines.split("; ").map(|line| client.say(&Vec::from_iter(line.split(' '))));
    answers.reduce(|_, last| last).unwrap()
}

fn setting(name: &str, value: &str) -> Answer {
    Answer::Array([name, value].map(|text| Answer::Bulk(text.into())).into())
}

#[test]
fn setting_changes_only_if_its_transaction_runs() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    let set = "CONFIG SET slowlog-max-len 7";
    let get = "CONFIG GET slowlog-max-len";
    for lines in [
        format!("MULTI; {set}; DISCARD"),
        format!("MULTI; {set}; NOSUCHCOMMAND; EXEC"),
        format!("WATCH k; SET k v; MULTI; {set}; EXEC"),
    ] {
        say(client, &lines);
        assert_eq!(say(client, get), setting("slowlog-max-len", "128"), "{lines}");
    }
    let replies = vec![Answer::Simple("OK".into()), setting("slowlog-max-len", "7")];
    assert_eq!(say(client, &format!("MULTI; {set}; {get}; EXEC")), Answer::Array(replies));
    assert_eq!(say(client, get), setting("slowlog-max-len", "7"));
    say(client, "MULTI; SET k v; CONFIG SET slowlog-max-len 8; EXEC");
    assert_eq!(say(client, get), setting("slowlog-max-len", "8"));
}

#[test]
fn script_is_cached_only_if_its_transaction_runs() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    let exists = format!("SCRIPT EXISTS {SHA}");
    for command in ["SCRIPT LOAD return(1)", "EVAL return(1) 0"] {
        say(client, &format!("SCRIPT FLUSH; MULTI; {command}; DISCARD"));
        assert_eq!(say(client, &exists), Answer::Array(vec![Answer::Integer(0)]), "{command}");
        let replies = say(client, &format!("MULTI; {command}; EVALSHA {SHA} 0; EXEC"));
        assert!(
            matches!(&replies, Answer::Array(all) if all[1] == Answer::Integer(1)),
            "{replies:?}"
        );
        assert_eq!(say(client, &exists), Answer::Array(vec![Answer::Integer(1)]), "{command}");
    }
}

#[test]
fn pipelined_commands_see_the_effects_of_a_transaction() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    for (queued, after, expected) in [
        ("EVAL return(1) 1 k", format!("EVALSHA {SHA} 0"), Answer::Integer(1)),
        ("SCRIPT LOAD return(1)", format!("EVALSHA {SHA} 0"), Answer::Integer(1)),
        (
            "CONFIG SET slowlog-max-len 7",
            "CONFIG GET slowlog-max-len".to_owned(),
            setting("slowlog-max-len", "7"),
        ),
    ] {
        say(client, "SCRIPT FLUSH");
        let lines = ["MULTI", queued, "SET k v", "EXEC", &after];
        for line in lines {
            client.push(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        }
        client.flush().unwrap();
        let [.., last] = lines.map(|_| client.receive().unwrap());
        assert_eq!(last, expected, "{queued}");
    }
}

#[test]
fn queued_unwatch_keeps_the_watch() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    say(client, "WATCH k; SET k other; MULTI; UNWATCH; SET k mine; EXEC");
    assert_eq!(say(client, "GET k"), Answer::Bulk("other".into()));
}

#[test]
fn cluster_setting_is_refused_in_a_transaction() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    for (name, default) in [("stream-node-max-entries", "100"), ("busy-reply-threshold", "5000")] {
        let replies = say(client, &format!("MULTI; CONFIG SET {name} 2; EXEC"));
        let Answer::Array(replies) = replies else { panic!("{replies:?}") };
        assert!(
            replies[0].error().is_some_and(|text| text.contains("inside a transaction")),
            "{replies:?}"
        );
        assert_eq!(say(client, &format!("CONFIG GET {name}")), setting(name, default));
    }
}

#[test]
fn connection_commands_run_in_their_order_only_if_the_transaction_does() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    let ok = || Answer::Simple("OK".into());
    say(client, "WATCH k; SET k v; MULTI; CLIENT SETNAME lost; EXEC");
    say(client, "MULTI; CLIENT SETNAME lost; DISCARD");
    assert_eq!(say(client, "CLIENT GETNAME"), Answer::Null);
    for (data, reply) in [("GET k", Answer::Bulk("v".into())), ("ECHO e", Answer::Bulk("e".into()))]
    {
        let lines = format!(
            "MULTI; {data}; CLIENT SETNAME a; CLIENT GETNAME; {data}; CLIENT SETNAME b; EXEC; CLIENT GETNAME"
        );
        let words = |line| Vec::from_iter(str::split(line, ' ').map(str::as_bytes));
        let answers = client.pipeline(&Vec::from_iter(lines.split("; ").map(words)));
        let replies = vec![reply.clone(), ok(), Answer::Bulk("a".into()), reply, ok()];
        assert_eq!(answers[6..], [Answer::Array(replies), Answer::Bulk("b".into())]);
    }
}

#[test]
fn pause_begins_after_its_transaction() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    let lines = "MULTI; INCR n; CLIENT PAUSE 600000 ALL; INCR n; INFO clients; EXEC";
    let Answer::Array(replies) = say(client, lines) else { panic!("no array") };
    assert_eq!(replies[..3], [Answer::Integer(1), Answer::Simple("OK".into()), Answer::Integer(2)]);
    assert!(String::from_utf8_lossy(replies[3].value().unwrap()).contains("paused_actions:all"));
}

#[test]
fn login_must_end_its_transaction() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    let Answer::Array(replies) = say(client, "MULTI; AUTH nobody secret; EXEC") else { panic!() };
    assert!(replies[0].error().unwrap().starts_with("WRONGPASS"), "{replies:?}");
    let refused = say(client, "MULTI; AUTH default secret; SET k v; EXEC");
    assert!(refused.error().unwrap().starts_with("EXECABORT"), "{refused:?}");
    assert_eq!(say(client, "GET k"), Answer::Null);
}

#[test]
fn negative_lengths_are_refused() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    let refused = say(client, "CONFIG SET slowlog-log-slower-than -1 slowlog-max-len -1");
    assert!(refused.error().unwrap().contains("between 0 and"), "{refused:?}");
    assert_eq!(say(client, "CONFIG GET slowlog-max-len"), setting("slowlog-max-len", "128"));
    assert!(say(client, "CONFIG SET slowlog-log-slower-than -1").is_ok());
}

#[test]
fn pipelined_transactions_keep_their_postponed_commands() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    let lines = "MULTI; SET a 1; EXEC; MULTI; CLIENT SETNAME x; EXEC; CLIENT GETNAME";
    let words = |line| Vec::from_iter(str::split(line, ' ').map(str::as_bytes));
    let answers = client.pipeline(&Vec::from_iter(lines.split("; ").map(words)));
    assert_eq!(
        answers[5..],
        [Answer::Array(vec![Answer::Simple("OK".into())]), Answer::Bulk("x".into())]
    );
}
