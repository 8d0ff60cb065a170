//! Conformance tests for every engine, alone and under a store.

mod blocks;

use std::cell::Cell;
use std::fs;
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use kvorum_core::{
    Cursor, Hlc, KeyspaceId, Mono, Record, ScanLimit, Slot, Store as _, ValueType, Version, Want,
    Writer,
};
use kvorum_storage::{
    Batch, Disk, Engine, EngineKind, MasterKey, OpenEngine, Options, RealDisk, Seed, SimDisk,
    Store, Survival,
};

use crate::{Fjall, Redb, Sqlite};

const CACHE: usize = 8 << 20;

fn all(path: &Path) -> [Arc<dyn OpenEngine>; 3] {
    [
        Arc::new(Redb { cache_bytes: CACHE }),
        Arc::new(Fjall { path: path.join("fjall"), cache_bytes: CACHE as u64 }),
        Arc::new(Sqlite { path: path.join("sqlite"), cache_bytes: CACHE }),
    ]
}

fn rows(engine: &dyn Engine, after: &[u8], most: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    engine
        .range(after, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            if rows.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        .unwrap();
    rows
}

fn row(n: u8) -> (Vec<u8>, Vec<u8>) {
    (vec![n], vec![n; 2000])
}

fn put(n: u8, batch: &mut dyn Batch) -> io::Result<()> {
    let (key, value) = row(n);
    batch.put(&key, &value)
}

#[test]
fn transactions_are_atomic_ordered_and_durable() {
    let directory = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&directory.path().join("store")).unwrap());
    for opener in all(directory.path()) {
        let kind = opener.kind();
        let engine = opener.open(&disk, false).unwrap();
        assert!(rows(&*engine, &[], 9).is_empty(), "{kind}");
        engine.write(&mut |batch| (0..100).try_for_each(|n| put(n, batch))).unwrap();
        let failed = engine.write(&mut |batch| {
            batch.remove(&[3])?;
            Err(io::Error::other("no more"))
        });
        assert_eq!(failed.unwrap_err().to_string(), "no more", "{kind}");
        assert_eq!(rows(&*engine, &[1], 3), [row(2), row(3), row(4)], "{kind}");
        engine
            .write(&mut |batch| {
                // Who fills a transaction sees what was there before.
                assert_eq!(rows(&*engine, &[2], 1), [row(3)], "{kind}");
                batch.remove(&[3])?;
                batch.put(&[4], b"new")
            })
            .unwrap();
        let left = [row(2), (vec![4], b"new".to_vec()), row(5)];
        assert_eq!(rows(&*engine, &[1], 3), left, "{kind}");
        assert!(engine.bytes() > 100_000, "{kind}: {}", engine.bytes());
        drop(engine);
        let engine = opener.open(&disk, false).unwrap();
        assert_eq!(rows(&*engine, &[1], 3), left, "{kind}");
        assert_eq!(rows(&*engine, &[], 1000).len(), 99, "{kind}");
        drop(engine);
        assert!(rows(&*opener.open(&disk, true).unwrap(), &[], 9).is_empty(), "{kind}");
    }
}

fn options(engine: &Arc<dyn OpenEngine>) -> Options {
    Options {
        segment_bytes: 256 << 10,
        max_value: 8 << 10,
        checkpoint_min_bytes: 256 << 10,
        index_limit_bytes: 1 << 20,
        engine: Some(Arc::clone(engine)),
        ..Options::default()
    }
}

fn open(disk: &Arc<dyn Disk>, engine: &Arc<dyn OpenEngine>, n: u8) -> Store {
    let (store, recovery) =
        Store::open(Arc::clone(disk), options(engine), Seed { bytes: [n; 32] }).unwrap();
    assert_eq!(recovery.corruption, None);
    store
}

fn record(n: u64, version: u64) -> Record {
    let key = n.to_string();
    Record {
        keyspace: KeyspaceId::DEFAULT,
        slot: Slot::of(key.as_bytes()),
        key: key.into(),
        version: Version { hlc: Hlc(version), writer: Writer(1) },
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value: Some(version.to_string().into()),
    }
}

/// Puts each key in this version, with background work all along.
fn fill(store: &mut Store, keys: u64, version: u64) {
    for n in 0..keys {
        store.put(record(n, version)).unwrap();
        if n % 50 == 0 {
            let work = store.maintain(Mono((version << 40) + (n << 14)));
            if let Some(job) = store.seal() {
                store.complete(job.run()).unwrap();
            }
            if let Some(work) = work {
                store.work_done(work.run());
            }
        }
    }
    if let Some(job) = store.seal() {
        store.complete(job.run()).unwrap();
    }
    store.check_reads().unwrap();
}

fn compare(store: &mut Store, keys: u64, version: u64) {
    let last = Slot::new(kvorum_core::SLOTS - 1).unwrap();
    assert_eq!(store.live(KeyspaceId::DEFAULT, Slot::default(), last), keys);
    let limit = ScanLimit { items: usize::MAX, bytes: usize::MAX };
    let from = Cursor::start_of(Slot::default());
    let page = store.page(KeyspaceId::DEFAULT, &from, last, b"", limit, Want::Value);
    store.check_reads().unwrap();
    assert_eq!(page.items.len() as u64, keys);
    for (found, _) in page.items {
        let n = std::str::from_utf8(&found.key).unwrap().parse().unwrap();
        assert_eq!(found, record(n, version));
    }
}

#[test]
fn a_store_finds_everything_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    for engine in all(directory.path()) {
        let path = directory.path().join(format!("store-{}", engine.kind()));
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&path).unwrap());
        for version in 1..4 {
            let mut store = open(&disk, &engine, version as u8);
            fill(&mut store, 5000, version);
            assert!(store.stats().checkpoint.0 > 0, "{}", engine.kind());
            compare(&mut store, 5000, version);
            drop(store);
            compare(&mut open(&disk, &engine, 100 + version as u8), 5000, version);
        }
    }
}

/// The files under a directory, with up to 64 KiB of each, unless that is all zeros.
fn used_files(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    if path.is_dir() {
        let mut files: Vec<_> =
            fs::read_dir(path).unwrap().flat_map(|it| used_files(&it.unwrap().path())).collect();
        files.sort();
        return files;
    }
    let mut bytes = Vec::new();
    fs::File::open(path).unwrap().take(64 << 10).read_to_end(&mut bytes).unwrap();
    bytes.iter().any(|byte| *byte != 0).then(|| (path.to_owned(), bytes)).into_iter().collect()
}

#[test]
fn bit_flip_in_engine_files_loses_nothing() {
    for trial in 0..30 {
        let directory = tempfile::tempdir().unwrap();
        let engine = &all(directory.path())[trial % 3];
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::open(&directory.path().join("store")).unwrap());
        let mut store = open(&disk, engine, 1);
        let mut version = 0;
        // Until the log alone no longer suffices.
        while disk.open("0000000001.log").is_ok() {
            version += 1;
            fill(&mut store, 500, version);
        }
        drop(store);
        let own = ["store/engine.redb", "fjall", "sqlite"][trial % 3];
        let files = used_files(&directory.path().join(own));
        let (path, bytes) = &files[trial / 3 % files.len()];
        // Every other trial hits the file's header.
        let at = trial * 7919 % bytes.len().min(if trial % 2 == 0 { 101 } else { usize::MAX });
        let file = fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&[bytes[at] ^ (1 << (trial % 7))], at as u64).unwrap();
        let mut store = open(&disk, engine, 2);
        let limit = ScanLimit { items: usize::MAX, bytes: usize::MAX };
        let from = Cursor::start_of(Slot::default());
        let last = Slot::new(kvorum_core::SLOTS - 1).unwrap();
        store.page(KeyspaceId::DEFAULT, &from, last, b"", limit, Want::Header);
        if store.check_reads().is_err() {
            drop(store);
            store = open(&disk, engine, 3);
        }
        assert_eq!(store.corruption(), None);
        compare(&mut store, 500, version);
    }
}

#[test]
fn redb_survives_power_cuts_on_a_simulated_disk() {
    let engine: Arc<dyn OpenEngine> = Arc::new(Redb { cache_bytes: CACHE });
    let disk = SimDisk::new();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    for version in 1..12 {
        let mut store = open(&shared, &engine, version as u8);
        fill(&mut store, 500, version);
        drop(store);
        disk.power_cycle(Survival::Random(version));
        compare(&mut open(&shared, &engine, 100 + version as u8), 500, version);
    }
}

#[test]
fn a_long_read_keeps_nobody_from_reading() {
    let directory = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&directory.path().join("store")).unwrap());
    for opener in all(directory.path()) {
        let engine = opener.open(&disk, false).unwrap();
        engine.write(&mut |batch| (0..9).try_for_each(|n| put(n, batch))).unwrap();
        let mut read = None;
        let visit = &mut |_: &[u8], _: &[u8]| {
            let engine = Arc::clone(&engine);
            let (tx, rx) = mpsc::channel();
            thread::spawn(move || tx.send(rows(&*engine, &[], 99).len()));
            read = rx.recv_timeout(Duration::from_secs(20)).ok();
            ControlFlow::Break(())
        };
        engine.range(&[], visit).unwrap();
        assert_eq!(read, Some(9), "{}", opener.kind());
    }
}

#[test]
fn redb_stays_readable_on_full_disk() {
    let disk = SimDisk::new();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let engine = Redb { cache_bytes: 64 << 10 }.open(&shared, false).unwrap();
    engine.write(&mut |batch| (0..100).try_for_each(|n| put(n, batch))).unwrap();
    let files = disk.list().unwrap();
    let used = files.iter().map(|name| disk.contents(name).unwrap().len() as u64).sum();
    disk.set_capacity(Some(used));
    let read = Cell::new(0);
    let mut fill = |batch: &mut dyn Batch| {
        (0..50_000_u32).try_for_each(|n| {
            let written = batch.put(&[&[200], &n.to_be_bytes()[..]].concat(), &[1; 2000]);
            written.inspect_err(|_| read.set(rows(&*engine, &[], 999).len()))
        })
    };
    let full = engine.write(&mut fill).unwrap_err();
    assert_eq!((full.kind(), read.get()), (io::ErrorKind::StorageFull, 100), "{full}");
    assert_eq!(rows(&*engine, &[], 999).len(), 100);
    disk.set_capacity(None);
    engine.write(&mut fill).unwrap();
    assert_eq!(rows(&*engine, &[], 999_999).len(), 50_100);
}

#[test]
fn corrupt_file_errors_without_panic() {
    let directory = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&directory.path().join("store")).unwrap());
    let opener = Sqlite { path: directory.path().join("sqlite"), cache_bytes: CACHE };
    drop(opener.open(&disk, false).unwrap());
    fs::write(opener.path.join("index.sqlite"), vec![7; 100_000]).unwrap();
    let error = opener.open(&disk, false).map(|_| ()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    assert!(opener.open(&disk, true).is_ok());
    let opener = Redb { cache_bytes: CACHE };
    drop(opener.open(&disk, false).unwrap());
    let file = disk.open("engine.redb").unwrap();
    file.write_at(&[7; 4096], 0).unwrap();
    let error = opener.open(&disk, false).map(|_| ()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
    assert!(opener.open(&disk, true).is_ok());
}

#[test]
fn only_an_engine_that_can_be_encrypted_takes_a_master_key() {
    for engine in all(Path::new("unused")) {
        let master_keys = vec![MasterKey::new(&[7; 32])];
        let refusal = Options { master_keys, ..options(&engine) }.validate().err();
        assert_eq!(refusal.is_none(), engine.kind() == EngineKind::Redb);
        assert!(refusal.is_none_or(|error| error.to_string().contains("does not encrypt")));
    }
}
