//! Packed batches behave like the same commands sent inline, which are never packed.

use kvorum_core::{Error, Executed, Op, Queue};
use kvorum_node::Port;
use proptest::prelude::*;
use proptest::sample::select;

use super::{World, connect};

const PLAIN: &[&str] = &[
    "GET a",
    "get b",
    "GET list",
    "SET a 1",
    "set a 22",
    "SET b 333",
    "INCR a",
    "INCR list",
    "GETDEL b",
    "GETRANGE a 0 0",
    "RPUSH list x",
    "lpop list",
    "LRANGE list 0 -1",
    "HSET h f 1",
    "HGETALL h",
    "HGET a f",
];
const OTHERS: &[&str] = &[
    "GET",
    "GET a b",
    "SET a 4 NX",
    "INCRBY a x",
    "HGET h",
    "LMOVE list other LEFT LEFT",
    "MULTI",
    "EXEC",
    "RESET",
    "HELLO 3",
    "READONLY",
    "SELECT 1",
    "CLIENT REPLY SKIP",
    "KV.CONSISTENCY READ SAFE",
    "WAIT 1 0",
    "QUIT",
];
const FAULTS: &[&str] =
    &["heal", "fail put with timeout after 1", "fail put with diskfull after 0"];

#[derive(Clone, Debug)]
enum Event {
    Send(Vec<&'static str>),
    Answer,
    Settle,
    Overload,
    Fault(&'static str),
    Split,
}

/// A command as clients encode it.
pub(super) fn array(line: &str) -> String {
    let words: Vec<_> = line.split(' ').map(|it| format!("${}\r\n{it}\r\n", it.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

/// The replies, and the requests that the node has seen.
fn play(events: &[Event], encode: fn(&str) -> String) -> (String, String) {
    let world = World::new();
    world.obey("unshard");
    let mut connection = connect();
    let mut replies = connection.say("RPUSH list x", &world);
    for event in events {
        match event {
            Event::Send(lines) => {
                let bytes: String = lines.iter().copied().map(encode).collect();
                connection.receive(bytes.as_bytes(), &world);
            }
            Event::Answer => connection.answer(&world),
            Event::Settle => replies += &String::from_utf8(connection.settle(&world)).unwrap(),
            Event::Overload => {
                let Some((call, _)) = connection.calls.pop() else { continue };
                let error = Error::Overloaded { what: Queue::Pending, executed: Executed::No };
                let mut port = Port::new(&world, &mut connection.next_call, &mut connection.calls);
                connection.session.complete(call, Err(error), &mut port);
                if connection.session.offloaded_task().is_some() {
                    connection.session.offloaded_task_done(&mut port);
                }
            }
            Event::Fault(order) => world.obey(order),
            Event::Split => world.repartition(4),
        }
    }
    replies += &connection.say("PING", &world);
    // The times are all zero, since the clock stands still.
    replies += &connection.say("INFO commandstats errorstats", &world);
    (replies, format!("{:?}", world.seen.borrow()))
}

fn event() -> impl Strategy<Value = Event> {
    let line = prop_oneof![9 => select(PLAIN), 1 => select(OTHERS)];
    prop_oneof![
        10 => prop::collection::vec(line, 1..5).prop_map(Event::Send),
        2 => Just(Event::Answer),
        10 => Just(Event::Settle),
        1 => Just(Event::Overload),
        2 => select(FAULTS).prop_map(Event::Fault),
        1 => Just(Event::Split),
    ]
}

proptest! {
    #[test]
    fn packing_changes_no_request_or_reply(events in prop::collection::vec(event(), 1..30)) {
        prop_assert_eq!(play(&events, array), play(&events, |line| format!("{line}\r\n")));
    }
}

#[test]
fn operations_point_into_one_copy_of_the_input() {
    let world = World::new();
    world.obey("unshard");
    let mut connection = connect();
    let set = array("SET a 1");
    connection.receive((set.clone() + &array("GET a")).as_bytes(), &world);
    let keys: Vec<_> = connection.calls[0].1.op.parts().iter().filter_map(Op::key).collect();
    assert_eq!(keys[1].as_ptr().addr() - keys[0].as_ptr().addr(), set.len());
    assert_eq!(connection.settle(&world), b"+OK\r\n$1\r\n1\r\n");
}

#[test]
fn invalid_or_incomplete_input_is_not_packed() {
    let context = crate::packed::Context { now_ms: 0, max_value: 5000, max_commands: 2 };
    let parse = |input: &str| crate::packed::parse(input.as_bytes(), context, &mut Vec::new());
    let set = array("SET a 1");
    assert!(parse(&set.repeat(2)).is_some());
    assert!(parse(&set.repeat(3)).is_none());
    assert!(parse("*2\r\n$3\r\nGET\r\n$0\r\n\r\n").is_some());
    assert!((0..set.len()).all(|len| parse(&set[..len]).is_none()));
    for (start, len) in [("GET", 4097), ("SET a", 5001), ("HGETALL", 4097), ("RPUSH a", 5001)] {
        assert!(parse(&array(&format!("{start} {}", "x".repeat(len)))).is_none());
    }
}

#[test]
fn only_commands_on_one_key_that_never_wait_are_packed() {
    let context = crate::packed::Context { now_ms: 0, max_value: 5000, max_commands: 1 };
    let is_packed = |line: &&str| {
        crate::packed::parse(array(line).as_bytes(), context, &mut Vec::new()).is_some()
    };
    assert!(PLAIN.iter().all(is_packed));
    let others = ["BLPOP a 0", "EVAL return 1 a", "SORT_RO a BY *", "SPUBLISH a b", "FLUSHDB"];
    assert_eq!(OTHERS.iter().copied().chain(others).find(is_packed), None);
    assert!(
        crate::table::COMMANDS.iter().all(|row| !(row.is_packed && (row.waits || row.uses_broker)))
    );
}
