//! The building blocks of scenarios: waiting, and requests whose replies the script checks itself.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use kvorum_core::{
    Consistency, Error, Executed, KeyspaceId, Op, Outcome, PartitionId, Reply, Request,
};
use kvorum_replication::Ticket;

use crate::world::{Event, World};
use crate::{strong, trace};

/// An eventual keyspace that only scripts use.
pub(crate) const EVENTUAL: KeyspaceId = KeyspaceId(4);
/// A strong keyspace that only scripts use.
pub(crate) const STRONG: KeyspaceId = KeyspaceId(5);
/// The names of these two.
pub(crate) const NAMES: [&str; 2] = ["script-eventual", "script-strong"];
/// How long a scenario waits for something that must come.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The tickets of scripts are numbered from here on.
const TICKETS: u64 = 1 << 50;

/// Ends the script with a violation of a property unless a condition holds.
macro_rules! require {
    ($property:ident, $holds:expr, $($details:tt)+) => {
        if !$holds {
            let property = $crate::property::Property::$property;
            let details = format!($($details)+);
            return Err($crate::property::Violation { property, details }.into());
        }
    };
}
pub(crate) use require;

/// A script's requests, and their outcomes once known.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    sent: u64,
    outcomes: BTreeMap<Ticket, Option<Outcome<Reply>>>,
}

impl Calls {
    /// Whether a request has been answered without an error.
    pub(crate) fn succeeded(&self, ticket: Ticket) -> bool {
        matches!(self.outcomes.get(&ticket), Some(Some(Ok(_))))
    }

    /// Whether a request has been answered.
    pub(crate) fn is_answered(&self, ticket: Ticket) -> bool {
        matches!(self.outcomes.get(&ticket), Some(Some(_)))
    }

    /// Fails the requests that wait for an outcome.
    pub(crate) fn abandon(&mut self) {
        for outcome in self.outcomes.values_mut() {
            outcome.get_or_insert(Err(Error::CoordinatorLost { executed: Executed::Unknown }));
        }
    }

    /// Keeps an outcome if the script waits for it.
    pub(crate) fn answer(&mut self, ticket: Ticket, outcome: Outcome<Reply>) {
        self.outcomes.entry(ticket).and_modify(|known| *known = Some(outcome));
    }
}

impl World {
    /// Lets things happen until something is so.
    pub(crate) fn wait(
        &mut self,
        until: &str,
        is_so: impl Fn(&World) -> bool,
    ) -> anyhow::Result<()> {
        let late = self.now + TIMEOUT;
        while !is_so(self) {
            ensure!(self.now < late && self.step(), "waited in vain until {until}");
        }
        Ok(())
    }

    /// Lets some time go by.
    pub(crate) fn pass(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = self.now + time;
        self.at(end, Event::Wake);
        self.wait("time has passed", |world| world.now >= end)
    }

    /// Whether all nodes hold all they should, and are connected.
    pub(crate) fn is_complete(&self) -> bool {
        self.members().all(|host| {
            let Some(node) = host.node.as_ref().filter(|node| node.is_whole()) else {
                return false;
            };
            let mut others = self.members().map(|other| other.id).filter(|id| *id != host.id);
            node.shard().is_some_and(|shard| others.all(|id| shard.is_up(id)))
        })
    }

    /// Lets some milliseconds go by.
    pub(crate) fn pass_ms(&mut self, millis: u64) -> anyhow::Result<()> {
        self.pass(Duration::from_millis(millis))
    }

    /// Sends a request whose outcome [`World::outcome`] returns.
    pub(crate) fn dispatch(
        &mut self,
        host: usize,
        (ticket, mut request): (Ticket, Request),
        timeout: Duration,
    ) -> Ticket {
        request.deadline = self.now + timeout;
        self.trace.note(self.now, || {
            format!("script asks host {host} as {}: {}", ticket.0, trace::request(&request))
        });
        self.calls.outcomes.insert(ticket, None);
        self.request(host, ticket, request);
        ticket
    }

    /// Sends an operation that is part of no history.
    pub(crate) fn send(
        &mut self,
        host: usize,
        keyspace: KeyspaceId,
        op: Op,
        timeout: Duration,
    ) -> Ticket {
        self.send_at(host, (keyspace, None), op, timeout)
    }

    /// Sends such an operation at a level, or else at the default of its keyspace.
    pub(crate) fn send_at(
        &mut self,
        host: usize,
        (keyspace, level): (KeyspaceId, Option<Consistency>),
        op: Op,
        timeout: Duration,
    ) -> Ticket {
        self.calls.sent += 1;
        let request = Request { keyspace, ..strong::request(op, level, self.now) };
        self.dispatch(host, (Ticket(TICKETS + self.calls.sent), request), timeout)
    }

    /// Waits for the outcome of a request.
    pub(crate) fn outcome(&mut self, ticket: Ticket) -> anyhow::Result<Outcome<Reply>> {
        self.wait("a request is answered", |world| {
            !matches!(world.calls.outcomes.get(&ticket), Some(None))
        })?;
        self.calls.outcomes.remove(&ticket).flatten().context("there is no such request")
    }

    /// Sends an operation with a server's default deadline, and waits for its outcome.
    pub(crate) fn call(
        &mut self,
        host: usize,
        keyspace: KeyspaceId,
        op: Op,
    ) -> anyhow::Result<Outcome<Reply>> {
        let ticket = self.send(host, keyspace, op, kvorum_core::limits::DEFAULT_DEADLINE);
        self.outcome(ticket)
    }

    /// Like [`World::call`], at a level.
    pub(crate) fn call_at(
        &mut self,
        host: usize,
        (keyspace, level): (KeyspaceId, Consistency),
        op: Op,
    ) -> anyhow::Result<Outcome<Reply>> {
        let timeout = kvorum_core::limits::DEFAULT_DEADLINE;
        let ticket = self.send_at(host, (keyspace, Some(level)), op, timeout);
        self.outcome(ticket)
    }

    /// Waits for a partition's leader. Returns its host and two other replicas.
    pub(crate) fn roles(&mut self, partition: Option<PartitionId>) -> anyhow::Result<[usize; 3]> {
        let partition = partition.context("there is no such partition")?;
        self.wait("there is a leader", |world| world.leader(partition).is_some())?;
        let leader = self.leader(partition).context("there is no leader")?;
        let replicas = self.replica_hosts(partition);
        let mut ring = replicas
            .into_iter()
            .cycle()
            .take(2 * self.hosts.len() + 2)
            .skip_while(|host| *host != leader);
        Ok(std::array::from_fn(|_| ring.next().unwrap_or(leader)))
    }

    /// The hosts of a partition's current replicas.
    pub(crate) fn replica_hosts(&self, partition: PartitionId) -> Vec<usize> {
        self.layout.replicas(partition).iter().map(|id| self.host_of(*id)).collect()
    }

    /// The first member that is none of these.
    pub(crate) fn outsider(&self, hosts: &[usize]) -> anyhow::Result<usize> {
        self.member_indexes()
            .into_iter()
            .find(|host| !hosts.contains(host))
            .context("there is no other node")
    }
}
