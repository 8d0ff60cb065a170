//! Joins and rolling upgrades.

use std::sync::Arc;

use kvorum_control::Command;
use kvorum_core::format::FEATURE_LEVELS;
use kvorum_core::{Error, NodeId};
use kvorum_node::{Node, NodeView, Options, Serving, StartError};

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

#[tokio::test]
async fn new_cluster_is_ready_with_its_id_and_feature_level() {
    for size in [1_u32, 3] {
        let world = World::new(size as usize);
        let mut nodes = Vec::new();
        for id in 1..=size {
            nodes.push(world.start(id).await);
        }
        for node in &nodes {
            eventually("it is ready", async || node.node.status().serving == Serving::Yes).await;
            let metadata = Arc::clone(&node.node.cluster().unwrap().metadata);
            assert_eq!(metadata.feature_level, FEATURE_LEVELS.1);
            assert_ne!(metadata.cluster_id, 0);
        }
        for node in nodes {
            node.stop().await;
        }
    }
}

#[tokio::test]
async fn feature_level_upgrade_requires_all_nodes() {
    let world = World::new(4);
    let old = FEATURE_LEVELS.1;
    let new = old + 1;
    let release = |id, highest| {
        let mut options = Options { feature_levels: (old, highest), ..world.options(id) };
        options.peers.truncate(3);
        options
    };
    let level = |node: &Running| node.node.cluster().unwrap().metadata.feature_level;
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(start(&world, release(id, old)).await);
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
        assert_eq!(level(&nodes[0]), old);
        eventually("mixed releases serve", async || nodes[0].put("a", "1").await.is_ok()).await;
        nodes.remove(0).stop().await;
        nodes.push(start(&world, release(id, new)).await);
    }
    eventually("the level rises", async || {
        nodes[0].node.administer(Command::Upgrade, false).await.is_ok()
            && nodes.iter().all(|node| node.node.cluster().is_some() && level(node) == new)
    })
    .await;

    nodes.remove(2).stop().await;
    let joiner = |feature_levels| Options { feature_levels, ..unlisted(&world, 4, Some(1)) };
    for options in [
        release(3, old),
        Options { gateway: true, ..release(4, old) },
        joiner((old, old)),
        joiner((new + 1, new + 2)),
    ] {
        let reason = refusal(options).await;
        assert!(reason.contains(&format!("has feature level {new}")), "{reason}");
    }
    nodes.push(start(&world, release(3, new)).await);
    nodes[2].connected(3).await;
    assert_eq!(nodes[2].get("a").await.unwrap().unwrap(), "1");
    for node in nodes {
        node.stop().await;
    }
}
