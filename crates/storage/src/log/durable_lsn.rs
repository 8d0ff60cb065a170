//! The durable-LSN file, which proves the last frame of the log durable.
//!
//! Within the log only a later frame can prove that, so a last frame that the disk has lost would
//! pass for a torn one. This file is overwritten after every fsync of the log and before any
//! acknowledgement, so it survives a crash of the process in the page cache. After a power cut it is a
//! lower bound or missing, unless it was synced too: the frame is then *proved*.

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::BufMut;
use kvorum_core::Lsn;
use kvorum_core::codec::{Reader, set_u32};
use kvorum_core::format::DURABLE_LSN;

use super::MAX_LSN;
use crate::checksum::syndrome;
use crate::disk::{Disk, DiskFile};
use crate::error::OpenError;

/// The name of the file.
pub(crate) const NAME: &str = "durable-lsn";
/// A CRC, the format version, and the fields of [`DurableLsn`].
const LEN: usize = 4 + 1 + 16 + 16 + 8;

/// How far the log was durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DurableLsn {
    pub(crate) store_id: u128,
    /// The epoch of the segment that was synced.
    pub(crate) epoch: u128,
    pub(crate) lsn: Lsn,
}

impl DurableLsn {
    /// Reads the file. A torn or corrupt one proves nothing.
    ///
    /// # Errors
    /// [`OpenError::Io`], and [`OpenError::Format`] if a later release wrote it.
    pub(crate) fn read(disk: &dyn Disk) -> Result<Option<DurableLsn>, OpenError> {
        let mut bytes = [0; LEN];
        match disk.open(NAME).and_then(|file| file.read_at(&mut bytes, 0)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read.map_err(OpenError::io(format!("read {NAME}")))?,
        }
        if syndrome(0, &bytes) != 0 {
            return Ok(None);
        }
        let [_, _, _, _, version, fields @ ..] = bytes;
        DURABLE_LSN.check(version.into())?;
        Ok(DurableLsn::decode(&fields))
    }

    fn decode(fields: &[u8]) -> Option<DurableLsn> {
        let mut reader = Reader::new(fields);
        let store_id = reader.u128().ok()?;
        let epoch = reader.u128().ok()?;
        let lsn = Lsn(reader.u64().ok()?);
        (lsn <= MAX_LSN).then_some(DurableLsn { store_id, epoch, lsn })
    }

    fn encode(self) -> [u8; LEN] {
        let mut bytes = [0; LEN];
        let mut out = bytes.as_mut_slice();
        out.put_u32_le(0);
        out.put_u8(DURABLE_LSN.current);
        out.put_u128_le(self.store_id);
        out.put_u128_le(self.epoch);
        out.put_u64_le(self.lsn.0);
        let sum = syndrome(0, &bytes);
        set_u32(&mut bytes, 0, sum);
        bytes
    }
}

/// Writes the file, and creates it as soon as there is space.
pub(crate) struct DurableLsnFile {
    disk: Arc<dyn Disk>,
    syncs: bool,
    file: OnceLock<Arc<dyn DiskFile>>,
}

impl DurableLsnFile {
    pub(crate) fn new(disk: Arc<dyn Disk>, syncs: bool) -> DurableLsnFile {
        DurableLsnFile { disk, syncs, file: OnceLock::new() }
    }

    /// Creates the file now if every acknowledgement will depend on it.
    pub(crate) fn reserve(&self) -> io::Result<()> {
        if !self.syncs {
            return Ok(());
        }
        // A copied file may need new space for each overwrite. The log has just proved what it says.
        if !self.disk.is_recyclable(NAME) {
            self.disk.remove(NAME)?;
        }
        self.file().map(drop)
    }

    /// # Errors
    /// Those of the operating system. If the file is not synced it is only a hint, and a full disk is no
    /// error: a node must still be able to delete there.
    pub(crate) fn write(&self, durable: DurableLsn) -> io::Result<()> {
        match self.file().and_then(|file| file.write_at(&durable.encode(), 0)) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull && !self.syncs => Ok(()),
            written => written,
        }
    }

    /// Whether the file is ever synced.
    pub(crate) const fn syncs(&self) -> bool {
        self.syncs
    }

    /// Proves what was last written.
    pub(crate) fn sync(&self) -> io::Result<()> {
        if self.syncs { self.file()?.sync() } else { Ok(()) }
    }

    fn file(&self) -> io::Result<&Arc<dyn DiskFile>> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        let file = match self.disk.open(NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.disk.create(NAME, LEN as u64)?
            }
            opened => opened?,
        };
        if self.syncs {
            self.disk.sync_dir()?;
        }
        Ok(self.file.get_or_init(|| file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;

    const DURABLE: DurableLsn = DurableLsn { store_id: 1, epoch: 2, lsn: Lsn(3) };

    fn written() -> SimDisk {
        let disk = SimDisk::new();
        DurableLsnFile::new(Arc::new(disk.clone()), false).write(DURABLE).unwrap();
        disk
    }

    #[test]
    fn reads_fixture_of_version_1() {
        let disk = written();
        let fixture = include_bytes!("../../tests/fixtures/durable-lsn-1");
        assert_eq!(disk.contents(NAME).unwrap(), fixture);
        assert_eq!(DurableLsn::read(&disk).unwrap(), Some(DURABLE));
    }

    #[test]
    fn corrupt_or_torn_file_proves_nothing() {
        for byte in 0..LEN as u64 {
            let disk = written();
            disk.invert(NAME, byte);
            assert_eq!(DurableLsn::read(&disk).unwrap(), None);
        }
        for len in [0, LEN as u64] {
            let disk = SimDisk::new();
            disk.create(NAME, len).unwrap();
            assert_eq!(DurableLsn::read(&disk).unwrap(), None);
        }
    }

    #[test]
    fn file_is_created_once_disk_has_space() {
        let disk = SimDisk::new();
        let file = DurableLsnFile::new(Arc::new(disk.clone()), false);
        disk.set_capacity(Some(0));
        file.write(DURABLE).unwrap();
        assert_eq!(disk.contents(NAME), None);
        disk.set_capacity(None);
        file.write(DURABLE).unwrap();
        assert_eq!(DurableLsn::read(&disk).unwrap(), Some(DURABLE));
    }
}
