//! Detects that this node has lost data, tracks its rebuild, and keeps the watermarks by which the
//! other members detect their losses.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Lsn, Mono, NodeId};

use super::watermarks::{Claim, PERSIST_EVERY};
use super::{Bootstrap, BootstrapRecord, Candidate, Hello, Settled, Watermark};

impl Bootstrap {
    /// Records this start, for a member that may meet only a later one.
    pub(super) fn record_start(&mut self) {
        if self.announced && !self.missing().is_empty() {
            let Candidate { log_id, nonce, recovered, .. } = self.me;
            let start = self.me.start.saturating_add(self.durable_claim.0);
            self.watermarks.record_start(Watermark { log_id, nonce, start, durable: recovered });
        }
    }

    /// Whether a Hello for `to` claims to have recovered nothing, so that `to` keeps its watermark.
    /// The driver sends another one when this has ended, before it connects.
    ///
    /// An earlier start may fall short of that watermark although this one does not, and only this
    /// node can tell. If it finds a loss, it announces a rebuild, which keeps the watermark too.
    #[must_use]
    pub fn is_provisional(&self, to: NodeId) -> bool {
        !self.met.contains_key(&to) && self.watermarks.has_earlier_start(self.me.nonce)
    }

    /// Brings a membership of an earlier start up to date with the log of this one.
    pub(super) fn resume(&mut self) {
        self.track_members();
        let Some(membership) = &mut self.membership else { return };
        let replaced = membership.log_id != self.me.log_id;
        if replaced {
            membership.settle(Settled { log_id: membership.log_id, nonce: 0 });
            membership.log_id = self.me.log_id;
        }
        if replaced || (self.me.corrupted && (!membership.rebuilding || membership.replicas_reset))
        {
            membership.rebuilding = true;
            membership.replicas_reset = false;
            self.durable = false;
            "this node's log is corrupt".clone_into(&mut self.reason);
        }
        self.resumed = membership.replicas_reset;
    }

    pub(super) fn note_durable_claim(&mut self) {
        if let Some(membership) = &self.membership {
            self.durable_claim = (membership.start_offset, membership.settled.clone());
        }
    }

    /// Adopts the bootstrap a member tells of, and takes to heart what it remembers of this node.
    pub(super) fn learn(
        &mut self,
        hello: &Hello,
        bootstrapped: &BootstrapRecord,
        known: &Watermark,
    ) {
        if self.membership.is_none() {
            self.join(bootstrapped.clone());
        }
        let start = self.start();
        let Some(membership) = &mut self.membership else { return };
        // Others may know only the account of this node, so they hear of the change.
        self.durable &= !membership.bootstrapped.agree(bootstrapped);
        let me = &self.me;
        let interim = hello.interim.iter().map(|mark| (mark, true));
        for (mark, is_interim) in std::iter::once((known, false)).chain(interim) {
            let claim = Claim {
                log_id: me.log_id,
                nonce: me.nonce,
                start,
                recovered: me.recovered,
                settled: &membership.settled,
            };
            // A complete log may come back in the place of one that was still being rebuilt.
            let loss = claim.loss(mark).filter(|_| !is_interim || membership.rebuilding);
            let earlier = self.watermarks.earlier_loss(claim, mark).filter(|_| !is_interim);
            let loss = loss.map(|loss| (loss, me.recovered)).or(earlier);
            let is_stale = is_interim && !membership.rebuilding && claim.misses(mark);
            let overtaken = mark.nonce != me.nonce && membership.start_above(mark.start, me.start);
            if let Some((loss, recovered)) = loss {
                self.reason = loss.reason(hello.node, mark, recovered);
                membership.settle(Settled { log_id: mark.log_id, nonce: mark.nonce });
                membership.rebuilding = true;
            }
            if is_stale {
                // Under this log's id: the other log must not be forgiven if it completes one day.
                membership.settle(Settled { log_id: me.log_id, nonce: mark.nonce });
                membership.stale = true;
                self.marking_stale = false;
            }
            if overtaken || is_stale || loss.is_some() {
                // Another process of this node may have acknowledged what the resumed replicas lack.
                membership.replicas_reset &= !self.resumed;
                self.durable = false;
            }
        }
    }

    /// This process has reset all replicas, and that is in the log. Those that it goes on to rebuild
    /// stay valid after a restart.
    pub fn replicas_reset(&mut self) {
        self.resumed = false;
        if let Some(membership) = self.membership.as_mut().filter(|known| known.rebuilding) {
            membership.replicas_reset = true;
            self.durable = false;
        }
    }

    /// Whether the driver must mark all eventual replicas as stale now, before they take another request.
    /// It asks as soon as it serves and after every Hello, and then calls [`Bootstrap::marked_stale`].
    pub fn must_mark_stale(&mut self) -> bool {
        self.membership.as_ref().is_some_and(|membership| membership.stale)
            && !std::mem::replace(&mut self.marking_stale, true)
    }

    /// Every eventual replica has logged that it is stale.
    pub fn marked_stale(&mut self) {
        if std::mem::take(&mut self.marking_stale)
            && let Some(membership) = &mut self.membership
        {
            membership.stale = false;
            self.durable = false;
        }
    }

    /// All partitions have been rebuilt, durably.
    pub fn rebuilt(&mut self) {
        let Some(membership) = self.membership.as_mut().filter(|known| known.rebuilding) else {
            return;
        };
        // A peer has reported a new loss since the rebuild was resumed.
        if self.resumed && !membership.replicas_reset {
            return;
        }
        membership.rebuilding = false;
        membership.replicas_reset = false;
        self.resumed = false;
        self.durable = false;
        self.watermarks.forget_starts();
    }

    /// Records a connected peer's durable LSN, which may be stale.
    pub fn told(&mut self, node: NodeId, durable: Lsn) {
        if let Some(nonce) = self.duplicates.process(node) {
            self.watermarks.reported(node, nonce, durable);
        }
    }

    /// The record to write under [`WATERMARKS_KEY`](super::WATERMARKS_KEY), if it is time to.
    pub fn watermarks_due(&mut self, now: Mono) -> Option<Bytes> {
        self.watermarks_due_every(PERSIST_EVERY, now)
    }

    /// [`Bootstrap::watermarks_due`] for a driver that can afford a record every `interval`.
    pub fn watermarks_due_every(&mut self, interval: Duration, now: Mono) -> Option<Bytes> {
        // A loss that the starts have shown must be in the durable membership before they go.
        if self.durable && self.nodes().len() <= self.met.len() + 1 && self.missing().is_empty() {
            self.watermarks.starts_checked();
        }
        self.watermarks.due(now, interval)
    }

    /// The record that was due could not be written, so it is due again.
    pub const fn watermarks_unwritten(&mut self) {
        self.watermarks.unwritten();
    }

    /// When [`Bootstrap::watermarks_due`] may have something.
    #[must_use]
    pub fn next_watermarks(&self) -> Option<Mono> {
        self.watermarks.next_due()
    }
}
