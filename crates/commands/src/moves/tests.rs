//! Moves between two leaders, interrupted after each step.

use std::ops::ControlFlow;

use bytes::Bytes;
use kvorum_core::{Hlc, KeyspaceId, Op, PartitionId, Reply, Slot, Txn};

use super::*;
use crate::testing::Client;
use crate::{Deletions, Environment, Reader};

const KEY: Bytes = Bytes::from_static(b"k");
const NOW_MS: u64 = 1_800_000_000_000;

/// The leaders of a source with a list, and of an empty destination.
struct Pair([Client; 2]);

impl Pair {
    fn new() -> Pair {
        let mut pair = Pair([Client::default(), Client::default()]);
        pair.set_time(NOW_MS);
        pair.0[0].check(&[("RPUSH k a b", "2"), ("PEXPIREAT k 1900000000000", "1")]);
        pair
    }

    fn set_time(&mut self, now_ms: u64) {
        self.0.iter_mut().for_each(|client| client.now_ms = now_ms);
    }

    /// Takes up to so many steps. Returns the result, or the step that is due.
    fn drive(
        &mut self,
        driver: &mut Move,
        mut next: (Side, Txn),
        steps: usize,
    ) -> Result<Result<bool, MoveFailure>, (Side, Txn)> {
        for _ in 0..steps {
            let leader = &mut self.0[usize::from(next.0 == Side::Destination)];
            let outcome = leader.transact(next.1).map(Reply::Txn);
            leader.apply();
            match driver.advance(outcome) {
                ControlFlow::Continue(step) => next = step,
                ControlFlow::Break(result) => return Ok(result),
            }
        }
        Err(next)
    }

    /// Begins a move that stops after some steps.
    fn stall(&mut self, steps: usize) -> (Move, (Side, Txn)) {
        let (mut driver, txn) = Move::begin(KEY, KeyspaceId(7), 1);
        let next = self.drive(&mut driver, (Side::Source, txn), steps).unwrap_err();
        (driver, next)
    }

    /// Lets the leader of one side finish what has stalled.
    fn recover(&mut self, side: usize) {
        self.set_time(self.0[0].now_ms + 1000);
        let Client { store, now_ms, .. } = &mut self.0[side];
        let now_ms = *now_ms;
        for (_, record) in stalled_moves(store, KeyspaceId::DEFAULT, Slot::default(), now_ms) {
            let (mut driver, next) = Move::resume(KEY, record, now_ms, true);
            self.drive(&mut driver, next, 9).unwrap().unwrap();
        }
    }

    fn lists(&mut self) -> [String; 2] {
        self.0.each_mut().map(|client| client.run("LRANGE k 0 -1"))
    }
}

#[test]
fn source_is_locked_until_its_leader_has_finished_a_stalled_move() {
    for steps in 1..4 {
        let mut pair = Pair::new();
        pair.stall(steps);
        for line in ["LPOP k", "EXISTS k", "SET k v", "DEL k", "RANDOMKEY", "KEYS *", "FLUSHDB"] {
            assert!(pair.0[0].run(line).contains("nothing was executed"), "{line} at {steps}");
        }
        pair.0[0].check(&[("SET other v", "OK")]);
        pair.recover(0);
        assert_eq!(pair.lists(), ["[]", "[a b]"]);
        pair.0[1].check(&[("PEXPIRETIME k", "1900000000000")]);
    }
}

#[test]
fn late_driver_learns_the_result_and_stores_nothing_again() {
    for steps in 1..4 {
        let mut pair = Pair::new();
        let (mut driver, next) = pair.stall(steps);
        pair.recover(0);
        pair.0[1].check(&[("DEL k", "1")]);
        pair.0[0].check(&[("RPUSH k new", "1")]);
        assert_eq!(pair.drive(&mut driver, next, 9), Ok(Ok(true)));
        assert_eq!(pair.lists(), ["[new]", "[]"]);
    }
}

#[test]
fn key_stays_if_the_destination_has_one() {
    let mut pair = Pair::new();
    let (mut driver, next) = pair.stall(2);
    pair.0[1].check(&[("RPUSH k theirs", "1")]);
    assert_eq!(pair.drive(&mut driver, next, 9), Ok(Ok(false)));
    assert_eq!(pair.lists(), ["[a b]", "[theirs]"]);
}

#[test]
fn payload_that_may_have_outlived_a_receipt_aborts_the_move() {
    let mut pair = Pair::new();
    let (mut driver, next) = pair.stall(2);
    pair.set_time(NOW_MS + 61_000);
    assert!(matches!(pair.drive(&mut driver, next, 9), Ok(Err(MoveFailure::Refused(_)))));
    assert_eq!(pair.lists(), ["[a b]", "[]"]);
}

#[test]
fn new_moves_give_way_to_a_flush() {
    let mut pair = Pair::new();
    let (mut driver, next) = pair.stall(1);
    pair.0[0].check(&[("SET other v", "OK")]);
    assert!(pair.0[0].run("FLUSHDB").starts_with('-'));
    assert_eq!(pair.drive(&mut driver, next, 9), Ok(Ok(true)));
    let lock =
        |pair: &mut Pair| pair.0[0].transact(Move::begin("other".into(), KeyspaceId(7), 1).1);
    assert_eq!(lock(&mut pair), Err(LOCKED));
    pair.0[0].apply();
    pair.set_time(NOW_MS + 100);
    assert!(lock(&mut pair).is_ok());
}

#[test]
fn flush_of_the_destination_waits_until_its_leader_has_closed_the_receipt() {
    for steps in 3..5 {
        let mut pair = Pair::new();
        pair.stall(steps);
        assert!(pair.0[1].run("FLUSHDB").contains("nothing was executed"));
        pair.recover(1);
        pair.0[1].check(&[("FLUSHDB", "OK")]);
        pair.recover(0);
        assert_eq!(pair.lists(), ["[]", "[]"]);
    }
}

#[test]
fn key_that_expires_on_its_way_has_not_moved() {
    let mut pair = Pair::new();
    pair.0[0].check(&[("PEXPIRE k 5", "1")]);
    let (mut driver, next) = pair.stall(1);
    pair.set_time(NOW_MS + 10);
    assert_eq!(pair.drive(&mut driver, next, 9), Ok(Ok(false)));
}

#[test]
fn late_driver_stores_nothing_again_after_a_flush_has_deleted_the_receipt() {
    for is_applied in [true, false] {
        let mut pair = Pair::new();
        let (mut driver, next) = pair.stall(2);
        pair.recover(0);
        pair.0[1].gathers = !is_applied;
        pair.0[1].check(&[("FLUSHDB", "OK")]);
        assert_eq!(pair.drive(&mut driver, next, 9), Ok(Err(MoveFailure::Unknown)));
        assert_eq!(pair.lists(), ["[]", "[]"]);
    }
}

#[test]
fn key_moves_right_after_a_flush_of_its_destination() {
    let mut pair = Pair::new();
    pair.0[1].check(&[("SET k v", "OK")]);
    let (mut driver, next) = pair.stall(1);
    assert_eq!(pair.drive(&mut driver, next, 9), Ok(Ok(false)));
    let (mut driver, next) = pair.stall(2);
    pair.0[1].check(&[("FLUSHDB", "OK")]);
    assert_eq!(pair.drive(&mut driver, next, 9), Ok(Ok(true)));
    assert_eq!(pair.lists(), ["[]", "[a b]"]);
}

#[test]
fn source_is_not_counted_while_its_key_may_have_arrived() {
    let count = |source: &mut Client| {
        let op = Op::Count { partition: PartitionId { placement: 0, number: 0 } };
        let mut reader = Reader {
            store: &mut source.store,
            slots: &Slot::ALL,
            deletions: &Deletions::new(Hlc(0), 1, 0),
            clock: Hlc::from_wall_ms(source.now_ms),
            wall_ms: source.now_ms,
            environment: Environment::new(&mut source.runtime),
        };
        reader.answer(KeyspaceId::DEFAULT, &op).unwrap()
    };
    let mut pair = Pair::new();
    pair.stall(3);
    assert_eq!(count(&mut pair.0[0]), Err(LOCKED));
    pair.recover(0);
    assert_eq!(count(&mut pair.0[0]), Ok(Reply::Count(0)));
}
