//! Leadership faults: aiming at leaders, graceful shutdowns and nodes that are reluctant to lead.

use kvorum_core::PartitionId;
use kvorum_shard::In;

use crate::world::{Event, World};

impl World {
    /// The target of the next fault: half of the time, the leader of a partition in use.
    pub(super) fn victim(&mut self) -> usize {
        let members = self.member_indexes();
        let rng = &mut self.nemesis.rng;
        let any = rng.pick(&members).copied().unwrap_or_default();
        let partition = self.strong.busy_partition(rng).filter(|_| rng.permille(500));
        partition.and_then(|partition| self.leader(partition)).unwrap_or(any)
    }

    /// The host that a majority of a partition's replicas follows.
    pub(crate) fn leader(&self, partition: PartitionId) -> Option<usize> {
        let shards = self.hosts.iter().filter_map(|host| host.node.as_ref()?.shard());
        let known = shards.flat_map(|shard| shard.stats().groups.leaders);
        let votes: Vec<_> =
            known.filter(|(of, _)| *of == partition).filter_map(|(_, id)| id).collect();
        let half = self.layout.replicas(partition).len() / 2;
        self.hosts.iter().position(|host| votes.iter().filter(|id| **id == host.id).count() > half)
    }

    /// A node hands over what it leads, and ends soon: all of it is handed over by then, or some.
    pub(super) fn leave(&mut self, host: usize) {
        let Some(incarnation) = self.host(host).filter(|h| h.node.is_some()).map(|h| h.incarnation)
        else {
            return;
        };
        self.push(host, In::Leave);
        let wait = self.nemesis.rng.between(1_000, 1_000_000);
        self.after(wait, Event::Stop { host, incarnation });
    }

    /// The others lose the connection to a node at once, while it hears nothing and goes on as if
    /// nothing had happened: what it led is led by others before its leases are over. Sometimes its
    /// clock is set back besides.
    pub(crate) fn depose(&mut self, host: usize, sets_clocks: bool) {
        self.isolate(host);
        (0..self.hosts.len()).for_each(|other| self.half_close(other, host));
        if sets_clocks && self.nemesis.rng.permille(500) {
            self.watch_clocks();
            if let Some(host) = self.host(host) {
                host.offset_ms -= 2_000;
            }
        }
    }

    /// A node that was to leave ends, and comes back.
    pub(crate) fn stop(&mut self, host: usize, incarnation: u64) {
        if self.host(host).is_some_and(|host| host.incarnation == incarnation) {
            self.kill(host, false);
        }
    }

    /// A node finds its disk too slow for a leader, or well again.
    pub(super) fn judge_disk(&mut self, host: usize) {
        let slow = self.nemesis.rng.permille(600);
        self.push(host, In::SlowDisk(slow));
    }
}
