//! Anti-entropy: finding and repairing what two replicas hold differently.
//!
//! The nodes compare one root per partition from time to time, and tell the replicas whether theirs
//! were equal. If not, the one with the lower node id begins a *session*: the letters of [`SyncMessage`]
//! go back and forth, always one question and its answer.
//!
//! ```text
//!   Open  ->  Opened            floors and promises, the sum of all slots of each keyspace
//!   Compare -> Unequal          sums of 64 ranges of slots, narrower each time, at last of the
//!                               buckets of a slot
//!   List  ->  Unmatched         prints of the items of unequal buckets, and what does not match
//!   Write ->  Written           what the other replica lacks or holds older
//!   Fetch ->  Fetched           what this one does
//!   Close                       whether they were clean, and up to where
//! ```
//!
//! The other replica answers from what it holds at that moment and keeps nothing but the name of the
//! session (`answer`); all state is with the one that asks (`session`, `transfer`).
//!
//! **Invariant:** no step of a session takes long, however much a slot holds: both replicas look at a
//! bounded number of records (`Limits::session_records`), and tell up to which place. Each step is paid
//! for out of the node's background allowance, on both sides.
//!
//! **One at a time.** A replica that lacks much lacks it against all others, which would all send it
//! the same. So it compares itself with one of them after the other: whoever wants to open a session
//! meanwhile is asked to come back later.
//!
//! **Clean.** A session ends clean up to the smaller of the two promises told at its beginning if of
//! every key one replica was seen to hold at or below that, the other was seen to hold that record or
//! a newer one. The levels are read at different moments, and need not be read at the same one:
//!
//! - Records of a key only ever get newer, and every reading lies behind both openings, so behind
//!   the promises that these told. What a replica held of a key when it promised is not newer than
//!   what any of its readings shows.
//! - Equal sums mean equal sets (with probability 1 − 2⁻⁶⁴): for each key of the range the two
//!   readings show the same.
//! - The keys of unequal buckets are gone through from place to place. Each lies between two places
//!   that were compared, and both replicas have read everything between these.
//! - Items that match have equal sums too; each one that does not was sent and answered with
//!   "applied" or "superseded", or was fetched and stored, or is counted as lacking.
//!
//! So of each key, one reading of one replica is at most as new as one reading of the other, both
//! ways. Records above the promises may differ: they hold nothing up.
//!
//! **Invariant:** what an answer shows is durable before it leaves, and the verdict waits until what
//! the asking replica has shown is durable too. So no loss of power turns clean into not clean.
//!
//! **Invariant:** records that are younger than the settle time are writes in flight: they are not
//! repaired. Records that may be purged are not compared: the other replica may have purged them.
//!
//! **Invariant:** a record that cannot be read is not shown, so the other replica sends its own.

mod answer;
mod diff;
mod message;
mod peer;
mod session;
mod transfer;
mod walk;

use kvorum_core::{Hlc, Lsn, Mono, NodeId, Refused, Store};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Options;
use super::floor::Floor;
use super::hint::Hints;
use super::pending::OpIds;
use crate::{Context, Message, OpId, Report, Root, Status};
use peer::{ENGAGED, Peer};
use session::Flow;

pub use message::{
    Bucket, Decline, Item, Listing, Opening, Ranges, SyncMessage, Unequal, Unmatched, Verdict,
};

/// The sessions of one replica.
#[derive(Debug)]
pub(super) struct Sync {
    /// All other members, in the order of their ids.
    peers: Vec<Peer>,
}

/// The replica while it handles one input of a session.
pub(super) struct At<'a, 'c> {
    pub(super) options: &'a Options,
    pub(super) floor: &'a mut Floor,
    pub(super) hints: &'a mut Hints,
    pub(super) ids: &'a mut OpIds,
    pub(super) ctx: &'a mut Context<'c>,
}

impl At<'_, '_> {
    /// The newest reading at which records are no writes in flight any more.
    fn settled(&self) -> Hlc {
        if self.options.repairs_the_young() {
            return Hlc(u64::MAX);
        }
        let now = self.ctx.now.wall_ms.max(self.ctx.clock.latest().wall_ms());
        let settle = u64::try_from(self.options.limits.settle.as_millis()).unwrap_or(u64::MAX);
        Hlc::from_wall_ms(now.saturating_sub(settle))
    }

    /// This replica and another one hold the same up to a reading. What was compared is not older than
    /// `began`.
    fn conclude(&mut self, with: NodeId, verdict: Verdict, began: Mono) {
        let Verdict { through: Some(through), complete } = verdict else { return };
        self.floor.clean_with(with, through);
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

impl Sync {
    pub(super) fn new(options: &Options) -> Sync {
        let mut members = options.members.clone();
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
        Sync { peers: members.into_iter().map(peer).collect() }
    }

    /// When a session wants to be woken.
    pub(super) fn wake(&self) -> Option<Mono> {
        self.peers.iter().filter_map(Peer::wake).min()
    }

    /// Whether a record was sent under this id.
    pub(super) fn has_sent(&self, op: OpId) -> bool {
        self.peers.iter().filter_map(|peer| peer.session.as_ref()).any(|s| s.has_sent(op))
    }

    /// The nodes have compared roots of `taken`; `equal` is the promise under which they were.
    pub(super) fn compared(
        &mut self,
        at: &mut At<'_, '_>,
        with: NodeId,
        taken: Mono,
        equal: Option<Hlc>,
    ) {
        let engaged = self.engaged(at);
        let Some(peer) = self.peer(with) else { return };
        match equal {
            Some(_) => {
                peer.wanted = false;
                at.conclude(with, Verdict { through: equal, complete: true }, taken);
            }
            None if at.ctx.me < with => {
                peer.wanted = true;
                peer.go_on(at, engaged);
            }
            // The other replica begins.
            None => {}
        }
    }

    /// Takes a letter.
    pub(super) fn on_letter(
        &mut self,
        at: &mut At<'_, '_>,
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
        } else if let SyncMessage::Close(verdict) = body {
            let told = peer.answering.take_if(|(known, _)| *known == session);
            if told.is_some_and(|(_, promise)| verdict.through <= Some(promise)) {
                at.conclude(from, verdict, peer.began);
            }
        } else if peer.session.as_ref().is_some_and(|mine| mine.id == session) {
            peer.on_answer(at, step, body);
        }
    }

    /// Takes the answer to a record that was sent.
    pub(super) fn on_written(
        &mut self,
        at: &mut At<'_, '_>,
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
    pub(super) fn lost(&mut self, at: &mut At<'_, '_>, node: NodeId) {
        let Some(peer) = self.peer(node) else { return };
        peer.answering = None;
        peer.wanted = false;
        if peer.session.is_some() {
            peer.after(at, Flow::Failed("the connection is lost"));
        }
    }

    /// This replica is to be rebuilt: nothing can be compared with what it holds.
    pub(super) fn abandon(&mut self, at: &mut At<'_, '_>) {
        for peer in &mut self.peers {
            (peer.answering, peer.wanted, peer.rest) = (None, false, None);
            if peer.session.is_some() {
                peer.after(at, Flow::Failed("this replica is to be rebuilt"));
            }
        }
    }

    /// The time has come that [`Sync::wake`] has told.
    pub(super) fn on_wake(&mut self, at: &mut At<'_, '_>) {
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
    fn engaged(&self, at: &At<'_, '_>) -> Option<NodeId> {
        self.peers.iter().find(|peer| peer.is_engaged(at)).map(|peer| peer.node)
    }

    fn peer(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|peer| peer.node == node)
    }
}

/// What this replica holds, in one number.
pub(super) fn root(options: &Options, floor: &Floor, store: &dyn Store) -> Root {
    let (first, last) = (*options.slots.start(), *options.slots.end());
    let mut hash = xxh3_64_with_seed(&floor.floor().0.to_le_bytes(), floor.promise().0);
    for &(keyspace, ..) in &options.keyspaces {
        // The keyspace is part of every item's hash.
        let sum = store.sum(keyspace, first, last);
        hash = xxh3_64_with_seed(&sum.to_le_bytes(), hash);
    }
    Root { hash, promise: floor.promise() }
}

/// Declines a letter of a replica that cannot know that this one is being rebuilt.
pub(super) fn decline(ctx: &mut Context<'_>, to: NodeId, (session, step): (OpId, u32)) {
    let body = SyncMessage::Declined(Decline::Rebuilding);
    ctx.out.send(to, Message::Sync { session, step, body });
}
