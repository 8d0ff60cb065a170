//! Which backups `prune` keeps, and which one `restore` chooses.

use std::fs;

use kvorum_e2e::{Cluster, Plan};
use rustix::process::Signal;

use super::{Location, bulk, say};

fn ids(location: &Location) -> Vec<String> {
    location.list().iter().map(|one| one["id"].as_str().unwrap().to_owned()).collect()
}

/// Makes two backups. Only the older, which has a follower, holds the key `late`.
fn outlast(cluster: &Cluster, between: impl FnOnce()) -> Location {
    let location = Location::directory(cluster).at(cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    between();
    location.run("create", 0);
    say(cluster, "SET late precious");
    follower.process.signal(Signal::TERM);
    follower.finish(0);
    location
}

#[test]
fn prune_keeps_older_backup_with_later_changes() {
    let cluster = Plan::nodes(1).start();
    let location = outlast(&cluster, || ());
    assert!(location.run("prune --keep 1 --yes", 0).contains("deleted 0 of 2"));
}

#[test]
#[ignore = "slow"]
fn restore_prefers_older_backup_with_later_changes() {
    let cluster = Plan::nodes(1).start();
    let location = outlast(&cluster, || ());
    for line in ["restore", "restore --keyspace default"] {
        say(&cluster, "FLUSHDB");
        location.run(line, 0);
        assert_eq!(say(&cluster, "GET late"), bulk("precious"));
    }
    let segment = format!("{}/changes-00000000", ids(&location)[0]);
    fs::remove_file(cluster.scratch().join("backups").join(&segment)).unwrap();
    assert!(location.run("restore --replace --dry-run", 0).contains(&segment));
}

#[test]
fn restore_requires_id_when_newest_backup_is_ambiguous() {
    let cluster = Plan::nodes(1).start();
    cluster.cli(1, &["keyspace", "create", "carts", "--mode", "eventual"]);
    let location = outlast(&cluster, || {
        cluster.cli(1, &["put", "cart", "3", "--keyspace", "carts"]);
    });
    location.fails("restore --replace --yes", 1, "older or no data of carts; choose one with --id");
    for (keyspace, key, value) in [("default", "late", "precious"), ("carts", "cart", "3")] {
        let copy = format!("{keyspace}-copy");
        location.run(&format!("restore --keyspace {keyspace} --as {copy}"), 0);
        assert_eq!(cluster.cli(1, &["get", key, "--keyspace", &copy]).trim(), value);
    }
}

#[test]
#[ignore = "slow"]
fn corrupt_backup_never_makes_full_restore_partial() {
    let cluster = Plan::nodes(1).start();
    cluster.cli(1, &["keyspace", "create", "second"]);
    let location = Location::directory(&cluster).at(&cluster);
    location.run("create", 0);
    fs::write(location.newest().join("manifest"), "damaged").unwrap();
    location.run("create --keyspace second", 0);
    let ids = ids(&location);
    location.fails("restore --replace --yes", 1, &format!("{}/manifest is damaged", ids[0]));
    location.run("restore --keyspace second", 0);
    location.run(&format!("restore --id {}", ids[1]), 0);

    say(&cluster, "SET key value");
    location.run("create", 0);
    location.run("create --keyspace second", 0);
    say(&cluster, "FLUSHDB");
    location.run("restore", 0);
    assert_eq!(say(&cluster, "GET key"), bulk("value"));
}

#[test]
fn prune_keeps_only_backup_of_keyspace() {
    let cluster = Plan::nodes(1).start();
    cluster.cli(1, &["keyspace", "create", "second"]);
    let plain = Location::directory(&cluster).at(&cluster);
    let key_file = cluster.scratch().join("backup.key");
    fs::write(&key_file, "ab".repeat(32)).unwrap();
    let keyless = Location { name: format!("{}-encrypted", plain.name), ..plain.clone() };
    let encrypted = keyless.with("KVORUM_BACKUP_KEY_FILE", key_file.to_str().unwrap());
    for location in [&plain, &encrypted] {
        for keyspace in ["second", "default", "default"] {
            location.run(&format!("create --keyspace {keyspace}"), 0);
        }
    }
    let text = keyless.run("prune --keep 1 --yes", 0);
    assert!(text.contains("deleted 0 of 3") && text.contains("pass --key-file"), "{text}");
    for location in [&plain, &encrypted] {
        let mut expected = ids(location);
        expected.remove(1);
        location.run("prune --keep 1 --yes", 0);
        assert_eq!(ids(location), expected);
    }
    encrypted.run("create", 0);
    assert!(keyless.run("prune --keep 1 --yes", 0).contains("deleted 2 of 3"));
}
