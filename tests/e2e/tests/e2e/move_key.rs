//! `MOVE` is atomic, whoever races with it, disconnects or dies.

use std::thread;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Plan, until};

fn connect(cluster: &Cluster, node: u32, database: u8) -> Resp {
    let mut client = cluster.node(node).resp();
    client.select(database).unwrap();
    client
}

fn send(client: &mut Resp, words: &[&str]) {
    client.push(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
    client.flush().unwrap();
}

fn exists(client: &mut Resp, key: &str) -> i64 {
    until("the key is unlocked", || match client.say(&["EXISTS", key]) {
        Answer::Integer(count) => Some(count),
        _ => None,
    })
}

#[test]
fn job_that_is_being_moved_is_popped_once() {
    let cluster = Cluster::start();
    let [mover, source, worker] =
        &mut [(1, 0), (2, 0), (3, 2)].map(|(node, database)| connect(&cluster, node, database));
    assert_eq!(mover.say(&["MOVE", "absent", "2"]), Answer::Integer(0));
    let mut moved = 0;
    for round in 0..40 {
        let key = &format!("queue{round}");
        source.say(&["RPUSH", key, "job"]);
        send(worker, &["BLPOP", key, "0.2"]);
        send(mover, &["MOVE", key, "2"]);
        // Each read delays the pop by a round trip, so that it meets every step of the move.
        (0..round % 10).for_each(|_| drop(source.say(&["EXISTS", key])));
        let here = source.say(&["LPOP", key]).value().is_some();
        assert_eq!(mover.receive().unwrap(), Answer::Integer((!here).into()), "{key}");
        let there = matches!(worker.receive().unwrap(), Answer::Array(_))
            || worker.say(&["LPOP", key]).value().is_some();
        assert_ne!(here, there, "{key}");
        moved += usize::from(there);
    }
    assert!(moved > 0);
}

#[test]
#[ignore = "slow"]
fn keys_end_in_one_database_when_clients_leave_and_nodes_die() {
    let mut cluster = Plan::nodes(4).with("default_partitions", "4").start();
    let keys: Vec<_> = (0..24).map(|number| format!("k{number}")).collect();
    connect(&cluster, 1, 2).say(&["SET", "created", "1"]);
    for key in &keys {
        connect(&cluster, 1, 0).say(&["HSET", key, "field", &"v".repeat(50_000)]);
    }
    for victim in 1..=4 {
        let clients =
            keys.iter().map(|_| [0, 2].map(|database| connect(&cluster, victim, database)));
        let clients: Vec<_> = clients.collect();
        let mut observer = connect(&cluster, victim % 4 + 1, 2);
        thread::scope(|scope| {
            for (key, mut clients) in keys.iter().zip(clients) {
                scope.spawn(move || {
                    let mut shuttle = |side: usize, to: &[u8]| {
                        clients[side].call(&[b"MOVE", key.as_bytes(), to]).is_ok()
                    };
                    while shuttle(0, b"2") && shuttle(1, b"0") {}
                });
            }
            for seen in [1, 0, 1] {
                until("a key moves", || (exists(&mut observer, "k0") == seen).then_some(()));
            }
            cluster.node_mut(victim).kill();
        });
        cluster.node_mut(victim).start();
        cluster.await_whole();
        for key in &keys {
            send(&mut connect(&cluster, victim, 0), &["MOVE", key, "2"]);
        }
        let [source, destination] = &mut [0, 2].map(|database| connect(&cluster, 1, database));
        for key in &keys {
            // A key now moves only one way, so these reads show it in both or in neither if it ever is.
            let before = exists(destination, key);
            let here = exists(source, key);
            let after = exists(destination, key);
            assert!(before + here <= 1 && here + after >= 1, "{key}: {before} {here} {after}");
        }
    }
}

#[test]
fn key_leaves_a_full_keyspace_and_enters_none() {
    let cluster = Plan::nodes(1).start();
    let [full, other] = &mut [5, 0].map(|database| connect(&cluster, 1, database));
    for key in ["leaves", "stays"] {
        full.say(&["SET", key, &"v".repeat(2000)]);
    }
    assert!(full.say(&["CONFIG", "SET", "maxmemory", "1"]).is_ok());
    until("the keyspace is full", || full.say(&["SET", "more", "v"]).error().map(drop));
    assert_eq!(full.say(&["MOVE", "leaves", "0"]), Answer::Integer(1));
    let refused = other.say(&["MOVE", "leaves", "5"]);
    assert!(refused.error().is_some_and(|text| text.starts_with("OOM")), "{refused:?}");
    assert_eq!([exists(other, "leaves"), exists(full, "leaves")], [1, 0]);
}

#[test]
fn dbsize_counts_no_moving_key_twice_and_wait_is_not_held_up() {
    const KEYS: i64 = 120;
    let cluster = Cluster::start();
    let mut writer = connect(&cluster, 1, 0);
    (0..KEYS).for_each(|key| assert!(writer.say(&["SET", &key.to_string(), "v"]).is_ok()));
    let size = |client: &mut Resp| match client.say(&["DBSIZE"]) {
        Answer::Integer(size) => size,
        other => panic!("{other:?}"),
    };
    let mut counters =
        [1, 2, 3].map(|node| [0, 1].map(|database| connect(&cluster, node, database)));
    thread::scope(|scope| {
        let movers = [0, 1, 2, 3].map(|first| {
            let mut client = connect(&cluster, 1, 0);
            scope.spawn(move || {
                for key in (first..KEYS).step_by(4) {
                    assert_eq!(client.say(&["MOVE", &key.to_string(), "1"]), Answer::Integer(1));
                }
            })
        });
        assert_eq!(writer.say(&["WAIT", "2", "0"]), Answer::Integer(2));
        while !movers.iter().all(thread::ScopedJoinHandle::is_finished) {
            for [source, destination] in &mut counters {
                let arrived = size(destination);
                assert!(arrived + size(source) <= KEYS);
            }
        }
    });
}
