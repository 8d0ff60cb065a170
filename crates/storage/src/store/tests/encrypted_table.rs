//! Encryption at rest with an on-disk index.

use std::sync::Arc;

use super::crashes::every_call;
use super::encryption::{becomes_encrypted, holds, keys_change};
use super::redb::Redb;
use super::rig::{encrypted, get, materialised, open, put, rest, roomy, seeds, sync};
use crate::{Disk as _, Options, SimDisk, Store, Survival};

const KEYS: u64 = 3000;

fn with_pages() -> Options {
    roomy(Options { engine: materialised().engine, ..encrypted() })
}

fn with_redb() -> Options {
    Options { engine: Some(Arc::new(Redb { cache_bytes: 64 << 10 })), ..with_pages() }
}

/// Overwrites all keys until the table has them and the log alone no longer suffices.
fn fill(store: &mut Store, disk: &SimDisk) {
    for round in 0.. {
        for n in 0..KEYS {
            put(store, format!("secret key {n}").as_bytes(), round + 1, Some(b"value")).unwrap();
            if n % 50 == 0 {
                sync(store);
            }
            if n % 500 == 0 {
                rest(store);
            }
        }
        sync(store);
        rest(store);
        if disk.open("0000000001.log").is_err() {
            return;
        }
    }
}

#[track_caller]
fn assert_whole(disk: &SimDisk, options: &Options, start: u64) -> Store {
    let (mut store, recovery) = open(disk, options, start);
    assert_eq!((recovery.corruption, store.stats().keys), (None, KEYS));
    assert!((0..KEYS).all(|n| get(&mut store, format!("secret key {n}").as_bytes()).is_some()));
    store.check_reads().unwrap();
    store
}

fn finish_rotation(store: &mut Store) {
    let is_over = (0..100).any(|_| {
        rest(store);
        store.key_status().is_some_and(|status| !status.pending && !status.has_former)
    });
    assert!(is_over, "{:?}", store.key_status());
}

#[test]
fn plaintext_table_is_converted_and_its_key_rotated() {
    let disk = SimDisk::new();
    fill(&mut open(&disk, &Options { master_keys: Vec::new(), ..with_redb() }, 1).0, &disk);
    let mut store = assert_whole(&disk, &with_redb(), 2);
    finish_rotation(&mut store);
    assert_eq!(holds(&disk, b"secret key"), None);
    assert!(store.rotate_key());
    finish_rotation(&mut store);
    disk.power_cycle(Survival::Nothing);
    drop(store);
    // Each copy opens by itself, with the one key that is left.
    for lost in ["engine.journal.aes1", "engine.redb.aes1"] {
        let image = disk.snapshot();
        image.remove(lost).unwrap();
        assert_whole(&image, &with_redb(), 3);
    }
}

#[test]
fn conversion_survives_a_power_cut_at_every_call() {
    let plain = SimDisk::new();
    fill(&mut open(&plain, &Options { master_keys: Vec::new(), ..with_redb() }, 1).0, &plain);
    for call in 1.. {
        let disk = plain.snapshot();
        disk.cut_power_at(disk.calls() + call);
        if Store::open(Arc::new(disk.clone()), with_redb(), super::rig::seed(2)).is_ok() {
            return assert!(call > 10, "{call}");
        }
        disk.power_cycle(Survival::Random(call));
        assert_whole(&disk, &with_redb(), 3);
    }
}

#[test]
fn damaged_table_is_restored_from_its_journal() {
    let disk = SimDisk::new();
    fill(&mut open(&disk, &with_redb(), 1).0, &disk);
    assert_eq!(holds(&disk, b"secret key"), None);
    for name in ["engine.redb.aes1", "engine.journal.aes1"] {
        let image = disk.snapshot();
        let last = image.contents(name).unwrap().len() as u64 - 1;
        assert!(image.flip(name, 7, 1) && image.flip(name, last, 1));
        assert_whole(&image, &with_redb(), 2);
    }
}

#[test]
fn rotation_and_conversion_complete_despite_crashes() {
    for (options, few) in [(with_pages(), 8), (with_redb(), 4)] {
        for number in seeds(few) {
            let checked =
                keys_change(&options, number).and_then(|()| becomes_encrypted(&options, number));
            checked.unwrap_or_else(|text| panic!("seed {number}: {text}"));
        }
    }
}

#[test]
fn power_may_go_at_every_call() {
    every_call(&with_pages(), 1, 250).unwrap();
}

#[test]
fn conversion_without_room_changes_nothing() {
    let disk = SimDisk::new();
    let plain = Options { master_keys: Vec::new(), ..with_redb() };
    fill(&mut open(&disk, &plain, 1).0, &disk);
    let used: usize =
        disk.list().unwrap().iter().map(|name| disk.contents(name).unwrap().len()).sum();
    disk.set_capacity(Some(used as u64 + (64 << 10)));
    let refusal =
        Store::open(Arc::new(disk.clone()), with_redb(), super::rig::seed(2)).err().unwrap();
    assert!(format!("{refusal:?}").contains("nothing was changed"), "{refusal:?}");
    disk.set_capacity(None);
    assert_whole(&disk, &plain, 3);
}
