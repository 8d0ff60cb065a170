//! The engine interface: an ordered on-disk table for an index that exceeds memory.
//!
//! Values and durability remain the log's job: an engine is a checkpoint that supports point
//! lookups. Any transactional store can implement it.

use std::fmt;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::disk::Disk;

/// A callback that receives a row's key and value. It must not call the engine.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// One ordered table of byte strings. Reads on any thread may overlap a transaction on another;
/// there is one transaction at a time.
///
/// An error of the kind [`io::ErrorKind::InvalidData`] says that the table is corrupted: it is made
/// again from the log, or from other nodes. After any other error of a transaction it is tried
/// again.
pub trait Engine: Send + Sync {
    /// Shows all rows whose keys are greater than `after`, in their order, until told to break: all
    /// as one and the same transaction left them, the last one or, while one is being committed,
    /// the one before.
    ///
    /// # Errors
    /// Those of the disk and of the library. What cannot be read is never left out.
    fn range(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()>;

    /// As [`Engine::range`], for the many threads that read rows only to have them cached. They must
    /// not keep [`Engine::range`] waiting.
    ///
    /// # Errors
    /// As [`Engine::range`].
    fn prefetch(&self, after: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        self.range(after, visit)
    }

    /// Makes the changes that `fill` asks for, in one transaction: they become visible at once, and
    /// are durable before this returns. After a crash all of them are there or none.
    ///
    /// # Errors
    /// Those of the disk and of the library, and that of `fill`, after which nothing is changed.
    /// After any other one that is unknown; making the changes again does no harm.
    fn write(&self, fill: &mut Fill<'_>) -> io::Result<()>;

    /// Bytes that the table takes on the disk, estimated.
    fn bytes(&self) -> u64;
}

/// A callback that supplies a transaction's changes. It may read the engine and sees the state
/// before the transaction.
pub type Fill<'a> = dyn FnMut(&mut dyn Batch) -> io::Result<()> + 'a;

/// The changes of one transaction, in the order of their keys, each of which comes once.
pub trait Batch {
    /// Sets the value of a key.
    ///
    /// # Errors
    /// Those of the disk and of the library.
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()>;

    /// Removes a key that is there, unless a stale page has lost it.
    ///
    /// # Errors
    /// Those of the disk and of the library.
    fn remove(&mut self, key: &[u8]) -> io::Result<()>;
}

/// An engine factory, set in [`Options::engine`](crate::Options::engine).
pub trait OpenEngine: fmt::Debug + Send + Sync {
    /// The kind of engine.
    fn kind(&self) -> EngineKind;

    /// Opens the table of a store; `anew` forgets what it holds, and whatever is wrong with it. The
    /// directory of the store is locked by this process. `disk` is that directory, in which names
    /// that begin with `engine.` are free for the engine; it may also use files of its own.
    ///
    /// # Errors
    /// Those of the disk and of the library.
    fn open(&self, disk: &Arc<dyn Disk>, anew: bool) -> io::Result<Arc<dyn Engine>>;
}

/// The kind of index, fixed when the store is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineKind {
    /// In memory; the log is all there is on the disk.
    #[default]
    Log,
    /// In a table of redb.
    Redb,
    /// In a table of fjall.
    Fjall,
    /// In a table of `SQLite`.
    Sqlite,
}

impl EngineKind {
    /// Every engine.
    pub const ALL: [EngineKind; 4] =
        [EngineKind::Log, EngineKind::Redb, EngineKind::Fjall, EngineKind::Sqlite];

    /// The name that people know it by.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            EngineKind::Log => "log",
            EngineKind::Redb => "redb",
            EngineKind::Fjall => "fjall",
            EngineKind::Sqlite => "sqlite",
        }
    }

    /// The number that the headers of segments have.
    pub(crate) const fn code(self) -> u32 {
        match self {
            EngineKind::Log => 0,
            EngineKind::Redb => 1,
            EngineKind::Fjall => 2,
            EngineKind::Sqlite => 3,
        }
    }

    pub(crate) fn from_code(code: u32) -> Option<EngineKind> {
        EngineKind::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What is read of a table is not what was written.
pub(crate) fn corrupted(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is corrupt"))
}

#[cfg(test)]
pub(crate) mod pages;
