//! Expiry while system clocks jump, with libfaketime.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kvorum_client::{Client, Error, Options, Watch};
use kvorum_core::{Hlc, KeyspaceId, Slot, Version};
use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Node, Plan, http, on_both_layouts, until, within};
use kvorum_proto::kvorum::v1::ChangesRequest;

use crate::faults::faketime;
use crate::membership::{RECOVER, force_recovery};
use crate::watch::Watching;

const STRONG: &str = "0";
const EVENTUAL: &str = "1";

#[test]
#[ignore = "slow"]
fn leader_clock_jump_does_not_affect_expiry() {
    with_fake_clocks(|mut cluster| {
        let [leader, follower, other] = cluster.roles("{k}");
        let mut gateway = cluster.gateway(1);
        fake_clock(&mut gateway, "+5h");
        gateway.start();
        gateway.await_whole();
        for database in [STRONG, EVENTUAL] {
            set(&mut connect(&gateway, database), "{k}hour", "EX", 3600);
        }
        let check = |node: &Node| {
            for database in [STRONG, EVENTUAL] {
                assert_an_hour_is_left(&mut connect(node, database), "{k}hour");
                assert_expiry_works(node, database);
            }
        };
        set_clock(cluster.node(leader), "+3h");
        check(cluster.node(leader));
        check(&gateway);

        // It restarts with a wrong clock, and only one peer can tell it the time.
        cluster.node_mut(other).kill();
        cluster.node_mut(leader).kill();
        set_clock(cluster.node(leader), "-3h");
        cluster.node_mut(leader).start();
        await_writes(cluster.node(leader));
        check(cluster.node(leader));
        set_clock(cluster.node(leader), "+0");
        check(cluster.node(follower));
    });
}

#[test]
fn ttls_expire_while_log_time_is_ahead() {
    with_fake_clocks(|mut cluster| {
        let [leader, follower, _] = cluster.roles("{k}");
        let client = &mut connect(cluster.node(leader), STRONG);
        set(client, "{k}hour", "EX", 3600);
        cluster.nodes().iter().for_each(|node| set_clock(node, "+3h"));
        await_expiry(client, "{k}hour");
        set(client, "{k}hour", "EX", 3600);
        cluster.stop_all();
        cluster.nodes().iter().for_each(|node| set_clock(node, "+0"));
        cluster.start_all();
        let check = |node: &Node| {
            await_writes(node);
            assert_an_hour_is_left(&mut connect(node, STRONG), "{k}hour");
            assert_expiry_works(node, STRONG);
            assert_expiry_works(node, EVENTUAL);
        };
        cluster.await_spread();
        check(cluster.node(follower));
        cluster.node_mut(leader).kill();
        check(cluster.node(follower));
    });
}

#[test]
#[ignore = "slow"]
fn tombstone_gc_survives_isolated_fast_clock_write() {
    if faketime().is_none() {
        return eprintln!("skipped: this needs faketime");
    }
    let plan =
        Plan::nodes(3).with("showcase", "true").with("gc_lag", "31").with("gc_interval", "2");
    let mut cluster = plan.with("anti_entropy_interval", "2").start();
    cluster.stop_all();
    fake_clock(cluster.node_mut(1), "+24h");
    cluster.node_mut(1).start();
    until("the node takes a write alone", || {
        let mut client = Resp::connect(cluster.node(1).ports().resp).ok()?;
        client.say(&["SELECT", EVENTUAL]);
        client.say(&["KV.CONSISTENCY", "WRITE", "ONE"]);
        client.say(&["SET", "alone", "old"]).is_ok().then_some(())
    });
    cluster.node_mut(1).stop();
    set_clock(cluster.node(1), "+0");
    cluster.start_all();
    for node in cluster.nodes() {
        let client = &mut connect(node, EVENTUAL);
        // A TTL is granted once the node has confirmed the time.
        until("the node knows the time", || {
            client.say(&["SET", "ttl", "v", "EX", "3600"]).is_ok().then_some(())
        });
        for key in (0..20).map(|n| format!("{}-{n}", node.id())) {
            assert!(client.say(&["SET", &key, "v"]).is_ok());
            assert_eq!(client.say(&["DEL", &key]), Answer::Integer(1));
        }
        assert!(client.say(&["SET", "alone", "new"]).is_ok());
    }
    let tombstones =
        || cluster.nodes().iter().map(|node| node.metric("kvorum_tombstones")).sum::<f64>();
    until("the tombstones are counted", || (tombstones() > 0.0).then_some(()));
    within(Duration::from_secs(120), "the tombstones are collected", || {
        (tombstones() == 0.0).then_some(())
    });
    assert_eq!(
        connect(cluster.node(2), EVENTUAL).say(&["GET", "alone"]).value(),
        Some(&b"new"[..])
    );
}

#[test]
#[ignore = "slow"]
fn recovery_refuses_cursor_from_survivors_future() {
    with_fake_clocks(|mut cluster| {
        await_writes(cluster.node(3));
        let enable = ["CONFIG", "SET", "notify-keyspace-events", "KA"];
        assert!(cluster.node(3).resp().say(&enable).is_ok());
        // A survivor that has not learnt the cluster's id yet recovers it under a new one.
        cluster.cli(3, &["cluster", "wait"]);
        cluster.node_mut(3).stop();
        for id in [1, 2] {
            cluster.node_mut(id).stop();
            set_clock(cluster.node(id), "+3h");
        }
        for id in [1, 2] {
            cluster.node_mut(id).start();
        }
        until("the majority takes a write with its time", || {
            let mut client = Resp::connect(cluster.node(1).ports().resp).ok()?;
            client.say(&["SET", "k", "lost", "EX", "3600"]).is_ok().then_some(())
        });
        let cursor = Watching::at(cluster.node(1), Watch::key("k")).cursor();
        let mut gateway = cluster.gateway(1);
        gateway.start();
        gateway.await_whole();
        let mut subscriber = gateway.resp();
        subscriber.say(&["SUBSCRIBE", "__keyspace@0__:k"]);
        assert!(cluster.node(1).resp().say(&["SET", "k", "lost too"]).is_ok());
        subscriber.receive().unwrap();
        let lost = cluster.node(1).rpc().get("k").unwrap().unwrap().version;
        for id in [1, 2] {
            cluster.node_mut(id).kill();
            cluster.node(id).wipe();
            set_clock(cluster.node(id), "+0");
        }
        force_recovery(&mut cluster);

        while !subscriber.is_closed() {
            subscriber.receive().expect("the subscriber is disconnected");
        }
        let resumed = Watching::try_at(cluster.node(3), Watch::key("k").cursor(&cursor));
        assert_eq!(resumed.err().as_ref().map(Error::code), Some("COMPACTED"));
        let cursor = Watching::at(cluster.node(1), Watch::key("k")).cursor();
        assert!(cluster.node(3).resp().say(&["SET", "k", "new"]).is_ok());
        let mut resumed = Watching::at(cluster.node(2), Watch::key("k").cursor(&cursor));
        assert_eq!(resumed.lines(), ["k=new"]);

        let node = cluster.node(3);
        let kept = node.rpc().put("k", "kept").unwrap().version;
        // A lost write of a clock that was only a little ahead.
        let near = Version { hlc: Hlc::from_wall_ms(kept.hlc.wall_ms() + 30_000), ..kept };
        node.rpc().put("k", "last").unwrap();
        let refusal = |watch| Watching::try_at(node, watch).err().map(|e| e.code().to_owned());
        // One that the survivor's time has passed, in the same millisecond as a new write.
        let passed = Version { hlc: Hlc::from_wall_ms(kept.hlc.wall_ms()), ..kept };
        let refusals = [passed, near, lost].map(|version| {
            [
                refusal(Watch::key("k").after_version(version)),
                refusal(Watch::prefix("").after_version(version)),
                read_changes(node, "k", version.hlc).err().map(|error| error.code().to_owned()),
            ]
        });
        assert_eq!(refusals.as_flattened(), vec![Some("COMPACTED".to_owned()); 9]);
        for watch in [Watch::key("k"), Watch::prefix("k")] {
            assert_eq!(Watching::at(node, watch.after_version(kept)).lines(), ["k=last"]);
        }
        assert!(read_changes(node, "k", kept.hlc).unwrap() >= 1);
    });
}

#[test]
#[ignore = "slow"]
fn a_recovery_refuses_positions_of_an_abandoned_one() {
    fn recover_alone(cluster: &mut Cluster, id: u32) {
        cluster.node_mut(id).start();
        let endpoint = cluster.node(id).endpoint();
        let arguments = [&RECOVER[1..], &["--endpoint", &endpoint]].concat();
        until("the recovery succeeds", || {
            kvorum_e2e::exec(RECOVER[0], &arguments).status.success().then_some(())
        });
        await_writes(cluster.node(id));
    }
    with_fake_clocks(|mut cluster| {
        for id in [1, 3] {
            Watching::at(cluster.node(id), Watch::key("k"));
            cluster.cli(id, &["cluster", "wait"]);
        }
        cluster.nodes_mut().iter_mut().for_each(Node::stop);
        set_clock(cluster.node(3), "+50");
        recover_alone(&mut cluster, 3);
        let lost = cluster.node(3).rpc().put("k", "lost").unwrap().version;
        let cursor = Watching::at(cluster.node(3), Watch::key("k")).cursor();
        cluster.node_mut(3).kill();

        recover_alone(&mut cluster, 1);
        let node = cluster.node(1);
        let kept = node.rpc().put("k", "kept").unwrap().version;
        node.rpc().put("k", "last").unwrap();
        // A lost write of the same millisecond as a new one.
        let counter = lost.hlc.0 - Hlc::from_wall_ms(lost.hlc.wall_ms()).0;
        let passed =
            Version { hlc: Hlc(Hlc::from_wall_ms(kept.hlc.wall_ms()).0 + counter), ..lost };
        let refusal = read_changes(node, "k", passed.hlc).err();
        assert_eq!(refusal.as_ref().map(Error::code), Some("COMPACTED"));
        let refusals = [
            Watch::key("k").cursor(&cursor),
            Watch::key("k").after_version(passed),
            Watch::key("k").after_version(lost),
            Watch::prefix("").after_version(lost),
        ]
        .map(|watch| Watching::try_at(node, watch).err().map(|error| error.code().to_owned()));
        assert_eq!(refusals.to_vec(), vec![Some("COMPACTED".to_owned()); 4]);
        assert_eq!(Watching::at(node, Watch::key("k").after_version(kept)).lines(), ["k=last"]);
    });
}

/// Reads the feed of a key's partition as a backup does, and counts the entries.
pub fn read_changes(node: &Node, key: &str, after: Hlc) -> Result<usize, Error> {
    let request = ChangesRequest {
        keyspace_id: KeyspaceId::DEFAULT.0,
        slot: Slot::of(key.as_bytes()).get().into(),
        after: Some(after.0),
        wait_ms: 0,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = Client::new(Options::new([node.endpoint()]))?;
        Ok(client.backup().read_changes(request).await?.changes.len())
    })
}

fn with_fake_clocks(test: fn(Cluster)) {
    if faketime().is_none() {
        return eprintln!("skipped: this needs faketime");
    }
    on_both_layouts(|layout: Layout| {
        let mut cluster = Plan::nodes(3).layout(layout).with("showcase", "true").prepare();
        cluster.nodes_mut().iter_mut().for_each(|node| fake_clock(node, "+0"));
        cluster.start_all();
        test(cluster);
    });
}

fn fake_clock(node: &mut Node, offset: &str) {
    set_clock(node, offset);
    node.start_with(&[
        "env",
        &format!("LD_PRELOAD={}", faketime().unwrap().display()),
        &format!("FAKETIME_TIMESTAMP_FILE={}", clock_file(node).display()),
        "FAKETIME_NO_CACHE=1",
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
        "FAKETIME_DISABLE_SHM=1",
    ]);
}

fn clock_file(node: &Node) -> PathBuf {
    node.data_dir().with_extension("clock")
}

fn set_clock(node: &Node, offset: &str) {
    let new = clock_file(node).with_extension("new");
    fs::write(&new, format!("{offset}\n")).unwrap();
    fs::rename(new, clock_file(node)).unwrap();
}

fn connect(node: &Node, database: &str) -> Resp {
    let mut client = node.resp();
    assert!(client.say(&["SELECT", database]).is_ok());
    client
}

fn set(client: &mut Resp, key: &str, unit: &str, time: i64) {
    let answer = client.say(&["SET", key, "v", unit, &time.to_string()]);
    assert!(answer.is_ok(), "{answer:?}");
}

fn await_writes(node: &Node) {
    until("the node takes writes", || {
        let answer = Resp::connect(node.ports().resp).ok()?.say(&["SET", "{k}", "v", "EX", "9"]);
        assert!(!answer.error().is_some_and(|error| error.starts_with("CLOCKSKEW")), "{answer:?}");
        answer.is_ok().then_some(())
    });
    until("every partition has a leader", || {
        node.resp().say(&["DBSIZE"]).error().is_none().then_some(())
    });
}

fn await_expiry(client: &mut Resp, key: &str) {
    until("the key expires", || (client.say(&["GET", key]) == Answer::Null).then_some(()));
}

fn assert_an_hour_is_left(client: &mut Resp, key: &str) {
    let ttl = client.say(&["TTL", key]);
    assert!(matches!(ttl, Answer::Integer(3300..=3601)), "{key}: {ttl:?}");
}

/// A relative TTL runs out, not early, and all protocols return an absolute time as it was given.
fn assert_expiry_works(node: &Node, database: &str) {
    let client = &mut connect(node, database);
    let begun = Instant::now();
    set(client, "{k}lock", "PX", 500);
    await_expiry(client, "{k}lock");
    assert!(begun.elapsed() >= Duration::from_millis(250), "it expired early");

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let at_ms = i64::try_from(now.as_millis()).unwrap() + 3_600_000;
    set(client, "k", "PXAT", at_ms);
    assert_an_hour_is_left(client, "k");
    assert_eq!(client.say(&["PEXPIRETIME", "k"]), Answer::Integer(at_ms));
    if database == STRONG {
        assert_eq!(node.rpc().get("k").unwrap().unwrap().expires_at_ms, Some(at_ms.unsigned_abs()));
        let page = http::get(node.ports().http, "/v1/keyspaces/default/keys?prefix=k").unwrap();
        assert!(page.text().contains(&at_ms.to_string()), "{}", page.text());
    }
}
