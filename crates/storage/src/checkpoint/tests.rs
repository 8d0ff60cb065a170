//! Checkpoints of a slot that is much larger than a block's target.

use std::sync::atomic::{AtomicUsize, Ordering};

use kvorum_core::{Header, ValueType, Version, Writer};

use super::*;
use crate::disk::{Disk, MemDisk, RealDisk};
use crate::encryption::Secret;
use crate::index::{Address, Entry};

const NUMBER: u64 = 3;
const KEYS: u32 = 1200;

/// Notes its longest read, and fails as it is told to at one of them.
struct Observed {
    file: Arc<dyn DiskFile>,
    longest_read: AtomicUsize,
    reads: AtomicUsize,
    fault: Option<(usize, Fault)>,
}

#[derive(Clone, Copy)]
enum Fault {
    Error,
    WrongBit,
}

impl DiskFile for Observed {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.longest_read.fetch_max(buffer.len(), Ordering::Relaxed);
        let number = self.reads.fetch_add(1, Ordering::Relaxed);
        self.file.read_at(buffer, offset)?;
        match self.fault {
            Some((at, Fault::Error)) if at == number => return Err(io::Error::other("EIO")),
            Some((at, Fault::WrongBit)) if at == number => buffer[buffer.len() / 2] ^= 1,
            _ => {}
        }
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_at(bytes, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn drop_cache(&self) {}
}

fn observe(file: &Arc<dyn DiskFile>, fault: Option<(usize, Fault)>) -> Arc<Observed> {
    let file = Arc::clone(file);
    Arc::new(Observed { file, longest_read: 0.into(), reads: 0.into(), fault })
}

fn key(number: u32) -> Vec<u8> {
    let mut key = number.to_be_bytes().to_vec();
    key.resize(2000 + number as usize, 7);
    key
}

/// A checkpoint of one slot of 3 MB.
fn write(keyring: &Keyring) -> Arc<dyn DiskFile> {
    write_keys(&MemDisk::default(), keyring, (0..KEYS).map(key))
}

fn write_keys(
    disk: &dyn Disk,
    keyring: &Keyring,
    keys: impl Iterator<Item = Vec<u8>>,
) -> Arc<dyn DiskFile> {
    let id = (KeyspaceId(0), Slot::default());
    let header = Header {
        version: Version { hlc: Hlc(1), writer: Writer(1) },
        tombstone: false,
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value_len: 7,
    };
    let mut index = MemoryIndex::default();
    for key in keys {
        index.insert(id.0, id.1, &key, Entry::new(&header, Address::NOWHERE));
    }
    let key = keyring.active();
    let format = FileHeader::format_for(key, true);
    let header = FileHeader { format, number: NUMBER, store_id: 1, start: 1, epoch: 0, key };
    let incarnation = header.new_incarnation(keyring);
    let file = disk.create("checkpoint", 0).unwrap();
    let blocks = incarnation.of(Arc::clone(&file)).unwrap();
    blocks.begin(&header.encode(), &[]).unwrap();
    let slot = index.slot(id.0, id.1).unwrap();
    let mut block = BlockBuilder::new();
    block.announce(id, slot);
    let mut block = block.begin(id, Lsn(9), header.encode().len() as u64, &incarnation);
    let mut offset = 0;
    let mut write = |piece: Piece| {
        blocks.write_at(&piece.bytes, piece.offset).unwrap();
        offset = offset.max(piece.offset + piece.bytes.len() as u64);
    };
    for (key, entry) in slot.range(b"", None) {
        block.add_key(key.as_slice(), entry);
        write(block.take_piece(&incarnation));
    }
    block.finish(&incarnation).into_iter().for_each(write);
    let footer = Footer { blocks: 1, highest: Hlc(1), segments: BTreeMap::new() };
    blocks.write_at(&footer.encode(&incarnation), offset).unwrap();
    file
}

/// Whether it loads, which must be with all keys, and if so whether it was corrected.
fn load(file: Arc<dyn DiskFile>, keyring: &Keyring) -> io::Result<Option<bool>> {
    let base = Base::load(file, NUMBER, keyring, Parallel::default())?;
    Ok(base.map(|base| {
        assert!(loaded_keys(&base).eq((0..KEYS).map(key)));
        base.corrected
    }))
}

#[test]
fn large_slot_loads_with_bounded_reads() {
    for keyring in [Keyring::plain(), Keyring::plain().with_new_key(&Secret::new([5; 32]))] {
        let file = observe(&write(&keyring), None);
        assert_eq!(load(file.clone(), &keyring).unwrap(), Some(false));
        assert!(verify(file.clone(), NUMBER, &keyring).unwrap());
        let longest = file.longest_read.load(Ordering::Relaxed);
        assert!(longest <= 1 << 20, "{longest} bytes were read at once");
    }
}

#[test]
fn flipped_bit_in_large_slot_is_corrected() {
    let keyring = Keyring::plain();
    let file = write(&keyring);
    let mut byte = [0];
    let offset = file.size().unwrap() - 1000;
    file.read_at(&mut byte, offset).unwrap();
    file.write_at(&[byte[0] ^ 4], offset).unwrap();
    assert!(!verify(Arc::clone(&file), NUMBER, &keyring).unwrap());
    assert_eq!(load(file, &keyring).unwrap(), Some(true));
}

#[test]
fn large_slot_read_fault_is_not_corruption() {
    let keyring = Keyring::plain();
    let file = write(&keyring);
    let intact = observe(&file, None);
    load(intact.clone(), &keyring).unwrap();
    for read in 0..intact.reads.load(Ordering::Relaxed) {
        assert!(load(observe(&file, Some((read, Fault::Error))), &keyring).is_err());
        load(observe(&file, Some((read, Fault::WrongBit))), &keyring).unwrap();
    }
}

fn loaded_keys(base: &Base) -> impl Iterator<Item = &[u8]> {
    let slot = base.index.memory().unwrap().slot(KeyspaceId(0), Slot::default()).unwrap();
    slot.range(b"", None).map(|(key, _)| key.as_slice())
}

#[test]
fn fixtures_of_versions_5_and_6_load() {
    let encrypted = Keyring::plain().with_new_key(&Secret::new([5; 32]));
    for (version, keyring) in [(5, Keyring::plain()), (6, encrypted)] {
        let path = format!("{}/tests/fixtures/checkpoint-{version}", env!("CARGO_MANIFEST_DIR"));
        let bytes = std::fs::read(path).unwrap();
        assert_eq!(bytes[8], version);
        let file = MemDisk::default().create("checkpoint", 0).unwrap();
        file.write_at(&bytes, 0).unwrap();
        let base = Base::load(file, NUMBER, &keyring, Parallel::default()).unwrap().unwrap();
        assert!(loaded_keys(&base).eq([b"a".as_slice(), b"bc"]));
    }
}

#[test]
#[ignore = "slow"]
fn slot_beyond_4_gib_loads_and_is_repaired() {
    let long_key = |number: u32| [&number.to_be_bytes()[..], &[7; 60_000]].concat();
    let keys = || (0..72_000).map(long_key);
    let directory = tempfile::tempdir().unwrap();
    let keyring = Keyring::plain();
    let file = write_keys(&RealDisk::open(directory.path()).unwrap(), &keyring, keys());
    assert!(file.size().unwrap() > 1 << 32);
    append_parity(&*file, NUMBER).unwrap();
    assert!(verify(Arc::clone(&file), NUMBER, &keyring).unwrap());
    file.write_at(&[6], 30_000).unwrap();
    let file = observe(&file, None);
    let base = Base::load(file.clone(), NUMBER, &keyring, Parallel::default()).unwrap().unwrap();
    assert!(base.corrected && loaded_keys(&base).eq(keys()));
    assert!(file.longest_read.load(Ordering::Relaxed) <= 256 << 20);
}
