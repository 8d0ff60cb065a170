//! Order and exactly-once execution of strong pipelines, also while leaders fail.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Layout, Node, Plan, on_both_layouts, until};

/// Appends per pipeline.
const DEPTH: usize = 12;

fn connect(node: &Node) -> Resp {
    let client = node.resp();
    client.set_answer_limit(Duration::from_secs(60)).unwrap();
    client
}

/// Stops the clients when dropped, so that a panic does not hang the test.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Pipelines `GET`, `APPEND 0`, `GET`, `APPEND 1` and so on. Each pair is flushed separately, so
/// later ones arrive while earlier ones are in flight.
fn append_all(client: &mut Resp, key: &str) -> Vec<[Answer; 2]> {
    for n in (0..).take(DEPTH) {
        client.push(&[b"GET", key.as_bytes()]);
        client.push(&[b"APPEND", key.as_bytes(), &[n]]);
        client.flush().unwrap();
    }
    (0..DEPTH).map(|_| [(); 2].map(|()| client.receive().unwrap())).collect()
}

/// Checks the replies of [`append_all`] against the final value.
fn verify(value: &[u8], replies: &[[Answer; 2]]) {
    assert!(value.is_sorted_by(|a, b| a < b), "reordered or repeated: {value:?}");
    let mut acknowledged = 0;
    for (n, [read, append]) in (0..).zip(replies) {
        let before = &value[..value.partition_point(|byte| *byte < n)];
        if read.error().is_some() {
            assert!(read.is_not_executed(), "{read:?}");
        } else {
            let seen = read.value().unwrap_or_default();
            assert!(before.starts_with(seen) && seen.len() >= acknowledged, "{n}: {replies:?}");
        }
        if let Answer::Integer(len) = append {
            acknowledged = usize::try_from(*len).unwrap();
            assert_eq!(value.get(acknowledged - 1), Some(&n), "{value:?}: {replies:?}");
        } else if append.is_not_executed() {
            assert!(!value.contains(&n), "{value:?}: {replies:?}");
        }
    }
}

/// Runs pipelines on each client during `fault`, which is given a way to await their progress.
fn under_pipelines(name: &str, clients: [Resp; 2], fault: impl FnOnce(&dyn Fn())) {
    let stop = AtomicBool::new(false);
    let flawless = [0, 0].map(AtomicU64::new);
    let await_progress = || {
        for count in &flawless {
            let goal = count.load(Relaxed) + 5;
            until("pipelines succeed", || (count.load(Relaxed) >= goal).then_some(()));
        }
    };
    std::thread::scope(|scope| {
        for (id, (mut client, flawless)) in clients.into_iter().zip(&flawless).enumerate() {
            let stop = &stop;
            scope.spawn(move || {
                let mut history = Vec::new();
                while !stop.load(Relaxed) {
                    let key = format!("{{log}}:{name}:{id}:{}", history.len());
                    let replies = append_all(&mut client, &key);
                    let succeeded = replies.iter().flatten().all(|reply| reply.error().is_none());
                    flawless.fetch_add(succeeded.into(), Relaxed);
                    history.push((key, replies));
                }
                for (key, replies) in history {
                    let read = || Some(client.say(&["GET", &key])).filter(|r| r.error().is_none());
                    verify(until("the key is read", read).value().unwrap_or_default(), &replies);
                }
            });
        }
        let _stop = Stop(&stop);
        await_progress();
        fault(&await_progress);
        await_progress();
    });
}

#[test]
#[ignore = "slow"]
fn ordered_exactly_once_under_leader_faults() {
    on_both_layouts(|layout| {
        let mut cluster = Plan::nodes(3).layout(layout).start();
        let mut gateway = cluster.gateway(1);
        gateway.start();
        gateway.await_whole();

        let [leader, follower, _] = cluster.roles("log");
        under_pipelines(
            "pause",
            [cluster.node(follower), &gateway].map(connect),
            |await_progress| {
                cluster.node(leader).freeze();
                await_progress();
                cluster.node(leader).thaw();
            },
        );

        // Without a quorum, batches time out and are abandoned while the leader still holds them.
        cluster.await_whole();
        let leader = cluster.leader_of("log");
        let follower = leader % 3 + 1;
        let other = (leader + 1) % 3 + 1;
        under_pipelines("timeout", [cluster.node(follower), &gateway].map(connect), |_| {
            let frozen = [leader, other].map(|id| cluster.node(id));
            frozen.into_iter().for_each(Node::freeze);
            let mut probe = connect(&gateway);
            until("a write fails", || probe.say(&["INCR", "log"]).error().map(|_| ()));
            frozen.into_iter().for_each(Node::thaw);
        });

        cluster.await_whole();
        let leader = cluster.leader_of("log");
        let clients = [cluster.node(leader % 3 + 1), &gateway].map(connect);
        under_pipelines("kill", clients, |_| cluster.node_mut(leader).kill());
    });
}

#[test]
#[ignore = "slow"]
fn writes_across_keys_become_visible_in_order() {
    on_both_layouts(|layout| {
        let cluster = Plan::nodes(3).layout(layout).start();
        let [data, flag] =
            if layout == Layout::Unsharded { ["data", "flag"] } else { ["{t}data", "{t}flag"] };
        let [mut reader, mut writer, _] = cluster.roles(flag).map(|id| connect(cluster.node(id)));
        std::thread::scope(|scope| {
            let writer = scope.spawn(move || {
                for n in 0..100_u8 {
                    // A large value travels on the bulk stream, which small ones could overtake.
                    writer.push(&[
                        b"SET",
                        data.as_bytes(),
                        &vec![n; 1 + usize::from(n % 2) * 100_000],
                    ]);
                    writer.push(&[b"SET", flag.as_bytes(), &[n]]);
                    writer.flush().unwrap();
                    (0..2).for_each(|_| assert!(writer.receive().unwrap().is_ok()));
                }
            });
            while !writer.is_finished() {
                let [flag, data] =
                    [flag, data].map(|key| reader.say(&["GET", key]).value().map(|value| value[0]));
                assert!(data >= flag, "{data:?} after {flag:?}");
            }
        });
    });
}

#[test]
fn rejected_command_leaves_pipeline_intact() {
    on_both_layouts(|layout| {
        let cluster = Plan::nodes(1).layout(layout).start();
        cluster.await_spread();
        let mut client = connect(cluster.node(1));
        let pipeline =
            "READONLY,INCR n,GET n,KV.CONSISTENCY WRITE ONE,INCR n,INCR n,GET n,RESET,INCR n";
        let commands: Vec<Vec<_>> =
            pipeline.split(',').map(|line| line.split(' ').map(str::as_bytes).collect()).collect();
        let replies = client.pipeline(&commands);
        assert!(replies[4].is_not_executed() && replies[5].is_not_executed(), "{replies:?}");
        assert_eq!([replies[2].value(), replies[6].value()], [Some(&b"1"[..]); 2]);
        assert_eq!(replies[8], Answer::Integer(2));
    });
}
