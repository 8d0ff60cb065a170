//! A redb storage backend that keeps serving reads after a write error.
//!
//! After a failed write redb rejects all calls, including reads, until it is reopened, and a failed
//! index read is fatal. So the error is hidden from redb. No further write reaches the disk, as
//! after a power failure, which redb tolerates. Writes are buffered in memory until the transaction
//! sees the error.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kvorum_storage::DiskFile;
use redb::{BackendError, StorageBackend};

/// The length of redb's file is a multiple of this.
const PAGE_BYTES: u64 = 4096;

/// The storage backend given to redb.
#[derive(Clone)]
pub(crate) struct RedbFile {
    file: Arc<dyn DiskFile>,
    failed: Arc<Mutex<Option<Failed>>>,
}

/// Writes buffered since a write error.
struct Failed {
    error: io::Error,
    /// How long the file should be.
    len: u64,
    /// Where what was written, in this order.
    written: Vec<(u64, Vec<u8>)>,
}

impl RedbFile {
    pub(crate) fn new(file: Arc<dyn DiskFile>) -> RedbFile {
        RedbFile { file, failed: Arc::default() }
    }

    /// # Errors
    /// That of the first write that has failed.
    pub(crate) fn check(&self) -> io::Result<()> {
        match &*self.failed() {
            Some(Failed { error, .. }) => Err(io::Error::new(error.kind(), error.to_string())),
            None => Ok(()),
        }
    }

    /// # Errors
    /// Those of the disk.
    pub(crate) fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn failed(&self) -> MutexGuard<'_, Option<Failed>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does something that changes the file, or keeps in mind what it would have changed.
    fn change(
        &self,
        change: impl FnOnce() -> io::Result<()>,
        keep: impl FnOnce(&mut Failed),
    ) -> io::Result<()> {
        // Who reads does not wait for the disk here.
        let has_failed = self.failed().is_some();
        if !has_failed {
            let Err(error) = change() else { return Ok(()) };
            let len = self.file.size()?;
            let written = Vec::new();
            self.failed().get_or_insert(Failed { error, len, written });
        }
        self.failed().as_mut().map(keep);
        Ok(())
    }
}

impl fmt::Debug for RedbFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedbFile").finish_non_exhaustive()
    }
}

impl StorageBackend for RedbFile {
    fn len(&self) -> Result<u64, BackendError> {
        let failed = self.failed().as_ref().map(|failed| failed.len);
        // A crash can leave an encrypted file a little longer than it was made.
        failed
            .map_or_else(|| self.file.size(), Ok)
            .map(|len| len - len % PAGE_BYTES)
            .map_err(BackendError::Io)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let failed = self.failed();
        let Some(Failed { written, .. }) = &*failed else {
            drop(failed);
            return self.file.read_at(out, offset).map_err(BackendError::Io);
        };
        // Of what lies behind the end nothing is there but what was written.
        let there = self.file.size().map_err(BackendError::Io)?.saturating_sub(offset);
        let there = usize::try_from(there).map_or(out.len(), |there| there.min(out.len()));
        let (old, new) = out.split_at_mut(there);
        self.file.read_at(old, offset).map_err(BackendError::Io)?;
        new.fill(0);
        for (at, bytes) in written {
            let skipped = usize::try_from(offset.saturating_sub(*at)).unwrap_or(usize::MAX);
            let begin = usize::try_from(at.saturating_sub(offset)).unwrap_or(usize::MAX);
            let source = bytes.get(skipped..).unwrap_or_default();
            let target = out.get_mut(begin..).unwrap_or_default();
            target.iter_mut().zip(source).for_each(|(to, from)| *to = *from);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let changed = self.change(|| self.file.set_len(len), |failed| failed.len = len);
        changed.map_err(BackendError::Io)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.change(|| self.file.sync(), |_| ()).map_err(BackendError::Io)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let keep = |failed: &mut Failed| failed.written.push((offset, data.to_vec()));
        self.change(|| self.file.write_at(data, offset), keep).map_err(BackendError::Io)
    }
}
