//! Holds requests while the corrupt values that they need are fetched.
//!
//! A held request has had no effect, so it simply starts again when its fetch ends.

use std::collections::BTreeSet;

use kvorum_commands::FullKey;
use kvorum_core::{
    Change, Error, Executed, KeyspaceId, Mono, NodeId, Queue, ReadError, Request, RequestId, Slot,
    mutated,
};

use crate::raft::Mutation;
use crate::raft::dedup::is_dedup_record;
use crate::raft::log::{Lineage, LogKeys};
use crate::raft::options::Options;
use crate::value_repair::{Fetched, ValueRepair};
use crate::{Context, Found, Message, OpId, Ticket};

const CORRUPT: Error = Error::Corrupt { executed: Executed::No };

/// The value repair of a strong replica, and the requests that wait for it.
#[derive(Debug)]
pub(crate) struct ValueFetcher {
    repair: ValueRepair,
    held: Vec<(OpId, Blocked)>,
    held_bytes: usize,
    /// The slots in which corruption was reported.
    suspects: BTreeSet<(KeyspaceId, Slot)>,
}

/// A request that met a corrupt value.
#[derive(Debug)]
pub(crate) struct Blocked {
    pub(crate) ticket: Ticket,
    pub(crate) request: Request,
    pub(crate) id: Option<RequestId>,
    pub(crate) key: FullKey,
}

impl ValueFetcher {
    pub(crate) fn new(options: &Options) -> ValueFetcher {
        let peers = if mutated!(options, Mutation::FetchNoValues) {
            &[]
        } else {
            options.members.as_slice()
        };
        let repair = ValueRepair::new(peers, mutated!(options, Mutation::RepairWithAnyVersion));
        ValueFetcher { repair, held: Vec::new(), held_bytes: 0, suspects: BTreeSet::new() }
    }

    /// Starts over with other peers.
    pub(crate) fn reconfigure(&mut self, options: &Options, ctx: &mut Context<'_>) {
        let old = std::mem::replace(self, ValueFetcher::new(options));
        for (keyspace, slot) in old.suspects {
            self.suspect(keyspace, slot, ctx.now.mono);
        }
        for (_, blocked) in old.held {
            self.hold(blocked, options, ctx);
        }
    }

    pub(crate) const fn wake(&self) -> Option<Mono> {
        self.repair.wake()
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.held.is_empty()
    }

    pub(crate) fn suspect(&mut self, keyspace: KeyspaceId, slot: Slot, now: Mono) {
        self.suspects.insert((keyspace, slot));
        self.repair.suspect(keyspace, slot, now);
    }

    pub(crate) fn on_held(&mut self, ctx: &mut Context<'_>, from: NodeId, op: OpId, found: Found) {
        self.repair.on_held(ctx, from, op, found);
    }

    /// Holds a request and fetches its value.
    pub(crate) fn hold(&mut self, blocked: Blocked, options: &Options, ctx: &mut Context<'_>) {
        if self.held_bytes >= options.limits.max_queued_bytes {
            let what = Queue::Repair;
            ctx.out.reply(blocked.ticket, Err(Error::Overloaded { what, executed: Executed::No }));
        } else if let Some(op) = self.repair.fetch(ctx, blocked.key.clone()) {
            self.held_bytes += blocked.weight();
            self.held.push((op, blocked));
        } else {
            ctx.out.reply(blocked.ticket, Err(CORRUPT));
        }
    }

    /// Advances the fetches. Fails the requests for lost values and returns those to start again.
    pub(crate) fn advance(
        &mut self,
        lineage: &Lineage,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Vec<Blocked> {
        let ended = self.repair.advance(ctx, |record| {
            !record.keyspace.is_local() || is_dedup_record(LogKeys::of(options), lineage, record)
        });
        let mut resumed = Vec::new();
        if ended.is_empty() {
            return resumed;
        }
        for (op, blocked) in self.held.extract_if(.., |(op, _)| ended.contains_key(op)) {
            self.held_bytes -= blocked.weight();
            if ended.get(&op) == Some(&Fetched::Lost) {
                // A reader of the feed would retry any other error until the record is trimmed.
                let error = if blocked.key.0.holds_history() { Error::Compacted } else { CORRUPT };
                ctx.out.reply(blocked.ticket, Err(error));
            } else {
                resumed.push(blocked);
            }
        }
        resumed
    }

    /// Fails the requests whose deadline is not after `now`.
    pub(crate) fn fail_overdue(&mut self, now: Mono, error: &Error, ctx: &mut Context<'_>) {
        for (_, blocked) in self.held.extract_if(.., |(_, held)| held.request.deadline <= now) {
            self.held_bytes -= blocked.weight();
            ctx.out.reply(blocked.ticket, Err(error.clone()));
        }
    }
}

impl Blocked {
    fn weight(&self) -> usize {
        self.request.op.weight() + Change::OVERHEAD
    }
}

/// Answers a peer's fetch. Stored values are committed, so even an `incomplete` replica can help.
pub(crate) fn answer_fetch(
    (keyspace, slot, key): &FullKey,
    incomplete: bool,
    options: &Options,
    ctx: &mut Context<'_>,
    (from, op): (NodeId, OpId),
) {
    let known = *keyspace == KeyspaceId::RAFT || options.keyspaces.contains(keyspace);
    let found = match known.then(|| ctx.store.value(*keyspace, *slot, key)) {
        None => Found::NotReplica,
        Some(Ok(Some((stored, value)))) => Found::Record(stored.header, value),
        Some(Err(ReadError::Corrupt(header))) => Found::Corrupt(header),
        Some(Ok(None)) if incomplete => Found::Rebuilding,
        Some(Ok(None)) => return,
    };
    ctx.out.send(from, Message::Held { op, found });
}
