//! The settings of a driver.

use kvorum_control::{NodeInfo, Policy};

/// The settings of one process.
#[derive(Clone, Debug)]
pub struct Config {
    /// Those of its shard.
    pub shard: kvorum_shard::Options,
    /// What it reports about itself.
    pub info: NodeInfo,
    /// Applies while it leads the metadata group.
    pub policy: Policy,
    /// The size of its log's segments.
    pub segment_bytes: u64,
    /// Whether its index is in memory, and so limits how much it can store.
    pub index_in_memory: bool,
    /// Whether every sync of the log is proved, also while all replicas keep up.
    pub always_proves: bool,
    /// A deliberate fault; nothing in a server.
    pub mutation: Option<Mutation>,
}

/// A rule to break. The code asks with [`mutated!`](kvorum_core::mutated).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Admit input although the open log frame is too short for it. The store then refuses commits in
    /// the middle of a turn, which is rare otherwise and must do no harm.
    IgnoreShortFrames,
    /// Call the log proved without a proof, so that an unproved majority acknowledges writes.
    AcknowledgeUnproved,
}
