//! Starts, redirects and completes the moves towards the planned targets.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{Mode, NodeId, PartitionId};

use crate::draft::{Draft, same_set};
use crate::health::Health;
use crate::local_lease::LocalLeases;
use crate::view::ClusterView;
use crate::{eventual, regions};

/// A node sends, and receives, this many copies at once whatever their size.
const MIN_COPIES: usize = 2;
/// Small copies run together up to this count and [`MAX_COPY_BYTES`].
const MAX_COPIES: usize = 64;
const MAX_COPY_BYTES: u64 = 32 << 20;

/// Takes running moves to their next stage. Returns the placements in which one has ended.
pub(crate) fn advance(
    draft: &mut Draft,
    view: &ClusterView,
    failed: &BTreeSet<NodeId>,
    abandoned: &BTreeSet<NodeId>,
    leases: &LocalLeases,
) -> BTreeSet<u16> {
    let mut ended = BTreeSet::new();
    let regions = draft.metadata.regions();
    for (partition, old) in running(draft) {
        let health = Health::new(view, partition, &old);
        let is_target = |node| health.added(&old.next).any(|target| target == node);
        let given_up = |node| {
            // A source may hold the only copy of a write at level ONE.
            let hands_over = old.leaving.contains(&node);
            abandoned.contains(&node) && !regions::must_hand_over(&regions, &old, node)
                || failed.contains(&node) && !hands_over
                || is_target(node) && health.is_out_of_space(node)
        };
        let new = match draft.mode(partition.placement) {
            Mode::Strong => health.is_done().then(|| completed(&old)),
            Mode::Eventual => eventual::advance(
                partition,
                &old,
                view,
                &regions,
                &given_up,
                leases,
                draft.version(),
            ),
        };
        let Some(new) = new else { continue };
        if new.stage == MoveStage::Stable {
            ended.insert(partition.placement);
            if same_set(draft.target(partition, &new), &new.current) {
                draft.metadata.targets.remove(&partition);
            }
        }
        draft.assign(partition, new);
    }
    ended
}

/// Points strong moves at their planned target if that drops a node which they would wait for.
pub(crate) fn redirect(draft: &mut Draft, view: &ClusterView) {
    for (partition, old) in running(draft) {
        let health = Health::new(view, partition, &old);
        let target = draft.target(partition, &old);
        let hinders = |&node: &NodeId| {
            !view.reaches(node)
                || !old.current.contains(&node)
                    && (!draft.is_active(node) || health.is_out_of_space(node))
        };
        if old.next.iter().filter(|node| !target.contains(node)).any(hinders)
            && draft.mode(partition.placement) == Mode::Strong
            && draft.parent(partition.placement).is_none()
        {
            draft.assign(partition, towards(&old, target, draft.version()));
        }
    }
}

/// Starts as many queued moves as the throttle admits, the least replicated partitions first.
pub(crate) fn start(draft: &mut Draft, view: &ClusterView) {
    let mut throttle = Throttle::default();
    let mut queue = Vec::new();
    let regions = draft.metadata.regions();
    for (&partition, target) in &draft.metadata.targets {
        let Some(assignment) = draft.assignment(partition) else { continue };
        let health = Health::new(view, partition, assignment);
        let placement = partition.placement;
        let mode = draft.mode(partition.placement);
        let is_possible = |target| {
            health.obstacle(mode, target).is_none()
                && regions::awaited(&regions, view, mode, assignment, target).is_none()
        };
        if assignment.stage != MoveStage::Stable {
            // A blocked move copies nothing, and must not hold up the others.
            let next = assignment.target();
            if assignment.stage <= MoveStage::CatchUp && is_possible(next) {
                throttle.charge(&throttle.ends(health, next), health.bytes());
            }
            continue;
        }
        let repair = is_repair(view, assignment, target);
        // Nodes must see a split before they see its children move.
        let splitting = draft.parent(placement).is_some()
            || draft.metadata.layout.placement(placement).is_none();
        let yields = !repair && draft.metadata.splits.contains_key(&placement);
        if !splitting && !yields && is_possible(target) {
            let drain = assignment.current.iter().any(|&node| !draft.is_active(node));
            // By number before placement, so that all keyspaces make progress.
            let rank = (!repair, !drain, health.healthy(&assignment.current), partition.number);
            queue.push((rank, partition, assignment, target));
        }
    }
    queue.sort_by_key(|(rank, ..)| *rank);
    let mut started = Vec::new();
    for (_, partition, assignment, target) in queue {
        let health = Health::new(view, partition, assignment);
        let ends = throttle.ends(health, target);
        let bytes = health.bytes();
        if partition == PartitionId::METADATA || throttle.admits(&ends, bytes) {
            throttle.charge(&ends, bytes);
            started.push((partition, towards(assignment, target, draft.version())));
        }
    }
    for (partition, assignment) in started {
        draft.assign(partition, assignment);
    }
}

/// Whether a move raises the number of reachable replicas.
pub(crate) fn is_repair(view: &ClusterView, assignment: &Assignment, target: &[NodeId]) -> bool {
    let reachable = |set: &[NodeId]| set.iter().filter(|&&node| view.reaches(node)).count();
    reachable(target) > reachable(&assignment.current)
}

/// Starts a move, or redirects a strong one. Earlier targets may be voters, and keep their replica.
pub(crate) fn towards(old: &Assignment, target: &[NodeId], version: u64) -> Assignment {
    let mut new =
        Assignment { version, next: target.to_vec(), stage: MoveStage::Joint, ..old.clone() };
    new.next.sort_by_key(|node| old.hosts().position(|host| host == *node).unwrap_or(usize::MAX));
    new.leaving =
        old.hosts().skip(old.current.len()).filter(|node| !target.contains(node)).collect();
    new.joined.retain(|(node, _)| old.is_on(*node));
    new.joined.extend(target.iter().filter(|&&node| !old.is_on(node)).map(|&node| (node, version)));
    new
}

/// Ends a strong move. The fence tells replicas that these are not the initial voters, and that
/// no recovery is pending.
pub(crate) fn completed(old: &Assignment) -> Assignment {
    Assignment {
        version: old.version,
        fence: old.version,
        forced: old.forced,
        ..reduced_to(old, old.target().to_vec())
    }
}

/// Makes one node the only voter of a strong partition. This is a move, whose end stops the node
/// from forcing again.
pub(crate) fn forced(old: &Assignment, node: NodeId, version: u64) -> Assignment {
    let mut new = Assignment {
        version,
        next: vec![node],
        stage: MoveStage::Joint,
        fence: old.fence,
        forced: version,
        ..reduced_to(old, vec![node])
    };
    if !old.is_on(node) {
        new.joined = vec![(node, version)];
    }
    new
}

fn reduced_to(old: &Assignment, current: Vec<NodeId>) -> Assignment {
    let joined = old.joined.iter().copied().filter(|(node, _)| current.contains(node)).collect();
    Assignment { joined, ..Assignment::initial(current) }
}

fn running(draft: &Draft) -> Vec<(PartitionId, Assignment)> {
    let all = draft.layout.placements.keys().flat_map(|&placement| draft.assignments(placement));
    all.filter(|(_, one)| one.stage != MoveStage::Stable)
        .map(|(id, one)| (id, one.clone()))
        .collect()
}

/// One end of a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Source(NodeId),
    Target(NodeId),
}

/// The number and the bytes of the copies in flight.
#[derive(Default)]
struct Throttle(BTreeMap<End, (usize, u64)>);

impl Throttle {
    /// The ends of a move's copies. Without a leader, the least busy replica stands for the source.
    fn ends(&self, health: Health<'_>, target: &[NodeId]) -> Vec<End> {
        let added: Vec<NodeId> = health.added(target).collect();
        let sources = health.replicas().map(|(node, _)| node).filter(|node| !added.contains(node));
        let source =
            health.leader().or_else(|| sources.min_by_key(|&node| self.0.get(&End::Source(node))));
        added
            .iter()
            .flat_map(|&node| [Some(End::Target(node)), source.map(End::Source)])
            .flatten()
            .collect()
    }

    fn admits(&self, ends: &[End], bytes: u64) -> bool {
        ends.iter().filter_map(|end| self.0.get(end)).all(|&(count, total)| {
            count < MIN_COPIES
                || count < MAX_COPIES && total.saturating_add(bytes) <= MAX_COPY_BYTES
        })
    }

    fn charge(&mut self, ends: &[End], bytes: u64) {
        for end in ends {
            let (count, total) = self.0.entry(*end).or_default();
            *count += 1;
            *total = total.saturating_add(bytes);
        }
    }
}
