//! Slow requests are suspended: they succeed, and starve neither heartbeats nor other requests.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{
    Action, Consistency, Error, Executed, NodeId, Op, PartitionId, Queue, Reply, Request,
    RequestId, Slot, Step, Txn, Wait, WaiterId,
};

use super::cluster::{Cluster, request};
use super::collections::{command, text};
use super::world::{KEYSPACE, PARTITION};
use crate::raft::Mutation;
use crate::{Group as _, Input, Ticket};

const ENDLESS: &str = "while true do pcall(function() while true do end end) end";

thread_local! {
    /// The time that evaluation has taken.
    static SPENT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Each reading takes time, so a script is as slow as it is long.
fn stopwatch() -> Duration {
    SPENT.set(SPENT.get() + Duration::from_micros(500));
    SPENT.get()
}

/// Lua that takes about this many milliseconds of the cluster's time.
pub(super) fn spin(ms: u64) -> String {
    format!("for i = 1, {} do end", ms * 800)
}

pub(super) fn script(verb: &str, source: &str) -> Op {
    command(&format!("{verb} {} 1 a", source.replace(' ', "\t")))
}

fn timed(members: &[u32], mutation: Option<Mutation>) -> Cluster {
    fill_and_time(Cluster::new(members, mutation))
}

/// Fills a new cluster, and gives it a stopwatch.
pub(super) fn fill_and_time(mut cluster: Cluster) -> Cluster {
    cluster.fill("old");
    for host in cluster.hosts.values_mut() {
        host.pace.runtime.stopwatch = Some(stopwatch);
    }
    cluster
}

fn send(cluster: &mut Cluster, op: Op) -> Ticket {
    cluster.submit(cluster.leader(PARTITION).unwrap(), PARTITION, request(op), None)
}

fn call(cluster: &mut Cluster, line: &str) -> String {
    text(&cluster.insist("a", &request(command(line)), None))
}

const WAITER: WaiterId = WaiterId { node: NodeId::new(3).unwrap(), number: 1 };

/// One round of a blocking command.
fn round(cluster: &Cluster, line: &str) -> Request {
    let Op::Txn(mut txn) = command(line) else { unreachable!() };
    let Action::Command(blocking) = &mut txn.then[0].action else { unreachable!() };
    let wait = Wait { waiter: WAITER, since_ms: 0, duration: Wait::ROUND, renews: true };
    Arc::make_mut(blocking).wait = Some(wait);
    Request { deadline: cluster.now + Wait::ROUND + Wait::GRACE, ..request(Op::Txn(txn)) }
}

fn term(cluster: &Cluster, partition: PartitionId) -> Option<u64> {
    cluster.hosts[&1].groups[&partition].leadership().map(|led| led.term)
}

#[test]
fn long_script_outlives_deadline_and_is_atomic() {
    let succeeds = |members: &[u32], mutation| {
        let mut cluster = timed(members, mutation);
        let before = term(&cluster, PARTITION);
        let push = "redis.call('rpush', 'a', 'x')";
        let slow =
            send(&mut cluster, script("EVAL", &format!("{push} {} return {push}", spin(4000))));
        for _ in 0..6 {
            cluster.run(500);
            assert_eq!(call(&mut cluster, "LLEN a"), "0");
        }
        let behind = send(&mut cluster, command("RPUSH a y"));
        let replies = [slow, behind].map(|ticket| text(&cluster.answer(ticket)));
        assert_eq!(term(&cluster, PARTITION), before);
        assert!(mutation.is_some() || replies == ["2", "3"], "{replies:?}");
        replies[0] == "2"
    };
    assert!(succeeds(&[1], None) && succeeds(&[1, 2, 3], None));
    assert!(!succeeds(&[1, 2, 3], Some(Mutation::ReportNoProgress)));
}

#[test]
fn held_writes_are_refused_in_time_then_busy() {
    let mut cluster = timed(&[1, 2, 3], None);
    let endless =
        send(&mut cluster, script("EVAL", &format!("redis.call('rpush', 'a', 1) {ENDLESS}")));
    let refused = |what| Err(Error::Overloaded { what, executed: Executed::No });
    let start = cluster.now;
    let early = send(&mut cluster, command("RPUSH a x"));
    assert_eq!(cluster.answer(early), refused(Queue::SlowCommands));
    assert!((1400..1700).contains(&cluster.now.since(start).as_millis()));
    cluster.run(4000);
    let late = send(&mut cluster, command("RPUSH a x"));
    cluster.run(150);
    assert!(cluster.is_answered(late));
    assert_eq!(cluster.answer(late), refused(Queue::Busy));
    cluster.run(20_000);
    assert!(text(&cluster.answer(endless)).contains("longer than 20000 ms (script_time_limit)"));
    assert_eq!(call(&mut cluster, "RPUSH a x"), "1");
}

#[test]
fn killed_script_is_not_run_by_its_resend() {
    for fails_over in [false, true] {
        let mut cluster = timed(&[1, 2, 3], None);
        let id = RequestId { session: 7, seq: 1, since: None, first_incomplete: 0, epoch: 0 };
        let slow = request(script("EVAL", &format!("redis.call('rpush', 'a', 1) {}", spin(1000))));
        let leader = cluster.leader(PARTITION).unwrap();
        cluster.submit(leader, PARTITION, slow.clone(), Some(id));
        cluster.run(200);
        let kill = send(&mut cluster, Op::Kill { partition: PARTITION });
        assert_eq!(cluster.answer(kill), Ok(Reply::Count(1)));
        if fails_over {
            cluster.crash(leader);
        }
        assert_eq!(cluster.insist("a", &slow, Some(id)), Err(Error::SessionLost));
        assert_eq!(call(&mut cluster, "LLEN a"), "0");
    }
}

#[test]
fn kill_aborts_scripts_without_effects() {
    for (verb, first) in [("EVAL", "redis.call('rpush', 'a', 1)"), ("EVAL_RO", "")] {
        let mut cluster = timed(&[1, 2, 3], None);
        let endless = send(&mut cluster, script(verb, &format!("{first} {ENDLESS}")));
        cluster.run(3000);
        for killed in [1, 0] {
            let kill = send(&mut cluster, Op::Kill { partition: PARTITION });
            assert_eq!(cluster.answer(kill), Ok(Reply::Count(killed)));
        }
        assert!(text(&cluster.answer(endless)).contains("SCRIPT KILL"));
        assert_eq!(call(&mut cluster, "RPUSH a x"), "1");
    }
}

#[test]
fn killed_script_does_not_restart_elsewhere() {
    for verb in ["EVAL", "EVAL_RO"] {
        let mut cluster = timed(&[1, 2, 3], None);
        let endless = send(&mut cluster, script(verb, ENDLESS));
        cluster.run(500);
        // A leader that hands over redirects its requests, here in the turn of the kill.
        let leader = cluster.leader(PARTITION).unwrap();
        let kill = send(&mut cluster, Op::Kill { partition: PARTITION });
        let group = cluster.host(leader).groups.get_mut(&PARTITION).unwrap();
        group.transfer_leadership(NodeId::new(leader % 3 + 1).unwrap());
        assert_eq!(cluster.answer(kill), Ok(Reply::Count(1)));
        assert!(text(&cluster.answer(endless)).contains("SCRIPT KILL"), "{verb}");
    }
}

#[test]
fn kill_finds_scripts_that_wait_to_run() {
    let mut cluster = timed(&[1, 2, 3], None);
    let scripts = [(); 4].map(|()| send(&mut cluster, script("EVAL_RO", ENDLESS)));
    cluster.run(500);
    let kill = send(&mut cluster, Op::Kill { partition: PARTITION });
    assert_eq!(cluster.answer(kill), Ok(Reply::Count(4)));
    for ticket in scripts {
        assert!(text(&cluster.answer(ticket)).contains("SCRIPT KILL"));
    }
}

#[test]
fn slow_read_with_short_deadline_is_served() {
    let mut cluster = timed(&[1, 2, 3], None);
    let leader = cluster.leader(PARTITION).unwrap();
    let slow = request(script("EVAL_RO", &format!("{} return 7", spin(20))));
    let ticket = cluster.submit(leader, PARTITION, slow, None);
    let deadline = cluster.now + Duration::from_millis(400);
    let Some((_, Input::Request { request, .. })) = cluster.host(leader).inputs.last_mut() else {
        unreachable!()
    };
    request.deadline = deadline;
    assert_eq!(text(&cluster.answer(ticket)), "7");
}

#[test]
fn suspended_read_holds_writes_only_after_conflict() {
    let source = format!(
        "local n = redis.call('llen', 'a') {} return redis.call('llen', 'a') - n",
        spin(500)
    );
    let is_atomic = |mutation| {
        let mut cluster = timed(&[1, 2, 3], mutation);
        let read = send(&mut cluster, script("EVAL_RO", &source));
        cluster.run(100);
        assert_eq!(call(&mut cluster, "RPUSH other x"), "1");
        assert_eq!(call(&mut cluster, "RPUSH a x"), "1");
        assert!(!cluster.is_answered(read), "the writes have waited for the read");
        // It ends although writes never do.
        while !cluster.is_answered(read) {
            assert!(call(&mut cluster, "RPUSH a x").parse::<u32>().unwrap() < 100);
        }
        text(&cluster.answer(read)) == "0"
    };
    assert!(is_atomic(None));
    assert!(!is_atomic(Some(Mutation::SkipReadValidation)));
}

#[test]
fn suspended_read_sees_no_write_beside_expired_key() {
    let mut cluster = timed(&[1, 2, 3], None);
    let expiring = "redis.call('rpush', 'a', 1) return redis.call('pexpire', 'a', 300)";
    let ticket = send(&mut cluster, script("EVAL", expiring));
    assert_eq!(text(&cluster.answer(ticket)), "1");
    let source =
        format!("{} return {{redis.call('llen', 'a'), redis.call('llen', 'b')}}", spin(600));
    let read = send(&mut cluster, script("EVAL_RO", &source));
    cluster.run(300);
    assert_eq!(call(&mut cluster, "RPUSH b x"), "1");
    assert_eq!(text(&cluster.answer(read)), "[0 1]");
}

#[test]
fn suspended_write_holds_expiry() {
    let mut cluster = timed(&[1, 2, 3], None);
    let expiring = "redis.call('rpush', 'a', 1) return redis.call('pexpire', 'a', 300)";
    let ticket = send(&mut cluster, script("EVAL", expiring));
    assert_eq!(text(&cluster.answer(ticket)), "1");
    let source = format!(
        "local before = redis.call('llen', 'a') {} return {{before, redis.call('rpush', 'a', 2)}}",
        spin(1000)
    );
    let slow = send(&mut cluster, script("EVAL", &source));
    assert_eq!(text(&cluster.answer(slow)), "[1 2]");
    assert_eq!(call(&mut cluster, "LLEN a"), "0");
}

#[test]
fn follower_suspends_reads_and_redirects_scripts() {
    let mut cluster = timed(&[1, 2, 3], None);
    let long = "x".repeat(20_000);
    for length in 1..=40 {
        assert_eq!(call(&mut cluster, &format!("RPUSH a {long}")), length.to_string());
    }
    let leader = cluster.leader(PARTITION).unwrap();
    let mut ask = |op| {
        let request = Request { consistency: Some(Consistency::Follower), ..request(op) };
        let ticket = cluster.submit(leader % 3 + 1, PARTITION, request, None);
        cluster.answer(ticket)
    };
    let batch = Op::Batch([command("LRANGE a 0 -1"), command("LLEN a")].into());
    assert_eq!(text(&ask(batch)), format!("[{}]", [long.as_str(); 40].join(" ")));
    assert_eq!(
        ask(script("EVAL_RO", ENDLESS)),
        Err(Error::NotLeader { leader: NodeId::new(leader) })
    );
}

#[test]
fn batch_ends_around_suspended_command() {
    let mut cluster = timed(&[1, 2, 3], None);
    let slow = script("EVAL", &format!("{} return redis.call('rpush', 'a', 2)", spin(100)));
    let ops = [command("RPUSH a 1"), slow, command("RPUSH a 3")];
    for done in 0..3 {
        let ticket = send(&mut cluster, Op::Batch(ops[done..].into()));
        assert_eq!(text(&cluster.answer(ticket)), (done + 1).to_string());
    }
    assert_eq!(call(&mut cluster, "LRANGE a 0 -1"), "[1 2 3]");
}

#[test]
fn suspended_write_survives_resend_move_split_and_failover() {
    let id = RequestId { session: 7, seq: 1, first_incomplete: 1, ..RequestId::default() };
    let slow =
        request(script("EVAL", &format!("redis.call('rpush', 'a', 1) {} return 7", spin(1500))));
    let events: [fn(&mut Cluster); 5] = [
        |_| {},
        |cluster| cluster.move_to(PARTITION, &[1, 2, 4]),
        |cluster| cluster.split(),
        |cluster| cluster.crash(cluster.leader(PARTITION).unwrap()),
        |cluster| cluster.isolated.extend(cluster.leader(PARTITION)),
    ];
    for (number, event) in events.into_iter().enumerate() {
        let mut cluster = timed(&[1, 2, 3], None);
        let leader = cluster.leader(PARTITION).unwrap();
        let first = cluster.submit(leader, PARTITION, slow.clone(), Some(id));
        cluster.run(500);
        assert!(!cluster.is_answered(first));
        event(&mut cluster);
        assert_eq!(text(&cluster.insist("a", &slow, Some(id))), "7", "event {number}");
        assert_eq!(call(&mut cluster, "LLEN a"), "1", "event {number}");
    }
}

#[test]
fn call_with_variables_fails_where_another_would_start_again() {
    let library = Bytes::from(format!(
        "#!lua name=ids\nlocal n = 0 redis.register_function('id', function() n = n + 1 {} return n end)",
        spin(1500)
    ));
    let Op::Txn(mut txn) = command(&format!("FCALL {}id 1 a", "0".repeat(40))) else {
        unreachable!()
    };
    let Action::Command(call) = &mut txn.then[0].action else { unreachable!() };
    Arc::make_mut(call).script = Some(library);
    let events: [fn(&mut Cluster); 2] =
        [|cluster| cluster.move_to(PARTITION, &[1, 2, 4]), |cluster| cluster.split()];
    for event in events {
        let mut cluster = timed(&[1, 2, 3], None);
        let call = send(&mut cluster, Op::Txn(txn.clone()));
        cluster.run(500);
        event(&mut cluster);
        let outcome = cluster.answer(call);
        assert!(matches!(outcome, Err(Error::ScriptAborted(_))), "{outcome:?}");
    }
}

#[test]
fn woken_command_is_suspended_in_its_next_round() {
    let mut cluster = timed(&[1, 2, 3], None);
    let round = round(&cluster, "BLMPOP 0 1 a LEFT COUNT 100");
    let first = cluster.submit(cluster.leader(PARTITION).unwrap(), PARTITION, round.clone(), None);
    cluster.run(100);
    let long = Bytes::from("x".repeat(20_000));
    let words = [Bytes::from("RPUSH"), Bytes::from("a")].into_iter().chain(vec![long; 40]);
    let push = Op::Txn(kvorum_commands::transaction(words.collect()).unwrap());
    assert_eq!(text(&cluster.insist("a", &request(push), None)), "40");
    assert_eq!(cluster.answer(first), Err(Error::NotLeader { leader: None }));
    assert_eq!(text(&cluster.insist("a", &round, None)).matches('x').count(), 40 * 20_000);
    assert_eq!(call(&mut cluster, "LLEN a"), "0");
}

#[test]
fn held_waiter_that_has_gone_pops_nothing() {
    for (is_parked, is_node_lost) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut cluster = timed(&[1, 2, 3], None);
        let round = round(&cluster, "BRPOP a 0");
        if is_parked {
            cluster.submit(1, PARTITION, round.clone(), None);
            cluster.run(50);
        }
        let push = script("EVAL", &format!("{} return redis.call('rpush', 'a', 1)", spin(1000)));
        let push = send(&mut cluster, push);
        cluster.run(50);
        if !is_parked {
            cluster.submit(1, PARTITION, round, None);
            cluster.run(50);
        }
        if is_node_lost {
            cluster.crash(WAITER.node.get());
        } else {
            let unblock = Step::new("a".into(), Action::Unblock(WAITER));
            send(&mut cluster, Op::Txn(Txn::always(unblock)));
        }
        assert_eq!(text(&cluster.answer(push)), "1");
        assert_eq!(call(&mut cluster, "LLEN a"), "1", "{is_parked} {is_node_lost}");
    }
}

#[test]
fn slow_stale_read_needs_no_leader() {
    let mut cluster = timed(&[1, 2, 3], None);
    let consistency = Some(Consistency::Stale { max_ms: 60_000 });
    let read =
        Request { consistency, ..request(script("EVAL_RO", &format!("{} return 7", spin(500)))) };
    for _ in 0..10 {
        let ticket = cluster.submit(2, PARTITION, read.clone(), None);
        assert_eq!(text(&cluster.answer(ticket)), "7");
        cluster.isolated.insert(2);
    }
}

#[test]
fn concurrent_tasks_each_get_their_time_limit() {
    let mut cluster = Cluster::new(&[1, 2, 3], None);
    cluster.limits.script_time_limit = Duration::from_secs(1);
    cluster.fill("old");
    cluster.host(1).pace.runtime.stopwatch = Some(stopwatch);
    let source = format!("{} return 7", spin(1000));
    let tickets =
        ["EVAL_RO", "EVAL_RO", "EVAL"].map(|verb| send(&mut cluster, script(verb, &source)));
    cluster.run(1500);
    assert!(!tickets.iter().any(|ticket| cluster.is_answered(*ticket)));
    assert_eq!(tickets.map(|ticket| text(&cluster.answer(ticket))), ["7"; 3]);
}

#[test]
fn endless_scripts_starve_no_other_partition() {
    let mut cluster = timed(&[1, 2, 3], None);
    for _ in 0..4 {
        cluster.split();
        cluster.run(3000);
        cluster.drop_parent();
    }
    let partitions: Vec<_> = cluster.layout.partitions(KEYSPACE).collect();
    assert!(cluster.until(|cluster| partitions.iter().all(|one| cluster.leader(*one) == Some(1))));
    let terms =
        |cluster: &Cluster| Vec::from_iter(partitions.iter().map(|one| term(cluster, *one)));
    let before = terms(&cluster);
    let partition =
        |key: &str| cluster.layout.partition_of(KEYSPACE, Slot::of(key.as_bytes())).unwrap();
    let keys = (0..200).map(|number| format!("key{number}"));
    let others: Vec<_> =
        keys.map(|key| (partition(&key), key)).filter(|it| it.0 != partition("a")).collect();
    let own = partition("a");
    // More than a node runs at once.
    for (partition, key) in others {
        let endless = command(&format!("EVAL {} 1 {key}", ENDLESS.replace(' ', "\t")));
        cluster.submit(1, partition, request(endless), None);
    }
    cluster.run(200);
    // It finds no permit, and must not hold its partition meanwhile.
    cluster.submit(1, own, request(script("EVAL", ENDLESS)), None);
    cluster.run(200);
    for length in 1..=100 {
        let start = cluster.now;
        let spent = SPENT.get();
        assert_eq!(call(&mut cluster, "RPUSH a x"), length.to_string());
        let took = cluster.now.since(start);
        assert!(took <= Duration::from_millis(40), "{took:?}");
        // A turn of this cluster lasts 5 ms, and evaluates for two slices and their overshoot.
        assert!(SPENT.get().saturating_sub(spent) <= took * 3);
    }
    assert_eq!(terms(&cluster), before, "there was an election");
}
