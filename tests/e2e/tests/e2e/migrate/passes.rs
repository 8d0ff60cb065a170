//! Repeated passes over a live server, and the checks before and after them.

use super::follow::assert_equal;
use super::*;

#[test]
fn keys_that_the_source_has_deleted_are_reported_or_mirrored() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    let import =
        |url: &str, flags: &[&str]| kvorum(&cluster, &[&["import", url], flags].concat(), "");
    redis.run("SET session ann\nRPUSH queue job\nSET visits 1\nSET same 1\nSELECT 3\nSET last 1");
    assert_eq!(import(&redis.url, &[]).0, 0);
    redis.run("DEL last\nSELECT 0\nDEL session\nLPOP queue\nINCR visits\nSADD new 1");

    let before = export(&cluster, "default");
    let (code, text) = import(&redis.url, &["--verify"]);
    assert_eq!((code, export(&cluster, "default")), (1, before));
    for line in [
        "\"visits\" (default): it differs",
        "\"new\" (default): kvorum lacks it",
        "\"session\" (default): the source lacks it",
        "keyspace db3: it has 1 keys",
        "equal: 1 key, different: 5",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    let (code, text) = import(&redis.url, &["--replace"]);
    assert!(code == 1 && text.contains("\"queue\" (default): the source lacks it"), "{text}");
    assert_eq!(import(&redis.url, &["--replace", "--merge"]).0, 0);

    let (code, text) = import(&redis.url, &["--mirror"]);
    assert!(
        code == 1 && text.contains("deleted 2") && text.contains("end the URL with /3"),
        "{text}"
    );
    assert_eq!(import(&format!("{}/3", redis.url), &["--mirror"]).0, 0);
    assert_equal(&cluster, &redis.url);
    assert_eq!(export(&cluster, "default").len(), 3);
}

#[test]
fn check_names_what_would_not_arrive_and_writes_nothing() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).with("index_limit", "4MiB").start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    redis.run("SET a 1\nSELECT 4\nHSET h f v");
    let (code, text) = kvorum(&cluster, &["import", &redis.url, "--check"], "");
    assert!(
        code == 0 && text.contains("2 keys in the databases {0, 4}") && !text.contains("note:"),
        "{text}"
    );

    redis.run("ACL SETUSER ann on\nCONFIG SET maxmemory-policy allkeys-lru\nACL SETUSER default -replconf\nSELECT 0");
    redis.eval("for i = 1, 60000 do redis.call('SET', i, i) end redis.call('SET', string.rep('k', 5000), 1)");
    let (code, text) = kvorum(&cluster, &["import", &redis.url, "--check"], "");
    assert_eq!(code, 1);
    for line in [
        "problem: a node needs about 5 MiB of index",
        "ok: a node needs about",
        "a key has at most 4096 bytes",
        "ann, default",
        "maxmemory-policy allkeys-lru",
        "use --mirror instead",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    assert!(!cluster.cli(1, &["keyspace", "list"]).contains("db4"));
    assert!(export(&cluster, "default").is_empty());
}

#[test]
fn check_names_the_commands_and_types_that_kvorum_lacks() {
    if !is_installed("redis-server-8") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start_program("redis-server-8", ports.of(1).resp, &[]);
    redis.run("ARSET sparse 3 x");
    let (code, text) = kvorum(&cluster, &["import", &redis.url, "--check"], "");
    assert!(
        code == 1 && text.contains("kvorum lacks: ARSET\n") && text.contains("no type array"),
        "{text}"
    );
}

#[test]
fn compressed_files_and_expiries_in_seconds_are_named() {
    let cluster = Plan::nodes(1).start();
    for (input, cause) in [
        ("VCS\x01\x01\0\x01", "compressed by Valkey"),
        (r#"{"key":"a","value":"b","expires_at_ms":1800000000}"#, "looks like seconds"),
    ] {
        let (code, text) = kvorum(&cluster, &["import", "-"], input);
        assert!(code == 1 && text.contains(cause), "{text}");
    }
}
