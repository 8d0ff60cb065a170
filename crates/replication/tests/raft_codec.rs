//! The messages that `patches/protobuf-build` generates for raft.

use protobuf::Message;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType};

#[test]
fn an_unknown_enum_value_is_a_decoding_error() {
    let decode = |kind| ConfChangeSingle::parse_from_bytes(&[0x08, kind, 0x10, 7]);
    let known = decode(1).unwrap();
    assert_eq!((known.change_type, known.node_id), (ConfChangeType::RemoveNode, 7));
    assert!(decode(9).is_err());
}
