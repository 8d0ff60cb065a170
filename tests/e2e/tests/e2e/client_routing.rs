//! The Rust client sends each request to the leader of its key.

use std::time::Duration;

use kvorum_client::{Client, Consistency, Operation, Options, PutOptions};
use kvorum_e2e::{Cluster, Node, Plan, on_both_layouts, until};
use tokio::runtime::Builder;

const METHODS: [&str; 5] = ["Put", "Get", "Txn", "Batch", "Delete"];

/// The ids of the running nodes that answer requests for keys while `work` runs.
fn asked_during(cluster: &Cluster, work: impl FnOnce()) -> Vec<u32> {
    let calls = |node: &Node| -> f64 {
        let series = METHODS.map(|name| format!("kv_grpc_requests_total{{method=\"{name}\"}}"));
        series.iter().map(|series| node.metric(series)).sum()
    };
    let nodes = cluster.nodes().iter().filter(|node| node.is_up());
    let before: Vec<(&Node, f64)> = nodes.map(|node| (node, calls(node))).collect();
    work();
    let asked = before.into_iter().filter(|(node, before)| calls(node) > *before);
    asked.map(|(node, _)| node.id()).collect()
}

/// One request of each method; all must succeed.
async fn use_key(client: &Client, key: &str) {
    client.put(key.to_owned(), "1").await.unwrap();
    assert_eq!(client.get(key.to_owned()).await.unwrap().unwrap().value, "1");
    assert_eq!(client.increment(key.to_owned(), 1).await.unwrap(), 2);
    let tagged = format!("{{{key}}}:tagged").into();
    let options = PutOptions::default();
    client.batch(&[Operation::Put { key: tagged, value: "v".into(), options }]).await.unwrap();
    client.delete(key.to_owned()).await.unwrap();
}

#[test]
fn requests_follow_leader_across_failover() {
    on_both_layouts(|layout| {
        let mut cluster = Plan::nodes(3).layout(layout).start();
        cluster.await_spread();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let connect = |consistency| {
            // In reverse, so that the position of an endpoint does not give its node away.
            let options = Options::new(cluster.nodes().iter().rev().map(Node::endpoint));
            let timeout = Duration::from_secs(20);
            let options = Options { consistency, timeout, retries_per_ten: 10, ..options };
            runtime.block_on(async { Client::new(options) }).unwrap()
        };
        let client = connect(None);
        let follower = connect(Some(Consistency::Follower));
        let await_routed = |cluster: &Cluster, client: &Client, key: &str| {
            until(&format!("only the leader of {key} is asked"), || {
                let asked = asked_during(cluster, || runtime.block_on(use_key(client, key)));
                (asked == [cluster.leader_of(key)]).then_some(())
            });
        };
        // If sharded, these are in partitions all over the slots.
        let keys = ["a", "b", "c", "d", "e", "f"];
        for key in keys {
            await_routed(&cluster, &client, key);
        }

        let asked = asked_during(&cluster, || {
            for _ in 0..9 {
                runtime.block_on(follower.get("a")).unwrap();
            }
        });
        assert_eq!(asked, [1, 2, 3], "follower reads are spread");

        let victim = cluster.leader_of("a");
        cluster.node_mut(victim).kill();
        for key in keys {
            await_routed(&cluster, &client, key);
        }
    });
}
