//! Leader transfer (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 3.10).
//!
//! The leader stops proposing, waits until the target has caught up, and tells it to campaign at
//! once. If that takes longer than an election timeout, the leader resumes.

use kvorum_core::NodeId;
use raft::{Progress, ProgressState};

use crate::raft::consensus::Consensus;

/// The most entries that the target may lack: under load some are always in flight.
const LACKING_ENTRIES: u64 = 16;

/// Starts a transfer if this replica leads and the target is caught up. Returns whether it started.
pub(crate) fn transfer_leadership(consensus: &mut Consensus, to: NodeId) -> bool {
    if !consensus.takes_proposals() {
        return false;
    }
    let replicas = consensus.replicas_on(to);
    let voters = &consensus.log().state().conf.voters;
    let can_lead = |replica: &u64| voters.contains(replica) && is_caught_up(consensus, *replica);
    let Some(target) = replicas.into_iter().find(can_lead) else { return false };
    consensus.transfer_leader(target);
    true
}

/// Whether a replica lacks only a few entries in flight. After a lost connection it is probed only
/// when there is something to send, so it must have them all. One that awaits a snapshot cannot
/// lead.
fn is_caught_up(consensus: &Consensus, replica: u64) -> bool {
    let last = consensus.log().last();
    let lacks_at_most = |progress: &Progress| match progress.state {
        _ if progress.pending_request_snapshot != 0 => None,
        ProgressState::Replicate => Some(LACKING_ENTRIES),
        ProgressState::Probe => Some(0),
        ProgressState::Snapshot => None,
    };
    let enough = |p: &Progress| lacks_at_most(p).is_some_and(|most| p.matched + most >= last);
    consensus.progress(replica).is_some_and(|p| enough(p) && consensus.knows_members(p))
}
