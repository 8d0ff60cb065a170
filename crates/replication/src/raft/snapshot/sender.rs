//! The leader's side of a snapshot: builds chunks, resends them and tracks acknowledgements.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::FullKey;
use kvorum_core::{
    BatchOp, BatchOpKind, Change, Cursor, KeyspaceId, Mono, NodeId, Record, ScanLimit, Stored,
    Want, WriteBatch, mutated,
};

use super::range::KeyRange;
use super::size::ChunkSize;
use crate::background_scan::BackgroundScan;
use crate::pace::{Background, Grant, Permit};
use crate::raft::Mutation;
use crate::raft::consensus::Consensus;
use crate::raft::dedup::{DedupScan, has_expired};
use crate::raft::id::ReplicaId;
use crate::raft::log::{LogKeys, Position, State};
use crate::raft::message::{Chunk, ChunkAck, ChunkStatus, Content, RaftMessage, SnapshotMeta};
use crate::raft::options::Options;
use crate::{Context, Event, Message};

/// Timeout for an acknowledgement on the sender, connected or not, and for the next chunk on the
/// receiver.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// Interval for resending an unacknowledged chunk.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// The effects in a chunk may be this many times as large as its range.
const EFFECTS_FACTOR: usize = 8;

/// The rate limiter prices the repair of single keys. A bulk copy is charged this much less.
const BULK_DISCOUNT: usize = 4;

/// The longest pause of a move that yields to clients, which gives it a minimum rate.
const MAX_PAUSE: Duration = Duration::from_millis(40);

/// How often a chunk whose values are being read from the disk is tried again, and for how long.
/// Afterwards it reads them in the turn.
const COLD_PAUSE: Duration = Duration::from_millis(1);
const MAX_COLD_WAIT: Duration = Duration::from_secs(1);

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
    /// The followers whose snapshot has failed since the last tick.
    failed: BTreeSet<NodeId>,
    /// When the rate limit admits the next chunk.
    deadline: Option<Mono>,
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

    pub(crate) fn take_failed(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.failed)
    }

    pub(crate) const fn deadline(&self) -> Option<Mono> {
        self.deadline
    }

    /// Queues the effects of an entry that is being applied for the next chunk.
    pub(crate) fn record(&mut self, batch: &WriteBatch, options: &Options) {
        // The receiver of the last chunk resumes from the log.
        let Some(stream) = self.stream.as_mut().filter(|stream| {
            stream.cursor.is_some() && !mutated!(options, Mutation::SkipSnapshotEffects)
        }) else {
            return;
        };
        stream.backlog_bytes += batch.weight();
        stream.backlog.push_back(batch.clone());
        // After a range delete, a new snapshot is cheaper.
        let is_range = |op: BatchOp<'_>| {
            !op.keyspace.is_local()
                && matches!(op.kind, BatchOpKind::DeleteRange { .. } | BatchOpKind::Clear { .. })
        };
        stream.invalid |= stream.backlog_bytes > options.limits.snapshot_backlog_bytes
            || batch.ops().any(is_range);
    }

    /// Queues new history records and floors, if the snapshot has passed their keys. The receiver
    /// removes old records by itself.
    pub(crate) fn record_history(&mut self, changes: &[Change], options: &Options) {
        let cursor = self.stream.as_ref().and_then(|stream| stream.cursor.as_ref());
        if !cursor.is_some_and(|cursor| cursor.0.holds_history())
            || mutated!(options, Mutation::SnapshotOmitsHistoryEffects)
        {
            return;
        }
        let changes: Vec<Change> = changes.iter().flat_map(Change::flatten).collect();
        let puts = changes.iter().filter_map(|change| {
            let Change::Put(record) = change else { return None };
            let header = record.header();
            let value = record.value.as_deref()?;
            let kind = BatchOpKind::Put { key: &record.key, header, value };
            Some(BatchOp { keyspace: record.keyspace, slot: record.slot, kind })
        });
        self.record(&puts.collect(), options);
    }

    /// Notes a change that cannot be forwarded.
    pub(crate) const fn invalidate(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.invalid = true;
        }
    }

    /// Aborts a snapshot that has missed a change. The follower will ask for another.
    pub(crate) fn abort_if_invalid(&mut self, consensus: &mut Consensus) {
        if self.stream.as_ref().is_some_and(|stream| stream.invalid) {
            self.finish(consensus, None);
        }
    }

    /// The index after which a snapshot's receiver resumes from the log. Later entries should be
    /// kept.
    pub(crate) fn pinned_index(&mut self, consensus: &Consensus, ctx: &Context<'_>) -> Option<u64> {
        let others = consensus.others();
        self.installed.take_if(|(node, index)| {
            let lags = others.iter().any(|(other, matched)| other == node && matched < index);
            !lags || !consensus.leads() || !ctx.peers.is_up(*node)
        });
        let sent = self
            .stream
            .as_ref()
            .and_then(|stream| Some(stream.current.as_ref()?.meta.position.index));
        sent.into_iter().chain(self.installed.map(|(_, index)| index)).min()
    }

    /// Sends the next chunk if one is due, starting a snapshot if a replica needs one.
    pub(crate) fn send(
        &mut self,
        consensus: &mut Consensus,
        all_applied: bool,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        self.deadline = None;
        if !consensus.leads() {
            return self.behind.clear();
        }
        // What the store holds must be the state at one position of the log.
        if !all_applied || consensus.log().state().is_partly_applied() {
            return;
        }
        let urgent = self.urgent_receiver(consensus, options, ctx);
        // Writes wait for that voter. The interrupted snapshot later skips the ranges it has sent.
        if urgent.is_some() && self.stream.as_ref().is_some_and(|stream| Some(stream.to) != urgent)
        {
            self.finish(consensus, None);
        }
        if self.stream.is_none() && self.has_queued() {
            self.start(consensus, urgent, options, ctx);
        }
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.due) else { return };
        if stream.term != consensus.term()
            || !ctx.peers.is_up(stream.to)
            || !ctx.peers.has_room(stream.to)
        {
            return;
        }
        if stream.current.is_none() {
            let is_repair =
                |to: &NodeId| options.assignment.current.contains(to) && ctx.peers.is_up(*to);
            let delays_repair = self.behind.iter().any(is_repair)
                && !mutated!(options, Mutation::QueueUrgentSnapshots);
            stream.is_urgent = urgent.is_some() || delays_repair;
            self.deadline = stream.delay(options, ctx);
            let Some(position) = consensus.applied_position().filter(|_| self.deadline.is_none())
            else {
                return;
            };
            stream.current = stream.next(position, consensus.log().state(), options, ctx);
            self.deadline = stream.current.is_none().then_some(ctx.now.mono + COLD_PAUSE);
        }
        if let Some(chunk) = &stream.current {
            let chunk = if stream.digest_only { chunk.digest() } else { chunk.clone() };
            (stream.due, stream.sent) = (false, ctx.now.mono);
            ctx.out.send(stream.to, Message::Raft(RaftMessage::Chunk(chunk).encode()));
        }
    }

    pub(crate) fn on_ack(
        &mut self,
        consensus: &mut Consensus,
        ctx: &mut Context<'_>,
        from: NodeId,
        ack: ChunkAck,
    ) {
        let awaited = |stream: &&mut Stream| {
            (stream.to, stream.attempt, stream.number) == (from, ack.attempt, ack.number)
        };
        let Some(stream) = self.stream.as_mut().filter(awaited) else { return };
        let Some(index) = stream.current.as_ref().map(|chunk| chunk.meta.position.index) else {
            return;
        };
        (stream.timeout, stream.due) = (ctx.now.mono + TIMEOUT, true);
        stream.digest_only = ack.status == ChunkStatus::StoredWithOverlap;
        match ack.status {
            ChunkStatus::Stored | ChunkStatus::StoredWithOverlap => {
                let took = ctx.now.mono.since(stream.built);
                let round_trip = ctx.pace.round_trip(from);
                stream.size.adjust(took, round_trip, ctx.sync_time);
                // The rest of the time has been work, or waiting behind other work, on either node.
                let work = took.saturating_sub(round_trip + ctx.sync_time);
                stream.pause_until =
                    ctx.now.mono + MAX_PAUSE.min(u32::from(Background::YIELD_FACTOR - 1) * work);
                stream.current = None;
                stream.number += 1;
            }
            ChunkStatus::Differs => {}
            ChunkStatus::Complete => {
                self.installed = Some((from, index));
                self.finish(consensus, Some(index));
                ctx.out.count(Event::SnapshotSent);
            }
            // The receiver will ask for a new snapshot, which skips the ranges it has.
            ChunkStatus::Unknown => self.finish(consensus, None),
        }
    }

    /// Schedules a resend. Aborts on timeout, loss of leadership or removal of the receiver.
    pub(crate) fn tick(&mut self, consensus: &mut Consensus, now: Mono) {
        let Some(stream) = &mut self.stream else { return };
        // The chunk or its acknowledgement may have been lost.
        stream.due |= stream.sent + RESEND_AFTER <= now;
        let leads = consensus.leads() && consensus.term() == stream.term;
        if !leads || consensus.replicas_on(stream.to).is_empty() || stream.timeout <= now {
            self.finish(consensus, None);
        }
    }

    /// A connected voter that needs a snapshot, if the other connected ones are no quorum.
    fn urgent_receiver(
        &self,
        consensus: &Consensus,
        options: &Options,
        ctx: &Context<'_>,
    ) -> Option<NodeId> {
        let state = consensus.log().state();
        let receiving = self.stream.as_ref().map(|stream| stream.to);
        let waiting = || receiving.iter().chain(&self.behind).copied();
        let is_connected = |node| node == ctx.me || ctx.peers.is_up(node);
        let voter = waiting().find(|&node| state.has_voter_on(node) && is_connected(node))?;
        let lacks_quorum = !state.quorum_value(|id| {
            ReplicaId::node_of(id)
                .is_some_and(|node| is_connected(node) && waiting().all(|other| other != node))
        });
        (lacks_quorum && !mutated!(options, Mutation::QueueUrgentSnapshots)).then_some(voter)
    }

    fn start(
        &mut self,
        consensus: &mut Consensus,
        urgent: Option<NodeId>,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        let state = consensus.log().state();
        // A sealed parent has no data of its own left to send. The follower seals without the split
        // entry, and its children get snapshots.
        if let Some(clock) =
            state.lineage.sealed.filter(|_| !mutated!(options, Mutation::SnapshotAfterSplit))
        {
            for to in std::mem::take(&mut self.behind) {
                // One that has caught up meanwhile may hold the only other copy of the split entry.
                if consensus.awaits_snapshot(to) {
                    ctx.out.send(to, Message::Raft(RaftMessage::Sealed(clock).encode()));
                    consensus.report_snapshot(to, None);
                }
            }
            return;
        }
        self.behind.retain(|node| !consensus.replicas_on(*node).is_empty());
        // Permits limit the snapshots that a node sends at once. The metadata group needs none.
        let is_current = |node: &NodeId| options.assignment.current.contains(node);
        let admit = |to: NodeId| {
            let permits = if is_current(&to) { &ctx.pace.repair_copies } else { &ctx.pace.copies };
            let permit = permits.permit().or_else(|| urgent.and(ctx.pace.urgent_copies.permit()));
            (permit.is_some() || options.is_metadata()).then_some((to, permit))
        };
        let receivers =
            self.behind.iter().copied().filter(|to| urgent.is_none_or(|one| one == *to));
        let next = receivers.filter_map(admit).min_by_key(|(to, _)| !is_current(to));
        let Some((to, permit)) = next else { return };
        self.behind.remove(&to);
        // Cached replies are part of the state, including those inherited from a split's parent.
        let ancestors =
            state.lineage.ancestors.iter().filter(|one| !has_expired(one, state.time_ms()));
        let scans = ancestors
            .map(|one| DedupScan::new(one.keys(), u64::MAX))
            .chain([DedupScan::new(LogKeys::of(options), state.applied)]);
        self.attempts += 1;
        self.stream = Some(Stream {
            to,
            term: consensus.term(),
            attempt: self.attempts,
            _permit: permit,
            is_urgent: urgent.is_some(),
            due: true,
            sent: Mono(0),
            built: Mono(0),
            pause_until: Mono(0),
            size: ChunkSize::BASE,
            current: None,
            digest_only: true,
            dedup: scans.filter(|_| !mutated!(options, Mutation::LoseSessionsInCopy)).collect(),
            cursor: Some(KeyRange::beginning(options)),
            scan: BackgroundScan::default(),
            cold_since: None,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            invalid: false,
            number: 0,
            timeout: ctx.now.mono + TIMEOUT,
        });
    }

    fn finish(&mut self, consensus: &mut Consensus, installed: Option<u64>) {
        if let Some(stream) = self.stream.take().filter(|stream| stream.term == consensus.term()) {
            if installed.is_none() {
                self.failed.insert(stream.to);
            }
            consensus.report_snapshot(stream.to, installed);
        }
    }
}

/// A snapshot that is being sent.
#[derive(Debug)]
struct Stream {
    to: NodeId,
    term: u64,
    attempt: u64,
    /// Only so many snapshots leave a node at once.
    _permit: Option<Permit>,
    /// The group can commit nothing without the receiver, or a current replica is next in the queue.
    is_urgent: bool,
    /// A chunk has yet to be sent.
    due: bool,
    /// When the last one left.
    sent: Mono,
    /// When it was built, before any resend.
    built: Mono,
    size: ChunkSize,
    /// The unacknowledged chunk, once built.
    current: Option<Chunk>,
    /// It goes out as a digest, because the receiver may hold its range.
    digest_only: bool,
    /// Sent before the data.
    dedup: Vec<DedupScan>,
    /// The next key to send; `None` at the end.
    cursor: Option<FullKey>,
    scan: BackgroundScan,
    /// When the next chunk first missed a value.
    cold_since: Option<Mono>,
    /// Applied effects that no chunk has carried yet.
    backlog: VecDeque<WriteBatch>,
    backlog_bytes: usize,
    /// A change cannot be forwarded, so the snapshot must be aborted.
    invalid: bool,
    /// The number of the unacknowledged chunk.
    number: u64,
    /// When the next chunk is due if the move yields to clients.
    pause_until: Mono,
    /// When the receiver is given up if it takes nothing.
    timeout: Mono,
}

impl Stream {
    /// Moves are subject to the background rate limit; the repair of a current replica is not.
    fn is_throttled(&self, options: &Options) -> bool {
        !options.assignment.current.contains(&self.to) && !options.is_metadata() && !self.is_urgent
    }

    /// A move yields to clients, unless a replica is missing or the move must keep pace with the writes.
    fn yields(&self, options: &Options, ctx: &Context<'_>) -> bool {
        self.is_throttled(options)
            && ctx.pace.background.is_busy(ctx.now.mono)
            && self.backlog_bytes < options.limits.piece.bytes
            && options.assignment.current.iter().all(|&node| ctx.peers.is_up(node))
    }

    /// The time until which the next chunk must wait. It keeps pace with the writes whatever the
    /// limit, and leaves before the receiver gives up.
    fn delay(&self, options: &Options, ctx: &mut Context<'_>) -> Option<Mono> {
        let latest = self.sent + RESEND_AFTER;
        if !self.is_throttled(options)
            || latest <= ctx.now.mono
            || self.backlog_bytes >= options.limits.piece.bytes
        {
            return None;
        }
        if ctx.now.mono < self.pause_until && self.yields(options, ctx) {
            return Some(self.pause_until.min(latest));
        }
        match ctx.pace.background.take(ctx.now.mono, 0, 0) {
            Grant::Granted => None,
            Grant::NotBefore(at) => Some(at.min(latest)),
        }
    }

    /// Makes the next chunk, unless its values are still on disk. Its range is empty unless it carries
    /// the whole backlog.
    fn next(
        &mut self,
        position: Position,
        state: &State,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Option<Chunk> {
        self.built = ctx.now.mono;
        let most = EFFECTS_FACTOR * options.limits.piece.bytes;
        // While the effects pile up, the cursor stands still and chunks only work off the backlog.
        let mut records = Vec::new();
        if self.backlog_bytes <= most {
            records = self.next_records(options, ctx)?;
        } else {
            self.digest_only = false;
        }
        self.cold_since = None;
        // A chunk that could not wait leaves no debt, which would starve other repairs.
        if self.is_throttled(options) {
            let bytes: usize = records.iter().map(Record::weight).sum();
            let _ = ctx.pace.background.take(
                ctx.now.mono,
                records.len() / BULK_DISCOUNT,
                bytes / BULK_DISCOUNT,
            );
        }
        let mut effects = Vec::new();
        let mut bytes = 0;
        while let Some(batch) =
            self.backlog.pop_front_if(|batch| bytes == 0 || bytes + batch.weight() <= most)
        {
            bytes += batch.weight();
            effects.push(batch);
        }
        self.backlog_bytes -= bytes;
        let meta = SnapshotMeta {
            position,
            term: self.term,
            attempt: self.attempt,
            clock: state.clock,
            conf: state.conf.clone(),
            lineage: state.lineage.clone(),
        };
        Some(Chunk {
            meta,
            number: self.number,
            to: self.cursor.clone(),
            effects,
            content: Content::Records(records),
        })
    }

    fn next_records(&mut self, options: &Options, ctx: &mut Context<'_>) -> Option<Vec<Record>> {
        let mut limit = self.size.limit(options.limits.piece);
        if self.yields(options, ctx) {
            limit = Background::yielding_step(limit);
        }
        let store = &mut *ctx.store;
        // Dedup and history records are many and small, so a chunk takes as many as fit into its bytes.
        let per_item =
            options.limits.piece.bytes.div_ceil(options.limits.piece.items * Change::OVERHEAD);
        let by_bytes = ScanLimit { items: limit.items * per_item, ..limit };
        if let Some((_, page)) =
            self.dedup.iter_mut().find_map(|scan| scan.next_page(by_bytes, store))
        {
            // Dedup records are not compared.
            self.digest_only = false;
            return Some(page.into_iter().map(or_placeholder).collect());
        }
        let Some((keyspace, slot, key)) = self.cursor.clone() else { return Some(Vec::new()) };
        let may_wait =
            self.cold_since.is_none_or(|since| ctx.now.mono.since(since) < MAX_COLD_WAIT);
        if may_wait && !self.scan.begin_step(store) {
            return None;
        }
        let page = store.page(
            keyspace,
            &Cursor { slot, key },
            *options.slots.end(),
            &[],
            if keyspace.holds_history() { by_bytes } else { limit },
            Want::Value,
        );
        if self.scan.end_step(store) {
            self.cold_since.get_or_insert(ctx.now.mono);
            return None;
        }
        self.cursor = page.next.map(|next| (keyspace, next.slot, next.key)).or_else(|| {
            // A receiver that is sent no history starts a new one.
            let first = *options.slots.start();
            let last = *options.slots.end();
            let is_sent =
                |next: KeyspaceId| next == next.owner() || store.live(next, first, last) > 0;
            let next = options
                .keyspaces
                .iter()
                .filter(|next| **next > keyspace && is_sent(**next))
                .min()?;
            Some((*next, *options.slots.start(), Bytes::new()))
        });
        Some(page.items.into_iter().map(or_placeholder).collect())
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
