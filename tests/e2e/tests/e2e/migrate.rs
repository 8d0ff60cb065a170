//! `kvorum import` from a real redis-server and from JSON Lines, and `kvorum export`.

mod back;
mod follow;
mod passes;
mod rdb;
mod rerun;
mod sources;

use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Plan, PortBlock, Process, exec, run_with, until};
use serde_json::{Value, json};

use crate::client_scripts::is_installed;

const SAMPLE: &str = include_str!("../../../../fuzz/corpus/import_lines/every_type");
const PASSWORD: &str = "s3cret";

struct Redis {
    resp: Resp,
    url: String,
    port: u16,
    _process: Process,
    directory: tempfile::TempDir,
}

impl Redis {
    fn start(port: u16, options: &[&str]) -> Redis {
        Redis::start_program("redis-server", port, options)
    }

    fn start_program(program: &str, port: u16, options: &[&str]) -> Redis {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
        command.args(["--requirepass", PASSWORD]).args(options);
        let process = Process::start(command.current_dir(directory.path()).stdout(Stdio::null()));
        let mut resp = until("redis-server listens", || Resp::connect(port).ok());
        assert!(resp.say(&["AUTH", PASSWORD]).is_ok());
        let url = format!("redis://:{PASSWORD}@127.0.0.1:{port}");
        Redis { resp, url, port, _process: process, directory }
    }

    /// Runs commands, one per line, that must succeed.
    fn run(&mut self, commands: &str) {
        for line in commands.lines() {
            assert_eq!(say(&mut self.resp, line).error(), None, "{line}");
        }
    }

    fn eval(&mut self, script: &str) {
        assert_eq!(self.resp.say(&["EVAL", script, "0"]).error(), None);
    }
}

fn say(resp: &mut Resp, line: &str) -> Answer {
    resp.say(&line.split_whitespace().collect::<Vec<_>>())
}

fn items(answer: Answer) -> Vec<Answer> {
    let Answer::Array(items) = answer else { panic!("{answer:?} is no array") };
    items
}

fn kvorum(cluster: &Cluster, words: &[&str], input: &str) -> (i32, String) {
    let (code, text) = run_with(words, &[("KVORUM_ENDPOINT", &cluster.node(1).endpoint())], input);
    assert!(!text.contains(PASSWORD), "{text}");
    (code, text)
}

/// The sorted lines of an export.
fn export(cluster: &Cluster, keyspace: &str) -> Vec<String> {
    let output = exec("export", &["-k", keyspace, "--endpoint", &cluster.node(1).endpoint()]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut lines: Vec<_> =
        str::from_utf8(&output.stdout).unwrap().lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// What a key holds, in a form that is equal on both servers.
fn contents(resp: &mut Resp, key: &str) -> Vec<Vec<Answer>> {
    let value_type = resp.say(&["TYPE", key]);
    let expiry = resp.say(&["PEXPIRETIME", key]);
    let Answer::Simple(name) = &value_type else { panic!("{value_type:?}") };
    let mut read = |command: &str| say(resp, &command.replace("KEY", key));
    let sorted = |answer, width| {
        let mut rows: Vec<_> = items(answer).chunks(width).map(<[Answer]>::to_vec).collect();
        rows.sort_by_key(|row| row[0].value().map(<[u8]>::to_vec));
        rows
    };
    let mut rows = match name.as_str() {
        "string" => vec![vec![read("GET KEY")]],
        "hash" => sorted(read("HGETALL KEY"), 2),
        "set" => sorted(read("SMEMBERS KEY"), 1),
        "list" => vec![items(read("LRANGE KEY 0 -1"))],
        "zset" => {
            // Redis 7.0 writes the same number with more digits.
            let mut pairs = items(read("ZRANGE KEY 0 -1 WITHSCORES"));
            for score in pairs.iter_mut().skip(1).step_by(2) {
                let number: f64 = str::from_utf8(score.value().unwrap()).unwrap().parse().unwrap();
                *score = Answer::Integer(number.to_bits().cast_signed());
            }
            vec![pairs]
        }
        _ => {
            // The length and the counters, without the sizes of the radix tree.
            let mut info = items(read("XINFO STREAM KEY"));
            info.drain(2..6);
            vec![info, items(read("XRANGE KEY - +")), items(read("XINFO GROUPS KEY"))]
        }
    };
    rows.push(vec![value_type, expiry]);
    rows
}

fn pending(resp: &mut Resp) -> Vec<Vec<Answer>> {
    let mut rows: Vec<_> =
        items(say(resp, "XPENDING events g - + 5000")).into_iter().map(items).collect();
    for row in &mut rows {
        let Answer::Integer(idle_ms) = row[2] else { panic!("{row:?}") };
        row[2] = Answer::Integer(idle_ms / 3_600_000);
    }
    rows
}

#[test]
#[ignore = "slow"]
fn all_redis_types_survive_export_and_import() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).layout(Layout::Sharded).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    redis.eval(
        "for i = 1, 2500 do
            redis.call('SET', 'string:' .. i, i)
            redis.call('HSET', 'big:hash', 'field' .. i, i)
            redis.call('RPUSH', 'big:list', i % 7 .. string.rep('x', 2500))
            redis.call('SADD', 'big:set', i)
            redis.call('ZADD', 'big:zset', i / 7, 'member' .. i)
            redis.call('XADD', 'events', i .. '-1', 'n', i, 'n', '\\255')
        end
        redis.call('SET', 'binary', '\\255\\0\\r\\n')
        redis.call('HSET', 'hash', '\\255', '', '', '\\254')",
    );
    redis.run(
        "SET volatile v PXAT 4102444800123
        RPUSH list a b a
        PEXPIREAT list 4102444800001
        PEXPIREAT big:list 4102444800002
        SADD set x y
        ZADD zset -inf a 5e-324 b 0.1 c 1.7976931348623157e308 d inf e
        XGROUP CREATE events g 0
        XGROUP CREATE events idle $
        XGROUP CREATECONSUMER events idle nobody
        XREADGROUP GROUP g ann COUNT 1100 STREAMS events >
        XCLAIM events g bob 0 50-1 IDLE 7300000 RETRYCOUNT 9
        XTRIM events MINID 10
        XDEL events 20-1 2500-1
        XGROUP CREATE empty g $ MKSTREAM
        XADD drained MAXLEN 0 7-7 f v
        SELECT 5
        HSET elsewhere f v
        SELECT 0",
    );
    let done = |keys: u32| (0, format!("imported {keys} keys, skipped 0\n"));
    assert_eq!(kvorum(&cluster, &["import", &redis.url], ""), done(2514));

    let file = cluster.scratch().join("keys.jsonl");
    cluster.cli(1, &["export", file.to_str().unwrap()]);
    assert!(fs::read_to_string(&file).unwrap().contains(r#""more":true"#));
    cluster.cli(1, &["keyspace", "create", "copy"]);
    assert_eq!(kvorum(&cluster, &["import", file.to_str().unwrap(), "-k", "copy"], ""), done(2513));

    let again = (0, "imported 0 keys, skipped 0; 2514 had been imported before\n".to_owned());
    assert_eq!(kvorum(&cluster, &["import", &redis.url], ""), again);

    let keys = "string:77 binary volatile hash list set zset big:hash big:list big:set big:zset \
                events empty drained";
    for login in ["default@default", "default@copy"] {
        let mut resp = cluster.node(1).resp();
        assert!(resp.say(&["AUTH", login, ""]).is_ok());
        assert_eq!(resp.say(&["DBSIZE"]), Answer::Integer(2513), "a temporary key is left");
        for key in keys.split_whitespace() {
            assert!(contents(&mut resp, key) == contents(&mut redis.resp, key), "{login}: {key}");
        }
        assert!(pending(&mut resp) == pending(&mut redis.resp), "{login}");
    }
    assert_eq!(export(&cluster, "db5"), [r#"{"key":"elsewhere","type":"hash","value":{"f":"v"}}"#]);
    let (code, text) = kvorum(&cluster, &["import", &redis.url, "-k", "copy"], "");
    assert!(code == 2 && text.contains("the source has {0, 5}"), "{text}");
}

#[test]
#[ignore = "slow"]
fn skips_are_reported_and_overwrite_requires_replace() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).with("max_strong_value", "1MiB").start();
    let ports = PortBlock::take();
    // As before 7.0.
    let mut redis = Redis::start(ports.of(1).resp, &["--rename-command", "PEXPIRETIME", ""]);
    redis.eval(
        "redis.call('SET', '', 'v')
        redis.call('SET', string.rep('k', 4097), 'v')
        redis.call('SETRANGE', 'large', 2000000, 'v')
        redis.call('SETRANGE', 'huge', 6000000, 'v')
        for i = 1, 3000 do redis.call('RPUSH', 'half', i) end
        redis.call('RPUSH', 'half', string.rep('x', 2000000))",
    );
    let library = "#!lua name=mine\nredis.register_function('f', function() end)";
    assert_eq!(redis.resp.say(&["FUNCTION", "LOAD", library]).error(), None);
    redis.run("SET taken new\nSET session v EX 1000\nSET eternal v EX 4000000000\nSADD set a");
    cluster.cli(1, &["put", "taken", "old"]);

    let (code, text) = kvorum(&cluster, &["import", &redis.url, "--output", "json"], "");
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.last(), Some(&json!({"imported": 4, "skipped": 5, "expired": 0})), "{text}");
    assert_eq!(code, 1);
    for (field, name, reason) in [
        ("key", "k".repeat(4097).as_str(), "4096"),
        ("key", "large", "1048576"),
        ("key", "huge", "limit"),
        ("key", "half", "1048576"),
        ("key", "taken", "--replace"),
    ] {
        let line = lines.iter().find(|line| line[field] == name).unwrap();
        assert!(line["reason"].as_str().unwrap().contains(reason), "{line}");
    }
    let mut resp = cluster.node(1).resp();
    assert_eq!(resp.say(&["DBSIZE"]), Answer::Integer(5));
    assert!(matches!(resp.say(&["TTL", "eternal"]), Answer::Integer(3_999_999_000..)));
    assert_eq!(resp.say(&["EXISTS", ""]), Answer::Integer(1));
    assert_eq!(resp.say(&["FCALL", "f", "0"]).error(), None);
    assert!(matches!(resp.say(&["TTL", "session"]), Answer::Integer(900..=1000)));
    assert_eq!(cluster.cli(1, &["get", "taken"]), "old\n");
    kvorum(&cluster, &["import", &redis.url, "--replace"], "");
    assert_eq!(cluster.cli(1, &["get", "taken"]), "new\n");

    cluster.cli(1, &["keyspace", "create", "loose", "--mode", "eventual"]);
    let (_, text) = kvorum(&cluster, &["import", &redis.url, "-k", "loose"], "");
    assert!(text.contains("skipped key \"set\" (loose): a set needs a strong keyspace"), "{text}");
    assert_eq!(export(&cluster, "loose").len(), 4);

    let (code, text) = kvorum(&cluster, &["import", &redis.url.replace('@', "x@")], "");
    assert!(code == 1 && text.contains("WRONGPASS"), "{text}");
    // An address that turns out to be the source is not written to.
    let source = format!("127.0.0.1:{}", redis.port);
    let (code, text) =
        kvorum(&cluster, &["import", &redis.url, "--replace", "--resp-endpoint", &source], "");
    assert!(code == 3 && text.contains("is not a kvorum node"), "{text}");
}

#[test]
#[ignore = "slow"]
fn redis_cluster_import_requires_all_masters() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let [mut low, mut high] = [1, 2].map(|id| {
        let bus = ports.of(id).peer.to_string();
        Redis::start(ports.of(id).resp, &["--cluster-enabled", "yes", "--cluster-port", &bus])
    });
    low.run("CLUSTER ADDSLOTSRANGE 0 8191");
    let (code, text) = kvorum(&cluster, &["import", &low.url], "");
    assert!(code == 1 && text.contains("serves 8192 of 16384 slots"), "{text}");

    high.run("CLUSTER ADDSLOTSRANGE 8192 16383");
    high.run(&format!("CLUSTER MEET 127.0.0.1 {} {}", low.port, ports.of(1).peer));
    until("the low master serves", || say(&mut low.resp, "SET b 1").is_ok().then_some(()));
    until("the high master serves", || say(&mut high.resp, "SET a 2").is_ok().then_some(()));
    assert_eq!(
        kvorum(&cluster, &["import", &low.url], ""),
        (0, "imported 2 keys, skipped 0\n".into())
    );

    let id = low.resp.say(&["CLUSTER", "MYID"]);
    high.run(&format!(
        "CLUSTER SETSLOT 9000 MIGRATING {}",
        str::from_utf8(id.value().unwrap()).unwrap()
    ));
    let (code, text) = kvorum(&cluster, &["import", &low.url], "");
    assert!(code == 1 && text.contains("is migrating slots"), "{text}");
}

#[test]
#[ignore = "slow"]
fn busy_list_imports_exactly_once_despite_node_kill() {
    const LEN: usize = 150_000;
    if !is_installed("redis-server") {
        return;
    }
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    redis.eval(&format!("for i = 0, {LEN} - 1 do redis.call('RPUSH', 'ring', i) end"));
    let [leader, follower, _] = cluster.roles("ring");
    let url = redis.url.clone();
    let endpoint = cluster.node(follower).endpoint();
    let resp_ports =
        [leader, follower].map(|id| format!("127.0.0.1:{}", cluster.node(id).ports().resp));
    let mut resp = cluster.node(follower).resp();
    let is_done = AtomicBool::new(false);
    let output = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                redis.run("LMOVE ring ring LEFT RIGHT");
            }
        });
        let import = scope.spawn(|| {
            let output = exec(
                "import",
                &[&url, "--endpoint", &endpoint, "--resp-endpoint", &resp_ports.join(",")],
            );
            is_done.store(true, Ordering::Relaxed);
            output
        });
        until("the import is under way", || {
            let has_begun = !items(resp.say(&["KEYS", "ring:importing:*"])).is_empty();
            (has_begun || is_done.load(Ordering::Relaxed)).then_some(())
        });
        cluster.node_mut(leader).kill();
        import.join().unwrap()
    });
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut ring: Vec<usize> = Vec::new();
    while let page @ [_, ..] =
        &items(say(&mut resp, &format!("LRANGE ring {} {}", ring.len(), ring.len() + 9999)))[..]
    {
        ring.extend(
            page.iter()
                .map(|n| str::from_utf8(n.value().unwrap()).unwrap().parse::<usize>().unwrap()),
        );
    }
    assert!(
        ring.iter().copied().eq((0..LEN).map(|n| (ring[0] + n) % LEN)),
        "{} elements",
        ring.len()
    );
}

#[test]
fn json_lines_round_trip_and_reject_bad_file() {
    let mut cluster = Plan::nodes(1).start();
    let path = cluster.scratch().join("keys.jsonl");
    let file = path.to_str().unwrap();
    fs::write(file, format!("{SAMPLE}\n{{\"key\":\"k\",\"vaule\":\"v\"}}")).unwrap();
    let (code, text) = kvorum(&cluster, &["import", file], "");
    assert!(code == 1 && text.contains("line 12: unknown field `vaule`"), "{text}");
    assert_eq!(export(&cluster, "default"), [""; 0]);

    let windows = format!("\u{feff}{}", SAMPLE.trim_end().replace('\n', "\r\n\r\n"));
    assert_eq!(
        kvorum(&cluster, &["import", "-"], &windows),
        (0, "imported 9 keys, skipped 0\n".into())
    );
    let exported = export(&cluster, "default");
    let line = |text: &str| {
        let mut line: Value = serde_json::from_str(text).unwrap();
        // It is derived from an idle time, and compared with Redis above.
        line.pointer_mut("/value/groups/0/pending/0/delivered_at_ms").map(Value::take);
        line
    };
    let exported: Vec<Value> = exported.iter().map(|text| line(text)).collect();
    let queue =
        r#"{"key":"queue","type":"list","value":["a","","a","b"],"expires_at_ms":4102444800000}"#;
    for expected in SAMPLE.lines().filter(|text| !text.contains("queue")).chain([queue]) {
        assert!(exported.contains(&line(expected)), "{expected} is not in {exported:#?}");
    }

    cluster.cli(1, &["keyspace", "create", "loose", "--mode", "eventual"]);
    let strings: Vec<_> = SAMPLE.lines().take(2).collect();
    let input = format!(
        "{}\n{{\"key\":\"old\",\"value\":\"\",\"expires_at_ms\":1}}\nbad",
        strings.join("\n")
    );
    let (code, text) = kvorum(&cluster, &["import", "-", "-k", "loose"], &input);
    assert!(code == 1 && text.contains("imported 2 keys, skipped 0; 1 had expired"), "{text}");
    assert_eq!(export(&cluster, "loose"), strings);

    // It fails at the first collection, after some strings.
    fs::write(file, "before").unwrap();
    let closed = format!("127.0.0.1:{}", cluster.foreign_node(2, "").ports().resp);
    let (code, text) = kvorum(&cluster, &["export", file, "--resp-endpoint", &closed], "");
    assert!(code == 3 && text.contains("--resp-endpoint"), "{text}");
    assert_eq!(fs::read_to_string(file).unwrap(), "before");
    let mut names = fs::read_dir(cluster.scratch()).unwrap().map(|entry| entry.unwrap().path());
    assert!(!names.any(|name| name.extension().is_some_and(|extension| extension == "partial")));
    cluster.stop_all();
    assert_eq!(kvorum(&cluster, &["import", "-"], "").0, 3);
}

#[test]
#[ignore = "slow"]
fn hash_exceeding_reply_limit_exports_completely() {
    let cluster = Plan::nodes(1).start();
    let mut resp = cluster.node(1).resp();
    let value = "v".repeat(1_000_000);
    let mut fields: Vec<_> = (0..20).map(|n| format!("f{n:02}")).collect();
    for field in &fields {
        assert_eq!(resp.say(&["HSET", "large", field, &value]), Answer::Integer(1));
    }
    for line in export(&cluster, "default") {
        let line: Value = serde_json::from_str(&line).unwrap();
        for (field, found) in line["value"].as_object().unwrap() {
            assert!(*found == value, "{field}");
            fields.remove(fields.binary_search(field).expect("each field comes once"));
        }
    }
    assert_eq!(fields, [""; 0]);
}
