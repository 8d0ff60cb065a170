//! The fjall engine: an LSM tree in its own directory.

use std::io;
use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::{Database, Keyspace, KeyspaceCreateOptions, LsmError, PersistMode, Readable};
use kvorum_storage::{Batch, Disk, Engine, EngineKind, Fill, OpenEngine, Visit};

use crate::directory;
use crate::reopened::Reopened;

/// The fjall engine.
#[derive(Clone, Debug)]
pub struct Fjall {
    /// A directory for its files alone.
    pub path: PathBuf,
    /// How much memory may hold blocks of the table, in bytes.
    pub cache_bytes: u64,
}

impl OpenEngine for Fjall {
    fn kind(&self) -> EngineKind {
        EngineKind::Fjall
    }

    fn open(&self, disk: &Arc<dyn Disk>, anew: bool) -> io::Result<Arc<dyn Engine>> {
        directory::prepare(&self.path, anew)?;
        let path = self.path.clone();
        let cache_bytes = self.cache_bytes;
        Ok(Arc::new(Rows(Reopened::new(disk, move || Opened::new(&path, cache_bytes))?)))
    }
}

/// The index table.
struct Rows(Reopened<Opened>);

struct Opened {
    rows: Keyspace,
    database: Database,
}

impl Opened {
    fn new(path: &Path, cache_bytes: u64) -> io::Result<Opened> {
        let database = Database::builder(path).cache_size(cache_bytes).worker_threads(2).open();
        let database = database.map_err(failed)?;
        let rows = database.keyspace("rows", KeyspaceCreateOptions::default).map_err(failed)?;
        Ok(Opened { rows, database })
    }

    /// The rows go straight into tables that become part of the tree at once. So a transaction takes
    /// no memory, and nothing is left in a journal, which may lose one and keep a later one.
    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        // Where a compaction has failed nobody tries again, and only this tells.
        self.database.persist(PersistMode::Buffer).map_err(failed)?;
        let mut tables = self.rows.start_ingestion().map_err(failed)?;
        fill(&mut Rowwise(|key: &[u8], value: Option<&[u8]>| match value {
            Some(value) => tables.write(key, value).map_err(failed),
            None => tables.write_tombstone(key).map_err(failed),
        }))?;
        tables.finish().map_err(failed)
    }
}

impl Engine for Rows {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        self.0.read(|opened| {
            // Without a snapshot a part of a transaction may be seen.
            let snapshot = opened.database.snapshot();
            let behind = (Bound::Excluded(after), Bound::Unbounded);
            for row in snapshot.range::<&[u8], _>(&opened.rows, behind) {
                let (key, value) = row.into_inner().map_err(failed)?;
                if visit(&key, &value) == ControlFlow::Break(()) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        self.0.write(|opened| opened.write(fill), |_| Ok(()))
    }

    fn bytes(&self) -> u64 {
        // The journal, which is empty, says that it takes 64 MiB.
        self.0.read(|opened| Ok(opened.rows.disk_space())).unwrap_or(0)
    }
}

/// A callback that writes or deletes rows in order; fjall does not export the type of its writer.
struct Rowwise<W>(W);

impl<W: FnMut(&[u8], Option<&[u8]>) -> io::Result<()>> Batch for Rowwise<W> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        (self.0)(key, Some(value))
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        (self.0)(key, None)
    }
}

fn failed(error: fjall::Error) -> io::Error {
    let kind = match &error {
        // Such as too many open files: nothing is wrong with the table.
        fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => error.kind(),
        fjall::Error::Storage(_)
        | fjall::Error::JournalRecovery(_)
        | fjall::Error::Decompress(_)
        | fjall::Error::InvalidVersion(_)
        | fjall::Error::InvalidTrailer
        | fjall::Error::InvalidTag(_)
        | fjall::Error::Unrecoverable => io::ErrorKind::InvalidData,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}
