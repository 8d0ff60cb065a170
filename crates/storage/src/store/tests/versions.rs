//! A format version from the future is refused, and no byte changes. An older store is migrated.

use std::sync::Arc;

use kvorum_core::format::{self, Format, UnknownFormat};
use kvorum_core::{KeyspaceId, Mono, Record, Store as _};

use super::rig::{all, both, open, put, record, seed, sync};
use crate::log::segment;
use crate::{Disk, OpenError, Options, SimDisk, Store};

fn files(disk: &SimDisk) -> Vec<(String, Vec<u8>)> {
    let read = |name: String| {
        let file = disk.open(&name).unwrap();
        let mut bytes = vec![0; file.size().unwrap() as usize];
        file.read_at(&mut bytes, 0).unwrap();
        (name, bytes)
    };
    disk.list().unwrap().into_iter().map(read).collect()
}

fn assert_refused(disk: &SimDisk, options: Options, format: Format) {
    let before = files(disk);
    let error = Store::open(Arc::new(disk.clone()), options, seed(2)).err();
    let expected = UnknownFormat { format, found: 99 };
    assert!(matches!(error, Some(OpenError::Format(found)) if found == expected), "{error:?}");
    assert!(files(disk) == before, "the data has changed");
}

#[test]
fn unknown_record_version_is_refused_anywhere() {
    for keyspace in [KeyspaceId::LOCAL, KeyspaceId::QUARANTINE, KeyspaceId::RAFT] {
        for later_writes in [0, 30] {
            for mut options in all() {
                let disk = SimDisk::new();
                let (mut store, _) = open(&disk, &options, 1);
                store.put(Record { keyspace, ..record(b"state", 1, Some(&[99, 0])) }).unwrap();
                sync(&mut store);
                for n in 0..later_writes {
                    put(&mut store, &[n], 1, Some(&[7; 3000])).unwrap();
                    sync(&mut store);
                }
                drop(store);
                options.check_format = |_, _, value| format::RAFT_STATE.check_record(value);
                assert_refused(&disk, options, format::RAFT_STATE);
            }
        }
    }
}

#[test]
fn unknown_checkpoint_version_is_refused_not_deleted() {
    for options in both() {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options, 1);
        put(&mut store, b"k", 1, Some(b"v")).unwrap();
        sync(&mut store);
        store.maintenance.checkpoints.want();
        for _ in 0..100 {
            if let Some(work) = store.maintain(Mono(0)) {
                store.work_done(work.run());
            }
        }
        drop(store);
        let mut files = files(&disk).into_iter();
        let (name, mut bytes) = files.find(|(name, _)| name.starts_with("checkpoint-")).unwrap();
        bytes[8] = 99;
        let sum = crc32c::crc32c_append(crc32c::crc32c(&bytes[..12]), &bytes[16..48]);
        bytes[12..16].copy_from_slice(&sum.to_le_bytes());
        disk.open(&name).unwrap().write_at(&bytes, 0).unwrap();
        assert_refused(&disk, options, format::CHECKPOINT);
    }
}

#[test]
fn checkpoints_keep_their_version_until_new_formats_are_allowed() {
    for options in both() {
        let disk = SimDisk::new();
        for (start, version) in [(1, 3), (2, 5), (3, 3)] {
            let (mut store, _) = open(&disk, &options, start);
            store.allow_new_formats(version == 5);
            put(&mut store, &start.to_le_bytes(), 1, Some(b"v")).unwrap();
            sync(&mut store);
            store.maintenance.checkpoints.want();
            for _ in 0..100 {
                if let Some(work) = store.maintain(Mono(0)) {
                    store.work_done(work.run());
                }
            }
            assert_eq!(store.stats().keys, start);
            let mut files = files(&disk).into_iter();
            let (_, bytes) = files.find(|(name, _)| name.starts_with("checkpoint-")).unwrap();
            assert_eq!(bytes[8], version + u8::from(store.key_status().is_some()));
        }
    }
}

/// The highest version in a segment header, which decides whether an older release opens the store.
fn newest_segment_version(disk: &SimDisk) -> u8 {
    let segments = files(disk).into_iter().filter(|(name, _)| segment::number(name).is_some());
    segments.map(|(_, bytes)| bytes[8]).max().unwrap()
}

#[test]
fn older_store_continues_in_the_current_version() {
    for options in all() {
        let disk = SimDisk::new();
        for (start, omits_parity, version) in [(1, true, 8), (2, false, format::SEGMENT.current)] {
            let (mut store, recovery) =
                open(&disk, &Options { omits_parity, ..options.clone() }, start);
            assert_eq!(recovery.corruption, None);
            put(&mut store, &start.to_le_bytes(), 1, Some(b"v")).unwrap();
            sync(&mut store);
            assert_eq!((newest_segment_version(&disk), store.stats().keys), (version, start));
        }
    }
}
