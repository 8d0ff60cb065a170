//! Multi-key transactions on the state machine and an in-memory store.

use bytes::Bytes;
use kvorum_core::{
    Action, Answer, Compare, Condition, Expiry, Identity, Item, KeyspaceId, Mono, Op, Outcome,
    Output, Refusal, Reply, Request, Slot, Step, Txn,
};

use crate::raft::solo::Solo;

const NOW_MS: u64 = 1_700_000_000_000;

fn key(name: &str) -> Bytes {
    Bytes::from(format!("{{slot}}{name}"))
}

fn put(name: &str, value: impl Into<Bytes>, expiry: Expiry) -> Step {
    let action = Action::Put { value: value.into(), expiry: Some(expiry), tag: 4 };
    Step::new(key(name), action)
}

fn copy(from: &str, to: &str) -> Step {
    Step::new(key(to), Action::Copy { from: key(from) })
}

fn nested(compare: Vec<Compare>, then: Vec<Step>, otherwise: Vec<Step>) -> Step {
    Step::new(
        key(""),
        Action::Txn(Box::new(Txn { compare, then, otherwise, atomic: false, large_reply: false })),
    )
}

fn all(then: Vec<Step>) -> Txn {
    Txn { then, ..Txn::default() }
}

fn run(solo: &mut Solo, txn: Txn) -> Answer {
    let Ok(Reply::Txn(answer)) = try_run(solo, txn) else { panic!() };
    answer
}

fn try_run(solo: &mut Solo, txn: Txn) -> Outcome<Reply> {
    let request = Request {
        identity: Identity::ANONYMOUS,
        keyspace: KeyspaceId(3),
        op: Op::Txn(txn),
        consistency: None,
        min_version: None,
        key: None,
        deadline: Mono(0),
        layout_version: Request::CURRENT_LAYOUT,
    };
    let slot = Slot::default();
    solo.run(&request, &(slot..=slot), NOW_MS)
}

fn read(solo: &mut Solo, name: &str) -> Option<Item> {
    let answer = run(solo, Txn::always(Step::read(key(name))));
    answer.steps.into_iter().next().and_then(|done| done.previous)
}

#[test]
fn copy_keeps_expiry_and_tag_with_new_version() {
    let mut solo = Solo::default();
    run(&mut solo, all(vec![put("a", "value", Expiry::At(NOW_MS + 9))]));
    let copied = run(&mut solo, all(vec![copy("a", "b")]));
    let a = read(&mut solo, "a").unwrap();
    let b = read(&mut solo, "b").unwrap();
    assert_eq!((&b.value[..], b.header.expire_ms, b.header.tag), (&b"value"[..], NOW_MS + 9, 4));
    assert_ne!(a.header.version, b.header.version);
    assert_eq!(copied.steps[0].version, Some(b.header.version));
    let refused = run(&mut solo, all(vec![copy("missing", "b")]));
    assert_eq!(refused.steps[0].output, Output::Refused(Refusal::NoSuchKey));
    assert_eq!(read(&mut solo, "b"), Some(b));
}

#[test]
fn step_sees_effects_of_earlier_steps() {
    let mut solo = Solo::default();
    let add = || Step { key: key("n"), action: Action::Add(2), previous: true };
    let delete = Step::new(key("n"), Action::Delete);
    let answer = run(&mut solo, all(vec![add(), add(), copy("n", "m"), delete, add()]));
    let buffer: Vec<_> = answer.steps.iter().map(|done| done.output.clone()).collect();
    let number = Output::Integer;
    assert_eq!(buffer, [number(2), number(4), Output::Done, Output::Done, number(2)]);
    let before = answer.steps[1].previous.as_ref().map(|item| &item.value[..]);
    assert_eq!(before, Some(&b"2"[..]));
    assert_eq!(read(&mut solo, "m").unwrap().value, "4");
}

#[test]
fn nested_transaction_evaluates_its_own_comparisons() {
    let mut solo = Solo::default();
    let absent = || Compare { key: key("a"), condition: Condition::Absent };
    let set = |value: &'static str| put("a", value, Expiry::Never);
    let first = nested(vec![absent()], vec![set("first")], vec![]);
    let second = nested(vec![absent()], vec![set("second")], vec![Step::read(key("a"))]);
    let answer = run(&mut solo, all(vec![first, second]));
    let inner = |at: usize| match &answer.steps[at].output {
        Output::Txn(inner) => inner,
        other => panic!("{other:?}"),
    };
    assert!(answer.held && inner(0).held && !inner(1).held);
    assert_eq!(inner(1).steps[0].previous.as_ref().unwrap().value, "first");
    assert_eq!(read(&mut solo, "a").unwrap().value, "first");
}

#[test]
fn step_exceeding_reply_limit_is_not_applied() {
    let mut solo = Solo::default();
    let half = vec![b'v'; kvorum_core::limits::MAX_TXN_ANSWER / 2 + 1];
    for name in ["a", "b"] {
        run(&mut solo, all(vec![put(name, half.clone(), Expiry::Never)]));
    }
    let take = |name| Step { key: key(name), action: Action::Delete, previous: true };
    // Also those of the transactions in it count.
    let answer = run(&mut solo, all(vec![take("a"), nested(vec![], vec![take("b")], vec![])]));
    assert!(answer.steps[0].previous.is_some());
    let Output::Txn(inner) = &answer.steps[1].output else { panic!() };
    assert_eq!(inner.steps[0].output, Output::Refused(Refusal::AnswerTooLong));
    assert_eq!(inner.steps[0].previous, None);
    assert!(read(&mut solo, "a").is_none() && read(&mut solo, "b").is_some());
}

#[test]
fn total_value_size_of_steps_is_limited() {
    let mut solo = Solo::default();
    let value = vec![b'v'; 5 << 20];
    run(&mut solo, all(vec![put("a", value, Expiry::Never)]));
    let copies = all(vec![copy("a", "b"), copy("a", "c"), copy("a", "d")]);
    assert!(try_run(&mut solo, copies).is_err());
    assert!(read(&mut solo, "b").is_none() && read(&mut solo, "d").is_none());
}

#[test]
fn deleting_expired_key_misses_but_lowers_count() {
    let mut solo = Solo::default();
    let slot = Slot::of(&key("a"));
    let later = |solo: &mut Solo, op| {
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId(3),
            op,
            consistency: None,
            min_version: None,
            key: None,
            deadline: Mono(0),
            layout_version: Request::CURRENT_LAYOUT,
        };
        solo.run(&request, &(slot..=slot), NOW_MS + 10)
    };
    let partition = kvorum_core::PartitionId { placement: 0, number: 0 };
    run(&mut solo, all(vec![put("a", "value", Expiry::At(NOW_MS + 9))]));
    assert_eq!(later(&mut solo, Op::Count { partition }), Ok(Reply::Count(1)));
    let deleted = later(&mut solo, Op::Delete { key: key("a") });
    assert!(matches!(deleted, Ok(Reply::Written { was_live: false, .. })), "{deleted:?}");
    assert_eq!(later(&mut solo, Op::Count { partition }), Ok(Reply::Count(0)));
}

#[test]
fn failed_step_rolls_back_only_atomic_transaction() {
    for atomic in [true, false] {
        let mut solo = Solo::default();
        run(
            &mut solo,
            all(vec![put("text", "abc", Expiry::Never), put("old", "1", Expiry::Never)]),
        );
        let add = |name| Step::new(key(name), Action::Add(1));
        let steps =
            vec![add("new"), Step::new(key("old"), Action::Delete), add("text"), add("late")];
        let answer = run(&mut solo, Txn { atomic, ..all(steps) });
        assert_eq!(answer.first_refusal(), Some((2, Refusal::NotAnInteger)));
        let exists = ["new", "old", "late"].map(|name| read(&mut solo, name).is_some());
        assert_eq!(exists, [!atomic, atomic, !atomic]);
    }
}

#[test]
fn rollback_keeps_earlier_unapplied_changes() {
    let mut solo = Solo::default();
    let failing = all(vec![put("a", "rolled back", Expiry::Never), copy("missing", "b")]);
    let failing = Step::new(key("a"), Action::Txn(Box::new(Txn { atomic: true, ..failing })));
    run(&mut solo, all(vec![put("a", "kept", Expiry::Never), failing]));
    assert_eq!(read(&mut solo, "a").unwrap().value, "kept");
}
