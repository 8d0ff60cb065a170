//! Nodes that die, and the operator's response: replacement, removal or recovery.

use std::sync::Arc;

use kvorum_control::{Command, NodeState, Plan};
use kvorum_core::{NodeId, PartitionId};

use super::Purpose;
use crate::host::Host;
use crate::recovery::Recovery;
use crate::world::World;

/// What is done about dead members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    Remove,
    Replace(Option<NodeId>),
    Recover,
}

impl World {
    /// A node that is gone for good, and that some member still counts on.
    pub(crate) fn dead_member(&self) -> Option<NodeId> {
        self.dead_members().next()
    }

    fn dead_members(&self) -> impl Iterator<Item = NodeId> {
        let layouts = self
            .members()
            .filter_map(|host| Some(&host.metadata.as_ref()?.layout))
            .chain([&self.layout]);
        let retired = self.hosts.iter().filter(|host| host.retired).map(|host| host.id);
        retired.filter(move |id| layouts.clone().any(|layout| layout.nodes().contains(id)))
    }

    /// A node dies that every partition can spare.
    pub(super) fn lose_node(&mut self) {
        let host = self.any_server();
        if host >= self.hosts.len() || !self.may_destroy(&[host]) || !self.is_redundant() {
            return;
        }
        self.destroy(host);
        self.add_host();
        let repairs = [
            Repair::Remove,
            Repair::Replace(None),
            Repair::Replace(self.hosts.last().map(|host| host.id)),
        ];
        self.operator.repair = self.operator.rng.pick(&repairs).copied().unwrap_or(Repair::Remove);
    }

    /// So many replicas of one partition die that it has no quorum.
    pub(super) fn lose_majority(&mut self) {
        let partitions: Vec<PartitionId> = self.layout.assignments().map(|(id, _)| id).collect();
        let Some(partition) = self.operator.rng.pick(&partitions) else { return };
        let mut victims: Vec<_> =
            self.layout.replicas(*partition).iter().map(|id| self.host_of(*id)).collect();
        for _ in 0..victims.len() / 2 {
            victims.swap_remove(self.operator.rng.index(victims.len()));
        }
        let survives = |id: &NodeId| !victims.contains(&self.host_of(*id));
        let nodes = &self.versions.newest().nodes;
        if nodes.iter().any(|(id, node)| node.state == NodeState::Active && survives(id))
            && self.may_destroy(&victims)
        {
            victims.into_iter().for_each(|host| self.destroy(host));
            self.operator.repair = Repair::Recover;
        }
    }

    pub(super) fn repair(&mut self, dead: NodeId) {
        let command = match self.operator.repair {
            // The chosen node may be down or evicted by now.
            Repair::Replace(by) => {
                Command::Replace(dead, by.filter(|_| !self.nemesis.is_stopped()))
            }
            Repair::Remove => Command::Remove(dead),
            Repair::Recover => return self.plan_recovery(dead),
        };
        self.replenish();
        let via = self.any_server();
        self.command(via, command);
    }

    fn plan_recovery(&mut self, dead: NodeId) {
        let version = |host: &&Host| host.metadata.as_ref().map(|metadata| metadata.version());
        let newest = self.members().max_by_key(version).filter(|host| !host.paused);
        if let Some(host) = newest
            && host
                .metadata
                .as_ref()
                .is_some_and(|metadata| metadata.layout.nodes().contains(&dead))
        {
            let via = self.host_of(host.id);
            self.delay_metadata(via, false);
            self.send_command(
                via,
                Command::Recover { keep: Vec::new() },
                Purpose::PlanRecovery { via },
            );
        }
    }

    /// Agrees to a plan that removes all dead nodes, and no other that has served.
    pub(super) fn confirm_recovery(&mut self, via: usize, plan: Box<Plan>) {
        let known = self.hosts.get(via).and_then(|host| host.metadata.as_ref());
        if known.is_none_or(|known| known.epoch() == plan.metadata.epoch()) {
            // The majority is saved. A region's moves wait until all its dead nodes are given up.
            let most = if self.layout.regions().in_use() { usize::MAX } else { 1 };
            for dead in self.dead_members().take(most).collect::<Vec<_>>() {
                self.command(via, Command::Remove(dead));
            }
            return self.replenish();
        }
        let epoch = known.map_or(0, |known| known.epoch());
        let nodes = &self.versions.newest().nodes;
        let is_right = |host: &Host| match plan.metadata.layout.nodes().contains(&host.id) {
            true => !host.retired,
            false => {
                host.retired
                    || !plan.metadata.nodes.contains_key(&host.id)
                    || nodes.get(&host.id).is_none_or(|node| node.state == NodeState::Joining)
            }
        };
        if self.hosts.iter().all(is_right) {
            self.versions.forget_after(epoch);
            let keep = plan.metadata.layout.nodes().to_vec();
            self.operator.confirmed = Some(plan);
            self.send_command(via, Command::Recover { keep }, Purpose::Recover);
        }
    }

    /// The first node has adopted a recovery. Those that it left out are stopped and replaced.
    pub(crate) fn recovered(&mut self) {
        let Some(plan) = self.operator.confirmed.take() else {
            // A queued repeat has made a second recovery. Its answer must not replace the first one's.
            self.operator.recoveries.push(Recovery::without_losses(self.now));
            return;
        };
        self.operator.recoveries.push(Recovery::new(self.now, &plan));
        self.strong.retire_objects(self.now);
        self.restart_some_readers();
        let gone =
            self.hosts.iter().map(|host| host.id).filter(|id| !self.layout.nodes().contains(id));
        for id in gone.collect::<Vec<_>>() {
            self.destroy(self.host_of(id));
        }
        self.replenish();
    }

    /// Adds as many nodes as the highest replication factors need, in each region and in all.
    fn replenish(&mut self) {
        let layout = Arc::clone(&self.layout);
        let placements = || {
            layout.keyspaces().iter().filter_map(|keyspace| layout.placement(keyspace.placement))
        };
        for region in 0..self.settings.regions.count {
            let name = self.settings.regions.name(region);
            let factors = placements().filter_map(|one| one.regions.replicas.get(name).copied());
            let active = self.active().filter(|host| host.region == region).count();
            (active..factors.max().unwrap_or(0).into()).for_each(|_| self.add_host_in(region));
        }
        let factor = placements().map(|one| one.replication).max().unwrap_or(0);
        (self.active().count()..factor.into()).for_each(|_| self.add_host());
    }

    /// The members that may take replicas.
    fn active(&self) -> impl Iterator<Item = &Host> {
        self.members().filter(|host| {
            let state = self.versions.newest().nodes.get(&host.id).map(|node| node.state);
            !matches!(state, Some(NodeState::Draining | NodeState::Removing))
        })
    }

    /// The executed plan replaces the dry run, unless it is a repeat that found nothing left.
    pub(super) fn amend_recovery(&mut self, plan: &Plan) {
        if plan.metadata.epoch() == self.versions.newest().epoch()
            && !plan.losses.is_empty()
            && let Some(last) = self.operator.recoveries.last_mut()
        {
            *last = Recovery::new(last.at(), plan);
        }
    }
}
