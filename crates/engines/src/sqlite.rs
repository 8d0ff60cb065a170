//! The `SQLite` engine: a B-tree file with a write-ahead log.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kvorum_storage::{Batch, Disk, Engine, EngineKind, Fill, OpenEngine, Visit};
use rusqlite::{CachedStatement, Connection, ErrorCode, TransactionBehavior};

use crate::directory;
use crate::reopened::Reopened;

const FILE: &str = "index.sqlite";
const READ: &str = "SELECT key, value FROM rows WHERE key > ?1 ORDER BY key";
const PUT: &str = "INSERT OR REPLACE INTO rows (key, value) VALUES (?1, ?2)";
const REMOVE: &str = "DELETE FROM rows WHERE key = ?1";
/// The connections that prefetch. They fill the page cache, and so need little cache of their own.
const PREFETCHERS: usize = 16;
const PREFETCHER_CACHE_BYTES: usize = 64 << 10;

/// The `SQLite` engine.
#[derive(Clone, Debug)]
pub struct Sqlite {
    /// A directory for its files alone.
    pub path: PathBuf,
    /// How much memory may hold pages of the table, in bytes.
    pub cache_bytes: usize,
}

impl OpenEngine for Sqlite {
    fn kind(&self) -> EngineKind {
        EngineKind::Sqlite
    }

    fn open(&self, disk: &Arc<dyn Disk>, anew: bool) -> io::Result<Arc<dyn Engine>> {
        directory::prepare(&self.path, anew)?;
        let path = self.path.clone();
        let cache_bytes = self.cache_bytes;
        let opened = Reopened::new(disk, move || Opened::new(&path, cache_bytes))?;
        Ok(Arc::new(Rows { path: self.path.clone(), opened }))
    }
}

/// The index table.
struct Rows {
    path: PathBuf,
    opened: Reopened<Opened>,
}

/// Open connections. Readers see committed data and never wait for the writer.
struct Opened {
    /// Two threads read: that of the turns and that of the background, whose look at the whole table
    /// takes long. Whoever finds the first one taken uses the other.
    readers: [Mutex<Connection>; 2],
    prefetchers: Vec<Mutex<Connection>>,
    /// The number of prefetches, which take the connections in turn.
    prefetches: AtomicUsize,
    writer: Mutex<Connection>,
}

impl Opened {
    fn new(path: &Path, cache_bytes: usize) -> io::Result<Opened> {
        let connect = |cache_bytes: usize| {
            let connection = Connection::open(path.join(FILE))?;
            // Pages of 8192 bytes, so that a row lies in one. A commit is synced; on macOS only
            // `fullfsync` flushes the drive's cache.
            connection.execute_batch(&format!(
                "PRAGMA page_size = 8192;
                 PRAGMA journal_mode = WAL;
                 PRAGMA synchronous = FULL;
                 PRAGMA fullfsync = ON;
                 PRAGMA cache_size = -{};
                 CREATE TABLE IF NOT EXISTS rows (key BLOB PRIMARY KEY, value BLOB NOT NULL)
                 WITHOUT ROWID;",
                cache_bytes >> 10
            ))?;
            Ok::<_, rusqlite::Error>(Mutex::new(connection))
        };
        // Most of it for readers: changes come in the order of the rows.
        let writer = connect(cache_bytes / 4).map_err(failed)?;
        let first = connect(cache_bytes / 2).map_err(failed)?;
        let readers = [first, connect(cache_bytes / 4).map_err(failed)?];
        let prefetchers = (0..PREFETCHERS).map(|_| connect(PREFETCHER_CACHE_BYTES));
        let prefetchers = prefetchers.collect::<Result<_, _>>().map_err(failed)?;
        Ok(Opened { readers, prefetchers, prefetches: AtomicUsize::new(0), writer })
    }

    fn reader(&self) -> MutexGuard<'_, Connection> {
        let [first, second] = &self.readers;
        first.try_lock().unwrap_or_else(|_| lock(second))
    }
}

fn lock(connection: &Mutex<Connection>) -> MutexGuard<'_, Connection> {
    connection.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read_rows(reader: &Connection, after: &[u8], visit: &mut Visit<'_>) -> rusqlite::Result<()> {
    let mut statement = reader.prepare_cached(READ)?;
    let mut rows = statement.query([after])?;
    while let Some(row) = rows.next()? {
        let key = row.get_ref(0)?.as_blob()?;
        let value = row.get_ref(1)?.as_blob()?;
        if visit(key, value) == ControlFlow::Break(()) {
            break;
        }
    }
    Ok(())
}

impl Engine for Rows {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        self.opened.read(|opened| read_rows(&opened.reader(), after, visit).map_err(failed))
    }

    fn prefetch(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        self.opened.read(|opened| {
            let turn = opened.prefetches.fetch_add(1, Ordering::Relaxed) % PREFETCHERS;
            let Some(reader) = opened.prefetchers.get(turn) else { return Ok(()) };
            read_rows(&lock(reader), after, visit).map_err(failed)
        })
    }

    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        let mut write = |opened: &Opened| {
            let mut writer = lock(&opened.writer);
            let immediate = TransactionBehavior::Immediate;
            let transaction = writer.transaction_with_behavior(immediate).map_err(failed)?;
            {
                let put = transaction.prepare_cached(PUT).map_err(failed)?;
                let remove = transaction.prepare_cached(REMOVE).map_err(failed)?;
                fill(&mut Changes { put, remove })?;
            }
            transaction.commit().map_err(failed)
        };
        let mut full = None;
        let attempt = |opened: &Opened| match write(opened) {
            // It is as before, and goes on. To open it again might need space.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                full = Some(error);
                Ok(())
            }
            written => written,
        };
        self.opened.write(attempt, |_| Ok(()))?;
        full.map_or(Ok(()), Err)
    }

    fn bytes(&self) -> u64 {
        directory::bytes(&self.path).unwrap_or(0)
    }
}

struct Changes<'a> {
    put: CachedStatement<'a>,
    remove: CachedStatement<'a>,
}

impl Batch for Changes<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.put.execute([key, value]).map(drop).map_err(failed)
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.remove.execute([key]).map(drop).map_err(failed)
    }
}

fn failed(error: impl Into<rusqlite::Error>) -> io::Error {
    let error = error.into();
    let kind = match error.sqlite_error_code() {
        // The statements are fixed, so only damage explains an error about the schema or a type.
        Some(
            ErrorCode::DatabaseCorrupt
            | ErrorCode::NotADatabase
            | ErrorCode::Unknown
            | ErrorCode::ReadOnly,
        )
        | None => io::ErrorKind::InvalidData,
        Some(ErrorCode::DiskFull) => io::ErrorKind::StorageFull,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_use_f_fullfsync_where_it_exists() {
        let directory = tempfile::tempdir().unwrap();
        let opened = Opened::new(directory.path(), 1 << 20).unwrap();
        let writer = opened.writer.lock().unwrap();
        assert_eq!(writer.pragma_query_value(None, "fullfsync", |row| row.get(0)), Ok(true));
    }
}
