//! Fuzzing of recovery from arbitrary disk corruption.
//!
//! An input is a list of faults applied to the files of a small store. Opening it must return an
//! error or a working store, which accepts records and keeps them across a restart.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kvorum_core::codec::Reader;
use kvorum_core::{
    Change, Cursor, Hlc, KeyspaceId, Mono, Record, SLOTS, ScanLimit, Slot, Store as _, ValueType,
    Version, Want, Writer,
};

use super::formats::{seal_checkpoint, seal_frame, seal_segment_header};
use crate::disk::{Disk, MemDisk};
use crate::encryption::Keyring;
use crate::inventory::checkpoint_number;
use crate::log::BLOCK;
use crate::log::segment::SegmentHeader;
use crate::{MasterKey, Options, Recovery, Seed, Store};

/// The keyspaces of the store, and one of those that are the node's own.
const KEYSPACES: [KeyspaceId; 3] = [KeyspaceId::DEFAULT, KeyspaceId(2), KeyspaceId::LOCAL];
/// Names that files may get by mishap, beside those that are there.
const NAMES: [&str; 8] = [
    "0000000001.log",
    "4294967295.log",
    "free-0000000001",
    "free-18446744073709551615",
    "checkpoint-0000000001",
    "checkpoint-18446744073709551615",
    "keyring",
    "photo.jpg",
];

type Files = Vec<(String, Vec<u8>)>;
/// Records and whether they are corrupt.
type Contents = Vec<(Record, bool)>;

/// A store that is not encrypted, and one that is.
static IMAGES: LazyLock<[(Options, Files); 2]> = LazyLock::new(|| {
    let plain = Options {
        segment_bytes: 64 << 10,
        max_value: 8 << 10,
        checkpoint_min_bytes: 16 << 10,
        ..Options::default()
    };
    let encrypted = Options { master_keys: vec![MasterKey::new(&[7; 32])], ..plain.clone() };
    [plain, encrypted].map(|options| (options.clone(), files_of_an_incarnation(&options)))
});

/// The files of the store that is not encrypted.
#[cfg(test)]
pub(super) fn plain_files() -> &'static Files {
    &IMAGES[0].1
}

/// Starts a store on files to which the input has happened.
///
/// # Panics
/// If it starts and does not keep what it has.
pub fn recovery(input: &[u8]) {
    let mut script = Reader::new(input);
    let Ok(mode) = script.u8() else { return };
    let (options, files) = &IMAGES[usize::from(mode & 1)];
    let disk = MemDisk::default();
    for (name, bytes) in files {
        write(&disk, name, bytes);
    }
    while mishap(&disk, &mut script).is_some() {}
    let (mut store, first) = match open(&disk, options, 100) {
        Ok(opened) => opened,
        Err(error) => return assert!(!error.is_empty()),
    };
    let before = contents(&mut store);
    if mode & 2 != 0 {
        maintain(&mut store, 40);
        assert_eq!(contents(&mut store), before, "upkeep changes nothing");
    }
    let new = record(KeyspaceId::DEFAULT, b"new", first.highest.0.saturating_add(1), 9);
    let put = store.put(new.clone()).expect("there is room");
    let job = store.seal().expect("there is a record");
    assert!(store.complete(job.run()).expect("memory takes everything") >= put);
    drop(store);
    let (mut store, second) = open(&disk, options, 101).expect("it has started before");
    assert!(second.recovered >= put && second.start > first.start);
    assert_eq!(
        second.corruption.is_some(),
        first.corruption.is_some(),
        "{second:?} behind {first:?}"
    );
    let mut after = contents(&mut store);
    let at = after.iter().position(|(record, _)| *record == new).expect("it was durable");
    after.remove(at);
    let replaced =
        |(record, _): &(Record, bool)| (record.keyspace, &record.key) != (new.keyspace, &new.key);
    assert_eq!(after, before.into_iter().filter(replaced).collect::<Contents>());
}

fn open(disk: &MemDisk, options: &Options, seed: u8) -> Result<(Store, Recovery), String> {
    let seed = Seed { bytes: [seed; 32] };
    Store::open(Arc::new(disk.clone()), options.clone(), seed).map_err(|error| error.to_string())
}

/// One of the first slots: those behind the last one that is used take no time.
fn slot_of(key: &[u8]) -> Slot {
    let first = key.first().copied().unwrap_or_default();
    Slot::new(u16::from(first % 8)).unwrap_or_default()
}

fn record(keyspace: KeyspaceId, key: &[u8], version: u64, len: usize) -> Record {
    Record {
        keyspace,
        slot: slot_of(key),
        key: Bytes::copy_from_slice(key),
        version: Version { hlc: Hlc(version), writer: Writer(1) },
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: version % 3 * 1000,
        value: (!version.is_multiple_of(7)).then(|| vec![version as u8; len].into()),
    }
}

/// Everything that a store holds.
fn contents(store: &mut Store) -> Contents {
    let last = Slot::new(SLOTS - 1).expect("there is a last slot");
    let mut contents = Vec::new();
    for keyspace in KEYSPACES {
        let mut next = Some(Cursor::start_of(Slot::default()));
        while let Some(from) = next {
            let limit = ScanLimit { items: 100, bytes: 1 << 20 };
            let page = store.page(keyspace, &from, last, b"", limit, Want::Value);
            contents
                .extend(page.items.into_iter().map(|(record, stored)| (record, stored.corrupt)));
            next = page.next;
        }
    }
    contents
}

/// Lets a store do its upkeep for a while.
fn maintain(store: &mut Store, steps: u64) {
    for step in 0..steps {
        if let Some(work) = store.maintain(Mono(step << 30)) {
            store.work_done(work.run());
        }
        if let Some(job) = store.seal() {
            store.complete(job.run()).expect("memory takes everything");
        }
    }
}

/// The files that a store leaves behind which has been started twice, has replaced, deleted and
/// removed keys, and has written checkpoints.
fn files_of_an_incarnation(options: &Options) -> Files {
    let disk = MemDisk::default();
    for start in 1..=2 {
        let (mut store, _) = open(&disk, options, start).expect("the files are whole");
        for n in 0..40_u64 {
            let version = u64::from(start) * 100 + n;
            let keyspace = KEYSPACES[n as usize % 3];
            let key = (n % 25).to_le_bytes();
            store.put(record(keyspace, &key, version, 20 * n as usize)).expect("there is room");
            if n % 9 == 8 {
                let slot = slot_of(&key);
                let key = Bytes::copy_from_slice(&key);
                store.commit(&[Change::remove(keyspace, slot, key)]).expect("there is room");
            }
            maintain(&mut store, n % 3);
        }
        let job = store.settle();
        job.map(|job| store.complete(job.run()).expect("memory takes everything"));
    }
    let names = disk.list().expect("memory can be read");
    names.into_iter().map(|name| (name.clone(), read(&disk, &name))).collect()
}

fn read(disk: &MemDisk, name: &str) -> Vec<u8> {
    let file = disk.open(name).expect("the name is from the list");
    let mut bytes = vec![0; file.size().expect("memory can be read") as usize];
    file.read_at(&mut bytes, 0).expect("memory can be read");
    bytes
}

fn write(disk: &MemDisk, name: &str, bytes: &[u8]) {
    let file = disk.create(name, bytes.len() as u64).expect("memory takes everything");
    file.write_at(bytes, 0).expect("memory takes everything");
}

/// Lets the next mishap of the script happen; nothing at its end.
fn mishap(disk: &MemDisk, script: &mut Reader<&[u8]>) -> Option<()> {
    let kind = script.u8().ok()?;
    let name = choose(&disk.list().ok()?, script.u8().ok()?)?;
    let mut bytes = read(disk, &name);
    let place = |at: u32| at as usize % (bytes.len() + 1);
    match kind % 8 {
        0 => {
            let at = place(script.u32().ok()?);
            let len = script.u8().ok()?;
            let new = script.bytes(usize::from(len).min(script.0.len())).ok()?;
            let end = bytes.len().min(at + new.len());
            bytes[at..end].copy_from_slice(&new[..end - at]);
        }
        1 => bytes.truncate(place(script.u32().ok()?)),
        2 => return disk.remove(&name).ok(),
        3 => {
            write(disk, &choose(&disk.list().ok()?, script.u8().ok()?)?, &bytes);
            return Some(());
        }
        4 => return disk.rename(&name, NAMES[usize::from(script.u8().ok()?) % NAMES.len()]).ok(),
        5 => {
            // A block is written to the place of another.
            let from = usize::from(script.u8().ok()?) * BLOCK;
            let to = usize::from(script.u8().ok()?) * BLOCK;
            if from.max(to) + BLOCK <= bytes.len() {
                bytes.copy_within(from..from + BLOCK, to);
            }
        }
        6 => bytes.resize(bytes.len() + usize::from(script.u8().ok()?), 0),
        _ => seal(&name, &mut bytes, usize::from(script.u8().ok()?) * BLOCK),
    }
    write(disk, &name, &bytes);
    Some(())
}

fn choose(names: &[String], number: u8) -> Option<String> {
    names.get(usize::from(number).checked_rem(names.len())?).cloned()
}

/// Puts the checksums of a file right at a place, as if somebody had meant to write what is there.
fn seal(name: &str, bytes: &mut [u8], at: usize) {
    if let Some(number) = checkpoint_number(name) {
        return seal_checkpoint(bytes, number);
    }
    let Some((front, _)) = bytes.split_at_mut_checked(BLOCK) else { return };
    if at == 0 {
        return seal_segment_header(front);
    }
    let header = SegmentHeader::decode(front).ok().filter(|_| at < bytes.len());
    if let Some(incarnation) = header.and_then(|header| header.incarnation(&Keyring::plain())) {
        seal_frame(&mut bytes[at..], at, &incarnation);
    }
}
