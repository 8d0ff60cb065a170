//! `SCRIPT KILL` for the scripts that write.
//!
//! The node that waits for a killed script may miss its error and send it again, also to another
//! leader. So the next entry records the script's request id as used, and the kill is answered once
//! that entry is committed.

use kvorum_core::{Executed, Mono, Reply, RequestId};

use super::{HeldReply, Proposals, Proposed};
use crate::raft::evaluator::Evaluator;
use crate::raft::suspended::kill_script;
use crate::raft::waiters::QueuedWrite;
use crate::{Outbox, Ticket};

/// What the next entry must do for the kills since the last one.
#[derive(Debug, Default)]
pub(super) struct Kills {
    ids: Vec<RequestId>,
    pub(super) replies: Vec<HeldReply>,
}

impl Kills {
    pub(super) const fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Adds them to the open entry.
    pub(super) fn record(&mut self, proposed: &mut Proposed, evaluator: &mut Evaluator) {
        self.ids.drain(..).for_each(|id| evaluator.retire(&id));
        proposed.replies.append(&mut self.replies);
    }
}

impl Proposals {
    /// Aborts the scripts that are suspended or wait for a permit, and answers the kill with their
    /// number plus that of the `reads` that it has aborted.
    pub(crate) fn kill(&mut self, ticket: Ticket, deadline: Mono, reads: usize, out: &mut Outbox) {
        let mut killed = Vec::new();
        let mut kill = |write: &QueuedWrite| {
            let is_killed = write.is_slow && kill_script(write.ticket, &write.request, out);
            killed.extend(is_killed.then_some(write.id));
            is_killed
        };
        if self.suspended.as_ref().is_some_and(|suspended| kill(&suspended.write)) {
            self.drop_suspended();
        }
        self.queued.retain(|write| {
            let is_killed = kill(write);
            if is_killed {
                self.queued_bytes -= write.bytes;
            }
            !is_killed
        });
        let outcome = Ok(Reply::Count((reads + killed.len()) as u64));
        self.kills.ids.extend(killed.into_iter().flatten());
        if self.kills.is_empty() {
            out.reply(ticket, outcome);
        } else {
            let executed = Executed::Unknown;
            self.kills.replies.push(HeldReply { ticket, id: None, deadline, executed, outcome });
        }
    }
}
