//! The leader's side of membership: one configuration entry at a time towards the assignment's target.
//!
//! 1. A replica that asks to join becomes a learner. Its node's previous voter, the *predecessor*,
//!    stays until the learner is promoted, because that disk may return and be needed for a quorum.
//! 2. Once all target replicas have caught up, one joint change makes them and the leader the voters.
//! 3. A leader outside the target transfers leadership, and its successor removes it.
//! 4. A last entry records that the move is done. A majority that has it knows that the joint
//!    configuration has ended, so the old replicas may be torn down.
//!
//! **Invariant:** each entry carries the assignment version, and a leader whose assignment is older than
//! the logged one changes nothing.

use std::collections::BTreeMap;

use kvorum_core::{NodeId, mutated};
use raft::ProgressState;
use raft::eraftpb::ConfChangeType::{self, AddLearnerNode, AddNode, RemoveNode};

use crate::raft::Mutation;
use crate::raft::consensus::Consensus;
use crate::raft::id::ReplicaId;
use crate::raft::leadership::transfer_leadership;
use crate::raft::log::Milestone;
use crate::raft::message::Join;
use crate::raft::options::Options;
use crate::{Context, Event};

/// A replica is caught up if it has what was committed this many ticks ago.
const LAG_TICKS: usize = 4;
/// Election timeouts between two leadership transfers. Writes pause during each.
const TRANSFER_TIMEOUTS: usize = 3;

/// Reconciles the Raft configuration with the assignment.
#[derive(Debug, Default)]
pub(crate) struct Mover {
    /// The last request of each host that has asked to join.
    joins: BTreeMap<NodeId, Join>,
    /// The commit index at the last ticks, oldest first.
    commits: [u64; LAG_TICKS],
    /// The target of the last transfer, and the ticks until the next.
    transfer: (Option<NodeId>, usize),
    /// It leads and has steps left to take.
    busy: bool,
}

impl Mover {
    /// Whether a node's replica last said that it has no data.
    pub(crate) fn is_empty(&self, node: NodeId) -> bool {
        self.joins.get(&node).is_some_and(|join| !join.complete)
    }

    pub(crate) fn reconfigure(&mut self) {
        self.joins.clear();
        self.busy = true;
    }

    /// Adds the sender as a learner if the assignment wants it. It asks until it is a voter.
    pub(crate) fn on_join(
        &mut self,
        consensus: &mut Consensus,
        options: &Options,
        node: NodeId,
        join: Join,
    ) {
        let assignment = &options.assignment;
        if !assignment.is_on(node)
            || assignment.since(node) != join.since
                && !mutated!(options, Mutation::AdmitFormerReplica)
        {
            return;
        }
        self.joins.insert(node, join);
        let wanted = assignment.target().contains(&node)
            || assignment.current.contains(&node) && !self.is_target_ready(consensus, options);
        let id = ReplicaId::new(node, join.generation).raft();
        let former = consensus.replicas_on(node);
        // If the node's current replica was just active, the request is stale.
        let stays = |&other: &u64| {
            other == id || consensus.progress(other).is_some_and(|p| p.recent_active)
        };
        let may_replace =
            former.is_empty() || !former.iter().any(stays) && has_active_quorum(consensus);
        if wanted && may_act(consensus, options) && may_replace {
            let kept = consensus.log().state().voter_on(node);
            let removed = former.into_iter().filter(|&id| Some(id) != kept);
            let mut changes: Vec<_> = removed.map(|id| (RemoveNode, id)).collect();
            changes.push((AddLearnerNode, id));
            // Stop streaming entries to the predecessor.
            consensus.report_unreachable(node);
            consensus.propose_members(&changes, Milestone::Step(assignment.version));
        }
    }

    pub(crate) const fn is_idle(&self) -> bool {
        !self.busy
    }

    /// Takes the next step, if it is safe.
    pub(crate) fn tick(
        &mut self,
        consensus: &mut Consensus,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        if consensus.leader().is_some() && !consensus.leads() {
            self.joins.clear();
        }
        self.commits.rotate_left(1);
        self.commits[LAG_TICKS - 1] = consensus.last_and_committed().1;
        self.transfer.1 = self.transfer.1.saturating_sub(1);
        let state = consensus.log().state();
        self.busy = consensus.leads()
            && !state.is_sealed()
            && (state.lineage.done != options.assignment.version
                || !state.conf.learners.is_empty());
        if !self.busy || !may_act(consensus, options) {
            return;
        }
        let version = options.assignment.version;
        let target = options.assignment.target();
        let ready = self.is_target_ready(consensus, options);
        let changes = self.changes(consensus, ready, options);
        if !changes.is_empty() {
            // A change that leaves no reachable quorum could be neither committed nor undone.
            let is_safe =
                has_active_quorum(consensus) && self.keeps_quorum(consensus, &changes, ctx);
            if is_safe || mutated!(options, Mutation::PromoteEarly) {
                consensus.propose_members(&changes, Milestone::Step(version));
            }
        } else if ready && target.contains(&ctx.me) {
            // The members match the target. This entry records that the move is complete.
            consensus.propose_members(&[], Milestone::Done(version));
        } else if ready && self.transfer.1 == 0 {
            // The leader itself must leave, so it hands over first. A node that has just failed to
            // take over is tried last.
            let mut successors: Vec<_> =
                target.iter().copied().filter(|node| ctx.peers.is_up(*node)).collect();
            successors.sort_by_key(|&node| {
                (self.transfer.0 == Some(node), ctx.peers.leader_preference(node))
            });
            if let Some(node) =
                successors.into_iter().find(|node| transfer_leadership(consensus, *node))
            {
                self.transfer = (Some(node), TRANSFER_TIMEOUTS * options.limits.election_ticks);
                ctx.out.count(Event::LeadershipTransferred);
            }
        }
    }

    /// The switch to a `ready` target. Until then, only rebuilt current replicas are promoted.
    fn changes(
        &self,
        consensus: &Consensus,
        ready: bool,
        options: &Options,
    ) -> Vec<(ConfChangeType, u64)> {
        let conf = &consensus.log().state().conf;
        let assignment = &options.assignment;
        let is_in =
            |nodes: &[NodeId], id| ReplicaId::node_of(id).is_some_and(|node| nodes.contains(&node));
        let voting = if ready { assignment.target() } else { &assignment.current };
        let mut changes = Vec::new();
        for &id in &conf.learners {
            let predecessor = predecessor(consensus, id);
            let has_returned =
                predecessor.is_some_and(|old| consensus.is_active(old)) && !consensus.is_active(id);
            if has_returned || !is_in(voting, id) && !is_in(assignment.target(), id) {
                changes.push((RemoveNode, id));
            } else if is_in(voting, id) && self.is_promotable(consensus, id, options) {
                changes.push((AddNode, id));
                changes.extend(predecessor.map(|old| (RemoveNode, old)));
            }
        }
        let leaving =
            conf.voters.iter().filter(|&&id| ready && !is_in(voting, id) && id != consensus.id());
        changes.extend(leaving.map(|&id| (RemoveNode, id)));
        changes
    }

    /// Whether a majority of the voters after these changes is up. If not, the group would stop in a joint configuration.
    fn keeps_quorum(
        &self,
        consensus: &Consensus,
        changes: &[(ConfChangeType, u64)],
        ctx: &Context<'_>,
    ) -> bool {
        let mut voters = consensus.log().state().conf.voters.clone();
        voters.extend(changes.iter().map(|(_, id)| *id));
        voters.retain(|&id| !changes.contains(&(RemoveNode, id)));
        let is_live = |id: u64| {
            ReplicaId::node_of(id).is_some_and(|node| ctx.peers.is_up(node))
                && consensus.is_active(id)
                && self.is_caught_up(consensus, id)
        };
        2 * voters.iter().filter(|&&id| id == consensus.id() || is_live(id)).count() > voters.len()
    }

    fn is_target_ready(&self, consensus: &Consensus, options: &Options) -> bool {
        let state = consensus.log().state();
        options.assignment.target().iter().all(|&node| match state.learner_on(node) {
            Some(id) => self.is_promotable(consensus, id, options),
            None => state.has_voter_on(node),
        })
    }

    fn is_promotable(&self, consensus: &Consensus, id: u64, options: &Options) -> bool {
        let complete = self.joins.iter().any(|(node, join)| {
            join.complete && ReplicaId::new(*node, join.generation).raft() == id
        });
        // Of two replicas on a node, only the one that runs may end up with the vote.
        let runs = predecessor(consensus, id)
            .is_none_or(|old| consensus.is_active(id) && !consensus.is_active(old));
        complete && runs && self.is_caught_up(consensus, id)
            || mutated!(options, Mutation::PromoteEarly)
    }

    fn is_caught_up(&self, consensus: &Consensus, id: u64) -> bool {
        let [committed, ..] = self.commits;
        consensus.progress(id).is_some_and(|p| {
            p.matched >= committed.max(1)
                && p.state != ProgressState::Snapshot
                && p.pending_request_snapshot == 0
        })
    }
}

fn may_act(consensus: &Consensus, options: &Options) -> bool {
    let state = consensus.log().state();
    consensus.may_change_members()
        && options.children.is_none()
        && !state.is_sealed()
        && (state.lineage.version <= options.assignment.version
            || mutated!(options, Mutation::FollowStaleLayout))
}

/// The voter that a learner is to replace.
fn predecessor(consensus: &Consensus, learner: u64) -> Option<u64> {
    consensus.log().state().voter_on(ReplicaId::node_of(learner)?)
}

/// Whether a majority of the voters responds. Without one, a voter's removal would stay in the log.
/// Its disk could return, commit that entry, and take the quorum away again.
fn has_active_quorum(consensus: &Consensus) -> bool {
    let voters = &consensus.log().state().conf.voters;
    2 * voters.iter().filter(|&&id| consensus.is_active(id)).count() > voters.len()
}
