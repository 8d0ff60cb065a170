//! The leader's side of a snapshot: builds chunks, resends them and tracks acknowledgements.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::FullKey;
use kvorum_core::{
    BatchOp, BatchOpKind, Change, Cursor, KeyspaceId, Mono, NodeId, ReadError, Record, ScanLimit,
    Slot, Store, Stored, Want,
};

use super::preimage::{Preimages, Spill};
use crate::pace::{Grant, Permit};
use crate::raft::consensus::Consensus;
use crate::raft::dedup::{DedupScan, has_expired};
use crate::raft::error::Corrupted;
use crate::raft::log::{LogKeys, LogWriter};
use crate::raft::message::{
    Chunk, ChunkAck, ChunkStatus, Content, RaftMessage, SnapshotMeta, full_key, record_at,
};
use crate::raft::options::Options;
use crate::{Context, Event, Message};

/// Timeout for an acknowledgement on the sender, connected or not, and for the next chunk on the
/// receiver.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// Interval for resending an unacknowledged chunk.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// Records are read and sent in bulk, so this many cost the rate limiter as much as one repair.
const RECORDS_PER_ITEM: usize = 8;

/// Sends snapshots to the followers that need one, one follower at a time.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSender {
    /// Followers that wait for a snapshot.
    behind: BTreeSet<NodeId>,
    stream: Option<Stream>,
    /// A follower that installed a snapshot at this index and has not acknowledged an append since.
    /// Compacting past the index would force another snapshot.
    installed: Option<(NodeId, u64)>,
    /// The number of snapshots started.
    attempts: u64,
}

impl SnapshotSender {
    pub(crate) fn enqueue(&mut self, followers: Vec<NodeId>) {
        self.behind.extend(followers);
    }

    pub(crate) fn has_queued(&self) -> bool {
        !self.behind.is_empty()
    }

    pub(crate) const fn is_active(&self) -> bool {
        self.stream.is_some()
    }

    /// When the rate limit admits the next chunk.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.stream.as_ref()?.not_before
    }

    /// Saves the pre-images of keys that are about to change. Returns false if the change must wait
    /// for the store's next frame.
    pub(crate) fn save_preimages(&mut self, changes: &[Change], store: &mut dyn Store) -> bool {
        self.stream.as_mut().is_none_or(|stream| stream.save_preimages(changes, store))
    }

    /// Notes a change without pre-images.
    pub(crate) const fn invalidate(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.invalid = true;
        }
    }

    /// Aborts the snapshot if it lacks pre-images. The follower will ask for another.
    pub(crate) fn abort_if_invalid(&mut self, consensus: &mut Consensus, writer: &mut LogWriter) {
        if self.stream.as_ref().is_some_and(|stream| stream.invalid) {
            self.finish(consensus, writer, false);
        }
    }

    /// The index after which a snapshot's receiver resumes from the log. Later entries should be
    /// kept.
    pub(crate) fn pinned_index(&mut self, consensus: &Consensus, ctx: &Context<'_>) -> Option<u64> {
        let others = consensus.others();
        self.installed.take_if(|(node, index)| {
            let heard = others.iter().any(|(other, matched)| other == node && matched >= index);
            heard || !consensus.leads() || !ctx.peers.is_up(*node)
        });
        let sent = self.stream.as_ref().map(|stream| stream.meta.position.index);
        sent.into_iter().chain(self.installed.map(|(_, index)| index)).min()
    }

    /// Continues a throttled snapshot, or begins one for a replica that needs it.
    pub(crate) fn start(
        &mut self,
        consensus: &mut Consensus,
        all_applied: bool,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        // What the store holds must be the state at one position of the log.
        let settled = all_applied && consensus.log().state().ordinal == 0;
        if !consensus.leads() {
            self.behind.clear();
        }
        if let Some(stream) = &mut self.stream {
            // The log is retained until the snapshot ends, so heavy writes lift the limit.
            stream.throttled &= consensus.log().bytes() <= options.limits.lagging_log_bytes / 8;
            if stream.not_before.take_if(|at| *at <= ctx.now.mono).is_some() {
                self.send_chunk(ctx);
            }
        }
        if self.stream.is_some() || !settled || self.behind.is_empty() {
            return;
        }
        if let Some(clock) =
            consensus.log().state().lineage.sealed.filter(|_| !options.snapshots_after_split())
        {
            for to in std::mem::take(&mut self.behind) {
                ctx.out.send(to, Message::Raft(RaftMessage::Sealed(clock).encode()));
                consensus.report_snapshot(to, false);
            }
            return;
        }
        self.behind.retain(|node| !consensus.replicas_on(*node).is_empty());
        let Some(position) = consensus.applied_position() else { return };
        let permit = ctx.pace.copies.permit();
        if permit.is_none() && !options.is_metadata() {
            return;
        }
        let Some(to) = self.behind.pop_first() else { return };
        let state = consensus.log().state();
        let (clock, conf) = (state.clock, state.conf.clone());
        self.attempts += 1;
        let (term, attempt) = (consensus.term(), self.attempts);
        let meta =
            SnapshotMeta { position, term, attempt, clock, conf, lineage: state.lineage.clone() };
        let timeout = ctx.now.mono + TIMEOUT;
        self.stream = Some(Stream::new(to, meta, permit, options, timeout));
        self.send_chunk(ctx);
    }

    /// Handles an acknowledgement and sends the next chunk.
    pub(crate) fn on_ack(
        &mut self,
        consensus: &mut Consensus,
        writer: &mut LogWriter,
        ctx: &mut Context<'_>,
        from: NodeId,
        ack: ChunkAck,
    ) {
        let awaited = self.stream.as_mut().filter(|stream| stream.awaits(from, ack));
        let Some(stream) = awaited else { return };
        stream.timeout = ctx.now.mono + TIMEOUT;
        match ack.status {
            ChunkStatus::Stored => stream.advance(false),
            ChunkStatus::StoredWithOverlap => stream.advance(true),
            ChunkStatus::Differs => stream.differs(),
            ChunkStatus::Complete => {
                self.installed = Some((from, stream.meta.position.index));
                self.finish(consensus, writer, true);
                ctx.out.count(Event::SnapshotSent);
            }
            // The receiver will ask for a new snapshot, which skips the ranges it has.
            ChunkStatus::Unknown => self.finish(consensus, writer, false),
        }
        self.send_chunk(ctx);
    }

    /// Resends an unacknowledged chunk. Aborts on timeout or loss of leadership.
    pub(crate) fn tick(
        &mut self,
        consensus: &mut Consensus,
        writer: &mut LogWriter,
        ctx: &mut Context<'_>,
    ) {
        let now = ctx.now.mono;
        let Some(stream) = &mut self.stream else { return };
        // The chunk or its acknowledgement may have been lost.
        stream.due |= stream.sent + RESEND_AFTER <= now;
        let leads = consensus.leads() && consensus.term() == stream.meta.term;
        if !leads || consensus.replicas_on(stream.to).is_empty() || stream.timeout <= now {
            self.finish(consensus, writer, false);
        }
        self.send_chunk(ctx);
    }

    /// Ends the snapshot that is being sent.
    fn finish(&mut self, consensus: &mut Consensus, writer: &mut LogWriter, complete: bool) {
        if let Some(stream) = self.stream.take() {
            if let Some(removal) = stream.removal() {
                writer.write_atomic(vec![removal]);
            }
            consensus.report_snapshot(stream.to, complete);
        }
    }

    /// Sends the next chunk, if it is due and there is room for it on the way.
    fn send_chunk(&mut self, ctx: &mut Context<'_>) {
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.due && !stream.invalid)
        else {
            return;
        };
        if !ctx.peers.is_up(stream.to) || !ctx.peers.has_room(stream.to) {
            return;
        }
        // The receiver gives up on a silent sender, so the limit delays a chunk only so long.
        let (charged, latest) =
            (stream.throttled && stream.current.is_none(), stream.sent + RESEND_AFTER);
        if charged
            && ctx.now.mono < latest
            && let Grant::NotBefore(at) = ctx.pace.background.take(ctx.now.mono, 0, 0)
        {
            stream.not_before = Some(at.min(latest));
            return;
        }
        let Ok(chunk) = stream.chunk(ctx.store) else {
            stream.invalid = true;
            return;
        };
        if let Some(records) = stream.current.as_ref().filter(|_| charged).map(Chunk::records) {
            ctx.pace.background.correct(
                0,
                records.len() / RECORDS_PER_ITEM,
                records.iter().map(Record::weight).sum(),
            );
        }
        stream.due = false;
        stream.sent = ctx.now.mono;
        ctx.out.send(stream.to, Message::Raft(RaftMessage::Chunk(chunk).encode()));
    }
}

/// A snapshot that is being sent.
#[derive(Debug)]
struct Stream {
    to: NodeId,
    meta: SnapshotMeta,
    /// Only so many snapshots leave a node at once.
    #[allow(dead_code, reason = "it counts as long as it is held")]
    permit: Option<Permit>,
    /// It serves a move, and is subject to the background rate limit.
    throttled: bool,
    not_before: Option<Mono>,
    /// A chunk has yet to be sent.
    due: bool,
    /// When the last one left.
    sent: Mono,
    /// The unacknowledged chunk, once built.
    current: Option<Chunk>,
    /// It goes out as a digest.
    digest_only: bool,
    /// The receiver may hold what comes next.
    may_overlap: bool,
    /// Sent before the data. They need no pre-images: only a leader reads them, after it has applied
    /// every later change.
    dedup: Vec<DedupScan>,
    keyspaces: Vec<KeyspaceId>,
    first_slot: Slot,
    last_slot: Slot,
    /// The next key to send; `None` at the end.
    cursor: Option<(KeyspaceId, Cursor)>,
    /// Old values of the keys changed since the snapshot began.
    preimages: Preimages,
    /// Pre-images are missing or cannot spill, so the snapshot must be aborted.
    invalid: bool,
    /// The number of the unacknowledged chunk.
    number: u64,
    limit: ScanLimit,
    /// When the receiver is given up if it takes nothing.
    timeout: Mono,
}

impl Stream {
    /// A snapshot of what the store holds now.
    fn new(
        to: NodeId,
        meta: SnapshotMeta,
        permit: Option<Permit>,
        options: &Options,
        timeout: Mono,
    ) -> Stream {
        let index = meta.position.index;
        let start = Cursor::start_of(*options.slots.start());
        let mut keyspaces = options.keyspaces.clone();
        // Pre-images are in this order too.
        keyspaces.sort_unstable();
        let preimages = Preimages::new(LogKeys::of(options), &meta, options.limits.preimage_bytes);
        let ancestors =
            meta.lineage.ancestors.iter().filter(|one| !has_expired(one, meta.clock.wall_ms()));
        let scans = ancestors
            .map(|one| DedupScan::new(one.keys(), u64::MAX))
            .chain([DedupScan::new(LogKeys::of(options), index)]);
        let dedup = scans.filter(|_| !options.loses_sessions_in_snapshot()).collect();
        Stream {
            to,
            meta,
            permit,
            throttled: !options.assignment.current.contains(&to) && !options.is_metadata(),
            not_before: None,
            due: true,
            sent: Mono(0),
            current: None,
            digest_only: false,
            may_overlap: true,
            dedup,
            cursor: keyspaces.first().map(|keyspace| (*keyspace, start)),
            keyspaces,
            first_slot: *options.slots.start(),
            last_slot: *options.slots.end(),
            preimages,
            invalid: false,
            number: 0,
            limit: options.limits.piece,
            timeout,
        }
    }

    /// Saves pre-images of the unsent keys that change. False if the store's frame is full.
    fn save_preimages(&mut self, changes: &[Change], store: &mut dyn Store) -> bool {
        let Some((keyspace, cursor)) = &self.cursor else { return true };
        let next = (*keyspace, cursor.slot, cursor.key.clone());
        let batches = changes.iter().filter_map(|change| match change {
            Change::Apply { batch, .. } => Some(batch.ops()),
            _ => None,
        });
        for BatchOp { keyspace, slot, kind } in
            batches.flatten().filter(|op| !op.keyspace.is_local())
        {
            let (BatchOpKind::Put { key, .. } | BatchOpKind::Delete { key, .. }) = kind else {
                // After a range delete, a new snapshot is cheaper than the pre-images.
                self.invalid = true;
                return true;
            };
            let at = &(keyspace, slot, Bytes::copy_from_slice(key));
            if *at < next || self.preimages.has(at, store) {
                continue;
            }
            let old = match store.value(keyspace, slot, key) {
                Ok(found) => found.map(|(stored, value)| record_at(at, &stored.header, value)),
                Err(ReadError::Corrupt(header)) => {
                    Some(Record::lost(keyspace, slot, at.2.clone(), &header))
                }
            };
            self.preimages.insert(at.clone(), old);
        }
        let spill = self.preimages.spill(store);
        self.invalid |= spill == Spill::DiskFull;
        spill != Spill::FrameFull
    }

    /// The change that deletes the spilled pre-images, if there are any.
    fn removal(&self) -> Option<Change> {
        self.preimages.removal()
    }

    /// The unacknowledged chunk, or its digest.
    ///
    /// # Errors
    /// [`Corrupted`] if a spilled pre-image cannot be read.
    fn chunk(&mut self, store: &mut dyn Store) -> Result<Chunk, Corrupted> {
        let chunk = match self.current.take() {
            Some(chunk) => chunk,
            None => self.next(store)?,
        };
        let sent = if self.digest_only { chunk.digest() } else { chunk.clone() };
        self.current = Some(chunk);
        Ok(sent)
    }

    /// Whether an acknowledgement is for the chunk in flight.
    fn awaits(&self, from: NodeId, ack: ChunkAck) -> bool {
        let same_snapshot = self.to == from && self.meta.attempt == ack.attempt;
        same_snapshot && self.number == ack.number && self.current.is_some()
    }

    /// The chunk in flight must go out with all it holds.
    fn differs(&mut self) {
        self.digest_only = false;
        self.due = true;
    }

    /// Moves on to the next chunk, whose digest goes first if `may_overlap`.
    fn advance(&mut self, may_overlap: bool) {
        self.current = None;
        self.number += 1;
        self.may_overlap = may_overlap;
        self.due = true;
    }

    /// Makes the next chunk.
    fn next(&mut self, store: &mut dyn Store) -> Result<Chunk, Corrupted> {
        let mut items = self.next_dedup_records(store);
        // Dedup records are small, so they are sent without comparing.
        self.digest_only = items.is_empty() && self.may_overlap;
        if items.is_empty()
            && let Some((keyspace, from)) = self.cursor.take()
        {
            items = self.next_records(keyspace, from, store)?;
        }
        let to = self.cursor.as_ref().map(|(ks, at)| (*ks, at.slot, at.key.clone()));
        let content = Content::Records(items);
        Ok(Chunk { meta: self.meta.clone(), number: self.number, to, content })
    }

    fn next_records(
        &mut self,
        keyspace: KeyspaceId,
        from: Cursor,
        store: &mut dyn Store,
    ) -> Result<Vec<Record>, Corrupted> {
        let page = store.page(keyspace, &from, self.last_slot, &[], self.limit, Want::Value);
        let first = (keyspace, from.slot, from.key);
        let next = match page.next {
            Some(next) => Some((keyspace, next.slot, next.key)),
            None => self.following(keyspace),
        };
        let (preimages, end) = self.preimages.page(&first, self.limit, store)?;
        // Both are whole up to the nearer end.
        let next = [next, end].into_iter().flatten().min();
        let there = page
            .items
            .into_iter()
            .map(or_placeholder)
            .map(|record| (full_key(&record), Some(record)));
        let mut merged: BTreeMap<FullKey, Option<Record>> = there.collect();
        merged.extend(preimages);
        merged.retain(|at, _| next.as_ref().is_none_or(|next| at < next));
        let (items, rest) = self.fitting(merged);
        // Records that do not fit are read again for the next chunk.
        let next = rest.or(next);
        self.preimages.forget_before(next.as_ref());
        self.cursor = next.map(|(keyspace, slot, key)| (keyspace, Cursor { slot, key }));
        Ok(items)
    }

    /// The next chunk of dedup records.
    fn next_dedup_records(&mut self, store: &mut dyn Store) -> Vec<Record> {
        // Even a tiny partition has hundreds, so only their bytes limit a chunk.
        let limit = ScanLimit { items: self.limit.bytes.div_ceil(Change::OVERHEAD), ..self.limit };
        let page = self.dedup.iter_mut().find_map(|scan| scan.next_page(limit, store));
        let (_, page) = page.unwrap_or_default();
        page.into_iter().map(or_placeholder).collect()
    }

    /// The first of the records, as far as one chunk has room for them, and where the rest begins.
    fn fitting(&self, all: BTreeMap<FullKey, Option<Record>>) -> (Vec<Record>, Option<FullKey>) {
        let mut items: Vec<Record> = Vec::new();
        let mut bytes = 0;
        for (at, record) in all {
            let Some(record) = record else { continue };
            bytes += record.weight();
            if !items.is_empty() && (bytes > self.limit.bytes || items.len() == self.limit.items) {
                return (items, Some(at));
            }
            items.push(record);
        }
        (items, None)
    }

    fn following(&self, keyspace: KeyspaceId) -> Option<FullKey> {
        let at = self.keyspaces.iter().position(|known| *known == keyspace)?;
        let next = self.keyspaces.get(at + 1)?;
        Some((*next, self.first_slot, Bytes::new()))
    }
}

/// An unreadable value is sent as a placeholder. The receiver then fetches it like the sender.
fn or_placeholder((record, stored): (Record, Stored)) -> Record {
    if stored.corrupt {
        Record::lost(record.keyspace, record.slot, record.key, &stored.header)
    } else {
        record
    }
}
