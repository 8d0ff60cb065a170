//! A sorted set whose map has stale entries answers as if they were gone, and prunes them.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::{Frame, KeyspaceId, RequestMemory, Slot, Store};

use super::{assert_no_leak, fill, pages};
use crate::PageSizes;
use crate::testing::{Client, text};

/// The members `m0` to `m999` with their numbers as scores, of which `m100` to `m599` are stale.
fn trimmed() -> Client {
    let mut client = Client::paging(PageSizes { inline_map_cell: 12, ..PageSizes::TINY });
    fill(&mut client, "ZADD z", 1000, |n| format!("{n} m{n}"));
    client.check(&[("ZREMRANGEBYSCORE z 100 599", "500")]);
    assert_eq!(metadata(&mut client)[0], 3);
    client
}

fn metadata(client: &mut Client) -> Bytes {
    client.store.value(KeyspaceId::DEFAULT, Slot::of(b"z"), b"z").unwrap().unwrap().1
}

fn survivors() -> BTreeSet<String> {
    (0..100).chain(600..1000).map(|n| format!("m{n}")).collect()
}

fn items(frame: Frame) -> Vec<String> {
    let Frame::Array(items) = frame else { panic!("{frame:?}") };
    items.iter().map(text).collect()
}

#[test]
fn range_beyond_write_limit_is_removed() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.runtime.memory = RequestMemory::new(16 << 20);
    fill(&mut client, "ZADD z", 300_000, |n| format!("{n} {n:0100}"));
    client.gathers = true;
    client.store.reads = 0;
    client.check(&[("ZREMRANGEBYSCORE z 0 149999", "150000")]);
    let reads = client.store.reads;
    let written = client.apply();
    assert!(reads <= 100 && written <= 30 << 10, "{reads} reads, {written} bytes");
    client.check(&[("ZCARD z", "150000"), (&format!("ZSCORE z {:0100}", 7), "nil")]);
}

#[test]
fn long_survivors_are_not_rewritten() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.runtime.memory = RequestMemory::new(16 << 20);
    fill(&mut client, "ZADD z", 50_000, |n| format!("{n} m{n}"));
    for n in 0..100 {
        client.run(&format!("ZADD z inf {n}{}", "m".repeat(100_000)));
    }
    client.check(&[("ZREMRANGEBYRANK z 0 49999", "50000"), ("ZCARD z", "100")]);
}

#[test]
fn long_members_beyond_read_limit_are_removed() {
    let mut client = Client::paging(PageSizes::DEFAULT);
    client.runtime.memory = RequestMemory::new(16 << 20);
    fill(&mut client, "ZADD z", 50_000, |n| format!("0 m{n}"));
    // Together they exceed the read limit of 64 MiB.
    for n in 1..=300 {
        client.run(&format!("ZADD z {n} {n}{}", "m".repeat(250_000)));
    }
    client.check(&[("ZREMRANGEBYRANK z 50000 -1", "300"), ("ZCARD z", "50000")]);
}

#[test]
fn stale_member_is_absent_until_added_again() {
    let mut client = trimmed();
    client.check(&[
        ("ZMSCORE z m99 m100 m599 m600", "[99 nil nil 600]"),
        ("ZRANK z m300", "nil"),
        ("ZREM z m300", "0"),
        ("ZADD z XX 1 m300", "0"),
        ("ZADD z NX 300 m300", "1"),
        ("ZINCRBY z 2 m301", "2"),
        ("ZMSCORE z m300 m301", "[300 2]"),
        ("SADD s m99 m100", "2"),
        ("ZINTER 2 z s", "[m99]"),
        ("ZDIFF 2 s z", "[m100]"),
        ("ZUNIONSTORE all 1 z", "502"),
        ("ZINTERCARD 2 z z", "502"),
        ("ZREMRANGEBYSCORE z 900 999", "100"),
        ("ZMSCORE z m100 m300 m899 m900", "[nil 300 899 nil]"),
    ]);
}

#[test]
fn scan_and_sample_skip_stale_members() {
    let mut client = trimmed();
    let mut scanned = BTreeSet::new();
    let mut cursor = "0".to_owned();
    loop {
        let Frame::Array(mut reply) = client.call(["ZSCAN", "z", &cursor]) else { panic!() };
        scanned.extend(items(reply.remove(1)).into_iter().step_by(2));
        cursor = text(&reply[0]);
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(scanned, survivors());
    for (count, len, least_distinct) in [(499, 499, 499), (900, 500, 500), (-900, 900, 300)] {
        let picked = items(client.call(["ZRANDMEMBER", "z", &count.to_string()]));
        assert_eq!(picked.len(), len);
        let distinct: BTreeSet<_> = picked.into_iter().collect();
        assert!(distinct.len() >= least_distinct && distinct.is_subset(&survivors()), "{count}");
    }
}

#[test]
fn writes_prune_stale_entries() {
    let mut client = trimmed();
    assert_no_leak(&mut client, "z");
    for _ in 0..1000 {
        client.run("ZINCRBY z 1 m999");
    }
    assert_eq!(metadata(&mut client)[0], 2);
    assert_no_leak(&mut client, "z");
    client.check(&[("ZCARD z", "500"), ("ZSCORE z m100", "nil")]);
}

#[test]
fn sliding_window_stays_bounded() {
    let mut client = Client::paging(PageSizes::TINY);
    let mut sizes = Vec::new();
    for round in 0..20 {
        let first = round * 1000;
        fill(&mut client, "ZADD z", 1000, |n| format!("{0} m{0:05}", first + n));
        client.run("ZREMRANGEBYRANK z 0 -1001");
        assert_no_leak(&mut client, "z");
        sizes.push(pages(&client).len());
    }
    assert!(sizes[19] <= 3 * sizes[0], "{sizes:?}");
}

#[test]
fn metadata_of_format_3_matches_fixture() {
    let metadata = metadata(&mut trimmed());
    assert_eq!(format!("{}\n", metadata.escape_ascii()), include_str!("format-3.txt"));
}
