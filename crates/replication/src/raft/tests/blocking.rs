//! Blocked commands are served in order and once, across rounds, elections, moves and splits.

use std::time::Duration;

use kvorum_core::{
    Action, Error, Executed, NodeId, Op, Request, RequestId, Slot, Step, Txn, Wait, WaiterId,
};

use super::cluster::{Cluster, catches, request};
use super::collections::{command, run, text};
use super::world::{KEYSPACE, PARTITION, WALL_MS, World};
use crate::raft::Mutation;
use crate::{Event, Input, Ticket};

const SECOND: Duration = Duration::from_secs(1);
/// Long enough for a commit, and shorter than a waiter keeps its place.
const COMMIT: Duration = Duration::from_millis(50);
const LEADER: NodeId = NodeId::FIRST;

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

/// A client that blocks, with a node session of its own.
#[derive(Clone, Copy)]
pub(super) struct Client {
    line: &'static str,
    wait: Wait,
    id: RequestId,
}

impl Client {
    /// Its rounds last a second, and its node is no replica.
    fn new(number: u64, line: &'static str, now: kvorum_core::Mono) -> Client {
        let waiter = WaiterId { node: node(9), number };
        let since_ms = WALL_MS + now.0 / 1000;
        let wait = Wait { waiter, since_ms, duration: SECOND, renews: true };
        Client { line, wait, id: RequestId { session: number, seq: 1, ..RequestId::default() } }
    }

    fn next_round(self) -> Client {
        Client { id: RequestId { seq: self.id.seq + 1, ..self.id }, ..self }
    }

    fn op(self) -> Op {
        let mut op = command(self.line);
        let Op::Txn(txn) = &mut op else { panic!("{op:?}") };
        let Action::Command(command) = &mut txn.then[0].action else { panic!("{txn:?}") };
        std::sync::Arc::make_mut(command).wait = Some(self.wait);
        op
    }

    fn send(self, world: &mut World) -> Ticket {
        let leader = world.some_leader().unwrap();
        let ticket = world.ask_as(leader, self.op(), self.id, self.wait.duration + Wait::GRACE);
        world.run(COMMIT);
        ticket
    }

    pub(super) fn unblock_op(self) -> Op {
        Op::Txn(Txn::always(Step::new("l".into(), Action::Unblock(self.wait.waiter))))
    }

    fn unblock(self, world: &mut World) {
        world.insist(self.unblock_op()).unwrap();
    }
}

fn group(mutation: Option<Mutation>) -> World {
    let mut world = World::without_rule(1, 3, mutation);
    world.run(3 * SECOND);
    assert_eq!(world.some_leader(), Some(LEADER));
    world
}

/// Blocks one client after the other.
pub(super) fn block<const N: usize>(
    world: &mut World,
    lines: [&'static str; N],
) -> [(Client, Ticket); N] {
    std::array::from_fn(|index| {
        let client = Client::new(index as u64, lines[index], world.now);
        (client, client.send(world))
    })
}

/// The only answer to a request, if it has one.
pub(super) fn told(world: &World, ticket: Ticket) -> String {
    match world.answers_to(ticket)[..] {
        [] => "waits".into(),
        [outcome] => text(outcome),
        ref several => panic!("{several:?}"),
    }
}

#[test]
fn push_entry_serves_waiters_in_order() {
    let mut world = group(None);
    let before = world.counted(Event::Proposed);
    let waits = block(&mut world, ["BLPOP l 0", "BRPOP other l 0", "BLPOP l 0", "BLPOP l 0"]);
    assert_eq!(world.counted(Event::Proposed), before, "waiting costs no entry");
    assert_eq!(run(&mut world, "RPUSH l a b c"), "3");
    assert_eq!(world.counted(Event::Proposed), before + 1);
    assert_eq!(waits.map(|(_, one)| told(&world, one)), ["[l a]", "[l c]", "[l b]", "waits"]);
}

#[test]
fn timeouts_share_entries() {
    for renews in [true, false] {
        let mut world = group(None);
        let before = world.counted(Event::Proposed);
        let mut tickets = Vec::new();
        // They arrive within 80 ms.
        for number in 0..20 {
            let mut client = Client::new(number, "BLPOP l 1", world.now);
            client.wait.renews = renews;
            tickets.push(world.ask_as(LEADER, client.op(), client.id, SECOND + Wait::GRACE));
            world.run(Duration::from_millis(4));
        }
        world.run(SECOND + 2 * COMMIT);
        assert!(tickets.iter().all(|ticket| told(&world, *ticket) != "waits"));
        let entries = world.counted(Event::Proposed) - before;
        assert!(entries <= 3, "{entries} entries with renews = {renews}");
    }
}

#[test]
fn a_waiter_on_several_keys_overtakes_nobody() {
    for (first, second, add) in [
        ("BLPOP a 0", "BLPOP a b 0", "'rpush',k"),
        ("BZPOPMIN a 0", "BZPOPMIN a b 0", "'zadd',k,1"),
    ] {
        for keys in ["a b", "b a"] {
            let mut world = group(None);
            let waits = block(&mut world, [first, second]);
            let script = format!("for\tn,k\tin\tipairs(KEYS)do\tredis.call({add},'x')end");
            run(&mut world, &format!("EVAL {script} 2 {keys}"));
            let [first, second] = waits.map(|(_, one)| told(&world, one));
            assert!(first.starts_with("[a x") && second.starts_with("[b x"), "{first} {second}");
        }
    }
}

#[test]
fn waiter_is_served_before_next_command() {
    let mut world = group(None);
    let [(_, wait)] = block(&mut world, ["BLPOP l 0"]);
    let batch = Op::Batch([command("RPUSH l a"), command("LPOP l")].into());
    let (batch, first) = world.request(batch, SECOND);
    let (pop, second) = world.request(command("LPOP l"), SECOND);
    world.turn(LEADER, vec![first, second]);
    world.run(COMMIT);
    assert_eq!([wait, batch, pop].map(|one| told(&world, one)), ["[l a]", "1", "nil"]);
}

#[test]
fn wait_survives_script_and_wrong_type_key() {
    let mut world = group(None);
    let [(_, wait)] = block(&mut world, ["BLPOP l 0"]);
    let script = "EVAL redis.call('rpush','l','a');return(redis.call('lpop','l')) 0";
    assert_eq!(run(&mut world, script), "a");
    assert_eq!(run(&mut world, "HSET l f v"), "1");
    run(&mut world, "RPUSH other b");
    assert_eq!(told(&world, wait), "waits");
    run(&mut world, "RENAME other l");
    assert_eq!(told(&world, wait), "[l b]");
}

#[test]
fn cyclic_move_chain_terminates_in_one_entry() {
    let mut world = group(None);
    let lines = ["BLMOVE b a LEFT LEFT 0", "BLMOVE a b LEFT LEFT 0", "BLMOVE a c LEFT LEFT 0"];
    let waits = block(&mut world, lines);
    let before = world.counted(Event::Proposed);
    run(&mut world, "RPUSH a x");
    assert_eq!(world.counted(Event::Proposed), before + 1);
    assert_eq!(waits.map(|(_, one)| told(&world, one)), ["x"; 3]);
    assert_eq!(["LLEN a", "LLEN b", "LLEN c"].map(|line| run(&mut world, line)), ["0", "0", "1"]);
}

#[test]
fn waiters_keep_their_order_between_rounds() {
    for pushes_first in [false, true] {
        let mut world = group(None);
        let waits = block(&mut world, ["BLPOP l 0"; 3]);
        world.run(SECOND);
        assert_eq!(waits.map(|(_, one)| told(&world, one)), ["blocked"; 3]);
        if pushes_first {
            run(&mut world, "RPUSH l a b");
        }
        let rounds = [2, 1, 0].map(|index| waits[index].0.next_round().send(&mut world));
        if !pushes_first {
            run(&mut world, "RPUSH l a b");
        }
        assert_eq!(rounds.map(|one| told(&world, one)), ["waits", "[l b]", "[l a]"]);
    }
}

#[test]
fn absent_waiter_delays_others_only_briefly() {
    let mut world = group(None);
    let [_, (second, _)] = block(&mut world, ["BLPOP l 0"; 2]);
    world.run(SECOND);
    let round = second.next_round().send(&mut world);
    run(&mut world, "RPUSH l a");
    assert_eq!(told(&world, round), "waits");
    world.run(SECOND / 2);
    assert_eq!(told(&world, round), "[l a]");
}

#[test]
fn waiter_keeps_position_during_epoch_refresh() {
    let mut world = group(None);
    let [(first, fenced), (_, second)] = block(&mut world, ["BLPOP l 0"; 2]);
    let id = RequestId { epoch: 1, ..first.id };
    world.ask_as(LEADER, command("RPUSH l a"), RequestId { seq: 2, ..id }, SECOND);
    world.run(COMMIT);
    assert_eq!(world.answers_to(fenced), [&Err(Error::NotLeader { leader: Some(LEADER) })]);
    let again = Client { id, ..first }.send(&mut world);
    assert_eq!([again, second].map(|one| told(&world, one)), ["[l a]", "waits"]);
}

#[test]
fn waiters_keep_their_order_on_a_new_leader() {
    let mut world = group(None);
    let waits = block(&mut world, ["BLPOP l 0"; 3]);
    world.transfer_leadership(LEADER, node(2));
    world.run(SECOND / 4);
    for (_, ticket) in waits {
        assert!(matches!(world.answers_to(ticket)[..], [Err(Error::NotLeader { .. })]));
    }
    let newcomer = Client::new(7, "BLPOP l 0", world.now).send(&mut world);
    let again = [2, 0, 1].map(|index| waits[index].0.send(&mut world));
    run(&mut world, "RPUSH l a b c");
    assert_eq!(again.map(|one| told(&world, one)), ["[l c]", "[l a]", "[l b]"]);
    assert_eq!(told(&world, newcomer), "waits");
}

#[test]
fn pop_is_not_repeated_after_leader_crash() {
    catches(Mutation::ApplyTwice, |mutation| {
        let mut world = group(mutation);
        let [(client, _)] = block(&mut world, ["BLPOP l 0"]);
        run(&mut world, "RPUSH l a b");
        world.crash(LEADER);
        world.run(3 * SECOND);
        let again = client.send(&mut world);
        told(&world, again) == "[l a]" && run(&mut world, "LRANGE l 0 -1") == "[b]"
    });
}

#[test]
fn uncommitted_pop_returns_no_element() {
    let mut world = group(None);
    let [(client, first)] = block(&mut world, ["BLPOP l 0"]);
    world.cut.extend([2, 3].map(|id| (LEADER, node(id))));
    world.ask(LEADER, command("RPUSH l lost"), SECOND);
    world.run(4 * SECOND);
    world.cut.clear();
    world.run(SECOND);
    assert!(matches!(world.answers_to(first)[..], [Err(_)]));
    let again = client.send(&mut world);
    run(&mut world, "RPUSH l a");
    assert_eq!(told(&world, again), "[l a]");
}

#[test]
fn retry_replaces_first_attempt_keeping_position() {
    let mut world = group(None);
    let [(client, first), (_, other)] = block(&mut world, ["BLPOP l 0"; 2]);
    let second = client.send(&mut world);
    assert_eq!(run(&mut world, "RPUSH l a b c"), "3");
    let unknown = Err(Error::CoordinatorLost { executed: Executed::Unknown });
    assert_eq!(world.answers_to(first), [&unknown]);
    assert_eq!([second, other].map(|one| told(&world, one)), ["[l a]", "[l b]"]);
    assert_eq!(run(&mut world, "LRANGE l 0 -1"), "[c]");
}

#[test]
fn delayed_attempt_pops_nothing_after_wait_ends() {
    for unblocks in [false, true] {
        catches(Mutation::ForgetTimeouts, |mutation| {
            let mut world = group(mutation);
            let [(client, first)] = block(&mut world, ["BLPOP l 0"]);
            if unblocks {
                client.unblock(&mut world);
            } else {
                world.run(SECOND);
            }
            assert_eq!(told(&world, first), "blocked");
            world.crash_all();
            run(&mut world, "RPUSH l a");
            let delayed = client.send(&mut world);
            told(&world, delayed) == "blocked" && run(&mut world, "LLEN l") == "1"
        });
    }
}

#[test]
fn round_overtaken_by_unblock_pops_nothing() {
    catches(Mutation::ExecuteUnblocked, |mutation| {
        let mut world = group(mutation);
        let client = Client::new(0, "BLPOP l 0", world.now);
        client.unblock(&mut world);
        run(&mut world, "RPUSH l a");
        let round = client.send(&mut world);
        told(&world, round) == "blocked" && run(&mut world, "LLEN l") == "1"
    });
}

#[test]
fn stale_attempt_leaves_current_round_waiting() {
    let mut world = group(None);
    let [(client, _)] = block(&mut world, ["BLPOP l 0"]);
    world.run(SECOND);
    let current = client.next_round().send(&mut world);
    let delayed = client.send(&mut world);
    run(&mut world, "RPUSH l a b");
    assert_eq!([delayed, current].map(|one| told(&world, one)), ["blocked", "[l a]"]);
    assert_eq!(run(&mut world, "LLEN l"), "1");
}

#[test]
fn nothing_popped_for_waiters_of_lost_node() {
    let mut world = group(None);
    let [(lost, first)] = block(&mut world, ["BLPOP l 0"]);
    let mut other = Client::new(1, "BLPOP l 0", world.now);
    other.wait.waiter.node = node(2);
    let second = other.send(&mut world);
    world.turn(LEADER, vec![Input::PeerLost(lost.wait.waiter.node)]);
    run(&mut world, "RPUSH l a b");
    assert_eq!(world.answers_to(first), [&Err(Error::NotLeader { leader: None })]);
    assert_eq!(told(&world, second), "[l a]");
    assert_eq!(run(&mut world, "LRANGE l 0 -1"), "[b]");
}

#[test]
fn waiters_beyond_the_byte_limit_are_refused() {
    let mut world = World::new(1, 3);
    world.limits.max_queued_bytes = 1000;
    world.crash_all();
    world.run(3 * SECOND);
    let [(_, first), _, (_, last)] = block(&mut world, ["BLPOP l 0"; 3]);
    let refusal = world.answers_to(last);
    assert!(matches!(refusal[..], [Err(Error::Overloaded { executed: Executed::No, .. })]));
    run(&mut world, "RPUSH l a");
    assert_eq!(told(&world, first), "[l a]");
}

#[test]
fn waiter_order_survives_move_and_split() {
    let changes: [fn(&mut Cluster); 2] =
        [|cluster| cluster.move_to(PARTITION, &[4, 5, 6]), Cluster::split];
    for change in changes {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        let send = |cluster: &mut Cluster, mut client: Client| {
            let partition = cluster.layout.partition_of(KEYSPACE, Slot::of(b"l")).unwrap();
            client.wait.duration = Wait::ROUND;
            let deadline = cluster.now + Wait::ROUND + Wait::GRACE;
            let round = Request { deadline, ..request(client.op()) };
            let leader = cluster.leader(partition).unwrap();
            let ticket = cluster.submit(leader, partition, round, Some(client.id));
            cluster.run(50);
            ticket
        };
        let waits = [0, 1, 2].map(|number| {
            let client = Client::new(number, "BLPOP l 0", cluster.now);
            (client, send(&mut cluster, client))
        });
        cluster.insist("l", &request(command("RPUSH l a")), None).unwrap();
        change(&mut cluster);
        cluster.run(3000);
        assert!(cluster.reads_all("old"));
        // In a move the old leader steps down, and in a split it is sealed.
        assert!(waits.iter().all(|(_, ticket)| cluster.is_answered(*ticket)));
        let again = [2, 1, 0].map(|index| send(&mut cluster, waits[index].0));
        cluster.insist("l", &request(command("RPUSH l b c d")), None).unwrap();
        assert_eq!(again.map(|one| text(&cluster.answer(one))), ["[l c]", "[l b]", "[l a]"]);
    }
}
