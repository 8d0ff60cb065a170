//! The versions that clients of the strong keyspaces were told.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::{Action, Hlc, KeyspaceId, Mono, Op, Outcome, Reply, Request, Step};
use kvorum_replication::Ticket;

/// A key had a value of this timestamp, as a client learned at a time.
#[derive(Debug)]
pub(crate) struct Acknowledged {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) key: Bytes,
    pub(crate) stamp: Hlc,
    pub(crate) at: Mono,
}

/// Matches the replies to writes with their requests.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements {
    pending: BTreeMap<Ticket, (KeyspaceId, Op)>,
    /// Oldest first.
    pub(super) all: Vec<Acknowledged>,
}

impl Acknowledgements {
    pub(super) fn asked(&mut self, ticket: Ticket, request: &Request) {
        if request.op.is_write() {
            self.pending.insert(ticket, (request.keyspace, request.op.clone()));
        }
    }

    pub(super) fn answered(&mut self, ticket: Ticket, outcome: &Outcome<Reply>, at: Mono) {
        if let (Some((keyspace, op)), Ok(reply)) = (self.pending.remove(&ticket), outcome) {
            let acknowledged = |(key, stamp)| Acknowledged { keyspace, key, stamp, at };
            self.all.extend(versions(&op, reply).into_iter().map(acknowledged));
        }
    }
}

fn versions(op: &Op, reply: &Reply) -> Vec<(Bytes, Hlc)> {
    match (op, reply) {
        (Op::Put { key, .. }, Reply::Written { version, .. }) => vec![(key.clone(), version.hlc)],
        (Op::Txn(txn), Reply::Txn(answer)) if answer.first_refusal().is_none() => {
            let steps = if answer.held { &txn.then } else { &txn.otherwise };
            let steps = steps.iter().zip(&answer.steps);
            // These report their own version even if the key is absent.
            let is_stored =
                |(step, _): &(&Step, _)| !matches!(step.action, Action::Watch | Action::Command(_));
            let stored = steps.filter(is_stored);
            stored.filter_map(|(step, done)| Some((step.key.clone(), done.version?.hlc))).collect()
        }
        (Op::Batch(ops), Reply::Batch(replies)) => {
            ops.iter().zip(replies).flat_map(|(op, reply)| versions(op, reply)).collect()
        }
        _ => Vec::new(),
    }
}
