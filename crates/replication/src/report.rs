//! Replica events for the operator.

use bytes::Bytes;
use kvorum_core::moves::MoveRecord;
use kvorum_core::{Chunk, ChunkCounts, Hlc, KeyspaceId, NodeId, Slot, Version};

use crate::WriteKind;

/// A replica event with its details, for the node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A Raft replica has stopped, because a commit exceeds what its `segment_size` allows.
    Halted,
    /// A leader has found a `MOVE` whose driver has gone. The shard finishes it.
    StalledMove {
        /// The moving key.
        key: Bytes,
        /// Its intent or open receipt.
        record: MoveRecord,
    },
    /// A leader is about to propose a flush that a script has run. The client's node learns of it only
    /// from the reply.
    ScriptFlush {
        /// The flushed keyspace.
        keyspace: KeyspaceId,
        /// Who sent the script.
        user: Option<Box<str>>,
        /// The cluster time just before the flush, in milliseconds since 1970.
        before_ms: u64,
    },
    /// A write came when everything up to its version was settled, and would have brought back
    /// something that was deleted or overwritten. It was not taken.
    LateRefused {
        /// The keyspace of the key.
        keyspace: KeyspaceId,
        /// The slot of the key.
        slot: Slot,
        /// The key.
        key: Bytes,
        /// The version of the write.
        version: Version,
        /// The origin of the write. A client write is re-stamped by its coordinator; a repair came
        /// from a replica that should no longer have had the record.
        kind: WriteKind,
    },
    /// A record was found here that the other replicas have deleted or overwritten for good. It was
    /// taken out, and lies in quarantine.
    Quarantined {
        /// The keyspace of the key.
        keyspace: KeyspaceId,
        /// The slot of the key.
        slot: Slot,
        /// The key.
        key: Bytes,
        /// The version of the record.
        version: Version,
    },
    /// A member is back, and is sent what it has missed.
    ReplayBegan {
        /// The member.
        to: NodeId,
        /// How many keys wait for it, over all partitions.
        keys: usize,
    },
    /// Nothing that is remembered by key waits for a member any more.
    HintsReplayed {
        /// The member.
        to: NodeId,
        /// How many keys it took, over all partitions.
        keys: usize,
    },
    /// More keys wait for a member than may, or it is away for too long: of the others only the
    /// slots are remembered. Told once, until nothing waits for it any more.
    HintsOverflowed {
        /// The member.
        to: NodeId,
    },
    /// All members have seen everything up to this reading.
    HorizonRaised {
        /// The new GC horizon.
        floor: Hlc,
    },
    /// Tombstones and values that had expired were removed below the GC horizon.
    Purged {
        /// How many.
        items: usize,
    },
    /// A peer's GC horizon is above this replica's write fence. So this replica has lost its fence
    /// and perhaps data, and is rebuilt.
    LostFence {
        /// The other replica.
        peer: NodeId,
        /// Its GC horizon.
        floor: Hlc,
        /// This replica's write fence.
        promise: Hlc,
    },
    /// This replica has begun to compare what it holds with what another one does.
    SessionBegun {
        /// The other replica.
        with: NodeId,
    },
    /// A slot holds something else there. It is repaired.
    Mismatch {
        /// The other replica.
        with: NodeId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The slot.
        slot: Slot,
    },
    /// A key of a chunk is not the same there; told at the first one of a comparison.
    ChunkDiffers {
        /// The other replica.
        with: NodeId,
        /// The chunk.
        chunk: Chunk,
    },
    /// A comparison was given up, or could not repair all it found.
    SessionFailed {
        /// The other replica.
        with: NodeId,
        /// The reason.
        reason: &'static str,
    },
    /// The comparison is over.
    SessionEnded {
        /// The other replica.
        with: NodeId,
        /// Whether all that should be the same is the same now.
        clean: bool,
        /// Records that the other replica has taken.
        sent: u64,
        /// Records that were taken here.
        received: u64,
        /// Both by the chunks of their keys.
        chunks: ChunkCounts,
        /// Bytes of the comparison and of these records, in both directions.
        bytes: u64,
    },
    /// This replica and another one were found to hold the same up to a reading. Both tell.
    Clean {
        /// The other replica.
        with: NodeId,
        /// The reading.
        through: Hlc,
    },
}
