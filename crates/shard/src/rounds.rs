//! Anti-entropy rounds: two nodes compare the root digest of each partition they share.
//!
//! The node with the lower id periodically sends its roots, once its store is durable. The receiver
//! computes its own, waits until they are durable too, notifies its replicas and responds with one
//! equality bit per partition. A root takes eight bytes, so a round over 256 equal partitions costs
//! 2 KiB.
//!
//! **Invariant:** a result is discarded if the connection or layout changes or a replica loses
//! data.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::{Hlc, Mono, NodeId, PartitionId};
use kvorum_replication::Root;

use crate::Comparison;
use crate::wire::{Envelope, Run};

/// How many roots one envelope holds.
const ROOTS: usize = 4096;
/// A node that has just come back is compared with after this time, if that is sooner.
const AFTER_RETURN: Duration = Duration::from_secs(5);
/// How long to wait when the log takes nothing or the node has no room.
const LATER: Duration = Duration::from_millis(200);
/// Stands for a replica that has no root. No hash is this.
pub(crate) const NO_ROOT: u64 = 0;

/// The rounds of a node.
#[derive(Debug)]
pub(crate) struct Rounds {
    me: NodeId,
    /// Zero: none unless they are asked for.
    interval: Duration,
    seed: u64,
    peers: BTreeMap<NodeId, Peer>,
    /// Changes whenever a result in flight must be dropped.
    epoch: u64,
    begun: u64,
}

#[derive(Debug, Default)]
struct Peer {
    next: Option<Mono>,
    /// When the last round began.
    began: Mono,
    /// What was sent and is not answered, by number.
    asked: BTreeMap<u64, Vec<Option<(PartitionId, Root)>>>,
    rounds: u64,
    /// Partitions whose roots were unequal in the last round.
    unequal: usize,
}

/// A comparison result that waits for the log to be durable.
#[derive(Debug)]
pub(crate) struct PendingResult {
    epoch: u64,
    /// When the roots here were taken.
    pub(crate) taken: Mono,
    /// For each partition the write fence under which the roots were equal, if they were.
    pub(crate) equal: Vec<(PartitionId, Option<Hlc>)>,
}

impl Rounds {
    pub(crate) const fn new(me: NodeId, interval: Duration, seed: u64) -> Rounds {
        Rounds { me, interval, seed, peers: BTreeMap::new(), epoch: 0, begun: 0 }
    }

    /// A node is connected.
    pub(crate) fn up(&mut self, node: NodeId, now: Mono) {
        let next = self.after(now, node, self.interval.min(AFTER_RETURN));
        self.peers.insert(node, Peer { next, ..Peer::default() });
    }

    /// The connection to a node is lost.
    pub(crate) fn down(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// Discards the rounds in flight, and repeats them soon.
    pub(crate) fn forget(&mut self) {
        self.epoch += 1;
        for peer in self.peers.values_mut().filter(|peer| !peer.asked.is_empty()) {
            peer.asked.clear();
            peer.next = Some(peer.began + LATER);
        }
    }

    /// Rounds with these nodes begin at once.
    pub(crate) fn hasten(&mut self, nodes: &[NodeId], now: Mono) {
        for (node, peer) in &mut self.peers {
            if nodes.is_empty() || nodes.contains(node) {
                peer.next = Some(now);
            }
        }
    }

    /// When the next round begins.
    pub(crate) fn next(&self) -> Option<Mono> {
        self.peers.values().filter_map(|peer| peer.next).min()
    }

    pub(crate) fn comparisons(&self) -> Vec<Comparison> {
        let comparison = |(with, peer): (&NodeId, &Peer)| Comparison {
            with: *with,
            rounds: peer.rounds,
            unequal: peer.unequal,
            in_flight: !peer.asked.is_empty(),
        };
        self.peers.iter().map(comparison).collect()
    }

    /// The nodes with which a round is due.
    pub(crate) fn due(&self, now: Mono) -> Vec<NodeId> {
        let due = self.peers.iter().filter(|(_, peer)| peer.next.is_some_and(|at| at <= now));
        due.map(|(node, _)| *node).collect()
    }

    /// A round that is due cannot begin now.
    pub(crate) fn postpone(&mut self, node: NodeId, now: Mono) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.next = Some(now + LATER);
        }
    }

    /// Begins a round, and returns the envelopes that carry these roots.
    pub(crate) fn begin(
        &mut self,
        node: NodeId,
        roots: &[(PartitionId, Option<Root>)],
        layout: u64,
        now: Mono,
    ) -> Vec<Envelope> {
        let next = self.after(now, node, self.interval);
        let Some(peer) = self.peers.get_mut(&node) else { return Vec::new() };
        *peer = Peer { next, began: now, rounds: peer.rounds, ..Peer::default() };
        let mut envelopes = Vec::new();
        for roots in roots.chunks(ROOTS) {
            self.begun += 1;
            let asked = roots.iter().map(|(partition, root)| Some((*partition, (*root)?)));
            peer.asked.insert(self.begun, asked.collect());
            envelopes.push(Envelope::Roots { round: self.begun, layout, runs: runs(roots) });
        }
        envelopes
    }

    /// The result of comparing a peer's roots with those taken here at `taken`.
    pub(crate) const fn result(
        &self,
        taken: Mono,
        equal: Vec<(PartitionId, Option<Hlc>)>,
    ) -> PendingResult {
        PendingResult { epoch: self.epoch, taken, equal }
    }

    /// Takes the answer to roots that were sent. Nothing if that round was discarded.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        round: u64,
        equal: &[bool],
    ) -> Option<PendingResult> {
        let peer = self.peers.get_mut(&from)?;
        let asked = peer.asked.remove(&round)?;
        peer.rounds += u64::from(peer.asked.is_empty());
        peer.unequal += equal.iter().filter(|equal| !**equal).count();
        let equal = asked.into_iter().zip(equal).filter_map(|(asked, equal)| {
            let (partition, root) = asked?;
            Some((partition, equal.then_some(root.fence)))
        });
        Some(PendingResult { epoch: self.epoch, taken: peer.began, equal: equal.collect() })
    }

    /// Whether nothing has invalidated a result since its roots were taken.
    pub(crate) const fn is_current(&self, result: &PendingResult) -> bool {
        result.epoch == self.epoch
    }

    /// A time about `span` from now; none if there are no rounds, or the other node begins them. Not
    /// all should meet at the same time for ever, so it is up to an eighth more or less.
    fn after(&self, now: Mono, node: NodeId, span: Duration) -> Option<Mono> {
        let rng = (self.seed ^ now.0).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56;
        let eighth = span / 8;
        let jitter = eighth * u32::try_from(rng).unwrap_or(0) / 128;
        (!span.is_zero() && self.me < node).then(|| now + (span - eighth + jitter))
    }
}

/// The hash that stands for a root on the wire.
pub(crate) fn hash_of(root: Option<Root>) -> u64 {
    root.map_or(NO_ROOT, |root| root.hash.max(1))
}

/// Consecutive partitions next to each other.
fn runs(roots: &[(PartitionId, Option<Root>)]) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for &(partition, root) in roots {
        let hash = hash_of(root);
        let follows = |run: &&mut Run| {
            let next = usize::from(run.first.number) + run.hashes.len();
            run.first.placement == partition.placement && next == usize::from(partition.number)
        };
        match runs.last_mut().filter(follows) {
            Some(run) => run.hashes.push(hash),
            None => runs.push(Run { first: partition, hashes: vec![hash] }),
        }
    }
    runs
}
