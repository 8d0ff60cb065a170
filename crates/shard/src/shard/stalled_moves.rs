//! Finishes the [moves of keys](kvorum_commands::moves) whose driver has gone, for the partitions that
//! this node leads.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use kvorum_commands::moves::{Move, Side};
use kvorum_core::moves::MoveIntent;
use kvorum_core::{Consistency, Identity, KeyspaceId, Op, Outcome, Reply, Request, Txn, limits};
use kvorum_replication::Ticket;

use super::Shard;
use crate::control::CONTROL_TICKET;
use crate::router::Origin;
use crate::turn::Turn;

/// One for each move that is driven at a time. Leaders report the others again.
pub(super) const TICKETS: Range<u64> = CONTROL_TICKET.0 - 16..CONTROL_TICKET.0;

/// The moves that are driven, by the ticket of their requests.
pub(super) type StalledMoves = BTreeMap<Ticket, (MoveIntent, Bytes, Move)>;

impl Shard {
    pub(super) fn resume_move(&mut self, key: Bytes, intent: MoveIntent, turn: &mut Turn<'_>) {
        let moves = &mut self.stalled_moves;
        let is_driven = moves.values().any(|(own, moved, _)| *own == intent && *moved == key);
        let free = TICKETS.map(Ticket).find(|ticket| !moves.contains_key(ticket));
        // An older layout cannot tell a new destination from one that was dropped.
        let Some(ticket) =
            free.filter(|_| !is_driven && self.layout.version() >= intent.layout_version)
        else {
            return;
        };
        let destination = self.layout.keyspace(intent.destination);
        let has_destination = destination.is_some_and(|keyspace| !keyspace.is_retired());
        let (driver, txn) = Move::resume(key.clone(), intent.id, has_destination);
        moves.insert(ticket, (intent, key, driver));
        self.submit_step(ticket, intent.id.source, txn, turn);
    }

    pub(super) fn advance_move(
        &mut self,
        ticket: Ticket,
        outcome: Outcome<Reply>,
        turn: &mut Turn<'_>,
    ) {
        let Some((intent, _, driver)) = self.stalled_moves.get_mut(&ticket) else { return };
        let (keyspace, txn) = match driver.advance(outcome) {
            ControlFlow::Continue((Side::Source, txn)) => (intent.id.source, txn),
            ControlFlow::Continue((Side::Destination, txn)) => (intent.destination, txn),
            // If the intent is still there, its leader reports it again.
            ControlFlow::Break(_) => return drop(self.stalled_moves.remove(&ticket)),
        };
        self.submit_step(ticket, keyspace, txn, turn);
    }

    fn submit_step(&mut self, ticket: Ticket, keyspace: KeyspaceId, txn: Txn, turn: &mut Turn<'_>) {
        let op = Op::Txn(txn);
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace,
            consistency: (!op.is_write()).then_some(Consistency::Lease),
            op,
            min_version: None,
            key: None,
            deadline: turn.now.mono + limits::MAX_DEADLINE,
            layout_version: Request::CURRENT_LAYOUT,
        };
        self.route(turn, |router, ctx| router.submit(Origin::Client(ticket), request, None, ctx));
    }
}
