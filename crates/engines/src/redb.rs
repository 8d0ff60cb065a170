//! The redb engine: a copy-on-write B-tree in a file on the store's disk.

use std::io;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use kvorum_storage::{Batch, Disk, DiskFile, Engine, EngineKind, Fill, OpenEngine, Visit};
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition};

use crate::redb_file::RedbFile;
use crate::reopened::Reopened;

const FILE: &str = "engine.redb";
const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("rows");

/// The redb engine.
#[derive(Clone, Copy, Debug)]
pub struct Redb {
    /// How much memory may hold pages of the table, in bytes.
    pub cache_bytes: usize,
}

impl OpenEngine for Redb {
    fn kind(&self) -> EngineKind {
        EngineKind::Redb
    }

    fn open(&self, disk: &Arc<dyn Disk>, anew: bool) -> io::Result<Arc<dyn Engine>> {
        let is_there = disk.list()?.iter().any(|name| name == FILE);
        if anew || !is_there {
            disk.create(FILE, 0)?;
            disk.sync_dir()?;
        }
        let files = Arc::clone(disk);
        let cache_bytes = self.cache_bytes;
        let open = move || Opened::new(files.open(FILE)?, cache_bytes);
        Ok(Arc::new(Rows(Reopened::new(disk, open)?)))
    }
}

/// The index table.
struct Rows(Reopened<Opened>);

struct Opened {
    /// As the last transaction left it. It keeps its pages from being used again, so there is a new
    /// one after each. It has to go before the database.
    rows: ReadOnlyTable<&'static [u8], &'static [u8]>,
    database: Database,
    file: RedbFile,
}

impl Opened {
    fn new(file: Arc<dyn DiskFile>, cache_bytes: usize) -> io::Result<Opened> {
        let file = RedbFile::new(file);
        let mut builder = Database::builder();
        let database = builder.set_cache_size(cache_bytes).create_with_backend(file.clone());
        let database = database.map_err(failed)?;
        let found = match snapshot(&database) {
            Err(redb::Error::TableDoesNotExist(_)) => {
                transaction(&database, &file, |_| Ok(()))?;
                snapshot(&database)
            }
            found => found,
        };
        let rows = found.map_err(failed)?;
        file.check()?;
        Ok(Opened { rows, database, file })
    }
}

fn snapshot(
    database: &Database,
) -> Result<ReadOnlyTable<&'static [u8], &'static [u8]>, redb::Error> {
    Ok(database.begin_read()?.open_table(ROWS)?)
}

fn transaction(
    database: &Database,
    file: &RedbFile,
    fill: impl FnOnce(&mut Table<'_, &'static [u8], &'static [u8]>) -> io::Result<()>,
) -> io::Result<()> {
    let mut transaction = database.begin_write().map_err(failed)?;
    // Without it a start after a crash reads the whole file.
    transaction.set_quick_repair(true);
    fill(&mut transaction.open_table(ROWS).map_err(failed)?)?;
    let committed = transaction.commit().map_err(failed);
    file.check().and(committed)
}

impl Engine for Rows {
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        self.0.read(|opened| {
            let behind = (Bound::Excluded(after), Bound::Unbounded);
            for row in opened.rows.range(behind).map_err(failed)? {
                let (key, value) = row.map_err(failed)?;
                if visit(key.value(), value.value()) == ControlFlow::Break(()) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()> {
        let renew = |opened: &mut Opened| {
            opened.rows = snapshot(&opened.database).map_err(failed)?;
            Ok(())
        };
        let write = |opened: &Opened| {
            let Opened { database, file, .. } = opened;
            transaction(database, file, |rows| fill(&mut Changes { rows, file }))
        };
        self.0.write(write, renew)
    }

    fn bytes(&self) -> u64 {
        self.0.read(|opened| opened.file.size()).unwrap_or(0)
    }
}

struct Changes<'a, 'txn> {
    rows: &'a mut Table<'txn, &'static [u8], &'static [u8]>,
    file: &'a RedbFile,
}

impl Batch for Changes<'_, '_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        // A transaction that has failed already need not go on.
        self.file.check()?;
        self.rows.insert(key, value).map(drop).map_err(failed)
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.rows.remove(key).map(drop).map_err(failed)
    }
}

fn failed(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        error @ (redb::Error::Corrupted(_)
        | redb::Error::UpgradeRequired(_)
        | redb::Error::TableTypeMismatch { .. }
        | redb::Error::TypeDefinitionChanged { .. }
        | redb::Error::TableIsMultimap(_)) => io::Error::new(io::ErrorKind::InvalidData, error),
        error => io::Error::other(error),
    }
}
