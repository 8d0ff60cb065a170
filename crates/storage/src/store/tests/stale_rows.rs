//! Rows of a table go back to an earlier version, with valid checksums, as in a stale page.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex};

use kvorum_core::{Change, Cursor, KeyspaceId, Record, SLOTS, ScanLimit, Slot, Store as _, Want};

use super::rig::{KEYSPACE, open, record, rest, small, sync};
use crate::engine::pages::{Pages, Watch};
use crate::{Disk, Engine, EngineKind, OpenEngine, Options, SimDisk, Store};

const LOCAL: KeyspaceId = KeyspaceId(0);

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Keeps the engine that was opened last, so that its rows can change under a running store.
#[derive(Default)]
struct Tap(Mutex<Option<Arc<dyn Engine>>>);

impl std::fmt::Debug for Tap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tap")
    }
}

impl OpenEngine for Tap {
    fn kind(&self) -> EngineKind {
        EngineKind::Redb
    }

    fn open(&self, disk: &Arc<dyn Disk>, anew: bool) -> io::Result<Arc<dyn Engine>> {
        let watch = Watch { loses_rows: true, ..Watch::default() };
        let engine = Pages(Arc::new(watch)).open(disk, anew)?;
        *self.0.lock().unwrap() = Some(Arc::clone(&engine));
        Ok(engine)
    }
}

/// When the rows go stale.
#[derive(Clone, Copy, Debug, PartialEq)]
enum When {
    Stopped,
    Running,
    /// In a running store, whose next transaction rewrites every leaf.
    BeforeTransaction,
}

struct Rig {
    disk: SimDisk,
    tap: Arc<Tap>,
    store: Store,
    keyspace: KeyspaceId,
    /// The version of every key that was ever written; `None` after its removal.
    model: BTreeMap<Vec<u8>, Option<u64>>,
}

impl Rig {
    fn new(keyspace: KeyspaceId) -> Rig {
        let mut rig = Rig::open(SimDisk::new(), keyspace, BTreeMap::new());
        rig.store.seed_digests(kvorum_core::digest::Seed::default());
        rig.put("{z}", 0..1, 1);
        rest(&mut rig.store);
        rig
    }

    fn open(disk: SimDisk, keyspace: KeyspaceId, model: BTreeMap<Vec<u8>, Option<u64>>) -> Rig {
        let tap = Arc::<Tap>::default();
        // One segment and no scrub: neither gives a stale row away.
        let options = Options {
            engine: Some(tap.clone()),
            segment_bytes: 1 << 20,
            scrub_bytes_per_second: 0,
            ..small()
        };
        let (store, recovery) = open(&disk, &options, disk.calls());
        assert_eq!(recovery.corruption, None);
        Rig { disk, tap, store, keyspace, model }
    }

    /// Another store, on a copy of the disk.
    fn restart(&self) -> Rig {
        let disk = self.disk.snapshot();
        disk.kill();
        Rig::open(disk, self.keyspace, self.model.clone())
    }

    fn put(&mut self, tag: &str, numbers: Range<u32>, version: u64) {
        for key in numbers.map(|n| key(tag, n)) {
            let record = Record { keyspace: self.keyspace, ..record(&key, version, Some(b"v")) };
            self.store.put(record).unwrap();
            self.model.insert(key, Some(version));
        }
        sync(&mut self.store);
    }

    fn remove(&mut self, tag: &str, numbers: Range<u32>) {
        let from = key(tag, numbers.start);
        let to = key(tag, numbers.end).into();
        let slot = Slot::of(&from);
        let removal = Change::Remove { keyspace: self.keyspace, slot, from: from.into(), to };
        self.store.commit(&[removal]).unwrap();
        self.model.extend(numbers.map(|n| (key(tag, n), None)));
        sync(&mut self.store);
    }

    fn engine(&self) -> Arc<dyn Engine> {
        self.tap.0.lock().unwrap().clone().unwrap()
    }

    /// Runs a transaction.
    fn flush(&mut self) {
        self.store.maintenance.checkpoints.want();
        rest(&mut self.store);
    }

    fn rows(&self) -> Rows {
        let mut rows = Rows::new();
        let visit = &mut |key: &[u8], value: &[u8]| {
            rows.insert(key.to_vec(), value.to_vec());
            ControlFlow::Continue(())
        };
        self.engine().range(&[], visit).unwrap();
        rows
    }

    /// Reads every key, present or not, and scans them all. No wrong answer may come before the
    /// store has failed; returns whether it has not.
    fn serves(&mut self, case: &str) -> bool {
        for (key, version) in &self.model {
            let found = self.store.header(self.keyspace, Slot::of(key), key);
            if self.store.check_reads().is_err() {
                return false;
            }
            assert_eq!(found.map(|it| it.header.version.hlc.0), *version, "{case}");
        }
        self.scans(case)
    }

    fn scans(&mut self, case: &str) -> bool {
        let from = Cursor::start_of(Slot::default());
        let last = Slot::new(SLOTS - 1).unwrap();
        let limit = ScanLimit { items: usize::MAX, bytes: usize::MAX };
        let page = self.store.page(self.keyspace, &from, last, b"", limit, Want::Header);
        let found: BTreeSet<_> =
            page.items.iter().map(|(it, _)| (&it.key[..], it.version.hlc.0)).collect();
        let live = self.model.iter().filter_map(|(key, version)| Some((&key[..], (*version)?)));
        let is_up = self.store.check_reads().is_ok();
        assert!(!is_up || found == live.collect(), "a scan is wrong: {case}");
        is_up
    }
}

fn key(tag: &str, n: u32) -> Vec<u8> {
    format!("{tag}{n:03}").into_bytes()
}

/// Runs `first` and `second` with a transaction after each, then takes every run of `width` rows
/// back to what `first` left. The store must answer correctly or fail, and be whole after a restart.
fn survives(keyspace: KeyspaceId, width: usize, first: fn(&mut Rig), second: fn(&mut Rig)) {
    let mut original = Rig::new(keyspace);
    first(&mut original);
    original.flush();
    let old = original.rows();
    second(&mut original);
    original.flush();
    let new = original.rows();
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let changed: Vec<_> = keys.into_iter().filter(|key| old.get(*key) != new.get(*key)).collect();
    let mut noticed = 0;
    for page in changed.windows(width.min(changed.len())) {
        let revert = |rig: &Rig| {
            let written = rig.engine().write(&mut |batch| {
                page.iter().try_for_each(|key| match old.get(*key) {
                    Some(value) => batch.put(key, value),
                    None => batch.remove(key),
                })
            });
            written.unwrap();
        };
        for when in [When::Stopped, When::Running, When::BeforeTransaction] {
            let case = format!("{when:?}, rows {page:?}");
            let mut rig = original.restart();
            assert_eq!(rig.store.stats().corrected, 0, "an intact table is restored: {case}");
            assert!(rig.serves(&case));
            if when == When::BeforeTransaction {
                let live = rig.model.clone().into_iter().filter(|(_, it)| it.is_some());
                for (key, _) in live.step_by(7) {
                    let (tag, n) = std::str::from_utf8(&key).unwrap().split_at(3);
                    let n = n.parse().unwrap();
                    rig.put(tag, n..n + 1, 9);
                }
            }
            revert(&rig);
            match when {
                When::Stopped => rig = rig.restart(),
                When::Running => {}
                When::BeforeTransaction => rig.flush(),
            }
            let is_up = rig.scans(&case) && rig.serves(&case);
            let mut rig = rig.restart();
            noticed += u32::from(!is_up);
            assert!(rig.serves(&case), "it fails again: {case}");
        }
    }
    assert!(noticed > 0 || changed.iter().all(|key| key[0] != 2));
}

#[test]
fn stale_leaf_of_large_slot_is_rejected() {
    survives(KEYSPACE, 1, |rig| rig.put("{a}", 0..200, 1), |rig| rig.put("{a}", 90..130, 2));
}

#[test]
fn stale_leaf_of_active_slot_is_rejected() {
    survives(KEYSPACE, 1, |rig| rig.put("{a}", 0..60, 1), |rig| rig.put("{a}", 0..60, 2));
}

#[test]
fn a_stale_local_record_is_never_believed() {
    survives(LOCAL, 1, |rig| rig.put("{a}", 0..3, 1), |rig| rig.put("{a}", 1..2, 2));
}

#[test]
fn stale_statistics_with_correct_total_hide_no_key() {
    let moves = |rig: &mut Rig| {
        rig.remove("{a}", 0..1);
        rig.put("{b}", 0..1, 2);
    };
    survives(KEYSPACE, 2, |rig| rig.put("{a}", 0..1, 1), moves);
}

#[test]
fn reverted_leaf_split_loses_no_keys() {
    let sparse = |rig: &mut Rig| {
        rig.put("{a}", 0..150, 1);
        rig.put("{a}", 900..950, 1);
    };
    for width in [1, 4] {
        survives(KEYSPACE, width, sparse, |rig| rig.put("{a}", 200..260, 2));
    }
}

#[test]
fn reverted_leaf_merge_resurrects_no_keys() {
    for width in [1, 4] {
        survives(
            KEYSPACE,
            width,
            |rig| rig.put("{a}", 0..260, 1),
            |rig| rig.remove("{a}", 70..150),
        );
    }
}

#[test]
fn whole_table_rollback_is_detected() {
    let all = usize::MAX;
    survives(KEYSPACE, all, |rig| rig.put("{a}", 0..200, 1), |rig| rig.put("{a}", 0..200, 2));
}
