//! The cluster-wide activity and log, as users with different grants see them.

use kvorum_e2e::{Node, Plan, http, until};
use serde_json::Value;

use super::{as_root, authorization, log_in, require_login, say};

/// The entry of node 2 in a cluster-wide view.
fn of_node_2(asked: &Node, user: &str, view: &str) -> Value {
    let headers = [("authorization", authorization(user))];
    let path = format!("/v1/cluster/{view}");
    http::request(asked.ports().http, "GET", &path, &headers, b"").unwrap().json()["nodes"][1]
        .clone()
}

#[test]
#[ignore = "slow"]
fn peers_filter_their_reports_by_the_callers_grants() {
    let mut cluster = Plan::nodes(3).prepare();
    require_login(&mut cluster);
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    let asked = cluster.node(1);
    until("shop is an operator", || {
        (as_root(asked, "PUT", "/v1/users/shop/roles/operator", "").status < 300).then_some(())
    });
    let mut client = log_in(cluster.node(2), "root");
    for line in ["CONFIG SET slowlog-log-slower-than 0", "GET cart:1", "GET secret"] {
        assert_eq!(say(&mut client, line).error(), None);
    }
    for (user, sees_secret) in [("root", true), ("shop", false)] {
        // The two keys in base64.
        let report = until("node 2 reports", || {
            Some(of_node_2(asked, user, "activity").to_string())
                .filter(|text| text.contains("Y2FydDox"))
        });
        assert_eq!(report.contains("c2VjcmV0"), sees_secret, "{user}: {report}");
    }
    let log = of_node_2(asked, "shop", "log?after=1:5,2:2&limit=1000");
    assert_eq!(log["report"]["lines"][0]["number"], 3, "{log}");
    cluster.node(2).freeze();
    assert!(of_node_2(asked, "root", "log")["error"].is_string());
    cluster.node(2).thaw();
    until("node 2 reports again", || of_node_2(asked, "root", "log")["report"]["newest"].as_u64());
}
