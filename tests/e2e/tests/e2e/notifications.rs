//! Redis keyspace notifications: their names, and their delivery across nodes, splits and failover.

use std::thread;

use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Node, until};

use crate::differential::start_redis;
use crate::pubsub::{edit, log_in, next, say, start};

/// Every event, and commands that must cause none. Semicolons separate the commands.
const COMMANDS: &str = "\
SET a 1; SET a 2 EX 900; SET a 3 KEEPTTL; SET a 4 NX; SET b 1 XX; SETNX b 1; SETEX c 900 v
PSETEX c 900000 v; GETSET c w; GETDEL c; GETDEL c; MSET a 1 c 2; MSETNX a 1 d 2; MSETNX d 1 e 2
INCR a; DECRBY a 2; INCRBYFLOAT a 0.5; INCR a; APPEND a x; APPEND f x; SETRANGE a 1 y; GET none
SETBIT g 7 1; SETBIT g 7 1; SETBIT g 9 0; BITFIELD g SET u8 0 9; BITFIELD g GET u8 0
BITOP AND h g a; BITOP AND h none none; BITOP AND h none none; EXPIRE a 900; EXPIRE a 9 GT
PERSIST a; PERSIST a; GETEX a EX 900; GETEX a PERSIST; GETEX a; EXPIRE b -1; EXPIRE none 9
RENAME a b; RENAME b c; RENAME c c; RENAMENX c d; COPY c a; COPY c d; COPY c d REPLACE
DEL a none c; UNLINK d e f g
HSET h f 1 g 2; HMSET h f 2; HSETNX h f 3; HSETNX h i 3; HINCRBY h f 1; HINCRBYFLOAT h f 0.5
HDEL h none; EXPIRE h 900; RENAME h i; COPY i h; LPUSH h x; SET i string; HDEL h f; HDEL h g i
RPUSH l a b c d e f g h i j k; LPUSH l z; LPUSHX l y; RPUSHX l x; LPUSHX none x; LPOP l; RPOP l 2
LPOP l 0; LINSERT l AFTER a b; LINSERT l AFTER none b; LSET l 0 y; LREM l 0 b; LREM l 0 none
LTRIM l 0 -1; LMOVE l m LEFT RIGHT; LMOVE m m RIGHT LEFT; RPOPLPUSH m l; BLMOVE l m LEFT LEFT 0
BRPOPLPUSH l m 0; BLPOP none m 0; BRPOP m 0; LMPOP 1 l RIGHT; BLMPOP 0 1 l LEFT
SORT l ALPHA STORE m; SORT none STORE m; LTRIM l 1 0
SADD s a b c; SADD s a; SREM s none; SREM s c; SMOVE s t a; SMOVE s s b; SUNIONSTORE u s t
SINTERSTORE u u s; SDIFFSTORE u u t; SINTERSTORE u s t; SINTERSTORE u s t; SMOVE s t b; SPOP t 0
SPOP t; SPOP t 5
ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i; ZADD z 1 a; ZADD z INCR 1 i; ZINCRBY z 1 i; ZREM z none
ZUNIONSTORE y 1 z; ZINTERSTORE y 1 z; ZDIFFSTORE y 1 z; ZRANGESTORE y z 0 1; ZREMRANGEBYLEX y - +
ZRANGESTORE y z 0 0; ZDIFFSTORE y 2 z z; ZREM z a; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYSCORE z 3 3
ZREMRANGEBYSCORE z 3 3; ZPOPMIN z; ZPOPMAX z; BZPOPMIN z 0; BZPOPMAX z 0; ZMPOP 1 z MAX
BZMPOP 0 1 z MIN
XADD x 1 f v; XADD x 2 f v; XADD x MAXLEN 2 3 f v; XADD none NOMKSTREAM 1 f v; XTRIM x MAXLEN 9
XGROUP CREATE x g 0; XGROUP CREATE w g 0 MKSTREAM; XGROUP CREATECONSUMER x g a
XGROUP CREATECONSUMER x g a; XREADGROUP GROUP g b COUNT 1 STREAMS x >; XREADGROUP GROUP g b STREAMS x >
XCLAIM x g c 0 2; XAUTOCLAIM x g d 0 0; XACK x g 2; XGROUP DELCONSUMER x g a; XGROUP SETID x g 0
XGROUP DESTROY x g; XSETID x 9; XDEL x 1; XDEL x 2; XTRIM x MAXLEN 0
MULTI; SET a 1; RPUSH l x; COPY a b; DEL a; RENAME b a; INCR l; LPOP l; EXEC
EVAL redis.call('sadd','s','x');redis.call('incr','a');redis.call('del','s') 0; FLUSHDB";

/// The messages up to that of a marker, which is written now.
fn messages(writer: &mut Resp, subscriber: &mut Resp) -> Vec<String> {
    assert_eq!(say(writer, "SET marker v"), "OK");
    let all = std::iter::repeat_with(|| next(subscriber));
    let before = all.take_while(|message| !message.ends_with(":set marker"));
    before.filter(|message| !message.contains("marker")).collect()
}

/// The messages that [`COMMANDS`], a blocked command and an expiry cause.
fn transcript([configured, subscribed, written]: [u16; 3]) -> Vec<String> {
    let [mut admin, mut subscriber, mut writer, mut blocked] =
        [configured, subscribed, written, configured].map(|port| Resp::connect(port).unwrap());
    let mut lines = vec![say(&mut admin, "CONFIG SET notify-keyspace-events KEq")];
    say(&mut admin, "CONFIG SET notify-keyspace-events KEAn");
    say(&mut writer, "SET earlier v");
    say(&mut subscriber, "PSUBSCRIBE __key*__:*");
    for command in COMMANDS.lines().flat_map(|line| line.split("; ")) {
        let reply = say(&mut writer, command);
        if reply != "QUEUED" && command != "MULTI" {
            lines.push(format!("{command}: {:?}", messages(&mut writer, &mut subscriber)));
        }
    }
    blocked.send_raw(b"BLPOP queue 0\r\n").unwrap();
    until("it blocks", || {
        say(&mut admin, "INFO clients").contains("blocked_clients:1").then_some(())
    });
    say(&mut writer, "RPUSH queue job");
    assert_eq!(next(&mut blocked), "queue job");
    lines.extend(messages(&mut writer, &mut subscriber));
    say(&mut admin, "CONFIG SET notify-keyspace-events xE");
    lines.push(say(&mut writer, "CONFIG GET notify-keyspace-events"));
    say(&mut writer, "PSETEX brief 50 v");
    lines.push(next(&mut subscriber));
    lines
}

#[test]
fn commands_cause_the_notifications_that_redis_server_sends() {
    let cluster = Cluster::start();
    let Some((_redis, _ports, port)) = start_redis(&cluster) else { return };
    let ours = transcript(cluster.roles("key").map(|id| cluster.node(id).ports().resp));
    let theirs = transcript([port; 3]);
    let differing =
        Vec::from_iter(ours.iter().zip(&theirs).filter(|(ours, theirs)| ours != theirs));
    assert!(differing.is_empty() && ours.len() == theirs.len(), "{differing:#?}");
}

fn subscribe(node: &Node, user: &str, pattern: &str) -> Resp {
    let mut subscriber = log_in(node, user);
    let line = format!("PSUBSCRIBE {pattern}");
    assert_eq!(say(&mut subscriber, &line), format!("psubscribe {pattern} 1"));
    subscriber
}

#[test]
#[ignore = "slow"]
fn reach_all_nodes_filtered_by_read_permission() {
    let (cluster, [first, second]) = start();
    edit(&cluster, "role add events --keyspace @channels --prefix __key --allow read");
    edit(&cluster, "role add public --keyspace default --prefix public: --allow read");
    edit(&cluster, "user add guest --role events --role public");
    let mut guest = log_in(&second, "guest");
    let mut writer = log_in(cluster.node(2), "root");
    let enable = "CONFIG SET notify-keyspace-events E$";
    assert!(say(&mut guest, enable).starts_with("NOPERM"));
    let mut early = subscribe(&second, "guest", "__keyevent@0__:*");
    assert_eq!(say(&mut log_in(&first, "root"), enable), "OK");
    say(&mut writer, "MSET secret v public:1 v");
    assert_eq!(next(&mut early), "pmessage __keyevent@0__:* __keyevent@0__:set public:1");
    for node in cluster.nodes().iter().chain([&first]) {
        let mut subscriber = subscribe(node, "root", "*");
        let key = format!("at{}", node.id());
        say(&mut writer, &format!("SET {key} v"));
        assert_eq!(next(&mut subscriber), format!("pmessage * __keyevent@0__:set {key}"));
    }
    let mut subscriber = subscribe(&first, "root", "__keyevent@7__:*");
    say(&mut writer, "SELECT 7");
    say(&mut writer, "SET first v");
    assert!(next(&mut subscriber).ends_with("__keyevent@7__:set first"), "in a new database");
}

#[test]
#[ignore = "slow"]
fn delivered_once_in_order_across_split_and_failover() {
    const TAGS: usize = 8;
    let mut cluster = Cluster::start();
    let [leader, subscribed, written] = cluster.roles("key");
    let [mut subscriber, mut writer] = [subscribed, written].map(|id| cluster.node(id).resp());
    assert_eq!(say(&mut writer, "CONFIG SET notify-keyspace-events E$"), "OK");
    cluster.cli(subscribed, &["keyspace", "create", "cache", "--mode=eventual", "--db=1", "--yes"]);
    assert!(say(&mut subscriber, "SUBSCRIBE __keyevent@1__:set").starts_with("NOTSTRONG"));
    say(&mut subscriber, "SUBSCRIBE __keyevent@0__:set");
    let mut rounds = 0;
    let mut write_round = || {
        for tag in 0..TAGS {
            // A retry after an unknown outcome does not write twice.
            let line = format!("SETNX {{{tag}}}{rounds} v");
            until("a write succeeds", || say(&mut writer, &line).parse::<u8>().ok());
        }
        rounds += 1;
    };
    thread::scope(|scope| {
        let faults = scope.spawn(|| {
            cluster.cli(written, &["keyspace", "split", "default", "--partitions=4", "--yes"]);
            cluster.node_mut(leader).kill();
        });
        while !faults.is_finished() {
            write_round();
        }
    });
    (0..5).for_each(|_| write_round());
    let mut announced = [0; TAGS];
    for _ in 0..TAGS * rounds {
        let message = next(&mut subscriber);
        let (tag, round) = message.split_once('{').unwrap().1.split_once('}').unwrap();
        let expected = &mut announced[tag.parse::<usize>().unwrap()];
        assert_eq!(round, expected.to_string(), "{message}");
        *expected += 1;
    }
}
