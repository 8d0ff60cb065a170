//! The readers of the change feed: watchers, and backups that tail it during a dump.
//!
//! A session lasts from the first positions until `COMPACTED` or the end of a backup. It has one
//! poller for each range of its cursor, and records every answer for the checker.

mod acknowledged;
mod backup;
mod driver;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::BytesMut;
use kvorum_core::{
    FeedCursor, FeedEntry, FeedPage, FeedRead, Hlc, KeyspaceId, Mono, NodeId, SLOTS, Slot,
};

pub(crate) use self::acknowledged::Acknowledged;
pub(crate) use self::backup::Backup;
pub(crate) use self::driver::{Poller, Readers};
use crate::journal::overlap;

/// The position of slots whose current one has yet to be asked for.
pub(crate) const UNKNOWN: Hlc = Hlc(0);

/// What a reader does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    WatchAll,
    /// It follows the slot of a key.
    WatchKey(Slot),
    Backup,
}

/// One uninterrupted reading of the feed.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) role: Role,
    pub(crate) began: Mono,
    pub(crate) cursor: FeedCursor,
    pub(crate) reads: Vec<Read>,
    /// The slots and position that were answered with `COMPACTED`, and when.
    pub(crate) compacted: Option<(RangeInclusive<Slot>, Hlc, Mono)>,
    pub(crate) backup: Option<Backup>,
    pub(crate) is_over: bool,
    paused_until: Mono,
    /// The first slots of the ranges that have a poller.
    polled: BTreeSet<Slot>,
}

/// A page that a session has consumed.
#[derive(Debug)]
pub(crate) struct Read {
    /// The slots that it was consumed for.
    pub(crate) slots: RangeInclusive<Slot>,
    /// `None` if it asked for the current position.
    pub(crate) after: Option<Hlc>,
    pub(crate) through: Hlc,
    pub(crate) entries: Vec<FeedEntry>,
    /// It claims to hold every change that was acknowledged before it was asked.
    pub(crate) is_current: bool,
    pub(crate) asked: Mono,
    pub(crate) answered: Mono,
    /// The replicas of its first slot at that time.
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) by_gateway: bool,
}

impl Session {
    pub(crate) fn new(keyspace: KeyspaceId, role: Role, began: Mono) -> Session {
        let slots = if let Role::WatchKey(slot) = role { slot..=slot } else { all_slots() };
        Session {
            keyspace,
            role,
            began,
            cursor: FeedCursor::new(&slots, UNKNOWN),
            reads: Vec::new(),
            compacted: None,
            backup: (role == Role::Backup).then(Backup::default),
            is_over: false,
            paused_until: began,
            polled: BTreeSet::new(),
        }
    }

    /// The range that starts at a slot, and its position.
    fn range(&self, first: Slot) -> Option<(RangeInclusive<Slot>, Hlc)> {
        self.cursor.ranges().find(|(slots, _)| *slots.start() == first)
    }

    /// Consumes a page for the range that starts at `first`.
    fn consume(&mut self, first: Slot, asked: (FeedRead, Mono), page: &FeedPage, via: Via) {
        let range = self.range(first);
        let Some(slots) = range.and_then(|(slots, _)| overlap(&slots, &page.slots)) else { return };
        self.cursor.advance(&slots, page.through);
        self.reads.push(Read {
            slots,
            after: asked.0.after,
            through: page.through,
            entries: page.entries.clone(),
            is_current: asked.0.after.is_none() || page.complete_at_ms != 0,
            asked: asked.1,
            answered: via.now,
            replicas: via.replicas,
            by_gateway: via.by_gateway,
        });
    }

    /// The first slots of the ranges that have no poller yet.
    fn take_unpolled(&mut self) -> Vec<Slot> {
        let firsts = self.cursor.ranges().map(|(slots, _)| *slots.start());
        firsts.filter(|first| self.polled.insert(*first)).collect()
    }

    /// Goes on from the encoded cursor, as a client does on another node.
    fn resume(&mut self) {
        let mut encoded = BytesMut::new();
        self.cursor.encode(&mut encoded);
        // The checker finds the gap that an unreadable cursor leaves.
        let lost = |_| FeedCursor::new(&self.cursor.slots(), UNKNOWN);
        self.cursor = FeedCursor::decode(&mut encoded.freeze()).unwrap_or_else(lost);
    }
}

/// The circumstances of an answer.
struct Via {
    now: Mono,
    replicas: Vec<NodeId>,
    by_gateway: bool,
}

pub(crate) fn all_slots() -> RangeInclusive<Slot> {
    Slot::default()..=Slot::new(SLOTS - 1).unwrap_or_default()
}
