//! How strong commands are grouped into batches, and what becomes of a batch that fails.

use kvorum_auth::Authenticator;
use kvorum_core::{Consistency, Error, Executed, Op, Outcome, Reply, Request, RequestMemory};
use kvorum_node::Port;

use super::{Connection, World, talk};
use crate::protocol;

fn unsharded() -> World {
    let world = World::new();
    world.obey("unshard");
    world
}

/// Runs a pipeline against `node`. Returns the lines of the replies, and the size of each request.
fn run(
    world: &World,
    pipeline: &str,
    mut node: impl FnMut(&Request) -> Outcome<Reply>,
) -> (Vec<String>, Vec<usize>) {
    let mut connection = Connection::open(&mut protocol(6379, Authenticator::open()));
    connection.receive(pipeline.as_bytes(), world);
    let mut output = Vec::new();
    let mut sizes = Vec::new();
    loop {
        let call = connection.calls.pop();
        let mut port = Port::new(world, &mut connection.next_call, &mut connection.calls);
        if let Some((call, request)) = call {
            sizes.push(request.op.parts().len());
            connection.session.complete(call, node(&request), &mut port);
        } else if connection.session.output().is_empty() {
            return (
                String::from_utf8(output).unwrap().lines().map(str::to_owned).collect(),
                sizes,
            );
        }
        output.extend_from_slice(&connection.session.output().split());
        connection.session.written(&mut port);
    }
}

fn set(key: &str, len: usize) -> String {
    format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${len}\r\n{}\r\n", key.len(), "v".repeat(len))
}

#[test]
fn alternating_writes_and_reads_take_few_requests() {
    let pipeline =
        (0..1000).map(|n| format!("SET k{n} {n:03}\r\nGET k{n}\r\n")).collect::<Vec<_>>();
    let expected: Vec<_> =
        (0..1000).flat_map(|n| ["+OK".into(), "$3".into(), format!("{n:03}")]).collect();
    for (world, most) in [(unsharded(), 1), (World::new(), 8)] {
        for first in ["READWRITE\r\n", "READONLY\r\n", "KV.CONSISTENCY READ SAFE\r\n"] {
            let (replies, sizes) =
                run(&world, &(first.to_owned() + &pipeline.concat()), |r| world.run(r));
            assert_eq!(replies[1..], expected);
            assert!(sizes.len() <= most, "{sizes:?}");
        }
    }
}

#[test]
fn batch_splits_at_incompatible_consistency_levels() {
    let world = unsharded();
    talk(&world, b"GET a\r\nREADONLY\r\nGET a\r\nSET a 1\r\nKV.CONSISTENCY READ STALE:5\r\nGET a\r\nDEL a\r\n");
    let seen = world.seen.borrow();
    let sent: Vec<_> = seen.iter().map(|r| (matches!(r.op, Op::Batch(_)), r.consistency)).collect();
    let stale = Some(Consistency::Stale { max_ms: 5 });
    assert_eq!(
        sent,
        [(false, None), (true, Some(Consistency::Follower)), (false, stale), (false, None)]
    );
}

#[test]
fn a_refused_operation_fails_alone_at_linear_cost() {
    let executed = Executed::No;
    for (every, error) in [
        (1, Error::DiskFull { executed }),
        (2, Error::IndexFull { executed }),
        (3, Error::Corrupt { executed }),
        (17, Error::ClockSkew { executed }),
        (64, Error::Forbidden(String::new())),
        (300, Error::CrossSlot),
        (1000, Error::invalid("no")),
    ] {
        let world = unsharded();
        let pipeline: String = (1..=1000)
            .map(|n| if n % every == 0 { "SET bad 1\r\n" } else { "INCR n\r\n" })
            .collect();
        let (replies, sizes) = run(&world, &pipeline, |request| {
            let bad = request.op.parts().iter().any(|op| matches!(op, Op::Put { .. }));
            if bad { Err(error.clone()) } else { world.run(request) }
        });
        assert_eq!(replies.len(), 1000);
        for (n, reply) in (1..).zip(replies) {
            match n % every {
                0 => assert!(reply.ends_with("nothing was executed"), "{reply}"),
                _ => assert_eq!(reply, format!(":{}", n - n / every)),
            }
        }
        assert!(sizes.iter().sum::<usize>() <= 4000, "{sizes:?}");
    }
}

#[test]
fn unknown_outcome_affects_only_writes_without_retry() {
    let executed = Executed::Unknown;
    for error in [
        Error::Timeout { need: 2, acked: 0, executed },
        Error::DiskFull { executed },
        Error::SessionLost,
    ] {
        let (replies, sizes) =
            run(&unsharded(), "SET a 1\r\nGET a\r\nINCR b\r\n", |_| Err(error.clone()));
        let endings: Vec<_> =
            replies.iter().filter_map(|reply| reply.rsplit("; ").next()).collect();
        assert_eq!(
            endings,
            ["the outcome is unknown", "nothing was executed", "the outcome is unknown"]
        );
        assert_eq!(sizes, [3]);
    }
}

#[test]
fn large_write_after_large_replies_has_bounded_resends() {
    let world = unsharded();
    talk(&world, set("big", 600_000).as_bytes());
    let mut times = 0;
    let (replies, _) =
        run(&world, &("GET big\r\n".repeat(30) + &set("late", 500_000)), |request| {
            times += usize::from(request.op.is_write());
            world.run(request)
        });
    assert_eq!((replies.len(), replies[60].as_str()), (61, "+OK"));
    assert!(times <= 3, "sent {times} times");
}

#[test]
fn per_key_mget_retry_precedes_later_writes() {
    for later in ["DEL big\r\n", "FLUSHDB\r\n", "RESET\r\nDBSIZE\r\nDEL big\r\n"] {
        let world = unsharded();
        let pipeline = format!("{}MGET{}\r\n{later}", set("big", 1_000_000), " big".repeat(10));
        let (replies, _) = run(&world, &pipeline, |request| world.run(request));
        assert_eq!(replies.iter().filter(|line| line.len() == 1_000_000).count(), 10);
    }
}

#[test]
fn full_store_splits_only_long_deletes() {
    for keys in [1024, 1025] {
        let mut world = unsharded();
        world.request_memory = Some(RequestMemory::new(1 << 30));
        let names: String = (0..keys).map(|n| format!(" {n}")).collect();
        let pipeline = format!("SET 0 old\r\nDEL{names}\r\nSET 1 new\r\nEXISTS 0\r\nGET 1\r\n");
        let (replies, _) = run(&world, &pipeline, |request| {
            if request.op.parts().iter().any(|op| matches!(op, Op::Txn(_))) {
                return Err(Error::DiskFull { executed: Executed::No });
            }
            world.run(request)
        });
        if keys == 1024 {
            assert!(replies[1].starts_with("-DISKFULL too few"), "{}", replies[1]);
            assert_eq!(replies[2..], ["+OK", ":1", "$3", "new"]);
        } else {
            assert_eq!(replies[1..], [":1", "+OK", ":0", "$3", "new"]);
        }
    }
}
