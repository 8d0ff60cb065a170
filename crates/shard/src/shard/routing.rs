//! Runs the router, and carries out its decisions.

use kvorum_core::{CrossSlotLog, Op, Request};
use kvorum_core::{Outcome, PartitionId, Reply};
use kvorum_replication::{Input, Ticket};

use super::Shard;
use crate::Out;
use crate::control::CONTROL_TICKET;
use crate::control::Control;
use crate::router::{Context, Decision, Router};
use crate::turn::Turn;

impl Shard {
    /// Lets the router act, and carries out what it decides.
    pub(super) fn route<T>(
        &mut self,
        turn: &mut Turn<'_>,
        act: impl FnOnce(&mut Router, &mut Context<'_>) -> T,
    ) -> T {
        let mut context = Context {
            now: turn.now.mono,
            options: &self.options,
            layout: &self.layout,
            region: &self.region,
            session: self.options.seed ^ u64::from(self.clock.writer().0),
            has_new_formats: self.control.as_deref().is_none_or(Control::has_new_formats),
            time: &self.time,
            contacts: &self.contacts,
            groups: &self.groups,
            pace: &self.pace,
            store: turn.store,
            links: &mut self.links,
            out: turn.out,
        };
        let result = act(&mut self.router, &mut context);
        while let Some(decision) = self.router.next_decision() {
            self.execute(decision, turn);
        }
        result
    }

    fn execute(&mut self, decision: Decision, turn: &mut Turn<'_>) {
        match decision {
            Decision::Reply { ticket, outcome } => self.reply(ticket, outcome, turn),
            Decision::Evaluate { group, ticket, request, attempt, from_peer } => {
                if let (Some(entry), Some(control)) =
                    (self.groups.get_mut(group), &mut self.control)
                {
                    entry.operations += request.op.parts().len() as u64;
                    if matches!(request.op, Op::Batch(_))
                        && !self.layout.is_sharded(request.keyspace)
                    {
                        note_pipeline(&self.options.cross_slot, &request);
                    }
                    if entry.partition == PartitionId::METADATA
                        && from_peer
                        && request.op.is_write()
                    {
                        let round_trip = self.pace.farthest(self.layout.nodes());
                        control.yield_to_command(round_trip, turn.now.mono);
                    }
                }
                self.local.push_back((group, Input::Request { ticket, request, attempt }));
            }
            Decision::Coordinate { group, ticket, request } => {
                self.handle(group, Input::Request { ticket, request, attempt: None }, 0, turn);
            }
            Decision::Inspect { group, ticket, request } => {
                self.local.push_back((group, Input::Request { ticket, request, attempt: None }));
            }
        }
    }

    fn reply(&mut self, ticket: Ticket, mut outcome: Outcome<Reply>, turn: &mut Turn<'_>) {
        if ticket == CONTROL_TICKET {
            self.notify_control(|control| control.on_reply(outcome));
        } else if super::stalled_moves::TICKETS.contains(&ticket.0) {
            self.advance_move(ticket, outcome, turn);
        } else {
            if let Ok(reply) = &mut outcome {
                self.publish_from(reply);
            }
            turn.out.push(Out::Reply { ticket, outcome });
        }
    }
}

/// Notes a batch whose writes a split would no longer keep in order.
fn note_pipeline(log: &CrossSlotLog, request: &Request) {
    let written = request.op.parts().iter().filter(|op| op.is_write()).filter_map(|op| match op {
        Op::Txn(txn) => txn.then.first().map(|step| &step.key),
        op => op.key(),
    });
    if let Some([one, other]) = CrossSlotLog::spanning(written) {
        let user = || Some(format!("user {}", request.identity.user()?));
        log.note(request.keyspace, CrossSlotLog::PIPELINE, [one, other], user);
    }
}
