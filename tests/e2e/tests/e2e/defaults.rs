//! Replies that must be true, and promises that must hold, with default settings.

use std::fs;
use std::thread;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Network, Plan, exec, http, until};
use serde_json::json;

fn say(client: &mut Resp, line: &str) -> Answer {
    client.say(&line.split(' ').collect::<Vec<_>>())
}

fn send(client: &mut Resp, line: &str) {
    client.push(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    client.flush().unwrap();
}

fn bulk(text: &str) -> Answer {
    Answer::Bulk(text.into())
}

#[test]
fn four_nodes_stay_unsharded_and_the_split_plan_names_what_breaks() {
    let cluster = Plan::nodes(4).start();
    let client = &mut cluster.node(2).resp();
    for number in 0..6 {
        let innocent = &mut cluster.node(2).resp();
        say(innocent, &format!("CLIENT SETNAME innocent{number}"));
        for line in ["EVAL return(1) 0", "SORT ids", "MULTI", "GET a", "EXEC"] {
            assert_eq!(say(innocent, line).error(), None);
        }
    }
    let lister = &mut cluster.node(3).resp();
    for line in ["CLIENT SETNAME lister", "MULTI", "DBSIZE", "EXEC"] {
        assert_eq!(say(lister, line).error(), None);
    }
    say(client, "CLIENT SETNAME worker");
    say(client, "RPUSH high job");
    assert!(matches!(say(client, "BRPOP high low 1"), Answer::Array(_)));
    assert!(say(client, "MSET a 1 b 2").is_ok());
    say(client, "MSET {t}a 1 {t}b 2");
    let script = "redis.call('set', KEYS[1], 1) return redis.call('set', 'hidden', 1)";
    assert!(client.say(&["EVAL", script, "1", "a"]).is_ok());
    client.pipeline(&[vec![b"SET", b"job", b"1"], vec![b"SET", b"queue", b"1"]]);

    say(client, "RPUSH ids 1");
    say(client, "SORT ids BY weight_*");
    client.say(&["EVAL", "return redis.call('KEYS', '*')", "0"]);
    let plan = cluster.cli(1, &["keyspace", "split", "default", "--partitions", "4", "--dry-run"]);
    for line in [
        r#"BRPOP will be refused: 1 so far, such as on "high" and "low", from 127.0.0.1 worker"#,
        "MSET will lose its atomicity: 1 so far",
        "scripts with undeclared keys will be refused",
        r#""a" and "hidden", from 127.0.0.1 worker"#,
        "pipelined writes will lose their order",
        r#"SORT with BY or GET patterns will be refused: 1 so far, such as on "ids", from 127.0.0.1 worker"#,
        r#"in scripts or MULTI will be refused: 2 so far, such as on "*", from 127.0.0.1 lister, 127.0.0.1 worker"#,
    ] {
        assert!(plan.contains(line), "{line}: {plan}");
    }
    assert!(!plan.contains("innocent"), "{plan}");
    until("status names the idle node", || cluster.cli(1, &["status"]).find("uses 3 of 4 nodes"));
}

#[test]
fn wait_counts_only_further_replicas() {
    let mut cluster = Cluster::start();
    let client = &mut cluster.node(1).resp();
    assert!(say(client, "SET k 1").is_ok());
    assert_eq!(say(client, "WAIT 2 0"), Answer::Integer(2));
    assert_eq!(say(client, "WAIT 5 0"), Answer::Integer(2));
    cluster.cli(1, &["keyspace", "create", "lone", "--rf", "1", "--database", "3"]);
    for lines in
        [["SELECT 3", "SET lone 1", "SELECT 0"], ["SELECT 0", "SET moved 1", "MOVE moved 3"]]
    {
        let other = &mut cluster.node(1).resp();
        lines.iter().for_each(|line| assert_eq!(say(other, line).error(), None));
        assert_eq!(say(other, "WAIT 2 0"), Answer::Integer(0), "{lines:?}");
    }
    cluster.node_mut(3).kill();
    until("a write", || say(client, "SET k 2").is_ok().then_some(()));
    assert_eq!(say(client, "WAIT 2 200"), Answer::Integer(1));
}

#[test]
fn client_pause_holds_the_writes_of_all_nodes() {
    let cluster = Cluster::start();
    let admin = &mut cluster.node(1).resp();
    assert!(say(admin, "CLIENT PAUSE 600000 WRITE").is_ok());
    let other = &mut cluster.node(2).resp();
    send(other, "SET k written");
    let path = "/v1/keyspaces/default/keys/k";
    let put = http::request(cluster.node(3).ports().http, "PUT", path, &[], b"v").unwrap();
    assert_eq!((put.status, &put.json()["executed"]), (503, &json!("no")));
    assert_eq!(say(admin, "GET k"), Answer::Null);
    say(admin, "MULTI");
    admin.say(&["EVAL", "#!lua flags=no-writes\nreturn 12", "0"]);
    assert_eq!(say(admin, "EXEC"), Answer::Array(vec![Answer::Integer(12)]));
    assert!(say(admin, "CLIENT UNPAUSE").is_ok());
    assert!(other.receive().unwrap().is_ok());
}

#[test]
fn single_node_replies_like_redis() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    say(client, "MSET read v unused v touched v measured v");
    say(client, "RPUSH list v");
    assert_eq!(say(client, "WAIT 1 100"), Answer::Integer(0));

    let library = "#!lua name=ids\nlocal n = 0\nredis.register_function('id', function() n = n + 1 return n end)";
    for round in 0..4 {
        assert_eq!(client.say(&["FUNCTION", "LOAD", "REPLACE", library]), bulk("ids"));
        let ids = [(); 3].map(|()| match say(client, "FCALL id 0") {
            Answer::Integer(id) => id,
            other => panic!("{other:?}"),
        });
        assert_eq!(ids, [1, 2, 3]);
        assert!(round != 2 || say(client, "FUNCTION DELETE ids").is_ok());
    }

    until("the unused key is idle", || {
        let inspections = ["EXISTS unused", "EXISTS unused other", "TYPE unused", "TTL unused"];
        for line in inspections.into_iter().chain(["MULTI"]).chain(inspections).chain(["EXEC"]) {
            assert_eq!(say(client, line).error(), None);
        }
        matches!(say(client, "OBJECT IDLETIME unused"), Answer::Integer(3..)).then_some(())
    });
    say(client, "GET read");
    assert_eq!(say(client, "STRLEN measured"), Answer::Integer(1));
    assert_eq!(say(client, "TOUCH list"), Answer::Integer(1));
    assert_eq!(say(client, "TOUCH touched absent"), Answer::Integer(1));
    for key in ["read", "measured", "list", "touched"] {
        assert!(
            matches!(client.say(&["OBJECT", "IDLETIME", key]), Answer::Integer(0 | 1)),
            "{key}"
        );
    }
    client.say(&["EVAL", "return redis.call('GET', 'unused')", "0"]);
    assert!(matches!(say(client, "OBJECT IDLETIME unused"), Answer::Integer(0 | 1)));
}

#[test]
fn swapdb_serves_blocked_clients_and_keeps_subscribers() {
    let cluster = Plan::nodes(1).start();
    let [admin, worker, subscriber] = &mut [(); 3].map(|()| cluster.node(1).resp());
    admin.select(3).unwrap();
    say(admin, "RPUSH jobs job");
    say(admin, "SELECT 0");
    assert!(say(admin, "CONFIG SET notify-keyspace-events E$").is_ok());
    say(subscriber, "SUBSCRIBE __keyevent@0__:set");
    send(worker, "BLPOP jobs 0");
    until("the worker blocks", || {
        String::from_utf8_lossy(say(admin, "INFO clients").value()?).find("blocked_clients:1")
    });
    say(admin, "SET before 1");
    assert!(say(admin, "SWAPDB 0 3").is_ok());
    assert_eq!(worker.receive().unwrap(), Answer::Array(vec![bulk("jobs"), bulk("job")]));
    say(admin, "SET after 1");
    for key in ["before", "after"] {
        let event = ["message", "__keyevent@0__:set", key].map(bulk);
        assert_eq!(subscriber.receive().unwrap(), Answer::Array(event.into()));
    }
}

#[test]
fn import_keeps_keys_that_clients_create_meanwhile() {
    let cluster = Plan::nodes(1).start();
    let path = cluster.scratch().join("keys.jsonl");
    let line = |n: u32| match n % 2 {
        0 => json!({ "key": format!("k{n}"), "value": "imported" }),
        _ => json!({ "key": format!("k{n}"), "type": "list", "value": ["imported"] }),
    };
    let far = json!({ "key": "far", "value": "v", "expires_at_ms": 11_799_999_999_000_u64 });
    let lines = (0..4000).map(line).chain([far]).map(|line| format!("{line}\n"));
    fs::write(&path, lines.collect::<String>()).unwrap();
    let arguments = [path.to_str().unwrap(), "--endpoint", &cluster.node(1).endpoint()];
    let client = &mut cluster.node(1).resp();
    let mut won = Vec::new();
    thread::scope(|scope| {
        let import = scope.spawn(|| exec("import", &arguments));
        let mut n = 0;
        while !import.is_finished() && n < 4000 {
            let is_won = say(client, &format!("SET k{n} application NX")).is_ok();
            won.extend(is_won.then_some(n));
            n += if is_won { 1 } else { 25 };
        }
    });
    assert!(!won.is_empty());
    for n in won {
        assert_eq!(say(client, &format!("GET k{n}")), bulk("application"), "k{n}");
    }
    assert_eq!(say(client, "DBSIZE"), Answer::Integer(4001), "a TTL of 317 years is imported too");
}

#[test]
#[ignore = "slow"]
fn idempotency_key_outlasts_many_others_and_a_restart() {
    let mut cluster = Plan::nodes(1).with("default_partitions", "16").start();
    let port = cluster.node(1).ports().http;
    let body = json!({ "then": [{ "op": "increment", "key": "{a}balance" }] }).to_string();
    let pay = || {
        let path = "/v1/keyspaces/default/txn";
        http::request(port, "POST", path, &[("Idempotency-Key", "payment")], body.as_bytes())
            .unwrap()
            .json()["results"][0]["integer"]
            .clone()
    };
    assert_eq!(pay(), 1);
    // Each operation of a batch has a key of its own.
    let puts: Vec<_> = (0..500)
        .map(|n| json!({ "op": "put", "key": format!("{{a}}{n}"), "value": "v" }))
        .collect();
    let batch = json!({ "operations": puts }).to_string();
    for round in 0..44 {
        let headers = [("Idempotency-Key", &*round.to_string())];
        let answer =
            http::request(port, "POST", "/v1/keyspaces/default/batch", &headers, batch.as_bytes())
                .unwrap();
        assert!(answer.status == 200 && !answer.text().contains("code"), "{}", answer.text());
    }
    assert_eq!(pay(), 1);
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(pay(), 1);
}

#[test]
#[ignore = "slow"]
fn eventual_dbsize_is_that_of_a_quorum() {
    let Some(network) = Network::of(3) else {
        return eprintln!("skipped: networks are made by root, with ip and nft");
    };
    // Nothing repairs the replica that was cut off.
    let plan = Plan::nodes(3)
        .with("default_mode", "eventual")
        .with("hinted_handoff", "false")
        .with("anti_entropy_interval", "1h");
    let cluster = network.start(plan);
    let behind = &mut cluster.node(3).resp();
    network.isolate(3);
    let client = &mut cluster.node(1).resp();
    for n in 0..100 {
        until("a write", || say(client, &format!("SET k{n} v")).is_ok().then_some(()));
    }
    assert!(say(behind, "DBSIZE").is_not_executed());
    network.heal();
    until("a count", || match say(behind, "DBSIZE") {
        Answer::Integer(keys) => {
            assert_eq!(keys, 100);
            Some(())
        }
        _ => None,
    });
}

#[test]
fn messages_of_scripts_arrive_in_commit_order() {
    const EACH: usize = 100;
    let cluster = Cluster::start();
    let mut subscribers = [1, 2, 3].map(|node| cluster.node(node).resp());
    for subscriber in &mut subscribers {
        say(subscriber, "SUBSCRIBE n");
        say(subscriber, "SUBSCRIBE own");
    }
    let script = "redis.call('PUBLISH', 'n', redis.call('INCR', KEYS[1]))";
    thread::scope(|scope| {
        for mut client in [1, 2, 3].map(|node| cluster.node(node).resp()) {
            scope.spawn(move || {
                for _ in 0..EACH {
                    assert_eq!(client.say(&["EVAL", script, "1", "n"]).error(), None);
                }
            });
        }
    });
    // Nor do they overtake a connection's other messages, or fall behind them.
    let echo = "redis.call('PUBLISH', 'own', ARGV[1])";
    for number in 0..EACH {
        let client = &mut cluster.node(number as u32 % 3 + 1).resp();
        let texts = [0, 1, 2].map(|part| format!("{number}.{part}"));
        client.pipeline(&[
            vec![b"PUBLISH", b"own", texts[0].as_bytes()],
            vec![b"EVAL", echo.as_bytes(), b"0", texts[1].as_bytes()],
            vec![b"PUBLISH", b"own", texts[2].as_bytes()],
        ]);
        for subscriber in &mut subscribers {
            let counted = (1..=3 * EACH).filter(|_| number == 0).map(|n| ("n", n.to_string()));
            for (channel, text) in counted.chain(texts.clone().map(|text| ("own", text))) {
                let message = ["message", channel, &text].map(bulk);
                assert_eq!(subscriber.receive().unwrap(), Answer::Array(message.into()));
            }
        }
    }
}

#[test]
fn each_call_changes_the_variables_of_its_library_once() {
    let cluster = Plan::nodes(1).start();
    let client = &mut cluster.node(1).resp();
    let library = "#!lua name=ids\nlocal n, kept = 0, {}
        local function id(keys, args) n = n + 1 for _ = 1, args[1] do end return n end
        redis.register_function('id', id)
        redis.register_function{ function_name = 'id_ro', callback = id, flags = { 'no-writes' } }
        redis.register_function('keep', function() kept[#kept + 1] = #kept .. string.rep('x', 2^20) return #kept end)";
    assert_eq!(client.say(&["FUNCTION", "LOAD", library]), bulk("ids"));

    // Slow and quick calls, of both kinds and in two databases, side by side.
    let calls =
        ["FCALL id 0 300000", "FCALL_RO id_ro 0 300000", "FCALL id 0 0", "FCALL_RO id_ro 0 0"];
    let mut ids: Vec<_> = thread::scope(|scope| {
        let run = |number: usize| {
            let mut client = cluster.node(1).resp();
            scope.spawn(move || {
                assert!(say(&mut client, &format!("SELECT {}", number % 2)).is_ok());
                (0..8).for_each(|at| send(&mut client, calls[(number + at) % 4]));
                [(); 8].map(|()| match client.receive().unwrap() {
                    Answer::Integer(id) => id,
                    other => panic!("{other:?}"),
                })
            })
        };
        [0, 1, 2, 3].map(run).into_iter().flat_map(|one| one.join().unwrap()).collect()
    });
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(1..=32));

    let other = "#!lua name=other\nredis.register_function('other', function() end)";
    assert_eq!(client.say(&["FUNCTION", "LOAD", other]), bulk("other"));
    assert!(say(client, "FUNCTION DELETE other").is_ok());
    assert_eq!(say(client, "FCALL id 0 0"), Answer::Integer(33));

    // They are never dropped unnoticed.
    let mut replies = (1..64).map(|kept| (Answer::Integer(kept), say(client, "FCALL keep 0")));
    let (_, refusal) = replies.find(|(expected, reply)| expected != reply).unwrap();
    assert!(format!("{refusal:?}").contains("start anew"), "{refusal:?}");
}

#[test]
fn call_with_variables_is_repeated_neither_for_eviction_nor_for_a_move() {
    let cluster = Plan::nodes(1).start();
    let library = "#!lua name=ids\nlocal n = 0
        redis.register_function('fill', function() n = n + 1 redis.call('SET', n, string.rep('x', 4e5)) return n end)
        redis.register_function('flush', function() n = n + 1 redis.call('FLUSHDB') return n end)";
    // The ids that four connections get for so many calls each.
    let ids = |call: &str, calls: usize| {
        let run = || {
            let client = &mut cluster.node(1).resp();
            Vec::from_iter((0..calls).map(|_| match say(client, call) {
                Answer::Integer(id) => id,
                other => panic!("{other:?}"),
            }))
        };
        let mut ids = thread::scope(|scope| {
            [(); 4].map(|()| scope.spawn(run)).map(|one| one.join().unwrap()).concat()
        });
        ids.sort_unstable();
        ids
    };
    let client = &mut cluster.node(1).resp();
    assert_eq!(client.say(&["FUNCTION", "LOAD", library]), bulk("ids"));
    assert!(say(client, "SELECT 1").is_ok());
    thread::scope(|scope| {
        let flushes = scope.spawn(|| ids("FCALL flush 0", 25));
        while !flushes.is_finished() {
            say(client, "SET job v");
            say(client, "MOVE job 0");
        }
        assert_eq!(flushes.join().unwrap(), Vec::from_iter(1..=100));
    });
    say(client, "SELECT 0");
    assert!(say(client, "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru").is_ok());
    assert_eq!(ids("FCALL fill 0", 25), Vec::from_iter(101..=200));
}
