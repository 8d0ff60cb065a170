//! Anti-entropy: finds and repairs differences between two replicas. It descends a hierarchy of
//! additive digests ([`kvorum_core::digest`]) as other stores descend a Merkle tree.
//!
//! Nodes periodically compare one root digest per partition. On a mismatch, the replica with the
//! lower node id initiates a *session* of [`SyncMessage`] requests and responses, one at a time.
//!
//! ```text
//!   Open  ->  Opened            GC horizons, write fences and the digest of each keyspace
//!   Compare -> Unequal          sums of 64 ranges of slots, narrower each time, at last of the
//!                               buckets of a slot
//!   List  ->  Unmatched         fingerprints of unequal buckets, and the mismatches
//!   Write ->  Written           what the other replica lacks or holds older
//!   Fetch ->  Fetched           what this one does
//!   Close                       whether they were clean, and up to where
//! ```
//!
//! The responder answers from its current data and keeps only the session id (`answer`). The
//! initiator holds all other state (`session`, `transfer`).
//!
//! **Invariant:** each step examines a bounded number of records (`Limits::session_records`),
//! however large the slot, and reports the position it reached. Both sides charge it to their
//! background rate limit.
//!
//! **One at a time.** All peers of a lagging replica would send it the same records. So it runs one
//! session at a time and tells other initiators to retry later.
//!
//! **Clean.** A session ends *clean* up to the lower of the two write fences exchanged at its start
//! if, for every record seen on one replica at or below that fence, the other was seen to hold it
//! or a newer one. No consistent snapshot is needed:
//!
//! - A key's version only increases, and every read follows the exchange of fences. So each read is
//!   at least as new as the replica's record when it raised its fence.
//! - Equal sums mean equal sets (with probability 1 − 2⁻⁶⁴): both reads agree on every key of the
//!   range.
//! - Unequal buckets are compared in consecutive key ranges. Every key falls into one, which both
//!   replicas read completely.
//! - Matching items have equal sums too. Every other item was sent and answered with "applied" or
//!   "superseded", or fetched and stored, or counted as missing.
//!
//! So for each key and in both directions, some read of one replica is no newer than some read of
//! the other. Differences above the fences do not prevent a clean result.
//!
//! **Invariant:** a response is sent only once the data it reflects is durable, and the result
//! waits for the initiator's data too. A power failure cannot invalidate a clean result.
//!
//! **Invariant:** records that are younger than the settle time are writes in flight: they are not
//! repaired. Records that may be purged are not compared: the other replica may have purged them.
//!
//! **Invariant:** an unreadable record matches nothing, so the peer sends its own. If the peer has
//! none as new, the session is not clean, whichever side initiated it.

mod answer;
mod diff;
mod message;
mod peer;
mod session;
mod transfer;
mod walk;

use kvorum_core::{Hlc, Lsn, Mono, NodeId, Refused, Store, mutated};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Options;
use super::hint::Hints;
use super::horizon::Horizon;
use super::pending::OpIds;
use crate::leaderless::Mutation;
use crate::{Context, Message, OpId, Report, Root, Status};
use peer::{ENGAGED, Peer};
use session::Flow;

pub use message::{
    Bucket, Decline, Item, Listing, Opening, Ranges, SyncMessage, SyncResult, Unequal, Unmatched,
};

/// The anti-entropy sessions of one replica.
#[derive(Debug)]
pub(super) struct AntiEntropy {
    /// All other members, in the order of their ids.
    peers: Vec<Peer>,
}

/// The replica's context for one session input.
pub(super) struct SyncContext<'a, 'c> {
    pub(super) options: &'a Options,
    pub(super) horizon: &'a mut Horizon,
    pub(super) hints: &'a mut Hints,
    pub(super) ids: &'a mut OpIds,
    pub(super) ctx: &'a mut Context<'c>,
}

impl SyncContext<'_, '_> {
    /// The newest reading at which records are no writes in flight any more.
    fn settled(&self) -> Hlc {
        // A hybrid clock that is ahead stands still, and its versions would never grow old.
        if mutated!(self.options, Mutation::SkipSettle)
            || self.ctx.clock.is_ahead(self.ctx.now.wall_ms)
        {
            return Hlc(u64::MAX);
        }
        let now = self.ctx.now.wall_ms.max(self.ctx.clock.latest().wall_ms());
        let settle = u64::try_from(self.options.limits.settle.as_millis()).unwrap_or(u64::MAX);
        Hlc::from_wall_ms(now.saturating_sub(settle)).max(self.horizon.expedited())
    }

    /// This replica and another one hold the same up to a reading. What was compared is not older than
    /// `began`.
    fn conclude(&mut self, with: NodeId, result: SyncResult, began: Mono) {
        let SyncResult { through: Some(through), complete } = result else { return };
        self.horizon.clean_with(with, through);
        if complete {
            self.hints.cleaned(with, &self.options.slots, began, self.ctx);
            self.ctx.out.report(Report::Clean { with, through });
        }
    }
}

/// The newest record in the log: what is stored now is durable once this is.
fn newest(ctx: &mut Context<'_>) -> Result<Lsn, Refused> {
    ctx.store.commit(&[])
}

impl AntiEntropy {
    pub(super) fn new(options: &Options) -> AntiEntropy {
        let mut members = options.assignment.current.clone();
        members.sort_unstable();
        let peer = |node| Peer {
            node,
            session: None,
            answering: None,
            answered: Mono::default(),
            began: Mono::default(),
            wanted: false,
            not_before: Mono::default(),
            refusals: 0,
            rest: None,
        };
        AntiEntropy { peers: members.into_iter().map(peer).collect() }
    }

    /// When a session wants to be woken.
    pub(super) fn wake(&self) -> Option<Mono> {
        self.peers.iter().filter_map(Peer::wake).min()
    }

    /// Whether a record was sent under this id.
    pub(super) fn has_sent(&self, op: OpId) -> bool {
        self.peers.iter().filter_map(|peer| peer.session.as_ref()).any(|s| s.has_sent(op))
    }

    /// The nodes have compared roots of `taken`; `equal` is the write fence under which they were.
    pub(super) fn compared(
        &mut self,
        at: &mut SyncContext<'_, '_>,
        with: NodeId,
        taken: Mono,
        equal: Option<Hlc>,
    ) {
        let engaged = self.engaged(at);
        let Some(peer) = self.peer(with) else { return };
        match equal {
            Some(_) => {
                peer.wanted = false;
                at.conclude(with, SyncResult { through: equal, complete: true }, taken);
            }
            None if at.ctx.me < with => {
                peer.wanted = true;
                peer.go_on(at, engaged);
            }
            // The other replica begins.
            None => {}
        }
    }

    /// Begins the sessions that an early GC round waits for.
    pub(super) fn expedite(&mut self, at: &mut SyncContext<'_, '_>) {
        for peer in &mut self.peers {
            if at.ctx.me < peer.node && at.horizon.awaits_comparison(peer.node) {
                peer.expedite();
            }
        }
        self.on_wake(at);
    }

    /// Takes a message.
    pub(super) fn on_message(
        &mut self,
        at: &mut SyncContext<'_, '_>,
        from: NodeId,
        (session, step): (OpId, u32),
        body: SyncMessage,
    ) {
        let me = at.ctx.me;
        if from == me {
            // A session that has waited for this node's log.
            let mine = |peer: &&mut Peer| peer.session.as_ref().is_some_and(|s| s.id == session);
            if let Some(peer) = self.peers.iter_mut().find(mine) {
                peer.on_answer(at, step, body);
            }
            return;
        }
        let engaged = self.engaged(at).is_some_and(|with| with != from);
        let Some(peer) = self.peer(from) else { return };
        if engaged && matches!(body, SyncMessage::Open(_)) {
            let body = SyncMessage::Later(ENGAGED);
            at.ctx.out.send(from, Message::Sync { session, step, body });
        } else if body.asks() {
            peer.answer(at, session, step, body);
        } else if let SyncMessage::Close(result) = body {
            let told = peer.answering.take_if(|(known, _)| *known == session);
            if told.is_some_and(|(_, fence)| result.through <= Some(fence)) {
                at.conclude(from, result, peer.began);
            }
        } else if peer.session.as_ref().is_some_and(|mine| mine.id == session) {
            peer.on_answer(at, step, body);
        }
    }

    /// Takes the answer to a record that was sent.
    pub(super) fn on_written(
        &mut self,
        at: &mut SyncContext<'_, '_>,
        from: NodeId,
        op: OpId,
        status: Status,
    ) {
        let Some(peer) = self.peer(from) else { return };
        let Some(session) = peer.session.as_mut().filter(|session| session.has_sent(op)) else {
            return;
        };
        let flow = session.on_written(at, op, status);
        peer.after(at, flow);
    }

    /// The connection to a node is lost, and whatever was in flight.
    pub(super) fn lost(&mut self, at: &mut SyncContext<'_, '_>, node: NodeId) {
        let Some(peer) = self.peer(node) else { return };
        peer.answering = None;
        peer.wanted = false;
        if peer.session.is_some() {
            peer.after(at, Flow::Failed("the connection is lost"));
        }
    }

    /// Ends all sessions.
    pub(super) fn abandon(&mut self, at: &mut SyncContext<'_, '_>, reason: &'static str) {
        for peer in &mut self.peers {
            (peer.answering, peer.wanted, peer.rest) = (None, false, None);
            if peer.session.is_some() {
                peer.after(at, Flow::Failed(reason));
            }
        }
    }

    /// The time has come that [`AntiEntropy::wake`] has told.
    pub(super) fn on_wake(&mut self, at: &mut SyncContext<'_, '_>) {
        let mut engaged = self.engaged(at);
        for peer in &mut self.peers {
            if peer.wake().is_none_or(|wake| wake > at.ctx.now.mono) {
                continue;
            }
            match &mut peer.session {
                Some(session) => {
                    let flow = session.on_wake(at);
                    peer.after(at, flow);
                }
                None => peer.go_on(at, engaged),
            }
            engaged = engaged.or_else(|| peer.session.as_ref().map(|session| session.with));
        }
    }

    /// With whom this replica compares itself at present.
    fn engaged(&self, at: &SyncContext<'_, '_>) -> Option<NodeId> {
        self.peers.iter().find(|peer| peer.is_engaged(at)).map(|peer| peer.node)
    }

    fn peer(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|peer| peer.node == node)
    }
}

/// What this replica holds, in one number.
pub(super) fn root(options: &Options, horizon: &Horizon, store: &dyn Store) -> Root {
    let first = *options.slots.start();
    let last = *options.slots.end();
    let mut hash = xxh3_64_with_seed(&horizon.horizon().0.to_le_bytes(), horizon.fence().0);
    for &(keyspace, ..) in &options.keyspaces {
        // The keyspace is part of every item's hash.
        let sum = store.sum(keyspace, first, last);
        hash = xxh3_64_with_seed(&sum.to_le_bytes(), hash);
    }
    Root { hash, fence: horizon.fence() }
}

/// Declines a message of a replica that cannot know that this one is being rebuilt.
pub(super) fn decline(ctx: &mut Context<'_>, to: NodeId, (session, step): (OpId, u32)) {
    let body = SyncMessage::Declined(Decline::Rebuilding);
    ctx.out.send(to, Message::Sync { session, step, body });
}
