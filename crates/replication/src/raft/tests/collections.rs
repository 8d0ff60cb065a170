//! The pages of collections: their sweep, snapshots and repair, and the formats of cached replies.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    Cursor, Error, Executed, Frame, KeyspaceId, NodeId, Op, Outcome, Output, Reply, SLOTS,
    ScanLimit, Slot, Store, Want,
};

use super::cluster::{Cluster, catches, request};
use super::world::{KEYSPACE, PARTITION, World};
use crate::raft::Mutation;
use crate::{Event, Input};

const SECOND: Duration = Duration::from_secs(1);

/// The operation of a Redis command.
pub(super) fn command(line: &str) -> Op {
    let words = line.split(' ').map(|word| word.to_owned().into());
    Op::Txn(kvorum_commands::transaction(words.collect()).unwrap())
}

/// Executes a command and returns the [`text`] of its reply.
pub(super) fn run(world: &mut World, line: &str) -> String {
    text(&world.insist(command(line)))
}

/// The replies of the interpreted commands in an outcome.
pub(super) fn text(outcome: &Outcome<Reply>) -> String {
    fn of_frame(frame: &Frame) -> String {
        match frame {
            Frame::Null | Frame::NullArray => "nil".into(),
            Frame::Integer(number) => number.to_string(),
            Frame::Bulk(bytes) => String::from_utf8_lossy(bytes).into(),
            Frame::Array(items) => {
                format!("[{}]", items.iter().map(of_frame).collect::<Vec<_>>().join(" "))
            }
            other => format!("{other:?}"),
        }
    }
    match outcome {
        Ok(Reply::Txn(answer)) => match &answer.steps[0].output {
            Output::Command(reply) if reply.blocked.is_some() => "blocked".into(),
            Output::Command(reply) => of_frame(&reply.frame),
            other => format!("{other:?}"),
        },
        Ok(Reply::Batch(replies)) => {
            replies.iter().map(|reply| text(&Ok(reply.clone()))).collect::<Vec<_>>().join(", ")
        }
        other => format!("{other:?}"),
    }
}

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn store(world: &mut World, id: u32) -> &mut MemoryStore {
    &mut world.nodes.get_mut(&node(id)).unwrap().store
}

fn records(store: &mut MemoryStore, keyspace: KeyspaceId) -> Vec<(Bytes, Option<Bytes>)> {
    let from = Cursor::start_of(Slot::default());
    let last = Slot::new(SLOTS - 1).unwrap();
    let limit = ScanLimit { items: usize::MAX, bytes: usize::MAX };
    let page = store.page(keyspace, &from, last, b"", limit, Want::Value);
    page.items.into_iter().map(|(record, _)| (record.key, record.value)).collect()
}

/// The number of pages and garbage markers on each replica.
fn pages(world: &mut World) -> [usize; 3] {
    [1, 2, 3].map(|id| records(store(world, id), KEYSPACE.pages()).len())
}

#[track_caller]
fn assert_replicas_agree(world: &mut World) {
    for keyspace in KEYSPACE.with_pages() {
        let [first, second, third] = [1, 2, 3].map(|id| records(store(world, id), keyspace));
        assert!(first == second && first == third, "the replicas of {keyspace:?} differ");
    }
}

/// Words of 100 bytes, so that ten fill a page.
fn elements(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("{number:0100}")).collect::<Vec<_>>().join(" ")
}

/// Node 1 leads, and a replica that misses an entry needs a snapshot of many chunks.
fn group(mutation: Option<Mutation>) -> World {
    let mut world = World::without_rule(1, 3, mutation);
    (world.limits.kept_log_bytes, world.limits.lagging_log_bytes) = (0, 0);
    (world.limits.least_dropped, world.limits.piece.items) = (1, 2);
    world.crash_all();
    world.run(3 * SECOND);
    world
}

#[test]
fn pages_are_swept_however_collection_ends() {
    let store_over = "EVAL redis.call('del','l');redis.call('hset','l','f','v') 0";
    let lines = ["DEL l", "SET l v", "PEXPIRE l 100", "LTRIM l 1 0", "LPOP l 300", store_over];
    let ends = lines.into_iter().chain(["RENAME small l", "COPY small l REPLACE"]).map(command);
    for end in ends.chain([Op::Flush { partition: PARTITION }]) {
        let mut world = group(None);
        run(&mut world, "RPUSH small a");
        run(&mut world, &format!("RPUSH l {}", elements(0..300)));
        world.run(SECOND);
        assert!(pages(&mut world)[2] > 30);
        world.insist(end.clone()).unwrap();
        world.run(4 * SECOND);
        assert_eq!(pages(&mut world), [0; 3], "{end:?}");
    }
}

#[test]
fn new_leader_resumes_sweep_sparing_recreated_key() {
    catches(Mutation::LeakPages, |mutation| {
        let mut world = group(mutation);
        let push = format!("RPUSH l {}", elements(0..300));
        run(&mut world, &push);
        let needed = pages(&mut world)[0];
        // More pages than one step of the sweep takes.
        for _ in 0..5 {
            run(&mut world, &format!("RPUSH l {}", elements(0..4000)));
        }
        world.insist(Op::Batch([command("DEL l"), command(&push)].into())).unwrap();
        assert!(pages(&mut world)[0] > 2048);
        world.crash_all();
        world.run(8 * SECOND);
        assert_eq!(run(&mut world, "LRANGE l 0 -1"), format!("[{}]", elements(0..300)));
        pages(&mut world) == [needed; 3]
    });
}

#[test]
fn snapshot_is_complete_despite_concurrent_changes() {
    let mut world = group(None);
    run(&mut world, &format!("HSET gone {}", elements(0..200)));
    world.run(SECOND);
    world.crash(node(3));
    run(&mut world, "DEL gone");
    run(&mut world, &format!("RPUSH l {}", elements(0..2000)));
    run(&mut world, &format!("HSET h {}", elements(0..400)));
    world.run(SECOND);
    let chunks = world.chunks;
    let received = world.counted(Event::SnapshotReceived);
    world.restart(node(3));
    let mut rounds = 0;
    let mut during = 0;
    while world.counted(Event::SnapshotReceived) == received {
        run(&mut world, "LPOP l 3");
        run(&mut world, &format!("RPUSH l {}", elements(2000 + 3 * rounds..2003 + 3 * rounds)));
        run(&mut world, &format!("HSET h {}", elements(400 + 2 * rounds..402 + 2 * rounds)));
        rounds += 1;
        during += usize::from(world.chunks > chunks);
        assert!(rounds < 2000, "the snapshot does not end");
    }
    assert!(during > 3, "{during} rounds of writes met the snapshot");
    world.run(4 * SECOND);
    assert_replicas_agree(&mut world);
    let expected = format!("[{}]", elements(3 * rounds..2000 + 3 * rounds));
    assert!(run(&mut world, "LRANGE l 0 -1") == expected);
    assert_eq!(run(&mut world, "HLEN h"), (200 + rounds).to_string());
}

#[test]
fn snapshot_without_pages_clears_receiver_pages() {
    let mut world = group(None);
    run(&mut world, &format!("RPUSH l {}", elements(0..300)));
    world.run(SECOND);
    world.crash(node(3));
    run(&mut world, "SET l v");
    world.run(4 * SECOND);
    assert!(matches!(pages(&mut world), [0, 0, left] if left > 0));
    world.restart(node(3));
    world.run(3 * SECOND);
    assert_eq!((world.counted(Event::SnapshotReceived), pages(&mut world)), (1, [0; 3]));
}

/// Corrupts all pages on some replicas.
fn damage(world: &mut World, ids: &[u32]) {
    for &id in ids {
        store(world, id).corrupt_all(KEYSPACE.pages());
    }
}

#[test]
fn corrupt_pages_are_fetched_on_access() {
    let script = "EVAL redis.call('incr','n');return(redis.pcall('lindex','l',0)) 0";
    for (line, count) in [("LINDEX l 0", "0"), ("LPOP l", "0"), (script, "1")] {
        catches(Mutation::FetchNoValues, |mutation| {
            let mut world = group(mutation);
            run(&mut world, &format!("RPUSH l {}", elements(0..300)));
            world.run(SECOND);
            damage(&mut world, &[1, 2]);
            run(&mut world, line) == elements(0..1)
                && run(&mut world, "EVAL return(redis.call('incrby','n',0)) 0") == count
        });
    }
}

#[test]
fn a_scrub_finding_among_the_pages_is_repaired() {
    let mut world = group(None);
    run(&mut world, &format!("RPUSH l {}", elements(0..300)));
    world.run(SECOND);
    damage(&mut world, &[2]);
    world.turn(node(2), vec![Input::Corrupt(KEYSPACE.pages(), Slot::of(b"l"))]);
    world.run(5 * SECOND);
    assert_eq!(store(&mut world, 2).corrupt_records(), 0);
    assert_replicas_agree(&mut world);
}

#[test]
fn lost_pages_report_corruption_until_delete() {
    let mut world = group(None);
    run(&mut world, &format!("RPUSH l {}", elements(0..300)));
    world.run(SECOND);
    damage(&mut world, &[1, 2, 3]);
    for line in ["LINDEX l 0", "LPOP l"] {
        assert_eq!(world.insist(command(line)), Err(Error::Corrupt { executed: Executed::No }));
    }
    run(&mut world, "DEL l");
    world.run(4 * SECOND);
    assert_eq!(pages(&mut world), [0; 3]);
}

#[test]
fn sweep_removes_only_orphans_of_corrupt_metadata() {
    for end in ["DEL {t}lost", "SET {t}lost v"] {
        let mut world = group(None);
        run(&mut world, &format!("RPUSH {{t}}z {}", elements(0..300)));
        // They make the audit of the slot take several steps.
        for n in 0..600 {
            run(&mut world, &format!("SET {{t}}m{n} v"));
        }
        let needed = pages(&mut world)[0];
        run(&mut world, &format!("RPUSH {{t}}lost {}", elements(0..300)));
        world.run(SECOND);
        for id in 1..=3 {
            assert!(store(&mut world, id).corrupt(KEYSPACE, b"{t}lost"));
        }
        run(&mut world, end);
        // The other list keeps moving from one end of the slot to the other.
        for _ in 0..40 {
            for line in ["RENAME {t}z {t}a", "RENAME {t}a {t}z"] {
                run(&mut world, line);
                world.run(Duration::from_millis(23));
            }
        }
        world.run(8 * SECOND);
        assert_eq!(pages(&mut world), [needed; 3], "{end}");
        assert_eq!(run(&mut world, "LRANGE {t}z 0 -1"), format!("[{}]", elements(0..300)));
    }
}

#[test]
fn audit_spares_pages_of_other_corrupt_metadata() {
    let mut world = group(None);
    for key in ["{t}lost", "{t}repairable"] {
        run(&mut world, &format!("RPUSH {key} {}", elements(0..300)));
        world.run(SECOND);
        assert!(store(&mut world, 1).corrupt(KEYSPACE, key.as_bytes()));
    }
    let before = pages(&mut world)[0];
    run(&mut world, "DEL {t}lost");
    world.run(4 * SECOND);
    assert_eq!(run(&mut world, "LRANGE {t}repairable 0 -1"), format!("[{}]", elements(0..300)));
    world.run(40 * SECOND);
    assert_eq!(pages(&mut world), [before / 2; 3]);
}

#[test]
fn pages_follow_keys_through_split_and_move() {
    let mut cluster = Cluster::new(&[1, 2, 3], None);
    let run = |cluster: &mut Cluster, verb: &str, key: &str, rest: &str| {
        text(&cluster.insist(key, &request(command(&format!("{verb} {key} {rest}"))), None))
    };
    // Each child gets one of the first two, and one of the others, which are being swept.
    let [a, b, c, d] = ["a", "b", "d", "c"];
    for key in [a, b, c, d] {
        assert_eq!(run(&mut cluster, "RPUSH", key, &elements(0..100)), "100");
    }
    run(&mut cluster, "DEL", c, d);
    cluster.split();
    cluster.run(2000);
    cluster.drop_parent();
    let children: Vec<_> = cluster.layout.partitions(KEYSPACE).collect();
    let partition = |key: &str| cluster.layout.partition_of(KEYSPACE, Slot::of(key.as_bytes()));
    assert!(partition(a) != partition(b) && partition(c) != partition(d));
    cluster.move_to(children[1], &[4, 5, 6]);
    cluster.run(4000);
    for key in [a, b] {
        assert_eq!(run(&mut cluster, "LPOP", key, "100"), format!("[{}]", elements(0..100)));
    }
    cluster.run(4000);
    for host in cluster.hosts.values_mut() {
        assert_eq!(records(&mut host.store, KEYSPACE.pages()), []);
    }
}
