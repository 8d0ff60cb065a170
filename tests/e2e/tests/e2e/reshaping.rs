//! A cluster under load grows, splits, shrinks and heals.

use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use kvorum_client::{Error, Options};
use kvorum_e2e::{Cluster, Layout, Load, Rpc, http, until};

use crate::keyspaces::Keyspace;
use crate::linearizability::assert_linearizable_during;

/// The node that stays up. The others that bootstrap the cluster are killed.
const SURVIVOR: u32 = 3;

#[test]
#[ignore = "slow"]
fn strong_keyspace_resizes_and_heals_under_load() {
    let mut cluster = Keyspace::Strong(Layout::Unsharded).plan().with("evict_after", "10s").start();
    assert_linearizable_during(&mut cluster, |cluster| {
        under_load(cluster, 16, |client, count| {
            assert_eq!(client.increment("counter", 1).expect("no request fails"), count);
        });
    });
}

#[test]
#[ignore = "slow"]
fn eventual_keyspace_resizes_and_heals_under_load() {
    let mut cluster = Keyspace::Eventual.plan().with("evict_after", "10s").start();
    under_load(&mut cluster, 512, |client, count| {
        let key = format!("key{}", count % 100);
        let value = count.to_string();
        // The client leaves a write of unknown outcome to its caller, who may repeat a put.
        until("the put is acknowledged", || match client.put(&key, &*value) {
            Err(Error::Unknown { .. }) => None,
            result => Some(result.expect("no write is refused")),
        });
        assert_eq!(client.get(&key).expect("no read fails").expect("it was written").value, value);
    });
}

/// Reshapes the cluster while Redis clients keep a ledger and the Rust client repeats `request`.
fn under_load(cluster: &mut Cluster, partitions: usize, request: fn(&Rpc, i64)) {
    let mut options =
        Options::new(cluster.nodes().iter().map(|node| format!("127.0.0.1:{}", node.ports().grpc)));
    (options.timeout, options.retries_per_ten) = (Duration::from_secs(20), 10);
    let (running, stopped) = mpsc::channel::<()>();
    let requests = thread::spawn(move || {
        let client = Rpc::of(options);
        for count in (1..).take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)) {
            request(&client, count);
        }
    });
    let load = Load::start(&cluster.resp_ports());
    reshape(cluster, partitions, &load);
    drop(running);
    requests.join().expect("every request succeeded");
    load.stop().verify(&[SURVIVOR, 4, 5].map(|id| cluster.node(id).ports().resp));
}

fn reshape(cluster: &mut Cluster, partitions: usize, load: &Load) {
    load.await_progress(500);
    cluster.join();
    cluster.join();
    cluster.cli(
        SURVIVOR,
        &[
            "keyspace",
            "split",
            "default",
            "--partitions",
            &partitions.to_string(),
            "--yes",
            "--timeout=3m",
        ],
    );
    assert_spread(cluster, partitions, &[1, 2, 3, 4, 5]);
    load.await_progress(200);

    cluster.cli(SURVIVOR, &["cluster", "drain", "4", "--yes", "--timeout=3m"]);
    assert_spread(cluster, partitions, &[1, 2, 3, 5]);
    until("the drained node holds no key", || {
        (cluster.node(4).rpc().status().ok()?.keys == 0).then_some(())
    });
    load.await_progress(200);

    cluster.node_mut(1).kill();
    until("the death is noticed", || (cluster.node(SURVIVOR).sees() == 4).then_some(()));
    assert_spread(cluster, partitions, &[2, 3, 5]);
    cluster.cli(SURVIVOR, &["cluster", "can-stop", "2"]);
    cluster.node_mut(2).kill();
    load.await_progress(500);
}

/// Once the cluster has settled, these nodes hold three replicas of each partition in even shares.
fn assert_spread(cluster: &Cluster, partitions: usize, nodes: &[u32]) {
    cluster.cli(SURVIVOR, &["cluster", "wait", "--timeout", "180s"]);
    let layout = http::get(cluster.node(SURVIVOR).ports().http, "/v1/layout").unwrap().json();
    let replicas = || {
        layout["partitions"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|one| one["replicas"].as_array().unwrap())
    };
    let counts: Vec<usize> =
        nodes.iter().map(|id| replicas().filter(|node| *node == id).count()).collect();
    assert_eq!((replicas().count(), counts.iter().sum()), (3 * partitions, 3 * partitions));
    assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
}
