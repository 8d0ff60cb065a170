//! Scans whose calls reach different nodes.

use std::collections::BTreeSet;

use super::{World, talk};

/// Fills one slot with `count` keys, and other slots with a few.
fn fill(world: &World, count: usize) -> BTreeSet<String> {
    let keys = (0..count).map(|n| format!("k{{cart}}{n}")).chain((0..40).map(|n| format!("k{n}")));
    let keys: BTreeSet<String> = keys.collect();
    let sets: String = keys.iter().map(|key| format!("SET {key} x\r\n")).collect();
    talk(world, sets.as_bytes());
    keys
}

/// Scans with every call on a node that has never seen a cursor.
fn scan(world: &World, mut visit: impl FnMut(&[String])) -> Vec<String> {
    let mut cursor = "0".to_owned();
    let mut found = Vec::new();
    for _ in 0..60 {
        let reply = talk(world, format!("SCAN {cursor} MATCH k*\r\n").as_bytes());
        let mut lines = reply.split("\\r\\n").map(str::to_owned);
        cursor = lines.nth(2).unwrap();
        let page: Vec<String> = lines.filter(|line| line.starts_with('k')).collect();
        visit(&page);
        found.extend(page);
        if cursor == "0" {
            return found;
        }
    }
    panic!("the scan does not end");
}

#[test]
fn any_node_resumes_without_duplicate_keys() {
    for count in [9, 10, 11, 30, 3000] {
        let world = World::new();
        let keys = fill(&world, count);
        let mut found = scan(&world, |_| {});
        found.sort();
        assert_eq!(found, Vec::from_iter(keys));
    }
}

#[test]
fn deleting_cursor_key_skips_no_keys() {
    let world = World::new();
    let keys = fill(&world, 3000);
    let found = scan(&world, |page| {
        if let Some(last) = page.last() {
            talk(&world, format!("DEL {last}\r\n").as_bytes());
        }
    });
    assert_eq!(BTreeSet::from_iter(found), keys);
}
