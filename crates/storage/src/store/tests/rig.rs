//! A test harness around a store and its disk.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{
    BatchOp, BatchOpKind, Hlc, KeyspaceId, Lsn, Mono, Record, Refused, Slot, Store as _, Stored,
    ValueType, Version, Writer,
};

use crate::engine::pages::Pages;
use crate::{MasterKey, Options, Recovery, Seed, SimDisk, Store};

pub(super) const KEYSPACE: KeyspaceId = KeyspaceId::DEFAULT;

pub(super) fn seed(n: u64) -> Seed {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&n.to_le_bytes());
    Seed { bytes }
}

/// How many eventful lives are tried unless the environment asks for more, as in
/// `STORAGE_SEEDS=5000 cargo test -p kvorum-storage`.
pub(super) const LIVES: u64 = 60;

/// The seeds to try: the first `few`, and more in proportion if more lives are asked for.
pub(super) fn seeds(few: u64) -> std::ops::Range<u64> {
    let asked = std::env::var("STORAGE_SEEDS").ok().and_then(|text| text.parse().ok());
    0..(few * asked.unwrap_or(LIVES)).div_ceil(LIVES)
}

pub(super) fn small() -> Options {
    Options {
        segment_bytes: 64 << 10,
        max_value: 8 << 10,
        checkpoint_min_bytes: 64 << 10,
        compaction_turn_bytes: 4 << 10,
        ..Options::default()
    }
}

pub(super) fn encrypted() -> Options {
    Options { master_keys: vec![MasterKey::new(&[7; 32])], ..small() }
}

/// The index is in the table of an engine.
pub(super) fn materialised() -> Options {
    Options { engine: Some(Arc::new(Pages::default())), ..small() }
}

/// What holds for a store holds for an encrypted one.
pub(super) fn both() -> [Options; 2] {
    [small(), encrypted()]
}

/// And for one with an engine, but for what is said of the files of checkpoints.
pub(super) fn all() -> [Options; 3] {
    [small(), encrypted(), materialised()]
}

/// One of them by turns, where a test takes many seeds.
pub(super) fn any(number: u64) -> Options {
    match number % 3 {
        0 => small(),
        1 => encrypted(),
        _ => materialised(),
    }
}

/// Segments and copies that are long enough for parity to be a small part of them, as in a server.
pub(super) fn roomy(options: Options) -> Options {
    Options { segment_bytes: 256 << 10, compaction_turn_bytes: 64 << 10, ..options }
}

/// Segments before version 9, which have no parity. One damaged byte is beyond repair there, and a
/// frame of one block takes one block, so that tests can count what tiny segments hold.
pub(super) fn no_parity(options: Options) -> Options {
    Options { omits_parity: true, ..options }
}

/// Damages the first block of a checkpoint, and the parity that could repair it.
pub(super) fn destroy(disk: &SimDisk, name: &str) {
    disk.invert(name, 60);
    if name.starts_with("checkpoint") {
        disk.invert(name, disk.contents(name).unwrap().len() as u64 - 4000);
    }
}

/// Whether a file is a checkpoint, or the table that takes the place of one.
pub(super) fn is_checkpoint(name: &str) -> bool {
    name.starts_with("checkpoint") || name.starts_with("engine.")
}

pub(super) fn open(disk: &SimDisk, options: &Options, n: u64) -> (Store, Recovery) {
    Store::open(Arc::new(disk.clone()), options.clone(), seed(n)).unwrap()
}

pub(super) fn record(key: &[u8], version: u64, value: Option<&[u8]>) -> Record {
    Record {
        keyspace: KEYSPACE,
        slot: Slot::of(key),
        key: Bytes::copy_from_slice(key),
        version: Version { hlc: Hlc(version), writer: Writer(1) },
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value: value.map(Bytes::copy_from_slice),
    }
}

pub(super) fn put(
    store: &mut Store,
    key: &[u8],
    version: u64,
    value: Option<&[u8]>,
) -> Result<Lsn, Refused> {
    store.put(record(key, version, value))
}

/// Seals, writes and completes the open frame.
pub(super) fn sync(store: &mut Store) -> Lsn {
    match store.seal() {
        Some(job) => store.complete(job.run()).unwrap(),
        None => store.durable(),
    }
}

pub(super) fn get(store: &mut Store, key: &[u8]) -> Option<(Stored, Bytes)> {
    store.cached_value(KEYSPACE, Slot::of(key), key).unwrap()
}

pub(super) fn header(store: &Store, key: &[u8]) -> Option<Stored> {
    store.header(KEYSPACE, Slot::of(key), key)
}

pub(super) fn put_op(record: &Record) -> BatchOp<'_> {
    let header = kvorum_core::Header { tombstone: false, ..record.header() };
    let kind = BatchOpKind::Put {
        key: &record.key,
        header,
        value: record.value.as_deref().unwrap_or_default(),
    };
    BatchOp { keyspace: record.keyspace, slot: record.slot, kind }
}

/// Runs background work for a hundred simulated seconds.
pub(super) fn rest(store: &mut Store) {
    for _ in 0..100 {
        if let Some(work) = store.maintain(Mono(store.maintenance.now().0 + 1_000_000)) {
            store.work_done(work.run());
        }
        sync(store);
    }
}
