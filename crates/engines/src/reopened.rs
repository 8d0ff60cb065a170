//! Reopens a database after a failure.

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, PoisonError, RwLock};

use kvorum_storage::Disk;

/// A file that is there to be deleted: on a full disk no library can be opened, and what cannot be
/// read ends the process.
const ROOM: &str = "engine.room";
const ROOM_BYTES: u64 = 1 << 20;

type Open<D> = Box<dyn Fn() -> io::Result<D> + Send + Sync>;

/// A database handle; empty if reopening failed.
pub(crate) struct Reopened<D> {
    disk: Arc<dyn Disk>,
    open: Open<D>,
    database: RwLock<Option<D>>,
}

impl<D> Reopened<D> {
    /// Opens it for the first time.
    ///
    /// # Errors
    /// Those of `open`.
    pub(crate) fn new(
        disk: &Arc<dyn Disk>,
        open: impl Fn() -> io::Result<D> + Send + Sync + 'static,
    ) -> io::Result<Reopened<D>> {
        let disk = Arc::clone(disk);
        let open = Box::new(open);
        let mut reopened = Reopened { disk, open, database: RwLock::new(None) };
        let database = reopened.open()?;
        reopened.keep_room();
        reopened.database = RwLock::new(Some(database));
        Ok(reopened)
    }

    fn open(&self) -> io::Result<D> {
        guarded(&self.open).or_else(|error| {
            // Whoever has no room to give up is told what was wrong.
            let made_room = self.disk.remove(ROOM).and_then(|()| self.disk.sync_dir());
            made_room.map_err(|_| error)?;
            guarded(&self.open)
        })
    }

    /// Sets room aside, if there is any. What becomes of it in a crash does not matter.
    fn keep_room(&self) {
        if self.disk.open(ROOM).is_err() {
            let _ = self.disk.create(ROOM, ROOM_BYTES);
        }
    }

    /// Reads.
    ///
    /// # Errors
    /// Those of `ask`, and corruption if it panics.
    pub(crate) fn read<T>(&self, ask: impl FnOnce(&D) -> io::Result<T>) -> io::Result<T> {
        let database = self.database.read().unwrap_or_else(PoisonError::into_inner);
        let closed = || io::Error::other("the database is closed after a failure");
        let database = database.as_ref().ok_or_else(closed)?;
        guarded(|| ask(database))
    }

    /// Writes, and lets `renew` see to it that readers see what was written.
    ///
    /// # Errors
    /// Those of `change` and `renew`, and corruption if one of them panics. Then the database was opened
    /// again.
    pub(crate) fn write(
        &self,
        change: impl FnOnce(&D) -> io::Result<()>,
        renew: impl FnOnce(&mut D) -> io::Result<()>,
    ) -> io::Result<()> {
        let written = self.read(change);
        let mut database = self.database.write().unwrap_or_else(PoisonError::into_inner);
        let renewed = written.and_then(|()| match database.as_mut() {
            Some(database) => guarded(|| renew(database)),
            None => Ok(()),
        });
        if renewed.is_err() {
            // It must be closed before it can be opened.
            let _ = guarded(|| {
                *database = None;
                Ok(())
            });
            // If that fails, whoever reads is told.
            *database = self.open().ok();
        }
        drop(database);
        self.keep_room();
        renewed
    }
}

impl<D> Drop for Reopened<D> {
    /// A library may write when it closes its files, and panic over a corrupt page then.
    fn drop(&mut self) {
        let database = self.database.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        let _ = guarded(|| {
            drop(database);
            Ok(())
        });
    }
}

/// Does something that may panic where a file is corrupted.
fn guarded<T>(act: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let text = |panic: &Box<dyn Any + Send>| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason").to_owned()
    };
    // A damaged length, offset or file number shows as one of these.
    let act = || {
        act().map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof
            | io::ErrorKind::InvalidInput
            | io::ErrorKind::NotFound => io::Error::new(io::ErrorKind::InvalidData, error),
            _ => error,
        })
    };
    catch_unwind(AssertUnwindSafe(act)).unwrap_or_else(|panic| {
        let text = format!("the database library panicked: {}", text(&panic));
        Err(io::Error::new(io::ErrorKind::InvalidData, text))
    })
}
