//! Deleted and expired data gives back disk space and index memory, with the default `gc_lag`.

use std::path::Path;
use std::time::{Duration, Instant};

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Plan, on_both_layouts, until};

use crate::keyspaces::{FOLLOWERS, Keyspace, LEADER};

const VALUE: &[u8] = &[b'v'; 100_000];
const DISK: (&str, &str) = ("max_disk", "20MiB");

fn on_all_keyspaces(test: impl Fn(Keyspace) + Sync) {
    std::thread::scope(|scope| {
        scope.spawn(|| test(Keyspace::Eventual));
        on_both_layouts(|layout| test(Keyspace::Strong(layout)));
    });
}

/// Starts a cluster in which some nodes have a limit.
fn start(keyspace: Keyspace, limited: &[u32], limit: (&str, &str)) -> Cluster {
    start_plan(keyspace.plan(), limited, limit)
}

fn start_plan(plan: Plan, limited: &[u32], (name, limit): (&str, &str)) -> Cluster {
    let mut cluster = plan.with("max_value", "100KiB").with("segment_size", "1MiB").prepare();
    for id in limited {
        cluster.node_mut(*id).set(name, limit);
    }
    cluster.start_all();
    cluster.await_whole();
    cluster
}

fn set(client: &mut Resp, key: &str, options: &[&[u8]]) -> bool {
    client.call(&[&[b"SET", key.as_bytes(), VALUE], options].concat()).unwrap().is_ok()
}

/// Writes new keys until they are rejected for a second, and returns how many were stored.
fn fill(client: &mut Resp) -> usize {
    let stores = |key: &usize| {
        let began = Instant::now();
        until("a write is stored or stays rejected", || {
            let stored = set(client, &key.to_string(), &[]);
            (stored || began.elapsed() > Duration::from_secs(1)).then_some(stored)
        })
    };
    let stored = (0..200).take_while(stores).count();
    assert!((40..200).contains(&stored), "{stored} values fit");
    stored
}

fn store(client: &mut Resp, prefix: &str, count: usize, options: &[&[u8]]) {
    for key in 0..count {
        until("there is room", || set(client, &format!("{prefix}{key}"), options).then_some(()));
    }
}

fn flush(client: &mut Resp) {
    let answer = client.say(&["FLUSHDB"]);
    assert!(answer.is_ok(), "{answer:?}");
}

#[test]
#[ignore = "slow"]
fn flush_reclaims_space_even_with_full_leader() {
    for limited in [&[1, 2, 3][..], &FOLLOWERS] {
        on_all_keyspaces(|keyspace| {
            let cluster = start(keyspace, limited, DISK);
            let mut client = cluster.node(LEADER).resp();
            let fitted = fill(&mut client);
            for round in ["a", "b", "c"] {
                flush(&mut client);
                store(&mut client, round, fitted * 3 / 4, &[]);
            }
        });
    }
}

#[test]
fn expiring_values_cycle_through_small_disk() {
    on_all_keyspaces(|keyspace| {
        let cluster = start(keyspace, &[1, 2, 3], DISK);
        store(&mut cluster.node(LEADER).resp(), "", 300, &[b"PX", b"500"]);
    });
}

/// Starts a cluster and writes more than node 3 has room for.
fn overfill_third_node(plan: Plan) -> Cluster {
    let cluster = start_plan(plan, &[3], DISK);
    store(&mut cluster.node(2).resp(), "old", 250, &[]);
    // Gauges are set once a second, and may still show the empty nodes.
    until("the gauges show the values", || {
        let three = cluster.node(3);
        let is_filled =
            three.metric("kvorum_keys") > 0.0 && three.metric("kvorum_log_live_bytes") > 5e6;
        (cluster.node(2).metric("kvorum_keys") >= 250.0 && is_filled).then_some(())
    });
    cluster
}

/// Overfills node 3, flushes, waits until a metric of it is below a bound, and then makes the
/// cluster depend on that node.
fn refill_without_leader(plan: Plan, (metric, bound): (&str, f64)) {
    let mut cluster = overfill_third_node(plan);
    let mut client = cluster.node(2).resp();
    flush(&mut client);
    until("the followers are empty", || {
        let two = cluster.node(2);
        let three = cluster.node(3);
        (two.metric("kvorum_keys") < 1.0 && three.metric(metric) < bound).then_some(())
    });
    cluster.node_mut(LEADER).kill();
    store(&mut client, "new", 50, &[]);
    until("the gauges show the new values", || {
        (cluster.node(3).metric("kvorum_keys") >= 50.0).then_some(())
    });
    assert!(cluster.node(3).metric("kvorum_disk_bytes") <= f64::from(20 << 20));
}

#[test]
#[ignore = "slow"]
fn only_full_replica_serves_again_after_flush() {
    on_all_keyspaces(|keyspace| {
        // History counts as live, and a replica with room keeps that of flushed keys.
        let plan = keyspace.plan().with("watch_history", "128KiB");
        refill_without_leader(plan, ("kvorum_log_live_bytes", 5e6));
    });
}

#[test]
#[ignore = "slow"]
fn history_of_flushed_keys_yields_to_new_values() {
    on_both_layouts(|layout| {
        refill_without_leader(Keyspace::Strong(layout).plan(), ("kvorum_keys", 1.0));
    });
}

#[test]
#[ignore = "slow"]
fn overfilled_only_follower_answers_diskfull() {
    // Node 2 takes over from the leader, or the leader stays.
    for (killed, leader) in [(LEADER, 2), (2, LEADER)] {
        let mut cluster = overfill_third_node(Keyspace::Strong(Layout::Unsharded).plan());
        let mut client = cluster.node(leader).resp();
        assert_eq!(client.say(&["RPUSH", "jobs", "a"]), Answer::Integer(1));
        cluster.node_mut(killed).kill();
        for write in [&["SET", "refused", "v"][..], &["DEL", "old1"]] {
            until("the error names the full disk", || {
                let answer = client.say(write);
                let error = answer.error().expect("no majority has room");
                error.starts_with("DISKFULL").then_some(())
            });
        }
        for list in ["jobs", "empty"] {
            let answer = client.say(&["BLPOP", list, "0"]);
            assert!(
                answer.error().is_some_and(|error| error.starts_with("DISKFULL")),
                "{answer:?}"
            );
        }
        cluster.node_mut(killed).start();
        store(&mut client, "new", 1, &[]);
        assert_eq!(client.say(&["LLEN", "jobs"]), Answer::Integer(1));
        assert_eq!(client.say(&["EXISTS", "old0", "old249", "new0"]), Answer::Integer(3));
    }
}

#[test]
#[ignore = "slow"]
fn tombstones_leave_a_full_index_and_scans() {
    for limited in [&[3][..], &[]] {
        let cluster = start(Keyspace::Eventual, limited, ("index_limit", "1MiB"));
        let mut client = cluster.node(1).resp();
        let keys: Vec<String> = (0..12_000).map(|key| key.to_string()).collect();
        for keys in keys.chunks(500) {
            let sets: Vec<Vec<&[u8]>> =
                keys.iter().map(|key| vec![b"SET", key.as_bytes(), b"v"]).collect();
            assert!(client.pipeline(&sets).iter().all(Answer::is_ok));
        }
        flush(&mut client);
        for node in cluster.nodes() {
            until("most records are purged", || {
                (node.metric("kvorum_purged_records_total") > 8000.0).then_some(())
            });
            assert_eq!(node.resp().say(&["KEYS", "*"]), Answer::Array(Vec::new()));
        }
    }
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| bytes_in(&entry.unwrap().path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

#[test]
#[ignore = "slow"]
fn empty_cluster_under_200_mb_across_restarts() {
    let mut cluster = Plan::nodes(3).with("segment_size", "64MiB").start();
    for _ in 0..2 {
        // Sleep, because spares are allocated one per second.
        std::thread::sleep(Duration::from_millis(2500));
        let bytes: u64 = cluster.nodes().iter().map(|node| bytes_in(node.data_dir())).sum();
        assert!(bytes < 200_000_000, "{bytes} bytes");
        cluster.kill_all();
        cluster.start_all();
        cluster.await_whole();
    }
}
