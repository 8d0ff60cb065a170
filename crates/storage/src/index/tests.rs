//! Model-based tests of the index, with slots large enough for the finest buckets.

use std::collections::BTreeMap;

use kvorum_core::digest::{self, MAX_BITS};
use kvorum_core::{Header, Hlc, ValueType, Version, Writer};

use super::*;
use crate::log::record::RecordRef;

const SEED: Seed = Seed(99);
const SPACE: KeyspaceId = KeyspaceId::DEFAULT;
const SLOT: Slot = match Slot::new(3) {
    Some(slot) => slot,
    None => panic!("there are more slots"),
};

/// An index and what it should hold in one slot.
#[derive(Default)]
struct World {
    index: MemoryIndex,
    model: BTreeMap<Vec<u8>, Header>,
    random: u64,
    version: u64,
}

impl World {
    fn seeded() -> World {
        let mut world = World::default();
        world.index.seed_digests(SEED, false);
        world
    }

    fn below(&mut self, bound: u64) -> u64 {
        // An odd multiplier of a power-of-two modulus; the upper bits are random enough.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % bound
    }

    fn put(&mut self, key: u64) {
        self.version += 1;
        let header = Header {
            version: Version { hlc: Hlc(self.version), writer: Writer(1) },
            tombstone: self.below(4) == 0,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: if self.below(9) == 0 { self.version } else { 0 },
            value_len: 7,
        };
        let key = key.to_be_bytes();
        let old = self.index.insert(SPACE, SLOT, &key, Entry::new(&header, Address::NOWHERE));
        assert_eq!(old.map(|entry| entry.header()), self.model.insert(key.to_vec(), header));
    }

    fn remove(&mut self, from: u64, to: u64) {
        let from = from.to_be_bytes();
        let to = to.to_be_bytes();
        let removal = RecordRef::removal(SPACE, SLOT, &from, &to);
        let mut removed = 0;
        self.index.remove(&removal, |_, _| removed += 1);
        let before = self.model.len();
        self.model.retain(|key, _| key.as_slice() < &from[..] || key.as_slice() >= &to[..]);
        assert_eq!(before - self.model.len(), removed);
    }

    fn items(&self) -> impl Iterator<Item = (&[u8], Header)> {
        self.model.iter().map(|(key, header)| (key.as_slice(), *header))
    }

    /// Compares everything that is maintained with what it should be, and returns the bits.
    fn compare(&self) -> u8 {
        let most = self.index.bucket_bits(SPACE, SLOT);
        assert!(most == MAX_BITS || self.model.len() <= 32 << most);
        let kept = self.index.slot(SPACE, SLOT).is_some_and(|slot| slot.sums().buckets().is_some());
        assert!(if kept { self.model.len() > 2048 } else { self.model.len() <= 4096 });
        for bits in 0..=MAX_BITS {
            let right = digest::sums(SEED, SPACE, self.items(), bits.min(most));
            assert_eq!(self.index.bucket_sums(SPACE, SLOT, bits), right, "{bits} of {most} bits");
        }
        let total = digest::sums(SEED, SPACE, self.items(), 0);
        assert_eq!([self.index.sum(SPACE, Slot::default(), SLOT)], *total);
        let dead = self.items().filter(|(_, header)| header.tombstone).count() as u64;
        assert_eq!(self.index.tombstones(SPACE, SLOT, SLOT), dead);
        assert_eq!(self.index.live(SPACE, SLOT, SLOT), self.model.len() as u64 - dead);
        let purgeable = self.items().any(|(_, header)| header.tombstone || header.expire_ms != 0);
        let found = self.index.next_purgeable(SPACE, Slot::default(), SLOT);
        assert_eq!(found, purgeable.then_some(SLOT));
        most
    }

    /// Hashes everything again and returns what was wrong, and in how many steps.
    fn check(&mut self) -> (Vec<(KeyspaceId, Slot)>, usize) {
        let mut check = Check::default();
        let mut wrong = Vec::new();
        let mut steps = 0;
        while !check.is_complete() {
            wrong.extend(check::step(&mut self.index, &mut check).1);
            steps += 1;
        }
        (wrong, steps)
    }
}

#[test]
fn sums_and_counts_track_slot_resizing() {
    let mut world = World::seeded();
    let mut seen = [0; MAX_BITS as usize + 1];
    for reach in [40, 400, 3000, 9000, 9000, 3000, 900, 100, 40] {
        for _ in 0..3 {
            for _ in 0..reach {
                let key = world.below(reach);
                world.put(key);
            }
            let from = world.below(reach);
            world.remove(from, from + reach / 4);
            seen[usize::from(world.compare())] += 1;
        }
        world.remove(reach / 2, u64::MAX);
        seen[usize::from(world.compare())] += 1;
        assert_eq!(world.check().0, []);
    }
    world.remove(0, u64::MAX);
    assert_eq!((world.compare(), world.index.bytes()), (0, 0));
    assert!([0, 3, 6, 9].into_iter().all(|bits| seen[bits] > 0), "{seen:?}");
}

#[test]
fn hashing_is_deferred_until_seed_is_known() {
    let mut world = World::default();
    for key in 0..5000 {
        world.put(key);
    }
    assert_eq!(world.index.sum(SPACE, SLOT, SLOT), 0);
    assert_eq!(world.index.bucket_bits(SPACE, SLOT), 0);
    let unhashed = world.index.bytes();
    world.index.seed_digests(SEED, false);
    assert_eq!(world.compare(), 9);
    assert_eq!(world.index.bytes(), unhashed + (8 << 9));
    // Another seed: other hashes, no more memory.
    world.index.seed_digests(Seed(1), false);
    world.index.seed_digests(SEED, false);
    assert_eq!(world.compare(), 9);
    assert_eq!(world.index.bytes(), unhashed + (8 << 9));
}

#[test]
fn key_churn_does_not_rehash_slot_repeatedly() {
    let mut world = World::seeded();
    let kept = |world: &World| {
        world.index.slot(SPACE, SLOT).is_some_and(|slot| slot.sums().heap_bytes() > 0)
    };
    for key in 0..4097 {
        assert!(!kept(&world), "of {key} keys");
        world.put(key);
    }
    assert!(kept(&world));
    world.remove(100, 2000);
    assert!(kept(&world), "it would have to be hashed as soon as some keys come back");
    world.remove(2000, 4000);
    assert!(!kept(&world));
    world.compare();
}

#[test]
fn records_of_local_keyspaces_are_not_hashed() {
    let mut index = MemoryIndex::default();
    index.seed_digests(SEED, false);
    for keyspace in [KeyspaceId::LOCAL, KeyspaceId::RAFT] {
        for key in 0..100_u8 {
            let header = Header {
                version: Version::default(),
                tombstone: true,
                value_type: ValueType::STRING,
                tag: 0,
                expire_ms: 0,
                value_len: 0,
            };
            index.insert(keyspace, SLOT, &[key], Entry::new(&header, Address::NOWHERE));
        }
        assert_eq!(index.sum(keyspace, SLOT, SLOT), 0);
        assert_eq!(index.bucket_sums(keyspace, SLOT, 9), [0]);
        assert_eq!(index.tombstones(keyspace, SLOT, SLOT), 100);
    }
}

#[test]
fn a_slot_takes_little_memory() {
    assert_eq!(size_of::<SlotIndex>(), 88);
}

#[test]
fn check_detects_and_repairs_wrong_sums() {
    let mut world = World::seeded();
    for key in 0..300 {
        world.put(key);
    }
    assert_eq!(world.check(), (vec![], 2));
    world.index.keeps_replaced = true;
    world.put(17);
    world.index.keeps_replaced = false;
    assert_eq!(world.check().0, [(SPACE, SLOT)]);
    world.compare();
    assert_eq!(world.check().0, []);
    // What stays of a slot whose keys have all gone is found as well.
    world.index.keeps_replaced = true;
    world.remove(0, u64::MAX);
    assert_ne!(world.index.sum(SPACE, SLOT, SLOT), 0);
    assert_eq!(world.check().0, [(SPACE, SLOT)]);
    world.compare();
}

#[test]
fn large_slot_check_is_incremental_and_follows_changes() {
    let mut world = World::seeded();
    for key in 0..40_000 {
        world.put(key);
    }
    assert_eq!(world.check(), (vec![], 4));
    for is_wrong in [false, true] {
        world.index.keeps_replaced = is_wrong;
        world.put(17);
        world.index.keeps_replaced = false;
        let mut check = Check::default();
        let mut wrong = Vec::new();
        while !check.is_complete() {
            wrong.extend(check::step(&mut world.index, &mut check).1);
            for key in [5, 16_383, 16_384, 39_000] {
                world.put(key);
            }
            let from = 100 + world.below(30_000);
            world.remove(from, from + 10);
        }
        assert_eq!(wrong.len(), usize::from(is_wrong));
        world.compare();
    }
    // All keys go between two steps.
    let mut check = Check::default();
    assert_eq!(check::step(&mut world.index, &mut check), (16384, None));
    world.remove(0, u64::MAX);
    assert_eq!(check::step(&mut world.index, &mut check), (0, None));
    assert!(check.is_complete());
}

#[test]
fn copy_is_exact_and_in_bounded_pieces_while_the_slot_changes() {
    for seed in 0..20 {
        let mut world = World { random: seed, ..World::seeded() };
        (0..3000).for_each(|key| world.put(2 * key));
        let expected = Vec::from_iter(world.model.clone());
        world.index.begin_copy((SPACE, SLOT));
        let mut copied = Vec::new();
        loop {
            let before = copied.len();
            let is_done =
                world.index.copy_piece(50, |key, it| copied.push((key.to_vec(), it.header())));
            assert!(copied.len() - before <= 100);
            if is_done {
                break;
            }
            for _ in 0..10 {
                let key = world.below(6500);
                let len = world.below(800);
                match world.below(1000) {
                    0 => {
                        world.index.clear((SPACE, SLOT));
                        world.model.clear();
                    }
                    1..10 => world.remove(key, key + len),
                    10..300 => world.remove(key, key + 1),
                    _ => world.put(key),
                }
            }
        }
        assert_eq!(copied, expected, "seed {seed}");
        world.compare();
    }
}

#[test]
fn only_chunks_with_keys_are_kept_and_walked() {
    let mut world = World::seeded();
    world.put(1);
    let entry = *world.index.get(SPACE, SLOT, &1_u64.to_be_bytes()).unwrap();
    let last = Slot::new(kvorum_core::SLOTS - 1).unwrap();
    world.index.insert(SPACE, last, b"k", entry);
    assert_eq!(world.index.slots((SPACE, Slot::default())).count(), 128);
    assert_eq!(Vec::from_iter(world.index.range(SPACE, SLOT, SLOT).map(|(slot, _)| slot)), [SLOT]);
    world.index.clear((SPACE, last));
    world.remove(0, 2);
    assert!(world.index.keyspaces.is_empty());
}
