//! Drops and replacing restores, and the check that nobody serves their keyspace afterwards.

use kvorum_control::{Command, Plan, Restore, RestoredKeyspace, seals};
use kvorum_core::{Consistency, KeyspaceId, Mode};
use kvorum_replication::Ticket;

use super::{Purpose, scratch};
use crate::checkers::{Property, Violation};
use crate::clients::DEADLINE;
use crate::values::Probe;
use crate::world::{Event, World};

/// A keyspace whose drop or replacement has been reported as done.
#[derive(Debug)]
pub(super) struct Discarded {
    keyspace: KeyspaceId,
    /// A later recovery may undo the change.
    epoch: u64,
    /// The requests that were sent afterwards, and their hosts.
    probes: Vec<(usize, Ticket)>,
}

impl World {
    /// Sends a command that drops or replaces the keyspace `name`.
    pub(crate) fn discard(&mut self, via: usize, name: &str, command: Command) -> Ticket {
        match self.layout.keyspace_named(name) {
            Some(keyspace) => self.send_command(via, command, Purpose::Discard(keyspace.id)),
            None => self.command(via, command),
        }
    }

    /// The command that replaces the keyspace `name` by the oldest staging keyspace.
    pub(crate) fn publication(&self, name: &str) -> Option<Command> {
        let staging = self.layout.keyspaces().iter().find(|one| one.is_staging())?.name.clone();
        let keyspaces = vec![RestoredKeyspace { staging, name: name.to_owned(), database: None }];
        Some(Command::Publish(Restore {
            functions: Vec::new(),
            keyspaces,
            drop_replaced: true,
            access: None,
        }))
    }

    /// Drops or replaces the scratch keyspace, often just as some of its replicas are cut off.
    pub(super) fn discard_scratch(&mut self, command: Command) {
        let via = self.any_server();
        let cuts = self.settings.faults.cuts && !self.nemesis.is_stopped();
        if cuts && self.operator.rng.permille(500) {
            self.cut_scratch_replicas();
        }
        self.discard(via, scratch::NAME, command);
    }

    pub(super) fn discarded(&mut self, keyspace: KeyspaceId, plan: &Plan) {
        let epoch = plan.metadata.epoch();
        self.operator.discarded.push(Discarded { keyspace, epoch, probes: Vec::new() });
        self.probe_discarded();
    }

    /// Checks the answers so far, and again asks every member that still knows such a keyspace.
    pub(crate) fn probe_discarded(&mut self) {
        let epoch = self.versions.newest().epoch();
        let mut discarded = std::mem::take(&mut self.operator.discarded);
        discarded.retain(|one| one.epoch == epoch);
        for Discarded { keyspace, probes, .. } in &mut discarded {
            if let Some((host, ticket)) = probes.iter().find(|(_, one)| self.calls.succeeded(*one))
            {
                let details = format!("host {host} served request {} of {keyspace:?}", ticket.0);
                self.violated(Property::DiscardedIsFenced, details);
            }
            for host in self.member_indexes() {
                probes.extend(self.probe(host, *keyspace).into_iter().map(|one| (host, one)));
            }
        }
        self.operator.discarded = discarded;
    }

    /// Waits until every seal has been lifted.
    pub(crate) fn check_discarded(&mut self) -> Result<(), Violation> {
        self.probe_discarded();
        self.await_cluster(|world| {
            seals(world.versions.newest()).next().map(|(id, _)| format!("{id:?} stays sealed"))
        })
    }

    /// Reads and writes at every level that promises current data.
    fn probe(&mut self, host: usize, keyspace: KeyspaceId) -> Vec<Ticket> {
        let shard = self.hosts.get(host).and_then(|host| host.shard());
        let reads: &[Consistency] = match shard.and_then(|one| one.layout().keyspace(keyspace)) {
            None => return Vec::new(),
            Some(one) if one.mode == Mode::Eventual => &[Consistency::Quorum],
            Some(_) => &[Consistency::Lease, Consistency::Safe, Consistency::Follower],
        };
        let probe = Probe::new(0, 20, 0);
        let reads = reads.iter().map(|level| (*level, probe.get()));
        reads
            .chain([(Consistency::Quorum, probe.put())])
            .map(|(level, op)| self.send_at(host, (keyspace, Some(level)), op, DEADLINE))
            .collect()
    }

    fn cut_scratch_replicas(&mut self) {
        let keyspace = self.layout.keyspace_named(scratch::NAME);
        let Some(partition) = keyspace.and_then(|one| self.layout.partitions(one.id).next()) else {
            return;
        };
        let mut inside = self.replica_hosts(partition);
        inside.retain(|_| self.operator.rng.permille(500));
        let lasts = self.operator.rng.between(500_000, 8_000_000);
        for other in (0..self.hosts.len()).filter(|host| !inside.contains(host)) {
            for &one in &inside {
                self.cut_link(one, other);
                self.after(lasts, Event::HealLink(one, other));
            }
        }
    }
}
