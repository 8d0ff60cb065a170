//! Connections between two nodes, and the framing on its own.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::NodeId;
use kvorum_proto::kvorum::peer::v1::frame::Content;
use kvorum_shard::Class;
use tokio::io::{AsyncWriteExt, duplex};
use tokio::net::TcpListener;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::sleep;

use super::framed::{self, Error};
use super::stream::{QUEUED_BYTES, QueueFull};
use super::{Links, LocalNode, connect, listen};
use crate::clock::Clock;
use crate::guard::Guard;
use crate::inbox::{Arrival, Inbox};
use crate::incoming::Incoming;

struct Node {
    id: NodeId,
    links: Rc<Links>,
    inbox: Rc<Inbox>,
}

impl Node {
    fn new(number: u32) -> Node {
        let ids = [1, 2].map(|number| NodeId::new(number).unwrap());
        let id = NodeId::new(number).unwrap();
        let local = LocalNode {
            cluster: "test".to_owned(),
            me: id,
            process: 7,
            gateway: false,
            feature_levels: (1, 2),
        };
        let inbox = Rc::new(Inbox::default());
        let links = Links::new(local, Guard::Nothing, None, Clock::start(), Rc::clone(&inbox));
        links.open(&ids);
        links.introduced(NodeId::new(3 - number).unwrap(), 7, "peer");
        Node { id, links: Rc::new(links), inbox }
    }

    async fn listen(&self) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        spawn_local(listen(Incoming::new("peer", listener, 16, b""), Rc::clone(&self.links)));
        port
    }

    async fn frames(&self, count: usize) -> Vec<Bytes> {
        let mut frames = Vec::new();
        while frames.len() < count {
            self.inbox.filled().await;
            let mut arrivals = Vec::new();
            self.inbox.take(&mut arrivals);
            for arrival in arrivals {
                match arrival {
                    Arrival::Frame { body, .. } => frames.push(body),
                    Arrival::PeerUp { .. } => {}
                    _ => panic!("the connection was lost"),
                }
            }
        }
        frames
    }
}

fn bodies(lengths: &[usize]) -> Vec<Bytes> {
    lengths.iter().map(|len| (0..*len).map(|at| (at % 251) as u8).collect()).collect()
}

/// Connects two nodes and exchanges frames. Returns whether a small one was written without a task.
async fn exchange() -> bool {
    let one = Node::new(1);
    let two = Node::new(2);
    let port = two.listen().await;
    connect(&one.links, two.id, "127.0.0.1", port).await.unwrap();
    let sent = bodies(&[48, 8 << 20, 100, 20_000, 48]);
    for (from, to, class) in [(&one, &two, Class::Bulk), (&two, &one, Class::Data)] {
        for body in &sent {
            from.links.send(to.id, class, body.slice(..48), body.slice(48..));
        }
        assert!(to.frames(sent.len()).await == sent);
    }
    !one.links.send(two.id, Class::Data, Bytes::from_static(b"small"), Bytes::new())
}

#[tokio::test]
async fn frames_are_written_at_once_and_arrive_in_order() {
    assert!(LocalSet::new().run_until(exchange()).await);
}

#[tokio::test]
async fn refusal_reaches_dialler() {
    let refused = async {
        let one = Node::new(1);
        let two = Node::new(2);
        two.links.introduced(one.id, 8, "peer");
        connect(&one.links, two.id, "127.0.0.1", two.listen().await).await
    };
    let reason = LocalSet::new().run_until(refused).await.unwrap_err();
    assert_eq!(reason, "this process of node 1 has not sent a Hello");
}

#[tokio::test]
async fn messages_survive_short_writes() {
    let (near, far) = duplex(3);
    let (sender, mut writing) = framed::open(near, Clock::start());
    let (_, mut receiver) = framed::open(far, Clock::start());
    let mut sent: Vec<_> =
        bodies(&(0..40).collect::<Vec<_>>()).into_iter().map(Content::Body).collect();
    sent.push(Content::Datagram(Bytes::from_static(b"gossip")));
    sent.iter().for_each(|content| sender.send(content.clone()).unwrap());
    let receive = async {
        for content in sent {
            assert_eq!(receiver.message().await.unwrap(), content);
        }
    };
    writing.pause(receive).await;
    assert_eq!(sender.queued(), 0);
}

#[tokio::test]
async fn backlog_has_byte_limit() {
    let (near, _far) = duplex(64);
    let (sender, _receiver) = framed::open(near, Clock::start());
    sender.send(Content::Body(vec![0; QUEUED_BYTES + 64].into())).unwrap();
    assert_eq!(sender.send(Content::Body(Bytes::new())), Err(QueueFull));
}

#[tokio::test]
async fn bad_input_ends_stream() {
    let inputs: [(&[u8], _); 5] = [
        (b"", "it does not speak the framed protocol"),
        (b"KVRM\x02", "it does not speak the framed protocol"),
        (b"KVRM\x01\x01\0\0\x10\0", "it sent a malformed message"),
        (b"KVRM\x01\x09\0\0\0\0", "it sent a malformed message"),
        (b"KVRM\x01\x01\x09\0\0\0half", "it closed the stream"),
    ];
    for (input, reason) in inputs {
        let (near, mut far) = duplex(64);
        far.write_all(input).await.unwrap();
        drop(far);
        let (_, mut receiver) = framed::open(near, Clock::start());
        assert_eq!(receiver.message().await.unwrap_err().to_string(), reason);
    }
}

#[tokio::test]
async fn only_silent_peer_times_out() {
    let (near, far) = duplex(1024);
    let (_, mut receiver) = framed::open(near, Clock::start());
    let (sender, mut paused) = framed::open(far, Clock::start());
    receiver.establish(Class::Data);
    paused.establish(Class::Data);
    // The peer reads nothing for longer than the timeout, but keeps the stream alive.
    let peer = async {
        paused.pause(sleep(Duration::from_secs(4))).await;
        sender.send(Content::Body(Bytes::new())).unwrap();
    };
    let (message, ()) = tokio::join!(receiver.message(), peer);
    assert_eq!(message.unwrap(), Content::Body(Bytes::new()));
    assert!(matches!(receiver.message().await, Err(Error::Silent)));
}
