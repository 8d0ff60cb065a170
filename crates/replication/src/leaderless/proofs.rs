//! The rule for acknowledgements of a write that are synced, but not [proved](crate::Durability).
//!
//! A write succeeds once all members have synced it, or a quorum has synced and proved it. A member
//! without the proof could lose the write unnoticed, and then answer a read together with one that never
//! had it.

use kvorum_core::{Consistency, Lsn, Mono, NodeId};

use super::coordinator::{Coordinator, Progress};
use crate::quorum::{MemberSet, Quorum};

/// The unproved answers to one attempt of a write.
#[derive(Debug, Default)]
pub(super) struct Proofs {
    unproved: MemberSet,
    wait: Wait,
}

#[derive(Debug, Default)]
enum Wait {
    #[default]
    None,
    /// For the other members, until this time.
    Members(Mono),
    /// For the proofs of these positions in the members' logs.
    Proofs(Vec<(NodeId, Lsn)>),
}

impl Proofs {
    /// A member has answered.
    pub(super) fn note(&mut self, at: &Coordinator<'_, '_>, from: NodeId) {
        // The proof of an earlier refusal does not cover this answer.
        if let Wait::Proofs(asked) = &mut self.wait {
            asked.retain(|(member, _)| *member != from);
        }
        if at.ctx.peers.unproved(from).is_some() {
            self.unproved.insert(&at.options.members, from);
        }
    }

    /// When the other members will be late.
    pub(super) const fn deadline(&self) -> Option<Mono> {
        if let Wait::Members(until) = self.wait { Some(until) } else { None }
    }

    /// What a write that has its quorum still waits for, if anything.
    pub(super) fn wait(
        &mut self,
        votes: &Quorum,
        level: Consistency,
        at: &mut Coordinator<'_, '_>,
    ) -> Option<Progress> {
        let members = &at.options.members;
        let now = at.ctx.now.mono;
        let wait = std::mem::take(&mut self.wait);
        // After a write at ALL, or with one replica in the region, a read may rest on a single member.
        let is_all_enough = level != Consistency::All && votes.eligible() > 1;
        let is_everywhere = votes.missing() == 0 && is_all_enough;
        if !votes.reached() || is_everywhere || votes.reached_without(self.unproved) {
            return None;
        }
        let may_get_everywhere = votes.missing() == votes.outstanding() && is_all_enough;
        let asked = match wait {
            Wait::None if may_get_everywhere => {
                self.wait = Wait::Members(now + at.ctx.sync_patience());
                return Some(Progress::Wait);
            }
            Wait::Members(until) if may_get_everywhere && now < until => {
                self.wait = wait;
                return Some(Progress::Wait);
            }
            Wait::None | Wait::Members(_) => Vec::new(),
            Wait::Proofs(asked) => asked,
        };
        let peers = at.ctx.peers;
        // A member's present position covers its answer. It is kept, because it rises under load.
        let position = |node: NodeId| {
            let earlier = asked.iter().find(|(member, _)| *member == node).map(|(_, lsn)| *lsn);
            let lsn = earlier.or_else(|| peers.unproved(node))?;
            (!peers.has_proved(node, lsn)).then_some((node, lsn))
        };
        let unproved =
            members.iter().copied().filter(|node| self.unproved.contains(members, *node));
        let missing = Vec::from_iter(unproved.filter_map(position));
        self.unproved = MemberSet::of(members, missing.iter().map(|(node, _)| *node));
        if votes.reached_without(self.unproved) {
            return None;
        }
        missing.iter().for_each(|(node, _)| at.ctx.out.ask_for_proof(*node));
        self.wait = Wait::Proofs(missing);
        Some(Progress::AwaitProofs)
    }
}
