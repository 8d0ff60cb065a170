//! The commands that the benchmarks count and time, and the data that they find.
//!
//! In a command, `{n}` is its number and `{i}` a number below [`Size::large`] that is scattered by it. `{v}` is a
//! value of 100 bytes, and `{V}` one of 16 KiB. `[…]` is repeated 20 times with consecutive numbers.
//! Commands that `;` joins are one operation.

use std::ops::Range;

use sha1::{Digest, Sha1};

const GROUP: usize = 20;

/// A rate limiter, as a script and as the body of a function.
const SCRIPT: &str = "local n = redis.call('INCR', KEYS[1]) \
    if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return n <= 10 and 1 or 0";

/// One kind of operation.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// Its name in tables.
    pub name: &'static str,
    setup: Setup,
    command: &'static str,
    /// How its operations arrive. Its setup always uses the Redis protocol.
    pub interface: Interface,
    /// The length of its pipelines.
    pub depth: usize,
    /// Whether its clients are connected to the leader.
    pub is_on_leader: bool,
    /// Whether the same operations can run again, because they change nothing.
    pub is_read: bool,
    /// About how many plain commands take as long as one operation.
    pub weight: usize,
}

/// A front end of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface {
    /// The Redis protocol.
    Resp,
    /// The calls of `kvorum.v1.Kv`.
    Grpc,
    /// The routes for keys and batches.
    Rest,
}

/// How much data a case finds.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The operations that will run.
    pub operations: usize,
    /// The elements of a large collection.
    pub large: usize,
}

/// The encoded commands that count as one.
#[derive(Clone, Debug, Default)]
pub struct Operation {
    /// Their bytes in the Redis protocol.
    pub bytes: Vec<u8>,
    /// How many they are.
    pub commands: usize,
    /// The words of the last.
    pub words: Vec<String>,
}

/// Commands that run first.
type Setup = &'static [(Times, &'static str)];

#[derive(Clone, Copy, Debug)]
enum Times {
    Exactly(usize),
    PerOperation(usize),
    /// Until its groups make a large collection.
    Fill,
}

use Interface::{Grpc, Resp, Rest};
use Times::{Exactly, Fill, PerOperation};

const STRINGS: Setup = &[(PerOperation(1), "SET k:{n} {v}")];
const MANY_STRINGS: Setup = &[(PerOperation(1), "MSET [k:{n} {v}]")];
const BITMAP: Setup = &[(Exactly(1), "SETBIT k 16000000 1")];
const SMALL_HASHES: Setup = &[(PerOperation(1), "HSET k:{n} [f{n} v{n}] name x")];
const HASH: Setup = &[(Fill, "HSET k [f{n} v{n}]")];
const LIST: Setup = &[(Fill, "RPUSH k [e{n}]")];
const SET: Setup = &[(Fill, "SADD k [m{n}]")];
const SETS: Setup = &[(Fill, "SADD k [m{n}]"), (Exactly(5), "SADD few [m{i}]")];
const SORTED_SET: Setup = &[(Fill, "ZADD k [{i} m{n}]")];
const STREAM: Setup = &[(PerOperation(2), "XADD k * job {v}")];
const CONSUMERS: Setup =
    &[(Exactly(1), "XGROUP CREATE k g 0 MKSTREAM"), (PerOperation(2), "XADD k * job {v}")];
const PLACES: Setup = &[(Exactly(100), "GEOADD k [13.{i} 52.{n} p{n}]")];
const VISITORS: Setup = &[(Exactly(250), "PFADD k [v{n}]")];
const LIMITER: Setup = &[(Exactly(1), "EVAL {script} 1 k 60000")];
const LONG_LIMITER: Setup = &[(Exactly(1), "EVAL {long-script} 1 k 60000")];
const LIBRARY: Setup = &[(Exactly(1), "FUNCTION LOAD REPLACE {library}")];

/// At least one case for each family of commands.
pub const CASES: &[Case] = &[
    write("set", &[], "SET k:{n} {v}"),
    write("set-unpipelined", &[], "SET k:{n} {v}").unpipelined(),
    write("set-follower", &[], "SET k:{n} {v}").on_follower(),
    write("set-16k", &[], "SET k:{n} {V}").weighing(32),
    write("set-nx-px", &[], "SET k:{n} {v} NX PX 60000"),
    read("get", STRINGS, "GET k:{n}"),
    read("get-unpipelined", STRINGS, "GET k:{n}").unpipelined(),
    read("get-follower", STRINGS, "GET k:{n}").on_follower(),
    write("mset", &[], "MSET [k:{n} {v}]").weighing(16),
    read("mget", MANY_STRINGS, "MGET [k:{n}]").weighing(16),
    write("incr", &[], "INCR k:{n}"),
    write("expire", STRINGS, "EXPIRE k:{n} 600"),
    write("del", STRINGS, "DEL k:{n}"),
    read("scan", STRINGS, "SCAN 0 COUNT 20").weighing(8),
    write("setbit", BITMAP, "SETBIT k 1{i}00 1").weighing(4),
    write("hset", SMALL_HASHES, "HSET k:{n} name y").weighing(4),
    write("hset-large", HASH, "HSET k f{i} new{n}"),
    read("hget", SMALL_HASHES, "HGET k:{n} name").weighing(2),
    read("hget-large", HASH, "HGET k f{i}"),
    read("hgetall", SMALL_HASHES, "HGETALL k:{n}").weighing(8),
    write("lpush", &[], "LPUSH k:{n} {v}"),
    write("lpush-large", LIST, "LPUSH k e{n}"),
    write("rpop-large", LIST, "RPOP k"),
    read("lrange-large", LIST, "LRANGE k 5000 5099").weighing(16),
    write("sadd", &[], "SADD k:{n} m"),
    write("sadd-large", SET, "SADD k new{n}"),
    read("sismember-large", SET, "SISMEMBER k m{i}"),
    read("sinter-large", SETS, "SINTER k few").weighing(16),
    write("zadd", &[], "ZADD k:{n} {i} m"),
    write("zadd-large", SORTED_SET, "ZADD k {n} m{i}").weighing(2),
    read("zscore-large", SORTED_SET, "ZSCORE k m{i}"),
    read("zrank-large", SORTED_SET, "ZRANK k m{i}"),
    read("zrangebyscore-large", SORTED_SET, "ZRANGEBYSCORE k {i} +inf LIMIT 0 10").weighing(4),
    write("xadd", STREAM, "XADD k * job {v}").weighing(2),
    read("xrange", STREAM, "XRANGE k - + COUNT 10").weighing(8),
    write("xreadgroup", CONSUMERS, "XREADGROUP GROUP g c COUNT 1 STREAMS k >").weighing(4),
    read("geosearch", PLACES, "GEOSEARCH k FROMLONLAT 13.{i} 52.5 BYRADIUS 2 km").weighing(8),
    write("pfadd", VISITORS, "PFADD k new{n}"),
    write("multi", &[], "MULTI ; INCR k:{n} ; EXPIRE k:{n} 60 ; EXEC").weighing(2),
    write("evalsha", LIMITER, "EVALSHA {sha} 1 k:{n} 60000").weighing(4),
    write("evalsha-follower", LIMITER, "EVALSHA {sha} 1 k:{n} 60000").on_follower(),
    write("evalsha-long-follower", LONG_LIMITER, "EVALSHA {long-sha} 1 k:{n} 60000").on_follower(),
    write("fcall", LIBRARY, "FCALL limit 1 k:{n} 60000").weighing(4),
    write("fcall-follower", LIBRARY, "FCALL limit 1 k:{n} 60000").on_follower(),
    read("publish-unheard", &[], "PUBLISH news {v}"),
    write("grpc-put", &[], "SET k:{n} {v}").through(Grpc),
    write("grpc-put-16k", &[], "SET k:{n} {V}").through(Grpc),
    read("grpc-get", STRINGS, "GET k:{n}").through(Grpc),
    write("grpc-batch-put", &[], "MSET [k:{n} {v}]").through(Grpc),
    read("grpc-batch-get", MANY_STRINGS, "MGET [k:{n}]").through(Grpc),
    write("rest-put", &[], "SET k:{n} {v}").through(Rest),
    write("rest-put-16k", &[], "SET k:{n} {V}").through(Rest),
    read("rest-get", STRINGS, "GET k:{n}").through(Rest),
    write("rest-batch-put", &[], "MSET [k:{n} {v}]").through(Rest),
    read("rest-batch-get", MANY_STRINGS, "MGET [k:{n}]").through(Rest),
];

const fn write(name: &'static str, setup: Setup, command: &'static str) -> Case {
    Case {
        name,
        setup,
        command,
        interface: Resp,
        depth: 16,
        is_on_leader: true,
        is_read: false,
        weight: 1,
    }
}

const fn read(name: &'static str, setup: Setup, command: &'static str) -> Case {
    Case { is_read: true, ..write(name, setup, command) }
}

impl Case {
    const fn unpipelined(self) -> Case {
        Case { depth: 1, weight: 4, ..self }
    }

    const fn on_follower(self) -> Case {
        Case { is_on_leader: false, ..self }
    }

    const fn through(self, interface: Interface) -> Case {
        Case { interface, ..self }
    }

    const fn weighing(self, weight: usize) -> Case {
        Case { weight, ..self }
    }

    /// The steps that make its data. The operations of one step may run in any order.
    pub fn setup(&self, size: Size) -> impl Iterator<Item = Vec<Operation>> {
        self.setup.iter().map(move |&(times, text)| {
            let times = match times {
                Exactly(times) => times,
                PerOperation(times) => times * size.operations,
                Fill => size.large / GROUP,
            };
            (0..times).map(|number| expand(text, number, size)).collect()
        })
    }

    /// Its operations with these numbers.
    #[must_use]
    pub fn operations(&self, numbers: Range<usize>, size: Size) -> Vec<Operation> {
        numbers.map(|number| expand(self.command, number, size)).collect()
    }
}

fn expand(text: &str, number: usize, size: Size) -> Operation {
    let mut operation = Operation::default();
    for command in text.split(';') {
        let (before, rest) = command.split_once('[').unwrap_or((command, "]"));
        let (group, after) = rest.split_once(']').unwrap_or_default();
        let groups = (number * GROUP..(number + 1) * GROUP).map(|number| (group, number));
        let parts = [(before, number)].into_iter().chain(groups).chain([(after, number)]);
        let words = Vec::from_iter(parts.flat_map(|(words, number)| {
            words.split_whitespace().map(move |word| fill(word, number, size))
        }));
        operation.bytes.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
        for word in &words {
            operation.bytes.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
        }
        operation.commands += 1;
        operation.words = words;
    }
    operation
}

fn fill(word: &str, number: usize, size: Size) -> String {
    let sha = |source| {
        Sha1::digest(fill(source, number, size)).iter().map(|byte| format!("{byte:02x}")).collect()
    };
    match word {
        "{v}" => "v".repeat(100),
        "{V}" => "v".repeat(16 << 10),
        "{script}" => SCRIPT.to_owned(),
        "{long-script}" => format!("{SCRIPT} --{}", "x".repeat(8 << 10)),
        "{library}" => format!(
            "#!lua name=limits\nredis.register_function('limit', function(KEYS, ARGV) {SCRIPT} end)"
        ),
        "{sha}" => sha("{script}"),
        "{long-sha}" => sha("{long-script}"),
        _ if !word.contains('{') => word.to_owned(),
        // A prime, so that no two numbers below `large` meet.
        _ => word
            .replace("{n}", &number.to_string())
            .replace("{i}", &(number * 7919 % size.large).to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_groups_and_joined_commands_are_expanded() {
        let size = Size { operations: 1, large: 1000 };
        let Operation { bytes, commands, .. } = expand("A {i} ; B [x{n}] y{n}", 2, size);
        let text = String::from_utf8(bytes).unwrap().replace("\r\n", " ");
        assert_eq!(commands, 2);
        assert!(text.starts_with("*2 $1 A $3 838 *22 $1 B $3 x40 $3 x41 "), "{text}");
        assert!(text.ends_with(" $3 x59 $2 y2 "), "{text}");
    }
}
