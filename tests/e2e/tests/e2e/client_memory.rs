//! A thousand clients hold as much as they can, and a node in a container of 512 MiB counts it and lives.

use std::convert::Infallible;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use hyper::Request;
use hyper::body::{Body, Bytes, Frame};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kvorum_e2e::resp::Answer;
use kvorum_e2e::{MemoryGroup, Node, Plan, until};
use kvorum_proto::kvorum::v1;
use prost::Message;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::timeout;

const CLIENTS: usize = 1000;
const CONTAINER_BYTES: u64 = 512 << 20;
/// An eighth is the default of `client_buffer_limit`. The node closes stalled connections at twice that.
const BUFFER_BYTES: u64 = 2 * (CONTAINER_BYTES / 8) + (16 << 20);
/// Unfinished requests get a quarter of `request_memory`, which is a third.
const UNFINISHED_BYTES: u64 = CONTAINER_BYTES / 3 / 4 + (1 << 20);
/// For each connection's own state, its share of the tracking table, and freed memory that the allocator keeps.
const UNCOUNTED_BYTES: u64 = CLIENTS as u64 * (192 << 10);
const VALUE_BYTES: usize = 900_000;

/// Runs clients against a node with the defaults of the container, and keeps what they return open.
fn survives<T>(clients: impl FnOnce(&Node) -> T) {
    survives_with(0, clients);
}

/// The same for clients whose writes make the node hold so many bytes more.
fn survives_with<T>(written_bytes: u64, clients: impl FnOnce(&Node) -> T) {
    let Some(group) = MemoryGroup::new() else {
        eprintln!("skipped: this process may not make a memory cgroup");
        return;
    };
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    group.cap(CONTAINER_BYTES);
    let mut cluster = Plan::nodes(1).full_segments().on_disk().prepare();
    let node = cluster.node_mut(1);
    node.start_with(&group.lead().each_ref().map(String::as_str));
    node.start();
    node.await_whole();
    let mut bystander = node.resp();
    assert!(bystander.call(&[b"SET", b"page", &vec![b'x'; VALUE_BYTES]]).unwrap().is_ok());
    let before = node.process().allocated_memory();
    let held = clients(node);
    // Sleep, because nothing tells when the node has read all that it is willing to.
    thread::sleep(Duration::from_secs(3));
    node.assert_running();
    until("a small write succeeds", || bystander.say(&["SET", "small", "v"]).is_ok().then_some(()));
    let grown = node.process().allocated_memory().saturating_sub(before);
    let [buffers, requests] = counted(node);
    let counts =
        format!("grown by {grown} bytes, with {buffers} in buffers and {requests} in requests");
    assert!(buffers <= BUFFER_BYTES && requests <= UNFINISHED_BYTES, "{counts}");
    assert!(buffers + requests >= UNFINISHED_BYTES / 4, "the clients hold too little: {counts}");
    assert!(grown <= buffers + requests + UNCOUNTED_BYTES + written_bytes, "{counts}");
    drop(held);
    until("nothing is counted any more", || {
        (counted(node).iter().sum::<u64>() < 1 << 20).then_some(())
    });
    until("the memory is free again", || {
        bystander.call(&[b"SET", b"page", &vec![b'y'; VALUE_BYTES]]).unwrap().is_ok().then_some(())
    });
}

/// The bytes that count against `client_buffer_limit` and `request_memory`.
fn counted(node: &Node) -> [u64; 2] {
    ["kvorum_client_buffer_bytes", "kvorum_request_memory_bytes"]
        .map(|name| node.metric(name) as u64)
}

fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    bytes
}

/// A command with `count` keys of `len` bytes, which no other client has.
fn with_keys(name: &str, client: usize, count: usize, len: usize, last: &[&[u8]]) -> Vec<u8> {
    let padding = "k".repeat(len - 10);
    let keys: Vec<String> = (0..count).map(|n| format!("{client:04}:{n:05}{padding}")).collect();
    let words = [name.as_bytes()].into_iter().chain(keys.iter().map(String::as_bytes));
    command(&words.chain(last.iter().copied()).collect::<Vec<_>>())
}

/// Clients that send what the node takes of their bytes, and read nothing.
fn senders(port: u16, bytes: impl Fn(usize) -> Vec<u8>) -> Vec<TcpStream> {
    some_senders(CLIENTS, port, bytes)
}

fn some_senders(clients: usize, port: u16, bytes: impl Fn(usize) -> Vec<u8>) -> Vec<TcpStream> {
    let send = |client| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_write_timeout(Some(Duration::from_millis(50))).unwrap();
        // It may be slowed down or refused.
        let _ = stream.write_all(&bytes(client));
        stream
    };
    (0..clients).map(send).collect()
}

/// A request body of one frame, which may never end.
struct Upload {
    data: Option<Bytes>,
    ends: bool,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.data.take() {
            None if !self.ends => Poll::Pending,
            data => Poll::Ready(data.map(|data| Ok(Frame::data(data)))),
        }
    }
}

/// gRPC clients with four calls each, which read nothing. Without `ends`, the last byte of each message
/// is never sent.
fn callers<M: Message>(
    clients: usize,
    node: &Node,
    method: &str,
    message: impl Fn(usize) -> M,
    ends: bool,
) -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let port = node.ports().grpc;
    let uri = format!("http://127.0.0.1:{port}/kvorum.v1.Kv/{method}");
    runtime.block_on(async {
        let mut calls = JoinSet::new();
        for client in 0..clients {
            let message = message(client).encode_to_vec();
            let len = u32::try_from(message.len()).unwrap().to_be_bytes();
            let data = Bytes::from(
                [&[0][..], &len, &message[..message.len() - usize::from(!ends)]].concat(),
            );
            let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.initial_stream_window_size(1024);
            let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            for _ in 0..4 {
                let request = Request::post(&uri).header("content-type", "application/grpc");
                calls.spawn(sender.send_request(
                    request.body(Upload { data: Some(data.clone()), ends }).unwrap(),
                ));
            }
        }
        let mut responses = Vec::new();
        while let Ok(Some(response)) = timeout(Duration::from_secs(3), calls.join_next()).await {
            responses.push(response.unwrap().unwrap());
        }
        assert!(responses.iter().all(|response| response.status() == 200));
        tokio::spawn(async move {
            let _open = (calls, responses);
            std::future::pending::<()>().await;
        });
    });
    runtime
}

#[test]
#[ignore = "slow"]
fn uploads() {
    let mut set = command(&[b"SET", b"page", &vec![b'x'; VALUE_BYTES]]);
    set.truncate(VALUE_BYTES);
    survives(|node| senders(node.ports().resp, |_| set.clone()));
}

#[test]
#[ignore = "slow"]
fn open_transactions() {
    let sets = command(&[b"SET", b"page", &vec![b'x'; 100_000]]).repeat(15);
    survives(|node| senders(node.ports().resp, |_| [&b"MULTI\r\n"[..], &sets].concat()));
}

#[test]
#[ignore = "slow"]
fn blocked_commands() {
    survives(|node| {
        senders(node.ports().resp, |client| with_keys("BLPOP", client, 450, 4000, &[b"0"]))
    });
}

#[test]
#[ignore = "slow"]
fn pipelines_behind_blocked_commands() {
    let pipeline = [&b"BLPOP queue 0\r\n"[..], &b"GET small\r\n".repeat(90_000)].concat();
    survives(|node| senders(node.ports().resp, |_| pipeline.clone()));
}

#[test]
#[ignore = "slow"]
fn watched_keys() {
    survives(|node| {
        senders(node.ports().resp, |client| with_keys("WATCH", client, 250, 4000, &[]))
    });
}

#[test]
#[ignore = "slow"]
fn tracked_keys() {
    let tracking = b"HELLO 3\r\nCLIENT TRACKING ON\r\n";
    survives(|node| {
        senders(node.ports().resp, |client| {
            // The sockets may take all invalidations, and the table is in neither gauge.
            let unfinished = with_keys("MGET", client, 50, 1000, &[]);
            let keys = with_keys("MGET", client, 1000, 1000, &[]);
            [&tracking[..], &keys, &unfinished[..unfinished.len() - 1]].concat()
        })
    });
}

#[test]
#[ignore = "slow"]
fn unread_replies() {
    survives(|node| senders(node.ports().resp, |_| b"GET page\r\n".repeat(20)));
}

/// A node that was not scheduled for a moment finds the requests of all clients at once.
fn burst_of_unread_replies(request: &str, written_bytes: u64) {
    survives_with(written_bytes, |node| {
        assert_eq!(
            node.resp().call(&[b"RPUSH", b"list", &vec![b'x'; VALUE_BYTES]]).unwrap().error(),
            None
        );
        let mut clients = senders(node.ports().resp, |_| b"GET small\r\n".to_vec());
        for client in &mut clients {
            client.read_exact(&mut [0; 5]).unwrap();
        }
        let before = node.process().memory();
        node.freeze();
        for client in &mut clients {
            client.write_all(format!("{request}\r\n").repeat(20).as_bytes()).unwrap();
        }
        node.thaw();
        until("the buffers are overdrawn", || {
            (counted(node)[0] > BUFFER_BYTES * 3 / 4).then_some(())
        });
        // Sleep, because the peak comes only after the first clients have stalled.
        thread::sleep(Duration::from_secs(3));
        let peak = node.process().peak_memory() - before;
        eprintln!("{request}: the peak was {} MiB", peak >> 20);
        let most = BUFFER_BYTES + UNCOUNTED_BYTES * 2 / 3 + written_bytes;
        assert!(peak <= most, "grown by {peak} bytes");
        clients
    });
}

#[test]
#[ignore = "slow"]
fn burst_of_unread_strings() {
    burst_of_unread_replies("GET page", 0);
}

#[test]
#[ignore = "slow"]
fn burst_of_unread_collections() {
    burst_of_unread_replies("LRANGE list 0 -1", 0);
}

#[test]
#[ignore = "slow"]
fn burst_of_unread_replies_to_writes() {
    // The leader keeps replies for retries, and the pending ones are in the router and in the log.
    let written_bytes = (64 << 20) + 2 * (CONTAINER_BYTES / 3 / 8);
    let script = r#"EVAL "redis.call('INCR', 'n') return redis.call('GET', 'page')" 0"#;
    for request in ["GETEX page PERSIST", script] {
        burst_of_unread_replies(request, written_bytes);
    }
}

#[test]
#[ignore = "slow"]
fn slow_readers_of_large_values_wait_instead_of_failing() {
    let cluster = Plan::nodes(1).with("client_buffer_limit", "16MiB").start();
    let node = cluster.node(1);
    assert!(node.resp().call(&[b"SET", b"page", &vec![b'x'; VALUE_BYTES]]).unwrap().is_ok());
    let header = format!("${VALUE_BYTES}\r\n");
    thread::scope(|scope| {
        for mut client in some_senders(100, node.ports().resp, |_| b"GET page\r\n".repeat(12)) {
            let header = header.as_bytes();
            scope.spawn(move || {
                let mut reply = vec![0; header.len() + VALUE_BYTES + 2];
                for _ in 0..12 {
                    for (number, part) in reply.chunks_mut(100_000).enumerate() {
                        client.read_exact(part).unwrap();
                        assert!(
                            number > 0 || part.starts_with(header),
                            "{}",
                            part[..99].escape_ascii()
                        );
                        // Sleep, because these clients are slow.
                        thread::sleep(Duration::from_millis(20));
                    }
                }
            });
        }
    });
}

#[test]
#[ignore = "slow"]
fn unread_messages() {
    survives(|node| {
        let mut subscribers =
            senders(node.ports().resp, |client| format!("SUBSCRIBE c{client}\r\n").into_bytes());
        for subscriber in &mut subscribers {
            subscriber.read_exact(&mut [0; 20]).unwrap();
        }
        let mut publisher = node.resp();
        let message = vec![b'm'; 500_000];
        for client in (0..12).flat_map(|_| 0..CLIENTS) {
            let answer = publisher.call(&[b"PUBLISH", format!("c{client}").as_bytes(), &message]);
            assert!(matches!(answer, Ok(Answer::Integer(_))), "{answer:?}");
        }
        subscribers
    });
}

#[test]
#[ignore = "slow"]
fn unread_rest_responses() {
    let get = b"GET /v1/keyspaces/default/keys/page HTTP/1.1\r\nhost: localhost\r\n\r\n";
    survives(|node| senders(node.ports().http, |_| get.repeat(10)));
}

#[test]
#[ignore = "slow"]
fn grpc_uploads() {
    let put = |_| v1::PutRequest {
        key: "page".into(),
        value: vec![b'x'; VALUE_BYTES / 4].into(),
        ..Default::default()
    };
    survives(|node| callers(CLIENTS, node, "Put", put, false));
}

#[test]
#[ignore = "slow"]
fn unread_grpc_responses() {
    survives(|node| {
        callers(
            CLIENTS,
            node,
            "Get",
            |_| v1::GetRequest { key: "page".into(), ..Default::default() },
            true,
        )
    });
}

#[test]
#[ignore = "slow"]
fn unread_watches() {
    survives(|node| {
        let watch = |_| v1::WatchRequest { key: "event".into(), ..Default::default() };
        let watchers = callers(CLIENTS, node, "Watch", watch, true);
        let mut writer = node.resp();
        for _ in 0..10 {
            assert!(writer.call(&[b"SET", b"event", &vec![b'e'; 200_000]]).unwrap().is_ok());
        }
        watchers
    });
}

/// Each kind has its own budget, and the budgets must fit into the container together.
#[test]
#[ignore = "slow"]
fn all_kinds_at_once() {
    const EACH: usize = CLIENTS / 8;
    survives(|node| {
        let redis = |bytes: &dyn Fn(usize) -> Vec<u8>| some_senders(EACH, node.ports().resp, bytes);
        let watch = |_| v1::WatchRequest { key: "event".into(), ..Default::default() };
        let watchers = callers(EACH, node, "Watch", watch, true);
        let subscribers = redis(&|client| format!("SUBSCRIBE c{client}\r\n").into_bytes());
        let tracking = b"HELLO 3\r\nCLIENT TRACKING ON\r\n";
        let trackers =
            redis(&|client| [&tracking[..], &with_keys("MGET", client, 1000, 1000, &[])].concat());
        let mut writer = node.resp();
        for _ in 0..10 {
            assert!(writer.call(&[b"SET", b"event", &vec![b'e'; 200_000]]).unwrap().is_ok());
        }
        let message = vec![b'm'; 500_000];
        for client in (0..12).flat_map(|_| 0..EACH) {
            let answer = writer.call(&[b"PUBLISH", format!("c{client}").as_bytes(), &message]);
            assert!(matches!(answer, Ok(Answer::Integer(_))), "{answer:?}");
        }
        let blocked = redis(&|client| with_keys("BLPOP", client, 450, 4000, &[b"0"]));
        let watching = redis(&|client| with_keys("WATCH", client, 250, 4000, &[]));
        let sets = command(&[b"SET", b"page", &vec![b'x'; 100_000]]).repeat(15);
        let transactions = redis(&|_| [&b"MULTI\r\n"[..], &sets].concat());
        let set = command(&[b"SET", b"page", &vec![b'x'; VALUE_BYTES]]);
        let uploads = redis(&|_| set[..VALUE_BYTES].to_vec());
        let put = |_| v1::PutRequest {
            key: "page".into(),
            value: vec![b'x'; VALUE_BYTES / 4].into(),
            ..Default::default()
        };
        let streams = callers(EACH, node, "Put", put, false);
        ([subscribers, trackers, blocked, watching, transactions, uploads], [watchers, streams])
    });
}

#[test]
#[ignore = "slow"]
fn unread_small_grpc_responses_make_room_for_other_clients() {
    let cluster = Plan::nodes(1).with("client_buffer_limit", "16MiB").start();
    let reader = cluster.node(1).rpc();
    reader.put("page", vec![b'x'; 10_000]).unwrap();
    let get = |_| v1::GetRequest { key: "page".into(), ..Default::default() };
    let _stalled = callers(CLIENTS, cluster.node(1), "Get", get, true);
    assert_eq!(reader.get("page").unwrap_err().code(), "OVERLOAD");
    until("the stalled connections are closed", || reader.get("page").ok());
}

#[test]
fn long_read_beyond_the_tracking_table_gets_one_invalidation() {
    let cluster = Plan::nodes(1).start();
    let mut reader = cluster.node(1).resp();
    let mut listener = cluster.node(1).resp();
    let Answer::Integer(id) = listener.say(&["CLIENT", "ID"]) else { panic!("no id") };
    listener.say(&["SUBSCRIBE", "__redis__:invalidate"]);
    assert!(reader.say(&["CONFIG", "SET", "tracking-table-max-keys", "1"]).is_ok());
    assert!(reader.say(&["CLIENT", "TRACKING", "ON", "REDIRECT", &id.to_string()]).is_ok());
    reader.say(&["GET", "first"]);
    let keys = Vec::from_iter((0..100).map(|number| format!("{number:01000}")));
    reader.say(&Vec::from_iter(["MGET"].into_iter().chain(keys.iter().map(String::as_str))));
    // The second is for a client that has stored the reply after it handled the first.
    for _ in 0..2 {
        let Answer::Array(message) = listener.receive().unwrap() else { panic!("no message") };
        assert_eq!(message.last(), Some(&Answer::Null));
    }
}

#[test]
#[ignore = "slow"]
fn function_that_runs_out_of_memory_changes_its_variables_once() {
    let cluster = Plan::nodes(1).full_segments().with("request_memory", "512MiB").start();
    let client = &mut cluster.node(1).resp();
    let library = "#!lua name=ids\nlocal n = 0 redis.register_function('id', function(_, args) n = n + 1 \
        local t = {} for i = 1, args[1] do t[i] = string.rep('x', 1000000) .. i end return n end)";
    assert_eq!(client.say(&["FUNCTION", "LOAD", library]).error(), None);
    let set = command(&[b"SET", b"page", &vec![b'x'; 30_000_000]]);
    let upload = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", cluster.node(1).ports().resp)).unwrap();
        stream.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
        let _ = stream.write_all(&set[..set.len() - 3]);
        stream
    };
    let uploads = Vec::from_iter((0..17).map(upload));
    let failed = client.say(&["FCALL", "id", "0", "80"]);
    assert!(failed.error().is_some_and(|error| error.contains("interrupted")), "{failed:?}");
    drop(uploads);
    assert_eq!(client.say(&["FCALL", "id", "0", "0"]), Answer::Integer(2));
}
