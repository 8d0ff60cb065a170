//! Leaderless replication: quorum writes and reads, last write wins.
//!
//! Any replica coordinates ([`Replica`]). A write is stamped by the coordinator's hybrid clock,
//! sent to all replicas and answered when enough of them hold it durably (`write`). A read compares
//! the versions of enough replicas, and before it returns a value it makes sure that later reads
//! will find it too (`read`). Each replica keeps, of every key, the record with the largest version
//! (`serve`), so replicas that have seen the same records hold the same data, in any delivery
//! order. Read repair (`repair`), hinted handoff (`hint`) and `anti_entropy` make replicas
//! converge, `rebuild` restores one that lost data, and `horizon` and `purge` collect tombstones,
//! early if `pressure` asks for it. During a move, quorums are joint and replicas `catch_up`.
//!
//! Guarantees with reads and writes at QUORUM: a read returns a version not older than any write
//! acknowledged, and any read finished, before it began; a write that begins after another was
//! acknowledged has the larger version, whatever the clocks do. It is not linearizable: a write
//! that was stamped twice may be seen at its first version, be overwritten, and win again.
//!
//! **Invariant:** a replica never serves or counts a record that is not yet durable.
//!
//! **Invariant:** a rebuilding replica answers no reads and counts in no quorum. The target of
//! a move counts in the next set while it catches up, since the current set is needed too.
//!
//! **Invariant:** everything pending belongs to a client's request, which the shard bounds, or to
//! the one rebuild or catch-up; nothing a peer sends makes a replica keep state.

mod answers;
pub(crate) mod anti_entropy;
mod catch_up;
mod change;
mod coordinator;
mod count;
mod hint;
mod horizon;
mod ingest;
mod leftovers;
mod limits;
mod mutation;
mod operation;
mod options;
mod pending;
mod pressure;
mod proofs;
mod purge;
pub mod quarantine;
mod quorum_count;
mod read;
mod rebuild;
mod repair;
mod replica;
mod scan;
mod serve;
mod teardown;
mod write;

#[cfg(test)]
mod tests;

pub use anti_entropy::SyncMessage;
pub use catch_up::{CatchUpMessage, Difference, SlotSpan};
pub use horizon::HorizonMessage;
pub use limits::Limits;
pub use mutation::Mutation;
pub use options::Options;
pub use replica::Replica;
pub use serve::PAGE;
pub use teardown::teardown;
