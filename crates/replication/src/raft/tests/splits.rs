//! Splits. The key `b` belongs to the first half of the slots, and `a` to the second.

use std::time::Duration;

use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    Action, Consistency, Error, IdempotencyKey, Op, PartitionId, Reply, Request, RequestId, Slot,
    Step, Store, Txn, Want,
};

use super::cluster::{Cluster, catches, get, is_value, put, request};
use super::world::{KEYSPACE, PARTITION};
use crate::Group;
use crate::raft::Mutation;
use crate::raft::log::{LogKeys, PAGE};

const CHILDREN: [PartitionId; 2] =
    [PartitionId { placement: 1, number: 0 }, PartitionId { placement: 1, number: 1 }];

fn increment(keys: &[&'static str]) -> Request {
    let then = keys.iter().map(|key| Step::new((*key).into(), Action::Add(1))).collect();
    request(Op::Txn(Txn {
        compare: Vec::new(),
        then,
        otherwise: Vec::new(),
        atomic: false,
        large_reply: false,
    }))
}

/// Whether all replicas of the newest placement are complete. A sealed parent is never refilled.
fn is_healthy(cluster: &Cluster) -> bool {
    let groups = || cluster.hosts.values().flat_map(|host| &host.groups);
    let newest = groups().map(|(id, _)| id.placement).max();
    groups().all(|(id, one)| Some(id.placement) != newest || !one.is_rebuilding())
}

#[test]
fn children_serve_after_one_lease_without_copying_data() {
    for members in [&[1][..], &[1, 2, 3]] {
        let mut cluster = Cluster::filled(members, None);
        cluster.split();
        let start = cluster.now;
        cluster.write("a", "new").unwrap();
        assert!(cluster.now.since(start) < Duration::from_millis(700));
        cluster.drop_parent();
        assert!(cluster.reads_all("old") && is_healthy(&cluster));
        assert_eq!(cluster.snapshots, 0);
    }
}

#[test]
fn old_torn_frame_does_not_delay_children() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.crash(2);
    let store = &mut cluster.host(2).store;
    store.drop_tail(store.last());
    cluster.start(2);
    cluster.run(11_000);
    cluster.crash(3);
    cluster.split();
    let start = cluster.now;
    cluster.write("a", "new").unwrap();
    assert!(cluster.now.since(start) < Duration::from_millis(700));
}

#[test]
fn split_survives_power_loss_at_any_step() {
    for ms in (0..120).step_by(5) {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        cluster.split();
        cluster.run(ms);
        for id in 1..=3 {
            cluster.crash(id);
            cluster.start(id);
        }
        assert!(cluster.reads_all("old") && cluster.until(is_healthy), "{ms} ms");
    }
}

#[test]
fn sealed_parent_rejects_requests_under_old_layout() {
    for level in [Consistency::Follower, Consistency::Stale { max_ms: 1 }, Consistency::Lease] {
        catches(Mutation::ReadAfterSplit, |mutation| {
            let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
            cluster.stale.insert(2);
            cluster.split();
            cluster.fill("new");
            if level == Consistency::Lease {
                cluster.crash(1);
                assert!(cluster.until(|cluster| cluster.leader(PARTITION) == Some(2)));
            }
            [Request { consistency: Some(level), ..request(get("k0")) }, request(put("k0", "late"))]
                .into_iter()
                .all(|request| {
                    let ticket = cluster.submit(2, PARTITION, request, None);
                    cluster.answer(ticket) == Err(Error::StaleLayout)
                })
        });
    }
}

#[test]
fn read_waiting_for_split_entry_is_rejected() {
    catches(Mutation::ReadAfterSplit, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        cluster.stale.insert(3);
        cluster.isolated.insert(3);
        cluster.split();
        cluster.write("k0", "new").unwrap();
        cluster.isolated.clear();
        let ticket = cluster.submit(
            3,
            PARTITION,
            Request { consistency: Some(Consistency::Follower), ..request(get("k0")) },
            None,
        );
        cluster.answer(ticket) == Err(Error::StaleLayout)
    });
}

#[test]
fn children_wait_out_deposed_parent_leader_lease() {
    catches(Mutation::NoWaitForParentLease, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        cluster.stale.insert(1);
        cluster.isolated.insert(1);
        cluster.disconnect(1);
        cluster.assign(PARTITION, |one, _| one.current.rotate_left(1));
        cluster.split();
        // The children's own election adds no wait: their leader has received no entries.
        cluster.write("k0", "new").unwrap();
        let ticket = cluster.submit(1, PARTITION, request(get("k0")), None);
        !is_value(&cluster.answer(ticket), "old")
    });
}

#[test]
fn replica_that_missed_split_keeps_vote() {
    for drops_parent in [false, true] {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        cluster.crash(3);
        cluster.fill("missed");
        cluster.split();
        cluster.fill("new");
        if drops_parent {
            cluster.drop_parent();
        }
        cluster.crash(1);
        cluster.start(3);
        assert!(cluster.reads_all("new") && cluster.until(is_healthy));
    }
}

#[test]
fn node_recovers_from_missed_splits_or_disk_loss() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.crash(3);
    for value in ["first", "second"] {
        cluster.split();
        cluster.fill(value);
        cluster.drop_parent();
    }
    cluster.start(3);
    cluster.step();
    assert!(cluster.until(is_healthy));
    cluster.split();
    cluster.restore(2, MemoryStore::default());
    cluster.step();
    assert!(cluster.until(is_healthy));
    // A recovery must not count the empty parent towards the children's majority.
    assert!(cluster.hosts[&2].groups.values().any(|one| one.is_rebuilding()));
    cluster.crash(1);
    assert!(cluster.reads_all("second"));
}

#[test]
fn sealed_parent_snapshot_never_initializes_child() {
    catches(Mutation::SnapshotAfterSplit, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        cluster.crash(3);
        cluster.fill("missed");
        cluster.split();
        cluster.write("k0", "new").unwrap();
        cluster.start(3);
        // A replica that counts as complete must hold nothing newer than its log.
        !cluster.until(|cluster| {
            let host = &cluster.hosts[&3];
            let slot = Slot::of(b"k0");
            let child = host.groups.get(&cluster.layout.partition_of(KEYSPACE, slot).unwrap());
            child.zip(host.store.header(KEYSPACE, slot, b"k0")).is_some_and(|(child, stored)| {
                !child.is_rebuilding() && child.reached() < stored.header.version.hlc
            })
        })
    });
}

#[test]
fn dedup_survives_splits_and_moves_for_one_hour() {
    let by_id =
        (increment(&["a", "b"]), Some(RequestId { session: 1, seq: 1, ..RequestId::default() }));
    let key = Some(Box::new(IdempotencyKey { client: 1, seq: 1 }));
    for (write, id) in [by_id, (Request { key, ..increment(&["a"]) }, None)] {
        catches(Mutation::ForgetParentSessions, |mutation| {
            let mut cluster = Cluster::new(&[1], mutation);
            let first = cluster.insist("a", &write, id).unwrap();
            cluster.split();
            let mut same = cluster.insist("a", &write, id).as_ref() == Ok(&first);
            cluster.drop_parent();
            for child in CHILDREN {
                cluster.move_to(child, &[2]);
            }
            assert_eq!(cluster.hosts[&1].records(), 0);
            cluster.split();
            same &= cluster.insist("a", &write, id) == Ok(first);
            cluster.now = cluster.now + Duration::from_secs(3601);
            cluster.fill("later");
            cluster.run(1000);
            let keys = LogKeys { slot: Slot::default(), partition: PARTITION };
            assert!(b"cdn".iter().all(|kind| {
                keys.page(*kind, None, PAGE, Want::Header, &mut cluster.host(2).store)
                    .items
                    .is_empty()
            }));
            same && cluster.reads("a", "1")
        });
    }
}

#[test]
fn child_executes_only_its_own_slots() {
    catches(Mutation::ExecuteForeignSlots, |mutation| {
        let mut cluster = Cluster::new(&[1], mutation);
        cluster.split();
        let cut = [[put("a", "1"), put("b", "1"), put("a", "2")], [get("a"), get("b"), get("a")]].into_iter().all(|ops| {
matches!(cluster.insist("a", &request(Op::Batch(ops.into())), None), Ok(Reply::Batch(replies)) if replies.len() == 1)
});
        cut && cluster.insist("a", &increment(&["a", "b"]), None) == Err(Error::CrossSlot)
    });
}
