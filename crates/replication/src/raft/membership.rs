//! Membership changes: moves between nodes, and the replacement of a replica that has lost state.
//!
//! A replica whose disk was corrupted, wiped or rolled back may have forgotten a vote or an
//! acknowledged entry, so it must never vote again. Like the target of a move, it asks to join under
//! a new id, and the leader's [`Mover`] admits it.

mod mover;

use kvorum_core::{Lsn, NodeId};

pub(crate) use self::mover::Mover;
use crate::raft::consensus::Consensus;
use crate::raft::id::ReplicaId;
use crate::raft::log::State;
use crate::raft::message::{Join, RaftMessage};
use crate::raft::options::Options;
use crate::{Context, Message};

/// Ticks between join requests.
const JOIN_TICKS: u64 = 2;
/// Election timeouts without a leader after which a voter doubts that it still is one.
const DOUBT_TIMEOUTS: usize = 3;

/// This replica's identity, and whether it is a voter yet.
pub(crate) struct Membership {
    me: ReplicaId,
    is_member: bool,
    leaderless_ticks: usize,
}

impl Membership {
    pub(crate) fn new(node: NodeId, state: &State) -> Membership {
        let me = ReplicaId::new(node, state.generation);
        Membership { me, is_member: state.conf.voters.contains(&me.raft()), leaderless_ticks: 0 }
    }

    pub(crate) const fn id(&self) -> ReplicaId {
        self.me
    }

    pub(crate) const fn is_member(&self) -> bool {
        self.is_member
    }

    /// Periodically asks to join, until this replica is a voter.
    pub(crate) fn join(
        &mut self,
        consensus: &Consensus,
        written: Option<Lsn>,
        ticks: u64,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        let state = consensus.log().state();
        let assignment = &options.assignment;
        self.leaderless_ticks = consensus.leader().map_or(self.leaderless_ticks + 1, |_| 0);
        // A removed replica may never hear of its removal: its move is reversed, or its node ran on
        // another disk meanwhile.
        let in_doubt = self.leaderless_ticks > DOUBT_TIMEOUTS * options.limits.election_ticks
            || state.lineage.done < assignment.version && !consensus.has_heard();
        if self.is_member && !in_doubt || state.is_sealed() || !ticks.is_multiple_of(JOIN_TICKS) {
            return;
        }
        let generation = self.me.generation();
        let since = assignment.since(ctx.me);
        let join = RaftMessage::Join(Join { generation, complete: !state.incomplete, since });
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
        // A sealed group has nothing left to rebuild.
        if !self.is_member && (votes && !joint && !state.incomplete || state.is_sealed()) {
            self.is_member = true;
            ctx.out.rebuilt(written);
        } else if !votes && !state.is_sealed() {
            // Removed without having lost state: it may rejoin as it is.
            self.is_member = false;
        }
    }
}
