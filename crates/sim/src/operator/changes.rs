//! Random changes of the cluster. Many are impossible, and the control plane must refuse those.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_control::{Command, KeyspaceSpec, NodeState};
use kvorum_core::{Mode, NodeId};

use super::{Purpose, scratch};
use crate::world::World;

/// These keep a seed quick.
const MAX_MEMBERS: usize = 5;
const MAX_REGIONAL_MEMBERS: usize = 8;
const MAX_PARTITIONS: usize = 16;

#[derive(Clone, Copy, Debug)]
enum Change {
    Join,
    Drain,
    Undrain,
    Remove,
    Rebalance,
    Revive,
    LoseNode,
    LoseMajority,
    Replication,
    Regions,
    Split,
    Create,
    Drop,
    Restore,
}

impl World {
    pub(super) fn change_cluster(&mut self) {
        use Change::{
            Create, Drain, Drop, Join, LoseMajority, LoseNode, Rebalance, Regions, Remove,
            Replication, Restore, Revive, Split, Undrain,
        };
        let allowed = self.settings.changes;
        let groups: [(bool, &[Change]); 9] = [
            (allowed.nodes, &[Join, Join, Drain, Drain, Undrain, Remove, Rebalance]),
            (allowed.evictions && self.members().count() <= self.settings.replicas, &[Join; 8]),
            (self.hosts.iter().any(|host| host.retired), &[Revive]),
            (allowed.replacements, &[LoseNode]),
            (allowed.recoveries && self.versions.recoveries() < 2, &[LoseMajority]),
            (allowed.replication, &[Replication; 3]),
            (allowed.regions, &[Regions; 4]),
            (allowed.splits, &[Split; 3]),
            (allowed.keyspaces, &[Create, Drop, Restore, Restore]),
        ];
        let changes: Vec<_> =
            groups.iter().filter(|(may, _)| *may).flat_map(|(_, changes)| *changes).collect();
        let most = if self.settings.regions.count > 0 { MAX_REGIONAL_MEMBERS } else { MAX_MEMBERS };
        match self.operator.rng.pick(&changes) {
            Some(Join) if self.members().count() < most => self.add_host(),
            Some(Revive) => self.revive_one(),
            Some(LoseNode) => self.lose_node(),
            Some(LoseMajority) => self.lose_majority(),
            Some(Drop) => self.discard_scratch(Command::DropKeyspace(scratch::NAME.to_owned())),
            Some(Restore) => self.restore_scratch(),
            change => {
                if let Some(command) = change.and_then(|change| self.draw_command(**change)) {
                    let via = self.any_server();
                    self.command(via, command);
                }
            }
        }
    }

    /// Publishes the staging keyspace of a restore that has failed, or else begins another.
    fn restore_scratch(&mut self) {
        if let Some(command) = self.publication(scratch::NAME) {
            self.discard_scratch(command);
        } else if let Some(command) = self.draw_command(Change::Restore) {
            let via = self.any_server();
            self.send_command(via, command, Purpose::Stage);
        }
    }

    fn draw_command(&mut self, change: Change) -> Option<Command> {
        let metadata = Arc::clone(self.versions.newest());
        let rng = &mut self.operator.rng;
        let layout = &metadata.layout;
        let node = *rng.pick(layout.nodes())?;
        let keyspace = rng.pick(layout.keyspaces())?;
        let name = keyspace.name.clone();
        let replication = rng
            .pick(&[1, 2, 3, 3, 4, 5])
            .map(|factor| self.settings.min_replication().max(*factor));
        let spec = KeyspaceSpec { replication, ..KeyspaceSpec::default() };
        let count = |mode, wanted: usize| {
            let wanted = if mode == Mode::Eventual {
                self.settings.changes.eventual_partitions(wanted, self.settings.regions.count > 0)
            } else {
                wanted
            };
            u16::try_from(wanted.min(MAX_PARTITIONS)).ok()
        };
        Some(match change {
            Change::Drain => Command::Drain(node),
            Change::Undrain => {
                let is_draining = |id: &&NodeId| {
                    metadata.nodes.get(id).is_some_and(|node| node.state == NodeState::Draining)
                };
                Command::Undrain(*layout.nodes().iter().find(is_draining)?)
            }
            Change::Remove => Command::Remove(node),
            Change::Rebalance => Command::Rebalance,
            Change::Replication => Command::AlterKeyspace(name, spec),
            Change::Regions => Command::AlterKeyspace(name, self.draw_regions(keyspace.mode)?),
            Change::Split => {
                let partitions = layout.partitions(keyspace.id).count() << rng.between(1, 2);
                Command::SplitKeyspace(name, count(keyspace.mode, partitions)?)
            }
            Change::Create | Change::Restore => {
                let mode = rng.pick(&[Mode::Eventual, Mode::Strong]).copied();
                let restores = matches!(change, Change::Restore);
                let command = if restores { Command::Stage } else { Command::CreateKeyspace };
                command(
                    scratch::NAME.to_owned(),
                    KeyspaceSpec { mode, partitions: count(mode?, 1 << rng.index(3)), ..spec },
                )
            }
            Change::Drop
            | Change::Join
            | Change::Revive
            | Change::LoseNode
            | Change::LoseMajority => return None,
        })
    }

    /// Replicas per region or none, and for a strong keyspace a leader region or none.
    fn draw_regions(&mut self, mode: Mode) -> Option<KeyspaceSpec> {
        let regions = self.settings.regions;
        let mut replicas = BTreeMap::new();
        if self.operator.rng.permille(850) {
            for region in 0..regions.count {
                let nodes = u8::try_from(self.hosts_in(region).len()).ok()?;
                let factor = nodes.min(*self.operator.rng.pick(&[0, 1, 2, 3, 3, 3, 3])?);
                replicas.extend((factor > 0).then(|| (regions.name(region).to_owned(), factor)));
            }
            if replicas.values().sum::<u8>() < self.settings.min_replication() {
                return None;
            }
        }
        let rng = &mut self.operator.rng;
        let leader = (mode == Mode::Strong && rng.permille(700))
            .then(|| regions.name(rng.index(regions.count)).to_owned());
        let regions = Some(replicas);
        let leader_region = Some(leader);
        Some(KeyspaceSpec { regions, leader_region, ..KeyspaceSpec::default() })
    }

    /// One at a time: old members that return together would form a cluster of their own.
    fn revive_one(&mut self) {
        let retired: Vec<_> = self.hosts.iter().filter(|host| host.retired).collect();
        if retired.iter().all(|host| host.node.is_none())
            && self.members().all(|host| host.metadata.is_some())
            && let Some(host) = self.operator.rng.pick(&retired)
        {
            self.revive(self.host_of(host.id));
        }
    }
}
