//! Routes the messages of other replicas to the components.

use bytes::Bytes;
use kvorum_core::{Hlc, NodeId, mutated};

use super::Running;
use crate::raft::Mutation;
use crate::raft::error::Corrupted;
use crate::raft::id::ReplicaId;
use crate::raft::message::{RaftMessage, RepairMessage};
use crate::raft::options::Options;
use crate::raft::repair::{EntryRepair, offer_suffix};
use crate::raft::snapshot::SnapshotReceiver;
use crate::{Context, Event, Message};

impl Running {
    pub(super) fn message(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        from: NodeId,
        body: Bytes,
    ) -> Result<(), Corrupted> {
        let to = ctx.me;
        match RaftMessage::decode(body, from, to) {
            // Without room for the entries, drop the append; the leader resends it. The metadata
            // group is exempt, so that a full cluster can still be administered.
            Ok(RaftMessage::Raft(message))
                if !options.is_metadata() && !self.space.admit(ctx, from, &message) =>
            {
                ctx.out.count(Event::Shed);
                Ok(())
            }
            // A replica that may have lost the end of its log must not help elect a leader that
            // lacks it.
            Ok(RaftMessage::Raft(message))
                if self.tail_guard.as_ref().is_some_and(|guard| guard.blocks(&message)) =>
            {
                Ok(())
            }
            Ok(RaftMessage::Raft(message))
                if mutated!(options, Mutation::IgnoreSealedReplicas)
                    && RaftMessage::is_marked_sealed(&message) =>
            {
                Ok(())
            }
            Ok(RaftMessage::Raft(message)) => {
                self.balancer.heard(from, &message);
                if RaftMessage::releases(&message) {
                    self.reads.lease_mut().note_release(message.term);
                }
                if !message.entries.is_empty() {
                    let remaining = RaftMessage::lease(&message, options.limits.lease);
                    self.reads.lease_mut().received(remaining, ctx.now.mono);
                }
                offer_suffix(&self.consensus, options, ctx, from, &message);
                self.consensus.receive(message, ctx.peers)?;
                if self.consensus.concede_split_vote() {
                    self.balancer.leader_lost(&self.consensus, options, ctx);
                }
                Ok(())
            }
            Ok(RaftMessage::Suffix(suffix)) => {
                if options.is_metadata() || self.space.admit(ctx, from, &suffix.append) {
                    self.reads.lease_mut().received(options.limits.lease, ctx.now.mono);
                    self.consensus.take_suffix(&suffix);
                }
                Ok(())
            }
            Ok(RaftMessage::ReadIndexRequest(number)) => {
                self.reads.on_request(&self.consensus, ctx, from, number);
                Ok(())
            }
            Ok(RaftMessage::ReadIndexResponse(response)) => {
                self.reads.on_response(&mut self.consensus, ctx, from, response)
            }
            Ok(RaftMessage::Chunk(chunk)) => {
                // The last chunk of a snapshot replaces the log, so consensus restarts from the new
                // one.
                let Running { receiver, consensus, writer, .. } = self;
                let installed = receiver.on_chunk(consensus, writer, options, ctx, from, chunk);
                installed.map_or(Ok(()), |installed| self.restart(installed, options, ctx))
            }
            Ok(RaftMessage::ChunkAck(ack)) => {
                self.sender.on_ack(&mut self.consensus, ctx, from, ack);
                Ok(())
            }
            Ok(RaftMessage::Repair(message)) => {
                self.repair_message(ctx, from, message);
                Ok(())
            }
            Ok(RaftMessage::Uses(uses)) => {
                uses.adopt(self.consensus.log().clock_ms(ctx), options, ctx);
                Ok(())
            }
            Ok(RaftMessage::Space(shortage)) => {
                self.follower_space.on_report(from, shortage, ctx.now.mono);
                Ok(())
            }
            Ok(RaftMessage::Join(join)) => {
                // The request may be stale, so a leader waits for a member's snapshot request.
                let id = ReplicaId::new(from, join.generation).raft();
                let is_follower = self.consensus.leads() && self.consensus.progress(id).is_some();
                if let Some(clock) = self.consensus.log().state().lineage.sealed
                    && !join.complete
                    && !is_follower
                {
                    ctx.out.send(from, Message::Raft(RaftMessage::Sealed(clock).encode()));
                }
                self.mover.on_join(&mut self.consensus, options, from, join);
                Ok(())
            }
            Ok(RaftMessage::Sealed(clock)) => {
                // Only the leader knows that a complete replica cannot catch up from the log.
                if self.consensus.log().state().incomplete || self.consensus.leader() == Some(from)
                {
                    self.seal(clock, options, ctx);
                }
                Ok(())
            }
            Err(_) => {
                ctx.out.count(Event::Malformed);
                Ok(())
            }
        }
    }

    /// Seals this replica without the split entry, so that its children can fetch their own snapshots.
    fn seal(&mut self, clock: Hlc, options: &Options, ctx: &mut Context<'_>) {
        let state = self.consensus.log().state();
        // A sole voter needs no snapshot: the sender is from before a recovery.
        if state.is_sealed()
            || options.children.is_none()
            || self.consensus.leads()
            || state.conf.voters == [self.consensus.id()]
        {
            return;
        }
        self.abandon(ctx);
        self.receiver = SnapshotReceiver::default();
        let mut changes = Vec::new();
        self.consensus.log_mut().amend(
            |state| (state.incomplete, state.lineage.sealed) = (true, Some(clock)),
            &mut changes,
        );
        self.writer.write_atomic(changes);
    }

    fn repair_message(&mut self, ctx: &mut Context<'_>, from: NodeId, message: RepairMessage) {
        match message {
            RepairMessage::EntryRequest(at) => {
                EntryRepair::on_request(&self.consensus, ctx, from, at);
            }
            RepairMessage::Entry(entry)
                if !EntryRepair::accepts(self.consensus.log(), &entry, ctx.store) => {}
            RepairMessage::Entry(entry) => {
                if self.restore_entry(entry) {
                    ctx.out.count(Event::Repaired);
                }
            }
            RepairMessage::Compacted(index) => self.entry_repair.on_compacted(index),
            RepairMessage::TailRequest => {
                let term = self.consensus.term();
                let last = self.consensus.last();
                ctx.out.send(from, RepairMessage::Tail { term, last }.into());
            }
            RepairMessage::Tail { term, last } => {
                if let Some(guard) = &mut self.tail_guard {
                    guard.on_tail(&mut self.consensus, from, term, last);
                }
            }
        }
    }
}
