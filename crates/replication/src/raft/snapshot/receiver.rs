//! The follower's side of a snapshot: validates and stores chunks, then installs the new state.

use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::FullKey;
use kvorum_core::{
    BatchOpKind, Change, Header, Intent, KeyspaceId, Mono, NodeId, Record, Store, WriteBatch,
    mutated,
};

use super::range::KeyRange;
use super::sender::TIMEOUT;
use crate::raft::Mutation;
use crate::raft::consensus::Consensus;
use crate::raft::dedup::{dedup_removal, is_dedup_record};
use crate::raft::history::SkippedHistory;
use crate::raft::log::{Log, LogKeys, LogWriter, Payload, State, is_valid_conf};
use crate::raft::message::{
    Chunk, ChunkAck, ChunkStatus, Content, MAX_NUMBER, RaftMessage, SnapshotMeta, full_key,
};
use crate::raft::options::Options;
use crate::{Context, Event};

/// After a snapshot that did not fit, the next one waits this long plus the time that it took.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Receives and installs snapshots.
#[derive(Debug, Default)]
pub(crate) struct SnapshotReceiver {
    stream: Option<Stream>,
    not_before: Mono,
}

impl SnapshotReceiver {
    pub(crate) const fn is_active(&self) -> bool {
        self.stream.is_some()
    }

    /// Abandons a snapshot that has timed out or is from an earlier term.
    pub(crate) fn tick(&mut self, term: u64, now: Mono) {
        self.stream.take_if(|stream| stream.meta.term != term || stream.timeout <= now);
    }

    /// Handles a chunk. Returns the log to restart from if it completes the snapshot.
    pub(crate) fn on_chunk(
        &mut self,
        consensus: &mut Consensus,
        writer: &mut LogWriter,
        options: &Options,
        ctx: &mut Context<'_>,
        from: NodeId,
        mut chunk: Chunk,
    ) -> Option<Log> {
        let meta = &chunk.meta;
        // Only the leader of the current term may replace the data of this replica.
        let leads = consensus.leader() == Some(from) && consensus.term() == meta.term;
        if !leads || consensus.leads() {
            return None;
        }
        if !is_valid(&chunk, options) {
            ctx.out.count(Event::Malformed);
            return None;
        }
        if writer.has_pending_writes() {
            // The store cannot be compared while writes are queued. The chunk will be resent.
            return None;
        }
        let incomplete = consensus.log().state().incomplete;
        let attempt = meta.attempt;
        let number = chunk.number;
        // The log has reached this position by itself, or the last acknowledgement was lost.
        if !incomplete && consensus.has(meta.position) {
            acknowledge(writer, from, ChunkAck { attempt, number, status: ChunkStatus::Complete });
            return None;
        }
        if consensus.log().state().is_sealed() {
            // Its data belongs to its children by now.
            return None;
        }
        let begun = self.stream.iter().any(|stream| stream.is_of(from, meta));
        if number == 0 && !begun {
            let (_, committed) = consensus.last_and_committed();
            // A snapshot from before the commit index would undo committed entries.
            let committed = consensus.log().settled(committed);
            if ctx.now.mono < self.not_before || meta.position.index < committed {
                return None;
            }
            // Chunks overwrite the data in place. The mark is logged first, so that after a crash
            // the replica asks for a new snapshot and does not serve the mixture.
            let mut changes = Vec::from(consensus.log_mut().mark_incomplete());
            changes.extend(dedup_removal(LogKeys::of(options)));
            writer.write(changes, ctx.store);
            let meta = meta.clone();
            let timeout = ctx.now.mono + TIMEOUT;
            let reached = KeyRange::beginning(options);
            self.stream = Some(Stream {
                from,
                meta,
                next: 0,
                reached,
                timeout,
                partial_since: None,
                skipped_history: None,
            });
        }
        let meta = meta.clone();
        if let Content::Records(records) = &mut chunk.content
            && !mutated!(options, Mutation::EraseIntactValues)
        {
            fill_placeholders(records, consensus.log());
        }
        let status = self.take(writer, options, ctx, from, chunk)?;
        let installed =
            (status == ChunkStatus::Complete).then(|| install(consensus, writer, &meta, options));
        // The acknowledgement goes through the log writer, and so follows the changes of its chunk.
        acknowledge(writer, from, ChunkAck { attempt, number, status });
        installed
    }

    /// Stores a chunk if it is the next one. A malformed chunk aborts the snapshot and gives `None`.
    fn take(
        &mut self,
        writer: &mut LogWriter,
        options: &Options,
        ctx: &mut Context<'_>,
        from: NodeId,
        chunk: Chunk,
    ) -> Option<ChunkStatus> {
        let same = |stream: &&mut Stream| stream.is_of(from, &chunk.meta);
        let Some(stream) = self.stream.as_mut().filter(same) else {
            return Some(ChunkStatus::Unknown);
        };
        // A chunk is missing, so the sender must start again. A duplicate is only acknowledged.
        if stream.next < chunk.number {
            return Some(ChunkStatus::Unknown);
        }
        let meta = chunk.meta.clone();
        let complete = chunk.to.is_none();
        if stream.next == chunk.number {
            stream.timeout = ctx.now.mono + TIMEOUT;
            let range = KeyRange { from: stream.reached.clone(), to: chunk.to };
            if range.goes_back() {
                return self.abort_malformed(ctx);
            }
            let replacement = match chunk.content {
                // The sender has offered only a digest of the range, and sends the records if it
                // differs.
                Content::RangeDigest(digest)
                    if !range.holds(digest, meta.seed(), options, ctx.store) =>
                {
                    return Some(ChunkStatus::Differs);
                }
                Content::RangeDigest(_) => Vec::new(),
                Content::Records(records) => {
                    let belongs =
                        |r: &Record| r.keyspace == KeyspaceId::RAFT || range.contains(&full_key(r));
                    if !records.iter().all(belongs) {
                        return self.abort_malformed(ctx);
                    }
                    range.replace(records, options, ctx.store)
                }
            };
            // Keys of earlier chunks have changed since they were sent. The effects bring them to
            // the position of this chunk.
            let mut changes = catch_up(chunk.effects, &range.from);
            changes.extend(replacement);
            // The replica can do without history, but not with a part of it.
            let is_history = |change: &Change| matches!(change, Change::Put(record) if record.keyspace.holds_history());
            if changes.iter().any(is_history) && !has_room_for(&changes, ctx.store) {
                stream.skipped_history.get_or_insert_default();
            }
            if let Some(skipped) = &mut stream.skipped_history {
                skipped.skip(&mut changes);
            }
            if !changes.is_empty() && !options.is_metadata() && !has_room_for(&changes, ctx.store) {
                // What fills the store may have been deleted since. The snapshot goes on to remove all
                // such keys, so that the next one can fit.
                changes.retain(|change| !matches!(change, Change::Put(_)));
                if !has_room_for(&changes, ctx.store) {
                    return None;
                }
                stream.partial_since.get_or_insert(ctx.now.mono);
            }
            // These free more than they take.
            if let Some(skipped) = stream.skipped_history.as_ref().filter(|_| complete) {
                changes.extend(skipped.finish(options, ctx.store));
            }
            stream.next += 1;
            stream.reached = range.to.unwrap_or(range.from);
            writer.write(changes, ctx.store);
            if let Some(since) = stream.partial_since.filter(|_| complete) {
                self.stream = None;
                self.not_before = ctx.now.mono + RETRY_PAUSE + ctx.now.mono.since(since);
                return Some(ChunkStatus::Unknown);
            }
            if complete {
                self.stream = None;
                return Some(ChunkStatus::Complete);
            }
        }
        // Digests pay off only while this replica has keys in the rest of the range.
        let rest = KeyRange { from: stream.reached.clone(), to: None };
        let overlaps = rest.is_held(options, ctx.store);
        Some(if overlaps { ChunkStatus::StoredWithOverlap } else { ChunkStatus::Stored })
    }

    /// Aborts the snapshot after a malformed chunk.
    fn abort_malformed(&mut self, ctx: &mut Context<'_>) -> Option<ChunkStatus> {
        ctx.out.count(Event::Malformed);
        self.stream = None;
        None
    }
}

/// A snapshot that is being received.
#[derive(Debug)]
struct Stream {
    from: NodeId,
    meta: SnapshotMeta,
    /// The number of the next chunk.
    next: u64,
    /// Where it begins.
    reached: FullKey,
    /// When the sender is given up.
    timeout: Mono,
    /// When records were first skipped for lack of room. Such a snapshot must not be installed.
    partial_since: Option<Mono>,
    /// Set once history records are skipped for lack of room.
    skipped_history: Option<SkippedHistory>,
}

impl Stream {
    fn is_of(&self, from: NodeId, meta: &SnapshotMeta) -> bool {
        (self.from, self.meta.term, self.meta.attempt) == (from, meta.term, meta.attempt)
    }
}

/// Takes lost values from unapplied entries, which may be their last copy and end with the install.
/// An entry's commitment is unknown here, so the key and the whole header must match.
fn fill_placeholders(records: &mut [Record], log: &Log) {
    let mut lost: Vec<_> = records.iter_mut().filter(|one| one.value_type.is_lost()).collect();
    if lost.is_empty() {
        return;
    }
    for entry in log.unapplied() {
        let Ok(Payload::Effects { batch, .. }) = Payload::decode(entry) else { continue };
        for op in batch.ops() {
            let BatchOpKind::Put { key, header, value } = op.kind else { continue };
            // A transaction's last put of a key wins, so a filled record stays in the list.
            let matches = |record: &&mut &mut Record| {
                let value_type = record.value_type.intact();
                (record.keyspace, &*record.key) == (op.keyspace, key)
                    && Header { value_type, ..record.header() } == header
            };
            if let Some(record) = lost.iter_mut().find(matches) {
                record.value_type = header.value_type;
                record.value = Some(Bytes::copy_from_slice(value));
            }
        }
    }
}

/// The changes that apply effects to the dedup records and to the keys before `end`.
fn catch_up(effects: Vec<WriteBatch>, end: &FullKey) -> Vec<Change> {
    let all = effects.into_iter().flat_map(|batch| Change::apply(batch).flatten());
    all.filter(|change| match change {
        Change::Put(Record { keyspace, slot, key, .. })
        | Change::Remove { keyspace, slot, from: key, .. } => {
            keyspace.is_local() || (*keyspace, *slot, key) < (end.0, end.1, &end.2)
        }
        _ => false,
    })
    .collect()
}

/// Queues the switch to the snapshot's state and returns the new log.
fn install(
    consensus: &Consensus,
    writer: &mut LogWriter,
    meta: &SnapshotMeta,
    options: &Options,
) -> Log {
    let state = State {
        applied: meta.position.index,
        ordinal: 0,
        clock: meta.clock,
        compacted: meta.position.index,
        compacted_term: meta.position.term,
        incomplete: false,
        generation: consensus.log().state().generation,
        conf: meta.conf.clone(),
        lineage: meta.lineage.clone(),
        ..State::default()
    };
    let mut log = consensus.log().clone();
    let mut changes = Vec::new();
    // The term of the snapshot may be new to this replica; it must not go back.
    log.set_hard(&consensus.hard(), &mut changes);
    log.replace(state, options, &mut changes);
    // The new state counts only with everything before it, so it goes in one step.
    writer.write_atomic(changes);
    log
}

fn has_room_for(changes: &[Change], store: &dyn Store) -> bool {
    let is_value = |change| matches!(change, &Change::Put(Record { keyspace, .. }) if keyspace != KeyspaceId::RAFT);
    let intent = if changes.iter().any(is_value) { Intent::Append } else { Intent::Delete };
    let bytes: usize = changes.iter().map(Change::weight).sum();
    store.room_for(intent, 1 + bytes / store.max_commit_bytes(), bytes).is_ok()
}

/// Acknowledges a chunk once it is durable.
fn acknowledge(writer: &mut LogWriter, to: NodeId, ack: ChunkAck) {
    writer.send_when(
        crate::Durability::Proved,
        vec![(to, crate::Message::Raft(RaftMessage::ChunkAck(ack).encode()))],
    );
}

/// Whether a leader could have sent this chunk. Its records are stored as they are, and an invalid
/// configuration would make raft-rs panic.
fn is_valid(chunk: &Chunk, options: &Options) -> bool {
    let SnapshotMeta { position, term, conf, lineage, .. } = &chunk.meta;
    let numbers = 0 < position.term && position.term <= *term && 0 < position.index;
    let bounded = *term <= MAX_NUMBER && position.index <= MAX_NUMBER;
    let ours = |item: &Record| {
        options.keyspaces.contains(&item.keyspace)
            && options.slots.contains(&item.slot)
            && item.key.len() <= kvorum_core::limits::MAX_KEY
    };
    let ours = |item: &Record| ours(item) || is_dedup_record(LogKeys::of(options), lineage, item);
    numbers && bounded && is_valid_conf(conf) && chunk.records().iter().all(ours)
}
