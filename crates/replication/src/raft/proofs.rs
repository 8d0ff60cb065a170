//! The commit rule for acknowledgements that are synced, but not [proved](crate::Durability).
//!
//! An entry is committed once all voters have synced it, or a majority has synced and proved it. A
//! replica without the proof could lose the entry unnoticed, and then form a majority with one that
//! never had it. If all have the entry, there is no such replica.

use std::collections::BTreeSet;

use kvorum_core::{Lsn, Mono, NodeId};
use raft::{ProgressState, Raft, StateRole};

use crate::raft::id::ReplicaId;
use crate::raft::log::Log;
use crate::{Context, Peers};

/// The unproved acknowledgements that a leader has of uncommitted entries, its own among them.
#[derive(Debug, Default)]
pub(crate) struct Proofs {
    term: u64,
    unproved: Vec<Acknowledgement>,
    /// The entries up to this index are synced on a majority, and wait for the other voters.
    waiting: u64,
    /// When that wait ends. `None` once it has.
    ask_at: Option<Mono>,
}

#[derive(Debug)]
struct Acknowledgement {
    replica: u64,
    node: NodeId,
    /// The replica's match index before it.
    before: u64,
    /// At least the index that it acknowledges.
    index: u64,
    /// The position in the node's log that must be proved.
    lsn: Lsn,
}

impl Proofs {
    /// Must be called before the library learns that a replica has synced entries up to `index`.
    pub(crate) fn note(
        &mut self,
        raft: &mut Raft<Log>,
        replica: u64,
        index: u64,
        peers: &dyn Peers,
    ) {
        let Some(node) = ReplicaId::node_of(replica) else { return };
        let Some(lsn) = peers.unproved(node) else { return };
        let Some(before) = raft.prs().get(replica).map(|progress| progress.matched) else { return };
        if raft.state != StateRole::Leader || index <= before.max(raft.raft_log.committed) {
            return;
        }
        if self.term != raft.term {
            *self = Proofs { term: raft.term, ..Proofs::default() };
        }
        self.unproved.push(Acknowledgement { replica, node, before, index, lsn });
        // With no voter assigned to a commit group, the library commits only what all voters have.
        raft.mut_prs().enable_group_commit(true);
    }

    /// Commits what a majority has proved, and forgets the acknowledgements that no longer matter.
    pub(crate) fn commit(&mut self, raft: &mut Raft<Log>, peers: &dyn Peers) {
        if !raft.group_commit() {
            return;
        }
        if raft.state == StateRole::Leader && raft.term == self.term {
            self.unproved.retain(|one| !peers.has_proved(one.node, one.lsn));
            let index = majority_index(raft, |replica| self.proved_index(raft, replica));
            if raft.raft_log.maybe_commit(index, self.term) {
                let id = raft.id;
                if let Some(own) = raft.mut_prs().get_mut(id) {
                    own.update_committed(index);
                }
                if raft.should_bcast_commit() {
                    raft.bcast_append();
                }
            }
            self.unproved.retain(|one| one.index > raft.raft_log.committed);
        } else {
            self.unproved.clear();
        }
        if self.unproved.is_empty() {
            self.ask_at = None;
            raft.mut_prs().enable_group_commit(false);
        }
    }

    /// Takes back what a disconnected node has not proved. It may return without those entries, and
    /// is sent them again, so that it acknowledges them anew.
    pub(crate) fn forget(&mut self, raft: &mut Raft<Log>, node: NodeId) {
        let committed = raft.raft_log.committed;
        let is_current = raft.term == self.term;
        for lost in self.unproved.extract_if(.., |one| one.node == node) {
            if let Some(progress) = raft.mut_prs().get_mut(lost.replica).filter(|_| is_current) {
                progress.matched = progress.matched.min(lost.before.max(committed));
            }
        }
    }

    /// Asks for proofs if a majority has synced an entry, and another voter is late with it.
    pub(crate) fn ask_if_late(&mut self, raft: &Raft<Log>, ctx: &mut Context<'_>) {
        let committed = raft.raft_log.committed;
        if self.unproved.is_empty() {
            return;
        }
        if self.waiting <= committed {
            self.waiting = majority_index(raft, |replica| matched(raft, replica));
            self.ask_at = (self.waiting > committed).then(|| ctx.now.mono + ctx.sync_patience());
        }
        let keeps_up = |replica: u64| {
            raft.prs().get(replica).is_some_and(|one| one.state == ProgressState::Replicate)
                && ReplicaId::node_of(replica).is_some_and(|node| ctx.peers.is_up(node))
        };
        self.ask_at
            .take_if(|at| *at <= ctx.now.mono || !raft.store().state().voters().all(keeps_up));
        if self.waiting > committed && self.ask_at.is_none() {
            let nodes = BTreeSet::from_iter(self.unproved.iter().map(|one| one.node));
            nodes.into_iter().for_each(|node| ctx.out.ask_for_proof(node));
        }
    }

    /// When [`Proofs::ask_if_late`] is due.
    pub(crate) const fn deadline(&self) -> Option<Mono> {
        self.ask_at
    }

    fn proved_index(&self, raft: &Raft<Log>, replica: u64) -> u64 {
        let first = self.unproved.iter().find(|one| one.replica == replica);
        first.map_or_else(|| matched(raft, replica), |one| one.before)
    }
}

fn matched(raft: &Raft<Log>, replica: u64) -> u64 {
    raft.prs().get(replica).map_or(0, |progress| progress.matched)
}

/// The highest index that a majority of the voters has reached, in both halves of a joint configuration.
fn majority_index(raft: &Raft<Log>, reached: impl Fn(u64) -> u64) -> u64 {
    let of_half = |voters: &Vec<u64>| {
        let indexes = || voters.iter().map(|voter| reached(*voter));
        indexes()
            .filter(|index| indexes().filter(|other| other >= index).count() > voters.len() / 2)
            .max()
    };
    let conf = &raft.store().state().conf;
    [&conf.voters, &conf.voters_outgoing].into_iter().filter_map(of_half).min().unwrap_or(0)
}
