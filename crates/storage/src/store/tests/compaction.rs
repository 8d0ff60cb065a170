//! Which segments compaction empties, and how.

use std::io::ErrorKind;

use kvorum_core::{Mono, Slot, Store as _};

use super::rig::{KEYSPACE, get, open, put, small, sync};
use crate::store::work::{Purpose, Task};
use crate::{Options, SimDisk, Store};

/// Overwrites `keys` keys in turn until `bytes` are logged. Returns how often compaction read.
fn overwrite(store: &mut Store, keys: u64, bytes: u64) -> usize {
    let mut reads = 0;
    for version in 0..bytes / 160 {
        put(store, &(version % keys).to_be_bytes(), version + 1, Some(&[1; 100])).unwrap();
        if version % 100 != 0 {
            continue;
        }
        while let Some(work) = store.maintain(Mono(store.maintenance.now().0 + 10_000)) {
            reads += usize::from(matches!(work.task, Task::Read(Purpose::Compaction, _)));
            store.work_done(work.run());
        }
        sync(store);
    }
    reads
}

fn options() -> Options {
    Options {
        segment_bytes: 1 << 20,
        checkpoint_min_bytes: 4 << 20,
        scrub_bytes_per_second: 0,
        ..small()
    }
}

#[test]
fn hot_key_segments_are_freed_without_reads() {
    let (mut store, _) = open(&SimDisk::new(), &options(), 1);
    put(&mut store, b"cold", 1, Some(b"kept")).unwrap();
    assert_eq!(overwrite(&mut store, 50, 20 << 20), 0);
    assert!(store.segments.len() <= 6, "{} segments", store.segments.len());
    assert!(store.index.get(KEYSPACE, Slot::of(b"cold"), b"cold").unwrap().copied());
    assert_eq!(get(&mut store, b"cold").unwrap().1, b"kept"[..]);
}

#[test]
fn record_is_relocated_from_frame_after_read_error() {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options(), 1);
    put(&mut store, b"cold", 1, Some(b"kept")).unwrap();
    sync(&mut store);
    disk.fail_reads(Some(ErrorKind::Other));
    assert!(store.value(KEYSPACE, Slot::of(b"cold"), b"cold").is_err());
    disk.fail_reads(None);
    assert_ne!(overwrite(&mut store, 50, 12 << 20), 0);
    assert!(!store.segments.contains_key(&1));
    assert_eq!(get(&mut store, b"cold").unwrap().1, b"kept"[..]);
}

#[test]
fn mostly_live_segment_is_read_only_when_old() {
    let (mut store, _) = open(&SimDisk::new(), &options(), 1);
    for key in 0..2000_u32 {
        put(&mut store, &key.to_be_bytes(), 1, Some(b"kept")).unwrap();
    }
    assert_eq!(overwrite(&mut store, 50, 2 << 20), 0);
    store.maintenance.checkpoints.want();
    assert_eq!(overwrite(&mut store, 50, 1 << 20), 0);
    assert_ne!(overwrite(&mut store, 50, 9 << 20), 0);
    assert!(!store.segments.contains_key(&1));
    assert!((0..2000_u32).all(|key| get(&mut store, &key.to_be_bytes()).unwrap().1 == b"kept"[..]));
}
