//! Deferred misses: values that are only on disk are read by jobs, and never taken for anything else.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_core::{
    ColdRead, Cursor, KeyspaceId, LookupError, Mono, Record, ScanLimit, Slot, Store as _, Want,
};

use super::batches::stage_and_apply;
use super::rig::{KEYSPACE, all, get, no_parity, open, put, record, rest, small, sync};
use crate::engine::pages::{Pages, Watch};
use crate::{Options, SimDisk, Store};

const VALUE: &[u8] = &[7; 6000];

/// A store with the keys 0 to 19, none of them cached.
fn cold_store(options: &Options) -> (SimDisk, Store) {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, options, 1);
    for key in 0..20 {
        put(&mut store, &[key], 1, Some(VALUE)).unwrap();
        sync(&mut store);
    }
    disk.limit_page_cache(Some(1000));
    (disk, store)
}

fn run_jobs(store: &mut Store) -> Vec<ColdRead> {
    let jobs: Vec<_> = std::iter::from_fn(|| store.next_read()).collect();
    jobs.into_iter().rev().filter_map(|job| store.read_done(job.run())).collect()
}

fn miss(store: &mut Store, key: &[u8]) -> ColdRead {
    store.defer_misses();
    assert_eq!(store.cached_value(KEYSPACE, Slot::of(key), key), Err(LookupError::Cold));
    assert!(store.has_missed());
    store.read_misses().unwrap()
}

#[test]
fn missed_value_is_in_memory_after_its_job() {
    for options in all() {
        let (disk, mut store) = cold_store(&options);
        for key in 0..20 {
            disk.limit_page_cache(Some(1000));
            let read = miss(&mut store, &[key]);
            assert_eq!(run_jobs(&mut store), [read]);
            for period in 1..=2 {
                store.cold.misses.age(Mono((2 * u64::from(key) + period) * 1_000_000));
            }
            store.defer_misses();
            assert_eq!(get(&mut store, &[key]).unwrap().1, VALUE);
            assert_eq!(store.read_misses(), None);
        }
        assert_eq!(store.take_corrupt(), []);
    }
}

#[test]
fn page_collects_its_misses_in_one_read() {
    for options in all() {
        let (_, mut store) = cold_store(&options);
        let page = |store: &mut Store| {
            store.defer_misses();
            let from = Cursor::start_of(Slot::default());
            let limit = ScanLimit { items: 100, bytes: 1 << 20 };
            let page = store.page(KEYSPACE, &from, *Slot::ALL.end(), b"", limit, Want::Value);
            let whole =
                page.items.iter().filter(|(record, _)| record.value.as_deref() == Some(VALUE));
            (whole.count(), store.read_misses())
        };
        let (whole, read) = page(&mut store);
        assert_eq!(whole, 0);
        assert_eq!(run_jobs(&mut store), [read.unwrap()]);
        assert_eq!(page(&mut store), (20, None));
        assert_eq!(store.take_corrupt(), []);
    }
}

#[test]
fn value_is_served_although_nothing_stays_cached() {
    let (disk, mut store) = cold_store(&small());
    disk.limit_page_cache(Some(0));
    miss(&mut store, &[0]);
    run_jobs(&mut store);
    store.defer_misses();
    assert_eq!(get(&mut store, &[0]).unwrap().1, VALUE);
    assert_eq!(store.read_misses(), None);
    for second in 1..=2 {
        drop(store.maintain(Mono(second * 1_000_000)));
    }
    miss(&mut store, &[0]);
}

#[test]
fn reads_take_turns_and_can_be_cancelled() {
    let (_, mut store) = cold_store(&small());
    store.defer_misses();
    for key in (0..16).step_by(2) {
        assert!(store.cached_value(KEYSPACE, Slot::of(&[key]), &[key]).is_err());
    }
    let long = store.read_misses().unwrap();
    let short = miss(&mut store, &[19]);
    let jobs = [store.next_read().unwrap(), store.next_read().unwrap()];
    assert_eq!(jobs.map(|job| store.read_done(job.run())), [None, Some(short)]);
    store.cancel_read(long);
    assert!(store.next_read().is_none());
}

#[test]
fn job_outlives_its_segment() {
    let (disk, mut store) = cold_store(&small());
    let segment = store.index.get(KEYSPACE, Slot::of(&[0]), &[0]).unwrap().address().segment;
    let read = miss(&mut store, &[0]);
    for version in 2..10 {
        for key in 1..20 {
            put(&mut store, &[key], version, Some(VALUE)).unwrap();
            sync(&mut store);
        }
        rest(&mut store);
    }
    assert_eq!(disk.contents(&crate::log::segment::name(segment)), None);
    assert_eq!(run_jobs(&mut store), [read]);
    assert_eq!(get(&mut store, &[0]).unwrap().1, VALUE);
}

#[test]
fn cold_corrupt_value_is_reported_after_its_job() {
    let (disk, mut store) = cold_store(&small());
    let address = store.index.get(KEYSPACE, Slot::of(&[0]), &[0]).unwrap().address();
    let name = crate::log::segment::name(address.segment);
    disk.overwrite(&name, address.offset as usize + 100, &[0xff; 5800]);
    miss(&mut store, &[0]);
    run_jobs(&mut store);
    store.defer_misses();
    let found = store.cached_value(KEYSPACE, Slot::of(&[0]), &[0]);
    assert!(matches!(found, Err(LookupError::Corrupt(_))), "{found:?}");
    assert_eq!(store.read_misses(), None);
}

fn key(number: u32) -> Vec<u8> {
    format!("{}:{number}", ["even", "odd"][number as usize % 2]).into_bytes()
}

/// A store with 400 keys that are only in its table, and the count of the rows that are read.
fn cold_table() -> (Store, impl Fn() -> u64) {
    let watch = Arc::new(Watch::default());
    let options =
        Options { engine: Some(Arc::new(Pages(Arc::clone(&watch)))), ..no_parity(small()) };
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    for number in 0..400 {
        put(&mut store, &key(number), 1, Some(&VALUE[..500])).unwrap();
        sync(&mut store);
    }
    // Writes of another keyspace, until a transaction has covered all keys.
    let is_in_table = |store: &Store, key: &[u8]| {
        store.index.table().unwrap().needs_engine((KEYSPACE, Slot::of(key)), key)
    };
    for number in 0..100 {
        if !(0..400).all(|number| is_in_table(&store, &key(number))) {
            let filler = record(&key(number), 1, Some(VALUE));
            store.put(Record { keyspace: KeyspaceId(9), ..filler }).unwrap();
            rest(&mut store);
        }
    }
    disk.limit_page_cache(Some(1000));
    watch.read.store(0, Ordering::Relaxed);
    (store, move || watch.read.load(Ordering::Relaxed))
}

#[test]
fn cold_lookup_waits_once_for_leaf_and_value() {
    let (mut store, rows_read) = cold_table();
    let hint = |store: &Store| store.value_len_hint(KEYSPACE, Slot::of(&key(7)), &key(7));
    assert_eq!(hint(&store), 4096);
    let read = miss(&mut store, &key(7));
    assert_eq!(rows_read(), 0);
    assert_eq!(run_jobs(&mut store), []);
    assert_eq!(rows_read(), 1);
    assert!(store.is_reading(read));
    assert_eq!(run_jobs(&mut store), [read]);
    assert!(!store.is_reading(read));
    store.defer_misses();
    assert_eq!(get(&mut store, &key(7)).unwrap().1, VALUE[..500]);
    assert_eq!(store.read_misses(), None);
    assert_eq!(hint(&store), 500);
}

#[test]
fn only_keys_in_the_table_are_cold() {
    let (mut store, _) = cold_table();
    put(&mut store, &key(1), 2, Some(b"changed")).unwrap();
    let locate =
        |store: &mut Store, key: &[u8]| store.locate(KEYSPACE, Slot::of(key), key, Want::Header);
    assert!(locate(&mut store, &key(2)), "misses are not deferred");
    store.defer_misses();
    assert!(locate(&mut store, &key(1)) && !store.has_missed());
    assert!(!locate(&mut store, &key(2)) && store.has_missed());
    let read = store.read_misses().unwrap();
    assert_eq!(run_jobs(&mut store), [read]);
}

#[test]
fn cold_scan_prefetches_its_leaves_and_values() {
    for (prefix, items, expected) in [(&b""[..], 30, 30), (b"odd", 1000, 200), (b"none", 10, 0)] {
        let (mut store, rows_read) = cold_table();
        let page = |store: &mut Store| {
            store.defer_misses();
            let from = Cursor::start_of(Slot::default());
            let limit = ScanLimit { items, bytes: 1 << 20 };
            let page = store.page(KEYSPACE, &from, *Slot::ALL.end(), prefix, limit, Want::Value);
            (page.items.len(), store.read_misses())
        };
        let (_, read) = page(&mut store);
        assert_eq!(rows_read(), 0);
        let done = [run_jobs(&mut store), run_jobs(&mut store)].concat();
        assert_eq!(done, [read.unwrap()]);
        assert!((1..=if items == 30 { 3 } else { 40 }).contains(&rows_read()), "{}", rows_read());
        assert_eq!(page(&mut store), (expected, None));
    }
}

#[test]
fn staged_batch_prefetches_its_leaves() {
    let (mut store, rows_read) = cold_table();
    let [stage, _] = stage_and_apply(&[3, 4].map(|number| record(&key(number), 2, Some(b"new"))));
    store.commit(&[stage]).unwrap();
    assert_eq!(rows_read(), 0);
    run_jobs(&mut store);
    assert_eq!(rows_read(), 2);
}

#[test]
fn scrub_hashes_few_slots_after_their_prefetch() {
    let (mut store, rows_read) = cold_table();
    store.seed_digests(kvorum_core::digest::Seed(11));
    rest(&mut store);
    let last_round = store.maintenance.scrub.done_at();
    let mut now = store.maintenance.now() + std::time::Duration::from_secs(3600);
    let mut in_turns = 0;
    let mut prefetched = 0;
    while store.maintenance.scrub.done_at() == last_round {
        now = now + std::time::Duration::from_millis(100);
        let before = rows_read();
        let work = store.maintain(now);
        let in_turn = rows_read() - before;
        assert!(in_turn <= 32 && in_turn <= 2 * prefetched, "{in_turn} rows after {prefetched}");
        in_turns += in_turn;
        let before = rows_read();
        work.into_iter().for_each(|work| store.work_done(work.run()));
        prefetched = rows_read() - before;
    }
    assert!(in_turns >= 400, "{in_turns} rows");
}
