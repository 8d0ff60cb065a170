//! Connects the [`Authenticator`] to the users in the cluster's metadata.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_auth::{AccessSnapshot, AccessStore, Authenticator, PendingSnapshot};
use kvorum_control::{Command, Metadata, NodeState};
use kvorum_core::{Error, Outcome};
use kvorum_node::{Node, NodeView};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Why a starting node refuses logins.
pub const LOADING: &str = "it is loading the users of its cluster";

/// How long a starting node waits for a metadata quorum before it trusts the newest copy it has seen.
const CATCH_UP: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);
/// How often the users are confirmed within `users_max_staleness`.
const CONFIRMATIONS: u32 = 10;

/// Resumes logins once the users are current, and keeps them so. Returns only if they are unreadable.
pub async fn replicate(node: Node, authenticator: Authenticator) -> Error {
    let followed = if authenticator.is_required() {
        follow(&node, &authenticator).await
    } else {
        if node
            .metadata_changes()
            .wait_for(|known| known.as_ref().is_some_and(|known| !known.access.is_empty()))
            .await
            .is_ok()
        {
            tracing::warn!("the cluster has users, but this node admits anyone: set auth=required");
        }
        Ok(())
    };
    match followed {
        Ok(()) => std::future::pending().await,
        Err(error) => error,
    }
}

async fn follow(node: &Node, authenticator: &Authenticator) -> Outcome<()> {
    let mut changes = node.metadata_changes();
    while changes.borrow().is_none() {
        // Nobody can log in to ask for the status, so the refusal carries it. `/readyz` shows it too.
        let reason = node.status().serving.unready_reason();
        authenticator.suspend_indefinitely(reason.unwrap_or_else(|| LOADING.to_owned()));
        sleep(RETRY).await;
    }
    authenticator.suspend(LOADING);
    let store = MetadataStore(node.clone());
    let committed = timeout(CATCH_UP, store.read_with_retries()).await.ok();
    let is_confirmed = committed.is_some();
    committed.map_or(Ok(()), |(committed, _)| authenticator.adopt(committed))?;
    authenticator.attach(store);
    let adopt = |known: Option<Arc<Metadata>>| {
        known.map_or(Ok(()), |known| authenticator.adopt(snapshot(node, &known)))
    };
    let known = changes.borrow_and_update().clone();
    adopt(known)?;
    let confirming = async {
        let Some(limit) = authenticator.max_staleness() else {
            authenticator.resume();
            return std::future::pending().await;
        };
        bound_staleness(&MetadataStore(node.clone()), authenticator, limit, is_confirmed).await
    };
    let adopting = async {
        while changes.changed().await.is_ok() {
            // The shard thread must not wait for this borrow.
            let known = changes.borrow_and_update().clone();
            adopt(known)?;
        }
        Ok(())
    };
    tokio::select! {
        ended = adopting => ended,
        Err(error) = confirming => Err(error),
        never = authenticator.publish_edits() => match never {},
    }
}

/// Accepts logins only for `limit` after each linearizable read of the users. A starting node cannot
/// tell the age of its copy, so it accepts none before the first.
async fn bound_staleness(
    store: &MetadataStore,
    authenticator: &Authenticator,
    limit: Duration,
    has_quorum: bool,
) -> Outcome<Infallible> {
    let expire = || {
        let reason = "it cannot confirm its users with the metadata quorum (users_max_staleness)";
        tracing::error!("this node refuses all clients: {reason}");
        authenticator.expire(reason.to_owned());
    };
    if !has_quorum {
        expire();
    }
    loop {
        let (committed, mut asked) = store.read_with_retries().await;
        authenticator.adopt(committed)?;
        authenticator.resume();
        tracing::info!("the metadata quorum has confirmed the users");
        let confirm = async || {
            sleep(limit / CONFIRMATIONS).await;
            store.read_with_retries().await
        };
        while let Ok((committed, at)) = timeout_at(asked + limit, confirm()).await {
            authenticator.adopt(committed)?;
            asked = at;
        }
        expire();
    }
}

#[derive(Debug)]
struct MetadataStore(Node);

impl MetadataStore {
    fn execute(&self, command: Command) -> PendingSnapshot {
        let node = self.0.clone();
        let plan = NodeView::administer(&self.0, command, false);
        Box::pin(async move { Ok(snapshot(&node, &plan.await?.metadata)) })
    }

    /// Returns the committed users, and a time at which no newer ones were.
    async fn read_with_retries(&self) -> (AccessSnapshot, Instant) {
        loop {
            let asked = Instant::now();
            match self.read().await {
                Ok(snapshot) => return (snapshot, asked),
                Err(_) => sleep(RETRY).await,
            }
        }
    }
}

impl AccessStore for MetadataStore {
    fn read(&self) -> PendingSnapshot {
        self.execute(Command::Read)
    }

    fn compare_and_set(&self, expected: Bytes, new: Bytes) -> PendingSnapshot {
        self.execute(Command::SetAccess { expected, new })
    }
}

fn snapshot(node: &Node, metadata: &Metadata) -> AccessSnapshot {
    let members = metadata.nodes.iter().filter(|(_, record)| record.state != NodeState::Removed);
    let members: BTreeSet<_> = members.map(|(id, _)| *id).collect();
    let node = members.get(&node.status().id).copied();
    AccessSnapshot {
        version: metadata.version(),
        value: metadata.access.clone(),
        members,
        node,
        cluster_id: metadata.cluster_id,
        has_cluster: true,
    }
}
