//! Celery, BullMQ and plain lists lose no job, also while the leader is killed.
//!
//! A queue's script takes the ports of its producer and its worker. For each number on its input it
//! enqueues so many jobs and checks their results. It appends each job's number to the files
//! `accepted` and `ran`, so that the evidence does not depend on the cluster.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Node, Plan, Process, until, within};

use crate::client_scripts::{script, size};

/// For one batch of jobs; longer than BullMQ takes to retry a stalled job.
const BATCH_TIMEOUT: Duration = Duration::from_secs(180);

fn celery() -> Option<Command> {
    script("test_celery.py", &["redis", "celery"])
}

fn bullmq() -> Option<Command> {
    script("bullmq.cjs", &["bullmq", "ioredis"])
}

fn with_gateway() -> (Cluster, Node) {
    let cluster = Cluster::start();
    let mut gateway = cluster.gateway(1);
    gateway.start();
    gateway.await_whole();
    until("the gateway sees all nodes", || (gateway.sees() == 3).then_some(()));
    (cluster, gateway)
}

/// Kills the leader, and restarts it once another node leads.
fn fail_over(cluster: &mut Cluster) {
    let leader = cluster.leader_of("key");
    cluster.node_mut(leader).kill();
    assert_ne!(cluster.leader_of("key"), leader);
    cluster.start_all();
}

fn recorded(cluster: &Cluster, file: &str) -> Vec<usize> {
    let text = fs::read_to_string(cluster.scratch().join(file)).unwrap_or_default();
    text.lines().map(|line| line.parse().unwrap()).collect()
}

/// Runs `jobs` jobs, in one batch per kill. Each kill comes when a quarter of its batch has run.
fn run_jobs(mut queue: Command, cluster: &mut Cluster, ports: [u16; 2], jobs: usize, kills: usize) {
    queue.args(ports.map(|port| port.to_string())).current_dir(cluster.scratch());
    let mut queue = Process::start(queue.stdin(Stdio::piped()));
    let mut input = queue.take_stdin();
    let batches = kills.max(1);
    let batch = jobs.div_ceil(batches);
    for number in 0..batches {
        writeln!(input, "{batch}").unwrap();
        within(BATCH_TIMEOUT, "jobs run", || {
            assert_eq!(queue.ended(), None);
            (recorded(cluster, "ran").len() > number * batch + batch / 4).then_some(())
        });
        if kills > 0 {
            fail_over(cluster);
        }
    }
    drop(input);
    assert!(within(BATCH_TIMEOUT, "all results arrive", || queue.ended()).success());
    let accepted = recorded(cluster, "accepted");
    let runs = recorded(cluster, "ran");
    let ran = BTreeSet::from_iter(&runs);
    let lost = Vec::from_iter(accepted.iter().filter(|job| !ran.contains(job)));
    let accepted = accepted.len();
    let repeats = runs.len() - ran.len();
    eprintln!("{kills} kills: {accepted} jobs accepted, {} lost, {repeats} repeated", lost.len());
    assert!(lost.is_empty(), "accepted but never run: {lost:?}");
    // The producer has one job in flight, and only a failover may refuse it.
    assert!(accepted + kills >= jobs, "only {accepted} of {jobs} jobs were accepted");
}

fn works_across_nodes(queue: Option<Command>) {
    let Some(queue) = queue else { return };
    let mut cluster = Cluster::start();
    let ports = [2, 3].map(|id| cluster.node(id).ports().resp);
    run_jobs(queue, &mut cluster, ports, 40, 0);
}

fn works_on_one_node(queue: Option<Command>) {
    let Some(queue) = queue else { return };
    let mut cluster = Plan::nodes(1).start();
    let port = cluster.node(1).ports().resp;
    run_jobs(queue, &mut cluster, [port; 2], 40, 0);
}

/// `just failover` runs it at full size.
fn survives_failovers(queue: Option<Command>) {
    let Some(queue) = queue else { return };
    let (mut cluster, gateway) = with_gateway();
    let jobs = size("KVORUM_E2E_JOBS", 100);
    let kills = size("KVORUM_E2E_KILLS", 1);
    run_jobs(queue, &mut cluster, [gateway.ports().resp; 2], jobs, kills);
}

#[test]
#[ignore = "slow"]
fn celery_works_across_nodes() {
    works_across_nodes(celery());
}

#[test]
fn bullmq_works_across_nodes() {
    works_across_nodes(bullmq());
}

#[test]
#[ignore = "slow"]
fn celery_and_bullmq_work_on_one_node() {
    works_on_one_node(celery());
    works_on_one_node(bullmq());
}

#[test]
#[ignore = "slow"]
fn failovers_lose_no_celery_task() {
    survives_failovers(celery());
}

#[test]
#[ignore = "slow"]
fn failovers_lose_no_bullmq_job() {
    survives_failovers(bullmq());
}

/// The element in the reply to a pop. An error counts as no element, as it would for an application.
fn element(reply: &Answer) -> Option<usize> {
    match reply {
        Answer::Bulk(text) => Some(String::from_utf8_lossy(text).parse().unwrap()),
        Answer::Array(items) => items.last().and_then(element),
        _ => None,
    }
}

/// Pops until the list is empty and `is_pushing` is false.
fn consume(
    mut client: Resp,
    pop: &str,
    is_pushing: &AtomicBool,
    total: &AtomicUsize,
) -> Vec<usize> {
    let words = Vec::from_iter(pop.split(' '));
    let mut popped = Vec::new();
    loop {
        let is_last_round = !is_pushing.load(Ordering::SeqCst);
        let reply = client.say(&words);
        if let Some(element) = element(&reply) {
            popped.push(element);
            total.fetch_add(1, Ordering::SeqCst);
        } else if reply.error().is_some() {
            eprintln!("{pop}: {reply:?}");
        } else if is_last_round {
            return popped;
        }
    }
}

/// Pushes 0, 1, 2 … and returns for each whether the push was acknowledged.
fn produce(mut client: Resp, is_pushing: &AtomicBool) -> Vec<bool> {
    let numbers = (0_usize..).take_while(|_| is_pushing.load(Ordering::SeqCst));
    numbers.map(|n| client.say(&["RPUSH", "queue", &n.to_string()]).error().is_none()).collect()
}

/// Ends the clients' threads, also when the test panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

#[test]
#[ignore = "slow"]
fn failovers_neither_lose_nor_repeat_a_popped_element() {
    const POPS: [&str; 3] = ["BLPOP queue 1", "BLMOVE queue moved LEFT RIGHT 1", "LPOP queue"];
    let (mut cluster, gateway) = with_gateway();
    let elements = size("KVORUM_E2E_JOBS", 400);
    let kills = size("KVORUM_E2E_KILLS", 2);
    let is_pushing = &AtomicBool::new(true);
    let total = &AtomicUsize::new(0);
    let await_pops = || {
        let goal = total.load(Ordering::SeqCst) + elements.div_ceil(kills + 1);
        until("elements are popped", || (total.load(Ordering::SeqCst) >= goal).then_some(()));
    };
    let (acknowledged, popped) = thread::scope(|scope| {
        let stop = StopOnDrop(is_pushing);
        let consumers = POPS.map(|pop| {
            let client = gateway.resp();
            scope.spawn(move || consume(client, pop, is_pushing, total))
        });
        let client = gateway.resp();
        let producer = scope.spawn(move || produce(client, is_pushing));
        for _ in 0..kills {
            await_pops();
            fail_over(&mut cluster);
        }
        await_pops();
        drop(stop);
        (producer.join().unwrap(), consumers.map(|consumer| consumer.join().unwrap()))
    });
    let list = |key| match gateway.resp().say(&["LRANGE", key, "0", "-1"]) {
        Answer::Array(items) => Vec::from_iter(items.iter().filter_map(element)),
        other => panic!("LRANGE {key}: {other:?}"),
    };
    assert_eq!(list("moved"), popped[1], "BLMOVE returned what it moved");
    assert!(popped.iter().all(|own| own.is_sorted()), "elements are popped in order");
    let mut times = vec![0; acknowledged.len()];
    // The last push may come after the last pop.
    for element in popped.concat().into_iter().chain(list("queue")) {
        times[element] += 1;
    }
    eprintln!("{kills} kills: {} elements pushed", times.len());
    for (element, (times, is_acknowledged)) in times.into_iter().zip(acknowledged).enumerate() {
        assert!(times == 1 || (times == 0 && !is_acknowledged), "{element} popped {times} times");
    }
}
