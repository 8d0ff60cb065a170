//! Finishes the [moves of keys](kvorum_commands::moves) whose driver has gone, for the partitions that
//! this node leads.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use kvorum_commands::moves::{Move, Side};
use kvorum_core::moves::{MoveIntent, MoveRecord};
use kvorum_core::{Consistency, Identity, Op, Outcome, Reply, Request, Txn, limits};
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
    pub(super) fn resume_move(&mut self, key: Bytes, record: MoveRecord, turn: &mut Turn<'_>) {
        let intent = record.intent;
        let moves = &mut self.stalled_moves;
        let is_driven = moves.values().any(|(own, moved, _)| *own == intent && *moved == key);
        let free = TICKETS.map(Ticket).find(|ticket| !moves.contains_key(ticket));
        // An older layout cannot tell a new keyspace from one that was dropped.
        let Some(ticket) =
            free.filter(|_| !is_driven && self.layout.version() >= intent.layout_version)
        else {
            return;
        };
        let peer = if record.verdict.is_some() { intent.id.source } else { intent.destination };
        let has_peer = self.layout.keyspace(peer).is_some_and(|keyspace| !keyspace.is_retired());
        let (driver, step) = Move::resume(key.clone(), record, turn.now.wall_ms, has_peer);
        moves.insert(ticket, (intent, key, driver));
        self.submit_step(ticket, intent, step, turn);
    }

    pub(super) fn advance_move(
        &mut self,
        ticket: Ticket,
        outcome: Outcome<Reply>,
        turn: &mut Turn<'_>,
    ) {
        let Some((intent, _, driver)) = self.stalled_moves.get_mut(&ticket) else { return };
        let intent = *intent;
        match driver.advance(outcome) {
            ControlFlow::Continue(step) => self.submit_step(ticket, intent, step, turn),
            // If a record is still there, its leader reports it again.
            ControlFlow::Break(_) => drop(self.stalled_moves.remove(&ticket)),
        }
    }

    fn submit_step(
        &mut self,
        ticket: Ticket,
        intent: MoveIntent,
        (side, txn): (Side, Txn),
        turn: &mut Turn<'_>,
    ) {
        let keyspace = if side == Side::Source { intent.id.source } else { intent.destination };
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
