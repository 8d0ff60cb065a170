//! What scripts may ask of a node, and what MONITOR shows of them.

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Layout, Plan};

use super::failover::text;

const CALL: &str = "return redis.call(unpack(ARGV))";

#[test]
fn scripts_call_info_and_pubsub_and_monitor_shows_their_calls() {
    let cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let [_, follower, other] = cluster.roles("key");
    let client = &mut cluster.node(follower).resp();
    assert!(client.say(&["SET", "key", "v"]).is_ok());
    let subscriber = &mut cluster.node(other).resp();
    assert_eq!(subscriber.say(&["SUBSCRIBE", "news"]).error(), None);
    for eval in ["EVAL", "EVAL_RO"] {
        let info = client.say(&[eval, CALL, "0", "INFO", "server"]);
        assert!(text(&info).contains("redis_version:7."), "{info:?}");
        for words in [
            &["PUBSUB", "NUMSUB", "news", "none"][..],
            &["PUBSUB", "CHANNELS", "n*"],
            &["PUBSUB", "NUMPAT"],
        ] {
            assert_eq!(client.say(&[&[eval, CALL, "0"], words].concat()), client.say(words));
        }
    }

    let library =
        "#!lua name=l\nredis.register_function('f', function() return redis.call('decr', 'n') end)";
    assert_eq!(client.say(&["FUNCTION", "LOAD", library]).error(), None);
    let monitor = &mut cluster.node(follower).resp();
    assert!(monitor.say(&["MONITOR"]).is_ok());
    assert_eq!(client.say(&["EVAL", CALL, "0", "incr", "n"]), Answer::Integer(1));
    assert_eq!(client.say(&["FCALL", "f", "0"]), Answer::Integer(0));
    assert!(
        client.say(&["EVAL_RO", CALL, "0", "llen", "n"]).error().unwrap().contains("WRONGTYPE")
    );
    for (command, call) in [("EVAL", "incr"), ("FCALL", "decr"), ("EVAL_RO", "llen")] {
        let [first, second] =
            [(); 2].map(|()| format!("{:?}", monitor.receive().unwrap()).replace('\\', ""));
        assert!(first.contains(command), "{first}");
        assert!(second.contains(&format!(r#"[0 lua] "{call}" "n""#)), "{second}");
    }
}
