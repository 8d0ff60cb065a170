//! The streams of a peer connection, and their limits.

use std::time::Duration;

use super::framed::{Receiver, Sender};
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

/// A message was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the send queue to the peer is full")]
pub(super) struct QueueFull;
