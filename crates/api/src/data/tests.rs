//! Tests of the operations behind gRPC and HTTP.

use std::collections::BTreeSet;

use super::batch::MAX_BATCH;
use super::*;
use crate::backend::memory::Memory;
use kvorum_core::{Action, Expiry, Step, Txn, Want};

fn data() -> (Arc<Memory>, Data) {
    let memory = Memory::new();
    (Arc::clone(&memory), Data::new(memory, "default"))
}

fn put(key: &str) -> Call {
    let key = key.to_owned().into();
    let value = "v".into();
    Call::new("", Op::Put { key, value, expiry: Expiry::Never, tag: 0 })
}

fn scan(limit: usize) -> Scan {
    Scan {
        keyspace: String::new(),
        prefix: "k".into(),
        from: None,
        limit,
        want: Want::Header,
        consistency: None,
        timeout: None,
    }
}

#[tokio::test]
async fn applies_default_deadline_and_names_unknown_keyspace() {
    let (memory, data) = data();
    data.run(&Identity::ANONYMOUS, put("k")).await.unwrap();
    let deadline = memory.seen()[0].deadline;
    assert_eq!(deadline, kvorum_core::Mono(1_000_000) + limits::DEFAULT_DEADLINE);
    let lost = Call { keyspace: "none".to_owned(), ..put("k") };
    let error = data.run(&Identity::ANONYMOUS, lost).await.unwrap_err();
    assert_eq!(error, Error::NoKeyspace("none".to_owned()));
}

#[tokio::test]
async fn min_version_upgrades_stale_read_to_follower() {
    let (memory, data) = data();
    let get = |consistency, min_version| Call {
        consistency,
        min_version,
        ..Call::new("", Op::Get { key: "k".into(), want: Want::Value })
    };
    let version = "0000000000000001-00001001".parse().ok();
    let stale = Some(Consistency::Stale { max_ms: 500 });
    for call in [get(stale, None), get(stale, version), get(None, version)] {
        data.run(&Identity::ANONYMOUS, call).await.unwrap();
    }
    let seen: Vec<_> = memory.seen().into_iter().map(|request| request.consistency).collect();
    assert_eq!(seen, [stale, Some(Consistency::Follower), None]);
}

#[tokio::test]
async fn limits_are_enforced_before_dispatch() {
    let (memory, data) = data();
    let value = vec![0; (1 << 20) + 1].into();
    let key = "k".into();
    let large = Call::new("", Op::Put { key, value, expiry: Expiry::Never, tag: 0 });
    let long = Call::new("", Op::Delete { key: vec![1; 4097].into() });
    let slow = Call { timeout: Some(Duration::from_secs(31)), ..put("k") };
    for (call, text) in [
        (
            large,
            "value is 1048577 bytes long; the limit is 1048576 (see max_value and max_strong_value)",
        ),
        (long, "key is 4097 bytes long; the limit is 4096"),
        (slow, "the timeout is 31000 ms; the limit is 30000 ms"),
    ] {
        let error = data.run(&Identity::ANONYMOUS, call).await.unwrap_err();
        assert_eq!(error.to_string(), text);
    }
    assert!(memory.seen().is_empty());
}

#[tokio::test]
async fn batch_keeps_reply_order_despite_rejected_calls() {
    let (_, data) = data();
    let calls = vec![Ok(put("a")), Ok(put("")), Err(Error::invalid("no")), Ok(put("b"))];
    let (answers, _) = data.run_all(&Identity::ANONYMOUS, calls).await.unwrap();
    let kinds: Vec<bool> = answers.iter().map(Result::is_ok).collect();
    assert_eq!(kinds, [true, false, false, true]);
    let many = vec![Ok(put("a")); MAX_BATCH + 1];
    assert!(data.run_all(&Identity::ANONYMOUS, many).await.is_err());
}

#[tokio::test]
async fn pages_of_any_size_return_every_key_once() {
    let (_, data) = data();
    let keys: BTreeSet<String> = (0..300).map(|n| format!("k{n}")).collect();
    for key in &keys {
        data.run(&Identity::ANONYMOUS, put(key)).await.unwrap();
    }
    data.run(&Identity::ANONYMOUS, put("other")).await.unwrap();
    for limit in [1, 7, 299, 300, 1000] {
        let mut scan = scan(limit);
        let mut seen = Vec::new();
        loop {
            let page = data.scan(&Identity::ANONYMOUS, &scan).await.unwrap();
            assert!(page.items.len() <= limit);
            seen.extend(page.items.into_iter().map(|item| item.key));
            let Some(next) = page.next else { break };
            scan.from = decode_cursor(&encode_cursor(&next)).unwrap();
        }
        assert_eq!(seen.len(), keys.len(), "limit {limit}");
        let seen: BTreeSet<String> =
            seen.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect();
        assert_eq!(seen, keys, "limit {limit}");
    }
}

#[tokio::test]
async fn the_count_sums_all_partitions() {
    let (_, data) = data();
    for n in 0..50 {
        data.run(&Identity::ANONYMOUS, put(&format!("k{n}"))).await.unwrap();
    }
    assert_eq!(data.count(&Identity::ANONYMOUS, "default").await, Ok(50));
    assert_eq!(data.count(&Identity::ANONYMOUS, "eventual").await, Ok(0));
}

#[test]
fn a_route_names_the_replicas_of_the_slot() {
    let (_, data) = data();
    let route = data.route("", b"foo").unwrap();
    assert_eq!(route.slot.get(), 12182);
    assert_eq!(route.replicas.len(), 3);
    assert_eq!(route.layout_version, 7);
}

#[tokio::test(start_paused = true)]
async fn batch_reads_respect_response_and_memory_limits() {
    let (memory, data) = data();
    let get = |key: String| Ok(Call::new("", Op::Get { key: key.into(), want: Want::Value }));
    let value = bytes::Bytes::from(vec![1; 1 << 20]);
    for n in 0..40 {
        let op = Op::Put {
            key: n.to_string().into(),
            value: value.clone(),
            expiry: Expiry::Never,
            tag: 0,
        };
        data.run(&Identity::ANONYMOUS, Call::new("", op)).await.unwrap();
    }
    let run = async |calls| data.run_all(&Identity::ANONYMOUS, calls).await.unwrap();
    let large = || (0..40).map(|n| get(n.to_string())).chain([Ok(put("small"))]).collect();
    let refusal = |reply: &Outcome<Reply>| reply.clone().map(drop).unwrap_err().to_string();

    let (replies, first) = run(large()).await;
    assert!(replies[..32].iter().all(Result::is_ok) && replies[40].is_ok());
    assert!(replies[32..40].iter().all(|reply| refusal(reply).contains(&(32 << 20).to_string())));
    let fetches = |request: &Request| matches!(request.op, Op::Get { want: Want::Value, .. });
    assert_eq!(memory.seen().into_iter().filter(fetches).count(), 32);

    let (_, _second) = run(large()).await;
    let (replies, _) = run(large()).await;
    assert!(refusal(&replies[0]).contains(&(64 << 20).to_string()) && replies[40].is_ok());
    let (replies, _) = run(vec![get("small".into()); MAX_BATCH]).await;
    assert!(replies.iter().all(|reply| matches!(reply, Ok(Reply::Found(_)))));
    drop(first);
    assert!(run(large()).await.0[0].is_ok());

    // A value that grows after its length was read.
    let grow = Op::Put { key: "small".into(), value, expiry: Expiry::Never, tag: 0 };
    let (replies, _) =
        run([vec![Ok(Call::new("", grow))], vec![get("small".into()); 999]].concat()).await;
    assert_eq!(replies.iter().flatten().count(), 1 + 32);
}

#[tokio::test]
async fn overdrawn_memory_refuses_every_long_read() {
    let (memory, data) = data();
    let user = &Identity::ANONYMOUS;
    let mut unsent = memory.set_request_memory(64 << 20).reservation();
    let value = vec![7; 3 << 20].into();
    let long = Op::Put { key: "k".into(), value, expiry: Expiry::Never, tag: 0 };
    data.run(user, Call::new("", long)).await.unwrap();
    let get = Call::new("", Op::Get { key: "k".into(), want: Want::Value });
    let then = vec![Step::read("k".into()), Step::new("{k}count".into(), Action::Add(1))];
    let txn = Call::new("", Op::Txn(Txn { then, ..Txn::default() }));
    let errors = async || {
        [
            data.run(user, get.clone()).await.err(),
            data.scan(user, &Scan { want: Want::Value, ..scan(1) }).await.err(),
            data.run_all(user, vec![Ok(get.clone())]).await.unwrap().0.remove(0).err(),
            data.run(user, txn.clone()).await.err(),
        ]
    };
    // The value's own share may be what fills the budget.
    unsent.force(64 << 20);
    assert_eq!(errors().await, [const { None }; 4]);
    unsent.force(96 << 20);
    assert_eq!(errors().await, [const { Some(RequestMemory::EXHAUSTED) }; 4]);
    data.run(user, put("short")).await.unwrap();
}

#[test]
fn dropped_reply_leaves_outcome_of_write_unknown() {
    let memory = RequestMemory::new(64 << 20);
    let mut held = memory.reservation();
    held.force(90 << 20);
    assert_eq!(unsent::check_write_reply(&memory, 3 << 20), Ok(()));
    held.force(100 << 20);
    assert_eq!(unsent::check_write_reply(&memory, 100), Ok(()));
    let error = unsent::check_write_reply(&memory, 3 << 20).unwrap_err();
    assert_eq!(error.executed(), kvorum_core::Executed::Unknown);
}
