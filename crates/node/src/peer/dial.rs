//! The dialling side of the streams between nodes.

use std::rc::Rc;

use kvorum_core::NodeId;
use kvorum_proto::kvorum::peer::v1::frame::Content;
use kvorum_shard::Class;

use super::handshake::Handshake;
use super::link::Links;
use super::stream::{HANDSHAKE_TIMEOUT, Stream, Streams};
use super::{channel, framed, grpc};
use crate::cuts::Dialled;

#[derive(Clone, Copy)]
enum Transport {
    Framed,
    Grpc,
}

enum DialError {
    /// Something accepts connections there, but not those of the framed protocol.
    Unsupported,
    Failed(String),
}

impl From<String> for DialError {
    fn from(reason: String) -> DialError {
        DialError::Failed(reason)
    }
}

/// An attempt to open both streams to a peer.
#[derive(Clone, Copy)]
struct Dial<'a> {
    links: &'a Rc<Links>,
    peer: NodeId,
    host: &'a str,
    port: u16,
    transport: Transport,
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
    // The peer's release does not tell whether a proxy in between passes anything but HTTP/2.
    for transport in [Transport::Framed, Transport::Grpc] {
        let connection = crate::random::random()?;
        match (Dial { links, peer, host, port, transport, connection }).connect().await {
            Ok(()) => return Ok(()),
            Err(DialError::Failed(reason)) => return Err(reason),
            Err(DialError::Unsupported) => {}
        }
    }
    Err(format!("node {peer} speaks no known protocol"))
}

impl Dial<'_> {
    async fn connect(self) -> Result<(), DialError> {
        let Dial { links, peer, .. } = self;
        let both = async { tokio::try_join!(self.open(Class::Data), self.open(Class::Bulk)) };
        let both = tokio::time::timeout(HANDSHAKE_TIMEOUT, both).await;
        let ((heard, data), (bulk_heard, bulk)) =
            both.map_err(|_| format!("node {peer} did not answer in time"))??;
        if heard.process != bulk_heard.process {
            return Err(format!("two processes answer as node {peer}").into());
        }
        for stream in [&data, &bulk] {
            links.admit(&heard, &stream.proof)?;
        }
        links.install(&heard, Streams { data, bulk });
        Ok(())
    }

    async fn open(self, class: Class) -> Result<(Handshake, Stream), DialError> {
        let Dial { links, peer, connection, .. } = self;
        let hello = Content::Handshake(links.node().speak(peer, class, connection));
        let (stream, first) = match self.transport {
            Transport::Framed => self.open_framed(hello).await?,
            Transport::Grpc => self.open_grpc(class, hello).await?,
        };
        let said = match first {
            Content::Handshake(said) => said,
            Content::Refusal(reason) => return Err(reason.into()),
            _ => return Err(format!("node {peer} did not answer with a handshake").into()),
        };
        let heard = links.node().check(&said)?;
        if heard.from != peer || heard.class != class || heard.connection != connection {
            return Err(format!("node {} answered instead of node {peer}", heard.from).into());
        }
        Ok((heard, stream))
    }

    async fn open_framed(self, hello: Content) -> Result<(Stream, Content), DialError> {
        let gate = self.links.gate(self.peer);
        if let Some(gate) = gate.clone() {
            gate.pass().await;
        }
        let address = channel::authority(self.host, self.port);
        let dialled = self.links.guard().dial(&address).await;
        let (socket, proof) = dialled.map_err(|error| channel::describe(&error))?;
        let (sender, mut receiver) = framed::open(Dialled::new(socket, gate), self.links.clock());
        sender.probe().and_then(|()| sender.send(hello)).map_err(|error| error.to_string())?;
        match receiver.message().await {
            Ok(first) => Ok((Stream::framed(sender, receiver, proof), first)),
            Err(framed::Error::Unsupported) => Err(DialError::Unsupported),
            Err(error) => Err(error.to_string().into()),
        }
    }

    async fn open_grpc(self, class: Class, hello: Content) -> Result<(Stream, Content), String> {
        let uri = channel::uri(self.host, self.port);
        let gate = self.links.gate(self.peer);
        let (sender, mut receiver, proof) =
            grpc::dial(uri, class, hello, self.links.guard(), gate).await?;
        let first = receiver.message().await?;
        Ok((Stream::grpc(sender, receiver, proof), first))
    }
}
