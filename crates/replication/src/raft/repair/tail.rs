//! Election restriction after recovery has dropped a last frame that was either torn or rotten.
//!
//! If it was rotten, it may have held a vote or acknowledged entries. The replica asks enough peers
//! to overlap any majority that it was part of, and supports only candidates whose log is as up to
//! date as theirs, in a later term. Peers answer even if they are in doubt themselves, so a power
//! cut of all nodes costs one round trip.
//!
//! A tear is far more likely, so peers that stay down block elections only until [`TIMEOUT`].

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_core::{Mono, NodeId, mutated};
use raft::eraftpb::{Message, MessageType};

use crate::Context;
use crate::raft::Mutation;
use crate::raft::consensus::Consensus;
use crate::raft::id::ReplicaId;
use crate::raft::log::{Position, State};
use crate::raft::message::{MAX_NUMBER, RepairMessage};
use crate::raft::options::Options;

const TIMEOUT: Duration = Duration::from_secs(10);

/// An upper bound on the term and log that this replica may have forgotten.
#[derive(Debug)]
pub(crate) struct TailGuard {
    until: Mono,
    /// The voters that have not answered.
    peers: BTreeSet<NodeId>,
    /// The number of answers still missing.
    needed: usize,
    term: u64,
    /// Term and index.
    last: (u64, u64),
}

impl TailGuard {
    /// `None` if the log's end is certain, or there is no peer to ask.
    pub(crate) fn new(
        state: &State,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Option<TailGuard> {
        let mut peers: BTreeSet<NodeId> = state.voters().filter_map(ReplicaId::node_of).collect();
        let mut voters = state.conf.voters.len();
        if voters == 0 {
            // It awaits a snapshot, so only the layout knows the voters.
            peers.extend(&options.assignment.current);
            voters = peers.len();
        }
        peers.remove(&ctx.me);
        // The doubt dates from the restart, also for a group that opens later.
        let until = *ctx.pace.raft_start.get_or_insert(ctx.now.mono) + TIMEOUT;
        let in_doubt = ctx.now.mono < until
            && !peers.is_empty()
            && ctx.store.has_ambiguous_tail()
            && !mutated!(options, Mutation::TrustTail);
        in_doubt.then(|| TailGuard {
            until,
            needed: peers.len() + 1 - (voters / 2).max(1),
            peers,
            term: 0,
            last: (0, 0),
        })
    }

    /// Asks the peers that have not answered. Returns false once the guard has expired.
    pub(crate) fn tick(&self, consensus: &mut Consensus, ctx: &mut Context<'_>) -> bool {
        for &node in &self.peers {
            ctx.out.send(node, RepairMessage::TailRequest.into());
        }
        let active = ctx.now.mono < self.until;
        consensus.hold_back(active && !self.supports(consensus.term() + 1, consensus.last()));
        active
    }

    /// Takes a peer's term and last entry.
    pub(crate) fn on_tail(
        &mut self,
        consensus: &mut Consensus,
        from: NodeId,
        term: u64,
        last: Position,
    ) {
        if term <= MAX_NUMBER && self.needed > 0 && self.peers.remove(&from) {
            self.needed -= 1;
            self.term = self.term.max(term);
            self.last = self.last.max((last.term, last.index));
            consensus.observe_term(term);
        }
    }

    /// Whether a message asks for a vote that must be withheld.
    pub(crate) fn blocks(&self, message: &Message) -> bool {
        let kind = message.get_msg_type();
        matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
            && !self
                .supports(message.term, Position { term: message.log_term, index: message.index })
    }

    fn supports(&self, term: u64, last: Position) -> bool {
        self.needed == 0 && term > self.term && (last.term, last.index) >= self.last
    }
}
