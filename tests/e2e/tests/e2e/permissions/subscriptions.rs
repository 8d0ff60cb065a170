//! The life of a pub/sub subscription over HTTP.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Node, PATIENCE, until};

use super::{Server, as_root, authorization, log_in, say};

/// The data of the events that follow the confirmation.
fn subscribe(node: &Node, user: &str) -> impl Iterator<Item = String> + use<> {
    let mut stream = TcpStream::connect(("127.0.0.1", node.ports().http)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let login = authorization(user);
    write!(stream, "GET /v1/subscribe?channel=cart:c HTTP/1.0\r\nauthorization: {login}\r\n\r\n")
        .unwrap();
    // Heartbeats would otherwise keep a failing test waiting forever.
    let lines = BufReader::new(stream).lines().take(100);
    let mut events =
        lines.filter_map(|line| line.unwrap().strip_prefix("data: ").map(str::to_owned));
    assert_eq!(events.next().unwrap(), r#"["subscribe","cart:c",{"integer":"1"}]"#);
    events
}

#[test]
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
    let open = Vec::from_iter((0..64).map(|_| subscribe(node, "reader")));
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
fn stalled_subscriber_is_dropped_before_the_mailbox_limit() {
    let server = Server::start();
    let stalled = subscribe(server.node(), "reader");
    let mut client = log_in(server.node(), "root");
    let message = "x".repeat(500_000);
    for _ in 0..60 {
        assert_eq!(client.say(&["PUBLISH", "cart:c", &message]).error(), None);
    }
    until("it is dropped", || {
        (say(&mut client, "PUBSUB CHANNELS") == Answer::Array(Vec::new())).then_some(())
    });
    assert!(stalled.last().unwrap().contains("fell behind"));
}
