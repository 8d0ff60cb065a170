//! The commands that are counted, and the data that they find.
//!
//! In a command, `{n}` is its number and `{i}` a number below [`LARGE`] that is scattered by it. `{v}` is a
//! value of 100 bytes, and `{V}` one of 16 KiB. `[…]` is repeated [`GROUP`] times with consecutive numbers.
//! Commands that `;` joins count as one.

use std::ops::Range;

/// The commands of a case that are counted, and those before them.
pub(crate) const COMMANDS: usize = 640;
pub(crate) const WARM_UP: usize = 160;
pub(crate) const SETUP_DEPTH: usize = 4;
/// The elements of a large collection.
const LARGE: usize = 20_000;
const GROUP: usize = 20;

/// A rate limiter, as the script of `EVAL` and `EVALSHA`.
const SCRIPT: &str = "local n = redis.call('INCR', KEYS[1]) \
    if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return n <= 10 and 1 or 0";

pub(crate) struct Case {
    pub(crate) name: &'static str,
    /// Commands that run first, each so many times.
    setup: &'static [(usize, &'static str)],
    command: &'static str,
    /// The length of its pipelines.
    pub(crate) depth: usize,
    /// Whether its clients are connected to the leader.
    pub(crate) is_on_leader: bool,
}

type Setup = &'static [(usize, &'static str)];

const FILL: usize = LARGE / GROUP;
const SMALL: usize = COMMANDS + WARM_UP;
const STRINGS: Setup = &[(SMALL, "SET k:{n} {v}")];
const MANY_STRINGS: Setup = &[(SMALL, "MSET [k:{n} {v}]")];
const SMALL_HASHES: Setup = &[(SMALL, "HSET k:{n} [f{n} v{n}] name x")];
const HASH: Setup = &[(FILL, "HSET k [f{n} v{n}]")];
const LIST: Setup = &[(FILL, "RPUSH k [e{n}]")];
const SET: Setup = &[(FILL, "SADD k [m{n}]")];
const SETS: Setup = &[(FILL, "SADD k [m{n}]"), (5, "SADD few [m{i}]")];
const SORTED_SET: Setup = &[(FILL, "ZADD k [{i} m{n}]")];
const STREAM: Setup = &[(2 * SMALL, "XADD k * job {v}")];
const CONSUMERS: Setup = &[(1, "XGROUP CREATE k g 0 MKSTREAM"), (2 * SMALL, "XADD k * job {v}")];
const PLACES: Setup = &[(100, "GEOADD k [13.{i} 52.{n} p{n}]")];
const VISITORS: Setup = &[(250, "PFADD k [v{n}]")];
const LIMITER: Setup = &[(1, "EVAL {script} 1 k 60000")];

pub(crate) const CASES: &[Case] = &[
    case("set", &[], "SET k:{n} {v}"),
    Case { depth: 1, ..case("set-unpipelined", &[], "SET k:{n} {v}") },
    Case { is_on_leader: false, ..case("set-follower", &[], "SET k:{n} {v}") },
    case("set-16k", &[], "SET k:{n} {V}"),
    case("set-nx-px", &[], "SET k:{n} {v} NX PX 60000"),
    case("get", STRINGS, "GET k:{n}"),
    Case { depth: 1, ..case("get-unpipelined", STRINGS, "GET k:{n}") },
    Case { is_on_leader: false, ..case("get-follower", STRINGS, "GET k:{n}") },
    case("mset", &[], "MSET [k:{n} {v}]"),
    case("mget", MANY_STRINGS, "MGET [k:{n}]"),
    case("incr", &[], "INCR k:{n}"),
    case("expire", STRINGS, "EXPIRE k:{n} 600"),
    case("del", STRINGS, "DEL k:{n}"),
    case("scan", STRINGS, "SCAN 0 COUNT 20"),
    case("setbit", &[(1, "SETBIT k 16000000 1")], "SETBIT k 1{i}00 1"),
    case("hset", SMALL_HASHES, "HSET k:{n} name y"),
    case("hset-large", HASH, "HSET k f{i} new"),
    case("hget", SMALL_HASHES, "HGET k:{n} name"),
    case("hget-large", HASH, "HGET k f{i}"),
    case("hgetall", SMALL_HASHES, "HGETALL k:{n}"),
    case("lpush", &[], "LPUSH k:{n} {v}"),
    case("lpush-large", LIST, "LPUSH k e{n}"),
    case("rpop-large", LIST, "RPOP k"),
    case("lrange-large", LIST, "LRANGE k 5000 5099"),
    case("sadd", &[], "SADD k:{n} m"),
    case("sadd-large", SET, "SADD k new{n}"),
    case("sismember-large", SET, "SISMEMBER k m{i}"),
    case("sinter-large", SETS, "SINTER k few"),
    case("zadd", &[], "ZADD k:{n} {i} m"),
    case("zadd-large", SORTED_SET, "ZADD k {n} m{i}"),
    case("zscore-large", SORTED_SET, "ZSCORE k m{i}"),
    case("zrank-large", SORTED_SET, "ZRANK k m{i}"),
    case("zrangebyscore-large", SORTED_SET, "ZRANGEBYSCORE k {i} +inf LIMIT 0 10"),
    case("xadd", STREAM, "XADD k * job {v}"),
    case("xrange", STREAM, "XRANGE k - + COUNT 10"),
    case("xreadgroup", CONSUMERS, "XREADGROUP GROUP g c COUNT 1 STREAMS k >"),
    case("geosearch", PLACES, "GEOSEARCH k FROMLONLAT 13.{i} 52.5 BYRADIUS 2 km"),
    case("pfadd", VISITORS, "PFADD k new{n}"),
    case("multi", &[], "MULTI ; INCR k:{n} ; EXPIRE k:{n} 60 ; EXEC"),
    case("evalsha", LIMITER, "EVALSHA {sha} 1 k:{n} 60000"),
    Case {
        is_on_leader: false,
        ..case("evalsha-follower", LIMITER, "EVALSHA {sha} 1 k:{n} 60000")
    },
    case("publish-unheard", &[], "PUBLISH news {v}"),
];

const fn case(name: &'static str, setup: Setup, command: &'static str) -> Case {
    Case { name, setup, command, depth: 16, is_on_leader: true }
}

impl Case {
    pub(crate) fn setup(&self) -> Vec<Vec<redis::Cmd>> {
        let repeated = |(times, text): &(usize, &'static str)| {
            (0..*times).map(|n| expand(text, n)).collect::<Vec<_>>()
        };
        self.setup.iter().flat_map(repeated).collect()
    }

    pub(crate) fn commands(&self, numbers: Range<usize>) -> Vec<Vec<redis::Cmd>> {
        numbers.map(|number| expand(self.command, number)).collect()
    }
}

fn expand(text: &str, number: usize) -> Vec<redis::Cmd> {
    let command = |text: &str| {
        let (before, rest) = text.split_once('[').unwrap_or((text, "]"));
        let (group, after) = rest.split_once(']').unwrap_or_default();
        let mut command = redis::Cmd::new();
        let groups = (number * GROUP..(number + 1) * GROUP).map(|number| (group, number));
        for (words, number) in [(before, number)].into_iter().chain(groups).chain([(after, number)])
        {
            command.arg(Vec::from_iter(words.split_whitespace().map(|word| fill(word, number))));
        }
        command
    };
    text.split(';').map(command).collect()
}

fn fill(word: &str, number: usize) -> String {
    match word {
        "{v}" => "v".repeat(100),
        "{V}" => "v".repeat(16 << 10),
        "{script}" => SCRIPT.to_owned(),
        "{sha}" => kvorum_script::sha1(SCRIPT.as_bytes()),
        // A prime, so that no two numbers below `LARGE` meet.
        _ => word
            .replace("{n}", &number.to_string())
            .replace("{i}", &(number * 7919 % LARGE).to_string()),
    }
}
