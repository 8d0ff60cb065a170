//! Tests of permission checks.

use super::*;
use crate::{Compare, Condition, Cursor, Executed, Expiry, Identity, PartitionId, ScanLimit, Slot};

fn permissions(grants: &[(&str, &'static str, Verbs)]) -> Permissions {
    let grant = |(keyspaces, prefix, verbs): &(&str, &'static str, Verbs)| Grant {
        keyspaces: (*keyspaces).into(),
        prefix: Bytes::from_static(prefix.as_bytes()),
        verbs: *verbs,
    };
    Permissions::new(grants.iter().map(grant).collect())
}

fn get(key: &'static str) -> Op {
    Op::Get { key: key.into(), want: Want::Value }
}

fn put(key: &'static str) -> Op {
    Op::Put { key: key.into(), value: "v".into(), expiry: Expiry::Never, tag: 0 }
}

fn scan(prefix: &'static str, want: Want) -> Op {
    Op::Scan {
        partition: PartitionId { placement: 0, number: 0 },
        from: Cursor::start_of(Slot::default()),
        prefix: prefix.into(),
        limit: ScanLimit { items: 1, bytes: 1 },
        want,
    }
}

fn admits(permissions: &Permissions, keyspace: &str, op: &Op) -> bool {
    let admitted = Identity::new("ann", permissions.clone()).admit(keyspace, &mut op.clone());
    if let Err(denial) = &admitted {
        let error = denial.error("ann");
        assert_eq!((error.code(), error.executed()), ("NOPERM", Executed::No));
    }
    admitted.is_ok()
}

#[test]
fn empty_grants_deny_all_and_anonymous_allows_all() {
    let partition = PartitionId { placement: 0, number: 0 };
    let txn = Txn::always(Step::read("k".into()));
    let delete = Op::Delete { key: "k".into() };
    let all = [get("k"), put("k"), delete, Op::Txn(txn), Op::Count { partition }];
    for op in all.iter().chain([&scan("", Want::Header)]) {
        assert!(!admits(&Permissions::default(), "default", op), "{op:?}");
        assert!(Identity::named("ann").admit("default", &mut op.clone()).is_err());
        assert!(Identity::ANONYMOUS.admit("default", &mut op.clone()).is_ok());
        assert!(admits(&permissions(&[("*", "", Verbs::ALL)]), "default", op), "{op:?}");
    }
}

#[test]
fn grant_is_scoped_to_keyspace_and_prefix() {
    let own = permissions(&[("shop-*", "a:", Verbs::READ), ("shop-eu", "a:b:", Verbs::WRITE)]);
    assert!(admits(&own, "shop-eu", &get("a:1")) && admits(&own, "shop-", &get("a:")));
    for (keyspace, op) in
        [("shop-eu", get("b:1")), ("shop-eu", get("a")), ("shop", get("a:1")), ("x", get("a:1"))]
    {
        assert!(!admits(&own, keyspace, &op), "{keyspace} {op:?}");
    }
    assert!(admits(&own, "shop-eu", &put("a:b:1")) && !admits(&own, "shop-eu", &put("a:1")));
    assert!(!admits(&own, "shop-us", &put("a:b:1")));
}

#[test]
fn exactly_the_covering_grants_apply() {
    // One verb each, so that it shows which of them count.
    let prefixes = ["aba", "a", "", "b", "ab", "a", "aa"];
    let keys = ["", "a", "aa", "aac", "ab", "aba", "abab", "abb", "ac", "b", "bab", "c"];
    for subset in 0..1 << prefixes.len() {
        let chosen = |at: usize| (subset >> at) & 1 == 1;
        let verb = |at: usize| Verbs::named(Verbs::NAMES[at]).unwrap();
        let grants = (0..prefixes.len()).filter(|at| chosen(*at));
        let own = permissions(&grants.map(|at| ("*", prefixes[at], verb(at))).collect::<Vec<_>>());
        for (at, prefix) in prefixes.iter().enumerate() {
            for key in keys {
                let expected = chosen(at) && key.starts_with(prefix);
                assert_eq!(own.allow("x", key.as_bytes(), verb(at)), expected, "{own:?} {key}");
            }
        }
    }
}

#[test]
fn a_star_stands_for_any_characters() {
    let own = permissions(&[("a*b*", "", Verbs::READ)]);
    let covered = |keyspace: &&str| own.all_of(keyspace, Verbs::READ);
    let names = ["ab", "a-b", "abc", "a-b-b-c", "a", "b", "ba", "xab", "a-c"];
    assert_eq!(names.iter().copied().filter(covered).count(), 4);
    assert!(names.iter().take(4).all(covered));
}

#[test]
fn transaction_needs_permissions_of_every_step() {
    let may = |verbs| permissions(&[("*", "a:", verbs)]);
    let write = Verbs::WRITE;
    let txn = Verbs::TXN;
    let store = |key: &'static str| {
        let expiry = Some(Expiry::Never);
        Step::new(key.into(), Action::Put { value: "v".into(), expiry, tag: 0 })
    };
    let both = Txn { then: vec![store("a:1"), store("a:2")], ..Txn::default() };
    assert!(admits(&may(write), "default", &Op::Txn(both.clone())), "several plain writes");
    let foreign = Txn { then: vec![store("a:1"), store("b:1")], ..Txn::default() };
    assert!(!admits(&may(Verbs::ALL), "default", &Op::Txn(foreign)));
    let compare = vec![Compare { key: "a:1".into(), condition: Condition::Absent }];
    let if_absent = Op::Txn(Txn { compare, ..both });
    assert!(!admits(&may(write | Verbs::READ), "default", &if_absent));
    assert!(admits(&may(write | Verbs::READ | txn), "default", &if_absent));
    let add = Txn::always(Step::new("a:1".into(), Action::Add(1)));
    assert!(!admits(&may(write | txn), "default", &Op::Txn(add.clone())), "it tells the value");
    let inner = Step::new("a:1".into(), Action::Txn(Box::new(add)));
    assert!(!admits(&may(write | txn), "default", &Op::Txn(Txn::always(inner))));
    let copy = Step::new("a:1".into(), Action::Copy { from: "b:1".into() });
    assert!(!admits(&may(Verbs::ALL), "default", &Op::Txn(Txn::always(copy))));
}

#[test]
fn only_a_transaction_of_several_operations_needs_txn() {
    let own = permissions(&[("*", "", Verbs::READ | Verbs::WRITE)]);
    let add = |key: &'static str| Step::new(key.into(), Action::Add(1));
    let absent =
        |key: &'static str| vec![Compare { key: key.into(), condition: Condition::Absent }];
    let single = Txn { compare: absent("a"), ..Txn::always(add("a")) };
    assert_eq!(own.check_transaction("default", &single), Ok(()));
    let two_keys = Txn { compare: absent("b"), ..single };
    let two_steps = Txn { then: vec![add("b"), add("b")], ..Txn::default() };
    for txn in [two_keys, two_steps] {
        let denial = own.check_transaction("default", &txn).unwrap_err();
        assert_eq!(denial.to_string(), "txn permission on key \"b\" in keyspace default");
        assert_eq!(own.check_command("default", &txn), Ok(()));
    }
}

#[test]
fn denial_names_missing_verbs_and_scope() {
    let own = permissions(&[("*", "a:", Verbs::READ)]);
    let three = Verbs::READ | Verbs::WRITE | Verbs::DELETE;
    let text = |checked: Result<(), Denial>| checked.unwrap_err().to_string();
    for (checked, expected) in [
        (
            own.check_key("x", b"a:\r\n", three),
            "write and delete permission on key \"a:\\r\\n\" in keyspace x",
        ),
        (
            own.check_prefix("x", b"b", three),
            "read, write and delete permission on the keys with prefix \"b\" in keyspace x",
        ),
        (own.check_prefix("x", b"", Verbs::SCAN), "scan permission on all keys in keyspace x"),
        (own.check_prefix("*", b"", Verbs::ADMIN), "admin permission on all keyspaces"),
        (
            own.check_key(CHANNELS, b"c", Verbs::READ),
            "read permission on channel \"c\" in keyspace @channels",
        ),
    ] {
        assert_eq!(text(checked), expected);
    }
    let long = own.check_key("x", &[b'k'; 4096], Verbs::READ).unwrap_err();
    assert!(long.to_string().len() < 128, "{long}");
    assert_eq!(long.redacted().to_string(), "read permission on a key in keyspace x");
}

#[test]
fn scan_narrows_to_permitted_prefix() {
    let own = permissions(&[
        ("*", "a:x1", Verbs::SCAN),
        ("*", "a:x2", Verbs::SCAN | Verbs::READ),
        ("*", "b:", Verbs::READ),
    ]);
    let narrowed = |prefix, want| {
        let mut op = scan(prefix, want);
        Identity::new("ann", own.clone()).admit("default", &mut op).ok()?;
        let Op::Scan { prefix, .. } = op else { return None };
        Some(String::from_utf8(prefix.to_vec()).unwrap())
    };
    assert_eq!(narrowed("", Want::Header).as_deref(), Some("a:x"));
    assert_eq!(narrowed("", Want::Value).as_deref(), Some("a:x2"));
    assert_eq!(narrowed("a:x11", Want::Header).as_deref(), Some("a:x11"));
    assert_eq!(narrowed("b:", Want::Header), None);
    assert_eq!(narrowed("c", Want::Value), None);
}

#[test]
fn verbs_are_shown_by_their_names() {
    assert_eq!(Verbs::ALL.to_string(), Verbs::NAMES.join(" "));
    for name in Verbs::NAMES {
        assert_eq!(Verbs::named(name).unwrap().to_string(), name);
    }
    assert_eq!(Verbs::named("everything"), None);
}

#[test]
fn scan_cursor_leaks_no_hidden_key() {
    let own = permissions(&[
        ("*", "ann:", Verbs::SCAN),
        ("*", "zed:", Verbs::SCAN | Verbs::READ),
        ("other", "cat:", Verbs::ALL),
    ]);
    let slot = Slot::new(7).unwrap();
    let past = |want, key: &'static str| {
        let next = own.past_hidden("default", want, Cursor { slot, key: key.into() });
        next.map(|next| (next.slot.get(), String::from_utf8(next.key.to_vec()).unwrap()))
    };
    let at = |slot, key: &str| Some((slot, key.to_owned()));
    assert_eq!(past(Want::Header, "ann:1\0"), at(7, "ann:1\0"));
    assert_eq!(past(Want::Header, "bob:card"), at(7, "zed:"));
    assert_eq!(past(Want::Value, "ann:1"), at(7, "zed:"));
    assert_eq!(past(Want::Header, "zee"), at(8, ""));
    assert_eq!(past(Want::Header, ""), at(7, ""));
    let last = Cursor { slot: Slot::new(16_383).unwrap(), key: "zee".into() };
    assert_eq!(own.past_hidden("default", Want::Header, last), None);
}
