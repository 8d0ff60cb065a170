//! Aggregates the replicas' anti-entropy reports for the status.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kvorum_core::{Chunk, ChunkCounts, Layout, Mode, NodeId, Now, PartitionId, counted};
use kvorum_replication::Report;
use kvorum_shard::Comparison;
use metrics::{Counter, counter};

use crate::repair::{Pair, PeerRepair, Repair, RepairEvent, RepairStep};

/// The gathered reports. Lives on the shard thread; readers get copies.
pub(super) struct Repairs {
    peers: BTreeMap<NodeId, Peer>,
    /// The newest first.
    events: VecDeque<RepairEvent>,
    /// A copy of `events` for readers, made once after every change.
    shared: Option<Arc<[RepairEvent]>>,
    /// Another node was connected at the last look.
    has_peers: bool,
    rounds: Counter,
    repaired: Counter,
}

struct Peer {
    stats: PeerRepair,
    pairs: BTreeMap<PartitionId, Pair>,
    in_flight: Option<InFlight>,
    /// Rounds that were answered on the present connection.
    rounds: u64,
}

/// Overlapping sessions with a peer (up to one per partition), reported as one.
#[derive(Default)]
struct InFlight {
    sessions: usize,
    failure: bool,
    /// The chunks that differ, in the order in which that was found, and how many of their keys
    /// were repaired.
    differing: Vec<Chunk>,
    repaired: ChunkCounts,
}

impl Repairs {
    pub(super) fn new() -> Repairs {
        Repairs {
            peers: BTreeMap::new(),
            events: VecDeque::new(),
            shared: None,
            has_peers: false,
            rounds: counter!("kv_anti_entropy_runs_total"),
            repaired: counter!("kv_anti_entropy_keys_repaired_total"),
        }
    }

    /// Takes what the replica of a partition reports.
    pub(super) fn take(&mut self, now: Now, partition: PartitionId, report: &Report) {
        match *report {
            Report::SessionBegun { with } => {
                let peer = self.peer(with);
                peer.stats.sessions += 1;
                peer.in_flight().sessions += 1;
            }
            Report::ChunkDiffers { with, chunk } => self.differs(now, with, chunk),
            Report::SessionFailed { with, reason } => {
                let peer = self.peer(with);
                peer.stats.failures += 1;
                peer.stats.last_failure = Some(reason);
                if !std::mem::replace(&mut peer.in_flight().failure, true) {
                    tracing::info!(
                        "[ANTI-ENTROPY] comparison with node {with} is incomplete: {reason}"
                    );
                    self.add(now, RepairStep::Failed, with, None);
                }
            }
            Report::SessionEnded { with, sent, received, chunks, bytes, .. } => {
                let peer = self.peer(with);
                peer.stats.sent += sent;
                peer.stats.received += received;
                peer.stats.bytes += bytes;
                // If it was clean, that is reported next.
                peer.pair(partition).compared = Some(now.mono);
                let in_flight = peer.in_flight();
                in_flight.sessions = in_flight.sessions.saturating_sub(1);
                for (chunk, keys) in chunks.iter() {
                    in_flight.repaired.add(chunk, keys);
                }
                self.repaired.increment(sent + received);
                self.end(now, with);
            }
            Report::Clean { with, .. } => {
                let pair = self.peer(with).pair(partition);
                (pair.compared, pair.clean) = (Some(now.mono), Some(now.mono));
            }
            _ => {}
        }
    }

    /// Records the first difference that the sessions with a peer find in a chunk.
    fn differs(&mut self, now: Now, with: NodeId, chunk: Chunk) {
        let differing = &mut self.peer(with).in_flight().differing;
        if !differing.contains(&chunk) {
            differing.push(chunk);
            self.add(now, RepairStep::Mismatch, with, Some((chunk, 0)));
            self.add(now, RepairStep::RepairBegan, with, Some((chunk, 0)));
        }
    }

    /// Records the end of the sessions with a peer if none is left.
    fn end(&mut self, now: Now, with: NodeId) {
        let over = self.peer(with).in_flight.take_if(|in_flight| in_flight.sessions == 0);
        let Some(InFlight { differing, repaired, .. }) = over else { return };
        let mut total = 0;
        for (chunk, keys) in repaired.iter().filter(|(chunk, _)| differing.contains(chunk)) {
            total += u64::from(keys);
            self.add(now, RepairStep::RepairEnded, with, Some((chunk, keys)));
        }
        if !differing.is_empty() {
            tracing::info!(
                "[ANTI-ENTROPY] replicas here and on node {with} differed: {} repaired",
                counted(total, "record")
            );
        }
    }

    /// Sees which rounds with other nodes were answered since the last look.
    pub(super) fn look(&mut self, now: Now, comparisons: &[Comparison]) {
        let had_peers = std::mem::replace(&mut self.has_peers, !comparisons.is_empty());
        if had_peers && !self.has_peers {
            tracing::info!("[ANTI-ENTROPY] no other node is connected: nothing is compared");
            self.add(now, RepairStep::NoPeers, None, None);
        }
        for Comparison { with, rounds, unequal, .. } in comparisons {
            let known = std::mem::replace(&mut self.peer(*with).rounds, *rounds);
            // They count from zero on every connection.
            let new = if *rounds < known { *rounds } else { rounds - known };
            if new > 0 {
                self.rounds.increment(new);
                tracing::debug!(
                    "[ANTI-ENTROPY] compared with node {with}: {unequal} partitions differ"
                );
                self.add(now, RepairStep::RoundBegan, *with, None);
                self.add(now, RepairStep::RoundEnded, *with, None);
            }
        }
    }

    /// All of it, of the partitions and nodes that `layout` has.
    pub(super) fn snapshot(&mut self, me: NodeId, layout: Option<&Layout>) -> Repair {
        let events = &self.events;
        let shared = self.shared.get_or_insert_with(|| events.iter().cloned().collect());
        let events = Arc::clone(shared);
        let peers = self.peers(me, layout);
        Repair { peers, events, ..Repair::default() }
    }

    fn peers(&self, me: NodeId, layout: Option<&Layout>) -> Vec<PeerRepair> {
        let mut peers: BTreeMap<NodeId, PeerRepair> = BTreeMap::new();
        for (partition, node) in layout.into_iter().flat_map(|layout| pairs(layout, me)) {
            let known = self.peers.get(&node);
            let stats = || known.map_or(PeerRepair::new(node), |peer| peer.stats.clone());
            let pair = known.and_then(|peer| peer.pairs.get(&partition).copied());
            let pair = pair.unwrap_or(Pair { partition, compared: None, clean: None });
            peers.entry(node).or_insert_with(stats).pairs.push(pair);
        }
        peers.into_values().collect()
    }

    fn peer(&mut self, node: NodeId) -> &mut Peer {
        let new = || Peer {
            stats: PeerRepair::new(node),
            pairs: BTreeMap::new(),
            in_flight: None,
            rounds: 0,
        };
        self.peers.entry(node).or_insert_with(new)
    }

    /// Adds an event, with how many keys of which chunk it was about.
    fn add(
        &mut self,
        now: Now,
        step: RepairStep,
        peer: impl Into<Option<NodeId>>,
        keys: Option<(Chunk, u32)>,
    ) {
        let at_ms = now.wall_ms;
        let peer = peer.into();
        let (chunk, keys) = keys.map_or((None, 0), |(chunk, keys)| (Some(chunk), keys.into()));
        self.events.truncate(Repair::MAX_EVENTS - 1);
        self.events.push_front(RepairEvent { at_ms, step, peer, chunk, keys });
        self.shared = None;
    }
}

impl Peer {
    fn pair(&mut self, partition: PartitionId) -> &mut Pair {
        let new = || Pair { partition, compared: None, clean: None };
        self.pairs.entry(partition).or_insert_with(new)
    }

    fn in_flight(&mut self) -> &mut InFlight {
        self.in_flight.get_or_insert_default()
    }
}

/// The partitions of eventual keyspaces that `me` holds, each with every other node that does.
fn pairs(layout: &Layout, me: NodeId) -> impl Iterator<Item = (PartitionId, NodeId)> {
    let eventual = move |partition: &PartitionId| {
        let here = layout.keyspaces().iter().filter(|one| one.placement == partition.placement);
        here.map(|keyspace| keyspace.mode).any(|mode| mode == Mode::Eventual)
    };
    layout.partitions_on(me).filter(eventual).flat_map(move |partition| {
        let others = layout.replicas(partition).iter().filter(move |node| **node != me);
        others.map(move |node| (partition, *node))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kvorum_core::layout::Placement;
    use kvorum_core::{Consistency, Hlc, Keyspace, KeyspaceId, Mono};

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn at(second: u64) -> Now {
        Now { mono: Mono(second * 1_000_000), wall_ms: second * 1000 }
    }

    fn partition(number: u16) -> PartitionId {
        PartitionId { placement: 0, number }
    }

    fn chunk(number: i32) -> Chunk {
        Chunk::new(number).unwrap()
    }

    /// So many keys of these chunks.
    fn repaired(keys: &[(i32, u32)]) -> ChunkCounts {
        let mut counts = ChunkCounts::default();
        for (number, keys) in keys {
            counts.add(chunk(*number), *keys);
        }
        counts
    }

    /// Two partitions of an eventual keyspace on nodes 1 to 3, the second not on node 3; and one of
    /// a strong keyspace.
    fn layout() -> Layout {
        let [one, two, three] = [1, 2, 3].map(node);
        let eventual = Placement::new(vec![vec![one, two, three], vec![two, one]]).unwrap();
        let strong = Placement::new(vec![vec![one, two, three]]).unwrap();
        let keyspace = |id, mode, placement| Keyspace {
            id,
            name: format!("{mode}"),
            mode,
            placement,
            database: None,
            read: Consistency::Quorum,
            write: Consistency::Quorum,
        };
        let keyspaces = vec![
            keyspace(KeyspaceId::DEFAULT, Mode::Eventual, 0),
            keyspace(KeyspaceId(2), Mode::Strong, 1),
        ];
        Layout::new(1, vec![one, two, three], keyspaces, vec![eventual, strong]).unwrap()
    }

    #[test]
    fn eventual_partitions_pair_with_peer_replicas() {
        let repair = Repairs::new().snapshot(node(1), Some(&layout()));
        let pairs = repair.peers.iter().map(|peer| (peer.node.get(), peer.pairs.len()));
        assert_eq!(pairs.collect::<Vec<_>>(), [(2, 2), (3, 1)]);
        assert!(repair.peers.iter().all(|peer| peer.clean().is_none() && peer.differing() == 0));
        assert!(Repairs::new().snapshot(node(1), None).peers.is_empty());
    }

    #[test]
    fn peer_clean_time_is_oldest_of_partitions() {
        let mut repairs = Repairs::new();
        let clean = Report::Clean { with: node(2), through: Hlc(5) };
        repairs.take(at(1), partition(0), &clean);
        repairs.take(at(2), partition(1), &clean);
        repairs.take(at(3), partition(1), &clean);
        let peer = &repairs.snapshot(node(1), Some(&layout())).peers[0];
        assert_eq!(peer.clean(), Some(at(1).mono));
        assert_eq!(peer.compared(), Some(at(3).mono));
    }

    #[test]
    fn repaired_partition_differs_until_clean_session() {
        let mut repairs = Repairs::new();
        let with = node(2);
        let chunks = repaired(&[(3, 5)]);
        let ended = |clean| {
            let sent = 3;
            let received = 2;
            let bytes = 700;
            Report::SessionEnded { with, clean, sent, received, chunks, bytes }
        };
        let differs = Report::ChunkDiffers { with, chunk: chunk(3) };
        let mut all = |second, reports: &[Report]| {
            for report in reports {
                repairs.take(at(second), partition(0), report);
            }
            repairs.snapshot(node(1), Some(&layout()))
        };
        let begun = [
            Report::SessionBegun { with },
            differs.clone(),
            differs,
            Report::SessionFailed { with, reason: "too much" },
            ended(false),
        ];
        let repair = all(1, &begun);
        assert_eq!(repair.peers[0].differing(), 1);
        assert_eq!(repair.peers[0].last_failure, Some("too much"));
        let steps: Vec<RepairStep> = repair.events.iter().map(|event| event.step).collect();
        let expected = [
            RepairStep::RepairEnded,
            RepairStep::Failed,
            RepairStep::RepairBegan,
            RepairStep::Mismatch,
        ];
        assert_eq!(steps, expected);
        assert_eq!((repair.events[0].keys, repair.events[0].at_ms), (5, 1000));
        let chunks: Vec<Option<Chunk>> = repair.events.iter().map(|event| event.chunk).collect();
        assert_eq!(chunks, [Some(chunk(3)), None, Some(chunk(3)), Some(chunk(3))]);
        let clean = Report::Clean { with, through: Hlc(5) };
        let repair = all(2, &[Report::SessionBegun { with }, ended(true), clean]);
        let peer = &repair.peers[0];
        assert_eq!(peer.differing(), 0);
        assert_eq!((peer.sessions, peer.failures), (2, 1));
        assert_eq!((peer.sent, peer.received, peer.bytes), (6, 4, 1400));
    }

    #[test]
    fn overlapping_sessions_merge_events_per_chunk() {
        let mut repairs = Repairs::new();
        let with = node(2);
        let differing = [chunk(9), chunk(4)];
        for number in [0, 1] {
            repairs.take(at(1), partition(number), &Report::SessionBegun { with });
            for chunk in differing {
                repairs.take(at(1), partition(number), &Report::ChunkDiffers { with, chunk });
            }
        }
        let chunks = repaired(&[(4, 1), (9, 2)]);
        let bytes = 9;
        let ended = Report::SessionEnded { with, clean: true, sent: 3, received: 0, chunks, bytes };
        for number in [0, 1] {
            repairs.take(at(2), partition(number), &ended);
        }
        let events = repairs.snapshot(node(1), None).events;
        let told = events.iter().filter_map(|event| Some((event.step, event.chunk?, event.keys)));
        let begun = |chunk| [(RepairStep::RepairBegan, chunk, 0), (RepairStep::Mismatch, chunk, 0)];
        let [first, second] = differing;
        let ended = [(RepairStep::RepairEnded, first, 4), (RepairStep::RepairEnded, second, 2)];
        let expected = [&ended[..], &begun(second), &begun(first)].concat();
        assert_eq!(told.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn answered_rounds_are_reported_across_reconnects() {
        let mut repairs = Repairs::new();
        let mut steps = |rounds| {
            let with = node(2);
            repairs.look(at(1), &[Comparison { with, rounds, unequal: 0, in_flight: false }]);
            repairs.snapshot(node(1), None).events.len()
        };
        assert_eq!([0, 1, 1, 3, 1].map(&mut steps), [0, 2, 2, 4, 6]);
        for _ in 0..2 {
            repairs.look(at(2), &[]);
            let events = repairs.snapshot(node(1), None).events;
            assert_eq!((events.len(), events[0].step), (7, RepairStep::NoPeers));
        }
    }

    #[test]
    fn the_last_events_are_kept_and_copied_once() {
        let mut repairs = Repairs::new();
        for second in 0..120 {
            let with = node(second as u32 + 2);
            let differs = Report::ChunkDiffers { with, chunk: chunk(0) };
            repairs.take(at(second), partition(0), &differs);
        }
        let events = repairs.snapshot(node(1), None).events;
        let times: Vec<u64> = events.iter().map(|event| event.at_ms / 1000).collect();
        // Each is told with the repair that it begins.
        assert_eq!(times, (190..240).rev().map(|half| half / 2).collect::<Vec<u64>>());
        assert!(Arc::ptr_eq(&events, &repairs.snapshot(node(1), None).events));
    }
}
