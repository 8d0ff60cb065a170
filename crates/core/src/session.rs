//! Request ids for request deduplication: a strong keyspace applies a retried write only once.

use crate::Hlc;

/// A client-chosen id of a write to a strong keyspace. Retries with the same key are applied once,
/// whichever node receives them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// The session: a number of its own for each user and key.
    pub client: u128,
    /// The number of the write in the session; the last 16 numbers are remembered.
    pub seq: u64,
}

/// The id that the receiving node assigns to a write to a strong keyspace. Retries with the same id
/// are applied once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestId {
    /// A random number that the receiving node or gateway draws at each start.
    pub session: u64,
    /// The number the node gave it; never used twice in one life.
    pub seq: u64,
    /// Nothing unless it is sent again although an earlier attempt may have been executed: then a
    /// reading that the clock of the partition's log had before the first attempt was sent.
    pub since: Option<Hlc>,
    /// The session waits for no reply from this partition to a write with a lower number. Their
    /// cached replies are dropped, and late attempts of them are refused.
    pub first_incomplete: u64,
    /// How many writes the session had abandoned with an unknown outcome when it sent this attempt.
    /// A partition refuses an epoch below the highest it has executed, so an abandoned write cannot
    /// take effect after a later one.
    pub epoch: u64,
}
