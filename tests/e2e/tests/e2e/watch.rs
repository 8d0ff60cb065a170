//! Watches over gRPC, server-sent events and the CLI.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use kvorum_client::{
    Changes, Client, Credentials, Error, Event, EventKind, Options, Watch, Watcher,
};
use kvorum_e2e::{Layout, Node, PATIENCE, Plan, Process, Rpc, http, kvorum, run_with, until};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

/// A watch of the Rust client whose calls block.
pub struct Watching {
    watcher: Watcher,
    runtime: Runtime,
}

impl Watching {
    fn open(options: Options, watch: Watch) -> Result<Watching, Error> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let watcher = runtime.block_on(async { Client::new(options)?.watch(watch).await })?;
        Ok(Watching { watcher, runtime })
    }

    pub fn at(node: &Node, watch: Watch) -> Watching {
        Watching::try_at(node, watch).unwrap()
    }

    pub fn try_at(node: &Node, watch: Watch) -> Result<Watching, Error> {
        Watching::open(options([node]), watch)
    }

    /// The cursor of the next response.
    pub fn cursor(&mut self) -> String {
        self.next().unwrap().cursor.unwrap()
    }

    pub fn next(&mut self) -> Result<Changes, Error> {
        let next = async { tokio::time::timeout(PATIENCE, self.watcher.next()).await };
        self.runtime.block_on(next).expect("a response")
    }

    /// The next response that has events.
    fn events(&mut self) -> Vec<Event> {
        until("a response has events", || {
            Some(self.next().unwrap().events).filter(|all| !all.is_empty())
        })
    }

    pub fn lines(&mut self) -> Vec<String> {
        self.events().iter().map(line).collect()
    }

    /// The code of the error that ends it, with no event before.
    fn end(&mut self) -> String {
        until("the watch ends", || match self.next() {
            Ok(changes) => changes.events.first().map(|event| panic!("{event:?}")),
            Err(error) => Some(error.code().to_owned()),
        })
    }

    /// Applies increments, each exactly once and in order, until `counters` are as `expected`.
    fn count_to(&mut self, counters: &mut Counters, expected: &Counters) {
        while counters != expected {
            for (key, count) in self.events().iter().map(counter) {
                assert_eq!(counters.insert(key.clone(), count).unwrap_or(0) + 1, count, "{key}");
            }
        }
    }
}

type Counters = BTreeMap<String, i64>;

fn options<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Options {
    let options = Options::new(nodes.into_iter().map(Node::endpoint));
    Options { timeout: Duration::from_secs(20), retries_per_ten: 10, ..options }
}

fn refusal(options: Options, watch: Watch) -> String {
    Watching::open(options, watch).err().expect("a refusal").code().to_owned()
}

fn line(event: &Event) -> String {
    let key = event.key.escape_ascii();
    match &event.kind {
        EventKind::Put { value: Some(value), .. } => format!("{key}={}", value.escape_ascii()),
        EventKind::Put { value_type, .. } => format!("{key} {}", value_type.name()),
        other => format!("{key} {other:?}"),
    }
}

fn counter(event: &Event) -> (String, i64) {
    let line = line(event);
    let (key, count) = line.split_once('=').expect("a put");
    (key.to_owned(), count.parse().unwrap())
}

fn say(node: &Node, command: &str) {
    let answer = node.resp().say(&Vec::from_iter(command.split(' ')));
    assert_eq!(answer.error(), None, "{command}");
}

/// Increments counters for as long as `during` runs, and at least 50 times after it.
fn increment_during(client: &Rpc, counters: &mut Counters, during: impl FnOnce()) {
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let running = (0..).take_while(|_| !done.load(Ordering::Relaxed));
            for key in running.chain(0..50).map(|n| format!("n{}", n % 50)) {
                counters.insert(key.clone(), client.increment(&key, 1).unwrap());
            }
        });
        let _done = Done(&done);
        during();
    });
}

#[test]
fn changes_arrive_in_commit_order_with_transactions_whole() {
    let cluster = Plan::nodes(1).layout(Layout::Unsharded).start();
    let node = cluster.node(1);
    say(node, "SET a0 before");
    let mut prefix = Watching::at(node, Watch::prefix("a"));
    let mut key = Watching::at(node, Watch::key("a1").header_only());
    say(node, "MSET a2 x other y a1 z a11 w");
    assert_eq!(prefix.lines(), ["a2=x", "a1=z", "a11=w"]);
    assert_eq!(key.lines(), ["a1 string"]);

    // The writes of a pipeline share a log entry, so this starts in the middle of one.
    let sets = ["p0", "p1", "p2"].map(|key| vec![&b"SET"[..], key.as_bytes(), b"v"]);
    node.resp().pipeline(&sets);
    let version = node.rpc().get("p1").unwrap().unwrap().version;
    let mut after = Watching::at(node, Watch::prefix("p").after_version(version));
    let confirmation = after.next().unwrap();
    assert_eq!(confirmation.events, []);
    let mut resumed = Watching::at(node, Watch::prefix("p").cursor(confirmation.cursor.unwrap()));
    assert_eq!([after.lines(), resumed.lines()], [["p2=v"]; 2]);

    say(node, "DEL a1");
    assert_eq!(prefix.lines(), ["a1 Delete"]);
    assert_eq!(key.lines(), ["a1 Delete"]);
    say(node, "HSET ah field value");
    assert_eq!(prefix.lines(), ["ah hash"]);
    assert_eq!(Watching::at(node, Watch::key("ah").initial_state()).lines(), ["ah hash"]);
    say(node, "SET a3 brief PX 50");
    let mut lines = prefix.lines();
    if lines.len() == 1 {
        lines.extend(prefix.lines());
    }
    assert_eq!(lines, ["a3=brief", "a3 Expire"]);
    say(node, "FLUSHDB");
    assert_eq!(prefix.events()[0].kind, EventKind::Flush { first_slot: 0, last_slot: 16383 });
    assert!(matches!(key.events()[..], [Event { kind: EventKind::Flush { .. }, .. }]));

    drop((prefix, key, after, resumed));
    until("no watch is left", || (node.metric("kvorum_watches") == 0.0).then_some(()));
}

#[test]
#[ignore = "slow"]
fn large_writes_reach_watchers_through_full_write_buffer() {
    let cluster = Plan::nodes(1).with("engine", "sqlite").with("index_limit", "4MiB").start();
    let node = cluster.node(1);
    let mut watching = Watching::at(node, Watch::prefix("k").header_only());
    let fill = |keys: &str, len: &str| {
        let source = "for i = 1, ARGV[1] do redis.call('set', 'k' .. i, ('v'):rep(ARGV[2])) end";
        let mut client = node.resp();
        client.set_answer_limit(PATIENCE).unwrap();
        assert_eq!(client.say(&["EVAL", source, "0", keys, len]).error(), None);
    };
    fill("40000", "1");
    assert_eq!(watching.events().len(), 40_000);

    // More than one entry holds.
    fill("140", "100000");
    let mut events = watching.events();
    while events.len() < 140 {
        events.extend(watching.events());
    }
    assert_eq!(events.len(), 140);
    let resumed = Watching::try_at(node, Watch::prefix("k").after_version(events[0].version));
    let code = resumed.map_or_else(|error| error.code().to_owned(), |mut resumed| resumed.end());
    assert_eq!(code, "COMPACTED");
}

#[test]
fn requires_strong_keyspace_and_matching_cursor() {
    let cluster = Plan::nodes(1).start();
    let within = |name: &str| Options { keyspace: name.into(), ..options(cluster.nodes()) };
    cluster.cli(1, &["keyspace", "create", "cache", "--mode=eventual"]);
    assert_eq!(refusal(within("cache"), Watch::prefix("")), "NOTSTRONG");
    assert_eq!(refusal(within("jobs"), Watch::prefix("")), "NOKEYSPACE");
    assert_eq!(refusal(within("default"), Watch::key("")), "INVALID");
    let future = "00ffffffffff0000-00000000".parse().unwrap();
    assert_eq!(refusal(within("default"), Watch::key("k").after_version(future)), "INVALID");
    cluster.cli(1, &["keyspace", "create", "jobs"]);
    let mut jobs = Watching::open(within("jobs"), Watch::key("k")).unwrap();
    let cursor = jobs.next().unwrap().cursor.unwrap();
    assert_eq!(refusal(within("default"), Watch::key("k").cursor(&cursor)), "INVALID");
    assert_eq!(refusal(within("jobs"), Watch::prefix("k").cursor(&cursor)), "INVALID");
    assert_eq!(refusal(within("jobs"), Watch::key("k").cursor(&cursor[1..])), "INVALID");
    cluster.cli(1, &["keyspace", "drop", "jobs", "--yes"]);
    assert_eq!(jobs.end(), "NOKEYSPACE");
    cluster.cli(1, &["keyspace", "create", "jobs"]);
    assert_eq!(refusal(within("jobs"), Watch::key("k").cursor(&cursor)), "COMPACTED");
}

#[test]
fn initial_state_under_writes_continues_without_gap() {
    let cluster = Plan::nodes(1).layout(Layout::Sharded).start();
    let node = cluster.node(1);
    let mut expected = Counters::from_iter((0..3000).map(|n| (format!("n-{n}"), 1)));
    let sets = Vec::from_iter(expected.keys().map(|key| vec![&b"INCR"[..], key.as_bytes()]));
    node.resp().pipeline(&sets);
    let mut watching = None;
    let mut seen = Counters::new();
    increment_during(&Rpc::of(options([node])), &mut expected, || {
        until("the writer runs", || node.rpc().get("n49").ok()?);
        let watching = watching.insert(Watching::at(node, Watch::prefix("n").initial_state()));
        while watching.watcher.cursor().is_none() {
            for (key, count) in watching.next().unwrap().events.iter().map(counter) {
                let before = seen.insert(key.clone(), count);
                assert!(before.is_none_or(|before| before + 1 == count), "{key}");
            }
        }
    });
    assert_eq!(seen.len(), expected.len());
    watching.unwrap().count_to(&mut seen, &expected);
}

#[test]
fn cursor_survives_failover_move_split_and_restart() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let mut gateway = cluster.gateway(2);
    gateway.start();
    gateway.await_whole();
    let [leader, follower, _] = cluster.roles("n0");
    let mut any = Watching::open(options(cluster.nodes()), Watch::prefix("n")).unwrap();
    let first = any.next().unwrap().cursor.unwrap();
    let others = [cluster.node(leader), &gateway].map(|at| Watching::at(at, Watch::prefix("n")));
    let mut watches = Vec::from_iter(others.into_iter().chain([any]).map(|w| (w, Counters::new())));
    let writer = Rpc::of(options(cluster.nodes()));
    let mut expected = Counters::new();
    let mut survive = |fault: &mut dyn FnMut()| {
        increment_during(&writer, &mut expected, fault);
        watches.iter_mut().for_each(|(watching, seen)| watching.count_to(seen, &expected));
    };
    survive(&mut || {
        cluster.node_mut(leader).kill();
        assert_ne!(cluster.leader_of("n0"), leader);
        cluster.start_all();
    });
    survive(&mut || {
        cluster.join();
        cluster.cli(follower, &["cluster", "drain", &leader.to_string(), "--yes", "--timeout=3m"]);
    });
    survive(&mut || {
        let split = ["keyspace", "split", "default", "--partitions=4", "--yes", "--timeout=3m"];
        cluster.cli(follower, &split);
    });
    cluster.kill_all();
    cluster.start_all();
    survive(&mut || {});
    let mut late = Watching::at(cluster.node(4), Watch::prefix("n").cursor(first));
    late.count_to(&mut Counters::new(), &expected);
}

#[test]
fn key_watch_works_with_other_partitions_down() {
    let mut cluster = Plan::nodes(3).start();
    cluster.cli(1, &["keyspace", "create", "solo", "--partitions=4", "--replication-factor=1"]);
    let solo = Options { keyspace: "solo".into(), ..options([cluster.node(1)]) };
    Watching::open(solo.clone(), Watch::prefix("")).unwrap();
    cluster.node_mut(3).kill();
    let writer = Rpc::of(Options { timeout: Duration::from_millis(500), ..solo.clone() });
    let mut keys = (0..).map(|n| format!("k{n}"));
    let key = until("a key is available", || keys.next().filter(|key| writer.get(key).is_ok()));
    let mut watching = Watching::open(solo.clone(), Watch::key(key.clone())).unwrap();
    Rpc::of(solo).put(&key, "v").unwrap();
    assert_eq!(watching.lines(), [format!("{key}=v")]);
}

#[test]
fn a_slow_watcher_delays_nobody_and_catches_up() {
    let cluster = Plan::nodes(1).full_segments().layout(Layout::Unsharded).start();
    let node = cluster.node(1);
    let [mut slow, mut fast] = [(); 2].map(|()| Watching::at(node, Watch::prefix("")));
    let writer = Rpc::of(options([node]));
    let value = vec![b'v'; 256 << 10];
    let mut versions = Vec::new();
    for _ in 0..64 {
        versions.push(writer.put("k", value.clone()).unwrap().version);
        assert_eq!(Some(&fast.events()[0].version), versions.last());
    }
    assert!(node.metric("kvorum_watch_overflows_total") >= 1.0);
    let mut seen = Vec::new();
    while seen.len() < versions.len() {
        seen.extend(slow.events().iter().map(|event| event.version));
    }
    assert_eq!(seen, versions);

    // Larger than a queue, and than gRPC's usual limit.
    let mut transaction = vec![&b"MSET"[..]];
    transaction.extend(b"abcdefghijklmnopqr".chunks(1).flat_map(|key| [key, &value]));
    assert!(node.resp().call(&transaction).unwrap().is_ok());
    assert_eq!((slow.events().len(), fast.events().len()), (18, 18));
}

#[test]
fn watches_beyond_stream_limit_do_not_starve_requests() {
    let cluster = Plan::nodes(1).start();
    Runtime::new().unwrap().block_on(async {
        let client = Client::new(options(cluster.nodes())).unwrap();
        let mut watchers = Vec::new();
        for _ in 0..300 {
            let mut watcher = client.watch(Watch::key("k")).await.unwrap();
            assert_eq!(watcher.next().await.unwrap().events, []);
            watchers.push(watcher);
        }
        let version = client.put("k", "v").await.unwrap().version;
        for watcher in &mut watchers {
            let mut events = Vec::new();
            while events.is_empty() {
                events = watcher.next().await.unwrap().events;
            }
            assert_eq!(events[0].version, version);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_cursor_older_than_the_history_is_refused() {
    let cluster = Plan::nodes(1).layout(Layout::Unsharded).with("watch_history", "64KiB").start();
    let node = cluster.node(1);
    let [first, unchanged] = ["1", "2"].map(|value| node.rpc().put("cold", value).unwrap().version);
    let mut live = Watching::at(node, Watch::key("k"));
    let old = live.next().unwrap().cursor.unwrap();
    let writer = Rpc::of(options([node]));
    let error = until("the history is trimmed", || {
        writer.put("other", vec![0; 16 << 10]).unwrap();
        Watching::open(options([node]), Watch::key("k").cursor(&old)).err()
    });
    assert!(matches!(&error, Error::Invalid { code, .. } if code == "COMPACTED"), "{error}");
    let path = format!("/v1/keyspaces/default/watch?key=k&cursor={old}");
    assert_eq!(http::get(node.ports().http, &path).unwrap().status, 410);
    let after =
        |version| Watching::open(options([node]), Watch::key("cold").after_version(version));
    assert_eq!(after(first).err().unwrap().code(), "COMPACTED");
    let mut cold = after(unchanged).unwrap();
    let next = writer.put("cold", "3").unwrap().version;
    assert_eq!(cold.events()[0].version, next);

    // The idle watch has been getting cursors that are recent enough.
    let mut resumed = until("a cursor is in the history", || {
        let cursor = live.next().unwrap().cursor.unwrap();
        Watching::open(options([node]), Watch::key("k").cursor(cursor)).ok()
    });
    say(node, "SET k v");
    assert_eq!([live.lines(), resumed.lines()], [["k=v"]; 2]);
}

#[test]
#[ignore = "slow"]
fn permissions_filter_events_and_revocation_ends_stream() {
    let secret = "0123456789abcdef0123456789abcdef-of-the-nodes";
    let plan = Plan::nodes(1).with("auth", "required").with("jwt_secret", secret);
    let mut cluster = plan.with("cluster_secret", secret).prepare();
    let file = cluster.scratch().join("users.toml").to_str().unwrap().to_owned();
    let edit = |command: &str| {
        let environment = [("KVORUM_USERS_FILE", &*file), ("KVORUM_JWT_SECRET", secret)];
        let (code, text) = run_with(&Vec::from_iter(command.split(' ')), &environment, "password");
        assert_eq!(code, 0, "{text}");
        text.trim().to_owned()
    };
    edit("user add root --role admin");
    edit("role add app --prefix app/ --allow read,scan");
    edit("role add other --prefix other/ --allow scan");
    edit("user add ann --role app --role other");
    edit("user add bob --role app");
    cluster.node_mut(1).set("users_file", &file);
    cluster.node_mut(1).start();
    cluster.node_mut(1).await_whole();
    let with = |credentials| Options { credentials, ..options(cluster.nodes()) };
    let of = |user: &str| with(Credentials::Token(edit(&format!("token issue {user}"))));
    let bob = Credentials::Password { user: "bob".into(), password: "password".into() };

    assert_eq!(refusal(with(Credentials::None), Watch::prefix("")), "NOAUTH");
    assert_eq!(refusal(of("ann"), Watch::prefix("other/")), "NOPERM");
    assert_eq!(refusal(of("ann"), Watch::key("other/k")), "NOPERM");
    let mut names = Watching::open(of("ann"), Watch::prefix("other/").header_only()).unwrap();
    let mut ann = Watching::open(of("ann"), Watch::prefix("")).unwrap();
    let mut bob = Watching::open(with(bob), Watch::key("app/k")).unwrap();
    let root = Rpc::of(of("root"));
    for key in ["secret", "other/k", "app/k"] {
        root.put(key, "v").unwrap();
    }
    assert_eq!(names.lines(), ["other/k string"]);
    assert_eq!(ann.lines(), ["app/k=v"]);
    assert_eq!(bob.lines(), ["app/k=v"]);
    let state = Watch::prefix("").initial_state();
    assert_eq!(Watching::open(of("ann"), state).unwrap().lines(), ["app/k=v"]);

    edit("user remove bob");
    assert_eq!(bob.end(), "NOAUTH");
    let token = format!("Bearer {}", edit("token issue root"));
    let port = cluster.node(1).ports().http;
    let body = br#"{"roles": ["other"]}"#;
    let headers = [("Authorization", &*token), ("Content-Type", "application/json")];
    let revoked = http::request(port, "PUT", "/v1/users/ann/roles", &headers, body).unwrap();
    assert_eq!(revoked.status, 200, "{}", revoked.text());
    assert_eq!(ann.end(), "NOPERM");
    root.put("other/still", "v").unwrap();
    assert_eq!(names.lines(), ["other/still string"]);
}

/// The messages of a stream of server-sent events, as their fields.
fn event_stream(
    node: &Node,
    query: &str,
    last_id: &str,
) -> impl Iterator<Item = BTreeMap<String, String>> + use<> {
    let mut socket = TcpStream::connect(("127.0.0.1", node.ports().http)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    // HTTP/1.0 has no chunks.
    let head = format!("GET /v1/keyspaces/default/watch?{query} HTTP/1.0\r\nHost: localhost");
    write!(socket, "{head}\r\nLast-Event-ID: {last_id}\r\n\r\n").unwrap();
    let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
    let mut blocks = std::iter::from_fn(move || {
        let block = lines.by_ref().take_while(|line| !line.is_empty());
        let field = |line: String| line.split_once(": ").map(|(a, b)| (a.to_owned(), b.to_owned()));
        Some(BTreeMap::from_iter(block.filter_map(field))).filter(|fields| !fields.is_empty())
    });
    assert_eq!(blocks.next().unwrap()["content-type"], "text/event-stream");
    blocks
}

#[test]
fn sse_resumes_by_id_and_ends_at_shutdown() {
    let mut cluster = Plan::nodes(1).start();
    let data = |message: &BTreeMap<_, String>| message["data"].parse::<Value>().unwrap();
    let mut stream = event_stream(cluster.node(1), "prefix=k", "");
    assert_eq!(data(&stream.next().unwrap()), json!({"events": []}));
    let version = cluster.node(1).rpc().put("k\n\nid: x", [0xff]).unwrap().version.to_string();
    let put = json!({
        "kind": "put", "key": "k\n\nid: x", "version": version, "type": "string", "value_base64": "/w==",
    });
    assert_eq!(data(&stream.next().unwrap()), json!({"events": [put]}));

    cluster.node_mut(1).stop();
    let rest = Vec::from_iter(stream);
    let [.., last, error] = &rest[..] else { panic!("{rest:?}") };
    assert_eq!((&*error["event"], &data(error)["code"]), ("error", &json!("NOTSERVING")));
    assert!(!cluster.node(1).log().contains("cut off"));
    cluster.start_all();
    say(cluster.node(1), "SET k2 missed");
    let mut stream = event_stream(cluster.node(1), "prefix=k&initial_state", &last["id"]);
    assert_eq!(data(&stream.nth(1).unwrap())["events"][0]["value"], "missed");
}

#[test]
fn cli_prints_event_lines_until_pipe_closes() {
    let cluster = Plan::nodes(1).start();
    let node = cluster.node(1);
    let watch = |arguments: &[&str]| {
        let mut command = Command::new(kvorum());
        command.args(["watch", "--endpoint", &node.endpoint()]).args(arguments).env_clear();
        let mut process = Process::start(command.stdout(Stdio::piped()));
        (BufReader::new(process.take_stdout()).lines().map(Result::unwrap), process)
    };
    let version = node.rpc().put("k", "two\nlines\x1b").unwrap().version.to_string();
    let (mut text, process) = watch(&["--prefix", "k", "--initial-state"]);
    assert_eq!(text.next().unwrap(), "put\tk\ttwo\\nlines\\x1b");
    let (mut json, _process) = watch(&["k", "--initial-state", "--output", "json"]);
    assert_eq!(json.next().unwrap().parse::<Value>().unwrap()["value"], "two\nlines\x1b");
    say(node, "DEL k");
    assert_eq!(text.next().unwrap(), "delete\tk");
    drop(text);
    say(node, "SET k again");
    assert!(process.wait().success());
    // These writes may fall into an initial state, whose events have no cursor.
    let (json, _process) = watch(&["k", "--after-version", &version, "--output", "json"]);
    let documents = json.map(|line| line.parse::<Value>().unwrap());
    let last = documents.take(2).last().unwrap();
    let cursor = last["cursor"].as_str().map_or_else(|| panic!("{last}"), str::to_owned);
    say(node, "SET k missed");
    let (mut resumed, _process) = watch(&["k", "--cursor", &cursor]);
    assert_eq!(resumed.next().unwrap(), "put\tk\tmissed");
}

#[test]
fn event_source_gets_retry_while_node_not_serving() {
    let mut cluster = Plan::nodes(3).prepare();
    let node = cluster.node_mut(1);
    node.start();
    let path = "/v1/keyspaces/default/watch";
    assert_eq!(until("it listens", || http::get(node.ports().http, path).ok()).status, 503);
    let accept = [("Accept", "text/event-stream")];
    let answer = http::request(node.ports().http, "GET", path, &accept, b"").unwrap();
    assert_eq!((answer.status, answer.header("content-type")), (200, Some("text/event-stream")));
    let stream = answer.text();
    assert!(stream.starts_with("retry: 1000\nevent: error\ndata: {"), "{stream}");
    assert!(stream.contains("NOTSERVING") && stream.ends_with("}\n\n"), "{stream}");
}

#[test]
fn event_source_gets_no_status_at_connection_limit() {
    let plan = Plan::nodes(1).with("max_connections", "4");
    let cluster = plan.with("max_connections_per_address", "4").start();
    let port = cluster.node(1).ports().http;
    // An error that no retry helps keeps its status, which stops the browser.
    let accept = [("Accept", "text/event-stream")];
    let missing = http::request(port, "GET", "/v1/keyspaces/missing/watch", &accept, b"");
    assert_eq!(missing.unwrap().status, 404);
    let send = |accept: &str| {
        let head = "GET /v1/keyspaces/default/watch?initial_state HTTP/1.0\r\nHost: localhost";
        let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(format!("{head}\r\nAccept: {accept}\r\n\r\n").as_bytes()).unwrap();
        let mut status = String::new();
        BufReader::new(&socket).read_line(&mut status).unwrap();
        (socket, status)
    };
    let open_watch = || Some(send("*/*")).filter(|(_, status)| status.contains(" 200 "));
    let _watches = [(); 4].map(|()| until("a watch is open", open_watch));
    assert_eq!(send("text/event-stream").1, "");
    assert_eq!(send("*/*").1, "HTTP/1.1 503 Service Unavailable\r\n");
}
