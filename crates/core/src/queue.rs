//! The queues and limits that can refuse a request for overload.

use std::fmt;

/// What is full in an [`Error::Overloaded`](crate::Error::Overloaded).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// Requests of clients, and of nodes that forward, which have no answer yet.
    Pending,
    /// The send window on a request's way to another node.
    Peer,
    /// Requests that wait for their turn.
    Turn,
    /// Effects that wait for the log.
    Held,
    /// The open frame of the log.
    Frame,
    /// Changes of the metadata that wait for earlier ones.
    Metadata,
    /// The send windows of too many replicas, so that nothing was sent.
    ToReplica,
    /// A replica of an eventual partition.
    Replica,
    /// The uncommitted entries of a Raft log.
    RaftLog,
    /// Blocked commands.
    BlockedCommands,
    /// Requests that wait behind a suspended one.
    SlowCommands,
    /// The same, once that has run for longer than `busy-reply-threshold`.
    Busy,
    /// Requests that wait for a corrupt value to be repaired.
    Repair,
    /// The [memory for large requests](crate::RequestMemory).
    RequestMemory,
    /// A keyspace that has reached its size limit, and has nothing to evict.
    Keyspace,
    /// The same while eviction catches up.
    Eviction,
    /// The replies that this node's own clients have not read yet.
    Replies,
    /// A queue of another node that this release does not know.
    Unknown,
    /// A limit outside the data path, such as a quota. The text is only ever shown.
    Other(&'static str),
}

impl Queue {
    /// Whether a request that it refuses is worth sending again after a short pause.
    #[must_use]
    pub const fn drains_soon(self) -> bool {
        !matches!(self, Queue::Busy | Queue::Keyspace)
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Queue::Pending => "the queue of pending requests",
            Queue::Peer => "the queue to the coordinating node",
            Queue::Turn => "the queue for this node's turn",
            Queue::Held => "the queue behind the log",
            Queue::Frame => "the frame of this turn",
            Queue::Metadata => "the queue of metadata changes",
            Queue::ToReplica => "the queue to a replica",
            Queue::Replica => "a replica",
            Queue::RaftLog => "the log of the partition",
            Queue::BlockedCommands => "the queue of blocked commands",
            Queue::SlowCommands => "the queue of slow commands",
            Queue::Keyspace => "the keyspace (see its max_size)",
            Queue::Eviction => "the queue of evictions",
            Queue::Busy => "the queue behind a long-running script",
            Queue::Repair => "the queue of requests that wait for a repair",
            Queue::RequestMemory => "the memory for large requests (request_memory)",
            Queue::Replies => "the memory for unread replies (client_buffer_limit)",
            Queue::Unknown => "a queue of the coordinating node",
            Queue::Other(name) => name,
        })
    }
}
