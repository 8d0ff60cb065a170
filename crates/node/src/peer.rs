//! The streams to the other nodes.
//!
//! Between two nodes there is one *connection*: two bidirectional streams, one per class, each on
//! a TCP connection of its own so that a large value never holds up small messages. The node with
//! the lower id dials, and gateways dial the nodes. The connection counts (`PeerUp`) once both handshakes are complete on both
//! sides, and ends as a whole: losing either stream is `PeerDown`. The streams are [`framed`].
//!
//! **Invariant:** a frame reaches the shard only between the `PeerUp` and the `PeerDown` of the
//! connection it came on.

mod accept;
mod channel;
mod diagnostics;
mod dial;
mod framed;
mod handshake;
mod introduction;
mod link;
mod stream;
#[cfg(test)]
mod tests;

pub(crate) use accept::listen;
pub(crate) use channel::CallError;
pub use diagnostics::{LogFilter, ReportKind, diagnostics_service};
pub(crate) use dial::connect;
pub(crate) use handshake::LocalNode;
pub use introduction::{IntroductionService, introduction_service};
pub(crate) use introduction::{decode_announcement, encode_announcement, introduce};
pub(crate) use link::Links;
