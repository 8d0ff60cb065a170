//! A replica that cannot lead gives the end of its log to a candidate that lacks it.
//!
//! A damaged replica must refuse its vote to a shorter log, since its own entries may be committed.
//! Only a leader can repair it, so without this neither would ever be elected. The candidate takes
//! the entries as if their leader's appends had been delayed, and then gets the vote.

use kvorum_core::NodeId;
use raft::Storage as _;
use raft::eraftpb::{Message, MessageType};

use crate::Context;
use crate::raft::consensus::{Consensus, MESSAGE_BYTES};
use crate::raft::log::Position;
use crate::raft::message::{RaftMessage, Suffix};
use crate::raft::options::Options;

/// Answers a pre-vote with the intact entries that the candidate lacks, if this replica cannot lead.
pub(crate) fn offer_suffix(
    consensus: &Consensus,
    options: &Options,
    ctx: &mut Context<'_>,
    from: NodeId,
    request: &Message,
) {
    let log = consensus.log();
    if request.get_msg_type() != MessageType::MsgRequestPreVote
        || request.to != consensus.id()
        || log.is_whole()
        || consensus.has_heard()
        || !ctx.peers.has_room(from)
    {
        return;
    }
    let last = consensus.last();
    if (last.term, last.index) <= (request.log_term, request.index) {
        return;
    }
    // Logs that diverge still agree on what the candidate has committed.
    let is_prefix = log.term(request.index) == Ok(request.log_term);
    let mut index = if is_prefix { request.index } else { request.commit };
    let mut sent = 0;
    while let Ok(log_term) = log.term(index)
        && sent < options.limits.max_uncommitted_bytes
    {
        let mut append = Message {
            from: consensus.id(),
            to: request.from,
            term: consensus.term(),
            index,
            log_term,
            commit: consensus.last_and_committed().1,
            ..Message::default()
        };
        append.set_msg_type(MessageType::MsgAppend);
        let full = sent + MESSAGE_BYTES;
        while sent < full
            && let Ok(term) = log.term(index + 1)
            && let Some(entry) = log.intact_entry(Position { term, index: index + 1 })
        {
            append.entries.push(entry.clone());
            sent += entry.data.len() as u64 + 1;
            index += 1;
        }
        if append.entries.is_empty() {
            return;
        }
        let suffix = RaftMessage::Suffix(Suffix { last, append });
        ctx.out.send(from, crate::Message::Raft(suffix.encode()));
    }
}
