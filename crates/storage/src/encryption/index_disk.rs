//! The data directory of an encrypted store with an on-disk index, as its engine and its journal see it.

use std::fmt;
use std::io;
use std::sync::Arc;

use super::Keyring;
use super::sectors::{SectorFile, SectorKeys};
use crate::disk::{DirectoryLock, Disk, DiskFile};
use crate::inventory::{ENGINE, UNTRUSTED};

/// Ends the name of an encrypted file of the index, and gives its format version.
const SUFFIX: &str = ".aes1";
/// Ends the name of a file that is renamed once it is complete.
const UNFINISHED: &str = ".tmp";
/// The sectors of one step of a key rotation, which are 4 MiB.
const STEP_SECTORS: usize = 8192;
const COPY_BYTES: usize = 1 << 20;

/// A disk on which the files of the index are [encrypted](SectorFile). Clones share their keys.
#[derive(Clone)]
pub(crate) struct IndexDisk {
    disk: Arc<dyn Disk>,
    keys: Arc<SectorKeys>,
}

/// The next sector that a key rotation rewrites. Files are taken in the order of their names.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResealCursor {
    name: String,
    sector: usize,
}

impl IndexDisk {
    /// Encrypts the plaintext files of the index, if the store is being converted, and deletes them. The
    /// keyring must be durable.
    ///
    /// # Errors
    /// Those of the disk, which needs room for a copy of the largest file.
    pub(crate) fn open(disk: Arc<dyn Disk>, ring: &Keyring) -> io::Result<IndexDisk> {
        let index = IndexDisk { disk, keys: Arc::new(SectorKeys::new(ring)) };
        for name in index.disk.list()?.into_iter().filter(|name| is_of_index(name)) {
            if name.trim_end_matches(SUFFIX).ends_with(UNFINISHED) {
                index.disk.remove(&name)?;
            } else if ring.is_converting() && !name.ends_with(SUFFIX) {
                // Until the original is gone, each start copies it again.
                index.encrypt(&name).inspect_err(|_| drop(index.remove(&name)))?;
                index.disk.remove(&name)?;
            }
        }
        // An original that a power cut brought back would replace a newer file.
        index.disk.sync_dir()?;
        Ok(index)
    }

    /// The free bytes that [`IndexDisk::open`] needs to convert the plaintext files, one after the other.
    ///
    /// # Errors
    /// Those of the disk.
    pub(crate) fn room_to_convert(disk: &dyn Disk) -> io::Result<u64> {
        let mut largest = 0;
        let mut growth = 0;
        for name in disk.list()?.iter().filter(|name| is_of_index(name) && !name.ends_with(SUFFIX))
        {
            let len = disk.open(name)?.size()?;
            largest = len.max(largest);
            growth += SectorFile::raw_len(len) - len;
        }
        Ok(largest + growth)
    }

    /// Uses the keys of a keyring that has become durable.
    pub(crate) fn set_keys(&self, ring: &Keyring) {
        self.keys.replace(ring);
    }

    /// One step of a key rotation. Returns where to go on, unless no sector needs a former key any more.
    ///
    /// # Errors
    /// Those of the disk. The step must then be repeated.
    pub(crate) fn reseal(&self, from: &ResealCursor) -> io::Result<Option<ResealCursor>> {
        let mut names =
            self.list()?.into_iter().filter(|name| is_of_index(name) && *name >= from.name);
        let Some(name) = names.next() else { return self.disk.sync_dir().map(|()| None) };
        let first = if name == from.name { from.sector } else { 0 };
        let file = self.wrap(self.disk.open(&stored_name(&name))?, &name);
        Ok(Some(match file.reseal(first, STEP_SECTORS)? {
            Some(sector) => ResealCursor { name, sector },
            None => ResealCursor { name: name + "\0", sector: 0 },
        }))
    }

    fn encrypt(&self, name: &str) -> io::Result<()> {
        let plain = self.disk.open(name)?;
        let len = plain.size()?;
        let encrypted = self.create(name, 0)?;
        for offset in (0..len).step_by(COPY_BYTES) {
            let mut bytes = vec![
                0;
                usize::try_from(len - offset)
                    .map_or(COPY_BYTES, |rest| rest.min(COPY_BYTES))
            ];
            plain.read_at(&mut bytes, offset)?;
            // A hole stays one.
            if bytes.iter().any(|byte| *byte != 0) {
                encrypted.write_at(&bytes, offset)?;
            }
        }
        encrypted.set_len(len)?;
        encrypted.sync()?;
        self.disk.sync_dir()
    }

    fn wrap(&self, raw: Arc<dyn DiskFile>, name: &str) -> SectorFile {
        let label = name.trim_end_matches(UNFINISHED).to_owned();
        SectorFile { raw, keys: Arc::clone(&self.keys), label }
    }
}

fn is_of_index(name: &str) -> bool {
    name.starts_with(ENGINE) && name != UNTRUSTED
}

fn stored_name(name: &str) -> String {
    [name, if is_of_index(name) { SUFFIX } else { "" }].concat()
}

impl Disk for IndexDisk {
    fn lock(&self) -> io::Result<Option<DirectoryLock>> {
        self.disk.lock()
    }

    fn is_recyclable(&self, name: &str) -> bool {
        self.disk.is_recyclable(&stored_name(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = self.disk.list()?;
        names.retain(|name| !is_of_index(name) || name.ends_with(SUFFIX));
        names.iter_mut().for_each(|name| name.truncate(name.trim_end_matches(SUFFIX).len()));
        names.sort();
        Ok(names)
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Arc<dyn DiskFile>> {
        if !is_of_index(name) {
            return self.disk.create(name, len);
        }
        let raw = self.disk.create(&stored_name(name), SectorFile::raw_len(len))?;
        Ok(Arc::new(self.wrap(raw, name)))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let raw = self.disk.open(&stored_name(name))?;
        Ok(if is_of_index(name) { Arc::new(self.wrap(raw, name)) } else { raw })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(&stored_name(from), &stored_name(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(&stored_name(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

impl fmt::Debug for IndexDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IndexDisk")
    }
}
