//! Quorum counting over a replica set, or over two during a move.

use kvorum_core::NodeId;
use kvorum_core::layout::Placement;

/// Tracks each member's response: counted, not counted, or never coming.
#[derive(Clone, Debug)]
pub(crate) struct Quorum {
    size: usize,
    rule: Rule,
    yes: MemberSet,
    no: MemberSet,
    lost: MemberSet,
}

impl Quorum {
    /// Nobody out of `size` members has answered yet; those of `rule` must.
    pub(crate) const fn new(size: usize, rule: Rule) -> Quorum {
        let none = MemberSet::EMPTY;
        Quorum { size, rule, yes: none, no: none, lost: none }
    }

    /// Notes that a member's answer counts.
    pub(crate) fn accept(&mut self, members: &[NodeId], node: NodeId) {
        self.yes.insert(members, node);
    }

    /// Notes that a member has answered, but not so that it counts.
    pub(crate) fn refuse(&mut self, members: &[NodeId], node: NodeId) {
        self.no.insert(members, node);
    }

    /// Notes that a member was not asked, or that no answer of it is to be expected any more.
    ///
    /// What it has answered counts no more: it may come back with an empty disk, and rebuild that
    /// from the others before they have stored what it acknowledged.
    pub(crate) fn lose(&mut self, members: &[NodeId], node: NodeId) {
        self.yes.remove(members, node);
        self.give_up(members, node);
    }

    /// Notes that no further answer of a member is to be expected, and nothing else.
    pub(crate) fn give_up(&mut self, members: &[NodeId], node: NodeId) {
        self.lost.insert(members, node);
    }

    /// Notes that a member which has refused is asked again.
    pub(crate) fn ask_again(&mut self, members: &[NodeId], node: NodeId) {
        self.no.remove(members, node);
    }

    /// How many members have been asked and may still answer.
    pub(crate) const fn outstanding(&self) -> usize {
        self.size.saturating_sub(self.yes.union(self.no).union(self.lost).len())
    }

    /// How many answers count and how many are needed; see [`Rule::tally`].
    pub(crate) const fn tally(&self) -> (usize, usize) {
        self.rule.tally(self.yes)
    }

    /// Whether enough answers count.
    pub(crate) const fn reached(&self) -> bool {
        self.rule.is_met(self.yes)
    }

    /// Whether enough answers count without those of some members.
    pub(crate) const fn reached_without(&self, members: MemberSet) -> bool {
        self.rule.is_met(MemberSet(self.yes.0 & !members.0))
    }

    /// How many members can help to reach it.
    pub(crate) const fn eligible(&self) -> usize {
        self.rule.members().len()
    }

    /// How many members have not given an answer that counts.
    pub(crate) const fn missing(&self) -> usize {
        self.size.saturating_sub(self.yes.len())
    }

    /// Whether the answers that count and those still to come are too few.
    pub(crate) const fn impossible(&self) -> bool {
        !self.rule.is_met(MemberSet(self.yes.0 | !self.no.union(self.lost).0))
    }
}

/// A joint quorum: a number of members from the current set, and a number from the next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rule([(MemberSet, u8); 2]);

impl Rule {
    /// Needs `need(size)` members of each set that is not empty.
    pub(crate) fn new(sets: [MemberSet; 2], need: impl Fn(usize) -> usize) -> Rule {
        Rule(sets.map(|set| (set, u8::try_from(need(set.len()).min(set.len())).unwrap_or(u8::MAX))))
    }

    pub(crate) const fn is_met(self, by: MemberSet) -> bool {
        let (have, need) = self.tally(by);
        have >= need
    }

    /// How many of `by` count and how many are needed: in the current set, unless only the next one
    /// falls short.
    pub(crate) const fn tally(self, by: MemberSet) -> (usize, usize) {
        let [(current, need), (next, next_need)] = self.0;
        let current = (MemberSet(current.0 & by.0).len(), need as usize);
        let next = (MemberSet(next.0 & by.0).len(), next_need as usize);
        if current.0 >= current.1 && next.0 < next.1 { next } else { current }
    }

    /// The members of the first set that `by` leaves short; those of both if it meets the rule.
    pub(crate) fn candidates(self, by: MemberSet) -> MemberSet {
        let mut sets = self.0.into_iter();
        let short = sets.find(|(set, need)| MemberSet(set.0 & by.0).len() < usize::from(*need));
        short.map_or(self.members(), |(set, _)| set)
    }

    /// The members of both sets.
    pub(crate) const fn members(self) -> MemberSet {
        self.0[0].0.union(self.0[1].0)
    }
}

const _: () = assert!(2 * Placement::MAX_REPLICAS <= u32::BITS as usize, "two sets must fit");

/// A set of members, by their position in the list of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberSet(u32);

impl MemberSet {
    pub(crate) const EMPTY: MemberSet = MemberSet(0);

    pub(crate) fn of(members: &[NodeId], nodes: impl IntoIterator<Item = NodeId>) -> MemberSet {
        MemberSet(nodes.into_iter().fold(0, |set, node| set | Self::bit(members, node)))
    }

    pub(crate) fn insert(&mut self, members: &[NodeId], node: NodeId) {
        self.0 |= Self::bit(members, node);
    }

    pub(crate) fn remove(&mut self, members: &[NodeId], node: NodeId) {
        self.0 &= !Self::bit(members, node);
    }

    pub(crate) fn contains(self, members: &[NodeId], node: NodeId) -> bool {
        self.0 & Self::bit(members, node) != 0
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) const fn intersection(self, other: MemberSet) -> MemberSet {
        MemberSet(self.0 & other.0)
    }

    pub(crate) const fn union(self, other: MemberSet) -> MemberSet {
        MemberSet(self.0 | other.0)
    }

    /// The bit of a member; none for a non-member, whose answers therefore never count.
    fn bit(members: &[NodeId], node: NodeId) -> u32 {
        let at = members.iter().position(|&member| member == node);
        at.and_then(|at| u32::try_from(at).ok()).and_then(|at| 1u32.checked_shl(at)).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> Vec<NodeId> {
        (1..=3).filter_map(NodeId::new).collect()
    }

    #[test]
    fn joint_quorum_needs_both_maximal_disjoint_sets() {
        let members: Vec<NodeId> = (1..=16).filter_map(NodeId::new).collect();
        let mut quorum = Quorum::new(16, Rule::new([MemberSet(0xff), MemberSet(0xff00)], |_| 5));
        members[..12].iter().for_each(|node| quorum.accept(&members, *node));
        assert_eq!(quorum.tally(), (4, 5));
        quorum.accept(&members, members[15]);
        assert!(quorum.reached());
    }

    #[test]
    fn non_member_and_duplicate_replies_are_ignored() {
        let members = members();
        let mut quorum = Quorum::new(3, Rule::new([MemberSet(0b111), MemberSet::EMPTY], |_| 2));
        quorum.accept(&members, members[0]);
        quorum.accept(&members, members[0]);
        quorum.accept(&members, NodeId::new(9).unwrap());
        assert_eq!(quorum.yes.len(), 1);
        assert!(!quorum.reached());
        quorum.accept(&members, members[2]);
        assert!(quorum.reached());
    }

    #[test]
    fn impossible_once_too_few_members_remain() {
        let members = members();
        let mut quorum = Quorum::new(3, Rule::new([MemberSet(0b111), MemberSet::EMPTY], |_| 2));
        quorum.refuse(&members, members[0]);
        assert!(!quorum.impossible());
        quorum.lose(&members, members[1]);
        assert!(quorum.impossible());
        assert_eq!(quorum.outstanding(), 1);
        quorum.accept(&members, members[1]);
        assert!(!quorum.impossible(), "an answer may still come after all");
        quorum.lose(&members, members[1]);
        assert_eq!(quorum.yes.len(), 0);
    }
}
