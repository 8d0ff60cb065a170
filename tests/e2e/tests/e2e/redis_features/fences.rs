//! No node serves a function or a database that has been replaced.

use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Node, Plan, until};

use super::{connect, retry};

const GET: &[&str] = &["GET", "key"];
const CALL: &[&str] = &["FCALL", "version", "1", "key"];
const KEYLESS_CALL: &[&str] = &["FCALL", "version", "0"];
const SWAP: &[&str] = &["SWAPDB", "0", "2"];
const LAST_VERSION: i64 = 5;
const PAIRS: usize = 8;

#[test]
#[ignore = "slow"]
fn swaps_and_replaced_functions_hold_under_load_and_on_frozen_nodes() {
    let cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let [leader, follower, healthy] = cluster.roles("key").map(|id| cluster.node(id));
    change_under_load(&cluster);
    let mut gateway = cluster.gateway(1);
    gateway.start();
    gateway.await_whole();
    for frozen in [&gateway, leader, follower] {
        change_while_frozen(frozen, healthy);
    }
}

fn change_while_frozen(frozen: &Node, healthy: &Node) {
    let mut admin = connect(healthy, 0);
    write_values(healthy);
    load(&mut admin, 0);
    let mut probes = [
        (0, GET, bulk("two")),
        (2, GET, bulk("zero")),
        (0, CALL, Answer::Integer(1)),
        (0, KEYLESS_CALL, Answer::Integer(1)),
    ]
    .map(|(database, command, new)| (connect(frozen, database), command, new));
    for (resp, command, new) in &mut probes {
        assert_ne!(retry(resp, command), *new);
    }

    frozen.freeze();
    load(&mut admin, 1);
    until("a swap is acknowledged", || {
        // An attempt with an unknown outcome may have swapped them.
        write_values(healthy);
        admin.say(SWAP).is_ok().then_some(())
    });
    for (resp, command, _) in &mut probes {
        send(resp, &[*command]);
    }
    frozen.thaw();

    for (mut resp, command, new) in probes {
        let answer = resp.receive().unwrap();
        let what = format!("{command:?} on node {}", frozen.id());
        assert!(answer == new || answer.error().is_some(), "{what}: {answer:?}");
        assert_eq!(retry(&mut resp, command), new, "{what}");
    }
}

fn change_under_load(cluster: &Cluster) {
    let connect_all = || cluster.running().map(|node| connect(node, 0)).collect::<Vec<_>>();
    let mut admins = connect_all();
    let mut readers = connect_all();
    write_values(cluster.node(1));
    load(&mut admins[0], 0);
    for reader in &mut readers {
        retry(reader, CALL);
    }
    let acknowledged = AtomicI64::new(0);
    thread::scope(|scope| {
        let changes = scope.spawn(|| {
            for version in 1..=LAST_VERSION {
                admins.rotate_left(1);
                retry(&mut admins[0], SWAP);
                load(&mut admins[1], version);
                acknowledged.store(version, Ordering::SeqCst);
            }
        });
        while !changes.is_finished() {
            read_through_all(&mut readers, acknowledged.load(Ordering::SeqCst));
        }
    });
    retry(&mut admins[0], &["SET", "key", "last"]);
    for reader in &mut readers {
        assert_eq!(retry(reader, GET), bulk("last"));
        assert_eq!(retry(reader, CALL), Answer::Integer(LAST_VERSION));
    }
}

fn read_through_all(readers: &mut [Resp], oldest: i64) {
    let values = vec![bulk("zero"), bulk("two")];
    let versions: Vec<_> = (oldest..=LAST_VERSION).map(Answer::Integer).collect();
    for reader in &mut *readers {
        send(reader, &[GET, CALL].repeat(PAIRS));
    }
    for reader in readers {
        for valid in [&values, &versions].repeat(PAIRS) {
            let answer = reader.receive().unwrap();
            assert!(
                valid.contains(&answer) || answer.is_not_executed(),
                "{answer:?}, not {valid:?}"
            );
        }
    }
}

fn write_values(node: &Node) {
    retry(&mut connect(node, 0), &["SET", "key", "zero"]);
    retry(&mut connect(node, 2), &["SET", "key", "two"]);
}

fn load(resp: &mut Resp, version: i64) {
    let library = format!(
        "#!lua name=lib\nredis.register_function{{function_name = 'version', \
         callback = function() return {version} end, flags = {{'no-writes'}}}}"
    );
    retry(resp, &["FUNCTION", "LOAD", "REPLACE", &library]);
}

fn send(resp: &mut Resp, commands: &[&[&str]]) {
    for command in commands {
        resp.push(&command.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
    }
    resp.flush().unwrap();
}

fn bulk(text: &str) -> Answer {
    Answer::Bulk(text.into())
}
