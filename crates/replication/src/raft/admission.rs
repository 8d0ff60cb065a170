//! Admission control: rejects entries that the store would have no space to apply.
//!
//! A committed entry must be applied, and the store refuses a commit only if it is too large. So
//! the leader rejects a write whose result might not fit into one commit, or if the disk is full. A
//! follower with a full disk drops entries before logging them, as if the network had lost them,
//! and the leader resends them.

use kvorum_core::{Action, Change, Error, Intent, Op, Store, Txn};
use raft::eraftpb::{Message, MessageType};

use crate::raft::log::key_overhead;
use crate::raft::options::{Limits, Options};

/// A commit is budgeted in this many parts: one for a batch of commands, one for cached replies,
/// and the rest for a last command of maximum size.
const PARTS: usize = 8;

/// Bytes reserved in each commit for the state record, which lists the members.
const STATE: usize = 1024;

/// Whether a write may be proposed.
///
/// # Errors
/// The reason for rejecting it; the write is not executed.
pub(crate) fn admit_write(
    pending_entries: usize,
    pending_bytes: usize,
    options: &Options,
    store: &dyn Store,
    op: &Op,
) -> Result<(), Error> {
    let limit = options.limits.max_write_bytes;
    let (weight, becomes) = (op.weight(), largest(op, limit));
    let most = (store.max_commit_bytes() / PARTS * (PARTS - 2)).saturating_sub(STATE);
    if weight > limit {
        let text = format!("the operation holds {weight} bytes; the limit is {limit}");
        return Err(Error::invalid(text));
    }
    if becomes > most {
        let text = format!(
            "the operation may write {becomes} bytes at once; this node's segment_size has room \
                 for {most}"
        );
        return Err(Error::invalid(text));
    }
    let intent = if matches!(op, Op::Delete { .. }) { Intent::Delete } else { Intent::NewKey };
    // Each entry in flight is written twice: to the log, and as its changes.
    let commits = 2 * (pending_entries + 1);
    let reserved = pending_bytes + becomes;
    store.room_for(intent, commits, 2 * reserved).map_err(Error::no_room)
}

/// Whether there is room for the entries of a message, if it has any.
pub(crate) fn has_room_for(unapplied_bytes: usize, message: &Message, store: &dyn Store) -> bool {
    let says_nothing = message.entries.iter().all(|entry| entry.data.is_empty());
    if message.get_msg_type() != MessageType::MsgAppend || says_nothing {
        // A new leader cannot serve reads until its no-op commits.
        return true;
    }
    let weights = message.entries.iter().map(|entry| entry.data.len() + 2 * Change::OVERHEAD);
    let fits = weights.clone().all(|weight| weight <= store.max_commit_bytes());
    let commits = 2 * message.entries.len() + 1;
    let reserved = weights.sum::<usize>() + unapplied_bytes;
    fits && store.room_for(Intent::Append, commits, 2 * reserved).is_ok()
}

/// Target size of the commands in one entry, or in one commit.
pub(crate) fn entry_bytes(limits: &Limits, store: &dyn Store) -> usize {
    limits.entry_bytes.min(store.max_commit_bytes() / PARTS)
}

/// The reply-cache budget of one entry. With the request ids it must fit into one part of a commit,
/// and it must be the same on all nodes.
pub(crate) fn reply_cache_bytes(limits: &Limits) -> usize {
    (limits.max_write_bytes / 4).min(64 << 10)
}

/// Upper bound on a write's bytes in an entry or a commit, excluding values.
pub(crate) fn write_overhead(op: &Op) -> usize {
    // The overhead per key covers the few dozen bytes of request ids.
    match op {
        Op::Put { key, .. } | Op::Delete { key } => key_overhead(std::iter::once(key)),
        Op::Txn(txn) => key_overhead(txn.keys()),
        Op::Get { .. } | Op::Scan { .. } | Op::Count { .. } | Op::Flush { .. } | Op::Batch(_) => 0,
    }
}

/// Upper bound on the size of a write or of its result.
fn largest(op: &Op, limit: usize) -> usize {
    let grows = matches!(op, Op::Txn(txn) if grows(txn));
    write_overhead(op) + if grows { op.weight().max(limit) } else { op.weight() }
}

/// Whether a transaction may leave longer values than it holds.
fn grows(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.otherwise).any(|step| match &step.action {
        // A number is shorter than what is counted for its key.
        Action::Read | Action::Watch | Action::Put { .. } | Action::Delete | Action::Add(_) => {
            false
        }
        Action::AddDecimal(_)
        | Action::Append(_)
        | Action::SetRange { .. }
        | Action::SetBit { .. }
        | Action::Expire { .. }
        | Action::Copy { .. } => true,
        Action::Txn(inner) => grows(inner),
    })
}
