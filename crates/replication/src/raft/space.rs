//! Keeps deletes flowing when followers run out of disk space or index memory.
//!
//! The log is ordered, so a value that a follower cannot store blocks the deletes behind it.
//! Followers report their [`Shortage`], and the leader reacts in four ways:
//!
//! - It rejects values for which no majority has room.
//! - If a majority is stalled anyway, by entries that were in flight, it steps down. A stalled
//!   follower is elected, which discards those entries.
//! - A follower stalled by a committed entry gets a snapshot, which omits whatever was deleted since.
//! - If none of that lets a new leader commit its first entry, it rejects deletes too.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::{Intent, Mono, NodeId, Refused, Store};
use raft::eraftpb::MessageType;

use crate::raft::admission::admit_entries;
use crate::raft::consensus::Consensus;
use crate::raft::message::{RaftMessage, Shortage};
use crate::{Context, Message};

/// How long a report, or a dropped append, counts. Heartbeats renew both.
const REPORT_TTL: Duration = Duration::from_secs(1);
/// How long a follower may wait for compaction before it counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// How long a new leader's first entry may make no progress before writes are rejected. It is longer
/// than [`STALLED_AFTER`], so that a step-down or a snapshot comes first.
const FIRST_ENTRY_GRACE: Duration = Duration::from_secs(4);

/// The follower's side: admits appends and reports to the leader.
#[derive(Debug, Default)]
pub(crate) struct SpaceReporter {
    dropped: Option<DroppedAppend>,
    /// The last report was of a shortage.
    reported: bool,
}

/// The last append that found no room.
#[derive(Clone, Copy, Debug)]
struct DroppedAppend {
    reason: Refused,
    last_index: u64,
    at: Mono,
}

impl SpaceReporter {
    /// Whether there is room for the entries of a message, if it has any.
    pub(crate) fn admit(
        &mut self,
        ctx: &mut Context<'_>,
        from: NodeId,
        message: &raft::eraftpb::Message,
    ) -> bool {
        if !matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat) {
            return true;
        }
        let admitted = admit_entries(&message.entries, ctx.store);
        match (admitted, message.entries.last()) {
            (Err(reason @ (Refused::DiskFull | Refused::IndexFull)), Some(last)) => {
                self.dropped =
                    Some(DroppedAppend { reason, last_index: last.index, at: ctx.now.mono });
            }
            // Only the retransmission shows that there is room again: a later delete fits anyway.
            (Ok(()), _) => {
                self.dropped.take_if(|dropped| {
                    message.entries.iter().any(|entry| entry.index == dropped.last_index)
                });
            }
            _ => {}
        }
        self.dropped.take_if(|dropped| ctx.now.mono.since(dropped.at) > REPORT_TTL);
        let dropped =
            self.dropped.map(|dropped| Shortage { intent: Intent::Append, reason: dropped.reason });
        let shortage = dropped.or_else(|| shortage_of(ctx.store));
        if std::mem::replace(&mut self.reported, shortage.is_some()) || self.reported {
            ctx.out.send(from, Message::Raft(RaftMessage::Space(shortage).encode()));
        }
        admitted.is_ok()
    }
}

/// The leader's side: the followers that are short of space.
#[derive(Debug, Default)]
pub(crate) struct FollowerSpace {
    reports: BTreeMap<NodeId, (Shortage, Mono)>,
    /// The append position of each lagging follower that drops appends, and since when it has it.
    blocked: BTreeMap<NodeId, (u64, Mono)>,
    first_entry: Option<BlockedEntry>,
}

/// A leader's first entry that waits for followers which are short of space.
#[derive(Debug)]
struct BlockedEntry {
    term: u64,
    /// The match indexes of the other voters, unchanged from `since` on.
    matched: Vec<(NodeId, u64)>,
    since: Mono,
    reason: Refused,
}

impl FollowerSpace {
    pub(crate) fn on_report(&mut self, from: NodeId, shortage: Option<Shortage>, now: Mono) {
        self.reports.remove(&from);
        self.reports.extend(shortage.map(|shortage| (from, (shortage, now))));
    }

    /// Whether any follower is short of space.
    pub(crate) fn has_reports(&self) -> bool {
        !self.reports.is_empty()
    }

    /// The writes that too few reachable followers have room for.
    pub(crate) fn quorum_shortage(
        &self,
        consensus: &Consensus,
        ctx: &Context<'_>,
    ) -> Option<Shortage> {
        if self.reports.is_empty() {
            return None;
        }
        let up = consensus.other_voters().filter(|(node, _)| ctx.peers.is_up(*node));
        let mut shortages: Vec<_> =
            up.map(|(node, _)| self.reports.get(&node).map(|(shortage, _)| *shortage)).collect();
        shortages
            .sort_by_key(|shortage| shortage.map(|it| (it.intent, it.reason == Refused::DiskFull)));
        // The leader is one of the majority.
        *shortages.get(consensus.majority().checked_sub(2)?)?
    }

    /// Expires reports, and steps down if a majority is stalled.
    pub(crate) fn tick(&mut self, consensus: &mut Consensus, now: Mono) {
        self.reports.retain(|_, (_, at)| consensus.leads() && now.since(*at) <= REPORT_TTL);
        let before = std::mem::take(&mut self.blocked);
        if self.reports.is_empty() {
            return;
        }
        for (node, matched) in consensus.append_positions() {
            let drops = self.reports.get(&node).is_some_and(|(it, _)| it.intent == Intent::Append);
            if drops && matched < consensus.last_and_committed().0 {
                let unchanged = before.get(&node).filter(|(index, _)| *index == matched);
                self.blocked.insert(node, unchanged.copied().unwrap_or((matched, now)));
            }
        }
        let is_stalled = |(node, _): &(NodeId, u64)| {
            self.blocked.get(node).is_some_and(|(_, at)| now.since(*at) >= STALLED_AFTER)
        };
        if consensus.other_voters().filter(is_stalled).count() >= consensus.majority() {
            consensus.resign();
            self.blocked.clear();
        }
    }

    /// Notes whether a new leader's first entry waits for space and makes no progress.
    pub(crate) fn watch_first_entry(
        &mut self,
        consensus: &Consensus,
        awaits_snapshot: bool,
        ctx: &Context<'_>,
    ) {
        let before = self.first_entry.take();
        if !consensus.leads() || consensus.can_confirm() || awaits_snapshot {
            return;
        }
        let Some(Shortage { reason, .. }) = self.quorum_shortage(consensus, ctx) else { return };
        let term = consensus.term();
        let matched: Vec<_> = consensus.other_voters().collect();
        let unchanged = before.filter(|entry| entry.term == term && entry.matched == matched);
        let since = unchanged.map_or(ctx.now.mono, |entry| entry.since);
        self.first_entry = Some(BlockedEntry { term, matched, since, reason });
    }

    /// Why a new leader rejects writes. It evaluates none before its first entry is applied, so they
    /// would time out without ever reaching the admission check.
    pub(crate) fn first_entry_refusal(&self, consensus: &Consensus, now: Mono) -> Option<Refused> {
        let entry = self.first_entry.as_ref()?;
        let is_blocked =
            consensus.leads() && consensus.term() == entry.term && !consensus.can_confirm();
        (is_blocked && now.since(entry.since) >= FIRST_ENTRY_GRACE).then_some(entry.reason)
    }

    /// For each stalled follower, the index of the entry that it cannot store.
    pub(crate) fn stalled(&self, now: Mono) -> impl Iterator<Item = u64> {
        let stalled = self.blocked.values().filter(move |(_, at)| now.since(*at) >= STALLED_AFTER);
        stalled.map(|(matched, _)| matched + 1)
    }
}

/// The writes that this store would reject as a leader.
fn shortage_of(store: &dyn Store) -> Option<Shortage> {
    if !store.is_under_pressure() {
        return None;
    }
    let rejects = |intent| Some(Shortage { intent, reason: store.room_for(intent, 0, 0).err()? });
    [Intent::NewKey, Intent::Value, Intent::Append].into_iter().map_while(rejects).last()
}
