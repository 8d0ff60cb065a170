//! Model-based tests of the on-disk index, with changes in all three layers.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use kvorum_core::{Header, Hlc, KeyspaceId, Lsn, Slot, ValueType, Version, Writer};

use super::checked::Rows as _;
use super::*;
use crate::disk::{Disk, SimDisk};
use crate::engine::pages::Pages;
use crate::engine::{Engine, Fill, OpenEngine, Visit};
use crate::log::record::RecordRef;

struct World {
    disk: Arc<dyn Disk>,
    table: Table,
    model: BTreeMap<(SlotId, Vec<u8>), Entry>,
    random: u64,
    lsn: u64,
}

fn load(disk: &Arc<dyn Disk>) -> io::Result<(Table, Option<Head>)> {
    Table::load(Pages::default().open(disk, false).unwrap())
}

impl World {
    fn new() -> World {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        let (table, head) = load(&disk).unwrap();
        assert!(head.is_none());
        World { disk, table, model: BTreeMap::new(), random: 1, lsn: 0 }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % bound
    }

    fn key(&mut self, reach: u64) -> (SlotId, Vec<u8>) {
        let n = self.below(reach);
        let slot = Slot::new((n % 3) as u16).unwrap();
        // One key in a hundred is longer than a leaf should be.
        let len = if n.is_multiple_of(100) { 3000 } else { n as usize % 40 };
        let key = [&n.to_be_bytes()[..], &vec![b'x'; len]].concat();
        ((KeyspaceId(1 + (n % 2) as u32), slot), key)
    }

    fn put(&mut self, reach: u64) {
        let (unit, key) = self.key(reach);
        self.lsn += 1;
        let header = Header {
            version: Version { hlc: Hlc(self.lsn), writer: Writer(1) },
            tombstone: self.below(4) == 0,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value_len: 7,
        };
        let address = Address { segment: 1 + (self.lsn / 1000) as u32, offset: self.lsn as u32 };
        let entry = Entry::new(&header, address);
        let old = self.table.set(unit, &key, Some(entry));
        assert_eq!(old, self.model.insert((unit, key), entry));
    }

    fn remove(&mut self, reach: u64, width: u64) {
        let (unit, from) = self.key(reach);
        let to = (u64::from_be_bytes(from[..8].try_into().unwrap()) + width).to_be_bytes();
        let removal = RecordRef::removal(unit.0, unit.1, &from, &to);
        let mut removed = 0;
        self.table.remove(&removal, |_, _| removed += 1);
        let before = self.model.len();
        let is_gone = |at: &(SlotId, Vec<u8>)| at.0 == unit && at.1 >= from && at.1[..] < to[..];
        self.model.retain(|at, _| !is_gone(at));
        assert_eq!(before - self.model.len(), removed);
    }

    fn freeze(&mut self) {
        self.table.freeze(Lsn(self.lsn));
    }

    fn write(&mut self) {
        self.try_write().unwrap();
    }

    fn try_write(&mut self) -> io::Result<()> {
        let frozen = Arc::clone(self.table.frozen().unwrap());
        let head = Head { store_id: 7, ..Head::default() };
        frozen.write(&self.table.engine(), head)
    }

    /// Turns the written table into one of format 2, which has no manifest and no sum of its statistics.
    fn downgrade(&mut self) {
        let engine = self.table.engine();
        let rows = engine.unverified();
        let (_, mut head) = rows.first(&[]).unwrap().unwrap();
        head[0] = 2;
        head.drain(65..73);
        let mut manifest = Vec::new();
        rows.range(row::END, &mut |key, _| {
            manifest.extend((key[0] > row::END[0]).then(|| key.to_vec()));
            ControlFlow::Continue(())
        })
        .unwrap();
        rows.write(&mut |batch| {
            batch.put(row::HEAD, &head)?;
            manifest.iter().try_for_each(|key| batch.remove(key))
        })
        .unwrap();
        self.table = load(&self.disk).unwrap().0;
        assert!(self.table.lacks_manifest());
    }

    fn compare(&mut self) {
        let mut found = Vec::new();
        self.table.scan_all(|(unit, key), entry| {
            found.push(((unit, key.to_vec()), *entry));
        });
        assert!(self.table.failure().is_none(), "{:?}", self.table.failure());
        let expected: Vec<_> = self.model.iter().map(|(at, entry)| (at.clone(), *entry)).collect();
        assert!(found == expected, "{} found, {} expected", found.len(), expected.len());
        assert_eq!(self.table.keys(), expected.len() as u64);
        for _ in 0..50 {
            let (unit, key) = self.key(3000);
            assert_eq!(self.table.get(unit, &key), self.model.get(&(unit, key)).copied());
        }
    }

    /// The lengths of all leaves, which cover everything without a gap.
    fn leaves(&self) -> Vec<usize> {
        let mut lengths = Vec::new();
        leaf::each(&*self.table.engine(), row::BEGIN, |_, leaf| {
            lengths.push(leaf.entries().map(|((_, key), _)| 46 + key.len()).sum());
            ControlFlow::Continue(())
        })
        .unwrap();
        lengths
    }
}

#[test]
fn all_layers_together_are_what_was_changed() {
    let mut world = World::new();
    for round in 0..60 {
        // It grows, turns over, and shrinks.
        let puts = if round < 40 { 300 } else { 5 };
        for _ in 0..puts {
            world.put(3000);
        }
        for _ in 0..20 {
            world.remove(3000, if round < 40 { 5 } else { 300 });
        }
        while world.below(3) == 0 {
            let (unit, _) = world.key(6);
            world.table.clear(unit);
            world.model.retain(|at, _| at.0 != unit);
            (0..20).for_each(|_| world.put(3000));
        }
        world.compare();
        match round % 4 {
            0 => world.freeze(),
            // Written and not known to be: a transaction in flight.
            1 => world.write(),
            // An attempt after one whose outcome is unknown.
            2 => {
                world.write();
                world.table.thaw();
                let (loaded, head) = load(&world.disk).unwrap();
                assert_eq!(head.map(|head| head.format), Some(3));
                assert!(!loaded.lacks_manifest());
                if round < 20 {
                    world.freeze();
                    world.write();
                    world.downgrade();
                }
                let short = world.leaves().iter().filter(|len| **len < 300).count();
                let count = world.leaves().len();
                let keys = world.model.len();
                assert!(short <= 1 + count / 10, "{short} of {count} leaves are short");
                assert!(count <= 2 + keys / 5, "{count} leaves for {keys} keys");
            }
            _ => {}
        }
        world.compare();
    }
    world.freeze();
    world.write();
    world.table.thaw();
    let (table, head) = load(&world.disk).unwrap();
    assert_eq!(head.map(|head| (head.lsn, head.store_id)), Some((Lsn(world.lsn), 7)));
    assert_eq!((&table.totals, &table.keyspaces), (&world.table.totals, &world.table.keyspaces));
    let records: u64 = table.totals.segments.values().map(|live| live.records).sum();
    let key_bytes: usize = world.model.keys().map(|(_, key)| key.len()).sum();
    assert_eq!((records, table.key_bytes()), (world.model.len() as u64, key_bytes as u64));
    world.table = table;
    world.compare();
}

#[test]
fn keys_removed_before_flush_leave_no_trace() {
    let mut world = World::new();
    for _ in 0..500 {
        world.put(300);
    }
    for unit in 0..6 {
        let keyspace = KeyspaceId(1 + unit % 2);
        let slot = Slot::new(unit as u16 / 2).unwrap();
        let removal = RecordRef::removal(keyspace, slot, &[0], &[9]);
        world.table.remove(&removal, |_, _| {});
    }
    assert_eq!((world.table.bytes(), world.table.keys()), (0, 0));
    assert_eq!(world.table.totals, Totals::default());
}

#[test]
fn missing_or_changed_row_never_reads_as_absent() {
    notices_every_missing_or_changed_row(2);
    notices_every_missing_or_changed_row(3);
}

fn notices_every_missing_or_changed_row(format: u32) {
    let mut world = World::new();
    for _ in 0..2000 {
        world.put(1000);
    }
    world.freeze();
    world.write();
    if format == 2 {
        world.downgrade();
    }
    let engine = Pages::default().open(&world.disk, false).unwrap();
    let mut rows = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    engine.range(&[], visit).unwrap();
    for (n, (key, value)) in rows.iter().enumerate() {
        let mut other = (key.clone(), value.clone());
        let at = if n % 3 == 1 { &mut other.1 } else { &mut other.0 };
        let place = n * 7 % at.len();
        at[place] ^= if n % 3 == 1 { 0xff } else { 1 << (n % 8) };
        engine.write(&mut |batch| batch.remove(key)).unwrap();
        if n % 3 != 0 {
            engine.write(&mut |batch| batch.put(&other.0, &other.1)).unwrap();
        }
        let noticed = match load(&world.disk) {
            Err(error) => error.kind() == io::ErrorKind::InvalidData,
            Ok((table, _)) => {
                let absent = |((unit, key), _): &(&(SlotId, Vec<u8>), &Entry)| {
                    table.get(*unit, key).is_none() && table.failure().is_none()
                };
                assert_eq!(world.model.iter().find(absent), None, "row {key:?}");
                table.failure().is_some()
            }
        };
        assert!(noticed, "row {key:?}");
        if n % 3 != 0 {
            engine.write(&mut |batch| batch.remove(&other.0)).unwrap();
        }
        engine.write(&mut |batch| batch.put(key, value)).unwrap();
    }
    assert!(load(&world.disk).is_ok());
}

/// Fails the transactions that a test names, before or after they commit.
struct Unsure {
    engine: Arc<dyn Engine>,
    /// Whether the next transaction commits although it fails.
    failure: Mutex<Option<bool>>,
}

impl Engine for Unsure {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        self.engine.range(after, visit)
    }

    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        let failure = self.failure.lock().unwrap().take();
        let result = |fails: bool| if fails { Err(io::Error::other("injected")) } else { Ok(()) };
        self.engine.write(&mut |batch| fill(batch).and(result(failure == Some(false))))?;
        result(failure == Some(true))
    }

    fn bytes(&self) -> u64 {
        self.engine.bytes()
    }
}

#[test]
fn the_manifest_follows_transactions_whose_outcome_is_unknown() {
    let mut world = World::new();
    let engine = Pages::default().open(&world.disk, false).unwrap();
    let unsure = Arc::new(Unsure { engine, failure: Mutex::default() });
    world.table = Table::load(unsure.clone()).unwrap().0;
    for commits in [[true, true], [false, true], [true, false], [false, false]] {
        (0..200).for_each(|_| world.put(1000));
        world.remove(1000, 200);
        world.freeze();
        for commits in commits {
            *unsure.failure.lock().unwrap() = Some(commits);
            assert_eq!(world.try_write().unwrap_err().to_string(), "injected");
            world.compare();
        }
        world.write();
        world.table.thaw();
        world.compare();
        load(&world.disk).unwrap();
    }
}

/// Returns the first row of slot statistics in place of the second, as a misdirected page does.
struct Misdirected(Arc<dyn Engine>);

impl Engine for Misdirected {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        let mut first = None;
        self.0.range(after, &mut |key, value| {
            if !key.starts_with(row::SLOTS) {
                return visit(key, value);
            }
            let (key, value) = first.get_or_insert_with(|| (key.to_vec(), value.to_vec()));
            visit(key, value)
        })
    }

    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        self.0.write(fill)
    }

    fn bytes(&self) -> u64 {
        self.0.bytes()
    }
}

#[test]
fn duplicate_slot_statistics_are_corrupt_despite_total() {
    let mut world = World::new();
    while world.model.len() < 2 {
        world.put(2);
    }
    world.freeze();
    world.write();
    load(&world.disk).unwrap();
    let engine = Pages::default().open(&world.disk, false).unwrap();
    let error = Table::load(Arc::new(Misdirected(engine))).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}
