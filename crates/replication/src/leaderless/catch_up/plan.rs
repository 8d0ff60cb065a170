//! The sources that a replica must read in each stage of a move.

use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{NodeId, mutated};

use crate::leaderless::{Mutation, Options};

/// The sources of a catch-up.
#[derive(Debug)]
pub(super) struct Plan {
    /// All are read if they are available: a write at ONE may be on any of them.
    pub(super) sources: Vec<NodeId>,
    /// Sets of nodes, and how many complete replicas of each must be read.
    pub(super) covers: Vec<(Vec<NodeId>, usize)>,
    /// Replica sets whose members in this region must be covered too.
    pub(super) local_covers: Vec<Vec<NodeId>>,
    /// This replica has all that it acknowledged.
    pub(super) complete: bool,
    /// Sources that are down are waited for, until the assignment drops them.
    pub(super) exhaustive: bool,
}

impl Plan {
    /// `None` if the stage asks nothing of this replica.
    pub(super) fn new(options: &Options, me: NodeId, incomplete: bool) -> Option<Plan> {
        let Assignment { current, next, leaving, stage, forced, version, .. } = &options.assignment;
        let others = |set: &[NodeId]| -> Vec<NodeId> {
            set.iter().copied().filter(|node| *node != me).collect()
        };
        // So many members intersect every majority.
        let cover = |set: &[NodeId]| {
            let own = usize::from(!incomplete && set.contains(&me));
            (others(set), set.len().div_ceil(2).saturating_sub(own))
        };
        let (mut sources, covers, exhaustive) = match (stage, incomplete) {
            _ if leaving.contains(&me) => return None,
            _ if options.is_merging() => {
                let covers = (incomplete && forced != version).then(|| (others(current), 1));
                ([others(current), leaving.clone()].concat(), Vec::from_iter(covers), true)
            }
            (MoveStage::Joint, _) if !current.contains(&me) => return None,
            // Elsewhere the move may have ended in either set. Each has every earlier write.
            (MoveStage::Swap | MoveStage::Fenced, true) => {
                let covers =
                    [cover(current), cover(next)].into_iter().filter(|(set, _)| !set.is_empty());
                (others(&options.members), covers.collect(), false)
            }
            (_, true) => (others(current), vec![cover(current)], false),
            (MoveStage::CatchUp, false) if next.contains(&me) => {
                (others(current), vec![cover(current)], false)
            }
            (MoveStage::Cleanup, false) if !mutated!(options, Mutation::SkipHandOver) => {
                (leaving.clone(), Vec::new(), true)
            }
            (_, false) => return None,
        };
        let local_covers = match stage {
            _ if exhaustive => Vec::new(),
            MoveStage::Swap | MoveStage::Fenced => vec![current.clone(), next.clone()],
            _ => vec![current.clone()],
        };
        // The first source sends the bulk. Reads avoid the members that leave.
        sources.sort_by_key(|node| (!options.is_near(*node), next.contains(node)));
        Some(Plan { sources, covers, local_covers, complete: !incomplete, exhaustive })
    }
}
