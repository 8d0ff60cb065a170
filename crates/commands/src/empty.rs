//! Operations on a keyspace that does not exist yet.

use bytes::Bytes;
use kvorum_core::digest::Seed;
use kvorum_core::{
    Answer, Change, Cursor, Error, Hlc, Intent, KeyspaceId, Lsn, Op, Outcome, Page, ReadError,
    Record, Refused, Reply, ScanLimit, Slot, Store, Stored, Txn, Want, limits,
};

use crate::deletions::Deletions;
use crate::error::CommandError;
use crate::evaluate::{Evaluation, command_version};
use crate::overlay::Overlay;
use crate::reader::Reader;
use crate::runtime::{Environment, Runtime};

/// Answers a read as an unsharded keyspace with an empty log would, at a cluster time.
///
/// # Errors
/// It is no read, or it exceeds a limit.
pub fn read_empty(op: &Op, now_ms: u64) -> Outcome<Reply> {
    let answer = Reader {
        store: &mut Empty,
        slots: &Slot::ALL,
        deletions: &Deletions::new(Hlc(0), 1, 0),
        clock: Hlc(0),
        wall_ms: now_ms,
        environment: Environment::new(&mut Runtime::default()),
    }
    .answer(KeyspaceId::DEFAULT, op);
    answer.unwrap_or(Err(Error::NotLeader { leader: None }))
}

/// Evaluates a transaction as [`read_empty`] does a read. Returns `None` if it has effects, which
/// are discarded: it then needs a real keyspace.
pub fn evaluate_empty(
    txn: &Txn,
    now_ms: u64,
    environment: &mut Environment<'_>,
) -> Option<Outcome<Answer>> {
    // The empty log has no timestamp to seed random numbers.
    environment.runtime.seed(environment.now.0);
    let mut overlay = Overlay::default();
    let answer = Evaluation {
        store: &mut Empty,
        overlay: &mut overlay,
        deletions: &Deletions::new(Hlc(0), 1, 0),
        slots: &Slot::ALL,
        version: command_version(Hlc(0), u32::MAX),
        max_bytes: limits::MAX_STRONG_WRITE,
        majority: 0,
        wall_ms: now_ms,
        environment: Environment { runtime: environment.runtime, ..*environment },
    }
    .txn(KeyspaceId::DEFAULT, txn);
    match answer {
        Ok(answer) => (overlay.weight() == 0).then_some(Ok(answer)),
        Err(CommandError::Refused(error)) => Some(Err(error)),
        // These need a value, which the transaction has written itself.
        Err(CommandError::LogTimeBehind | CommandError::Corrupt(_) | CommandError::Cold) => None,
    }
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
