//! The responder of an anti-entropy session. Its only state is the session id.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Cursor, Header, KeyspaceId, ReadError, Record, Slot, Stored, digest, mutated};

use super::diff::{self, View};
use super::message::{
    Decline, FAN_OUT, Listing, Opening, Ranges, SyncMessage, Unequal, record_weight,
};
use super::newest;
use crate::leaderless::horizon::Horizon;
use crate::leaderless::pressure::has_expired_everywhere;
use crate::leaderless::serve::PAGE;
use crate::leaderless::{Mutation, Options};
use crate::pace::Grant;
use crate::{Context, Event};

/// How many sums of buckets an answer holds at most, unless the first slot has more.
pub(super) const SUMS: usize = 512;
/// How soon the other replica may ask again while this node has more urgent work. So long that many
/// partitions which ask are little work themselves.
const LATER: Duration = Duration::from_millis(5);

/// The responder's context for one message.
pub(super) struct Responder<'a, 'c> {
    pub(super) options: &'a Options,
    pub(super) horizon: &'a Horizon,
    pub(super) ctx: &'a mut Context<'c>,
}

impl Responder<'_, '_> {
    /// The answer to a message that asks something; nothing if it does not.
    pub(super) fn answer(&mut self, body: SyncMessage) -> Option<SyncMessage> {
        if matches!(body, SyncMessage::Open(_)) {
            return Some(SyncMessage::Opened(opening(self.options, self.horizon, self.ctx)));
        }
        let now = self.ctx.now.mono;
        if let Grant::NotBefore(then) = self.ctx.pace.background.take(now, 0, 0) {
            return Some(SyncMessage::Later(then.since(now).max(LATER)));
        }
        let answer = match body {
            SyncMessage::Compare(ranges) => self.compare(&ranges),
            SyncMessage::List(listing) => self.list(&listing),
            SyncMessage::Fetch { keyspace, places } => self.fetch(keyspace, places),
            _ => return None,
        };
        self.ctx.pace.background.correct(0, 0, answer.weight());
        Some(answer)
    }

    fn compare(&mut self, ranges: &Ranges) -> SyncMessage {
        let Ranges { keyspace, first, last, width, ref sums } = *ranges;
        let here = |slot| self.options.holds(keyspace, slot);
        if !here(first) || !here(last) || first > last || width == 0 {
            return SyncMessage::Declined(Decline::NotReplica);
        }
        let store = &*self.ctx.store;
        let mut unequal = Unequal { compared: 0, ranges: Vec::new() };
        let mut room = SUMS;
        for (number, sum) in (0_u8..).zip(sums).take(FAN_OUT) {
            let Some((first, last)) = ranges.range(number) else { break };
            if store.sum(keyspace, first, last) != *sum {
                let buckets = match first == last {
                    true => store.bucket_sums(keyspace, first, digest::MAX_BITS),
                    false => Vec::new(),
                };
                if buckets.len() > room && !unequal.ranges.is_empty() {
                    break;
                }
                room = room.saturating_sub(buckets.len());
                unequal.ranges.push((number, buckets));
            }
            unequal.compared = number + 1;
        }
        SyncMessage::Unequal(unequal)
    }

    fn list(&mut self, asked: &Listing) -> SyncMessage {
        let Listing { keyspace, upper, ref buckets, ref from, ref to, .. } = *asked;
        if !buckets.iter().all(|bucket| self.options.holds(keyspace, bucket.slot)) {
            return SyncMessage::Declined(Decline::NotReplica);
        }
        let shows_corrupt = mutated!(self.options, Mutation::IgnoreCorrupt);
        let view = View { keyspace, upper, horizon: self.horizon.horizon(), shows_corrupt };
        let range = (from, to.as_ref());
        let most = self.options.limits.session_records;
        let listed = diff::list(self.ctx.store, view, buckets, range, most);
        self.ctx.pace.background.looked(listed.looked);
        SyncMessage::Unmatched(listed.unmatched(view, asked))
    }

    fn fetch(&mut self, keyspace: KeyspaceId, places: Vec<Cursor>) -> SyncMessage {
        let mut records = Vec::new();
        let mut bytes = 0;
        for Cursor { slot, key } in places {
            if !self.options.holds(keyspace, slot) {
                return SyncMessage::Declined(Decline::NotReplica);
            }
            if bytes > PAGE.bytes || records.len() >= PAGE.items {
                break;
            }
            if let Some(record) = read(self.ctx, keyspace, slot, key) {
                bytes += record_weight(&record);
                records.push(record);
            }
        }
        self.ctx.pace.background.correct(0, records.len(), 0);
        SyncMessage::Fetched(records)
    }

    /// What must be durable before anybody is told.
    pub(super) fn after(&mut self) -> Result<Option<kvorum_core::Lsn>, kvorum_core::Refused> {
        if mutated!(self.options, Mutation::RevealBeforeDurable) {
            Ok(None)
        } else {
            newest(self.ctx).map(Some)
        }
    }
}

/// What this replica tells when a session begins.
pub(super) fn opening(options: &Options, horizon: &Horizon, ctx: &Context<'_>) -> Opening {
    let first = *options.slots.start();
    let last = *options.slots.end();
    let sum =
        |&(keyspace, ..): &(KeyspaceId, _, _)| (keyspace, ctx.store.sum(keyspace, first, last));
    let sums = options.keyspaces.iter().map(sum).collect();
    Opening { horizon: horizon.horizon(), fence: horizon.fence(), sums }
}

/// What is stored for a key, if it can be read. A corrupt record that is deleted or expired needs no
/// value, and is read as a tombstone so that it does not hold back the GC horizon.
pub(super) fn read(
    ctx: &mut Context<'_>,
    keyspace: KeyspaceId,
    slot: Slot,
    key: Bytes,
) -> Option<Record> {
    let (header, value) = match ctx.store.value(keyspace, slot, &key) {
        Ok(Some((Stored { header, .. }, value))) => (header, (!header.tombstone).then_some(value)),
        Ok(None) => return None,
        Err(ReadError::Corrupt(header)) => {
            ctx.out.count(Event::Corrupt);
            if !header.tombstone && !has_expired_everywhere(ctx, &header) {
                return None;
            }
            (header, None)
        }
    };
    let Header { version, value_type, tag, expire_ms, .. } = header;
    Some(Record { keyspace, slot, key, version, value_type, tag, expire_ms, value })
}
