//! Scripts that run for seconds: the node goes on serving, `BUSY`, `SCRIPT KILL` and the time limit.

use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Layout, Node, Plan, on_both_layouts, until};

const ENDLESS: &str = "redis.call('set', KEYS[1], 'new') while true do end";

fn connect(node: &Node) -> Resp {
    let client = node.resp();
    client.set_answer_limit(Duration::from_secs(120)).unwrap();
    client
}

fn has_error(answer: &Answer, text: &str) -> bool {
    answer.error().is_some_and(|error| error.contains(text))
}

#[test]
#[ignore = "slow"]
fn endless_script_is_busy_until_killed() {
    on_both_layouts(busy_until_killed);
}

fn busy_until_killed(layout: Layout) {
    let cluster = Plan::nodes(3).layout(layout).with("script_time_limit", "600").start();
    let mut other = connect(cluster.node(1));
    until("the key is stored", || other.say(&["SET", "key", "old"]).is_ok().then_some(()));
    // Beyond the deadline of a request, which progress reports must therefore extend.
    assert!(other.say(&["CONFIG", "SET", "lua-time-limit", "3000"]).is_ok());
    let [_, follower, _] = cluster.roles("key");
    let mut runner = connect(cluster.node(follower));
    until("every node has the threshold", || {
        let threshold = runner.say(&["CONFIG", "GET", "busy-reply-threshold"]);
        format!("{threshold:?}").contains("3000").then_some(())
    });
    runner.push(&[b"EVAL", ENDLESS.as_bytes(), b"1", b"key"]);
    runner.flush().unwrap();

    let busy = until("writes are refused", || {
        let answer = other.say(&["SET", "{key}:other", "1"]);
        answer.error().is_some_and(|error| error.starts_with("BUSY ")).then_some(answer)
    });
    assert!(busy.is_not_executed(), "{busy:?}");
    assert_eq!(other.say(&["GET", "key"]).value(), Some(&b"old"[..]));

    until("the script is killed", || other.say(&["SCRIPT", "KILL"]).is_ok().then_some(()));
    let killed = runner.receive().unwrap();
    assert!(has_error(&killed, "SCRIPT KILL") && killed.is_not_executed(), "{killed:?}");
    assert!(has_error(&other.say(&["SCRIPT", "KILL"]), "NOTBUSY"));
    assert_eq!(other.say(&["GETSET", "key", "newer"]).value(), Some(&b"old"[..]));
}

#[test]
#[ignore = "slow"]
fn clean_stop_hands_script_to_next_leader() {
    let mut cluster = Plan::nodes(3).with("script_time_limit", "600").start();
    let mut other = connect(cluster.node(1));
    until("the key is stored", || other.say(&["SET", "key", "old"]).is_ok().then_some(()));
    let await_script = |client: &mut Resp| {
        until("the script holds writes", || {
            has_error(&client.say(&["SET", "{key}:other", "1"]), "BUSY ").then_some(())
        });
    };
    assert!(other.say(&["CONFIG", "SET", "lua-time-limit", "500"]).is_ok());
    let [leader, follower, _] = cluster.roles("key");
    let mut other = connect(cluster.node(follower));
    let mut runner = connect(cluster.node(follower));
    runner.push(&[b"EVAL", ENDLESS.as_bytes(), b"1", b"key"]);
    runner.flush().unwrap();
    await_script(&mut other);

    cluster.node_mut(leader).stop();
    await_script(&mut other);
    until("the script is killed", || other.say(&["SCRIPT", "KILL"]).is_ok().then_some(()));
    let killed = runner.receive().unwrap();
    assert!(has_error(&killed, "SCRIPT KILL"), "{killed:?}");
    assert_eq!(other.say(&["GETSET", "key", "newer"]).value(), Some(&b"old"[..]));
}

#[test]
#[ignore = "slow"]
fn clean_stop_of_only_node_ends_script() {
    let mut cluster = Plan::nodes(1).with("script_time_limit", "600").start();
    let mut other = connect(cluster.node(1));
    assert!(other.say(&["SET", "key", "old"]).is_ok());
    assert!(other.say(&["CONFIG", "SET", "lua-time-limit", "500"]).is_ok());
    let mut runner = connect(cluster.node(1));
    runner.push(&[b"EVAL", ENDLESS.as_bytes(), b"1", b"key"]);
    runner.flush().unwrap();
    until("the script holds writes", || {
        has_error(&other.say(&["SET", "{key}:other", "1"]), "BUSY ").then_some(())
    });
    cluster.stop_all();
    assert!(runner.receive().ok().is_none_or(|answer| answer.error().is_some()));
    cluster.start_all();
    assert_eq!(connect(cluster.node(1)).say(&["GET", "key"]).value(), Some(&b"old"[..]));
}

#[test]
fn killed_script_in_pipeline_does_not_restart() {
    let cluster = Plan::nodes(1).with("script_time_limit", "600").start();
    let mut other = connect(cluster.node(1));
    until("the key is stored", || other.say(&["SET", "key", "old"]).is_ok().then_some(()));
    let mut runner = connect(cluster.node(1));
    runner.push(&[b"EVAL", ENDLESS.as_bytes(), b"1", b"key"]);
    runner.push(&[b"GETSET", b"key", b"new"]);
    runner.flush().unwrap();
    until("the script is killed", || other.say(&["SCRIPT", "KILL"]).is_ok().then_some(()));
    let killed = runner.receive().unwrap();
    assert!(has_error(&killed, "SCRIPT KILL"), "{killed:?}");
    assert_eq!(runner.receive().unwrap().value(), Some(&b"old"[..]));
}

#[test]
fn read_waits_for_suspended_write_of_its_connection() {
    let cluster = Plan::nodes(1).start();
    let script = b"for i = 1, 2e7 do end return redis.call('set', KEYS[1], 'new')";
    let replies = connect(cluster.node(1)).pipeline(&[
        vec![b"SET", b"key", b"old"],
        vec![b"EVAL", script, b"1", b"key"],
        vec![b"GET", b"key"],
    ]);
    assert_eq!(replies[2].value(), Some(&b"new"[..]), "{replies:?}");
}

#[test]
fn transaction_refuses_to_change_busy_threshold() {
    let cluster = Plan::nodes(1).start();
    let mut client = connect(cluster.node(1));
    for (value, is_refused) in [("5000", false), ("3000", true)] {
        assert!(client.say(&["MULTI"]).is_ok());
        client.say(&["CONFIG", "SET", "lua-time-limit", value]);
        let replies = format!("{:?}", client.say(&["EXEC"]));
        assert_eq!(replies.contains("inside a transaction"), is_refused, "{replies}");
    }
    let threshold = client.say(&["CONFIG", "GET", "lua-time-limit"]);
    assert!(format!("{threshold:?}").contains("5000"), "{threshold:?}");
}

#[test]
fn script_is_aborted_at_time_limit() {
    let cluster = Plan::nodes(1).with("script_time_limit", "0.5").start();
    let mut client = connect(cluster.node(1));
    let aborted = client.say(&["EVAL", ENDLESS, "1", "key"]);
    assert!(has_error(&aborted, "500 ms (script_time_limit)"), "{aborted:?}");
    assert!(aborted.is_not_executed());
    assert_eq!(client.say(&["GET", "key"]), Answer::Null);
}

#[test]
#[ignore = "slow"]
fn script_deletes_backlog_of_finished_jobs() {
    const FILL: &str = "for i = ARGV[1], ARGV[1] + 999 do
        redis.call('HSET', 'job:' .. i, 'data', 'x')
        redis.call('ZADD', 'finished', i, 'job:' .. i) end";
    const TRIM: &str = "for _, job in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1001)) do
        redis.call('DEL', job) end
        return redis.call('ZREMRANGEBYRANK', KEYS[1], 0, -1001)";
    let cluster = Plan::nodes(1).with("script_time_limit", "600").start();
    let mut client = connect(cluster.node(1));
    for first in (0..100_000).step_by(1000) {
        assert_eq!(client.say(&["EVAL", FILL, "0", &first.to_string()]), Answer::Null);
    }
    assert_eq!(client.say(&["EVAL", TRIM, "1", "finished"]), Answer::Integer(99_000));
    assert_eq!(client.say(&["DBSIZE"]), Answer::Integer(1001));
}
