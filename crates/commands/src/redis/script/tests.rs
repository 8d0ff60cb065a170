//! What a script may do to the keyspace.

use kvorum_core::{Access, Grant, Permissions, Verbs};

use crate::testing::{Client, text};

#[test]
fn error_keeps_writes_but_limit_discards_them() {
    let mut client = Client::default();
    let reply = client.eval("redis.call('rpush', 'l', 'a') redis.call('incr', 'l')");
    assert!(reply.starts_with("-WRONGTYPE"), "{reply}");
    for endless in [
        "while true do end",
        "return string.rep('x', 17 * 2^20)",
        "local t = {} for i = 1, 40 do t = {t, t} end return t",
        "for i = 1, 1000 do redis.call('flushdb') end",
        "local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 1e5) .. i end",
        "local s = string.rep('x', 1e6) for i = 1, 1e9 do redis.pcall('set', i, s) end",
        "local s = string.rep('x', 1e6) for i = 1, 1e9 do redis.pcall('rpush', 'l', s) end",
        "local s = string.rep('x', 1e6) for i = 1, 1e9 do redis.pcall('publish', 'c', s) end",
    ] {
        let reply = client.eval(&format!("redis.call('rpush', 'l', 'b') {endless}"));
        assert!(reply.ends_with("nothing was executed"), "{reply}");
        client.check(&[("LRANGE l 0 -1", "[a]"), ("DBSIZE", "1")]);
    }
}

#[test]
fn wait_returns_at_once() {
    let mut client = Client::default();
    assert_eq!(
        client.eval("return {redis.call('wait', 1, 0), redis.call('waitaof', 0, 1, 0)}"),
        "[0 [0 0]]"
    );
    for wrong in ["'wait', 1", "'wait', 'x', 0", "'waitaof', 0, 1, 'x'"] {
        assert!(client.eval(&format!("return redis.call({wrong})")).starts_with("-ERR"), "{wrong}");
    }
}

#[test]
fn os_has_only_the_clock() {
    let mut client = Client::default();
    client.runtime.stopwatch = Some(|| std::time::Duration::from_millis(1500));
    assert_eq!(
        client.eval("return {os.clock() * 10, (next(os)), (next(os, 'clock')) or 0}"),
        "[15 clock 0]"
    );
}

#[test]
fn calls_obey_key_and_channel_permissions() {
    let mut client = Client::default();
    client.check(&[("SET secret 1", "OK"), ("RPUSH own:l ecret", "1")]);
    let verbs = Verbs::READ | Verbs::WRITE | Verbs::DELETE | Verbs::SCAN | Verbs::TXN;
    let permissions =
        Permissions::new(vec![Grant { keyspaces: "k".into(), prefix: "own:".into(), verbs }]);
    client.access =
        Some(Access { keyspace: "k".to_owned(), permissions, denied_commands: Default::default() });
    for call in [
        "'get', 'secret'",
        "'del', 'secret'",
        "'hset', 'other', 'f', 'v'",
        "'copy', 'secret', 'own:copy'",
        "'rpoplpush', 'own:l', 'other'",
        "'sort', 'own:l', 'by', 'nosort', 'get', 's*'",
        "'flushdb'",
        "'dbsize'",
        "'info'",
        "'pubsub', 'numsub', 'c'",
        "'publish', 'own:c', 'm'",
    ] {
        let reply = client.eval(&format!("return redis.call({call})"));
        assert!(reply.starts_with("-NOPERM this user lacks "), "{call}: {reply}");
        assert!(reply.contains("this call was not executed"), "{call}: {reply}");
    }
    assert_eq!(client.eval("return redis.call('keys', '*')"), "[own:l]");
    assert_eq!(client.eval("return redis.call('incr', 'own:n')"), "1");
}

#[test]
fn undeclared_keys_must_share_slot_when_sharded() {
    let mut client = Client::default();
    client.sharded = true;
    let mut run = |command: &str, key: &str| {
        text(&client.call([
            "eval",
            "return redis.call(ARGV[1], ARGV[2], 1)",
            "1",
            "{a}",
            command,
            key,
        ]))
    };
    for command in ["incrby", "rpush"] {
        assert_eq!(run(command, &format!("{{a}}{command}")), "1");
        assert!(run(command, "b").contains("non local key"));
    }
}

#[test]
fn a_read_only_script_neither_writes_nor_publishes() {
    for call in ["'set', 'k', 1", "'sadd', 'k', 1", "'publish', 'c', 1"] {
        let reply =
            text(&Client::default().call(["eval_ro", &format!("return redis.call({call})"), "0"]));
        assert!(reply.starts_with("-ERR Write commands are not allowed"), "{reply}");
    }
}
