//! A disk that watches that no block of a segment is written twice in one incarnation of it, and
//! that no nonce is used twice with a key.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};

use super::world::{Checked, check};
use crate::disk::{DirectoryLock, DiskFile};
use crate::log::{BLOCK, durable_lsn};
use crate::{Disk, SimDisk};

/// What was written to which file; outlives the processes that use the disk.
#[derive(Debug, Default)]
pub(super) struct Written {
    files: BTreeMap<String, Arc<Mutex<Blocks>>>,
    /// Nothing takes them back, neither a crash nor an old image of the disk.
    nonces: Arc<Mutex<Nonces>>,
}

/// What was encrypted: the headers of files, from which their keys come, with the places of blocks,
/// which are the nonces.
type Nonces = BTreeSet<(Vec<u8>, u64)>;

/// The blocks of one file that its present incarnation has written.
#[derive(Debug, Default)]
struct Blocks {
    written: BTreeSet<u64>,
    twice: Option<u64>,
    /// The header of an encrypted file.
    header: Option<Vec<u8>>,
    /// A checkpoint that is not encrypted is no multiple of blocks.
    exempt: bool,
    repeated: Option<u64>,
}

impl Written {
    /// Finds a block that was written twice, and a nonce that was.
    pub(super) fn check(&self) -> Checked {
        for (name, blocks) in &self.files {
            let blocks = blocks.lock().unwrap();
            check!(blocks.twice.is_none(), "block {:?} of {name} was written twice", blocks.twice);
            check!(blocks.repeated.is_none(), "nonce {:?} of {name} is used", blocks.repeated);
        }
        Ok(())
    }

    /// How many nonces were used.
    pub(super) fn nonces(&self) -> usize {
        self.nonces.lock().unwrap().len()
    }
}

impl Blocks {
    /// Notes which blocks are written. The first thing that an incarnation of a file writes is its
    /// header.
    fn note(&mut self, bytes: &[u8], offset: u64, nonces: &mut Nonces) {
        let encrypted = |header: &[u8]| match &header[..8] {
            b"kvorumlg" => header[64..72] != [0; 8],
            _ => header[8..12] == 4_u32.to_le_bytes(),
        };
        if offset == 0 {
            self.written.clear();
            self.header = encrypted(bytes).then(|| bytes[..72].to_vec());
            self.exempt = self.header.is_none() && bytes.starts_with(b"kvorumcp");
        }
        if self.exempt {
            return;
        }
        for (at, block) in (offset / BLOCK as u64..).zip(bytes.chunks(BLOCK)) {
            if !self.written.insert(at) {
                self.twice = Some(at);
            }
            let Some(header) = self.header.as_ref().filter(|header| !block.starts_with(header))
            else {
                continue;
            };
            if !nonces.insert((header.clone(), at)) {
                self.repeated = Some(at);
            }
        }
    }
}

/// The disk of one process.
pub(super) struct WriteOnce {
    pub(super) disk: SimDisk,
    pub(super) written: Arc<Mutex<Written>>,
}

impl WriteOnce {
    fn watched(&self, name: &str, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        if name.starts_with("engine.") || name == durable_lsn::NAME {
            // These are no segments: they are overwritten in place, and have no nonces of ours.
            return file;
        }
        let mut written = self.written.lock().unwrap();
        let blocks = Arc::clone(written.files.entry(name.to_owned()).or_default());
        Arc::new(Watched { file, blocks, nonces: Arc::clone(&written.nonces) })
    }
}

impl Disk for WriteOnce {
    fn lock(&self) -> io::Result<Option<DirectoryLock>> {
        self.disk.lock()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.create(name, len)?;
        self.written.lock().unwrap().files.remove(name);
        Ok(self.watched(name, file))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.watched(name, self.disk.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)?;
        let mut written = self.written.lock().unwrap();
        if let Some(blocks) = written.files.remove(from) {
            written.files.insert(to.to_owned(), blocks);
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

struct Watched {
    file: Arc<dyn DiskFile>,
    blocks: Arc<Mutex<Blocks>>,
    nonces: Arc<Mutex<Nonces>>,
}

impl DiskFile for Watched {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.blocks.lock().unwrap().note(bytes, offset, &mut self.nonces.lock().unwrap());
        self.file.write_at(bytes, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn drop_cache(&self) {
        self.file.drop_cache();
    }
}

#[test]
fn checker_detects_block_rewrite_within_file_incarnation() {
    let written: Arc<Mutex<Written>> = Arc::default();
    let disk = WriteOnce { disk: SimDisk::new(), written: Arc::clone(&written) };
    let file = disk.create("free-0000000001", 16 << 10).unwrap();
    file.write_at(&[1; BLOCK], 0).unwrap();
    disk.rename("free-0000000001", "0000000001.log").unwrap();
    file.write_at(&[1; 2 * BLOCK], BLOCK as u64).unwrap();
    file.write_at(&[1; BLOCK], 0).unwrap();
    file.write_at(&[1; BLOCK], BLOCK as u64).unwrap();
    assert_eq!(written.lock().unwrap().check(), Ok(()));
    file.write_at(&[1; 10], BLOCK as u64 + 7).unwrap();
    let found = written.lock().unwrap().check().unwrap_err();
    assert_eq!(found, "block Some(1) of 0000000001.log was written twice");
}
