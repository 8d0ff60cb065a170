//! Slow commands get a share of the thread, and starve neither heartbeats nor other commands.

use std::cell::Cell;
use std::time::Duration;

use kvorum_core::{Mono, Op, Slot};

use super::cluster::{Cluster, request};
use super::collections::{command, text};
use super::world::{KEYSPACE, PARTITION};
use crate::{Group as _, Ticket};

/// It runs until the time limit.
const LOOP: &str = "while(true)do\nend";

thread_local! {
    /// The time that evaluation has taken.
    static SPENT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Each reading takes time, so a script is as slow as it is long.
fn stopwatch() -> Duration {
    SPENT.set(SPENT.get() + Duration::from_micros(200));
    SPENT.get()
}

/// A client that sends its next command as soon as it has an answer.
struct Client {
    key: &'static str,
    op: Op,
    pending: Option<(Ticket, Mono)>,
    answers: Vec<String>,
    longest_wait: Duration,
}

fn client(key: &'static str, line: &str) -> Client {
    let op = command(line);
    let longest_wait = Duration::ZERO;
    Client { key, op, pending: None, answers: Vec::new(), longest_wait }
}

fn looping(key: &'static str, verb: &str) -> Client {
    client(key, &format!("{verb} {LOOP} 1 {key}"))
}

/// Runs the clients for ten seconds against two partitions that node 1 leads; the key `b` is in the
/// first and `a` in the second. Evaluation takes virtual time, during which nothing else happens.
/// Returns its share of that time.
fn contend(clients: &mut [Client]) -> f64 {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.split();
    cluster.run(3000);
    cluster.drop_parent();
    let partitions: Vec<_> = cluster.layout.partitions(KEYSPACE).collect();
    let terms = |cluster: &Cluster| {
        let leadership = |one| cluster.hosts[&1].groups[one].leadership().map(|led| led.term);
        partitions.iter().map(|one| (cluster.leader(*one), leadership(one))).collect::<Vec<_>>()
    };
    assert!(cluster.until(|cluster| terms(cluster).iter().all(|(leader, _)| *leader == Some(1))));
    let before = terms(&cluster);
    cluster.host(1).pace.runtime.stopwatch = Some(stopwatch);
    let start = cluster.now;
    let first = SPENT.get();
    while cluster.now < start + Duration::from_secs(10) {
        for client in &mut *clients {
            if let Some((ticket, sent)) = client.pending {
                client.longest_wait = client.longest_wait.max(cluster.now.since(sent));
                if !cluster.is_answered(ticket) {
                    continue;
                }
                client.answers.push(text(&cluster.answer(ticket)));
            }
            let slot = Slot::of(client.key.as_bytes());
            let partition = cluster.layout.partition_of(KEYSPACE, slot).unwrap();
            let ticket = cluster.submit(1, partition, request(client.op.clone()), None);
            client.pending = Some((ticket, cluster.now));
        }
        let spent = SPENT.get();
        cluster.step();
        cluster.now = cluster.now + SPENT.get().saturating_sub(spent);
    }
    assert_eq!(terms(&cluster), before, "there was an election");
    SPENT.get().saturating_sub(first).div_duration_f64(cluster.now.since(start))
}

#[track_caller]
fn assert_served(client: &Client) {
    let Client { op, answers, longest_wait, .. } = client;
    assert!(*longest_wait < Duration::from_secs(2), "{op:?} waited {longest_wait:?}");
    assert!(answers.iter().all(|answer| !answer.starts_with("Err")), "{op:?}: {answers:?}");
}

#[test]
fn endless_scripts_starve_no_partition() {
    for (key, verb) in [("a", "EVAL"), ("b", "EVAL"), ("a", "EVAL_RO"), ("b", "EVAL_RO")] {
        let mut clients = [
            looping(key, verb),
            client("a", "RPUSH a x"),
            client("b", "RPUSH b x"),
            client("a", "LLEN a"),
            client("b", "LLEN b"),
            client("a", "INCR {a}n"),
            client("b", "INCR {b}n"),
        ];
        let share = contend(&mut clients);
        assert!((0.5..0.72).contains(&share), "{verb} {key}: {share}");
        let [slow, others @ ..] = &clients;
        assert!(slow.answers.len() > 5, "{:?}", slow.answers);
        assert!(slow.answers.iter().all(|answer| answer.contains("runs longer than")));
        others.iter().for_each(assert_served);
    }
}

#[test]
fn many_clients_of_endless_script_starve_no_write() {
    let mut clients: Vec<_> = (0..12).map(|_| looping("a", "EVAL")).collect();
    clients.extend([client("a", "INCR {a}n"), client("a", "EVAL return(1) 1 a")]);
    contend(&mut clients);
    let (slow, others) = clients.split_at(12);
    others.iter().for_each(assert_served);
    for answer in slow.iter().flat_map(|client| &client.answers) {
        assert!(answer.contains("runs longer than") || answer.contains("Overloaded"), "{answer}");
    }
}

#[test]
fn endless_scripts_of_several_queues_take_turns() {
    let mut clients = [looping("a", "EVAL"), looping("b", "EVAL"), looping("b", "EVAL_RO")];
    contend(&mut clients);
    for Client { op, answers, .. } in &clients {
        assert!(answers.len() > 3, "{op:?}: {answers:?}");
        assert!(answers.iter().all(|answer| answer.contains("runs longer than")), "{answers:?}");
    }
}

#[test]
fn split_awaiting_throttled_script_logs_no_empty_entries() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    let leader = cluster.leader(PARTITION).unwrap();
    cluster.host(leader).pace.runtime.stopwatch = Some(stopwatch);
    let scripts = [format!("EVAL {LOOP} 1 a"), "EVAL return(1) 1 a".to_owned()];
    let [_, throttled] =
        scripts.map(|line| cluster.submit(leader, PARTITION, request(command(&line)), None));
    cluster.run(10);
    let before = cluster.host(leader).store.last();
    cluster.split();
    cluster.run(10);
    assert!(!cluster.is_answered(throttled));
    assert_eq!(cluster.host(leader).store.since(before).len(), 0);
    cluster.write("a", "new").unwrap();
    assert_eq!(text(&cluster.answer(throttled)), "1");
}
