//! Hinted handoff: tracks the keys that a member missed and replays their current records.
//!
//! For each member that did not acknowledge a write, the coordinator records the key but not the
//! value. Repeated writes of a key thus share one small hint, and replay never sends an overwritten
//! value. When the member returns, it receives the current local record, value or tombstone, as a
//! repair.
//!
//! That record is at least as new as the write only if the local replica accepted the write. If it
//! did not, or its record is corrupt, or the target exceeds the hint limits or is down too long,
//! the slot is durably marked instead (`dirty`) and anti-entropy checks it first. Hinted keys are
//! volatile; anti-entropy repairs those lost in a restart.
//!
//! A rebuilding member also gets hints: it may have copied the key before the write reached its
//! sources.
//!
//! **Invariant:** a hint is dropped only when the target acknowledges that version or a newer one,
//! or when its slot is dirty.
//!
//! **Invariant:** a target's hints across all partitions of the node stay within `hint_keys` and
//! `hint_bytes`, and those in flight within `hints_in_flight`.

pub(super) mod dirty;
mod target;

pub(super) use self::target::Replay;

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::{KeyspaceId, Mono, NodeId, Slot, Version};

use self::target::{Key, Target};
use super::Options;
use crate::{Context, OpId, Status};

/// A write that some members may not hold.
#[derive(Debug)]
pub(super) struct Missed {
    pub(super) keyspace: KeyspaceId,
    pub(super) slot: Slot,
    pub(super) key: Bytes,
    pub(super) version: Version,
    /// The members.
    pub(super) members: Vec<NodeId>,
    /// This node's own replica has said that it holds it, or something newer.
    pub(super) held: bool,
}

/// One replica's hints for the other members.
#[derive(Debug, Default)]
pub(super) struct Hints {
    /// One per other member, once [`Hints::set_members`] was called.
    targets: Vec<Target>,
    /// When one of them wants to be woken.
    wake: Option<Mono>,
}

impl Hints {
    /// Loads the dirty slots of new members, and forgets former ones.
    pub(super) fn set_members(&mut self, options: &Options, ctx: &mut Context<'_>) {
        for former in
            self.targets.extract_if(.., |target| !options.members.contains(&target.node()))
        {
            former.close(ctx);
        }
        for &node in options.members.iter().filter(|_| options.limits.hints) {
            if node != ctx.me && self.targets.iter().all(|target| target.node() != node) {
                self.targets.push(Target::open(options, ctx, node));
            }
        }
        self.set_wake();
    }

    /// When [`Hints::advance`] is wanted.
    pub(super) const fn wake(&self) -> Option<Mono> {
        self.wake
    }

    /// Something has changed for a target.
    fn set_wake(&mut self) {
        self.wake = self.targets.iter().filter_map(Target::wake).min();
    }

    /// Remembers a write for the members that may not hold it.
    pub(super) fn missed(&mut self, options: &Options, ctx: &mut Context<'_>, missed: &Missed) {
        let Missed { keyspace, slot, key, version, members, held } = missed;
        if self.targets.is_empty() {
            return;
        }
        let is_stored = || {
            let stored = ctx.store.header(*keyspace, *slot, key);
            stored.is_some_and(|s| s.header.version >= *version && !s.corrupt)
        };
        let held = *held || is_stored();
        for target in &mut self.targets {
            // What is not stored here cannot be sent from here: some member has it, this one
            // lacks it, and which one has it is not known.
            if !held {
                target.mark(*slot, ctx);
            } else if members.contains(&target.node()) {
                target.remember(options, ctx, Key::new(*keyspace, *slot, key));
            }
        }
        self.set_wake();
    }

    /// Whether a hint was sent to a member under this id.
    pub(super) fn awaits(&self, from: NodeId, op: OpId) -> bool {
        self.targets.iter().any(|target| target.node() == from && target.awaits(op))
    }

    /// Takes the answer to a hint.
    pub(super) fn on_answer(
        &mut self,
        ctx: &mut Context<'_>,
        (from, op): (NodeId, OpId),
        status: Status,
    ) {
        if let Some(target) = self.targets.iter_mut().find(|target| target.node() == from) {
            target.on_answer(ctx, op, status);
        }
        self.set_wake();
    }

    /// No answer of a member is to be expected any more.
    pub(super) fn on_lost(&mut self, node: NodeId, ctx: &Context<'_>) {
        if let Some(target) = self.targets.iter_mut().find(|target| target.node() == node) {
            target.on_lost(ctx.now.mono);
        }
        self.set_wake();
    }

    /// Does for all targets what it is time for.
    pub(super) fn advance(&mut self, replay: &mut Replay<'_, '_>) {
        for target in &mut self.targets {
            if target.wake().is_some_and(|wake| wake <= replay.ctx.now.mono) {
                target.advance(replay);
            }
        }
        self.set_wake();
    }

    /// The slots in which a member may differ by more than is remembered by key, in order.
    pub(super) fn dirty(&self, node: NodeId) -> impl DoubleEndedIterator<Item = Slot> {
        self.targets.iter().filter(move |target| target.node() == node).flat_map(Target::dirty)
    }

    /// This replica and a member were found equal in these slots, by what they have held since `began`.
    /// Slots that were marked since stay dirty.
    pub(super) fn cleaned(
        &mut self,
        node: NodeId,
        slots: &RangeInclusive<Slot>,
        began: Mono,
        ctx: &Context<'_>,
    ) {
        if let Some(target) = self.targets.iter_mut().find(|target| target.node() == node) {
            target.cleaned(slots, began, ctx.now.mono);
        }
        self.set_wake();
    }
}
