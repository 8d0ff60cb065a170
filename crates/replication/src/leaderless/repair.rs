//! Read repair: writes the newest record that a read found to the stale replicas.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Header, NodeId, Record, mutated};

use super::Options;
use super::answers::Answers;
use super::coordinator::Coordinator;
use super::read::Query;
use crate::leaderless::Mutation;
use crate::quorum::MemberSet;
use crate::{Message, OpId, Status, WriteKind};

/// A read repair that waits for a majority.
#[derive(Debug)]
pub(super) struct Repair {
    pub(super) record: Record,
    /// Members known to hold it or something newer.
    held: MemberSet,
    /// Members it was sent to.
    sent: MemberSet,
    /// Those of them that have not answered.
    outstanding: MemberSet,
}

impl Repair {
    pub(super) fn new(record: Record) -> Repair {
        let none = MemberSet::EMPTY;
        Repair { record, held: none, sent: none, outstanding: none }
    }

    /// Sends the record, once, to every member known not to hold it.
    pub(super) fn push(
        &mut self,
        at: &mut Coordinator<'_, '_>,
        answers: &Answers,
        timeout: Duration,
    ) {
        let members = &at.options.members;
        for (node, held) in answers.told() {
            if held.shows(&self.record.header()) {
                self.held.insert(members, node);
            } else if !self.sent.contains(members, node) && at.can_ask(node) {
                self.sent.insert(members, node);
                self.outstanding.insert(members, node);
                let op = at.op;
                at.send(node, push(at.options, op, self.record.clone(), timeout));
            }
        }
    }

    pub(super) fn on_answer(&mut self, members: &[NodeId], from: NodeId, status: Status) {
        self.outstanding.remove(members, from);
        let held = match status {
            Status::Applied { .. } | Status::Superseded(_) => true,
            // It has removed this very record, or would do so at once.
            Status::Late(horizon) => self.record.header().may_be_purged(horizon),
            Status::Rebuilding
            | Status::ClockSkew
            | Status::DiskFull
            | Status::IndexFull
            | Status::Overloaded
            | Status::NotReplica => false,
        };
        if held {
            self.held.insert(members, from);
        }
    }

    /// Notes that a member is lost, and with it perhaps its disk.
    pub(super) fn on_lost(&mut self, options: &Options, node: NodeId) {
        if !mutated!(options, Mutation::CountLostMembers) {
            self.held.remove(&options.members, node);
        }
        self.outstanding.remove(&options.members, node);
    }

    /// The members that hold the record.
    pub(super) const fn held(&self) -> MemberSet {
        self.held
    }

    /// Those, and the members that may yet confirm it.
    pub(super) const fn expected(&self) -> MemberSet {
        self.held.union(self.outstanding)
    }
}

/// Sends a record to every member known not to hold it, and waits for nobody.
pub(super) fn push_and_forget(
    at: &mut Coordinator<'_, '_>,
    answers: &Answers,
    record: &Record,
    timeout: Duration,
) {
    for (node, held) in answers.told() {
        if !held.shows(&record.header()) && at.can_ask(node) {
            at.send(node, push(at.options, OpId::NONE, record.clone(), timeout));
        }
    }
}

fn push(options: &Options, op: OpId, record: Record, timeout: Duration) -> Message {
    Message::Write { op, epoch: options.epoch(), record, kind: WriteKind::Repair, timeout }
}

/// The record that a header and a value make.
pub(super) fn record(question: &Query, header: Header, value: Bytes) -> Record {
    Record {
        keyspace: question.keyspace,
        slot: question.slot,
        key: question.key.clone(),
        version: header.version,
        value_type: header.value_type,
        tag: header.tag,
        expire_ms: header.expire_ms,
        value: (!header.tombstone).then_some(value),
    }
}
