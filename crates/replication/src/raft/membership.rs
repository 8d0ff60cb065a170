//! Membership changes: replacing a replica that has lost state.
//!
//! A replica whose disk was corrupted, wiped or rolled back may have forgotten a vote or an
//! acknowledged entry, so it must never vote again. It discards its state and asks to join under a
//! new id. The leader swaps the old id for the new one as a learner, and promotes it once it has a
//! snapshot. Meanwhile the group has one voter fewer, as if the node were down.

use kvorum_core::{Lsn, NodeId};
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};

use crate::raft::consensus::Consensus;
use crate::raft::id::ReplicaId;
use crate::raft::log::State;
use crate::raft::message::{Join, RaftMessage};
use crate::raft::options::Options;
use crate::{Context, Message};

/// Ticks between join requests.
const JOIN_TICKS: u64 = 2;

/// This replica's identity, and whether it is a voter yet.
pub(crate) struct Membership {
    me: ReplicaId,
    is_member: bool,
}

impl Membership {
    pub(crate) fn new(node: NodeId, state: &State) -> Membership {
        let me = ReplicaId::new(node, state.generation);
        Membership { me, is_member: state.conf.voters.contains(&me.raft()) }
    }

    pub(crate) const fn id(&self) -> ReplicaId {
        self.me
    }

    pub(crate) const fn is_member(&self) -> bool {
        self.is_member
    }

    /// Periodically asks to join, until this replica is a voter.
    pub(crate) fn join(
        &self,
        consensus: &Consensus,
        written: Option<Lsn>,
        ticks: u64,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        if self.is_member || !ticks.is_multiple_of(JOIN_TICKS) {
            return;
        }
        let complete = !consensus.log().state().incomplete;
        let join = RaftMessage::Join(Join { generation: self.me.generation(), complete });
        let body = join.encode();
        for &node in options.members.iter().filter(|&&node| node != ctx.me) {
            // The new id must be durable before others learn it.
            ctx.out.send_after(written, node, Message::Raft(body.clone()));
        }
    }

    /// Tracks the configuration, and reports the rebuild done once this replica is a voter with all
    /// data.
    pub(crate) fn update(
        &mut self,
        consensus: &Consensus,
        written: Option<Lsn>,
        ctx: &mut Context<'_>,
    ) {
        let state = consensus.log().state();
        let votes = state.conf.voters.contains(&self.me.raft());
        // A joint configuration still needs a majority of the outgoing voters.
        let joint = !state.conf.voters_outgoing.is_empty();
        if votes && !joint && !self.is_member && !state.incomplete {
            self.is_member = true;
            ctx.out.rebuilt(written);
        } else if !votes {
            // Removed without having lost state: it may rejoin as it is.
            self.is_member = false;
        }
    }
}

/// Adds the sender as a learner or promotes it, if this replica leads and no other membership
/// change is in flight.
pub(crate) fn handle_join(consensus: &mut Consensus, node: NodeId, join: Join) {
    let id = ReplicaId::new(node, join.generation).raft();
    let conf = &consensus.log().state().conf;
    let settled = conf.voters_outgoing.is_empty();
    if !consensus.takes_proposals() || !settled || conf.voters.contains(&id) {
        return;
    }
    let mut changes = Vec::new();
    if conf.learners.contains(&id) {
        let (_, committed) = consensus.last_and_committed();
        let caught_up = consensus.progress(id).is_some_and(|p| p.matched >= committed);
        if !join.complete || !caught_up {
            return;
        }
        changes.push(single(ConfChangeType::AddNode, id));
    } else {
        let former = conf.voters.iter().chain(&conf.learners).copied();
        let same = |id: &u64| ReplicaId::from_raft(*id).is_some_and(|id| id.node() == node);
        let former: Vec<u64> = former.filter(same).collect();
        let answers = |id: &u64| consensus.progress(*id).is_some_and(|p| p.recent_active);
        if former.is_empty() || former.iter().any(answers) {
            // The node is not in the group, or its current replica was just active and the request
            // is stale.
            return;
        }
        let remove = |id: u64| single(ConfChangeType::RemoveNode, id);
        changes.extend(former.into_iter().map(remove));
        changes.push(single(ConfChangeType::AddLearnerNode, id));
    }
    let mut change = ConfChangeV2::default();
    change.set_changes(changes.into());
    // If this is dropped, the replica asks again.
    consensus.propose_members(change);
}

fn single(kind: ConfChangeType, id: u64) -> ConfChangeSingle {
    let mut change = ConfChangeSingle { node_id: id, ..ConfChangeSingle::default() };
    change.set_change_type(kind);
    change
}
