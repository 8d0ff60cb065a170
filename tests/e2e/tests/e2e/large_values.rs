//! Strings and elements beyond one log record, over every protocol.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use kvorum_client::{EventKind, Options, Watch};
use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Node, Plan, Rpc, http, on_both_layouts, until};

use crate::watch::Watching;

/// Bytes that differ from page to page.
fn value(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn connect(node: &Node) -> Resp {
    let client = node.resp();
    client.set_answer_limit(Duration::from_secs(120)).unwrap();
    client
}

fn holds(answer: &Answer, expected: &[u8]) -> bool {
    answer.value() == Some(expected)
}

#[test]
#[ignore = "slow"]
fn long_values_pass_every_protocol_and_a_failover() {
    on_both_layouts(long_values);
}

fn long_values(layout: Layout) {
    let mut cluster =
        Plan::nodes(3).full_segments().layout(layout).with("max_strong_value", "20MiB").start();
    let long = value(20 << 20);
    let [leader, follower, _] = cluster.roles("key");
    let node = cluster.node(follower);
    let mut client = connect(node);
    assert!(client.call(&[b"SET", b"key", &long]).unwrap().is_ok());
    assert_eq!(client.call(&[b"RPUSH", b"{key}:list", &long]).unwrap(), Answer::Integer(1));
    assert_eq!(client.say(&["STRLEN", "key"]), Answer::Integer(20 << 20));
    assert!(holds(&client.say(&["GETRANGE", "key", "-20000", "-1"]), &long[long.len() - 20_000..]));
    assert!(client.say(&["APPEND", "key", "x"]).error().unwrap().contains("exceeds maximum"));
    let refused = client.call(&[b"SET", b"key", &value(long.len() + 1)]).unwrap();
    assert!(
        refused.is_not_executed() && refused.error().unwrap().contains("20971520"),
        "{refused:?}"
    );

    let rpc =
        Rpc::of(Options { timeout: Duration::from_secs(600), ..Options::new([node.endpoint()]) });
    rpc.put("{key}:grpc", &long[1..]).unwrap();
    let port = node.ports().http;
    let path = "/v1/keyspaces/default/keys/%7Bkey%7D:rest";
    assert!(http::request(port, "PUT", path, &[], &long[2..]).unwrap().status < 300);
    assert!(rpc.get("{key}:rest").unwrap().unwrap().value == long[2..]);
    let path = "/v1/keyspaces/default/keys/%7Bkey%7D:grpc";
    let raw = [("Accept", "application/octet-stream")];
    assert!(http::request(port, "GET", path, &raw, &[]).unwrap().body == long[1..]);

    cluster.node_mut(leader).kill();
    until("a new leader serves", || client.say(&["SET", "{key}:short", "1"]).is_ok().then_some(()));
    assert!(holds(&client.say(&["GET", "key"]), &long));
    assert!(holds(&client.say(&["LPOP", "{key}:list"]), &long));
}

#[test]
#[ignore = "slow"]
fn value_of_the_default_limit_is_stored_over_grpc_and_rest() {
    let cluster = Plan::nodes(1).full_segments().start();
    let node = cluster.node(1);
    let longest = vec![7; 64 << 20];
    let options = Options { timeout: Duration::from_secs(30), ..Options::new([node.endpoint()]) };
    Rpc::of(options).put("grpc", &longest[..]).unwrap();
    let path = "/v1/keyspaces/default/keys/rest";
    assert_eq!(http::request(node.ports().http, "PUT", path, &[], &longest).unwrap().status, 200);
    for key in ["grpc", "rest"] {
        assert_eq!(node.resp().say(&["STRLEN", key]), Answer::Integer(64 << 20));
    }
}

#[test]
#[ignore = "slow"]
fn long_values_are_exported_and_imported() {
    let cluster = Plan::nodes(1).full_segments().start();
    let mut client = connect(cluster.node(1));
    let long = value(40 << 20);
    assert!(
        client
            .call(&[b"MSET", b"a", b"short", b"b", &long, b"c", &long[..300_000]])
            .unwrap()
            .is_ok()
    );
    assert_eq!(
        client.call(&[b"HSET", b"d", b"field", &long[..18 << 20]]).unwrap(),
        Answer::Integer(1)
    );
    let file = cluster.scratch().join("export.jsonl");
    cluster.cli(1, &["export", file.to_str().unwrap()]);
    assert!(client.say(&["FLUSHDB"]).is_ok());
    cluster.cli(1, &["import", file.to_str().unwrap()]);
    assert!(holds(&client.say(&["GET", "b"]), &long));
    assert!(holds(&client.say(&["GET", "c"]), &long[..300_000]));
    assert!(holds(&client.say(&["HGET", "d", "field"]), &long[..18 << 20]));
}

#[test]
fn export_of_long_bitmap_is_no_longer_than_base64() {
    let cluster = Plan::nodes(1).full_segments().start();
    let mut client = connect(cluster.node(1));
    assert_eq!(client.say(&["SETBIT", "bitmap", "11999999", "1"]), Answer::Integer(0));
    let file = cluster.scratch().join("export.jsonl");
    cluster.cli(1, &["export", file.to_str().unwrap()]);
    assert!(file.metadata().unwrap().len() < 2_001_000);
    assert!(client.say(&["FLUSHDB"]).is_ok());
    cluster.cli(1, &["import", file.to_str().unwrap()]);
    assert_eq!(client.say(&["BITPOS", "bitmap", "1"]), Answer::Integer(11_999_999));
}

#[test]
#[ignore = "slow"]
fn stream_is_exported_and_listed_if_only_one_entry_fits_a_reply() {
    let cluster = Plan::nodes(1)
        .full_segments()
        .with("request_memory", "80MiB")
        .with("max_strong_value", "10MiB")
        .start();
    let mut client = connect(cluster.node(1));
    let long = vec![b'v'; 10 << 20];
    for id in [b"1-1", b"2-1"] {
        assert_eq!(client.call(&[b"XADD", b"stream", id, b"field", &long]).unwrap().error(), None);
    }
    let file = cluster.scratch().join("export.jsonl");
    cluster.cli(1, &["export", file.to_str().unwrap()]);
    assert!(file.metadata().unwrap().len() > 20 << 20);
    let page = |cursor: &str| {
        let path =
            format!("/v1/keyspaces/default/collections/stream?limit=1&max_bytes=1&cursor={cursor}");
        http::get(cluster.node(1).ports().http, &path).unwrap().json()
    };
    assert_eq!(page("")["cursor"], "1-2");
    assert_eq!(page("1-2")["elements"][0]["id"], "2-1");
}

#[test]
fn rest_returns_the_beginning_of_long_values_and_elements() {
    // The whole string would not fit into this memory.
    let cluster = Plan::nodes(1).full_segments().with("request_memory", "16MiB").start();
    let mut client = connect(cluster.node(1));
    for command in ["SET text aää", "SETRANGE text 59999999 x", "HSET hash field aää"] {
        assert_eq!(client.say(&Vec::from_iter(command.split(' '))).error(), None);
    }
    let get = |path: &str, headers: &[(&str, &str)]| {
        let path = format!("/v1/keyspaces/default/{path}?max_bytes=4");
        http::request(cluster.node(1).ports().http, "GET", &path, headers, &[]).unwrap()
    };
    let text = get("keys/text", &[]).json();
    assert_eq!(text["value"], "aä");
    assert_eq!(text["value_length"], 60_000_000);
    assert_eq!(text["type"], "string");
    assert_eq!(get("keys/text", &[("Accept", "application/octet-stream")]).body, b"a\xc3\xa4\xc3");
    assert_eq!(get("keys/hash", &[]).json()["code"], "WRONGTYPE");
    assert_eq!(get("keys/missing", &[]).status, 404);

    let hash = get("collections/hash", &[]).json();
    let cut =
        serde_json::json!({ "field": "fiel", "field_length": 5, "value": "aä", "value_length": 5 });
    assert_eq!(hash["elements"][0], cut);
    let etag = hash["version"].to_string();
    assert_eq!(get("collections/hash", &[("If-None-Match", &etag)]).status, 304);
    assert_eq!(client.say(&["HSET", "hash", "field", "other"]), Answer::Integer(0));
    assert_eq!(get("collections/hash", &[("If-None-Match", &etag)]).status, 200);
}

#[test]
fn eventual_keyspace_and_messages_keep_their_limit() {
    let cluster = Plan::nodes(1).full_segments().start();
    cluster.cli(1, &["keyspace", "create", "carts", "--mode=eventual", "--rf=1", "--database=5"]);
    let mut client = connect(cluster.node(1));
    let long = value(2 << 20);
    let script = b"return redis.call('PUBLISH', 'channel', ARGV[1])";
    let mut refusals =
        client.pipeline(&[vec![b"PUBLISH", b"channel", &long], vec![b"EVAL", script, b"0", &long]]);
    client.select(5).unwrap();
    refusals.push(client.call(&[b"SET", b"key", &long]).unwrap());
    for refusal in refusals {
        assert!(refusal.error().unwrap().contains("the limit is 1048576"), "{refusal:?}");
    }
    let path = "/v1/keyspaces/carts/keys/key";
    assert_eq!(
        http::request(cluster.node(1).ports().http, "PUT", path, &[], &long).unwrap().status,
        413
    );
}

#[test]
#[ignore = "slow"]
fn watcher_gets_every_value_of_a_paged_string_and_resumes_anywhere() {
    let cluster = Plan::nodes(3).full_segments().start();
    let mut client = connect(cluster.node(1));
    let mut live = Watching::at(cluster.node(2), Watch::key("key"));
    let start = live.cursor();

    let mut expected = vec![value(900_000)];
    assert!(client.call(&[b"SET", b"key", &expected[0]]).unwrap().is_ok());
    // A pipeline shares one entry, and is too long for one response.
    for number in 0..6 {
        client.push(&[b"SETRANGE", b"key", (number * 100_000).to_string().as_bytes(), b"changed"]);
        let mut next = expected[number].clone();
        next[number * 100_000..][..7].copy_from_slice(b"changed");
        expected.push(next);
    }
    client.flush().unwrap();
    (0..6).for_each(|_| assert_eq!(client.receive().unwrap(), Answer::Integer(900_000)));
    expected.extend([value(13 << 20), b"short".to_vec()]);
    for value in &expected[7..] {
        assert!(client.call(&[b"SET", b"key", value]).unwrap().is_ok());
    }

    // Takes the values of the next response that has any, and returns its cursor.
    let take = |watching: &mut Watching, values: &mut Vec<Vec<u8>>| loop {
        let changes = watching.next().unwrap();
        assert!(changes.events.len() <= 3);
        for event in &changes.events {
            let EventKind::Put { value: Some(value), .. } = &event.kind else {
                panic!("{event:?}")
            };
            values.push(value.to_vec());
        }
        if !changes.events.is_empty() {
            break changes.cursor.unwrap();
        }
    };
    let mut values = Vec::new();
    while values.len() < expected.len() {
        take(&mut live, &mut values);
    }
    assert!(values == expected);
    values.clear();
    let mut cursor = start;
    while values.len() < expected.len() {
        cursor =
            take(&mut Watching::at(cluster.node(3), Watch::key("key").cursor(cursor)), &mut values);
    }
    assert!(values == expected);
}

/// Runs commands that each change the key `d` before and after splits of its partition, and returns the
/// values that a watcher then gets from the start. The slot of `d` is in the third quarter.
fn values_across_split(
    cluster: &Cluster,
    partitions: &[u32],
    before: &[&[&[u8]]],
    after: &[&[&[u8]]],
) -> Vec<Vec<u8>> {
    let mut client = connect(cluster.node(1));
    let mut run = |commands: &[&[&[u8]]]| {
        for command in commands {
            assert!(client.call(command).unwrap().error().is_none());
        }
    };
    let start = Watching::at(cluster.node(1), Watch::key("d")).cursor();
    run(before);
    for count in partitions {
        let count = format!("--partitions={count}");
        cluster.cli(1, &["keyspace", "split", "default", &count, "--yes", "--timeout=3m"]);
    }
    if cluster.nodes().len() > 1 {
        until("the children are on different nodes", || {
            let layout = http::get(cluster.node(1).ports().http, "/v1/layout").ok()?.json();
            let leader = |child: usize| layout["partitions"][child]["leader"].as_u64();
            (leader(0)? != leader(1)?).then_some(())
        });
    }
    run(after);
    // Once the sweep has removed a key that expires now, it has also seen the pages of a replaced string.
    let mut expiring = Watching::at(cluster.node(1), Watch::key("{d}expiring"));
    expiring.cursor();
    run(&[&[b"SET", b"{d}expiring", b"", b"PX", b"500"]]);
    until("the key expires", || {
        let events = expiring.next().unwrap().events;
        events.iter().any(|event| matches!(event.kind, EventKind::Expire)).then_some(())
    });

    let mut watching = Watching::at(cluster.node(1), Watch::key("d").cursor(start));
    let mut values = Vec::new();
    while values.len() < before.len() + after.len() {
        for event in watching.next().unwrap().events {
            let EventKind::Put { value: Some(value), .. } = event.kind else { panic!("no put") };
            values.push(value.to_vec());
        }
    }
    values
}

#[test]
#[ignore = "slow"]
fn watcher_gets_past_values_after_split_and_move() {
    let cluster = Plan::nodes(2)
        .full_segments()
        .with("replication_factor", "1")
        .layout(Layout::Unsharded)
        .start();
    let replaced = vec![b'r'; 300_000];
    let whole = value(300_000);
    let changed = |prefix: &[u8]| [prefix, &whole[prefix.len()..]].concat();
    let before: [&[&[u8]]; 4] = [
        &[b"SET", b"d", &replaced],
        &[b"SET", b"d", &whole],
        &[b"SETRANGE", b"d", b"0", b"x"],
        &[b"SETRANGE", b"d", b"1", b"y"],
    ];
    let after: [&[&[u8]]; 2] = [&[b"SETRANGE", b"d", b"2", b"z"], &[b"SET", b"d", b"short"]];
    let values = values_across_split(&cluster, &[2], &before, &after);
    let expected =
        [&replaced[..], &whole, &changed(b"x"), &changed(b"xy"), &changed(b"xyz"), b"short"];
    assert!(values == expected);
}

#[test]
#[ignore = "slow"]
fn watcher_gets_changed_string_that_was_replaced_after_two_splits() {
    let cluster = Plan::nodes(1).full_segments().layout(Layout::Unsharded).start();
    let whole = value(300_000);
    let before: [&[&[u8]]; 2] = [&[b"SET", b"d", &whole], &[b"APPEND", b"d", b"x"]];
    let values = values_across_split(&cluster, &[2, 4], &before, &[&[b"SET", b"d", b"short"]]);
    assert!(values == [&whole[..], &[&whole[..], b"x"].concat(), b"short"]);
}

#[test]
#[ignore = "slow"]
fn unread_events_count_against_request_memory() {
    let cluster = Plan::nodes(1).full_segments().with("request_memory", "64MiB").start();
    let port = cluster.node(1).ports().http;
    let watch = |_| {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let request = "GET /v1/keyspaces/default/watch?key=key HTTP/1.1\r\nhost: localhost\r\n\r\n";
        socket.write_all(request.as_bytes()).unwrap();
        socket.read_exact(&mut [0]).unwrap();
        socket
    };
    let watchers: Vec<_> = (0..12).map(watch).collect();
    let mut client = connect(cluster.node(1));
    assert!(client.call(&[b"SET", b"key", &vec![b'v'; 7 << 20]]).unwrap().is_ok());
    let get = || http::get(port, "/v1/keyspaces/default/keys/key").unwrap();
    until("a long value is refused", || get().text().contains("request_memory").then_some(()));
    assert!(client.say(&["SET", "short", "1"]).is_ok());
    drop(watchers);
    until("it is served again", || (get().status == 200).then_some(()));
}

#[test]
fn value_above_half_of_request_memory_is_read_and_watched() {
    let cluster = Plan::nodes(1).full_segments().with("request_memory", "16MiB").start();
    let mut client = connect(cluster.node(1));
    let start = Watching::at(cluster.node(1), Watch::key("key")).cursor();
    assert_eq!(client.say(&["SETRANGE", "key", "9999999", "x"]), Answer::Integer(10_000_000));
    assert_eq!(client.say(&["SETRANGE", "key", "0", "y"]), Answer::Integer(10_000_000));
    let raw = [("accept", "application/octet-stream")];
    let port = cluster.node(1).ports().http;
    // The watch that gave the cursor holds a copy of the value until the node sees that it has ended.
    until("the value is read", || {
        let response = http::request(port, "GET", "/v1/keyspaces/default/keys/key", &raw, b"");
        let response = response.unwrap();
        assert!(response.status == 200 || response.text().contains("request_memory"));
        (response.status == 200).then_some(())
    });
    let mut watching = Watching::at(cluster.node(1), Watch::key("key").cursor(start));
    let mut first_bytes = Vec::new();
    while first_bytes.len() < 2 {
        for event in watching.next().unwrap().events {
            let EventKind::Put { value: Some(value), .. } = event.kind else { panic!("no put") };
            first_bytes.push(value[0]);
        }
    }
    assert_eq!(first_bytes, [0, b'y']);
}

#[test]
#[ignore = "slow"]
fn watcher_catches_up_with_thousands_of_partial_changes() {
    const CHANGES: usize = 4500;
    let cluster = Plan::nodes(1).full_segments().layout(Layout::Unsharded).start();
    let mut client = connect(cluster.node(1));
    let whole = value(20_000);
    client.call(&[b"SET", b"key", &whole]).unwrap();
    let start = Watching::at(cluster.node(1), Watch::key("key")).cursor();
    for number in 0..CHANGES {
        assert_eq!(client.say(&["SETRANGE", "key", "0", &format!("{number:04}")]).error(), None);
    }
    let mut watching = Watching::at(cluster.node(1), Watch::key("key").cursor(start));
    let mut seen = 0;
    while seen < CHANGES {
        for event in watching.next().unwrap().events {
            let EventKind::Put { value: Some(value), .. } = event.kind else { panic!("no put") };
            assert!(value == [format!("{seen:04}").as_bytes(), &whole[4..]].concat());
            seen += 1;
        }
    }
}

#[test]
fn flush_before_the_end_of_a_response_is_not_repeated() {
    let cluster = Plan::nodes(1).full_segments().layout(Layout::Unsharded).start();
    let mut client = connect(cluster.node(1));
    let mut watching = Watching::at(cluster.node(1), Watch::key("key"));
    watching.cursor();
    for command in ["MULTI", "FLUSHDB", "SETRANGE key 9999999 x", "APPEND key y", "EXEC"] {
        assert_eq!(client.say(&Vec::from_iter(command.split(' '))).error(), None);
    }
    let mut lengths = Vec::new();
    while lengths.last() != Some(&10_000_001) {
        lengths.extend(watching.next().unwrap().events.iter().map(|event| match &event.kind {
            EventKind::Put { value: Some(value), .. } => value.len(),
            _ => 0,
        }));
    }
    assert_eq!(lengths, [0, 10_000_000, 10_000_001]);
}

#[test]
fn counting_a_long_bitmap_leaves_the_value_cache_alone() {
    let mut cluster = Plan::nodes(1).start();
    let mut client = connect(cluster.node(1));
    client.say(&["SETBIT", "bits", "100000", "1"]);
    for part in 0..16 {
        let offset = (part << 18).to_string();
        client.call(&[b"SETRANGE", b"bits", offset.as_bytes(), &vec![1; 1 << 18]]).unwrap();
    }
    // The writes have cached their pages.
    cluster.stop_all();
    cluster.start_all();
    let node = cluster.node(1);
    let mut client = connect(node);
    let cached = || node.metric("kvorum_value_cache_bytes");
    assert_eq!(client.say(&["BITCOUNT", "bits"]), Answer::Integer(4 << 20));
    // A shorter read is cached, which shows when the gauge is current.
    client.say(&["BITCOUNT", "bits", "0", "500000"]);
    until("the short read is cached", || (cached() > 500_000.0).then_some(()));
    assert!(cached() < 1_500_000.0, "{} bytes", cached());
}
