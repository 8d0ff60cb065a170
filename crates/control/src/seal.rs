//! Seals: the replicas of a keyspace stop serving before the metadata drops or replaces it.
//!
//! The protocol is described in `docs/design/0033-seals.md`.
//!
//! **Invariant:** a sealed replica serves again only under a later version without the seal, and the
//! command commits only on a version that still has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{Error, Keyspace, KeyspaceId, Layout, Mode, Mono, NodeId, Outcome, PartitionId};

use crate::command::Command;
use crate::draft::Draft;
use crate::health::{Health, majority};
use crate::metadata::Metadata;
use crate::plan::Plan;
use crate::unconfirmed::{self, Unconfirmed};
use crate::view::ClusterView;

/// The name of a seal in [`Metadata::settings`], before the keyspace id. Its value is the version
/// that set it.
const PREFIX: &str = "sealed.";
/// The age at which the reconciler lifts a seal, because its command has been interrupted.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);

/// What a command waits for before it takes a name or database number away from a keyspace: that
/// the nodes which have not confirmed an announcement are too few to serve any of its partitions.
/// A keyspace that is not sealed passes [a second one](Barrier::after_commit) for the change itself.
#[derive(Clone, Debug)]
pub struct Barrier {
    /// The metadata before the announcement. Nodes that miss it run this or an older version.
    base: Arc<Metadata>,
    /// The reports at that time.
    view: ClusterView,
    keyspaces: Vec<Keyspace>,
    /// Those of the keyspaces that the announcement seals.
    sealed: Vec<KeyspaceId>,
    confirmed: BTreeSet<NodeId>,
    accepts_data_loss: bool,
}

/// How many replicas have confirmed an announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// The others could still serve a partition.
    TooFew,
    /// The others can serve nothing once their leases have expired.
    Quorum,
    /// All of them.
    All,
}

impl Barrier {
    /// The barrier that a plan must pass; `None` if it needs none, or the command accepts that it
    /// cannot be passed. Warnings are added to the plan.
    ///
    /// # Errors
    /// Too few replicas are reachable.
    pub fn of(
        command: &Command,
        base: &Arc<Metadata>,
        view: &ClusterView,
        plan: &mut Plan,
    ) -> Outcome<Option<Barrier>> {
        let next = &plan.metadata.layout;
        let keyspaces: Vec<_> = affected(&base.layout, next).cloned().collect();
        if keyspaces.is_empty() {
            return Ok(None);
        }
        let seals = |one: &&Keyspace| is_discarded(one, next);
        let barrier = Barrier {
            base: Arc::clone(base),
            view: view.clone(),
            sealed: keyspaces.iter().filter(seals).map(|one| one.id).collect(),
            keyspaces,
            confirmed: BTreeSet::new(),
            accepts_data_loss: matches!(command, Command::AcceptDataLoss(_)),
        };
        let Some(gap) = barrier.gap(&|node| view.reaches(node)) else { return Ok(Some(barrier)) };
        let is_down = |node| view.reports.values().any(|one| one.unreachable.contains(node));
        if let Some(node) = gap.missing.iter().find(|node| !is_down(node))
            && !barrier.accepts_data_loss
        {
            return Err(Error::NotServing(format!("waiting for the report of node {node}").into()));
        }
        barrier.refuse_or_warn(&gap, plan).map(|()| None)
    }

    /// The version that the replicas confirm by adopting it.
    ///
    /// # Errors
    /// None for a valid layout.
    pub fn announcement(&self) -> Outcome<Metadata> {
        let mut draft = Draft::new(&self.base);
        for keyspace in &self.sealed {
            draft.metadata.settings.insert(setting(*keyspace), self.version().to_string());
        }
        draft.into_metadata()
    }

    /// Counts the nodes that have adopted the announcement. Their reports describe durable state, so
    /// they count even if they are lost afterwards.
    pub fn observe(&mut self, view: &ClusterView) -> Confirmation {
        let version = self.version();
        let adopted = view.reports.iter().filter(|(_, report)| report.version >= version);
        self.confirmed.extend(adopted.map(|(node, _)| *node));
        let is_confirmed = |node| self.confirmed.contains(&node);
        if self.partitions().all(|(.., assignment)| assignment.hosts().all(is_confirmed)) {
            Confirmation::All
        } else if self.gap(&is_confirmed).is_none() {
            Confirmation::Quorum
        } else {
            Confirmation::TooFew
        }
    }

    /// Checks that the command, planned again on `current`, may be committed.
    ///
    /// # Errors
    /// Too few replicas have confirmed, or the seals no longer cover the plan.
    pub fn admit(&self, current: &Metadata, plan: &mut Plan) -> Outcome<()> {
        let is_covered = |old: &Keyspace| {
            self.keyspaces.iter().any(|one| one.id == old.id)
                && (!self.sealed.contains(&old.id) || self.holds(current, old.id))
        };
        if !affected(&current.layout, &plan.metadata.layout).all(is_covered) {
            return Err(Error::NotServing("another change of the keyspace came first".into()));
        }
        match self.gap(&|node| self.confirmed.contains(&node)) {
            Some(gap) => self.refuse_or_warn(&gap, plan),
            None => Ok(()),
        }
    }

    /// The barrier that the change must pass once it is committed on `current`; `None` if the
    /// announcement has sealed every keyspace. Without a seal, a replica that is cut off between
    /// the two versions goes on serving.
    #[must_use]
    pub fn after_commit(&self, current: &Arc<Metadata>, view: &ClusterView) -> Option<Barrier> {
        let unsealed = self.keyspaces.iter().filter(|one| !self.sealed.contains(&one.id));
        let keyspaces: Vec<_> =
            unsealed.filter_map(|one| current.layout.keyspace(one.id)).cloned().collect();
        (!keyspaces.is_empty()).then(|| Barrier {
            base: Arc::clone(current),
            view: view.clone(),
            keyspaces,
            sealed: Vec::new(),
            confirmed: BTreeSet::new(),
            accepts_data_loss: self.accepts_data_loss,
        })
    }

    /// Adds the replicas that must pass this second barrier to the change itself. Later commands
    /// then know them even if the barrier fails, or its node dies.
    pub fn record_replicas(&self, plan: &mut Plan) {
        if self.accepts_data_loss {
            return;
        }
        let next = Arc::make_mut(&mut plan.metadata);
        for keyspace in &self.keyspaces {
            let own = self.partitions().filter(|(one, ..)| one.id == keyspace.id);
            let replicas: BTreeSet<_> = own.flat_map(|(.., one)| one.hosts()).collect();
            let kept = next.layout.keyspace(keyspace.id).and_then(|one| one.database);
            let change = Unconfirmed {
                version: self.version(),
                keyspace: keyspace.id,
                name: Some(keyspace.name.clone()),
                database: keyspace.database.filter(|number| kept != Some(*number)),
                replicas: replicas.into_iter().collect(),
                tolerated: self.tolerated(keyspace.id),
            };
            change.store(next);
        }
    }

    /// The version that forgets those replicas, once the barrier is passed; `None` if they are
    /// forgotten already.
    #[must_use]
    pub fn without_record(&self, current: &Metadata) -> Option<Metadata> {
        let mut draft = Draft::new(current);
        for keyspace in &self.keyspaces {
            unconfirmed::remove(&mut draft, self.version(), keyspace.id);
        }
        draft.finish(current).ok().flatten()
    }

    /// Checks that the committed `plan` may be reported as done.
    ///
    /// # Errors
    /// [`Error::Unconfirmed`] if too few replicas have adopted it.
    pub fn conclude(&self, plan: &mut Plan) -> Outcome<()> {
        match self.gap(&|node| self.confirmed.contains(&node)) {
            None => Ok(()),
            Some(gap) if self.accepts_data_loss => self.refuse_or_warn(&gap, plan),
            Some(gap) => {
                Err(Error::Unconfirmed(format!("{} until reconnected or stopped", gap.risk())))
            }
        }
    }

    /// The version that lifts its seals; `None` if none of them is left.
    #[must_use]
    pub fn lifted(&self, current: &Metadata) -> Option<Metadata> {
        let mut draft = Draft::new(current);
        for keyspace in self.sealed.iter().filter(|id| self.holds(current, **id)) {
            lift(&mut draft, *keyspace);
        }
        draft.finish(current).ok().flatten()
    }

    fn version(&self) -> u64 {
        self.base.version() + 1
    }

    fn holds(&self, current: &Metadata, keyspace: KeyspaceId) -> bool {
        current.settings.get(&setting(keyspace)) == Some(&self.version().to_string())
    }

    /// The partitions of the keyspaces, including the parents of splits.
    fn partitions(&self) -> impl Iterator<Item = (&Keyspace, PartitionId, &Assignment)> {
        let layout = &self.base.layout;
        self.keyspaces.iter().flat_map(move |keyspace| {
            let parent = layout.placement(keyspace.placement).and_then(|own| own.parent);
            layout
                .assignments()
                .filter(move |(one, _)| {
                    one.placement == keyspace.placement || Some(one.placement) == parent
                })
                .map(move |(partition, assignment)| (keyspace, partition, assignment))
        })
    }

    /// The first partition that its unconfirmed replicas could serve by themselves.
    fn gap(&self, is_confirmed: &dyn Fn(NodeId) -> bool) -> Option<Gap<'_>> {
        self.partitions().find_map(|(keyspace, partition, assignment)| {
            let missing: Vec<_> = assignment.hosts().filter(|node| !is_confirmed(*node)).collect();
            let serves = self.serves(keyspace, partition, assignment, &missing);
            serves.then_some(Gap { keyspace, partition, missing })
        })
    }

    /// How many nodes, whichever they are, can serve no partition of a keyspace. Counts up to two.
    fn tolerated(&self, id: KeyspaceId) -> usize {
        let mut tolerated = 2;
        for (keyspace, partition, assignment) in self.partitions().filter(|(one, ..)| one.id == id)
        {
            let serves = |missing: &[NodeId]| self.serves(keyspace, partition, assignment, missing);
            for first in assignment.hosts() {
                if serves(&[first]) {
                    return 0;
                }
                if assignment.hosts().any(|second| first < second && serves(&[first, second])) {
                    tolerated = 1;
                }
            }
        }
        tolerated
    }

    /// Whether these replicas could serve a partition by themselves.
    fn serves(
        &self,
        keyspace: &Keyspace,
        partition: PartitionId,
        assignment: &Assignment,
        missing: &[NodeId],
    ) -> bool {
        !missing.is_empty()
            && match keyspace.mode {
                Mode::Strong => self.serves_strong(partition, assignment, missing),
                Mode::Eventual => self.serves_eventual(keyspace, assignment, missing),
            }
    }

    fn serves_strong(
        &self,
        partition: PartitionId,
        assignment: &Assignment,
        missing: &[NodeId],
    ) -> bool {
        let health = Health::new(&self.view, partition, assignment);
        // A replica that is being rebuilt may have been taken out of the voters.
        let outvote = |set: &[NodeId]| {
            let votes = |node: &&NodeId| {
                missing.contains(node) || health.replica(**node).is_none_or(|one| !one.rebuilding)
            };
            has_majority(missing, &set.iter().filter(votes).copied().collect::<Vec<_>>())
        };
        // During a move only the log knows the voters, which may be an earlier target. One node is
        // a majority of none of them unless it is the only voter, and then no other node leads.
        let unknown_voters = assignment.stage != MoveStage::Stable
            && (missing.len() > 1 || health.leader().is_none_or(|node| missing.contains(&node)));
        unknown_voters || outvote(&assignment.current) || outvote(&assignment.next)
    }

    /// Every quorum of a move includes one of the current set, and older layouts are fenced.
    fn serves_eventual(
        &self,
        keyspace: &Keyspace,
        assignment: &Assignment,
        missing: &[NodeId],
    ) -> bool {
        let regions = self.base.layout.regions();
        let has_local_quorum = |node: &NodeId| {
            let local: Vec<_> = regions.within(regions.of(*node), &assignment.current).collect();
            // The only replica of a region promises no more than ONE does.
            (local.len() > 1 || reach(keyspace) == Reach::Region) && has_majority(missing, &local)
        };
        reach(keyspace) == Reach::Replica
            || has_majority(missing, &assignment.current)
            || missing.iter().any(has_local_quorum)
    }

    fn refuse_or_warn(&self, gap: &Gap<'_>, plan: &mut Plan) -> Outcome<()> {
        let risk = gap.risk();
        if self.accepts_data_loss {
            plan.notes.push(format!("{risk}; writes that are acknowledged there will be lost"));
            return Ok(());
        }
        let remedy = if is_discarded(gap.keyspace, &plan.metadata.layout) {
            "reconnect the replicas, or make sure that they are stopped and use --accept-data-loss \
             (in a restore, together with --replace)"
        } else {
            "reconnect or remove those nodes before you change its database number or raise its default levels"
        };
        Err(Error::invalid(format!("{risk}; {remedy}")))
    }
}

/// A partition that could still be served, and its replicas that have not confirmed.
struct Gap<'a> {
    keyspace: &'a Keyspace,
    partition: PartitionId,
    missing: Vec<NodeId>,
}

impl Gap<'_> {
    fn risk(&self) -> String {
        let nodes: Vec<_> = self.missing.iter().map(|node| format!("node {node}")).collect();
        format!(
            "{} did not respond, and may go on serving partition {} of keyspace {}",
            nodes.join(" and "),
            self.partition.number,
            self.keyspace.name
        )
    }
}

/// The sealed keyspaces, each with the version that sealed it.
pub fn seals(metadata: &Metadata) -> impl Iterator<Item = (KeyspaceId, u64)> {
    metadata.settings.iter().filter_map(|(name, version)| {
        Some((KeyspaceId(name.strip_prefix(PREFIX)?.parse().ok()?), version.parse().ok()?))
    })
}

/// Since when the metadata leader has seen each seal.
#[derive(Debug, Default)]
pub(crate) struct SealExpiry {
    since: BTreeMap<(KeyspaceId, u64), Mono>,
}

impl SealExpiry {
    /// Lifts the seals whose commands have neither committed nor given up in time.
    pub(crate) fn lift_abandoned(&mut self, draft: &mut Draft, now: Mono) {
        let since = |seal| (seal, *self.since.get(&seal).unwrap_or(&now));
        self.since = seals(&draft.metadata).map(since).collect();
        for (&(keyspace, _), &since) in &self.since {
            if now.since(since) >= ABANDONED_AFTER {
                lift(draft, keyspace);
            }
        }
    }
}

pub(crate) fn lift(draft: &mut Draft, keyspace: KeyspaceId) {
    draft.metadata.settings.remove(&setting(keyspace));
}

fn setting(keyspace: KeyspaceId) -> String {
    format!("{PREFIX}{}", keyspace.0)
}

/// The keyspaces that clients reach under `old` by a name or number that `new` takes from them,
/// and those whose default levels it raises.
fn affected<'a>(old: &'a Layout, new: &'a Layout) -> impl Iterator<Item = &'a Keyspace> {
    old.keyspaces().iter().filter(|one| {
        let loses_number = one.database.is_some()
            && new.keyspace(one.id).is_some_and(|next| next.database != one.database);
        // A later drop would count on the new levels, while a replica that is cut off uses the old.
        let is_raised = one.mode == Mode::Eventual
            && new.keyspace(one.id).is_some_and(|next| reach(next) > reach(one));
        loses_number || is_raised || is_discarded(one, new)
    })
}

/// Whose answers the weaker default level of a keyspace needs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Replica,
    Region,
    Majority,
}

fn reach(keyspace: &Keyspace) -> Reach {
    let defaults = [keyspace.read, keyspace.write];
    if defaults.iter().any(|level| level.is_one()) {
        Reach::Replica
    } else if defaults.iter().any(|level| level.is_local()) {
        Reach::Region
    } else {
        Reach::Majority
    }
}

/// Whether `new` drops or retires a keyspace. Nodes that are behind know a retired one by its former
/// name, while no client has ever reached one that is being staged.
fn is_discarded(keyspace: &Keyspace, new: &Layout) -> bool {
    match new.keyspace(keyspace.id) {
        None => !keyspace.is_staging() || keyspace.is_retired(),
        Some(next) => next.is_retired() && !keyspace.is_retired(),
    }
}

fn has_majority(nodes: &[NodeId], set: &[NodeId]) -> bool {
    set.iter().filter(|node| nodes.contains(node)).count() >= majority(set)
}
