//! Requests and replies beyond one log entry or peer frame, and the budget that limits them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, MemoryGroup, Node, Plan, on_both_layouts};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

const ELEMENT: [u8; 2000] = [b'j'; 2000];
/// So many are more than 16 MiB.
const ELEMENTS: usize = 10_000;

fn connect(node: &Node) -> Resp {
    let client = node.resp();
    client.set_answer_limit(Duration::from_secs(120)).unwrap();
    client
}

fn repeated<'a>(words: &[&'a [u8]], word: &'a [u8], count: usize) -> Vec<&'a [u8]> {
    words.iter().copied().chain(std::iter::repeat_n(word, count)).collect()
}

fn length(answer: &Answer) -> usize {
    let Answer::Array(items) = answer else { panic!("{answer:?}") };
    items.len()
}

fn follower(cluster: &Cluster) -> Resp {
    connect(cluster.node(cluster.roles("key")[1]))
}

#[test]
#[ignore = "slow"]
fn commands_take_many_arguments() {
    let cluster = Plan::nodes(3).full_segments().start();
    let mut client = follower(&cluster);
    let names: Vec<String> = (0..100_000).map(|number| format!("k{number}")).collect();
    let names = || names.iter().map(String::as_bytes);
    let hset: Vec<&[u8]> = [&b"HSET"[..], b"key"].into_iter().chain(names()).collect();
    assert_eq!(client.call(&hset).unwrap(), Answer::Integer(50_000));
    let pairs = names().take(5_000).flat_map(|name| [name, &ELEMENT]);
    let mset: Vec<&[u8]> = [&b"MSET"[..]].into_iter().chain(pairs).collect();
    assert!(client.call(&mset).unwrap().is_ok());
    let del: Vec<&[u8]> = [&b"DEL"[..]].into_iter().chain(names()).collect();
    assert_eq!(client.call(&del).unwrap(), Answer::Integer(5_000));
}

#[test]
#[ignore = "slow"]
fn unread_reply_holds_no_write() {
    let cluster = Plan::nodes(3).full_segments().start();
    let mut writer = follower(&cluster);
    let push = repeated(&[b"RPUSH", b"key"], &ELEMENT, ELEMENTS);
    assert_eq!(writer.call(&push).unwrap(), Answer::Integer(10_000));
    let mut reader = TcpStream::connect(("127.0.0.1", cluster.node(1).ports().resp)).unwrap();
    reader.write_all(b"LRANGE key 0 -1\r\n").unwrap();
    let mut header = [0; 8];
    reader.read_exact(&mut header).unwrap();
    assert_eq!(&header, b"*10000\r\n");
    assert_eq!(writer.say(&["RPUSH", "key", "last"]), Answer::Integer(10_001));
}

#[test]
fn long_mset_and_del_are_atomic() {
    let cluster = Plan::nodes(3).full_segments().layout(Layout::Unsharded).start();
    let mut writer = follower(&cluster);
    let mut reader = follower(&cluster);
    let names: Vec<String> = (0..5_000).map(|number| format!("k{number}")).collect();
    let names = || names.iter().map(String::as_bytes);
    let pairs = names().flat_map(|name| [name, b"v"]);
    let mset: Vec<&[u8]> = [&b"MSET"[..]].into_iter().chain(pairs).collect();
    let del: Vec<&[u8]> = [&b"DEL"[..]].into_iter().chain(names()).collect();
    thread::scope(|scope| {
        let writes = scope.spawn(|| {
            for _ in 0..5 {
                assert!(writer.call(&mset).unwrap().is_ok());
                assert_eq!(writer.call(&del).unwrap(), Answer::Integer(5_000));
            }
        });
        while !writes.is_finished() {
            let seen = reader.say(&["EXISTS", "k0", "k4999"]);
            assert!(matches!(seen, Answer::Integer(0 | 2)), "{seen:?}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn transaction_and_keys_return_large_replies() {
    let cluster = Plan::nodes(3).full_segments().layout(Layout::Unsharded).start();
    let mut client = follower(&cluster);
    // Together the keys are more than 32 MiB, and the values more than 16.
    let keys: Vec<String> = (0..ELEMENTS).map(|number| format!("{number:03500}")).collect();
    for keys in keys.chunks(500) {
        let sets: Vec<Vec<&[u8]>> =
            keys.iter().map(|key| vec![b"SET", key.as_bytes(), &ELEMENT]).collect();
        assert!(client.pipeline(&sets).iter().all(Answer::is_ok));
    }
    assert_eq!(length(&client.say(&["KEYS", "*"])), ELEMENTS);
    for last in [&["PING"][..], &["INCR", "counter"]] {
        assert!(client.say(&["MULTI"]).is_ok());
        for keys in keys.chunks(500) {
            let gets: Vec<Vec<&[u8]>> =
                keys.iter().map(|key| vec![b"GET", key.as_bytes()]).collect();
            client.pipeline(&gets);
        }
        client.say(last);
        let Answer::Array(answers) = client.say(&["EXEC"]) else { panic!("no replies") };
        assert!(answers[..ELEMENTS].iter().all(|it| *it == Answer::Bulk(ELEMENT.into())));
    }
}

#[test]
#[ignore = "slow"]
fn slow_script_runs_in_unwritten_database() {
    let cluster = Plan::nodes(1).full_segments().start();
    let mut client = connect(cluster.node(1));
    client.select(7).unwrap();
    // It must outlast the 300 ms for which a script runs without a keyspace.
    let mut iterations = 10_000_000_u64;
    while !cluster.cli(1, &["keyspace", "list"]).contains("db7") {
        let script = format!("for i = 1, {iterations} do end return 1");
        assert_eq!(client.say(&["EVAL", &script, "0"]), Answer::Integer(1));
        iterations *= 2;
    }
}

#[test]
#[ignore = "slow"]
fn backlog_is_written_and_read_in_one_command() {
    on_both_layouts(write_and_read_backlog);
}

fn write_and_read_backlog(layout: Layout) {
    let mut cluster = Plan::nodes(3).full_segments().layout(layout).start();
    let mut client = follower(&cluster);
    let pushed = client.call(&repeated(&[b"RPUSH", b"key"], &ELEMENT, ELEMENTS)).unwrap();
    assert_eq!(pushed, Answer::Integer(ELEMENTS as i64));
    let spans = cluster.running().map(|node| node.metric("kvorum_spanning_writes_total"));
    assert!(spans.sum::<f64>() >= 1.0);

    assert!(client.say(&["MULTI"]).is_ok());
    client.say(&["XGROUP", "CREATE", "{key}:events", "workers", "$", "MKSTREAM"]);
    let add: Vec<&[u8]> = vec![b"XADD", b"{key}:events", b"*", b"data", &ELEMENT];
    for _ in 0..ELEMENTS / 500 {
        client.pipeline(&vec![add.clone(); 500]);
    }
    assert_eq!(length(&client.say(&["EXEC"])), 1 + ELEMENTS);

    cluster.kill_all();
    cluster.start_all();
    let mut client = follower(&cluster);
    let read =
        ["XREADGROUP", "GROUP", "workers", "w", "BLOCK", "1000", "STREAMS", "{key}:events", ">"];
    let Answer::Array(streams) = client.say(&read) else { panic!("no streams") };
    let Answer::Array(stream) = &streams[0] else { panic!("no stream") };
    assert_eq!(length(&stream[1]), ELEMENTS);
    // The reply behind a streamed one keeps its place.
    let answers = client.pipeline(&[vec![b"LRANGE", b"key", b"0", b"-1"], vec![b"ECHO", b"end"]]);
    assert!(answers[0] == Answer::Array(vec![Answer::Bulk(ELEMENT.into()); ELEMENTS]));
    assert_eq!(answers[1].value(), Some(&b"end"[..]));
}

#[test]
#[ignore = "slow"]
fn refusal_names_limit_and_stores_nothing() {
    let cluster = Plan::nodes(1).full_segments().with("request_memory", "128MiB").start();
    let mut client = connect(cluster.node(1));
    let fill = "for i = 1, 9000 do redis.call('rpush', KEYS[1], ARGV[1]) end";
    let echo = "local all = {} for i = 1, 18000 do all[i] = ARGV[1] end return all";
    let refused = [
        (repeated(&[b"RPUSH", b"key"], &ELEMENT, 5_000), 8 << 20),
        (vec![b"EVAL", fill.as_bytes(), b"1", b"key", &ELEMENT], 16 << 20),
        (vec![b"EVAL", echo.as_bytes(), b"0", &ELEMENT], 32 << 20),
        (vec![b"EVAL", b"return #string.rep('x', 70e6)", b"0"], 64 << 20),
    ];
    for (command, limit) in refused {
        let answer = client.call(&command).unwrap();
        let error = answer.error().unwrap_or_default();
        assert!(error.contains(&format!("{limit} bytes")), "{error}");
        assert!(error.contains("request_memory") && answer.is_not_executed(), "{error}");
    }
    assert_eq!(client.say(&["DBSIZE"]), Answer::Integer(0));
}

#[test]
#[ignore = "slow"]
fn concurrent_large_requests_are_served_or_refused() {
    let cluster = Plan::nodes(1).full_segments().with("request_memory", "128MiB").start();
    let push = repeated(&[b"RPUSH", b"key"], &ELEMENT, 4_000);
    let clients: Vec<Resp> = (0..20).map(|_| connect(cluster.node(1))).collect();
    let answers: Vec<Answer> = thread::scope(|scope| {
        let push = &push;
        let calls = clients.into_iter().map(|mut client| scope.spawn(move || client.call(push)));
        calls.collect::<Vec<_>>().into_iter().map(|call| call.join().unwrap().unwrap()).collect()
    });
    let (served, refused): (Vec<_>, Vec<_>) = answers.iter().partition(|it| it.error().is_none());
    assert!(!served.is_empty() && refused.iter().all(|it| it.is_not_executed()), "{refused:?}");
    // The memory of each has been returned.
    let pushed = connect(cluster.node(1)).call(&push).unwrap();
    assert_eq!(pushed, Answer::Integer(4_000 * (served.len() as i64 + 1)));
}

#[test]
#[ignore = "slow"]
fn node_survives_largest_requests_in_one_gibibyte() {
    let Some(group) = MemoryGroup::new() else {
        return eprintln!("skipped: this process may not make a memory cgroup");
    };
    group.cap(1 << 30);
    let mut cluster = Plan::nodes(1).full_segments().on_disk().prepare();
    let node = cluster.node_mut(1);
    node.start_with(&group.lead().each_ref().map(String::as_str));
    node.start();
    node.await_whole();
    // The budget is a third of the memory, and the arguments of a request may take a sixteenth of that.
    let at_limit = (341 << 20) / 16 / (ELEMENT.len() + 48) - 2;
    let pushes =
        [at_limit, 2 * at_limit].map(|count| repeated(&[b"RPUSH", b"key"], &ELEMENT, count));
    let clients: Vec<Resp> = (0..40).map(|_| connect(node)).collect();
    let answers: Vec<Answer> = thread::scope(|scope| {
        let calls = clients.into_iter().zip(pushes.iter().cycle());
        let calls = calls.map(|(mut client, push)| scope.spawn(move || client.call(push)));
        calls.collect::<Vec<_>>().into_iter().map(|call| call.join().unwrap().unwrap()).collect()
    });
    assert!(answers.iter().skip(1).step_by(2).all(Answer::is_not_executed), "{answers:?}");
    let (served, refused): (Vec<_>, Vec<_>) = answers.iter().partition(|it| it.error().is_none());
    assert!(refused.iter().all(|it| it.is_not_executed()), "{refused:?}");
    let pushed = connect(node).call(&pushes[0]).unwrap();
    assert_eq!(pushed, Answer::Integer((at_limit * (served.len() + 1)) as i64));
}

#[test]
#[ignore = "slow"]
fn restore_takes_a_payload_longer_than_any_value() {
    let cluster = Plan::nodes(1).full_segments().with("max_strong_value", "2MiB").start();
    let mut client = connect(cluster.node(1));
    let mut elements = vec![vec![0; 1 << 20]; 3];
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for element in &mut elements {
        rng.fill_bytes(element);
        client.call(&[b"RPUSH", b"key", element]).unwrap();
    }
    let payload = client.call(&[b"DUMP", b"key"]).unwrap().value().unwrap().to_vec();
    assert!(payload.len() > 3 << 20);
    assert!(client.call(&[b"RESTORE", b"copy", b"0", &payload]).unwrap().is_ok());
    assert!(client.say(&["LINDEX", "copy", "2"]).value() == Some(&elements[2]));
    assert!(client.call(&[b"SET", b"string", &payload]).unwrap().error().is_some());
}
