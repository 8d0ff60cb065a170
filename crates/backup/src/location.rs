//! The place that holds backups: a directory, or a prefix in an S3 bucket.

mod bucket;
mod directory;
mod environment;
mod responses;
mod retry;
mod writes;

use std::fmt;

use bytes::Bytes;

use self::bucket::Bucket;
use self::directory::Directory;
use self::writes::Writes;
use crate::Error;
use crate::file::{File, MAX_FILE};
use crate::names::{self, Name};

/// Receives a sentence whenever a request begins to be retried.
type Notes = Box<dyn Fn(&str)>;

/// An opened location.
pub struct Location {
    name: String,
    store: Store,
    writes: Writes,
}

enum Store {
    Directory(Directory),
    Bucket(Bucket),
}

/// A file in the directory of a backup.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) size: u64,
    pub(crate) modified_ms: u64,
}

/// The result of a read.
enum Content {
    Found(Bytes),
    Missing,
    TooLarge,
}

impl Location {
    /// Opens a path, a `file://` URL, or `s3://BUCKET/PREFIX` with the `AWS_*` environment variables.
    /// `notes` is told of requests that are being retried.
    ///
    /// # Errors
    /// [`Error::Invalid`] for anything else, [`Error::Storage`] if the bucket cannot be listed.
    pub async fn open(name: &str, notes: impl Fn(&str) + 'static) -> Result<Location, Error> {
        let store = match name.split_once("://") {
            None if !name.is_empty() && !name.starts_with("s3:") => {
                Store::Directory(Directory::new(name.into()))
            }
            Some(("file", rest)) => Store::Directory(Directory::from_url(rest)?),
            Some(("s3", rest)) => Store::Bucket(Bucket::open(rest, Box::new(notes)).await?),
            _ => {
                let forms = "a directory, file:///PATH or s3://BUCKET/PREFIX";
                return Err(Error::Invalid(format!("the location must be {forms}")));
            }
        };
        Ok(Location { name: name.to_owned(), store, writes: Writes::default() })
    }

    /// The ids of its backups, oldest first.
    pub(crate) async fn ids(&self) -> Result<Vec<String>, Error> {
        let dirs = match &self.store {
            Store::Directory(directory) => directory.directories(),
            Store::Bucket(bucket) => bucket.directories().await,
        };
        let mut ids = dirs.map_err(|why| self.failed("list", "", &why))?;
        ids.retain(|id| names::is_id(id));
        let last = self.name.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        if ids.is_empty() && names::is_id(last) {
            let why = format!(
                "this is a single backup; name the location above it, and pass --id {last} to \
                 list, verify or restore"
            );
            return Err(self.failed("list", "", &std::io::Error::other(why)));
        }
        ids.sort();
        Ok(ids)
    }

    /// The files in a backup's directory, without those of others.
    pub(crate) async fn entries(&self, id: &str) -> Result<Vec<Entry>, Error> {
        let entries = match &self.store {
            Store::Directory(directory) => directory.entries(id),
            Store::Bucket(bucket) => bucket.entries(id).await,
        };
        let mut entries = entries.map_err(|why| self.failed("list", id, &why))?;
        entries.retain(|entry| names::is_ours(&entry.name));
        Ok(entries)
    }

    /// Reads a file and verifies its checksum.
    pub(crate) async fn read(&self, id: &str, name: Name) -> Result<File, Error> {
        let path = name.path(id);
        let content = match &self.store {
            Store::Directory(directory) => directory.read(&path, MAX_FILE),
            Store::Bucket(bucket) => bucket.read(&path, MAX_FILE).await,
        };
        match content.map_err(|why| self.failed("read", &path, &why))? {
            Content::Found(bytes) => File::check(path, bytes),
            Content::Missing => Err(Error::file(&path, "is missing")),
            Content::TooLarge => {
                Err(Error::file(&path, format!("exceeds the limit of {MAX_FILE} bytes")))
            }
        }
    }

    /// Writes a file atomically and durably.
    pub(crate) async fn write(&self, file: &File) -> Result<(), Error> {
        let path = &file.path;
        let bytes = file.bytes.clone();
        let written = match &self.store {
            Store::Directory(directory) => {
                directory.write(path, &names::temporary(path)?, bytes, &self.writes).await
            }
            Store::Bucket(bucket) => bucket.write(path, bytes, &self.writes).await,
        };
        written.map_err(|why| self.failed("write", path, &why))
    }

    /// Waits for the writes that were cancelled, whose files may still appear.
    pub(crate) async fn settle(&self) {
        self.writes.settle().await;
    }

    /// Deletes files of a backup, and its directory if that leaves it empty.
    pub(crate) async fn delete(&self, id: &str, entries: &[Entry]) -> Result<(), Error> {
        let deleted = match &self.store {
            Store::Directory(directory) => directory.delete(id, entries),
            Store::Bucket(bucket) => bucket.delete(id, entries).await,
        };
        deleted.map_err(|why| self.failed("delete", id, &why))
    }

    fn failed(&self, verb: &str, path: &str, why: &std::io::Error) -> Error {
        Error::Storage(format!("cannot {verb} {}/{path}: {why}", self.name.trim_end_matches('/')))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
