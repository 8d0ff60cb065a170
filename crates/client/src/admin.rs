//! Administration of nodes and keyspaces.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::Mode;
use kvorum_proto::kvorum::v1;
use tonic::{Response, Status};

use crate::client::Attempt;
use crate::cluster::{self, ClusterStatus, KeyspaceInfo, Partition, Plan, StopCheck};
use crate::error::Effect;
use crate::{Client, Consistency, Error, Locality};

/// The least timeout of a change: a node waits up to 3 s for a following backup, 8 s for the commit
/// and 5 s for its peers.
const MIN_TIMEOUT: Duration = Duration::from_secs(18);

/// An administrative command, for [`Client::plan`] and [`Client::apply`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Moves all replicas off a node.
    Drain(u32),
    /// Lets a drained node take replicas again.
    Undrain(u32),
    /// Drains a node, running or not, and removes it permanently.
    Remove(u32),
    /// Removes the first node and gives its replicas to the second, or else to the emptiest.
    Replace(u32, Option<u32>),
    /// Plans the placement again.
    Rebalance,
    /// Raises the feature level to the highest that all nodes support.
    Upgrade,
    /// Continues with the nodes that the answering node reaches. All others must be stopped.
    Recover {
        /// Required by [`Client::apply`].
        accept_data_loss: bool,
    },
    /// Recovers and accepts the data loss, but only if these nodes are all reachable. Pass the
    /// [`Plan::members`] of the dry run, so that no more is lost than it showed.
    RecoverKeeping(Vec<u32>),
    /// Creates a keyspace.
    CreateKeyspace(String, KeyspaceSettings),
    /// Changes settings of a keyspace.
    AlterKeyspace(String, KeyspaceSettings),
    /// Splits a keyspace into this many partitions.
    SplitKeyspace(String, u32),
    /// Deletes a keyspace and its data. Refused if unreachable replicas could go on serving it.
    DropKeyspace(String),
    /// Deletes a keyspace even then. Writes that those replicas acknowledge are lost.
    DropKeyspaceAcceptingDataLoss(String),
}

/// Settings of a keyspace. Absent ones take their default or stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyspaceSettings {
    /// The replication mode.
    pub mode: Option<Mode>,
    /// The replication factor.
    pub replication_factor: Option<u32>,
    /// The number of partitions, a power of two.
    pub partitions: Option<u32>,
    /// The default level of reads.
    pub read_consistency: Option<Consistency>,
    /// The default level of writes.
    pub write_consistency: Option<Consistency>,
    /// The Redis database number, or `Some(None)` for none.
    pub database: Option<Option<u32>>,
    /// The locality of `read_consistency`.
    pub read_locality: Locality,
    /// The locality of `write_consistency`.
    pub write_locality: Locality,
    /// The replication factor per region. An empty map spreads the replicas over all regions.
    pub regions: Option<BTreeMap<String, u32>>,
    /// The region that leads a strong keyspace while it can, or `Some(None)` for none.
    pub leader_region: Option<Option<String>>,
    /// The size limit of a strong keyspace in bytes; zero for none.
    pub max_size: Option<u64>,
    /// Its eviction policy, such as `allkeys-lru` or `noeviction`.
    pub eviction: Option<String>,
}

impl Client {
    /// Plans a command without changing anything. It needs the admin role.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn plan(&self, change: &Change) -> Result<Plan, Error> {
        self.administer(change, true).await
    }

    /// Commits a command; [`Client::cluster_status`] follows its moves. It needs the admin role, has a
    /// timeout of at least 18 s, and is not retried after an unknown outcome.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn apply(&self, change: &Change) -> Result<Plan, Error> {
        self.administer(change, false).await
    }

    /// Members and moves. Unless `linearizable`, they come from one node's copy of the metadata, which
    /// needs no quorum and may be stale.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn cluster_status(&self, linearizable: bool) -> Result<ClusterStatus, Error> {
        let request = v1::ClusterStatusRequest { linearizable };
        let answer = self.run(Effect::Reads, |attempt| async move {
            attempt.cluster().get_cluster_status(request).await
        });
        answer.await.map(cluster::cluster_status)
    }

    /// Checks that every partition keeps its quorum without a node.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn can_stop(&self, node: u32) -> Result<StopCheck, Error> {
        let answer = self.run(Effect::Reads, |attempt| async move {
            attempt.cluster().can_stop(v1::CanStopRequest { node }).await
        });
        answer.await.map(cluster::stop_check)
    }

    /// All keyspaces.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn keyspaces(&self) -> Result<Vec<KeyspaceInfo>, Error> {
        let answer = self.run(Effect::Reads, |attempt| async move {
            attempt.admin().list_keyspaces(v1::ListKeyspacesRequest {}).await
        });
        Ok(answer.await?.keyspaces.into_iter().map(cluster::keyspace_info).collect())
    }

    /// The partitions of a keyspace, in slot order.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn layout(&self, keyspace: &str) -> Result<Vec<Partition>, Error> {
        let answer = self.run(Effect::Reads, |attempt| async move {
            attempt.admin().layout(v1::LayoutRequest { keyspace: keyspace.to_owned() }).await
        });
        Ok(answer.await?.partitions.into_iter().map(cluster::partition).collect())
    }

    async fn administer(&self, change: &Change, dry_run: bool) -> Result<Plan, Error> {
        let effect = if dry_run { Effect::Reads } else { Effect::WritesOnce };
        let timeout = self.options().timeout.max(MIN_TIMEOUT);
        let answer = self
            .run_within(timeout, None, effect, |attempt| send(attempt, change.clone(), dry_run));
        answer.await.map(cluster::plan)
    }
}

async fn send(
    attempt: Attempt,
    change: Change,
    dry_run: bool,
) -> Result<Response<v1::Plan>, Status> {
    let mut rpc = attempt.cluster();
    let level = |locality: Locality, level| locality.level(level).map(|level| level.to_string());
    let keyspace = |name, settings: KeyspaceSettings| v1::KeyspaceRequest {
        name,
        dry_run,
        mode: settings.mode.map(|mode| mode.to_string()),
        replication_factor: settings.replication_factor,
        partitions: settings.partitions,
        read_consistency: level(settings.read_locality, settings.read_consistency),
        write_consistency: level(settings.write_locality, settings.write_consistency),
        database: settings.database.flatten(),
        no_database: settings.database == Some(None),
        no_regions: settings.regions.as_ref().is_some_and(BTreeMap::is_empty),
        regions: settings.regions.into_iter().flatten().collect(),
        leader_region: settings.leader_region.map(Option::unwrap_or_default),
        max_size: settings.max_size,
        eviction: settings.eviction,
    };
    match change {
        Change::Drain(node) => rpc.drain_node(v1::NodeRequest { node, dry_run }).await,
        Change::Undrain(node) => rpc.undrain_node(v1::NodeRequest { node, dry_run }).await,
        Change::Remove(node) => rpc.remove_node(v1::NodeRequest { node, dry_run }).await,
        Change::Replace(node, replacement) => {
            rpc.replace_node(v1::ReplaceNodeRequest { node, dry_run, replacement }).await
        }
        Change::Rebalance => rpc.rebalance(v1::RebalanceRequest { dry_run }).await,
        Change::Upgrade => rpc.upgrade(v1::UpgradeRequest { dry_run }).await,
        Change::Recover { accept_data_loss } => {
            rpc.recover(v1::RecoverRequest { dry_run, accept_data_loss, keep: Vec::new() }).await
        }
        Change::RecoverKeeping(keep) => {
            rpc.recover(v1::RecoverRequest { dry_run, accept_data_loss: true, keep }).await
        }
        Change::CreateKeyspace(name, settings) => {
            rpc.create_keyspace(keyspace(name, settings)).await
        }
        Change::AlterKeyspace(name, settings) => rpc.alter_keyspace(keyspace(name, settings)).await,
        Change::SplitKeyspace(name, partitions) => {
            rpc.split_keyspace(v1::SplitKeyspaceRequest { name, dry_run, partitions }).await
        }
        Change::DropKeyspace(name) => {
            rpc.drop_keyspace(v1::DropKeyspaceRequest { name, dry_run, accept_data_loss: false })
                .await
        }
        Change::DropKeyspaceAcceptingDataLoss(name) => {
            rpc.drop_keyspace(v1::DropKeyspaceRequest { name, dry_run, accept_data_loss: true })
                .await
        }
    }
}
