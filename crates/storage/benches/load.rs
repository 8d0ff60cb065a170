//! A store under load: small keys are put at full speed, then replaced at full speed for a while.
//! Checkpoints, compaction and new segments go on meanwhile, on a thread of their own as in a node.
//! In the end the store is opened again, as after a crash.
//!
//! Its arguments are numbers of keys. Prints one line per number, separated by tabs; [`Measurements`]
//! has their order. `cargo xtask bench store` makes a section of the page of benchmarks of it.

use std::error::Error;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use kvorum_core::{Hlc, KeyspaceId, Mono, Record, Slot, Store as _, ValueType, Version, Writer};
use kvorum_storage::{Options, RealDisk, Seed, Store, Work, WorkDone};
use rustix::fs::{major, minor};

/// Records of one turn, which share a sync.
const TURN: u64 = 500;
/// Bytes of a value.
const VALUE: usize = 16;
/// Turns between two looks at the size of the store.
const LOOK: usize = 200;
/// A prime, so that all keys have their turn, and consecutive ones lie far from each other.
const STRIDE: u64 = 982_451_653;
/// With this in the environment the program measures one case and ends.
const CASE: &str = "LOAD_KEYS";

type Outcome<T> = Result<T, Box<dyn Error>>;

/// What is measured of one number of keys.
struct Measurements {
    /// New keys per second.
    put: f64,
    /// Keys per second whose value was replaced.
    replaced: f64,
    /// Memory of the process per key, in bytes.
    memory: f64,
    /// The largest size of all files while values were replaced, per byte of live records.
    space: f64,
    /// Bytes written to the disk meanwhile, per byte of the records that were put.
    written: f64,
    /// The longest turn without its sync, in milliseconds.
    pause: f64,
    /// Of a thousand turns, syncs included, one takes longer than this; in milliseconds.
    slow_turn: f64,
    /// The longest turn, in milliseconds.
    slowest_turn: f64,
    /// The most that a start would have had to replay, in MiB.
    replay: f64,
    /// Seconds of the start.
    start: f64,
}

/// The store, and a thread for its background work.
struct Rig {
    store: Store,
    works: Sender<Work>,
    done: Receiver<WorkDone>,
    keys: u64,
    begun: Instant,
    /// Each turn, with its sync and without.
    turns: Vec<(Duration, Duration)>,
    most_disk: u64,
    most_replay: u64,
}

impl Rig {
    fn new(store: Store, keys: u64) -> Rig {
        let (works, to_do) = channel::<Work>();
        let (did, done) = channel();
        // It ends with the rig, whose end of the channel is the only one.
        thread::spawn(move || to_do.iter().try_for_each(|work| did.send(work.run())));
        let turns = Vec::new();
        let begun = Instant::now();
        Rig { store, works, done, keys, begun, turns, most_disk: 0, most_replay: 0 }
    }

    fn record(&self, n: u64) -> Record {
        let key = format!("key:{:012}", n * STRIDE % self.keys);
        Record {
            keyspace: KeyspaceId::DEFAULT,
            slot: Slot::of(key.as_bytes()),
            key: key.into(),
            version: Version { hlc: Hlc(n + 1), writer: Writer(1) },
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value: Some(vec![b'v'; VALUE].into()),
        }
    }

    /// One turn of a node: takes what the background has done, puts records, syncs them.
    fn turn(&mut self, first: u64) -> Outcome<()> {
        let records: Vec<Record> = (first..first + TURN).map(|n| self.record(n)).collect();
        let begun = Instant::now();
        while let Ok(done) = self.done.try_recv() {
            self.store.work_done(done);
        }
        for record in records {
            self.store.put(record)?;
        }
        let now = Mono(u64::try_from(self.begun.elapsed().as_micros())?);
        while let Some(work) = self.store.maintain(now) {
            self.works.send(work)?;
        }
        let job = self.store.seal().ok_or("nothing to sync")?;
        let mut pause = begun.elapsed();
        let synced = job.run();
        let completed = Instant::now();
        self.store.complete(synced)?;
        pause += completed.elapsed();
        self.turns.push((begun.elapsed(), pause));
        if self.turns.len().is_multiple_of(LOOK) {
            let stats = self.store.stats();
            self.most_disk = self.most_disk.max(stats.disk_bytes);
            self.most_replay = self.most_replay.max(stats.replay_bytes);
        }
        Ok(())
    }

    /// Puts records for whole turns, and returns how many per second.
    fn put(&mut self, first: u64, count: u64) -> Outcome<f64> {
        let begun = Instant::now();
        let tenth = (count / TURN / 10).max(1);
        for turn in 0..count / TURN {
            self.turn(first + turn * TURN)?;
            if (turn + 1).is_multiple_of(tenth) {
                let keys = self.keys;
                let did = (turn + 1) * TURN;
                writeln!(std::io::stderr(), "store of {keys} keys: {did} of {count} puts")?;
            }
        }
        Ok(count as f64 / begun.elapsed().as_secs_f64())
    }
}

/// The memory of this process, in bytes.
fn memory() -> Outcome<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no memory")?;
    let kib: f64 = line.split_whitespace().next().ok_or("no number")?.parse()?;
    Ok(kib * 1024.0)
}

/// How many bytes were written to the disk that a directory is on, by whomever. What the system says of this
/// process alone counts whole runs of pages of which a few were written.
fn written(directory: &Path) -> Outcome<f64> {
    let device = rustix::fs::stat(directory)?.st_dev;
    let numbers = [major(device), minor(device)].map(|number| number.to_string());
    let disks = fs::read_to_string("/proc/diskstats")?;
    let mut disks = disks.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let disk = disks.find(|disk| disk.iter().take(2).eq(&numbers));
    let disk =
        disk.ok_or("the directory for temporary files is not on a disk of its own: set TMPDIR")?;
    let sectors: f64 = disk.get(9).ok_or("no number")?.parse()?;
    Ok(sectors * 512.0)
}

fn measure(keys: u64) -> Outcome<Measurements> {
    let directory = tempfile::tempdir()?;
    let options = Options { index_limit_bytes: keys * 200, ..Options::default() };
    let open = |n| -> Outcome<Store> {
        let disk = Arc::new(RealDisk::open(directory.path())?);
        Ok(Store::open(disk, options.clone(), Seed { bytes: [n; 32] })?.0)
    };
    let mut rig = Rig::new(open(1)?, keys);
    let put = rig.put(0, keys)?;
    let memory = memory()? / keys as f64;

    (rig.turns, rig.most_disk) = (Vec::new(), 0);
    let before = written(directory.path())?;
    // Enough that a store of one million keys is written again many times.
    let count = (keys / 2).max(20_000_000);
    let replaced = rig.put(keys, count)?;
    let bytes = written(directory.path())? - before;
    let live = rig.store.stats().live_bytes as f64;
    let record = live / keys as f64;
    let Rig { store, mut turns, most_disk, most_replay, .. } = rig;
    drop(store);
    let milliseconds = |time: Duration| time.as_secs_f64() * 1e3;
    let pause = turns.iter().map(|(_, pause)| *pause).max().unwrap_or_default();
    turns.sort_unstable();
    let slow = turns.get(turns.len() - turns.len() / 1000 - 1).ok_or("too few turns")?.0;
    let slowest = turns.last().ok_or("no turn")?.0;
    let begun = Instant::now();
    let store = open(2)?;
    let start = begun.elapsed().as_secs_f64();
    if store.stats().keys != keys {
        return Err("keys are missing".into());
    }
    Ok(Measurements {
        put,
        replaced,
        memory,
        space: most_disk as f64 / live,
        written: bytes / (record * count as f64),
        pause: milliseconds(pause),
        slow_turn: milliseconds(slow),
        slowest_turn: milliseconds(slowest),
        replay: most_replay as f64 / f64::from(1 << 20),
        start,
    })
}

fn main() -> Outcome<()> {
    if let Ok(keys) = env::var(CASE) {
        let keys: u64 = keys.parse()?;
        if keys == 0 || !keys.is_multiple_of(TURN) {
            return Err(format!("{keys} keys: give a multiple of {TURN}").into());
        }
        let it = measure(keys)?;
        let figures = [
            it.put,
            it.replaced,
            it.memory,
            it.space,
            it.written,
            it.pause,
            it.slow_turn,
            it.slowest_turn,
            it.replay,
            it.start,
        ];
        let figures = figures.map(|figure| format!("{figure:.2}")).join("\t");
        writeln!(std::io::stdout(), "{keys}\t{figures}")?;
        return Ok(());
    }
    // cargo adds an argument of its own.
    for keys in env::args().skip(1).filter(|argument| !argument.starts_with("--")) {
        // A process of its own, so that memory is that of one store.
        let ended = Command::new(env::current_exe()?).env(CASE, keys).status()?;
        ended.success().then_some(()).ok_or("a case has failed")?;
    }
    Ok(())
}
