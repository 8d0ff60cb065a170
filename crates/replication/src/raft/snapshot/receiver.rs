//! The follower's side of a snapshot: validates and stores chunks, then installs the new state.

use kvorum_commands::FullKey;
use kvorum_core::{Change, KeyspaceId, Mono, NodeId, Record};

use super::range::KeyRange;
use super::sender::TIMEOUT;
use crate::raft::consensus::Consensus;
use crate::raft::dedup::{Dedup, DedupLoader, dedup_removal, is_dedup_record};
use crate::raft::log::{Log, LogKeys, LogWriter, State, is_valid_conf};
use crate::raft::message::{
    Chunk, ChunkAck, ChunkStatus, Content, MAX_NUMBER, RaftMessage, SnapshotMeta, full_key,
};
use crate::raft::options::Options;
use crate::wire::WireError;
use crate::{Context, Event};

/// Receives and installs snapshots.
#[derive(Debug, Default)]
pub(crate) struct SnapshotReceiver {
    stream: Option<Stream>,
}

/// The state from which the replica must restart after a snapshot install.
pub(crate) struct Installed {
    pub(crate) log: Log,
    pub(crate) dedup: Dedup,
}

impl SnapshotReceiver {
    pub(crate) const fn is_active(&self) -> bool {
        self.stream.is_some()
    }

    /// Abandons a snapshot that has timed out or is from an earlier term.
    pub(crate) fn tick(&mut self, term: u64, now: Mono) {
        self.stream.take_if(|stream| stream.meta.term != term || stream.timeout <= now);
    }

    /// Handles a chunk. Returns the new state if it completes the snapshot.
    pub(crate) fn on_chunk(
        &mut self,
        consensus: &mut Consensus,
        writer: &mut LogWriter,
        options: &Options,
        ctx: &mut Context<'_>,
        from: NodeId,
        chunk: Chunk,
    ) -> Option<Installed> {
        let meta = &chunk.meta;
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
        let (attempt, number) = (meta.attempt, chunk.number);
        if !incomplete && consensus.has(meta.position) {
            acknowledge(writer, from, ChunkAck { attempt, number, status: ChunkStatus::Complete });
            return None;
        }
        let begun = self.stream.iter().any(|stream| stream.from == from && stream.meta == *meta);
        if number == 0 && !begun {
            if !consensus.may_be_replaced_at(meta.position) {
                return None;
            }
            let mut changes = vec![consensus.log_mut().mark_incomplete()];
            changes.extend(dedup_removal(LogKeys::of(options)));
            writer.write(changes, ctx.store);
            let (meta, timeout) = (meta.clone(), ctx.now.mono + TIMEOUT);
            let (loader, reached) = (DedupLoader::default(), KeyRange::beginning(options));
            self.stream = Some(Stream { from, meta, loader, next: 0, reached, timeout });
        }
        let meta = meta.clone();
        let (status, dedup) = self.take(writer, options, ctx, from, chunk)?;
        let installed =
            dedup.map(|dedup| Installed { log: install(consensus, writer, &meta), dedup });
        acknowledge(writer, from, ChunkAck { attempt, number, status });
        installed
    }

    /// Stores a chunk if it is the next one. Returns its status and, after the last, the dedup
    /// state. A malformed chunk aborts the snapshot and gives `None`.
    fn take(
        &mut self,
        writer: &mut LogWriter,
        options: &Options,
        ctx: &mut Context<'_>,
        from: NodeId,
        chunk: Chunk,
    ) -> Option<(ChunkStatus, Option<Dedup>)> {
        let same = |stream: &&mut Stream| stream.from == from && stream.meta == chunk.meta;
        let Some(stream) = self.stream.as_mut().filter(same) else {
            return Some((ChunkStatus::Unknown, None));
        };
        if stream.next < chunk.number {
            return Some((ChunkStatus::Unknown, None));
        }
        let meta = chunk.meta.clone();
        let complete = chunk.to.is_none();
        if stream.next == chunk.number {
            stream.timeout = ctx.now.mono + TIMEOUT;
            let range = KeyRange { from: stream.reached.clone(), to: chunk.to };
            if range.goes_back() {
                return self.abort_malformed(ctx);
            }
            let changes = match chunk.content {
                Content::RangeDigest(digest)
                    if !range.holds(digest, meta.seed(), options, ctx.store) =>
                {
                    return Some((ChunkStatus::Differs, None));
                }
                Content::RangeDigest(_) => Vec::new(),
                Content::Records(records) => {
                    if stream.remember(&range, &records).is_err() {
                        return self.abort_malformed(ctx);
                    }
                    let mut changes = Vec::new();
                    if range.is_held(options, ctx.store) {
                        changes = range.removals(options, ctx.store);
                    }
                    changes.extend(records.into_iter().map(Change::Put));
                    changes
                }
            };
            stream.next += 1;
            stream.reached = range.to.unwrap_or(range.from);
            let loader =
                if complete { std::mem::take(&mut stream.loader) } else { DedupLoader::default() };
            let Ok(dedup) = loader.restore(LogKeys::of(options)) else {
                return self.abort_malformed(ctx);
            };
            writer.write(changes, ctx.store);
            if complete {
                self.stream = None;
                return Some((ChunkStatus::Complete, Some(dedup)));
            }
        }
        let rest = KeyRange { from: stream.reached.clone(), to: None };
        let overlaps = rest.is_held(options, ctx.store);
        Some((if overlaps { ChunkStatus::StoredWithOverlap } else { ChunkStatus::Stored }, None))
    }

    /// Aborts the snapshot after a malformed chunk.
    fn abort_malformed(&mut self, ctx: &mut Context<'_>) -> Option<(ChunkStatus, Option<Dedup>)> {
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
    /// The dedup records received so far.
    loader: DedupLoader,
    /// The number of the next chunk.
    next: u64,
    /// Where it begins.
    reached: FullKey,
    /// When the sender is given up.
    timeout: Mono,
}

impl Stream {
    /// Collects a chunk's dedup records and checks that the others are in its range.
    ///
    /// # Errors
    /// [`WireError`] if it is malformed.
    fn remember(&mut self, range: &KeyRange, items: &[Record]) -> Result<(), WireError> {
        for item in items {
            if item.keyspace == KeyspaceId::RAFT {
                self.loader.take(item)?;
            } else if !range.contains(&full_key(item)) {
                return Err(WireError("a record is outside its chunk's key range"));
            }
        }
        if self.loader.is_of(self.meta.position.index) {
            Ok(())
        } else {
            Err(WireError("dedup records do not match the snapshot's index"))
        }
    }
}

/// Queues the switch to the snapshot's state and returns the new log.
fn install(consensus: &Consensus, writer: &mut LogWriter, meta: &SnapshotMeta) -> Log {
    let mut log = consensus.log().clone();
    let mut changes = Vec::new();
    // The term of the snapshot may be new to this replica; it must not go back.
    log.set_hard(&consensus.hard(), &mut changes);
    let state = State {
        applied: meta.position.index,
        ordinal: 0,
        clock: meta.clock,
        compacted: meta.position.index,
        compacted_term: meta.position.term,
        incomplete: false,
        generation: log.state().generation,
        conf: meta.conf.clone(),
    };
    log.replace(state, &mut changes);
    // The new state counts only with everything before it, so it goes in one step.
    writer.write_atomic(changes);
    log
}

/// Acknowledges a chunk once it is durable.
fn acknowledge(writer: &mut LogWriter, to: NodeId, ack: ChunkAck) {
    writer.send_when_durable(vec![(to, RaftMessage::ChunkAck(ack).encode())]);
}

/// Whether a leader could have sent this chunk. Its records are stored as they are, and an invalid
/// configuration would make raft-rs panic.
fn is_valid(chunk: &Chunk, options: &Options) -> bool {
    let SnapshotMeta { position, term, conf, .. } = &chunk.meta;
    let numbers = 0 < position.term && position.term <= *term && 0 < position.index;
    let bounded = *term <= MAX_NUMBER && position.index <= MAX_NUMBER;
    let ours = |item: &Record| {
        options.keyspaces.contains(&item.keyspace)
            && options.slots.contains(&item.slot)
            && (1..=kvorum_core::limits::MAX_KEY).contains(&item.key.len())
    };
    let ours = |item: &Record| ours(item) || is_dedup_record(LogKeys::of(options), item);
    numbers && bounded && is_valid_conf(conf) && chunk.records().iter().all(ours)
}
