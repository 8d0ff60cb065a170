//! The streams of a peer connection, over either transport, and their limits.

use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::kvorum::peer::v1::frame::Content;
use kvorum_shard::Class;

use super::{framed, grpc};
use crate::guard::Proof;

/// The longest message of a stream.
pub(super) const MESSAGE_BYTES: usize = 32 << 20;
/// A peer that leaves more bytes than this in the queue is given up. The shard stops sending long
/// before, so only a peer whose stream has stopped reaches it.
pub(super) const QUEUED_BYTES: usize = 64 << 20;
/// How long each step of a handshake may take.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// One open stream.
pub(super) struct Stream {
    pub(super) receiver: Receiver,
    pub(super) sender: Sender,
    /// The credential that the remote end has presented.
    pub(super) proof: Proof,
}

/// The streams of one connection.
pub(super) struct Streams {
    pub(super) data: Stream,
    pub(super) bulk: Stream,
}

/// The sending end of a stream.
pub(super) enum Sender {
    Framed(framed::Sender),
    Grpc(grpc::Sender),
}

/// The receiving end of a stream.
pub(super) enum Receiver {
    Framed(framed::Receiver),
    Grpc(Box<grpc::Receiver>),
}

/// The reason why a message was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejected {
    #[error("the stream was closed")]
    Closed,
    #[error("the send queue to the peer is full")]
    Full,
}

impl Stream {
    pub(super) fn framed(
        sender: framed::Sender,
        receiver: framed::Receiver,
        proof: Proof,
    ) -> Stream {
        Stream { receiver: Receiver::Framed(receiver), sender: Sender::Framed(sender), proof }
    }

    pub(super) fn grpc(sender: grpc::Sender, receiver: grpc::Receiver, proof: Proof) -> Stream {
        Stream { receiver: Receiver::Grpc(Box::new(receiver)), sender: Sender::Grpc(sender), proof }
    }
}

impl Sender {
    pub(super) fn send(&self, content: Content) -> Result<(), Rejected> {
        match self {
            Sender::Framed(sender) => sender.send(content),
            Sender::Grpc(sender) => sender.send(content),
        }
    }

    /// Sends a frame of the shard that lies in two buffers.
    pub(super) fn send_frame(&self, head: Bytes, tail: Bytes) -> Result<(), Rejected> {
        match self {
            Sender::Framed(sender) => sender.send_frame(head, tail),
            Sender::Grpc(sender) if tail.is_empty() => sender.send(Content::Body(head)),
            Sender::Grpc(sender) => sender.send(Content::Body([head, tail].concat().into())),
        }
    }

    /// Bytes that the transport has not taken yet.
    pub(super) fn queued(&self) -> usize {
        match self {
            Sender::Framed(sender) => sender.queued(),
            Sender::Grpc(sender) => sender.queued(),
        }
    }
}

impl Receiver {
    /// Both handshakes are done.
    pub(super) const fn establish(&mut self, class: Class) {
        if let Receiver::Framed(receiver) = self {
            receiver.establish(class);
        }
    }

    /// Reads nothing until a future is done, while the stream stays alive.
    pub(super) async fn pause(&mut self, until: impl Future<Output = ()>) {
        match self {
            Receiver::Framed(receiver) => receiver.pause(until).await,
            Receiver::Grpc(_) => until.await,
        }
    }

    /// The next message.
    ///
    /// # Errors
    /// Why the stream has ended, in words for the log.
    pub(super) async fn message(&mut self) -> Result<Content, String> {
        match self {
            Receiver::Framed(receiver) => {
                receiver.message().await.map_err(|error| error.to_string())
            }
            Receiver::Grpc(receiver) => receiver.message().await,
        }
    }
}
