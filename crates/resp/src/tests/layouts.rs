//! The requests that multi-key commands and flushes become in unsharded and sharded keyspaces.

use kvorum_core::Op;

use super::talk;
use super::world::World;

fn unsharded() -> World {
    let world = World::new();
    world.obey("unshard");
    world
}

fn ops(world: &World, command: &str) -> Vec<Op> {
    let reply = talk(world, format!("{command}\r\n").as_bytes());
    assert!(!reply.starts_with('-'), "{reply}");
    let ops = world.seen.take().into_iter().flat_map(|request| match request.op {
        Op::Batch(ops) => ops.to_vec(),
        op => vec![op],
    });
    ops.collect()
}

#[test]
fn multi_key_command_is_atomic_where_possible() {
    for name in ["MSET", "MGET", "DEL", "UNLINK", "EXISTS", "TOUCH"] {
        let atomic =
            |world, args: &str| matches!(*ops(&world, &format!("{name} {args}")), [Op::Txn(_)]);
        let key = if name == "MSET" { "k v " } else { "k " };
        assert!(atomic(unsharded(), "a b c d"), "{name}");
        assert!(atomic(unsharded(), &key.repeat(1024)), "{name}");
        assert!(atomic(unsharded(), &key.repeat(1025)), "{name}");
        assert!(atomic(World::new(), "{t}a {t}b {t}c {t}d"), "{name}");
        assert!(!atomic(World::new(), "a b c d"), "{name}");
    }
}

#[test]
fn oversized_mget_does_not_see_later_writes() {
    let world = unsharded();
    talk(&world, b"SETRANGE big 999999 v\r\nSET k old\r\n");
    let sent = format!("MGET {}k\r\nSET k new\r\n", "big ".repeat(9));
    let replies = talk(&world, sent.as_bytes());
    assert!(replies.starts_with("*10") && replies.ends_with("old\\r\\n+OK\\r\\n"));
}

#[test]
fn a_flush_is_one_request_per_strong_partition() {
    for (world, partitions) in [(unsharded(), 1), (World::new(), 4)] {
        ops(&world, "MSET a 1 b 2 c 3 d 4");
        let flushes = ops(&world, "FLUSHDB");
        assert_eq!(flushes.len(), partitions);
        assert!(flushes.iter().all(|op| matches!(op, Op::Flush { .. })));
        assert_eq!(talk(&world, b"DBSIZE\r\n"), ":0\\r\\n");
    }
}
