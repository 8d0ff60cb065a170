//! Single-replica reads that bypass the quorum, for operators who compare replicas.

use kvorum_core::{Consistency, Error, Executed, NodeId, Queue, Request};
use kvorum_replication::{Peers, Ticket};

use super::pending::{Origin, Pending, Stage};
use super::{Context, Decision, Router};
use crate::admission;
use crate::wire::Envelope;

impl Router {
    /// Has a read answered by the replica on `node` alone.
    pub(crate) fn submit_to(
        &mut self,
        node: NodeId,
        ticket: Ticket,
        request: Request,
        ctx: &mut Context<'_>,
    ) {
        let origin = Origin::Client(ticket);
        if let Err(error) = self.ask_single(node, origin, request, ctx) {
            self.answer(origin, Err(error), ctx);
        }
    }

    fn ask_single(
        &mut self,
        node: NodeId,
        origin: Origin,
        mut request: Request,
        ctx: &mut Context<'_>,
    ) -> Result<(), Error> {
        let follows = request.consistency.take() == Some(Consistency::Follower);
        let route = admission::route(&request, None, ctx.layout, ctx.now)?;
        if request.op.is_write() || !ctx.layout.replicas(route.partition).contains(&node) {
            return Err(Error::invalid(format!("node {node} holds no replica that can be asked")));
        }
        // It answers by itself, however old what it holds is, unless it is asked to catch up first.
        let alone = match route.strong {
            true if follows => Consistency::Follower,
            true => Consistency::Stale { max_ms: u32::MAX },
            false => Consistency::One,
        };
        request.consistency = Some(alone);
        let weight = admission::weight(&request, route, ctx.layout, ctx.store);
        // The request is not routed to a leader, so a refusal is final. Its receiver sets the stage.
        let pending = Pending::new(origin, Stage::Backoff { until: ctx.now }, weight);
        if node == ctx.options.me {
            let nobody = || Error::NotServing("it does not know its partitions yet".into());
            let group = ctx.groups.index(route.partition).ok_or_else(nobody)?;
            let ticket = self.requests.insert(Pending { stage: Stage::Group(group), ..pending });
            self.decisions.push_back(Decision::Inspect { group, ticket, request });
            return Ok(());
        }
        if !ctx.links.is_up(node) {
            return Err(Error::Unavailable { need: 1, live: 0 });
        }
        let deadline = request.deadline;
        let timeout = deadline.since(ctx.now);
        let id = self.requests.next_ticket();
        let envelope = Envelope::Forward { id, timeout, attempt: None, relay_to: None, request };
        let full = Error::Overloaded { what: Queue::Peer, executed: Executed::No };
        let place = ctx.links.push(node, &envelope, ctx.out).ok_or(full)?;
        self.requests.insert(Pending {
            stage: Stage::Forwarded { to: node, relay_to: None, place, deadline },
            ..pending
        });
        Ok(())
    }
}
