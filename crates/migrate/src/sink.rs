//! The receiver of records, and the events that it reports.

use std::time::Duration;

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
    /// The fields of a hash were copied without their expiries.
    SkippedFieldExpiries {
        /// The keyspace that is exported.
        keyspace: &'a str,
        /// The key, which has an event of its own.
        key: &'a [u8],
    },
    /// The run that loaded the snapshot has skipped something.
    SkippedEarlier,
    /// The source lacks a key of kvorum.
    ExtraKey {
        /// The keyspace that is imported into.
        keyspace: &'a str,
        /// The key.
        key: &'a [u8],
    },
    /// A keyspace has keys, and the source's database with its number has none.
    ExtraDatabase {
        /// Its name.
        keyspace: &'a str,
        /// That number.
        number: u32,
        /// How many it has.
        keys: u64,
    },
    /// A key was deleted because the other side lacks it.
    Deleted,
    /// So many changes were applied since the first copy.
    Applied(u64),
    /// The copy is this far behind. It comes once a second, from when the first copy is complete.
    Lag(Duration),
    /// A sentence for the operator.
    Note(&'a str),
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

/// How following has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Nobody wrote to the followed side any more, and the copy has all its changes.
    Complete,
    /// The copy has the changes up to the request to finish, and more have followed.
    StillWritten,
    /// The copy has the changes that had arrived.
    SourceUnreachable,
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
