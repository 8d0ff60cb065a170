//! Gets, scans, counts and read-only transactions over the applied state.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::moves::INTENT_PREFIX;
use kvorum_core::{
    Answer, Cursor, Error, Header, Hlc, Item, KeyspaceId, LookupError, Op, Outcome, Refusal, Reply,
    ScanLimit, Slot, Store, Stored, Txn, ValueType, Want, limits,
};

use crate::action::Value;
use crate::bulk;
use crate::deletions::Deletions;
use crate::error::CommandError;
use crate::evaluate::{Evaluation, command_version};
use crate::moves::{LOCKED, is_locked, may_have_intents};
use crate::overlay::{CorruptValue, FullKey, Overlay};
use crate::prefetch::Prefetcher;
use crate::runtime::{Environment, Runtime};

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
                // A key that has arrived in its destination would be counted twice.
                let moves =
                    self.evaluation(&mut Overlay::default()).check_no_move(keyspace, INTENT_PREFIX);
                if let Err(error) = moves {
                    return failure(error);
                }
                let first = *self.slots.start();
                let last = *self.slots.end();
                Ok(Ok(Reply::Count(self.store.live(keyspace, first, last))))
            }
            Op::Txn(txn) => self.txn(keyspace, txn, &mut Overlay::default()),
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

    fn txn(
        &mut self,
        keyspace: KeyspaceId,
        txn: &Txn,
        overlay: &mut Overlay,
    ) -> Result<Outcome<Reply>, ReadError> {
        match self.evaluation(overlay).txn(keyspace, txn) {
            _ if self.store.has_missed() => Err(ReadError::Cold),
            Ok(answer) => Ok(Ok(Reply::Txn(answer))),
            Err(error) => failure(error),
        }
    }

    fn paged_item(&mut self, key: &FullKey, want: Want) -> Result<Option<Item>, CommandError> {
        self.evaluation(&mut Overlay::default())
            .metered(|evaluation, budget| evaluation.paged_item(key, want == Want::Value, budget))
    }

    /// Answers reads up to the reply limit, or to the first that cannot be answered now.
    fn batch(&mut self, keyspace: KeyspaceId, ops: &[Op]) -> Result<Outcome<Reply>, ReadError> {
        let mut replies = Vec::with_capacity(ops.len());
        let mut bytes = 0;
        let mut prefetcher = Prefetcher::new(keyspace, ops);
        // It only keeps the pages that the commands share.
        let mut overlay = None;
        while let Some((op, slot)) = prefetcher.next(self.store) {
            let answer = match (op, slot) {
                (Op::Get { key, want }, Some(slot)) => self.get(keyspace, slot, key, *want),
                (Op::Txn(txn), _) => self.txn(keyspace, txn, overlay.get_or_insert_default()),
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
    fn visible(&self, keyspace: KeyspaceId, header: &Header) -> Result<bool, ReadError> {
        let times = [self.clock.wall_ms(), self.wall_ms];
        is_live(header, keyspace, times, self.environment.runtime).ok_or(ReadError::LogTimeBehind)
    }

    fn get(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &Bytes,
        want: Want,
    ) -> Result<Outcome<Reply>, ReadError> {
        if is_locked(self.store, keyspace, self.slots, key) {
            return Ok(Err(LOCKED));
        }
        let found = match want {
            Want::Header => Ok(self.store.header(keyspace, slot, key).map(|s| (s, Bytes::new()))),
            Want::Value => self.store.cached_value(keyspace, slot, key),
        };
        match found {
            Ok(Some((Stored { header, .. }, bytes))) if self.visible(keyspace, &header)? => {
                if header.value_type != ValueType::PAGED_STRING {
                    return Ok(Ok(Reply::Found(Value { header, bytes }.into_item(key.clone()))));
                }
                match self.paged_item(&(keyspace, slot, key.clone()), want) {
                    Ok(item) => Ok(Ok(item.map_or(Reply::Missing(None), Reply::Found))),
                    Err(error) => failure(error),
                }
            }
            Err(LookupError::Cold) => Err(ReadError::Cold),
            Err(LookupError::Corrupt(header)) if self.visible(keyspace, &header)? => {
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
        let mut paged_bytes = 0;
        let may_meet_locks = may_have_intents(self.store, keyspace, *self.slots.start());
        for (record, stored) in page.items {
            if may_meet_locks && is_locked(self.store, keyspace, self.slots, &record.key) {
                let here = Cursor { slot: record.slot, key: record.key };
                return Ok(if here == *from {
                    Err(LOCKED)
                } else {
                    Ok(Reply::Page(items, Some(here)))
                });
            }
            if !self.visible(keyspace, &stored.header)? {
                continue;
            }
            if stored.corrupt && want == Want::Value {
                let key = (keyspace, record.slot, record.key);
                let version = record.version;
                return Err(ReadError::Corrupted(CorruptValue { key, version }));
            }
            if stored.header.value_type != ValueType::PAGED_STRING {
                let bytes = record.value.unwrap_or_default();
                items.push(Value { header: stored.header, bytes }.into_item(record.key));
                continue;
            }
            let here = Cursor { slot: record.slot, key: record.key.clone() };
            if paged_bytes > 0 && paged_bytes >= limit.bytes {
                return Ok(Ok(Reply::Page(items, Some(here))));
            }
            match self.paged_item(&(keyspace, record.slot, record.key), want) {
                Ok(item) => {
                    paged_bytes += item.as_ref().map_or(0, |item| item.value.len());
                    items.extend(item);
                }
                // The misses of the whole page are read together.
                Err(CommandError::Cold) if want == Want::Header => {}
                Err(CommandError::Corrupt(_)) if want == Want::Header => {
                    let header = Header { value_type: ValueType::STRING, ..stored.header };
                    items.push(Item { key: here.key, header, value: Bytes::new() });
                }
                Err(CommandError::Slow) if here != *from => {
                    return Ok(Ok(Reply::Page(items, Some(here))));
                }
                Err(error) => return failure(error),
            }
        }
        Ok(Ok(Reply::Page(items, page.next)))
    }
}

/// Whether a value has not expired; `None` if it does so between log time and wall time.
#[inline]
pub(crate) fn is_live(
    header: &Header,
    keyspace: KeyspaceId,
    [log_ms, wall_ms]: [u64; 2],
    runtime: &Runtime,
) -> Option<bool> {
    if header.expire_ms == 0 {
        return Some(true);
    }
    let is_live_at = |time_ms| header.live_at(runtime.import_mode.expiry_time(keyspace, time_ms));
    let live = is_live_at(log_ms);
    (!live || is_live_at(wall_ms)).then_some(live)
}

/// A scan as a task: it has begun at a string that is too long for one turn, and returns only that.
pub(crate) fn first_of_scan(
    evaluation: &mut Evaluation<'_>,
    keyspace: KeyspaceId,
    from: &Cursor,
    prefix: &[u8],
    want: Want,
) -> Result<Reply, CommandError> {
    let get = Op::Get { key: from.key.clone(), want };
    let item = match evaluation.run_in(keyspace, Some(from.slot), &get)? {
        Reply::Found(item) if item.key.starts_with(prefix) => Some(item),
        _ => None,
    };
    let next = Cursor { slot: from.slot, key: [&from.key[..], &[0]].concat().into() };
    Ok(Reply::Page(item.into_iter().collect(), Some(next)))
}

fn failure(error: CommandError) -> Result<Outcome<Reply>, ReadError> {
    match error {
        CommandError::Refused(error) => Ok(Err(error)),
        CommandError::Cold => Err(ReadError::Cold),
        CommandError::Slow => Err(ReadError::Slow),
        CommandError::LogTimeBehind => Err(ReadError::LogTimeBehind),
        CommandError::Corrupt(value) => Err(ReadError::Corrupted(value)),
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
