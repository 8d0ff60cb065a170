//! A backup is one moment of the whole cluster: of its keyspaces, their names, its users and settings.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Plan, until};

use super::follow::await_archived;
use super::{Location, bulk, fill, say};

fn say_in(cluster: &Cluster, database: u8, line: &str) -> Answer {
    let mut client = cluster.node(1).resp();
    client.select(database).unwrap();
    client.say(&line.split(' ').collect::<Vec<_>>())
}

/// Runs `work` while another thread repeats `load`.
fn under_load(mut load: impl FnMut() + Send, work: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                load();
            }
        });
        let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_done.store(true, Ordering::Relaxed);
        worked.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn keyspaces_end_at_one_moment() {
    const DATABASES: u8 = 8;
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    let mut clients: Vec<_> = (0..DATABASES).map(|_| cluster.node(1).resp()).collect();
    (0..).zip(&mut clients).for_each(|(database, client)| client.select(database).unwrap());
    // Each counter follows the one before it, so their values never rise from one database to the next.
    let mut count = || clients.iter_mut().for_each(|client| drop(client.say(&["INCR", "n"])));
    count();
    under_load(count, || (0..8).for_each(|_| drop(location.run("create", 0))));
    for backup in location.list() {
        location
            .run(&format!("restore --replace --yes --id {}", backup["id"].as_str().unwrap()), 0);
        let count = |database| match say_in(&cluster, database, "INCRBY n 0") {
            Answer::Integer(count) => count,
            other => panic!("{other:?}"),
        };
        let counts: Vec<_> = (0..DATABASES).map(count).collect();
        assert!(counts.is_sorted_by(|a, b| a >= b) && counts[0] - counts[7] <= 1, "{counts:?}");
    }
}

#[test]
#[ignore = "slow"]
fn swaps_do_not_fail_a_backup() {
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    fill(&cluster, 300);
    say_in(&cluster, 3, "SET catalog blue");
    say_in(&cluster, 4, "SET catalog green");
    under_load(
        || assert!(say(&cluster, "SWAPDB 3 4").is_ok()),
        || drop(location.run("create --rate 4KiB", 0)),
    );
    location.run("restore --replace --yes", 0);
    let found = [3, 4].map(|database| say_in(&cluster, database, "GET catalog"));
    assert!(found.contains(&bulk("blue")) && found.contains(&bulk("green")), "{found:?}");
}

#[test]
#[ignore = "slow"]
fn archive_follows_swaps_functions_and_settings_without_a_gap() {
    let cluster = Plan::nodes(1).start();
    say(&cluster, "SET catalog blue");
    say_in(&cluster, 7, "SET catalog green");
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow");
    location.await_states(&["following"]);
    let before = await_archived(&location, &cluster);
    await_archived(&location, &cluster);
    let library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)";
    for command in [
        &["SWAPDB", "0", "7"][..],
        &["FUNCTION", "LOAD", library],
        &["CONFIG", "SET", "maxmemory", "1gb", "notify-keyspace-events", "AKE"],
    ] {
        assert_eq!(cluster.node(1).resp().say(command).error(), None);
    }
    await_archived(&location, &cluster);
    assert_eq!(location.states(), ["following"]);
    drop(follower);

    let setting = |name: &str, value| Answer::Array(vec![bulk(name), bulk(value)]);
    for (flags, catalog, events, limit) in
        [(format!("--at {before}"), "blue", "", "0"), (String::new(), "green", "AKE", "1073741824")]
    {
        let restored = Plan::nodes(1).start();
        location.at(&restored).run(format!("restore {flags}").trim(), 0);
        assert_eq!(say(&restored, "GET catalog"), bulk(catalog));
        assert_eq!(
            say(&restored, "CONFIG GET notify-keyspace-events"),
            setting("notify-keyspace-events", events)
        );
        assert_eq!(say(&restored, "CONFIG GET maxmemory"), setting("maxmemory", limit));
        assert_eq!(say_in(&restored, 0, "FCALL f 0") == Answer::Integer(7), flags.is_empty());
    }
}

#[test]
#[ignore = "slow"]
fn restore_to_a_time_leaves_eventual_keyspaces() {
    let cluster = Plan::nodes(1).with("showcase", "true").start();
    let location = Location::directory(&cluster).at(&cluster);
    let _follower = location.start("create --follow");
    location.await_states(&["following"]);
    say(&cluster, "SET order 1");
    say_in(&cluster, 1, "SET cart 1");
    let time = await_archived(&location, &cluster);
    say(&cluster, "FLUSHDB");
    let output = location.run(&format!("restore --at {time} --replace --yes"), 0);
    assert!(output.contains("eventual keyspace eventual is left as it is"), "{output}");
    assert_eq!(
        [say(&cluster, "GET order"), say_in(&cluster, 1, "GET cart")],
        [bulk("1"), bulk("1")]
    );
}

#[test]
fn restore_undoes_a_split_and_the_oldest_keyspace_dates_the_backups() {
    let cluster = Plan::nodes(1).with("default_partitions", "4").start();
    let location = Location::directory(&cluster).at(&cluster);
    say(&cluster, "SET a 1");
    say_in(&cluster, 3, "SET scratch 1");
    let last_backup = || {
        let activity =
            kvorum_e2e::http::get(cluster.node(1).ports().http, "/v1/problems").unwrap().json();
        activity.get("last_backup_ms").and_then(serde_json::Value::as_u64)
    };
    location.run("create --keyspace db3", 0);
    assert_eq!(last_backup(), None);
    location.run("create --keyspace default", 0);
    until("both keyspaces have a backup", last_backup);

    assert!(
        say_in(&cluster, 0, "RENAME a b").error().is_some_and(|text| text.starts_with("CROSSSLOT"))
    );
    location.run("restore --keyspace default --partitions 1 --replace --yes", 0);
    assert!(say(&cluster, "RENAME a b").is_ok());
}

#[test]
#[ignore = "slow"]
fn moving_key_is_restored_into_one_database() {
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    let keys: Vec<_> = (0..16).map(|number| format!("k{number}")).collect();
    say_in(&cluster, 2, "SET created 1");
    keys.iter().for_each(|key| drop(say(&cluster, &format!("RPUSH {key} {}", "v".repeat(20_000)))));
    let mut clients: Vec<_> = keys.iter().map(|_| cluster.node(1).resp()).collect();
    let shuttle = || {
        thread::scope(|scope| {
            for (key, client) in keys.iter().zip(&mut clients) {
                scope.spawn(move || {
                    for (from, to) in [("0", "2"), ("2", "0")] {
                        client.say(&["SELECT", from]);
                        assert_eq!(client.say(&["MOVE", key, to]), Answer::Integer(1));
                    }
                });
            }
        });
    };
    under_load(shuttle, || (0..8).for_each(|_| drop(location.run("create", 0))));
    for backup in location.list() {
        location
            .run(&format!("restore --replace --yes --id {}", backup["id"].as_str().unwrap()), 0);
        for key in &keys {
            let found = [0, 2].map(|database| say_in(&cluster, database, &format!("LLEN {key}")));
            assert!([0, 1].iter().all(|len| found.contains(&Answer::Integer(*len))), "{found:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn archive_follows_new_and_dropped_keyspaces_until_the_next_backup() {
    let cluster = Plan::nodes(1).start();
    cluster.cli(1, &["keyspace", "create", "obsolete"]);
    say(&cluster, "SET job 1");
    let location = Location::directory(&cluster).at(&cluster);
    let follower = location.start("create --follow --rate 4KiB");
    location.await_states(&["following"]);
    let first = location.list()[0]["id"].as_str().unwrap().to_owned();
    // At this rate the next backup takes minutes.
    fill(&cluster, 5000);
    assert_eq!(say(&cluster, "MOVE job 5"), Answer::Integer(1));
    cluster.cli(1, &["keyspace", "drop", "obsolete", "--yes"]);
    say_in(&cluster, 5, "SET later 1");
    let mut ends = Vec::new();
    until("the first backup goes on", || {
        say(&cluster, "INCR ticks");
        ends.push(location.list()[0]["restorable_to"].clone());
        ends.dedup();
        ends.get(2).map(drop)
    });
    drop(follower);

    let restored = Plan::nodes(1).start();
    location.at(&restored).run(&format!("restore --id {first}"), 0);
    assert_eq!(say(&restored, "EXISTS job"), Answer::Integer(0));
    assert_eq!(say_in(&restored, 5, "EXISTS job later"), Answer::Integer(2));
    assert!(!restored.cli(1, &["keyspace", "list"]).contains("obsolete"));
}

/// Its follower has archived a new database, a move to it and a setting.
#[test]
fn backup_format_5_restores() {
    let name = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/backup/fixtures/format-5/plain");
    let cluster = Plan::nodes(1).start();
    Location { name: name.to_owned(), environment: Vec::new() }.at(&cluster).run("restore", 0);
    assert_eq!(say(&cluster, "EXISTS job"), Answer::Integer(0));
    assert_eq!(say_in(&cluster, 5, "LPOP job"), bulk("a"));
    let setting = Answer::Array(vec![bulk("notify-keyspace-events"), bulk("AKE")]);
    assert_eq!(say(&cluster, "CONFIG GET notify-keyspace-events"), setting);
}

#[test]
#[ignore = "slow"]
fn restore_to_just_after_a_swap_has_the_swap() {
    let cluster = Plan::nodes(1).start();
    say_in(&cluster, 2, "SET catalog green");
    let location = Location::directory(&cluster).at(&cluster);
    let _follower = location.start("create --follow");
    location.await_states(&["following"]);
    await_archived(&location, &cluster);
    say(&cluster, "SWAPDB 0 2");
    say(&cluster, "SET after 1");
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    await_archived(&location, &cluster);
    location.run(&format!("restore --at {} --replace --yes", kvorum_core::format_time(now + 5)), 0);
    assert_eq!(say(&cluster, "EXISTS catalog after"), Answer::Integer(2));
}
