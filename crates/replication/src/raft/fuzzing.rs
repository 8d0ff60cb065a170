//! What the fuzz target of frames between nodes checks of the letters inside them (`fuzz/README.md`).

use bytes::Bytes;
use kvorum_core::NodeId;

use super::message::RaftMessage;

/// Reads what one replica of a group tells another: what can be read is written and read again as the
/// same.
///
/// # Panics
/// If something changes on the way.
pub fn message(input: &Bytes) {
    let (from, to) = (NodeId::FIRST, NodeId::FIRST);
    if let Ok(body) = RaftMessage::decode(input.clone(), from, to) {
        assert_eq!(RaftMessage::decode(body.encode(), from, to), Ok(body));
    }
}
