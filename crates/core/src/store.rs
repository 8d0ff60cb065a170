//! The storage interface of a shard: an ordered index over one durable log.

use bytes::Bytes;

use crate::digest::Seed;
use crate::{BatchOp, BatchOpKind, Header, KeyspaceId, Record, Slot, Want, WriteBatch};

/// A log sequence number: the position of a record in a node's log, counted from one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lsn(pub u64);

/// The stored metadata of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Version, flags and sizes.
    pub header: Header,
    /// The record is not on disk yet: nothing may reveal it before this LSN is durable.
    pub pending: Option<Lsn>,
    /// The record on disk is known to fail its checksum. The key exists; its value is lost here.
    /// A record of the same version written over it repairs it.
    pub corrupt: bool,
}

/// A position in (slot, key) order. A scan resumes at the first item at or after it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    /// The slot.
    pub slot: Slot,
    /// The key inside the slot; empty for its beginning.
    pub key: Bytes,
}

impl Cursor {
    /// The beginning of a slot.
    #[must_use]
    pub const fn start_of(slot: Slot) -> Cursor {
        Cursor { slot, key: Bytes::new() }
    }

    /// The place directly behind a key.
    #[must_use]
    pub fn after(slot: Slot, key: &[u8]) -> Cursor {
        let mut successor = Vec::with_capacity(key.len() + 1);
        successor.extend_from_slice(key);
        successor.push(0);
        Cursor { slot, key: successor.into() }
    }
}

/// Size limits of a scan page; the first item always fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanLimit {
    /// Items.
    pub items: usize,
    /// Bytes of keys and values.
    pub bytes: usize,
}

/// One page of records, tombstones and expired ones included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The records with what is known of them, in (slot, key) order. A record whose value was
    /// not wanted or is corrupt has an empty value; its [`Stored`] tells.
    pub items: Vec<(Record, Stored)>,
    /// The start of the next page; `None` at the end.
    pub next: Option<Cursor>,
}

/// A failure to read a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The record failed its checksum and is marked corrupt from now on.
    #[error("the record of version {} failed its checksum", .0.version)]
    Corrupt(Header),
}

/// Why [`Store::cached_value`] has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupError {
    /// As [`ReadError::Corrupt`].
    Corrupt(Header),
    /// The value is only on disk, and [misses are deferred](Store::defer_misses).
    Cold,
}

impl From<ReadError> for LookupError {
    fn from(ReadError::Corrupt(header): ReadError) -> LookupError {
        LookupError::Corrupt(header)
    }
}

/// Names the background reads that one parked request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColdRead(pub u64);

/// One change of a [`Store::commit`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The key has this record from now on, whatever it had before.
    Put(Record),
    /// Every key of the slot with `from <= key < to` disappears, without a tombstone.
    Remove {
        /// The keyspace of the keys.
        keyspace: KeyspaceId,
        /// The slot of the keys.
        slot: Slot,
        /// The first key.
        from: Bytes,
        /// The key behind the last; nothing disappears if it is not above `from`.
        to: Bytes,
    },
    /// Every key of the slots `first..=last` disappears, without a tombstone.
    Clear {
        /// The keyspace of the keys.
        keyspace: KeyspaceId,
        /// The first slot.
        first: Slot,
        /// The last slot.
        last: Slot,
    },
    /// Logs a batch without applying it: a put of `record` whose value continues with the bytes of
    /// the batch.
    Stage {
        /// A record of [`KeyspaceId::RAFT`].
        record: Record,
        /// The staged operations.
        batch: WriteBatch,
        /// The record that a later [`Change::Share`] of this batch will have. It has no effect yet.
        alias: Option<Box<Record>>,
    },
    /// A put of `record` whose value continues with the bytes of the batch. They are not written again
    /// if the batch is staged under this key, with this record as its alias.
    Share {
        /// A record in the slot of the staged one.
        record: Record,
        /// The key of the staged record in [`KeyspaceId::RAFT`].
        key: Bytes,
        /// The operations, which are not applied.
        batch: WriteBatch,
    },
    /// Applies a batch. If it is staged under this key, its values are not written again, and
    /// their [`Stored::pending`] is that of the staged record.
    Apply {
        /// The slot of the staged record.
        slot: Slot,
        /// Its key in [`KeyspaceId::RAFT`]. If there is a staged record, it holds exactly this batch.
        key: Bytes,
        /// The operations.
        batch: WriteBatch,
        /// This replica leads, and will soon read the pages among them. They go into the value cache.
        is_hot: bool,
    },
}

impl Change {
    /// The maximum log overhead of a change beyond its keys and value, in bytes.
    pub const OVERHEAD: usize = crate::batch::OVERHEAD;

    /// The removal of one key.
    #[must_use]
    pub fn remove(keyspace: KeyspaceId, slot: Slot, key: Bytes) -> Change {
        let to = Cursor::after(slot, &key).key;
        Change::Remove { keyspace, slot, from: key, to }
    }

    /// The application of a batch that is not staged.
    #[must_use]
    pub fn apply(batch: WriteBatch) -> Change {
        Change::Apply { slot: Slot::default(), key: Bytes::new(), batch, is_hot: false }
    }

    /// Bytes that the change takes in the log at most: the measure of
    /// [`Store::max_commit_bytes`] and [`Store::room_for`].
    #[must_use]
    pub fn weight(&self) -> usize {
        Self::OVERHEAD
            + match self {
                Change::Put(record) => record.weight(),
                Change::Remove { from, to, .. } => from.len() + to.len(),
                Change::Clear { .. } => 0,
                Change::Stage { record, batch, alias } => {
                    let alias = alias.as_ref().map_or(0, |alias| Self::OVERHEAD + alias.weight());
                    alias + record.weight() + batch.weight()
                }
                Change::Share { record, batch, .. } => record.weight() + batch.weight(),
                Change::Apply { key, batch, .. } => key.len() + batch.weight(),
            }
    }

    /// The equivalent puts, removals and clears.
    #[must_use]
    pub fn flatten(&self) -> Vec<Change> {
        match self {
            Change::Stage { record, batch, .. } | Change::Share { record, batch, .. } => {
                let value = [record.value.as_deref().unwrap_or_default(), batch.bytes()].concat();
                vec![Change::Put(Record { value: Some(value.into()), ..record.clone() })]
            }
            Change::Apply { batch, .. } => batch.ops().map(|op| Change::of(op, batch)).collect(),
            Change::Put(_) | Change::Remove { .. } | Change::Clear { .. } => vec![self.clone()],
        }
    }

    fn of(BatchOp { keyspace, slot, kind }: BatchOp<'_>, batch: &WriteBatch) -> Change {
        let shared = |bytes| batch.bytes().slice_ref(bytes);
        match kind {
            BatchOpKind::Put { key, header, value } => Change::Put(Record::with_header(
                keyspace,
                slot,
                shared(key),
                &header,
                shared(value),
            )),
            BatchOpKind::Delete { key, .. } => Change::remove(keyspace, slot, shared(key)),
            BatchOpKind::DeleteRange { from, to } => {
                Change::Remove { keyspace, slot, from: shared(from), to: shared(to) }
            }
            BatchOpKind::Clear { last } => Change::Clear { keyspace, first: slot, last },
        }
    }
}

/// The kind of write that [`Store::room_for`] checks capacity for. As disk or memory runs out,
/// earlier variants are rejected first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Intent {
    /// A client wants to store a value under a key that is not there.
    NewKey,
    /// A client wants to replace a value.
    Value,
    /// A Raft leader wants this replica to log entries that hold values.
    Append,
    /// A consumer takes work out of a collection, and records a little about it.
    Consume,
    /// The data shrinks, or keys are removed without tombstones. A full index never prevents it.
    Delete,
}

/// The reason the store rejected a write. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// No disk space for this kind of record.
    #[error("no disk space")]
    DiskFull,
    /// No index memory for another key.
    #[error("the index is full")]
    IndexFull,
    /// The turn's frame is full: try again in the next turn.
    #[error("the frame of this turn is full")]
    FrameFull,
    /// No frame will ever hold it.
    #[error("it is larger than a frame of the log")]
    TooLarge,
}

/// How many keys are prefetched together: about as many cache misses as a core has in flight.
pub const PREFETCHED: usize = 16;

/// The keys of one [`Store::prefetch`].
pub type Lookups<'k> = [Option<(Slot, &'k [u8])>; PREFETCHED];

/// The store of one node.
///
/// Changes are visible to reads at once and durable later; the driver reports the LSN up to
/// which the log is durable, and nothing that depends on a record may leave the node before.
/// With the index in memory, only values are read from the disk.
pub trait Store {
    /// Looks up a key without reading its value.
    fn header(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Option<Stored>;

    /// Looks up a key and reads its value (empty for a tombstone).
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] if the stored bytes fail their checksum: never "absent".
    fn value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, ReadError>;

    /// As [`Store::value`], through the value cache. It is for requests of clients: a hit says
    /// nothing about the copy on disk.
    ///
    /// # Errors
    /// As [`Store::value`], and [`LookupError::Cold`].
    fn cached_value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, LookupError> {
        Ok(self.value(keyspace, slot, key)?)
    }

    /// As [`Store::cached_value`], for a bulk copy, which must not displace what clients read.
    ///
    /// # Errors
    /// As [`Store::cached_value`].
    fn copied_value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, LookupError> {
        self.cached_value(keyspace, slot, key)
    }

    /// Until [`Store::read_misses`], [`Store::cached_value`] and [`Store::page`] do not wait for the
    /// disk. A value or a part of the index that is not in memory is a *miss*: the first fails, and the
    /// second leaves the value or the page empty.
    fn defer_misses(&mut self) {}

    /// Whether even [`Store::header`] may wait for the disk.
    fn has_index_on_disk(&self) -> bool {
        false
    }

    /// Whether a key can be looked up without waiting for the disk. If not, that is a miss.
    fn locate(&mut self, _keyspace: KeyspaceId, _slot: Slot, _key: &[u8], _want: Want) -> bool {
        true
    }

    /// The length of a key's value, or a guess if looking it up might wait for the disk.
    fn value_len_hint(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> usize {
        self.header(keyspace, slot, key).map_or(0, |stored| stored.header.read_len_hint() as usize)
    }

    /// Whether there was a miss since [`Store::defer_misses`]. Whatever was computed from the store
    /// since then must be discarded.
    fn has_missed(&self) -> bool {
        false
    }

    /// Ends the deferral, and has what was missed read in the background. The driver announces when
    /// that is done. `None` if nothing was missed.
    fn read_misses(&mut self) -> Option<ColdRead> {
        None
    }

    /// Whether some jobs of a cold read have not ended.
    fn is_reading(&self, _read: ColdRead) -> bool {
        false
    }

    /// Nobody waits for a cold read any more, so its jobs need not start.
    fn cancel_read(&mut self, _read: ColdRead) {}

    /// A hint that these keys are about to be looked up, which is faster for several at once.
    fn prefetch(&self, _keyspace: KeyspaceId, _keys: &Lookups<'_>, _want: Want) {}

    /// An upper bound on the length of the values that clients can read.
    fn longest_value(&self) -> usize {
        usize::MAX
    }

    /// The value of a corrupt [`Change::Stage`], with a [lost](crate::ValueType::lost) placeholder
    /// for each damaged value of its batch. `None` if any other part is damaged.
    fn salvage(&mut self, _slot: Slot, _key: &[u8]) -> Option<Bytes> {
        None
    }

    /// Whether the log was not closed cleanly, so that a disk that ignores syncs may have dropped its end.
    fn has_ambiguous_tail(&self) -> bool {
        false
    }

    /// Records of the slots `from.slot..=last` that begin with `prefix`, in order, from `from` on.
    /// A record that fails its checksum is in the page, marked corrupt.
    fn page(
        &mut self,
        keyspace: KeyspaceId,
        from: &Cursor,
        last: Slot,
        prefix: &[u8],
        limit: ScanLimit,
        want: Want,
    ) -> Page;

    /// How many records of the slots `first..=last` are not tombstones.
    fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64;

    /// How many records of the slots `first..=last` are tombstones.
    fn tombstones(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64;

    /// An upper bound on the values of a slot that have an expiry.
    fn expiring_in(&self, keyspace: KeyspaceId, slot: Slot) -> u64 {
        self.next_purgeable(keyspace, slot, slot).map_or(0, |_| self.live(keyspace, slot, slot))
    }

    /// The first of the slots `from..=last` that holds a tombstone or a record that expires, so
    /// something that may be purged some day. The slots in between take one look each.
    fn next_purgeable(&self, keyspace: KeyspaceId, from: Slot, last: Slot) -> Option<Slot>;

    /// The hash key of [`Store::sum`] and [`Store::bucket_sums`].
    fn digest_seed(&self) -> Seed;

    /// The wrapping sum of the item hashes ([`crate::digest`]) of all records of the slots
    /// `first..=last`, tombstones and expired ones included. It takes one addition per slot and
    /// reads no record. Zero for local keyspaces ([`KeyspaceId::is_local`]).
    fn sum(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64;

    /// How finely a slot is divided: in 2^bits buckets, at most 2^9
    /// ([`digest::MAX_BITS`](crate::digest::MAX_BITS)).
    fn bucket_bits(&self, keyspace: KeyspaceId, slot: Slot) -> u8;

    /// The sums of the 2^`bits` buckets of a slot; of the 2^[`Store::bucket_bits`] that it has if
    /// those are fewer, so the length tells. May hash some thousands of keys, which takes a
    /// fraction of a millisecond.
    fn bucket_sums(&self, keyspace: KeyspaceId, slot: Slot, bits: u8) -> Vec<u64>;

    /// Adds a record to the log and the index, and returns its LSN.
    ///
    /// The caller has compared versions: the record is newer than what is stored, or equal to a
    /// corrupt one. Records of local keyspaces ([`KeyspaceId::is_local`]) are never refused for
    /// space.
    ///
    /// # Errors
    /// [`Refused`] says why the record was not taken.
    fn put(&mut self, record: Record) -> Result<Lsn, Refused>;

    /// Whether [`Store::put`] would find room for a record in the open frame of the log. If not, that
    /// frame is written as soon as possible, and its becoming durable starts a turn.
    fn fits_in_frame(&mut self, _record: &Record) -> bool {
        true
    }

    /// Makes all changes, one behind the other, and returns the LSN of the last (without any, that
    /// of the newest record in the log). After a crash either all of them are there or none.
    ///
    /// Versions are not compared. A key that was removed is simply not there: nothing about it
    /// says since when, so the caller knows which LSN must be durable before that is revealed.
    /// Later the key may be put again, even with a version it had before.
    ///
    /// Space is never a reason to refuse: what has been agreed on must be applied. So before
    /// something is promised that ends in a commit, [`Store::room_for`] is asked.
    ///
    /// # Errors
    /// [`Refused::FrameFull`], and [`Refused::TooLarge`] if the changes weigh more than
    /// [`Store::max_commit_bytes`], or one of them has a key that is longer than 65535 bytes.
    fn commit(&mut self, changes: &[Change]) -> Result<Lsn, Refused>;

    /// As [`Store::commit`], for changes that nobody waits for, because they could be made again
    /// from what is durable: no write to the disk is made for their sake alone. They become durable
    /// with the next record that somebody waits for, or a moment later.
    ///
    /// # Errors
    /// Those of [`Store::commit`].
    fn commit_unawaited(&mut self, changes: &[Change]) -> Result<Lsn, Refused>;

    /// How much the changes of one commit may weigh together ([`Change::weight`]).
    fn max_commit_bytes(&self) -> usize;

    /// Checks capacity for up to `commits` future commits of `bytes` in total ([`Change::weight`]).
    /// Nothing is reserved, so both numbers must include earlier accepted writes that are still
    /// outstanding. A Raft log entry counts twice: once appended and once applied.
    ///
    /// # Errors
    /// [`Refused::DiskFull`] and [`Refused::IndexFull`].
    fn room_for(&self, intent: Intent, commits: usize, bytes: usize) -> Result<(), Refused>;

    /// The size of the live records in the log; zero if it is not measured.
    fn live_bytes(&self) -> u64 {
        0
    }

    /// Whether disk space or index memory is running out, so that deleted and expired data and
    /// retained log entries should be released now. It turns true before writes are rejected.
    fn is_under_pressure(&self) -> bool {
        self.room_for(Intent::NewKey, 0, 0).is_err()
    }

    /// Whether live data leaves so little room that caches should evict, even once `garbage_bytes` of it
    /// are deleted.
    fn is_crowded(&self, _garbage_bytes: u64) -> bool {
        false
    }
}
