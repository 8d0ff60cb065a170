//! The lanes of a connection: one for each strong partition that it is using.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use kvorum_core::{Identity, KeyspaceId, Outcome, PartitionId, Reply, Request};
use kvorum_node::{CallId, Port};

use super::backoff::timeout;
use super::context::{Context, Owner};
use super::lane::Lane;

/// Keyed requests of one user for one strong keyspace.
#[derive(Default)]
pub(super) struct Lanes {
    /// The keyspace and the user, while any operation is unanswered.
    scope: Option<(KeyspaceId, Identity)>,
    /// The partition of each lane in use.
    partitions: Vec<PartitionId>,
    lanes: Vec<Lane>,
    /// Indices of the lanes that can start a request. The oldest command goes first, because the
    /// replies of all others are buffered until it is answered.
    ready: BinaryHeap<Reverse<(Owner, usize)>>,
    in_flight: usize,
    unanswered: usize,
}

impl Lanes {
    /// How many operations have no final outcome yet.
    pub(super) const fn unanswered(&self) -> usize {
        self.unanswered
    }

    pub(super) const fn has_in_flight(&self) -> bool {
        self.in_flight > 0
    }

    /// Whether a request can join those that are here.
    pub(super) fn accepts(&self, request: &Request) -> bool {
        self.scope.as_ref().is_none_or(|(keyspace, identity)| {
            *keyspace == request.keyspace && *identity == request.identity
        })
    }

    /// Queues a request that it [accepts](Lanes::accepts), or the follow-up of one just answered.
    pub(super) fn push(&mut self, owner: Owner, partition: PartitionId, request: Request) {
        self.scope.get_or_insert((request.keyspace, request.identity));
        let index =
            self.partitions.iter().position(|used| *used == partition).unwrap_or_else(|| {
                self.partitions.push(partition);
                self.lanes.resize_with(self.partitions.len(), Lane::new);
                self.lanes.len() - 1
            });
        let Some(lane) = self.lanes.get_mut(index) else { return };
        if lane.oldest().is_none() {
            self.ready.push(Reverse((owner, index)));
        }
        lane.push(owner, request.op, request.consistency);
        self.unanswered += 1;
    }

    /// Starts a request in the next ready lane; false if there is none or it must wait.
    pub(super) fn start_next(&mut self, context: &mut Context, port: &mut Port<'_>) -> bool {
        let lane = self.ready.peek().and_then(|Reverse((_, index))| self.lanes.get_mut(*index));
        let (Some(lane), Some((keyspace, identity))) = (lane, &self.scope) else { return false };
        let started = lane.start(&mut context.window, |op, consistency| {
            port.submit(Request {
                identity: identity.clone(),
                keyspace: *keyspace,
                deadline: port.node().now().mono + timeout(&op),
                op,
                consistency,
                min_version: None,
                key: None,
            })
        });
        if started {
            self.ready.pop();
            self.in_flight += 1;
        }
        started
    }

    /// Takes the outcome of a call.
    pub(super) fn complete(
        &mut self,
        call: CallId,
        outcome: Outcome<Reply>,
        context: &mut Context,
    ) {
        let mut lanes = self.lanes.iter_mut().enumerate();
        let Some((index, lane)) = lanes.find(|(_, lane)| lane.awaits(call)) else { return };
        self.in_flight -= 1;
        self.unanswered -= lane.complete(outcome, context);
        match lane.oldest() {
            Some(owner) => self.ready.push(Reverse((owner, index))),
            None => lane.reset(),
        }
        if self.unanswered == 0 {
            self.scope = None;
            self.partitions.clear();
            // With one lane kept, unpipelined commands allocate nothing here.
            self.lanes.truncate(1);
        }
    }
}
