//! One flipped bit costs nothing, and a damaged value costs one record.

use kvorum_core::{Change, KeyspaceId, Record, Slot, Store as _};

use super::batches::{ENTRY, stage_and_apply};
use super::rig::{
    KEYSPACE, all, any, both, get, header, materialised, no_parity, open, put, record, rest, seeds,
    small, sync,
};
use super::world::World;
use crate::log::BLOCK;
use crate::log::record::{Layout, RecordRef};
use crate::{Disk as _, Options, SimDisk, Store, Survival};

fn checkpoint(store: &mut Store) {
    store.maintenance.checkpoints.want();
    rest(store);
}

/// The file and offset of a byte in the value of a key.
fn locate(store: &Store, key: &[u8], byte: usize) -> (String, u64) {
    let address = store.index.get(KEYSPACE, Slot::of(key), key).unwrap().address();
    let block = store.segments[&address.segment].incarnation.block();
    let logical = address.offset as usize + crate::log::RECORD_HEADER + key.len() + byte - BLOCK;
    (
        crate::log::segment::name(address.segment),
        (BLOCK + logical / block * BLOCK + logical % block) as u64,
    )
}

#[test]
fn no_single_bit_of_any_file_loses_anything() {
    // Low slots keep thousands of starts cheap.
    let record = |key, value| Record { slot: Slot::default(), ..record(key, 1, Some(value)) };
    for options in both() {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options, 1);
        let records = [
            Record { keyspace: KeyspaceId::LOCAL, ..record(b"vote", b"3") },
            record(b"a", b"staged"),
            record(b"b", b"last frame"),
        ];
        store.put(records[0].clone()).unwrap();
        while store.tail.segment == 1 {
            store.put(record(b"gone", b"x")).unwrap();
            sync(&mut store);
        }
        checkpoint(&mut store);
        assert!(!store.segments.contains_key(&1), "the checkpoint must be needed");
        store.commit(&stage_and_apply(&records[1..2])).unwrap();
        store.commit(&[Change::remove(KEYSPACE, Slot::default(), "gone".into())]).unwrap();
        sync(&mut store);
        store.put(records[2].clone()).unwrap();
        sync(&mut store);
        drop(store);
        let (spares, names): (Vec<_>, _) =
            disk.list().unwrap().into_iter().partition(|it| it.starts_with("free"));
        spares.iter().for_each(|name| disk.remove(name).unwrap());
        for name in names {
            let bytes = disk.contents(&name).unwrap();
            let used =
                |at: &usize| bytes[at.saturating_sub(24)..=*at].iter().any(|byte| *byte != 0);
            for byte in (0..bytes.len()).filter(used) {
                // The cipher's own test covers every bit of a block.
                let ciphertext = byte >= BLOCK && !options.master_keys.is_empty();
                for bit in (0..8).filter(|bit| !ciphertext || (byte * 8 + bit) % 997 == 0) {
                    let disk = disk.snapshot();
                    disk.flip(&name, byte as u64, bit as u8);
                    let (mut store, recovery) = open(&disk, &options, 2);
                    assert_eq!(
                        (recovery.corruption, store.stats().keys),
                        (None, 4),
                        "{name} {byte}.{bit}"
                    );
                    for it in &records {
                        let found = store.value(it.keyspace, it.slot, &it.key).ok().flatten();
                        assert_eq!(found.map(|(_, value)| value), it.value, "{name} {byte}.{bit}");
                    }
                    assert!(store.value(KeyspaceId::RAFT, Slot::of(ENTRY), ENTRY).is_ok());
                }
            }
        }
    }
}

#[test]
fn running_store_survives_bit_flip_in_every_file() {
    for number in seeds(45) {
        let mut world = World::new(any(number), number).unwrap();
        (0..400).try_for_each(|_| world.step()).unwrap();
        for name in world.disk.list().unwrap().iter().filter(|it| !it.starts_with("engine")) {
            let len = world.disk.contents(name).unwrap().len() as u64;
            world.disk.flip(name, world.rng.below(len), world.rng.below(8) as u8);
        }
        world.compare(false).unwrap();
        (0..world.rng.below(200)).try_for_each(|_| world.step()).unwrap();
        world.crash().unwrap();
    }
}

#[test]
fn scrub_counts_a_correction_and_rewrites_the_segment() {
    for (options, in_header) in all().iter().flat_map(|it| [(it, false), (it, true)]) {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, options, 1);
        put(&mut store, b"a", 1, Some(b"value")).unwrap();
        sync(&mut store);
        let (name, byte) = locate(&store, b"a", 2);
        disk.flip(&name, if in_header { 20 } else { byte }, 3);
        rest(&mut store);
        assert_eq!(
            (store.stats().corrected, store.stats().corrupt, disk.contents(&name)),
            (1, 0, None)
        );
        assert_eq!(get(&mut store, b"a").unwrap().1, "value");
    }
}

#[test]
fn checkpoint_or_row_is_corrected_and_rewritten() {
    for (options, name) in [(small(), "checkpoint-0000000001"), (materialised(), "engine.pages")] {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options, 1);
        put(&mut store, b"needle", 1, Some(b"value")).unwrap();
        checkpoint(&mut store);
        drop(store);
        let byte = disk.contents(name).unwrap().windows(6).position(|it| it == b"needle").unwrap();
        disk.flip(name, byte as u64, 0);
        for (start, corrected) in [(2, 1), (3, 0)] {
            let (mut store, _) = open(&disk, &options, start);
            assert_eq!(get(&mut store, b"needle").unwrap().1, "value");
            rest(&mut store);
            assert_eq!(store.stats().corrected, corrected);
        }
    }
}

#[test]
fn corrupt_value_affects_only_its_record_and_entry() {
    let records = [
        record(b"a", 2, Some(b"1")),
        record(b"b", 2, Some(&[7; 9000])),
        record(b"c", 2, Some(b"3")),
    ];
    let lost = Record::lost(KEYSPACE, Slot::of(b"b"), "b".into(), &records[1].header());
    let [salvaged, _] = stage_and_apply(&[records[0].clone(), lost, records[2].clone()]);
    let Change::Put(salvaged) = &salvaged.flatten()[0] else { panic!("a stage is a put") };
    for case in 0..12 {
        let options = no_parity(any(case));
        let staged = case & 1 == 1;
        let covered = case & 2 == 2;
        let disk = SimDisk::new();
        let (mut store, _) =
            open(&disk, &Options { scrub_bytes_per_second: 0, ..options.clone() }, 1);
        put(&mut store, b"b", 1, Some(b"older")).unwrap();
        for change in stage_and_apply(&records).into_iter().skip(usize::from(!staged)) {
            store.commit(&[change]).unwrap();
            sync(&mut store);
        }
        put(&mut store, b"proof", 1, None).unwrap();
        sync(&mut store);
        if covered {
            checkpoint(&mut store);
        }
        let (name, byte) = locate(&store, b"b", 5000);
        drop(store);
        disk.invert(&name, byte);
        for start in 2..5 {
            let (mut store, recovery) = open(&disk, &options, start);
            let stored = header(&store, b"b").unwrap();
            assert_eq!(
                (recovery.corruption, stored.corrupt, stored.header),
                (None, true, records[1].header())
            );
            assert_eq!(store.value(KeyspaceId::RAFT, Slot::of(ENTRY), ENTRY).is_err(), staged);
            assert_eq!(
                store.salvage(Slot::of(ENTRY), ENTRY),
                salvaged.value.clone().filter(|_| staged)
            );
            assert_eq!([b"a", b"c"].map(|key| get(&mut store, key).unwrap().1), ["1", "3"]);
            rest(&mut store);
            assert!(store.take_corrupt().contains(&(KEYSPACE, Slot::of(b"b"))), "case {case}");
        }
    }
}

#[test]
fn corrupt_last_frame_is_kept_unless_possibly_torn() {
    for (len, power_cut, kept) in [(100, true, true), (3000, true, false), (3000, false, true)] {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &no_parity(small()), 1);
        put(&mut store, b"a", 1, Some(&vec![7; len])).unwrap();
        sync(&mut store);
        let (name, byte) = locate(&store, b"a", len / 2);
        drop(store);
        if power_cut {
            disk.power_cycle(Survival::Nothing);
        }
        disk.invert(&name, byte);
        for start in 2..4 {
            let (store, recovery) = open(&disk, &no_parity(small()), start);
            assert_eq!((recovery.corruption, store.has_ambiguous_tail()), (None, true));
            assert_eq!(header(&store, b"a").map(|it| it.corrupt), kept.then_some(true));
        }
    }
}

#[test]
fn torn_last_frame_proves_corrupt_predecessor_durable() {
    for in_header in [false, true] {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &no_parity(small()), 1);
        for key in [b"a", b"b"] {
            put(&mut store, key, 1, Some(&[7; 3000])).unwrap();
            sync(&mut store);
        }
        let [(name, rotten), (_, torn)] = [b"a", b"b"].map(|key| locate(&store, key, 0));
        drop(store);
        disk.power_cycle(Survival::Nothing);
        disk.invert(&name, if in_header { rotten - 1 } else { rotten + 1500 });
        disk.invert(&name, torn - 1);
        for start in 2..4 {
            let (store, recovery) = open(&disk, &no_parity(small()), start);
            assert_eq!(recovery.corruption.is_some(), in_header);
            assert_eq!(header(&store, b"a").map(|it| it.corrupt), (!in_header).then_some(true));
        }
    }
}

#[test]
fn placeholder_stays_corrupt_and_legacy_record_gains_hashes() {
    for options in all() {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &options, 1);
        let old = record(b"old", 1, Some(b"value"));
        store.write(&RecordRef { layout: Layout::Legacy, ..RecordRef::of(&old) }).unwrap();
        store
            .commit(&stage_and_apply(&[Record::lost(
                KEYSPACE,
                Slot::of(b"a"),
                "a".into(),
                &old.header(),
            )]))
            .unwrap();
        sync(&mut store);
        for (start, layout) in [(2, Layout::Legacy), (3, Layout::Plain)] {
            drop(store);
            (store, _) = open(&disk, &options, start);
            assert_eq!(store.index.get(KEYSPACE, old.slot, b"old").unwrap().layout(), layout);
            assert_eq!(get(&mut store, b"old").unwrap().1, "value");
            assert_eq!(
                header(&store, b"a").map(|it| (it.corrupt, it.header)),
                Some((true, old.header()))
            );
            assert_eq!(store.take_corrupt(), [(KEYSPACE, Slot::of(b"a"))]);
            rest(&mut store);
        }
    }
}
