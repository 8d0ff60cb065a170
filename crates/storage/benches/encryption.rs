//! Benchmark of the CPU time of puts, including follow-up work, and reads, with and without
//! encryption.
//!
//! Two stores on disks in memory take the same work in turns, a small portion each, so that whatever
//! else the machine does falls on both. Prints one line per kind of work, separated by tabs: its
//! name, the median microseconds of one operation without encryption and with it.
//! `cargo xtask bench security-operations` prints the figures as a table.

use std::error::Error;
use std::io::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Hlc, KeyspaceId, NodeId, Record, Slot, Store as _, ValueType, Version, Writer};
use kvorum_storage::{MasterKey, MemDisk, Options, Seed, Store};
use rustix::time::{ClockId, clock_gettime};

/// How many keys are overwritten over and over.
const KEYS: u64 = 100_000;
/// Bytes of a value.
const VALUE: usize = 100;
/// How often each store has a portion of each kind.
const ROUNDS: u64 = 200;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// CPU time of this thread, in nanoseconds.
fn cpu_time() -> i64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

fn open(encrypted: bool) -> Outcome<Store> {
    let keys = [MasterKey::new(&[3; 32])];
    let master_keys = keys.into_iter().filter(|_| encrypted).collect();
    // Nothing is compacted and no checkpoint is written: only puts count.
    let options = Options { checkpoint_min_bytes: u64::MAX, master_keys, ..Options::default() };
    Ok(Store::open(Arc::new(MemDisk::default()), options, Seed { bytes: [1; 32] })?.0)
}

fn record(n: u64) -> Outcome<Record> {
    let key = Bytes::from(format!("key:{:012}", n * 618_033 % KEYS));
    Ok(Record {
        keyspace: KeyspaceId::DEFAULT,
        slot: Slot::of(&key),
        key,
        version: Version { hlc: Hlc(n), writer: Writer::new(NodeId::new(1).ok_or("an id")?, 1) },
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value: Some(Bytes::from(vec![n as u8; VALUE])),
    })
}

/// Puts records, `turn` of them before each sync, and returns how many microseconds one took.
fn puts(store: &mut Store, from: u64, turn: u64, turns: u64) -> Outcome<f64> {
    let records: Vec<Record> = (from..from + turn * turns).map(record).collect::<Outcome<_>>()?;
    let begun = cpu_time();
    for records in records.chunks(turn as usize) {
        for record in records {
            store.put(record.clone())?;
        }
        if let Some(job) = store.seal() {
            store.complete(job.run())?;
        }
    }
    Ok((cpu_time() - begun) as f64 / 1000.0 / (turn * turns) as f64)
}

fn gets(store: &mut Store, from: u64) -> Outcome<f64> {
    let records: Vec<Record> = (from..from + 2000).map(record).collect::<Outcome<_>>()?;
    let begun = cpu_time();
    for Record { keyspace, slot, key, .. } in &records {
        store.value(*keyspace, *slot, key)?.ok_or("a key is absent")?;
    }
    Ok((cpu_time() - begun) as f64 / 1000.0 / records.len() as f64)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Gives both stores the same work by turns, and prints what it takes.
fn compare(
    name: &str,
    stores: &mut [Store; 2],
    mut work: impl FnMut(&mut Store, u64) -> Outcome<f64>,
) -> Outcome<()> {
    let mut taken = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        for (store, taken) in stores.iter_mut().zip(&mut taken) {
            taken.push(work(store, round)?);
        }
    }
    let [plain, encrypted] = taken.map(median);
    writeln!(std::io::stdout(), "{name}\t{plain:.2}\t{encrypted:.2}")?;
    Ok(())
}

fn main() -> Outcome<()> {
    let mut stores = [open(false)?, open(true)?];
    for store in &mut stores {
        puts(store, 0, 100, KEYS / 100)?;
    }
    for turn in [1, 16, 64, 256] {
        let name = format!("a put, {turn} per sync");
        let from = |round| KEYS * (turn + 1) + round * turn * 10;
        compare(&name, &mut stores, |store, round| puts(store, from(round), turn, 10))?;
    }
    compare("a get", &mut stores, |store, round| gets(store, round * 2000))
}
