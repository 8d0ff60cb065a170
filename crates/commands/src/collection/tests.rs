//! Model-based tests of the map and the tree, and of the life cycle of pages.

mod paging;
mod stale;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_core::{Change, Frame, Hlc, KeyspaceId, Slot, Store};
use proptest::prelude::{Strategy, any, prop, proptest};
use proptest::test_runner::Config;

use super::pages::Pages;
use super::{
    Defect, GARBAGE, PageSizes, expire, is_unlink_marker, pages_of_garbage, unlinked_keys,
    verify_collection,
};
use crate::command_version;
use crate::testing::{Client, text};

/// Short, near the inline limit, or in an overflow page.
fn word(number: u32) -> String {
    format!("{number:0width$}", width = [1, 1, 40, 128, 129, 700][number as usize % 6])
}

fn pages(client: &Client) -> Vec<Bytes> {
    let records = client.store.records();
    let pages = records.filter(|record| record.keyspace == KeyspaceId::DEFAULT.pages());
    pages.map(|record| record.key.clone()).collect()
}

/// Does what the sweep does.
fn collect_garbage(client: &mut Client) {
    let find_marker = |client: &Client| {
        let mut records = client.store.records();
        let marker = records.find(|it| it.keyspace.holds_pages() && is_unlink_marker(&it.key))?;
        Some((marker.keyspace, marker.slot, marker.key.clone()))
    };
    while let Some(marker) = find_marker(client) {
        let keys = unlinked_keys(&mut client.store, &marker, 200);
        assert!(!keys.is_empty());
        // A change of leader may interrupt it anywhere.
        for key in keys.into_iter().take(150) {
            expire(&mut client.overlay, &mut client.store, key, command_version(Hlc(1), 0));
        }
        client.apply();
    }
    let markers: Vec<Bytes> =
        pages(client).iter().filter_map(|key| pages_of_garbage(key)).collect();
    let is_garbage = |key: &Bytes| {
        key.starts_with(GARBAGE) || markers.iter().any(|prefix| key.starts_with(prefix))
    };
    let garbage =
        client.store.records().filter(|it| it.keyspace.holds_pages() && is_garbage(&it.key));
    let keys: Vec<_> =
        garbage.map(|record| (record.keyspace, record.slot, record.key.clone())).collect();
    // A marker stays while it has pages, so it takes a second pass.
    for _ in 0..2 {
        for key in keys.iter().cloned() {
            expire(&mut client.overlay, &mut client.store, key, command_version(Hlc(1), 0));
        }
        client.apply();
    }
}

/// The metadata reaches every page, and MEMORY USAGE adds them up exactly unless some were unlinked.
fn assert_no_leak(client: &mut Client, key: &str) {
    client.apply();
    collect_garbage(client);
    let records = client.store.records().filter(|record| !record.keyspace.holds_history());
    let stored: usize = records.map(|record| 64 + record.value.as_ref().unwrap().len()).sum();
    let expected = if stored == 0 { "nil".to_owned() } else { (stored + key.len()).to_string() };
    let full_key = (KeyspaceId::DEFAULT, Slot::of(key.as_bytes()), Bytes::from(key.to_owned()));
    let mut is_estimate = false;
    if let Some((stored, mut metadata)) =
        client.store.value(full_key.0, full_key.1, &full_key.2).unwrap()
        && stored.header.value_type.has_pages()
    {
        is_estimate = Pages::decode(&full_key, &mut metadata).unwrap().is_estimate();
        let reached = verify_collection(&mut client.store, &full_key);
        assert_eq!(reached, Ok(pages(client).into_iter().collect()));
    }
    assert!(is_estimate || client.run(&format!("MEMORY USAGE {key}")) == expected);
}

/// The layout of a server without and with a budget for large requests, or the tiny one.
fn client_with(layout: u8) -> Client {
    match layout {
        0 => Client::default(),
        1 => Client::paging(PageSizes::DEFAULT),
        _ => Client::paging(PageSizes { string_page: 256, whole_string: 100, ..PageSizes::TINY }),
    }
}

fn steps() -> impl Strategy<Value = Vec<(u8, u32, u32, bool)>> {
    prop::collection::vec((0..8_u8, 0..3000_u32, 1..600_u32, any::<bool>()), 1..60)
}

proptest! {
    #![proptest_config(Config { cases: 32, failure_persistence: None, ..Config::default() })]

    #[test]
    fn a_list_behaves_like_a_vector(steps in steps(), layout in 0..3_u8) {
        let mut client = client_with(layout);
        let mut model = Vec::<String>::new();
        for (kind, at, count, gathers) in steps {
            client.gathers = gathers;
            if at % 4 == 0 {
                client.store.evict();
            }
            let words: Vec<String> = (at..at + count).map(word).collect();
            let index = at as usize % model.len().max(1);
            let count = (count as usize).min(model.len());
            match kind {
                0 | 1 => {
                    client.run(&format!("RPUSH l {}", words.join(" ")));
                    model.extend(words);
                }
                2 => {
                    client.run(&format!("LPUSH l {}", words.join(" ")));
                    model.splice(..0, words.into_iter().rev());
                }
                _ if model.is_empty() => {}
                3 => {
                    let popped: Vec<String> = model.drain(..count).collect();
                    assert_eq!(client.run(&format!("LPOP l {count}")), format!("[{}]", popped.join(" ")));
                }
                4 => {
                    client.run(&format!("LTRIM l {} -{count}", index / 8));
                    model.truncate(model.len() + 1 - count);
                    model.drain(..(index / 8).min(model.len()));
                }
                5 => {
                    client.run(&format!("LSET l {index} {}", words[0]));
                    model[index].clone_from(&words[0]);
                }
                6 => {
                    client.run(&format!("LINSERT l BEFORE {} {}", model[index], words[0]));
                    model.insert(model.iter().position(|one| *one == model[index]).unwrap(), words[0].clone());
                }
                _ => {
                    let removed = model[index].clone();
                    client.run(&format!("LREM l 0 {removed}"));
                    model.retain(|one| *one != removed);
                }
            }
            assert_eq!(client.run("LLEN l"), model.len().to_string());
        }
        assert_eq!(client.run("LRANGE l 0 -1"), format!("[{}]", model.join(" ")));
        assert_no_leak(&mut client, "l");
    }
}

fn check_hash(steps: Vec<(u8, u32, u32, bool)>, layout: u8) {
    let mut client = client_with(layout);
    let mut model = BTreeMap::new();
    let mut cursor = "0".to_owned();
    let mut unseen = BTreeSet::new();
    for (kind, at, count, gathers) in steps {
        client.gathers = gathers;
        if at % 4 == 0 {
            client.store.evict();
        }
        if kind < 3 {
            let pairs: Vec<_> = (at..at + count).map(|n| (word(n), word(n / 7 + count))).collect();
            let added =
                pairs.iter().filter(|(f, v)| model.insert(f.clone(), v.clone()).is_none()).count();
            let words: Vec<_> = pairs.into_iter().map(|(f, v)| format!("{f} {v}")).collect();
            assert_eq!(client.run(&format!("HSET h {}", words.join(" "))), added.to_string());
        } else {
            let fields: Vec<_> = (at / 2..at / 2 + 3 * count).map(word).collect();
            let removed = fields.iter().filter(|field| model.remove(*field).is_some()).count();
            assert_eq!(client.run(&format!("HDEL h {}", fields.join(" "))), removed.to_string());
            unseen.retain(|field| model.contains_key(field));
        }
        if cursor == "0" {
            unseen = model.keys().cloned().collect();
        }
        let Frame::Array(reply) = client.call(["HSCAN", "h", &cursor, "COUNT", "200"]) else {
            panic!()
        };
        let Frame::Array(items) = &reply[1] else { panic!() };
        for pair in items.chunks(2) {
            assert_eq!(model.get(&text(&pair[0])), Some(&text(&pair[1])));
            unseen.remove(&text(&pair[0]));
        }
        cursor = text(&reply[0]);
        assert!(cursor != "0" || unseen.is_empty());
    }
    let Frame::Map(all) = client.call(["HGETALL", "h"]) else { panic!() };
    assert_eq!(all.len(), model.len());
    assert_eq!(all.iter().map(|(f, v)| (text(f), text(v))).collect::<BTreeMap<_, _>>(), model);
    assert_no_leak(&mut client, "h");
}

proptest! {
    #![proptest_config(Config { cases: 5, failure_persistence: None, ..Config::default() })]

    #[test]
    fn hash_matches_model_and_scan_is_complete(steps in steps(), layout in 0..3_u8) {
        check_hash(steps, layout);
    }
}

proptest! {
    #![proptest_config(Config { cases: 32, failure_persistence: None, ..Config::default() })]

    #[test]
    #[ignore = "slow"]
    fn hash_matches_model_in_many_cases(steps in steps(), layout in 0..3_u8) {
        check_hash(steps, layout);
    }
}

fn fill(client: &mut Client, command: &str, count: u32, words: impl Fn(u32) -> String) {
    for start in (0..count).step_by(1000) {
        client.run(&format!(
            "{command} {}",
            (start..start + 1000).map(&words).collect::<Vec<_>>().join(" ")
        ));
    }
}

#[test]
fn single_element_access_touches_few_pages() {
    let mut client = Client::default();
    fill(&mut client, "RPUSH l", 100_000, |n| format!("element:{n}"));
    fill(&mut client, "HSET h", 100_000, |n| format!("field:{n} value"));
    fill(&mut client, "ZADD z", 100_000, |n| format!("{n} member:{n}"));
    client.gathers = true;
    for line in [
        "LINDEX l 50000",
        "LSET l 777 x",
        "LPOP l",
        "HSET h f v",
        "ZADD z 5 m",
        "ZRANK z member:70000",
        "DEL z",
    ] {
        client.store.reads = 0;
        assert!(!client.run(line).starts_with('-'), "{line}");
        let reads = client.store.reads;
        let written = client.apply();
        // A page and its delta are two records.
        assert!(reads <= 9 && written <= 6 << 10, "{line}: {reads} reads, {written} bytes");
    }
}

#[test]
fn sorted_set_with_stale_tree_is_torn() {
    let mut client = Client::default();
    let members: Vec<_> = (0..100).map(|n| format!("{n} member-{n:03}")).collect();
    client.run(&format!("ZADD z {}", members.join(" ")));
    client.apply();
    let key = (KeyspaceId::DEFAULT, Slot::of(b"z"), Bytes::from_static(b"z"));
    assert!(verify_collection(&mut client.store, &key).is_ok());
    let old_pages = client.store.records().filter(|record| record.keyspace != key.0);
    let old_pages: Vec<Change> = old_pages.cloned().map(Change::Put).collect();

    // No count and no size changes.
    client.run("ZINCRBY z 1.5 member-010");
    client.apply();
    let pages = client.store.records().filter(|record| record.keyspace != key.0);
    let removals = pages.map(|page| Change::remove(page.keyspace, page.slot, page.key.clone()));
    let rollback: Vec<Change> = removals.chain(old_pages).collect();
    client.store.commit(&rollback).unwrap();
    assert_eq!(verify_collection(&mut client.store, &key), Err(Defect::Torn));
}

#[test]
fn entry_logs_only_final_page_state() {
    let mut client = Client::default();
    client.gathers = true;
    for number in 0..100 {
        client.run(&format!("RPUSH l {number}"));
    }
    assert!(client.apply() < 600);
}

#[test]
fn every_kind_of_removal_frees_pages() {
    for line in [
        "DEL l",
        "SET l x",
        "PEXPIREAT l 1",
        "RENAME s l",
        "COPY s l REPLACE",
        "LTRIM l 1 0",
        "SORT none STORE l",
        "FLUSHDB",
    ] {
        let mut client = Client::default();
        client.now_ms = 1000;
        client.run("SET s x");
        fill(&mut client, "RPUSH l", 1000, word);
        assert!(!client.run(line).starts_with('-'), "{line}");
        collect_garbage(&mut client);
        assert_eq!(pages(&client), Vec::<Bytes>::new(), "{line}");
    }
}

#[test]
fn copy_is_independent_and_rename_keeps_pages() {
    let mut client = Client::default();
    client.now_ms = 1_800_000_000_000;
    fill(&mut client, "RPUSH {a}1", 1000, word);
    let all = client.run("LRANGE {a}1 0 -1");
    let before = pages(&client);
    client.check(&[
        ("EXPIRE {a}1 100", "1"),
        ("RENAME {a}1 {a}2", "OK"),
        ("TTL {a}2", "100"),
        ("EXISTS {a}1", "0"),
    ]);
    assert_eq!(pages(&client), before);
    client.gathers = true;
    client.check(&[("COPY {a}2 {a}3", "1"), ("LTRIM {a}2 1 0", "OK"), ("RENAME {a}3 b", "OK")]);
    assert_no_leak(&mut client, "b");
    assert_eq!(client.run("LRANGE b 0 -1"), all);
}

#[test]
fn cold_collections_need_few_restarts() {
    let mut client = Client::default();
    let words: Vec<String> = (0..4000).map(word).collect();
    let pairs: Vec<String> = words.iter().map(|word| format!("1 {word}")).collect();
    let fields: Vec<String> = words.iter().map(|word| format!("{word} v")).collect();
    client.run(&format!("RPUSH l {}", words.join(" ")));
    client.run(&format!("HSET h {}", fields.join(" ")));
    client.run(&format!("ZADD z {}", pairs.join(" ")));
    client.check(&[("MSET a 1 b 2 c 3", "OK")]);
    for (command, most) in [
        ("MGET a b c", 1),
        ("LRANGE l 0 -1", 6),
        ("LPOS l absent", 30),
        ("HGETALL h", 3),
        ("HSCAN h 0 COUNT 500", 4),
        ("ZRANGE z 0 -1", 7),
    ] {
        let warm = client.run(command);
        client.store.evict();
        assert_eq!(client.run(command), warm, "{command}");
        assert!((1..=most).contains(&client.restarts), "{command}: {}", client.restarts);
    }
}

#[test]
fn set_algebra_reads_cold_buckets_together() {
    let mut client = Client::default();
    for (key, members) in [("many", 0..20_000), ("few", 19_950..20_050)] {
        let members = Vec::from_iter(members.map(|number: u32| number.to_string()));
        client.run(&format!("SADD {key} {}", members.join(" ")));
    }
    for command in ["SINTERCARD 2 many few", "SDIFFSTORE rest few many"] {
        client.store.evict();
        assert_eq!(client.run(command), "50");
        assert!(client.restarts <= 5, "{command}: {}", client.restarts);
    }
}

#[test]
fn cold_random_member_is_drawn_once() {
    let members: Vec<String> = (0..4000).map(|number| number.to_string()).collect();
    let [warm, cold] = [false, true].map(|evicts| {
        let mut client = Client::default();
        client.run(&format!("SADD s {}", members.join(" ")));
        if evicts {
            client.store.evict();
        }
        client.run("SRANDMEMBER s 5")
    });
    assert_eq!(cold, warm);
}

#[test]
fn deleting_cold_collection_marks_its_own_pages() {
    let mut client = Client::default();
    for command in ["DEL l", "SET l v"] {
        client.run("DEL l");
        client.run(&format!("RPUSH l {}", word(5)));
        collect_garbage(&mut client);
        client.store.evict();
        client.run(command);
        assert_eq!(client.restarts, 1);
        collect_garbage(&mut client);
        assert_eq!(pages(&client), Vec::<Bytes>::new(), "{command}");
    }
}

#[test]
fn script_cannot_catch_a_miss() {
    let mut client = Client::default();
    client.run("SET k 5");
    client.store.evict();
    let script = "redis.call('INCR', 'runs'); return {pcall(redis.pcall, 'GET', 'k')}";
    assert_eq!(client.eval(script), "[1 5]");
    assert_eq!(client.restarts, 1);
    assert_eq!(client.run("GET runs"), "1");
}
