//! Command entries of b5e232b keep their results, also across a crash in the middle of one.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use kvorum_core::{Action, Change, NodeId, Op, Reply, Step, Txn, Want};
use raft::eraftpb::{Entry, Message, MessageType};

use super::world::{KEYSPACE, WALL_MS, World, stored};
use crate::raft::id::ReplicaId;
use crate::raft::message::RaftMessage;
use crate::wire::txn::put_txn;

/// An entry of format 2 with one increment for each request number, all marked as retries.
fn increments(index: u64, numbers: std::ops::Range<u8>) -> Entry {
    let mut data = BytesMut::from(&[2][..]);
    data.put_u64_le(WALL_MS);
    data.put_u8(numbers.end - numbers.start);
    for number in numbers {
        data.put_slice(&[0x53, 9, 0, 0, 0, number, 0]);
        data.put_u32_le(KEYSPACE.0);
        put_txn(&mut data, &Txn::always(Step::new("k".into(), Action::Add(1))));
    }
    Entry { term: 1, index, data: data.freeze(), ..Entry::default() }
}

#[test]
fn legacy_commands_run_once_wherever_apply_is_interrupted() {
    for commits in 0..8 {
        let mut world = World::new(1, 3);
        world.limits.entry_bytes = 256;
        world.crash_all();
        let [old_leader, one, other] = [1, 2, 3].map(|id| NodeId::new(id).unwrap());
        for node in [one, other] {
            let [from, to] = [old_leader, node].map(|node| ReplicaId::new(node, 0).raft());
            let mut append = Message { from, to, term: 1, commit: 2, ..Message::default() };
            append.set_msg_type(MessageType::MsgAppend);
            append.entries = vec![increments(1, 0..20), increments(2, 10..30)].into();
            world.deliver(old_leader, node, &RaftMessage::Raft(append));
        }
        while world.count(one) == 0 {
            assert!(world.step(world.now + Duration::from_secs(1)));
        }
        // Each commit ends with the state record.
        let store = &mut world.nodes.get_mut(&one).unwrap().store;
        let is_state =
            |change: &Change| matches!(change, Change::Put(record) if record.key.ends_with(b"s"));
        let ends = (store.durable().0 + 1..)
            .zip(store.since(store.durable()))
            .filter(|(_, change)| is_state(change));
        let end = ends.map(|(lsn, _)| lsn).nth(commits).unwrap();
        store.sync_to(kvorum_core::Lsn(end));
        world.crash(one);
        world.restart(one);

        let found = world.insist(Op::Get { key: "k".into(), want: Want::Value });
        assert!(matches!(found, Ok(Reply::Found(item)) if item.header.version.writer.0 == 19));
        world.run(Duration::from_secs(3));
        assert_eq!(stored(&mut world, b"k"), vec![Some(b"30".to_vec()); 3]);
    }
}
