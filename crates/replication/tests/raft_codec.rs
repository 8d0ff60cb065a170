//! The messages that `patches/protobuf-build` generates for raft.

use protobuf::Message;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};

#[test]
fn an_unknown_enum_value_is_a_decoding_error() {
    let decode = |kind| ConfChangeSingle::parse_from_bytes(&[0x08, kind, 0x10, 7]);
    let known = decode(1).unwrap();
    assert_eq!((known.change_type, known.node_id), (ConfChangeType::RemoveNode, 7));
    assert!(decode(9).is_err());
}

/// The reason why deny.toml ignores RUSTSEC-2024-0437.
#[test]
fn nested_groups_fail_decoding_without_stack_overflow() {
    // The tags that start and end a group in the unknown field 15.
    let groups = |depth| [vec![0x7b; depth], vec![0x7c; depth]].concat();
    assert!(ConfChangeV2::parse_from_bytes(&groups(1)).is_ok());
    assert!(ConfChangeV2::parse_from_bytes(&groups(2)).is_err());
    assert!(ConfChangeV2::parse_from_bytes(&groups(1 << 20)).is_err());
}
