//! The value cache never changes an answer, and never hides corruption from scrub.

use std::io::ErrorKind;

use kvorum_core::{KeyspaceId, Record, Slot, Store as _, Want};

use super::crashes::eventful_run;
use super::rig::{KEYSPACE, all, any, get, no_parity, open, put, record, rest, seeds, small, sync};
use crate::{Options, SimDisk};

fn cached(options: Options) -> Options {
    Options { value_cache_bytes: 64 << 10, ..options }
}

#[test]
fn repeat_read_skips_disk_and_overwrite_invalidates() {
    for options in all().map(cached) {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options, 1);
        for (version, value) in [(1, b"first"), (2, b"other")] {
            put(&mut store, b"key", version, Some(value)).unwrap();
            sync(&mut store);
            assert_eq!(get(&mut store, b"key").unwrap().1, value[..]);
            disk.fail_reads(Some(ErrorKind::Other));
            store.prefetch(KEYSPACE, &[Some((Slot::of(b"key"), b"key")); _], Want::Value);
            assert_eq!(get(&mut store, b"key").unwrap().1, value[..]);
            disk.fail_reads(None);
        }
        assert!((1..=64 << 10).contains(&store.stats().cache_bytes));
        put(&mut store, b"key", 3, None).unwrap();
        assert!(
            get(&mut store, b"key")
                .is_some_and(|(it, value)| it.header.tombstone && value.is_empty())
        );
    }
}

#[test]
fn scrub_finds_corruption_despite_cached_value() {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &cached(no_parity(small())), 1);
    put(&mut store, b"key", 1, Some(&[7; 200])).unwrap();
    sync(&mut store);
    get(&mut store, b"key").unwrap();
    let address = store.index.get(KEYSPACE, Slot::of(b"key"), b"key").unwrap().address();
    assert!(
        disk.invert(&crate::log::segment::name(address.segment), u64::from(address.offset) + 100)
    );
    rest(&mut store);
    assert_eq!(store.take_corrupt(), [(KEYSPACE, Slot::of(b"key"))]);
    assert!(store.cached_value(KEYSPACE, Slot::of(b"key"), b"key").is_err());
}

#[test]
fn plain_read_bypasses_cache() {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &cached(small()), 1);
    put(&mut store, b"key", 1, Some(b"value")).unwrap();
    sync(&mut store);
    store.value(KEYSPACE, Slot::of(b"key"), b"key").unwrap();
    assert_eq!(store.stats().cache_bytes, 0);
    get(&mut store, b"key").unwrap();
    disk.fail_reads(Some(ErrorKind::Other));
    assert!(store.value(KEYSPACE, Slot::of(b"key"), b"key").is_err());
}

#[test]
fn crashes_and_compaction_leave_no_stale_value() {
    for number in seeds(18) {
        let outcome = eventful_run(&cached(any(number)), number, 600);
        assert_eq!(outcome.err(), None, "seed {number}");
    }
}

#[test]
fn longest_client_value_is_tracked_across_restart() {
    for checkpoints in [false, true] {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &small(), 1);
        put(&mut store, b"long", 1, Some(&[0; 300])).unwrap();
        put(&mut store, b"short", 1, Some(&[0; 3])).unwrap();
        store
            .put(Record { keyspace: KeyspaceId::LOCAL, ..record(b"own", 1, Some(&[0; 900])) })
            .unwrap();
        assert_eq!(store.longest_value(), 300);
        if checkpoints {
            store.maintenance.checkpoints.want();
        }
        rest(&mut store);
        drop(store);
        assert_eq!(open(&disk, &small(), 2).0.longest_value(), 300);
    }
}

#[test]
fn bulk_copy_misses_without_filling_the_cache() {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &cached(small()), 1);
    put(&mut store, b"key", 1, Some(b"value")).unwrap();
    sync(&mut store);
    drop(store);
    let (mut store, _) = open(&disk, &cached(small()), 2);
    let copy = |store: &mut crate::Store| store.copied_value(KEYSPACE, Slot::of(b"key"), b"key");
    disk.limit_page_cache(Some(0));
    store.defer_misses();
    assert!(copy(&mut store).is_err() && store.read_misses().is_some());
    assert_eq!(copy(&mut store).unwrap().unwrap().1, b"value"[..]);
    disk.fail_reads(Some(ErrorKind::Other));
    assert!(store.cached_value(KEYSPACE, Slot::of(b"key"), b"key").is_err());
}
