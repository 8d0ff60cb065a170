//! Which segments compaction empties, and how.

use std::io::ErrorKind;

use kvorum_core::{Change, KeyspaceId, Mono, Record, Slot, Store as _};

use super::rig::{KEYSPACE, get, no_parity, open, put, put_op, record, small, sync};
use crate::log::{BLOCK, segment};
use crate::store::work::{Purpose, Task};
use crate::{Options, SimDisk, Store};

/// What maintenance has done.
#[derive(Debug, Default)]
struct Counts {
    /// Compaction's reads of whole frames.
    frame_reads: usize,
    /// The records that it has read by a live bitmap.
    live_records: usize,
    /// Segments that were filled with zeros.
    spares: usize,
}

/// Overwrites 50 keys in turn until `bytes` are logged.
fn overwrite(store: &mut Store, bytes: u64) -> Counts {
    let mut counts = Counts::default();
    for version in 0..bytes / 160 {
        put(store, &(version % 50).to_be_bytes(), version + 1, Some(&[1; 100])).unwrap();
        if version % 100 != 0 {
            continue;
        }
        while let Some(work) = store.maintain(Mono(store.maintenance.now().0 + 10_000)) {
            match &work.task {
                Task::Read(Purpose::Compaction, _) => counts.frame_reads += 1,
                Task::ReadLive(read) => counts.live_records += read.granules.len(),
                Task::Spare { .. } => counts.spares += 1,
                _ => {}
            }
            store.work_done(work.run());
        }
        sync(store);
    }
    counts
}

fn options() -> Options {
    Options {
        segment_bytes: 1 << 20,
        checkpoint_min_bytes: 4 << 20,
        scrub_bytes_per_second: 0,
        ..small()
    }
}

fn cold_value(key: u32) -> Vec<u8> {
    vec![key as u8; if key.is_multiple_of(500) { 3000 } else { key as usize % 50 }]
}

/// Writes 2,000 keys that stay, between records that die.
fn put_cold(store: &mut Store) {
    for key in 0..2000_u32 {
        put(store, &key.to_be_bytes(), 1, Some(&cold_value(key))).unwrap();
        put(store, b"hot", u64::from(key) + 1, Some(&[1; 200])).unwrap();
        if key % 100 == 99 {
            sync(store);
        }
    }
    put(store, b"hot", 9999, None).unwrap();
    sync(store);
}

#[track_caller]
fn assert_cold_relocated(store: &mut Store) {
    let key = 0_u32.to_be_bytes();
    assert!(store.index.get(KEYSPACE, Slot::of(&key), &key).unwrap().address().segment > 2);
    assert!(!store.segments.contains_key(&1));
    assert!((0..2000_u32).all(|key| get(store, &key.to_be_bytes()).unwrap().1 == cold_value(key)));
}

#[test]
fn only_live_records_are_read() {
    for options in super::rig::all().map(no_parity) {
        let Options { segment_bytes, checkpoint_min_bytes, .. } = self::options();
        let options =
            Options { segment_bytes, checkpoint_min_bytes, scrub_bytes_per_second: 0, ..options };
        let (mut store, _) = open(&SimDisk::new(), &options, 1);
        // The first segment of a process has no bitmap.
        overwrite(&mut store, 1 << 20);
        put_cold(&mut store);
        let counts = overwrite(&mut store, 12 << 20);
        assert_eq!(counts.frame_reads, 0);
        // The cold keys and a tombstone are relocated once per checkpoint interval.
        assert!(counts.live_records > 0 && counts.live_records.is_multiple_of(2001), "{counts:?}");
        assert_cold_relocated(&mut store);
    }
}

#[test]
fn damaged_live_record_is_repaired_from_its_frame() {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options(), 1);
    overwrite(&mut store, 1 << 20);
    put_cold(&mut store);
    let key = 700_u32.to_be_bytes();
    let address = store.index.get(KEYSPACE, Slot::of(&key), &key).unwrap().address();
    let block = address.offset as usize / BLOCK * BLOCK;
    disk.overwrite(&segment::name(address.segment), block, &[0; BLOCK]);
    assert_ne!(overwrite(&mut store, 12 << 20).frame_reads, 0);
    assert!(!store.segments.contains_key(&address.segment));
    assert_cold_relocated(&mut store);
}

#[test]
fn segment_of_earlier_process_is_read_whole_unless_nearly_dead() {
    for is_nearly_dead in [false, true] {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options(), 1);
        put(&mut store, b"cold", 1, Some(b"kept")).unwrap();
        if is_nearly_dead {
            overwrite(&mut store, 1 << 19);
        } else {
            put_cold(&mut store);
        }
        sync(&mut store);
        drop(store);
        let (mut store, _) = open(&disk, &options(), 2);
        assert_eq!(overwrite(&mut store, 12 << 20).frame_reads == 0, is_nearly_dead);
        assert!(store.index.get(KEYSPACE, Slot::of(b"cold"), b"cold").unwrap().copied());
        assert_eq!(get(&mut store, b"cold").unwrap().1, b"kept"[..]);
    }
}

#[test]
fn steady_overwrites_recycle_their_segments() {
    let options = Options { checkpoint_min_bytes: 16 << 20, ..no_parity(options()) };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    overwrite(&mut store, 36 << 20);
    let counts = overwrite(&mut store, 32 << 20);
    // More than 32 segments were written. An interval may end in one more than it has whole ones.
    assert!(counts.spares <= 2 && counts.frame_reads == 0, "{counts:?}");
    assert!(store.segments.len() <= 18, "{} segments", store.segments.len());
}

#[test]
fn record_is_relocated_after_read_error() {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options(), 1);
    put(&mut store, b"cold", 1, Some(b"kept")).unwrap();
    sync(&mut store);
    disk.fail_reads(Some(ErrorKind::Other));
    assert!(store.value(KEYSPACE, Slot::of(b"cold"), b"cold").is_err());
    disk.fail_reads(None);
    overwrite(&mut store, 12 << 20);
    assert!(!store.segments.contains_key(&1));
    assert_eq!(get(&mut store, b"cold").unwrap().1, b"kept"[..]);
}

#[test]
fn segment_with_many_live_records_is_read_only_when_old() {
    let (mut store, _) = open(&SimDisk::new(), &options(), 1);
    put_cold(&mut store);
    overwrite(&mut store, 2 << 20);
    store.maintenance.checkpoints.want();
    let counts = overwrite(&mut store, 1 << 19);
    assert_eq!((counts.frame_reads, counts.live_records), (0, 0));
    assert_ne!(overwrite(&mut store, 9 << 20).live_records, 0);
    assert_cold_relocated(&mut store);
}

#[test]
fn a_turn_assembles_a_bounded_part_of_the_staged_records() {
    const ENTRIES: u64 = 16;
    const ENTRY_BYTES: usize = 128 << 10;
    let options = Options {
        segment_bytes: 32 << 20,
        checkpoint_min_bytes: 1 << 20,
        // As after a burst of writes, which buys many copies.
        compaction_turn_bytes: 4 << 20,
        ..options()
    };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    // The first segment has no bitmap, and is read in chunks that are smaller than the bound.
    while store.tail.segment == 1 {
        put(&mut store, b"hot", 1, Some(&[2; 8 << 10])).unwrap();
        sync(&mut store);
    }
    let entry = |n: u64| Record {
        keyspace: KeyspaceId::RAFT,
        ..record(&n.to_be_bytes(), 1, Some(b"term"))
    };
    let member = record(b"member", 1, Some(&[1; 1 << 10]));
    for n in 0..ENTRIES {
        let batch = std::iter::repeat_n(put_op(&member), ENTRY_BYTES >> 10).collect();
        store.commit(&[Change::Stage { record: entry(n), batch, alias: None }]).unwrap();
        sync(&mut store);
    }
    let segment = |store: &Store, n| {
        let Record { keyspace, slot, key, .. } = entry(n);
        store.index.get(keyspace, slot, &key).unwrap().address().segment
    };
    let first = segment(&store, 0);
    let left = |store: &Store| (0..ENTRIES).filter(|n| segment(store, *n) == first).count();
    let mut most = 0;
    for version in 1..20_000 {
        let before = left(&store);
        put(&mut store, b"hot", version, Some(&[2; 8 << 10])).unwrap();
        if let Some(work) = store.maintain(Mono(version * 10_000)) {
            store.work_done(work.run());
        }
        sync(&mut store);
        most = most.max(before - left(&store));
        if before == 0 {
            break;
        }
    }
    assert_eq!((left(&store), most * ENTRY_BYTES), (0, 512 << 10));
}
