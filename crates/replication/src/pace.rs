//! Node-wide pacing: peer latency estimates for hedged reads, the retry budget, the background rate
//! limit and memory budgets.
//!
//! All groups of a node share this state through their [`Context`](crate::Context). Safety does not
//! depend on it; a wrong estimate only costs latency.

mod background;
mod hint_accounts;
mod kept_log;
mod latency;
mod overdraft;
mod permits;
mod retry_budget;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_commands::Runtime;
use kvorum_core::{Mono, NodeId, ScanLimit};

pub use background::{Background, BackgroundLimits, Grant};
pub use hint_accounts::{HintAccounts, HintShare, Lingering, PendingHints};
pub use kept_log::{KeptLog, KeptLogs};
pub use latency::Latency;
pub use overdraft::Overdraft;
pub use permits::{Permit, Permits};
pub use retry_budget::RetryBudget;

use crate::leaderless::quarantine;

/// The minimum delay before a hedged read. Below it, a second request costs more than it gains.
pub const MIN_HEDGE_DELAY: Duration = Duration::from_millis(2);

/// The latency estimates and budgets of a node.
#[derive(Debug, Default)]
pub struct Pace {
    /// How much may be asked beyond what operations need.
    pub retry_budget: RetryBudget,
    /// The background rate limiter.
    pub background: Background,
    /// Hint accounting across partitions.
    pub hints: HintAccounts,
    /// Snapshots that this node sends for moves.
    pub copies: Permits<2>,
    /// Snapshots for current replicas, which must not queue behind rate-limited moves.
    pub repair_copies: Permits<2>,
    /// Further ones, for partitions that can commit nothing without them.
    pub urgent_copies: Permits<2>,
    /// Sessions of anti-entropy that this node has begun.
    pub sessions: Permits<16>,
    /// How much lies in quarantine.
    pub quarantine: quarantine::Size,
    /// Log entries that the groups of this node keep in memory.
    pub kept_logs: KeptLogs,
    /// The history records that they keep on disk.
    pub histories: KeptLogs,
    /// The partitions whose repairs may exceed the limits of a full store.
    pub overdraft: Overdraft,
    /// The Lua state, and the time that interpreted commands have taken.
    pub runtime: Runtime,
    /// When this process opened its first Raft group.
    pub(crate) raft_start: Option<Mono>,
    /// By node id. Few, so a search is cheaper than a table.
    latencies: Vec<(NodeId, Latency)>,
    round_trips: BTreeMap<NodeId, Duration>,
}

impl Pace {
    /// Nothing is known yet of anybody.
    #[must_use]
    pub fn new(background: BackgroundLimits) -> Pace {
        Pace { background: Background::new(background), ..Pace::default() }
    }

    /// A node has answered a read that it was asked at `asked`.
    pub fn answered(&mut self, node: NodeId, asked: Mono, now: Mono) {
        self.latency(node).answered(now, now.since(asked));
    }

    /// A node has not answered a read that it was asked at `asked`.
    pub fn silent(&mut self, node: NodeId, asked: Mono, now: Mono) {
        self.latency(node).silent(now, now.since(asked));
    }

    /// Takes a sample of the round-trip time to a node. The estimate rises slowly, so that it
    /// follows the distance rather than the load.
    pub fn measured(&mut self, node: NodeId, sample: Duration) {
        let estimate = self.round_trips.entry(node).or_insert(sample);
        *estimate = sample.min(*estimate + *estimate / 4 + Duration::from_millis(1));
    }

    /// The network round-trip time to a node; zero until it is measured.
    #[must_use]
    pub fn round_trip(&self, node: NodeId) -> Duration {
        self.round_trips.get(&node).copied().unwrap_or_default()
    }

    /// The longest round trip to any of these nodes.
    #[must_use]
    pub fn farthest(&self, nodes: &[NodeId]) -> Duration {
        nodes.iter().map(|&node| self.round_trip(node)).max().unwrap_or_default()
    }

    /// How many times more bytes than to a nearby node must be in flight to this one, up to eight.
    pub(crate) fn window_scale(&self, node: NodeId) -> usize {
        let scale = usize::try_from(self.round_trip(node).as_millis() / 10).unwrap_or(usize::MAX);
        scale.clamp(1, 8)
    }

    /// The size of one step of a bulk transfer with a node. Only one step is in flight, so it grows
    /// with the round trip.
    #[must_use]
    pub fn step(&self, node: NodeId, nearby: ScanLimit) -> ScanLimit {
        let scale = self.window_scale(node);
        ScanLimit { items: nearby.items * scale, bytes: nearby.bytes * scale }
    }

    /// Forgets a node: whoever comes back under its id may be faster or slower.
    pub fn forget(&mut self, node: NodeId) {
        self.latencies.retain(|(known, _)| *known != node);
        self.round_trips.remove(&node);
        self.background.forget(node);
    }

    /// How long a read waits for a node before it asks one more: as long as all but one in a
    /// hundred of its answers take, and at least [`MIN_HEDGE_DELAY`].
    #[must_use]
    pub fn hedge_after(&self, node: NodeId) -> Duration {
        self.known(node).unwrap_or_default().tail().max(MIN_HEDGE_DELAY)
    }

    /// Orders two nodes for a read by latency times queue length. A node without samples comes
    /// first, so that it gets some.
    #[must_use]
    pub fn compare(&self, one: (NodeId, usize), other: (NodeId, usize), now: Mono) -> Ordering {
        self.cost(one, now).cmp(&self.cost(other, now))
    }

    /// `queue` is how many bytes are in flight to the node. A fixed part stands for the question
    /// itself, so that latency matters while nothing is queued.
    fn cost(&self, (node, queue): (NodeId, usize), now: Mono) -> u64 {
        const QUESTION: u64 = 4096;
        let mean = self.known(node).unwrap_or_default().mean(now);
        let mean = u64::try_from(mean.as_micros()).unwrap_or(u64::MAX);
        mean.saturating_mul(QUESTION.saturating_add(u64::try_from(queue).unwrap_or(u64::MAX)))
    }

    fn known(&self, node: NodeId) -> Option<Latency> {
        let at = self.latencies.binary_search_by_key(&node, |(known, _)| *known).ok()?;
        self.latencies.get(at).map(|(_, latency)| *latency)
    }

    fn latency(&mut self, node: NodeId) -> &mut Latency {
        let at = self.latencies.partition_point(|(known, _)| *known < node);
        if self.latencies.get(at).is_none_or(|(known, _)| *known != node) {
            self.latencies.insert(at, (node, Latency::default()));
        }
        // The entry has just been made if it was missing.
        #[allow(clippy::indexing_slicing)]
        &mut self.latencies[at].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// Which of nodes 2 and 3 comes first, with these queues.
    fn first(pace: &Pace, queues: [usize; 2], now: Mono) -> u32 {
        let [two, three] = queues;
        match pace.compare((node(2), two), (node(3), three), now) {
            Ordering::Less => 2,
            Ordering::Equal => 0,
            Ordering::Greater => 3,
        }
    }

    #[test]
    fn faster_node_is_preferred_until_overloaded() {
        let mut pace = Pace::default();
        let now = Mono(1_000_000);
        assert_eq!(first(&pace, [0, 0], now), 0, "nothing is known");
        pace.answered(node(2), Mono(999_000), now);
        assert_eq!(first(&pace, [0, 0], now), 3, "the unknown one is tried");
        pace.answered(node(3), Mono(998_000), now);
        assert_eq!(first(&pace, [0, 0], now), 2);
        assert_eq!(first(&pace, [3000, 0], now), 2);
        assert_eq!(first(&pace, [5000, 0], now), 3, "twice as fast, but more than twice as busy");
    }

    #[test]
    fn silent_node_is_avoided_then_retried() {
        let mut pace = Pace::default();
        let mut now = Mono(1_000_000);
        for peer in [2, 3] {
            pace.answered(node(peer), Mono(999_000), now);
        }
        for _ in 0..4 {
            pace.silent(node(2), Mono(995_000), now);
        }
        assert_eq!(first(&pace, [0, 0], now), 3);
        for _ in 0..3 {
            now = now + Duration::from_secs(1);
            pace.answered(node(3), Mono(now.0 - 1000), now);
            assert_eq!(first(&pace, [0, 0], now), 3);
        }
        now = now + Duration::from_secs(8);
        pace.answered(node(3), Mono(now.0 - 1000), now);
        assert_eq!(first(&pace, [0, 0], now), 2);
    }

    #[test]
    fn transfer_step_scales_with_rtt_ignoring_outliers() {
        let mut pace = Pace::default();
        let nearby = ScanLimit { items: 1, bytes: 10 };
        for millis in [1, 900] {
            pace.measured(node(2), Duration::from_millis(millis));
        }
        pace.measured(node(3), Duration::from_millis(150));
        assert_eq!([2, 3, 4].map(|peer| pace.step(node(peer), nearby).bytes), [10, 80, 10]);
    }

    #[test]
    fn whoever_comes_back_is_judged_anew() {
        let mut pace = Pace::default();
        for _ in 0..5000 {
            pace.answered(node(2), Mono(0), Mono(300));
        }
        assert_eq!(pace.hedge_after(node(2)), MIN_HEDGE_DELAY);
        pace.forget(node(2));
        assert_eq!(pace.hedge_after(node(2)), Latency::default().tail());
    }
}
