//! Reads of a keyspace that does not exist yet.

use bytes::Bytes;
use kvorum_core::digest::Seed;
use kvorum_core::{
    Change, Cursor, Error, Hlc, Intent, KeyspaceId, Lsn, Op, Outcome, Page, ReadError, Record,
    Refused, Reply, SLOTS, ScanLimit, Slot, Store, Stored, Want,
};

use crate::deletions::Deletions;
use crate::reader::Reader;
use crate::runtime::{Environment, Runtime};

/// Answers a read as an unsharded keyspace with an empty log would, at a cluster time.
///
/// # Errors
/// It is no read, or it exceeds a limit.
pub fn read_empty(op: &Op, now_ms: u64) -> Outcome<Reply> {
    let answer = Reader {
        store: &mut Empty,
        slots: &(Slot::default()..=Slot::new(SLOTS - 1).unwrap_or_default()),
        deletions: &Deletions::new(Hlc(0), 1, 0),
        clock: Hlc(0),
        wall_ms: now_ms,
        environment: Environment::new(&mut Runtime::default()),
    }
    .answer(KeyspaceId::DEFAULT, op);
    answer.unwrap_or(Err(Error::NotLeader { leader: None }))
}

/// A store without records or room.
struct Empty;

impl Store for Empty {
    fn header(&self, _: KeyspaceId, _: Slot, _: &[u8]) -> Option<Stored> {
        None
    }

    fn value(
        &mut self,
        _: KeyspaceId,
        _: Slot,
        _: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, ReadError> {
        Ok(None)
    }

    fn page(
        &mut self,
        _: KeyspaceId,
        _: &Cursor,
        _: Slot,
        _: &[u8],
        _: ScanLimit,
        _: Want,
    ) -> Page {
        Page::default()
    }

    fn live(&self, _: KeyspaceId, _: Slot, _: Slot) -> u64 {
        0
    }

    fn tombstones(&self, _: KeyspaceId, _: Slot, _: Slot) -> u64 {
        0
    }

    fn next_purgeable(&self, _: KeyspaceId, _: Slot, _: Slot) -> Option<Slot> {
        None
    }

    fn digest_seed(&self) -> Seed {
        Seed::default()
    }

    fn sum(&self, _: KeyspaceId, _: Slot, _: Slot) -> u64 {
        0
    }

    fn bucket_bits(&self, _: KeyspaceId, _: Slot) -> u8 {
        0
    }

    fn bucket_sums(&self, _: KeyspaceId, _: Slot, bits: u8) -> Vec<u64> {
        vec![0; 1 << bits]
    }

    fn put(&mut self, _: Record) -> Result<Lsn, Refused> {
        Err(Refused::DiskFull)
    }

    fn commit(&mut self, _: &[Change]) -> Result<Lsn, Refused> {
        Err(Refused::DiskFull)
    }

    fn commit_unawaited(&mut self, _: &[Change]) -> Result<Lsn, Refused> {
        Err(Refused::DiskFull)
    }

    fn max_commit_bytes(&self) -> usize {
        0
    }

    fn room_for(&self, _: Intent, _: usize, _: usize) -> Result<(), Refused> {
        Err(Refused::DiskFull)
    }
}
