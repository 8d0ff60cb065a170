//! Field expiry, eviction and the empty key while replicas and leaders change.
//!
//! All three share one keyspace, so each fault hits their leader. Only the pages have a TTL, so only
//! they may be evicted.

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Layout, Plan, Reader, until};

use super::{connect, retry};
use crate::keyspaces::Keyspace;

const PAGE_BYTES: usize = 4096;
const PAGES_IN_LIMIT: i64 = 64;

#[test]
#[ignore = "slow"]
fn field_expiry_eviction_and_empty_key_survive_failover_rebuild_freeze_and_split() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let [leader, follower, _] = cluster.roles("key");
    let resp = &mut connect(cluster.node(follower), 0);
    retry(resp, &["CONFIG", "SET", "maxmemory", "256kb", "maxmemory-policy", "volatile-lru"]);
    retry(resp, &["SET", "", "v"]);
    retry(resp, &["HSETEX", "kept", "EXAT", "4000000000", "FIELDS", "1", "f", "v"]);

    across("a failover", resp, "3", || cluster.node_mut(leader).kill());
    across("a rebuild", resp, "12", || {
        cluster.node(leader).wipe();
        cluster.start_all();
        until("the rebuilt node leads", || (cluster.leader_of("key") == leader).then_some(()));
    });
    across("a freeze", resp, "3", || cluster.node(leader).freeze());
    across("a thaw", resp, "3", || {
        cluster.node(leader).thaw();
        cluster.await_whole();
        cluster.await_spread();
    });
    across("a split", resp, "5", || {
        cluster.cli(follower, &["cluster", "wait"]);
        cluster.cli(follower, &["keyspace", "split", "default", "--partitions=4", "--yes"]);
    });
}

#[test]
#[ignore = "slow"]
fn empty_key_reaches_a_wiped_eventual_replica() {
    let mut cluster = Keyspace::Eventual.plan().with("hinted_handoff", "false").start();
    cluster.node_mut(3).kill();
    retry(&mut connect(cluster.node(1), 0), &["SET", "", "v"]);
    cluster.node(3).wipe();
    cluster.start_all();
    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    assert_eq!(Reader::of_one_replica(cluster.node(3).ports().resp).get(""), Some(b"v".to_vec()));
}

/// The TTL in `seconds` should outlast the fault. If it does not, the test checks less but passes.
fn across(what: &str, resp: &mut Resp, seconds: &str, fault: impl FnOnce()) {
    let pages: Vec<_> = (0..3 * PAGES_IN_LIMIT).map(|n| format!("page:{n}")).collect();
    let pages: Vec<_> = pages.iter().map(String::as_str).collect();
    let with_pages = |command: &'static str| [&[command][..], &pages[..]].concat();
    fill(resp, &pages[..pages.len() / 2]);
    for key in (0..8).map(|n| format!("brief:{n}")).chain(["kept".to_owned()]) {
        retry(resp, &["HSETEX", &key, "EX", seconds, "FIELDS", "1", "brief", "v"]);
    }
    fault();

    fill(resp, &pages[pages.len() / 2..]);
    until(&format!("the cache is under its limit after {what}"), || {
        matches!(resp.say(&with_pages("EXISTS")), Answer::Integer(1..PAGES_IN_LIMIT)).then_some(())
    });
    retry(resp, &with_pages("DEL"));
    until(&format!("unread fields are deleted after {what}"), || {
        (resp.say(&["DBSIZE"]) == Answer::Integer(2)).then_some(())
    });
    let expiries = Answer::Array(vec![Answer::Integer(4_000_000_000), Answer::Integer(-2)]);
    until(&format!("only the long TTL is left after {what}"), || {
        (resp.say(&["HEXPIRETIME", "kept", "FIELDS", "2", "f", "brief"]) == expiries).then_some(())
    });
    assert_eq!(retry(resp, &["GET", ""]), Answer::Bulk("v".into()), "after {what}");
}

fn fill(resp: &mut Resp, keys: &[&str]) {
    let page = "x".repeat(PAGE_BYTES);
    for key in keys {
        retry(resp, &["SET", key, &page, "EX", "100000"]);
    }
}
