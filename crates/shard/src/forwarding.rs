//! Forwarding of eventual-keyspace requests to a coordinating replica.
//!
//! The receiving node retries a request that was not executed on each replica in turn. It does not
//! retry a write with an unknown outcome, because eventual keyspaces do not deduplicate requests.

use kvorum_core::{Error, Executed, NodeId, PartitionId, Request};
use kvorum_replication::Peers;

use crate::admission::{self, Route};
use crate::pending::{Origin, Pending, Stage};
use crate::shard::{Shard, Turn};
use crate::wire::{Envelope, queue};

impl Shard {
    /// Sends a request to another replica of its partition that can take it. A replica forwards only
    /// what it must not stamp.
    pub(crate) fn forward(
        &mut self,
        mut pending: Pending,
        route: Route,
        request: Request,
        turn: &mut Turn<'_>,
    ) -> Result<(), Error> {
        let Route { partition, need, .. } = route;
        let here = self.groups.index(partition).is_some();
        let refusal =
            |other| if here { Error::ClockSkew { executed: Executed::No } } else { other };
        if matches!(pending.origin, Origin::Peer { .. }) {
            let text = "the nodes do not agree on who holds this key";
            return Err(refusal(Error::NotServing(text.into())));
        }
        let nobody = refusal(Error::Unavailable { need, live: 0 });
        let Some(to) = self.coordinator(partition, pending.hops) else {
            let is_up = |node: &NodeId| *node != self.options.me && self.links.is_up(*node);
            let full = Error::Overloaded { what: queue::PEER, executed: Executed::No };
            return Err(if self.layout().replicas(partition).iter().any(is_up) {
                full
            } else {
                nobody
            });
        };
        let deadline = request.deadline;
        let timeout = deadline.since(turn.now.mono);
        pending.request = Shard::kept(&pending, &request);
        let id = self.requests.next_ticket();
        let envelope = Envelope::Forward { id, timeout, attempt: None, request };
        let place = self.links.push(to, &envelope, turn.out).ok_or(nobody)?;
        let stage = Stage::Forwarded { to, place, deadline };
        self.requests.insert(Pending { stage, ..pending });
        Ok(())
    }

    /// The replica that is asked next: the willing ones first, and each time another one.
    fn coordinator(&self, partition: PartitionId, hops: u8) -> Option<NodeId> {
        let replicas = self.layout().replicas(partition);
        let turns = usize::from(hops).checked_rem(replicas.len())?;
        let usable = |node: &NodeId| *node != self.options.me && self.links.has_room(*node);
        // From the one whose turn it is on, and around.
        let around = replicas.iter().skip(turns).chain(replicas.iter().take(turns)).copied();
        around.filter(usable).min_by_key(|node| self.links.leader_preference(*node))
    }

    /// Whether another replica may do what this one did not.
    pub(crate) fn may_go_elsewhere(pending: &Pending, error: &Error) -> bool {
        let cannot = matches!(
            error,
            Error::NotServing(_)
                | Error::Unavailable { .. }
                | Error::ClockSkew { executed: Executed::No }
                | Error::CoordinatorLost { executed: Executed::No }
        );
        cannot && pending.seeks.is_none() && pending.request.is_some()
    }

    /// Asks another replica, because of what came of asking one. If all had their turn, that is the
    /// answer.
    pub(crate) fn go_elsewhere(&mut self, mut pending: Pending, error: Error, turn: &mut Turn<'_>) {
        pending.hop();
        let (origin, hops) = (pending.origin, usize::from(pending.hops));
        let request = pending.request.take();
        let gone_on = request.and_then(|request| {
            let route = admission::route(&request, self.layout(), turn.now.mono).ok()?;
            let others = self.layout().replicas(route.partition).len();
            (hops < others).then(|| self.forward(pending, route, *request, turn))
        });
        match gone_on {
            Some(Ok(())) => {}
            Some(Err(error)) => self.answer(origin, Err(error), turn),
            None => self.answer(origin, Err(error), turn),
        }
    }
}
