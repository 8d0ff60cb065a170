//! Builds this node's report by polling its replicas, which keeps it off the request path.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_control::{NodeInfo, NodeReport, ReplicaReport};
use kvorum_core::layout::MoveStage;
use kvorum_core::{Layout, Lsn, Mono, NodeId, PartitionId, Store};
use kvorum_replication::Peers;

use crate::groups::{Groups, is_splitting};

/// The poll interval after a change. It doubles while nothing changes.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// Its limit during a move or split.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// Its limit otherwise, and the interval of measurements. A multiple of the heartbeat interval, so
/// that an idle node wakes no more often.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_millis(800);

#[derive(Debug, Default)]
pub(super) struct Reporter {
    last: Arc<NodeReport>,
    /// The last report waits for this LSN.
    unsent: Option<Lsn>,
    /// Used and free bytes.
    capacity: (u64, u64),
    /// The members that this process has been connected to.
    met: BTreeSet<NodeId>,
    polled: Mono,
    measured: Mono,
    interval: Duration,
}

impl Reporter {
    pub(super) fn new(info: NodeInfo, encrypted: bool) -> Reporter {
        Reporter {
            last: Arc::new(NodeReport { info, encrypted, ..NodeReport::default() }),
            ..Reporter::default()
        }
    }

    pub(super) const fn set_capacity(&mut self, used_bytes: u64, free_bytes: u64) {
        self.capacity = (used_bytes, free_bytes);
    }

    pub(super) const fn hasten(&mut self) {
        self.interval = MIN_INTERVAL;
    }

    /// The metadata version of the last report.
    pub(super) fn version(&self) -> u64 {
        self.last.version
    }

    pub(super) const fn awaited(&self) -> Option<Lsn> {
        self.unsent
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.unsent.is_none().then(|| self.polled.next_multiple(self.interval.max(MIN_INTERVAL)))
    }

    /// The new report, once what it describes is durable.
    pub(super) fn take(&mut self, is_durable: impl Fn(Lsn) -> bool) -> Option<Arc<NodeReport>> {
        self.unsent.take_if(|lsn| is_durable(*lsn)).map(|_| Arc::clone(&self.last))
    }

    pub(super) fn poll(
        &mut self,
        me: NodeId,
        layout: &Layout,
        groups: &mut Groups,
        peers: &dyn Peers,
        store: &mut dyn Store,
        now: Mono,
    ) {
        self.polled = now;
        let members = || layout.nodes().iter().copied();
        self.met = members().filter(|node| peers.is_up(*node) || self.met.contains(node)).collect();
        let mut report = NodeReport {
            version: layout.version(),
            max_commit_bytes: store.max_commit_bytes() as u64,
            info: self.last.info.clone(),
            unreachable: members().filter(|node| !peers.is_up(*node)).collect(),
            never_met: members().filter(|node| !self.met.contains(node)).collect(),
            reserved: Vec::new(),
            replicas: self.replicas(me, groups),
            ..*self.last
        };
        let changed = report != *self.last;
        let busy = report.replicas.keys().any(|one| {
            is_splitting(layout, one.placement)
                || layout.assignment(*one).is_some_and(|one| one.stage != MoveStage::Stable)
        });
        self.interval = if changed {
            MIN_INTERVAL
        } else {
            (2 * self.interval).min(if busy { BUSY_INTERVAL } else { IDLE_INTERVAL })
        };
        let due = self.measured.next_multiple(IDLE_INTERVAL) <= now;
        if due {
            self.measure_load(&mut report, groups, now);
        }
        if due || changed {
            self.measure_size(&mut report, layout, groups, store);
        }
        if report != *self.last
            && let Ok(lsn) = store.commit(&[])
        {
            (self.last, self.unsent) = (Arc::new(report), Some(lsn));
        }
    }

    /// The current state of the replicas, with their last measurements.
    fn replicas(&self, me: NodeId, groups: &Groups) -> BTreeMap<PartitionId, ReplicaReport> {
        let reports = groups.iter().map(|entry| {
            let mut report = self.last.replicas.get(&entry.partition).copied().unwrap_or_default();
            report.progress.done = entry.group.progress().done;
            (report.rebuilding, report.leads) = (entry.is_rebuilding(), entry.leads(me));
            report.awaits_snapshot = entry.group.awaits_snapshot();
            (entry.partition, report)
        });
        reports.collect()
    }

    fn measure_load(&mut self, report: &mut NodeReport, groups: &mut Groups, now: Mono) {
        let span = now.since(std::mem::replace(&mut self.measured, now));
        let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1);
        for entry in groups.iter_mut() {
            let Some(replica) = report.replicas.get_mut(&entry.partition) else { continue };
            let operations = std::mem::take(&mut entry.operations);
            replica.load = replica.leads.map_or(0, |_| operations * 1000 / millis);
        }
    }

    fn measure_size(
        &self,
        report: &mut NodeReport,
        layout: &Layout,
        groups: &Groups,
        store: &dyn Store,
    ) {
        let (used, free) = self.capacity;
        // A move can finish between two measurements. The report that ends its reservation must
        // count its data, or the planner would fill the same space again.
        let grown =
            if (used, free) == (0, 0) { 0 } else { store.live_bytes().saturating_sub(used) };
        report.used_bytes = coarse(used + grown);
        report.free_bytes = coarse(free.saturating_sub(grown));
        for (&partition, replica) in &mut report.replicas {
            let (Some(entry), Some(slots)) = (groups.of(partition), layout.slots(partition)) else {
                continue;
            };
            replica.progress = entry.group.progress();
            replica.keys = layout
                .keyspaces_on(partition.placement)
                .map(|one| store.live(one.id, *slots.start(), *slots.end()))
                .sum();
        }
        let keys: u64 = report.replicas.values().map(|replica| replica.keys).sum();
        for replica in report.replicas.values_mut() {
            replica.bytes = report.used_bytes / keys.max(1) * replica.keys;
        }
    }
}

/// Keeps the seven leading bits, so that small changes cause no report.
const fn coarse(bytes: u64) -> u64 {
    let shift = (u64::BITS - 7).saturating_sub(bytes.leading_zeros());
    bytes >> shift << shift
}
