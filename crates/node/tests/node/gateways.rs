//! Gateways before a cluster: blank at every start, and counted by nobody.

use std::time::Duration;

use kvorum_core::{Consistency, Executed, Item, Op, Outcome, Reply, Want};
use kvorum_node::{Node, Options, Serving};

use crate::world::{Running, World, eventually};

async fn gateway(world: &World) -> Node {
    let options = Options { gateway: true, ..world.options(1) };
    let gateway = Node::start(options, Vec::new()).await.unwrap();
    connected(&gateway, 3).await;
    gateway
}

async fn connected(gateway: &Node, nodes: usize) {
    eventually("the gateway serves and sees the nodes", async || {
        let status = gateway.status();
        let up = status.nodes.iter().filter(|node| node.up).count();
        status.serving == Serving::Yes && up == nodes
    })
    .await;
}

/// Has a gateway do what a request to a node would be.
async fn run(gateway: &Node, node: &Running, op: Op) -> Outcome<Reply> {
    let mut request = node.request(op, None);
    request.deadline = gateway.now().mono + Duration::from_secs(5);
    gateway.run(request).await
}

fn get(key: &str) -> Op {
    Op::Get { key: key.to_owned().into(), want: Want::Value }
}

#[tokio::test]
async fn transient_gateways_do_not_count_as_nodes() {
    let world = World::new(3);
    let mut nodes = world.start_all().await;
    let first = gateway(&world).await;
    let second = gateway(&world).await;
    assert_ne!(first.status().id, second.status().id);
    for n in 0..50 {
        let put = nodes[0].put_request(&format!("key-{n}"), format!("{n}")).op;
        run(&first, &nodes[0], put).await.unwrap();
    }
    first.stop().await;
    eventually("the nodes have forgotten the first gateway", async || {
        nodes.iter().all(|node| node.node.status().gateways.len() == 1)
    })
    .await;
    let third = gateway(&world).await;
    for n in 0..50 {
        let read = run(&third, &nodes[0], get(&format!("key-{n}"))).await;
        let Ok(Reply::Found(Item { value, .. })) = read else { panic!("{read:?}") };
        assert_eq!(value, format!("{n}"));
        let read = nodes[1].get_at(&format!("key-{n}"), Consistency::All).await;
        assert!(read.unwrap().is_some());
    }
    assert_eq!((third.status().keys, nodes[0].node.status().nodes.len()), (0, 3));

    nodes.remove(2).stop().await;
    connected(&third, 2).await;
    for n in 0..50 {
        let read = run(&third, &nodes[0], get(&format!("key-{n}"))).await;
        assert!(matches!(read, Ok(Reply::Found(_))), "{read:?}");
    }
    nodes.remove(1).stop().await;
    connected(&third, 1).await;
    // One node and two gateways are no majority of three.
    let refused = run(&third, &nodes[0], get("key-1")).await.unwrap_err();
    assert_eq!(refused.executed(), Executed::No);
    nodes.remove(0).stop().await;
    eventually("a gateway without nodes says so", async || {
        matches!(third.status().serving, Serving::No(_))
    })
    .await;
    second.stop().await;
    third.stop().await;
}
