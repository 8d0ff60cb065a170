//! A local directory, whose files are synced and private to their owner.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{Content, Entry, Writes};
use crate::Error;
use crate::time::millis;

#[derive(Debug)]
pub(super) struct Directory(PathBuf);

impl Directory {
    pub(super) const fn new(root: PathBuf) -> Directory {
        Directory(root)
    }

    /// `rest` follows `file://`.
    pub(super) fn from_url(rest: &str) -> Result<Directory, Error> {
        let path = rest.strip_prefix("localhost").unwrap_or(rest).strip_prefix('/');
        let path = path.and_then(|path| object_store::path::Path::from_url_path(path).ok());
        let invalid = || Error::Invalid("a file URL needs an absolute path: file:///PATH".into());
        Ok(Directory(Path::new("/").join(path.ok_or_else(invalid)?.as_ref())))
    }

    pub(super) fn directories(&self) -> io::Result<Vec<String>> {
        let mut directories = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            directories
                .extend(entry.file_name().into_string().ok().filter(|_| entry.path().is_dir()));
        }
        Ok(directories)
    }

    pub(super) fn entries(&self, directory: &str) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in if_present(fs::read_dir(self.0.join(directory)))?.into_iter().flatten() {
            let entry = entry?;
            let metadata = if_present(fs::metadata(entry.path()))?.filter(fs::Metadata::is_file);
            if let (Some(metadata), Ok(name)) = (metadata, entry.file_name().into_string()) {
                let modified_ms = millis(metadata.modified()?);
                entries.push(Entry { name, size: metadata.len(), modified_ms });
            }
        }
        Ok(entries)
    }

    pub(super) fn read(&self, path: &str, limit: u64) -> io::Result<Content> {
        let path = self.0.join(path);
        match if_present(fs::metadata(&path))?.filter(fs::Metadata::is_file) {
            None => Ok(Content::Missing),
            Some(metadata) if metadata.len() > limit => Ok(Content::TooLarge),
            Some(metadata) => {
                let mut bytes = Vec::with_capacity(metadata.len().try_into().unwrap_or_default());
                File::open(path)?.take(limit).read_to_end(&mut bytes)?;
                Ok(Content::Found(bytes.into()))
            }
        }
    }

    /// Runs on another thread, so that a slow sync of the dump does not hold up the change feed.
    pub(super) async fn write(
        &self,
        path: &str,
        temporary: &str,
        bytes: Bytes,
        writes: &Writes,
    ) -> io::Result<()> {
        let root = std::path::absolute(&self.0)?;
        let path = root.join(path);
        let temporary = root.join(temporary);
        let guard = writes.begin();
        let write = move || {
            let _guard = guard;
            let directory = path.parent().unwrap_or(&root);
            create_directory(directory)?;
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
            let written = file.write_all(&bytes).and_then(|()| file.sync_all());
            written.and_then(|()| fs::rename(&temporary, &path)).inspect_err(|_| {
                let _ = fs::remove_file(&temporary);
            })?;
            File::open(directory)?.sync_all()
        };
        tokio::task::spawn_blocking(write).await?
    }

    pub(super) fn delete(&self, directory: &str, entries: &[Entry]) -> io::Result<()> {
        let directory = self.0.join(directory);
        for entry in entries {
            if_present(fs::remove_file(directory.join(&entry.name)))?;
        }
        if_present(File::open(&directory))?.map_or(Ok(()), |directory| directory.sync_all())?;
        // This fails if other files remain.
        let _ = fs::remove_dir(directory);
        Ok(())
    }
}

/// Creates a directory and its missing ancestors, durably.
fn create_directory(directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !directory.exists()) else { return Ok(()) };
    create_directory(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    File::open(parent)?.sync_all()
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
