//! Damage to the last frames that a checkpoint covers.

use kvorum_core::{Mono, Slot};

use super::rig::{KEYSPACE, all, get, is_checkpoint, no_parity, open, put, rest, small, sync};
use crate::log::segment;
use crate::{Disk as _, Options, SimDisk, Store, Survival};

/// Every kind of store, and the segment to damage. In the second, the damage is in the first frame.
fn cases() -> impl Iterator<Item = (Options, u32)> {
    all().map(no_parity).into_iter().flat_map(|options| [(options.clone(), 1), (options, 2)])
}

fn checkpoint(store: &mut Store) {
    store.maintenance.checkpoints.want();
    while store.stats().checkpoint < store.durable() {
        let work = store.maintain(Mono(0)).unwrap();
        store.work_done(work.run());
    }
}

/// Damages the first block of the last checkpointed frame, which has `intact` in a later block.
fn damaged(options: &Options, number: u32, later_frame: bool) -> SimDisk {
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, options, 1);
    let mut version = 0;
    while version == 0 || store.tail.segment < number {
        version += 1;
        put(&mut store, b"damaged", version, Some(&[1; 5000])).unwrap();
        put(&mut store, b"intact", version, Some(b"value")).unwrap();
        // A live record keeps its segment, so that the log can be replayed from its start.
        put(&mut store, &version.to_le_bytes(), version, Some(b"value")).unwrap();
        sync(&mut store);
    }
    checkpoint(&mut store);
    if later_frame {
        put(&mut store, b"carried", version, Some(b"value")).unwrap();
        sync(&mut store);
    }
    cut_power_and_damage(store, &disk, number);
    disk
}

fn cut_power_and_damage(store: Store, disk: &SimDisk, number: u32) {
    let entry = store.index.get(KEYSPACE, Slot::of(b"damaged"), b"damaged").unwrap();
    let address = entry.address();
    assert_eq!(address.segment, number);
    drop(store);
    // This takes the proof of a later frame, so that the next start carries it.
    disk.power_cycle(Survival::Nothing);
    for byte in 0..32 {
        disk.invert(&segment::name(number), u64::from(address.offset) + byte);
    }
}

fn remove_checkpoints(disk: &SimDisk) {
    for name in disk.list().unwrap() {
        if is_checkpoint(&name) {
            disk.remove(&name).unwrap();
        }
    }
}

#[test]
fn intact_records_survive_restarts_and_compaction() {
    for (options, number) in cases() {
        let disk = damaged(&options, number, false);
        for start in 2..6 {
            let (mut store, recovery) = open(&disk, &options, start);
            assert!(recovery.corruption.is_some());
            assert_eq!(get(&mut store, b"intact").unwrap().1, "value");
            if start > 2 {
                store.segments.entry(number).and_modify(|segment| segment.rewrite = true);
                rest(&mut store);
                assert!(!store.segments.contains_key(&number), "segment {number} is compacted");
            }
        }
    }
}

#[test]
fn intact_records_survive_a_later_checkpoint_and_a_broken_chain() {
    for (options, number) in cases() {
        let disk = damaged(&options, number, false);
        let (mut store, _) = open(&disk, &options, 2);
        put(&mut store, b"later", 1, Some(b"value")).unwrap();
        sync(&mut store);
        checkpoint(&mut store);
        drop(store);
        for byte in 0..32 {
            disk.invert(&segment::name(number + 1), segment::DATA as u64 + byte);
        }
        let (mut store, _) = open(&disk, &options, 3);
        assert_eq!(get(&mut store, b"intact").unwrap().1, "value");
    }
}

#[test]
fn covered_gap_before_carried_frame_is_reported_once_checkpoint_is_lost() {
    for (options, number) in cases() {
        let disk = damaged(&options, number, true);
        let (mut store, recovery) = open(&disk, &options, 2);
        // An encrypted block is lost whole, and with it the opening of the second segment.
        let opening_lost = number == 2 && !options.master_keys.is_empty();
        assert_eq!(recovery.corruption.is_some(), opening_lost);
        assert_eq!(get(&mut store, b"intact").unwrap().1, "value");
        drop(store);
        remove_checkpoints(&disk);
        assert!(open(&disk, &options, 3).1.corruption.is_some());
    }
}

fn assert_gap_outlasts_rebuild(disk: &SimDisk, options: &Options) {
    let (mut store, _) = open(disk, options, 2);
    put(&mut store, b"damaged", 100, Some(b"repaired")).unwrap();
    sync(&mut store);
    checkpoint(&mut store);
    store.rebuilt();
    while store.corruption().is_some() {
        if let Some(work) = store.maintain(Mono(0)) {
            store.work_done(work.run());
        }
        sync(&mut store);
    }
    drop(store);
    assert_eq!(open(disk, options, 3).1.corruption, None);
    remove_checkpoints(disk);
    assert!(open(disk, options, 4).1.corruption.is_some());
}

#[test]
fn damaged_tail_is_reported_again_if_checkpoint_is_lost_after_a_rebuild() {
    for (options, number) in cases() {
        let disk = damaged(&options, number, false);
        assert_gap_outlasts_rebuild(&disk, &options);
    }
}

#[test]
fn lost_log_is_reported_again_if_checkpoint_is_lost_after_a_rebuild() {
    for options in &all() {
        let disk = damaged(options, 1, false);
        disk.remove(&segment::name(1)).unwrap();
        assert_gap_outlasts_rebuild(&disk, options);
    }
}

#[test]
fn checkpoint_footer_proves_a_frame_after_the_last_block() {
    let options = no_parity(small());
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    put(&mut store, b"covered", 1, Some(b"value")).unwrap();
    store.maintenance.checkpoints.want();
    // The footer waits until the blocks' records are durable.
    while let Some(work) = store.maintain(Mono(0)) {
        store.work_done(work.run());
    }
    let covered = sync(&mut store);
    put(&mut store, b"damaged", 1, Some(b"value")).unwrap();
    sync(&mut store);
    while store.stats().checkpoint < covered {
        let work = store.maintain(Mono(0)).unwrap();
        store.work_done(work.run());
    }
    assert_eq!(store.stats().checkpoint, covered);
    cut_power_and_damage(store, &disk, 1);
    assert!(open(&disk, &options, 2).1.corruption.is_some());
}
