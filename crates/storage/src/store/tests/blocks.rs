//! One bad block costs nothing, and a log whose end may be missing says so.

use kvorum_core::{Record, Slot, Store as _};

use super::batches::stage_and_apply;
use super::rig::{KEYSPACE, all, both, open, record, rest, small, sync};
use crate::log::{BLOCK, segment};
use crate::{Cause, Disk as _, Options, SimDisk, Store, Survival};

fn rested(disk: &SimDisk, options: &Options) -> Store {
    // The second start leaves the first segment, which a checkpoint then frees.
    drop(open(disk, options, 9));
    let (mut store, _) = open(disk, options, 1);
    store.maintenance.checkpoints.want();
    rest(&mut store);
    store
}

/// Low slots keep hundreds of starts cheap.
fn numbered(n: usize, len: usize) -> Record {
    let value: Vec<u8> = (0..len).map(|at| (at % 251 + n) as u8).collect();
    Record { slot: Slot::default(), ..record(format!("key{n:04}").as_bytes(), 1, Some(&value)) }
}

/// Writes one frame.
fn write(store: &mut Store, records: &[Record]) {
    store.expect(records.iter().map(|record| record.weight() + 64).sum());
    for record in records {
        store.put(record.clone()).unwrap();
    }
    sync(store);
}

fn holds(store: &mut Store, records: &[Record]) -> bool {
    records.iter().all(|record| {
        let found = store.value(KEYSPACE, record.slot, &record.key);
        found.is_ok_and(|found| found.map(|(_, value)| value) == record.value)
    })
}

/// Frames of one to three blocks on both sides of a checkpoint that the log cannot replace. The last
/// frame is not proved durable.
fn filled(disk: &SimDisk, options: &Options) -> (Store, Vec<Record>) {
    let mut store = rested(disk, options);
    let lens = [5000, 3000, 20].into_iter().cycle().take(6).chain([10; 120]);
    let records: Vec<_> = lens.enumerate().map(|(n, len)| numbered(n, len)).collect();
    write(&mut store, &records[6..]);
    write(&mut store, &records[..2]);
    store.maintenance.checkpoints.want();
    rest(&mut store);
    assert!(!store.segments.contains_key(&1), "the checkpoint must be needed");
    store.commit(&stage_and_apply(&records[2..4])).unwrap();
    sync(&mut store);
    write(&mut store, &records[4..5]);
    write(&mut store, &records[5..6]);
    (store, records)
}

/// Each used block with what may replace it: zeros, the block before it, and the block at its offset
/// in another file, as in a recycled one.
fn faults(disk: &SimDisk) -> Vec<(String, usize, Vec<u8>)> {
    let names = disk.list().unwrap().into_iter().filter(|name| !name.starts_with("free"));
    let files: Vec<_> = names.map(|name| (disk.contents(&name).unwrap(), name)).collect();
    let mut faults = Vec::new();
    for (index, (bytes, name)) in files.iter().enumerate() {
        let (other, _) = &files[index.checked_sub(1).unwrap_or(1)];
        let used = bytes.chunks(BLOCK).enumerate().filter(|(_, block)| *block != [0; BLOCK]);
        for (at, _) in used {
            let before = bytes.chunks(BLOCK).nth(at.checked_sub(1).unwrap_or(1));
            let blocks = [Some(&[0; BLOCK][..]), before, other.chunks(BLOCK).nth(at)];
            faults
                .extend(blocks.iter().flatten().map(|it| (name.clone(), at * BLOCK, it.to_vec())));
        }
    }
    faults
}

#[test]
fn no_single_block_of_any_file_loses_anything() {
    for options in both() {
        let image = SimDisk::new();
        let (store, records) = filled(&image, &options);
        drop(store);
        let faults = faults(&image);
        assert!(faults.len() > 60, "{} faults", faults.len());
        for (name, offset, block) in faults {
            let disk = SimDisk::new();
            disk.restore(&image);
            disk.overwrite(&name, offset, &block);
            for start in 2..4 {
                let (mut store, recovery) = open(&disk, &options, start);
                assert_eq!(recovery.corruption, None, "{name} at {offset}");
                assert!(holds(&mut store, &records), "{name} at {offset}, start {start}");
                assert_eq!(store.stats().corrupt, 0, "{name} at {offset}");
            }
        }
    }
}

#[test]
fn bad_block_is_corrected_and_segment_rewritten() {
    for options in all() {
        for (n, block) in [(0, 0), (0, 1), (1, 0), (2, 1), (5, 0), (125, 0)] {
            for reads in [true, false] {
                let disk = SimDisk::new();
                let (mut store, records) = filled(&disk, &options);
                let entry = store.index.get(KEYSPACE, Slot::default(), &records[n].key).unwrap();
                let address = entry.address();
                let payload = store.segments[&address.segment].incarnation.block();
                let block = 1 + (address.offset as usize - BLOCK) / payload + block;
                disk.overwrite(&segment::name(address.segment), block * BLOCK, &[0; BLOCK]);
                if reads {
                    assert!(holds(&mut store, &records), "record {n}");
                } else {
                    store.maintenance.scrub = Default::default();
                }
                rest(&mut store);
                assert!(!store.segments.contains_key(&address.segment), "record {n}");
                assert!(holds(&mut store, &records), "record {n}");
                assert_eq!((store.stats().corrected, store.stats().corrupt), (1, 0));
            }
        }
    }
}

#[test]
fn misdirected_block_is_detected_despite_valid_records() {
    let disk = SimDisk::new();
    let mut store = rested(&disk, &small());
    // The first record ends with the first block.
    let len = BLOCK - crate::log::frame::HEADER - crate::log::RECORD_HEADER - 7;
    let records = [numbered(0, len), numbered(1, 10), numbered(2, len), numbered(3, 10)];
    let first = store.tail.offset as usize;
    let name = segment::name(store.tail.segment);
    records.chunks(2).for_each(|frame| write(&mut store, frame));
    drop(store);
    let bytes = disk.contents(&name).unwrap();
    disk.overwrite(&name, first + BLOCK, &bytes[first + 4 * BLOCK..][..BLOCK]);
    assert!(holds(&mut open(&disk, &small(), 2).0, &records));
}

#[test]
fn segments_without_parity_are_rewritten_after_the_upgrade() {
    for options in all() {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &Options { omits_parity: true, ..options.clone() }, 1);
        let records: Vec<_> = (0..8).map(|n| numbered(n, 8000)).collect();
        records.chunks(1).for_each(|frame| write(&mut store, frame));
        drop(store);
        let (mut store, _) = open(&disk, &options, 2);
        rest(&mut store);
        assert!(store.segments.values().all(|segment| segment.incarnation.parity));
        assert!(holds(&mut store, &records));
    }
}

#[test]
fn checkpoint_confines_bad_block_without_parity() {
    let options = Options {
        segment_bytes: 256 << 10,
        checkpoint_min_bytes: 1 << 30,
        omits_parity: true,
        ..small()
    };
    let disk = SimDisk::new();
    let records: Vec<_> = (0..200).map(|n| numbered(n, 150)).collect();
    write(&mut open(&disk, &options, 1).0, &records);
    // This start carries all records into its first frame.
    let (mut store, _) = open(&disk, &options, 2);
    store.maintenance.checkpoints.want();
    rest(&mut store);
    let name = segment::name(store.tail.segment);
    drop(store);
    disk.overwrite(&name, 3 * BLOCK, &[0; BLOCK]);
    let (mut store, recovery) = open(&disk, &options, 3);
    assert_eq!((recovery.corruption, store.stats().keys), (None, 200));
    let lost = records.chunks(1).filter(|record| !holds(&mut store, record)).count();
    assert!((1..=21).contains(&lost), "{lost} records are lost");
}

#[test]
fn tail_is_ambiguous_without_clean_close() {
    for options in all() {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options, 1);
        rest(&mut store);
        assert!(!store.has_ambiguous_tail(), "a blank store has lost nothing");
        write(&mut store, &[numbered(0, 10)]);
        store.close().unwrap();
        let (mut store, _) = open(&disk, &options, 2);
        assert!(!store.has_ambiguous_tail());
        // The disk drops a synced frame at a power cut, which leaves no trace.
        let name = segment::name(store.tail.segment);
        let before = disk.contents(&name).unwrap();
        write(&mut store, &[numbered(1, 10)]);
        drop(store);
        disk.power_cycle(Survival::Nothing);
        disk.overwrite(&name, 0, &before);
        let (mut store, _) = open(&disk, &options, 3);
        assert!(store.has_ambiguous_tail() && !holds(&mut store, &[numbered(1, 10)]));
    }
}

#[test]
fn lost_last_frame_is_corruption_after_process_crash() {
    assert_lost_last_frame_is_corruption(false);
}

#[test]
fn synced_durable_lsn_survives_power_cut() {
    assert_lost_last_frame_is_corruption(true);
}

#[test]
fn write_is_not_durable_without_synced_durable_lsn() {
    let options = Options { sync_durable_lsn: true, ..small() };
    // The calls of a sync: write and fsync of the log, then those of the durable-LSN file.
    for call in 0..4 {
        let disk = SimDisk::new();
        let mut store = rested(&disk, &options);
        write(&mut store, &[numbered(0, 10)]);
        let durable = store.durable();
        store.put(numbered(1, 10)).unwrap();
        disk.fail_at(disk.calls() + 1 + call, std::io::ErrorKind::StorageFull);
        let done = store.seal().unwrap().run();
        assert!(store.complete(done).is_err(), "call {call}");
        assert_eq!(store.durable(), durable);
    }
}

#[test]
fn proof_can_follow_its_frame_later() {
    let disk = SimDisk::new();
    let mut store = rested(&disk, &Options { sync_durable_lsn: true, ..small() });
    let before = store.proved();
    let lsn = store.put(numbered(0, 10)).unwrap();
    let calls = disk.calls();
    let done = store.seal().unwrap().without_proof().run();
    assert_eq!((store.complete(done).unwrap(), store.proved()), (lsn, before));
    // The write and fsync of the log, and the write of the file.
    assert_eq!(disk.calls() - calls, 3);
    let Record { slot, key, .. } = numbered(0, 10);
    let pending = |store: &Store| store.header(KEYSPACE, slot, &key).unwrap().pending;
    assert_eq!(pending(&store), Some(lsn));
    let done = store.prove().unwrap().run();
    store.complete(done).unwrap();
    assert_eq!(pending(&store), None);
    assert_eq!((store.proved(), disk.calls() - calls), (lsn, 4));
    assert!(store.prove().is_none());
}

#[test]
fn synced_durable_lsn_is_reserved_at_start() {
    let disk = SimDisk::new();
    let _store = open(&disk, &Options { sync_durable_lsn: true, ..small() }, 1);
    assert!(disk.contents(crate::log::durable_lsn::NAME).is_some());
}

#[test]
fn durable_lsn_is_reserved_on_full_disk() {
    let name = crate::log::durable_lsn::NAME;
    let disk = SimDisk::new();
    let mut store = rested(&disk, &small());
    let records: Vec<_> = (0..40).map(|n| numbered(n, 5000)).collect();
    records.chunks(1).for_each(|record| write(&mut store, record));
    rest(&mut store);
    drop(store);
    disk.remove(name).unwrap();
    let size = |name: &String| disk.contents(name).unwrap().len() as u64;
    disk.set_capacity(Some(disk.list().unwrap().iter().map(size).sum()));
    let (mut store, _) = open(&disk, &Options { sync_durable_lsn: true, ..small() }, 2);
    assert!(disk.contents(name).is_some() && holds(&mut store, &records));
}

fn assert_lost_last_frame_is_corruption(cuts_power: bool) {
    let all = all().into_iter().map(|it| Options { sync_durable_lsn: cuts_power, ..it });
    for (options, upgrades) in all.flat_map(|it| [(it.clone(), true), (it, false)]) {
        // Some of these frames open a segment, which is then blank.
        for count in 1..12 {
            let disk = SimDisk::new();
            let mut store =
                if upgrades { rested(&disk, &options) } else { open(&disk, &options, 1).0 };
            let records: Vec<_> = (0..count).map(|n| numbered(n, 5000)).collect();
            let (last, earlier) = records.split_last().unwrap();
            earlier.chunks(1).for_each(|record| write(&mut store, record));
            let before = disk.snapshot();
            write(&mut store, std::slice::from_ref(last));
            let name = segment::name(store.tail.segment);
            let durable = store.durable();
            drop(store);
            if cuts_power {
                disk.power_cycle(Survival::Nothing);
            }
            let len = disk.contents(&name).unwrap().len();
            let before = before.contents(&name).unwrap_or_else(|| vec![0; len]);
            disk.overwrite(&name, BLOCK, &before[BLOCK..len - BLOCK]);
            for start in 2..4 {
                let (mut store, recovery) = open(&disk, &options, start);
                assert_eq!(recovery.corruption.map(|it| it.last), Some(durable), "frame {count}");
                assert!(recovery.recovered >= durable && holds(&mut store, earlier));
            }
        }
    }
}

#[test]
fn truncated_segment_is_corrupt_if_frames_may_be_missing() {
    for (blocks_left, is_corrupt) in [(0, true), (1, true), (2, true), (4, false)] {
        let disk = SimDisk::new();
        let mut store = rested(&disk, &small());
        write(&mut store, &[numbered(0, 10)]);
        let name = segment::name(store.tail.segment);
        let len = store.tail.offset as usize + blocks_left * BLOCK;
        write(&mut store, &[numbered(1, 10)]);
        drop(store);
        disk.power_cycle(Survival::Nothing);
        disk.open(&name).unwrap().set_len(len as u64).unwrap();
        for start in 2..4 {
            let (mut store, recovery) = open(&disk, &small(), start);
            let cause = recovery.corruption.map(|marker| marker.cause);
            assert_eq!(cause, is_corrupt.then_some(Cause::Truncated), "{blocks_left} blocks");
            rest(&mut store);
            assert!(holds(&mut store, &[numbered(0, 10)]));
            assert_eq!(holds(&mut store, &[numbered(1, 10)]), blocks_left >= 2);
        }
    }
}
