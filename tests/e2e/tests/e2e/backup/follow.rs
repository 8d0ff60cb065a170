//! Continuous archiving and point-in-time restore.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, PATIENCE, Plan, until, within};
use rustix::process::Signal;

use super::{Location, bulk, fill, say};

/// Waits until the newest backup covers every write so far, and returns a time after them.
pub(super) fn await_archived(location: &Location, cluster: &Cluster) -> String {
    let mut ends = Vec::new();
    // The second poll from now begins after the writes.
    until("the archive advances", || {
        say(cluster, "INCR ticks");
        ends.extend(location.list().last()?["restorable_to"].as_str().map(str::to_owned));
        ends.dedup();
        ends.get(2).cloned()
    })
}

#[test]
#[ignore = "slow"]
fn point_in_time_restore_undoes_flush_after_split() {
    let cluster = Cluster::start();
    let location = Location::directory(&cluster).at(&cluster);
    say(&cluster, "RPUSH list a b");
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    fill(&cluster, 100);
    cluster.cli(1, &["keyspace", "split", "default", "--partitions", "4", "--yes", "--timeout=3m"]);
    fill(&cluster, 200);
    for line in ["RPUSH list c", "LPOP list", "DEL filler:0"] {
        say(&cluster, line);
    }
    let before = await_archived(&location, &cluster);
    say(&cluster, "FLUSHDB");
    say(&cluster, "SET after flush");
    follower.process.signal(Signal::TERM);
    follower.finish(0);
    assert_eq!(location.states(), ["complete"]);

    let undo = format!("restore --replace --yes --at {before}");
    location.run(&undo, 0);
    assert_eq!(say(&cluster, "DBSIZE"), Answer::Integer(201));
    assert_eq!(say(&cluster, "LRANGE list 0 -1"), Answer::Array(vec![bulk("b"), bulk("c")]));
    location.run("restore --replace --yes", 0);
    assert_eq!(say(&cluster, "KEYS *"), Answer::Array(vec![bulk("after")]));

    location.fails("restore --at 2999-01-01T00:00:00+01:00", 1, " covers 2");
    fs::remove_file(location.newest().join("changes-00000002")).unwrap();
    location.fails("restore --replace --yes", 1, "/changes-00000002 is missing");
    location.fails(&undo, 1, "/changes-00000002 is missing");
}

#[test]
#[ignore = "slow"]
fn writes_that_span_entries_are_archived_and_restored() {
    let cluster = Plan::nodes(1).with("engine", "redb").start();
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    let source = "for i = 1, ARGV[1] do redis.call('set', 'k' .. i, ('v'):rep(ARGV[2])) \
                  redis.call('rpush', 'list', i) end";
    let mut client = cluster.node(1).resp();
    client.set_answer_limit(PATIENCE).unwrap();
    // Too many keys for one entry, and then too many bytes.
    for (keys, len) in [("20000", "1"), ("140", "100000")] {
        assert_eq!(client.say(&["EVAL", source, "0", keys, len]).error(), None);
    }
    follower.process.signal(Signal::TERM);
    follower.finish(0);
    assert_eq!(location.states(), ["complete"]);
    say(&cluster, "FLUSHDB");
    location.run("restore --replace --yes", 0);
    assert_eq!(say(&cluster, "DBSIZE"), Answer::Integer(20_001));
    assert_eq!(say(&cluster, "LLEN list"), Answer::Integer(20_140));
    assert_eq!(say(&cluster, "STRLEN k140"), Answer::Integer(100_000));
}

#[test]
#[ignore = "slow"]
fn follower_survives_restart_and_keyspace_changes() {
    let mut cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    cluster.kill_all();
    cluster.start_all();
    cluster.cli(1, &["keyspace", "create", "orders"]);
    location.await_states(&["complete", "following"]);
    await_archived(&location, &cluster);
    let listed = location.list();
    assert!(listed[0]["restorable_to"].as_str() >= listed[1]["restorable_from"].as_str());

    cluster.cli(1, &["put", "order", "1", "--keyspace", "orders"]);
    await_archived(&location, &cluster);
    cluster.cli(1, &["keyspace", "drop", "orders", "--yes"]);
    location.await_states(&["complete", "complete", "following"]);
    follower.process.signal(Signal::INT);
    follower.finish(0);
    location.run("restore --keyspace orders", 0);
    assert_eq!(cluster.cli(1, &["get", "order", "--keyspace", "orders"]).trim(), "1");
}

#[test]
#[ignore = "slow"]
fn follower_notices_functions_without_a_strong_keyspace() {
    let cluster = Plan::nodes(1).with("default_mode", "eventual").start();
    let keyspaces = cluster.cli(1, &["keyspace", "list"]);
    assert!(!keyspaces.contains("strong"), "{keyspaces}");
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    let library = "#!lua name=lib\nredis.register_function('f', function() end)";
    assert_eq!(cluster.node(1).resp().say(&["FUNCTION", "LOAD", library]).error(), None);
    // The catalog is read after two seconds, and then once a minute.
    within(Duration::from_secs(60) + PATIENCE, "the follower notices the library", || {
        let log = fs::read_to_string(follower.log.path()).unwrap();
        log.contains("a user, function or setting has changed").then_some(())
    });
    location.await_states(&["complete", "following"]);
}

#[test]
#[ignore = "slow"]
fn follower_archives_available_partitions_during_outage() {
    let mut cluster = Cluster::start();
    let create = ["keyspace", "create", "lone", "--replication-factor=1", "--partitions=8"];
    cluster.cli(1, &create);
    let location = Location::directory(&cluster).at(&cluster);
    let _follower = location.start("create --follow");
    location.await_states(&["following"]);
    cluster.node_mut(3).kill();
    let files = || fs::read_dir(location.newest()).unwrap().count();
    let before = files();
    until("changes are archived", || {
        cluster.node(1).resp().say(&["INCR", "ticks"]);
        (files() > before + 3).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn full_restore_skips_newer_partial_backup() {
    let cluster = Plan::nodes(1).start();
    cluster.cli(1, &["keyspace", "create", "second"]);
    let location = Location::directory(&cluster).at(&cluster);
    say(&cluster, "SET key old");
    location.run("create", 0);
    location.run("create --keyspace second", 0);
    say(&cluster, "FLUSHDB");
    location.run("restore", 0);
    assert_eq!(say(&cluster, "GET key"), bulk("old"));
}

#[test]
fn follower_starts_full_backup_at_interval() {
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow --full-every 1s");
    until("a third backup begins", || (location.list().len() >= 3).then_some(()));
    follower.process.signal(Signal::TERM);
    follower.finish(0);
    location.run("verify", 0);
}

#[test]
#[ignore = "slow"]
fn history_gap_starts_new_backup() {
    let cluster = Plan::nodes(1).with("watch_history", "1KiB").start();
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    follower.process.signal(Signal::STOP);
    let began = std::time::Instant::now();
    until("the history outgrows its grace period", || {
        fill(&cluster, 10);
        (began.elapsed().as_secs() >= 8).then_some(())
    });
    follower.process.signal(Signal::CONT);
    location.await_states(&["complete", "following"]);
    follower.process.signal(Signal::TERM);
    assert!(follower.finish(0).contains("has a gap"));
}

#[test]
#[ignore = "slow"]
fn follower_refuses_replaced_cluster_at_same_address() {
    let mut cluster = Plan::nodes(1).start();
    // The new cluster lacks it, which looks like a dropped keyspace.
    cluster.cli(1, &["keyspace", "create", "second"]);
    let location = Location::directory(&cluster).at(&cluster);
    say(&cluster, "SET key old");
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    follower.process.signal(Signal::STOP);
    cluster.kill_all();
    cluster.node(1).wipe();
    cluster.start_all();
    say(&cluster, "SET key new");
    // Waits for the cluster id.
    Location { name: format!("{}-new", location.name), ..location.clone() }.run("create", 0);
    follower.process.signal(Signal::CONT);
    assert!(follower.finish(1).contains("was replaced by cluster"));
    location.run("restore --replace --yes", 0);
    assert_eq!(say(&cluster, "GET key"), bulk("old"));
}

#[test]
#[ignore = "slow"]
fn prune_keeps_backup_of_paused_follower() {
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    await_archived(&location, &cluster);
    follower.process.signal(Signal::STOP);
    let followed = location.newest();
    location.run("create", 0);
    for entry in fs::read_dir(&followed).unwrap() {
        let file = File::open(entry.unwrap().path()).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(3600)).unwrap();
    }
    assert!(location.run("prune --keep 1 --yes", 0).contains("deleted 0 of 2"));

    say(&cluster, "SET key late");
    follower.process.signal(Signal::CONT);
    follower.process.signal(Signal::TERM);
    follower.finish(0);
    let id = followed.file_name().unwrap().to_str().unwrap();
    say(&cluster, "FLUSHDB");
    location.run(&format!("restore --id {id}"), 0);
    assert_eq!(say(&cluster, "GET key"), bulk("late"));
    location.run("create", 0);
    assert!(location.run("prune --keep 1 --yes", 0).contains("deleted 2 of 3"));
}
