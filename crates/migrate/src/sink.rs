//! The receiver of records, and the events that it reports.

use crate::error::Result;
use crate::record::Record;

/// The progress of an import or export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// A key was copied.
    Copied,
    /// A key exists already with the same contents, as after an earlier run.
    Unchanged,
    /// A key expired or was deleted before it could be copied.
    Expired,
    /// A key was not copied.
    SkippedKey {
        /// The keyspace that is imported into, or exported.
        keyspace: &'a str,
        /// The key.
        key: &'a [u8],
        /// Why.
        reason: &'a str,
    },
    /// A stream's limits of `XCFGSET`, or the messages that `XADD IDMP` remembers, were not copied.
    SkippedIdmpState {
        /// The keyspace that is imported into, or exported.
        keyspace: &'a str,
        /// The key, which has an event of its own.
        key: &'a [u8],
    },
    /// A library of Redis functions was not copied.
    SkippedLibrary {
        /// Its name.
        name: &'a [u8],
        /// Why.
        reason: &'a str,
    },
    /// The data that a module with this name keeps beside the keys was not copied.
    SkippedModuleData(&'a str),
}

pub(crate) type Events<'a> = &'a mut dyn FnMut(Event<'_>);

/// Where records go.
pub(crate) trait Sink {
    /// Takes a record. Returns false if it has skipped the key and wants no more of it.
    async fn push(&mut self, record: Record) -> Result<bool>;

    /// Drops the records of a key whose last record has not come.
    async fn abandon(&mut self);

    /// Reports a key as skipped.
    fn skip(&mut self, key: &[u8], reason: &str);

    /// Reports that a stream has state of idempotent `XADD`, which records do not hold.
    fn skip_idmp_state(&mut self, key: &[u8]);

    /// Reports a key as expired.
    fn expired(&mut self);
}
