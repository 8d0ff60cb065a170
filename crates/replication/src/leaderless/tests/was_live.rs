//! Writes that are sent more than once still report whether their key existed.

use std::time::Duration;

use kvorum_core::Consistency::{One, Quorum};
use kvorum_core::layout::MoveStage::CatchUp;
use kvorum_core::{Error, Executed, Reply};

use super::moves::{adopt, ask, cluster, run, stage};
use super::world::{Flight, World, delete, get, id, put};

#[test]
fn resent_put_counts_replicas_that_first_refused() {
    for existed in [true, false] {
        let world = &mut cluster(None);
        if existed {
            ask(world, &[2, 3], put("a", "1"), Quorum).unwrap();
        }
        adopt(world, &[2, 3, 4], CatchUp);
        world.request(id(1), put("a", "2"), Quorum, None);
        run(world, 3);
        assert_eq!(world.replies, []);
        adopt(world, &[1], CatchUp);
        assert_eq!(was_live(world), existed);
    }
}

#[test]
fn restamped_put_ignores_own_first_attempt() {
    let world = &mut World::new(3, None);
    world.node(id(2)).skew_ms = 50;
    ask(world, &[2], delete("a"), One).unwrap();
    world.cut(id(1), id(3));
    world.request(id(1), put("a", "1"), Quorum, None);
    run(world, 1);
    assert!(!was_live(world));
}

#[test]
fn resent_write_uses_late_first_reply() {
    for (op, existed) in [(put("a", "2"), true), (delete("a"), true), (put("b", "2"), false)] {
        let world = &mut cluster(None);
        ask(world, &[2, 3], put("a", "1"), Quorum).unwrap();
        world.assign(id(3), &stage(CatchUp));
        world.request(id(1), op, Quorum, None);
        // Node 3 refuses the epoch. Node 2 stores the write, but does not sync before the resend.
        while !world.flights.is_empty() {
            world.deliver(0);
        }
        world.cut(id(1), id(3));
        world.assign(id(1), &stage(CatchUp));
        world.pass(Duration::from_millis(300));
        world.assign(id(2), &stage(CatchUp));
        run(world, 3);
        assert_eq!(was_live(world), existed);
    }
}

#[test]
fn missed_delete_does_not_resurrect_key() {
    for op in [delete("a"), put("a", "2")] {
        let world = &mut World::new(3, None);
        ask(world, &[1, 2, 3], put("a", "1"), Quorum).unwrap();
        ask(world, &[1, 2], delete("a"), Quorum).unwrap();
        let outcome = ask(world, &[3, 2], op, Quorum);
        assert!(matches!(outcome, Ok(Reply::Written { was_live: false, .. })), "{outcome:?}");
    }
}

#[test]
fn missed_put_does_not_hide_key() {
    let world = &mut World::new(3, None);
    ask(world, &[1, 2, 3], delete("a"), Quorum).unwrap();
    ask(world, &[1, 2], put("a", "1"), Quorum).unwrap();
    let outcome = ask(world, &[3, 2], delete("a"), Quorum);
    assert!(matches!(outcome, Ok(Reply::Written { was_live: true, .. })), "{outcome:?}");
}

#[test]
fn one_of_two_concurrent_deletes_finds_the_key() {
    let world = &mut World::new(3, None);
    ask(world, &[1, 2, 3], put("a", "1"), Quorum).unwrap();
    run(world, 1);
    world.cut(id(1), id(3));
    world.cut(id(2), id(3));
    // Each coordinator stores its own delete first.
    for node in [id(1), id(2)] {
        world.request(node, delete("a"), Quorum, None);
        while let Some(own) = world.flights.iter().position(|flight| flight.from == flight.to) {
            world.deliver(own);
        }
    }
    run(world, 3);
    let found = |outcome: &_| matches!(outcome, Ok(Reply::Written { was_live: true, .. }));
    assert!(world.replies.iter().any(|(_, outcome)| found(outcome)), "{:?}", world.replies);
}

#[test]
fn slow_clock_does_not_hide_missed_delete() {
    for op in [delete("a"), put("a", "2")] {
        let world = &mut World::new(3, None);
        ask(world, &[1, 2, 3], put("a", "1"), Quorum).unwrap();
        world.node(id(1)).skew_ms = 200;
        ask(world, &[1, 2], delete("a"), Quorum).unwrap();
        let outcome = ask(world, &[3, 2], op, Quorum);
        assert!(matches!(outcome, Ok(Reply::Written { was_live: false, .. })), "{outcome:?}");
    }
}

#[test]
fn one_concurrent_delete_finds_key_despite_lost_reply() {
    let world = &mut World::new(5, None);
    ask(world, &[2, 3, 4, 5], put("a", "1"), Quorum).unwrap();
    world.request(id(1), delete("a"), Quorum, None);
    world.request(id(2), delete("a"), Quorum, None);
    // The first delete replaces the value only on node 3, whose answers to it are lost.
    let rank = |flight: &Flight| match (flight.from.get(), flight.to.get()) {
        (1, 3) => 0,
        (2, 3) | (3, _) => 1,
        (2, _) => 2,
        _ => 3,
    };
    for _ in 0..200 {
        world.flights.retain(|flight| (flight.from, flight.to) != (id(3), id(1)));
        if let Some(next) = (0..world.flights.len()).min_by_key(|at| rank(&world.flights[*at])) {
            let to = world.flights[next].to;
            world.deliver(next);
            world.sync(to);
        }
    }
    let found =
        |(_, outcome): &(_, _)| matches!(outcome, Ok(Reply::Written { was_live: true, .. }));
    assert_eq!(world.replies.len(), 2);
    assert!(world.replies.iter().any(found), "{:?}", world.replies);
}

#[test]
fn delete_without_read_quorum_is_not_executed() {
    let world = &mut World::new(3, None);
    ask(world, &[1, 2, 3], put("a", "1"), Quorum).unwrap();
    world.request(id(1), delete("a"), Quorum, None);
    world.flights.retain(|flight| flight.from == flight.to);
    run(world, 1_000);
    let not_executed = Error::Timeout { need: 2, acked: 1, executed: Executed::No };
    assert_eq!(world.replies.remove(0).1, Err(not_executed));
    assert!(matches!(ask(world, &[1, 2], get("a"), Quorum), Ok(Reply::Found(_))));
}

fn was_live(world: &World) -> bool {
    match world.replies[..] {
        [(_, Ok(Reply::Written { was_live, .. }))] => was_live,
        _ => panic!("not one successful write: {:?}", world.replies),
    }
}
