//! The way back: `kvorum export` to an RDB file and to a live server.

use super::follow::{Following, SERVERS, assert_equal};
use super::*;

const EVERY_TYPE: &str = "SET string v PXAT 4102444800123
    RPUSH list a b a
    HSET hash f v g w
    SADD set x y
    ZADD zset -inf a 0.1 b
    PFADD visitors ann bob
    XADD events 5-1 n 1
    XGROUP CREATE events g 0
    XREADGROUP GROUP g ann STREAMS events >
    SELECT 5
    SET elsewhere 1
    SELECT 0";

fn run(resp: &mut Resp, commands: &str) {
    for line in commands.lines() {
        assert_eq!(say(resp, line).error(), None, "{line}");
    }
}

/// Exports a file and starts a server from it. Returns the command's exit code and text too.
fn through_file(
    cluster: &Cluster,
    program: &str,
    port: u16,
    flags: &[&str],
) -> (Redis, i32, String) {
    let file = cluster.scratch().join("dump.rdb");
    let (code, text) = kvorum(cluster, &[&["export", file.to_str().unwrap()], flags].concat(), "");
    let mut redis =
        Redis::start_program(program, port, &["--dir", cluster.scratch().to_str().unwrap()]);
    until("it has loaded the file", || {
        say(&mut redis.resp, "DBSIZE").error().is_none().then_some(())
    });
    (redis, code, text)
}

#[test]
fn every_server_loads_the_file() {
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut resp = cluster.node(1).resp();
    run(&mut resp, EVERY_TYPE);
    let library = "#!lua name=mine\nredis.register_function('f', function() return 7 end)";
    assert_eq!(resp.say(&["FUNCTION", "LOAD", library]).error(), None);
    let installed =
        || SERVERS.into_iter().map(|(program, _)| program).filter(|it| is_installed(it));
    for program in installed() {
        let (mut redis, code, text) = through_file(&cluster, program, ports.of(1).resp, &[]);
        assert_eq!((code, &*text), (0, "exported 8 keys, skipped 0\n"));
        assert_equal(&cluster, &redis.url);
        assert_eq!(say(&mut redis.resp, "FCALL f 0"), Answer::Integer(7));
        assert_eq!(say(&mut redis.resp, "PFCOUNT visitors"), Answer::Integer(2));
        for key in ["string", "list", "hash", "set", "zset"] {
            assert!(contents(&mut resp, key) == contents(&mut redis.resp, key), "{program}: {key}");
        }
    }

    run(&mut resp, "HPEXPIREAT hash 4102444800001 FIELDS 1 f");
    for program in installed() {
        let flags: &[&str] = match program {
            "redis-server-8" => &["--rdb-for", "redis-7.4"],
            "valkey-server" => &["--rdb-for", "valkey-9"],
            _ => &[],
        };
        let (mut redis, code, text) = through_file(&cluster, program, ports.of(1).resp, flags);
        assert_eq!(say(&mut redis.resp, "HLEN hash"), Answer::Integer(2));
        if flags.is_empty() {
            assert!(code == 1 && text.contains("the field expiries of hash \"hash\""), "{text}");
        } else {
            let expiries = items(say(&mut redis.resp, "HPEXPIRETIME hash FIELDS 2 f g"));
            assert_eq!((code, expiries), (0, [4_102_444_800_001, -1].map(Answer::Integer).into()));
        }
    }
}

#[test]
fn file_has_one_moment_despite_writers() {
    const ACCOUNTS: usize = 3000;
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut resp = cluster.node(1).resp();
    let fill = format!("for i = 0, {ACCOUNTS} - 1 do redis.call('HSET', i, 'balance', 100) end");
    assert_eq!(resp.say(&["EVAL", &fill, "0"]).error(), None);
    let is_done = AtomicBool::new(false);
    let (mut redis, code, text) = thread::scope(|scope| {
        scope.spawn(|| {
            for round in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let [from, to] = [round * 7 % ACCOUNTS, round * 11 % ACCOUNTS];
                // Amounts that differ cannot cancel out.
                let lines = format!(
                    "MULTI\nHINCRBY {from} balance -1{round}\nHINCRBY {to} balance 1{round}\nEXEC"
                );
                run(&mut resp, &lines);
            }
        });
        let loaded = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            through_file(&cluster, "redis-server", ports.of(1).resp, &[])
        }));
        is_done.store(true, Ordering::Relaxed);
        loaded.unwrap()
    });
    assert_eq!(code, 0, "{text}");
    let sum = format!(
        "local sum = 0 for i = 0, {ACCOUNTS} - 1 do sum = sum + redis.call('HGET', i, 'balance') end return sum"
    );
    assert_eq!(redis.resp.say(&["EVAL", &sum, "0"]), Answer::Integer(100 * ACCOUNTS as i64));
}

#[test]
fn redis_is_kept_current_and_its_own_keys_go_only_with_mirror() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    let mut resp = cluster.node(1).resp();
    run(&mut resp, EVERY_TYPE);
    redis.run("SET outdated 1\nSET list wrong");
    let (code, text) = kvorum(&cluster, &["export", &redis.url], "");
    assert!(code == 1 && text.contains("add --mirror"), "{text}");
    assert_eq!(say(&mut redis.resp, "DBSIZE"), Answer::Integer(2));

    let mut following = Following::live(&cluster, &["export", &redis.url, "--mirror"]);
    run(&mut resp, "SELECT 5\nFLUSHDB\nSELECT 0");
    following.await_text("was flushed");
    run(
        &mut resp,
        "RPUSH list c\nDEL set\nRENAME hash moved\nPERSIST string\nXACK events g 5-1\nSELECT 7\nSET late 1\nSELECT 0",
    );
    following.complete();
    assert_equal(&cluster, &redis.url);
    assert_eq!(say(&mut redis.resp, "DBSIZE"), Answer::Integer(6));
    assert!(contents(&mut resp, "list") == contents(&mut redis.resp, "list"));
}

#[test]
fn databases_of_other_applications_and_the_copy_of_a_lost_cluster_stay() {
    if !is_installed("redis-server") {
        return;
    }
    let mut cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[]);
    redis.run("SET foreign 1\nSELECT 3\nSET foreign 1");
    let mut resp = cluster.node(1).resp();
    run(&mut resp, "SELECT 2\nSET own 1");
    let mut following = Following::live(&cluster, &["export", &redis.url, "--mirror"]);
    run(&mut resp, "SELECT 3\nSET late 1");
    following.await_text("database 3 of the Redis keeps");
    until("the key arrives", || {
        (say(&mut redis.resp, "EXISTS late") == Answer::Integer(1)).then_some(())
    });
    cluster.node_mut(1).kill();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    cluster.node_mut(1).start();
    let (code, text) = following.wait();
    assert_eq!(code, 1, "{text}");
    for (database, keys) in [(0, 1), (2, 1), (3, 2)] {
        redis.run(&format!("SELECT {database}"));
        assert_eq!(say(&mut redis.resp, "DBSIZE"), Answer::Integer(keys), "{database}: {text}");
    }
}

#[test]
#[ignore = "slow"]
fn redis_is_kept_current_across_a_failover_and_a_split() {
    for (program, _) in SERVERS.into_iter().filter(|(program, _)| is_installed(program)) {
        let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
        let ports = PortBlock::take();
        let redis = Redis::start_program(program, ports.of(1).resp, &[]);
        let following = Following::live(&cluster, &["export", &redis.url]);
        let write = |cluster: &Cluster| {
            let mut resp = cluster.running().next().unwrap().resp();
            for n in 0..300 {
                until("it takes writes", || {
                    say(&mut resp, &format!("RPUSH list:{n} x")).error().is_none().then_some(())
                });
            }
        };
        write(&cluster);
        let leader = cluster.leader_of("key");
        cluster.node_mut(leader).kill();
        write(&cluster);
        cluster.node_mut(leader).start();
        cluster.await_whole();
        cluster.cli(1, &["keyspace", "split", "default", "--partitions", "4", "--yes"]);
        write(&cluster);
        following.complete();
        assert_equal(&cluster, &redis.url);
    }
}
