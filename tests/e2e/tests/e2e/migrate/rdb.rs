//! `kvorum import` of RDB files that redis-server and valkey-server have written.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::*;

impl Redis {
    /// Writes an RDB file.
    fn save(&mut self) -> PathBuf {
        self.run("SAVE");
        self.directory.path().join("dump.rdb")
    }
}

fn gzip(file: &Path) -> PathBuf {
    assert!(Command::new("gzip").arg("-kf").arg(file).status().unwrap().success());
    file.with_added_extension("gz")
}

fn import(cluster: &Cluster, file: &Path, flags: &[&str]) -> (i32, String) {
    kvorum(cluster, &[&["import", file.to_str().unwrap()], flags].concat(), "")
}

fn import_from_pipe(cluster: &Cluster, file: &Path) -> (i32, String) {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", r#"cat "$1" | "$0" import - --endpoint "$2" 2>&1"#])
        .arg(kvorum_e2e::kvorum());
    let output = shell.arg(file).arg(cluster.node(1).endpoint()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn text_of(answer: &Answer) -> &str {
    str::from_utf8(answer.value().unwrap()).unwrap()
}

#[test]
#[ignore = "slow"]
fn every_type_and_encoding_of_redis_is_imported() {
    every_type_and_encoding_is_imported("redis-server");
}

#[test]
#[ignore = "slow"]
fn every_type_and_encoding_of_valkey_is_imported() {
    every_type_and_encoding_is_imported("valkey-server");
}

fn every_type_and_encoding_is_imported(program: &str) {
    if !is_installed(program) {
        return;
    }
    let cluster = Plan::nodes(1).layout(Layout::Sharded).start();
    let ports = PortBlock::take();
    let options =
        "--enable-debug-command yes --list-compress-depth 1 --maxmemory-policy allkeys-lfu";
    let options: Vec<_> = options.split(' ').collect();
    let mut redis = Redis::start_program(program, ports.of(1).resp, &options);
    redis.run("DEBUG QUICKLIST-PACKED-THRESHOLD 5000\nDEBUG SET-ACTIVE-EXPIRE 0");
    redis.eval(
        "local numbers = {'0', '127', '-4096', '32767', '-8388608', '2147483647', '-9223372036854775808'}
        for i, n in ipairs(numbers) do
            redis.call('SET', 'string:' .. n, n)
            redis.call('RPUSH', 'list:small', n, string.rep('x', i * i * i * 10))
            redis.call('HSET', 'hash:small', n, n, '\\255' .. i, '')
            redis.call('ZADD', 'zset:small', n, n)
            redis.call('SADD', 'set:int' .. #n, n, '1')
        end
        for i = 1, 1200 do
            local wide = string.rep(redis.sha1hex(i), 6)
            redis.call('HSET', 'hash:large', i, wide)
            redis.call('RPUSH', 'list:large', wide, i)
            redis.call('SADD', 'set:large', wide)
            redis.call('ZADD', 'zset:large', i / 7, wide)
            redis.call('XADD', 'events', i .. '-1', 'n', i, i % 50 == 0 and 'other' or 'n', wide)
        end
        redis.call('RPUSH', 'list:large', string.rep('plain', 2000))
        redis.call('SET', 'string:binary', '\\255\\0\\r\\n')
        redis.call('SET', 'string:empty', '')
        redis.call('SET', 'string:compressed', string.rep('ab', 50000))
        redis.call('XGROUP', 'CREATE', 'events', 'g', '0')
        redis.call('XREADGROUP', 'GROUP', 'g', string.rep('ann', 100), 'COUNT', 900, 'STREAMS', 'events', '>')",
    );
    redis.run(
        "SET volatile v PXAT 4102444800123
        PEXPIREAT list:large 4102444800002
        PEXPIREAT hash:small 4102444800001
        SADD set:small x y
        ZADD zset:small -inf a 5e-324 b 0.1 c inf e
        ZADD zset:large -inf a 1.7976931348623157e308 d
        XGROUP CREATE events idle $
        XGROUP CREATECONSUMER events idle nobody
        XCLAIM events g bob 0 50-1 IDLE 7300000 RETRYCOUNT 9
        XTRIM events MINID 10
        XDEL events 20-1 1200-1
        XGROUP CREATE empty g $ MKSTREAM
        XADD drained MAXLEN 0 7-7 f v
        XADD short 18446744073709551615-1 f v
        XGROUP CREATE short g 0
        XREADGROUP GROUP g ann STREAMS short >
        SELECT 5
        HSET elsewhere f v
        SET expired v PX 1
        SELECT 0",
    );
    let keys = items(redis.resp.say(&["KEYS", "*"]));
    let keys: Vec<_> = keys.iter().map(text_of).collect();
    let encoding = |key: &&str| text_of(&redis.resp.say(&["OBJECT", "ENCODING", key])).to_owned();
    let encodings: BTreeSet<_> = keys.iter().map(encoding).collect();
    let all = "embstr hashtable intset listpack quicklist raw skiplist stream";
    assert!(all.split(' ').all(|name| encodings.contains(name)), "{encodings:?}");

    let file = redis.save();
    let (code, text) = import(&cluster, &file, &["-k", "default"]);
    assert!(code == 2 && text.contains("has {0, 5}; choose one with --source-database"), "{text}");
    let total = keys.len() + 1;
    let expired = "1 had expired or been deleted";
    let done = format!("imported {total} keys, skipped 0; {expired}\n");
    assert_eq!(import(&cluster, &gzip(&file), &[]), (0, done));
    let mut resp = cluster.node(1).resp();
    assert_eq!(resp.say(&["DBSIZE"]), Answer::Integer(keys.len() as i64));
    for key in keys {
        assert!(contents(&mut resp, key) == contents(&mut redis.resp, key), "{key}");
    }
    assert!(pending(&mut resp) == pending(&mut redis.resp));
    let consumers = items(say(&mut resp, "XINFO CONSUMERS events idle"));
    assert_eq!(text_of(&items(consumers[0].clone())[1]), "nobody");
    let again =
        format!("imported 0 keys, skipped 0; {total} had been imported before; {expired}\n");
    assert_eq!(import_from_pipe(&cluster, &file), (0, again));

    cluster.cli(1, &["keyspace", "create", "copy"]);
    assert_eq!(import(&cluster, &file, &["-k", "copy", "--source-database", "5"]).0, 0);
    for keyspace in ["db5", "copy"] {
        let line = r#"{"key":"elsewhere","type":"hash","value":{"f":"v"}}"#;
        assert_eq!(export(&cluster, keyspace), [line]);
    }
    assert_eq!(import(&cluster, &file, &["--source-database", "6"]).0, 2);
}

#[test]
#[ignore = "slow"]
fn corrupt_file_rejected_with_offset_before_writing() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    redis.eval("for i = 1, 3000 do redis.call('SET', i, redis.sha1hex(i)) end");
    redis.run("SELECT 5\nSET last value");
    let file = redis.save();
    let whole = fs::read(&file).unwrap();
    let gzipped = fs::read(gzip(&file)).unwrap();
    let flipped = |bytes: &[u8], from_end: usize| {
        let mut bytes = bytes.to_vec();
        let at = bytes.len() - from_end;
        bytes[at] ^= 1;
        bytes
    };
    for damaged in [
        flipped(&whole, 10),
        whole[..whole.len() - 20].to_vec(),
        [&whole[..], b"*1\r\n$8\r\nFLUSHALL\r\n"].concat(),
        flipped(&gzipped, 6),
        gzipped[..gzipped.len() - 100].to_vec(),
    ] {
        fs::write(&file, damaged).unwrap();
        for (code, text) in [import(&cluster, &file, &[]), import_from_pipe(&cluster, &file)] {
            let is_clear = text.contains("nothing was imported") && text.contains("at byte ");
            assert!(code == 1 && is_clear, "{text}");
        }
    }
    assert_eq!(export(&cluster, "default"), [""; 0]);
    assert!(!cluster.cli(1, &["keyspace", "list"]).contains("db5"));
}

#[test]
fn modules_are_skipped_by_name() {
    const ALPHABET: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let module = |name: &str| {
        let id = name.chars().fold(0, |id, letter| id << 6 | ALPHABET.find(letter).unwrap() as u64);
        [&[0x81][..], &(id << 10).to_be_bytes()].concat()
    };
    let cluster = Plan::nodes(1).start();
    let file = cluster.scratch().join("modules.rdb");
    let auxiliary = [b"\xf7", &module("ft_index0")[..], b"\x02\x02\x00"].concat();
    let document = [b"\x07\x03doc", &module("ReJSON-RL")[..], b"\x05\x02{}\x00"].concat();
    // A checksum of zero is not checked.
    let end = b"\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    fs::write(&file, [&b"REDIS0009"[..], &auxiliary, &document, end].concat()).unwrap();
    let expected = "imported 1 key, skipped 2\n\
        skipped the data of module ft_index0: kvorum has no Redis modules\n\
        skipped key \"doc\" (default): kvorum has no type ReJSON-RL\n";
    assert_eq!(import(&cluster, &file, &[]), (1, expected.into()));
}

#[test]
fn functions_and_field_ttls_are_imported_and_large_elements_reported() {
    if !is_installed("valkey-server") {
        return;
    }
    let cluster = Plan::nodes(1).with("max_strong_value", "1MiB").start();
    let ports = PortBlock::take();
    let mut redis = Redis::start_program("valkey-server", ports.of(1).resp, &[]);
    let library = "#!lua name=mine\nredis.register_function('f', function() end)";
    assert_eq!(redis.resp.say(&["FUNCTION", "LOAD", library]).error(), None);
    redis.eval(
        "for i = 1, 300 do redis.call('RPUSH', 'half', string.rep('x', 1000)) end
        redis.call('RPUSH', 'half', string.rep('x', 2000000), 'after')",
    );
    redis.run("HSET ttls a 1 b 2\nHEXPIRE ttls 1000 FIELDS 1 b\nSETRANGE huge 70000000 v\nSET k v");
    let (code, text) = import(&cluster, &redis.save(), &[]);
    assert!(code == 1 && text.starts_with("imported 2 keys, skipped 2\n"), "{text}");
    for (name, reason) in [("half", "1048576"), ("huge", "1048576")] {
        assert!(text.lines().any(|line| line.contains(name) && line.contains(reason)), "{text}");
    }
    let mut resp = cluster.node(1).resp();
    assert_eq!(resp.say(&["DBSIZE"]), Answer::Integer(2));
    assert_eq!(resp.say(&["FCALL", "f", "0"]).error(), None);
    let expiries = ["HPEXPIRETIME", "ttls", "FIELDS", "2", "a", "b"];
    assert_eq!(resp.say(&expiries), redis.resp.say(&expiries));

    let export = cluster.scratch().join("keys");
    resp.say(&["SET", "", "empty"]);
    cluster.cli(1, &["export", export.to_str().unwrap()]);
    resp.say(&["FLUSHALL"]);
    for _ in 0..2 {
        let (code, text) = import(&cluster, &export, &[]);
        assert_eq!(code, 0, "{text}");
    }
    assert_eq!(resp.say(&expiries), redis.resp.say(&expiries));
    assert_eq!(resp.say(&["STRLEN", ""]), Answer::Integer(5));
}

#[test]
fn empty_rdb_fails_other_empty_input_warns() {
    let cluster = Plan::nodes(1).start();
    let file = cluster.scratch().join("dump.rdb");
    fs::write(&file, "").unwrap();
    for file in [&file, &gzip(&file)] {
        let (code, text) = import(&cluster, file, &[]);
        let is_clear = text.contains("nothing was imported") && text.contains("is empty");
        assert!(code == 1 && is_clear, "{text}");
    }

    let export = cluster.scratch().join("keys");
    cluster.cli(1, &["export", export.to_str().unwrap()]);
    for (code, text) in [import(&cluster, &export, &[]), import_from_pipe(&cluster, &export)] {
        assert!(code == 0 && text.contains("warning: the input is empty"), "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn database_above_15_rejected_with_hint() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &["--databases", "32"]);
    redis.run("SELECT 15\nSET low 1\nSELECT 16\nSET high 2");
    let file = redis.save();
    for (source, advice) in [(file.to_str().unwrap(), "--source-database"), (&redis.url, "/NUMBER")]
    {
        let (code, text) = kvorum(&cluster, &["import", source], "");
        let is_clear = ["{16}", advice, "--keyspace NAME"].iter().all(|part| text.contains(part));
        assert!(code == 1 && is_clear, "{text}");
    }
    assert!(!cluster.cli(1, &["keyspace", "list"]).contains("db15"));

    for name in ["saved", "live"] {
        cluster.cli(1, &["keyspace", "create", name]);
    }
    assert_eq!(import(&cluster, &file, &["--source-database", "15"]).0, 0);
    assert_eq!(import(&cluster, &file, &["--source-database", "16", "-k", "saved"]).0, 0);
    assert_eq!(kvorum(&cluster, &["import", &format!("{}/16", redis.url), "-k", "live"], "").0, 0);
    for name in ["saved", "live"] {
        assert_eq!(export(&cluster, name), [r#"{"key":"high","type":"string","value":"2"}"#]);
    }
}
