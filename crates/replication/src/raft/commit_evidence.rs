//! What a new leader learns about its commit index from replicas that wait for a snapshot.
//!
//! An incomplete replica takes no entries, so a leader that needs it for a quorum cannot commit an
//! entry of its own term first, as Raft otherwise requires. It must still apply enough to send a
//! snapshot or to finish a split. So the replica's messages say what is committed already:
//!
//! | message | committed |
//! |---|---|
//! | snapshot request with a commit index and its term | that entry |
//! | any snapshot request | the first entry |
//! | response of a replica that was sealed without the split entry | the split entry |
//!
//! The last two name no term, and a stale leader may hold another entry in that place. They count only
//! in an election that began after they arrived, whose winner holds every entry committed before.

use raft::eraftpb::{Message, MessageType};
use raft::{Raft, StateRole};

use crate::raft::log::{Log, Position};
use crate::raft::message::RaftMessage;

/// This replica's term when it first heard of each commit that names no term.
#[derive(Debug, Default)]
pub(crate) struct CommitEvidence {
    first_entry: Option<u64>,
    split_entry: Option<u64>,
}

impl CommitEvidence {
    /// Adds to an incomplete replica's outgoing message what it knows to be committed.
    pub(crate) fn attach(raft: &Raft<Log>, message: &mut Message) {
        let is_request = is_snapshot_request(message);
        if is_request {
            (message.commit, message.commit_term) = raft.raft_log.commit_info();
        }
        let is_pre_vote = message.get_msg_type() == MessageType::MsgRequestPreVoteResponse;
        if raft.store().state().is_sealed() && (is_request || is_pre_vote) {
            RaftMessage::mark_sealed(message);
        }
    }

    /// Takes the evidence in a message. Returns false for a snapshot request that only a leader of
    /// a later term can serve. It must not count for the quorum check, so that a leader that
    /// depends on its sender steps down.
    pub(crate) fn observe(&mut self, raft: &mut Raft<Log>, message: &Message) -> bool {
        let is_split = RaftMessage::is_marked_sealed(message) && !raft.store().state().is_sealed();
        if is_split {
            self.split_entry.get_or_insert(raft.term);
        }
        if !is_snapshot_request(message) || raft.state != StateRole::Leader {
            return true;
        }
        if message.commit_term > 0 {
            raft.raft_log.maybe_commit(message.commit, message.commit_term);
        }
        if raft.raft_log.committed == 0 {
            self.first_entry.get_or_insert(raft.term);
        }
        raft.raft_log.committed > 0 && !is_split
    }

    /// Commits the entries that an election has proved to be the committed ones.
    pub(crate) fn commit_if_elected(&mut self, raft: &mut Raft<Log>) {
        let is_proved = |heard: &mut u64| raft.state == StateRole::Leader && *heard < raft.term;
        let first = self.first_entry.take_if(is_proved).and_then(|_| raft.raft_log.term(1).ok());
        let split = self.split_entry.take_if(is_proved).and_then(|_| raft.store().split_entry());
        let first = first.filter(|term| *term > 0).map(|term| Position { term, index: 1 });
        if let Some(Position { term, index }) = split.or(first) {
            raft.raft_log.maybe_commit(index, term);
        }
    }
}

pub(crate) fn is_snapshot_request(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppendResponse && message.request_snapshot > 0
}
