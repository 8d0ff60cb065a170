//! Round-trip check of Raft messages, for the fuzz target of peer frames (`fuzz/README.md`).

use bytes::Bytes;
use kvorum_core::NodeId;

use crate::raft::message::RaftMessage;

/// Checks that a message that decodes survives encoding and decoding unchanged.
///
/// # Panics
/// If something changes on the way.
pub fn message(input: &Bytes) {
    let from = NodeId::FIRST;
    let to = NodeId::FIRST;
    if let Ok(body) = RaftMessage::decode(input.clone(), from, to) {
        assert_eq!(RaftMessage::decode(body.encode(), from, to), Ok(body));
    }
}
