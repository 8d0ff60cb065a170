//! Keeps deletes flowing when followers run out of disk space or index memory.
//!
//! The log is ordered, so a value that a follower cannot store blocks the deletes behind it.
//! Followers report their [`Shortage`], and the leader reacts in four ways:
//!
//! - It rejects values for which no majority has room.
//! - If a majority is stalled anyway, by entries that were in flight, it steps down. A stalled
//!   follower is elected, which discards those entries.
//! - A follower stalled by a committed entry gets a snapshot, which omits whatever was deleted since.
//! - If none of that lets a majority store the log, it rejects deletes and blocking commands too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_core::{Intent, Mono, NodeId, Refused, Store};
use raft::eraftpb::MessageType;

use crate::raft::admission::admit_entries;
use crate::raft::consensus::Consensus;
use crate::raft::id::ReplicaId;
use crate::raft::message::{RaftMessage, Shortage};
use crate::{Context, Message};

/// How long a report, or a dropped append, counts. Heartbeats renew both.
const REPORT_TTL: Duration = Duration::from_secs(1);
/// How long a follower may wait for compaction before it counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// How long a majority may make no progress before all writes are rejected. It is longer than
/// [`STALLED_AFTER`], so that a step-down or a snapshot comes first.
const QUORUM_STALL_GRACE: Duration = Duration::from_secs(4);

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
    quorum_stall: Option<QuorumStall>,
}

/// What a voter can store, from least to most.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Room {
    #[default]
    Unreachable,
    /// No writes of this intent or an earlier one. If it has disk space, its index is full.
    Short {
        rejects: Reverse<Intent>,
        has_disk_space: bool,
    },
    Ample,
}

/// A time in which no majority has the leader's last entry, and every majority is short of space.
#[derive(Debug)]
struct QuorumStall {
    term: u64,
    /// The [`quorum_index`], which has not moved.
    index: u64,
    since: Mono,
    /// The followers whose snapshot has failed during the stall.
    failed_snapshots: BTreeSet<NodeId>,
}

impl QuorumStall {
    fn persists(&self, consensus: &Consensus, ctx: &Context<'_>) -> bool {
        consensus.leads()
            && consensus.term() == self.term
            && quorum_index(consensus, ctx) == self.index
    }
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
        let Room::Short { rejects, has_disk_space } = self.quorum_room(consensus, ctx) else {
            return None;
        };
        let reason = if has_disk_space { Refused::IndexFull } else { Refused::DiskFull };
        Some(Shortage { intent: rejects.0, reason })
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
        let is_stalled =
            |node| self.blocked.get(&node).is_some_and(|(_, at)| now.since(*at) >= STALLED_AFTER);
        // Only a quorum of stalled followers can elect a leader that lacks the entry.
        let state = consensus.log().state();
        if state.quorum_value(|voter| state.host_of(voter).is_some_and(is_stalled)) {
            consensus.resign();
            self.blocked.clear();
        }
    }

    /// Notes whether the log waits for space on a majority and makes no progress.
    pub(crate) fn watch_quorum(
        &mut self,
        consensus: &Consensus,
        failed_snapshots: BTreeSet<NodeId>,
        ctx: &Context<'_>,
    ) {
        let before = self.quorum_stall.take();
        if !consensus.leads()
            || self.reports.is_empty()
            || self.quorum_room(consensus, ctx) == Room::Ample
        {
            return;
        }
        let index = quorum_index(consensus, ctx);
        if index == consensus.last_and_committed().0 {
            return;
        }
        let mut stall = match before.filter(|stall| stall.persists(consensus, ctx)) {
            Some(mut stall) => {
                stall.failed_snapshots.extend(failed_snapshots);
                stall
            }
            None => QuorumStall {
                term: consensus.term(),
                index,
                since: ctx.now.mono,
                failed_snapshots: BTreeSet::new(),
            },
        };
        // A snapshot may fit where the log does not, so a voter's first gets all the time it needs.
        let awaits_first_snapshot = |node: &NodeId| {
            consensus.log().state().has_voter_on(*node)
                && consensus.awaits_snapshot(*node)
                && !stall.failed_snapshots.contains(node)
        };
        if self.reports.keys().any(awaits_first_snapshot) {
            stall.since = ctx.now.mono;
        }
        self.quorum_stall = Some(stall);
    }

    /// The room that a quorum has. The leader checks its own store when it admits a write.
    fn quorum_room(&self, consensus: &Consensus, ctx: &Context<'_>) -> Room {
        let state = consensus.log().state();
        state.quorum_value(|voter| {
            if voter == consensus.id() {
                return Room::Ample;
            }
            // A replaced voter has lost its disk, although its node is up.
            let host =
                state.host_of(voter).filter(|node| *node != ctx.me && ctx.peers.is_up(*node));
            let Some(node) = host else { return Room::Unreachable };
            self.reports.get(&node).map_or(Room::Ample, |(shortage, _)| Room::Short {
                rejects: Reverse(shortage.intent),
                has_disk_space: shortage.reason != Refused::DiskFull,
            })
        })
    }

    /// Why the leader rejects even deletes: no write could commit, so each would time out.
    pub(crate) fn stall_refusal(
        &self,
        consensus: &Consensus,
        ctx: &Context<'_>,
    ) -> Option<Refused> {
        let stall = self.quorum_stall.as_ref()?;
        if ctx.now.mono.since(stall.since) < QUORUM_STALL_GRACE || !stall.persists(consensus, ctx) {
            return None;
        }
        let reasons = self.reports.values().map(|(shortage, _)| shortage.reason);
        reasons.max_by_key(|reason| *reason == Refused::DiskFull)
    }

    /// For each stalled follower, the index of the entry that it cannot store.
    pub(crate) fn stalled(&self, now: Mono) -> impl Iterator<Item = u64> {
        let stalled = self.blocked.values().filter(move |(_, at)| now.since(*at) >= STALLED_AFTER);
        stalled.map(|(matched, _)| matched + 1)
    }
}

/// The highest index that the leader and its reachable followers have stored on a quorum.
fn quorum_index(consensus: &Consensus, ctx: &Context<'_>) -> u64 {
    consensus.log().state().quorum_value(|voter| {
        if voter == consensus.id() {
            return consensus.last_and_committed().0;
        }
        let is_up = ReplicaId::node_of(voter).is_some_and(|node| ctx.peers.is_up(node));
        consensus.progress(voter).filter(|_| is_up).map_or(0, |progress| progress.matched)
    })
}

/// The writes that this store would reject as a leader.
fn shortage_of(store: &dyn Store) -> Option<Shortage> {
    if !store.is_under_pressure() {
        return None;
    }
    let rejects = |intent| Some(Shortage { intent, reason: store.room_for(intent, 0, 0).err()? });
    [Intent::NewKey, Intent::Value, Intent::Append].into_iter().map_while(rejects).last()
}
