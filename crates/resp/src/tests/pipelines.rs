//! Random pipelines against a sequential model, on a node that reorders, cuts and refuses requests.

use std::collections::BTreeMap;

use kvorum_auth::Authenticator;
use kvorum_core::{Error, Executed, Op, Reply, Request, limits};
use kvorum_node::Port;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::{Connection, World, connect};
use crate::multi_key::WINDOW;
use crate::protocol;
use crate::scheduler::{MAX_OPEN_CALLS, MAX_VALUES, PLACES};

const OVERLOADED: Error =
    Error::Overloaded { what: kvorum_core::Queue::Other("the queue"), executed: Executed::No };

type Words = Vec<String>;

/// Redis as it behaves with one client.
#[derive(Default)]
struct Model {
    databases: [BTreeMap<String, String>; 2],
    selected: usize,
}

fn bulk(value: Option<&String>) -> String {
    value.map_or("$-1\r\n".to_owned(), |value| format!("${}\r\n{value}\r\n", value.len()))
}

fn array<'a>(values: impl ExactSizeIterator<Item = Option<&'a String>>) -> String {
    format!("*{}\r\n{}", values.len(), values.map(bulk).collect::<String>())
}

impl Model {
    fn execute(&mut self, words: &Words) -> String {
        let data = &mut self.databases[self.selected];
        let args = &words[1..];
        let integer = |n: usize| format!(":{n}\r\n");
        match words[0].as_str() {
            "GET" => return bulk(data.get(&args[0])),
            "MGET" => return array(args.iter().map(|key| data.get(key))),
            "KEYS" => {
                return array(
                    args.first().filter(|key| data.contains_key(*key)).into_iter().map(Some),
                );
            }
            "EXISTS" => return integer(args.iter().filter(|key| data.contains_key(*key)).count()),
            "DEL" => return integer(args.iter().filter_map(|key| data.remove(key)).count()),
            "DBSIZE" => return integer(data.len()),
            "SET" | "MSET" => {
                data.extend(args.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())));
            }
            "FLUSHDB" => data.clear(),
            "FLUSHALL" => self.databases = Default::default(),
            "SELECT" => self.selected = args[0].parse().unwrap(),
            other => panic!("{other} is not modelled"),
        }
        "+OK\r\n".to_owned()
    }
}

/// One command or a run of them. Key lists end with the few keys that single commands use.
fn commands() -> impl Strategy<Value = Vec<Words>> {
    let around = |limit: usize| [limit - 1, limit, limit + 1];
    let counts = [MAX_VALUES, WINDOW, MAX_OPEN_CALLS, limits::MAX_TXN_OPS].map(around).concat();
    let count = prop_oneof![5 => 1..4_usize, 1 => select(counts)];
    let padding = select(vec![0, 0, 0, 60_000, 70_000, 300_000]);
    let names = "SET SET SET GET GET MSET MGET DEL EXISTS KEYS DBSIZE SELECT FLUSHDB FLUSHALL";
    let name = select(names.split(' ').collect::<Vec<_>>());
    let keys = (select(vec!["", "{tag}"]), select(vec![1, 2, usize::MAX]));
    (name, count, keys, padding, any::<u32>()).prop_map(
        |(name, count, (tag, distinct), padding, id)| {
            // Reads of one large value, repeated, would exceed the size of a reply.
            let distinct = if name.ends_with("GET") { usize::MAX } else { distinct };
            let key = |n: usize| format!("{tag}k{}", n % distinct);
            let value = |n| format!("{id}.{n}{}", " ".repeat(if n == 1 { padding } else { 0 }));
            let args =
                |n| if name.ends_with("SET") { vec![key(n), value(n)] } else { vec![key(n)] };
            let command = |args: Words| [vec![name.to_owned()], args].concat();
            match name {
                "SET" | "GET" => (0..count).rev().map(args).map(command).collect(),
                "MSET" | "MGET" | "DEL" | "EXISTS" => {
                    vec![command((0..count).rev().flat_map(args).collect())]
                }
                "KEYS" => vec![command(args(0))],
                "SELECT" => vec![command(vec![(id % 2).to_string()])],
                _ => vec![command(Vec::new())],
            }
        },
    )
}

/// Runs a pipeline while `choices` pick what arrives, executes or is refused next.
fn run(mut input: &[u8], choices: &[usize], sharded: bool) -> String {
    let world = World::new();
    let mut connection = open();
    if !sharded {
        world.obey("unshard");
    }
    let mut choices = choices.iter().cycle().enumerate().map(|(n, choice)| choice + n);
    let mut choose = |among: usize| choices.next().unwrap() % among;
    let mut calls = Vec::new();
    let mut output = Vec::new();
    loop {
        calls.append(&mut connection.calls);
        output.extend(connection.session.output().split());
        if !input.is_empty() && (calls.is_empty() || choose(3) == 0) {
            let (now, later) = input.split_at(input.len().min([30, 5000, 1 << 20][choose(3)]));
            connection.receive(now, &world);
            input = later;
            continue;
        }
        let mut port = Port::new(&world, &mut connection.next_call, &mut connection.calls);
        if calls.is_empty() {
            if connection.session.offloaded_task().is_none() {
                return String::from_utf8(output).unwrap();
            }
            connection.session.offloaded_task_done(&mut port);
            continue;
        }
        let (call, request) = calls.swap_remove(choose(calls.len()));
        let outcome = match (choose(11), &request.op) {
            (0, _) => Err(OVERLOADED),
            (1, Op::Batch(_)) => Ok(Reply::Batch(Vec::new())),
            (2, Op::Batch(_)) => Err(Error::invalid("the batch is too large")),
            (3 | 4, Op::Batch(ops)) => {
                let op = Op::Batch(ops[..=choose(ops.len())].into());
                world.run(&Request { op, ..request })
            }
            _ => world.run(&request),
        };
        connection.session.complete(call, outcome, &mut port);
    }
}

fn open() -> Connection {
    Connection::open(&mut protocol(6379, Authenticator::open()))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        rng_seed: RngSeed::Fixed(1),
        max_shrink_iters: 200,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_pipeline_gives_the_replies_of_sequential_execution(
        database in 0..2,
        sharded: bool,
        pipeline in prop::collection::vec(commands(), 1..30),
        choices in prop::collection::vec(0..1_usize << 20, 97),
    ) {
        let words = |line: &str| vec![line.split(' ').map(str::to_owned).collect()];
        let first = words(&format!("SELECT {database}"));
        let pipeline = [first, pipeline.concat(), words("MGET k0 k1 {tag}k0 {tag}k1")].concat();
        let input: String = pipeline.iter().map(|words| array(words.iter().map(Some))).collect();
        let output = run(input.as_bytes(), &choices, sharded);
        let mut model = Model::default();
        let mut rest = output.as_str();
        for (n, words) in pipeline.iter().enumerate() {
            let expected = model.execute(words);
            let fits = rest.starts_with(&expected);
            prop_assert!(fits, "command {n}, {}: {rest:.80} instead of {expected:.80}", words[0]);
            rest = &rest[expected.len()..];
        }
        prop_assert_eq!(rest, "");
    }
}

#[test]
fn consecutive_eventual_sets_coalesce_per_key() {
    let world = World::new();
    let replies = super::talk(&world, b"SELECT 1\r\nSET k 1\r\nSET other 2\r\nSET k 3\r\n");
    assert_eq!(replies, "+OK\\r\\n".repeat(4));
    let seen = world.seen.borrow();
    assert!(matches!(&seen[..], [Request { op: Op::Put { value, .. }, .. }, _] if value == "3"));
}

#[test]
fn overload_that_lasts_is_reported() {
    let world = World::new();
    let mut connection = open();
    connection.receive(b"GET k\r\n", &world);
    let mut attempts = 0;
    while let Some((call, _)) = connection.calls.pop() {
        attempts += 1;
        let mut port = Port::new(&world, &mut connection.next_call, &mut connection.calls);
        connection.session.complete(call, Err(OVERLOADED), &mut port);
        if connection.session.offloaded_task().is_some() {
            connection.session.offloaded_task_done(&mut port);
        }
    }
    assert_eq!(attempts, 21);
    assert!(connection.session.output().starts_with(b"-OVERLOAD "));
}

#[test]
fn copy_waits_for_the_pipeline_only_with_a_database() {
    for (option, calls) in [("", 2), ("DB 0", 1)] {
        let world = World::new();
        let mut connection = connect();
        // The keys are in different partitions.
        let lines = format!("INCR bar\r\nCOPY foo {{foo}}2 {option}\r\n");
        connection.receive(lines.as_bytes(), &world);
        assert_eq!(connection.calls.len(), calls);
    }
}

#[test]
fn busy_connections_share_the_window_of_eventual_requests() {
    let world = World::new();
    let mut protocol = protocol(6379, Authenticator::open());
    let sets: Vec<String> = (0..1000).map(|n| format!("SET k{n} v\r\n")).collect();
    let sets = sets.concat();
    let open = |_| {
        let mut connection = Connection::open(&mut protocol);
        connection.say("SELECT 1", &world);
        connection.receive(sets.as_bytes(), &world);
        connection
    };
    let mut connections: Vec<Connection> = (0..50).map(open).collect();
    let in_flight: Vec<usize> = connections.iter().map(|one| one.calls.len()).collect();
    assert_eq!((in_flight[0], in_flight[49]), (1000, 1));
    assert!(in_flight.iter().sum::<usize>() <= PLACES + 50, "{in_flight:?}");
    for connection in connections.iter_mut().rev() {
        assert_eq!(connection.settle(&world), b"+OK\r\n".repeat(1000));
    }
}
