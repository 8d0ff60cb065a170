//! Moves of a group between nodes.

use std::time::Duration;

use kvorum_core::NodeId;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeV2, Entry, EntryType, Message, MessageType};

use super::cluster::{Cluster, catches, put, request};
use super::world::{PARTITION, World};
use crate::pace::{BackgroundLimits, Pace};
use crate::raft::Mutation;
use crate::raft::log::{Log, LogKeys};
use crate::raft::message::RaftMessage;
use crate::raft::random::Random;
use crate::{Event, Group};

fn throttle(cluster: &mut Cluster, id: u32, rate: u64) {
    cluster.host(id).pace =
        Pace::new(BackgroundLimits { ceiling: rate, floor: rate, hints_to_one: rate, slice: 1 });
}

#[test]
fn group_grows_moves_and_shrinks_without_leftovers() {
    let mut cluster = Cluster::filled(&[1], None);
    for target in [&[2][..], &[1, 2], &[1, 2, 3], &[4, 5, 6], &[1, 5, 6], &[6], &[1, 2, 3, 4, 5]] {
        cluster.move_to(PARTITION, target);
        assert!(cluster.reads_all("old"), "{target:?}");
        cluster.write("other", "new").unwrap();
        assert_eq!(cluster.voters(), target);
        assert!(cluster.hosts.iter().all(|(id, host)| target.contains(id) == (host.records() > 0)));
    }
}

#[test]
fn replacing_dead_voter_restores_fault_tolerance() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.crash(1);
    cluster.move_to(PARTITION, &[2, 3, 4]);
    cluster.crash(2);
    assert!(cluster.reads_all("old"));
}

#[test]
fn new_voters_survive_without_old_voters_or_leader() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.move_to(PARTITION, &[4, 5, 6]);
    let leader = cluster.leader(PARTITION).unwrap();
    for id in 4..=6 {
        cluster.crash(id);
        if id != leader {
            cluster.start(id);
        }
    }
    assert!(cluster.reads_all("old"));
}

#[test]
fn throttled_move_completes_when_writes_outrun_log() {
    let mut cluster = Cluster::new(&[1, 2, 3], None);
    // A history of four records, and of those of one tick.
    (cluster.limits.history_bytes, cluster.limits.history_grace) = (4096, Default::default());
    cluster.fill("old");
    throttle(&mut cluster, 1, 1000);
    cluster.begin_move(PARTITION, &[1, 2, 4]);
    let mut writes = 0;
    while !cluster.is_done(PARTITION) {
        cluster.submit(
            1,
            PARTITION,
            request(put(&format!("k{}", writes % 20), &writes.to_string())),
            None,
        );
        cluster.step();
        writes += 1;
        assert!(writes < 2000, "the move is stuck");
    }
    assert!(writes > 400, "the move took only {writes} steps");
    assert_eq!(cluster.snapshots, 1);
    cluster.finish_move(PARTITION);
    cluster.move_to(PARTITION, &[4]);
    assert!((writes - 20..writes).all(|n| cluster.reads(&format!("k{}", n % 20), &n.to_string())));
}

#[test]
fn target_crash_during_snapshot_blocks_nothing() {
    catches(Mutation::PromoteEarly, |mutation| {
        let mut cluster = Cluster::filled(&[1], mutation);
        throttle(&mut cluster, 1, 1);
        cluster.begin_move(PARTITION, &[2]);
        cluster.run(2000);
        cluster.crash(2);
        cluster.begin_move(PARTITION, &[1]);
        cluster.write("k0", "new").is_ok() && cluster.until(|cluster| cluster.is_done(PARTITION))
    });
}

#[test]
fn live_voters_stay_until_target_has_majority() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.crash(2);
    cluster.begin_move(PARTITION, &[1, 2]);
    cluster.run(3000);
    cluster.fill("new");
    cluster.start(2);
    cluster.finish_move(PARTITION);
}

#[test]
fn stale_layout_does_not_resume_aborted_move() {
    catches(Mutation::FollowStaleLayout, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        cluster.isolated.insert(4);
        cluster.begin_move(PARTITION, &[2, 4]);
        cluster.step();
        cluster.stale.extend([2, 3, 4]);
        cluster.move_to(PARTITION, &[1, 2, 3]);
        cluster.crash(1);
        cluster.isolated.clear();
        cluster.run(5000);
        cluster.voters() == [2, 3]
    });
}

#[test]
fn voter_with_stale_layout_accepts_new_members() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.stale.insert(3);
    cluster.move_to(PARTITION, &[4, 5, 3]);
    cluster.crash(3);
    cluster.fill("new");
    cluster.crash(4);
    cluster.start(3);
    assert!(cluster.reads_all("new"));
}

#[test]
fn replica_pending_teardown_is_not_admitted() {
    catches(Mutation::AdmitFormerReplica, |mutation| {
        let mut cluster = Cluster::filled(&[1], mutation);
        cluster.isolated.insert(2);
        cluster.begin_move(PARTITION, &[2]);
        cluster.step();
        cluster.stale.insert(2);
        cluster.move_to(PARTITION, &[1]);
        cluster.begin_move(PARTITION, &[2]);
        cluster.isolated.clear();
        cluster.run(5000);
        cluster.stale.clear();
        cluster.until(|cluster| cluster.is_done(PARTITION)) && cluster.reads_all("old")
    });
}

#[test]
fn late_initial_member_learns_current_voters() {
    catches(Mutation::InventVoters, |mutation| {
        let mut cluster = Cluster::new(&[1, 2, 3], mutation);
        cluster.crash(3);
        cluster.move_to(PARTITION, &[1, 4, 3]);
        cluster.start(3);
        cluster.run(3000);
        let keys = LogKeys::new(PARTITION, &cluster.layout.slots(PARTITION).unwrap());
        let [one, late] =
            [1, 3].map(|id| Log::load_state(keys, &mut cluster.host(id).store).unwrap().unwrap());
        one.conf == late.conf && late.generation == 0
    });
}

#[test]
fn restarted_replica_not_elected_by_outdated_voters() {
    catches(Mutation::ForgetImpliedCommit, |mutation| {
        let mut world = World::without_rule(1, 3, mutation);
        let [leader, follower] = [1, 2].map(|id| NodeId::new(id).unwrap());
        let add = |index, node_id| {
            let changes = vec![ConfChangeSingle { node_id, ..ConfChangeSingle::default() }].into();
            let data = ConfChangeV2 { changes, ..ConfChangeV2::default() }
                .write_to_bytes()
                .unwrap()
                .into();
            Entry {
                entry_type: EntryType::EntryConfChangeV2,
                term: 1,
                index,
                data,
                ..Entry::default()
            }
        };
        // The entries become durable, the commit index does not. Nodes 1, 4 and 5 are a majority now.
        let entries = vec![add(1, 4), add(2, 5)].into();
        let append = Message {
            msg_type: MessageType::MsgAppend,
            from: 1,
            to: 2,
            term: 1,
            entries,
            ..Message::default()
        };
        world.crash(leader);
        world.deliver(leader, follower, &RaftMessage::Raft(append));
        world.run(Duration::from_millis(10));
        world.crash(follower);
        world.restart(follower);
        world.run(Duration::from_secs(5));
        world.counted(Event::Elected) == 0
    });
}

#[test]
fn reordering_the_replicas_moves_the_leader() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.assign(PARTITION, |one, _| one.current.reverse());
    assert!(cluster.until(|cluster| cluster.leader(PARTITION) == Some(3)));
}

#[test]
fn new_group_accepts_write_before_first_tick() {
    let mut cluster = Cluster::new(&[1, 2, 3], None);
    cluster.edit(|_| {});
    let start = cluster.now;
    cluster.write("k", "v").unwrap();
    assert!(cluster.now.since(start) < Duration::from_millis(100));
}

#[test]
fn redirected_moves_complete_under_faults_without_loss() {
    let seeds = std::env::var("RAFT_SEEDS").ok().and_then(|seeds| seeds.parse().ok());
    for seed in 0..seeds.unwrap_or(20) {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        let mut random = Random::new(seed);
        let mut pick = |end: u32| u32::try_from(random.between(0, end as usize)).unwrap();
        for round in 0..4 {
            cluster.write("k0", &round.to_string()).unwrap();
            for event in 0..25 {
                let id = 1 + pick(6);
                match if event == 0 { 0 } else { pick(10) } {
                    0 => cluster.begin_move(
                        PARTITION,
                        &(0..=pick(4)).map(|n| 1 + (id + n) % 6).collect::<Vec<_>>(),
                    ),
                    1 => cluster.crash(cluster.leader(PARTITION).unwrap_or(id)),
                    2 => cluster.isolated = [id].into(),
                    3 => cluster.stale = [id].into(),
                    4 => {
                        cluster.isolated.clear();
                        cluster.stale.clear();
                    }
                    _ => (1..=6).for_each(|id| cluster.start(id)),
                }
                cluster.run(pick(200).into());
            }
            cluster.isolated.clear();
            cluster.stale.clear();
            (1..=6).for_each(|id| cluster.start(id));
            let done = cluster.until(|cluster| cluster.is_done(PARTITION));
            let groups = cluster.hosts.values().map(|host| {
                host.groups.get(&PARTITION).map(|one| (one.progress(), one.leadership()))
            });
            assert!(done, "seed {seed}: {:?}", groups.collect::<Vec<_>>());
            cluster.finish_move(PARTITION);
            assert!(
                cluster.reads("k0", &round.to_string()) && cluster.reads("k1", "old"),
                "seed {seed}"
            );
        }
    }
}
