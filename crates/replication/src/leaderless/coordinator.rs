//! State and operations common to the read, write and scan coordinators.

use kvorum_core::{Error, Executed, Mono, NodeId, Outcome, Queue, Reply};

use super::Options;
use crate::quorum::{MemberSet, Rule};
use crate::{Context, Message, OpId, Ticket};

/// The client request behind an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Client {
    pub(super) ticket: Ticket,
    /// When it stops waiting.
    pub(super) deadline: Mono,
}

/// Whether an operation is still pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// More answers are needed.
    Wait,
    /// A write has asked members for proofs.
    AwaitProofs,
    /// The client has its answer.
    Done,
    /// A write has a new version or epoch and must be sent under a new operation id.
    SendAgain,
    /// A quorum has what this replica has, so its count of the keyspace is the answer.
    Count(Client, kvorum_core::KeyspaceId),
}

/// The coordinator's context for one input of one operation.
pub(super) struct Coordinator<'a, 'c> {
    pub(super) options: &'a Options,
    /// The local replica answers nothing now.
    pub(super) rebuilding: bool,
    /// A member has refused the operation's epoch.
    pub(super) fenced: bool,
    /// The operation.
    pub(super) op: OpId,
    pub(super) ctx: &'a mut Context<'c>,
}

impl Coordinator<'_, '_> {
    /// Whether a member is up and its answers can count, as far as this node knows.
    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.ctx.peers.is_up(node) && !(self.rebuilding && node == self.ctx.me)
    }

    /// Whether a member can be asked something that counts.
    pub(super) fn can_ask(&self, node: NodeId) -> bool {
        self.is_up(node) && self.ctx.peers.has_room(node)
    }

    /// Fails fast, before anything is sent, if no quorum can be asked.
    ///
    /// # Errors
    /// [`Error::Unavailable`] or [`Error::Overloaded`], both not executed.
    pub(super) fn require(&self, rule: Rule) -> Outcome<()> {
        let members = || self.options.members.iter().copied();
        if rule.is_met(self.options.set(members().filter(|&node| self.can_ask(node)))) {
            return Ok(());
        }
        let (live, need) = rule.tally(self.options.set(members().filter(|&node| self.is_up(node))));
        if live < need {
            return Err(Error::Unavailable { need, live });
        }
        Err(Error::Overloaded { what: Queue::ToReplica, executed: Executed::No })
    }

    /// The first of the `free` members that brings those `engaged` closer to a quorum.
    pub(super) fn choose(
        &self,
        rule: Rule,
        engaged: MemberSet,
        mut free: impl Iterator<Item = NodeId>,
    ) -> Option<NodeId> {
        let candidates = rule.candidates(engaged);
        free.find(|&node| candidates.contains(&self.options.members, node) && self.can_ask(node))
    }

    /// The members in the order in which they are asked, each with an empty seat: this node
    /// first, then whoever is likely to answer soonest, else in the order of the layout.
    pub(super) fn seats<T>(&self, empty: impl Fn() -> T) -> Vec<(NodeId, T)> {
        let Context { me, now, peers, pace, .. } = &*self.ctx;
        let mut seats: Vec<(NodeId, T)> =
            self.options.members.iter().map(|&node| (node, empty())).collect();
        let queue = |node| (node, peers.queue(node));
        seats.sort_by(|(one, _), (other, _)| {
            let mine_first = (one != me).cmp(&(other != me));
            mine_first.then_with(|| pace.compare(queue(*one), queue(*other), now.mono))
        });
        if self.options.is_moving() {
            // Members of both sets count twice, and a target may lack the key.
            let leaves = |node| node != *me && !self.options.assignment.next.contains(&node);
            seats.sort_by_key(|(node, _)| (!self.options.is_current(*node), leaves(*node)));
        }
        seats
    }

    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        self.ctx.out.send(to, message);
    }

    /// Answers the client, which ends the operation.
    pub(super) fn reply(&mut self, client: Client, outcome: Outcome<Reply>) -> Progress {
        let outcome = match outcome {
            Err(Error::Unavailable { .. } | Error::Corrupt { .. }) if self.fenced => {
                Err(Error::StaleLayout)
            }
            outcome => outcome,
        };
        self.ctx.out.reply(client.ticket, outcome);
        Progress::Done
    }
}
