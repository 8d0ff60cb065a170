//! A forwarded call carries the source of its script only if the leader lacks it.

use std::time::Duration;

use kvorum_commands::Plan;
use kvorum_core::{Command, Frame, Op, Output, Reply, Verbs};

use super::world::{World, id, key_in};

const SOURCE_BYTES: usize = 20_000;

fn call(sha: char, key: &str) -> Op {
    let source = format!("--{}\nreturn redis.call('INCR', KEYS[1])", "x".repeat(SOURCE_BYTES));
    let args = ["evalsha".to_owned(), sha.to_string().repeat(40), "1".to_owned(), key.to_owned()];
    let command = Command {
        args: args.map(Into::into).into(),
        keys: vec![(key.to_owned().into(), Verbs::WRITE)],
        writes: true,
        script: Some(source.into()),
        ..Command::default()
    };
    Op::Txn(Plan::command(command).txn)
}

/// Asks node 4, which has no replica. Returns the last reply, and how many sources that node has sent.
fn ask(world: &mut World, op: Op) -> (Frame, usize) {
    let before = world.sent_bytes.get(&id(4)).copied().unwrap_or(0);
    let ticket = world.ask(id(4), op);
    world.end_turn(id(4));
    world.live(Duration::from_millis(100));
    let mut reply = world.answer(ticket).unwrap().unwrap();
    if let Reply::Batch(mut replies) = reply {
        reply = replies.pop().unwrap();
    }
    let Reply::Txn(mut answer) = reply else { panic!("{reply:?}") };
    let Output::Command(reply) = answer.steps.remove(0).output else { panic!("no command") };
    (reply.frame, (world.sent_bytes[&id(4)] - before) / SOURCE_BYTES)
}

#[test]
fn source_is_sent_once_to_each_leader() {
    let mut world = World::strong(4, |_| {});
    world.live(Duration::from_secs(1));
    let key = key_in(0);
    assert_eq!(ask(&mut world, call('a', &key)).0, Frame::Integer(1));
    assert_eq!(ask(&mut world, call('a', &key)), (Frame::Integer(2), 0));

    // One unknown script has the whole batch sent again, and nothing runs twice.
    let batch = || Op::Batch([call('a', &key), call('b', &key)].into());
    assert_eq!(ask(&mut world, batch()), (Frame::Integer(4), 2));
    assert_eq!(ask(&mut world, batch()), (Frame::Integer(6), 0));

    (2..=4).for_each(|node| world.disconnect(id(1), id(node)));
    world.live(Duration::from_secs(5));
    let (reply, sources) = ask(&mut world, call('a', &key));
    assert!(reply == Frame::Integer(7) && sources > 0, "{reply:?} after {sources} sources");
    assert_eq!(ask(&mut world, call('a', &key)), (Frame::Integer(8), 0));
}
