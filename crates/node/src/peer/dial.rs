//! The dialling side of the streams between nodes.

use std::rc::Rc;

use kvorum_core::NodeId;
use kvorum_proto::kvorum::peer::v1::frame::Content;
use kvorum_shard::Class;

use super::handshake::Handshake;
use super::link::Links;
use super::stream::{HANDSHAKE_TIMEOUT, Stream, Streams};
use super::{channel, framed};
use crate::cuts::Dialled;

/// An attempt to open both streams to a peer.
#[derive(Clone, Copy)]
struct Dial<'a> {
    links: &'a Rc<Links>,
    peer: NodeId,
    host: &'a str,
    port: u16,
    /// Joins the two streams.
    connection: u64,
}

/// Opens both streams to a peer and installs the connection.
///
/// # Errors
/// What went wrong, in words for the log.
pub(crate) async fn connect(
    links: &Rc<Links>,
    peer: NodeId,
    host: &str,
    port: u16,
) -> Result<(), String> {
    let connection = crate::random::random()?;
    Dial { links, peer, host, port, connection }.connect().await
}

impl Dial<'_> {
    async fn connect(self) -> Result<(), String> {
        let Dial { links, peer, .. } = self;
        let both = async { tokio::try_join!(self.open(Class::Data), self.open(Class::Bulk)) };
        let both = tokio::time::timeout(HANDSHAKE_TIMEOUT, both).await;
        let ((heard, data), (bulk_heard, bulk)) =
            both.map_err(|_| format!("node {peer} did not answer in time"))??;
        if heard.process != bulk_heard.process {
            return Err(format!("two processes answer as node {peer}"));
        }
        for stream in [&data, &bulk] {
            links.admit(&heard, &stream.proof)?;
        }
        links.install(&heard, Streams { data, bulk });
        Ok(())
    }

    async fn open(self, class: Class) -> Result<(Handshake, Stream), String> {
        let Dial { links, peer, connection, .. } = self;
        let hello = Content::Handshake(links.node().speak(peer, class, connection));
        let (stream, first) = self.exchange_handshakes(hello).await?;
        let said = match first {
            Content::Handshake(said) => said,
            Content::Refusal(reason) => return Err(reason),
            _ => return Err(format!("node {peer} did not answer with a handshake")),
        };
        let heard = links.node().check(&said)?;
        if heard.from != peer || heard.class != class || heard.connection != connection {
            return Err(format!("node {} answered instead of node {peer}", heard.from));
        }
        Ok((heard, stream))
    }

    async fn exchange_handshakes(self, hello: Content) -> Result<(Stream, Content), String> {
        let gate = self.links.gate(self.peer);
        if let Some(gate) = gate.clone() {
            gate.pass().await;
        }
        let address = channel::authority(self.host, self.port);
        let dialled = self.links.guard().dial(&address).await;
        let (socket, proof) = dialled.map_err(|error| channel::describe(&error))?;
        let (sender, mut receiver) = framed::open(Dialled::new(socket, gate), self.links.clock());
        sender.send(hello).map_err(|error| error.to_string())?;
        let first = receiver.message().await.map_err(|error| error.to_string())?;
        Ok((Stream { receiver, sender, proof }, first))
    }
}
