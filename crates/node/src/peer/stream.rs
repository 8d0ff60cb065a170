//! The gRPC streams of a peer connection, and their limits and timeouts.

use std::time::Duration;

use kvorum_proto::kvorum::peer::v1::Frame;
use tonic::Streaming;
use tonic::transport::Channel;

use super::outgoing::Outgoing;
use crate::guard::Proof;

/// The longest message of a stream.
pub(super) const MESSAGE_BYTES: usize = 32 << 20;
/// HTTP/2 windows: large enough never to be what limits a stream.
pub(super) const STREAM_WINDOW: u32 = 16 << 20;
pub(super) const CONNECTION_WINDOW: u32 = 32 << 20;
/// How long each step of a handshake may take.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// HTTP/2 pings notice a dead connection even while a long message is on its way.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The interval on the bulk stream and at the accepting end. When only one link is cut, gossip
/// suspects neither node, so this bounds the time until requests are relayed around the cut.
pub(super) const SECOND_KEEP_ALIVE: Duration = Duration::from_secs(2);
pub(super) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// One open stream.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) incoming: Streaming<Frame>,
    pub(super) outgoing: Outgoing,
    /// The credential that the remote end has presented.
    pub(super) proof: Proof,
    /// The dialling side owns the transport.
    pub(super) channel: Option<Channel>,
}

/// The streams of one connection.
#[derive(Debug)]
pub(super) struct Streams {
    pub(super) data: Stream,
    pub(super) bulk: Stream,
}
