//! Staged batches and cleared slots.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_core::{Change, KeyspaceId, Mono, Record, SLOTS, Slot, Store as _, WriteBatch};

use super::rig::{
    KEYSPACE, all, encrypted, get, header, open, put, put_op, record, rest, seed, small, sync,
};
use super::write_once::WriteOnce;
use crate::engine::pages::{Pages, Watch};
use crate::index::{Address, Entry};
use crate::store::work::Task;
use crate::{Disk as _, Mutation, Options, SimDisk, Store};

pub(super) const ENTRY: &[u8] = b"entry";

/// The changes that stage and apply these puts.
pub(super) fn stage_and_apply(records: &[Record]) -> [Change; 2] {
    let batch: WriteBatch = records.iter().map(put_op).collect();
    let record = Record { keyspace: KeyspaceId::RAFT, ..record(ENTRY, 1, Some(b"term")) };
    let key = ENTRY.into();
    let apply = Change::Apply { slot: record.slot, key, batch: batch.clone(), is_hot: false };
    [Change::Stage { record, batch, alias: None }, apply]
}

fn clear_all() -> Change {
    Change::Clear {
        keyspace: KEYSPACE,
        first: Slot::default(),
        last: Slot::new(SLOTS - 1).unwrap(),
    }
}

fn fill(store: &mut Store, keys: u64, value: &[u8]) {
    for n in 0..keys {
        put(store, &n.to_le_bytes(), 1, Some(value)).unwrap();
        if n % 20 == 0 {
            sync(store);
        }
    }
    sync(store);
}

#[test]
fn applied_value_is_stored_once_and_outlives_entry() {
    let disk = SimDisk::new();
    let value = b"a value to look for";
    let (mut store, _) = open(&disk, &small(), 1);
    store.commit(&stage_and_apply(&[record(b"a", 1, Some(value))])).unwrap();
    store.commit(&[Change::remove(KeyspaceId::RAFT, Slot::of(ENTRY), ENTRY.into())]).unwrap();
    sync(&mut store);
    let bytes: Vec<u8> =
        disk.list().unwrap().iter().flat_map(|name| disk.contents(name).unwrap()).collect();
    // The parity of a frame of one block is a copy of that block.
    assert_eq!(bytes.windows(value.len()).filter(|it| it == value).count(), 2);
    drop(store);
    assert_eq!(get(&mut open(&disk, &small(), 2).0, b"a").unwrap().1, value[..]);
}

#[test]
fn shared_batch_is_stored_once_and_outlives_entry() {
    let disk = SimDisk::new();
    let value = b"a value to look for".repeat(50);
    let (mut store, _) = open(&disk, &small(), 1);
    fill(&mut store, 1, b"begins a segment");
    let before = store.stats().logged_bytes;
    let [Change::Stage { record: staged, batch, .. }, apply] =
        stage_and_apply(&[record(b"a", 1, Some(&value))])
    else {
        panic!()
    };
    let alias = Record { slot: staged.slot, ..record(b"{entry}history", 1, Some(b"head")) };
    let share = Change::Share { record: alias.clone(), key: ENTRY.into(), batch: batch.clone() };
    let stage = Change::Stage { record: staged, batch: batch.clone(), alias: Some(alias.into()) };
    store.commit(&[stage]).unwrap();
    assert!(header(&store, b"{entry}history").is_none(), "the entry may never commit");
    store.commit(&[share, apply]).unwrap();
    store.commit(&[Change::remove(KeyspaceId::RAFT, Slot::of(ENTRY), ENTRY.into())]).unwrap();
    sync(&mut store);
    assert!(store.stats().logged_bytes - before < 2 * value.len() as u64);

    let expected = [b"head", &batch.bytes()[..]].concat();
    drop(store);
    let (mut store, _) = open(&disk, &small(), 2);
    assert_eq!(get(&mut store, b"{entry}history").unwrap().1, expected);
    let first_segments = disk.list().unwrap();
    for _ in 0..20 {
        fill(&mut store, 100, &[1; 100]);
        rest(&mut store);
    }
    assert_ne!(disk.list().unwrap(), first_segments);
    assert_eq!(get(&mut store, b"{entry}history").unwrap().1, expected);
}

#[test]
fn clear_writes_one_record_and_reclaims_space() {
    for options in all() {
        let (mut store, _) =
            open(&SimDisk::new(), &Options { checkpoint_min_bytes: 1 << 30, ..options }, 1);
        fill(&mut store, 1000, &[1; 100]);
        let before = store.newest();
        assert_eq!(store.commit(&[clear_all()]).unwrap().0, before.0 + 1);
        assert!(store.stats().keys == 0 && store.stats().segments > 3);
        rest(&mut store);
        let stats = store.stats();
        assert_eq!((stats.live_bytes, stats.index_bytes, stats.segments), (0, 0, 1));
    }
}

#[test]
fn a_clear_does_not_read_the_table() {
    let watch = Arc::<Watch>::default();
    let options = Options { engine: Some(Arc::new(Pages(Arc::clone(&watch)))), ..small() };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    fill(&mut store, 1000, b"v");
    rest(&mut store);
    assert!(store.stats().checkpoint.0 >= 1000);
    watch.broken.store(true, Ordering::Relaxed);
    store.commit(&[clear_all()]).unwrap();
    assert!(header(&store, &[0; 8]).is_none());
    store.check_reads().unwrap();
}

#[test]
fn clear_during_checkpoint_replays_only_on_earlier_blocks() {
    for mutation in [None, Some(Mutation::ClearCovered)] {
        let disk = SimDisk::new();
        let options = Options { mutation, ..small() };
        let (mut store, _) = open(&disk, &options, 1);
        fill(&mut store, 10_000, b"old");
        let mut first_block = false;
        while !first_block {
            let work = store.maintain(Mono(1)).unwrap();
            first_block = matches!(work.task, Task::CheckpointPart(_));
            store.work_done(work.run());
        }
        store.commit(&[clear_all()]).unwrap();
        fill(&mut store, 100, b"new");
        while store.stats().checkpoint.0 == 0 {
            let work = store.maintain(Mono(1)).unwrap();
            store.work_done(work.run());
        }
        drop(store);
        assert_eq!(open(&disk, &options, 2).0.stats().keys == 100, mutation.is_none());
    }
}

#[test]
fn large_slot_is_checkpointed_over_several_turns_while_it_changes() {
    let key = |number: u64| format!("{{tag}}{number:06}").into_bytes();
    for clears in [false, true] {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &small(), 1);
        for number in 0..40_000 {
            put(&mut store, &key(number), 1, Some(b"old")).unwrap();
            if number % 20 == 0 {
                sync(&mut store);
            }
        }
        let mut parts = 0;
        while store.stats().checkpoint.0 == 0 {
            sync(&mut store);
            let work = store.maintain(Mono(1)).unwrap();
            if let Task::CheckpointPart(part) = &work.task {
                let bytes: usize = part.pieces.iter().map(|piece| piece.bytes.len()).sum();
                assert!(
                    bytes < 500_000,
                    "{bytes} bytes of the slot's two million were held at once"
                );
                parts += 1;
                if clears && parts == 2 {
                    store.commit(&[clear_all()]).unwrap();
                }
                for number in [parts, 39_000 + parts, 50_000 + parts] {
                    put(&mut store, &key(number), 2, Some(b"new")).unwrap();
                }
                let gone = key(38_000 + parts);
                store.commit(&[Change::remove(KEYSPACE, Slot::of(&gone), gone.into())]).unwrap();
            }
            store.work_done(work.run());
        }
        assert_eq!(parts, 5);
        sync(&mut store);
        let values = |store: &mut Store| Vec::from_iter((0..50_010).map(|it| get(store, &key(it))));
        let expected = values(&mut store);
        drop(store);
        let (mut store, _) = open(&disk, &small(), 2);
        assert!(store.stats().checkpoint.0 >= 40_000);
        assert!(values(&mut store) == expected, "clears: {clears}");
    }
}

#[test]
fn slot_of_few_long_keys_is_checkpointed_in_pieces_too() {
    let (mut store, _) = open(&SimDisk::new(), &small(), 1);
    for number in 0..500 {
        put(&mut store, format!("{{tag}}{number:04000}").as_bytes(), 1, Some(b"v")).unwrap();
        sync(&mut store);
    }
    let mut parts = Vec::new();
    while store.stats().checkpoint.0 == 0 {
        let work = store.maintain(Mono(1)).unwrap();
        if let Task::CheckpointPart(part) = &work.task {
            parts.push(part.pieces.iter().map(|piece| piece.bytes.len()).sum::<usize>());
        }
        store.work_done(work.run());
        sync(&mut store);
    }
    assert!(parts.len() == 4 && parts.iter().all(|bytes| *bytes < 600_000), "{parts:?}");
}

#[test]
fn encrypted_checkpoint_of_a_large_slot_repeats_no_nonce_after_a_failed_part() {
    let key = |number: u64| format!("{{tag}}{number:06}").into_bytes();
    let disk = SimDisk::new();
    let written = Arc::default();
    let watched = WriteOnce { disk: disk.clone(), written: Arc::clone(&written) };
    let (mut store, _) = Store::open(Arc::new(watched), encrypted(), seed(1)).unwrap();
    for number in 0..20_000 {
        put(&mut store, &key(number), 1, Some(b"v")).unwrap();
        if number % 20 == 0 {
            sync(&mut store);
        }
    }
    let mut parts = 0;
    for tick in 1..1000 {
        sync(&mut store);
        let Some(work) = store.maintain(Mono(tick * 100_000)) else { continue };
        if matches!(work.task, Task::CheckpointPart(_)) {
            parts += 1;
            if parts == 2 {
                disk.fail_at(disk.calls() + 1, ErrorKind::Other);
            }
        }
        store.work_done(work.run());
        if store.stats().checkpoint.0 > 0 {
            break;
        }
    }
    assert_eq!((parts, store.stats().failures), (5, 1));
    written.lock().unwrap().check().unwrap();
    drop(store);
    let (store, _) = open(&disk, &encrypted(), 2);
    assert!(store.stats().checkpoint.0 >= 20_000 && store.stats().keys == 20_000);
}

#[test]
fn memory_of_a_large_cleared_slot_is_freed_in_paced_pieces() {
    let (mut store, _) = open(&SimDisk::new(), &small(), 1);
    let header = record(b"", 1, Some(b"v")).header();
    for number in 0..400_000_u32 {
        let entry = Entry::new(&header, Address::NOWHERE);
        store.index.memory_mut().unwrap().insert(
            KEYSPACE,
            Slot::default(),
            &number.to_be_bytes(),
            entry,
        );
    }
    store.index.clear((KEYSPACE, Slot::default()));
    let left = [1, 50_000, 101_000, 150_000, 202_000].map(|micros| {
        while let Some(work) = store.maintain(Mono(micros)) {
            store.work_done(work.run());
        }
        store.maintenance.remains.len()
    });
    assert_eq!(left, [2, 2, 1, 1, 0]);
}
