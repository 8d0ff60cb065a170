//! Blocking commands. The test plays the leader, and decides how long it holds each round.

use std::time::Duration;

use kvorum_auth::testing::World as Users;
use kvorum_core::{Action, Error, Executed, Outcome, Reply, Wait};

use super::*;

/// A connection that is blocked in a command.
struct Waiter {
    world: World,
    connection: Connection,
}

impl Waiter {
    fn new(lines: &str) -> Waiter {
        let mut waiter = Waiter { world: World::new(), connection: connect() };
        waiter.connection.receive(format!("{lines}\r\n").as_bytes(), &waiter.world);
        waiter
    }

    /// The wait of the only request in flight.
    fn round(&self) -> Option<Wait> {
        let [(_, Request { op: Op::Txn(txn), .. })] = &*self.connection.calls else {
            panic!("not one transaction: {:?}", self.connection.calls)
        };
        txn.command().unwrap().wait
    }

    fn answer_after(&mut self, ms: u64) {
        self.world.obey(&format!("advance {ms}"));
        self.connection.answer(&self.world);
    }

    fn complete(&mut self, outcome: Outcome<Reply>) {
        let Connection { session, next_call, calls, .. } = &mut self.connection;
        let (call, _) = calls.remove(0);
        session.complete(call, outcome, &mut Port::new(&self.world, next_call, calls));
    }

    fn end_pause(&mut self) {
        let Connection { session, next_call, calls, .. } = &mut self.connection;
        assert!(calls.is_empty() && session.offloaded_task().is_some());
        self.world.obey("advance 100");
        session.offloaded_task_done(&mut Port::new(&self.world, next_call, calls));
    }

    fn disconnect(&mut self) {
        let Connection { session, next_call, calls, closed, .. } = &mut self.connection;
        *closed =
            session.disconnected(&mut Port::new(&self.world, next_call, calls)) == Flow::Close;
    }

    fn replies(&mut self) -> String {
        let written = String::from_utf8(self.connection.settle(&self.world)).unwrap();
        written.trim_end().replace("\r\n", " ")
    }

    fn other(&self, line: &str) -> String {
        connect().say(line, &self.world)
    }
}

const NO_LEADER: Error = Error::NotLeader { leader: None };

#[test]
fn wait_runs_in_rounds_with_one_waiter() {
    let mut waiter = Waiter::new("BLPOP q 7\r\nPING");
    let first = waiter.round().unwrap();
    assert_eq!((first.duration, first.renews), (Wait::ROUND, true));
    let deadline = waiter.connection.calls[0].1.deadline;
    assert_eq!(deadline.since(kvorum_core::Mono(0)), Wait::ROUND + Wait::GRACE);
    waiter.answer_after(5000);
    let second = Wait { duration: Duration::from_secs(2), renews: false, ..first };
    assert_eq!(waiter.round(), Some(second));
    waiter.answer_after(2000);
    assert_eq!(waiter.replies(), "*-1 +PONG");
    assert_ne!(Waiter::new("BLPOP q 7").round().unwrap().waiter, first.waiter);
}

#[test]
fn round_is_sent_alone_after_earlier_commands() {
    let mut waiter = Waiter::new("RPUSH q a\r\nBLPOP q 0\r\nLLEN q");
    assert_eq!(waiter.round(), None);
    waiter.answer_after(0);
    assert!(waiter.round().is_some());
    assert_eq!(waiter.replies(), ":1 *2 $1 q $1 a :0");
}

#[test]
fn xread_resolves_last_id_once() {
    let mut waiter = Waiter::new("XREAD BLOCK 0 STREAMS s $");
    waiter.other("XADD s 1-1 f old");
    assert_eq!(waiter.round(), None);
    waiter.answer_after(0);
    waiter.other("XADD s 2-2 f new");
    waiter.complete(Err(NO_LEADER));
    waiter.end_pause();
    assert_eq!(waiter.replies(), "*1 *2 $1 s *1 *2 $3 2-2 *2 $1 f $3 new");
}

#[test]
fn disconnect_cancels_round_and_drops_pipeline() {
    let mut waiter = Waiter::new("BLPOP q 0\r\nSET after 1");
    let id = waiter.round().unwrap().waiter;
    waiter.disconnect();
    let (_, Request { op: Op::Txn(txn), .. }) = waiter.connection.calls.pop().unwrap() else {
        panic!("no transaction")
    };
    assert_eq!((&*txn.then[0].key, &txn.then[0].action), (&b"q"[..], &Action::Unblock(id)));
    assert_eq!(waiter.replies(), "");
    assert!(waiter.connection.closed);
    assert_eq!(waiter.other("EXISTS after"), ":0");
}

#[test]
fn no_round_starts_after_disconnect() {
    let overloaded =
        Error::Overloaded { what: kvorum_core::Queue::Other("the queue"), executed: Executed::No };
    for error in [NO_LEADER, overloaded] {
        let mut waiter = Waiter::new("BLPOP q 0");
        waiter.complete(Err(error));
        waiter.disconnect();
        assert!(waiter.connection.closed && waiter.connection.calls.is_empty());
    }
    let mut waiter = Waiter::new("RPUSH q a\r\nBLPOP q 0");
    waiter.disconnect();
    assert!(waiter.replies().starts_with(":1 -UNBLOCKED the connection is closing"));
    assert_eq!(waiter.other("LLEN q"), ":1");
}

#[test]
fn wait_survives_failover_but_not_outage() {
    let mut waiter = Waiter::new("BLPOP q 0");
    for _ in 0..2 {
        waiter.complete(Err(NO_LEADER));
        waiter.end_pause();
        waiter.world.obey("advance 6000");
    }
    waiter.complete(Err(NO_LEADER));
    assert!(waiter.replies().starts_with("-UNAVAILABLE "));
}

#[test]
fn unsendable_round_fails_without_retry_loop() {
    let world = World::new();
    world.obey("fail confirm with unavailable after 0");
    let replies = connect().say("SELECT 5\r\nBLPOP q 0", &world);
    assert!(replies.starts_with("+OK -UNAVAILABLE "), "{replies}");
}

#[test]
fn pop_with_unknown_outcome_is_not_retried() {
    let mut waiter = Waiter::new("BLPOP q 0");
    waiter.complete(Err(Error::Timeout { need: 2, acked: 1, executed: Executed::Unknown }));
    assert!(waiter.replies().ends_with("the outcome is unknown"));
}

#[test]
fn round_that_returns_early_backs_off() {
    let mut waiter = Waiter::new("BLPOP q 0");
    waiter.answer_after(1);
    waiter.other("RPUSH q a");
    waiter.end_pause();
    assert_eq!(waiter.replies(), "*2 $1 q $1 a");
}

#[test]
fn suspension_ends_a_wait_without_asking_for_a_login() {
    let users = Users::new();
    let connection = Connection::open(&mut protocol(6379, users.authenticator.clone()));
    let mut waiter = Waiter { world: World::new(), connection };
    assert_eq!(waiter.connection.say("AUTH ann password", &waiter.world), "+OK");
    waiter.connection.receive(b"BLPOP ann:q 0\r\n", &waiter.world);
    users.authenticator.expire("the users are stale".to_owned());
    waiter.answer_after(5000);
    let reply = waiter.replies();
    assert!(reply.contains("the users are stale"), "{reply}");
}
