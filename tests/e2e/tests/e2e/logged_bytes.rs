//! What small changes of large values add to the log of each node, by the log's own counter.

use std::ops::Range;
use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Plan, until};

const LOGGED: &str = "kvorum_log_record_bytes_total";

fn start(plan: Plan) -> (Cluster, Resp) {
    let cluster = plan.layout(Layout::Unsharded).start();
    let client = cluster.node(1).resp();
    client.set_answer_limit(Duration::from_secs(60)).unwrap();
    (cluster, client)
}

/// The counter, once it covers everything so far. It is published once a second, with the number
/// of keys, so a marker key tells when. The marker's own bytes are included.
fn logged(cluster: &Cluster) -> f64 {
    let node = cluster.node(1);
    let mut client = node.resp();
    let Answer::Integer(keys) = client.say(&["DBSIZE"]) else { panic!("DBSIZE failed") };
    assert!(client.say(&["SET", &format!("marker:{keys}"), "", "NX"]).is_ok());
    until("the marker is counted", || (node.metric("kvorum_keys") as i64 > keys).then_some(()));
    node.metric(LOGGED)
}

/// The bytes that `work` logs for each of `count` commands.
fn cost(cluster: &Cluster, count: u32, work: impl FnOnce()) -> f64 {
    let idle = logged(cluster);
    let before = logged(cluster);
    let marker = before - idle;
    work();
    let bytes = (logged(cluster) - before - marker) / f64::from(count);
    assert!(bytes >= 1.0, "{bytes}");
    bytes
}

/// Sends a command for each number, `depth` at a time.
fn run(client: &mut Resp, numbers: Range<u32>, depth: usize, line: impl Fn(u32) -> String) {
    let lines: Vec<String> = numbers.map(line).collect();
    for lines in lines.chunks(depth) {
        let commands: Vec<Vec<&[u8]>> =
            lines.iter().map(|line| line.split(' ').map(str::as_bytes).collect()).collect();
        for answer in client.pipeline(&commands) {
            assert_eq!(answer.error(), None);
        }
    }
}

#[test]
fn pipelined_set_logs_its_value_once() {
    let (cluster, mut client) = start(Plan::nodes(1).full_segments());
    let value = "v".repeat(100);
    let set = |number| format!("SET key:{number:012} {value}");
    let bytes = cost(&cluster, 8000, || run(&mut client, 0..8000, 800, set));
    assert!(bytes <= 230.0, "{bytes}");
    let syncs = cluster.node(1).metric("kvorum_wal_sync_seconds_count");
    assert!((13.0..400.0).contains(&syncs), "{syncs} syncs for 10 pipelines and 3 markers");
}

#[test]
#[ignore = "slow"]
fn change_of_string_logs_at_most_a_page() {
    let (cluster, mut client) = start(Plan::nodes(1).full_segments());
    let value = vec![b'v'; 1_000_000];
    let set =
        cost(&cluster, 1, || assert!(client.call(&[b"SET", b"key", &value]).unwrap().is_ok()));
    assert!(set < 1_100_000.0, "the history has no copy: {set}");
    let change = |n| {
        [
            format!("SETBIT key {} 1", n * 20_000),
            "APPEND key tail".to_owned(),
            format!("EXPIRE key 9{n}"),
        ]
    };
    let bytes =
        cost(&cluster, 300, || run(&mut client, 0..300, 1, |n| change(n)[n as usize % 3].clone()));
    assert!(bytes < 2000.0, "{bytes}");
}

#[test]
#[ignore = "slow"]
fn change_of_sorted_set_logs_under_a_kilobyte() {
    let (cluster, mut client) = start(Plan::nodes(1).full_segments());
    let member = |n: u32| format!("{} member:{n}", n.wrapping_mul(2_654_435_761) >> 8);
    let members = |n| (n * 1000..(n + 1) * 1000).map(member).collect::<Vec<_>>().join(" ");
    run(&mut client, 0..100, 1, |n| format!("ZADD zset {}", members(n)));
    let zadd = |n| format!("ZADD zset {}", member(n));
    // Until the deltas have their usual sizes.
    run(&mut client, 100_000..120_000, 80, zadd);
    let bytes = cost(&cluster, 10_000, || run(&mut client, 120_000..130_000, 80, zadd));
    assert!(bytes < 1000.0, "ZADD: {bytes}");
}

#[test]
#[ignore = "slow"]
fn change_of_packed_hash_logs_under_a_kilobyte_after_it_spills() {
    let (cluster, mut client) = start(Plan::nodes(1).full_segments());
    // One command, because a pipeline spills the hash only if it happens to span several entries.
    let fields = (0..100).map(|n| format!("field:{n:020} 100")).collect::<Vec<_>>().join(" ");
    run(&mut client, 0..1, 1, |_| format!("HSET hash {fields}"));
    let hincrby = |n| format!("HINCRBY hash field:{:020} 1", n * 37 % 100);
    let spill = cost(&cluster, 1, || run(&mut client, 0..1, 1, hincrby));
    assert!((1.0..2.0).contains(&(spill / fields.len() as f64)), "one copy of the hash: {spill}");
    let bytes = cost(&cluster, 500, || run(&mut client, 1..501, 1, hincrby));
    assert!(bytes < 1000.0, "HINCRBY: {bytes}");
}

#[test]
#[ignore = "slow"]
fn trim_logs_little_and_sweep_frees_the_rest() {
    let (cluster, mut client) = start(Plan::nodes(1).full_segments().with("watch_history", "0"));
    let elements = vec!["j".repeat(200); 1000].join(" ");
    run(&mut client, 0..130, 1, |_| format!("LPUSH list {elements}"));
    let script = "for i = 1, 130000 do redis.call('XADD', KEYS[1], '*', 'data', ARGV[1]) end";
    assert_eq!(client.say(&["EVAL", script, "1", "stream", &elements[..200]]), Answer::Null);
    let before = logged(&cluster);
    let full = cluster.node(1).metric("kvorum_index_bytes");
    assert!(client.say(&["LTRIM", "list", "0", "999"]).is_ok());
    assert_eq!(client.say(&["XTRIM", "stream", "MAXLEN", "1000"]), Answer::Integer(129_000));
    until("the sweep has deleted the pages", || {
        (cluster.node(1).metric("kvorum_index_bytes") < full / 5.0).then_some(())
    });
    // Elements of this size have a record each, whose deletion the sweep logs.
    let per_element = (logged(&cluster) - before) / (2.0 * 129_000.0);
    assert!(per_element < 100.0, "{per_element}");
    for read in [["LRANGE", "list", "0", "-1"], ["XRANGE", "stream", "-", "+"]] {
        assert!(matches!(client.say(&read), Answer::Array(items) if items.len() == 1000));
    }
}

#[test]
#[ignore = "slow"]
fn waiting_and_waking_log_a_few_bytes_each() {
    const CLIENTS: u32 = 200;
    let (cluster, mut client) = start(Plan::nodes(1).full_segments());
    assert_eq!(client.say(&["XADD", "stream", "1-1", "f", "v"]).error(), None);
    let mut waiters: Vec<Resp> = (0..CLIENTS).map(|_| cluster.node(1).resp()).collect();
    let send = |waiters: &mut [Resp], line: &dyn Fn(usize) -> String| {
        for (number, waiter) in waiters.iter_mut().enumerate() {
            waiter.push(&line(number).split(' ').map(str::as_bytes).collect::<Vec<_>>());
            waiter.flush().unwrap();
        }
    };
    let queues = (0..270).map(|n| format!("queue:work_{n:03}")).collect::<Vec<_>>().join(" ");
    let bytes = cost(&cluster, CLIENTS, || {
        send(&mut waiters, &|_| format!("BRPOP {queues} 1"));
        waiters.iter_mut().for_each(|waiter| assert_eq!(waiter.receive().unwrap(), Answer::Null));
    });
    assert!(bytes < 200.0, "BRPOP: {bytes}");

    let bytes = cost(&cluster, CLIENTS, || {
        send(&mut waiters, &|_| "XREAD BLOCK 0 STREAMS stream 1-1".to_owned());
        until("all wait", || {
            let info = client.say(&["INFO", "clients"]);
            String::from_utf8_lossy(info.value()?).contains("blocked_clients:200").then_some(())
        });
        assert_eq!(client.say(&["XADD", "stream", "2-1", "f", &"v".repeat(2000)]).error(), None);
        waiters
            .iter_mut()
            .for_each(|waiter| assert!(matches!(waiter.receive(), Ok(Answer::Array(_)))));
    });
    assert!(bytes < 200.0, "XREAD: {bytes}");
}
