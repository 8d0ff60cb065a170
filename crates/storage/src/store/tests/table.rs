//! Tests specific to the on-disk index. The other store tests run against it too.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_core::{Change, Cursor, Lsn, Mono, Refused, ScanLimit, Slot, Store as _, Want};

use super::corruption::damaged_byte_of;
use super::crashes::{eventful_run, every_call};
use super::redb::Redb;
use super::rig::{
    KEYSPACE, get, header, materialised, no_parity, open, put, rest, seed, seeds, small, sync,
};
use super::world::Tolerated;
use crate::engine::pages::{Pages, Watch};
use crate::store::work::Task;
use crate::{Disk as _, Mutation, OpenEngine, OpenError, Options, SimDisk, Store, Survival};

/// A turn, and a piece of background work.
fn turn(store: &mut Store, now: &mut u64) {
    *now += 20_000;
    let work = store.maintain(Mono(*now));
    sync(store);
    if let Some(work) = work {
        let done = work.run();
        store.work_done(done);
    }
    store.check_reads().unwrap();
}

/// Turns until what was put is in the table.
fn write_all(store: &mut Store, now: &mut u64) {
    let last = store.newest();
    store.maintenance.checkpoints.want();
    while store.stats().checkpoint < last {
        turn(store, now);
    }
}

/// The keys of a slot.
fn keys(store: &mut Store, slot: Slot) -> Vec<Vec<u8>> {
    let limit = ScanLimit { items: usize::MAX, bytes: usize::MAX };
    let page = store.page(KEYSPACE, &Cursor::start_of(slot), slot, b"", limit, Want::Header);
    page.items.into_iter().map(|(record, _)| record.key.to_vec()).collect()
}

#[test]
fn stores_more_keys_than_memory_holds() {
    let limit = 256 << 10;
    let options = Options { index_limit_bytes: limit, segment_bytes: 256 << 10, ..materialised() };
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    let mut now = 0;
    let mut most = 0;
    let key = |n: u64| format!("{{{}}}{n}", n % 7);
    for n in 0..20_000_u64 {
        put(&mut store, key(n).as_bytes(), n + 1, Some(b"value")).unwrap();
        most = most.max(store.stats().index_bytes);
        if n % 40 == 0 {
            turn(&mut store, &mut now);
        }
    }
    assert!(most < limit, "{most} bytes");
    assert!(store.stats().keys * 100 > limit * 4, "they would not fit");
    sync(&mut store);
    drop(store);
    let (mut store, recovery) = open(&disk, &options, 2);
    assert_eq!((recovery.corruption, store.stats().keys), (None, 20_000));
    assert!(store.stats().index_bytes < limit);
    for n in (0..20_000).step_by(97) {
        assert_eq!(get(&mut store, key(n).as_bytes()).unwrap().0.header.version.hlc.0, n + 1);
        assert!(header(&store, format!("{{{}}}{n}x", n % 7).as_bytes()).is_none());
    }
    let slots = (0..7).map(|n| Slot::of(format!("{{{n}}}").as_bytes()));
    assert_eq!(slots.map(|slot| keys(&mut store, slot).len()).sum::<usize>(), 20_000);
    store.check_reads().unwrap();
}

#[test]
fn new_keys_are_refused_until_engine_catches_up() {
    let options = Options { index_limit_bytes: 64 << 10, ..materialised() };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    let mut now = 0;
    let mut taken = 0;
    let key = |n: u64| format!("{{a}}{n}");
    while put(&mut store, key(taken).as_bytes(), 1, Some(b"v")).is_ok() {
        taken += 1;
        if taken % 40 == 0 {
            sync(&mut store);
        }
    }
    assert!((200..1000).contains(&taken), "{taken}");
    assert_eq!(put(&mut store, b"{a}new", 1, Some(b"v")), Err(Refused::IndexFull));
    assert!(put(&mut store, key(0).as_bytes(), 2, Some(b"v")).is_ok(), "it takes no more memory");
    write_all(&mut store, &mut now);
    assert!(put(&mut store, b"{a}new", 1, Some(b"v")).is_ok());
    assert_eq!(store.stats().keys, taken + 1);
}

#[test]
fn slow_transaction_applies_backpressure_unless_it_fails() {
    let watch = Arc::<Watch>::default();
    let engine: Option<Arc<dyn OpenEngine>> = Some(Arc::new(Pages(Arc::clone(&watch))));
    let options = Options { index_limit_bytes: 64 << 10, engine, ..no_parity(small()) };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    let mut now = 0;
    let mut taken = 0;
    for fails in [false, true, false] {
        let transaction = loop {
            now += 2_000_000;
            match store.maintain(Mono(now)) {
                Some(work) if matches!(work.task, Task::Transaction(_)) => break work,
                Some(work) => store.work_done(work.run()),
                None => {
                    taken += 1;
                    put(&mut store, format!("{{a}}{taken}").as_bytes(), 1, Some(b"v")).unwrap();
                }
            }
            sync(&mut store);
        };
        while store.crowded_until().is_none() {
            taken += 1;
            put(&mut store, format!("{{a}}{taken}").as_bytes(), 1, Some(b"v")).unwrap();
            sync(&mut store);
        }
        let left = options.index_limit_bytes - store.stats().index_bytes;
        assert!(left > options.index_limit_bytes / 5, "{left} bytes are left");
        let until = store.crowded_until();
        for _ in 0..10 {
            taken += 1;
            put(&mut store, format!("{{a}}{taken}").as_bytes(), 1, Some(b"v")).unwrap();
        }
        assert!(store.crowded_until() > until, "the more is used, the longer");
        watch.broken.store(fails, Ordering::Relaxed);
        store.work_done(transaction.run());
        watch.broken.store(false, Ordering::Relaxed);
        assert_eq!(store.crowded_until(), None);
    }
}

#[test]
fn incremental_rebuild_restarts_after_power_cut() {
    // Nothing was ever written into the table, and the log holds more than memory does.
    let options = Options { checkpoint_min_bytes: 1 << 30, ..materialised() };
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    for n in 0..2000_u64 {
        put(&mut store, format!("{{a}}{n}").as_bytes(), n + 1, Some(b"v")).unwrap();
        if n % 40 == 0 {
            sync(&mut store);
        }
    }
    sync(&mut store);
    drop(store);
    let options = Options { index_limit_bytes: 64 << 10, ..materialised() };
    let is_whole = |disk: &SimDisk, number: u64| {
        let (store, recovery) = open(disk, &options, number);
        assert_eq!((recovery.corruption, store.stats().keys), (None, 2000));
        assert!(store.stats().index_bytes <= options.index_limit_bytes / 2);
        store
    };
    for call in 1.. {
        let disk = disk.snapshot();
        disk.cut_power_at(disk.calls() + call);
        if Store::open(Arc::new(disk.clone()), options.clone(), seed(2)).is_ok() {
            assert!(call > 30, "it was written at once");
            break;
        }
        disk.power_cycle(Survival::Random(call));
        is_whole(&disk, 3);
    }
    // The process ends before the table is finished, and then behind that.
    drop(is_whole(&disk, 4));
    let mut store = is_whole(&disk, 5);
    let mut now = 0;
    while store.stats().checkpoint == Lsn(0) {
        turn(&mut store, &mut now);
    }
    drop(store);
    let mut store = is_whole(&disk, 6);
    for n in 0..2000 {
        let found = get(&mut store, format!("{{a}}{n}").as_bytes()).unwrap();
        assert_eq!(found.0.header.version.hlc.0, n + 1);
    }
}

#[test]
fn large_range_removal_runs_in_batches() {
    let (mut store, _) = open(&SimDisk::new(), &materialised(), 1);
    for (tag, count) in [("a", 6000), ("b", 3000), ("c", 3000)] {
        for n in 0..count {
            put(&mut store, format!("{{{tag}}}{n}").as_bytes(), 1, Some(b"v")).unwrap();
            if n % 50 == 0 {
                sync(&mut store);
            }
        }
    }
    sync(&mut store);
    put(&mut store, b"{a}other", 1, Some(b"v")).unwrap();
    write_all(&mut store, &mut 0);
    let removal = |tag: &str| Change::Remove {
        keyspace: KEYSPACE,
        slot: Slot::of(format!("{{{tag}}}").as_bytes()),
        from: format!("{{{tag}}}0").into(),
        to: format!("{{{tag}}}a").into(),
    };
    let removals = ["a", "b", "c"].map(removal);
    let mut left = vec![store.stats().keys];
    while store.commit(&removals) == Err(Refused::FrameFull) {
        left.push(store.stats().keys);
        sync(&mut store);
    }
    assert_eq!(left, [12_001, 12_001 - 4096, 12_001 - 2 * 4096]);
    assert_eq!(
        (store.stats().keys, keys(&mut store, Slot::of(b"{a}"))),
        (1, vec!["{a}other".into()])
    );
}

#[test]
fn large_range_removal_waits_for_slow_engine() {
    let options = Options { index_limit_bytes: 64 << 10, ..materialised() };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    let mut now = 0;
    for n in 0..6000 {
        put(&mut store, format!("{{a}}{n}").as_bytes(), 1, Some(b"v")).unwrap();
        if n % 50 == 0 {
            write_all(&mut store, &mut now);
        }
    }
    store.maintenance.checkpoints.want();
    let transaction = loop {
        sync(&mut store);
        now += 2_000_000;
        match store.maintain(Mono(now)) {
            Some(work) if matches!(work.task, Task::Transaction(_)) => break work,
            Some(work) => store.work_done(work.run()),
            None => {}
        }
    };
    let mut others = 0;
    while store.crowded_until() <= Some(Mono(now)) {
        others += 1;
        put(&mut store, format!("{{b}}{others}").as_bytes(), 1, Some(b"v")).unwrap();
        sync(&mut store);
    }
    let removal = Change::Remove {
        keyspace: KEYSPACE,
        slot: Slot::of(b"{a}"),
        from: "{a}0".into(),
        to: "{a}a".into(),
    };
    assert_eq!(store.commit(std::slice::from_ref(&removal)), Err(Refused::FrameFull));
    assert_eq!(store.stats().keys, 6000 + others);
    store.work_done(transaction.run());
    assert_eq!(store.commit(&[removal]), Err(Refused::FrameFull));
    assert_eq!(store.stats().keys, 6000 + others - 4096);
}

#[test]
fn range_removal_covers_flushed_and_pending_keys() {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &materialised(), 1);
    let slot = Slot::of(b"{a}");
    let mut now = 0;
    let key = |n: u64| format!("{{a}}{n:03}");
    for n in (0..300).step_by(3) {
        put(&mut store, key(n).as_bytes(), 1, Some(b"in the table")).unwrap();
        sync(&mut store);
    }
    write_all(&mut store, &mut now);
    for n in (1..300).step_by(3) {
        put(&mut store, key(n).as_bytes(), 1, Some(b"being written")).unwrap();
        sync(&mut store);
    }
    store.maintenance.checkpoints.want();
    let transaction = loop {
        now += 20_000;
        match store.maintain(Mono(now)) {
            Some(work) if matches!(work.task, Task::Transaction(_)) => break work,
            Some(work) => store.work_done(work.run()),
            None => {}
        }
    };
    for n in (2..300).step_by(3) {
        put(&mut store, key(n).as_bytes(), 1, Some(b"new")).unwrap();
        sync(&mut store);
    }
    assert_eq!(keys(&mut store, slot).len(), 300);
    let from = key(10).into();
    let to = key(290).into();
    store.commit(&[Change::Remove { keyspace: KEYSPACE, slot, from, to }]).unwrap();
    sync(&mut store);
    let left: Vec<_> = (0..10).chain(290..300).map(|n| key(n).into_bytes()).collect();
    assert_eq!(keys(&mut store, slot), left);
    store.work_done(transaction.run());
    assert_eq!(keys(&mut store, slot), left);
    write_all(&mut store, &mut now);
    drop(store);
    let (mut store, _) = open(&disk, &materialised(), 2);
    assert_eq!((keys(&mut store, slot), store.stats().keys), (left, 20));
}

#[test]
fn index_read_error_is_fatal() {
    let watch = Arc::<Watch>::default();
    let broken = &watch.broken;
    let options = Options { engine: Some(Arc::new(Pages(Arc::clone(&watch)))), ..small() };
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    put(&mut store, b"a", 1, Some(b"one")).unwrap();
    write_all(&mut store, &mut 0);
    broken.store(true, Ordering::Relaxed);
    assert!(store.check_reads().is_ok(), "nothing was read yet");
    // It looks absent, so somebody might write an older record over it.
    assert!(header(&store, b"a").is_none());
    put(&mut store, b"a", 0, Some(b"zero")).unwrap();
    let fatal = store.check_reads().unwrap_err();
    assert_eq!(
        fatal.to_string(),
        "cannot read the index of the log: injected; the process must exit"
    );
    assert!(store.seal().is_none() && store.maintain(Mono(1 << 40)).is_none());
    drop(store);
    broken.store(false, Ordering::Relaxed);
    let (mut store, recovery) = open(&disk, &options, 2);
    assert_eq!((recovery.corruption, get(&mut store, b"a").unwrap().1), (None, "one".into()));
}

#[test]
fn startup_reads_few_rows_of_large_table() {
    let watch = Arc::<Watch>::default();
    let options = Options { engine: Some(Arc::new(Pages(Arc::clone(&watch)))), ..small() };
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    for n in 0..5000_u64 {
        put(&mut store, format!("{{a}}{n}").as_bytes(), 1, Some(b"v")).unwrap();
        if n % 50 == 0 {
            sync(&mut store);
        }
    }
    write_all(&mut store, &mut 0);
    for n in 2..5 {
        // One transaction ends where the log does, the others do not.
        put(&mut store, b"{a}7", n, Some(b"w")).unwrap();
        sync(&mut store);
        drop(store);
        let before = watch.read.load(Ordering::Relaxed);
        (store, _) = open(&disk, &options, n);
        let read = watch.read.load(Ordering::Relaxed) - before;
        assert!(read < 12, "{read} rows at start {n}");
        assert_eq!((store.stats().keys, store.stats().index_bytes), (5000, 150));
        if n == 3 {
            write_all(&mut store, &mut (n << 40));
        }
    }
}

#[test]
fn segment_corruption_marks_only_affected_keys() {
    let options = no_parity(Options { scrub_bytes_per_second: u64::MAX, ..materialised() });
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    let mut now = 0;
    for n in 0..40 {
        put(&mut store, &[n], 1, Some(&[n; 4000])).unwrap();
        sync(&mut store);
    }
    write_all(&mut store, &mut now);
    assert!(disk.invert("0000000001.log", 4 * 4096 + 60));
    for _ in 0..500 {
        turn(&mut store, &mut now);
    }
    assert!(!store.segments.contains_key(&1), "it is not emptied");
    let corrupt: Vec<u8> = (0..40).filter(|n| header(&store, &[*n]).unwrap().corrupt).collect();
    let [lost] = corrupt[..] else { panic!("{corrupt:?} are corrupt") };
    assert_eq!(store.take_corrupt(), [(KEYSPACE, Slot::of(&[lost]))]);
    for n in (0..40).filter(|n| *n != lost) {
        assert_eq!(get(&mut store, &[n]).unwrap().1, [n; 4000][..]);
    }
}

#[test]
fn store_refuses_to_open_with_other_engine() {
    for [initialized, other] in [[small(), materialised()], [materialised(), small()]] {
        let disk = Arc::new(SimDisk::new());
        drop(Store::open(disk.clone(), initialized.clone(), seed(1)).unwrap());
        let refused = Store::open(disk.clone(), other.clone(), seed(2)).map(|_| ());
        let Err(OpenError::OtherEngine { found, wanted }) = refused else { panic!("{refused:?}") };
        assert_eq!((found, wanted), (initialized.engine_kind(), other.engine_kind()));
        assert!(Store::open(disk, initialized, seed(3)).is_ok());
    }
}

#[test]
fn checker_detects_early_checkpoint_and_early_free() {
    for rule in [Mutation::CheckpointAheadOfLog, Mutation::FreeAboveCheckpoint] {
        let options = Options { mutation: Some(rule), ..materialised() };
        let is_noticed = |number| {
            eventful_run(&options, number, 800).is_err()
                || (number < 2 && every_call(&options, number, 200).is_err())
        };
        assert!((0..200).any(is_noticed), "nobody misses {rule:?}");
    }
}

fn over_redb() -> Options {
    Options { engine: Some(Arc::new(Redb { cache_bytes: 1 << 20 })), ..small() }
}

#[test]
fn redb_loses_nothing_under_disk_faults() {
    let mut cut_in = BTreeSet::new();
    let mut failed_in = BTreeSet::new();
    for number in seeds(6) {
        match eventful_run(&over_redb(), number, 800) {
            Ok(world) => {
                cut_in.extend(world.cut_in);
                failed_in.extend(world.failed_in);
            }
            Err(violation) => panic!("seed {number}: {violation}"),
        }
    }
    assert!(cut_in.contains("transaction") && failed_in.contains("transaction"));
}

#[test]
fn corrupt_table_or_journal_byte_loses_nothing() {
    for number in seeds(120) {
        let tolerated = match number % 3 {
            0 => damaged_byte_of(&over_redb(), number, |name| name == "engine.redb"),
            _ => damaged_byte_of(&materialised(), number, |name| name.starts_with("engine.")),
        };
        assert_eq!(tolerated, Ok(Tolerated::Nothing), "seed {number}");
    }
}

#[test]
fn restore_from_journal_survives_power_cut() {
    for number in seeds(40) {
        let mut world = eventful_run(&materialised(), number, 500).unwrap();
        world.settle().unwrap();
        world.drop_process();
        world.disk.remove("engine.pages").unwrap();
        world.disk.cut_power_at(world.disk.calls() + 1 + number % 10);
        assert_eq!(world.reopen(), Ok(()), "seed {number}");
    }
}

#[test]
fn lost_table_is_restored_from_torn_journal() {
    let options = Options { checkpoint_min_bytes: 1 << 30, ..materialised() };
    let overwrite = |store: &mut Store, version| {
        for n in 0..40 {
            put(store, &[n], version, Some(&[n; 3000])).unwrap();
            sync(store);
        }
    };
    for call in 1.. {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options, 1);
        let mut now = 0;
        overwrite(&mut store, 1);
        overwrite(&mut store, 2);
        write_all(&mut store, &mut now);
        rest(&mut store);
        assert!(!store.segments.contains_key(&1), "the log alone suffices");
        // The transaction lets the segments of version 3 be freed.
        overwrite(&mut store, 3);
        overwrite(&mut store, 4);
        store.maintenance.checkpoints.want();
        let transaction = loop {
            match store.maintain(Mono(store.maintenance.now().0 + 20_000)) {
                Some(work) if matches!(work.task, Task::Transaction(_)) => break work,
                Some(work) => store.work_done(work.run()),
                None => _ = sync(&mut store),
            }
        };
        disk.cut_power_at(disk.calls() + call);
        drop((transaction.run(), store));
        if !disk.is_off() {
            break;
        }
        disk.power_cycle(Survival::Everything);
        let (mut store, _) = open(&disk, &options, 2);
        for step in 0..6 {
            let copy = disk.snapshot();
            copy.kill();
            copy.remove("engine.pages").unwrap();
            let (restored, recovery) = open(&copy, &options, 3);
            assert_eq!(recovery.corruption, None, "call {call}, step {step}");
            assert_eq!(header(&restored, &[0]).unwrap().header.version.hlc.0, 4);
            turn(&mut store, &mut now);
        }
    }
}
