//! The blocked commands of this node's clients that were unblocked while a round may be in flight.
//!
//! Only the leader's memory holds an unblock, and the next leader would let the round pop an element
//! for a client that is gone. So this node cancels every further attempt of the round.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{Action, Mono, Op, Wait, WaiterId};

/// The most waiters that are remembered, at about 60 bytes each.
const MAX_WAITERS: usize = 1 << 18;

#[derive(Debug, Default)]
pub(super) struct Unblocked {
    waiters: BTreeSet<WaiterId>,
    /// The same by the time at which their last round is over.
    expiries: VecDeque<(Mono, WaiterId)>,
}

impl Unblocked {
    /// Notes a new request. Returns whether it unblocks a waiter.
    pub(super) fn note(&mut self, op: &Op, now: Mono) -> bool {
        let Op::Txn(txn) = op else { return false };
        let Some(waiter) = txn.unblocks() else { return false };
        while let Some(&(_, oldest)) =
            self.expiries.front().filter(|(at, _)| *at <= now || self.waiters.len() >= MAX_WAITERS)
        {
            self.waiters.remove(&oldest);
            self.expiries.pop_front();
        }
        if self.waiters.insert(waiter) {
            self.expiries.push_back((now + Wait::ROUND + Wait::GRACE, waiter));
        }
        true
    }

    /// Cancels a round of an unblocked waiter. The leader then only looks for an earlier attempt's
    /// reply.
    pub(super) fn cancel(&self, op: &mut Op) {
        if let Op::Txn(txn) = op
            && let Some(wait) = txn.command().and_then(|command| command.wait)
            && self.waiters.contains(&wait.waiter)
            && let Some(Action::Command(command)) =
                txn.then.first_mut().map(|step| &mut step.action)
        {
            Arc::make_mut(command).wait =
                Some(Wait { duration: Duration::ZERO, renews: false, ..wait });
        }
    }
}
