//! SLOWLOG, CLIENT LIST and CLIENT KILL.

use std::time::Duration;

use kvorum_core::{Identity, KeyspaceId};
use kvorum_node::{NodeView, SlowRequest};

use super::*;
use crate::CommandRunner;

#[test]
fn xread_is_timed_unless_it_can_block() {
    for (option, logged) in [("", ":1"), ("BLOCK 0", ":0")] {
        let world = World::new();
        let mut connection = connect();
        connection.say("XADD s 1-1 f v", &world);
        connection.receive(format!("XREAD {option} STREAMS s 0\r\n").as_bytes(), &world);
        world.obey("advance 20");
        connection.settle(&world);
        assert_eq!(connection.say("SLOWLOG LEN", &world), logged);
    }
}

#[test]
fn slowlog_lists_the_requests_of_other_protocols_once() {
    let world = World::new();
    let request = |number, from_session| SlowRequest {
        number,
        at_ms: world.now().wall_ms,
        keyspace: KeyspaceId::DEFAULT,
        kind: "put",
        key_start: "k".into(),
        key_len: 1,
        took: Duration::from_millis(30),
        waited: Duration::ZERO,
        error: None,
        from_session,
        client: Some([10, 0, 0, 7].into()),
    };
    world.activity.borrow_mut().slow =
        [request(3, false), request(2, true), request(1, false)].into();
    let mut connection = connect();
    let log = connection.say("SLOWLOG GET", &world);
    assert!(
        log.starts_with("*2 *6 :1 ") && log.contains(":30000 *2 $3 put $1 k $10 10.0.0.7:0"),
        "{log}"
    );
    assert_eq!(connection.say("SLOWLOG LEN\nSLOWLOG RESET", &world), ":2 +OK");
    world.activity.borrow_mut().slow = [request(4, false)].into();
    assert_eq!(connection.say("SLOWLOG LEN", &world), ":0");
}

#[test]
fn runner_lists_slow_commands_of_the_cluster_port() {
    let world = World::new();
    let mut runner = CommandRunner::new(6379, Authenticator::open());
    let mut connection = Connection::open(&mut runner.cluster_protocol(7001));
    connection.say("CONFIG SET slowlog-log-slower-than 0\nCLIENT SETNAME app\nECHO hi", &world);
    let commands = runner.slow_commands(&Identity::ANONYMOUS, 1);
    assert_eq!(commands.len(), 1);
    assert_eq!(commands[0].words, ["ECHO", "hi"]);
    assert_eq!((commands[0].client.port(), commands[0].client_name.as_str()), (50_000, "app"));
}

#[test]
fn kill_with_maxage_spares_younger_connections() {
    let world = World::new();
    let mut port = protocol(6379, Authenticator::open());
    let mut old = Connection::open(&mut port);
    old.say("PING", &world);
    world.obey("advance 5000");
    let mut young = Connection::open(&mut port);
    assert!(young.say("CLIENT KILL MAXAGE 0", &world).starts_with("-ERR maxage"));
    assert_eq!(young.say("CLIENT KILL MAXAGE 6", &world), ":0");
    assert_eq!(young.say("CLIENT KILL MAXAGE 5 SKIPME NO", &world), ":1");
}

#[test]
fn list_and_kill_share_their_filters() {
    let world = World::new();
    let mut port = protocol(6379, Authenticator::open());
    let [mut one, mut two, mut me] = [(); 3].map(|()| Connection::open(&mut port));
    one.say("CLIENT SETNAME one\r\nCLIENT SETINFO LIB-NAME py\r\nSELECT 3", &world);
    world.obey("advance 5000");
    two.say("CLIENT CAPA redirect\r\nCLIENT SETINFO LIB-VER 1.2\r\nMULTI", &world);
    for (filter, ids) in [
        ("NAME one", "1"),
        ("NAME other NAME one", "1"),
        ("NAME \"\"", ""),
        ("NOT-NAME one", "23"),
        ("LIB-NAME py", "1"),
        ("LIB-VER 1.2", "2"),
        ("DB 3", "1"),
        ("NOT-DB 3 SKIPME yes", "2"),
        ("IDLE 5", "1"),
        ("FLAGS x", "2"),
        ("FLAGS N", "13"),
        ("CAPA r", "2"),
        ("ID 1 2 TYPE normal ID 3 NOT-ID 2", "13"),
        ("IP 127.0.0.1 NOT-CAPA r", "13"),
        ("NOT-IP 127.0.0.1", ""),
    ] {
        let told = me.say(&format!("CLIENT LIST {filter}"), &world);
        let found: String =
            told.split_whitespace().filter_map(|word| word.strip_prefix("id=")).collect();
        assert_eq!(found, ids, "{filter}");
    }
    for wrong in ["FLAGS z", "NOT-IDLE 1", "NOT-ID SKIPME no", "DB -1", "NAME one DB", "NOT-x y"] {
        assert!(me.say(&format!("CLIENT KILL {wrong}"), &world).starts_with("-ERR"), "{wrong}");
    }
    assert_eq!(me.say("CLIENT KILL NOT-NAME one", &world), ":1");
}

#[test]
fn connection_counts_its_input_commands_and_watched_keys() {
    let world = World::new();
    let mut me = connect();
    me.say("PING", &world);
    me.say("WATCH a b a", &world);
    assert_eq!(me.say(&format!("WATCH{}", " a".repeat(600)), &world), "+OK");
    let told = me.say("CLIENT INFO", &world);
    for field in ["watch=2", "tot-net-in=1226", "tot-cmds=3"] {
        assert!(told.split_whitespace().any(|word| word == field), "{field}: {told}");
    }
}

#[test]
fn reply_on_is_not_skipped() {
    assert_eq!(connect().say("CLIENT REPLY SKIP\r\nCLIENT REPLY ON", &World::new()), "+OK");
}

#[test]
fn commands_about_one_node_ask_cluster_clients_to_visit_all() {
    let world = World::new();
    for command in ["ping", "info", "wait", "slowlog|get", "commandlog|get", "client|setname"] {
        let told = connect().say(&format!("COMMAND INFO {command}"), &world);
        assert!(told.contains("request_policy:all_"), "{told}");
    }
}

#[test]
fn commandlog_lists_large_requests_and_replies() {
    let world = World::new();
    let mut connection = connect();
    let mut say = |line: &str| connection.say(line, &world);
    let long = "v".repeat(100);
    say("CONFIG SET commandlog-request-larger-than 100 commandlog-reply-larger-than 100");
    for line in ["SET short v", &format!("SET long {long}"), "GET short", "GET long"] {
        say(line);
    }
    assert_eq!(say("COMMANDLOG LEN large-request\nCOMMANDLOG LEN large-reply"), ":1 :1");
    assert!(say("COMMANDLOG GET 1 large-reply").contains(":108 *2 $3 GET $4 long"));
    assert!(say("COMMANDLOG GET -1 large-request").contains(":107 *3 $3 SET $4 long"));
    assert_eq!(say("COMMANDLOG RESET large-request\nCOMMANDLOG LEN large-request"), "+OK :0");
    assert_eq!(say("COMMANDLOG LEN slow"), ":0");
    assert!(say("COMMANDLOG LEN large").starts_with("-ERR type should be one of"));
    assert!(say("ACL CAT admin").contains("commandlog|reset"));
    assert!(!say("ACL CAT connection").contains("commandlog"));
}
