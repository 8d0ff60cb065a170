//! Requests and replies between a front end and a shard.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::store::{Cursor, ScanLimit};
use crate::{
    Answer, Consistency, Dump, DumpPage, FeedPage, FeedRead, Header, IdempotencyKey, Identity,
    KeyspaceId, Load, Mono, PartitionId, Txn, Version,
};

/// One operation on one key, or on one partition. Front ends split larger commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Read a key.
    Get {
        /// The key.
        key: Bytes,
        /// Whether the value itself is needed.
        want: Want,
    },
    /// Store a value.
    Put {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
        /// When it stops being visible.
        expiry: Expiry,
        /// The client's own integer; zero when unused.
        tag: u32,
    },
    /// Store a tombstone.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Compare, read and write keys in one step; strong keyspaces only.
    Txn(Txn),
    /// One page of the live items of a partition, in (slot, key) order.
    Scan {
        /// The partition.
        partition: PartitionId,
        /// The start of the page.
        from: Cursor,
        /// Only keys that begin with this are returned.
        prefix: Bytes,
        /// How much the page may hold.
        limit: ScanLimit,
        /// Whether values are needed.
        want: Want,
    },
    /// The number of live keys of a partition on one of its replicas (expired ones may count).
    Count {
        /// The partition.
        partition: PartitionId,
    },
    /// Delete all keys of a partition with one range delete; strong keyspaces only.
    Flush {
        /// The partition.
        partition: PartitionId,
    },
    /// Abort the scripts that the leader of a partition runs, and count them; strong keyspaces only.
    Kill {
        /// The partition.
        partition: PartitionId,
    },
    /// Gets, puts, deletes and transactions for one partition, executed in order; strong keyspaces
    /// only. Execution stops before an operation that fails or exceeds a size limit. An error means
    /// that none was executed or, with an unknown outcome, that any prefix may have been.
    Batch(Arc<[Op]>),
    /// Read the change feed of a partition; strong keyspaces only.
    Feed(FeedRead),
    /// Read stored records for a backup; strong keyspaces only.
    Dump(Dump),
    /// Write the records of a backup; strong keyspaces only.
    Load(Box<Load>),
}

impl Op {
    /// The operations of a batch, or else this one.
    #[must_use]
    pub fn parts(&self) -> &[Op] {
        match self {
            Op::Batch(ops) => ops,
            op => std::slice::from_ref(op),
        }
    }

    /// The same to change them. Those of a batch are copied if it is shared.
    pub fn parts_mut(&mut self) -> &mut [Op] {
        match self {
            Op::Batch(ops) => Arc::make_mut(ops),
            op => std::slice::from_mut(op),
        }
    }

    /// Whether it contains an FCALL.
    #[must_use]
    pub fn calls_function(&self) -> bool {
        self.parts().iter().any(|op| matches!(op, Op::Txn(txn) if txn.calls_function()))
    }

    /// The key of a get, put or delete.
    #[must_use]
    #[inline]
    pub const fn key(&self) -> Option<&Bytes> {
        match self {
            Op::Get { key, .. } | Op::Put { key, .. } | Op::Delete { key } => Some(key),
            _ => None,
        }
    }

    /// Whether the operation changes anything.
    #[must_use]
    pub fn is_write(&self) -> bool {
        match self {
            Op::Put { .. } | Op::Delete { .. } | Op::Flush { .. } | Op::Load(_) => true,
            Op::Batch(ops) => ops.iter().any(Op::is_write),
            Op::Txn(txn) => txn.is_write(),
            Op::Get { .. }
            | Op::Scan { .. }
            | Op::Count { .. }
            | Op::Kill { .. }
            | Op::Feed(_)
            | Op::Dump(_) => false,
        }
    }

    /// Whether it may take long to evaluate; see [`Txn::may_be_slow`].
    #[must_use]
    pub fn may_be_slow(&self) -> bool {
        self.parts().iter().any(|op| matches!(op, Op::Txn(txn) if txn.may_be_slow()))
    }

    /// Whether it holds a [`Command`](crate::Command).
    #[must_use]
    pub fn has_commands(&self) -> bool {
        self.parts().iter().any(|op| matches!(op, Op::Txn(txn) if txn.has_commands()))
    }

    /// Whether it is a transaction with a script.
    #[must_use]
    pub fn has_script(&self) -> bool {
        let Op::Txn(txn) = self else { return false };
        let mut actions = txn.then.iter().chain(&txn.otherwise).map(|step| &step.action);
        actions.any(|it| matches!(it, crate::Action::Command(command) if command.is_script()))
    }

    /// Whether it gives a value an expiry time.
    #[must_use]
    pub fn sets_expiry(&self) -> bool {
        match self {
            Op::Put { expiry, .. } => *expiry != Expiry::Never,
            Op::Txn(txn) => txn.sets_expiry(),
            Op::Batch(ops) => ops.iter().any(Op::sets_expiry),
            Op::Get { .. }
            | Op::Delete { .. }
            | Op::Flush { .. }
            | Op::Scan { .. }
            | Op::Count { .. }
            | Op::Kill { .. }
            | Op::Feed(_)
            | Op::Dump(_)
            | Op::Load(_) => false,
        }
    }

    /// Bytes of key and value: the measure of queues.
    #[must_use]
    pub fn weight(&self) -> usize {
        match self {
            Op::Get { key, .. } | Op::Delete { key } => key.len(),
            Op::Put { key, value, .. } => key.len() + value.len(),
            Op::Scan { from, prefix, .. } => from.key.len() + prefix.len(),
            Op::Txn(txn) => txn.weight(),
            Op::Batch(ops) => ops.iter().map(Op::weight).sum(),
            Op::Dump(dump) => dump.from.key.len(),
            Op::Load(load) => load.batch.bytes().len(),
            Op::Count { .. } | Op::Kill { .. } | Op::Flush { .. } | Op::Feed(_) => 0,
        }
    }
}

/// Whether a read needs the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Want {
    /// Header and value.
    Value,
    /// The header alone: existence, length, time to live.
    Header,
}

/// The expiry of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Never.
    Never,
    /// This long after the coordinator stamps it.
    After(Duration),
    /// At this wall-clock time, in milliseconds since 1970.
    At(u64),
}

/// An operation with its execution options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// On whose behalf.
    pub identity: Identity,
    /// In which keyspace.
    pub keyspace: KeyspaceId,
    /// The operation.
    pub op: Op,
    /// The consistency level; the keyspace's default when absent.
    pub consistency: Option<Consistency>,
    /// For reads: an answer older than this version is not accepted.
    pub min_version: Option<Version>,
    /// For writes of strong keyspaces: a name under which it is not done twice. Few have one, and requests
    /// are moved often.
    pub key: Option<Box<IdempotencyKey>>,
    /// When the caller stops waiting.
    pub deadline: Mono,
    /// The version of the layout in which its keyspace and functions were looked up by name.
    pub layout_version: u64,
}

impl Request {
    /// Stands for the layout version of the node that admits a request.
    pub const CURRENT_LAYOUT: u64 = u64::MAX;
}

/// A stored item as a client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The key.
    pub key: Bytes,
    /// Version, expiry, length, tag.
    pub header: Header,
    /// The value; empty when only the header was wanted, or the key holds a collection.
    pub value: Bytes,
}

impl Item {
    /// Bytes of key and value.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

/// The result of a successful operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// To [`Op::Get`].
    Found(Item),
    /// To [`Op::Get`]: no live value; the version of the tombstone or expired value, if any.
    Missing(Option<Version>),
    /// To [`Op::Put`], [`Op::Delete`], [`Op::Flush`] and [`Op::Load`].
    Written {
        /// The version under which the write took effect.
        version: Version,
        /// How many replicas had acknowledged it durable when this answer was made.
        acked: usize,
        /// Whether the key was live before, as far as those replicas knew.
        was_live: bool,
    },
    /// To [`Op::Scan`]: live items, and where to go on (nothing when the partition ends).
    Page(Vec<Item>, Option<Cursor>),
    /// To [`Op::Txn`].
    Txn(Answer),
    /// To [`Op::Count`] and [`Op::Kill`].
    Count(u64),
    /// To [`Op::Batch`]: the replies to a prefix, possibly empty. The other operations were not
    /// executed and never will be.
    Batch(Vec<Reply>),
    /// To [`Op::Feed`].
    Feed(Box<FeedPage>),
    /// To [`Op::Dump`].
    Dump(Box<DumpPage>),
}

impl Reply {
    /// Bytes of keys and values.
    #[must_use]
    pub fn weight(&self) -> usize {
        match self {
            Reply::Found(item) => item.weight(),
            Reply::Page(items, _) => items.iter().map(Item::weight).sum(),
            Reply::Txn(answer) => answer.weight(),
            Reply::Batch(replies) => replies.iter().map(Reply::weight).sum(),
            Reply::Feed(page) => page.weight(),
            Reply::Dump(page) => page.batch.weight(),
            Reply::Missing(_) | Reply::Written { .. } | Reply::Count(_) => 0,
        }
    }
}
