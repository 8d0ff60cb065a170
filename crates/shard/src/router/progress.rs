//! Keeps waiting for a request while its replica reports that it runs.

use kvorum_core::{NodeId, limits};
use kvorum_replication::Ticket;

use super::pending::{Origin, Stage};
use super::{Context, Router};
use crate::wire::Envelope;

impl Router {
    /// Extends the deadline of a request, and passes the report on to the peer that has sent it.
    pub(crate) fn note_progress(&mut self, ticket: Ticket, ctx: &mut Context<'_>) {
        let origin = self.requests.extend(ticket, ctx.now + limits::DEFAULT_DEADLINE);
        if let Some(Origin::Peer { node, id, incarnation }) = origin
            && ctx.links.incarnation(node) == Some(incarnation)
        {
            ctx.links.push(node, &Envelope::Progress { id }, ctx.out);
        }
    }

    /// Takes a peer's report on a request that was forwarded to it.
    pub(crate) fn on_progress(&mut self, from: NodeId, id: Ticket, ctx: &mut Context<'_>) {
        let stage = self.requests.get(id).map(|pending| pending.stage);
        if matches!(stage, Some(Stage::Forwarded { to, .. }) if to == from) {
            self.note_progress(id, ctx);
        }
    }
}
