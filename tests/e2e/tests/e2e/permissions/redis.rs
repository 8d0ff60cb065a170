//! The rows of the Redis commands, and what they do in a database that has no keyspace.

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::until;

use super::Expect::{Allowed, Lacks, NoLogin};
use super::{
    ADMIN, ANY_USER, COUNT, Caller, DELETE, EVERYTHING, Expect, Got, METRICS, MODIFY, OPEN,
    Protocol, READ, Rows, SCAN, Server, TRANSACTION, WRITE, WRITER, assert_complete,
    cluster_status, log_in, rows, say, split,
};

/// `;` separates commands, of which the last counts. `SHA` is a cached script, and `NODE` this node.
#[rustfmt::skip]
const TABLE: &[Rows] = &[
    (OPEN, &["AUTH reader password", "HELLO 2 AUTH reader password", "RESET", "QUIT"]),
    (ANY_USER, &[
        "CLIENT TRACKING ON", "CLIENT CACHING YES => tracking mode", "CLIENT GETREDIR",
        "CLIENT TRACKINGINFO", "CLIENT CAPA redirect", "FUNCTION LIST", "FUNCTION DUMP",
        "FUNCTION STATS", "WAITAOF 0 0 0", "ROLE", "SAVE => backup", "BGSAVE => backup",
        "SHUTDOWN => SIGTERM", "LOLWUT", "MODULE LIST", "CLUSTER SLAVES NODE", "CLUSTER MYSHARDID",
        "SENTINEL GET-MASTER-ADDR-BY-NAME m", "SENTINEL GET-PRIMARY-ADDR-BY-NAME m",
        "SENTINEL MASTER m", "SENTINEL PRIMARY m", "SENTINEL MASTERS", "SENTINEL PRIMARIES",
        "SENTINEL REPLICAS m", "SENTINEL SLAVES m", "SENTINEL SENTINELS m", "SENTINEL CKQUORUM m",
        "SENTINEL MYID",
        "PING", "ECHO a", "SELECT 3", "WAIT 0 0", "KV.CONSISTENCY", "TIME", "OBJECT HELP",
        "ACL WHOAMI", "ACL CAT",
        "CLIENT ID", "CLIENT GETNAME", "CLIENT SETNAME n", "CLIENT SETINFO lib-name n", "CLIENT INFO",
        "CLIENT REPLY ON", "CLIENT NO-EVICT on", "CLIENT NO-TOUCH on",
        "COMMAND COUNT", "COMMAND DOCS get", "COMMAND INFO get", "COMMAND LIST FILTERBY PATTERN get",
        "COMMAND GETKEYS get @s", "COMMAND GETKEYSANDFLAGS get @s",
        "CLUSTER INFO", "CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "CLUSTER REPLICAS NODE",
        "CLUSTER MYID", "CLUSTER KEYSLOT @s", "CLUSTER LINKS", "READONLY", "READWRITE", "ASKING",
        "MULTI", "MULTI;EXEC", "MULTI;DISCARD", "UNWATCH",
        "UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE", "PUBSUB CHANNELS", "PUBSUB SHARDCHANNELS",
        "PUBSUB NUMPAT", "SCRIPT LOAD return(2)", "SCRIPT EXISTS SHA", "EVAL return(1) 0",
        // They show only the keys that the user may list.
        "RANDOMKEY", "SCAN 0", "CLUSTER COUNTKEYSINSLOT 1", "CLUSTER GETKEYSINSLOT 1 10",
    ]),
    (SCAN, &["KEYS @*", "SCAN 0 MATCH @*"]),
    (COUNT, &["DBSIZE"]),
    (READ, &[
        "DIGEST @s", "DUMP @s", "PFCOUNT @new", "GEOPOS @z a", "GEOHASH @z a", "GEODIST @z a b",
        "GEOSEARCH @z FROMMEMBER a BYRADIUS 1 m", "GEORADIUS @z 1 1 1 m", "GEORADIUS_RO @z 1 1 1 m",
        "GEORADIUSBYMEMBER @z a 1 m", "GEORADIUSBYMEMBER_RO @z a 1 m", "FCALL_RO f 1 @s => not found",
        "HTTL @h FIELDS 1 f", "HPTTL @h FIELDS 1 f", "HEXPIRETIME @h FIELDS 1 f",
        "HPEXPIRETIME @h FIELDS 1 f",
        "GET @s", "MGET @s @new", "GETRANGE @s 0 1", "SUBSTR @s 0 1", "STRLEN @s", "LCS @s @new",
        "GETEX @s", "GETBIT @s 0", "BITCOUNT @s", "BITPOS @s 1", "BITFIELD_RO @s GET u4 0",
        "EXISTS @s", "TOUCH @s", "TYPE @s", "TTL @s", "PTTL @s", "EXPIRETIME @s", "PEXPIRETIME @s",
        "OBJECT ENCODING @s", "OBJECT REFCOUNT @s", "OBJECT IDLETIME @s", "OBJECT FREQ @s => LFU",
        "MEMORY USAGE @s", "WATCH @s", "SORT @l", "SORT_RO @l",
        "HGET @h f", "HMGET @h f", "HEXISTS @h f", "HSTRLEN @h f", "HLEN @h", "HGETALL @h",
        "HKEYS @h", "HVALS @h", "HRANDFIELD @h", "HSCAN @h 0",
        "LLEN @l", "LINDEX @l 0", "LRANGE @l 0 -1", "LPOS @l 1",
        "SCARD @set", "SISMEMBER @set a", "SMISMEMBER @set a", "SMEMBERS @set", "SRANDMEMBER @set",
        "SSCAN @set 0", "SUNION @set", "SINTER @set", "SDIFF @set", "SINTERCARD 1 @set",
        "ZCARD @z", "ZSCORE @z a", "ZMSCORE @z a", "ZRANK @z a", "ZREVRANK @z a", "ZRANDMEMBER @z",
        "ZSCAN @z 0", "ZRANGE @z 0 -1", "ZREVRANGE @z 0 -1", "ZRANGEBYSCORE @z 0 9",
        "ZREVRANGEBYSCORE @z 9 0", "ZRANGEBYLEX @z - +", "ZREVRANGEBYLEX @z + -", "ZCOUNT @z 0 9",
        "ZLEXCOUNT @z - +", "ZUNION 1 @z", "ZINTER 1 @z", "ZDIFF 1 @z", "ZINTERCARD 1 @z",
        "XLEN @x", "XRANGE @x - +", "XREVRANGE @x + -", "XREAD STREAMS @x 0", "XPENDING @x g",
        "XREAD BLOCK 5 STREAMS @x 0", "XREAD BLOCK 5 STREAMS @x $",
        "XINFO STREAM @x", "XINFO GROUPS @x", "XINFO CONSUMERS @x g",
        "EVAL_RO return(1) 1 @s", "EVALSHA_RO SHA 1 @s", "EVAL return(redis.call('get',ARGV[1])) 0 @s",
        "SUBSCRIBE @c", "PSUBSCRIBE @*", "SSUBSCRIBE @c", "PUBSUB NUMSUB @c", "PUBSUB SHARDNUMSUB @c",
    ]),
    (WRITE, &[
        "MSETEX 1 @s 1", "XDELEX @x IDS 1 1-1", "XACKDEL @x g IDS 1 1-1", "XNACK @x g FAIL IDS 1 1-1",
        "XCFGSET @x IDMP-MAXSIZE 5", "GEOADD @z 1 1 c",
        "GEOSEARCHSTORE @new @z FROMMEMBER a BYRADIUS 1 m", "PFADD @new a",
        "RESTORE @new 0 x => checksum", "HPERSIST @h FIELDS 1 f", "HSETEX @h FIELDS 1 f 2",
        "HEXPIRE @h 9999999 FIELDS 1 f", "HPEXPIRE @h 9999999 FIELDS 1 f",
        "HEXPIREAT @h 9999999 FIELDS 1 f", "HPEXPIREAT @h 9999999 FIELDS 1 f",
        "SET @s 1", "SETEX @s 99 1", "PSETEX @s 99000 1", "MSET @s 1 @new 1",
        "HSET @h f 2", "HMSET @h f 2", "HSETNX @h g 2", "HDEL @h f",
        "LPUSH @l 0", "RPUSH @l 3", "LPUSHX @l 0", "RPUSHX @l 3", "LSET @l 0 9", "LINSERT @l BEFORE 2 9",
        "LREM @l 0 1", "LTRIM @l 1 0", "SADD @set c", "SREM @set a",
        "SUNIONSTORE @new @set", "SINTERSTORE @new @set", "SDIFFSTORE @new @set",
        "ZADD @z GT 3 incr", "ZADD @z 3 c", "ZREM @z a",
        "ZRANGESTORE @new @z 0 -1", "ZUNIONSTORE @new 1 @z",
        "ZINTERSTORE @new 1 @z", "ZDIFFSTORE @new 1 @z", "BITOP NOT @new @s",
        "XADD @x * f v", "XDEL @x 1-1", "XTRIM @x MAXLEN 0", "XSETID @x 9-9", "XACK @x g 1-1",
        "XGROUP CREATE @x h 0", "XGROUP SETID @x g 0", "XGROUP DESTROY @x g",
        "XGROUP CREATECONSUMER @x g d", "XGROUP DELCONSUMER @x g c",
        "PUBLISH @c m", "SPUBLISH @c m", "MULTI;SET @s 1;RPUSH @l 3;EXEC",
    ]),
    (MODIFY, &[
        "INCREX @s", "PFMERGE @new", "PFDEBUG ENCODING @new => does not exist", "HGETEX @h FIELDS 1 f",
        "HGETDEL @h FIELDS 1 f", "FCALL f 1 @s => not found",
        "SET @new 1 NX", "SET @s 1 GET", "SET @s 1 KEEPTTL", "SETNX @new 1", "GETSET @s 1",
        "GETEX @s EX 99", "APPEND @s 1", "SETRANGE @s 0 1", "INCR @s", "DECR @s", "INCRBY @s 2",
        "DECRBY @s 2", "INCRBYFLOAT @s 0.5", "SETBIT @s 0 1", "BITFIELD @s SET u4 0 1",
        "EXPIRE @s 99", "EXPIRE @s -1", "PEXPIRE @s 99000", "EXPIREAT @s 99999999999",
        "PEXPIREAT @s 99999999999000", "PERSIST @s", "HINCRBY @h f 1", "HINCRBYFLOAT @h f 0.5",
        "LPOP @l", "RPOP @l", "LMOVE @l @new LEFT LEFT", "RPOPLPUSH @l @new", "LMPOP 1 @l LEFT",
        "BLPOP @l 0.01", "BRPOP @l 0.01", "BLMOVE @l @new LEFT LEFT 0.01", "BRPOPLPUSH @l @new 0.01",
        "BLMPOP 0.01 1 @l LEFT", "SMOVE @set @new a", "SPOP @set",
        "ZINCRBY @z 1 a", "ZPOPMIN @z", "ZPOPMAX @z", "ZMPOP 1 @z MIN", "BZPOPMIN @z 0.01",
        "BZPOPMAX @z 0.01", "BZMPOP 0.01 1 @z MIN",
        "XREADGROUP GROUP g c STREAMS @x 0", "XCLAIM @x g d 0 1-1", "XAUTOCLAIM @x g d 0 0",
        "EVAL return(1) 1 @s", "EVALSHA SHA 1 @s", "MULTI;INCR @s;EXEC",
    ]),
    ([NoLogin, Lacks("write"), Allowed, Lacks("read")], &["COPY @s @new", "SORT @l STORE @new"]),
    (WRITE, &["MSETNX @new 1"]),
    // They need `read` too, which is checked only after `write`.
    (WRITE, &[
        "ZADD @z INCR 0 a", "ZADD @z xx incr 0 a", "ZADD @z GT CH 0 a", "ZADD @z CH 0 a", "GEOADD @z CH 1 1 a",
        "ZREMRANGEBYRANK @z 0 0", "ZREMRANGEBYSCORE @z 0 1", "ZREMRANGEBYLEX @z - +",
    ]),
    (DELETE, &["DEL @s @l", "UNLINK @s"]),
    ([NoLogin, Lacks("delete"), Allowed, Lacks("read and delete")], &[
        "GETDEL @s", "DELIFEQ @s 5", "DELEX @s", "MOVE @s 0 => the same",
    ]),
    ([NoLogin, Lacks("write"), Allowed, Lacks("read and delete")], &["RENAME @s @new", "RENAMENX @s @new"]),
    (TRANSACTION, &["MULTI;INCR @s;EXPIRE @s 99;EXEC"]),
    ([NoLogin, Lacks("write"), Lacks("txn"), Lacks("write")], &[
        "EVAL return(redis.call('set',ARGV[1],1)) 0 @s",
    ]),
    (METRICS, &[
        "INFO", "LASTSAVE", "MEMORY STATS", "MEMORY DOCTOR", "LATENCY LATEST", "LATENCY HISTORY command",
        "LATENCY GRAPH command => No samples", "LATENCY DOCTOR", "LATENCY HISTOGRAM",
    ]),
    (EVERYTHING, &["SWAPDB 0 0", "FUNCTION LOAD x => metadata", "FUNCTION RESTORE x => payload"]),
    (EVERYTHING, &["FUNCTION DELETE lib => not found", "FUNCTION FLUSH"]),
    (ADMIN, &[
        "CLIENT PAUSE 0", "CLIENT UNPAUSE",
        "FUNCTION KILL => NOTBUSY", "MONITOR", "LATENCY RESET", "SCRIPT SHOW SHA", "PFSELFTEST",
        "ACL USERS", "ACL LIST", "ACL GETUSER shop",
        "CLIENT LIST", "CLIENT KILL USER spare", "CLIENT UNBLOCK 1",
        "CONFIG GET *", "CONFIG SET notify-keyspace-events KEA", "CONFIG SET hash-max-listpack-entries 7",
        "CONFIG RESETSTAT", "CONFIG REWRITE => without a config file",
        "DEBUG SET-ACTIVE-EXPIRE 1", "DEBUG PROTOCOL string",
        "SLOWLOG GET", "SLOWLOG LEN", "SLOWLOG RESET", "SCRIPT FLUSH", "SCRIPT KILL => NOTBUSY",
        "COMMANDLOG GET 1 slow", "COMMANDLOG LEN large-reply", "COMMANDLOG RESET slow",
    ]),
    (EVERYTHING, &["ACL SETUSER eve on >password +@all ~*", "ACL DELUSER spare", "ACL GENPASS", "ACL LOG"]),
    ([NoLogin, Lacks("delete and admin"), Lacks("delete, scan and admin"), Lacks("delete, scan and admin")], &[
        "FLUSHDB", "FLUSHALL",
    ]),
];

struct Redis<'a> {
    server: &'a Server,
    node_id: String,
}

impl Redis<'_> {
    /// The replies to some commands on a new connection.
    fn talk(&self, caller: Caller, database: u8, request: &str) -> Vec<Answer> {
        let needs_cluster = ["CLUSTER", "READONLY", "READWRITE", "ASKING"];
        let offset = if needs_cluster.iter().any(|name| request.starts_with(name)) { 4 } else { 0 };
        let mut client = Resp::connect(self.server.node().ports().resp + offset).unwrap();
        let login = caller.user.map(|user| format!("AUTH {user} password;SELECT {database}"));
        let setup: Vec<&str> = login.iter().flat_map(|lines| lines.split(';')).collect();
        let commands: Vec<&str> = setup.iter().copied().chain(request.split(';')).collect();
        for command in &commands {
            let words = command.split(' ').map(|word| match word {
                "SHA" => self.server.sha.clone(),
                "NODE" => self.node_id.clone(),
                _ => word.replace('@', caller.prefix).replace(&format!("+{}", caller.prefix), "+@"),
            });
            client
                .push(&words.collect::<Vec<_>>().iter().map(String::as_bytes).collect::<Vec<_>>());
        }
        client.flush().unwrap();
        // QUIT ends the replies.
        let mut answers: Vec<Answer> =
            commands.iter().map_while(|_| client.receive().ok()).collect();
        assert!(answers.len() == commands.len() || request.contains("QUIT"), "{request}");
        assert!(caller.user.is_none() || answers[0].is_ok(), "{answers:?}");
        answers.split_off(setup.len())
    }
}

impl Protocol for Redis<'_> {
    fn send(&self, caller: Caller, request: &str) -> Got {
        match first_error(&self.talk(caller, 0, request)) {
            None => Got::Done,
            Some(text) if text.starts_with("NOAUTH ") => Got::NoLogin,
            Some(text) if text.starts_with("NOPERM ") => Got::Denied(text.to_owned()),
            Some(text) => Got::Failed(text.to_owned()),
        }
    }

    /// In a database without a keyspace, in MULTI and in a script. What is denied stays denied, also
    /// with `txn`.
    fn send_variants(&self, caller: Caller, request: &str, expect: Expect) -> Vec<String> {
        let mut variants = vec![(caller, 3, request.to_owned())];
        if let Some(user) = caller.user.filter(|_| !request.contains(';') && expect != Lacks("txn"))
        {
            let caller =
                Caller { user: Some(if user == "shop" { "tenant" } else { user }), ..caller };
            for database in [0, 3] {
                variants.push((caller, database, format!("MULTI;{request};EXEC")));
                let script = format!("EVAL return(redis.call(unpack(ARGV))) 0 {request}");
                variants.push((caller, database, script));
            }
        }
        let check = |(caller, database, request): (Caller, u8, String)| {
            let answers = self.talk(caller, database, &request);
            let fits = match expect {
                Allowed => true,
                // These may list nothing instead.
                Lacks("scan") => !format!("{answers:?}").contains("other:s"),
                NoLogin | Lacks(_) => first_error(&answers).is_some(),
            };
            (!fits).then(|| format!("{request}: {caller:?} got {answers:?} in database {database}"))
        };
        variants.into_iter().filter_map(check).collect()
    }
}

fn first_error(answers: &[Answer]) -> Option<&str> {
    answers.iter().find_map(|answer| match answer {
        Answer::Array(items) => first_error(items),
        _ => answer.error(),
    })
}

fn text(answer: &Answer) -> String {
    String::from_utf8(answer.value().unwrap().to_vec()).unwrap()
}

#[test]
#[ignore = "slow"]
fn every_command_denied_without_permission_or_effect() {
    let server = Server::start();
    let mut root = Resp::connect(server.node().ports().resp + 4).unwrap();
    assert!(say(&mut root, "AUTH root password").is_ok());
    let Answer::Array(names) = say(&mut root, "COMMAND LIST") else { panic!("no list") };
    assert_complete(names.iter().map(text).collect(), TABLE, |name, request| {
        let last = request.rsplit(';').next().unwrap().to_lowercase() + " ";
        last.starts_with(&(name.replace('|', " ") + " "))
    });
    let node_id = text(&say(&mut root, "CLUSTER MYID"));
    server.check(&Redis { server: &server, node_id }, TABLE);
}

#[test]
fn operator_destroys_nothing() {
    let server = Server::start();
    let destructive = [
        "FLUSHDB",
        "FUNCTION FLUSH",
        "FUNCTION DELETE lib => not found",
        "CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru",
        "SELECT 3;CONFIG SET maxmemory-policy volatile-ttl",
    ];
    let destructive = destructive.map(|row| split(row).0);
    let redis = Redis { server: &server, node_id: String::new() };
    server.check_operator(&redis, TABLE, &destructive);
    // A limit alone only refuses writes. Under a policy that evicts, it deletes keys.
    let limit = "CONFIG SET maxmemory 1gb";
    assert!(matches!(redis.send(super::OPERATOR, limit), Got::Done));
    let evict = "CONFIG SET maxmemory-policy allkeys-lru";
    assert!(matches!(redis.send(super::ROOT, evict), Got::Done));
    assert!(matches!(redis.send(super::OPERATOR, limit), Got::Denied(_)));
}

#[test]
#[ignore = "slow"]
fn no_command_reveals_a_value_without_read() {
    const SECRETS: [&str; 6] = [
        "SET cart:s 4711",
        "HSET cart:h f 4711",
        "RPUSH cart:l 4711",
        "SADD cart:set 4711",
        "ZADD cart:z 4711 a",
        "XADD cart:x 4711-1 f 4711",
    ];
    let server = Server::start();
    let redis = Redis { server: &server, node_id: String::new() };
    let mut root = log_in(server.node(), "root");
    let reveals = |caller, request: &str| {
        let answers = redis.talk(caller, 0, request);
        // A time or an id may happen to contain the digits.
        let text = format!("{answers:?}");
        text.split(|c: char| !c.is_ascii_digit()).any(|number| number == "4711" || number == "4712")
    };
    let touches_keys = |request: &&str| request.contains('@') && !request.contains(';');
    for request in rows(TABLE).map(|(_, row)| split(row).0).filter(touches_keys) {
        let script = format!("EVAL return(redis.call(unpack(ARGV))) 0 {request}");
        for request in [request, &format!("MULTI;{request};EXEC"), &script] {
            server.reset_keys(WRITER);
            assert!(SECRETS.iter().all(|line| say(&mut root, line).error().is_none()));
            assert!(!reveals(WRITER, request), "{request}");
        }
    }
    for request in [
        "ZADD @z GT CH 0 a",
        "ZADD @z XX CH 4711 a",
        "GEOADD @z XX CH 1 1 a",
        "ZREMRANGEBYRANK @z 0 0",
        "ZREMRANGEBYSCORE @z 4711 4711",
        "ZREMRANGEBYLEX @z [a [b",
    ] {
        assert!(matches!(redis.send(WRITER, request), Got::Denied(_)), "{request}");
    }
    assert!(matches!(redis.send(WRITER, "ZADD @z GT inf ch"), Got::Done));
    assert!(reveals(super::ROOT, "SET @s 4711;GET @s"));
}

#[test]
#[ignore = "slow"]
fn only_a_permitted_write_creates_a_keyspace() {
    let server = Server::start();
    let version = || cluster_status(server.node())["version"].take();
    let before = version();
    let [mut reader, mut tenant, mut subscriber] = ["reader", "tenant", "reader"].map(|user| {
        let mut client = log_in(server.node(), user);
        client.select(3).unwrap();
        client
    });
    say(&mut subscriber, "SUBSCRIBE cart:c");
    assert_eq!(
        say(&mut tenant, "EVAL return(redis.call('publish','cart:c','m')) 0"),
        Answer::Integer(1)
    );
    assert_eq!(format!("{:?}", subscriber.receive().unwrap()), r#"["message", "cart:c", "m"]"#);
    assert_eq!(say(&mut tenant, "LPOP cart:l"), Answer::Null);
    assert!(reader.say(&["EVAL", "while true do end", "0"]).is_not_executed());

    let denied = say(&mut reader, "EVAL return(3) 1 k");
    let expected = "NOPERM user reader lacks write permission on key \"k\" in keyspace db3; nothing \
                    was executed";
    assert_eq!(denied.error(), Some(expected));
    let sha = text(&say(&mut tenant, "EVAL return(redis.sha1hex('return(3)')) 0"));
    assert_eq!(format!("{:?}", reader.say(&["SCRIPT", "EXISTS", &sha])), "[:0]");

    // A blocked read waits for somebody else to create the keyspace, and can be unblocked meanwhile.
    let Answer::Integer(id) = say(&mut reader, "CLIENT ID") else { panic!("no id") };
    let mut root = log_in(server.node(), "root");
    let block = |reader: &mut Resp, root: &mut Resp| {
        reader.send_raw(b"XREAD BLOCK 0 STREAMS cart:x $\r\n").unwrap();
        let list = format!("CLIENT LIST ID {id}");
        until("XREAD blocks", || text(&say(root, &list)).contains("flags=b").then_some(()));
    };
    block(&mut reader, &mut root);
    assert_eq!(say(&mut root, &format!("CLIENT UNBLOCK {id}")), Answer::Integer(1));
    assert_eq!(reader.receive().unwrap(), Answer::Null);
    block(&mut reader, &mut root);
    assert_eq!(version(), before);
    let added = say(&mut tenant, "EVAL return(redis.call('xadd','cart:x','1-1','f','v')) 0");
    assert_eq!(text(&added), "1-1");
    assert_eq!(
        format!("{:?}", reader.receive().unwrap()),
        r#"[["cart:x", [["1-1", ["f", "v"]]]]]"#
    );
    assert_ne!(version(), before);
}

#[test]
#[ignore = "slow"]
fn read_only_user_cannot_evict_others_scripts() {
    let server = Server::start();
    let mut reader = log_in(server.node(), "reader");
    let comment = "x".repeat(1_000_000);
    // More than the cache holds.
    let load = |number| text(&reader.say(&["SCRIPT", "LOAD", &format!("--{number}{comment}")]));
    let shas: Vec<String> = (0..35).map(load).collect();
    let known = reader.say(&["SCRIPT", "EXISTS", &server.sha, &shas[0], &shas[34]]);
    assert_eq!(format!("{known:?}"), "[:1, :0, :1]");
}
