//! Strong keyspaces: one Raft group per partition (Ongaro and Ousterhout, "In Search of an
//! Understandable Consensus Algorithm", 2014).
//!
//! Replicas that apply the same changes in the same order hold the same data. Raft makes them
//! agree on that order, the *log*, and makes progress while a majority can communicate. raft-rs
//! supplies elections and log replication, [`kvorum_commands`] the commands, and this module
//! the rest. A [`Replica`] does no I/O: each turn it takes inputs and emits effects.
//!
//! # Elections
//!
//! Time is divided into numbered *terms*. A follower that hears no leader for a random election
//! timeout, or loses its connection to it, starts the next term and asks for votes. A replica votes
//! once per term and a candidate needs a majority, so a term has at most one leader. A *pre-vote*
//! comes first, so that a replica that cannot win does not depose a healthy leader. A leader steps
//! down when it sees a higher term or stops hearing from a majority.
//!
//! # Writes
//!
//! The leader evaluates the writes of a turn against its store and an *overlay* of its unapplied
//! entries. Their *effects* (puts and deletes) form an entry, which it sends with the index and term
//! of the entry before. A follower accepts it only if it has that predecessor, the state it was
//! evaluated on; otherwise the leader backs up to where their logs agree and overwrites the rest.
//!
//! ```text
//! client         leader              follower
//!   |--- put ----->|                    |
//!   |              |----- append ------>|
//!   |            fsync                fsync
//!   |              |<------ ack --------|    durable on a majority: committed
//!   |<--- ok ----apply                  |
//!   |              |-- commit index -> apply (with the next append or heartbeat)
//! ```
//!
//! An entry of the leader's term is *committed*, with all before it, once it is durable on a
//! majority. It then survives every election: any two majorities overlap, and no replica votes for
//! a candidate whose log is less up to date than its own. That argument fails for entries of
//! earlier terms, so a new leader commits them indirectly, by appending a no-op.
//!
//! Entries carry the leader's time. This *log time*, not a replica's clock, decides versions and
//! expiry. A write whose reply is lost may still commit, so a retry carries the same request id and
//! gets the cached reply.
//!
//! # Reads
//!
//! Reads bypass the log, but a leader may have been deposed without knowing it. It answers alone
//! only under a *lease*, which runs from the creation of its newest committed entry and which any
//! successor waits out. Without one it first confirms its leadership with a heartbeat round. Leases
//! assume that clocks run at nearly the same rate; reads at level `safe` do not use them.
//!
//! # Snapshots and membership
//!
//! Applied entries are compacted away. A follower that still needs them gets a *snapshot* of the
//! partition, in chunks, and resumes from the log. A replica that has lost durable state could vote
//! twice or help elect a leader that lacks committed entries, so it rejoins under a new id. The
//! target of a move joins the same way: as a *learner* without a vote, promoted once it has caught
//! up. While several voters change, decisions need a majority of both sets (*joint consensus*).
//!
//! # Layout
//!
//! Each module imports only from rows below its own. The golden scripts in this crate's
//! `tests/raft/` show an election, a snapshot and a lease read message by message.
//!
//! | module | role |
//! |---|---|
//! | `replica` | lifecycle, and the order of work in a turn |
//! | `expiry`, `feed` | removal of expired values; reads of the change feed |
//! | `proposals` | writes awaiting a reply |
//! | `blocking` | the evaluation of commands that may block |
//! | `evaluator`, `apply` | turns requests into effects; writes committed effects to the store |
//! | `suspended`, `group_commit` | requests that outlast a turn; when writes are proposed |
//! | `waiters` | the queues of blocked commands |
//! | `legacy` | executes the command entries of older releases |
//! | `membership`, `split` | moves, replacements and splits |
//! | `read`, `snapshot`, `leadership`, `flow` | the protocols around the log |
//! | `repair`, `history` | recovery of corrupt values and entries; the effects of recent entries |
//! | `consensus` | raft-rs, guarded against panics |
//! | `commit_evidence` | what a new leader learns from replicas that wait for a snapshot |
//! | `message`, `dedup`, `admission` | wire format, reply cache, space checks |
//! | `log` | entries and persistent state |
//!
//! **Invariant:** no raft-rs type leaves this module, and no vote or acknowledgement leaves the
//! node before the state it vouches for is durable.

mod admission;
mod apply;
mod blocking;
mod commit_evidence;
mod consensus;
mod dedup;
mod error;
mod evaluator;
mod eviction;
mod expiry;
mod feed;
mod flow;
pub mod format;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod group_commit;
mod history;
mod id;
mod leadership;
mod legacy;
mod log;
mod membership;
mod message;
mod mutation;
mod options;
mod orphans;
mod proofs;
mod proposals;
mod random;
mod read;
mod repair;
mod replica;
mod snapshot;
#[cfg(any(test, feature = "testing"))]
mod solo;
mod space;
mod spanning;
mod split;
mod stalled_moves;
mod suspended;
#[cfg(test)]
mod tests;
mod waiters;

pub use self::group_commit::GroupCommit;
pub use message::{is_chunk, is_ordered};
pub use mutation::Mutation;
pub use options::{Limits, Options};
pub use replica::Replica;
#[cfg(feature = "testing")]
pub use solo::Solo;
pub use split::teardown;
