//! The lanes of a connection: one for each strong partition that it is using.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use kvorum_core::{
    Consistency, Identity, KeyspaceId, Layout, Mono, Op, Outcome, Reply, Request, SLOTS, Slot,
};
use kvorum_node::{CallId, Port};

use super::backoff::timeout;
use super::context::{Context, Owner};
use super::lane::Lane;

/// The keyspace, the layout version and the user of a request.
pub(crate) type Scope = (KeyspaceId, u64, Identity);

/// Keyed requests of one user for one strong keyspace.
#[derive(Default)]
pub(super) struct Lanes {
    /// What the requests have in common, while any operation is unanswered.
    scope: Option<Scope>,
    /// How many partitions the keyspace had when the first operation was queued.
    partition_count: usize,
    /// The partition number of each lane in use.
    partitions: Vec<usize>,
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
        self.scope.as_ref().is_none_or(|(keyspace, version, identity)| {
            *keyspace == request.keyspace
                && *version == request.layout_version
                && *identity == request.identity
        })
    }

    /// Whether their keyspace has more partitions in a new layout.
    pub(super) fn were_split(&self, layout: &Layout) -> bool {
        self.scope.as_ref().is_some_and(|(keyspace, ..)| {
            layout.partitions(*keyspace).count() > self.partition_count
        })
    }

    /// All requests in command order. None may be in flight.
    pub(super) fn into_unsent(self) -> Vec<(Owner, Request)> {
        let Some(scope) = self.scope else { return Vec::new() };
        let unsent = self.lanes.into_iter().flat_map(Lane::into_unsent);
        let mut requests: Vec<_> =
            unsent.map(|(owner, op, level)| (owner, request(&scope, op, level, Mono(0)))).collect();
        requests.sort_by_key(|(owner, _)| *owner);
        requests
    }

    /// Queues a request that it [accepts](Lanes::accepts), or the follow-up of one just answered.
    pub(super) fn push(&mut self, owner: Owner, partition_count: usize, request: Request) {
        if self.scope.is_none() {
            self.scope = Some((request.keyspace, request.layout_version, request.identity));
            self.partition_count = partition_count;
        }
        let key = first_key(&request.op).filter(|_| self.partition_count > 1);
        let slot = key.map_or(0, |key| usize::from(Slot::of(key).get()));
        let partition = slot * self.partition_count / usize::from(SLOTS);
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
        let (Some(lane), Some(scope)) = (lane, &self.scope) else { return false };
        let started = lane.start(&mut context.window, |op, consistency| {
            let deadline = port.node().now().mono + timeout(&op);
            port.submit(request(scope, op, consistency, deadline))
        });
        if started {
            self.ready.pop();
            self.in_flight += 1;
        }
        started
    }

    /// Marks all operations of the only lane as being in flight in `call`.
    pub(super) fn adopt(&mut self, call: CallId, op: Op, context: &mut Context) {
        if let Some(lane) = self.ready.pop().and_then(|Reverse((_, at))| self.lanes.get_mut(at)) {
            lane.adopt(call, op, &mut context.window);
            self.in_flight += 1;
        }
    }

    /// Submits an operation at once, if a request is in flight.
    pub(super) fn overtake(&self, op: Op, port: &mut Port<'_>) {
        if let Some(scope) = self.scope.as_ref().filter(|_| self.has_in_flight()) {
            let deadline = port.node().now().mono + timeout(&op);
            // No fence may keep a blocked command from ending.
            let layout_version = Request::CURRENT_LAYOUT;
            port.submit(Request { layout_version, ..request(scope, op, None, deadline) });
        }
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

/// The key by which an operation is routed.
pub(super) fn first_key(op: &Op) -> Option<&Bytes> {
    match op {
        Op::Get { key, .. } | Op::Put { key, .. } | Op::Delete { key } => Some(key),
        Op::Txn(txn) => txn.then.first().map(|step| &step.key).or_else(|| txn.keys().next()),
        Op::Scan { .. }
        | Op::Count { .. }
        | Op::Kill { .. }
        | Op::Flush { .. }
        | Op::Batch(_)
        | Op::Feed(_)
        | Op::Dump(_)
        | Op::Load(_) => None,
    }
}

pub(super) fn request(
    scope: &Scope,
    op: Op,
    consistency: Option<Consistency>,
    deadline: Mono,
) -> Request {
    let (keyspace, layout_version, identity) = scope.clone();
    Request {
        identity,
        keyspace,
        op,
        consistency,
        min_version: None,
        key: None,
        deadline,
        layout_version,
    }
}
