//! Joins and rolling upgrades.

use std::sync::Arc;

use kvorum_cluster::bootstrap::{Bootstrap, Candidate, Decision, MEMBERSHIP_KEY, Persisted};
use kvorum_cluster::placement::{BootstrapOptions, initial_layout};
use kvorum_control::Command;
use kvorum_core::format::FEATURE_LEVELS;
use kvorum_core::{Error, Mono, NodeId, mirror};
use kvorum_node::{Node, NodeView, Options, Serving, StartError};
use kvorum_storage::{RealDisk, Seed, Store};

use crate::world::{Running, TIMEOUT, World, eventually};

/// The options of a node that is alone, or joins through `seed`.
fn unlisted(world: &World, id: u32, seed: Option<usize>) -> Options {
    let options = world.options(id);
    let join = seed.map(|seed| options.peers[seed - 1].clone()).into_iter().collect();
    Options { peers: Vec::new(), join, default_mode: None, ..options }
}

async fn start(world: &World, options: Options) -> Running {
    world.start_with(options, Vec::new()).await.unwrap()
}

async fn refusal(options: Options) -> String {
    let run = async { Node::start(options, Vec::new()).await?.ended().await };
    let ended = tokio::time::timeout(TIMEOUT, run).await.unwrap();
    let Err(StartError::Refused(refusal)) = ended else { panic!("{ended:?}") };
    refusal.reason
}

#[tokio::test]
async fn node_awaiting_seed_can_be_stopped() {
    let world = World::new(2);
    let waiting = start(&world, unlisted(&world, 2, Some(1))).await;
    assert!(matches!(waiting.put("a", "1").await, Err(Error::NotServing(_))));
    waiting.stop().await;
    let second = start(&world, unlisted(&world, 2, Some(1))).await;
    eventually("it says why it waits", async || matches!(&second.node.status().serving, Serving::No(why) if why.contains("to join"))).await;
    let first = start(&world, unlisted(&world, 1, None)).await;
    second.connected(2).await;
    eventually("it serves", async || second.put("a", "1").await.is_ok()).await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test]
async fn a_join_cannot_bypass_authentication() {
    let world = World::new(2);
    for (admits_peers, advice) in [(false, "cluster_secret"), (true, "auth=required")] {
        let first = start(
            &world,
            Options { admits_peers, requires_auth: true, ..unlisted(&world, 1, None) },
        )
        .await;
        first.connected(1).await;
        assert!(refusal(unlisted(&world, 2, Some(1))).await.contains(advice));
        assert_eq!(first.node.layout().unwrap().nodes(), [NodeId::FIRST]);
        first.stop().await;
    }
}

/// Opens the store of node 1 as a4e0787 does. With `bootstraps`, it stops right after it has founded a
/// cluster of one node.
fn run_older_release(world: &World, bootstraps: bool) {
    let directory = world.data_dir(1).join("store");
    std::fs::create_dir_all(&directory).unwrap();
    let disk = Arc::new(RealDisk::open(&directory).unwrap());
    let options = world.options(1);
    let storage = kvorum_storage::Options {
        segment_bytes: 1 << 20,
        max_value: 1 << 10,
        ..Default::default()
    };
    let (mut store, found) = Store::open(disk, storage, Seed { bytes: [1; 32] }).unwrap();
    if !bootstraps {
        return;
    }
    let me = Candidate {
        cluster: options.cluster,
        node: NodeId::FIRST,
        nonce: 1,
        log_id: found.log_id,
        start: found.start,
        recovered: found.recovered,
        highest: found.highest,
        corrupted: false,
    };
    let layout = initial_layout(&[NodeId::FIRST], &BootstrapOptions::default()).unwrap();
    let bootstrap = Bootstrap::new(me, layout, Persisted::default(), Mono(0)).unwrap();
    let Decision::Persist(record) = bootstrap.decide(Mono(0)) else { panic!("no bootstrap") };
    mirror::put_local(&mut store, MEMBERSHIP_KEY, record).unwrap();
    let synced = store.seal().unwrap().run();
    store.complete(synced).unwrap();
}

/// The feature level in the first version of the metadata that has all nodes' reports.
async fn settled_level(node: &Running) -> u16 {
    let settled = || {
        let metadata = Arc::clone(&node.node.cluster()?.metadata);
        metadata.nodes.values().all(|one| one.info.log_id != 0).then_some(metadata.feature_level)
    };
    eventually("the reports are recorded", async || settled().is_some()).await;
    settled().unwrap()
}

#[tokio::test]
async fn cluster_bootstrapped_by_old_release_keeps_level() {
    let world = World::new(1);
    run_older_release(&world, true);
    let node = start(&world, unlisted(&world, 1, None)).await;
    assert_eq!(settled_level(&node).await, 1);
    node.stop().await;
}

#[tokio::test]
async fn new_cluster_is_ready_only_at_its_feature_level() {
    for size in [1_u32, 3] {
        let world = World::new(size as usize);
        let mut nodes = Vec::new();
        for id in 1..=size {
            nodes.push(world.start(id).await);
        }
        for node in &nodes {
            eventually("it is ready", async || node.node.status().serving == Serving::Yes).await;
            assert_eq!(node.node.cluster().unwrap().metadata.feature_level, FEATURE_LEVELS.1);
        }
        for node in nodes {
            node.stop().await;
        }
    }
}

#[tokio::test]
async fn aborted_bootstraps_do_not_lower_feature_level() {
    let world = World::new(2);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let options = Options { peer_listen: taken.local_addr().unwrap(), ..world.options(1) };
    assert!(world.start_with(options, Vec::new()).await.is_err());
    world.start(1).await.stop().await;
    run_older_release(&world, false);

    let nodes = [world.start(1).await, world.start(2).await];
    assert_eq!(settled_level(&nodes[0]).await, FEATURE_LEVELS.1);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test]
async fn feature_level_upgrade_requires_all_nodes() {
    let world = World::new(4);
    let release = |id, highest| {
        let mut options = Options { feature_levels: (1, highest), ..world.options(id) };
        options.peers.truncate(3);
        options
    };
    let level = |node: &Running| node.node.cluster().unwrap().metadata.feature_level;
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(start(&world, release(id, 1)).await);
    }
    for id in 1..=3 {
        for node in &nodes {
            node.connected(3).await;
        }
        eventually("the upgrade is decided", async || {
            matches!(
                nodes[0].node.administer(Command::Upgrade, false).await,
                Ok(_) | Err(Error::Invalid(_))
            )
        })
        .await;
        assert_eq!(level(&nodes[0]), 1);
        eventually("mixed releases serve", async || nodes[0].put("a", "1").await.is_ok()).await;
        nodes.remove(0).stop().await;
        nodes.push(start(&world, release(id, 2)).await);
    }
    eventually("the level rises", async || {
        nodes[0].node.administer(Command::Upgrade, false).await.is_ok()
            && nodes.iter().all(|node| node.node.cluster().is_some() && level(node) == 2)
    })
    .await;

    nodes.remove(2).stop().await;
    let joiner = |feature_levels| Options { feature_levels, ..unlisted(&world, 4, Some(1)) };
    for options in
        [release(3, 1), Options { gateway: true, ..release(4, 1) }, joiner((1, 1)), joiner((3, 4))]
    {
        let reason = refusal(options).await;
        assert!(reason.contains("has feature level 2"), "{reason}");
    }
    nodes.push(start(&world, release(3, 2)).await);
    nodes[2].connected(3).await;
    assert_eq!(nodes[2].get("a").await.unwrap().unwrap(), "1");
    for node in nodes {
        node.stop().await;
    }
}
