//! Checks that the cluster reaches its target, and that nodes free the data that has left them.

use std::time::Duration;

use kvorum_control::NodeState;
use kvorum_core::layout::{MoveStage, Placement};
use kvorum_core::{KeyspaceId, NodeId, SLOTS, Slot, Store as _};

use super::World;
use crate::checkers::{Property, Violation};
use crate::host::Host;

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl World {
    /// Waits until the cluster has settled.
    pub(crate) fn settle(&mut self) -> Result<(), Violation> {
        self.await_cluster(|world| {
            world
                .unsettled()
                .or_else(|| world.misplaced())
                .or_else(|| world.members().find_map(|host| world.leftover(host)))
        })
    }

    /// Waits until nothing is in the way.
    pub(crate) fn await_cluster(
        &mut self,
        obstacle: impl Fn(&World) -> Option<String>,
    ) -> Result<(), Violation> {
        let deadline = self.now + TIMEOUT;
        while let Some(details) = obstacle(self) {
            if self.now >= deadline {
                for host in &self.hosts {
                    let state = host.shard().and_then(kvorum_shard::Shard::cluster);
                    let Some(report) =
                        state.as_ref().and_then(|state| state.view.reports.get(&host.id))
                    else {
                        continue;
                    };
                    for replica in &report.replicas {
                        self.trace
                            .note(self.now, || format!("node {} reports {replica:?}", host.id));
                    }
                }
                return Err(Violation { property: Property::ClusterSettles, details });
            }
            self.run_for(POLL_INTERVAL);
        }
        Ok(())
    }

    /// What `cluster wait` would wait for on some node.
    pub(crate) fn unsettled(&self) -> Option<String> {
        self.members().find_map(|host| {
            let Some(state) = host.shard().and_then(kvorum_shard::Shard::cluster) else {
                return Some(format!("node {} does not serve", host.id));
            };
            let version = state.metadata.version();
            let waiting_for = state.summary().waiting_for;
            (version != self.layout.version() || !waiting_for.is_empty()).then(|| {
                format!(
                    "node {} runs version {version} of {}, and waits for {waiting_for:?}",
                    host.id,
                    self.layout.version()
                )
            })
        })
    }

    /// Checks the layout without relying on the summary.
    fn misplaced(&self) -> Option<String> {
        let nodes = &self.versions.newest().nodes;
        let state = |id| nodes.get(&id).map(|node| node.state);
        if let Some(host) = self
            .members()
            .find(|host| !matches!(state(host.id), Some(NodeState::Active | NodeState::Draining)))
        {
            return Some(format!("node {} is {:?}", host.id, state(host.id)));
        }
        let active: Vec<_> = self
            .members()
            .map(|host| host.id)
            .filter(|id| state(*id) == Some(NodeState::Active))
            .collect();
        self.layout.assignments().find_map(|(partition, assignment)| {
            let Placement { replication, regions: policy, .. } =
                self.layout.placement(partition.placement)?;
            let has = |factor: &u8, nodes: &[NodeId]| {
                let usable = assignment.current.iter().filter(|id| nodes.contains(id)).count();
                usable == nodes.len().min((*factor).into())
            };
            let within = |region| self.layout.regions().within(region, &active).collect::<Vec<_>>();
            let is_allowed =
                |id: &NodeId| policy.replicas.contains_key(self.layout.regions().of(*id));
            let spread = match policy.replicas.is_empty() {
                true => has(replication, &active),
                false => {
                    policy.replicas.iter().all(|(region, factor)| has(factor, &within(region)))
                        && assignment.current.iter().all(is_allowed)
                }
            };
            let placed = assignment.stage == MoveStage::Stable
                && spread
                && assignment.current.len() <= (*replication).into();
            (!placed).then(|| {
                format!(
                    "{partition:?} needs {replication} of {active:?}, {policy:?}: {assignment:?}"
                )
            })
        })
    }

    /// Records of dropped keyspaces, or of partitions that are elsewhere.
    fn leftover(&self, host: &Host) -> Option<String> {
        let store = host.node.as_ref()?.store();
        let keyspaces =
            (KeyspaceId::DEFAULT.0..self.versions.newest().next_keyspace).map(KeyspaceId);
        keyspaces.flat_map(KeyspaceId::with_companions).chain([KeyspaceId::METADATA]).find_map(
            |keyspace| {
                let records = |(first, last)| {
                    store.live(keyspace, first, last) + store.tombstones(keyspace, first, last)
                };
                let hosted = self
                    .layout
                    .partitions(keyspace.owner())
                    .filter(|partition| self.layout.replicas(*partition).contains(&host.id));
                let own: u64 = hosted
                    .filter_map(|partition| {
                        Some(records(self.layout.slots(partition)?.into_inner()))
                    })
                    .sum();
                let left = records((Slot::default(), Slot::new(SLOTS - 1)?)) - own;
                (left > 0).then(|| {
                    format!(
                        "node {} keeps {left} records of {keyspace:?} that it does not host",
                        host.id
                    )
                })
            },
        )
    }
}
