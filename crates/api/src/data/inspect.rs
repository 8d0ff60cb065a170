//! Inspection for operators: cluster problems, and the state of a key on each replica.

use std::time::Duration;

use kvorum_auth::Privilege;
use kvorum_core::{Error, Identity, KeyspaceId, NodeId, Op, Outcome, Reply, Verbs, Want};
use kvorum_node::{BigKey, HotKey, MemberState, NodeStatus, PartitionHealth, Serving};

use super::{Call, Data};
use crate::diagnosis::NodeObservation;

/// How long a replica may take to tell what it holds.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How many seconds a node that has started may take to connect to the others.
const STARTING_S: u64 = 5;

/// The state of a key on one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    /// The node of the replica.
    pub node: NodeId,
    /// [`Reply::Found`] without the value, or [`Reply::Missing`]; or why it could not be told.
    pub answer: Outcome<Reply>,
}

impl Data {
    /// The state of the cluster's partitions; `None` until this node has joined it.
    #[must_use]
    pub fn partition_health(&self) -> Option<PartitionHealth> {
        self.layout().ok().map(|layout| self.status().partition_health(&layout))
    }

    /// The nodes as this one sees them, for a diagnosis. How nodes are started is told to those who
    /// may look into them.
    #[must_use]
    pub fn observations(&self, identity: &Identity) -> Vec<NodeObservation> {
        let may_know = Privilege::Insight.check(identity, "").is_ok();
        let status = self.status();
        let now_s = self.wall_ms() / 1000;
        // Gossip may reach a node that no stream does; it is heard of every second then.
        let heard = |node: &NodeStatus| now_s.saturating_sub(node.last_seen_s) < 2;
        let health = self.partition_health().unwrap_or_default();
        let patient = |node: &NodeStatus| {
            let own = node.id == status.id;
            let told = node.pulse.unwrap_or_default();
            let idle = match &status.serving {
                Serving::No(why) if own => Some(why.clone()),
                _ if own || node.pulse.is_none_or(|pulse| pulse.serving) => None,
                _ => Some("it is waiting for its peers or shutting down".to_owned()),
            };
            NodeObservation {
                id: node.id.get(),
                grpc: node.advertised.grpc(),
                start_command: match may_know {
                    true => node.advertised.start_command.clone(),
                    false => String::new(),
                },
                state: node.standing.name().to_owned(),
                connected: node.up,
                other_secret: status.nodes_with_other_secret.contains(&node.id),
                answers: node.standing == MemberState::Alive && (node.up || heard(node)),
                by_gossip: true,
                awaited: !own && now_s.saturating_sub(status.started_s) < STARTING_S,
                vacant: self.is_vacant(node.id),
                idle,
                protocol_mismatch: own && status.protocol_mismatch,
                rebuilding: told.load.rebuilding,
                stalled: health.stalled_nodes.contains(&node.id),
                unrecoverable: health.unrecoverable_nodes.contains(&node.id),
                disk_full: told.disk_full,
                disk_slow: told.disk_slow,
                disk_limit_bytes: told.load.disk_limit_bytes,
                index_limit_bytes: told.index_full.then_some(told.load.index_limit_bytes),
                clock_ahead_ms: told.clock_ahead_ms,
            }
        };
        status.nodes.iter().map(patient).collect()
    }

    /// The hot and the big keys of this node, as far as the user may list them.
    #[must_use]
    pub fn top_keys(&self, identity: &Identity) -> (Vec<HotKey>, Vec<BigKey>) {
        let status = self.status();
        let may_list =
            |keyspace, key: &[u8]| identity.may(&self.keyspace_name(keyspace), key, Verbs::SCAN);
        let hot = status.activity.hot_keys.iter().filter(|one| may_list(one.keyspace, &one.key));
        let big = status.activity.big_keys.iter();
        let big = big.filter(|one| may_list(one.keyspace, &one.key));
        (hot.cloned().collect(), big.cloned().collect())
    }

    /// The name of a keyspace; empty if it has been dropped.
    #[must_use]
    pub fn keyspace_name(&self, id: KeyspaceId) -> String {
        let layout = self.layout().ok();
        layout.and_then(|layout| Some(layout.keyspace(id)?.name.clone())).unwrap_or_default()
    }

    /// What each replica of a key holds, by asking them one by one.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a key of an impossible length, [`Error::NoKeyspace`],
    /// [`Error::NotServing`] before the layout is known, [`Error::Forbidden`].
    pub async fn held(
        &self,
        identity: &Identity,
        keyspace: &str,
        key: &[u8],
    ) -> Outcome<Vec<ReplicaState>> {
        let route = self.route(keyspace, key)?;
        let mut held = Vec::new();
        for node in route.replicas {
            let op = Op::Get { key: key.to_vec().into(), want: Want::Header };
            let call = Call { timeout: Some(TIMEOUT), ..Call::new(keyspace, op) };
            let answer = if node.standing == MemberState::Alive {
                self.backend.read_at(node.id, self.request(identity, call)?).await
            } else {
                Err(Error::Unavailable { need: 1, live: 0 })
            };
            if let Err(error @ Error::Forbidden(_)) = answer {
                return Err(error);
            }
            held.push(ReplicaState { node: node.id, answer });
        }
        Ok(held)
    }
}
