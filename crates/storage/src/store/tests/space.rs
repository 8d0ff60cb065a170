//! Rejection and recovery when the disk or index is full.

use kvorum_core::{Intent, KeyspaceId, Lsn, Mono, Refused, Store as _};

use super::rig::{all, get, no_parity, open, put, record, roomy, small, sync};
use super::world::{Checked, check};
use crate::store::work::{Purpose, Task};
use crate::{Disk as _, Options, SimDisk, Store, Work};

const VALUE: &[u8] = &[5; 4000];

/// Seals, writes and maintains once.
fn turn(store: &mut Store, now: &mut u64) -> Checked {
    *now += 20_000;
    if let Some(job) = store.seal() {
        store.complete(job.run()).map_err(|fatal| format!("{fatal}: {}", fatal.source))?;
    }
    if let Some(work) = store.maintain(Mono(*now)) {
        let done = work.run();
        store.work_done(done);
    }
    Ok(())
}

/// Fills a disk, restarts on it, deletes, and waits for the space to come back.
pub(super) fn fills_and_empties(options: &Options) -> Checked {
    let disk = SimDisk::new();
    disk.set_capacity(Some(24 * u64::from(options.segment_bytes)));
    let (mut store, _) = open(&disk, options, 1);
    let mut now = 0;
    let mut version = 0;
    let mut refused = 0;
    let mut keys = 0u64;
    for n in 0..800u64 {
        // As the driver does: compaction may have begun a short frame at the end of a segment.
        while !store.takes(VALUE.len() + 100, VALUE.len() + 100) {
            turn(&mut store, &mut now)?;
        }
        version += 1;
        match put(&mut store, &n.to_le_bytes(), version, Some(VALUE)) {
            Ok(_) => keys = n,
            Err(Refused::DiskFull) => refused += 1,
            Err(other) => return Err(format!("{other}")),
        }
        turn(&mut store, &mut now)?;
    }
    check!(refused > 100 && store.stats().disk_full, "{refused} of 800 refused, {keys} taken");
    for n in 2..60 {
        drop(store);
        let opened =
            Store::open(std::sync::Arc::new(disk.clone()), options.clone(), super::rig::seed(n));
        let (next, recovery) = opened.map_err(|error| format!("start {n}: {error}"))?;
        check!(recovery.corruption.is_none(), "{:?}", recovery.corruption);
        store = next;
        turn(&mut store, &mut now)?;
        let mut note = record(b"note", n, Some(b"x"));
        note.keyspace = KeyspaceId::LOCAL;
        check!(store.put(note).is_ok(), "a local record was refused");
        turn(&mut store, &mut now)?;
    }
    version += 1;
    check!(put(&mut store, b"more", version, Some(VALUE)).is_err(), "restarts make no space");
    for n in 0..=keys {
        for attempt in 0..200 {
            version += 1;
            let deleted = put(&mut store, &n.to_le_bytes(), version, None).is_ok();
            turn(&mut store, &mut now)?;
            if deleted {
                break;
            }
            check!(attempt < 199, "the delete of {n} is refused for good");
        }
    }
    for _ in 0..400 {
        turn(&mut store, &mut now)?;
    }
    for n in 0..100u64 {
        while !store.takes(VALUE.len() + 100, VALUE.len() + 100) {
            turn(&mut store, &mut now)?;
        }
        version += 1;
        let taken = put(&mut store, &n.to_le_bytes(), version, Some(VALUE));
        check!(taken.is_ok(), "{n}: {taken:?} after everything was deleted");
        turn(&mut store, &mut now)?;
    }
    Ok(())
}

#[test]
fn full_disk_refuses_values_and_recovers_after_deletes() {
    fills_and_empties(&small()).unwrap();
}

#[test]
fn disk_limit_acts_like_full_disk() {
    let options = Options { max_disk_bytes: 16 * (64 << 10), ..small() };
    let disk = SimDisk::new();
    let (mut store, _) = open(&disk, &options, 1);
    let mut now = 0;
    let mut refused = 0;
    for n in 0..600u64 {
        refused += u64::from(put(&mut store, &n.to_le_bytes(), n + 1, Some(VALUE)).is_err());
        turn(&mut store, &mut now).unwrap();
        assert!(store.stats().disk_bytes <= options.max_disk_bytes);
    }
    assert!(refused > 100);
}

#[test]
fn delete_reserve_survives_stalled_maintenance() {
    let options = Options {
        segment_bytes: 256 << 10,
        max_disk_bytes: 16 * (256 << 10),
        ..no_parity(small())
    };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    let mut now = 0u64;
    while store.stats().segments < 4 {
        put(&mut store, &now.to_be_bytes(), 1, Some(VALUE)).unwrap();
        turn(&mut store, &mut now).unwrap();
    }
    // From here on the only piece of background work is one that does not end.
    let sealed = |store: &mut Store| {
        if let Some(job) = store.seal() {
            store.complete(job.run()).unwrap();
        }
    };
    let mut keys = 0u64;
    while put(&mut store, &keys.to_le_bytes(), 1, Some(VALUE)).is_ok() {
        sealed(&mut store);
        keys += 1;
        assert!(keys < 600 && store.stats().disk_bytes <= options.max_disk_bytes);
    }
    for n in 0..10u64 {
        assert!(put(&mut store, &n.to_le_bytes(), 2, None).is_ok(), "delete {n} of {keys}");
        sealed(&mut store);
    }
}

#[test]
fn a_full_index_refuses_new_keys_only() {
    let options = Options { index_limit_bytes: 708, ..small() };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    let keys: Vec<_> = (0..100u64)
        .filter(|n| put(&mut store, &n.to_le_bytes(), n + 1, Some(b"v")).is_ok())
        .collect();
    assert_eq!(keys, (0..9).collect::<Vec<_>>());
    assert_eq!(put(&mut store, b"new", 200, Some(b"v")), Err(Refused::IndexFull));
    assert!(put(&mut store, &3u64.to_le_bytes(), 201, Some(b"w")).is_ok());
    assert!(put(&mut store, &4u64.to_le_bytes(), 202, None).is_ok());
    assert!(put(&mut store, b"unknown", 203, None).is_ok());
    assert_eq!(put(&mut store, b"and so on", 204, None), Err(Refused::IndexFull));
    let mut note = record(b"note", 1, Some(b"x"));
    note.keyspace = KeyspaceId::LOCAL;
    assert!(store.put(note).is_ok());
}

#[test]
fn oversized_record_is_refused_permanently() {
    let (mut store, _) = open(&SimDisk::new(), &small(), 1);
    let huge = vec![0; 20 << 10];
    assert_eq!(put(&mut store, b"a", 1, Some(&huge)), Err(Refused::TooLarge));
    assert!(put(&mut store, b"a", 1, Some(&huge[..8 << 10])).is_ok());
}

#[test]
fn full_frame_refuses_only_until_next_turn() {
    let (mut store, _) = open(&SimDisk::new(), &small(), 1);
    let mut taken = 0;
    while put(&mut store, &[taken], 1, Some(VALUE)).is_ok() {
        taken += 1;
    }
    assert_eq!(put(&mut store, b"x", 1, Some(VALUE)), Err(Refused::FrameFull));
    assert!((2..=4).contains(&taken), "{taken}");
    let mut now = 0;
    turn(&mut store, &mut now).unwrap();
    assert!(put(&mut store, b"x", 1, Some(VALUE)).is_ok());
}

#[test]
fn expected_turn_fits_one_frame_at_segment_end() {
    let (mut store, _) = open(&SimDisk::new(), &small(), 1);
    let mut now = 0;
    let mut version = 0;
    for _ in 0..100 {
        let weight = record(&[0; 8], 1, Some(&[5; 900])).weight() + crate::log::RECORD_HEADER;
        if !store.takes(10 * weight, 10 * weight) {
            // Compaction has begun a frame that is too short.
            turn(&mut store, &mut now).unwrap();
        }
        store.expect(10 * weight);
        for _ in 0..10 {
            version += 1;
            put(&mut store, &(version % 70u64).to_le_bytes(), version, Some(&[5; 900])).unwrap();
        }
        turn(&mut store, &mut now).unwrap();
    }
}

#[test]
fn open_frame_contents_reduce_admission_capacity() {
    let (mut store, _) = open(&SimDisk::new(), &small(), 1);
    assert!(store.takes(8 << 10, 8 << 10), "the next frame has room for it");
    // Not let in by whoever asks: entries of a log of Raft, or what follows from them.
    put(&mut store, b"other", 1, Some(&[5; 8 << 10])).unwrap();
    assert!(store.takes(4 << 10, 4 << 10));
    assert!(!store.takes(12 << 10, 12 << 10));
    assert!(store.takes(12 << 10, 0), "what was let in is written already");
}

#[test]
fn compaction_uses_limited_share_of_open_frame() {
    let (mut store, _) = open(&SimDisk::new(), &small(), 1);
    let mut now = 0;
    let mut version = 0;
    let mut longest = 0;
    for _ in 0..300 {
        for key in 0..3u64 {
            version += 1;
            // Most of what is overwritten is dead; some of it lives on in every segment.
            let key = if version % 10 == 0 { version } else { key };
            let record = || record(&key.to_le_bytes(), version, Some(&[5; 900]));
            if store.put(record()).is_err() {
                // A frame at the end of a segment is short.
                turn(&mut store, &mut now).unwrap();
                store.put(record()).unwrap();
            }
        }
        turn(&mut store, &mut now).unwrap();
        for _ in 0..8 {
            now += 20_000;
            if let Some(work) = store.maintain(Mono(now)) {
                store.work_done(work.run());
            }
        }
        let open = store.tail.open.as_ref();
        longest = longest.max(open.map_or(0, |open| open.buffer.len()));
    }
    assert!((2000..6000).contains(&longest), "{longest} bytes of copies");
}

#[test]
fn disk_smaller_than_segment_fails_open_clearly() {
    let disk = SimDisk::new();
    disk.set_capacity(Some(1000));
    let opened = Store::open(std::sync::Arc::new(disk), small(), super::rig::seed(1)).map(|_| ());
    let text = opened.unwrap_err().to_string();
    assert!(text.contains("65536 bytes"), "{text}");
}

#[test]
fn spare_is_removed_after_failed_sync() {
    // The file, then its name.
    for sync in [2, 3] {
        let disk = SimDisk::new();
        let (mut store, _) = open(&disk, &small(), 1);
        let before = disk.list().unwrap();
        let work = store.maintain(Mono(0)).unwrap();
        disk.fail_at(disk.calls() + sync, std::io::ErrorKind::Other);
        let done = work.run();
        store.work_done(done);
        assert_eq!(disk.list().unwrap(), before);
        let stats = store.stats();
        assert_eq!((stats.failures, stats.spares), (1, 0));
    }
}

/// A store whose background work takes its time: every piece of it as long as `slow` turns.
struct Slow {
    disk: SimDisk,
    store: Store,
    slow: u64,
    work: Option<(Work, u64)>,
    turns: u64,
    version: u64,
}

impl Slow {
    fn new(options: &Options, slow: u64) -> Slow {
        let disk = SimDisk::new();
        let (store, _) = open(&disk, options, 1);
        Slow { disk, store, slow, work: None, turns: 0, version: 0 }
    }

    fn put(&mut self, key: u64, value: Option<&[u8]>) -> bool {
        self.version += 1;
        put(&mut self.store, &key.to_le_bytes(), self.version, value).is_ok()
    }

    fn turn(&mut self) {
        self.turns += 1;
        if let Some((work, _)) = self.work.take_if(|(_, until)| *until <= self.turns) {
            let done = work.run();
            self.store.work_done(done);
        }
        // A turn of half a millisecond.
        if let Some(work) = self.store.maintain(Mono(self.turns * 500)) {
            self.work = Some((work, self.turns + self.slow));
        }
        if let Some(job) = self.store.seal() {
            self.store.complete(job.run()).unwrap();
        }
    }

    /// Puts new keys, so many in a turn, until one is refused; returns how many were taken.
    fn fill(&mut self, value: &[u8], in_a_turn: u64) -> u64 {
        for key in 0.. {
            if !self.put(key, Some(value)) {
                return key;
            }
            if key % in_a_turn == 0 {
                self.turn();
            }
        }
        0
    }

    /// Deletes keys far from each other, one in a turn; returns how often a delete was refused at
    /// first, and the longest that one was refused, in turns.
    fn delete(&mut self, keys: u64, stride: u64, most: u64) -> (u64, u64) {
        let mut refused = 0;
        let mut longest = 0;
        for n in 0..most.min(keys) {
            let begun = self.turns;
            while !self.put(n * stride % keys, None) {
                self.turn();
                assert!(self.turns - begun < 5000, "{:?}", self.store.stats());
            }
            refused += u64::from(self.turns > begun);
            longest = longest.max(self.turns - begun);
            self.turn();
        }
        (refused, longest)
    }
}

/// Fills a disk with live data and deletes it, one key in a turn.
pub(super) fn deletes_go_on(options: &Options) -> Checked {
    // Values as short as a tombstone, shorter than a block, longer than one; alone in their frames
    // or with others; deleted in their order or scattered.
    for (len, in_a_turn, stride) in [(0, 16, 1), (100, 1, 7919), (8000, 1, 1), (8000, 1, 7919)] {
        // A piece of background work takes a few syncs, a turn takes one.
        let mut slow = Slow::new(options, 4);
        let keys = slow.fill(&vec![5; len], in_a_turn);
        let (refused, longest) = slow.delete(keys, stride, 800);
        check!(
            refused == 0,
            "{refused} deletes of {keys} keys refused, one for {longest} turns \
             ({len} bytes, {in_a_turn} in a turn, stride {stride})"
        );
    }
    Ok(())
}

#[test]
fn deletes_succeed_on_disk_full_of_live_data() {
    let bytes = 256 << 10;
    let options = Options { segment_bytes: bytes, max_disk_bytes: 32 << 18, ..small() };
    deletes_go_on(&options).unwrap();
}

#[test]
fn smallest_disk_survives_fill_and_delete_cycles() {
    let options = Options { max_disk_bytes: 8 * (64 << 10), ..small() };
    let mut slow = Slow::new(&options, 2);
    for _ in 0..3 {
        let keys = slow.fill(VALUE, 1);
        assert!(keys > 5, "{keys}");
        slow.delete(keys, 1, keys);
        for _ in 0..400 {
            slow.turn();
        }
    }
}

#[test]
fn deletes_reclaim_space_on_externally_filled_disk() {
    // No checkpoint is due: the first one has to find room where there is none.
    let options = Options { checkpoint_min_bytes: 1 << 30, ..small() };
    for options in [no_parity(options.clone()), roomy(options)] {
        let mut slow = Slow::new(&options, 2);
        for n in 0..200 {
            slow.put(n, Some(VALUE));
            slow.turn();
        }
        while slow.store.space.spares() < slow.store.capacity().wanted_spares() {
            slow.turn();
            assert!(slow.turns < 50_000, "{:?}", slow.store.stats());
        }
        assert_eq!(slow.store.stats().checkpoint, Lsn(0));
        slow.disk.set_capacity(Some(slow.store.stats().disk_bytes));
        let keys = slow.fill(VALUE, 1).max(200);
        slow.delete(keys, 1, keys);
        assert!(slow.store.stats().checkpoint > Lsn(0));
        for _ in 0..100 {
            slow.turn();
        }
        assert!(slow.put(0, Some(VALUE)), "{:?}", slow.store.stats());
    }
}

#[test]
fn scattered_deletes_reclaim_space_despite_slow_maintenance() {
    let options = roomy(Options { max_disk_bytes: 96 * (256 << 10), ..small() });
    for (len, in_a_turn) in [(100, 8), (8000, 1)] {
        let mut slow = Slow::new(&options, 100);
        let keys = slow.fill(&vec![5; len], in_a_turn);
        let (refused, longest) = slow.delete(keys, 7919, 600);
        // Some dozens of pieces: a checkpoint, and a segment or two compacted.
        assert!(refused > 0 && longest < 3000, "{refused} of {keys}, one for {longest} turns");
    }
}

#[test]
fn checkpoint_fits_disk_full_of_short_records() {
    let options = Options { segment_bytes: 256 << 10, ..small() };
    let disk = SimDisk::new();
    disk.set_capacity(Some(20 * u64::from(options.segment_bytes)));
    let (mut store, _) = open(&disk, &options, 1);
    let mut now = 0;
    let mut key = 0u64;
    let mut refused = 0;
    while refused < 300 {
        for _ in 0..8 {
            key += 1;
            let taken = put(&mut store, &key.to_le_bytes(), key, Some(&VALUE[..100]));
            refused += u64::from(taken.is_err());
        }
        turn(&mut store, &mut now).unwrap();
    }
    let last = store.durable();
    store.maintenance.checkpoints.want();
    for _ in 0..200 {
        turn(&mut store, &mut now).unwrap();
    }
    assert!(store.stats().checkpoint >= last, "{:?}", store.stats());
}

/// Segments start at 88 KiB and grow to 256 KiB.
fn growing(options: Options) -> Options {
    Options { segment_bytes: 256 << 10, min_segment_bytes: 0, ..options }
}

/// The lengths of all segment and spare files.
fn lengths(disk: &SimDisk) -> Vec<u64> {
    let names = disk.list().unwrap().into_iter();
    let names = names.filter(|name| name.contains(".log") || name.starts_with("free-"));
    names.map(|name| disk.open(&name).unwrap().size().unwrap()).collect()
}

#[test]
fn nearly_empty_store_keeps_three_short_files() {
    for options in all().map(growing) {
        let disk = SimDisk::new();
        for start in 1..12u64 {
            let (mut store, _) = open(&disk, &options, start);
            let mut now = 0;
            put(&mut store, &start.to_be_bytes(), 1, Some(b"kept")).unwrap();
            if start == 5 {
                for version in 1..200 {
                    put(&mut store, b"big", version, Some(VALUE).filter(|_| version < 199))
                        .unwrap();
                    turn(&mut store, &mut now).unwrap();
                }
                assert!(lengths(&disk).len() >= 7, "a busy store has its reserves");
            }
            for _ in 0..4000 {
                turn(&mut store, &mut now).unwrap();
            }
            assert_eq!(lengths(&disk), [88 << 10; 3], "start {start}");
            assert!((1..=start).all(|key| get(&mut store, &key.to_be_bytes()).is_some()));
        }
    }
}

#[test]
fn largest_write_is_recovered_across_segment_growth() {
    for options in all().map(growing) {
        let disk = SimDisk::new();
        let value = vec![9; options.frame_bytes() - crate::log::RECORD_HEADER - 8];
        let mut keys = 0u64;
        let mut now = 0;
        for start in 1..=9 {
            let (mut store, recovery) = open(&disk, &options, start);
            assert!(recovery.corruption.is_none());
            assert!((0..keys).all(|key| get(&mut store, &key.to_le_bytes()).unwrap().1 == value));
            assert_eq!(lengths(&disk).contains(&(256 << 10)), keys > 64);
            for _ in 0..10 {
                while put(&mut store, &keys.to_le_bytes(), 1, Some(&value)).is_err() {
                    turn(&mut store, &mut now).unwrap();
                }
                keys += 1;
                turn(&mut store, &mut now).unwrap();
            }
        }
    }
}

#[test]
fn short_segments_keep_full_disk_reserves() {
    let options = Options { segment_bytes: 1 << 20, max_disk_bytes: 8 << 20, ..growing(small()) };
    deletes_go_on(&options).unwrap();
}

#[test]
fn dormant_store_accepts_deletes_on_externally_filled_disk() {
    let mut slow = Slow::new(&growing(small()), 1);
    assert!(slow.put(0, Some(VALUE)));
    (0..5000).for_each(|_| slow.turn());
    slow.disk.set_capacity(Some(slow.store.stats().disk_bytes));
    assert_eq!(slow.store.room_for(Intent::NewKey, 2, 100), Err(Refused::DiskFull));
    assert_eq!(slow.store.room_for(Intent::Delete, 2, 100), Ok(()));
    assert!(slow.put(0, None));
}

#[test]
fn dormant_store_reports_an_externally_filled_disk() {
    let mut slow = Slow::new(&growing(no_parity(small())), 1);
    assert!(slow.put(0, Some(VALUE)));
    (0..5000).for_each(|_| slow.turn());
    assert!(!slow.store.stats().disk_full);
    slow.disk.set_capacity(Some(slow.store.stats().disk_bytes));
    assert!(slow.store.stats().disk_full);
    slow.store.maintenance.checkpoints.want();
    (0..5000).for_each(|_| slow.turn());
    assert_eq!(
        slow.store.stats().last_failure,
        Some(("writing a checkpoint", std::io::ErrorKind::StorageFull))
    );
    slow.disk.set_capacity(None);
    assert!(!slow.store.stats().disk_full);
}

#[test]
fn pressure_begins_before_writes_are_rejected() {
    let disk = Options { max_disk_bytes: 32 * (64 << 10), ..no_parity(small()) };
    for options in [disk, Options { index_limit_bytes: 20_000, ..no_parity(small()) }] {
        let (mut store, _) = open(&SimDisk::new(), &options, 1);
        let mut now = 0u64;
        let mut calm = 0;
        let mut pressed = 0;
        while put(&mut store, &now.to_le_bytes(), 1, Some(&VALUE[..3900])).is_ok() {
            turn(&mut store, &mut now).unwrap();
            *if store.is_under_pressure() { &mut pressed } else { &mut calm } += 1;
        }
        assert!(pressed > 20 && calm > pressed, "{calm} writes without pressure, {pressed} with");
    }
}

#[test]
fn full_disk_compaction_overlaps_checkpoints_and_frees() {
    let options = no_parity(small());
    let disk = SimDisk::new();
    disk.set_capacity(Some(24 * u64::from(options.segment_bytes)));
    let (mut store, _) = open(&disk, &options, 1);
    let mut now = 0;
    let mut keys = 0u64;
    for _ in 0..800 {
        while !store.takes(VALUE.len() + 100, VALUE.len() + 100) {
            turn(&mut store, &mut now).unwrap();
        }
        keys += u64::from(put(&mut store, &keys.to_le_bytes(), 1, Some(VALUE)).is_ok());
        turn(&mut store, &mut now).unwrap();
    }
    assert!(store.stats().disk_full);
    for n in (0..keys).filter(|n| n % 3 > 0) {
        put(&mut store, &n.to_le_bytes(), 2, None).unwrap();
    }

    let mut beside_checkpoint = 0;
    let mut beside_free = 0;
    for _ in 0..40 {
        now += 20_000;
        super::rig::sync(&mut store);
        store.maintenance.checkpoints.want();
        let Some(work) = store.maintain(Mono(now)) else { continue };
        match (&work.task, &work.compaction) {
            (Task::Free { .. }, Some(Task::Read(Purpose::Compaction, _) | Task::ReadLive(_))) => {
                beside_free += 1;
            }
            (_, Some(Task::Read(Purpose::Compaction, _) | Task::ReadLive(_))) => {
                beside_checkpoint += 1;
            }
            _ => {}
        }
        store.work_done(work.run());
    }
    assert!(beside_checkpoint > 0 && beside_free > 0, "{beside_checkpoint}, {beside_free}");
    assert!(!store.stats().disk_full);
}

/// A full node may have few turns, since it refuses writes. One copies, and the next frees.
#[test]
fn nearly_dead_segments_are_freed_in_two_turns() {
    let options = Options { max_disk_bytes: 40 * (64 << 10), ..no_parity(small()) };
    let (mut store, _) = open(&SimDisk::new(), &options, 1);
    let mut now = 0;
    for n in 0..1000_u64 {
        // The short values outlive the long ones, so no segment empties by itself.
        let _ = put(&mut store, &n.to_le_bytes(), 1, Some(VALUE));
        if n % 3 == 0 {
            let _ = put(&mut store, &[&n.to_le_bytes()[..], b"+"].concat(), 1, Some(b"short"));
        }
        turn(&mut store, &mut now).unwrap();
    }
    assert!(store.stats().disk_full);
    for n in 0..1000_u64 {
        let key = n.to_le_bytes();
        if get(&mut store, &key).is_some() {
            put(&mut store, &key, 2, None).unwrap();
        }
        if n % 100 == 99 {
            sync(&mut store);
        }
    }
    let mut turns = 0;
    while store.stats().disk_full {
        turns += 1;
        now += 20_000;
        while let Some(work) = store.maintain(Mono(now)) {
            store.work_done(work.run());
        }
        sync(&mut store);
        assert!(turns < 100);
    }
    assert_eq!(turns, 2);
}

#[test]
fn routine_checkpoints_yield_to_compaction_when_full() {
    let options = Options { checkpoint_min_bytes: 4096, ..no_parity(small()) };
    let disk = SimDisk::new();
    disk.set_capacity(Some(24 * u64::from(options.segment_bytes)));
    let (mut store, _) = open(&disk, &options, 1);
    let mut now = 0;
    for _ in 0..500 {
        turn(&mut store, &mut now).unwrap();
    }
    let mut keys = 0u64;
    // The spares are ready. Every segment is half dead, and no more maintenance runs until the disk
    // is full.
    while put(&mut store, &(keys / 2).to_le_bytes(), keys + 1, Some(VALUE)).is_ok() {
        keys += 1;
        sync(&mut store);
    }
    let mut reads = 0;
    let mut checkpoints = 0;
    for _ in 0..1000 {
        now += 20_000;
        sync(&mut store);
        let Some(work) = store.maintain(Mono(now)) else { continue };
        let is_read =
            |task: &Task| matches!(task, Task::Read(Purpose::Compaction, _) | Task::ReadLive(_));
        if store.stats().disk_full {
            reads += usize::from(is_read(&work.task) || work.compaction.iter().any(is_read));
            checkpoints += usize::from(matches!(work.task, Task::CheckpointEnd(_)));
        }
        store.work_done(work.run());
    }
    assert!(!store.stats().disk_full);
    assert!(reads >= 3 && checkpoints == 1, "{checkpoints} checkpoints beside {reads} reads");
}
