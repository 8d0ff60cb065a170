//! A disk backed by one file system directory.

mod file_system;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::FlockOperation;
use rustix::io::Errno;

use super::{DirectoryLock, Disk, DiskFile};

/// An empty file that is locked along with the directory.
const LOCK_FILE: &str = ".lock";
/// btrfs keeps a shorter file in its metadata, where every overwrite needs new space.
const MIN_RESERVED: u64 = 4096;
/// How many zero bytes are written at once when a file is created.
const ZEROS: usize = 128 << 10;
/// How many are handed to the device at once: a longer burst would hold up the log's own syncs.
const BURST: u64 = 8 << 20;

/// A directory of a real file system.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    directory: Arc<File>,
}

impl RealDisk {
    /// Opens the directory, and creates it (durably) if it does not exist.
    ///
    /// # Errors
    /// Those of the operating system, and [`io::ErrorKind::Unsupported`] if it cannot be locked.
    pub fn open(path: &Path) -> io::Result<RealDisk> {
        if !path.exists() {
            fs::create_dir_all(path)?;
            if let Some(parent) = path.canonicalize()?.parent() {
                File::open(parent)?.sync_all()?;
            }
        }
        let directory = File::open(path)?;
        file_system::check_locking(&directory)?;
        if file_system::lacks_nocow(&directory) {
            // Without the flag the store works until the disk is full: see `copies_on_write`.
            let _ = file_system::set_nocow(&directory);
        }
        Ok(RealDisk { path: path.to_owned(), directory: Arc::new(directory) })
    }

    /// Whether overwrites need new space, so that a write to the log can hit a full disk.
    #[must_use]
    pub fn copies_on_write(&self) -> bool {
        file_system::copies_on_write(&self.directory)
    }
}

impl Disk for RealDisk {
    fn lock(&self) -> io::Result<Option<DirectoryLock>> {
        // A descriptor of its own: the lock ends with the guard, not with the disk.
        let directory = File::open(&self.path)?;
        if !try_lock(&directory)? {
            return Ok(None);
        }
        // Older releases lock only the directory. NFS shares only the lock of a writable file.
        let path = self.path.join(LOCK_FILE);
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path);
        match file.map_err(no_space) {
            Ok(file) => Ok(try_lock(&file)?.then(|| DirectoryLock::new((file, directory)))),
            // A node must start on a full disk, or nothing can be deleted.
            Err(error)
                if error.kind() == io::ErrorKind::StorageFull
                    && !file_system::is_nfs(&directory) =>
            {
                Ok(Some(DirectoryLock::new(directory)))
            }
            Err(error) => Err(error),
        }
    }

    fn is_recyclable(&self, name: &str) -> bool {
        // On btrfs, a file inherits NOCOW from its directory only when it is created.
        self.copies_on_write()
            || !File::open(self.path.join(name)).is_ok_and(|file| file_system::lacks_nocow(&file))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.retain(|name| name != LOCK_FILE);
        names.sort_unstable();
        Ok(names)
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.path.join(name);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        let len = if len == 0 { 0 } else { len.max(MIN_RESERVED) };
        // Zeros are written, not merely reserved: the first write into an unwritten extent costs
        // a journal commit of the file system at every sync.
        if let Err(error) = fill_with_zeros(&file, len) {
            drop(file);
            fs::remove_file(&path)?;
            return Err(no_space(error));
        }
        Ok(Arc::new(RealFile(file)))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path.join(name))?;
        Ok(Arc::new(RealFile(file)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.directory.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stats = rustix::fs::fstatvfs(&*self.directory)?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
    }
}

/// False if another process holds the lock.
fn try_lock(file: &File) -> io::Result<bool> {
    match rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(Errno::WOULDBLOCK) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn fill_with_zeros(file: &File, len: u64) -> io::Result<()> {
    let zeros = vec![0u8; ZEROS];
    let mut offset = 0;
    while offset < len {
        let part = usize::try_from(len - offset).map_or(ZEROS, |rest| rest.min(ZEROS));
        file.write_all_at(zeros.get(..part).unwrap_or(&zeros), offset)?;
        offset += part as u64;
        if offset.is_multiple_of(BURST) {
            file.sync_data()?;
        }
    }
    Ok(())
}

/// A quota that is used up is a full disk like any other: it passes when something is deleted.
fn no_space(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::QuotaExceeded => io::Error::new(io::ErrorKind::StorageFull, error),
        _ => error,
    }
}

struct RealFile(File);

impl DiskFile for RealFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    #[cfg(target_os = "linux")]
    fn try_read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        use rustix::io::{ReadWriteFlags, preadv2};

        let len = buffer.len();
        let slices = &mut [io::IoSliceMut::new(buffer)];
        match preadv2(&self.0, slices, offset, ReadWriteFlags::NOWAIT) {
            Ok(read) if read == len => Ok(()),
            Ok(1..) | Err(Errno::AGAIN) => Err(io::ErrorKind::WouldBlock.into()),
            // The file system lacks the flag, or there is an error for a plain read to report.
            Ok(0) | Err(_) => self.read_at(buffer, offset),
        }
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        // On macOS std issues F_FULLFSYNC here; fsync(2) would leave the data in the drive's cache.
        self.0.sync_data()
    }

    fn drop_cache(&self) {
        // Only a hint: where it is not followed, the read back proves less, and nothing else.
        // macOS has no posix_fadvise.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&self.0, 0, None, rustix::fs::Advice::DontNeed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeded_quota_maps_to_storage_full() {
        let kind = |kind: io::ErrorKind| no_space(kind.into()).kind();
        assert_eq!(kind(io::ErrorKind::QuotaExceeded), io::ErrorKind::StorageFull);
        assert_eq!(kind(io::ErrorKind::StorageFull), io::ErrorKind::StorageFull);
        assert_eq!(kind(io::ErrorKind::PermissionDenied), io::ErrorKind::PermissionDenied);
    }
}
