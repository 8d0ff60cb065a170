//! Switches the data path to a new layout, and reroutes the requests that this affects.

use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{Error, Executed, Layout, Mono, PartitionId, Request};
use kvorum_replication::Ticket;

use crate::admission;
use crate::groups::is_splitting;
use crate::pending::{Origin, Pending, Stage};
use crate::shard::{Shard, Turn};

/// How long a request waits for two nodes to agree on the layout.
const LAYOUT_DELAY: Duration = Duration::from_millis(5);

impl Shard {
    /// Drops and reconfigures groups. New ones are opened separately, after the teardown.
    pub(crate) fn switch_layout(&mut self, layout: &Arc<Layout>, turn: &mut Turn<'_>) {
        let old = std::mem::replace(&mut self.layout, Arc::clone(layout));
        self.links.set_layout(layout.version(), turn.out);
        self.rounds.forget();
        self.leaders.switch_layout(layout);
        self.adopt_orphans(turn.now.mono);
        let dropped = self.groups.retain(self.options.me, layout);
        for partition in
            layout.partitions_on(self.options.me).filter(|one| has_changed(*one, &old, layout))
        {
            let Some(group) = self.groups.index(partition) else { continue };
            self.groups.gather(group);
            self.drive(group, 0, turn, |group, context| group.reconfigure(context, layout));
        }
        let orphaned = |stage: &Stage| matches!(stage, Stage::Group(index) if dropped.binary_search(index).is_ok());
        for ticket in self.requests.tickets(orphaned) {
            let Some(pending) = self.requests.take(ticket) else { continue };
            self.reroute_orphan(ticket, pending, turn);
        }
    }

    /// Keeps listening for the answers to the writes of partitions that the layout no longer has.
    fn adopt_orphans(&mut self, now: Mono) {
        for entry in self.groups.iter() {
            let partition = entry.partition;
            let is_gone = self.layout.assignment(partition).is_none();
            let Some(group) = self.groups.index(partition).filter(|_| is_gone) else { continue };
            for write in entry.group.sent_writes() {
                let first = self.requests.get(write.ticket).and_then(|pending| pending.stamped);
                self.orphans.adopt((group, partition), first.unwrap_or(write.ticket), write, now);
            }
        }
    }

    /// Continues a request whose group is gone.
    fn reroute_orphan(&mut self, ticket: Ticket, mut pending: Pending, turn: &mut Turn<'_>) {
        let lost = Error::CoordinatorLost { executed: Executed::Unknown };
        if !pending.is_write {
            self.retry_stale(pending, turn);
        } else if pending.strong_partition.is_some() {
            self.retry_at_leader(pending, lost, turn);
        } else if let Some(request) = pending.request.take().filter(|request| {
            let route = admission::route(request, None, self.layout(), turn.now.mono);
            route.is_ok_and(|route| {
                self.layout().replicas(route.partition).contains(&self.options.me)
            })
        }) {
            // A child of the split re-stamps it with the same clock, so with a higher version.
            pending.stamped.get_or_insert(ticket);
            self.await_layout(pending, *request, turn);
        } else {
            self.answer(pending.origin, Err(lost), turn);
        }
    }

    /// Retries a request that was refused with [`Error::StaleLayout`].
    pub(crate) fn retry_stale(&mut self, mut pending: Pending, turn: &mut Turn<'_>) {
        if pending.strong_partition.is_some() && !matches!(pending.origin, Origin::Peer { .. }) {
            return self.retry_at_leader(pending, Error::NotLeader { leader: None }, turn);
        }
        let Some(request) = pending.request.take() else {
            return self.answer(pending.origin, Err(Error::StaleLayout), turn);
        };
        pending.hop();
        let route = admission::route(&request, None, self.layout(), turn.now.mono);
        let untried = route
            .is_ok_and(|route| usize::from(pending.hops) < self.counted_replicas(route).count());
        if untried && matches!(pending.stage, Stage::Forwarded { .. }) {
            self.reroute(pending, *request, turn);
        } else {
            self.await_layout(pending, *request, turn);
        }
    }

    pub(crate) fn await_layout(&mut self, mut pending: Pending, request: Request, turn: &Turn<'_>) {
        pending.stage = Stage::Backoff { until: turn.now.mono + LAYOUT_DELAY };
        (pending.hops, pending.request) = (0, Some(Box::new(request)));
        self.requests.insert(pending);
    }

    /// Sends a request again, by the current layout.
    pub(crate) fn reroute(&mut self, pending: Pending, request: Request, turn: &mut Turn<'_>) {
        let placement = self.layout().keyspace(request.keyspace).map(|keyspace| keyspace.placement);
        if pending.strong_partition.is_some_and(|partition| Some(partition.placement) == placement)
        {
            return self.route_to_leader(pending, request, turn);
        }
        // The client's retry finds out whether another keyspace has taken the name.
        let route = match placement {
            None => Err(Error::NotServing("the keyspace has been dropped or replaced".into())),
            Some(_) => admission::route(&request, pending.attempt, self.layout(), turn.now.mono),
        };
        if let Err(error) =
            route.and_then(|route| self.dispatch(pending.clone(), route, request, turn))
        {
            self.answer(pending.origin, Err(pending.overall_error(error)), turn);
        }
    }
}

fn has_changed(partition: PartitionId, old: &Layout, new: &Layout) -> bool {
    let placement = partition.placement;
    old.assignment(partition) != new.assignment(partition)
        || old.keyspaces_on(placement).ne(new.keyspaces_on(placement))
        || old.regions() != new.regions()
        || old.placement(placement).map(|one| &one.regions)
            != new.placement(placement).map(|one| &one.regions)
        || is_splitting(old, placement) != is_splitting(new, placement)
}
