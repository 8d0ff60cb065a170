//! The life of a pub/sub subscription over HTTP.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Instant;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Node, PATIENCE, Plan, until};

use super::{Server, as_root, authorization, log_in, require_login, say};

fn send_request(node: &Node, user: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", node.ports().http)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let login = authorization(user);
    write!(stream, "GET /v1/subscribe?channel=cart:c HTTP/1.0\r\nauthorization: {login}\r\n\r\n")
        .unwrap();
    stream
}

/// The lines of the response to a subscription.
fn request(node: &Node, user: &str) -> impl Iterator<Item = String> + use<> {
    // Heartbeats would otherwise keep a failing test waiting forever.
    BufReader::new(send_request(node, user)).lines().take(100).map(Result::unwrap)
}

fn refusal(node: &Node, user: &str) -> String {
    let mut lines = request(node, user);
    assert_ne!(lines.next().unwrap(), "HTTP/1.0 200 OK");
    lines.collect()
}

/// The data of the events that follow the confirmation.
fn subscribe(node: &Node, user: &str) -> impl Iterator<Item = String> + use<> {
    let lines = request(node, user);
    let mut events = lines.filter_map(|line| line.strip_prefix("data: ").map(str::to_owned));
    assert_eq!(events.next().unwrap(), r#"["subscribe","cart:c",{"integer":"1"}]"#);
    events
}

#[test]
#[ignore = "slow"]
fn revocation_ends_only_its_users_subscription() {
    let mut server = Server::start();
    let node = server.node();
    let revoked = subscribe(node, "shop");
    let mut kept = subscribe(node, "reader");
    assert!(as_root(node, "PUT", "/v1/users/shop/roles", r#"{"roles":["txn"]}"#).status < 300);
    say(&mut log_in(node, "root"), "PUBLISH cart:c late");
    assert_eq!(kept.next().unwrap(), r#"["message","cart:c","late"]"#);
    let events = Vec::from_iter(revoked);
    assert!(
        matches!(&events[..], [only] if only.contains("permissions have changed")),
        "{events:?}"
    );
    server.cluster.node_mut(1).stop();
    assert!(kept.next().unwrap().contains("stopping"));
}

#[test]
fn subscriptions_are_limited_and_released() {
    let server = Server::start();
    let node = server.node();
    let mut open = Vec::from_iter((0..32).map(|_| subscribe(node, "reader")));
    assert!(refusal(node, "reader").contains("this user has 32 HTTP subscriptions"));
    open.extend((0..32).map(|_| subscribe(node, "shop")));
    assert_eq!(as_root(node, "GET", "/v1/subscribe?channel=c", "").json()["code"], "OVERLOAD");
    for query in ["", "channel=a&pattern=b", "channel=a&channel=b", "topic=a"] {
        assert_eq!(as_root(node, "GET", &format!("/v1/subscribe?{query}"), "").status, 400);
    }
    let publish = r#"{"command":["PUBLISH","cart:c","m"]}"#;
    assert_eq!(
        as_root(node, "POST", "/v1/keyspaces/default/command", publish).json()["reply"]["integer"],
        "64"
    );
    drop(open);
    let mut client = log_in(node, "root");
    until("all have ended", || {
        (say(&mut client, "PUBLISH cart:c m") == Answer::Integer(0)).then_some(())
    });
    drop(subscribe(node, "reader"));
}

#[test]
fn subscriptions_count_against_the_connection_quota() {
    let mut cluster = Plan::nodes(1).prepare();
    require_login(&mut cluster);
    let path = cluster.scratch().join("limited-users.toml");
    let users = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, users.replace("users.shop = {", "users.shop = { connections = 2,"))
        .unwrap();
    let node = cluster.node_mut(1);
    node.start();
    node.await_whole();
    let _connection = log_in(node, "shop");
    let subscription = subscribe(node, "shop");
    assert!(refusal(node, "shop").contains("quota for connections"));
    let logs_in = || node.resp().say(&["AUTH", "shop", "password"]).is_ok();
    assert!(!logs_in());
    drop(subscription);
    until("the quota is released", || logs_in().then_some(()));
}

#[test]
#[ignore = "slow"]
fn stalled_subscribers_share_the_client_buffer_limit() {
    let mut cluster = Plan::nodes(1).prepare();
    let node = cluster.node_mut(1);
    node.set("client_buffer_limit", "32MiB");
    node.start();
    node.await_whole();
    // Each backlog alone stays below both that limit and the mailbox's.
    let stalled = Vec::from_iter((0..8).map(|_| subscribe(node, "reader")));
    let mut reading = subscribe(node, "reader");
    let mut client = node.resp();
    let message = "x".repeat(750_000);
    for _ in 0..24 {
        assert_eq!(client.say(&["PUBLISH", "cart:c", &message]).error(), None);
        assert!(reading.next().unwrap().contains(&message));
    }
    // The stall timeout does not raise this counter.
    until("most are evicted", || {
        (node.metric("kvorum_pubsub_slow_subscribers_total") >= 4.0).then_some(())
    });
    let error = stalled
        .into_iter()
        .flat_map(|events| events.take(24))
        .find(|event| !event.contains(&message));
    assert!(error.unwrap().contains("fell behind"));
}

#[test]
fn long_message_reaches_a_reading_subscriber_beyond_the_buffer_limit() {
    let mut cluster = Plan::nodes(1).prepare();
    let node = cluster.node_mut(1);
    node.set("client_buffer_limit", "1MiB");
    node.set("max_value", "2MiB");
    node.start();
    node.await_whole();
    let mut reading = subscribe(node, "reader");
    let message = "x".repeat(1_500_000);
    // The long message arrives while the short one is still on its way to the client.
    let script =
        "redis.call('PUBLISH', 'cart:c', 'short') redis.call('PUBLISH', 'cart:c', ARGV[1])";
    for _ in 0..5 {
        assert_eq!(node.resp().say(&["EVAL", script, "0", &message]).error(), None);
        for expected in ["short", &message] {
            let event = reading.next().unwrap();
            assert!(event.contains(expected), "{event:.300}");
        }
    }
}

/// The connection of a subscriber that has read nothing until the node unsubscribed it.
fn stall_until_unsubscribed(node: &Node) -> TcpStream {
    let stalled = send_request(node, "reader");
    let mut client = log_in(node, "root");
    until("it has subscribed", || {
        (say(&mut client, "PUBLISH cart:c m") == Answer::Integer(1)).then_some(())
    });
    // A subscription can receive messages before it is confirmed and listed.
    until("it is listed", || {
        let listed = say(&mut client, "CLIENT LIST TYPE pubsub");
        (!listed.value().unwrap().is_empty()).then_some(())
    });
    until("it is unsubscribed", || {
        let listed = say(&mut client, "CLIENT LIST TYPE pubsub");
        let listed = String::from_utf8_lossy(listed.value().unwrap());
        // A backlog would be sent as one long frame, whose own timeout aborts the response.
        if listed.contains(" omem=0 ") {
            assert_eq!(client.say(&["PUBLISH", "cart:c", &"x".repeat(50_000)]).error(), None);
        }
        listed.is_empty().then_some(())
    });
    assert!(node.metric("kvorum_pubsub_slow_subscribers_total") < 1.0);
    stalled
}

#[test]
#[ignore = "slow"]
fn stalled_subscriber_gets_an_error_when_it_resumes() {
    let server = Server::start();
    let stalled = stall_until_unsubscribed(server.node());
    let resumed = Instant::now();
    let mut response = String::new();
    for line in BufReader::new(stalled).lines() {
        // Heartbeats keep the read timeout from ending a failing test.
        assert!(resumed.elapsed() < PATIENCE, "the response does not end");
        response.push_str(&line.unwrap());
        response.push('\n');
    }
    let last = response.trim_end().lines().next_back().unwrap();
    assert!(last.contains("fell behind"), "after {} bytes: {last:.300}", response.len());
}

#[test]
#[ignore = "slow"]
fn stalled_subscriber_is_disconnected() {
    let server = Server::start();
    let mut stalled = stall_until_unsubscribed(server.node());
    // Reading would end the stall, whereas a write only fails once the node has closed the socket.
    until("it is disconnected", || stalled.write_all(b"\r\n").err());
}
