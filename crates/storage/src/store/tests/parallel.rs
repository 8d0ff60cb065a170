//! A start on several threads loads what a start on one does.

use std::thread;

use kvorum_core::{SLOTS, Slot, Store as _, digest};

use super::rig::{KEYSPACE, get, open, put, rest, sync};
use crate::{Options, Parallel, SimDisk};

const KEYS: u32 = 20_000;

fn on_four_threads(work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(work);
        }
    });
}

#[test]
fn results_are_in_the_order_of_the_items() {
    let doubled = Parallel(on_four_threads).map(0..KEYS, |number| 2 * number);
    assert!(doubled.into_iter().eq((0..2 * KEYS).step_by(2)));
}

#[test]
fn a_checkpoint_of_several_blocks_loads_whole() {
    let options = Options { segment_bytes: 1 << 20, max_value: 1 << 10, ..Options::default() };
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    // Every other key is too long for a row.
    let key = |number: u32| number.to_le_bytes().repeat(1 + number as usize % 2 * 7);
    for number in 0..KEYS {
        put(&mut store, &key(number), 1, Some(&number.to_be_bytes())).unwrap();
        if number % 500 == 499 {
            sync(&mut store);
            rest(&mut store);
        }
    }
    store.maintenance.checkpoints.want();
    rest(&mut store);
    let summary = |store: &mut crate::Store| {
        store.seed_digests(digest::Seed(7));
        let stats = store.stats();
        let last = Slot::new(SLOTS - 1).unwrap();
        (
            stats.keys,
            stats.index_bytes,
            stats.live_bytes,
            store.sum(KEYSPACE, Slot::default(), last),
        )
    };
    let expected = summary(&mut store);
    assert!(store.maintenance.checkpoints.bytes() > 4 * crate::checkpoint::BLOCK_TARGET as u64);
    drop(store);
    let (mut store, _) =
        open(&disk, &Options { parallel: Parallel(on_four_threads), ..options }, 2);
    assert_eq!(summary(&mut store), expected);
    for number in 0..KEYS {
        assert_eq!(get(&mut store, &key(number)).unwrap().1, number.to_be_bytes()[..]);
    }
}
