//! Gets, scans, counts and read-only transactions over the applied state.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::{
    Answer, Cursor, Error, Header, Hlc, KeyspaceId, LookupError, Op, Outcome, Refusal, Reply,
    ScanLimit, Slot, Store, Txn, Want, limits,
};

use crate::action::Value;
use crate::bulk;
use crate::deletions::Deletions;
use crate::error::CommandError;
use crate::evaluate::{Evaluation, command_version};
use crate::overlay::{CorruptValue, Overlay};
use crate::prefetch::Prefetcher;
use crate::runtime::Environment;

/// The most that one page of a scan may hold, whatever is asked.
const PAGE: ScanLimit = ScanLimit { items: 4096, bytes: 1 << 20 };

/// A read-only view of a partition at one time.
pub struct Reader<'a> {
    /// The applied state.
    pub store: &'a mut dyn Store,
    /// The slots that scans and counts cover.
    pub slots: &'a RangeInclusive<Slot>,
    /// The applied deletions.
    pub deletions: &'a Deletions,
    /// The timestamp of the last applied entry, which decides expiry.
    pub clock: Hlc,
    /// The time of the leader's clock when the read arrived.
    pub wall_ms: u64,
    /// What interpreted commands need.
    pub environment: Environment<'a>,
}

/// The reason a read cannot be answered now.
#[derive(Debug)]
pub enum ReadError {
    /// A value expires between log time and wall time. An entry must advance log time first, or the
    /// value could vanish for one client and reappear for the next.
    LogTimeBehind,
    /// A value is unreadable on this replica.
    Corrupted(CorruptValue),
    /// A value is only on disk, and [misses are deferred](Store::defer_misses).
    Cold,
    /// It has outlasted its slice of time, and must start again as a [`Task`](crate::Task).
    Slow,
}

impl Reader<'_> {
    /// Answers a read.
    ///
    /// # Errors
    /// [`ReadError`] if it cannot be answered now.
    pub fn answer(&mut self, keyspace: KeyspaceId, op: &Op) -> Result<Outcome<Reply>, ReadError> {
        if let Op::Batch(ops) = op {
            return self.batch(keyspace, ops);
        }
        let answer = self.answer_one(keyspace, op);
        if self.store.has_missed() { Err(ReadError::Cold) } else { answer }
    }

    fn answer_one(&mut self, keyspace: KeyspaceId, op: &Op) -> Result<Outcome<Reply>, ReadError> {
        match op {
            Op::Get { key, want } => self.get(keyspace, Slot::of(key), key, *want),
            Op::Scan { from, prefix, limit, want, .. } => {
                self.scan(keyspace, from, prefix, *limit, *want)
            }
            Op::Count { .. } => {
                let first = *self.slots.start();
                let last = *self.slots.end();
                Ok(Ok(Reply::Count(self.store.live(keyspace, first, last))))
            }
            Op::Txn(txn) => self.txn(keyspace, txn),
            Op::Dump(dump) => {
                let page = bulk::dump(self, keyspace, dump).map_err(ReadError::Corrupted)?;
                Ok(Ok(Reply::Dump(Box::new(page))))
            }
            Op::Put { .. }
            | Op::Delete { .. }
            | Op::Batch(_)
            | Op::Kill { .. }
            | Op::Flush { .. }
            | Op::Load(_)
            | Op::Feed(_) => Ok(Err(Error::invalid("this is not a read of keys"))),
        }
    }

    /// The evaluation of a transaction that only reads. The overlay must be empty.
    pub fn evaluation<'e>(&'e mut self, overlay: &'e mut Overlay) -> Evaluation<'e> {
        Evaluation {
            store: self.store,
            overlay,
            deletions: self.deletions,
            slots: self.slots,
            version: command_version(self.clock, u32::MAX),
            max_bytes: 0,
            majority: 0,
            wall_ms: self.wall_ms,
            environment: Environment { runtime: self.environment.runtime, ..self.environment },
        }
    }

    fn txn(&mut self, keyspace: KeyspaceId, txn: &Txn) -> Result<Outcome<Reply>, ReadError> {
        match self.evaluation(&mut Overlay::default()).txn(keyspace, txn) {
            Ok(answer) => Ok(Ok(Reply::Txn(answer))),
            Err(CommandError::Refused(error)) => Ok(Err(error)),
            Err(CommandError::Cold) => Err(ReadError::Cold),
            Err(CommandError::Slow) => Err(ReadError::Slow),
            Err(CommandError::LogTimeBehind) => Err(ReadError::LogTimeBehind),
            Err(CommandError::Corrupt(value)) => Err(ReadError::Corrupted(value)),
        }
    }

    /// Answers reads up to the reply limit, or to the first that cannot be answered now.
    fn batch(&mut self, keyspace: KeyspaceId, ops: &[Op]) -> Result<Outcome<Reply>, ReadError> {
        let mut replies = Vec::with_capacity(ops.len());
        let mut bytes = 0;
        let mut prefetcher = Prefetcher::new(keyspace, ops);
        while let Some((op, slot)) = prefetcher.next(self.store) {
            let answer = match (op, slot) {
                (Op::Get { key, want }, Some(slot)) => self.get(keyspace, slot, key, *want),
                _ => self.answer(keyspace, op),
            };
            let reply = match answer {
                Ok(Ok(reply)) => reply,
                // The whole batch waits, or a pipeline would go on in ever smaller pieces. Its other
                // commands run only to find their misses.
                Err(ReadError::Cold) => {
                    for op in ops.iter().skip(replies.len() + 1).filter(|op| op.has_commands()) {
                        if self.environment.runtime.time_share.is_overdrawn() {
                            break;
                        }
                        let _ = self.answer(keyspace, op);
                    }
                    return Err(ReadError::Cold);
                }
                failed if replies.is_empty() => return failed,
                _ => break,
            };
            bytes += reply.weight();
            replies.push(reply);
            if ends_batch(&replies, bytes)
                || op.may_be_slow() && self.environment.runtime.time_share.is_overdrawn()
            {
                break;
            }
        }
        Ok(Ok(Reply::Batch(replies)))
    }

    /// Whether a value has not expired.
    fn visible(&self, header: &Header) -> Result<bool, ReadError> {
        let live = header.live_at(self.clock.wall_ms());
        if live && !header.live_at(self.wall_ms) { Err(ReadError::LogTimeBehind) } else { Ok(live) }
    }

    fn get(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &Bytes,
        want: Want,
    ) -> Result<Outcome<Reply>, ReadError> {
        let found = match want {
            Want::Header => Ok(self.store.header(keyspace, slot, key).map(|s| (s, Bytes::new()))),
            Want::Value => self.store.cached_value(keyspace, slot, key),
        };
        match found {
            Ok(Some((stored, value))) if self.visible(&stored.header)? => Ok(Ok(Reply::Found(
                Value { header: stored.header, bytes: value }.into_item(key.clone()),
            ))),
            Err(LookupError::Cold) => Err(ReadError::Cold),
            Err(LookupError::Corrupt(header)) if self.visible(&header)? => {
                let key = (keyspace, slot, key.clone());
                Err(ReadError::Corrupted(CorruptValue { key, version: header.version }))
            }
            _ => Ok(Ok(Reply::Missing(None))),
        }
    }

    fn scan(
        &mut self,
        keyspace: KeyspaceId,
        from: &Cursor,
        prefix: &[u8],
        limit: ScanLimit,
        want: Want,
    ) -> Result<Outcome<Reply>, ReadError> {
        let items = limit.items.clamp(1, PAGE.items);
        let limit = ScanLimit { items, bytes: limit.bytes.min(PAGE.bytes) };
        let page = self.store.page(keyspace, from, *self.slots.end(), prefix, limit, want);
        let mut items = Vec::with_capacity(page.items.len());
        for (record, stored) in page.items {
            if !self.visible(&stored.header)? {
                continue;
            }
            if stored.corrupt && want == Want::Value {
                let key = (keyspace, record.slot, record.key);
                let version = record.version;
                return Err(ReadError::Corrupted(CorruptValue { key, version }));
            }
            let bytes = record.value.unwrap_or_default();
            items.push(Value { header: stored.header, bytes }.into_item(record.key));
        }
        Ok(Ok(Reply::Page(items, page.next)))
    }
}

/// Whether a batch must end after these replies of `bytes` in total. It also ends at a truncated
/// reply, so that the front end can fetch the rest before later commands run.
#[must_use]
pub fn ends_batch(replies: &[Reply], bytes: usize) -> bool {
    bytes >= limits::MAX_BATCH_REPLY
        || matches!(replies.last(), Some(Reply::Txn(answer)) if is_truncated(answer))
}

fn is_truncated(answer: &Answer) -> bool {
    answer.steps.iter().any(|done| done.refusal() == Some(Refusal::AnswerTooLong))
}
