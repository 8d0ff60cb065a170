//! Timeouts and size limits of leaderless replicas.

use std::time::Duration;

/// Timeouts and size limits, common to all leaderless partitions of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Whether hints are kept for members that miss a write. Without them anti-entropy alone
    /// brings them up to date.
    pub hints: bool,
    /// Keys remembered for one member, over all partitions of the node; of more only the slots are.
    pub hint_keys: usize,
    /// Bytes that these keys may take, likewise.
    pub hint_bytes: usize,
    /// How long a member may be away before its hints are given up for dirty slots.
    pub hint_window: Duration,
    /// Hinted records in flight to one member, over all partitions. High enough that the background
    /// rate limit bounds replay, not the round-trip time.
    pub hints_in_flight: usize,
    /// Records younger than this are writes in flight: comparing replicas do not repair them.
    pub settle: Duration,
    /// How many records a replica looks at in one step of a session, at most: so many that it takes
    /// about a millisecond.
    pub session_records: usize,
    /// How long a session waits for an answer before it is given up.
    pub session_timeout: Duration,
    /// How far the GC horizon stays behind the present. More than the longest deadline of a request
    /// and the largest error of a clock.
    pub gc_lag: Duration,
    /// How often a partition that has something to remove tries to raise its GC horizon.
    pub gc_interval: Duration,
    /// Bytes of refused mutations that a node keeps for its operator.
    pub quarantine_bytes: usize,
}

impl Limits {
    /// The limits of a server.
    pub const SERVER: Limits = Limits {
        hints: true,
        hint_keys: 1_000_000,
        hint_bytes: 64 << 20,
        hint_window: Duration::from_secs(3 * 3600),
        hints_in_flight: 8192,
        settle: Duration::from_secs(5),
        session_records: 4096,
        session_timeout: Duration::from_secs(10),
        gc_lag: Duration::from_secs(3600),
        gc_interval: Duration::from_secs(600),
        quarantine_bytes: 16 << 20,
    };
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::SERVER
    }
}
