//! The listening side of the streams between nodes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvorum_core::{Mono, NodeId};
use kvorum_proto::kvorum::peer::v1::frame::Content;
use kvorum_shard::Class;
use tokio::task::spawn_local;
use tokio::time::{interval, timeout};
use tonic::transport::server::Connected;

use super::framed;
use super::handshake::Handshake;
use super::link::Links;
use super::stream::{HANDSHAKE_TIMEOUT, Stream, Streams};
use crate::incoming::{Connection, Incoming};

/// How long the first stream of a connection waits for the second.
const PAIR_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the peer port until the shard thread ends.
pub(crate) async fn listen(mut incoming: Incoming, links: Rc<Links>) {
    let acceptor = Rc::new(Acceptor { links, unpaired: RefCell::default() });
    let mut sweep = interval(PAIR_TIMEOUT);
    loop {
        let acceptor = Rc::clone(&acceptor);
        tokio::select! {
            (connection, _) = incoming.accept() => {
                spawn_local(async move { acceptor.accept(connection).await });
            }
            _ = sweep.tick() => acceptor.close_unpaired(),
        }
    }
}

struct Acceptor {
    links: Rc<Links>,
    /// Streams that have completed their handshake and wait for the other one of their pair.
    unpaired: RefCell<BTreeMap<(NodeId, u64), Unpaired>>,
}

struct Unpaired {
    class: Class,
    stream: Stream,
    since: Mono,
}

impl Acceptor {
    async fn accept(&self, connection: Connection) {
        let proof = connection.connect_info().proof;
        let (sender, mut receiver) = framed::open(connection, self.links.clock());
        match timeout(HANDSHAKE_TIMEOUT, receiver.message()).await {
            Ok(Ok(first)) => self.welcome(Stream { receiver, sender, proof }, first),
            // Port scanners and health checks get here.
            Ok(Err(error)) => tracing::debug!("a connection to the peer port ended: {error}"),
            Err(_) => tracing::debug!("a connection to the peer port sent no handshake"),
        }
    }

    /// Checks the handshake of a stream, and completes its connection if it is the second one.
    fn welcome(&self, stream: Stream, first: Content) {
        let Content::Handshake(said) = first else {
            return log_refusal("the first frame is not a handshake");
        };
        let links = &self.links;
        let admitted = links.node().check(&said).and_then(|heard| {
            links.admit(&heard, &stream.proof)?;
            Ok(heard)
        });
        let heard = match admitted {
            Ok(heard) => heard,
            Err(reason) => {
                log_refusal(&reason);
                // The other side may be gone already.
                let _ = stream.sender.send(Content::Refusal(reason));
                return;
            }
        };
        let Some(streams) = self.pair(heard, stream) else { return };
        for (class, stream) in [(Class::Data, &streams.data), (Class::Bulk, &streams.bulk)] {
            let answer = links.node().speak(heard.from, class, heard.connection);
            if let Err(error) = stream.sender.send(Content::Handshake(answer)) {
                return log_refusal(&error.to_string());
            }
        }
        links.install(&heard, streams);
    }

    fn close_unpaired(&self) {
        let now = self.links.mono();
        self.unpaired.borrow_mut().retain(|_, one| now.since(one.since) < PAIR_TIMEOUT);
    }

    fn pair(&self, heard: Handshake, stream: Stream) -> Option<Streams> {
        let now = self.links.mono();
        let mut unpaired = self.unpaired.borrow_mut();
        let key = (heard.from, heard.connection);
        let Some(other) = unpaired.remove(&key).filter(|other| other.class != heard.class) else {
            unpaired.insert(key, Unpaired { class: heard.class, stream, since: now });
            return None;
        };
        Some(match heard.class {
            Class::Data => Streams { data: stream, bulk: other.stream },
            Class::Bulk => Streams { data: other.stream, bulk: stream },
        })
    }
}

fn log_refusal(reason: &str) {
    tracing::warn!("[GOSSIP] a stream was refused: {reason}");
}
