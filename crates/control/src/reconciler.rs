//! The control loop of the metadata leader.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::time::Duration;

use kvorum_core::layout::MoveStage;
use kvorum_core::{Mono, NodeId, PartitionId};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::draft::Draft;
use crate::health::{FULL_PERCENT, Health};
use crate::leaders::{self, LoadBalancer};
use crate::lifecycle::{self, Downtime};
use crate::local_lease::LocalLeases;
use crate::metadata::{Metadata, NodeInfo};
use crate::moves;
use crate::placement::{self, Spread};
use crate::policy::Policy;
use crate::seal::SealExpiry;
use crate::split::{self, Retirement};
use crate::unconfirmed::Confirmations;
use crate::view::ClusterView;

/// How often reports are examined while nothing is in progress.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// How often the plan is renewed while no move runs, because free space changes.
const REPLAN_INTERVAL: Duration = Duration::from_secs(10);

/// The timers of one term of leadership.
#[derive(Debug)]
pub struct Reconciler {
    seed: u64,
    downtime: Downtime,
    leases: LocalLeases,
    retirement: Retirement,
    seals: SealExpiry,
    confirmations: Confirmations,
    load: LoadBalancer,
    /// The [`fingerprint`] of the last result, whose targets are up to date.
    planned: Option<u64>,
    planned_at: Mono,
    /// The version and the number of reports that last left nothing to do, and when.
    idle: Option<((u64, usize), Mono)>,
}

impl Reconciler {
    /// Starts a term. `seed` is random.
    #[must_use]
    pub fn new(seed: u64, now: Mono) -> Reconciler {
        Reconciler {
            seed,
            downtime: Downtime::default(),
            leases: LocalLeases::default(),
            retirement: Retirement::default(),
            seals: SealExpiry::default(),
            confirmations: Confirmations::default(),
            load: LoadBalancer::default(),
            planned: None,
            planned_at: now,
            idle: None,
        }
    }

    /// The next version, if anything is to be done. Called when a report or the metadata changes, and
    /// about every second. The result may fail to commit.
    pub fn step(
        &mut self,
        metadata: &Metadata,
        view: &ClusterView,
        policy: &Policy,
        now: Mono,
    ) -> Option<Metadata> {
        self.leases.observe(view, now);
        let input = (metadata.version(), view.reports.len());
        if self.idle.is_some_and(|(seen, at)| seen == input && now.since(at) < IDLE_INTERVAL) {
            return None;
        }
        let mut draft = Draft::new(metadata);
        // This is the first step in a new cluster.
        if metadata.cluster_id == 0 {
            lifecycle::raise_replication(&mut draft, policy);
            draft.metadata.cluster_id = xxh3_128(&self.seed.to_le_bytes()).max(1);
        }
        // First settle the membership, since the placement depends on it.
        lifecycle::adopt_reports(&mut draft, view);
        self.seals.lift_abandoned(&mut draft, now);
        self.confirmations.remove_confirmed(&mut draft, view, now);
        self.downtime.observe(metadata, view, now);
        self.downtime.evict(&mut draft, view, policy);
        let failed = self.downtime.failed(policy);
        let outdated = self.planned != Some(fingerprint(&draft, view, &failed));

        // Then advance the running moves and splits, as far as the reports allow.
        let abandoned = self.downtime.abandoned(&draft.metadata, policy);
        let mut ended = moves::advance(&mut draft, view, &failed, &abandoned, &self.leases);
        ended.extend(self.retirement.retire_parents(&mut draft, view, now));
        // Plan only when the inputs have changed, the last move has ended, or the plan is old.
        let running = draft.all_assignments().any(|one| one.stage != MoveStage::Stable);
        let due = !running && now.since(self.planned_at) >= REPLAN_INTERVAL;
        let complete = !ended.is_empty() && draft.metadata.targets.is_empty();
        if outdated || due || complete {
            placement::plan(&mut draft, view, &failed, Spread::Rough);
            self.planned_at = now;
        }
        if split::start_pending(&mut draft, view) {
            placement::plan(&mut draft, view, &failed, Spread::Rough);
        }
        moves::redirect(&mut draft, view);
        moves::start(&mut draft, view);
        lifecycle::finish_removals(&mut draft);
        // Leaders are spread once the replicas of a placement have stopped moving.
        for placement in ended {
            if draft.is_at_rest(placement) {
                leaders::spread(&mut draft, placement);
            }
        }
        self.load.step(&mut draft, view, now);

        self.planned = Some(fingerprint(&draft, view, &failed));
        let at_rest = draft.layout.placements.keys().all(|&placement| draft.is_at_rest(placement));
        let next = draft.finish(metadata);
        debug_assert!(next.is_ok(), "the reconciler keeps the layout valid: {next:?}");
        let next = next.ok().flatten();
        self.idle = (at_rest && next.is_none()).then_some((input, now));
        next
    }

    /// Restarts a metadata group whose only voter has lost its disk, from the newest copy. Called on that
    /// voter; nothing until all members report this version.
    #[must_use]
    pub fn restore_sole_voter(metadata: &Metadata, view: &ClusterView) -> Option<Metadata> {
        let group = metadata.layout.assignment(PartitionId::METADATA)?;
        let &[voter] = group.current.as_slice() else { return None };
        let health = Health::new(view, PartitionId::METADATA, group);
        let is_current =
            |node| view.reports.get(&node).is_some_and(|one| one.version == metadata.version());
        // A healthy move target may have become a voter, and hold a newer version.
        if group.forced == metadata.version()
            || group.hosts().any(|node| node != voter && health.is_healthy(node))
            || !metadata.members().all(|(node, _)| is_current(node))
        {
            return None;
        }
        let mut draft = Draft::new(metadata);
        draft.assign(PartitionId::METADATA, moves::forced(group, voter, draft.version()));
        draft.finish(metadata).ok().flatten()
    }
}

/// A hash of the targets and of what they depend on, except sizes.
fn fingerprint(draft: &Draft, view: &ClusterView, failed: &BTreeSet<NodeId>) -> u64 {
    let mut hasher = Xxh3::new();
    for (node, record) in draft.metadata.members() {
        let full = view.reports.get(&node).map(|report| report.room(FULL_PERCENT).is_none());
        let NodeInfo { region, zone, weight, .. } = &record.info;
        (node, record.state, region, zone, weight, full).hash(&mut hasher);
    }
    for (id, placement) in &draft.layout.placements {
        (id, placement.replication, &placement.regions).hash(&mut hasher);
    }
    (failed, &draft.metadata.targets).hash(&mut hasher);
    hasher.digest()
}
