//! The map against a `BTreeMap`.

use std::collections::BTreeMap;

use kvorum_core::{Header, Hlc, ValueType, Version, Writer};

use super::*;
use crate::log::Address;

struct Model {
    map: KeyMap,
    expected: BTreeMap<Vec<u8>, Entry>,
    random: u64,
}

impl Model {
    fn new(seed: u64) -> Model {
        Model { map: KeyMap::default(), expected: BTreeMap::new(), random: seed }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % bound
    }

    fn insert(&mut self, number: u64) {
        let header = Header {
            version: Version { hlc: Hlc(self.below(1 << 30)), writer: Writer(0) },
            tombstone: false,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value_len: 0,
        };
        let entry = Entry::new(&header, Address::NOWHERE);
        assert_eq!(self.map.insert(&key(number), entry), self.expected.insert(key(number), entry));
    }

    fn remove(&mut self, number: u64) {
        assert_eq!(self.map.remove(&key(number)), self.expected.remove(&key(number)));
    }

    fn remove_range(&mut self, from: u64, to: u64) {
        let mut removed = BTreeMap::new();
        self.map.remove_range(&key(from), &key(to), |key, entry| {
            assert_eq!(removed.insert(key.as_slice().to_vec(), *entry), None);
        });
        assert_eq!(removed, self.expected.extract_if(key(from)..key(to), |_, _| true).collect());
    }

    fn compare(&mut self, reach: u64) {
        let plain = |(key, entry): (&IndexKey, &Entry)| (key.as_slice().to_vec(), *entry);
        let owned = |(key, entry): (&Vec<u8>, &Entry)| (key.clone(), *entry);
        assert!(self.map.range(b"", None).map(plain).eq(self.expected.iter().map(owned)));
        assert_eq!(self.map.unordered().count(), self.expected.len());
        for key in (0..reach).map(key) {
            assert_eq!(self.map.leaf(&key).unwrap().get(&key), self.expected.get(&key));
        }
        for _ in 0..8 {
            let from = self.below(reach);
            let to = key(from + self.below(reach / 2));
            let from = key(from);
            let found = self.map.range(&from, Some(&to)).map(plain);
            assert!(found.eq(self.expected.range(from.clone()..to.clone()).map(owned)));
            assert!(from == to || self.map.range(&to, Some(&from)).next().is_none());
        }
    }
}

/// Inline and heap keys that sort like their numbers.
fn key(number: u64) -> Vec<u8> {
    [&number.to_be_bytes()[4..], &[0; 28][..number as usize % 29]].concat()
}

#[test]
fn random_changes_agree_with_a_btree_map() {
    for (seed, reach) in [4, 30, 900, 1100, 3000, 12_000].into_iter().enumerate() {
        let mut model = Model::new(seed as u64);
        for insert_percent in [100, 90, 50, 10, 70, 0, 95] {
            for _ in 0..2 * reach {
                let number = model.below(reach);
                if model.below(100) < insert_percent {
                    model.insert(number);
                } else {
                    model.remove(number);
                }
            }
            model.compare(reach);
            let from = model.below(reach);
            let len = model.below(reach);
            model.remove_range(from, from + len);
            model.compare(reach);
        }
        model.remove_range(0, reach);
        assert!(matches!(&model.map, KeyMap::One(leaf) if leaf.is_full()), "nothing is allocated");
    }
}

#[test]
fn a_queue_keeps_few_leaves_in_either_direction() {
    for ascending in [true, false] {
        let mut model = Model::new(1);
        let number = |step: u64| if ascending { step } else { 20_000 - step };
        for step in 0..20_000 {
            model.insert(number(step));
            if step >= 3000 {
                model.remove(number(step - 3000));
            }
            assert!(model.map.leaves().len() <= 8);
        }
        model.compare(20_001);
    }
}

#[test]
fn a_loaded_map_takes_changes() {
    for len in [0, 1, 7, MAX_BUILT as u64, MAX_BUILT as u64 + 1, 5000] {
        let mut model = Model::new(len);
        (0..len).for_each(|number| model.insert(2 * number));
        let rows = model.expected.iter().map(|(key, entry)| Row::new(key, *entry));
        let rows = Vec::from_iter(rows);
        model.map = KeyMap::from_sorted(rows.chunks(MAX_BUILT).map(<[Row]>::to_vec).collect());
        model.compare(2 * len + 2);
        (0..=len).rev().for_each(|number| model.insert(2 * number + 1));
        model.compare(2 * len + 2);
    }
}
