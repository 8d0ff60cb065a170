//! A cache keeps the keys that are read all the time.

use std::thread;
use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Layout, Plan, until};

/// A tenth of the cache.
const HOT: usize = 1000;

fn limit(client: &mut Resp) {
    assert!(
        client
            .say(&["CONFIG", "SET", "maxmemory", "2mb", "maxmemory-policy", "allkeys-lru"])
            .is_ok()
    );
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}:{number:05}")).collect()
}

fn write(client: &mut Resp, keys: &[String]) {
    let value = "v".repeat(130);
    let pairs = keys.iter().flat_map(|key| [key.as_str(), &value]);
    let words = Vec::from_iter(["MSET"].into_iter().chain(pairs));
    until("the cache takes writes", || client.say(&words).is_ok().then_some(()));
}

fn count_hits(client: &mut Resp, keys: &[String]) -> usize {
    let words = Vec::from_iter(["MGET"].into_iter().chain(keys.iter().map(String::as_str)));
    let Answer::Array(values) = client.say(&words) else { panic!("MGET has failed") };
    values.iter().filter(|value| value.value().is_some()).count()
}

/// Writes three times the cache in keys that nobody reads, and reads the hot ones in between.
fn churn(writer: &mut Resp, reader: &mut Resp, prefix: &str, hot: &[String]) -> usize {
    write(writer, hot);
    for round in 0..30 {
        write(writer, &names(&format!("{prefix}:page{round}"), HOT));
        count_hits(reader, hot);
        // Sleep, because replicas tell each other of uses ten times a second.
        thread::sleep(Duration::from_millis(60));
    }
    count_hits(reader, hot)
}

#[test]
fn hot_keys_stay_although_they_are_neighbours() {
    let cluster = Plan::nodes(1).start();
    let [writer, reader] = &mut [(); 2].map(|()| cluster.node(1).resp());
    limit(writer);
    assert_eq!(churn(writer, reader, "{shop}", &names("{shop}:session", HOT)), HOT);
}

#[test]
fn keys_that_a_follower_reads_stay_and_outlast_the_leader() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let [leader, follower, other] = cluster.roles("key");
    let [writer, reader] = &mut [other, follower].map(|id| cluster.node(id).resp());
    limit(writer);
    assert!(reader.say(&["READONLY"]).is_ok());
    let hot = names("session", HOT);
    assert!(churn(writer, reader, "", &hot) >= HOT * 9 / 10);
    cluster.node_mut(leader).kill();
    for round in 0..3 {
        write(writer, &names(&format!("later{round}"), HOT));
    }
    until("the new leader has evicted", || {
        matches!(writer.say(&["DBSIZE"]), Answer::Integer(..12_000)).then_some(())
    });
    assert!(count_hits(writer, &hot) >= HOT * 9 / 10);
}
