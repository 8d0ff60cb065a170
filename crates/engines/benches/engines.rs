//! Benchmark of each on-disk index engine against the in-memory index, with memory for all keys and
//! for half of them.
//!
//! Prints one line per case, separated by tabs: its name; puts and gets per second, background work
//! included; megabytes of memory of the process, and on the disk; milliseconds of a start.

use std::error::Error;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;
use std::{env, fs};

use kvorum_core::{Hlc, KeyspaceId, Mono, Record, Slot, Store as _, ValueType, Version, Writer};
use kvorum_engines::{Fjall, Redb, Sqlite};
use kvorum_storage::{EngineKind, OpenEngine, Options, RealDisk, Seed, Store};

const KEYS: u64 = 400_000;
const TURN: u64 = 500;
const GETS: u64 = 100_000;
/// It has no factor in common with the number of keys: consecutive numbers lie far from each other.
const STRIDE: u64 = 618_033;
/// Memory for the index in megabytes: twice what all keys take, and half of it.
const LIMITS: [u64; 2] = [64, 16];

type Outcome<T> = Result<T, Box<dyn Error>>;

fn record(n: u64, version: u64) -> Record {
    let key = format!("key:{:012}", n * STRIDE % KEYS);
    Record {
        keyspace: KeyspaceId::DEFAULT,
        slot: Slot::of(key.as_bytes()),
        key: key.into(),
        version: Version { hlc: Hlc(version), writer: Writer(1) },
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value: Some(vec![b'v'; 100].into()),
    }
}

/// Puts every key once, with a lookup before as a replica does it.
fn fill(store: &mut Store, version: u64) -> Outcome<()> {
    for n in 0..KEYS {
        let record = record(n, version);
        store.header(record.keyspace, record.slot, &record.key);
        store.put(record)?;
        if n % TURN == 0 {
            let work = store.maintain(Mono((version << 40) + (n << 10)));
            if let Some(job) = store.seal() {
                store.complete(job.run())?;
            }
            if let Some(work) = work {
                store.work_done(work.run());
            }
        }
    }
    Ok(store.check_reads()?)
}

fn get(store: &mut Store) -> Outcome<()> {
    for n in 0..GETS {
        let Record { keyspace, slot, key, .. } = record(n * 7, 0);
        store.value(keyspace, slot, &key)?.ok_or("a key is missing")?;
    }
    Ok(store.check_reads()?)
}

/// The memory of this process in bytes; zero where the system does not tell.
fn resident() -> u64 {
    let sizes = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = sizes.split(' ').nth(1).and_then(|pages| pages.parse().ok());
    pages.unwrap_or(0_u64) * 4096
}

/// What the files below a directory take on the disk.
fn taken(directory: &Path) -> Outcome<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let below = entry.file_type()?.is_dir();
        bytes += if below { taken(&entry.path())? } else { entry.metadata()?.len() };
    }
    Ok(bytes)
}

fn measure(kind: EngineKind, limit: u64) -> Outcome<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("index");
    let half = limit << 19;
    let cache_bytes = usize::try_from(half)?;
    let engine: Option<Arc<dyn OpenEngine>> = match kind {
        EngineKind::Log => None,
        EngineKind::Redb => Some(Arc::new(Redb { cache_bytes })),
        EngineKind::Fjall => Some(Arc::new(Fjall { path, cache_bytes: half })),
        EngineKind::Sqlite => Some(Arc::new(Sqlite { path, cache_bytes })),
    };
    let index_limit_bytes = if engine.is_some() { half } else { 2 * half };
    // Segments of which little stays empty, so that the disk shows what is stored.
    let options = Options {
        segment_bytes: 8 << 20,
        index_limit_bytes,
        checkpoint_min_bytes: 32 << 20,
        engine,
        ..Options::default()
    };
    let open = |n| -> Outcome<Store> {
        let disk = Arc::new(RealDisk::open(&directory.path().join("store"))?);
        Ok(Store::open(disk, options.clone(), Seed { bytes: [n; 32] })?.0)
    };
    let mut store = open(1)?;
    let begun = Instant::now();
    fill(&mut store, 1)?;
    fill(&mut store, 2)?;
    let puts = (2 * KEYS) as f64 / begun.elapsed().as_secs_f64();
    let begun = Instant::now();
    get(&mut store)?;
    let gets = GETS as f64 / begun.elapsed().as_secs_f64();
    let memory = resident() >> 20;
    let disk = taken(directory.path())? >> 20;
    drop(store);
    let begun = Instant::now();
    drop(open(2)?);
    let start = begun.elapsed().as_millis();
    let mut out = std::io::stdout();
    writeln!(out, "{kind}, {limit} MiB\t{puts:.0}\t{gets:.0}\t{memory}\t{disk}\t{start}")?;
    Ok(())
}

fn main() -> Outcome<()> {
    // Each case has a process of its own, because memory that was freed does not always go back.
    if let Ok(case) = env::var("ENGINE_CASE") {
        let (name, limit) = case.split_once(' ').ok_or("no case")?;
        let kind = EngineKind::ALL.into_iter().find(|kind| kind.name() == name);
        return measure(kind.ok_or("no engine")?, limit.parse()?);
    }
    for (limit, kind) in LIMITS.into_iter().flat_map(|it| EngineKind::ALL.map(|kind| (it, kind))) {
        // The index in memory refuses keys that it has no memory for.
        if (kind, limit) != (EngineKind::Log, LIMITS[1]) {
            let case = format!("{kind} {limit}");
            let ended = Command::new(env::current_exe()?).env("ENGINE_CASE", case).status()?;
            ended.success().then_some(()).ok_or("a case has failed")?;
        }
    }
    Ok(())
}
